//! The state of the backup and of tiered storage: GET_TIER_STATUS.

use protocol::RemotingCommand;
use protocol::body::TierStatusRequestBody;

use crate::base::{HandlerResult, Refusal, success};
use crate::handlers::context::Leader;
use crate::services::backup::status;

/// Returns the leader's report, after listing the bucket if the request asks for a verification.
pub(crate) async fn status(leader: &Leader, request: &RemotingCommand) -> HandlerResult {
    let report = match TierStatusRequestBody::decode(&request.body)?.verify {
        true => status::verify(leader).await.map_err(|error| Refusal::system(error.to_string()))?,
        false => status::report(leader),
    };
    Ok(success(request).with_body(report.encode()).into())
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
