//! Authenticates a call, passes it to its method, and reports its outcome.

use std::time::Duration;

use h2::RecvStream;
use h2::server::SendResponse;
use http::{HeaderMap, Request};
use protocol::{RequestCode, limits};
use runtime::sync::{Either, race};

use super::request::{self, CallError, Meter, decode};
use super::{health, lease, receive, registration, route, send, telemetry, transaction};
use crate::budget::{self, Purpose};
use crate::call::{Call, deny};
use crate::framing::{self, MessageReader, ReadError};
use crate::headers::{self, Headers};
use crate::link::Link;
use crate::proto::{Code, Method, Status, StatusResponse};
use crate::responder::{Cancelled, GrpcStatus, Responder};

/// The time limit of a call without a deadline, and the upper bound of a client's deadline.
const TIMEOUT_MAX: Duration = Duration::from_secs(90);
/// The most by which a call ends before its deadline, so that the client still receives the status.
const RESPONSE_TIME_MAX: Duration = Duration::from_millis(200);

/// Serves one call.
///
/// # Errors
/// Returns an error if the client cancelled the call.
pub(crate) async fn serve(
    link: &Link,
    request: Request<RecvStream>,
    respond: SendResponse<bytes::Bytes>,
) -> Result<(), Cancelled> {
    let (endpoint, (head, body)) = (&link.endpoint, request.into_parts());
    let (mut reader, mut responder) = (MessageReader::new(body), Responder::new(respond));
    if let path @ (health::CHECK | health::WATCH) = head.uri.path() {
        let is_watch = path == health::WATCH;
        return Box::pin(health::serve(endpoint, is_watch, &mut reader, &mut responder)).await;
    }
    let Some(method) = Method::from_path(head.uri.path()) else {
        let cause = format!("{} is not a method of RocketMQ's MessagingService", head.uri.path());
        return responder.fail(GrpcStatus::Unimplemented, &cause);
    };
    let began = endpoint.clock.monotonic();
    let result = match authenticate(link, method, &head.headers) {
        Ok(call) => run(&call, method, &mut reader, &mut responder).await,
        Err(status) => Err(status.into()),
    };
    let (name, result) = match result {
        Ok(code) => (code.name(), Ok(())),
        Err(CallError::Status(status)) => {
            let name = status.code().name();
            let response = framing::encoded(&StatusResponse { status: Some(status) });
            (name, responder.finish_with(response).await)
        }
        Err(CallError::Transport(status, cause)) => ("MALFORMED", responder.fail(status, &cause)),
        Err(CallError::Cancelled) => ("CANCELLED", Err(Cancelled)),
    };
    endpoint.host.record_call(method, name, endpoint.clock.monotonic().since(began));
    result
}

/// Identifies the client from the headers, before any of the request's body is read.
fn authenticate<'a>(
    link: &'a Link,
    method: Method,
    headers: &'a HeaderMap,
) -> Result<Call<'a>, Status> {
    let headers = Headers::of(headers);
    let Headers { client, version, .. } = headers;
    if client.is_empty() {
        return Err(Status::new(Code::CLIENT_ID_REQUIRED, "the header x-mq-client-id is missing"));
    }
    limits::check_name("the client ID", client)
        .map_err(|error| Status::new(Code::BAD_REQUEST, error.to_string()))?;
    let mut login = None;
    if let Some(acl) = link.endpoint.host.acl() {
        let denied = |denied| {
            let access_key = acl::Authorization::parse(headers.authorization).access_key;
            deny(link, audited_as(method), access_key, &denied)
        };
        login = Some(link.last_login.authenticate(&acl, &headers, link.peer.ip()).map_err(denied)?);
    }
    let timeout = headers::timeout(headers.timeout).unwrap_or(TIMEOUT_MAX).min(TIMEOUT_MAX);
    let deadline =
        link.endpoint.clock.monotonic() + (timeout - (timeout / 10).min(RESPONSE_TIME_MAX));
    Ok(Call {
        link,
        client,
        language: headers::language(headers.language),
        version,
        login,
        deadline,
    })
}

