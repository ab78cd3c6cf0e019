//! The invariants that every state must satisfy, and the situations that a search must reach.

use stateright::{Model, Property};

use super::actions::Action;
use super::scenario::{Fault, Scenario, Start};
use super::state::{Event, Group, Role, Violation};

pub(super) const NO_TRUNCATION: &str = "no acknowledged entry is truncated or overwritten";
pub(super) const LEADER_COMPLETENESS: &str = "every later leader has the acknowledged entries";
pub(super) const WHOLE_LEADER: &str = "every leader has its snapshot and all unreleased entries";
pub(super) const ONE_WRITER: &str = "no epoch has two writers";
pub(super) const LOG_MATCHING: &str = "a follower's log is a prefix of its leader's log";

/// Creates a property that requires some action to have this event.
macro_rules! reaches {
    ($($event:tt)+) => {
        Property::sometimes(stringify!($($event)+), |_, group: &Group| {
            group.events.0.contains(&Event::$($event)+)
        })
    };
}

impl Model for Scenario {
    type State = Group;
    type Action = Action;

    fn init_states(&self) -> Vec<Group> {
        vec![Group::start(self)]
    }

    fn actions(&self, group: &Group, actions: &mut Vec<Action>) {
        group.list_actions(self, actions);
    }

    fn next_state(&self, group: &Group, action: Action) -> Option<Group> {
        group.after(self, action)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let mut properties = vec![
            Property::always(NO_TRUNCATION, |_, group: &Group| {
                group.violation != Some(Violation::AcknowledgedEntryTruncated)
            }),
            Property::always(ONE_WRITER, |_, group: &Group| {
                group.violation != Some(Violation::SecondWriter)
            }),
            Property::always(LEADER_COMPLETENESS, |_, group| leaders_are_complete(group)),
            Property::always(WHOLE_LEADER, |_, group| leaders_are_whole(group)),
            Property::always(LOG_MATCHING, |_, group| logs_match(group)),
        ];
        properties.extend(coverage(self));
        properties
    }
}

fn leaders_are_complete(group: &Group) -> bool {
    group.ids().map(|id| &group[id]).all(|replica| {
        replica.leader().is_none()
            || replica.disk.log.starts_with(group.acknowledged_by(replica.decision().term))
    })
}

fn leaders_are_whole(group: &Group) -> bool {
    let mut leaders = group.ids().map(|id| &group[id]).filter(|it| it.leader().is_some());
    leaders.all(|it| !it.disk.lacks_snapshot && it.disk.first <= group.released)
}

fn logs_match(group: &Group) -> bool {
    group.ids().all(|id| match group[id].role {
        Role::Follower { leader, .. } => group[leader].disk.log.starts_with(group[id].disk.log),
        _ => true,
    })
}

/// Returns the situations that the search must reach. They show that the invariants are not
/// satisfied merely because an action is never enabled.
fn coverage(scenario: &Scenario) -> Vec<Property<Scenario>> {
    let restores = scenario.fault_kinds.iter().any(|fault| fault.needs_backup());
    let forgets = scenario.has(Fault::Wipe)
        || scenario.has(Fault::RestoreGroup)
        || scenario.has(Fault::RestoreLogOnly)
        || scenario.has(Fault::PowerLoss) && !scenario.is_synced;
    let restarts = scenario.fault_kinds.iter().any(|fault| *fault != Fault::Partition);
    // A recognised store has no decision, so its replica need not decline a term.
    let is_recognised = |fault: &Fault| fault.needs_backup() && *fault != Fault::Rollback;
    let declines = restarts && !scenario.fault_kinds.iter().all(is_recognised);
    let has_two_entries = scenario.existing + scenario.appends >= 2;
    let candidates = [
        (true, reaches!(ElectedByAll)),
        (true, reaches!(ElectedByQuorum)),
        (true, reaches!(Led)),
        (scenario.appends > 0, reaches!(Appended)),
        (true, reaches!(Connected)),
        (scenario.appends > 0, reaches!(Truncated)),
        (scenario.existing + scenario.appends > 0, reaches!(Replicated)),
        (scenario.appends > 0, reaches!(Committed)),
        (scenario.start == Start::New, reaches!(CaughtUp)),
        (has_two_entries, reaches!(CommitDeferred)),
        (
            declines,
            Property::sometimes("a replica declines its term", |_, group: &Group| {
                group.ids().any(|id| group[id].report().declines)
            }),
        ),
        (scenario.has(Fault::Wipe), reaches!(Recovered)),
        (restarts, reaches!(CaughtUpAfterFault)),
        (forgets, reaches!(ElectedIncomplete)),
        (
            (forgets || restores) && scenario.existing + scenario.appends > 0,
            reaches!(LostAcknowledgedEntry),
        ),
        (restores, reaches!(BackedUp)),
        (scenario.has(Fault::Partition), reaches!(Fault(Fault::Partition))),
        (scenario.has(Fault::Shutdown), reaches!(Fault(Fault::Shutdown))),
        (scenario.has(Fault::Crash), reaches!(Fault(Fault::Crash))),
        (scenario.has(Fault::PowerLoss), reaches!(Fault(Fault::PowerLoss))),
        (scenario.has(Fault::Wipe), reaches!(Fault(Fault::Wipe))),
        (scenario.has(Fault::Restore), reaches!(Fault(Fault::Restore))),
        (scenario.has(Fault::RestoreLogOnly), reaches!(Fault(Fault::RestoreLogOnly))),
        (scenario.has(Fault::RestoreGroup), reaches!(Fault(Fault::RestoreGroup))),
        (scenario.has(Fault::MoveGroup), reaches!(Fault(Fault::MoveGroup))),
        (scenario.has(Fault::Rollback), reaches!(RollbackRecognised)),
        (scenario.has(Fault::LoseSnapshot), reaches!(SnapshotInstalled)),
        (scenario.has(Fault::Trim), reaches!(Released)),
        (scenario.changes >= 1 && scenario.start != Start::Joined, reaches!(Added)),
        (scenario.changes >= 2, reaches!(Promoted)),
        (scenario.changes >= 3, reaches!(Removed)),
        (
            scenario.elections > scenario.changes + 1,
            Property::sometimes("two replicas lead at once", |_, group: &Group| {
                group.ids().filter(|id| group[*id].leader().is_some()).count() == 2
            }),
        ),
        (
            scenario.changes >= 2,
            Property::sometimes("the added replica commits as the leader", |_, group: &Group| {
                group[4].leader().is_some_and(|leader| leader.commit_point > 0)
            }),
        ),
    ];
    candidates.into_iter().filter(|(applies, _)| *applies).map(|(_, it)| it).collect()
}
