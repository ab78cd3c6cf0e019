//! S2: the ConsumeQueues match the CommitLog.

use std::collections::{BTreeMap, BTreeSet};

use message::topic;

use crate::disk::{QueueEntry, QueueKey, Record};
use crate::prelude::*;
use crate::world::RecoveryEnd;

/// Checks invariant S2; see [`CLAIM`].
pub(super) const CHECK: Stateless = Stateless { on_recovery, when_quiet, ..Stateless::new(&CLAIM) };

const CLAIM: Claim = Claim {
    id: "S2",
    sentence: "The ConsumeQueues contain exactly the log's records, in order, each with the \
               correct log offset, size, queue offset and tag hash.",
    source: "RocketMQ #467, #495, #1434, #7355, #8032: undispatched tails, wrong entries",
    limits: "After a startup, newly written records may still lack entries. At the end, skips \
             nodes that are down, and allows missing entries after an I/O error on the log. Does \
             not compare the schedule topic's tag codes, which are timestamps, and does not model \
             multi-dispatch light queues. In a log with injected corruption, filler entries are \
             allowed and nothing after undecodable bytes is checked. A tag may differ only for a \
             corrupted record, because no checksum covers tags. A corrupted entry may point \
             anywhere until it is rebuilt.",
};

fn on_recovery(world: &World<'_>, recovery: &Recovery, found: &mut Found) {
    if recovery.end == RecoveryEnd::Started {
        let before = &recovery.before.log;
        let was_there = |record: &Record| {
            before.at(record.address).is_some_and(|before| before.bytes == record.bytes)
        };
        check(world, &recovery.after, was_there, found);
    }
}

fn when_quiet(world: &World<'_>, disks: &[NodeDisk], found: &mut Found) {
    for disk in disks.iter().filter(|disk| world.ledger.down(&disk.node).is_none()) {
        let failed = world.ledger.failed_log(&disk.node).is_some();
        found.about(Some(&disk.node));
        check(world, disk, |_| !failed, found);
        found.about(None);
    }
}

/// Checks every queue entry against the log, and checks that each record for which `must_have`
/// returns true has an entry.
fn check(
    world: &World<'_>,
    disk: &NodeDisk,
    must_have: impl Fn(&Record) -> bool,
    found: &mut Found,
) {
    let readable = disk.log.start..world.readable_to(disk);
    let is_struck = world.may_have_corrupt_log(&disk.node);
    let is_entry_struck = |(topic, queue_id): &QueueKey, place| {
        world.ledger.is_entry_struck(&disk.node, (topic, *queue_id), place)
    };
    let mut named: BTreeSet<u64> = BTreeSet::new();
    for (key, queue) in &disk.queues {
        found.check(queue.damage.is_none(), [], || {
            format!("in queue {key:?}: {}", queue.damage.as_deref().unwrap_or_default())
        });
        for entry in queue.entries.iter().filter(|entry| readable.contains(&entry.address)) {
            if is_struck && entry.is_filler() {
                continue;
            }
            let wrong = wrong(world, disk, key, entry);
            // The entry is corrupt, and no read has triggered its rebuild yet.
            if wrong.is_some() && is_entry_struck(key, entry.offset) {
                continue;
            }
            // The entry is intact, but a fault has overwritten its record.
            if wrong.is_some() && world.ledger.is_struck(&disk.node, &(entry.address..entry.end()))
            {
                continue;
            }
            named.insert(entry.address);
            found.check(wrong.is_none(), [], || {
                format!("in queue {key:?}, {entry:?}: {}", wrong.unwrap_or(""))
            });
        }
    }
    let mut lacking: BTreeMap<QueueKey, &Record> = BTreeMap::new();
    for record in disk.log.records.iter().filter(|record| record.is_queued()) {
        if named.contains(&record.address) || !readable.contains(&record.address) {
            continue;
        }
        // A queue rebuild skips a corrupt record. That includes a record that one misdirected write
        // overwrote and a later one restored.
        let strikes =
            world.ledger.of(&disk.node).filter(|it| it.fault.corrupts_log(&record.span()));
        let is_damaged = strikes.count() > usize::from(record.is_sound());
        let key = (record.topic.clone(), record.queue_id);
        let leads_astray = is_entry_struck(&key, record.queue_offset)
            && disk.queues.get(&key).is_some_and(|queue| record.queue_offset < queue.max());
        let is_deleted = disk.deleted.get(&key).is_some_and(|first| record.queue_offset < *first);
        if must_have(record) && !is_damaged && !leads_astray && !is_deleted {
            lacking.entry(key).or_insert(record);
        }
    }
    for (key, record) in lacking {
        found.check_record(false, record, || {
            format!(
                "queue {key:?} has no entry for the record at {} (and possibly later records)",
                record.address
            )
        });
    }
}

