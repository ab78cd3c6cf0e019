//! Y7: a pending delayed message survives the deletion of the segment that stored it.

use std::collections::{BTreeMap, BTreeSet};

use crate::data_loss::may_lose_data;
use crate::disk::NodeDisk;
use crate::history::{Delay, Event, Kind, Sent, What};
use crate::identity::Identity;
use crate::invariant::{Claim, Found, Invariant};
use crate::ledger::{Entry, Fault};
use crate::outcome::Class;
use crate::promise::{Excuse, Owed};
use crate::world::{Recovery, RecoveryEnd, World};

/// Checks invariant Y7; see [`CLAIM`].
#[derive(Debug, Default)]
pub(crate) struct SurvivesRetention {
    /// The messages whose recall was requested. These may be missing.
    recalled: BTreeSet<Identity>,
    /// The messages that each node's last recovery found and made durable.
    found: BTreeMap<String, BTreeSet<Identity>>,
}

const CLAIM: Claim = Claim {
    id: "Y7",
    sentence: "An OK delayed message stays in the log, pending or delivered, until retention \
               deletes data that was stored after its due time.",
    source: "messages can be delayed for years, but the log is retained for 72 h",
    limits: "Covers nodes that lost no data to a fault, and whose clock was correct when the \
             message was sent. After a power loss, covers the messages that an earlier recovery \
             found. Skips messages that a promotion may have lost.",
};

/// Returns the earliest time at which the message is due, assuming correct clocks.
fn due_ms(sent: &Sent) -> Option<u64> {
    match sent.kind {
        Kind::Delayed(Delay::At(ms)) => u64::try_from(ms).ok(),
        Kind::Delayed(delay) => Some(sent.started_ms + delay.wait_ms()?),
        Kind::Plain | Kind::Half => None,
    }
}

