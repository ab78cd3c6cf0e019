//! The results of request handlers, and their conversion to responses.

use protocol::body::Quota;
use protocol::limits::LimitError;
use protocol::{BodyError, Cause, HeaderError, RemotingCommand, ResponseCode};
use remoting::Reply;

/// An error response: a code and a remark for the client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Refusal {
    pub(crate) code: ResponseCode,
    pub(crate) remark: String,
    /// Distinguishes errors that share a response code.
    pub(crate) cause: Option<Cause>,
    /// The suggested retry delay in ms. It is set only by flow control.
    pub(crate) retry_after_ms: Option<u64>,
    /// The time in ms for which a quota is expected to hold the retry of a send.
    pub(crate) retry_hold_ms: Option<u16>,
    /// If true, no response is sent, because the client would misinterpret an error but retries
    /// after a timeout.
    pub(crate) suppress_response: bool,
    /// Whether the request timed out while it waited for the log.
    pub(crate) is_timeout: bool,
    /// Whether a repetition of the request fails too, although its code suggests a retry.
    pub(crate) is_permanent: bool,
}

/// The suggested retry delay in ms after an in-flight limit was reached. It spans a few group
/// commits.
pub(crate) const RETRY_AFTER_OVERLOAD_MS: u64 = 100;

impl Refusal {
    /// Creates an error with this code and remark.
    pub(crate) fn new(code: ResponseCode, remark: impl Into<String>) -> Self {
        let is_pull_result = matches!(
            code,
            ResponseCode::PULL_NOT_FOUND
                | ResponseCode::PULL_RETRY_IMMEDIATELY
                | ResponseCode::PULL_OFFSET_MOVED
        );
        runtime::always!(!is_pull_result, "a response with code {code} has no offsets");
        let remark = remark.into();
        Self {
            code,
            remark,
            cause: None,
            retry_after_ms: None,
            retry_hold_ms: None,
            suppress_response: false,
            is_timeout: false,
            is_permanent: false,
        }
    }

    /// Creates a SYSTEM_ERROR.
    pub(crate) fn system(remark: impl ToString) -> Self {
        Self::new(ResponseCode::SYSTEM_ERROR, remark.to_string())
    }

    /// Creates a SYSTEM_ERROR for an invalid request.
    pub(crate) fn invalid(remark: impl ToString) -> Self {
        Self { is_permanent: true, ..Self::system(remark) }
    }

    /// Creates a SERVICE_NOT_AVAILABLE error, after which clients try another broker.
    pub(crate) fn unavailable(remark: impl Into<String>) -> Self {
        Self::new(ResponseCode::SERVICE_NOT_AVAILABLE, remark)
    }

    /// Creates a flow control error: SYSTEM_BUSY with a retry delay. The request had no effect.
    pub(crate) fn busy(remark: impl Into<String>, retry_after_ms: u64) -> Self {
        let retry_after_ms = Some(retry_after_ms);
        Self { retry_after_ms, ..Self::new(ResponseCode::SYSTEM_BUSY, remark) }
    }

    /// Returns true if the same request is likely to succeed soon.
    pub(crate) fn is_transient(&self) -> bool {
        self.is_timeout || self.code == ResponseCode::SYSTEM_BUSY
    }

    /// Returns this error as a response to `request`.
    pub(crate) fn reply_to(&self, request: &RemotingCommand) -> RemotingCommand {
        let mut reply = RemotingCommand::response_to(request, self.code).with_remark(&*self.remark);
        self.cause.iter().for_each(|cause| cause.add_to(&mut reply));
        if let Some(ms) = self.retry_after_ms {
            reply.ext_fields.insert(Quota::RETRY_AFTER_FIELD, ms.to_string());
        }
        if let Some(ms) = self.retry_hold_ms {
            reply.ext_fields.insert(Quota::RETRY_HOLD_FIELD, ms.to_string());
        }
        reply
    }
}

/// An error that clients receive as SYSTEM_ERROR.
pub(crate) trait SystemError: ToString {}
impl SystemError for HeaderError {}
impl SystemError for BodyError {}
impl SystemError for LimitError {}
impl SystemError for store::ReadError {}

impl<E: SystemError> From<E> for Refusal {
    fn from(error: E) -> Self {
        Self::system(error)
    }
}

/// The result of a request handler.
pub(crate) type HandlerResult = Result<Reply, Refusal>;

/// Returns a SUCCESS response to `request`, without a header or body.
pub(crate) fn success(request: &RemotingCommand) -> RemotingCommand {
    RemotingCommand::response_to(request, ResponseCode::SUCCESS)
}
