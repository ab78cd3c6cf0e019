//! S6: the checkpoint covers only durable data, and it advances.

use std::collections::BTreeSet;

use crate::disk::{Checkpoint, DiskImage, Record, missing};
use crate::prelude::*;

/// Checks invariant S6; see [`CLAIM`].
pub(super) const CHECK: Stateless = Stateless { on_recovery, when_quiet, ..Stateless::new(&CLAIM) };

const CLAIM: Claim = Claim {
    id: "S6",
    sentence: "All log and queue data that the checkpoint covers is durable and valid, its \
               timestamps belong to covered records, and it keeps advancing.",
    source: "RocketMQ #678, #10073, #7233",
    limits: "Checks the disk as a startup finds it: the durable data after a power loss, or a \
             comparison with the device after a kill. S3 checks the index. At the end, the \
             checkpoint must cover the last message of a healthy log. Skips logs with injected \
             corruption. Also skips queue entries from a corrupted entry onward, because recovery \
             rebuilds them and the sum of all entries tells the next recovery if they were lost.",
};

fn check(world: &World<'_>, disk: &NodeDisk, found: &mut Found) {
    let Some(checkpoint) = &disk.checkpoint else { return };
    found.check(checkpoint.damage.is_none(), [], || {
        format!("the checkpoint is corrupt: {}", checkpoint.damage.as_deref().unwrap_or_default())
    });
    let Some(durable_to) = checkpoint.durable_to else { return };
    if world.may_have_corrupt_log(&disk.node) {
        return;
    }
    let is_struck = |queue: (&str, u32), at| {
        !checkpoint.covers_queues || world.ledger.is_made_anew(&disk.node, queue, at)
    };
    let wrong = wrong(disk, checkpoint, durable_to, is_struck).or_else(|| {
        let device = without_hidden_writes(world, disk)?;
        let lost = missing(disk, &device, durable_to, is_struck)?;
        Some(format!("{lost} is not on the device"))
    });
    found.check(wrong.is_none(), [], || {
        format!(
            "the checkpoint covers the log up to {durable_to}, but {}",
            wrong.unwrap_or_default()
        )
    });
}

/// Returns the device as if no write since the last power failure had been misdirected. The page cache
/// hides such a write from the broker.
fn without_hidden_writes(world: &World<'_>, disk: &NodeDisk) -> Option<DiskImage> {
    let mut device = disk.device.clone()?;
    let faults = world.ledger.of(&disk.node).rev().map(|entry| &entry.fault);
    for fault in faults.take_while(|fault| **fault != Fault::PowerLoss) {
        let Fault::Misdirected { path, offset, len } = fault else { continue };
        let Some((stored, cached)) = device.get_mut(path).zip(disk.image.get(path)) else {
            continue;
        };
        let end = ((offset + len) as usize).min(stored.len()).min(cached.len());
        let range = end.min(*offset as usize)..end;
        let mut corrected = stored.to_vec();
        corrected[range.clone()].copy_from_slice(&cached[range]);
        *stored = corrected.into();
    }
    Some(device)
}

/// Describes the first way in which the disk contradicts the checkpoint, if any.
fn wrong(
    disk: &NodeDisk,
    checkpoint: &Checkpoint,
    durable_to: u64,
    is_struck: impl Fn((&str, u32), u64) -> bool,
) -> Option<String> {
    let sound = disk.log.sound_prefix();
    let end = match sound.len() == disk.log.records.len() {
        true => disk.log.end,
        false => disk.log.records[sound.len()].address,
    };
    if durable_to > end {
        return Some(format!("the log is valid only up to {end}"));
    }
    if let Some(committed_to) = checkpoint.committed_to.filter(|offset| *offset > end) {
        return Some(format!(
            "its committed offset {committed_to} is after the valid log's end {end}"
        ));
    }
    let below: Vec<_> = sound.iter().filter(|record| record.address < durable_to).collect();
    let newest_ms = below.iter().map(|record| record.store_timestamp).max();
    let told_ms = checkpoint.physic_ms.max(checkpoint.logics_ms);
    if newest_ms.is_some_and(|newest_ms| told_ms > newest_ms) {
        return Some(format!(
            "its timestamp {told_ms} ms is after that of the newest covered record, {newest_ms:?}"
        ));
    }
    let entries = disk.queues.values().flat_map(|queue| &queue.entries);
    let named: BTreeSet<u64> = entries.map(|entry| entry.address).collect();
    let is_deleted = |record: &Record| {
        let first = disk.deleted.get(&(record.topic.clone(), record.queue_id));
        first.is_some_and(|first| record.queue_offset < *first)
    };
    let queued = below.iter().filter(|record| {
        record.is_queued()
            && !is_deleted(record)
            && !is_struck((&record.topic, record.queue_id), record.queue_offset)
    });
    let lost = queued.map(|record| record.address).find(|at| !named.contains(at))?;
    Some(format!("no queue has an entry for the record at {lost}"))
}

fn on_recovery(world: &World<'_>, recovery: &Recovery, found: &mut Found) {
    check(world, &recovery.before, found);
}

