//! The request table, which maps each request code to its handler, the replicas that may serve it,
//! whether it is audited, and its queueing limit. The `acl` crate defines the required permissions, in
//! `requirements.rs`.

use std::sync::Arc;
use std::time::Duration;

use protocol::body::Quota;
use protocol::header::PopMessageRequestHeader;
use protocol::{RemotingCommand, RequestCode, ResponseCode};
use remoting::{Connection, Reply};

use crate::base::counters::rejected;
use crate::base::{BrokerConfig, HandlerResult, Refusal};
use crate::handlers::authorize::{Grant, authorize, deny};
use crate::handlers::context::Context;
use crate::handlers::overrides::{change_accounts, change_settings};
use crate::handlers::reset_offset::Notice;
use crate::handlers::{
    account_batch, accounts, acks, assignment, chaos, clean, config, connections, delayed, groups,
    ha_admin, heartbeat, loading, locks, offsets, permission_check, pop, pop_progress, progress,
    pull, query, queue_offsets, quotas, relay, reset_offset, runtime_info, scaling, send, tier,
    topics, transactions, write_names,
};
use crate::services::cluster::forward;

/// The replicas that may serve a request.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ServedBy {
    /// Every replica.
    Any,
    /// Every replica. The handler determines whether to forward the request, so it receives the
    /// signature too.
    AnyOrLeader,
    /// Like `Leader`, but a slave of a pair also serves the request, without replicating it.
    LeaderOrPair,
    /// Only the master or a leader with a quorum, because the request changes replicated data. A
    /// follower forwards the request, and a slave rejects it.
    Leader,
}

/// Whether a request is recorded in the audit log.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Auditing {
    /// The request is an administrative change.
    Audited,
    /// The request only reads, or is part of producing and consuming. Only denials are recorded.
    Unaudited,
}

/// Selects the `waitTimeMillsIn*Queue` setting that limits a request's queueing time.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Queue {
    Send,
    Pull,
    Heartbeat,
    Transaction,
    /// The queueing time is unlimited.
    Other,
}

/// The rules for one request code.
#[derive(Clone, Copy)]
pub(crate) struct Route {
    served_by: ServedBy,
    auditing: Auditing,
    queue: Queue,
}

/// Defines `route` and `call_handler` from one table. Each row has the form
/// `CODES => ServedBy, Auditing, Queue, handler;`.
macro_rules! request_table {
    (
        |$cx:ident, $connection:ident, $request:ident, $grant:ident|
        $($($code:ident)|+ => $served_by:ident, $auditing:ident, $queue:ident, $handler:expr;)*
    ) => {
        /// Returns the rules for a request code.
        pub(crate) fn route(code: RequestCode) -> Route {
            let (served_by, auditing, queue) = match code {
                $($(RequestCode::$code)|+ => {
                    (ServedBy::$served_by, Auditing::$auditing, Queue::$queue)
                })*
                _ => (ServedBy::Any, Auditing::Unaudited, Queue::Other),
            };
            Route { served_by, auditing, queue }
        }

        /// The codes that have a row.
        #[cfg(test)]
        const SERVED: &[RequestCode] = &[$($(RequestCode::$code),+),*];

        /// Calls the handler for the request's code.
        async fn call_handler(
            $cx: &Context,
            $connection: &Connection,
            $request: &RemotingCommand,
            $grant: Option<&Grant<'_>>,
        ) -> HandlerResult {
            let code = $request.request_code();
            loading::wait_until_loaded($cx, code, route(code).served_by == ServedBy::Leader).await?;
            match code {
                // Without the boxes, every request would allocate and copy the largest future.
                $($(RequestCode::$code)|+ => Box::pin(async { $handler }).await,)*
                _ => Err(unsupported($request)),
            }
        }
    };
}

