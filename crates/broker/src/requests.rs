//! Routes each request code to its handler.

use std::sync::Arc;

use protocol::{RemotingCommand, RequestCode, ResponseCode};
use remoting::{Connection, Reply};

use crate::clients::{connections, heartbeat, relay};
use crate::cluster::{forward, ha_admin};
use crate::config::{get, update};
use crate::consume::{
    assignment, consumer_offset, progress, pull_message, queue_locks, reset_offset, subscription,
};
use crate::delay::recall;
use crate::metadata::{clean, delete, group_admin, topic_admin};
use crate::metrics::runtime_info;
use crate::pop::{ack_message, pop_message};
use crate::query::{consume_queue, query_message, queue_offset, view_message};
use crate::response::{HandlerResult, Refusal, refuse};
use crate::retry::send_back;
use crate::security::accounts;
use crate::send::{reply, send_message};
use crate::state::State;
use crate::transactions::{admin, end_transaction};

/// Serves one request on the ordinary path. Returns `None` if no response is to be sent.
pub(crate) async fn serve(
    state: Arc<State>,
    connection: Connection,
    request: RemotingCommand,
) -> Option<Reply> {
    let suppress_errors = send_back::must_suppress_errors(&request);
    let reply = answer(state, connection, request).await?;
    if suppress_errors && reply.command.response_code() != ResponseCode::SUCCESS {
        tracing::warn!(
            cause = reply.command.remark,
            "a message was not taken back; its Go client is not answered"
        );
        return None;
    }
    Some(reply)
}

async fn answer(
    state: Arc<State>,
    connection: Connection,
    request: RemotingCommand,
) -> Option<Reply> {
    if let Some(access) = &state.access
        && let Err(refusal) =
            access.check(&state.store, &request, connection.peer_addr().ip()).await
    {
        let (code, peer) = (request.request_code(), connection.peer_addr());
        tracing::debug!(%code, %peer, cause = refusal.remark, "denied");
        return (!request.is_oneway()).then(|| refuse(&request, &refusal));
    }
    if must_forward(&state, request.request_code()) {
        return forward::forward_request(&state, request).await;
    }
    let answer = dispatch(&state, &connection, &request).await;
    if request.is_oneway() {
        if let Err(refusal) = answer {
            let code = request.request_code();
            tracing::debug!(%code, peer = %connection.peer_addr(), ?refusal, "oneway refused");
        }
        return None;
    }
    if answer.as_ref().is_err_and(|refusal| refusal.suppress_response) {
        return None;
    }
    Some(answer.unwrap_or_else(|refusal| refuse(&request, &refusal)))
}

