//! Decides from a group's status whether a switch or a takeover may begin. Performs no I/O.

use protocol::replication::{FullStatus, Standing};

use super::error::SiteError;
use super::view::{View, member_name};

/// The changes that one replica group needs.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct GroupPlan {
    /// The broker name.
    pub broker: String,
    /// The number of the current leader, counted from 1.
    pub leader: Option<u64>,
    /// The members that will become voters.
    pub promoted: Vec<u64>,
    /// The members that will become learners.
    pub demoted: Vec<u64>,
    /// The members at the target site that do not respond. A takeover does not wait for them.
    pub unreachable: Vec<u64>,
    /// The member whose log continues, if the group has lost its quorum.
    pub survivor: Option<Survivor>,
}

/// The member with whose log a takeover continues. All later messages are lost.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Survivor {
    /// The member's number, counted from 1.
    pub number: u64,
    /// The address for clients.
    pub address: String,
    /// The log end offset.
    pub end: u64,
    /// The store time of the last replicated record in ms since the Unix epoch, if it is known.
    pub last_record_ms: Option<u64>,
    /// The older data that the member lacks, if no member at the site is whole.
    pub defect: Option<String>,
    /// The members at the site that have a newer log, but are not whole.
    pub newer: Vec<u64>,
}

/// Plans a switch that loses nothing.
pub(super) fn switch(broker: &str, view: &View) -> Result<GroupPlan, SiteError> {
    let Some((_, leader)) = view.leader() else {
        return Err(SiteError::NoLeader { broker: broker.to_owned() });
    };
    let plan = membership_changes(broker, view)?;
    // An older coordinator cannot demote a voter, so the switch would stop halfway.
    if let Some((number, _)) = view.statuses.iter().find(|(_, status)| status.site.is_none()) {
        let cause = format!("{} has no siteName, or runs an older version", member_name(*number));
        return Err(SiteError::Lagging { broker: broker.to_owned(), cause });
    }
    for number in view.targets() {
        if let Some(problem) = unreadiness(number, view, leader) {
            let cause = format!("{} {problem}", member_name(number));
            return Err(SiteError::Lagging { broker: broker.to_owned(), cause });
        }
    }
    // Only a whole replica can lead.
    if let Some((number, FullStatus { defect: Some(defect), .. })) = view.best_target()
        && plan.leader.is_none_or(|leader| !view.is_target(leader))
    {
        let cause = format!("no replica is whole; for {}, {defect}", member_name(number));
        return Err(SiteError::Lagging { broker: broker.to_owned(), cause });
    }
    Ok(plan)
}

/// Returns the reason why the member `number` cannot become a voter now.
fn unreadiness(number: u64, view: &View, leader: &FullStatus) -> Option<String> {
    if !view.statuses.contains_key(&number) {
        return Some("does not respond".to_owned());
    }
    // A member that an interrupted switch has promoted catches up during the next steps. A member of
    // a site that was taken over may still regard itself as a voter.
    if view.standings().get(&number) != Some(&Standing::Learner) {
        return None;
    }
    let id = number.cast_signed();
    match leader.replicas.iter().find(|follower| follower.id == id) {
        None => Some("is not connected to its leader".to_owned()),
        Some(follower) if !follower.in_sync => {
            Some(format!("lags by {} bytes", text::grouped(follower.behind_bytes)))
        }
        Some(_) => None,
    }
}

/// Plans a takeover. A group that has a quorum at the target site needs no survivor.
pub(super) fn takeover(broker: &str, view: &View) -> Result<GroupPlan, SiteError> {
    let running = |cause| SiteError::ActiveSiteRuns { broker: broker.to_owned(), cause };
    if let Some((leader, _)) = view.leader().filter(|(leader, _)| !view.is_target(*leader)) {
        return Err(running(format!("{} is the leader", member_name(leader))));
    }
    if view.has_quorum_of(|number| !view.is_target(number)) {
        return Err(running("a quorum of its voters responds".to_owned()));
    }
    let no_log = || SiteError::NoLog { broker: broker.to_owned() };
    let (number, status) = view.best_target().ok_or_else(no_log)?;
    let mut plan = membership_changes(broker, view)?;
    if !view.has_quorum_of(|_| true) {
        let is_newer = |other: &u64| {
            let position = view.statuses.get(other).map(|other| (other.epoch, other.end));
            position > Some((status.epoch, status.end))
        };
        plan.survivor = Some(Survivor {
            number,
            address: view.hosts[&number].address.clone(),
            end: status.end,
            last_record_ms: status.last_record_ms,
            defect: status.defect.clone(),
            newer: view.targets().filter(is_newer).collect(),
        });
    }
    Ok(plan)
}

/// Returns a member at the target site that replicates from a leader which the caller cannot reach.
pub(super) fn connected_target(view: &View) -> Option<u64> {
    let is_connected = |number: &u64| {
        let master = view.statuses.get(number).and_then(|status| status.master.as_ref());
        master.is_some_and(|(_, is_connected)| *is_connected)
    };
    view.targets().find(is_connected)
}

