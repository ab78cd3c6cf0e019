//! Dispatches each request to its handler.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use protocol::leader::STALE_FIELD;
use protocol::permission_check::DENIAL;
use protocol::{RemotingCommand, RequestCode, ResponseCode};
use remoting::{Connection, Reply, Service};
use runtime::Boxed;

use crate::handlers::{broker, kv, route, settings};
use crate::query::Units;
use crate::request_error::RequestError;
use crate::state::State;

/// The requests that the cluster secret protects. Brokers have no ACL account.
const BROKER_REQUESTS: [RequestCode; 5] = [
    RequestCode::CLUSTER_AUTH_CHALLENGE,
    RequestCode::CLUSTER_AUTH_PROOF,
    RequestCode::REGISTER_BROKER,
    RequestCode::UNREGISTER_BROKER,
    RequestCode::QUERY_DATA_VERSION,
];

/// The requests that need no account. With ACL, every other client request needs a permission.
const READS: [RequestCode; 11] = [
    RequestCode::GET_KV_CONFIG,
    RequestCode::GET_KVLIST_BY_NAMESPACE,
    RequestCode::GET_ROUTEINFO_BY_TOPIC,
    RequestCode::GET_BROKER_CLUSTER_INFO,
    RequestCode::GET_ALL_TOPIC_LIST_FROM_NAMESERVER,
    RequestCode::GET_TOPICS_BY_CLUSTER,
    RequestCode::GET_SYSTEM_TOPIC_LIST_FROM_NS,
    RequestCode::GET_UNIT_TOPIC_LIST,
    RequestCode::GET_HAS_UNIT_SUB_TOPIC_LIST,
    RequestCode::GET_HAS_UNIT_SUB_UNUNIT_TOPIC_LIST,
    RequestCode::GET_NAMESRV_CONFIG,
];

/// The name server's remoting service.
pub(crate) struct NamesrvService(pub(crate) Arc<State>);

impl Service for NamesrvService {
    fn serve(
        &self,
        connection: Connection,
        request: RemotingCommand,
    ) -> Boxed<'static, Option<Reply>> {
        let state = self.0.clone();
        // The task could start after the connection has closed.
        state.tools.observe(connection.id(), &request);
        Box::pin(async move {
            state.counters.requests.fetch_add(1, Relaxed);
            // Test this first, because a registration during the request would hide a stale response.
            let may_be_stale = request.ext_fields.get(STALE_FIELD).is_some()
                && state.table().may_be_stale(state.clock.monotonic());
            let mut response =
                dispatch(&state, &connection, &request).await.unwrap_or_else(|error| {
                    if error.code == ResponseCode::NO_PERMISSION {
                        state.counters.denials.fetch_add(1, Relaxed);
                    }
                    RemotingCommand::response_to(&request, error.code).with_remark(error.remark)
                });
            if may_be_stale {
                response.ext_fields.insert(STALE_FIELD, "true");
            }
            Some(response.into())
        })
    }

    fn check_limits(&self, frame: &protocol::Frame) -> Result<(), protocol::limits::LimitError> {
        protocol::limits::check(frame)
    }

    fn tls_failed(&self, connection: &Connection, error: &std::io::Error) {
        self.0.rejections.record_handshake(self.0.clock.monotonic(), connection.peer_addr(), error);
    }

    fn closed(&self, connection: &Connection) {
        if let Some(auth) = &self.0.broker_auth {
            auth.forget(connection);
        }
        self.0.tools.forget(connection.id());
        self.0.missing_routes.forget(connection.id());
        self.0.registrants().remove(&connection.id());
        let lost = self.0.table().connection_lost(connection.id());
        self.0.counters.disconnected_brokers.fetch_add(lost.len() as u64, Relaxed);
        for broker in lost {
            tracing::warn!(broker, peer = %connection.peer_addr(), "broker lost: connection ended");
        }
    }
}

/// Handles CHECK_PERMISSIONS, which reports a denial in a successful response.
async fn check_permissions(
    state: &State,
    connection: &Connection,
    request: &RemotingCommand,
) -> Result<RemotingCommand, RequestError> {
    let mut response = RemotingCommand::response_to(request, ResponseCode::SUCCESS);
    if let Some(access) = &state.access
        && let Some(denial) = access.check_planned(connection, request).await?
    {
        state.counters.denials.fetch_add(1, Relaxed);
        response.ext_fields.insert(DENIAL, denial);
    }
    Ok(response)
}

async fn dispatch(
    state: &State,
    connection: &Connection,
    request: &RemotingCommand,
) -> Result<RemotingCommand, RequestError> {
    let code = request.request_code();
    if let Some(auth) = &state.broker_auth {
        match code {
            RequestCode::CLUSTER_AUTH_CHALLENGE => return auth.challenge(connection, request),
            RequestCode::CLUSTER_AUTH_PROOF => return auth.verify(connection, request),
            code if BROKER_REQUESTS.contains(&code) => auth.check(connection)?,
            _ => {}
        }
    }
    if code == RequestCode::CHECK_PERMISSIONS {
        return check_permissions(state, connection, request).await;
    }
    if let Some(access) = &state.access
        && !BROKER_REQUESTS.contains(&code)
        && !READS.contains(&code)
    {
        access.check(connection, request).await?;
    }
    match code {
        RequestCode::PUT_KV_CONFIG => kv::put(state, request).await,
        RequestCode::GET_KV_CONFIG => kv::get(state, request),
        RequestCode::DELETE_KV_CONFIG => kv::delete(state, request).await,
        RequestCode::GET_KVLIST_BY_NAMESPACE => kv::list(state, connection, request),
        RequestCode::REGISTER_BROKER => broker::register(state, connection, request),
        RequestCode::UNREGISTER_BROKER => broker::unregister(state, connection, request).await,
        RequestCode::QUERY_DATA_VERSION => broker::query_data_version(state, request),
        RequestCode::GET_ROUTEINFO_BY_TOPIC => {
            route::route_or_create(state, connection, request).await
        }
        RequestCode::GET_BROKER_CLUSTER_INFO => Ok(route::clusters(state, request)),
        RequestCode::WIPE_WRITE_PERM_OF_BROKER => route::wipe_write_permission(state, request),
        RequestCode::ADD_WRITE_PERM_OF_BROKER => route::add_write_permission(state, request),
        RequestCode::GET_ALL_TOPIC_LIST_FROM_NAMESERVER => Ok(route::topics(state, request)),
        RequestCode::DELETE_TOPIC_IN_NAMESRV => route::delete_topic(state, request),
        RequestCode::GET_TOPICS_BY_CLUSTER => route::topics_by_cluster(state, request),
        RequestCode::GET_SYSTEM_TOPIC_LIST_FROM_NS => Ok(route::system_topics(state, request)),
        RequestCode::GET_UNIT_TOPIC_LIST => Ok(route::topics_of_units(state, request, Units::Unit)),
        RequestCode::GET_HAS_UNIT_SUB_TOPIC_LIST => {
            Ok(route::topics_of_units(state, request, Units::Subscribed))
        }
        RequestCode::GET_HAS_UNIT_SUB_UNUNIT_TOPIC_LIST => {
            Ok(route::topics_of_units(state, request, Units::SubscribedOfNone))
        }
        RequestCode::UPDATE_NAMESRV_CONFIG => settings::update(state, request).await,
        RequestCode::GET_NAMESRV_CONFIG => Ok(settings::get(state, request)),
        RequestCode(code) => {
            let remark = format!(" request type {code} not supported");
            Err(RequestError::new(ResponseCode::REQUEST_CODE_NOT_SUPPORTED, remark))
        }
    }
}
