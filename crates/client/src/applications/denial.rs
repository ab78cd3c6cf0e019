//! ACL denials, which stop a consumer because a retry cannot succeed.

use std::sync::OnceLock;

use protocol::ResponseCode;
use runtime::sync::{Wait, Watermark};

use crate::error::ClientError;

/// The phrases that distinguish the ACL errors of hotfire and RocketMQ 5 from other `NO_PERMISSION`
/// responses.
const ACL_PHRASES: [&str; 4] =
    ["[ACL]", "User:", "check signature failed", "username cannot be null"];

impl ClientError {
    /// Returns true if a server's access control rejected the request, because the credentials are
    /// missing or wrong, or because the account lacks a permission.
    ///
    /// Returns false for a topic or group that is temporarily closed, although the response code is
    /// also `NO_PERMISSION`.
    pub fn is_denied(&self) -> bool {
        matches!(self, Self::Refused { code, remark, .. } if Self::is_denial(*code, remark))
    }

    /// Returns true if a response with this code and remark is an access control error.
    pub fn is_denial(code: ResponseCode, remark: &str) -> bool {
        // RocketMQ 4 reports a denial as a system error with the name of the exception.
        remark.contains("AclException")
            || code == ResponseCode::NO_PERMISSION
                && ACL_PHRASES.iter().any(|phrase| remark.contains(phrase))
    }
}

/// The first ACL denial that a consumer received.
#[derive(Default)]
pub(crate) struct Denial {
    /// The broker's address, the response code and the remark.
    response: OnceLock<(String, ResponseCode, String)>,
    /// Reaches 1 once `response` is set.
    signal: Watermark,
}

impl Denial {
    /// Records `error` if it is an ACL denial, and ignores any other error.
    pub(crate) fn record(&self, error: &ClientError) {
        if let ClientError::Refused { address, code, remark } = error
            && error.is_denied()
        {
            self.response.get_or_init(|| (address.clone(), *code, remark.clone()));
            self.signal.raise_to(1);
        }
    }

    /// Returns the denial, if one was recorded.
    pub(crate) fn error(&self) -> Option<ClientError> {
        let (address, code, remark) = self.response.get()?.clone();
        Some(ClientError::Refused { address, code, remark })
    }

    /// Returns a future that completes once a denial is recorded.
    pub(crate) fn signal(&self) -> Wait {
        self.signal.wait(1)
    }

    /// Waits for a denial and returns it.
    pub(crate) async fn wait(&self) -> ClientError {
        loop {
            if let Some(error) = self.error() {
                return error;
            }
            // The wait cannot fail, because the watermark is never closed.
            let _ = self.signal().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn closed_topics_and_groups_are_not_denials() {
        for (code, remark, expected) in [
            (ResponseCode::NO_PERMISSION, "[ACL] access key \"a\" has no SUB permission", true),
            (ResponseCode::NO_PERMISSION, "User:a has no permission to access Topic:T", true),
            (ResponseCode::SYSTEM_ERROR, "org.apache.rocketmq.acl.common.AclException: No", true),
            (ResponseCode::NO_PERMISSION, "the topic[T] pulling message is forbidden", false),
            (ResponseCode::NO_PERMISSION, "subscription group no permission, g", false),
            (ResponseCode::SYSTEM_BUSY, "busy", false),
        ] {
            let error = ClientError::Refused { address: "b".into(), code, remark: remark.into() };
            assert_eq!(error.is_denied(), expected, "{remark}");
        }
    }
}
