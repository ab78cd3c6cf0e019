//! S14: after any crash, each metadata table or its backup is complete.

use crate::disk::{DiskImage, Generation, is_whole_json};
use crate::prelude::*;

/// Checks invariant S14; see [`CLAIM`].
pub(super) const CHECK: Stateless =
    Stateless { on_recovery, on_deletion, when_quiet, ..Stateless::new(&CLAIM) };

const CLAIM: Claim = Claim {
    id: "S14",
    sentence: "After any crash, each config/*.json file is complete or is missing and has a \
               complete .bak file, and every existing .bak file is complete. Each manifest in \
               state/ has all of its parts, and retention keeps the log that both manifests need.",
    source: "RocketMQ #5905: tables vanish because their replacement is not fsynced",
    limits: "A JSON file is complete if its brackets are balanced; its content is not \
             checked. A corrupt main file with a valid .bak file is a violation, because no crash \
             may cause that. Skips nodes whose tables had injected corruption or a failed fsync. \
             A full disk may delete the log of the previous manifest.",
};

const STATE: &str = "store/state";
const BACKUP: &str = ".bak";

fn on_recovery(world: &World<'_>, recovery: &Recovery, found: &mut Found) {
    check(world, &recovery.before, found);
}

fn when_quiet(world: &World<'_>, disks: &[NodeDisk], found: &mut Found) {
    disks.iter().for_each(|disk| check(world, disk, found));
}

fn check(world: &World<'_>, disk: &NodeDisk, found: &mut Found) {
    check_generations(world, disk, found);
    if are_corrupted(world, &disk.node) {
        return;
    }
    for (path, text) in &disk.image {
        if is_table(path) {
            found.check(is_whole_json(text), [], || {
                format!("{path} is not a complete JSON object ({} bytes)", text.len())
            });
        }
    }
}

fn on_deletion(world: &World<'_>, node: &str, image: &DiskImage, found: &mut Found) {
    let Some(deletion) = world.ledger.deletions_since_end(node).next() else { return };
    let has_segment = |base: u64| image.contains_key(&format!("store/commitlog/{base:020}"));
    // A replica that discards its whole log replaces both generations afterwards.
    let is_trimmed = !deletion.was_last && !has_segment(deletion.base) && has_segment(deletion.end);
    let has_failed = |fault: &Fault| *fault == Fault::NoSpace || fault.is_disk_error();
    let is_unrepaired = |entry| world.ledger.excused_until_ms(entry) == u64::MAX;
    // The previous snapshot was useless from the moment at which an operator removed this segment.
    let missing = (node.to_owned(), format!("store/commitlog/{:020}", deletion.base));
    if !is_trimmed
        || world.ledger.lost_files.contains(&missing)
        || is_snapshot_corrupted(world, node)
        || world.ledger.of(node).any(|entry| has_failed(&entry.fault) && is_unrepaired(entry))
    {
        return;
    }
    let Some(current) = Generation::read(image, "manifest") else { return };
    let Some(previous) = Generation::read(image, "manifest.prev") else { return };
    if current.base == previous.base && current.position >= deletion.end {
        found.check(previous.position >= deletion.end, [], || {
            format!(
                "the log starts at {}, but the previous snapshot needs it from {}",
                deletion.end, previous.position
            )
        });
    }
}

/// Returns true if a fault has changed or removed a file of the node's snapshot.
fn is_snapshot_corrupted(world: &World<'_>, node: &str) -> bool {
    let damaged = world.ledger.of(node).filter_map(|entry| match &entry.fault {
        Fault::SyncError { path } => Some(path.as_str()),
        fault => fault.damage().map(|(path, _)| path),
    });
    let lost = world.ledger.lost_files.iter().filter(|(owner, _)| owner == node);
    damaged.chain(lost.map(|(_, path)| path.as_str())).any(|path| path.starts_with(STATE))
}

