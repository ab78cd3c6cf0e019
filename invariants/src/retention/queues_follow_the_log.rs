//! E2: ConsumeQueue files are deleted after the log segments that they point to.

use crate::prelude::*;

/// Checks invariant E2; see [`CLAIM`].
pub(super) const CHECK: Stateless = Stateless { when_quiet, ..Stateless::new(&CLAIM) };

const CLAIM: Claim = Claim {
    id: "E2",
    sentence: "At the end of the run, no queue file except the last points only to deleted log \
               segments.",
    source: "deleteExpiredFile of RocketMQ's CleanConsumeQueueService",
    limits: "Covers running nodes that have deleted a segment and had no disk error since startup. \
             Ignores deletions in the last two seconds. Does not check the index.",
};

/// The time after a segment deletion by which the queues must be cleaned, in ms. A cleanup pass
/// deletes at most ten segments, waits 100 ms after each, and then cleans the queues.
const FOLLOW_MAX_MS: u64 = 2_000;

fn when_quiet(world: &World<'_>, disks: &[NodeDisk], found: &mut Found) {
    let now_ms = world.now_ms();
    for disk in disks.iter().filter(|disk| world.ledger.down(&disk.node).is_none()) {
        let since = world.ledger.since_start(&disk.node, u64::MAX);
        if since.iter().any(|entry| entry.fault.is_disk_error()) {
            continue;
        }
        let deletions = since.iter().filter_map(|entry| match &entry.fault {
            Fault::Deleted(deletion) if entry.at_ms + FOLLOW_MAX_MS <= now_ms => Some(deletion.end),
            _ => None,
        });
        let Some(log_start) = deletions.max() else { continue };
        found.about(Some(&disk.node));
        for (key, queue) in &disk.queues {
            let stale = queue.entries.iter().take_while(|at| at.address < log_start);
            let stale_to = stale.last().map_or(0, |entry| entry.offset + 1);
            let first = queue.entries.first().map_or(0, |entry| entry.offset);
            let next_file = queue.file_starts.iter().copied().find(|start| *start > first);
            let holds = next_file.is_none_or(|start| stale_to < start || queue.max() <= start);
            found.check(holds, [], || {
                format!(
                    "queue {key:?} still has files that start at {:?}, although its messages \
                     before offset {stale_to} are deleted",
                    queue.file_starts
                )
            });
        }
        found.about(None);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::QueueEntry;
    use crate::testing::{Run, deletion, disk};

    /// Returns a disk whose log starts at 1,000 and whose queue has `count` entries from offset
    /// `first`. The first `stale` entries point below the start of the log.
    fn left(first: u64, stale: u64, count: u64) -> NodeDisk {
        let mut disk = disk(&[]);
        disk.log.start = 1_000;
        let queue = disk.queues.entry(("t".to_owned(), 0)).or_default();
        queue.file_starts = (first..first + count).step_by(20).collect();
        queue.entries = (first..first + count)
            .map(|offset| QueueEntry {
                offset,
                address: if offset < first + stale { offset } else { 1_000 + offset },
                size: 100,
                tags_code: 0,
            })
            .collect();
        disk
    }

    /// Returns a run that deleted the log below 1,000, continued for `since_ms`, and ended with the
    /// disk `left`.
    fn run(since_ms: u64, left: NodeDisk) -> Run {
        let mut run = Run::new(CHECK, Flush::Sync);
        run.fault(Fault::Deleted(deletion()));
        run.pass(since_ms - 1);
        run.begin(0);
        run.quiet(&[left]);
        run
    }

    #[test]
    fn partly_stale_first_file_and_stale_last_file_pass() {
        for (first, stale, count) in [(0, 19, 45), (20, 20, 20), (40, 0, 7)] {
            run(FOLLOW_MAX_MS, left(first, stale, count)).assert_green();
        }
    }

    #[test]
    fn fully_stale_file_fails_after_the_grace_period() {
        run(FOLLOW_MAX_MS, left(0, 21, 45)).assert_red(&[]);
        run(FOLLOW_MAX_MS - 1, left(0, 21, 45)).assert_no_violation();
    }

    #[test]
    fn the_file_boundaries_come_from_the_disk() {
        let with_files = |starts: &[u64], mut disk: NodeDisk| {
            disk.queues.values_mut().for_each(|queue| queue.file_starts = starts.to_vec());
            disk
        };
        run(FOLLOW_MAX_MS, with_files(&[20, 60], left(20, 37, 45))).assert_green();
        run(FOLLOW_MAX_MS, with_files(&[0, 5], left(0, 6, 45))).assert_red(&[]);
    }
}
