//! T4: the first commit or rollback resolves a half message, and the broker reports later requests
//! as superseded.

use std::collections::{BTreeMap, BTreeSet};

use super::decisions::Decisions;
use super::{checks, whole};
use crate::data_loss::may_lose_data;
use crate::disk::{Halves, NodeDisk};
use crate::history::{Event, What};
use crate::identity::Identity;
use crate::invariant::{Claim, Found, Invariant};
use crate::ledger::{Entry, Fault};
use crate::world::World;

/// Checks invariant T4; see [`CLAIM`].
#[derive(Debug, Default)]
pub(crate) struct FirstDecisionWins {
    decisions: Decisions,
    /// The event indexes of the responses that reported an already resolved transaction, by half
    /// message.
    late: BTreeMap<Identity, Vec<usize>>,
}

const CLAIM: Claim = Claim {
    id: "T4",
    sentence: "Only one commit or rollback of a half message is acknowledged as effective, and a \
               broker reports a request as superseded only if another decision exists.",
    source: "RocketMQ #5574: a second commit is executed again; #1626",
    limits: "Skipped if a fault may have removed a decision from the broker's log, because the \
             next decision then takes effect. Accepts a superseded request if the broker may have \
             set the message aside and retention or a fault has removed the evidence.",
};

impl Invariant for FirstDecisionWins {
    fn claim(&self) -> &'static Claim {
        &CLAIM
    }

    fn on_event(&mut self, world: &World<'_>, event: &Event, found: &mut Found) {
        self.decisions.note(event);
        match event.what {
            What::Decided { id, is_first: true, .. } if whole(world, id).is_some() => {
                let standing: Vec<usize> =
                    self.decisions.standing[&id].iter().map(|decision| decision.event).collect();
                found.check(standing.len() == 1, standing.clone(), || {
                    format!("{} decisions for {id} were acknowledged as effective", standing.len())
                });
            }
            What::Decided { id, is_first: false, .. } => {
                self.late.entry(id).or_default().push(event.index);
            }
            _ => {}
        }
    }

    fn when_quiet(&mut self, world: &World<'_>, disks: &[NodeDisk], found: &mut Found) {
        let aside: BTreeSet<Identity> = disks
            .iter()
            .flat_map(|disk| Halves::of(&disk.log).aside)
            .filter_map(|record| record.id)
            .collect();
        for (id, late) in &self.late {
            let begun = self.decisions.begun.get(id).map_or(0, Vec::len);
            let is_fine = begun > late.len()
                || aside.contains(id)
                || may_have_expired_aside(world, *id, late[0]);
            found.check(is_fine, late.iter().copied(), || {
                format!("{id} was reported as already resolved, but no other decision was sent")
            });
        }
    }
}

/// Returns true if the broker had time to set half message `id` aside before the event `response`,
/// and retention or a fault may have removed the resulting record.
fn may_have_expired_aside(world: &World<'_>, id: Identity, response: usize) -> bool {
    let Some(sent) = world.history.sent(id) else { return false };
    let (checks, at_ms) = (checks(world), world.history.events()[response].at_ms);
    let all_checks_ms = u64::from(checks.max.saturating_sub(1)) * checks.interval_ms;
    let had_time = at_ms >= sent.started_ms + all_checks_ms.min(checks.age_ms_max);
    let is_deletion = |entry: &Entry| {
        entry.at_ms >= sent.started_ms
            && (matches!(entry.fault, Fault::Deleted(_)) || may_lose_data(world, entry))
    };
    (had_time || !world.clocks_hold(at_ms)) && world.ledger.entries().iter().any(is_deletion)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::promise::Flush;
    use crate::testing::{Run, deletion};

    /// Returns a run with one commit per element of `standing`, which is whether the broker
    /// acknowledges that commit as the first.
    fn decided(standing: &[bool], fault: Option<Fault>) -> (Run, Vec<usize>) {
        let mut run = Run::new(FirstDecisionWins::default(), Flush::Async);
        let (id, _) = run.half(0);
        let mut answers = Vec::new();
        for is_first in standing {
            run.event(What::Deciding { id, commits: true });
            answers.push(run.event(What::Decided { id, commits: true, is_first: *is_first }));
            fault.clone().into_iter().for_each(|fault| run.fault(fault));
        }
        run.quiet(&[]);
        (run, answers)
    }

    #[test]
    fn single_effective_decision_or_another_after_a_loss_passes() {
        decided(&[true, false], None).0.assert_green();
        decided(&[true, true], Some(Fault::PowerLoss)).0.assert_green();
    }

    #[test]
    fn lost_evidence_explains_a_superseded_request_only_after_all_checks() {
        for (delay_ms, fault, is_violation) in [
            (0, Fault::Deleted(deletion()), true),
            (15 * 60_000, Fault::Deleted(deletion()), false),
            (15 * 60_000, Fault::DiskLost, false),
            (15 * 60_000, Fault::ProcessKill, true),
        ] {
            let mut run = Run::new(FirstDecisionWins::default(), Flush::Async);
            let (id, _) = run.half(0);
            run.pass(delay_ms);
            run.event(What::Deciding { id, commits: true });
            run.event(What::Decided { id, commits: true, is_first: false });
            run.fault(fault);
            run.quiet(&[]);
            assert_eq!(run.has_violation(), is_violation, "{delay_ms}");
        }
    }

    #[test]
    fn two_effective_decisions_or_none_fail() {
        let (run, answers) = decided(&[true, true], None);
        run.assert_red(&answers);
        let (run, answers) = decided(&[false], None);
        run.assert_red(&answers);
    }
}
