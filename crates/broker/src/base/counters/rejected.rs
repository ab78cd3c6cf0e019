//! Classifies the rejected requests of applications for the [`Rejections`] table.

use std::net::IpAddr;

use acl::{Denial, Permission};
use protocol::body::Quota;
use protocol::{RemotingCommand, RequestCode, ResponseCode};
use rejections::{Cause, Rejection, Rejections};
use remoting::Reply;
use runtime::Monotonic;

use crate::base::{HandlerResult, Refusal};

/// Counts a denied request of a producer or a consumer. A tool reports a denial to its user instead.
pub(crate) fn record_denial(
    table: &Rejections,
    (now, peer): (Monotonic, IpAddr),
    request: &RemotingCommand,
    denied: &Denial,
) {
    let cause = if request.ext_fields.get(grpc::STARTUP_FIELD).is_some() {
        Cause::Startup
    } else if !is_of_application(request) {
        return;
    } else if denied.is_unauthenticated() {
        Cause::Authentication
    } else {
        Cause::Permission
    };
    let reason = denied.to_string();
    let account = acl::claimed_access_key(request).unwrap_or_default();
    let topic = denied.topic().unwrap_or_else(|| topic_of(request));
    let mut rejection = Rejection::new(cause, peer, &reason).of(account, topic);
    if let Denial::NoPermission { grant, .. } = denied {
        rejection.grant = grant.as_deref();
    }
    table.record(now, rejection);
}

/// Counts an authorized send, unless `result` shows that it is stored.
pub(crate) fn record_result(
    table: &Rejections,
    (now, peer): (Monotonic, IpAddr),
    request: &RemotingCommand,
    result: &HandlerResult,
) {
    let (cause, reason) = match result {
        Err(refusal) if refusal.code.is_stored() => return,
        Err(refusal) => (cause_of_refusal(refusal), refusal.remark.as_str()),
        Ok(Reply { command: response, .. }) => {
            if response.response_code().is_stored() {
                return;
            }
            let has_quota = response.ext_fields.get(Quota::RETRY_HOLD_FIELD).is_some();
            let reason = response.remark.as_deref().unwrap_or_default();
            (cause_of(response.response_code(), has_quota), reason)
        }
    };
    let account = acl::claimed_access_key(request).unwrap_or_default();
    table.record(now, Rejection::new(cause, peer, reason).of(account, topic_of(request)));
}

/// Describes a send to `topic` that the fast path rejects.
pub(crate) fn of_refusal<'a>(refusal: &'a Refusal, peer: IpAddr, topic: &'a str) -> Rejection<'a> {
    Rejection::new(cause_of_refusal(refusal), peer, &refusal.remark).of("", topic)
}

fn cause_of_refusal(refusal: &Refusal) -> Cause {
    if refusal.is_permanent {
        return Cause::InvalidMessage;
    }
    cause_of(refusal.code, refusal.retry_hold_ms.is_some())
}

fn cause_of(code: ResponseCode, has_quota: bool) -> Cause {
    match code {
        _ if has_quota => Cause::Quota,
        ResponseCode::TOPIC_NOT_EXIST => Cause::MissingTopic,
        ResponseCode::NO_PERMISSION => Cause::Forbidden,
        ResponseCode::SYSTEM_BUSY
        | ResponseCode::SYSTEM_ERROR
        | ResponseCode::SERVICE_NOT_AVAILABLE => Cause::Unavailable,
        _ => Cause::InvalidMessage,
    }
}

fn is_of_application(request: &RemotingCommand) -> bool {
    let code = request.request_code();
    let has_client_permission = matches!(
        Permission::for_code(code),
        Permission::Publish
            | Permission::Reply
            | Permission::Recall
            | Permission::Consume
            | Permission::SendBack
            | Permission::Heartbeat
            | Permission::Assignment
            | Permission::Lock
            | Permission::BatchAck
    );
    let is_client_code =
        matches!(code, RequestCode::END_TRANSACTION | RequestCode::GET_ROUTEINFO_BY_TOPIC);
    (has_client_permission || is_client_code) && !protocol::access::is_delegated(request)
}

/// Returns the topic of a request. The compact header of a send names it `b`.
fn topic_of(request: &RemotingCommand) -> &str {
    let is_compact = matches!(
        request.request_code(),
        RequestCode::SEND_MESSAGE_V2
            | RequestCode::SEND_BATCH_MESSAGE
            | RequestCode::SEND_REPLY_MESSAGE_V2
    );
    let compact = request.ext_fields.get("b").filter(|_| is_compact);
    compact.or_else(|| request.ext_fields.get("topic")).unwrap_or_default()
}
