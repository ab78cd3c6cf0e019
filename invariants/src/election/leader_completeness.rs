//! L4: every later leader contains all data that any replica has made visible.

use std::collections::{BTreeMap, BTreeSet};

use crate::history::Standing;
use crate::prelude::*;

/// Checks invariant L4; see [`CLAIM`].
#[derive(Debug, Default)]
pub(crate) struct LeaderCompleteness {
    /// The observed replica states with their event indexes, by broker name.
    seen: BTreeMap<String, Vec<(Standing, usize)>>,
    /// The nodes and the epochs of those states.
    epochs: BTreeSet<(String, u64)>,
}

/// The number of terms that only a takeover skips. ST2 checks what a takeover must keep.
const TAKEOVER_TERMS_MIN: u64 = 500_000;

const CLAIM: Claim = Claim {
    id: "L4",
    sentence: "The epoch of an elected leader starts at or after all data that any replica made \
               visible in an earlier term.",
    source: "Raft's leader completeness; RocketMQ #6609: an unconfirmed tail is visible after a \
             restart",
    limits: "Compares offsets that are sampled at each replica's startup and early in each term.",
};

impl Invariant for LeaderCompleteness {
    fn claim(&self) -> &'static Claim {
        &CLAIM
    }

    fn on_response(&mut self, model: &Model<'_>, event: &Event, found: &mut Found) {
        let What::Stands { broker, node, standing } = &event.what else { return };
        // A detached replica must begin its own epoch, which is not a term of its group.
        let epoch = (node.clone(), standing.round);
        let seen = self.seen.entry(broker.clone()).or_default();
        let log = model.log(broker);
        let is_detached = log.is_detached(node, event.at_ms);
        let is_restored = log.has_restored_detachment(node, event.at_ms);
        let is_term = standing.leads
            || seen
                .iter()
                .any(|(other, _)| (other.round, other.start) == (standing.round, standing.start));
        if !self.epochs.contains(&epoch) && (is_detached || is_restored && !is_term) {
            return;
        }
        self.epochs.insert(epoch);
        let has_taken_over =
            model.log(broker).sites().is_some_and(|sites| sites.takeover_ms.is_some());
        // A partitioned replica may report an older term after a newer term was observed.
        for (other, index) in seen.iter().filter(|(other, _)| other.round != standing.round) {
            let (earlier, later) =
                if other.round < standing.round { (other, standing) } else { (standing, other) };
            if earlier.round == 0 && later.start == 0 {
                // The first epoch of a converted broker includes its existing log, so it starts at 0.
                continue;
            }
            if has_taken_over && later.round - earlier.round >= TAKEOVER_TERMS_MIN {
                continue;
            }
            found.check(earlier.shown_in_term() <= later.start, [*index, event.index], || {
                let (shown, start) = (earlier.shown, later.start);
                format!(
                    "{broker} made its log visible up to {shown}, but a later epoch starts at \
                     {start}"
                )
            });
        }
        seen.push((*standing, event.index));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{Run, stands};

    #[test]
    fn the_log_of_a_converted_broker_may_start_the_first_epoch_but_must_not_be_lost() {
        let mut run = Run::elected(LeaderCompleteness::default());
        let converted = run.event(stands("n", Standing { shown: 100, ..Standing::default() }));
        run.event(stands("n", Standing { round: 1, ..Standing::default() }));
        let short = Standing { round: 2, start: 30, ..Standing::default() };
        let short = run.event(stands("slave", short));
        run.assert_red(&[converted, short]);
    }

    #[test]
    fn a_later_leader_may_commit_the_tail_that_an_abandoned_term_lacked() {
        for follows_later_term in [true, false] {
            let mut run = Run::elected(LeaderCompleteness::default());
            run.event(stands("n", Standing { round: 2, start: 30, ..Standing::default() }));
            let old = Standing { round: 1, shown: 40, follows_later_term, ..Standing::default() };
            run.event(stands("slave", old));
            assert_eq!(run.has_violation(), !follows_later_term);
        }
    }

    #[test]
    fn old_leader_that_exposes_its_uncommitted_tail_fails() {
        let mut run = Run::elected(LeaderCompleteness::default());
        let old = Standing { round: 1, shown: 100, held: 200, ..Standing::default() };
        run.event(stands("n", old));
        let next = run.event(stands("slave", Standing { round: 2, start: 100, ..old }));
        let back = run.event(stands("n", Standing { shown: 200, ..old }));
        run.assert_red(&[next, back]);
    }
}
