//! Delays queries until the state that they read has been loaded after a restart.
//!
//! The broker accepts requests before the recovered messages are indexed and the pending
//! transactions are rebuilt, and a new leader accepts them before it has applied its whole log. An
//! earlier response would report too few messages, or outdated topics and offsets.

use protocol::{RequestCode, ResponseCode};

use crate::base::Refusal;
use crate::handlers::context::Context;
use crate::services::consume::commit;
use crate::services::queues::CATCH_UP_WAIT_MAX;

/// The requests that report or depend on the replicated state without changing it.
const READS_STATE: [RequestCode; 15] = [
    RequestCode::GET_POP_HISTORY,
    RequestCode::PULL_MESSAGE,
    RequestCode::LITE_PULL_MESSAGE,
    RequestCode::NOTIFICATION,
    RequestCode::QUERY_ASSIGNMENT,
    RequestCode::GET_ALL_CONSUMER_OFFSET,
    RequestCode::GET_CONSUME_STATS,
    RequestCode::GET_BROKER_CONSUME_STATS,
    RequestCode::GET_TOPIC_STATS_INFO,
    RequestCode::GET_TOPIC_CONFIG,
    RequestCode::GET_ALL_TOPIC_CONFIG,
    RequestCode::GET_SUBSCRIPTIONGROUP_CONFIG,
    RequestCode::GET_ALL_SUBSCRIPTIONGROUP_CONFIG,
    RequestCode::GET_ALL_MESSAGE_REQUEST_MODE,
    RequestCode::GET_ALL_DELAY_OFFSET,
];

/// The requests that report the replicated settings or accounts, which take effect after the state.
const READS_OVERRIDES: [RequestCode; 8] = [
    RequestCode::GET_BROKER_CONFIG,
    RequestCode::GET_BROKER_CLUSTER_ACL_INFO,
    RequestCode::GET_BROKER_CLUSTER_ACL_CONFIG,
    RequestCode::AUTH_GET_USER,
    RequestCode::AUTH_LIST_USER,
    RequestCode::AUTH_GET_ACL,
    RequestCode::AUTH_LIST_ACL,
    RequestCode::EXPLAIN_ACCESS,
];

/// The requests that read the committed offsets of whole groups or topics.
const READS_OFFSETS: [RequestCode; 10] = [
    RequestCode::GET_ALL_CONSUMER_OFFSET,
    RequestCode::GET_CONSUME_STATS,
    RequestCode::GET_BROKER_CONSUME_STATS,
    RequestCode::GET_POP_LAG,
    RequestCode::GET_POP_HISTORY,
    RequestCode::QUERY_CONSUME_TIME_SPAN,
    RequestCode::QUERY_CORRECTION_OFFSET,
    RequestCode::QUERY_TOPIC_CONSUME_BY_WHO,
    RequestCode::QUERY_TOPICS_BY_CONSUMER,
    RequestCode::INVOKE_BROKER_TO_RESET_OFFSET,
];

/// Waits until a request with this code can get a complete response.
///
/// # Errors
/// Returns SYSTEM_BUSY if the state is still loading after [`CATCH_UP_WAIT_MAX`], and
/// SERVICE_NOT_AVAILABLE if this broker never loads the state or cannot commit its log.
pub(crate) async fn wait_until_loaded(
    cx: &Context,
    code: RequestCode,
    is_change: bool,
) -> Result<(), Refusal> {
    if is_change || READS_STATE.contains(&code) {
        cx.tables.wait_until_ready().await?;
    }
    if READS_OVERRIDES.contains(&code) {
        cx.tables.wait_until_ready().await?;
        cx.reconciler.wait_until_reconciled(CATCH_UP_WAIT_MAX).await?;
    }
    if READS_OFFSETS.contains(&code) {
        commit::wait_for_received(&cx.pulls).await;
    }
    let (is_loaded, what) = match code {
        RequestCode::LIST_TRANSACTIONS => {
            let remark = "only the master tracks pending transactions; query the master";
            let leader = cx.as_leader().ok_or_else(|| Refusal::unavailable(remark))?;
            let loaded = leader.transactions.loaded.wait(1);
            let waited = cx.clock.timeout(CATCH_UP_WAIT_MAX, loaded).await;
            (matches!(waited, Ok(Ok(()))), "pending transactions")
        }
        RequestCode::LIST_DELAYED
        | RequestCode::QUERY_MESSAGE
        | RequestCode::VIEW_MESSAGE_BY_ID
        | RequestCode::QUERY_CONSUME_QUEUE
        | RequestCode::QUERY_CONSUME_TIME_SPAN
        | RequestCode::GET_TOPIC_STATS_INFO
        | RequestCode::GET_POP_LAG
        | RequestCode::GET_CONSUME_STATS
        | RequestCode::GET_BROKER_CONSUME_STATS => {
            let waited = cx.clock.timeout(CATCH_UP_WAIT_MAX, cx.store.caught_up()).await;
            // A full disk delays the writing of queue entries, which are already visible in memory.
            let is_visible = || cx.store.queues().iter().all(|queue| queue.is_caught_up());
            (matches!(waited, Ok(Ok(()))) || is_visible(), "messages")
        }
        _ => return Ok(()),
    };
    if is_loaded {
        return Ok(());
    }
    let remark = format!("the broker is still loading its {what} after a restart; try again");
    Err(Refusal::new(ResponseCode::SYSTEM_BUSY, remark))
}
