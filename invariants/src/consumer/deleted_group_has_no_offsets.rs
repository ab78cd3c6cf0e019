//! C9: deleting a consumer group also deletes its committed offsets.

use message::QueueOffset;

use crate::history::{Event, What};
use crate::invariant::{Claim, Found, Invariant};
use crate::ledger::{Entry, Fault};
use crate::model::may_have_lost_state_in_failover;
use crate::world::World;

/// The time for which a client can keep querying a former leader, in ms.
const ROUTE_AGE_MS_MAX: u64 = 30_000;

/// Checks invariant C9; see [`CLAIM`].
#[derive(Debug, Default)]
pub(crate) struct DeletedGroupHasNoOffsets;

const CLAIM: Claim = Claim {
    id: "C9",
    sentence: "A group that was deleted with its offsets has no committed offsets, even after \
               crashes.",
    source: "RocketMQ's deleteSubGroup with removeOffset",
    limits: "Covers acknowledged commits and deletions. Offset 0 counts as no offset, because a \
             broker may return it for a queue that still has its first message. Replicated brokers \
             are checked only while the cluster is stable, because a deletion reaches a slave \
             slightly later, and a failover excuses only what D13 excuses. Skips corrupt logs.",
};

impl Invariant for DeletedGroupHasNoOffsets {
    fn claim(&self) -> &'static Claim {
        &CLAIM
    }

    fn on_event(&mut self, world: &World<'_>, event: &Event, found: &mut Found) {
        let What::GroupAgain { group, queue, committed } = &event.what else { return };
        // A follower responds from its own state, which can lack the latest deletion.
        let server = |at_ms| world.served_by(queue, at_ms).map(|copy| &copy.node);
        let changes_leader = |it: &Entry| {
            it.at_ms + ROUTE_AGE_MS_MAX >= event.at_ms
                && matches!(it.fault, Fault::Leads { .. })
                && server(it.at_ms.saturating_sub(1)) != server(it.at_ms)
        };
        if world.ledger.entries().iter().any(changes_leader)
            || may_have_lost_state_in_failover(world, &queue.broker_name)
            || world.has_struck(queue, Fault::is_log_damage)
            || !world.are_together((event.at_ms, event.at_ms))
        {
            return;
        }
        let left = committed.filter(|offset| *offset > QueueOffset(0));
        found.check(left.is_none(), [event.index], || {
            format!(
                "{group} was deleted, but still has offset {} in {queue}",
                left.unwrap_or_default()
            )
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::promise::Flush;
    use crate::testing::{Run, queue};

    fn asked(committed: Option<u64>) -> (Run, usize) {
        let mut run = Run::new(DeletedGroupHasNoOffsets, Flush::Sync);
        let (group, committed) = ("g".to_owned(), committed.map(QueueOffset));
        let event = run.event(What::GroupAgain { group, queue: queue(), committed });
        (run, event)
    }

    #[test]
    fn missing_or_zero_offset_passes() {
        asked(None).0.assert_green();
        asked(Some(0)).0.assert_green();
    }

    #[test]
    fn offset_that_survives_the_deletion_fails() {
        let (run, event) = asked(Some(1));
        run.assert_red(&[event]);
    }

    #[test]
    fn a_failover_excuses_an_offset_only_on_an_asynchronous_pair() {
        let after_failover = |mut run: Run| {
            run.fault_on("slave", Fault::Leads { held_to: 0 });
            run.pass(60_000);
            let (group, committed) = ("g".to_owned(), Some(QueueOffset(1)));
            run.event(What::GroupAgain { group, queue: queue(), committed });
            run
        };
        after_failover(Run::pair(DeletedGroupHasNoOffsets)).assert_no_violation();
        assert!(after_failover(Run::pair_in_sync(DeletedGroupHasNoOffsets)).has_violation());
        assert!(after_failover(Run::elected(DeletedGroupHasNoOffsets)).has_violation());
    }

    #[test]
    fn former_leader_may_report_a_deleted_offset_until_routes_are_refreshed() {
        for (age_ms, is_violation) in [(20_000, false), (31_000, true)] {
            let mut run = Run::elected(DeletedGroupHasNoOffsets);
            run.fault_on("slave", Fault::Leads { held_to: 0 });
            run.pass(age_ms);
            let (group, committed) = ("g".to_owned(), Some(QueueOffset(1)));
            run.event(What::GroupAgain { group, queue: queue(), committed });
            assert_eq!(run.has_violation(), is_violation);
        }
    }
}
