//! Keeps segments beyond the tier's local time while deleting them would mostly copy delayed messages.
//!
//! The backup uploads every copy, and the copies close further segments. Without this rule, even an
//! idle broker would upload its pending delayed messages once per local time.

use std::time::Duration;

use runtime::sync::yield_now;

use super::leader::RetentionLeader;
use super::policy::{Conditions, forces, is_above};
use super::task::Cleaner;
use crate::commit_log::valid_record_at;
use crate::segment_set::Segment;

/// Pending delayed messages are copied once the log has this many times their total length.
const LOG_FACTOR: u64 = 4;
/// The number of messages from which the average length is estimated.
const SAMPLES_MAX: u64 = 64;
/// The number of index entries after which other tasks may run.
const ENTRIES_PER_STEP: u64 = 256;
/// How long an estimate is reused for each step of its scan, so that a large index is rarely scanned.
const REUSE_PER_STEP: Duration = Duration::from_millis(10);

impl Cleaner {
    /// Returns true if the expired `segment`, which is the oldest, should stay on the disk.
    pub(super) async fn postpones_copies(
        &self,
        segment: &Segment,
        conditions: &Conditions,
        leader: Option<&dyn RetentionLeader>,
    ) -> bool {
        let index = self.delays.index();
        if !matches!(self.state.tier.get(), Some(Some(_))) || index.is_empty() {
            return false;
        }
        // This policy has the log's retention time instead of the tier's local time.
        let policy = self.policy.lock().clone();
        let closed_ms = self.candidates().first().and_then(|oldest| oldest.newest_ms);
        let must_delete = conditions.manual
            || closed_ms.is_none_or(|ms| ms.saturating_add(policy.reserved_ms) < conditions.now_ms)
            || is_above(conditions.space, policy.disk_used_max_percent) == Some(true)
            || forces(conditions.space, &policy)
            || leader.is_none_or(|leader| leader.deleted_by_voters().1 >= segment.end());
        if must_delete {
            return false;
        }
        let Some(average_len) = self.average_delayed_len(segment).await else { return false };
        let log_len = self.log.appended.reached().saturating_sub(segment.base);
        index.len().saturating_mul(average_len) > log_len / LOG_FACTOR
    }

    /// Estimates the length of the segment's pending delayed messages. Returns `None` if there are
    /// none, or after a read error, which the copy then reports.
    async fn average_delayed_len(&self, segment: &Segment) -> Option<u64> {
        let previous = *self.state.delayed_estimate.lock();
        if let Some((base, average_len, until)) = previous
            && base == segment.base
            && self.clock.monotonic() < until
        {
            return Some(average_len);
        }
        let mut reuse_time = Duration::ZERO;
        let index = self.delays.index();
        let mut scan = index.scan();
        let mut samples = 0_u64;
        let mut total_len = 0_u64;
        for read in 1_u64.. {
            let Some(entry) = scan.next().await.ok()? else { break };
            if (segment.base..segment.end()).contains(&entry.physical) && !index.is_done(&entry) {
                total_len += valid_record_at(segment, entry.physical).ok()?.len() as u64;
                samples += 1;
            }
            if samples == SAMPLES_MAX {
                break;
            }
            if read.is_multiple_of(ENTRIES_PER_STEP) {
                reuse_time += REUSE_PER_STEP;
                yield_now().await;
            }
        }
        let average_len = total_len.checked_div(samples)?;
        let until = self.clock.monotonic() + reuse_time;
        *self.state.delayed_estimate.lock() = Some((segment.base, average_len, until));
        Some(average_len)
    }
}