/// Describes how a queue entry differs from its record, if it does.
fn wrong(
    world: &World<'_>,
    disk: &NodeDisk,
    key: &QueueKey,
    entry: &QueueEntry,
) -> Option<&'static str> {
    let Some(record) = disk.log.at(entry.address) else {
        return Some("no record starts at its address");
    };
    if (&record.topic, record.queue_id) != (&key.0, key.1) || !record.is_queued() {
        return Some("the record belongs to another queue");
    }
    if record.queue_offset != entry.offset {
        return Some("the record has a different queue offset");
    }
    if record.size() != entry.size {
        return Some("the record has a different size");
    }
    let has_code =
        record.topic != topic::SCHEDULE && !world.ledger.is_struck(&disk.node, &record.span());
    (has_code && record.tags_code != entry.tags_code)
        .then_some("the record has a different tag hash")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::DiskImage;
    use crate::testing::{LOG, QUEUE, Run, address, changed, disk, image};

    fn ids() -> [Identity; 3] {
        [0, 1, 2].map(|op| Identity::new(1, op, 0))
    }

    /// Returns a disk with the whole log but only the first queue entry.
    fn lagging() -> NodeDisk {
        changed(image(&ids()), QUEUE, |bytes| bytes[20..].fill(0))
    }

    #[test]
    fn check_stops_at_corruption_only_if_it_was_injected() {
        let gone = changed(image(&ids()[..2]), LOG, |bytes| bytes[address(1) as usize + 4] ^= 1);
        let mut run = Run::new(CHECK, Flush::Sync);
        run.fault(Fault::BitRot { path: LOG.into(), offset: address(1) + 4, len: 1 });
        run.quiet(std::slice::from_ref(&gone));
        run.assert_green();
        let mut run = Run::new(CHECK, Flush::Sync);
        run.quiet(&[gone]);
        run.assert_red(&[]);
    }

    #[test]
    fn matching_queue_passes_and_new_records_may_lag_after_startup() {
        let mut run = Run::new(CHECK, Flush::Sync);
        run.restart(Fault::ProcessKill, lagging(), disk(&ids()));
        run.restart(Fault::ProcessKill, disk(&ids()[..1]), lagging());
        run.quiet(&[disk(&ids())]);
        run.assert_green();
    }

    #[test]
    fn undispatched_tail_fails() {
        let mut run = Run::new(CHECK, Flush::Sync);
        run.restart(Fault::ProcessKill, lagging(), lagging());
        run.assert_red(&[]);
        let mut run = Run::new(CHECK, Flush::Sync);
        run.quiet(&[lagging()]);
        run.assert_red(&[]);
    }

    #[test]
    fn failed_fsync_excuses_only_missing_entries() {
        let mut run = Run::new(CHECK, Flush::Sync);
        run.fault(Fault::SyncError { path: LOG.into() });
        run.quiet(&[lagging()]);
        run.assert_green();
        run.quiet(&[disk_with(27)]);
        run.assert_red(&[]);
    }

    /// Returns a disk whose second queue entry is corrupt at byte `at` of the queue file.
    fn disk_with(at: usize) -> NodeDisk {
        changed(image(&ids()), QUEUE, |bytes| bytes[at] ^= 1)
    }

    /// Returns a misdirected write of the log page that starts at `offset`.
    fn misdirected(offset: u64) -> Fault {
        Fault::Misdirected { path: LOG.into(), offset, len: 4_096 }
    }

    #[test]
    fn filler_is_allowed_only_in_a_corrupt_log_and_without_a_record() {
        let filler = |at: usize| {
            let write = move |bytes: &mut Vec<u8>| {
                bytes.resize(bytes.len().max(20 * (at + 1)), 0);
                bytes[20 * at..20 * (at + 1)].fill(0);
                bytes[20 * at + 8..20 * at + 12].copy_from_slice(&0x7fff_ffff_u32.to_be_bytes());
            };
            changed(image(&ids()), QUEUE, write)
        };
        let judge = |struck: bool, at: usize| {
            let mut run = Run::new(CHECK, Flush::Sync);
            if struck {
                run.fault(misdirected(address(9)));
            }
            run.quiet(&[filler(at)]);
            run
        };
        judge(true, 3).assert_green();
        judge(false, 3).assert_red(&[]);
        judge(true, 1).assert_red(&[]);
    }

    #[test]
    fn only_a_corrupted_record_may_lack_its_entry() {
        let run_of = |struck: u64, damaged: bool| {
            let mut run = Run::new(CHECK, Flush::Sync);
            run.fault(misdirected(address(struck)));
            let flip = |bytes: &mut Vec<u8>| bytes[address(2) as usize + 88] ^= u8::from(damaged);
            let log = changed(lagging_by_one(), LOG, flip);
            run.quiet(&[log]);
            run
        };
        run_of(2, true).assert_green();
        run_of(2, false).assert_red(&[]);
        run_of(7, true).assert_red(&[]);
    }

    /// Returns a disk image with the whole log and all but the last queue entry.
    fn lagging_by_one() -> DiskImage {
        changed(image(&ids()), QUEUE, |bytes| bytes[40..].fill(0)).image
    }

    #[test]
    fn only_a_corrupted_entry_may_be_wrong() {
        let run_of = |struck: u64, wrong: usize| {
            let mut run = Run::new(CHECK, Flush::Sync);
            run.fault(Fault::BitRot { path: QUEUE.into(), offset: struck, len: 1 });
            run.quiet(&[changed(image(&ids()), QUEUE, |bytes| bytes[wrong] ^= 1)]);
            run
        };
        run_of(20, 27).assert_green();
        run_of(20, 31).assert_green();
        run_of(20, 11).assert_red(&[]);
        run_of(40, 31).assert_red(&[]);
    }

    #[test]
    fn only_a_corrupted_record_may_have_another_tag() {
        let mut run = Run::new(CHECK, Flush::Sync);
        run.fault(misdirected(address(2) - 1));
        run.quiet(&[disk_with(39)]);
        run.assert_green();
        let mut run = Run::new(CHECK, Flush::Sync);
        run.fault(misdirected(address(2)));
        run.quiet(&[disk_with(39)]);
        run.assert_red(&[]);
    }

    #[test]
    fn zeros_and_misplaced_records_end_the_check_only_at_injected_corruption() {
        let zeros = |bytes: &mut Vec<u8>| bytes[address(2) as usize..].fill(0);
        let stray = |bytes: &mut Vec<u8>| bytes[address(2) as usize + 35] ^= 1;
        let lost = [changed(image(&ids()), LOG, zeros), changed(image(&ids()), LOG, stray)];
        // Records after a misplaced record are not checked either.
        let lost = lost.map(|disk| changed(disk.image, QUEUE, |bytes| bytes[51] ^= 1));
        for disk in &lost {
            let mut run = Run::new(CHECK, Flush::Sync);
            run.fault(misdirected(address(2)));
            run.quiet(std::slice::from_ref(disk));
            run.assert_green();
            let mut run = Run::new(CHECK, Flush::Sync);
            run.fault(misdirected(address(7)));
            run.quiet(std::slice::from_ref(disk));
            run.assert_red(&[]);
        }
    }

    #[test]
    fn each_field_of_an_entry_is_compared() {
        // Corrupt the size, and then the tag hash.
        for at in [31, 39] {
            let mut run = Run::new(CHECK, Flush::Sync);
            run.quiet(&[disk_with(at)]);
            run.assert_red(&[]);
        }
        let mut run = Run::new(CHECK, Flush::Sync);
        let twice = changed(image(&ids()), QUEUE, |bytes| bytes.copy_within(40..60, 60));
        run.quiet(&[twice]);
        run.assert_red(&[]);
    }

    #[test]
    fn a_slave_may_lack_only_the_range_that_was_corrupt_on_its_master() {
        let hole = address(1) as usize..address(2) as usize;
        let slave = changed(image(&ids()), LOG, |bytes| bytes[hole].fill(0));
        let slave = NodeDisk { node: "slave".into(), ..slave };
        let corrupt_at = |offset| {
            let mut run = Run::pair(CHECK);
            run.fault(Fault::BitRot { path: LOG.into(), offset, len: 1 });
            run.quiet(std::slice::from_ref(&slave));
            run
        };
        corrupt_at(address(1) + 4).assert_green();
        assert!(corrupt_at(4).has_violation());
    }
}