request_table! {
    |cx, connection, request, grant|

    // Sends
    SEND_MESSAGE | SEND_MESSAGE_V2 | SEND_BATCH_MESSAGE => Leader, Unaudited, Send,
        Ok(send::send(&cx.leader()?.sends, connection, request).await);
    SEND_REPLY_MESSAGE | SEND_REPLY_MESSAGE_V2 => Leader, Unaudited, Other,
        send::reply(cx, connection, request, |it| grant.is_none_or(|by| by.may_reply_to(it))).await;

    // Pull consumption
    PULL_MESSAGE | LITE_PULL_MESSAGE => Any, Unaudited, Pull,
        pull::serve(cx, connection, request).await;
    QUERY_CONSUMER_OFFSET => Any, Unaudited, Other, offsets::query(cx, connection, request).await;
    UPDATE_CONSUMER_OFFSET => LeaderOrPair, Unaudited, Other, offsets::update(cx, connection, request).await;
    GET_ALL_CONSUMER_OFFSET => Any, Unaudited, Other, Ok(offsets::all(cx, request));
    GET_ALL_DELAY_OFFSET => Any, Unaudited, Other, Ok(offsets::delays(cx, request));
    GET_TOPIC_STATS_INFO => Any, Unaudited, Other, progress::topic(cx, request).await;
    GET_CONSUME_STATS => Any, Unaudited, Other, progress::group(cx, request).await;
    QUERY_CONSUME_TIME_SPAN => Any, Unaudited, Other, progress::time_span(cx, request).await;
    QUERY_CORRECTION_OFFSET => Any, Unaudited, Other, progress::correction(cx, request);
    GET_BROKER_CONSUME_STATS => Any, Unaudited, Other,
        progress::all_groups(cx, request, grant).await;
    INVOKE_BROKER_TO_RESET_OFFSET => Leader, Audited, Other,
        reset_offset::reset(cx, cx.leader()?, request, Notice::Send).await;
    CLONE_GROUP_OFFSET => Leader, Audited, Other,
        reset_offset::clone(cx, cx.leader()?, request).await;
    LOCK_BATCH_MQ => Leader, Unaudited, Other, locks::lock(cx.leader()?, request).await;
    UNLOCK_BATCH_MQ => Leader, Unaudited, Other, locks::unlock(cx.leader()?, request).await;
    CHECK_CLIENT_CONFIG => Any, Unaudited, Other, pull::check_client_config(cx, request);
    QUERY_ASSIGNMENT => Any, Unaudited, Other, assignment::query(cx, request).await;
    GET_ALL_MESSAGE_REQUEST_MODE => Any, Unaudited, Other, Ok(assignment::all_modes(cx, request));
    SET_MESSAGE_REQUEST_MODE => Leader, Audited, Other,
        assignment::set_mode(cx, cx.leader()?, request).await;

    // Pop consumption
    POP_MESSAGE => Leader, Unaudited, Other,
        pop::serve(cx, cx.leader()?, connection, request, grant).await;
    NOTIFICATION => Any, Unaudited, Other, pop::notify(cx, connection, request).await;
    ACK_MESSAGE => Leader, Unaudited, Other, acks::ack(&cx.leader()?.pops, request).await;
    BATCH_ACK_MESSAGE => Leader, Unaudited, Other,
        acks::batch_ack(&cx.leader()?.pops, request).await;
    CHANGE_MESSAGE_INVISIBLETIME => Leader, Unaudited, Other,
        acks::change_time(&cx.leader()?.pops, request).await;
    RENEW_LEASES => Leader, Unaudited, Other, acks::renew(&cx.leader()?.pops, request).await;
    DEAD_LETTER_POPPED => Leader, Unaudited, Other,
        acks::dead_letter(&cx.leader()?.pops, request).await;
    POLLING_INFO => Any, Unaudited, Other, pop::polling_info(cx, request);
    GET_POP_LAG => Leader, Unaudited, Other, pop_progress::lag(cx, request).await;
    GET_POP_HISTORY => Any, Unaudited, Other, pop_progress::history(cx, request).await;
    PEEK_MESSAGE => Any, Unaudited, Other, Err(unsupported(request));

    // Retries and delayed messages
    CONSUMER_SEND_MSG_BACK => Leader, Unaudited, Other,
        send::back(cx.leader()?, connection, request).await;
    RECALL_MESSAGE => Leader, Unaudited, Other, delayed::recall(cx, request).await;
    LIST_DELAYED => Any, Unaudited, Other, delayed::list(cx, request, grant).await;

    // Transactions
    END_TRANSACTION => Leader, Unaudited, Transaction,
        transactions::end(&cx.leader()?.transactions, request).await;
    LIST_TRANSACTIONS => Any, Unaudited, Other,
        transactions::list(&cx.leader()?.transactions, request, grant).await;
    RESUME_CHECK_HALF_MESSAGE => Leader, Audited, Other,
        transactions::resume(&cx.leader()?.transactions, request).await;

    // Message and queue lookups
    QUERY_MESSAGE => Any, Unaudited, Other, query::by_key(cx, request, grant).await;
    VIEW_MESSAGE_BY_ID => Any, Unaudited, Other, query::by_offset(cx, request).await;
    QUERY_CONSUME_QUEUE => Any, Unaudited, Other, query::queue_entries(cx, request).await;
    SEARCH_OFFSET_BY_TIMESTAMP => Any, Unaudited, Other,
        queue_offsets::search(cx, connection, request).await;
    GET_MAX_OFFSET => Any, Unaudited, Other, queue_offsets::max(cx, connection, request).await;
    GET_MIN_OFFSET => Any, Unaudited, Other, queue_offsets::min(cx, request);
    GET_EARLIEST_MSG_STORETIME => Any, Unaudited, Other,
        queue_offsets::earliest_time(cx, request).await;

    // Clients
    HEART_BEAT => Any, Unaudited, Heartbeat, heartbeat::serve(cx, connection, request).await;
    UNREGISTER_CLIENT => Any, Unaudited, Other, heartbeat::unregister(cx, connection, request);
    GET_CONSUMER_LIST_BY_GROUP => Any, Unaudited, Other,
        connections::consumer_list(cx, request).await;
    GET_CONSUMER_CONNECTION_LIST => Any, Unaudited, Other, connections::consumers(cx, request);
    GET_PRODUCER_CONNECTION_LIST => Any, Unaudited, Other, connections::producers(cx, request);
    QUERY_TOPIC_CONSUME_BY_WHO => Any, Unaudited, Other, connections::groups_of_topic(cx, request);
    GET_ALL_PRODUCER_INFO => Any, Unaudited, Other, Ok(connections::all_producers(cx, request));
    QUERY_TOPICS_BY_CONSUMER => Any, Unaudited, Other, connections::topics_of_group(cx, request);
    QUERY_SUBSCRIPTION_BY_CONSUMER => Any, Unaudited, Other, connections::subscription(cx, request);
    INVOKE_BROKER_TO_GET_CONSUMER_STATUS => Any, Unaudited, Other,
        relay::status(&cx.clients, connection, request).await;
    GET_CONSUMER_RUNNING_INFO => Any, Unaudited, Other,
        relay::running_info(&cx.clients, connection, request).await;
    CONSUME_MESSAGE_DIRECTLY => Any, Audited, Other,
        relay::consume_directly(cx, connection, request).await;

    // Topics and groups
    UPDATE_AND_CREATE_TOPIC => Leader, Audited, Other,
        topics::serve(cx, cx.leader()?, request).await;
    AUTO_CREATE_TOPIC => Leader, Unaudited, Other, topics::auto_create(cx, request).await;
    GET_ALL_TOPIC_CONFIG => Any, Unaudited, Other, Ok(topics::all(&cx.tables, request));
    GET_SYSTEM_TOPIC_LIST_FROM_BROKER => Any, Unaudited, Other,
        Ok(topics::system_names(cx, request));
    GET_TOPIC_CONFIG => Any, Unaudited, Other, topics::get(&cx.tables, request).await;
    UPDATE_AND_CREATE_TOPIC_LIST => Leader, Audited, Other,
        topics::serve_list(cx, cx.leader()?, request).await;
    UPDATE_AND_CREATE_SUBSCRIPTIONGROUP => Leader, Audited, Other,
        groups::update(cx, cx.leader()?, request).await;
    GET_ALL_SUBSCRIPTIONGROUP_CONFIG => Any, Unaudited, Other, Ok(groups::all(&cx.tables, request));
    GET_SUBSCRIPTIONGROUP_CONFIG => Any, Unaudited, Other, groups::get(&cx.tables, request);
    UPDATE_AND_CREATE_SUBSCRIPTIONGROUP_LIST => Leader, Audited, Other,
        groups::update_list(cx, cx.leader()?, request).await;
    DELETE_TOPIC_IN_BROKER => Leader, Audited, Other,
        topics::delete(cx, cx.leader()?, request).await;
    PURGE_TOPIC => Leader, Audited, Other, topics::purge(cx, cx.leader()?, request).await;
    DELETE_SUBSCRIPTIONGROUP => Leader, Audited, Other,
        groups::delete(cx, cx.leader()?, request).await;
    DELETE_EXPIRED_COMMITLOG => Any, Audited, Other, clean::delete_expired(cx, request).await;
    CLEAN_EXPIRED_CONSUMEQUEUE => Any, Audited, Other,
        clean::clean_queues(&cx.store, request).await;
    CLEAN_UNUSED_TOPIC => Leader, Audited, Other,
        clean::unused_topics(cx, cx.leader()?, request).await;

    // Configuration and statistics
    GET_BROKER_CONFIG => Any, Unaudited, Other, config::serve(cx, request).await;
    UPDATE_BROKER_CONFIG => AnyOrLeader, Audited, Other,
        change_settings(cx, connection, request).await;
    VIEW_BROKER_STATS_DATA => Any, Unaudited, Other, runtime_info::view(cx, request);
    GET_BROKER_RUNTIME_INFO => Any, Unaudited, Other,
        runtime_info::serve(cx, request, grant).await;
    GET_TIER_STATUS => Leader, Unaudited, Other, tier::status(cx.leader()?, request).await;
    GET_BACKUP_END => Any, Unaudited, Other, tier::backup_end(cx, request).await;
    START_TIER_HISTORY => Leader, Audited, Other, tier::start_history(cx.leader()?, request).await;
    DELETE_TIER_HISTORY => Leader, Audited, Other,
        tier::delete_history(cx.leader()?, request).await;

    // Quotas
    SET_QUOTA => Leader, Audited, Other, quotas::set(cx.leader()?, request).await;
    DELETE_QUOTA => Leader, Audited, Other, quotas::delete(cx.leader()?, request).await;
    GET_QUOTAS => Any, Unaudited, Other, quotas::list(cx, request, grant).await;

    // Replication
    GET_BROKER_HA_STATUS => Any, Unaudited, Other, ha_admin::status(cx, request);
    PROMOTE_BROKER => Any, Audited, Other, ha_admin::promote(cx, request).await;
    END_LOST_TAIL => Leader, Audited, Other, ha_admin::end_lost_tail(cx, request).await;
    CHANGE_MEMBERS => Any, Audited, Other, ha_admin::change_members(cx, request).await;

    // Adding and retiring brokers
    PREPARE_QUEUES => Leader, Audited, Other, scaling::prepare_queues(cx.leader()?, request).await;
    GET_DECOMMISSION_STATUS => Leader, Unaudited, Other,
        scaling::status(cx.leader()?, connection, request).await;
    SET_DECOMMISSION_STATE => Leader, Audited, Other,
        scaling::set_state(cx, cx.leader()?, request).await;
    EXPORT_MESSAGES => Leader, Unaudited, Other,
        scaling::export(cx.leader()?, connection, request).await;
    IMPORT_MESSAGES => Leader, Audited, Other,
        scaling::import(cx, cx.leader()?, connection, request).await;
    CONFIRM_EXPORT => Leader, Audited, Other, scaling::confirm(cx.leader()?, request).await;

    // Accounts
    UPDATE_AND_CREATE_ACL_CONFIG | DELETE_ACL_CONFIG
    | UPDATE_GLOBAL_WHITE_ADDRS_CONFIG => AnyOrLeader, Audited, Other,
        change_accounts(cx, connection, request, grant).await;
    GET_BROKER_CLUSTER_ACL_INFO | GET_BROKER_CLUSTER_ACL_CONFIG => Any, Unaudited, Other,
        accounts::serve(cx, request).await;
    AUTH_CREATE_USER | AUTH_UPDATE_USER | AUTH_DELETE_USER
    | AUTH_CREATE_ACL | AUTH_UPDATE_ACL | AUTH_DELETE_ACL => AnyOrLeader, Audited, Other,
        change_accounts(cx, connection, request, grant).await;
    // The handler audits each of the contained requests.
    CHANGE_ACCOUNTS => AnyOrLeader, Unaudited, Other,
        account_batch::serve(cx, connection, request, grant).await;
    AUTH_GET_USER | AUTH_LIST_USER | AUTH_GET_ACL | AUTH_LIST_ACL => Any, Unaudited, Other,
        accounts::serve_users(cx, request, grant).await;
    EXPLAIN_ACCESS => Any, Unaudited, Other, accounts::explain(cx, request);
    CHECK_PERMISSIONS => Any, Unaudited, Other,
        permission_check::serve(cx, connection, request, grant);
}

