//! Q1: a queue's offsets have no gaps and no duplicates.

use std::collections::BTreeMap;
use std::ops::Range;

use crate::disk::QueueKey;
use crate::prelude::*;
use crate::world::RecoveryEnd;

/// Checks invariant Q1; see [`CLAIM`].
pub(super) const CHECK: Stateless = Stateless { on_recovery, when_quiet, ..Stateless::new(&CLAIM) };

const CLAIM: Claim = Claim {
    id: "Q1",
    sentence: "The n-th message of a queue has offset n, with no gaps or duplicates.",
    source: "the ConsumeQueue is an array; RocketMQ #7689",
    limits: "Checks the queued records on each disk. In a log with injected corruption, filler \
             entries mark lost offsets, and nothing after undecodable bytes is checked. If the \
             queue entry is also corrupt, no trace remains that its offset was used.",
};

fn check_disk(world: &World<'_>, disk: &NodeDisk, found: &mut Found) {
    found.about(Some(&disk.node));
    let readable_to = world.readable_to(disk);
    let is_struck = world.may_have_corrupt_log(&disk.node);
    let mut next: BTreeMap<QueueKey, u64> = BTreeMap::new();
    let records = disk.log.records.iter().take_while(|record| record.address < readable_to);
    for record in records.filter(|record| record.is_queued()) {
        let key = (record.topic.clone(), record.queue_id);
        // After retention has deleted the start of the log, a queue may start at any offset.
        let first = if disk.log.start == 0 { 0 } else { record.queue_offset };
        let given_up = |places: Range<u64>| is_struck && are_filled(disk, &key, places);
        let expected = *next.get(&key).unwrap_or(&first);
        let (offset, wanted) = (record.queue_offset, expected);
        let forgotten = || {
            let queue = (record.topic.as_str(), record.queue_id);
            is_struck && world.ledger.is_made_anew(&disk.node, queue, offset)
        };
        // If a power loss removed the tail of a deleted queue, a gap remains because its
        // offsets are not reused.
        let deleted = disk.deleted.get(&key).copied().unwrap_or(0);
        let goes_on = wanted < offset && offset <= deleted;
        let is_right = offset == wanted || given_up(wanted..offset) || forgotten() || goes_on;
        found.check_record(is_right, record, || {
            let (topic, queue) = (&record.topic, record.queue_id);
            let at = record.address;
            format!("the record at {at} has offset {offset} of {topic}:{queue}, not {wanted}")
        });
        next.insert(key, offset + 1);
    }
    found.about(None);
}

/// Returns true if `places` is not empty and the queue marks each of its offsets as lost. An offset
/// is lost if it has a filler entry or precedes the queue's first entry.
fn are_filled(disk: &NodeDisk, key: &QueueKey, places: Range<u64>) -> bool {
    let Some(queue) = disk.queues.get(key).filter(|_| !places.is_empty()) else { return false };
    let Some(first) = queue.entries.first().map(|entry| entry.offset) else { return false };
    let rest = places.start.max(first)..places.end;
    let filled = queue.entries.iter().filter(|entry| entry.is_filler());
    let within = filled.filter(|entry| rest.contains(&entry.offset));
    within.count() as u64 == rest.end.saturating_sub(rest.start)
}

fn on_recovery(world: &World<'_>, recovery: &Recovery, found: &mut Found) {
    if recovery.end == RecoveryEnd::Started {
        check_disk(world, &recovery.after, found);
    }
}

fn when_quiet(world: &World<'_>, disks: &[NodeDisk], found: &mut Found) {
    let is_up = |disk: &&NodeDisk| world.ledger.down(&disk.node).is_none();
    disks.iter().filter(is_up).for_each(|disk| check_disk(world, disk, found));
}

#[cfg(test)]
mod tests {
    use super::*;

    use crate::testing::{LOG, QUEUE, Run, address, changed, disk, image};

    #[test]
    fn dense_offsets_and_reuse_after_an_excused_loss_pass() {
        let mut run = Run::new(CHECK, Flush::Async);
        let (a, _) = (run.send(0, 0), run.send(1, 1));
        run.restart(Fault::PowerLoss, disk(&[a]), disk(&[a]));
        let c = run.send(2, 1);
        run.quiet(&[disk(&[a, c])]);
        run.assert_green();
    }

    #[test]
    fn filler_entry_is_not_a_gap_in_a_corrupt_log() {
        let run_of = |struck: bool, filled: bool| {
            let mut run = Run::new(CHECK, Flush::Sync);
            let (a, b) = (run.begin(0), run.begin(1));
            let gap = changed(image(&[a, b]), LOG, |bytes| bytes[address(1) as usize + 27] = 2);
            let gap = changed(gap.image, QUEUE, |bytes| {
                bytes.copy_within(20..40, 40);
                bytes[20..40].fill(0);
                if filled {
                    bytes[28..32].copy_from_slice(&0x7fff_ffff_u32.to_be_bytes());
                }
            });
            if struck {
                run.fault(Fault::BitRot { path: LOG.into(), offset: address(9), len: 1 });
            }
            run.quiet(&[gap]);
            run
        };
        run_of(true, true).assert_green();
        run_of(false, true).assert_red(&[]);
        run_of(true, false).assert_red(&[]);
    }

    #[test]
    fn offsets_before_the_first_entry_are_not_a_gap_in_a_corrupt_log() {
        let run_of = |struck: bool| {
            let mut run = Run::new(CHECK, Flush::Sync);
            let a = run.begin(0);
            let late = changed(image(&[a]), LOG, |bytes| bytes[address(0) as usize + 27] = 1);
            let late = changed(late.image, QUEUE, |bytes| {
                bytes.copy_within(0..20, 20);
                bytes[..20].fill(0);
                bytes[8..12].copy_from_slice(&0x7fff_ffff_u32.to_be_bytes());
            });
            if struck {
                run.fault(Fault::BitRot { path: LOG.into(), offset: address(9), len: 1 });
            }
            run.quiet(&[late]);
            run
        };
        run_of(true).assert_green();
        run_of(false).assert_red(&[]);
    }

    /// Regression test for scenario `transactions_rot`, seed 28851200422001444.
    #[test]
    fn offset_may_be_reused_if_its_record_and_entry_are_corrupt() {
        let run_of = |struck: bool| {
            let mut run = Run::new(CHECK, Flush::Sync);
            let (a, b) = (run.begin(0), run.begin(1));
            let disk = changed(image(&[a, b]), LOG, |bytes| bytes[address(1) as usize + 27] = 0);
            run.fault(Fault::BitRot { path: LOG.into(), offset: address(0), len: 1 });
            if struck {
                run.fault(Fault::BitRot { path: QUEUE.into(), offset: 6, len: 1 });
            }
            run.quiet(&[disk]);
            run
        };
        run_of(true).assert_green();
        run_of(false).assert_red(&[]);
    }

    #[test]
    fn gap_or_duplicate_on_disk_fails() {
        for wrong in [0, 2] {
            let mut run = Run::new(CHECK, Flush::Sync);
            let (a, b) = (run.begin(0), run.begin(1));
            let disk = changed(image(&[a, b]), LOG, |bytes| {
                bytes[address(1) as usize + 27] = wrong;
            });
            run.quiet(&[disk]);
            run.assert_red(&[]);
        }
    }
}
