//! The error of a failed request, which becomes an error page or a JSON error.

use hotfire_client::health::Missed;
use hotfire_client::{ClientError, SendError};
use hyper::StatusCode;
use protocol::ResponseCode;

use crate::locale::Text;

/// The result of a query or an action.
pub(crate) type Result<T, E = Error> = std::result::Result<T, E>;

/// A failed request: the HTTP status, the error message and an optional suggested fix.
#[derive(Clone, Debug)]
pub(crate) struct Error {
    pub(crate) status: StatusCode,
    pub(crate) message: Text,
    pub(crate) hint: Option<Box<Text>>,
    /// The names that resemble a name that was not found, each with its URL.
    pub(crate) suggestions: Vec<(String, String)>,
    /// The brokers that a change missed.
    pub(crate) missed: Box<[String]>,
}

impl Error {
    pub(crate) fn new(status: StatusCode, message: Text) -> Self {
        Self { status, message, hint: None, suggestions: Vec::new(), missed: Box::default() }
    }

    /// Creates a 400 Bad Request error.
    pub(crate) fn bad_request(message: Text) -> Self {
        Self::new(StatusCode::BAD_REQUEST, message)
    }

    /// Creates a 403 Forbidden error.
    pub(crate) fn forbidden(message: Text) -> Self {
        Self::new(StatusCode::FORBIDDEN, message)
    }

    /// Creates a 404 Not Found error.
    pub(crate) fn not_found(message: Text) -> Self {
        Self::new(StatusCode::NOT_FOUND, message)
    }

    /// Creates a 409 Conflict error.
    pub(crate) fn conflict(message: Text) -> Self {
        Self::new(StatusCode::CONFLICT, message)
    }

    /// Creates a 502 Bad Gateway error, for a failed request to the cluster.
    pub(crate) fn bad_gateway(message: Text) -> Self {
        Self::new(StatusCode::BAD_GATEWAY, message)
    }

    /// Creates the error for a request to the cluster that did not complete in time.
    pub(crate) fn timeout() -> Self {
        Self::bad_gateway(t!("request timed out", "请求超时"))
    }

    /// Creates the error for a known broker that has no master.
    pub(crate) fn no_master() -> Self {
        Self::bad_gateway(t!("no master is registered", "没有已注册的主节点"))
    }

    /// Creates the error for a cluster without any registered broker.
    pub(crate) fn no_brokers() -> Self {
        Self::bad_gateway(t!("no brokers are registered", "没有已注册的 Broker"))
    }

    /// Creates the error for a request that a broker's ACL rejected.
    pub(crate) fn denied(remark: &str) -> Self {
        Self::forbidden(t!("permission denied: {remark}", "权限不足：{remark}")).hint(t!(
            "Log in with an account that has this permission.",
            "请使用具有该权限的账号登录。"
        ))
    }

    /// Sets the suggested fix, unless the error already has a more specific fix.
    pub(crate) fn hint(self, hint: Text) -> Self {
        Self { hint: self.hint.or(Some(Box::new(hint))), ..self }
    }

    /// Prefixes the message with the failed operation or the name of the broker.
    pub(crate) fn context(self, context: impl std::fmt::Display) -> Self {
        let cause = &self.message;
        Self { message: t!("{context}: {cause}", "{context}：{cause}"), ..self }
    }

    /// Returns true if the visitor lacks a permission.
    pub(crate) fn is_denied(&self) -> bool {
        self.status == StatusCode::FORBIDDEN
    }
}

impl From<ClientError> for Error {
    fn from(error: ClientError) -> Self {
        Self::from(&error)
    }
}

impl From<&Missed> for Error {
    fn from(missed: &Missed) -> Self {
        match (&missed.replica, &*missed.error) {
            (None, ClientError::BrokerUnknown { .. }) => Self::no_master(),
            (None, error) => error.into(),
            (Some(replica), error) => Self::from(error).context(replica),
        }
    }
}

impl From<&ClientError> for Error {
    fn from(error: &ClientError) -> Self {
        match error {
            ClientError::Refused { remark, .. } if error.is_denied() => Self::denied(remark),
            ClientError::Refused { code: ResponseCode::REQUEST_CODE_NOT_SUPPORTED, .. } => {
                Self::bad_gateway(t!(
                    "request not supported; this feature requires a hotfire broker",
                    "不支持该请求；此功能需要 hotfire Broker"
                ))
            }
            _ => Self::bad_gateway(Text::verbatim(error)),
        }
    }
}

impl From<SendError> for Error {
    fn from(error: SendError) -> Self {
        match error {
            SendError::Rejected { code, remark, .. } if ClientError::is_denial(code, &remark) => {
                Self::denied(&remark)
            }
            SendError::Route(error) => error.into(),
            error @ SendError::Message { .. } => Self::bad_request(Text::verbatim(error)),
            error => Self::bad_gateway(Text::verbatim(error)),
        }
    }
}
