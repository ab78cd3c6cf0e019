//! Consumer groups that pop messages with an invisible time. Consumers acknowledge most messages;
//! they abandon or release the others, or extend their invisible time.
//!
//! Each group draws the number of consumers from its own random stream. Each consumer then draws
//! its seed, batch size, invisible time and processing time.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use hotfire_client::{PopConsumer, PopOptions, Popped, Subscription};
use invariants::history::{Seen, What};
use runtime::sync::{Either, race};
use runtime::{Boxed, Rng, sometimes};
use serde::{Deserialize, Serialize};

use crate::scenario::Span;
use crate::smaller::{Number, Planned, retain};
use crate::stage::{Stage, Workload};

/// The probes of this workload that at least one run must reach.
pub const GOALS: [&str; 4] = [
    "a consumer used an expired handle",
    "a popped message was forgotten",
    "a popped message was given back",
    "a member asked for more time",
];

/// The backoff after a pop that fails or returns no messages.
const PAUSE: Duration = Duration::from_secs(1);

/// The probability that a consumer stalls until its lease has expired before it changes the lease.
const STALL_CHANCE: f64 = 0.25;

/// The parameters from which a plan is drawn.
#[derive(Clone, Debug)]
pub struct Knobs {
    /// The number of the first group.
    pub first: u32,
    /// The number of groups.
    pub groups: Span,
    /// The number of consumers in each group.
    pub members: Span,
    /// The topics to consume.
    pub topics: Vec<String>,
}

/// The planned pop consumer groups of one workload.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Plan {
    /// The topics to consume.
    pub topics: Vec<String>,
    /// The consumer groups.
    pub groups: Vec<GroupPlan>,
}

/// The plan of one pop consumer group.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct GroupPlan {
    /// The group name.
    pub group: String,
    /// The consumers of the group.
    pub members: Vec<MemberPlan>,
}

/// The plan of one pop consumer.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct MemberPlan {
    /// The consumer's number within its group.
    pub number: u32,
    /// The seed of the consumer's random stream.
    pub seed: u64,
    /// The maximum number of messages per pop.
    pub count_max: u64,
    /// The invisible time that the consumer requests.
    pub lasts_ms: u64,
    /// The maximum long-poll time of a pop request.
    pub hold_ms_max: u64,
    /// The maximum processing time of one message.
    pub takes_ms_max: u64,
    /// The number of messages per thousand that the consumer abandons, releases or extends instead
    /// of acknowledging immediately.
    pub fails_per_thousand: u64,
}

impl MemberPlan {
    /// Returns the name of the node that runs this consumer of `group`.
    pub fn name(&self, group: &str) -> String {
        format!("{group}-member-{}", self.number)
    }
}

/// Draws a plan from `rng` within the limits of `knobs`.
pub fn plan(rng: &Rng, knobs: &Knobs) -> Plan {
    let count = knobs.groups.draw(rng) as u32;
    let group = |number: u32| {
        let rng = rng.stream(&format!("group/{number}"));
        let member = |number| MemberPlan {
            number,
            seed: rng.next_u64(),
            count_max: 1 + rng.below(16),
            lasts_ms: Span { low: 2_000, high: 20_000 }.draw(&rng),
            hold_ms_max: if rng.chance(0.7) { rng.below(10_000) } else { 0 },
            takes_ms_max: rng.below(500),
            fails_per_thousand: rng.below(300),
        };
        let members = (0..knobs.members.draw(&rng) as u32).map(member).collect();
        GroupPlan { group: format!("poppers-{number}"), members }
    };
    let groups = (knobs.first..knobs.first + count).map(group).collect();
    Plan { topics: knobs.topics.clone(), groups }
}

/// A workload that runs the pop consumers of a [`Plan`].
pub struct Pop {
    plan: Arc<Plan>,
    /// Whether each group's subscription has been recorded.
    subscribed: Arc<Vec<AtomicBool>>,
}

impl Pop {
    /// Creates the workload, positioned at the start of `plan`.
    pub fn new(plan: Plan) -> Self {
        let subscribed = plan.groups.iter().map(|_| AtomicBool::new(false)).collect();
        Self { plan: Arc::new(plan), subscribed: Arc::new(subscribed) }
    }

    /// Returns the group index and consumer index of each client.
    fn members(&self) -> impl Iterator<Item = (usize, usize)> {
        let groups = self.plan.groups.iter().enumerate();
        groups.flat_map(|(at, group)| (0..group.members.len()).map(move |of| (at, of)))
    }
}

impl Planned for Plan {
    fn workload(&self) -> Arc<dyn Workload> {
        Arc::new(Pop::new(self.clone()))
    }

    fn topics(&self) -> &[String] {
        &self.topics
    }