impl Invariant for SurvivesRetention {
    fn claim(&self) -> &'static Claim {
        &CLAIM
    }

    fn on_event(&mut self, _world: &World<'_>, event: &Event, _found: &mut Found) {
        if let What::Recalled { id, .. } = &event.what {
            self.recalled.insert(*id);
        }
    }

    fn on_recovery(&mut self, world: &World<'_>, recovery: &Recovery, found: &mut Found) {
        let (node, now_ms) = (recovery.node(), world.now_ms());
        let takes_durable =
            |entry: &Entry| entry.fault != Fault::PowerLoss && may_lose_data(world, entry);
        if recovery.end != RecoveryEnd::Started
            || world.copies_with(node).len() > 1
            || !world.clocks_hold(now_ms)
            || world.ledger.of(node).any(takes_durable)
        {
            return;
        }
        let there = recovery.after.log.records.iter().filter_map(|record| record.id).collect();
        let before = self.found.insert(node.to_owned(), there).unwrap_or_default();
        let wanted = before.difference(&self.recalled).filter_map(|id| world.history.sent(*id));
        for sent in wanted.filter(|sent| due_ms(sent) > Some(now_ms)) {
            found.check(self.found[node].contains(&sent.id), sent.indices(), || {
                format!("{} was durable and is not due yet, but is missing after recovery", sent.id)
            });
        }
    }

    fn when_quiet(&mut self, world: &World<'_>, disks: &[NodeDisk], found: &mut Found) {
        let delayed = |sent: &&Sent| {
            let ended_ms = sent.ended.as_ref().map_or(0, |ended| ended.at_ms);
            let is_wanted = !self.recalled.contains(&sent.id);
            // The fault may have been on a former master, whose disk is not the one checked below.
            let excuses = |entry: &Entry| {
                matches!(entry.fault, Fault::SteppedDown { .. } | Fault::Leads { .. })
                    || may_lose_data(world, entry)
            };
            let is_superseded = matches!(world.owed(sent), Owed::May(Excuse::Fault(index))
                if excuses(&world.ledger.entries()[index]));
            is_wanted
                && !is_superseded
                && sent.class() == Class::Ok
                && due_ms(sent).is_some()
                && world.clocks_hold(ended_ms)
        };
        for disk in disks {
            if world.ledger.of(&disk.node).any(|entry| may_lose_data(world, entry)) {
                continue;
            }
            let deletions = world.ledger.deletions(&disk.node);
            let deleted_ms = deletions.filter_map(|deletion| deletion.newest_ms).max().unwrap_or(0);
            let there: BTreeSet<Identity> =
                disk.log.records.iter().filter_map(|record| record.id).collect();
            // The decoder stops at a corrupt range that was replicated from a former master. The
            // copy of a message whose segment was deleted may be after that range.
            let readable = disk.log.start..world.readable_to(disk);
            let is_readable = |sent: &&Sent| {
                let address = sent.placed().and_then(|placed| placed.address());
                readable.end == u64::MAX || address.is_some_and(|it| readable.contains(&it.0))
            };
            let here = |sent: &&Sent| {
                let queue = sent.placed().map(|placed| &placed.queue);
                let copy = queue.and_then(|queue| world.served_by(queue, u64::MAX));
                copy.is_some_and(|copy| copy.node == disk.node) && due_ms(sent) > Some(deleted_ms)
            };
            for sent in world.history.all_sent().filter(delayed).filter(here).filter(is_readable) {
                found.check(there.contains(&sent.id), sent.indices(), || {
                    let (id, due_ms) = (sent.id, due_ms(sent).unwrap_or(0));
                    format!(
                        "{id} is due at {due_ms} ms and is missing, but retention deleted only up \
                         to {deleted_ms} ms"
                    )
                });
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::delayed_log::{DelayedLog, Put};
    use crate::history::Outcome;
    use crate::ledger::Fault;
    use crate::promise::Flush;
    use crate::testing::{Run, deletion, message, placed};

    /// Returns a run in which a message with delay level 2 is sent at 1,001 ms, and retention then
    /// deletes a segment whose newest record was stored at `newest_ms`.
    fn deleted(newest_ms: u64, log: Option<Put>) -> (Run, [usize; 2]) {
        let mut run = Run::new(SurvivesRetention::default(), Flush::Sync);
        let id = Identity::new(1, 0, 0);
        let began = run.event(What::send_started(&message(id), Kind::Delayed(Delay::Level(2))));
        let ended = run.end(id, Outcome::Ok(placed(0)));
        run.fault(Fault::Deleted(crate::ledger::Deletion {
            newest_ms: Some(newest_ms),
            ..deletion()
        }));
        let mut raw = DelayedLog::default();
        log.into_iter().for_each(|put| {
            raw.put(put);
        });
        run.quiet(&[raw.disk()]);
        (run, [began, ended])
    }

    #[test]
    fn rewritten_or_expired_message_passes() {
        deleted(5_000, Some(Put::timer(0, 6_001, 5_000))).0.assert_green();
        deleted(6_001, None).0.assert_no_violation();
    }

    #[test]
    fn power_loss_of_a_former_master_excuses_only_unflushed_messages() {
        for (age_ms, is_violation) in [(0, false), (60_000, true)] {
            let mut run = Run::pair(SurvivesRetention::default());
            let id = Identity::new(1, 0, 0);
            run.event(What::send_started(&message(id), Kind::Delayed(Delay::Level(2))));
            run.end(id, Outcome::Ok(placed(0)));
            run.pass(age_ms);
            run.fault(Fault::PowerLoss);
            run.fault(Fault::Started);
            let held_to = if is_violation { u64::MAX } else { 0 };
            run.fault(Fault::Leads { held_to });
            run.fault_on("slave", Fault::Leads { held_to });
            run.quiet(&[NodeDisk { node: "slave".into(), ..DelayedLog::default().disk() }]);
            assert_eq!(run.has_violation(), is_violation);
        }
    }

    #[test]
    fn replica_of_a_corrupt_log_is_not_checked_after_the_corruption() {
        for (path, is_violation) in [("commitlog", false), ("index", true)] {
            let mut run = Run::pair(SurvivesRetention::default());
            let path = format!("store/{path}/{:020}", 0);
            run.fault(Fault::Misdirected { path, offset: 0, len: 10 });
            let id = Identity::new(1, 0, 0);
            run.event(What::send_started(&message(id), Kind::Delayed(Delay::Level(2))));
            run.end(id, Outcome::Ok(placed(5)));
            run.pass(1);
            run.fault_on("slave", Fault::Leads { held_to: u64::MAX });
            run.quiet(&[NodeDisk { node: "slave".into(), ..DelayedLog::default().disk() }]);
            assert_eq!(run.has_violation(), is_violation);
        }
    }

    #[test]
    fn message_deleted_with_its_segment_fails() {
        let (run, events) = deleted(6_000, None);
        run.assert_red(&events);
    }
}