fn when_quiet(world: &World<'_>, disks: &[NodeDisk], found: &mut Found) {
    for disk in disks {
        found.about(Some(&disk.node));
        check(world, disk, found);
        // The final read and the shutdown of the clients append state records until the end.
        let last = disk.log.records.iter().rfind(|record| !record.is_state());
        let last = last.filter(|_| world.serves_soundly(&disk.node));
        if let Some(last) = last {
            let complete = disk.checkpoint.as_ref().filter(|page| page.covers_queues);
            let durable_to = complete.and_then(|page| page.durable_to);
            found.check_record(durable_to > Some(last.address), last, || {
                format!(
                    "the last message is at {}, but the checkpoint is only at {durable_to:?}",
                    last.address
                )
            });
        }
        found.about(None);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::DiskImage;
    use crate::testing::{LOG, QUEUE, Run, address, changed, checkpoint, disk, image};

    fn ids() -> [Identity; 2] {
        [Identity::new(1, 0, 0), Identity::new(1, 1, 0)]
    }

    /// Returns a disk with two records and a checkpoint at `durable_to` with timestamp `time_ms`.
    fn vouched(durable_to: u64, time_ms: u64) -> DiskImage {
        let mut image = image(&ids());
        image.insert("store/checkpoint".to_owned(), checkpoint(durable_to, time_ms).into());
        image
    }

    fn told(before: NodeDisk) -> Run {
        let mut run = Run::new(CHECK, Flush::Sync);
        run.restart(Fault::PowerLoss, before, disk(&ids()));
        run
    }

    #[test]
    fn checkpoint_within_the_durable_data_passes() {
        told(NodeDisk::new("n", vouched(address(1), 7))).assert_green();
        let device = vouched(address(2), 7);
        told(NodeDisk::new("n", device.clone()).on_device(device)).assert_green();
        let mut run = Run::new(CHECK, Flush::Sync);
        run.quiet(&[NodeDisk::new("n", vouched(address(2), 7))]);
        run.assert_green();
    }

    #[test]
    fn checkpoint_ahead_of_the_log_queue_or_timestamps_fails() {
        told(NodeDisk::new("n", vouched(address(3), 7))).assert_red(&[]);
        told(NodeDisk::new("n", vouched(address(2), 8))).assert_red(&[]);
        let torn = |bytes: &mut Vec<u8>| bytes[address(1) as usize + 88] ^= 1;
        told(changed(vouched(address(2), 7), LOG, torn)).assert_red(&[]);
        let holed = |bytes: &mut Vec<u8>| bytes[20..40].fill(0);
        told(changed(vouched(address(2), 7), QUEUE, holed)).assert_red(&[]);
    }

    #[test]
    fn checkpoint_of_a_rebuild_covers_only_the_log() {
        let rebuilding = |durable_to| {
            let mut image = vouched(durable_to, 7);
            image.remove(QUEUE);
            changed(image, "store/checkpoint", |page| {
                page[80..88].fill(0xFF);
                let crc = crate::testing::crc32(&page[..88]);
                page[88..92].copy_from_slice(&crc.to_be_bytes());
            })
        };
        told(rebuilding(address(2))).assert_green();
        told(rebuilding(address(3))).assert_red(&[]);
    }

    #[test]
    fn checkpoint_ahead_of_the_device_or_torn_fails() {
        for path in [LOG, QUEUE] {
            let mut device = vouched(address(2), 7);
            device.remove(path);
            let before = NodeDisk::new("n", vouched(address(2), 7)).on_device(device);
            told(before).assert_red(&[]);
        }
        let torn = |bytes: &mut Vec<u8>| bytes[79] ^= 1;
        told(changed(vouched(address(2), 7), "store/checkpoint", torn)).assert_red(&[]);
    }

    #[test]
    fn rebuilt_queue_entry_need_not_be_durable() {
        let run_of = |struck: u64| {
            let turned = changed(vouched(address(2), 7), QUEUE, |bytes| bytes[27] ^= 1);
            let before = NodeDisk::new("n", vouched(address(2), 7)).on_device(turned.image);
            let mut run = Run::new(CHECK, Flush::Sync);
            run.fault(Fault::BitRot { path: QUEUE.into(), offset: struck, len: 1 });
            run.restart(Fault::ProcessKill, before, disk(&ids()));
            run
        };
        run_of(27).assert_green();
        // Scenario `transactions_rot`, seed 201429: the previous entry is corrupt, and the broker
        // is killed before the rebuilt entries are fsynced.
        run_of(7).assert_green();
        run_of(47).assert_red(&[]);
    }

    #[test]
    fn checkpoint_that_does_not_advance_fails() {
        let mut run = Run::new(CHECK, Flush::Sync);
        run.quiet(&[disk(&ids())]);
        run.assert_red(&[]);
        let mut run = Run::new(CHECK, Flush::Sync);
        run.quiet(&[NodeDisk::new("n", vouched(address(1), 7))]);
        run.assert_red(&[]);
    }
}
