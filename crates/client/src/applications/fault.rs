//! Selects send queues in round-robin order while avoiding failed or slow brokers.
//!
//! The module performs no I/O, and the caller supplies the current time.

use std::collections::BTreeMap;
use std::time::Duration;

use message::MessageQueue;
use runtime::Monotonic;

/// RocketMQ's latency table: pairs of a send latency in milliseconds and the number of seconds for
/// which the broker is then avoided.
const LATENCY_PENALTIES: [(u64, u64); 5] =
    [(15_000, 600), (3_000, 180), (2_000, 120), (1_000, 60), (550, 30)];

/// Returns how long to avoid a broker whose send response took `latency`, or `None` if the response
/// was fast enough.
pub fn slowness_pause(latency: Duration) -> Option<Duration> {
    let slow = |(from, _): &&(u64, u64)| latency >= Duration::from_millis(*from);
    LATENCY_PENALTIES.iter().find(slow).map(|(_, pause)| Duration::from_secs(*pause))
}

/// Tracks the brokers that failed recently and the time until which each is avoided.
#[derive(Clone, Debug, Default)]
pub struct Faults {
    until: BTreeMap<String, Monotonic>,
}

impl Faults {
    /// Marks `broker` as avoided for `pause`, starting at `now`.
    pub fn failed(&mut self, broker: &str, now: Monotonic, pause: Duration) {
        self.until.insert(broker.to_owned(), now + pause);
    }

    /// Stops avoiding `broker` after a successful send.
    pub fn succeeded(&mut self, broker: &str) {
        self.until.remove(broker);
    }

    /// Returns true if `broker` is not being avoided at `now`.
    pub fn is_usable(&self, broker: &str, now: Monotonic) -> bool {
        self.until.get(broker).is_none_or(|until| *until <= now)
    }

    /// Selects the next queue in round-robin order, starting at index `turn`. Returns `None` only
    /// if `queues` is empty.
    ///
    /// Prefers a broker that is neither avoided nor `just_failed`, the broker on which this message
    /// last failed. Falls back to any broker other than `just_failed`, and then to any queue.
    pub fn choose<'a>(
        &self,
        queues: &'a [MessageQueue],
        turn: usize,
        just_failed: Option<&str>,
        now: Monotonic,
    ) -> Option<&'a MessageQueue> {
        if queues.is_empty() {
            return None;
        }
        let in_turn = || (0..queues.len()).map(|step| &queues[(turn + step) % queues.len()]);
        let elsewhere = |queue: &&MessageQueue| just_failed != Some(queue.broker_name.as_str());
        in_turn()
            .find(|queue| elsewhere(queue) && self.is_usable(&queue.broker_name, now))
            .or_else(|| in_turn().find(elsewhere))
            .or_else(|| in_turn().next())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PAUSE: Duration = Duration::from_secs(30);

    fn queues() -> Vec<MessageQueue> {
        ["a", "a", "b", "b"]
            .iter()
            .enumerate()
            .map(|(number, broker)| MessageQueue {
                topic: "T".into(),
                broker_name: (*broker).into(),
                queue_id: number as u32 % 2,
            })
            .collect()
    }

    fn at(secs: u64) -> Monotonic {
        Monotonic(Duration::from_secs(secs))
    }

    #[test]
    fn selects_round_robin_without_faults() {
        let (all, faults) = (queues(), Faults::default());
        let chosen: Vec<_> =
            (0..8).map(|turn| faults.choose(&all, turn, None, at(0)).unwrap().clone()).collect();
        assert_eq!(chosen, [all.clone(), all].concat());
    }

    #[test]
    fn failed_broker_is_avoided_until_expiry_or_success() {
        let (all, mut faults) = (queues(), Faults::default());
        faults.failed("a", at(10), PAUSE);
        assert_eq!(faults.choose(&all, 0, None, at(39)).unwrap().broker_name, "b");
        assert_eq!(faults.choose(&all, 0, None, at(40)).unwrap().broker_name, "a");
        faults.failed("a", at(50), PAUSE);
        faults.succeeded("a");
        assert_eq!(faults.choose(&all, 0, None, at(51)).unwrap().broker_name, "a");
    }

    #[test]
    fn avoidance_time_grows_with_latency() {
        let pause = |ms| slowness_pause(Duration::from_millis(ms)).map(|pause| pause.as_secs());
        let pauses = [0, 549, 550, 999, 1_000, 2_500, 3_000, 20_000].map(pause);
        let expected = [0, 0, 30, 30, 60, 120, 180, 600].map(|secs| (secs > 0).then_some(secs));
        assert_eq!(pauses, expected);
    }

    #[test]
    fn retry_switches_broker_even_if_all_are_avoided() {
        let (all, mut faults) = (queues(), Faults::default());
        faults.failed("a", at(0), PAUSE);
        faults.failed("b", at(0), PAUSE);
        assert_eq!(faults.choose(&all, 0, Some("a"), at(1)).unwrap().broker_name, "b");
        assert_eq!(faults.choose(&all[..2], 1, Some("a"), at(1)), Some(&all[1]));
        assert_eq!(faults.choose(&[], 1, Some("a"), at(1)), None);
    }
}
