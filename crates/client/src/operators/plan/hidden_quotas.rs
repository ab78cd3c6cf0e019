//! Distinguishes a missing quota from a quota that the caller may not read.

use std::collections::BTreeMap;

use protocol::body::{Quota, QuotaKind};
use protocol::{RemotingCommand, RequestCode};

use super::step::{Change, Plan};
use crate::error::ClientError;
use crate::operators::admin::Admin;

impl Plan {
    /// Checks that the caller may read each quota that the plan creates. Brokers omit other quotas
    /// from their lists, so such a step could remove limits without reporting the loss.
    ///
    /// # Errors
    /// Returns the first denial, or the failure of the check.
    pub async fn verify_missing_quotas(&self, admin: &Admin) -> Result<(), ClientError> {
        let caller = admin.0.0.access_key.as_deref();
        let mut by_address: BTreeMap<&str, Vec<RemotingCommand>> = BTreeMap::new();
        for step in &self.steps {
            if let Change::Quota { kind, before: None, .. } = &step.change
                && let Some(request) = subject_request(*kind, &step.name, caller)
            {
                by_address.entry(step.target.address.as_str()).or_default().push(request);
            }
        }
        for (address, requests) in by_address {
            match admin.check_permissions(address, &[cluster_request()]).await {
                Err(error) if error.is_denied() => {
                    admin.check_permissions(address, &requests).await?;
                }
                Err(error) => return Err(error),
                // A broker that does not support the check does not filter its list either.
                Ok(_) => {}
            }
        }
        Ok(())
    }
}

/// Returns a request that needs Get on the cluster, with which an account may read every quota.
fn cluster_request() -> RemotingCommand {
    RemotingCommand::request_without_header(RequestCode::GET_TIER_STATUS)
}

/// Returns a request that needs the permission to read one quota, or `None` if it is never hidden.
fn subject_request(kind: QuotaKind, name: &str, caller: Option<&str>) -> Option<RemotingCommand> {
    let (code, field) = match kind {
        _ if name == Quota::DEFAULT => return None,
        QuotaKind::Account if caller == Some(name) => return None,
        QuotaKind::Topic => (RequestCode::GET_TOPIC_STATS_INFO, "topic"),
        QuotaKind::Group => (RequestCode::GET_CONSUME_STATS, "consumerGroup"),
        _ => return Some(cluster_request()),
    };
    let mut request = RemotingCommand::request_without_header(code);
    request.ext_fields.insert(field, name);
    Some(request)
}
