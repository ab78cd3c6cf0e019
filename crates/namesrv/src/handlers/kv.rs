//! Handlers for the key-value configuration (100, 101, 102, 219).

use std::io;

use protocol::body::{GatewayReport, KvTable};
use protocol::header::{
    DeleteKvConfigRequestHeader, GetKvConfigRequestHeader, GetKvConfigResponseHeader,
    GetKvListByNamespaceRequestHeader, PutKvConfigRequestHeader,
};
use protocol::{RemotingCommand, ResponseCode};
use rejections::{Cause, Report, Source};
use remoting::Connection;

use crate::request_error::RequestError;
use crate::state::State;

fn success(request: &RemotingCommand) -> RemotingCommand {
    RemotingCommand::response_to(request, ResponseCode::SUCCESS)
}

fn disk_error(error: io::Error) -> RequestError {
    let remark = format!("failed to persist the key: {error}; repair the disk and retry");
    RequestError::new(ResponseCode::SYSTEM_ERROR, remark)
}

/// Handles PUT_KV_CONFIG (100).
pub(crate) async fn put(
    state: &State,
    request: &RemotingCommand,
) -> Result<RemotingCommand, RequestError> {
    let PutKvConfigRequestHeader { namespace, key, value } = request.header()?;
    let mut has_space = state.kv.current().has_space(&namespace, &key, &value);
    if has_space {
        // Check again, because concurrent requests may have used the space.
        let put = state.kv.change(|kv| {
            has_space = kv.has_space(&namespace, &key, &value);
            if has_space {
                kv.put(namespace, key, value);
            }
        });
        put.await.map_err(disk_error)?;
    }
    if !has_space {
        let remark = format!(
            "failed to set the key: the key-value configuration is limited to {} bytes; delete \
             unused keys",
            crate::kv_config::LEN_MAX
        );
        return Err(RequestError::new(ResponseCode::SYSTEM_ERROR, remark));
    }
    Ok(success(request))
}

/// Handles DELETE_KV_CONFIG (102). Deleting a missing key succeeds.
pub(crate) async fn delete(
    state: &State,
    request: &RemotingCommand,
) -> Result<RemotingCommand, RequestError> {
    let DeleteKvConfigRequestHeader { namespace, key } = request.header()?;
    if namespace == GatewayReport::NAMESPACE {
        state.gateways.lock().forget(&key);
    } else if namespace == protocol::known_brokers::LOGS {
        state.known.forget_decommission(&key);
    }
    state.known.delete(&state.kv, &namespace, &key).await.map_err(disk_error)?;
    // Replicas that are registered remain known.
    state.record_known(&key);
    Ok(success(request))
}

/// Handles GET_KV_CONFIG (101).
pub(crate) fn get(
    state: &State,
    request: &RemotingCommand,
) -> Result<RemotingCommand, RequestError> {
    let GetKvConfigRequestHeader { namespace, key } = request.header()?;
    let Some(value) = state.known.query(&state.kv, &namespace, &key) else {
        let remark = format!("No config item, Namespace: {namespace} Key: {key}");
        return Err(RequestError::new(ResponseCode::QUERY_NOT_FOUND, remark));
    };
    Ok(success(request).with_header(&GetKvConfigResponseHeader { value: Some(value) }))
}

/// Handles GET_KVLIST_BY_NAMESPACE (219).
pub(crate) fn list(
    state: &State,
    connection: &Connection,
    request: &RemotingCommand,
) -> Result<RemotingCommand, RequestError> {
    let GetKvListByNamespaceRequestHeader { namespace } = request.header()?;
    if namespace == protocol::known_brokers::MASTERS {
        return Ok(success(request).with_body(state.masters.lock().conflicts().encode()));
    }
    if namespace == protocol::known_brokers::REJECTIONS {
        return Ok(success(request).with_body(findings(state).encode()));
    }
    if namespace == GatewayReport::NAMESPACE {
        return gateways(state, connection, request);
    }
    let Some(table) = state.known.namespace(&state.kv, &namespace) else {
        let remark = format!("No config item, Namespace: {namespace}");
        return Err(RequestError::new(ResponseCode::QUERY_NOT_FOUND, remark));
    };
    Ok(success(request).with_body(table.encode()))
}

/// Returns the findings about the clients that keep failing at this name server.
fn findings(state: &State) -> KvTable {
    let is_current = |cause: Cause, source: &Source| {
        cause != Cause::MissingTopic || state.table().route(&source.topic).is_none()
    };
    let mut entries = KvTable::default();
    let reports = state.rejections.reports(state.clock.monotonic(), is_current);
    for (index, Report { kind, name, detail, fix, .. }) in reports.into_iter().enumerate() {
        let fields = [("kind", kind.to_owned()), ("name", name), ("detail", detail), ("fix", fix)];
        entries
            .table
            .extend(fields.map(|(field, value)| (format!("finding.{index}.{field}"), value)));
    }
    entries
}

/// Stores the gateway's report in the body, or lists all reports if the request has no body.
fn gateways(
    state: &State,
    connection: &Connection,
    request: &RemotingCommand,
) -> Result<RemotingCommand, RequestError> {
    let mut gateways = state.gateways.lock();
    let now = state.clock.monotonic();
    if request.body.is_empty() {
        return Ok(success(request).with_body(gateways.list(now).encode()));
    }
    gateways
        .record(connection.peer_addr().ip().to_canonical(), &request.body, now)
        .map_err(|error| RequestError::new(ResponseCode::SYSTEM_ERROR, error.to_string()))?;
    Ok(success(request))
}
