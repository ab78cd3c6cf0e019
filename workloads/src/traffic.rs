//! All traffic of a scenario, drawn from one stream of randomness.

use std::ops::Range;
use std::sync::Arc;

use runtime::Rng;
use serde::{Deserialize, Serialize};

use crate::scenario::{Run, Scenario, Span};
use crate::smaller::{Number, Planned};
use crate::stage::Workload;
use crate::{consume, create, delay, delete, lookup, pop, produce, resend, transact, watch};

/// Topics of a run that does not say.
const TOPICS: Span = Span { low: 1, high: 2 };

/// Numbers for producers and groups of one run of traffic; those of the next follow.
const NUMBERS: u32 = 1_000;

/// The kinds of traffic: one row each.
macro_rules! traffic {
    ($($(#[$doc:meta])* $kind:ident($plan:ty),)*) => {
        /// One kind of traffic with its plan drawn, as data.
        #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
        #[serde(tag = "workload", rename_all = "snake_case")]
        pub enum Traffic {
            $($(#[$doc])* $kind($plan),)*
        }

        impl Traffic {
            /// Its plan, whatever its kind.
            pub fn planned(&self) -> &dyn Planned {
                match self {
                    $(Traffic::$kind(plan) => plan,)*
                }
            }

            /// The same, to make it smaller.
            pub fn planned_mut(&mut self) -> &mut dyn Planned {
                match self {
                    $(Traffic::$kind(plan) => plan,)*
                }
            }
        }
    };
}

traffic! {
    /// Producers.
    Produce(produce::Plan),
    /// Push consumers and a reader.
    Consume(consume::Plan),
    /// Consumers that get messages one by one.
    Pop(pop::Plan),
    /// Users who look messages up.
    Lookup(lookup::Plan),
    /// A producer that sends messages again.
    Resend(resend::Plan),
    /// Those who create topics and groups.
    Create(create::Plan),
    /// Those who delete topics.
    Delete(delete::Plan),
    /// Producers of delayed messages.
    Delay(delay::Plan),
    /// Producers of transactional messages.
    Transact(transact::Plan),
    /// Operators who look at the cluster.
    Watch(watch::Plan),
}

impl Traffic {
    /// The workload, at the beginning of its plan.
    pub fn workload(&self) -> Arc<dyn Workload> {
        self.planned().workload()
    }

    /// Whether brokers store messages of their own when it has ended: delayed ones, half messages that
    /// they set aside, failed ones that come again.
    pub fn stores_later(&self) -> bool {
        match self {
            Self::Delay(_) | Self::Transact(_) => true,
            Self::Consume(plan) => plan.groups.iter().any(consume::GroupPlan::hands_back),
            _ => false,
        }
    }

    /// Whether nobody gets in place of a client what it misses.
    pub fn is_broadcast(&self) -> bool {
        matches!(self, Self::Consume(plan) if plan.groups.iter().any(|group| group.broadcast))
    }

    /// Its clients, by node name.
    pub fn clients(&self) -> Vec<String> {
        self.workload().clients()
    }
}

impl Traffic {
    /// How many operations it has: see [`Planned::operations`].
    pub fn operations(&self) -> usize {
        self.planned().operations()
    }

    /// Whether it sends to topics that are read back at the end.
    pub fn has_topics(&self) -> bool {
        !self.workload().topics().is_empty()
    }

    /// Takes operations away, counted as [`Planned::operations`] does.
    pub fn remove_operations(&mut self, range: Range<usize>) {
        let mut at = 0;
        self.planned_mut().remove_operations(&mut || {
            at += 1;
            range.contains(&(at - 1))
        });
    }

    /// The topics that it knows.
    pub fn topics(&self) -> &[String] {
        self.planned().topics()
    }

    /// Takes all topics away but those that `keep`, by name, with what is sent there and asked of
    /// them. Who would know none any more keeps all: nobody is planned without one.
    pub fn retain_topics(&mut self, keep: impl Fn(&str) -> bool) {
        let kept: Vec<bool> = self.topics().iter().map(|topic| keep(topic)).collect();
        if kept.contains(&true) {
            self.planned_mut().retain_topics(&kept);
        }
    }

    /// Takes all clients away but those that `keep`, by node name.
    pub fn retain_clients(&mut self, keep: impl Fn(&str) -> bool) {
        self.planned_mut().retain_clients(&keep);
    }

    /// Its numbers that may become smaller, in an order that stays.
    pub fn numbers(&mut self) -> Vec<Number<'_>> {
        self.planned_mut().numbers()
    }
}

/// Draws the plans of every kind of traffic in a scenario. The same scenario and the same stream
/// give the same plans.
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
                Traffic::Produce(produce::plan(&rng, &knobs))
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
            Run::Watch { watchers } => Traffic::Watch(watch::plan(&rng, number(at), watchers)),
            Run::Pop { groups, members } => {
                let knobs = pop::Knobs { first: number(at), groups, members, topics };
                Traffic::Pop(pop::plan(&rng, &knobs))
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

/// What must happen in some run, over all kinds of traffic.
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
    use crate::scenario;

    fn drawn() -> Vec<Traffic> {
        let all = scenario::all();
        let scenario = all.iter().find(|scenario| scenario.name == "everything").unwrap();
        plan(scenario, &Rng::from_seed([4; 32]))
    }

    #[test]
    fn operations_go_and_the_time_of_the_others_stays() {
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
    fn clients_go_by_name_and_those_left_keep_theirs() {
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
    fn topics_go_with_what_is_sent_to_them_and_the_last_stays() {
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
    fn every_number_can_become_its_least() {
        for mut traffic in drawn() {
            traffic.numbers().into_iter().for_each(|number| *number.value = number.low);
            let more = traffic.numbers().into_iter().filter(|number| *number.value > number.low);
            assert_eq!(more.count(), 0);
        }
    }
}
