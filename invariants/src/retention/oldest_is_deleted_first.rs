//! S11: retention deletes the oldest segment first, and never the active segment.

use crate::prelude::*;

/// Checks invariant S11; see [`CLAIM`].
pub(super) const CHECK: Stateless = Stateless { when_quiet, ..Stateless::new(&CLAIM) };

const CLAIM: Claim = Claim {
    id: "S11",
    sentence: "Retention deletes log segments oldest first, and never deletes the last segment \
               that contains a record.",
    source: "RocketMQ 390f73582b: the cleaner continued after a file that it could not delete, and \
             left a hole",
    limits: "Checks the CommitLog segments as the page cache shows them at the removal. The Disk \
             trait guarantees that a reader's bytes stay valid, and the store's tests cover that. \
             A replica may discard segments that another replica has already deleted.",
};

fn when_quiet(world: &World<'_>, disks: &[NodeDisk], found: &mut Found) {
    for disk in disks {
        found.about(Some(&disk.node));
        for deletion in world.ledger.deletions(&disk.node) {
            let is_discarded = world.follows_peer_deletion(&disk.node, deletion);
            let holds = !deletion.older_left && (!deletion.was_last || is_discarded);
            found.check(holds, [], || {
                format!("{deletion:?} removed the last segment or skipped an older segment")
            });
        }
        found.about(None);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ledger::Deletion;
    use crate::testing::{Run, deletion, disk};

    #[test]
    fn deleting_the_oldest_segment_passes() {
        let mut run = Run::new(CHECK, Flush::Sync);
        run.fault(Fault::Deleted(deletion()));
        run.quiet(&[disk(&[])]);
        run.assert_green();
    }

    #[test]
    fn deleting_a_middle_or_active_segment_fails() {
        for wrong in
            [Deletion { older_left: true, ..deletion() }, Deletion { was_last: true, ..deletion() }]
        {
            let mut run = Run::new(CHECK, Flush::Sync);
            run.fault(Fault::Deleted(wrong));
            run.quiet(&[disk(&[])]);
            run.assert_red(&[]);
        }
    }

    #[test]
    fn a_replica_may_move_its_log_only_if_the_log_is_empty() {
        for newest_ms in [None, deletion().newest_ms] {
            let mut run = Run::pair(CHECK);
            run.fault(Fault::Deleted(Deletion { newest_ms, was_last: true, ..deletion() }));
            run.quiet(&[disk(&[])]);
            assert_eq!(run.has_violation(), newest_ms.is_some());
        }
    }

    #[test]
    fn the_last_segment_may_go_only_after_another_replica_deleted_it() {
        let after_peer_deleted = |end| {
            let mut run = Run::pair(CHECK);
            run.fault_on("slave", Fault::Deleted(Deletion { end, ..deletion() }));
            run.fault(Fault::Deleted(Deletion { was_last: true, ..deletion() }));
            run.quiet(&[disk(&[])]);
            run
        };
        after_peer_deleted(deletion().end).assert_green();
        after_peer_deleted(deletion().end - 1).assert_red(&[]);
    }
}
