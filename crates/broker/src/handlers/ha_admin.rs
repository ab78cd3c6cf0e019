//! Replication administration: GET_BROKER_HA_STATUS (907), PROMOTE_BROKER (330010),
//! CHANGE_MEMBERS (330011) and END_LOST_TAIL (330015).

use std::collections::BTreeSet;

use ha::{Change, Ha};
use protocol::RemotingCommand;
use protocol::header::ChangeMembersRequestHeader;
use protocol::replication::{
    ACCEPT_LOSS_FIELD, FullStatus, LOWERED_OFFSETS_FIELD, SITE_MEMBERS_FIELD,
};
use serde_json::json;

use crate::base::config::settings;
use crate::base::{HandlerResult, Refusal, success};
use crate::commit::Committed;
use crate::handlers::clean::accept_missing_segments;
use crate::handlers::context::Context;
use crate::services::cluster::registered_logs;
use crate::services::consume::lost_tail_lifetime;
use crate::services::takeover::master;

/// The maximum number of a replica group's members at one site.
const SITE_MEMBERS_MAX: usize = 16;

/// Returns the replication status in RocketMQ 5's format, with the full status under the key
/// `hotfire`.
pub(crate) fn status(cx: &Context, request: &RemotingCommand) -> HandlerResult {
    let Some(ha) = &cx.ha else { return Err(replication_disabled()) };
    let mut status = FullStatus::from(ha.status());
    status.defect = defect(cx, ha);
    status.zone = settings::zone(&cx.config());
    status.site = Some(cx.config().site.clone()).filter(|site| !site.is_empty());
    status.standing = ha.election().and_then(ha::Election::standing);
    status.last_record_ms = status.site.as_ref().and_then(|_| cx.store.last_store_time());
    let connections = status.replicas.iter().map(|replica| {
        json!({
            "addr": replica.address,
            "slaveAckOffset": replica.appended,
            "diff": replica.behind_bytes,
            "inSync": replica.in_sync,
            "transferredByteInSecond": 0,
            "transferFromWhere": replica.appended,
        })
    });
    let mut body = json!({
        "master": status.leads,
        "haServerAddr": ha.ha_address(),
        "masterCommitLogMaxOffset": if status.leads { status.end } else { 0 },
        "inSyncSlaveNums": status.replicas.iter().filter(|replica| replica.in_sync).count(),
        "haConnectionInfo": connections.collect::<Vec<_>>(),
        "haClientRuntimeInfo": {
            "masterAddr": status.master.as_ref().map(|(address, _)| address),
            "transferredByteInSecond": 0,
            "maxOffset": status.end,
            "lastReadTimestamp": 0,
            "lastWriteTimestamp": 0,
            "masterFlushOffset": 0,
            "isActivated": status.master.as_ref().is_some_and(|(_, is_connected)| *is_connected),
        },
    });
    body["hotfire"] = serde_json::to_value(&status).map_err(Refusal::system)?;
    Ok(success(request).with_body(body.to_string()).into())
}

/// Stops moving consumers back after a lost tail.
pub(crate) async fn end_lost_tail(cx: &Context, request: &RemotingCommand) -> HandlerResult {
    let lowered = lost_tail_lifetime::end(&cx.pulls.rewinds, &cx.leader()?.log).await?;
    match lowered {
        Some(_) => Committed::so_far(cx).confirm(cx)?,
        // An earlier request may have ended the tail without a slave.
        None => Committed::so_far(cx).confirm_unchanged(cx, "the broker has no lost tail")?,
    }
    let mut response = success(request);
    if let Some(count) = lowered {
        response.ext_fields.insert(LOWERED_OFFSETS_FIELD, count.to_string());
    }
    Ok(response.into())
}

/// Promotes this slave to master. The promotion requires a restart, so the response is sent before
/// it completes.
pub(crate) async fn promote(cx: &Context, request: &RemotingCommand) -> HandlerResult {
    let Some(ha) = cx.ha.as_ref() else { return Err(replication_disabled()) };
    if cx.is_leader() {
        return Err(Refusal::system("this broker is already the master"));
    }
    let is_pair = ha.election().is_none();
    let accepts_loss = is_pair && request.ext_fields.get(ACCEPT_LOSS_FIELD) == Some("true");
    let foreign = if is_pair { foreign_log(cx, ha).await } else { None };
    let defect = foreign.or_else(|| defect(cx, ha)).or_else(|| lost_history(cx, ha));
    let defect = defect.or_else(|| ha.reported_gap()).or_else(|| popped_messages(cx, ha));
    if let Some(defect) = defect.filter(|_| !accepts_loss) {
        let remedy = match is_pair {
            true => {
                ". If no better replica is left, repeat `hotfire replica promote` with `--accept-loss`"
            }
            false => "",
        };
        return Err(Refusal::system(format!("this replica cannot lead: {defect}{remedy}")));
    }
    if accepts_loss {
        accept_missing_segments(&cx.store).await?;
    }
    let promoted = ha.promote().await;
    promoted.map_err(Refusal::system)?;
    Ok(success(request).into())
}

