//! The state of the backup and of tiered storage, and the histories in the bucket: GET_TIER_STATUS,
//! GET_BACKUP_END, START_TIER_HISTORY and DELETE_TIER_HISTORY.

use protocol::RemotingCommand;
use protocol::body::{DeleteTierHistoryRequestBody, TierStatusRequestBody};
use runtime::sync::{Either, race};
use tier::StoreId;

use crate::base::{HandlerResult, Refusal, success};
use crate::handlers::context::{Context, Leader};
use crate::log::Replica;
use crate::services::backup::{histories, status};

/// Returns the leader's report, after listing the bucket if the request asks for a verification.
pub(crate) async fn status(leader: &Leader, request: &RemotingCommand) -> HandlerResult {
    let report = match TierStatusRequestBody::decode(&request.body)?.verify {
        true => within_role(leader, status::verify(leader))
            .await?
            .map_err(|error| Refusal::system(error.to_string()))?,
        false => status::report(leader),
    };
    Ok(success(request).with_body(report.encode()).into())
}

/// Returns the end of the backup in the bucket. A follower serves the request itself.
pub(crate) async fn backup_end(cx: &Context, request: &RemotingCommand) -> HandlerResult {
    let report = within_role(cx, status::backup_end(cx)).await?;
    Ok(success(request).with_body(report.map_err(Refusal::system)?.encode()).into())
}

/// Continues under a new store id, and returns the leader's report.
pub(crate) async fn start_history(leader: &Leader, request: &RemotingCommand) -> HandlerResult {
    histories::start(leader).await?;
    Ok(success(request).with_body(status::report(leader).encode()).into())
}

/// Deletes another history, and returns the leader's report.
pub(crate) async fn delete_history(leader: &Leader, request: &RemotingCommand) -> HandlerResult {
    let body = DeleteTierHistoryRequestBody::decode(&request.body)?;
    let store = body.store_id.parse::<StoreId>().map_err(Refusal::system)?;
    within_role(leader, histories::delete(&leader.log, store, body.force)).await??;
    Ok(success(request).with_body(status::report(leader).encode()).into())
}

/// Runs `work` until the role ends or a transfer is overdue, so that a slow bucket delays neither.
async fn within_role<T>(replica: &Replica, work: impl Future<Output = T>) -> Result<T, Refusal> {
    let (overdue, target) = replica.pause.overdue_signal();
    match race(race(replica.draining.stopped(), overdue.wait(target)), work).await {
        Either::Left(_) => Err(Refusal::unavailable("the broker's role is ending; try again")),
        Either::Right(result) => Ok(result),
    }
}

/// Returns the runtime statistics of a leader with a tier. An unknown value is empty.
pub(crate) fn statistics(leader: &Leader) -> Vec<(&'static str, String)> {
    if leader.tier.is_none() {
        return Vec::new();
    }
    let report = status::report(leader);
    let number = |value: Option<u64>| value.map_or_else(String::new, |it| it.to_string());
    vec![
        ("tierBackedUpTo", number(report.backed_up_to)),
        ("tierBackupLagBytes", status::backup_lag(&report).to_string()),
        ("tierPackedTo", number(report.packed_to)),
        ("tierStoredBytes", number(report.bytes)),
        ("tierFenced", report.fenced.to_string()),
        ("tierUrl", report.url.unwrap_or_default()),
        ("tierStoreId", report.store_id.unwrap_or_default()),
        ("tierError", report.error.unwrap_or_default()),
    ]
}
