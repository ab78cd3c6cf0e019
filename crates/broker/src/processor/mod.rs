//! Routes each request code to its handler.

mod accounts;
mod acknowledge;
mod answer;
mod ask_consumer;
mod assignment;
mod check_client_config;
mod clean;
mod connections;
mod consume_queue;
mod consumer_list;
mod consumer_offset;
mod create_topic;
mod delayed;
mod delete;
mod end_transaction;
mod get_config;
mod heartbeat;
mod lock_queues;
mod pop;
mod progress;
mod pull_message;
mod query_message;
mod queue_offset;
mod replication;
mod reply;
mod reset_offset;
mod runtime_info;
mod send;
mod send_back;
mod send_batch;
mod send_message;
mod statistics;
mod subscription_group;
mod transactions;
mod unregister_client;
pub(crate) mod update_config;
mod view_message;

pub(crate) use delayed::recall_handle;
pub(crate) use end_transaction::decision_of;
pub(crate) use progress::consumed;
pub(crate) use runtime_info::figures as runtime_figures;
pub(crate) use send::Send;

use std::sync::Arc;

use protocol::{RemotingCommand, RequestCode, ResponseCode};
use remoting::{Connection, Reply};

use answer::{Answer, refuse};

use crate::refusal::Refusal;
use crate::state::State;

