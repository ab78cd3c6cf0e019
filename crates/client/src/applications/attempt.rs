//! Individual send attempts and their outcomes.

use message::{Message, MessageQueue, QueueOffset};
use protocol::ResponseCode;

/// The outcome of one send attempt.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AttemptOutcome {
    /// The broker responded. Use [`AttemptOutcome::is_stored`] to check whether it stored the
    /// message.
    Answered {
        /// The response code.
        code: ResponseCode,
        /// The response's remark, which usually describes an error.
        remark: Option<String>,
    },
    /// The request was never written to the network, so this attempt did not store the message.
    NotSent {
        /// The reason why the request was not sent.
        reason: String,
    },
    /// The request may have been sent, but no response arrived. The broker may have stored the
    /// message, or may still store it, at most once for this attempt.
    Unknown {
        /// The failure that occurred, such as a timeout or a lost connection.
        reason: String,
    },
}

impl AttemptOutcome {
    /// Returns true if the broker confirmed that it stored the message (codes 0, 10, 11 and 12).
    pub fn is_stored(&self) -> bool {
        matches!(self, Self::Answered { code, .. } if code.is_stored())
    }
}

/// Returns true if a send that failed with `code` may succeed on another broker. RocketMQ 4.9 and
/// 5.x producers also retry on these codes.
pub(crate) fn is_retriable_code(code: ResponseCode) -> bool {
    [
        ResponseCode::SYSTEM_ERROR,
        ResponseCode::SYSTEM_BUSY,
        ResponseCode::SERVICE_NOT_AVAILABLE,
        ResponseCode::NO_PERMISSION,
        ResponseCode::TOPIC_NOT_EXIST,
    ]
    .contains(&code)
}

/// One attempt to send a message. A send makes several attempts if it is retried.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Attempt {
    /// The attempt number, starting at 0.
    pub number: u32,
    /// The destination queue.
    pub queue: MessageQueue,
    /// The outcome of the attempt.
    pub outcome: AttemptOutcome,
}

/// The location at which a broker stored a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stored {
    /// The queue that contains the message.
    pub queue: MessageQueue,
    /// The message's queue offset. For a batch, this is the offset of the first message.
    pub queue_offset: QueueOffset,
    /// The message ID that encodes the broker's address and the physical offset. For a batch, this
    /// is a comma-separated list of IDs.
    pub offset_message_id: String,
}

/// An interceptor that a producer calls before and after each send attempt.
///
/// Set it in [`ProducerConfig::hook`](crate::ProducerConfig::hook). The methods run inside the
/// `send` call, so they must return quickly.
pub trait AttemptHook: Send + Sync + 'static {
    /// Called before attempt `number` (starting at 0) is sent to `queue`. The hook may modify the
    /// messages. Modifications made for earlier attempts are retained.
    fn starting(&self, number: u32, queue: &MessageQueue, messages: &mut [Message]);
    /// Called after an attempt completes. `stored` is set if the broker confirmed that it stored
    /// the messages.
    ///
    /// This method is not called if the `send` future is dropped during the attempt. The outcome is
    /// then unknown.
    fn ended(&self, attempt: &Attempt, stored: Option<&Stored>, messages: &[Message]);
}