/// Calls the handler for the request's code.
async fn dispatch(
    state: &State,
    connection: &Connection,
    request: &RemotingCommand,
) -> HandlerResult {
    if state.ha.is_some() {
        check_role(state, request.request_code())?;
    }
    match request.request_code() {
        RequestCode::SEND_MESSAGE
        | RequestCode::SEND_MESSAGE_V2
        | RequestCode::SEND_BATCH_MESSAGE => {
            Ok(send_message::serve(&state.send_context(), connection, request).await)
        }
        RequestCode::SEND_REPLY_MESSAGE | RequestCode::SEND_REPLY_MESSAGE_V2 => {
            Ok(reply::serve(&state.send_context(), connection, request).await)
        }
        RequestCode::PULL_MESSAGE | RequestCode::LITE_PULL_MESSAGE => {
            pull_message::serve(&state.pull_context(), connection, request).await
        }
        RequestCode::QUERY_CONSUMER_OFFSET => {
            consumer_offset::query(&state.offset_context(), connection, request).await
        }
        RequestCode::UPDATE_CONSUMER_OFFSET => consumer_offset::update(&state.committer(), request),
        RequestCode::GET_ALL_CONSUMER_OFFSET => Ok(consumer_offset::all(&state.offsets, request)),
        RequestCode::GET_ALL_DELAY_OFFSET => {
            Ok(consumer_offset::delays(&state.compat_files, request))
        }
        RequestCode::SEARCH_OFFSET_BY_TIMESTAMP => {
            queue_offset::search(&state.clock, &state.store, request).await
        }
        RequestCode::GET_MAX_OFFSET => queue_offset::max(&state.clock, &state.store, request).await,
        RequestCode::GET_MIN_OFFSET => queue_offset::min(&state.store, request),
        RequestCode::GET_EARLIEST_MSG_STORETIME => {
            queue_offset::earliest_time(&state.clock, &state.store, request).await
        }
        RequestCode::CONSUMER_SEND_MSG_BACK => {
            send_back::serve(&state.retry_context(), request).await
        }
        RequestCode::QUERY_MESSAGE => {
            query_message::serve(&state.config, &state.store, request).await
        }
        RequestCode::VIEW_MESSAGE_BY_ID => view_message::serve(&state.store, request).await,
        RequestCode::HEART_BEAT => {
            heartbeat::serve(&state.client_context(), connection, request).await
        }
        RequestCode::UNREGISTER_CLIENT => {
            heartbeat::unregister(&state.client_context(), connection, request)
        }
        RequestCode::GET_CONSUMER_LIST_BY_GROUP => {
            connections::consumer_list(&state.clients, request)
        }
        RequestCode::LOCK_BATCH_MQ => queue_locks::lock(&state.clock, &state.queue_locks, request),
        RequestCode::UNLOCK_BATCH_MQ => queue_locks::unlock(&state.queue_locks, request),
        RequestCode::CHECK_CLIENT_CONFIG => {
            subscription::check_client_config(&state.config, request)
        }
        RequestCode::UPDATE_AND_CREATE_TOPIC => {
            topic_admin::serve(&state.clock, &state.tables, &state.registered, request).await
        }
        RequestCode::GET_ALL_TOPIC_CONFIG => Ok(topic_admin::all(&state.tables, request)),
        RequestCode::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP => {
            group_admin::update(&state.tables, request).await
        }
        RequestCode::GET_ALL_SUBSCRIPTIONGROUP_CONFIG => {
            Ok(group_admin::all(&state.tables, request))
        }
        RequestCode::GET_TOPIC_STATS_INFO => {
            progress::topic(&state.offset_context(), request).await
        }
        RequestCode::GET_CONSUMER_CONNECTION_LIST => {
            connections::consumers(&state.clients, request)
        }
        RequestCode::GET_PRODUCER_CONNECTION_LIST => {
            connections::producers(&state.clients, request)
        }
        RequestCode::GET_CONSUME_STATS => progress::group(&state.offset_context(), request).await,
        RequestCode::INVOKE_BROKER_TO_RESET_OFFSET => {
            reset_offset::reset(&state.offset_context(), &state.pops, &state.request_modes, request)
                .await
        }
        RequestCode::INVOKE_BROKER_TO_GET_CONSUMER_STATUS => {
            relay::status(&state.clients, connection, request).await
        }
        RequestCode::QUERY_TOPIC_CONSUME_BY_WHO => {
            connections::groups_of_topic(&state.clients, &state.offsets, request)
        }
        RequestCode::QUERY_CONSUME_TIME_SPAN => {
            progress::time_span(&state.offset_context(), request).await
        }
        RequestCode::GET_SYSTEM_TOPIC_LIST_FROM_BROKER => {
            Ok(topic_admin::system_topics(&state.config, request))
        }
        RequestCode::GET_CONSUMER_RUNNING_INFO => {
            relay::running_info(&state.clients, connection, request).await
        }
        RequestCode::QUERY_CORRECTION_OFFSET => progress::correction(&state.offsets, request),
        RequestCode::CONSUME_MESSAGE_DIRECTLY => {
            relay::consume_directly(
                &state.config,
                &state.store,
                &state.clients,
                connection,
                request,
            )
            .await
        }
        RequestCode::CLONE_GROUP_OFFSET => {
            reset_offset::clone(&state.tables, &state.clients, &state.offsets, request)
        }
        RequestCode::VIEW_BROKER_STATS_DATA => runtime_info::view(state, request),
        RequestCode::GET_BROKER_CONSUME_STATS => {
            progress::all_groups(&state.offset_context(), request).await
        }
        RequestCode::QUERY_CONSUME_QUEUE => {
            consume_queue::query(&state.store, &state.clients, request).await
        }
        RequestCode::GET_ALL_PRODUCER_INFO => {
            Ok(connections::all_producers(&state.clock, &state.clients, request))
        }
        RequestCode::QUERY_TOPICS_BY_CONSUMER => {
            connections::topics_of_group(&state.offsets, request)
        }
        RequestCode::QUERY_SUBSCRIPTION_BY_CONSUMER => {
            connections::subscription(&state.clients, request)
        }
        RequestCode::GET_TOPIC_CONFIG => topic_admin::get(&state.tables, request),
        RequestCode::GET_SUBSCRIPTIONGROUP_CONFIG => group_admin::get(&state.tables, request),
        RequestCode::UPDATE_AND_CREATE_TOPIC_LIST => {
            topic_admin::serve_list(&state.clock, &state.tables, &state.registered, request).await
        }
        RequestCode::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP_LIST => {
            group_admin::update_list(&state.tables, request).await
        }
        RequestCode::UPDATE_BROKER_CONFIG => update::serve(&state.config_context(), request).await,
        RequestCode::GET_BROKER_CONFIG => get::serve(&state.config, &state.tables, request),
        RequestCode::DELETE_EXPIRED_COMMITLOG => Ok(clean::delete_expired(&state.store, request)),
        RequestCode::CLEAN_EXPIRED_CONSUMEQUEUE => clean::clean_queues(&state.store, request).await,
        RequestCode::CLEAN_UNUSED_TOPIC => {
            clean::unused_topics(&state.store, &state.tables, request).await
        }
        RequestCode::GET_BROKER_RUNTIME_INFO => runtime_info::serve(state, request).await,
        RequestCode::END_TRANSACTION => {
            end_transaction::serve(&state.transaction_context(), request).await
        }
        RequestCode::LIST_TRANSACTIONS => {
            admin::list(&state.store, &state.transactions, request).await
        }
        RequestCode::RESUME_CHECK_HALF_MESSAGE => {
            admin::resume(&state.transaction_context(), request).await
        }
        RequestCode::GET_BROKER_HA_STATUS => ha_admin::status(state.ha.as_ref(), request),
        RequestCode::PROMOTE_BROKER => {
            ha_admin::promote(&state.config, state.ha.as_ref(), request).await
        }
        RequestCode::CHANGE_MEMBERS => ha_admin::change_members(state.ha.as_ref(), request).await,
        RequestCode::DELETE_TOPIC_IN_BROKER => {
            delete::topic(&state.delete_context(), request).await
        }
        RequestCode::DELETE_SUBSCRIPTIONGROUP => {
            delete::group(&state.delete_context(), request).await
        }
        RequestCode::QUERY_ASSIGNMENT => {
            assignment::query(&state.assignment_context(), request).await
        }
        RequestCode::SET_MESSAGE_REQUEST_MODE => {
            assignment::set_mode(&state.assignment_context(), request).await
        }
        RequestCode::POP_MESSAGE => {
            pop_message::serve(&state.pop_context(), connection, request).await
        }
        RequestCode::NOTIFICATION => {
            pop_message::notify(&state.pop_context(), connection, request).await
        }
        RequestCode::ACK_MESSAGE => ack_message::ack(&state.pop_context(), request).await,
        RequestCode::BATCH_ACK_MESSAGE => {
            ack_message::batch_ack(&state.pop_context(), request).await
        }
        RequestCode::CHANGE_MESSAGE_INVISIBLETIME => {
            ack_message::change_time(&state.pop_context(), request).await
        }
        RequestCode::POLLING_INFO => ack_message::polling_info(&state.pop_context(), request),
        RequestCode::UPDATE_AND_CREATE_ACL_CONFIG
        | RequestCode::DELETE_ACL_CONFIG
        | RequestCode::GET_BROKER_CLUSTER_ACL_INFO
        | RequestCode::UPDATE_GLOBAL_WHITE_ADDRS_CONFIG
        | RequestCode::GET_BROKER_CLUSTER_ACL_CONFIG => {
            accounts::serve(&state.account_context(), request).await
        }
        RequestCode::AUTH_CREATE_USER
        | RequestCode::AUTH_UPDATE_USER
        | RequestCode::AUTH_DELETE_USER
        | RequestCode::AUTH_GET_USER
        | RequestCode::AUTH_LIST_USER
        | RequestCode::AUTH_CREATE_ACL
        | RequestCode::AUTH_UPDATE_ACL
        | RequestCode::AUTH_DELETE_ACL
        | RequestCode::AUTH_GET_ACL
        | RequestCode::AUTH_LIST_ACL => {
            accounts::serve_users(&state.account_context(), request).await
        }
        RequestCode::RECALL_MESSAGE => {
            recall::recall(&state.config, &state.store, &state.tables, request).await
        }
        RequestCode::LIST_DELAYED => recall::list(&state.config, &state.store, request).await,
        RequestCode(number) => {
            let remark = format!(" request type {number} not supported");
            Err(Refusal::new(ResponseCode::REQUEST_CODE_NOT_SUPPORTED, remark))
        }
    }
}

