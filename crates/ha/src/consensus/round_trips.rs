//! Measures the round-trip time to one peer, with the timestamps of the election's reports.
//!
//! A slow link between two followers delays nothing while their leader runs, and neither follower is
//! silent. After a loss of the leader, they fail to elect another.

use std::time::Duration;

use runtime::Monotonic;

/// The number of consecutive samples that a delay must affect.
const SAMPLES: usize = 3;
/// The time in which reports share a sample. After a pause, a process reads many late reports at once.
const SAMPLE_TIME: Duration = Duration::from_millis(200);
/// The age from which a peer's timestamp is no longer returned, and its samples no longer apply.
const AGE_MAX: Duration = Duration::from_secs(10);

/// The timestamps and the samples of one peer.
#[derive(Default)]
pub(super) struct RoundTrips {
    /// The peer's last timestamp in ms, and the time of its arrival.
    received: Option<(u64, Monotonic)>,
    samples: [Duration; SAMPLES],
    /// The start of the last sample.
    sampled_at: Option<Monotonic>,
}

impl RoundTrips {
    /// Returns the peer's last timestamp, advanced by the time since its arrival.
    pub(super) fn echo_ms(&self, now: Monotonic) -> Option<u64> {
        let (sent_ms, arrived) = self.received?;
        let held = now.since(arrived);
        (held < AGE_MAX).then(|| sent_ms.saturating_add(held.as_millis() as u64))
    }

    /// Records the timestamps of a report. An older version sends none.
    pub(super) fn record(&mut self, sent_ms: Option<u64>, echoed_ms: Option<u64>, now: Monotonic) {
        self.received = sent_ms.map(|sent_ms| (sent_ms, now));
        let echoed = echoed_ms.map_or(now.0, Duration::from_millis);
        if self.sampled_at.is_none_or(|at| now.since(at) >= SAMPLE_TIME) {
            self.sampled_at = Some(now);
            self.samples.rotate_left(1);
        }
        self.samples[SAMPLES - 1] = now.0.saturating_sub(echoed);
    }

    /// Returns the shortest of the recent round trips.
    pub(super) fn shortest(&self, now: Monotonic) -> Option<Duration> {
        self.echo_ms(now).and(self.samples.into_iter().min())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ms: u64) -> Monotonic {
        Monotonic(Duration::from_millis(ms))
    }

    /// Exchanges one pair of reports per delay. The peer's clock is an hour ahead, and it responds late.
    fn measure(delays_ms: &[u64]) -> (RoundTrips, Monotonic) {
        let (mut own, mut peer) = (RoundTrips::default(), RoundTrips::default());
        let (mut now_ms, ahead_ms) = (0, 3_600_000);
        for delay_ms in delays_ms {
            peer.record(Some(now_ms), None, at(now_ms + delay_ms + ahead_ms));
            now_ms += delay_ms + 900;
            own.record(Some(now_ms + ahead_ms), peer.echo_ms(at(now_ms + ahead_ms)), at(now_ms));
        }
        (own, at(now_ms))
    }

    #[test]
    fn only_a_lasting_delay_counts() {
        for (delays_ms, expected_ms) in [([5, 4_000, 4_000], 5), ([3_000, 2_000, 4_000], 2_000)] {
            let (trips, now) = measure(&delays_ms);
            assert_eq!(trips.shortest(now), Some(Duration::from_millis(expected_ms)));
        }
    }

    #[test]
    fn the_reports_of_a_pause_are_one_sample() {
        let (mut trips, paused) = measure(&[5; SAMPLES]);
        let resumed = paused + Duration::from_secs(5);
        for _ in 0..=SAMPLES {
            trips.record(Some(0), Some(paused.0.as_millis() as u64), resumed);
        }
        assert_eq!(trips.shortest(resumed), Some(Duration::from_millis(5)));
    }

    #[test]
    fn a_silent_peer_and_an_older_version_have_no_result() {
        let (mut trips, now) = measure(&[2_000; SAMPLES]);
        assert_eq!(trips.shortest(now + AGE_MAX), None);
        trips.record(None, None, now);
        assert_eq!(trips.shortest(now), None);
    }
}