    fn operations(&self) -> usize {
        0
    }

    fn remove_operations(&mut self, _goes: &mut dyn FnMut() -> bool) {}

    fn retain_topics(&mut self, kept: &[bool]) {
        retain(&mut self.topics, kept);
    }

    fn retain_clients(&mut self, keep: &dyn Fn(&str) -> bool) {
        for group in &mut self.groups {
            let name = group.group.clone();
            group.members.retain(|member| keep(&member.name(&name)));
        }
        // Drop empty groups, because no message can be delivered to them.
        self.groups.retain(|group| !group.members.is_empty());
    }

    fn numbers(&mut self) -> Vec<Number<'_>> {
        let mut numbers = Vec::new();
        for member in self.groups.iter_mut().flat_map(|group| &mut group.members) {
            numbers.push(Number::new(&mut member.count_max, 1));
            numbers.push(Number::new(&mut member.hold_ms_max, 0));
            numbers.push(Number::new(&mut member.takes_ms_max, 0));
            numbers.push(Number::new(&mut member.fails_per_thousand, 0));
        }
        numbers
    }
}

impl Workload for Pop {
    fn clients(&self) -> Vec<String> {
        let name = |(at, of): (usize, usize)| {
            let group = &self.plan.groups[at];
            group.members[of].name(&group.group)
        };
        self.members().map(name).collect()
    }

    fn drive(&self, client: usize, stage: Stage) -> Boxed<'static, ()> {
        let (at, of) = self.members().nth(client).expect("the client index is valid");
        let (plan, subscribed) = (self.plan.clone(), self.subscribed.clone());
        Box::pin(async move {
            let group = &plan.groups[at];
            // The group starts at the first message, so it must receive every message from now on.
            if !subscribed[at].swap(true, Ordering::Relaxed) {
                for topic in plan.topics.iter().cloned() {
                    let group = group.group.clone();
                    stage.recorder.record(What::Subscribed { group, topic, tags: None });
                }
            }
            let member = &group.members[of];
            let consumer = format!("{}.{}", member.name(&group.group), stage.incarnation);
            let client = stage.client(consumer.clone());
            let mut seed = [0; 32];
            seed[..8].copy_from_slice(&member.seed.to_le_bytes());
            let at_work = Session {
                popper: PopConsumer::new(&client, &group.group).expect("the name is valid"),
                rng: Rng::from_seed(seed).stream(&consumer),
                stage: &stage,
                plan: member,
                group: &group.group,
                consumer,
            };
            at_work.pop(&plan.topics).await;
            client.shutdown().await;
        })
    }

    fn groups(&self) -> Vec<(String, Vec<String>)> {
        let groups = self.plan.groups.iter();
        groups.map(|group| (group.group.clone(), self.plan.topics.clone())).collect()
    }

    fn topics(&self) -> Vec<String> {
        Vec::new()
    }
}

/// The state of a pop consumer from process start to exit.
struct Session<'a> {
    popper: PopConsumer,
    rng: Rng,
    stage: &'a Stage,
    plan: &'a MemberPlan,
    group: &'a str,
    consumer: String,
}