/// Returns the request under which the audit log lists a failed authentication.
fn audited_as(method: Method) -> RequestCode {
    match method {
        Method::QueryRoute | Method::QueryAssignment => RequestCode::GET_ROUTEINFO_BY_TOPIC,
        Method::SendMessage => RequestCode::SEND_MESSAGE_V2,
        Method::ReceiveMessage => RequestCode::POP_MESSAGE,
        Method::AckMessage => RequestCode::ACK_MESSAGE,
        Method::ChangeInvisibleDuration => RequestCode::CHANGE_MESSAGE_INVISIBLETIME,
        Method::ForwardMessageToDeadLetterQueue => RequestCode::DEAD_LETTER_POPPED,
        Method::EndTransaction => RequestCode::END_TRANSACTION,
        Method::RecallMessage => RequestCode::RECALL_MESSAGE,
        _ => RequestCode::HEART_BEAT,
    }
}

/// Reads the request, runs the method and writes its response. Returns the response's status code.
async fn run(
    call: &Call<'_>,
    method: Method,
    reader: &mut MessageReader,
    responder: &mut Responder,
) -> Result<Code, CallError> {
    if method == Method::Telemetry {
        return Box::pin(telemetry::serve(call, reader, responder)).await;
    }
    let mut meter = Meter::new(call, method);
    let len_max = match method {
        Method::SendMessage => call.link.endpoint.host.body_len_max() + request::LEN_MAX,
        _ => request::LEN_MAX,
    };
    let data = request::read(call, reader, &mut meter, len_max).await;
    if let (Method::SendMessage, Err(CallError::Status(status))) = (method, &data) {
        call.count_rejection("", status);
    }
    let data = data?;
    // Boxing keeps each call from occupying as much memory as the largest method needs.
    macro_rules! respond {
        ($method:path) => {
            respond!($method, decode(data)?)
        };
        ($method:path, $($argument:expr),+) => {{
            let response = Box::pin($method(call, $($argument),+)).await?;
            let code = response.status.as_ref().map_or(Code::OK, Status::code);
            finish(call, encode(call, method, response)?, responder).await?;
            code
        }};
    }
    Ok(match method {
        Method::QueryRoute => respond!(route::query_route),
        Method::QueryAssignment => respond!(route::query_assignment),
        Method::SendMessage => respond!(send::serve, data, &mut meter.charge),
        Method::RecallMessage => respond!(send::recall),
        Method::EndTransaction => respond!(transaction::end),
        Method::AckMessage => respond!(lease::acknowledge),
        Method::ChangeInvisibleDuration => respond!(lease::change_invisible),
        Method::ForwardMessageToDeadLetterQueue => respond!(lease::dead_letter),
        Method::NotifyClientTermination => respond!(registration::terminate),
        Method::Heartbeat => respond!(registration::heartbeat),
        Method::ReceiveMessage => Box::pin(receive::serve(call, decode(data)?, responder)).await?,
        Method::SyncLiteSubscription => {
            let cause = "SyncLiteSubscription is not implemented: lite topics are not supported";
            return Err(Status::new(Code::NOT_IMPLEMENTED, cause).into());
        }
        _ => {
            let cause = format!("{} is not implemented; use ReceiveMessage", method.name());
            return Err(Status::new(Code::NOT_IMPLEMENTED, cause).into());
        }
    })
}

/// Encodes a response. Only routes are charged, because other responses are proportional to their
/// requests.
fn encode(
    call: &Call<'_>,
    method: Method,
    response: impl prost::Message,
) -> Result<bytes::Bytes, ReadError> {
    let is_route = matches!(method, Method::QueryRoute | Method::QueryAssignment);
    if !is_route || response.encoded_len() <= request::UNCHARGED_LEN_MAX {
        return Ok(framing::encoded(&response));
    }
    let mut charge = call.link.budget.charge(Purpose::Expansion);
    if !charge.try_add(response.encoded_len()) {
        return Err(ReadError::Overloaded);
    }
    Ok(budget::attach(framing::encoded(&response), charge))
}

/// Writes a response, and abandons it if the client has not read it by its deadline.
async fn finish(
    call: &Call<'_>,
    response: bytes::Bytes,
    responder: &mut Responder,
) -> Result<(), Cancelled> {
    // Most responses are queued immediately, and then need no timer.
    let deadline = call.deadline + RESPONSE_TIME_MAX;
    let expired = async { call.link.endpoint.clock.sleep_until(deadline).await };
    match race(responder.finish_with(response), expired).await {
        Either::Left(result) => result,
        Either::Right(()) => Err(Cancelled),
    }
}
