//! Draws the plans of all workloads of a scenario from one random stream.

use std::ops::Range;
use std::sync::Arc;

use runtime::Rng;
use serde::{Deserialize, Serialize};

use crate::scenario::{Run, Scenario, Span};
use crate::smaller::{Number, Planned};
use crate::stage::Workload;
use crate::{
    admin, cluster, consume, create, delay, delete, grpc, lookup, monitor, pop, produce, quota,
    resend, retention, rollout, state, stopped_group, transact, watch,
};

/// The number of topics if the scenario does not specify it.
const TOPICS: Span = Span { low: 1, high: 2 };

/// The size of the range of producer and group numbers that each workload gets.
const NUMBERS: u32 = 1_000;

/// Defines [`Traffic`] from a list with one row per workload type.
macro_rules! traffic {
    ($($(#[$doc:meta])* $kind:ident($plan:ty),)*) => {
        /// The serializable plan of a workload of any type.
        #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
        #[serde(tag = "workload", rename_all = "snake_case")]
        pub enum Traffic {
            $($(#[$doc])* $kind($plan),)*
        }

        impl Traffic {
            /// Returns the plan as a trait object.
            pub fn planned(&self) -> &dyn Planned {
                match self {
                    $(Traffic::$kind(plan) => plan,)*
                }
            }

            /// Returns the plan as a mutable trait object, for shrinking.
            pub fn planned_mut(&mut self) -> &mut dyn Planned {
                match self {
                    $(Traffic::$kind(plan) => plan,)*
                }
            }
        }
    };
}

traffic! {
    /// Producers of ordinary messages.
    Produce(produce::Plan),
    /// Push consumers and a reader.
    Consume(consume::Plan),
    /// Consumers that pop messages with an invisible time.
    Pop(pop::Plan),
    /// Clients that query messages by key.
    Lookup(lookup::Plan),
    /// A producer that resends messages.
    Resend(resend::Plan),
    /// Clients that create topics and consumer groups.
    Create(create::Plan),
    /// Operators that delete topics.
    Delete(delete::Plan),
    /// Producers of delayed messages.
    Delay(delay::Plan),
    /// Producers of transactional messages.
    Transact(transact::Plan),
    /// An operator who administers and monitors the brokers.
    Admin(admin::Plan),
    /// An auditor of the replicated state.
    State(state::Plan),
    /// Operators that poll the name servers.
    Watch(watch::Plan),
    /// Producers and consumers that use gRPC.
    Grpc(grpc::Plan),
    /// An operator of a cluster with several broker names.
    Cluster(cluster::Plan),
    /// A tenant that changes and exceeds its quota.
    Quota(quota::Plan),
    /// A group whose consumers change their filters one by one.
    Rollout(rollout::Plan),
    /// An operator who sets the retention of each topic.
    Retention(retention::Plan),
    /// A monitor that runs `cluster check`.
    Monitor(monitor::Plan),
    /// A group that has offsets but no consumer.
    StoppedGroup(stopped_group::Plan),
}

impl Traffic {
    /// Creates the workload, positioned at the start of its plan.
    pub fn workload(&self) -> Arc<dyn Workload> {
        self.planned().workload()
    }

    /// Returns true if the workload has broadcast consumers. No other client receives the messages
    /// that such a consumer misses.
    pub fn is_broadcast(&self) -> bool {
        matches!(self, Self::Consume(plan) if plan.groups.iter().any(|group| group.broadcast))
    }

    /// Returns the node name of each client.
    pub fn clients(&self) -> Vec<String> {
        self.workload().clients()
    }
}

impl Traffic {
    /// Returns the number of removable operations; see [`Planned::operations`].
    pub fn operations(&self) -> usize {
        self.planned().operations()
    }

    /// Returns true if the workload sends to topics that are read back at the end of the run.
    pub fn has_topics(&self) -> bool {
        !self.workload().topics().is_empty()
    }

    /// Removes the operations in `range`, numbered as [`Planned::operations`] counts them.
    pub fn remove_operations(&mut self, range: Range<usize>) {
        let mut at = 0;
        self.planned_mut().remove_operations(&mut || {
            at += 1;
            range.contains(&(at - 1))
        });
    }

    /// Returns the topics that the plan uses.
    pub fn topics(&self) -> &[String] {
        self.planned().topics()
    }

    /// Removes the topics for which `keep` returns false, together with their sends and queries.
    /// Does nothing if no topic would remain, because a plan needs at least one.
    pub fn retain_topics(&mut self, keep: impl Fn(&str) -> bool) {
        let kept: Vec<bool> = self.topics().iter().map(|topic| keep(topic)).collect();
        if kept.contains(&true) {
            self.planned_mut().retain_topics(&kept);
        }
    }

    /// Keeps only the clients for whose node name `keep` returns true.
    pub fn retain_clients(&mut self, keep: impl Fn(&str) -> bool) {
        self.planned_mut().retain_clients(&keep);
    }

    /// Returns the parameters that the shrinker may reduce, in a stable order.
    pub fn numbers(&mut self) -> Vec<Number<'_>> {
        self.planned_mut().numbers()
    }
}

/// Draws the plan of every workload in `scenario`. The result depends only on the scenario and the
/// random stream.
pub fn plan(scenario: &Scenario, rng: &Rng) -> Vec<Traffic> {
    let topics: Vec<String> = (0..scenario.cluster.topics.unwrap_or(TOPICS).draw(rng))
        .map(|number| format!("Traffic-{number}"))
        .collect();
    let lasts_ms = (scenario.phases.calm + scenario.phases.fault) * 1_000;
    let number = |at: usize| at as u32 * NUMBERS;
    let consumers = |at, (groups, members), topics| consume::Knobs {
        first: number(at),
        groups,
        members,
        topics,
        lasts_ms,
        odd: false,
        stubborn: false,
        orderly: false,
        resets: Span { low: 0, high: 0 },
        broadcast: false,
        late: false,
    };
    let one = |(at, run): (usize, &Run)| -> Traffic {
        let (rng, topics) = (rng.stream(&format!("workload/{at}")), topics.clone());
        match *run {
            Run::Produce { producers, messages, body, odd } => {
                let first = number(at);
                let knobs =
                    produce::Knobs { first, producers, messages, body, topics, lasts_ms, odd };
                let mut plan = produce::plan(&rng, &knobs);
                if scenario.cluster.kept_s.is_some() {
                    plan.begin_with_burst();
                }
                Traffic::Produce(plan)
            }
            Run::Consume { groups, members, odd, orderly, resets, broadcast, late } => {
                let plain = consumers(at, (groups, members), topics);
                let knobs = consume::Knobs { odd, orderly, resets, broadcast, late, ..plain };
                Traffic::Consume(consume::plan(&rng, &knobs))
            }
            Run::Retry { groups, members } => {
                let plain = consumers(at, (groups, members), topics);
                let knobs = consume::Knobs { stubborn: true, ..plain };
                Traffic::Consume(consume::plan(&rng, &knobs))
            }
            Run::Resend => Traffic::Resend(resend::plan(&rng, number(at), &topics[0], lasts_ms)),
            Run::Admin { procedures } => {
                Traffic::Admin(admin::plan(&rng, number(at), procedures, lasts_ms))
            }
            Run::State { rounds } => {
                Traffic::State(state::plan(&rng, number(at), rounds, lasts_ms))
            }
            Run::Quota { rounds } => {
                Traffic::Quota(quota::plan(&rng, number(at), rounds, lasts_ms))
            }
            Run::Rollout { rounds } => {
                Traffic::Rollout(rollout::plan(&rng, number(at), rounds, lasts_ms))
            }
            Run::Cluster { task } => {
                Traffic::Cluster(cluster::plan(&rng, number(at), task, topics))
            }
            Run::Retention { changes, tiered } => Traffic::Retention(retention::plan(
                &rng,
                number(at),
                (changes, tiered),
                (topics, lasts_ms),
            )),
            Run::StoppedGroup => {
                Traffic::StoppedGroup(stopped_group::plan(&rng, number(at), topics, lasts_ms))
            }
            Run::Watch { watchers } => Traffic::Watch(watch::plan(&rng, number(at), watchers)),
            Run::Pop { groups, members } => {
                let knobs = pop::Knobs { first: number(at), groups, members, topics };
                Traffic::Pop(pop::plan(&rng, &knobs))
            }
            Run::Grpc { producers, messages, members } => {
                // The invariants assume that every producer can respond to every transaction check.
                let transactions =
                    !scenario.runs.iter().any(|it| matches!(it, Run::Transact { .. }));
                let first = number(at);
                let knobs = grpc::Knobs {
                    first,
                    producers,
                    messages,
                    members,
                    topics,
                    lasts_ms,
                    transactions,
                };
                Traffic::Grpc(grpc::plan(&rng, &knobs))
            }
            Run::Lookup { users, operations } => {
                let first = number(at);
                let knobs = lookup::Knobs { first, users, operations, topics, lasts_ms };
                Traffic::Lookup(lookup::plan(&rng, &knobs))
            }
            Run::Create { creators, creations } => {
                let first = number(at);
                let knobs = create::Knobs { first, creators, creations, lasts_ms };
                Traffic::Create(create::plan(&rng, &knobs))
            }
            Run::Delete { operators, deletions } => {
                let first = number(at);
                let knobs = delete::Knobs { first, operators, deletions, lasts_ms };
                Traffic::Delete(delete::plan(&rng, &knobs))
            }
            Run::Delay { producers, messages, far } => {
                let first = number(at);
                let knobs = delay::Knobs { first, producers, messages, topics, lasts_ms, far };
                Traffic::Delay(delay::plan(&rng, &knobs))
            }
            Run::Transact { producers, messages, members } => {
                let first = number(at);
                let knobs =
                    transact::Knobs { first, producers, messages, members, topics, lasts_ms };
                Traffic::Transact(transact::plan(&rng, &knobs))
            }
        }
    };
    scenario.runs.iter().enumerate().map(one).collect()
}

/// Returns the probes of all workloads that at least one run must reach.
pub fn goals() -> Vec<&'static str> {
    let (lookups, creations) = (&lookup::GOALS, &create::GOALS);
    [
        &produce::GOALS[..],
        &consume::GOALS,
        &pop::GOALS,
        lookups,
        creations,
        &delete::GOALS,
        &delay::GOALS,
        &transact::GOALS,
    ]
    .concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn drawn() -> Vec<Traffic> {
        let rng = Rng::from_seed([4; 32]);
        plan(&crate::generator::generate("everything", 1, &rng).unwrap(), &rng)
    }

    #[test]
    fn removing_operations_preserves_the_times_of_the_rest() {
        for mut traffic in drawn() {
            let before = traffic.operations();
            let sum_ms = |traffic: &Traffic| match traffic {
                Traffic::Produce(plan) => {
                    plan.producers[0].ops.iter().map(|op| op.pause_ms).sum::<u64>()
                }
                _ => 0,
            };
            let time_ms = sum_ms(&traffic);
            traffic.remove_operations(0..1.min(before));
            assert_eq!(traffic.operations(), before - 1.min(before));
            assert_eq!(sum_ms(&traffic), time_ms);
            traffic.remove_operations(0..before);
            assert_eq!(traffic.operations(), 0);
        }
    }

    #[test]
    fn removing_clients_preserves_the_names_of_the_rest() {
        for mut traffic in drawn() {
            let names = traffic.clients();
            let last = names.last().unwrap().clone();
            traffic.retain_clients(|name| name == last);
            assert_eq!(traffic.clients(), [last]);
            traffic.retain_clients(|_| false);
            assert!(traffic.clients().is_empty());
        }
    }

    #[test]
    fn removing_topics_drops_their_sends_and_keeps_the_last_topic() {
        for mut traffic in drawn() {
            let (topics, before) = (traffic.topics().to_vec(), traffic.operations());
            let last = topics.last().unwrap().clone();
            traffic.retain_topics(|topic| topic == last);
            assert_eq!(traffic.topics(), std::slice::from_ref(&last));
            assert!(traffic.operations() <= before);
            if let Traffic::Produce(plan) = &traffic {
                assert!(plan.producers.iter().flat_map(|each| &each.ops).all(|op| op.topic == 0));
            }
            traffic.retain_topics(|_| false);
            assert_eq!(traffic.topics(), [last]);
        }
    }

    #[test]
    fn every_number_can_shrink_to_its_minimum() {
        for mut traffic in drawn() {
            traffic.numbers().into_iter().for_each(|number| *number.value = number.low);
            let more = traffic.numbers().into_iter().filter(|number| *number.value > number.low);
            assert_eq!(more.count(), 0);
        }
    }
}
