//! S5: every record in the log is valid, and only zeros follow the last record.

use crate::disk::Stop;
use crate::prelude::*;
use crate::world::RecoveryEnd;

/// Checks invariant S5; see [`CLAIM`].
pub(super) const CHECK: Stateless = Stateless { on_recovery, when_quiet, ..Stateless::new(&CLAIM) };

const CLAIM: Claim = Claim {
    id: "S5",
    sentence: "In a serving log, every record has a valid magic, size, offset and checksum, and \
               only zeros follow the last record.",
    source: "stale bytes after the end of the log can later be read as records",
    limits: "Checked after each startup, and at the end on running nodes with no I/O error on the \
             log since startup. Skips logs with injected corruption. The bytes after the end are \
             checked only after a startup.",
};

fn check(world: &World<'_>, disk: &NodeDisk, found: &mut Found) -> bool {
    if world.may_have_corrupt_log(&disk.node) {
        return false;
    }
    let log = &disk.log;
    found.check(log.stop == Stop::Clean, [], || {
        format!("the log ends at {} with {:?}", log.end, log.stop)
    });
    for record in &log.records {
        found.check_record(record.is_sound(), record, || {
            let (at, stated) = (record.address, record.stated_address);
            let crc = if record.crc_holds { "matches" } else { "does not match" };
            format!(
                "the record at {at} is invalid: its stored offset is {stated} and its checksum \
                     {crc}"
            )
        });
    }
    true
}

fn on_recovery(world: &World<'_>, recovery: &Recovery, found: &mut Found) {
    if recovery.end != RecoveryEnd::Started || !check(world, &recovery.after, found) {
        return;
    }
    let log = &recovery.after.log;
    // If the scan stopped at corruption, `check` has already reported it.
    if log.stop == Stop::Clean {
        found.check(log.residue.is_none(), [], || {
            format!("the log ends at {}, but there are stale bytes at {:?}", log.end, log.residue)
        });
    }
}

fn when_quiet(world: &World<'_>, disks: &[NodeDisk], found: &mut Found) {
    let serves = |disk: &&NodeDisk| {
        let (ledger, node) = (world.ledger, &disk.node);
        ledger.down(node).is_none() && ledger.failed_log(node).is_none()
    };
    for disk in disks.iter().filter(serves) {
        found.about(Some(&disk.node));
        check(world, disk, found);
        found.about(None);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{LOG, Run, address, changed, disk, image};

    fn ids() -> [Identity; 2] {
        [Identity::new(1, 0, 0), Identity::new(1, 1, 0)]
    }

    #[test]
    fn valid_log_passes_and_injected_corruption_is_skipped() {
        let mut run = Run::new(CHECK, Flush::Sync);
        let flipped = || changed(image(&ids()), LOG, |bytes| bytes[88] ^= 1);
        run.restart(Fault::ProcessKill, flipped(), disk(&ids()));
        run.fault(Fault::BitRot { path: LOG.into(), offset: 88, len: 1 });
        run.quiet(&[flipped()]);
        run.assert_green();
    }

    #[test]
    fn wrong_checksum_offset_or_stale_tail_fails() {
        // Corrupt the first byte of the body, the last byte of the physical offset, and a byte
        // after the end of the log.
        for at in [88, 35, address(2) as usize + 90] {
            let mut run = Run::new(CHECK, Flush::Sync);
            let wrong = changed(image(&ids()), LOG, |bytes| bytes[at] ^= 1);
            run.restart(Fault::PowerLoss, disk(&ids()), wrong);
            run.assert_red(&[]);
        }
    }

    #[test]
    fn log_that_ends_in_corruption_fails() {
        let mut run = Run::new(CHECK, Flush::Sync);
        run.quiet(&[changed(image(&ids()), LOG, |bytes| bytes[4] ^= 1)]);
        run.assert_red(&[]);
    }
}