fn check_generations(world: &World<'_>, disk: &NodeDisk, found: &mut Found) {
    if is_snapshot_corrupted(world, &disk.node) {
        return;
    }
    for name in ["manifest", "manifest.prev"] {
        if disk.image.contains_key(&format!("{STATE}/{name}")) {
            let is_complete = Generation::read(&disk.image, name).is_some();
            found.check(is_complete, [], || {
                format!("{STATE}/{name} or one of its parts is incomplete")
            });
        }
    }
}

/// Returns true if a failed fsync or corruption has affected the node's metadata tables.
pub(super) fn are_corrupted(world: &World<'_>, node: &str) -> bool {
    world.ledger.of(node).any(|entry| match &entry.fault {
        Fault::SyncError { path } => is_table(path),
        fault => fault.damage().is_some_and(|(path, _)| is_table(path)),
    })
}

/// Returns true if `path` matches `config/*.json` or `config/*.json.bak`.
fn is_table(path: &str) -> bool {
    let mut parts = path.trim_end_matches(BACKUP).rsplit('/');
    parts.next().is_some_and(|name| name.ends_with(".json")) && parts.next() == Some("config")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{Run, crc32, deletion, disk};

    fn with(name: &str, text: &str) -> NodeDisk {
        let mut disk = disk(&[]);
        disk.image.insert(format!("store/config/{name}"), text.as_bytes().to_vec().into());
        disk
    }

    #[test]
    fn retention_keeps_the_log_of_the_previous_snapshot() {
        let manifest = |position: u64| {
            let start = format!(r#"{{"position":{position},"parts":{{}},"checksum":""#);
            let checksum = crc32(format!("{start}\"}}").as_bytes());
            bytes::Bytes::from(format!("{start}{checksum:08x}\"}}"))
        };
        let end = deletion().end;
        let with_previous = |position, plan: &'static str| {
            let image = DiskImage::from([
                ("store/cut-to".to_owned(), plan.into()),
                (format!("store/commitlog/{end:020}"), bytes::Bytes::new()),
                (format!("{STATE}/manifest"), manifest(end)),
                (format!("{STATE}/manifest.prev"), manifest(position)),
            ]);
            let mut run = Run::new(CHECK, Flush::Sync);
            run.delete(deletion(), &image);
            run
        };
        with_previous(end, "").assert_green();
        with_previous(end - 1, "").assert_red(&[]);
        with_previous(end - 1, "cut to 9000\n").assert_red(&[]);
        with_previous(end - 1, "begin at 9000\n").assert_no_violation();
    }

    #[test]
    fn complete_tables_and_other_files_pass() {
        for (name, text) in [
            ("topics.json", "{\"dataVersion\":{},\"topicConfigTable\":{}}"),
            ("consumerOffset.json.bak", "{\n\t\"offsetTable\":{\"t@g\":{0:7,1:4}}}"),
            ("topics.json.tmp", ""),
        ] {
            let mut run = Run::new(CHECK, Flush::Sync);
            run.restart(Fault::PowerLoss, with(name, text), disk(&[]));
            run.assert_no_violation();
        }
    }

    #[test]
    fn injected_corruption_of_a_table_or_its_backup_explains_a_zeroed_backup() {
        for (damaged, is_explained) in [
            ("store/config/topics.json.bak", true),
            ("store/config/topics.json", true),
            ("store/election.json.bak", false),
        ] {
            let mut run = Run::new(CHECK, Flush::Sync);
            run.fault(Fault::BitRot { path: damaged.into(), offset: 0, len: 2 });
            run.restart(Fault::ProcessKill, with("topics.json.bak", "\0\0"), disk(&[]));
            assert_eq!(run.has_violation(), !is_explained, "{damaged}");
        }
    }

    #[test]
    fn empty_torn_or_zeroed_table_fails() {
        for (name, text) in [
            ("topics.json", ""),
            ("topics.json", "{\"dataVersion\":{"),
            ("consumerOffset.json.bak", "\0\0\0\0"),
        ] {
            let mut run = Run::new(CHECK, Flush::Sync);
            run.restart(Fault::PowerLoss, with(name, text), disk(&[]));
            run.assert_red(&[]);
        }
    }
}