impl Route {
    /// Returns the queueing time after which the request is rejected, if it has a limit.
    pub(crate) fn queue_time_max(self, config: &BrokerConfig) -> Option<Duration> {
        let ms = match self.queue {
            Queue::Send => config.send_wait_ms_max,
            Queue::Pull => config.pull_wait_ms_max,
            Queue::Heartbeat => config.heartbeat_wait_ms_max,
            Queue::Transaction => config.transaction_wait_ms_max,
            Queue::Other => return None,
        };
        // A busy test machine must not add failures that the seed cannot repeat.
        (config.fast_failure && config.chaos.is_none()).then(|| Duration::from_millis(ms))
    }

    /// Returns true if the request may run in the connection's task, because it usually needs little
    /// CPU time.
    pub(crate) fn starts_inline(self) -> bool {
        self.queue == Queue::Pull
    }
}

/// Serves one request on the ordinary path. Returns `None` if no response is to be sent.
pub(crate) async fn serve(
    cx: Arc<Context>,
    connection: Connection,
    request: RemotingCommand,
) -> Option<Reply> {
    let cx = cx.current().await;
    let code = request.request_code();
    let is_oneway = request.is_oneway();
    let begun = cx.clock.monotonic();
    let suppress_errors = send::must_suppress_errors(&request);
    let is_valid_query = offsets::is_valid_query(&request);
    let reply = respond(cx.clone(), connection.clone(), request).await;
    let reply = reply.filter(|reply| !is_valid_query || offsets::may_respond(&reply.command));
    let mut reply = reply.and_then(|reply| unless_suppressed(reply, suppress_errors));
    // A forwarding peer holds the response itself.
    if connection.relay().is_none()
        && let Some(hold) = reply.as_mut().and_then(|reply| Quota::take_hold(&mut reply.command))
    {
        let until = (cx.clock.monotonic() + hold).min(begun + Quota::HOLD_MAX);
        let _held = connection.suspend();
        Box::pin(cx.throttle.hold_until(until)).await;
    }
    let response = reply.as_ref().map(|reply| reply.command.response_code());
    if response.is_some() || is_oneway {
        let took = cx.clock.monotonic().since(begun);
        cx.activity.lock().record_requests(code, response, took, 1);
    }
    reply
}

