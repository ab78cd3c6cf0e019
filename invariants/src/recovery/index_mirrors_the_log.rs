//! S3: the index contains exactly the keys of the CommitLog's records.

use std::collections::BTreeSet;

use crate::disk::{IndexFile, IndexVouched, Record, key_hash};
use crate::prelude::*;
use crate::world::RecoveryEnd;

/// Checks invariant S3; see [`CLAIM`].
pub(super) const CHECK: Stateless = Stateless { on_recovery, when_quiet, ..Stateless::new(&CLAIM) };

const CLAIM: Claim = Claim {
    id: "S3",
    sentence: "The index has an entry for every key of every record, in log order, and in a full \
               file each hash chain reaches all entries of its slot.",
    source: "RocketMQ a14cf634a5, #3613, and index file names that a clock jump put out of order",
    limits: "After a startup, checks only the checkpointed entries and not the open file's slots, \
             which are rebuilt in memory. At the end, skips nodes that are down or had an I/O \
             error on the log, and checks the newest file's slots only if its header is up to \
             date. Skips nodes with corruption.",
};

fn on_recovery(world: &World<'_>, recovery: &Recovery, found: &mut Found) {
    let rots = rots(world, &recovery.after);
    if let Some(vouched) = recovery.after.index.vouched
        && recovery.end == RecoveryEnd::Started
        && !rots
    {
        check(&recovery.after, Some(vouched), found);
    }
}

fn when_quiet(world: &World<'_>, disks: &[NodeDisk], found: &mut Found) {
    for disk in disks {
        let is_up = world.ledger.down(&disk.node).is_none();
        let failed = world.ledger.failed_log(&disk.node).is_some();
        if is_up && !failed && !rots(world, disk) {
            found.about(Some(&disk.node));
            check(disk, None, found);
            found.about(None);
        }
    }
}

fn rots(world: &World<'_>, disk: &NodeDisk) -> bool {
    world.ledger.of(&disk.node).any(|entry| entry.fault.damage().is_some())
        || world.readable_to(disk) < u64::MAX
}

/// Checks the index files that `vouched` covers, or all index files if it is `None`.
fn check(disk: &NodeDisk, vouched: Option<IndexVouched>, found: &mut Found) {
    let index = &disk.index;
    found.check(index.damage.is_empty(), [], || {
        format!("these index files cannot be decoded: {:?}", index.damage)
    });
    let mut indexed = BTreeSet::new();
    let mut last = 0;
    let newest = index.files.last().map_or(0, |file| file.name);
    for file in &index.files {
        let limit = match vouched {
            Some(vouched) if file.name > vouched.file => break,
            Some(vouched) if file.name == vouched.file => vouched.count,
            _ => file.entries.len() as u64,
        };
        let sound = first_invalid_entry(disk, file, (limit, last));
        let entries = &file.entries[1..sound as usize];
        indexed.extend(entries.iter().map(|entry| (entry.hash, entry.address)));
        last = entries.last().map_or(last, |entry| entry.address);
        let is_open = file.name == newest || vouched.is_some_and(|v| file.name == v.file);
        let is_whole = is_open || sound == file.entries.len() as u64;
        found.check(is_whole, [], || {
            format!(
                "index file {} is not the newest, but is valid only up to entry {sound}",
                file.name
            )
        });
        if !is_open || (vouched.is_none() && sound == file.count) {
            check_slots(file, sound, found);
        }
    }
    let mut lacking = None;
    for record in &disk.log.records {
        let is_vouched = vouched.is_none_or(|vouched| record.address < vouched.durable_to);
        if record.is_sound() && is_vouched && lacking.is_none() {
            let lacks =
                |key: &&Vec<u8>| !indexed.contains(&(key_hash(&record.topic, key), record.address));
            lacking = record.keys.iter().find(lacks).map(|key| (record, key));
            found.check_record(lacking.is_none(), record, || told(record));
        }
    }
}

fn told(record: &Record) -> String {
    let keys: Vec<_> = record.keys.iter().map(|key| String::from_utf8_lossy(key)).collect();
    format!(
        "the record at {} in {} (and possibly later records) is not indexed under all of {keys:?}",
        record.address, record.topic
    )
}

