//! D9: a corrupt record is reported and never delivered.

use std::collections::BTreeSet;

use message::MessageQueue;

use crate::disk::QueueKey;
use crate::prelude::*;
use crate::world::key_of;

/// Checks invariant D9; see [`CLAIM`].
#[derive(Debug, Default)]
pub(crate) struct CorruptionIsReported {
    /// The queues that the final read covered completely, each with the node that served it.
    read_back: BTreeSet<(String, QueueKey)>,
}

const CLAIM: Claim = Claim {
    id: "D9",
    sentence: "A corrupt record is never delivered, and once a reader has reached it, \
               the node's quarantine.json lists its offset.",
    source: "the store deviates from RocketMQ, which does not verify the CRC on reads",
    limits: "Covers logs with injected corruption. Considers a single replica, without repair.",
};

impl Invariant for CorruptionIsReported {
    fn claim(&self) -> &'static Claim {
        &CLAIM
    }

    fn on_event(&mut self, world: &World<'_>, event: &Event, found: &mut Found) {
        if let What::ReadBack { queue, .. } = &event.what {
            let server = world.served_by(queue, event.at_ms);
            self.read_back.extend(server.map(|copy| (copy.node.clone(), key_of(queue))));
        }
        let is_struck = |queue: &MessageQueue| world.has_struck(queue, Fault::is_log_damage);
        for seen in event.what.seen().iter().filter(|seen| is_struck(&seen.queue)) {
            let Some(sent) = seen.id.and_then(|id| world.history.sent(id)) else { continue };
            found.check(seen.digest == sent.digest, [sent.started, event.index], || {
                format!("{} was delivered from a corrupt log with different content", sent.id)
            });
        }
    }

    fn when_quiet(&mut self, world: &World<'_>, disks: &[NodeDisk], found: &mut Found) {
        let is_struck = |disk: &&NodeDisk| world.ledger.log_rot(&disk.node).is_some();
        let serves = |disk: &&NodeDisk| world.serves_soundly(&disk.node);
        for disk in disks.iter().filter(is_struck).filter(serves) {
            found.about(Some(&disk.node));
            let reported = reported(disk);
            for record in disk.log.records.iter().filter(|record| !record.crc_holds) {
                let key = (record.topic.clone(), record.queue_id);
                let leads = |queue: &crate::disk::QueueScan| {
                    queue.entries.iter().any(|entry| entry.address == record.address)
                };
                let is_read = self.read_back.contains(&(disk.node.clone(), key.clone()));
                if !is_read || !disk.queues.get(&key).is_some_and(leads) {
                    continue;
                }
                let is_named =
                    reported.iter().any(|(from, to)| (*from..*to).contains(&record.address));
                found.check_record(is_named, record, || {
                    format!("the record at {} is corrupt, but is not quarantined", record.address)
                });
            }
            found.about(None);
        }
    }
}

/// Returns the log ranges that are listed in the node's `quarantine.json`.
pub(super) fn reported(disk: &NodeDisk) -> Vec<(u64, u64)> {
    let file = disk.image.iter().find(|(path, _)| path.ends_with("quarantine.json"));
    let text = file.map(|(_, bytes)| String::from_utf8_lossy(bytes)).unwrap_or_default();
    let numbers = |name: &str| -> Vec<u64> {
        let after = text.split(name).skip(1);
        let digits = after.map(|rest| rest.trim_start_matches([':', ' ']));
        let ends = |rest: &str| rest.find(|c: char| !c.is_ascii_digit()).unwrap_or(rest.len());
        digits.filter_map(|rest| rest[..ends(rest)].parse().ok()).collect()
    };
    numbers("\"from\"").into_iter().zip(numbers("\"to\"")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::digest::Digest;
    use crate::history::Seen;
    use crate::testing::{LOG, Run, changed, image, queue, seen};

    fn struck() -> (Run, Identity) {
        let mut run = Run::new(CorruptionIsReported::default(), Flush::Sync);
        let a = run.send(0, 0);
        run.fault(Fault::BitRot { path: LOG.into(), offset: 88, len: 1 });
        (run, a)
    }

    /// Returns a disk on which message `a` is corrupt and `quarantine.json` contains `list`.
    fn left(a: Identity, list: &str) -> NodeDisk {
        let mut files = image(&[a]);
        files.insert("store/quarantine.json".into(), list.to_owned().into());
        changed(files, LOG, |bytes| bytes[88] ^= 1)
    }

    #[test]
    fn quarantined_and_skipped_corruption_passes() {
        let (mut run, a) = struck();
        run.event(What::ReadBack { queue: queue(), seen: vec![] });
        run.quiet(&[left(a, r#"{"ranges": [{"from": 0, "to": 300, "cause": "rot"}]}"#)]);
        run.assert_green();
    }

    #[test]
    fn unread_corruption_need_not_be_reported() {
        let (mut run, a) = struck();
        run.quiet(&[left(a, "")]);
        run.assert_no_violation();
    }

    #[test]
    fn silently_skipped_corruption_fails() {
        for list in ["", r#"{"ranges": [{"from": 999, "to": 1300, "cause": "rot"}]}"#] {
            let (mut run, a) = struck();
            run.event(What::ReadBack { queue: queue(), seen: vec![] });
            run.quiet(&[left(a, list)]);
            run.assert_red(&[]);
        }
    }

    #[test]
    fn delivered_corruption_fails() {
        let (mut run, a) = struck();
        run.deliver(Seen { digest: Digest(1), ..seen(a, 0) });
        run.assert_red(&[0, 2]);
    }
}