/// Returns `reply`, unless it is an error that the client must not receive.
fn unless_suppressed(reply: Reply, suppress_errors: bool) -> Option<Reply> {
    if suppress_errors && reply.command.response_code() != ResponseCode::SUCCESS {
        tracing::warn!(
            cause = reply.command.remark,
            "failed to store a retry message; not responding, so that the Go client consumes it \
             again"
        );
        return None;
    }
    Some(reply)
}

/// Authorizes the request, executes it, and checks the messages in the response.
async fn respond(
    cx: Arc<Context>,
    connection: Connection,
    mut request: RemotingCommand,
) -> Option<Reply> {
    let grant = match authorize(&cx, &connection, &request).await {
        Ok(grant) => grant,
        Err(refusal) => {
            return (!request.is_oneway()).then(|| refusal.reply_to(&request).into());
        }
    };
    // A pop ends its own wait, because it must return its leases.
    let watched = grant.as_ref().filter(|_| request.request_code() != RequestCode::POP_MESSAGE);
    let revoked = async {
        match watched {
            Some(grant) => grant.revoked(&cx).await,
            None => std::future::pending().await,
        }
    };
    let result = tokio::select! {
        biased;
        reply = execute(&cx, &connection, &mut request, grant.as_ref()) => Ok(reply?),
        denied = revoked => Err(denied),
    };
    let reply = match result {
        Ok(reply) => reply,
        Err(_) if request.is_oneway() => return None,
        Err(denied) => {
            return Some(deny(&cx, &connection, &request, &denied).reply_to(&request).into());
        }
    };
    match grant.map(|grant| grant.check_response(&cx, &connection, &reply)) {
        Some(Err(refusal)) => Some(refusal.reply_to(&request).into()),
        _ => Some(reply),
    }
}