impl Session<'_> {
    /// Pops and processes messages until all groups have drained.
    async fn pop(&self, topics: &[String]) {
        let clock = &self.stage.runtime.clock;
        // A wait on an empty topic between any two batches would not drain a backlog in time.
        let mut draining = None;
        while !self.stage.leave.is_stopped() {
            let random = || &topics[self.rng.below(topics.len() as u64) as usize];
            let topic = draining.take().unwrap_or_else(random);
            let options = PopOptions {
                count_max: self.plan.count_max as u32,
                lasts: Duration::from_millis(self.plan.lasts_ms),
                hold: Duration::from_millis(self.rng.below(self.plan.hold_ms_max + 1)),
                from_first: true,
                ..PopOptions::default()
            };
            let wanted = Subscription::all(topic.as_str());
            let asked_ms = self.stage.recorder.now_ms();
            let popping = self.popper.pop(&wanted, &options);
            let Either::Right(popped) = race(self.stage.leave.stopped(), popping).await else {
                break;
            };
            match popped {
                Ok(popped) => {
                    if popped.is_empty() {
                        clock.sleep(PAUSE).await;
                    } else if self.stage.quiet.is_stopped() {
                        draining = Some(topic);
                    }
                    popped.iter().for_each(|it| self.note(it, asked_ms));
                    for one in popped {
                        self.finish(one, asked_ms).await;
                    }
                }
                // Record the error and retry after a backoff.
                Err(error) => {
                    self.stage.recorder.refused(format!("{topic}: {error}"));
                    clock.sleep(PAUSE).await;
                }
            }
        }
    }

    /// Records the lease on a popped message. The lease starts no earlier than the request, at
    /// `asked_ms`.
    fn leased(&self, popped: &Popped, asked_ms: u64) {
        self.stage.recorder.record(What::Leased {
            group: self.group.to_owned(),
            consumer: self.consumer.clone(),
            queue: popped.queue.clone(),
            offset: popped.message.queue_offset,
            asked_ms,
            lasts_ms: self.plan.lasts_ms,
        });
    }

    fn note(&self, popped: &Popped, asked_ms: u64) {
        self.leased(popped, asked_ms);
        // The pop count of a message is not a failure count, so record zero failures.
        let seen = Seen::new(&popped.queue.broker_name, &popped.message);
        self.stage.recorder.record(What::Delivered {
            group: self.group.to_owned(),
            consumer: self.consumer.clone(),
            in_order: false,
            seen: Seen { failures: 0, ..seen },
        });
    }

    /// Processes a popped message and acknowledges it, or simulates a failure.
    /// The pop was requested at `popped_ms`.
    async fn finish(&self, mut popped: Popped, popped_ms: u64) {
        let (clock, recorder) = (&self.stage.runtime.clock, &self.stage.recorder);
        let takes_ms = self.rng.below(self.plan.takes_ms_max + 1);
        clock.sleep(Duration::from_millis(takes_ms)).await;
        let (group, queue) = (self.group.to_owned(), popped.queue.clone());
        let offset = popped.message.queue_offset;
        let fails = self.rng.below(1_000) < self.plan.fails_per_thousand;
        // Stop failing after sending stops, so that groups can drain.
        if fails && !self.stage.quiet.is_stopped() {
            let way = self.rng.below(3);
            sometimes!("a popped message was forgotten", way == 0);
            if way == 0 {
                return;
            }
            let expires_ms = popped_ms + self.plan.lasts_ms;
            // A late extension that runs out shows whether the new deadline survives a failover.
            let abandons = way == 2 && self.rng.chance(0.3);
            if abandons {
                let wait_ms = expires_ms.saturating_sub(recorder.now_ms()).min(6_000) * 2 / 3;
                clock.sleep(Duration::from_millis(wait_ms)).await;
            }
            if self.rng.chance(STALL_CHANCE) {
                let stall = expires_ms.saturating_sub(recorder.now_ms()) + self.rng.below(3_000);
                race(self.stage.quiet.stopped(), clock.sleep(Duration::from_millis(stall))).await;
            }
            // From this point the broker may deliver the message to another consumer. A request
            // with an expired handle releases nothing, because the lease may belong to another
            // consumer.
            sometimes!("a consumer used an expired handle", recorder.now_ms() >= expires_ms);
            if recorder.now_ms() < expires_ms {
                let (group, queue) = (group.clone(), queue.clone());
                recorder.record(What::Released { group, queue, offset });
            }
            let lasts_ms = if way == 1 { 0 } else { self.plan.lasts_ms };
            let asked_ms = recorder.now_ms();
            let lasts = Duration::from_millis(lasts_ms);
            if let Err(error) = self.popper.keep_for(&mut popped, lasts).await {
                return recorder.refused(format!("{queue} {offset}: {error}"));
            }
            sometimes!("a popped message was given back", way == 1);
            sometimes!("a member asked for more time", way == 2);
            if way == 1 {
                return;
            }
            self.leased(&popped, asked_ms);
            if abandons {
                return;
            }
        }
        if let Some(id) = Seen::new(&queue.broker_name, &popped.message).id {
            let (group, consumer) = (group.clone(), self.consumer.clone());
            recorder.record(What::Processed { group, consumer, id });
        }
        let consumer = self.consumer.clone();
        match self.popper.acknowledge(&popped).await {
            Ok(()) => recorder.record(What::Acknowledged { group, consumer, queue, offset }),
            // The acknowledgement failed, so the message may be redelivered.
            Err(error) => recorder.refused(format!("{queue} {offset}: {error}")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plan_is_deterministic_and_round_trips_through_toml() {
        let (groups, members) = (Span { low: 1, high: 2 }, Span { low: 1, high: 4 });
        let knobs = Knobs { first: 7, groups, members, topics: vec!["A".to_owned()] };
        let drawn = plan(&Rng::from_seed([1; 32]), &knobs);
        assert_eq!(drawn, plan(&Rng::from_seed([1; 32]), &knobs));
        assert_ne!(drawn, plan(&Rng::from_seed([2; 32]), &knobs));
        let text = toml::to_string(&drawn).expect("a plan is plain data");
        assert_eq!(toml::from_str::<Plan>(&text).expect("a serialized plan parses"), drawn);
    }
}
