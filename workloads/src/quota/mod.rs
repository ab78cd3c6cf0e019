//! A tenant that changes its quota during faults, reads it back, and exceeds it.

mod tenant;

use std::sync::Arc;
use std::time::Duration;

use protocol::body::QuotaKind;
use runtime::sync::race;
use runtime::{Boxed, Rng};
use serde::{Deserialize, Serialize};
use tokio::sync::Mutex;

pub use self::tenant::Round;
use self::tenant::Tenant;
use crate::admin::session::Failure;
use crate::leader_search::{SEARCH_TIMEOUT, find_leader};
use crate::scenario::Span;
use crate::smaller::{Number, Operation, Planned, remove_ops};
use crate::stage::{Stage, Workload};

/// The plan of one tenant.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Plan {
    /// The tenant's number, unique within the run.
    pub number: u32,
    /// The kind of its quota.
    pub kind: QuotaKind,
    /// The rounds, in execution order.
    pub rounds: Vec<Round>,
}

/// Draws the plan of tenant `number`, whose rounds are spread over about `lasts_ms`.
pub fn plan(rng: &Rng, number: u32, rounds: Span, lasts_ms: u64) -> Plan {
    let count = rounds.draw(rng);
    let round = |_| Round {
        pause_ms: rng.below(lasts_ms / count + 1),
        replaces: rng.chance(0.25),
        deletes: rng.chance(0.15),
    };
    let rounds = (0..count).map(round).collect();
    Plan { number, kind: QuotaKind::ALL[rng.below(QuotaKind::ALL.len() as u64) as usize], rounds }
}

impl Plan {
    /// Returns the node name, whose prefix selects an administrator's account.
    fn name(&self) -> String {
        format!("auditor-{}", self.number)
    }
}

impl Operation for Round {
    fn pause_ms(&mut self) -> &mut u64 {
        &mut self.pause_ms
    }
}

impl Planned for Plan {
    fn workload(&self) -> Arc<dyn Workload> {
        Arc::new(Quotas(Arc::new((self.clone(), Mutex::new((0, Tenant::new(self.kind)))))))
    }

    fn topics(&self) -> &[String] {
        &[]
    }

    fn operations(&self) -> usize {
        self.rounds.len()
    }

    fn remove_operations(&mut self, should_remove: &mut dyn FnMut() -> bool) {
        remove_ops(&mut self.rounds, |_| should_remove());
    }

    fn retain_topics(&mut self, _kept: &[bool]) {}

    fn retain_clients(&mut self, keep: &dyn Fn(&str) -> bool) {
        if !keep(&self.name()) {
            self.rounds.clear();
        }
    }

    fn numbers(&mut self) -> Vec<Number<'_>> {
        self.rounds.iter_mut().map(|round| Number::new(&mut round.pause_ms, 0)).collect()
    }
}

/// A plan, with the index of the next round and the tenant. Both survive restarts of the node.
struct Quotas(Arc<(Plan, Mutex<(usize, Tenant)>)>);

impl Workload for Quotas {
    fn clients(&self) -> Vec<String> {
        let plan = &self.0.0;
        if plan.rounds.is_empty() { Vec::new() } else { vec![plan.name()] }
    }

    fn drive(&self, _client: usize, stage: Stage) -> Boxed<'static, ()> {
        let shared = self.0.clone();
        Box::pin(async move {
            let (plan, mut progress) = (&shared.0, shared.1.lock().await);
            let ((next, tenant), clock) = (&mut *progress, &stage.runtime.clock);
            let client = stage.client(format!("{}.{}", plan.name(), stage.incarnation));
            let name = format!("Tenant-{}", plan.number);
            while let Some(round) = plan.rounds.get(*next) {
                *next += 1;
                race(stage.quiet.stopped(), clock.sleep(Duration::from_millis(round.pause_ms)))
                    .await;
                if stage.quiet.is_stopped() {
                    break;
                }
                let search = clock.timeout(SEARCH_TIMEOUT, find_leader(&stage, &client, &name));
                let Ok(Some((leader, follower))) = search.await else { continue };
                match tenant.run(&leader, follower.as_deref(), round).await {
                    Ok(()) => {}
                    Err(Failure::Interrupted(cause)) => stage.recorder.refused(cause),
                    Err(Failure::Mismatch(mismatch)) => stage.recorder.refused(mismatch.details),
                }
                leader.close().await;
            }
            client.shutdown().await;
        })
    }

    fn groups(&self) -> Vec<(String, Vec<String>)> {
        Vec::new()
    }

    fn topics(&self) -> Vec<String> {
        Vec::new()
    }
}
