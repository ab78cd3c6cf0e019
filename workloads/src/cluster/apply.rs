//! Applies successive revisions of a definition with the planner, and interrupts and repeats the runs.
//!
//! A revision updates one FIFO topic, group and quota to a value that no other revision has. It also
//! creates one resource of each kind, which the next revision prunes.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::Duration;

use hotfire_client::Client;
use hotfire_client::plan::{
    Change, Current, GroupSettings, Kind, LossKind, Placement, Plan, Planner, TopicSettings,
};
use invariants::history::ClusterOp;
use protocol::body::{Quota, QuotaKind};
use runtime::sometimes;
use runtime::sync::race;

use super::{Attempt, Operator};

/// The time after the end of the faults in which the last revision can finish, in ms.
const FINISH_MS: u64 = 15_000;

impl Operator {
    pub(super) async fn apply_revisions(&self) {
        let deadline = async {
            self.stage.quiet.stopped().await;
            self.sleep(FINISH_MS).await;
        };
        let revisions = async {
            let mut previous = None;
            while !self.stage.quiet.is_stopped() {
                let revision = 1 + self.progress.step.fetch_add(1, Ordering::Relaxed);
                self.converge(revision, previous).await;
                previous = Some(revision);
                self.sleep(2_000 + self.rng.below(6_000)).await;
            }
        };
        race(deadline, revisions).await;
    }

    /// Returns the name that every revision lists, and the name that only `revision` lists.
    fn listed_names(&self, revision: u32) -> [String; 2] {
        let number = self.plan.number;
        [format!("Applied-{number}"), format!("Applied-{number}-{revision}")]
    }

    /// Repeats `apply --prune` until a run finds no difference.
    async fn converge(&self, revision: u32, previous: Option<u32>) {
        let started_ms = self.now_ms();
        let mut has_failed = false;
        loop {
            let Some(steps) = self.run(|client| self.apply_once(client, revision)).await else {
                has_failed = true;
                self.sleep(self.rng.below(2_000)).await;
                continue;
            };
            sometimes!("cluster: a repeated apply finished a revision", has_failed && steps > 0);
            for name in self.listed_names(revision) {
                self.record(started_ms, ClusterOp::Applied { name, value: Some(revision) });
            }
            if steps == 0 {
                break;
            }
            self.sleep(500).await;
        }
        // An outdated replica can lack a resource that still exists. The last run has read this
        // revision's values, so its tables were newer than the previous revision.
        if let Some(previous) = previous {
            let [_, name] = self.listed_names(previous);
            self.record(started_ms, ClusterOp::Applied { name, value: None });
            sometimes!("cluster: apply pruned a revision despite a failed run", has_failed);
        }
    }

    /// Runs `apply --prune` once, and returns the number of its steps.
    async fn apply_once(&self, client: Client, revision: u32) -> Attempt<usize> {
        let plan = self.plan_revision(&client, revision).await?;
        self.record_topic_updates(&plan);
        let admin = client.admin();
        let authorized = plan.authorize(&admin).await?;
        // The operator interrupts most runs after 1 ms to 1 s, with requests in flight.
        let limit_ms: u64 = if self.rng.chance(0.6) { 1 << self.rng.below(11) } else { 20_000 };
        let execution = authorized.execute(true, |_| {});
        let clock = &self.stage.runtime.clock;
        let result = clock.timeout(Duration::from_millis(limit_ms), execution).await;
        sometimes!("cluster: an apply was interrupted", result.is_err());
        match result {
            Ok(report) if report.is_complete() => Ok(plan.steps.len()),
            Ok(_) => Err("a step of the plan failed".into()),
            Err(_) => Err("the operator interrupted the run".into()),
        }
    }

    fn record_topic_updates(&self, plan: &Plan) {
        for step in &plan.steps {
            if let Change::Topic { before: Some(before), after: Some(after) } = &step.change {
                let queues = (before.write_queue_nums, after.write_queue_nums);
                let reports_loss = step.losses.iter().any(|loss| loss.kind() == LossKind::Order);
                self.record(self.now_ms(), ClusterOp::PlannedFifoUpdate { queues, reports_loss });
            }
        }
    }

    async fn plan_revision(&self, client: &Client, revision: u32) -> Attempt<Plan> {
        let admin = client.admin();
        let masters = admin.known_brokers().await?.masters();
        if masters.len() < self.plan.brokers.len() {
            return Err("a broker has no master".into());
        }
        let mut current = Current::default();
        let kinds = [Kind::Topic, Kind::Group, Kind::Mode, Kind::Quota];
        current.read_brokers(&admin, &masters, &kinds).await;
        if let Some(missed) = current.missed.first() {
            return Err(missed.to_string().into());
        }
        let mut topic = TopicSettings::defaults();
        topic.queues = Some(revision);
        topic.message_type = Some("FIFO".to_owned());
        let mut group = GroupSettings::defaults();
        group.change.max_retries = Some(revision);
        let listed = self.listed_names(revision);
        let mut planner = Planner::new(&current);
        for name in &listed {
            planner.put_topic(name, &topic, Placement::Everywhere)?;
            planner.put_group(name, &group, Placement::Everywhere)?;
            let mut quota = Quota::new(QuotaKind::Group, name);
            quota.send_messages = Some(u64::from(revision));
            planner.put_quota(&quota);
        }
        for name in unlisted_names(&current, &listed) {
            planner.delete_group(name);
            planner.delete_topic(name);
            planner.delete_quota(QuotaKind::Group, name);
        }
        Ok(planner.finish(&admin).await)
    }
}

/// Returns the names of earlier revisions that a broker still has.
fn unlisted_names<'a>(current: &'a Current, listed: &[String; 2]) -> BTreeSet<&'a String> {
    let mut names: BTreeSet<&String> = BTreeSet::new();
    for broker in &current.brokers {
        names.extend(broker.topics.keys().chain(broker.groups.keys()));
        names.extend(broker.quotas.keys().map(|(_, name)| name));
    }
    let prefix = format!("{}-", listed[0]);
    names.retain(|name| name.starts_with(&prefix) && !listed.contains(*name));
    names
}
