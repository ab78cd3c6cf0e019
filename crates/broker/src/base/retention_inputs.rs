//! The unreplicated inputs of retention: this store's configuration history, and the clocks and
//! settings that the followers have reported.

use std::collections::BTreeMap;
use std::time::Duration;

use runtime::Monotonic;
use serde::{Deserialize, Serialize};

/// How long the leader uses a follower's report.
const REPORT_LIFETIME: Duration = Duration::from_secs(10);
/// Clocks that differ by at most this many ms agree.
pub(crate) const SKEW_MS_MAX: u64 = 1_000;

/// The retention settings with which a store last started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct FileHistory {
    /// `fileReservedTime` in ms.
    pub(crate) reserved_ms: u64,
    /// The end of the log at the last startup that found another `fileReservedTime`.
    pub(crate) edited_at: Option<u64>,
    pub(crate) has_tier: bool,
    /// True if the store had records before it had a tier.
    pub(crate) predates_tier: bool,
}

/// A follower's periodic report to its leader.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Report {
    /// The member id in a replica group, and otherwise the broker id.
    pub(crate) id: u64,
    pub(crate) wall_ms: u64,
    pub(crate) file: FileHistory,
    /// True if the follower fails to connect to the leader's client port.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_leader_blocked: bool,
}

/// The inputs of one open store.
#[derive(Default)]
pub(crate) struct RetentionInputs {
    pub(crate) file: FileHistory,
    pub(crate) is_file_saved: bool,
    pub(crate) opened: Option<Monotonic>,
    /// The wall time at `opened`.
    pub(crate) opened_ms: u64,
    /// The client address of a leader to which this follower fails to connect.
    pub(crate) blocked_leader: Option<String>,
    /// When this replica last sent a report.
    pub(crate) reported: Option<Monotonic>,
    /// The latest report of each voter or slave, with its arrival time.
    pub(crate) reports: BTreeMap<u64, (Report, Monotonic)>,
    /// The size of a majority of the replicas.
    pub(crate) quorum: usize,
    /// True in a replica group, whose leader trusts no time without a follower's report.
    pub(crate) requires_report: bool,
}

impl RetentionInputs {
    /// Returns the recent reports, with their times advanced to `now`.
    pub(crate) fn recent_reports(&self, now: Monotonic) -> impl Iterator<Item = Report> {
        self.reports.values().filter_map(move |(report, arrived)| {
            let age = now.since(*arrived);
            let wall_ms = report.wall_ms.saturating_add(age.as_millis() as u64);
            (age < REPORT_LIFETIME).then_some(Report { wall_ms, ..*report })
        })
    }

    /// Combines this replica's `wall_ms` and its locally trusted time with the followers' clocks. A
    /// time that a majority has reached is trusted, and a time that no follower has reached is not.
    pub(crate) fn agreed_ms(
        &self,
        wall_ms: u64,
        local_ms: Option<u64>,
        now: Monotonic,
    ) -> Option<u64> {
        let reached = |report: Report| report.wall_ms.saturating_add(SKEW_MS_MAX).min(wall_ms);
        let mut clocks: Vec<u64> = self.recent_reports(now).map(reached).collect();
        clocks.sort_unstable();
        let Some(latest_ms) = clocks.last().copied() else {
            return local_ms.filter(|_| !self.requires_report);
        };
        let majority_ms = clocks.iter().nth_back(self.quorum.saturating_sub(2)).copied();
        local_ms.max(majority_ms).map(|time_ms| time_ms.min(latest_ms))
    }

    /// Returns the shortest `fileReservedTime` in ms that a majority of the replicas allows through
    /// edits after log offset `since`.
    pub(crate) fn edited_ms(&self, since: u64, now: Monotonic) -> Option<u64> {
        let files = self.recent_reports(now).map(|report| report.file).chain([self.file]);
        let edited = files.filter(|file| file.edited_at > Some(since));
        let mut times: Vec<u64> = edited.map(|file| file.reserved_ms).collect();
        times.sort_unstable();
        times.get(self.quorum.checked_sub(1)?).copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn leader_of_five_needs_two_followers_for_a_jump_and_one_for_a_lasting_time() {
        let now = Monotonic(Duration::ZERO);
        for (followers, local_ms, expected) in [
            (&[90_000, 90_000, 0][..], None, Some(90_000)),
            (&[90_000, 0, 0], Some(5_000), Some(5_000)),
            (&[90_000, 0, 0], Some(90_000), Some(90_000)),
            (&[0, 0, 0], Some(90_000), Some(SKEW_MS_MAX)),
            (&[90_000], None, None),
            (&[], Some(90_000), None),
        ] {
            let mut inputs =
                RetentionInputs { quorum: 3, requires_report: true, ..Default::default() };
            for (id, wall_ms) in (0..).zip(followers.iter().copied()) {
                inputs.reports.insert(
                    id,
                    (Report { is_leader_blocked: false, id, wall_ms, file: inputs.file }, now),
                );
            }
            assert_eq!(inputs.agreed_ms(90_000, local_ms, now), expected, "{followers:?}");
        }
    }
}
