//! S10: the log rolls to a new segment only when a record does not fit, and pads the old segment to
//! its end.

use crate::disk::Blank;
use crate::prelude::*;
use crate::world::RecoveryEnd;

/// The bytes that must remain free after a record, for the header of the end-of-segment marker.
const BLANK_HEAD_LEN: u64 = 8;

/// Checks invariant S10; see [`CLAIM`].
pub(super) const CHECK: Stateless = Stateless { on_recovery, when_quiet, ..Stateless::new(&CLAIM) };

const CLAIM: Claim = Claim {
    id: "S10",
    sentence: "A full log segment ends in a zero-padded marker that fills it, and the first record \
               of the next segment would not have fitted.",
    source: "END_OF_FILE; a record that fits exactly stays in its segment",
    limits: "Checked after each startup, and at the end on running nodes with no I/O error on the \
             log since startup. Skips logs with injected corruption. The size of the next record \
             is checked only if no power loss or disk error can have removed the record that \
             originally caused the roll.",
};

fn check(world: &World<'_>, disk: &NodeDisk, found: &mut Found) {
    if world.may_have_corrupt_log(&disk.node) {
        return;
    }
    // A repair restores the records, but never reads the padding.
    let is_intact = |blank: &&Blank| {
        let padding = blank.address + BLANK_HEAD_LEN..blank.address + blank.left;
        !world.ledger.of(&disk.node).any(|entry| entry.fault.corrupts_log(&padding))
    };
    for blank in disk.log.blanks.iter().filter(is_intact) {
        let wrong = wrong(blank).or_else(|| early(world, disk, blank));
        found.check(wrong.is_none(), [], || {
            format!(
                "the end-of-segment marker at {} is wrong: {}",
                blank.address,
                wrong.unwrap_or_default()
            )
        });
    }
}

fn wrong(blank: &Blank) -> Option<String> {
    let Blank { stated, left, is_clean, .. } = *blank;
    if stated != left {
        return Some(format!(
            "its length is {stated} bytes, but {left} bytes remain in the segment"
        ));
    }
    if !is_clean {
        return Some("the padding after its header contains nonzero bytes".to_owned());
    }
    None
}

/// Describes a premature roll: the log moved to the next segment although the record fits in this
/// one.
fn early(world: &World<'_>, disk: &NodeDisk, blank: &Blank) -> Option<String> {
    let takes = |fault: &Fault| {
        matches!(fault, Fault::PowerLoss | Fault::PagesEvicted | Fault::DiskLost)
            || fault.is_disk_error()
            // The next leader had replicated the marker, but not the record after it.
            || *fault == Fault::Leads { held_to: blank.address + blank.left }
    };
    // A slave replicates its master's log and truncations, so consider the faults of all replicas.
    let copies = world.copies_with(&disk.node);
    if copies.iter().any(|copy| world.ledger.of(&copy.node).any(|entry| takes(&entry.fault))) {
        return None;
    }
    let (left, next) = (blank.left, disk.log.at(blank.address + blank.left)?);
    let fits = next.size() + BLANK_HEAD_LEN <= left;
    fits.then(|| format!("{left} bytes remain, but the next record needs only {}", next.size()))
}

fn on_recovery(world: &World<'_>, recovery: &Recovery, found: &mut Found) {
    if recovery.end == RecoveryEnd::Started {
        check(world, &recovery.after, found);
    }
}

fn when_quiet(world: &World<'_>, disks: &[NodeDisk], found: &mut Found) {
    for disk in disks.iter().filter(|disk| world.serves_soundly(&disk.node)) {
        found.about(Some(&disk.node));
        check(world, disk, found);
        found.about(None);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{LOG, RECORD_LEN, Run, SEGMENT_LEN, changed, disk, image};

    fn ids() -> Vec<Identity> {
        (0..6).map(|op| Identity::new(1, op, 0)).collect()
    }

    /// The offset of the end-of-segment marker in the first segment.
    const BLANK: usize = 5 * RECORD_LEN as usize;

    #[test]
    fn marker_that_fills_its_segment_passes() {
        let mut run = Run::new(CHECK, Flush::Sync);
        run.quiet(&[disk(&ids())]);
        run.assert_green();
    }

    #[test]
    fn marker_with_a_wrong_length_or_nonzero_padding_fails() {
        for at in [BLANK + 3, SEGMENT_LEN as usize - 1] {
            let mut run = Run::new(CHECK, Flush::Sync);
            run.quiet(&[changed(image(&ids()), LOG, |bytes| bytes[at] ^= 1)]);
            run.assert_red(&[]);
        }
    }

    #[test]
    fn premature_roll_fails() {
        let mut run = Run::new(CHECK, Flush::Sync);
        let early = changed(image(&ids()), LOG, |bytes| {
            let at = BLANK - RECORD_LEN as usize;
            let head = [bytes[BLANK..BLANK + 4].to_vec(), bytes[BLANK + 4..BLANK + 8].to_vec()];
            bytes[at..].fill(0);
            bytes[at + 4..at + 8].copy_from_slice(&head[1]);
            let left = (SEGMENT_LEN as u32) - at as u32;
            bytes[at..at + 4].copy_from_slice(&left.to_be_bytes());
        });
        run.quiet(std::slice::from_ref(&early));
        run.assert_red(&[]);
        let mut run = Run::new(CHECK, Flush::Async);
        run.restart(Fault::PowerLoss, early.clone(), early);
        run.assert_green();
    }
}
