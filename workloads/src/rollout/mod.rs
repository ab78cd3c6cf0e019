//! A group whose consumers are replaced one by one with another filter, and are rolled back.
//!
//! One node sends the raw requests of all consumers in sequence, so the history shows exactly
//! which filters were active and which messages were processed.

mod consumer;
mod group;
mod listener;
mod plan;
mod role;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use hotfire_client::Client;
use invariants::history::{RolloutOp, What};
use runtime::sync::race;
use runtime::{Boxed, sometimes};
use tokio::sync::Mutex;

use self::group::Group;
use self::plan::{Filter, Mode, TAGS};
pub use self::plan::{Plan, plan};
use self::role::follower_epoch;
use crate::admin::session::{Failure, Session, Step};
use crate::leader_search::{SEARCH_TIMEOUT, find_leader};
use crate::smaller::{Number, Planned, remove_ops};
use crate::stage::{Stage, Workload};

/// The interval between searches for a leader.
const SEARCH_INTERVAL: Duration = Duration::from_secs(1);
/// The time limit for connecting to a replica and querying its role.
const ROLE_TIMEOUT: Duration = Duration::from_millis(500);
/// The interval between reads after the faults have ended.
const DRAIN_INTERVAL: Duration = Duration::from_secs(7);
/// The time after which a filter without consumers must have expired, in ms.
const EXPIRY_MS: u64 = 155_000;
/// The time limit for draining. The runner waits longer for a client.
const DRAIN_TIME_MAX: Duration = Duration::from_secs(170);

impl Planned for Plan {
    fn workload(&self) -> Arc<dyn Workload> {
        Arc::new(Rollout { plan: Arc::new(self.clone()), group: Arc::default() })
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

/// A workload that runs the group of a [`Plan`].
struct Rollout {
    plan: Arc<Plan>,
    group: Arc<Mutex<Group>>,
}

impl Workload for Rollout {
    fn clients(&self) -> Vec<String> {
        if self.plan.rounds.is_empty() { Vec::new() } else { vec![self.plan.name()] }
    }

    fn drive(&self, _client: usize, stage: Stage) -> Boxed<'static, ()> {
        let plan = self.plan.clone();
        let shared = self.group.clone();
        Box::pin(async move {
            let mut group = shared.lock().await;
            let client = stage.client(format!("{}.{}", plan.name(), stage.incarnation));
            race(stage.quiet.stopped(), run_rounds(&stage, &client, &plan, &mut group)).await;
            stage.quiet.stopped().await;
            let draining = drain(&stage, &client, &plan, &mut group);
            let has_ended = stage.runtime.clock.timeout(DRAIN_TIME_MAX, draining).await.is_ok();
            sometimes!("rollout: the final read completed", has_ended);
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

async fn run_rounds(stage: &Stage, client: &Client, plan: &Plan, group: &mut Group) {
    let mut replicas = BTreeMap::new();
    while let Some(round) = plan.rounds.get(group.next) {
        group.next += 1;
        stage.runtime.clock.sleep(Duration::from_millis(round.pause_ms)).await;
        if matches!(plan.mode, Mode::Push | Mode::Pull | Mode::Locked) {
            let filter = &plan.filters[usize::from(round.upgraded[0])];
            Box::pin(read_at_followers(stage, &replicas, plan, filter, group)).await;
        }
        let (leader, other) = wait_for_leader(stage, client, plan).await;
        if let Some(other) = other {
            replicas.insert(other, leader.broker_name.clone());
            replicas.insert(leader.address.clone(), leader.broker_name.clone());
        }
        report(stage, Box::pin(group.run(&leader, plan, round)).await);
        leader.close().await;
    }
}

/// Reads at each follower among `replicas`, which maps addresses to broker names. This precedes the
/// search for a leader, because a follower serves reads only without a leader or as a former leader.
async fn read_at_followers(
    stage: &Stage,
    replicas: &BTreeMap<String, String>,
    plan: &Plan,
    filter: &Filter,
    group: &mut Group,
) {
    for (address, broker_name) in replicas {
        let connect = async {
            let replica =
                Session::connect(stage, broker_name, address.clone(), plan.group()).await?;
            let epoch = follower_epoch(&replica).await;
            Some((replica, epoch))
        };
        let connected = stage.runtime.clock.timeout(ROLE_TIMEOUT, connect).await;
        let Ok(Some((replica, epoch))) = connected else { continue };
        if let Some(epoch) = epoch {
            report(stage, group.read_at_follower(&replica, epoch, plan.mode, filter).await);
        }
        replica.close().await;
    }
}

/// Reads with one filter until the group has no lag or the other filters must have expired.
async fn drain(stage: &Stage, client: &Client, plan: &Plan, group: &mut Group) {
    let uniform_since_ms = stage.recorder.now_ms();
    // A half-open connection can keep its filter active beyond the end of the run.
    let has_unregistered = group.unfinished_rounds == 0;
    let awaits_expiry = plan.awaits_expiry && has_unregistered;
    let widest = Filter { tags: TAGS.to_owned(), is_sql: false };
    let filter = if awaits_expiry { &plan.filters[0] } else { &widest };
    stage.runtime.clock.sleep(DRAIN_INTERVAL).await;
    let (leader, _) = wait_for_leader(stage, client, plan).await;
    report(stage, Box::pin(group.await_catch_up(&leader, plan.mode, filter)).await);
    leader.close().await;
    loop {
        stage.runtime.clock.sleep(DRAIN_INTERVAL).await;
        let has_expired = stage.recorder.now_ms() >= uniform_since_ms + EXPIRY_MS;
        let (leader, _) = wait_for_leader(stage, client, plan).await;
        let lag = report(stage, Box::pin(group.drain(&leader, plan.mode, filter)).await);
        let broker_name = leader.broker_name.clone();
        let name = leader.name.clone();
        leader.close().await;
        let Some(lag) = lag else { continue };
        if has_expired || (lag == 0 && !awaits_expiry) {
            sometimes!("rollout: a group waited until a filter expired", awaits_expiry);
            let op = RolloutOp::Ended { uniform_since_ms, has_unregistered, lag };
            stage.recorder.record(What::Rollout { broker_name, group: name, op });
            return;
        }
    }
}

/// Returns a connection to the leader, and the address of another replica.
async fn wait_for_leader(stage: &Stage, client: &Client, plan: &Plan) -> (Session, Option<String>) {
    let clock = &stage.runtime.clock;
    let name = plan.group();
    loop {
        let search = clock.timeout(SEARCH_TIMEOUT, find_leader(stage, client, &name));
        if let Ok(Some(found)) = search.await {
            return found;
        }
        clock.sleep(SEARCH_INTERVAL).await;
    }
}

/// Returns the value of a success, or records the cause of a failure.
fn report<T>(stage: &Stage, result: Step<T>) -> Option<T> {
    match result {
        Ok(value) => return Some(value),
        Err(Failure::Interrupted(cause)) => stage.recorder.refused(cause),
        Err(Failure::Mismatch(mismatch)) => stage.recorder.refused(mismatch.details),
    }
    None
}