/// Forwards an authorized request to the leader, or handles it and records it in the audit log.
async fn execute(
    cx: &Context,
    connection: &Connection,
    request: &mut RemotingCommand,
    grant: Option<&Grant<'_>>,
) -> Option<Reply> {
    let (code, peer) = (request.request_code(), connection.client_addr());
    let Route { served_by, auditing, .. } = route(code);
    if let Some(upstream) = cx.upstream()
        && cx.has_write_names()
        && let Some(forwarded) = write_names::for_leader(request)
        && forward::leader_address(upstream).is_some()
    {
        return Box::pin(forward::forward_request(upstream, peer, forwarded)).await;
    }
    let is_copy = match cx.as_leader() {
        Some(leader) if cx.has_write_names() => leader.originals.is_copy(&cx.clock, request).await,
        _ => false,
    };
    if let (ServedBy::Leader | ServedBy::LeaderOrPair, Some(upstream)) = (served_by, cx.upstream())
    {
        if code == RequestCode::POP_MESSAGE {
            if request.ext_fields.get(PopMessageRequestHeader::POLL_ID).is_some() {
                let remark = "a follower cannot cancel a pop; send the request to the leader";
                return Some(Refusal::unavailable(remark).reply_to(request).into());
            }
            return Box::pin(pop::forward(upstream, connection, request)).await;
        }
        return Box::pin(forward::forward_request(upstream, peer, request.clone())).await;
    }
    let _write = (served_by != ServedBy::Any).then(|| cx.pause.track_write());
    let is_audited = auditing == Auditing::Audited;
    let account = grant.filter(|_| is_audited).and_then(Grant::account);
    // The other members verify the signature of a relayed query for consumers.
    let is_relayable =
        matches!(code, RequestCode::GET_CONSUMER_LIST_BY_GROUP | RequestCode::QUERY_ASSIGNMENT);
    if served_by != ServedBy::AnyOrLeader && !is_relayable {
        // Some handlers relay the request's fields to a consumer.
        acl::remove_signature(request);
    }
    let result = match check_role(cx, served_by) {
        Ok(()) => match &cx.shared.chaos {
            _ if is_copy => Box::pin(serve_copy(cx, request)).await,
            None => call_handler(cx, connection, request, grant).await,
            Some(plan) => {
                let handler = Box::pin(call_handler(cx, connection, request, grant));
                Box::pin(chaos::serve(plan, cx, connection, request, handler)).await
            }
        },
        Err(refusal) => Err(refusal),
    };
    if is_audited {
        let outcome = result.as_ref().map_or_else(|it| it.code, |it| it.command.response_code());
        cx.shared.audit.record_change(cx.clock.monotonic(), (account, peer), request, outcome);
    }
    if acl::Permission::for_code(code) == acl::Permission::Publish {
        count_rejection(cx, connection, request, &result);
    }
    if request.is_oneway() {
        if let Err(refusal) = result {
            tracing::debug!(%code, %peer, ?refusal, "oneway request failed");
        }
        return None;
    }
    if result.as_ref().is_err_and(|refusal| refusal.suppress_response) {
        return None;
    }
    Some(result.unwrap_or_else(|refusal| refusal.reply_to(request).into()))
}

