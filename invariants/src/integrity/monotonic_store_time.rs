//! I3: store timestamps never decrease within a log.

use crate::prelude::*;
use crate::world::RecoveryEnd;

/// Checks invariant I3; see [`CLAIM`].
pub(super) const CHECK: Stateless = Stateless { on_recovery, when_quiet, ..Stateless::new(&CLAIM) };

const CLAIM: Claim = Claim {
    id: "I3",
    sentence: "Store timestamps never decrease within a log, even across restarts, unless a \
               replica had a clock fault.",
    source: "a search by timestamp is a binary search over the store timestamps",
    limits: "Checks the raw disk after each startup and at the end of the run, until the first \
             clock fault.",
};

fn check(world: &World<'_>, disk: &NodeDisk, found: &mut Found) {
    if !world.clocks_hold(u64::MAX) {
        return;
    }
    for pair in disk.log.sound_prefix().windows(2) {
        let (before, after) = (&pair[0], &pair[1]);
        found.check_record(before.store_timestamp <= after.store_timestamp, after, || {
            format!(
                "the record at {} was stored at {} ms and the next at {} ms",
                before.address, before.store_timestamp, after.store_timestamp
            )
        });
    }
}

fn on_recovery(world: &World<'_>, recovery: &Recovery, found: &mut Found) {
    if recovery.end == RecoveryEnd::Started {
        check(world, &recovery.after, found);
    }
}

fn when_quiet(world: &World<'_>, disks: &[NodeDisk], found: &mut Found) {
    for disk in disks {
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

    /// Returns a disk whose second record has a store timestamp 1 ms before the first record's.
    fn fallen() -> NodeDisk {
        changed(image(&ids()), LOG, |bytes| bytes[address(1) as usize + 63] = 6)
    }

    #[test]
    fn equal_timestamps_and_clock_jumps_pass() {
        let mut run = Run::new(CHECK, Flush::Sync);
        run.restart(Fault::ProcessKill, disk(&ids()), disk(&ids()));
        run.fault(Fault::Clock { off_by_ms: -1 });
        run.quiet(&[fallen()]);
        run.assert_green();
    }

    #[test]
    fn decreasing_timestamp_fails() {
        let mut run = Run::new(CHECK, Flush::Sync);
        run.quiet(&[fallen()]);
        run.assert_red(&[]);
        let mut run = Run::new(CHECK, Flush::Sync);
        run.restart(Fault::PowerLoss, disk(&ids()), fallen());
        run.assert_red(&[]);
    }
}
