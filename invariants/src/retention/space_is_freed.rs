//! E4: retention soon deletes the segments that are due for deletion.

use crate::disk::{Halves, Room};
use crate::prelude::*;

/// How long a segment may remain after it is due for deletion, in ms. This allows several cleanup
/// passes, which run every 10 s.
const FREED_MS_MAX: u64 = 60_000;

/// Checks invariant E4; see [`CLAIM`].
pub(super) const CHECK: Stateless = Stateless { when_quiet, ..Stateless::new(&CLAIM) };

/// The percentage points by which disk usage may exceed the forced-deletion ratio. The end of the
/// run itself writes data, such as the table entry of the read-back group, and the next cleanup
/// pass can be 10 s away.
const OVER_PERCENT_MAX: u64 = 1;

const CLAIM: Claim = Claim {
    id: "E4",
    sentence: "At the end of the run, a node that deletes at any hour keeps no old log segment \
               that expired over a minute ago, and no old segment at all while its disk usage \
               exceeds the forced-deletion ratio.",
    source: "fileReservedTime, diskSpaceCleanForciblyRatio; RocketMQ 28a6b2a (#1778): one \
             undeletable file blocks all other deletions",
    limits: "The last two segments with messages are exempt. Covers nodes whose replicas have run for a minute, \
             with no disk error since startup and no clock fault on them or their leader. \
             Does not check the age of a \
             segment whose records are unknown. Tolerates disk usage of one percent above the \
             ratio. With a tier, a pending transaction expires after fileReservedTime.",
};

fn when_quiet(world: &World<'_>, disks: &[NodeDisk], found: &mut Found) {
    let now_ms = world.history.events().last().map_or(0, |event| event.at_ms);
    for disk in disks {
        let Some(room) = disk.room.filter(|_| can_be_checked(world, &disk.node, now_ms)) else {
            continue;
        };
        found.about(Some(&disk.node));
        let files = deletable(disk);
        let first_end = disk.log_files().get(1).copied();
        let kept_ms = match Halves::of(&disk.log).undecided().any(|it| Some(it.address) < first_end)
        {
            true => room.kept_ms.max(world.ledger.transaction_retention_ms),
            false => room.kept_ms,
        };
        let now_ms = world.retention_time(&disk.node, disks, now_ms);
        let expired =
            |file: &&File| file.newest_ms.is_some_and(|at| at + kept_ms + FREED_MS_MAX < now_ms);
        let old = files.first().filter(expired);
        found.check(old.is_none(), [], || {
            format!("the segment {old:?} has outlived the retention time of {kept_ms} ms")
        });
        let percent = room.forcible_percent + OVER_PERCENT_MAX;
        let is_over = room.used * 100 > room.capacity * percent;
        found.check(!is_over || files.is_empty(), [], || {
            let Room { used, capacity, .. } = room;
            format!(
                "{used} of {capacity} bytes are used, but {} deletable segments remain",
                files.len()
            )
        });
        found.about(None);
    }
}

fn can_be_checked(world: &World<'_>, node: &str, now_ms: u64) -> bool {
    let runs = world.ledger.down(node).is_none();
    let since = world.ledger.since_start(node, u64::MAX);
    let is_calm = since.iter().all(|entry| {
        let at_rest = !entry.fault.is_disk_error();
        at_rest && (entry.fault.code() == "RT" || entry.ends_ms() + FREED_MS_MAX < now_ms)
    });
    // A follower deletes only what its leader has released.
    let has_peer_started = world.copies_with(node).iter().any(|replica| {
        let mut entries = world.ledger.of(&replica.node);
        entries.any(|entry| entry.fault == Fault::Started && entry.at_ms + FREED_MS_MAX >= now_ms)
    });
    runs && is_calm && !has_peer_started && !world.had_wrong_clock(node)
}

/// A CommitLog segment that retention may delete.
#[derive(Debug)]
struct File {
    /// The store timestamp of the segment's newest record, in ms.
    newest_ms: Option<u64>,
}

/// Returns the segments that retention may delete, oldest first. It excludes the active segment,
/// all later segments, and the previous segment, which may not be fully checkpointed yet.
fn deletable(disk: &NodeDisk) -> Vec<File> {
    let bases = disk.log_files();
    // State records can start a new segment after the last cleanup pass.
    let end = disk.log.state_tail().first().map_or(disk.log.end, |record| record.address);
    let ends_in = bases.iter().rposition(|base| *base < end.max(1)).unwrap_or(0);
    let starts = &bases[..ends_in.saturating_sub(1).min(bases.len())];
    let newest = |(at, base): (usize, &u64)| {
        let own = *base..bases[at + 1];
        let records = disk.log.records.iter().filter(|record| own.contains(&record.address));
        File { newest_ms: records.map(|record| record.store_timestamp).max() }
    };
    starts.iter().enumerate().map(newest).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{Run, disk};

    /// Returns a disk with four segments of very old records.
    fn full(kept_ms: u64, used: u64) -> NodeDisk {
        let ids: Vec<Identity> = (0..17).map(|op| Identity::new(1, op % 10, 0)).collect();
        let room = Room { used, capacity: 100, kept_ms, forcible_percent: 85 };
        disk(&ids).with_room(room)
    }

    fn quiet(disk: NodeDisk) -> Run {
        quiet_with_transactions(disk, 0)
    }

    fn quiet_with_transactions(disk: NodeDisk, retained_ms: u64) -> Run {
        let mut run = Run::new(CHECK, Flush::Sync);
        run.retain_transactions(retained_ms);
        run.fault(Fault::Started);
        run.pass(5 * FREED_MS_MAX);
        run.send(0, 0);
        run.quiet(&[disk]);
        run
    }

    #[test]
    fn recent_segments_and_the_active_segment_may_remain() {
        quiet(full(u64::MAX / 2, 86)).assert_green();
        let short = disk(&[Identity::new(1, 0, 0)]);
        let room = Room { used: 99, capacity: 100, kept_ms: 1, forcible_percent: 85 };
        quiet(short.with_room(room)).assert_green();
    }

    #[test]
    fn a_pending_transaction_retains_only_its_own_segment_and_for_a_limited_time() {
        let pending_at = |record: usize| {
            let mut disk = full(1_000, 10);
            disk.log.records[record].topic = "RMQ_SYS_TRANS_HALF_TOPIC".into();
            disk
        };
        quiet_with_transactions(pending_at(4), u64::MAX / 2).assert_green();
        quiet_with_transactions(pending_at(4), 2_000).assert_red(&[]);
        quiet_with_transactions(pending_at(5), u64::MAX / 2).assert_red(&[]);
    }

    #[test]
    fn expired_segment_or_full_disk_fails() {
        quiet(full(1_000, 10)).assert_red(&[]);
        quiet(full(u64::MAX / 2, 87)).assert_red(&[]);
    }
}
