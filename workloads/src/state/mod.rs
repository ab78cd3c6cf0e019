//! An auditor that changes the replicated state with raw requests during faults, and reads it back.
//!
//! The auditor works in rounds, each on a new connection to the leader of one broker. A round reads
//! only after the broker has acknowledged a send and has then reported that it leads, so a deposed
//! leader's stale responses are never recorded. The last round runs after the faults have ended.

mod denials;
mod leader;
mod lease;
mod locks;
mod offset_queries;
mod plan;
mod register;
mod round;
mod stale_commit;
mod tables;

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join;
use hotfire_client::Client;
use runtime::sync::{Either, race};
use runtime::{Boxed, sometimes};
use tokio::sync::Mutex;

use self::leader::Leader;
pub use self::plan::{Change, Plan, Round, plan};
use crate::admin::session::{Failure, Step};
use crate::smaller::{Number, Planned, remove_ops};
use crate::stage::{Stage, Workload};

/// The interval between searches for a leader.
const SEARCH_INTERVAL: Duration = Duration::from_millis(700);
/// The maximum number of attempts at the last round, and the backoff before each.
const FINAL_ATTEMPTS: (u32, Duration) = (8, Duration::from_secs(2));
/// The time limit for all attempts at the last round.
const FINAL_TIME_MAX: Duration = Duration::from_secs(60);

impl Planned for Plan {
    fn workload(&self) -> Arc<dyn Workload> {
        Arc::new(Audit(Arc::new((self.clone(), Mutex::default()))))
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

/// A workload that runs the auditor of a [`Plan`].
struct Audit(Arc<(Plan, Mutex<Auditor>)>);

impl Workload for Audit {
    fn clients(&self) -> Vec<String> {
        let plan = &self.0.0;
        if plan.rounds.is_empty() { Vec::new() } else { vec![plan.name()] }
    }

    fn drive(&self, _client: usize, stage: Stage) -> Boxed<'static, ()> {
        let shared = self.0.clone();
        Box::pin(async move {
            let (plan, mut auditor) = (&shared.0, shared.1.lock().await);
            let client = stage.client(format!("{}.{}", plan.name(), stage.incarnation));
            let clock = &stage.runtime.clock;
            let rounds = auditor.run_plan((&stage, &client), plan);
            let queries = Box::pin(offset_queries::run(&stage, &client));
            race(stage.quiet.stopped(), join(rounds, queries)).await;
            let final_round = async {
                for _ in 0..FINAL_ATTEMPTS.0 {
                    clock.sleep(FINAL_ATTEMPTS.1).await;
                    if auditor.read_back((&stage, &client), plan).await {
                        return true;
                    }
                }
                false
            };
            let is_complete = matches!(clock.timeout(FINAL_TIME_MAX, final_round).await, Ok(true));
            sometimes!("state: the final read completed", is_complete);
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

/// The auditor's progress, which survives restarts of its node.
#[derive(Default)]
struct Auditor {
    /// The index of the next planned round.
    next: usize,
    replicas: leader::Replicas,
    locks: locks::Locks,
    rounds: round::Rounds,
    stale_commits: stale_commit::StaleCommits,
}

impl Auditor {
    /// Runs the planned rounds. If the leader fails between two rounds, contends for the locks as
    /// soon as there is a new leader.
    async fn run_plan(&mut self, node: (&Stage, &Client), plan: &Plan) {
        let (clock, mut last) = (&node.0.runtime.clock, None::<Leader>);
        while let Some(round) = plan.rounds.get(self.next) {
            let due = clock.monotonic() + Duration::from_millis(round.pause_ms);
            while let Some(Leader { session, .. }) = last.take() {
                let ended = race(clock.sleep_until(due), session.closed()).await;
                session.close().await;
                if let Either::Right(()) = ended {
                    let leader = self.wait_for_leader(node, plan).await;
                    report(node.0, self.locks.contend(&leader, false).await);
                    last = Some(leader);
                }
            }
            clock.sleep_until(due).await;
            let mut leader = self.wait_for_leader(node, plan).await;
            self.next += 1;
            report(node.0, self.run(&mut leader, round).await);
            last = Some(leader);
        }
    }

    async fn wait_for_leader(&mut self, node: (&Stage, &Client), plan: &Plan) -> Leader {
        loop {
            if let Some(leader) = self.replicas.find_leader(node, plan).await {
                return leader;
            }
            node.0.runtime.clock.sleep(SEARCH_INTERVAL).await;
        }
    }

    /// Runs the last round, and returns true if no fault interrupted it.
    async fn read_back(&mut self, node: (&Stage, &Client), plan: &Plan) -> bool {
        let Some(mut leader) = self.replicas.find_leader(node, plan).await else { return false };
        let result = self.run(&mut leader, &Round::default()).await;
        leader.session.close().await;
        report(node.0, result)
    }

    async fn run(&mut self, leader: &mut Leader, round: &Round) -> Step {
        self.locks.contend(leader, round.unlocks).await?;
        self.rounds.run(&mut leader.session, round).await?;
        self.stale_commits.read(&leader.session).await?;
        match &leader.lagging {
            Some(follower) => self.stale_commits.attempt(&leader.session, follower).await,
            None => Ok(()),
        }
    }
}

/// Records the cause of a failure. Returns true if `result` is a success.
fn report(stage: &Stage, result: Step) -> bool {
    match result {
        Ok(()) => return true,
        Err(Failure::Interrupted(cause)) => stage.recorder.refused(cause),
        Err(Failure::Mismatch(mismatch)) => stage.recorder.refused(mismatch.details),
    }
    false
}