/// Counts a send that has failed, also if it is oneway.
fn count_rejection(
    cx: &Context,
    connection: &Connection,
    request: &RemotingCommand,
    result: &HandlerResult,
) {
    let origin = (cx.clock.monotonic(), connection.client_addr().ip());
    rejected::record_result(&cx.machine.rejections, origin, request, result);
}

/// Serves a request that a tool has also sent directly to this leader.
async fn serve_copy(cx: &Context, request: &RemotingCommand) -> HandlerResult {
    match write_names::empty_result(request) {
        Some(result) => result,
        None => {
            loading::wait_until_loaded(cx, request.request_code(), true).await?;
            reset_offset::reset(cx, cx.leader()?, request, Notice::Omit).await
        }
    }
}

/// Checks that this broker's current role allows it to serve a request.
fn check_role(cx: &Context, served_by: ServedBy) -> Result<(), Refusal> {
    match served_by {
        ServedBy::Leader => cx.leader().and_then(|_| cx.check_quorum()),
        ServedBy::LeaderOrPair if cx.is_leader() => cx.check_quorum(),
        ServedBy::Any | ServedBy::AnyOrLeader | ServedBy::LeaderOrPair => Ok(()),
    }
}

/// The codes of RocketMQ 5.5's requests for lite topics.
const LITE_TOPIC_CODES: std::ops::RangeInclusive<i32> = 200_070..=200_079;

