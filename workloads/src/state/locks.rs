//! Two clients that contend for queue locks.

use invariants::history::{Administered, Basis, Mismatch, StateOp, What};
use protocol::{RemotingCommand, RequestCode as Code};
use runtime::sometimes;
use serde_json::json;

use super::leader::Leader;
use super::register::{record, record_start};
use crate::admin::at_least;
use crate::admin::session::{Session, Step, post};

/// The time for which a promoted slave grants no lock to a new owner, in ms.
const PROMOTION_WAIT_MS: u64 = 30_000;

/// The state of one long-lived lock and of a series of new locks.
#[derive(Default)]
pub(super) struct Locks {
    /// The client that received the long-lived lock last: 0 or 1.
    owner: usize,
    /// The number of new locks that have been requested.
    requested: u64,
    /// The group of the last new lock that was granted. A failover is most likely to lose it.
    newest: Option<String>,
}

impl Locks {
    /// Requests each lock for the client that does not own it, renews the long-lived lock, and
    /// requests a new lock.
    pub(super) async fn contend(&mut self, leader: &Leader, unlocks: bool) -> Step {
        let (session, owner) = (&leader.session, self.owner);
        // A client cannot release the lock of another client.
        unlock(session, if unlocks { owner } else { 2 }).await?;
        for index in [1 - owner, owner] {
            if lock(session, &session.name, index).await? {
                self.owner = index;
            }
        }
        if let Some(group) = &self.newest {
            lock(session, group, 1).await?;
        }
        self.requested += 1;
        let group = format!("{}-lock-{}", session.name, self.requested);
        let is_granted = lock(session, &group, 0).await?;
        if is_granted {
            self.newest = Some(group);
        }
        check_promotion(leader, is_granted);
        Ok(())
    }
}

/// Records the result of a request for a new lock, if the leader was promoted only recently.
fn check_promotion(Leader { session, promoted_after_ms, .. }: &Leader, is_granted: bool) {
    let recorder = &session.stage.recorder;
    let is_recent = |at_ms: &u64| recorder.now_ms() < at_ms + at_least(PROMOTION_WAIT_MS);
    let Some(started_ms) = promoted_after_ms.filter(is_recent) else { return };
    sometimes!("state: a new lock was requested right after a promotion");
    let details = format!("{} granted a new lock within 30 s of its promotion", session.address);
    recorder.record(What::Administered(Administered {
        procedure: "LockAfterPromotion".to_owned(),
        broker_name: session.broker_name.clone(),
        started_ms,
        mismatch: is_granted.then_some(Mismatch { basis: Basis::Request, details }),
    }));
}

fn client(index: usize) -> String {
    format!("owner-{index}")
}

fn request(session: &Session, code: Code, group: &str, index: usize) -> RemotingCommand {
    let queue = json!({ "topic": session.name, "brokerName": session.broker_name, "queueId": 0 });
    post(code, json!({ "consumerGroup": group, "clientId": client(index), "mqSet": [queue] }))
}

/// Requests a lock, and returns true if it was granted or renewed.
async fn lock(session: &Session, group: &str, index: usize) -> Step<bool> {
    let started_ms = session.stage.recorder.now_ms();
    let response = session.ok(request(session, Code::LOCK_BATCH_MQ, group, index)).await?;
    let is_granted = !response.at("/lockOKMQSet/0")?.is_null();
    if is_granted {
        sometimes!("state: a lock was granted or renewed");
        record(
            session,
            started_ms,
            StateOp::Locked { group: group.to_owned(), client: client(index) },
        );
    }
    Ok(is_granted)
}

async fn unlock(session: &Session, index: usize) -> Step {
    let group = &session.name;
    let op = |is_confirmed| StateOp::Unlock {
        group: group.clone(),
        client: client(index),
        is_confirmed,
    };
    let started_ms = record_start(session, op(false));
    session.ok(request(session, Code::UNLOCK_BATCH_MQ, group, index)).await?;
    record(session, started_ms, op(true));
    Ok(())
}
