//! Explains to an operator which members prevent an election.

use crate::decision::Report;
use crate::members::Members;

/// Returns a sentence that names the voters an election waits for, or `None` if it can proceed.
/// `reports` are those of the reachable members.
pub(crate) fn waiting_for(members: &Members, reports: &[(u64, Report)]) -> Option<String> {
    let (mut absent, mut incomplete) = (Vec::new(), Vec::new());
    for (id, peer) in members.all.iter().filter(|(id, _)| members.votes(**id)) {
        let name = format!("n{}", id.saturating_sub(1));
        match reports.iter().find(|it| it.0 == *id).map(|it| it.1) {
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
    use super::*;
    use crate::decision::LogPosition;

    #[test]
    fn the_missing_member_is_named_only_when_the_others_are_no_quorum() {
        let members = Members::configured(&(1..=3).map(|id| (id, format!("host{id}:1"))).collect());
        let waiting = |second_is_complete: bool| {
            let position = Some(LogPosition::default());
            let report = |is_complete| Report { position, is_complete, ..Report::default() };
            waiting_for(&members, &[(1, report(true)), (2, report(second_is_complete))])
        };
        assert_eq!(waiting(true), None);
        let text = waiting(false).expect("one complete member is not a quorum");
        assert!(
            text.starts_with("waiting for n2 (host3:1, unreachable), because n1 may"),
            "{text}"
        );
    }
}