/// Rejects writes on a slave, because the master would not have them, and on an elected leader that
/// has lost its quorum.
fn check_role(state: &State, code: RequestCode) -> Result<(), Refusal> {
    // A slave accepts these two, but a leader without a quorum must not: it may have been replaced.
    let needs_quorum =
        matches!(code, RequestCode::UPDATE_CONSUMER_OFFSET | RequestCode::LOCK_BATCH_MQ);
    if !(is_for_master(code) || needs_quorum && !state.config.is_slave()) {
        return Ok(());
    }
    if !state.config.is_slave() {
        let refuse = |cause| Err(Refusal::new(ResponseCode::SERVICE_NOT_AVAILABLE, cause));
        return state.lacks_majority().map_or(Ok(()), refuse);
    }
    let master = state.ha.as_ref().and_then(|ha| ha.status().master);
    let master =
        master.map_or(String::new(), |(address, _)| format!(" (slaves reach it at {address})"));
    let remark = format!("this broker is a slave; ask its master{master}");
    Err(Refusal::new(ResponseCode::SERVICE_NOT_AVAILABLE, remark))
}

/// Returns true if the request modifies data that slaves replicate from their master.
fn is_for_master(code: RequestCode) -> bool {
    matches!(
        code,
        RequestCode::SEND_MESSAGE
            | RequestCode::SEND_MESSAGE_V2
            | RequestCode::SEND_BATCH_MESSAGE
            | RequestCode::SEND_REPLY_MESSAGE
            | RequestCode::SEND_REPLY_MESSAGE_V2
            | RequestCode::END_TRANSACTION
            | RequestCode::UPDATE_AND_CREATE_TOPIC
            | RequestCode::UPDATE_AND_CREATE_TOPIC_LIST
            | RequestCode::DELETE_TOPIC_IN_BROKER
            | RequestCode::CLEAN_UNUSED_TOPIC
            | RequestCode::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP
            | RequestCode::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP_LIST
            | RequestCode::DELETE_SUBSCRIPTIONGROUP
            | RequestCode::INVOKE_BROKER_TO_RESET_OFFSET
            | RequestCode::CLONE_GROUP_OFFSET
            | RequestCode::SET_MESSAGE_REQUEST_MODE
            | RequestCode::POP_MESSAGE
            | RequestCode::ACK_MESSAGE
            | RequestCode::BATCH_ACK_MESSAGE
            | RequestCode::CHANGE_MESSAGE_INVISIBLETIME
            | RequestCode::RESUME_CHECK_HALF_MESSAGE
            | RequestCode::RECALL_MESSAGE
            | RequestCode::CONSUMER_SEND_MSG_BACK
    )
}

/// Returns true if this broker is a follower that must forward the request to its leader.
fn must_forward(state: &State, code: RequestCode) -> bool {
    state.config.peers.is_some() && state.config.is_slave() && is_for_master(code)
}