/// Serves one request on the ordinary path. Returns `None` if no response is to be sent.
pub(crate) async fn serve(
    state: Arc<State>,
    connection: Connection,
    request: RemotingCommand,
) -> Option<Reply> {
    let needs_silence = send_back::takes_refusal_for_success(&request);
    let reply = answer(state, connection, request).await?;
    if needs_silence && reply.command.response_code() != ResponseCode::SUCCESS {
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
    if replication::passes_on(&state, request.request_code()) {
        return replication::pass_on(&state, request).await;
    }
    let answer = dispatch(&state, &connection, &request).await;
    if request.is_oneway() {
        if let Err(refusal) = answer {
            let code = request.request_code();
            tracing::debug!(%code, peer = %connection.peer_addr(), ?refusal, "oneway refused");
        }
        return None;
    }
    if answer.as_ref().is_err_and(|refusal| refusal.is_silence) {
        return None;
    }
    Some(answer.unwrap_or_else(|refusal| refuse(&request, &refusal)))
}

/// Calls the handler for the request's code.
async fn dispatch(state: &State, connection: &Connection, request: &RemotingCommand) -> Answer {
    if state.ha.is_some() {
        replication::check_role(state, request.request_code())?;
    }
    match request.request_code() {
        RequestCode::SEND_MESSAGE
        | RequestCode::SEND_MESSAGE_V2
        | RequestCode::SEND_BATCH_MESSAGE => {
            Ok(send_message::serve(state, connection, request).await)
        }
        RequestCode::SEND_REPLY_MESSAGE | RequestCode::SEND_REPLY_MESSAGE_V2 => {
            Ok(reply::serve(state, connection, request).await)
        }
        RequestCode::PULL_MESSAGE | RequestCode::LITE_PULL_MESSAGE => {
            pull_message::serve(state, connection, request).await
        }
        RequestCode::QUERY_CONSUMER_OFFSET => {
            consumer_offset::query(state, connection, request).await
        }
        RequestCode::UPDATE_CONSUMER_OFFSET => consumer_offset::update(state, request),
        RequestCode::GET_ALL_CONSUMER_OFFSET => Ok(consumer_offset::all(state, request)),
        RequestCode::GET_ALL_DELAY_OFFSET => Ok(consumer_offset::delays(state, request)),
        RequestCode::SEARCH_OFFSET_BY_TIMESTAMP => queue_offset::search(state, request).await,
        RequestCode::GET_MAX_OFFSET => queue_offset::max(state, request).await,
        RequestCode::GET_MIN_OFFSET => queue_offset::min(state, request),
        RequestCode::GET_EARLIEST_MSG_STORETIME => {
            queue_offset::earliest_time(state, request).await
        }
        RequestCode::CONSUMER_SEND_MSG_BACK => send_back::serve(state, request).await,
        RequestCode::QUERY_MESSAGE => query_message::serve(state, request).await,
        RequestCode::VIEW_MESSAGE_BY_ID => view_message::serve(state, request).await,
        RequestCode::HEART_BEAT => heartbeat::serve(state, connection, request).await,
        RequestCode::UNREGISTER_CLIENT => unregister_client::serve(state, connection, request),
        RequestCode::GET_CONSUMER_LIST_BY_GROUP => consumer_list::serve(state, request),
        RequestCode::LOCK_BATCH_MQ => lock_queues::lock(state, request),
        RequestCode::UNLOCK_BATCH_MQ => lock_queues::unlock(state, request),
        RequestCode::CHECK_CLIENT_CONFIG => check_client_config::serve(state, request),
        RequestCode::UPDATE_AND_CREATE_TOPIC => create_topic::serve(state, request).await,
        RequestCode::GET_ALL_TOPIC_CONFIG => Ok(create_topic::all(state, request)),
        RequestCode::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP => {
            subscription_group::update(state, request).await
        }
        RequestCode::GET_ALL_SUBSCRIPTIONGROUP_CONFIG => {
            Ok(subscription_group::all(state, request))
        }
        RequestCode::GET_TOPIC_STATS_INFO => progress::topic(state, request).await,
        RequestCode::GET_CONSUMER_CONNECTION_LIST => connections::consumers(state, request),
        RequestCode::GET_PRODUCER_CONNECTION_LIST => connections::producers(state, request),
        RequestCode::GET_CONSUME_STATS => progress::group(state, request).await,
        RequestCode::INVOKE_BROKER_TO_RESET_OFFSET => reset_offset::reset(state, request).await,
        RequestCode::INVOKE_BROKER_TO_GET_CONSUMER_STATUS => {
            ask_consumer::status(state, connection, request).await
        }
        RequestCode::QUERY_TOPIC_CONSUME_BY_WHO => connections::groups_of_topic(state, request),
        RequestCode::QUERY_CONSUME_TIME_SPAN => progress::time_span(state, request).await,
        RequestCode::GET_SYSTEM_TOPIC_LIST_FROM_BROKER => {
            Ok(create_topic::system_topics(state, request))
        }
        RequestCode::GET_CONSUMER_RUNNING_INFO => {
            ask_consumer::running_info(state, connection, request).await
        }
        RequestCode::QUERY_CORRECTION_OFFSET => progress::correction(state, request),
        RequestCode::CONSUME_MESSAGE_DIRECTLY => {
            ask_consumer::consume_directly(state, connection, request).await
        }
        RequestCode::CLONE_GROUP_OFFSET => reset_offset::clone(state, request),
        RequestCode::VIEW_BROKER_STATS_DATA => statistics::view(state, request),
        RequestCode::GET_BROKER_CONSUME_STATS => progress::all_groups(state, request).await,
        RequestCode::QUERY_CONSUME_QUEUE => consume_queue::query(state, request).await,
        RequestCode::GET_ALL_PRODUCER_INFO => Ok(connections::all_producers(state, request)),
        RequestCode::QUERY_TOPICS_BY_CONSUMER => connections::topics_of_group(state, request),
        RequestCode::QUERY_SUBSCRIPTION_BY_CONSUMER => connections::subscription(state, request),
        RequestCode::GET_TOPIC_CONFIG => create_topic::get(state, request),
        RequestCode::GET_SUBSCRIPTIONGROUP_CONFIG => subscription_group::get(state, request),
        RequestCode::UPDATE_AND_CREATE_TOPIC_LIST => create_topic::serve_list(state, request).await,
        RequestCode::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP_LIST => {
            subscription_group::update_list(state, request).await
        }
        RequestCode::UPDATE_BROKER_CONFIG => update_config::serve(state, request).await,
        RequestCode::GET_BROKER_CONFIG => get_config::serve(state, request),
        RequestCode::DELETE_EXPIRED_COMMITLOG => Ok(clean::delete_expired(state, request)),
        RequestCode::CLEAN_EXPIRED_CONSUMEQUEUE => clean::clean_queues(state, request).await,
        RequestCode::CLEAN_UNUSED_TOPIC => clean::unused_topics(state, request).await,
        RequestCode::GET_BROKER_RUNTIME_INFO => runtime_info::serve(state, request).await,
        RequestCode::END_TRANSACTION => end_transaction::serve(state, request).await,
        RequestCode::LIST_TRANSACTIONS => transactions::list(state, request).await,
        RequestCode::RESUME_CHECK_HALF_MESSAGE => transactions::resume(state, request).await,
        RequestCode::GET_BROKER_HA_STATUS => replication::status(state, request),
        RequestCode::PROMOTE_BROKER => replication::promote(state, request).await,
        RequestCode::CHANGE_MEMBERS => replication::change_members(state, request).await,
        RequestCode::DELETE_TOPIC_IN_BROKER => delete::topic(state, request).await,
        RequestCode::DELETE_SUBSCRIPTIONGROUP => delete::group(state, request).await,
        RequestCode::QUERY_ASSIGNMENT => assignment::query(state, request).await,
        RequestCode::SET_MESSAGE_REQUEST_MODE => assignment::set_mode(state, request).await,
        RequestCode::POP_MESSAGE => pop::serve(state, connection, request).await,
        RequestCode::NOTIFICATION => pop::notify(state, connection, request).await,
        RequestCode::ACK_MESSAGE => acknowledge::one(state, request).await,
        RequestCode::BATCH_ACK_MESSAGE => acknowledge::many(state, request).await,
        RequestCode::CHANGE_MESSAGE_INVISIBLETIME => acknowledge::change_time(state, request).await,
        RequestCode::POLLING_INFO => acknowledge::polling_info(state, request),
        RequestCode::UPDATE_AND_CREATE_ACL_CONFIG
        | RequestCode::DELETE_ACL_CONFIG
        | RequestCode::GET_BROKER_CLUSTER_ACL_INFO
        | RequestCode::UPDATE_GLOBAL_WHITE_ADDRS_CONFIG
        | RequestCode::GET_BROKER_CLUSTER_ACL_CONFIG => accounts::serve(state, request).await,
        RequestCode::AUTH_CREATE_USER
        | RequestCode::AUTH_UPDATE_USER
        | RequestCode::AUTH_DELETE_USER
        | RequestCode::AUTH_GET_USER
        | RequestCode::AUTH_LIST_USER
        | RequestCode::AUTH_CREATE_ACL
        | RequestCode::AUTH_UPDATE_ACL
        | RequestCode::AUTH_DELETE_ACL
        | RequestCode::AUTH_GET_ACL
        | RequestCode::AUTH_LIST_ACL => accounts::serve_users(state, request).await,
        RequestCode::RECALL_MESSAGE => delayed::recall(state, request).await,
        RequestCode::LIST_DELAYED => delayed::list(state, request).await,
        RequestCode(number) => {
            let remark = format!(" request type {number} not supported");
            Err(Refusal::new(ResponseCode::REQUEST_CODE_NOT_SUPPORTED, remark))
        }
    }
}
