//! Clients that create topics and consumer groups concurrently while brokers crash.
//!
//! Each creator draws from its own random stream. Each operation draws its delay and then whether
//! it creates a topic or a group.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use hotfire_client::Client;
use invariants::history::{Table, What};
use runtime::sync::{Either, race};
use runtime::{Boxed, Rng, sometimes};
use serde::{Deserialize, Serialize};

use crate::scenario::Span;
use crate::smaller::{Number, Operation, Planned, remove_ops};
use crate::stage::{Stage, Workload};

/// The probes of this workload that at least one run must reach.
pub const GOALS: [&str; 1] = ["a creation was answered"];

/// The parameters from which a plan is drawn.
#[derive(Clone, Debug)]
pub struct Knobs {
    /// The number of the first creator.
    pub first: u32,
    /// The number of creators.
    pub creators: Span,
    /// The number of topics and groups that each creator creates.
    pub creations: Span,
    /// The approximate duration of the traffic.
    pub lasts_ms: u64,
}

/// The creation of one topic or consumer group.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Op {
    /// The delay before the operation.
    pub pause_ms: u64,
    /// True to create a consumer group, false to create a topic.
    pub is_group: bool,
}

/// The plan of one client that creates topics and groups.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Creator {
    /// The creator's number, unique within the run.
    pub number: u32,
    /// The operations, in execution order.
    pub ops: Vec<Op>,
}

impl Creator {
    /// Returns the name of the creator's node.
    pub fn name(&self) -> String {
        format!("creator-{}", self.number)
    }
}

/// The planned creators of one workload.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Plan {
    /// The plan of each creator.
    pub creators: Vec<Creator>,
}

/// Draws a plan from `rng` within the limits of `knobs`.
pub fn plan(rng: &Rng, knobs: &Knobs) -> Plan {
    let count = knobs.creators.draw(rng) as u32;
    let creator = |number: u32| {
        let rng = rng.stream(&format!("creator/{number}"));
        let count = knobs.creations.draw(&rng);
        let mean_ms = knobs.lasts_ms / count.max(1);
        let op = |_| {
            // Half of the operations arrive in bursts, so that one write persists several.
            let pause_ms = if rng.chance(0.5) { rng.below(5) } else { rng.below(4 * mean_ms + 1) };
            Op { pause_ms, is_group: rng.chance(0.5) }
        };
        Creator { number, ops: (0..count).map(op).collect() }
    };
    Plan { creators: (knobs.first..knobs.first + count).map(creator).collect() }
}

/// A workload that runs the creators of a [`Plan`].
pub struct Create {
    plan: Arc<Plan>,
    /// The index of each creator's next operation. A restarted creator continues after the last
    /// operation that it began.
    next: Arc<Vec<AtomicUsize>>,
}

impl Create {
    /// Creates the workload, positioned at the start of `plan`.
    pub fn new(plan: Plan) -> Self {
        let next = plan.creators.iter().map(|_| AtomicUsize::new(0)).collect();
        Self { plan: Arc::new(plan), next: Arc::new(next) }
    }
}

impl Operation for Op {
    fn pause_ms(&mut self) -> &mut u64 {
        &mut self.pause_ms
    }
}

impl Planned for Plan {
    fn workload(&self) -> Arc<dyn Workload> {
        Arc::new(Create::new(self.clone()))
    }

    fn topics(&self) -> &[String] {
        &[]
    }

    fn operations(&self) -> usize {
        self.creators.iter().map(|each| each.ops.len()).sum()
    }

    fn remove_operations(&mut self, should_remove: &mut dyn FnMut() -> bool) {
        self.creators.iter_mut().for_each(|each| remove_ops(&mut each.ops, |_| should_remove()));
    }

    fn retain_topics(&mut self, _kept: &[bool]) {}

    fn retain_clients(&mut self, keep: &dyn Fn(&str) -> bool) {
        self.creators.retain(|creator| keep(&creator.name()));
    }

    fn numbers(&mut self) -> Vec<Number<'_>> {
        let ops = self.creators.iter_mut().flat_map(|creator| &mut creator.ops);
        ops.map(|op| Number::new(&mut op.pause_ms, 0)).collect()
    }
}

impl Workload for Create {
    fn clients(&self) -> Vec<String> {
        self.plan.creators.iter().map(Creator::name).collect()
    }

    fn drive(&self, client: usize, stage: Stage) -> Boxed<'static, ()> {
        let (plan, next) = (self.plan.clone(), self.next.clone());
        Box::pin(async move {
            let (creator, next) = (&plan.creators[client], &next[client]);
            let name = format!("{}.{}", creator.name(), stage.incarnation);
            let client = stage.client(name);
            while let Some(op) = creator.ops.get(next.load(Ordering::Relaxed)) {
                let pause = stage.runtime.clock.sleep(Duration::from_millis(op.pause_ms));
                if let Either::Left(()) = race(stage.quiet.stopped(), pause).await {
                    break;
                }
                let number = next.fetch_add(1, Ordering::Relaxed);
                create(&stage, &client, op, &format!("New-{}-{number}", creator.number)).await;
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

/// Creates the topic or group `name` on every broker and records each success. A request without a
/// response has an unknown outcome, so it is not recorded.
async fn create(stage: &Stage, client: &Client, op: &Op, name: &str) {
    let Ok(route) = client.route_to_read(message::topic::AUTO_CREATE).await else { return };
    for broker_name in route.brokers.keys() {
        let (table, created) = match op.is_group {
            true => (Table::Groups, client.create_group_at(broker_name, name).await),
            false => (Table::Topics, client.create_topic_at(broker_name, name, 1).await),
        };
        sometimes!("a creation was answered", created.is_ok());
        if created.is_ok() {
            let (broker_name, name) = (broker_name.clone(), name.to_owned());
            stage.recorder.record(What::Created { broker_name, table, name });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plan_is_deterministic_and_round_trips_through_toml() {
        let (creators, creations) = (Span { low: 1, high: 3 }, Span { low: 10, high: 20 });
        let knobs = Knobs { first: 7, creators, creations, lasts_ms: 60_000 };
        let drawn = plan(&Rng::from_seed([1; 32]), &knobs);
        assert_eq!(drawn, plan(&Rng::from_seed([1; 32]), &knobs));
        assert_ne!(drawn, plan(&Rng::from_seed([2; 32]), &knobs));
        let text = toml::to_string(&drawn).expect("a plan is plain data");
        assert_eq!(toml::from_str::<Plan>(&text).expect("a serialized plan parses"), drawn);
    }
}