/// Returns the number of the first invalid entry, from 1 to `limit`. An entry is invalid if its
/// record lacks the key, it is out of log order, or it does not link to the previous entry of its
/// slot. Entries of deleted records are assumed to be correct.
fn first_invalid_entry(disk: &NodeDisk, file: &IndexFile, (limit, last): (u64, u64)) -> u64 {
    let mut heads = vec![0; file.slots.len()];
    let mut last = last;
    for number in 1..limit.min(file.entries.len() as u64) {
        let entry = &file.entries[number as usize];
        let has_key = |record: &Record| {
            let hash_of = |key: &Vec<u8>| key_hash(&record.topic, key);
            let passed = record.store_timestamp.saturating_sub(file.begin_timestamp) / 1_000;
            record.keys.iter().any(|key| hash_of(key) == entry.hash) && passed == entry.seconds
        };
        // A key can hash to 0, so a zero hash alone does not mark an unwritten entry. The record at
        // address 0 can have such a key too, and its entries follow one with a nonzero hash.
        let follows_first = number > 1 && last == 0 && file.entries[number as usize - 1].hash != 0;
        let is_written = (entry.hash, entry.address) != (0, 0) || follows_first;
        let is_gone = entry.address < disk.log.start && is_written;
        let head: &mut u64 = &mut heads[file.slot_of(entry.hash)];
        let is_sound = (is_gone || disk.log.at(entry.address).is_some_and(has_key))
            && entry.address >= last
            && entry.previous == *head;
        if !is_sound {
            return number;
        }
        (*head, last) = (number, entry.address);
    }
    limit.min(file.entries.len() as u64)
}

/// Checks that each slot points to the newest entry of its chain below `end`, and that the header's
/// counts match.
fn check_slots(file: &IndexFile, end: u64, found: &mut Found) {
    let mut heads = vec![0; file.slots.len()];
    for number in 1..end {
        heads[file.slot_of(file.entries[number as usize].hash)] = number;
    }
    let used = heads.iter().filter(|head| **head != 0).count() as u64;
    found.check(heads == file.slots, [], || {
        format!("the slots of index file {} are {:?} instead of {heads:?}", file.name, file.slots)
    });
    found.check((file.count, file.slots_used) == (end, used), [], || {
        format!(
            "index file {} has {end} entries and {used} used slots, but its header has {} and {}",
            file.name, file.count, file.slots_used
        )
    });
}

#[cfg(test)]
mod tests {
    use message::record::{Fields, body_crc};
    use message::{PhysicalOffset, QueueOffset, SysFlag};

    use super::*;
    use crate::disk::DiskImage;
    use crate::testing::{LOG, Run};

    const FIRST: &str = "store/index/20260101000000000";
    const SECOND: &str = "store/index/20260101000000001";

    /// Returns a disk with `count` messages that each have a unique key. The twentieth and later
    /// keys are in a second index file.
    fn image(count: u64) -> DiskImage {
        let (mut log, mut entries) = (vec![0; 8_192], Vec::new());
        let mut at = 0;
        for n in 0..count {
            let properties = format!("UNIQ_KEY\x01u{n}");
            let record = Fields {
                queue_id: 0,
                flag: 0,
                queue_offset: QueueOffset(n),
                physical_offset: PhysicalOffset(at),
                sys_flag: SysFlag(0),
                born_timestamp: 5,
                born_host: "127.0.0.1:4000".parse().expect("an address"),
                store_timestamp: 7_000 + 500 * n,
                store_host: "127.0.0.1:10911".parse().expect("an address"),
                reconsume_times: 0,
                prepared_transaction_offset: PhysicalOffset(0),
                body_crc: body_crc(b"b"),
                body: b"b",
                topic: "t",
                properties: &[properties.as_bytes()],
            }
            .encode();
            entries.push((key_hash("t", format!("u{n}").as_bytes()), at, 7_000 + 500 * n));
            log[at as usize..][..record.len()].copy_from_slice(&record);
            at += record.len() as u64;
        }
        let mut page = vec![0; 4_096];
        page[64..72].copy_from_slice(b"hotfire2");
        page[72..80].copy_from_slice(&at.to_be_bytes());
        page[88..96].copy_from_slice(&20_260_101_000_000_001u64.to_be_bytes());
        page[96..100].copy_from_slice(&7u32.to_be_bytes());
        let files = [(LOG, log), (FIRST, file(&entries[..19])), (SECOND, file(&entries[19..]))];
        let mut image: DiskImage =
            files.into_iter().map(|(path, bytes)| (path.to_owned(), bytes.into())).collect();
        image.insert("store/checkpoint".into(), page.into());
        image
    }

