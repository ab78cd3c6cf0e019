//! A message listener that records each delivery, simulates processing time and sometimes fails.

use std::collections::BTreeMap;
use std::time::Duration;

use hotfire_client::{ConsumeStatus, Delivery, MessageListener};
use invariants::history::{Seen, What};
use invariants::identity::Identity;
use runtime::sync::Mutex;
use runtime::{Boxed, Clock, Rng, sometimes};
use serde::{Deserialize, Serialize};

use crate::recorder::Recorder;
use crate::stage::Stage;

/// The maximum number of consecutive random failures for one message. The next delivery succeeds,
/// so that groups can drain.
const FAILURES_MAX: u32 = 3;
/// The maximum number of times that one listener deliberately fails the same message, by its own
/// count. The broker dead-letters the message much earlier, unless it lost the message or its retry
/// count.
const HARD_FAILURES_MAX: u32 = 40;

/// The failure rate and processing time of a listener.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Behaviour {
    /// The seed of the listener's random stream.
    pub seed: u64,
    /// The number of calls per thousand that fail at random.
    pub fails_per_thousand: u64,
    /// The maximum processing time of one call.
    pub takes_ms_max: u64,
    /// Whether the group fails repeatedly on some messages and permanently on a few.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub stubborn: bool,
}

/// Returns how many times `group` fails on message `id`, regardless of which consumer receives it.
/// Most messages never fail, some fail a few times, and a few fail until they become dead letters.
fn failures_of(group: &str, id: Identity) -> u32 {
    // FNV-1a, followed by a fold that mixes the high bits into the low bits.
    let name = format!("{group}/{id}");
    let hash = name.bytes().fold(0xcbf2_9ce4_8422_2325, |hash: u64, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3)
    });
    match (hash ^ hash >> 32) % 100 {
        0..3 => u32::MAX,
        // The message succeeds on its final retry.
        3 => 16,
        4..14 => 1 + (hash >> 40) as u32 % 5,
        _ => 0,
    }
}

/// The message listener of one consumer.
pub(crate) struct Listener {
    recorder: Recorder,
    clock: Clock,
    rng: Rng,
    behaviour: Behaviour,
    group: String,
    consumer: String,
    in_order: bool,
    /// The number of deliberate (not random) failures of each message.
    hard_failures: Mutex<BTreeMap<Identity, u32>>,
}

impl Listener {
    pub(crate) fn new(stage: &Stage, group: &str, consumer: &str, behaviour: &Behaviour) -> Self {
        let mut seed = [0; 32];
        seed[..8].copy_from_slice(&behaviour.seed.to_le_bytes());
        Self {
            recorder: stage.recorder.clone(),
            clock: stage.runtime.clock.clone(),
            rng: Rng::from_seed(seed).stream(consumer),
            behaviour: behaviour.clone(),
            group: group.to_owned(),
            consumer: consumer.to_owned(),
            in_order: false,
            hard_failures: Mutex::default(),
        }
    }

    /// Sets whether deliveries are recorded as orderly consumption.
    pub(crate) fn in_order(self, in_order: bool) -> Self {
        Self { in_order, ..self }
    }

    /// Returns true if this delivery must fail deliberately, and counts the failure.
    fn fails_deliberately(&self, seen: &Seen) -> bool {
        let Some(id) = seen.id.filter(|id| seen.failures < failures_of(&self.group, *id)) else {
            return false;
        };
        let mut counts = self.hard_failures.lock();
        let count = counts.entry(id).or_default();
        *count += 1;
        *count <= HARD_FAILURES_MAX
    }
}

impl MessageListener for Listener {
    fn consume<'a>(&'a self, delivery: &'a Delivery) -> Boxed<'a, ConsumeStatus> {
        Box::pin(async move {
            // Use the queue of the delivery, because a retried message carries its original topic.
            let queue = &delivery.queue;
            let seen = |at| Seen { queue: queue.clone(), ..Seen::new(&queue.broker_name, at) };
            let all: Vec<Seen> = delivery.messages.iter().map(seen).collect();
            let failures = all.iter().map(|seen| seen.failures).max().unwrap_or(0);
            sometimes!("a message was handed over again", failures > 0);
            sometimes!("a message was handed over for the last time", failures == 16);
            for seen in &all {
                self.recorder.record(What::Delivered {
                    group: self.group.clone(),
                    consumer: self.consumer.clone(),
                    in_order: self.in_order,
                    seen: seen.clone(),
                });
            }
            let takes_ms = self.rng.below(self.behaviour.takes_ms_max + 1);
            let fails = self.rng.below(1_000) < self.behaviour.fails_per_thousand;
            if takes_ms > 0 {
                self.clock.sleep(Duration::from_millis(takes_ms)).await;
            }
            let is_hard = self.behaviour.stubborn
                && all.iter().filter(|seen| self.fails_deliberately(seen)).count() > 0;
            if is_hard || fails && failures < FAILURES_MAX {
                for seen in &all {
                    let (group, consumer) = (self.group.clone(), self.consumer.clone());
                    let failures = seen.failures;
                    let failed = |id| What::Failed { group, consumer, id, failures };
                    seen.id.map(failed).into_iter().for_each(|what| self.recorder.record(what));
                }
                return ConsumeStatus::Later;
            }
            for id in all.iter().filter_map(|seen| seen.id) {
                let (group, consumer) = (self.group.clone(), self.consumer.clone());
                self.recorder.record(What::Processed { group, consumer, id });
            }
            ConsumeStatus::Success
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_group_fails_permanently_on_a_few_different_messages() {
        let failures = |group: &str| -> Vec<u32> {
            (0..1_000).map(|op| failures_of(group, Identity::new(1, op, 0))).collect()
        };
        let all = failures("group-1");
        let count = |is_it: fn(u32) -> bool| all.iter().filter(|count| is_it(**count)).count();
        assert!((15..50).contains(&count(|count| count == u32::MAX)));
        assert!((2..25).contains(&count(|count| count == 16)));
        assert!((60..140).contains(&count(|count| (1..=5).contains(&count))));
        assert_ne!(all, failures("group-2"));
    }
}
