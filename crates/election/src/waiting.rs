//! Explains to an operator which members prevent an election.

use crate::decision::{Decision, Report, choose};
use crate::wholeness::tolerate_defects;

/// The placeholder for the broker name in the explanation of a blocked election. The election knows
/// only the name of its group, which can differ.
pub const BROKER_NAME_PLACEHOLDER: &str = "{broker}";

/// Returns a sentence with the cause that blocks an election and the command that applies, or
/// `None` if an election can proceed. `reports` are those of the reachable members.
pub(crate) fn waiting_for(
    decision: &Decision,
    mut reports: Vec<(u64, Report)>,
    is_synced: bool,
) -> Option<String> {
    let members = &decision.members;
    reports.retain(|(id, _)| members.votes(*id));
    // A reachable member is about to learn the current term.
    reports.iter_mut().for_each(|(_, it)| it.term = decision.term);
    let with_state = reports.iter().filter(|(_, it)| !it.is_new).count();
    let tolerated = tolerate_defects(decision, &reports, is_synced, true);
    let has_candidate = choose(decision, members.voters(), &tolerated, &[]).is_some();
    if has_candidate && !(1..members.quorum()).contains(&with_state) {
        return None;
    }
    let (mut absent, mut causes) = (Vec::new(), Vec::new());
    for (id, peer) in members.all.iter().filter(|(id, _)| members.votes(**id)) {
        let name = format!("n{}", id.saturating_sub(1));
        match reports.iter().find(|it| it.0 == *id).map(|it| it.1) {
            None => absent.push(format!("{name} ({}, unreachable)", peer.address)),
            Some(it) if it.position.is_none() => absent.push(format!("{name} (starting)")),
            Some(it) if it.has_state_defect => {
                causes.push(format!("{name} lacks part of the replicated state"))
            }
            Some(it) if it.is_trimmed => {
                causes.push(format!("{name} has deleted segments that the group retains"))
            }
            Some(it) if !it.is_complete => causes.push(format!(
                "{name} may lack acknowledged messages (new disk, restore or power loss)"
            )),
            Some(_) => {}
        }
    }
    let because =
        if causes.is_empty() { "" } else { ", because " }.to_owned() + &causes.join(" and ");
    let accept_loss = format!("run `hotfire replica accept-loss {BROKER_NAME_PLACEHOLDER}`");
    Some(match absent.join(", ").as_str() {
        "" => format!(
            "waiting for an operator{because}; mount or repair those stores, or {accept_loss}"
        ),
        absent => format!(
            "waiting for {absent}{because}; start the missing members, or {accept_loss} if their \
             disks are lost"
        ),
    })
}

/// Replaces the remedy in a result of [`waiting_for`] for a learner. A learner is often at another site,
/// and cannot distinguish the loss of the voters from the loss of its link.
pub(crate) fn without_accept_loss(explanation: &str) -> String {
    let cause = explanation.rsplit_once("; ").map_or(explanation, |(cause, _)| cause);
    format!("{cause}; check the voters, and this learner's connections to them")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{LogPosition, Members};

    #[test]
    fn the_missing_member_is_named_only_when_the_others_are_no_quorum() {
        let members = Members::configured(&(1..=3).map(|id| (id, format!("host{id}:1"))).collect());
        let decision = Decision { members, ..Decision::default() };
        let waiting = |second_is_complete: bool| {
            let position = Some(LogPosition::default());
            let report = |is_complete| Report { position, is_complete, ..Report::default() };
            waiting_for(&decision, vec![(1, report(true)), (2, report(second_is_complete))], true)
        };
        assert_eq!(waiting(true), None);
        let text = waiting(false).expect("one complete member is not a quorum");
        assert!(
            text.starts_with("waiting for n2 (host3:1, unreachable), because n1 may"),
            "{text}"
        );
        assert!(
            text.contains("accept-loss") && !without_accept_loss(&text).contains("accept-loss")
        );
    }
}
