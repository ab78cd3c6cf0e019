//! SET_QUOTA (330070), DELETE_QUOTA (330071) and GET_QUOTAS (330072).

use protocol::body::{Quota, QuotaList};
use protocol::{RemotingCommand, ResponseCode};
use state::Change;

use crate::base::{HandlerResult, Refusal, success};
use crate::handlers::authorize::{Grant, sender};
use crate::handlers::context::{Context, Leader};

/// The maximum number of quotas. Every snapshot contains all of them.
const QUOTAS_MAX: usize = 10_000;

/// Creates or replaces a quota.
pub(crate) async fn set(leader: &Leader, request: &RemotingCommand) -> HandlerResult {
    let quota = Quota::decode(&request.body).map_err(invalid)?;
    quota.validate().map_err(invalid)?;
    leader.log.wait_until_ready().await?;
    let quotas = leader.state().quotas.clone();
    if quotas.len() >= QUOTAS_MAX && quotas.get(quota.kind, &quota.name).is_none() {
        return Err(invalid(format!("the broker already has {QUOTAS_MAX} quotas; use the name *")));
    }
    leader.log.submit(vec![Change::PutQuota(quota)]).await?.confirm(leader)?;
    Ok(success(request).into())
}

/// Deletes a quota. A missing quota is not an error.
pub(crate) async fn delete(leader: &Leader, request: &RemotingCommand) -> HandlerResult {
    let quota = Quota::decode(&request.body).map_err(invalid)?;
    let Quota { kind, name, .. } = quota.clone();
    if quota != Quota::new(kind, &name) {
        return Err(invalid("a deletion removes all limits, so it must not contain any"));
    }
    // The record is also needed for a missing quota, whose creation may still be in flight.
    if name.len() <= Quota::NAME_LEN_MAX {
        let change = Change::DeleteQuota { kind, name };
        leader.log.submit(vec![change]).await?.confirm(leader)?;
    }
    Ok(success(request).into())
}

/// Lists the quotas that the sender may see.
pub(crate) async fn list(
    cx: &Context,
    request: &RemotingCommand,
    grant: Option<&Grant<'_>>,
) -> HandlerResult {
    let caller = sender(grant, request)?;
    cx.tables.wait_until_ready().await?;
    let mut list = QuotaList::default();
    list.quotas = cx.state().quotas.all().cloned().collect();
    list.quotas.retain(|quota| caller.is_none_or(|caller| caller.may_list_quota(quota)));
    Ok(success(request).with_body(list.encode()).into())
}

fn invalid(cause: impl std::fmt::Display) -> Refusal {
    Refusal::new(ResponseCode::INVALID_PARAMETER, format!("the quota is invalid: {cause}"))
}
