//! I6: each stored checksum matches the stored body, and the body matches what was sent.

use crate::prelude::*;
use crate::world::RecoveryEnd;

/// Checks invariant I6; see [`CLAIM`].
pub(super) const CHECK: Stateless = Stateless { on_recovery, when_quiet, ..Stateless::new(&CLAIM) };

const CLAIM: Claim = Claim {
    id: "I6",
    sentence: "Each record's stored CRC matches its body, even if the CRC is 0, and its body, flag \
               and properties match what was sent.",
    source: "RocketMQ #9121: a legitimate checksum of 0 was treated as absent",
    limits: "Checks serving nodes after each startup and at the end of the run. A compressed body \
             is not compared with what was sent. Skips logs with injected corruption and, at the \
             end, logs with an I/O error since startup.",
};

fn check(world: &World<'_>, disk: &NodeDisk, found: &mut Found) {
    if world.ledger.log_rot(&disk.node).is_some() {
        return;
    }
    for record in &disk.log.records {
        found.check_record(record.crc_is_exact, record, || {
            format!("the checksum of the record at {} does not match its body", record.address)
        });
        let sent = record.id.and_then(|id| world.history.sent(id));
        let (Some(sent), Some(digest)) = (sent, record.digest) else { continue };
        found.check(digest == sent.digest, sent.indices(), || {
            format!("the record at {} differs from what was sent as {}", record.address, sent.id)
        });
    }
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
    use crate::testing::{LOG, Run, changed, disk, image, record};

    fn id() -> Identity {
        Identity::new(1, 0, 0)
    }

    #[test]
    fn intact_record_passes_and_injected_corruption_is_skipped() {
        let mut run = Run::new(CHECK, Flush::Sync);
        let a = run.send(0, 0);
        run.restart(Fault::ProcessKill, disk(&[a]), disk(&[a]));
        run.fault(Fault::BitRot { path: LOG.into(), offset: 88, len: 1 });
        run.quiet(&[changed(image(&[a]), LOG, |bytes| bytes[88] ^= 1)]);
        run.assert_green();
    }

    #[test]
    fn wrong_checksum_fails() {
        let mut run = Run::new(CHECK, Flush::Sync);
        run.quiet(&[changed(image(&[id()]), LOG, |bytes| bytes[11] ^= 1)]);
        run.assert_red(&[]);
    }

    #[test]
    fn wrong_body_with_a_valid_checksum_fails() {
        let mut run = Run::new(CHECK, Flush::Sync);
        let (a, other) = (run.send(0, 0), Identity::new(1, 1, 0));
        let swapped = changed(image(&[a]), LOG, |bytes| {
            let (of_a, mut of_other) = (record(a, 0, 0), record(other, 0, 0));
            // Give the other record the identity of `a`.
            let at = of_a.windows(6).position(|six| six == a.to_string().as_bytes()).unwrap();
            of_other[at..at + 6].copy_from_slice(&of_a[at..at + 6]);
            bytes[..of_other.len()].copy_from_slice(&of_other);
        });
        run.quiet(&[swapped]);
        run.assert_red(&[0, 1]);
    }
}
