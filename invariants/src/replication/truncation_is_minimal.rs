//! H4: a replica never truncates records that its master has.

use std::ops::Range;

use bytes::Bytes;

use crate::prelude::*;

/// Checks invariant H4; see [`CLAIM`].
pub(super) const CHECK: Stateless = Stateless { on_model, ..Stateless::new(&CLAIM) };

const CLAIM: Claim = Claim {
    id: "H4",
    sentence: "A log that diverged from its master's log is truncated at the point of divergence \
               and no earlier: the saved tail differs from the data that replaced it.",
    source: "RocketMQ #1155 and kafka#4882: a follower that guesses the truncation point loses \
             data that both replicas had",
    limits: "A record can return after a legal truncation, from a replica that still has it.",
};

fn on_model(model: &Model<'_>, found: &mut Found) {
    for log in &model.logs {
        for (range, first) in log.disks.iter().flat_map(|disk| cuts(disk)) {
            let again =
                log.kept.iter().find(|it| it.record.span() == range && it.record.bytes == first);
            found.check(again.is_none_or(|it| log.was_truncatable(it)), [], || {
                format!(
                    "the record at {} of the message {:?} was truncated and then replicated again \
                     unchanged",
                    range.start,
                    again.and_then(|written| written.record.id)
                )
            });
        }
    }
}

/// Returns the first record of each saved truncated tail, with its former range in the log.
fn cuts(disk: &NodeDisk) -> impl Iterator<Item = (Range<u64>, Bytes)> {
    disk.image.iter().filter_map(|(path, bytes)| {
        let (directory, name) = path.rsplit_once('/')?;
        let from: u64 = name.split_once('-')?.0.parse().ok()?;
        let len = u32::from_be_bytes(bytes.get(..4)?.try_into().ok()?);
        let first = bytes.get(..len as usize).filter(|_| directory.ends_with("cut"))?;
        Some((from..from + u64::from(len), bytes.slice_ref(first)))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{Run, address, image, record};

    /// Returns a finished run whose slave truncated the record `cut` at the third position of its
    /// log.
    fn end(cut: Vec<u8>) -> Run {
        let mut run = Run::pair(CHECK);
        cut_off(&mut run, cut);
        run
    }

    fn cut_off(run: &mut Run, cut_off: Vec<u8>) {
        let ids: Vec<Identity> = (0..5).map(|op| Identity::new(0, op, 0)).collect();
        let mut files = image(&ids);
        let (from, to) = (address(2), address(2) + cut_off.len() as u64);
        files.insert(format!("store/cut/{from:020}-{to:020}"), cut_off.into());
        run.quiet(&[NodeDisk::new("slave", files)]);
    }

    #[test]
    fn truncating_a_divergent_record_passes() {
        end(record(Identity::new(0, 9, 0), 2, address(2))).assert_green();
    }

    #[test]
    fn truncating_a_record_that_the_master_has_fails() {
        end(record(Identity::new(0, 2, 0), 2, address(2))).assert_red(&[]);
    }

    #[test]
    fn a_tail_that_a_new_leader_lacked_may_return() {
        let mut run = Run::pair(CHECK);
        run.fault(Fault::Leads { held_to: address(2) });
        cut_off(&mut run, record(Identity::new(0, 2, 0), 2, address(2)));
        run.assert_green();
    }
}