/// Compares the membership with the listed hosts, and returns the changes of their roles.
fn membership_changes(broker: &str, view: &View) -> Result<GroupPlan, SiteError> {
    let wrong = |number: u64, problem: &str| SiteError::WrongMembers {
        broker: broker.to_owned(),
        cause: format!("{} {problem}", member_name(number)),
    };
    let standings = view.standings();
    for (number, status) in &view.statuses {
        if status.number != Some(*number) {
            return Err(wrong(*number, &format!("is not the broker at {}", status.address)));
        }
    }
    if let Some(number) = view.targets().find(|number| !standings.contains_key(number)) {
        return Err(wrong(number, "is not a member"));
    }
    let with_vote = standings.iter().filter(|(_, standing)| **standing != Standing::Learner);
    let demoted = Vec::from_iter(
        with_vote.map(|(number, _)| *number).filter(|number| !view.is_target(*number)),
    );
    if let Some(number) = demoted.iter().find(|number| !view.hosts.contains_key(number)) {
        return Err(wrong(*number, "is a voter, but is not listed"));
    }
    Ok(GroupPlan {
        broker: broker.to_owned(),
        leader: view.leader().map(|(number, _)| number),
        promoted: view.targets().filter(|number| standings[number] != Standing::Member).collect(),
        demoted,
        unreachable: view.targets().filter(|number| !view.statuses.contains_key(number)).collect(),
        survivor: None,
    })
}

#[cfg(test)]
pub(super) mod tests {
    use serde_json::json;

    use super::super::view::Host;
    use super::*;

    /// Returns a group of six whose target site has the members 4 to 6. Each letter of `roles` is a
    /// `L`eader, `v`oter, `j`oining member or `s`tandby. The members in `down` do not respond.
    pub(in super::super) fn view(roles: &str, down: &[u64]) -> View {
        let roles = Vec::from_iter((1_u64..).zip(roles.chars()));
        let standing = |role: char| match role {
            'j' => "joining",
            's' => "learner",
            _ => "member",
        };
        let status = |&(number, role): &(u64, char)| {
            let others = roles.iter().filter(|(id, _)| *id != number);
            let members = others.clone().map(
                |(id, role)| json!({ "id": id, "address": format!("peer{id}:1"), "standing": standing(*role) }),
            );
            let followers =
                others.filter(|(id, _)| role == 'L' && !down.contains(id)).map(|(id, _)| {
                    json!({ "id": id, "address": "", "appended": 0, "held": 0, "behindBytes": 0,
                        "behindMs": 0, "silentMs": 0, "inSync": true })
                });
            let fields = json!({
                "id": number, "number": number, "address": "", "leads": role == 'L', "sync": true,
                "epoch": 5, "end": 100, "site": "any", "standing": standing(role),
                "replicas": Vec::from_iter(followers), "members": Vec::from_iter(members),
            });
            (number, serde_json::from_value(fields).unwrap())
        };
        let host =
            |number| (number, Host { address: format!("{number}:1"), is_target: number > 3 });
        View {
            hosts: (1..=6).map(host).collect(),
            statuses: roles.iter().filter(|(id, _)| !down.contains(id)).map(status).collect(),
        }
    }

    #[test]
    fn a_planned_switch_needs_a_leader_and_the_whole_standby() {
        let plan = switch("b", &view("Lvvsss", &[2])).unwrap();
        assert_eq!((plan.promoted, plan.demoted), (vec![4, 5, 6], vec![1, 2, 3]));
        assert!(matches!(switch("b", &view("Lvvsss", &[1])), Err(SiteError::NoLeader { .. })));
        assert!(matches!(switch("b", &view("Lvvsss", &[5])), Err(SiteError::Lagging { .. })));
        let mut lagging = view("Lvvsss", &[]);
        lagging.statuses.get_mut(&1).unwrap().status.replicas[3].in_sync = false;
        assert!(switch("b", &lagging).unwrap_err().to_string().contains("n4 lags"));
        let mut trimmed = view("Lvvsss", &[]);
        for number in 4..=6 {
            assert!(switch("b", &trimmed).is_ok());
            trimmed.statuses.get_mut(&number).unwrap().defect = Some("it lacks a log".to_owned());
        }
        assert!(switch("b", &trimmed).unwrap_err().to_string().contains("no replica is whole"));
        assert!(matches!(switch("b", &view("Lvvss", &[])), Err(SiteError::WrongMembers { .. })));
    }

    #[test]
    fn a_takeover_is_refused_while_the_active_site_has_a_leader_or_a_quorum() {
        for (roles, down) in [("Lvvsss", &[2, 3][..]), ("Lvvsss", &[1])] {
            let result = takeover("b", &view(roles, down));
            assert!(matches!(result, Err(SiteError::ActiveSiteRuns { .. })), "{down:?}");
        }
        assert!(takeover("b", &view("Lvvsss", &[1, 2])).unwrap().survivor.is_some());
        let repeated = takeover("b", &view("sssLjj", &[1, 2, 3])).unwrap();
        assert_eq!((repeated.survivor, repeated.promoted), (None, vec![5, 6]));
    }

    #[test]
    fn a_takeover_selects_the_longest_whole_log() {
        let mut view = view("Lvvsss", &[1, 2, 3]);
        view.statuses.get_mut(&5).unwrap().status.end = 200;
        let longest = view.statuses.get_mut(&6).unwrap();
        (longest.status.end, longest.defect) = (300, Some("its state has a gap".to_owned()));
        let survivor = takeover("b", &view).unwrap().survivor.unwrap();
        assert_eq!((survivor.number, survivor.end, survivor.newer), (5, 200, vec![6]));
    }
}
