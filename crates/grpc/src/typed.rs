//! The typed calls with which the endpoint sends, pops and acknowledges while its host is the leader.
//!
//! The endpoint authorizes a typed call first, so the call needs no signature. The host can decline
//! any typed call. The endpoint then sends the equivalent remoting request, whose handler covers the
//! unusual cases.

use std::sync::Arc;
use std::time::Duration;

use acl::Login;
use bytes::Bytes;
use protocol::RemotingCommand;
use protocol::body::BatchAck;
use protocol::header::PopMessageRequestHeader;
use remoting::LocalConnection;
use runtime::sync::Stop;
use runtime::{Boxed, Monotonic, Tasks};
use tokio::sync::oneshot;

use crate::handles::ReceiptHandle;

/// The connection from one gRPC connection to the host. The returned futures are not cancel safe.
pub trait HostConnection: Send + Sync {
    /// Returns the connection for remoting requests.
    fn remoting(&self) -> &LocalConnection;

    /// Queues a send for a task on `tasks`, which appends all queued sends together. The receiver
    /// fails if the outcome is still unknown at the send's deadline.
    fn send(&self, send: TypedSend, tasks: &Tasks) -> oneshot::Receiver<SendOutcome>;

    /// Leases messages. Returns `None` to decline the call.
    fn pop(&self, pop: Arc<TypedPop>) -> Option<Boxed<'static, PopOutcome>>;

    /// Acknowledges a message that is stored in `topic`. Returns `None` to decline the call.
    fn acknowledge(
        &self,
        topic: Arc<str>,
        group: Arc<str>,
        handle: &ReceiptHandle,
    ) -> Option<Boxed<'static, RemotingCommand>>;

    /// Acknowledges several messages of one topic. Returns `None` to decline the call.
    fn acknowledge_batch(&self, acks: Vec<BatchAck>) -> Option<Boxed<'static, RemotingCommand>>;
}

/// One message for one queue.
#[non_exhaustive]
pub struct TypedSend {
    /// The topic, which is also the producer group.
    pub topic: String,
    /// The destination queue.
    pub queue_id: i32,
    /// See [`message::SysFlag`].
    pub sys_flag: i32,
    /// The creation time, in ms since the Unix epoch.
    pub born_ms: u64,
    /// The encoded properties.
    pub properties: String,
    /// The uncompressed body.
    pub body: Bytes,
    /// The client, whose account's quota applies.
    pub login: Option<Login>,
    /// The time at which the client stops waiting.
    pub deadline: Monotonic,
}

/// The result of a [`TypedSend`].
#[non_exhaustive]
pub enum SendOutcome {
    /// A plain message is stored with the broker's guarantee.
    Stored {
        /// The ID that contains the record's log offset.
        offset_message_id: String,
        /// The queue that contains the message.
        queue_id: i32,
        /// The message's offset in that queue.
        queue_offset: i64,
    },
    /// Any other result, as the response to a remoting send.
    Response(Box<RemotingCommand>),
    /// The host has stored nothing, and needs a remoting request.
    Declined(Box<TypedSend>),
}

/// The parameters of one pop.
#[non_exhaustive]
pub struct TypedPop {
    /// The header of the equivalent request.
    pub header: PopMessageRequestHeader,
    /// See [`PopMessageRequestHeader::CLIENT_ID`].
    pub client: String,
    /// The client, whose account's quota applies.
    pub login: Option<Login>,
    /// See [`PopMessageRequestHeader::AUTO_RENEW`].
    pub auto_renew: bool,
    /// See [`PopMessageRequestHeader::BYTES_MAX`].
    pub bytes_max: usize,
    /// See [`PopMessageRequestHeader::RESPONSE_TIMEOUT`].
    pub response_timeout: Duration,
    /// See [`PopMessageRequestHeader::GROUP_AGE`].
    pub group_age_ms: Option<u64>,
    /// True if the endpoint repeats the pop after a quota has rejected it.
    pub is_repeatable: bool,
    /// True if the endpoint has already waited for a quota.
    pub was_delayed: bool,
    /// Ends the pop, which then returns any leased messages to its group.
    pub cancelled: Stop,
}

/// The result of a [`TypedPop`].
#[non_exhaustive]
pub enum PopOutcome {
    /// The leases of at least one message are committed.
    Leased {
        /// Runs of complete records.
        records: Vec<Bytes>,
        /// The time in the receipt handles.
        pop_time: i64,
    },
    /// No message is available.
    Empty,
    /// The first record has this length, which exceeds [`TypedPop::bytes_max`].
    TooLong(usize),
    /// The pop has failed with this response.
    Refused(Box<RemotingCommand>),
}