fn unsupported(request: &RemotingCommand) -> Refusal {
    let mut remark = format!(" request type {} not supported", request.code);
    if LITE_TOPIC_CODES.contains(&request.code) {
        remark.push_str(": lite topics are not supported");
    }
    Refusal::new(ResponseCode::REQUEST_CODE_NOT_SUPPORTED, remark)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The requests that a follower serves itself under a write name, with the reason why a tool still
    /// sees each item once. A follower forwards all requests with `ServedBy::Leader` anyway.
    const SERVED_LOCALLY: [(&str, &str); 4] = [
        (
            "tools merge the responses by queue or by name",
            "GET_TOPIC_STATS_INFO QUERY_TOPICS_BY_CONSUMER",
        ),
        (
            "tools use only the first name of a route, which is a real name",
            "QUERY_TOPIC_CONSUME_BY_WHO QUERY_SUBSCRIPTION_BY_CONSUMER GET_CONSUMER_RUNNING_INFO \
             INVOKE_BROKER_TO_GET_CONSUMER_STATUS",
        ),
        (
            "clients address a readable queue, or register with every address",
            "PULL_MESSAGE LITE_PULL_MESSAGE QUERY_CONSUMER_OFFSET CHECK_CLIENT_CONFIG \
             QUERY_ASSIGNMENT NOTIFICATION POLLING_INFO PEEK_MESSAGE SEARCH_OFFSET_BY_TIMESTAMP \
             GET_MAX_OFFSET GET_MIN_OFFSET GET_EARLIEST_MSG_STORETIME HEART_BEAT UNREGISTER_CLIENT \
             GET_CONSUMER_LIST_BY_GROUP GET_TOPIC_CONFIG GET_SUBSCRIPTIONGROUP_CONFIG",
        ),
        (
            "tools take the address from the broker table or from a message ID",
            "GET_ALL_CONSUMER_OFFSET GET_ALL_DELAY_OFFSET QUERY_CORRECTION_OFFSET \
             GET_BROKER_CONSUME_STATS GET_ALL_MESSAGE_REQUEST_MODE VIEW_MESSAGE_BY_ID \
             QUERY_CONSUME_QUEUE GET_ALL_PRODUCER_INFO CONSUME_MESSAGE_DIRECTLY GET_ALL_TOPIC_CONFIG \
             GET_SYSTEM_TOPIC_LIST_FROM_BROKER GET_ALL_SUBSCRIPTIONGROUP_CONFIG \
             DELETE_EXPIRED_COMMITLOG CLEAN_EXPIRED_CONSUMEQUEUE GET_BROKER_CONFIG \
             GET_BROKER_RUNTIME_INFO GET_BROKER_HA_STATUS GET_BROKER_CLUSTER_ACL_INFO \
             GET_BROKER_CLUSTER_ACL_CONFIG AUTH_GET_USER AUTH_LIST_USER AUTH_GET_ACL AUTH_LIST_ACL",
        ),
    ];

    #[test]
    fn every_request_has_one_treatment_under_a_write_name() {
        use write_names::Treatment;

        let local = Vec::from_iter(SERVED_LOCALLY.iter().flat_map(|(_, codes)| codes.split(' ')));
        for &code in SERVED {
            let name = code.name().expect("every row has a known code");
            let treatment = write_names::treatment(code);
            // hotfire's own tools know the write names.
            let is_local = route(code).served_by == ServedBy::Any
                && treatment == Treatment::Ordinary
                && !code.is_private();
            assert_eq!(local.contains(&name), is_local, "decide how a follower serves {code}");
            let request = RemotingCommand::request_without_header(code);
            assert_eq!(
                write_names::empty_result(&request).is_some(),
                treatment == Treatment::Once && code != RequestCode::INVOKE_BROKER_TO_RESET_OFFSET,
                "`serve_copy` must handle {code}"
            );
        }
    }

    #[test]
    fn replicated_administrator_requests_are_audited_unless_they_only_read() {
        let reads = ["GET_", "LIST_", "QUERY_", "EXPORT_MESSAGES"];
        for code in RequestCode::ALL.iter().copied() {
            let Route { served_by, auditing, .. } = route(code);
            let is_read = reads.iter().any(|word| code.name().is_some_and(|it| it.contains(word)));
            if served_by == ServedBy::Leader
                && acl::Permission::for_code(code) == acl::Permission::Admin
            {
                assert!(auditing == Auditing::Audited || is_read, "{code}");
            }
            assert!(auditing == Auditing::Unaudited || !is_read, "{code}");
        }
    }
}