/// Returns the cause and the remedy if this replica lacks data that a leader must have. A slave that has
/// never replicated cannot know whether its empty log is complete.
pub(crate) fn defect(cx: &Context, ha: &Ha) -> Option<String> {
    let is_slave = ha.election().is_none() && !cx.is_leader();
    // An empty log can start after offset 0, at the offset that the master's first response named.
    let is_empty = ha.epoch() == 0 && !ha.has_unknown_history();
    let is_new = is_slave && is_empty && !cx.machine.lineage().is_mirror;
    ha.defect().or_else(|| {
        is_new.then(|| {
            "this slave's store is empty, and it has never replicated; start the master, or \
             promote another slave"
                .to_owned()
        })
    })
}

/// Returns the cause and the remedy if the name servers know this pair by another log. A master on a
/// new disk has had no slave, so it registers with epoch 0 and does not prevent a promotion.
async fn foreign_log(cx: &Context, ha: &Ha) -> Option<String> {
    // A slave receives its id in its first handshake with a master that registers one.
    let own = ha.log_id().or_else(|| (ha.epoch() > 0).then(|| "of an older version".to_owned()))?;
    let namesrvs = cx.registrar.servers.addresses();
    let mut other = None;
    for logs in registered_logs::query(cx.outbound.get()?, &namesrvs, &cx.name).await {
        match logs.into_iter().find(|log| log.epoch > 0) {
            Some(latest) if latest.id == own => return None,
            latest => other = other.or(latest),
        }
    }
    Some(format!(
        "this slave has the log {own}, but the last master of {} had the log {}, so one of them was on \
         a wrong volume; mount the correct volumes, or stop this slave and promote another slave",
        cx.name, other?.id
    ))
}

/// Returns the cause and the remedy if this slave has lost its epochs. As a master, it would refuse
/// every other replica. A store that is copied or replicated from RocketMQ never had epochs.
fn lost_history(cx: &Context, ha: &Ha) -> Option<String> {
    let lineage = cx.machine.lineage();
    let had_epochs = ha.election().is_none() && lineage.base.is_some() && !lineage.is_mirror;
    (had_epochs && ha.has_unknown_history()).then(|| {
        "replication.json is lost, so the log's history and the replication mode are unknown; stop \
         this broker, and promote another slave once `hotfire replica status` lists that slave"
            .to_owned()
    })
}

/// Returns the cause and the remedy if this slave of RocketMQ has replicated POP state. Its periodic
/// check of the master misses a POP consumer that appears just before the master stops.
fn popped_messages(cx: &Context, ha: &Ha) -> Option<String> {
    let follows_rocketmq = ha.election().is_none() && ha.epoch() == 0;
    (follows_rocketmq && master::has_pop_state(&cx.store)).then(|| {
        "its RocketMQ master has POP consumers, whose unacknowledged messages would never be \
         redelivered; reuse the master's store, or run side by side"
            .to_owned()
    })
}

/// Adds or removes a replica of an elected group, or accepts the loss of replicas. The response is
/// sent before the change is committed; GET_BROKER_HA_STATUS reports the resulting membership.
pub(crate) async fn change_members(cx: &Context, request: &RemotingCommand) -> HandlerResult {
    let election = cx.ha.as_ref().and_then(|ha| ha.election());
    let election = election.ok_or_else(|| {
        Refusal::system("this broker is not in an elected replica group; see enableDLegerCommitLog")
    })?;
    let header: ChangeMembersRequestHeader = request.header()?;
    let id = u64::try_from(header.member).unwrap_or_default();
    let change = match (header.change.as_str(), header.address) {
        ("acceptLoss", _) => {
            election.accept_loss().await.map_err(Refusal::system)?;
            accept_missing_segments(&cx.store).await?;
            return Ok(success(request).into());
        }
        ("takeOver", _) => {
            election
                .take_over(site_members(request, election.id())?)
                .await
                .map_err(Refusal::system)?;
            accept_missing_segments(&cx.store).await?;
            return Ok(success(request).into());
        }
        ("demote", _) => {
            election.demote(id).map_err(Refusal::system)?;
            return Ok(success(request).into());
        }
        (change @ ("add" | "learn"), Some(address)) if id > 0 && address.contains(':') => {
            Change::Add { id, address, learner: change == "learn" }
        }
        ("remove", _) => Change::Remove { id },
        (other, _) => {
            return Err(Refusal::system(format!(
                "invalid membership change {other:?} for replica {id}"
            )));
        }
    };
    election.change(change).map_err(Refusal::system)?;
    Ok(success(request).into())
}

/// Returns the members of the site that takes over, which must include the member `own`.
fn site_members(request: &RemotingCommand, own: u64) -> Result<Vec<u64>, Refusal> {
    let list = request.ext_fields.get(SITE_MEMBERS_FIELD).unwrap_or_default();
    let ids: Option<BTreeSet<u64>> = list.split(',').map(|id| id.parse().ok()).collect();
    let ids = ids.filter(|ids| ids.contains(&own) && ids.len() <= SITE_MEMBERS_MAX);
    ids.map(Vec::from_iter).ok_or_else(|| {
        Refusal::system(format!("{SITE_MEMBERS_FIELD} must list the members of this broker's site"))
    })
}

fn replication_disabled() -> Refusal {
    let remark = "replication is disabled on this broker; see haListenPort";
    Refusal::system(remark)
}
