//! Explains to an operator which members prevent an election.

use super::decision::Report;
use super::members::Members;

/// Returns a sentence that names the voters an election waits for, or `None` if it can proceed.
/// `report_of` returns the current report of a member, or `None` if the member is unreachable.
pub(super) fn waiting_for(
    members: &Members,
    report_of: impl Fn(u64) -> Option<Report>,
) -> Option<String> {
    let (mut absent, mut incomplete) = (Vec::new(), Vec::new());
    for (id, peer) in members.all.iter().filter(|(id, _)| members.votes(**id)) {
        let name = format!("n{}", id.saturating_sub(1));
        match report_of(*id) {
            None => absent.push(format!("{name} ({}, unreachable)", peer.address)),
            Some(report) if report.position.is_none() => absent.push(format!("{name} (starting)")),
            Some(report) if !report.is_complete => incomplete.push(name),
            Some(_) => {}
        }
    }
    let able = members.voters() - absent.len() - incomplete.len();
    if absent.is_empty() || able > members.voters() / 2 {
        return None;
    }
    let mut text = format!("waiting for {}", absent.join(", "));
    if !incomplete.is_empty() {
        let names = incomplete.join(", ");
        text +=
            &format!(", because {names} may lack acknowledged messages (new disk or power loss)");
    }
    Some(text)
}

#[cfg(test)]
mod tests {
    use super::super::decision::LogPosition;
    use super::*;

    #[test]
    fn the_missing_member_is_named_only_when_the_others_are_no_quorum() {
        let members = Members::configured(&(1..=3).map(|id| (id, format!("host{id}:1"))).collect());
        let waiting = |second_is_complete: bool| {
            waiting_for(&members, |id| {
                let (position, is_complete) =
                    (Some(LogPosition::default()), id == 1 || second_is_complete);
                (id < 3).then_some(Report { position, is_complete, ..Report::default() })
            })
        };
        assert_eq!(waiting(true), None);
        let text = waiting(false).expect("one complete member is not a quorum");
        assert!(
            text.starts_with("waiting for n2 (host3:1, unreachable), because n1 may"),
            "{text}"
        );
    }
}
