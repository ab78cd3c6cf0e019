//! N10: a name server never replaces a live leader with a leader of an earlier epoch.

use crate::fault_free::Faults;
use crate::history::ClusterOp;
use crate::invariant::Rule;
use crate::prelude::*;

/// The time from the registration of a new leader until the history shows its epoch, in ms.
const REPORT_MS: u64 = 5_000;

pub(super) const RULE: Rule = Rule(&CLAIM, on_model);

const CLAIM: Claim = Claim {
    id: "N10",
    sentence: "A name server never replaces a live leader with a leader of an earlier epoch.",
    source: "a deposed leader can still reach the name servers, and registers every 30 s",
    limits: "The route tables are sampled at least once a second. A fault of the leader or of a name \
             server can end a registration. A replica that runs as a single broker has no epoch.",
};

fn on_model(model: &Model<'_>, found: &mut Found) {
    for (event, op, period) in model.history.cluster_ops() {
        let ClusterOp::Rerouted { namesrv, from, to } = op else { continue };
        let Some((epoch, since_ms)) = last_epoch(model, from, period.0) else { continue };
        let Some((other, _)) = last_epoch(model, to, period.1 + REPORT_MS) else { continue };
        let has_changed_role = model.ledger.of(from).any(|entry| {
            (since_ms + 1..=period.1 + REPORT_MS).contains(&entry.at_ms)
                && (entry.fault.ends() || entry.fault == Fault::RoleChanged)
        });
        if has_changed_role && other < epoch
            || !model.is_fault_free(Faults::OnRegistration(from), period)
            || model.ledger.was_detached(to)
        {
            continue;
        }
        found.check(other >= epoch, [event.index], || {
            format!("{namesrv} replaced {from} of epoch {epoch} with {to} of epoch {other}")
        });
    }
}

/// Returns the last epoch that `node` had begun by `at_ms`, and the time of that event.
fn last_epoch(world: &World<'_>, node: &str, at_ms: u64) -> Option<(u64, u64)> {
    world.history.events().iter().rev().find_map(|event| match &event.what {
        What::Led { node: leader, round, .. } if leader == node && event.at_ms <= at_ms => {
            Some((*round, event.at_ms))
        }
        _ => None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Run;

    #[test]
    fn only_a_fault_of_the_leader_permits_a_route_to_its_predecessor() {
        for (epoch, is_killed, is_legal) in [(3, false, true), (1, false, false), (1, true, true)] {
            let mut run = Run::elected(RULE);
            for (node, round) in [("m", epoch), ("n", 2)] {
                run.event(What::Led { broker: "b".to_owned(), node: node.to_owned(), round });
            }
            run.pass(1_000);
            if is_killed {
                run.fault(Fault::ProcessKill);
            }
            let [namesrv, from, to] = ["namesrv-0", "n", "m"].map(str::to_owned);
            let op = ClusterOp::Rerouted { namesrv, from, to };
            run.event(What::Cluster { started_ms: run.now_ms(), op });
            assert_eq!(run.has_violation(), !is_legal, "{epoch} {is_killed}");
        }
    }
}