    /// Returns an index file with the given entries of hash, log offset and store timestamp.
    fn file(entries: &[(u64, u64, u64)]) -> Vec<u8> {
        let mut bytes = vec![0; 504];
        let begin = entries[0].2;
        bytes[0..8].copy_from_slice(&begin.to_be_bytes());
        let mut used = 0u32;
        for (number, (hash, address, time)) in (1u32..).zip(entries) {
            let slot = 40 + (*hash % 16) as usize * 4;
            let previous = bytes[slot..slot + 4].to_vec();
            used += u32::from(previous == [0; 4]);
            bytes[slot..slot + 4].copy_from_slice(&number.to_be_bytes());
            let seconds = ((time - begin) / 1_000) as u32;
            let hash = *hash as u32;
            let parts = [&hash.to_be_bytes()[..], &address.to_be_bytes(), &seconds.to_be_bytes()];
            let entry = [&parts.concat()[..], &previous].concat();
            bytes[104 + number as usize * 20..][..20].copy_from_slice(&entry);
        }
        bytes[32..36].copy_from_slice(&used.to_be_bytes());
        bytes[36..40].copy_from_slice(&(entries.len() as u32 + 1).to_be_bytes());
        bytes
    }

    fn changed(path: &str, change: impl FnOnce(&mut Vec<u8>)) -> NodeDisk {
        crate::testing::changed(image(25), path, change)
    }

    fn whole() -> NodeDisk {
        NodeDisk::new("n", image(25))
    }

    #[test]
    fn index_that_matches_the_log_passes() {
        let mut run = Run::new(CHECK, Flush::Sync);
        run.restart(Fault::PowerLoss, whole(), whole());
        // Data after the checkpoint may be missing, and the broker rebuilds the slots in memory.
        let lagging = changed(SECOND, |bytes| bytes[32..104].fill(0));
        run.restart(Fault::PowerLoss, whole(), lagging.clone());
        run.quiet(&[whole()]);
        run.quiet(&[lagging]);
        run.assert_green();
    }

    #[test]
    fn lost_checkpointed_entries_fail() {
        let lost = changed(SECOND, |bytes| bytes[104 + 6 * 20..].fill(0));
        let mut run = Run::new(CHECK, Flush::Sync);
        run.restart(Fault::PowerLoss, whole(), lost.clone());
        run.assert_red(&[]);
        let mut run = Run::new(CHECK, Flush::Sync);
        run.quiet(&[changed(SECOND, |bytes| bytes[32..].fill(0))]);
        run.assert_red(&[]);
        let mut run = Run::new(CHECK, Flush::Sync);
        run.fault(Fault::BitRot { path: SECOND.into(), offset: 7, len: 1 });
        run.quiet(&[lost]);
        run.assert_no_violation();
    }

    #[test]
    fn a_deleted_record_may_have_a_key_that_hashes_to_zero() {
        let sound = |entries: &[(u64, u64, u64)]| {
            let mut disk = changed(FIRST, |bytes| *bytes = file(entries));
            disk.log.start = 1_000;
            first_invalid_entry(&disk, &disk.index.files[0], (4, 0))
        };
        assert_eq!(sound(&[(1, 100, 7_000), (0, 200, 7_000), (2, 300, 7_000)]), 4);
        assert_eq!(sound(&[(1, 0, 7_000), (0, 0, 7_000), (2, 300, 7_000)]), 4);
        // An unwritten entry is still caught.
        assert_eq!(sound(&[(0, 0, 7_000), (1, 200, 7_000), (2, 300, 7_000)]), 1);
        assert_eq!(sound(&[(1, 100, 7_000), (0, 0, 7_000), (2, 300, 7_000)]), 2);
    }

    #[test]
    fn slots_and_counts_of_a_full_file_are_compared() {
        // Corrupt a slot, and then the header's count of used slots.
        for at in [43, 35] {
            let mut run = Run::new(CHECK, Flush::Sync);
            run.quiet(&[changed(FIRST, |bytes| bytes[at] ^= 31)]);
            run.assert_red(&[]);
        }
    }

    #[test]
    fn index_files_out_of_log_order_fail() {
        let mut swapped = image(38);
        let (first, second) = (swapped[FIRST].clone(), swapped[SECOND].clone());
        swapped.insert(FIRST.into(), second);
        swapped.insert(SECOND.into(), first);
        let mut run = Run::new(CHECK, Flush::Sync);
        run.quiet(&[NodeDisk::new("n", swapped)]);
        run.assert_red(&[]);
    }
}
