//! H4: a replica never truncates records that its master has.

use std::ops::Range;

use bytes::Bytes;

use crate::disk::NodeDisk;
use crate::invariant::{Claim, Found, Invariant};
use crate::ledger::Fault;
use crate::world::World;

/// Checks invariant H4; see [`CLAIM`].
#[derive(Debug, Default)]
pub(crate) struct TruncationIsMinimal;

const CLAIM: Claim = Claim {
    id: "H4",
    sentence: "A log that diverged from its master's log is truncated at the point of divergence \
               and no earlier: the saved tail differs from the data that replaced it.",
    source: "RocketMQ #1155 and kafka#4882: a follower that guesses the truncation point loses \
             data that both replicas had",
    limits: "Covers only pairs, because a third replica may restore a truncated tail. Skips pairs \
             with log corruption. Also skips pairs that were down together after a power loss, \
             because the tail that caused the truncation may then be lost, and slaves that were \
             promoted before they truncated.",
};

impl Invariant for TruncationIsMinimal {
    fn claim(&self) -> &'static Claim {
        &CLAIM
    }

    fn when_quiet(&mut self, world: &World<'_>, disks: &[NodeDisk], found: &mut Found) {
        for (name, broker) in world.cluster.iter().filter(|(_, broker)| broker.copies.len() == 2) {
            if world.has_struck_broker(name, |fault| fault.is_log_damage()) {
                continue;
            }
            let may_come_again = world.lost_together(name);
            let is_copy = |disk: &&NodeDisk| broker.copies.iter().any(|it| it.node == disk.node);
            for disk in disks.iter().filter(is_copy) {
                found.about(Some(&disk.node));
                for (range, first) in cuts(disk) {
                    let now = disk.log_bytes(range.clone());
                    let may_come_again = may_come_again || was_kept(world, &disk.node, range.start);
                    found.check(may_come_again || now.as_ref() != Some(&first), [], || {
                        format!(
                            "the record at {} was truncated and then replicated again unchanged",
                            range.start
                        )
                    });
                }
                found.about(None);
            }
        }
    }
}

/// Returns true if the replica became leader with the data at `from`. In that case it had only
/// prepared the truncation when it was promoted.
fn was_kept(world: &World<'_>, node: &str, from: u64) -> bool {
    world.ledger.of(node).any(|entry| match entry.fault {
        Fault::Leads { held_to } => held_to > from && held_to < u64::MAX,
        _ => false,
    })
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
    use crate::identity::Identity;
    use crate::testing::{Run, address, image, record};

    /// Returns a finished run whose slave truncated the record `cut` at the third position of its
    /// log.
    fn end(cut: Vec<u8>) -> Run {
        let mut run = Run::pair(TruncationIsMinimal);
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
    fn promoted_slave_keeps_the_tail_it_was_about_to_truncate() {
        let mut run = Run::pair(TruncationIsMinimal);
        run.fault_on("slave", Fault::Leads { held_to: address(3) });
        cut_off(&mut run, record(Identity::new(0, 2, 0), 2, address(2)));
        run.assert_green();
    }

    #[test]
    fn power_loss_on_all_replicas_may_undo_a_truncation() {
        let mut run = Run::pair(TruncationIsMinimal);
        run.fault(Fault::PowerLoss);
        run.fault_on("slave", Fault::PowerLoss);
        cut_off(&mut run, record(Identity::new(0, 2, 0), 2, address(2)));
        run.assert_green();
    }
}
