//! Replication administration: GET_BROKER_HA_STATUS (907), PROMOTE_BROKER (330010) and
//! CHANGE_MEMBERS (330011).

use std::time::Duration;

use ha::Change;
use protocol::header::ChangeMembersRequestHeader;
use protocol::{RemotingCommand, RequestCode, ResponseCode};
use remoting::Reply;
use runtime::sync::{Either, race};
use serde_json::json;

use super::answer::{Answer, success};
use crate::refusal::Refusal;
use crate::state::State;

const PASS_ON_MAX: Duration = Duration::from_millis(2_700);
const PASS_ON_PAUSE: Duration = Duration::from_millis(20);

/// Rejects writes on a slave, because the master would not have them, and on an elected leader that
/// has lost its quorum.
pub(super) fn check_role(state: &State, code: RequestCode) -> Result<(), Refusal> {
    // A slave accepts these two, but a leader without a quorum must not: it may have been replaced.
    let needs_quorum =
        matches!(code, RequestCode::UPDATE_CONSUMER_OFFSET | RequestCode::LOCK_BATCH_MQ);
    if !(is_for_master(code) || needs_quorum && !state.is_slave()) {
        return Ok(());
    }
    if !state.is_slave() {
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
pub(super) fn passes_on(state: &State, code: RequestCode) -> bool {
    state.config.peers.is_some() && state.is_slave() && is_for_master(code)
}

/// Forwards a request to the leader and returns its response, waiting for an election if necessary.
///
/// When a leader fails, producers keep its address until their next route refresh, up to 30 s
/// later. They immediately retry on another broker name, which belongs to a follower, and the
/// request waits here until a new leader is elected.
pub(super) async fn pass_on(state: &State, request: RemotingCommand) -> Option<Reply> {
    let (clock, opaque) = (&state.clock, request.opaque);
    let until = clock.monotonic() + PASS_ON_MAX;
    let mut refusal =
        Refusal::new(ResponseCode::SERVICE_NOT_AVAILABLE, "no leader is elected at the moment");
    loop {
        let leader = state.ha.as_ref().and_then(|ha| ha.master_for_clients());
        let is_replaced = async {
            match state.ha.as_ref().and_then(|ha| ha.election()) {
                Some(election) => election.is_replaced().await,
                None => std::future::pending().await,
            }
        };
        let left = until.since(clock.monotonic());
        if let (Some(leader), Some(client)) = (leader, state.outbound.get()) {
            if request.is_oneway() {
                // A oneway request has no response in which to report a failure.
                let _ = client.oneway(&leader, request).await;
                return None;
            }
            let asked = client.request(&leader, request.clone(), left);
            let answer = match race(asked, is_replaced).await {
                Either::Left(answer) => answer,
                Either::Right(()) => {
                    // The client retries immediately, and the retry waits for the new leader.
                    let remark =
                        "passed on to a leader that leads no more; whether it acted is unknown";
                    return Some(
                        Refusal::new(ResponseCode::SYSTEM_ERROR, remark).reply_to(&request).into(),
                    );
                }
            };
            match answer {
                Ok(answer) if answer.response_code() != ResponseCode::SERVICE_NOT_AVAILABLE => {
                    runtime::sometimes!("broker: a follower passed a request on");
                    return Some(RemotingCommand { opaque, ..answer }.into());
                }
                // That broker is no longer the leader.
                Ok(answer) => refusal.remark = answer.remark.unwrap_or_default(),
                Err(error) if error.is_unknown() => {
                    let remark =
                        format!("passed on to the leader; whether it acted is unknown: {error}");
                    refusal = Refusal::new(ResponseCode::SYSTEM_ERROR, remark);
                    return Some(refusal.reply_to(&request).into());
                }
                Err(_) => {}
            }
        }
        if state.draining.is_stopped() || clock.monotonic() + PASS_ON_PAUSE >= until {
            return Some(refusal.reply_to(&request).into());
        }
        clock.sleep(PASS_ON_PAUSE).await;
    }
}

/// Returns the replication status in RocketMQ 5's format, with the full status under the key
/// `hotfire`.
pub(super) fn status(state: &State, request: &RemotingCommand) -> Answer {
    let Some(ha) = &state.ha else { return Err(without_copies()) };
    let status = ha.status();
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
    let refused =
        |error: serde_json::Error| Refusal::new(ResponseCode::SYSTEM_ERROR, error.to_string());
    body["hotfire"] = serde_json::to_value(&status).map_err(refused)?;
    Ok(success(request).with_body(body.to_string()).into())
}

/// Promotes this slave to master. The promotion requires a restart, so the response is sent before
/// it completes.
pub(super) async fn promote(state: &State, request: &RemotingCommand) -> Answer {
    let Some(ha) = &state.ha else { return Err(without_copies()) };
    if !state.is_slave() {
        return Err(Refusal::new(ResponseCode::SYSTEM_ERROR, "this broker is the master"));
    }
    let promoted = ha.promote().await;
    promoted.map_err(|error| Refusal::new(ResponseCode::SYSTEM_ERROR, error.to_string()))?;
    Ok(success(request).into())
}

/// Adds or removes a replica of an elected group, or accepts the loss of replicas. The response is
/// sent before the change is committed; GET_BROKER_HA_STATUS reports the resulting membership.
pub(super) async fn change_members(state: &State, request: &RemotingCommand) -> Answer {
    let refuse = |cause: String| Refusal::new(ResponseCode::SYSTEM_ERROR, cause);
    let election = state.ha.as_ref().and_then(|ha| ha.election());
    let election = election.ok_or_else(|| {
        refuse(
            "the brokers of this name do not elect their leader; see enableDLegerCommitLog".into(),
        )
    })?;
    let header: ChangeMembersRequestHeader = request.header()?;
    let id = u64::try_from(header.member).unwrap_or_default();
    let change = match (header.change.as_str(), header.address) {
        ("acceptLoss", _) => {
            election.start_over().await.map_err(refuse)?;
            return Ok(success(request).into());
        }
        (change @ ("add" | "learn"), Some(address)) if id > 0 && address.contains(':') => {
            Change::Add { id, address, learner: change == "learn" }
        }
        ("remove", _) => Change::Remove { id },
        (other, _) => return Err(refuse(format!("{other} of member {id}: no such change"))),
    };
    election.change(change).map_err(refuse)?;
    Ok(success(request).into())
}

fn without_copies() -> Refusal {
    let remark = "this broker has no port for slaves; see haListenPort";
    Refusal::new(ResponseCode::SYSTEM_ERROR, remark)
}
