//! The share of a consumer group's recent deliveries that have failed. This module performs no I/O.
//!
//! The counts decay instead of leaving a window, because a delivery, its failure and its commit are
//! seconds apart. They stop decaying at a minimum, because retries can be hours apart.

use std::collections::BTreeMap;
use std::time::Duration;

use runtime::Monotonic;

/// The time constant of the decay.
const DECAY_TIME: Duration = Duration::from_secs(60);
/// The number of deliveries at which the decay stops.
const DELIVERIES_KEPT: f64 = 50.0;
/// The failures that a finding requires. One message fails at most 17 times by default.
const FAILURES_MIN: f64 = 20.0;
/// The time for which a finding outlasts the due time of the last retry.
const GRACE_TIME: Duration = Duration::from_secs(60);

/// The sum of a group's committed offsets in each topic.
pub(crate) type Commits = BTreeMap<String, u64>;

#[derive(Debug, Default)]
pub(crate) struct FailureShare {
    delivered: f64,
    committed: f64,
    failed: f64,
    /// The time and the inputs of the latest sample.
    sampled_at: Monotonic,
    delivered_total: u64,
    commits: Commits,
    /// The failures since the latest sample.
    new_failures: u64,
    last_retry_at: Monotonic,
}

impl FailureShare {
    /// Counts a failed delivery whose retry is due at `retry_at`.
    pub(crate) fn record(&mut self, retry_at: Monotonic) {
        self.new_failures += 1;
        self.last_retry_at = self.last_retry_at.max(retry_at);
    }

    /// Adds the activity since the previous sample. Returns the percentage of failed deliveries if
    /// most deliveries fail.
    pub(crate) fn sample(
        &mut self,
        delivered_total: u64,
        commits: Commits,
        now: Monotonic,
    ) -> Option<u32> {
        self.decay(now.since(self.sampled_at));
        self.delivered += delivered_total.saturating_sub(self.delivered_total) as f64;
        for (topic, sum) in &commits {
            let earlier = self.commits.get(topic).unwrap_or(sum);
            self.committed += sum.saturating_sub(*earlier) as f64;
        }
        self.failed += std::mem::take(&mut self.new_failures) as f64;
        self.sampled_at = now;
        self.delivered_total = delivered_total;
        self.commits = commits;
        let is_current = now < self.last_retry_at + GRACE_TIME;
        let is_majority = 2.0 * self.failed > self.deliveries();
        (is_current && is_majority && self.failed >= FAILURES_MIN)
            .then(|| (100.0 * self.failed / self.deliveries()).round() as u32)
    }

    /// Returns the recent deliveries. Only commits and failures reveal those of another replica, and
    /// those that a consumer has buffered for a long time.
    fn deliveries(&self) -> f64 {
        self.delivered.max(self.committed).max(self.failed)
    }

    fn decay(&mut self, elapsed: Duration) {
        let by_time = DECAY_TIME.div_duration_f64(DECAY_TIME + elapsed);
        let factor = by_time.max(DELIVERIES_KEPT / self.deliveries().max(DELIVERIES_KEPT));
        self.delivered *= factor;
        self.committed *= factor;
        self.failed *= factor;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const RETRY_DELAY: Duration = Duration::from_secs(7_200);

    /// Repeats the same deliveries, commits and failures every 5 s, and returns the last result.
    fn run(
        share: &mut FailureShare,
        seconds: u64,
        [delivered, committed, failed]: [u64; 3],
    ) -> Option<u32> {
        let mut result = None;
        for _ in 0..seconds / 5 {
            let now = share.sampled_at + Duration::from_secs(5);
            (0..failed).for_each(|_| share.record(now + RETRY_DELAY));
            let sum = share.commits.values().sum::<u64>() + committed;
            result = share.sample(
                share.delivered_total + delivered,
                [("T".to_owned(), sum)].into(),
                now,
            );
        }
        result
    }

    #[test]
    fn a_failed_burst_is_reported_until_its_retries_are_due() {
        let share = &mut FailureShare::default();
        assert_eq!(run(share, 5, [5_000, 0, 5_000]), Some(100));
        assert_eq!(run(share, 5, [0, 5_000, 0]), Some(92));
        assert_eq!(run(share, 7_200, [0; 3]), Some(92));
        assert_eq!(run(share, 60, [0; 3]), None);
    }

    #[test]
    fn a_busy_group_changes_its_state_within_a_minute() {
        let share = &mut FailureShare::default();
        assert_eq!(run(share, 3_600, [100, 100, 40]), None);
        assert_eq!(run(share, 3_600, [100, 100, 0]), None);
        assert!(run(share, 60, [100; 3]).is_some());
        assert_eq!(run(share, 3_600, [100; 3]), Some(100));
        assert_eq!(run(share, 60, [100, 100, 0]), None);
    }

    #[test]
    fn one_failing_message_is_not_reported() {
        assert_eq!(run(&mut FailureShare::default(), 17 * 5, [1; 3]), None);
    }

    #[test]
    fn commits_stand_in_for_the_deliveries_of_another_replica() {
        assert_eq!(run(&mut FailureShare::default(), 60, [0, 100, 10]), None);
    }
}
