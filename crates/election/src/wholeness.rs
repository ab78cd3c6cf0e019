//! The exceptions to the rule that only a whole replica leads, as pure functions.

use crate::decision::{Decision, Report, choose};

/// Returns the voters' `reports`, without the defects that the election must tolerate because no
/// whole voter can lead.
///
/// Segments that a quorum has deleted count as released once the wait for other reports has
/// `timed_out`. Other defects are tolerated only if all voters have reported and none has better
/// data, as after an import or `accept-loss`.
pub(crate) fn tolerate_defects(
    decision: &Decision,
    reports: &[(u64, Report)],
    is_synced: bool,
    timed_out: bool,
) -> Vec<(u64, Report)> {
    let (voters, quorum) = (decision.members.voters(), decision.members.quorum());
    let is_current = |it: &&Report| it.term == decision.term && it.position.is_some();
    let current = || reports.iter().map(|(_, it)| it).filter(is_current);
    let have_all_reported = current().count() == voters;
    let is_released = |own: &Report| {
        (have_all_reported || timed_out)
            && current().filter(|it| it.log_start >= own.log_start).count() >= quorum
    };
    let is_last_resort = |own: &Report| {
        // With SYNC_FLUSH, an incomplete voter may merely have moved to another volume.
        let is_strict = is_synced && own.position.is_some_and(|it| it.epoch > 0);
        let has_data = |it: &Report| it.position.map(|at| at.end) > it.log_start.or(Some(0));
        let is_better =
            |it: &Report| it.is_whole() && has_data(it) && (it.is_complete || is_strict);
        have_all_reported && !current().any(is_better)
    };
    // The least harmful exception comes first.
    let exceptions: [&dyn Fn(&mut Report); 3] = [
        &|it| it.is_trimmed &= !is_released(it),
        &|it| it.is_trimmed &= !is_last_resort(it),
        &|it| it.has_state_defect &= !is_last_resort(it),
    ];
    let mut tolerated = reports.to_vec();
    for exception in exceptions {
        if choose(decision, voters, &tolerated, &[]).is_none() {
            tolerated.iter_mut().for_each(|(_, report)| exception(report));
        }
    }
    tolerated
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{LogPosition, Members};

    fn whole(end: u64) -> Report {
        let position = Some(LogPosition { epoch: 1, end });
        Report { position, is_complete: true, log_start: Some(0), ..Report::default() }
    }

    fn without_state(end: u64) -> Report {
        Report { has_state_defect: true, ..whole(end) }
    }

    fn trimmed(start: u64, end: u64) -> Report {
        Report { is_trimmed: true, log_start: Some(start), ..whole(end) }
    }

    /// Returns the winner in a group of three that prefers member 1.
    fn winner(reports: &[Report]) -> Option<u64> {
        let members = Members::configured(&(1..=3).map(|id| (id, String::new())).collect());
        let decision = Decision { members, ..Decision::default() };
        let reports: Vec<_> = (1..).zip(reports.iter().copied()).collect();
        choose(&decision, 3, &tolerate_defects(&decision, &reports, true, true), &[1])
    }

    #[test]
    fn a_replica_with_a_defect_votes_but_does_not_lead() {
        for defective in [without_state(90), trimmed(50, 90)] {
            assert_eq!(winner(&[defective, whole(90)]), Some(2));
            assert_eq!(winner(&[defective, whole(80)]), None);
            assert_eq!(winner(&[defective, whole(70), whole(80)]), Some(3));
        }
    }

    #[test]
    fn a_defect_is_tolerated_only_if_no_voter_can_have_better_data() {
        assert_eq!(winner(&[without_state(90), whole(0)]), None);
        assert_eq!(winner(&[without_state(90), without_state(90), whole(80)]), None);
        assert_eq!(winner(&[without_state(90), without_state(90), whole(0)]), Some(1));
        assert_eq!(winner(&[without_state(90), without_state(90), trimmed(50, 90)]), Some(3));
    }

    #[test]
    fn segments_that_a_quorum_has_deleted_count_as_released() {
        assert_eq!(winner(&[trimmed(60, 90), trimmed(50, 90), whole(10)]), Some(2));
    }
}
