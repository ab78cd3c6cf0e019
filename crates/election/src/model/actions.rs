//! The actions of the model. Each action passes data between the product's rules in the order in
//! which the election task, the leader and the follower do.
//!
//! A replica that takes no action is slow, paused or partitioned, so the search covers every delay.

use super::exchange::{Script, exchange};
use super::scenario::{Disabled, Fault, Scenario, Start};
use super::state::{Disk, Event, Group, Leader, Replica, Role, Violation, start_node};
use crate::commit_point::replicated_offset;
use crate::{BrokerStatus, Change, PersistentState};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    /// A term starts, all voters except the `partitioned` voter report, and `winner` is elected.
    Elect { winner: u64, partitioned: Option<u64> },
    /// A Raft leader, which may be deposed, sends its log to a replica.
    Learn { id: u64, coordinator: u64 },
    /// An elected replica starts its epoch.
    Lead { id: u64 },
    /// A leader appends an entry.
    Append { leader: u64 },
    /// A leader releases and deletes its committed entries.
    Release { leader: u64 },
    /// A replica that knows its leader truncates its log or is accepted.
    Connect { follower: u64, leader: u64 },
    /// A follower appends the leader's next entry.
    Replicate { follower: u64 },
    /// A follower stores and acknowledges its log, and receives the resulting commit point.
    Acknowledge { follower: u64 },
    /// An operator adds replica 4.
    Add,
    /// A joining replica becomes a voter.
    Promote,
    /// An operator removes a replica.
    Remove { id: u64 },
    /// An operator takes a consistent backup of a replica's store.
    BackUp { id: u64 },
    /// A fault occurs. A power loss removes the last `lost` entries.
    Fail { id: u64, fault: Fault, lost: u64 },
}

impl Group {
    /// Returns the state in which the search of `scenario` starts.
    pub(super) fn start(scenario: &Scenario) -> Self {
        let terms = match scenario.start {
            Start::New => 0,
            Start::Established => 1,
            Start::Joined => 2,
        };
        let mut actions = Vec::new();
        for term in 0..terms {
            actions.extend((term == 1).then_some(Action::Add));
            actions.push(Action::Elect { winner: 1, partitioned: None });
            actions.push(Action::Lead { id: 1 });
            actions.extend((term == 1).then_some(Action::Learn { id: 4, coordinator: 1 }));
            for follower in 2..=3 + term {
                actions.push(Action::Connect { follower, leader: 1 });
                actions.push(Action::Acknowledge { follower });
            }
        }
        let apply = |group: Self, action| {
            group.after(scenario, action).unwrap_or_else(|| panic!("failed to set up {action:?}"))
        };
        actions.into_iter().fold(Self::new(scenario), apply)
    }

    /// Lists the actions that the bounds allow. The product's rules may still reject them.
    pub(super) fn list_actions(&self, scenario: &Scenario, actions: &mut Vec<Action>) {
        let voters = || self.ids().filter(|id| self.decision().members.votes(*id));
        // One election is reserved for each remaining membership change.
        if self.elections + (scenario.changes - self.changes) < scenario.elections {
            // The replicas are interchangeable at first, so replica 1 wins the first election.
            for winner in voters().filter(|id| self.elections > 0 || *id == 1) {
                let others = voters().filter(|id| *id != winner).map(Some).chain([None]);
                actions.extend(others.map(|partitioned| Action::Elect { winner, partitioned }));
            }
        }
        if self.changes < scenario.changes {
            match self.changes {
                0 => actions.push(Action::Add),
                1 => actions.push(Action::Promote),
                _ => actions.extend(voters().map(|id| Action::Remove { id })),
            }
        }
        for id in self.ids() {
            self.list_replica_actions(scenario, id, actions);
            if self.faults < scenario.faults {
                self.list_faults(scenario, id, actions);
            }
        }
    }

    fn list_replica_actions(&self, scenario: &Scenario, id: u64, actions: &mut Vec<Action>) {
        let replica = &self[id];
        let has_expired = |it: Leader| it.commit_point > replica.disk.log_start;
        if scenario.has(Fault::Trim) && replica.leader().is_some_and(has_expired) {
            actions.push(Action::Release { leader: id });
        }
        for coordinator in self.ids().filter(|it| self[*it].node.matched.is_some()) {
            let sender = &self[coordinator];
            if sender.node.state.applied > replica.node.state.applied
                && sender.decision().members.all.contains_key(&id)
            {
                actions.push(Action::Learn { id, coordinator });
            }
        }
        match replica.decision().leader.filter(|_| replica.role == Role::Idle) {
            Some(leader) if leader == id => actions.push(Action::Lead { id }),
            Some(leader)
                if self[leader].leader().is_some()
                    && self[leader].decision().term == replica.decision().term =>
            {
                actions.push(Action::Connect { follower: id, leader })
            }
            _ => {}
        }
        match replica.role {
            Role::Leader(_) if self.appends < scenario.appends => {
                actions.push(Action::Append { leader: id });
            }
            Role::Follower { leader, .. } => {
                if replica.disk.log.end() < self[leader].disk.log.end() {
                    actions.push(Action::Replicate { follower: id });
                }
                actions.push(Action::Acknowledge { follower: id });
            }
            _ => {}
        }
    }

    fn list_faults(&self, scenario: &Scenario, id: u64, actions: &mut Vec<Action>) {
        let disk = &self[id].disk;
        for &fault in scenario.fault_kinds {
            let lost_max = match (fault, &self.backup) {
                (Fault::PowerLoss, _) => disk.log.end() - disk.flushed,
                (_, None) if fault.needs_backup() => {
                    if !actions.contains(&Action::BackUp { id }) {
                        actions.push(Action::BackUp { id });
                    }
                    continue;
                }
                (_, Some((of, _))) if fault.needs_backup() && of.id != id => continue,
                _ => 0,
            };
            actions.extend((0..=lost_max).map(|lost| Action::Fail { id, fault, lost }));
        }
    }

    /// Returns the state after `action`, or `None` if a rule rejects the action.
    pub(super) fn after(&self, scenario: &Scenario, action: Action) -> Option<Self> {
        let mut next = self.clone();
        match action {
            Action::Elect { winner, partitioned } => next.elect(scenario, winner, partitioned)?,
            Action::Learn { id, coordinator } => next.learn(scenario, id, coordinator)?,
            Action::Lead { id } => next.lead(scenario, id)?,
            Action::Append { leader } => next.append(leader),
            Action::Release { leader } => next.release(leader)?,
            Action::Connect { follower, leader } => next.connect(scenario, follower, leader)?,
            Action::Replicate { follower } => next.replicate(follower)?,
            Action::Acknowledge { follower } => next.acknowledge(scenario, follower)?,
            Action::Add => {
                let add = Change::Add { id: 4, address: "4".into(), learner: false };
                next.change_members(scenario, Some(add), Event::Added)?;
            }
            Action::Promote => next.change_members(scenario, None, Event::Promoted)?,
            Action::Remove { id } => {
                next.change_members(scenario, Some(Change::Remove { id }), Event::Removed)?;
            }
            Action::BackUp { id } => next.back_up(scenario, id)?,
            Action::Fail { id, fault, lost } => next.fail(scenario, id, fault, lost)?,
        }
        next.forget_irrelevant(scenario);
        Some(next)
    }

    /// Clears the data that no later action reads, so that equivalent states are merged.
    fn forget_irrelevant(&mut self, scenario: &Scenario) {
        let has_faults_left = self.faults < scenario.faults;
        if !has_faults_left {
            self.backup = None;
        }
        if !has_faults_left || !scenario.has(Fault::PowerLoss) {
            self.ids().for_each(|id| self[id].disk.flushed = 0);
        }
    }

    /// Closes a replica's connections. Its leader does not notice, and keeps the replica's last
    /// acknowledgement.
    fn disconnect(&mut self, id: u64) {
        for other in self.ids() {
            if matches!(self[other].role, Role::Follower { leader, .. } if leader == id || other == id)
            {
                self[other].role = Role::Idle;
            }
        }
    }

    /// Runs `script` on the elections of `ids`. A replica that learns a new term leaves its role.
    fn run(&mut self, scenario: &Scenario, script: Script, ids: &[u64]) -> Option<()> {
        let status = |replica: &Replica| match script {
            Script::Elect { .. } | Script::Rejoin => replica.log_status(&scenario.rules),
            Script::Change(_) => replica.role_status(&scenario.rules),
            _ => BrokerStatus::default(),
        };
        let participants: Vec<_> =
            ids.iter().map(|id| (&self[*id].node, status(&self[*id]))).collect();
        let may_roll_back = scenario.has(Fault::Rollback) && self.faults < scenario.faults;
        let watched = self.backup.as_ref().filter(|_| may_roll_back).map(|(of, _)| of.id);
        for node in exchange(&script, &participants, scenario.rules.disabled, watched)? {
            let id = node.id;
            if node.state.decision.term != self[id].decision().term {
                self.disconnect(id);
                self[id].role = Role::Idle;
            }
            self[id].node = node;
        }
        Some(())
    }

    fn learn(&mut self, scenario: &Scenario, id: u64, coordinator: u64) -> Option<()> {
        let mut ids = vec![coordinator, id];
        let is_new = self[id].node.is_new;
        ids.extend(self.ids().filter(|it| is_new && ![coordinator, id].contains(it)));
        self.run(scenario, Script::Update, &ids)?;
        if is_new && self.faults > 0 && !self[id].node.is_new {
            self.record(Event::Recovered);
        }
        Some(())
    }

    fn elect(&mut self, scenario: &Scenario, winner: u64, partitioned: Option<u64>) -> Option<()> {
        let members = &self.decision().members;
        let mut voters: Vec<u64> =
            self.ids().filter(|id| members.votes(*id) && Some(*id) != partitioned).collect();
        voters.sort_by_key(|id| (*id == winner) == scenario.has_separate_coordinator);
        self.run(scenario, Script::StartTerm { winner }, &voters)?;
        // Shorter logs report first, which gives `winner` its best chance.
        voters.sort_by_key(|id| {
            (
                self[*id].node.matched.is_none(),
                *id != winner,
                self[*id].log_status(&scenario.rules).position,
            )
        });
        // A timeout only adds possible winners, so it is assumed whenever the scenario allows it.
        let times_out = !voters.iter().any(|id| self[*id].is_restored);
        self.run(scenario, Script::Elect { winner, times_out }, &voters)?;
        self.elections += 1;
        self.record(partitioned.map_or(Event::ElectedByAll, |_| Event::ElectedByQuorum));
        if !self[winner].report().is_complete && self.faults > 0 {
            self.record(Event::ElectedIncomplete);
        }
        Some(())
    }

    fn lead(&mut self, scenario: &Scenario, id: u64) -> Option<()> {
        self.run(scenario, Script::BeginLeading, &[id])?;
        let replica = &mut self[id];
        let (term, end) = (replica.decision().term, replica.disk.log.end());
        let writer = id << 8 | replica.report().process;
        let includes_log = scenario.rules.disabled == Some(Disabled::ConvertedEpoch)
            && replica.disk.epochs.is_empty();
        replica.disk.epochs.begin_term(term, writer, (0, if includes_log { 0 } else { end }));
        let leader =
            Leader { start: end as u8, commit_point: 0, is_settled: false, stored: [0; 4] };
        (replica.role, replica.is_restored) = (Role::Leader(leader), false);
        if self.started_terms & 1 << term != 0 {
            self.violation = Some(Violation::SecondWriter);
        }
        self.started_terms |= 1 << term;
        self.record(Event::Led);
        self.advance_commit_point(scenario, id, leader);
        Some(())
    }

    fn append(&mut self, leader: u64) {
        let term = self[leader].decision().term;
        self[leader].disk.log.push(term as u8);
        self.appends += 1;
        self.record(Event::Appended);
    }

    fn release(&mut self, leader: u64) -> Option<()> {
        let to = self[leader].leader()?.commit_point;
        let disk = &mut self[leader].disk;
        (disk.log_start, disk.first) = (to, disk.first.max(to));
        self.released = self.released.max(to);
        self.record(Event::Released);
        Some(())
    }

    /// Gives a follower its leader's log start. A log that ends before that offset starts again there.
    fn follow_log_start(&mut self, id: u64, leader: u64) {
        let Disk { log, log_start, .. } = self[leader].disk;
        let disk = &mut self[id].disk;
        if disk.log.end() < log_start.into() {
            disk.log = log.prefix(log_start.into());
        }
        (disk.log_start, disk.first) = (disk.log_start.max(log_start), disk.first.max(log_start));
    }

    fn connect(&mut self, scenario: &Scenario, id: u64, leader: u64) -> Option<()> {
        self[leader].decision().members.all.get(&id)?;
        let (epochs, leader_end) = (self[leader].disk.epochs.clone(), self[leader].disk.log.end());
        let Disk { epochs: own, log, .. } = self[id].disk.clone();
        let is_related = log.end() == 0 || epochs.common(leader_end, &own, log.end()).is_some();
        if !is_related || epochs.is_older_than(&own) || own.conflicts_with(&epochs) {
            return None;
        }
        if let Some(at) = (scenario.rules.truncation_point)(&own, log.end(), &epochs, leader_end) {
            // As in Raft, a replica outside the quorum may still truncate for an earlier leader.
            if at < log.common(self.acknowledged_by(self[id].decision().term)) {
                self.violation = Some(Violation::AcknowledgedEntryTruncated);
            }
            let disk = &mut self[id].disk;
            (disk.log, disk.flushed) = (log.prefix(at), disk.flushed.min(at));
            self.record(Event::Truncated);
            return Some(());
        }
        let report = self[id].report();
        let target = (scenario.rules.catch_up_target)(&epochs, Some(leader_end));
        let target = (!report.is_complete || report.is_unverified).then_some(target);
        (self[id].disk.epochs, self[id].role) = (epochs, Role::Follower { leader, target });
        if let Role::Leader(leader) = &mut self[leader].role {
            leader.stored[id as usize - 1] = 0;
        }
        if std::mem::take(&mut self[id].disk.lacks_snapshot) {
            self.record(Event::SnapshotInstalled);
        }
        self.record(Event::Connected);
        Some(())
    }

    fn replicate(&mut self, id: u64) -> Option<()> {
        let Role::Follower { leader, .. } = self[id].role else { return None };
        let entry = self[leader].disk.log.entry(self[id].disk.log.end());
        self[id].disk.log.push(entry);
        self.record(Event::Replicated);
        Some(())
    }

    fn acknowledge(&mut self, scenario: &Scenario, id: u64) -> Option<()> {
        let Role::Follower { leader, target } = self[id].role else { return None };
        self.follow_log_start(id, leader);
        let held = self[id].disk.log.end();
        self.store(scenario, id, held);
        let mut state = self[leader].leader()?;
        state.stored[id as usize - 1] = held as u8;
        let commit_point = self.advance_commit_point(scenario, leader, state);
        // The commit point that the follower has received may be any earlier value.
        let has_caught_up = |target: u64| {
            (0..=commit_point).any(|seen| (scenario.rules.has_caught_up)(held, seen, target))
        };
        if target.is_some_and(has_caught_up) {
            self.run(scenario, Script::Complete, &[id])?;
            let replica = &mut self[id];
            let was_restarted = replica.report().process > 1;
            (replica.role, replica.is_restored) = (Role::Follower { leader, target: None }, false);
            self.record(if was_restarted { Event::CaughtUpAfterFault } else { Event::CaughtUp });
        }
        Some(())
    }

    /// Stores a replica's log up to `end` as the flush mode requires.
    fn store(&mut self, scenario: &Scenario, id: u64, end: u64) {
        if scenario.is_synced {
            self[id].disk.flushed = self[id].disk.flushed.max(end);
        }
    }

    /// Sets the state of leader `id`, acknowledges the entries that it may commit, and returns its
    /// commit point.
    fn advance_commit_point(&mut self, scenario: &Scenario, id: u64, mut leader: Leader) -> u64 {
        let (decision, log) = (self[id].decision(), self[id].disk.log);
        let (term, members) = (decision.term, &decision.members);
        let voters = self.ids().filter(|other| *other != id && members.votes(*other));
        let stored = voters.map(|voter| leader.stored[voter as usize - 1].into()).collect();
        let replicated = replicated_offset(stored, members.quorum() - 1, log.end());
        if (scenario.rules.may_commit)(replicated, leader.start.into()) {
            leader.is_settled = true;
            leader.commit_point = leader.commit_point.max(replicated as u8);
            self.store(scenario, id, replicated);
            self.record_acknowledged(log.prefix(replicated), term);
        } else if replicated > 0 {
            self.record(Event::CommitDeferred);
        }
        // An acknowledgement at or below the commit point has no further effect.
        leader.stored = leader.stored.map(|it| if it > leader.commit_point { it } else { 0 });
        self[id].role = Role::Leader(leader);
        leader.commit_point.into()
    }

    /// Commits an operator's `change`, or promotes a joining replica if there is none.
    fn change_members(
        &mut self,
        scenario: &Scenario,
        change: Option<Change>,
        event: Event,
    ) -> Option<()> {
        let decision = self.decision();
        let mut ids: Vec<u64> = decision.members.all.keys().copied().collect();
        ids.sort_by_key(|id| self[*id].node.matched.is_none() || self[*id].decision() != decision);
        self.run(scenario, Script::Change(change), &ids)?;
        self.changes += 1;
        self.record(event);
        Some(())
    }

    fn back_up(&mut self, scenario: &Scenario, id: u64) -> Option<()> {
        let mut stopped = self.clone();
        stopped.run(scenario, Script::Shutdown, &[id])?;
        let Replica { node, disk, .. } = stopped[id].clone();
        self.backup = Some((node, Disk { flushed: disk.log.end(), ..disk }));
        self.record(Event::BackedUp);
        Some(())
    }

    fn fail(&mut self, scenario: &Scenario, id: u64, fault: Fault, lost: u64) -> Option<()> {
        self.faults += 1;
        self.record(Event::Fault(fault));
        self.disconnect(id);
        let mut disk = self[id].disk.clone();
        let mut file = self[id].node.file.clone();
        match fault {
            Fault::Partition => return Some(()),
            Fault::Crash => {}
            Fault::Shutdown => {
                disk.flushed = disk.log.end();
                self.run(scenario, Script::Shutdown, &[id])?;
                file = self[id].node.file.clone();
            }
            Fault::PowerLoss => {
                disk.log = disk.log.prefix(disk.log.end() - lost);
                disk.flushed = disk.log.end();
                file.iter_mut().for_each(|it| it.boot_id = Some("earlier".into()));
            }
            Fault::Wipe => (disk, file) = Default::default(),
            Fault::LoseSnapshot => disk.lacks_snapshot = true,
            Fault::Trim => disk.first = disk.log.common(self.acknowledged()) as u8,
            Fault::RestoreLogOnly => (disk, file) = (self.backup.clone()?.1, None),
            Fault::Restore | Fault::Rollback | Fault::RestoreGroup | Fault::MoveGroup => {
                let (node, backup) = self.backup.clone()?;
                (disk, file) = (backup, node.file.clone());
                if fault != Fault::Rollback && scenario.rules.disabled != Some(Disabled::Identity) {
                    file = file.map(PersistentState::into_restored);
                }
            }
        }
        self.restart(scenario, id, disk, file);
        let others: Vec<u64> = self.ids().filter(|other| *other != id).collect();
        for &other in &others {
            if fault == Fault::RestoreGroup {
                self.restart(scenario, other, Disk::default(), None);
            } else if fault == Fault::MoveGroup {
                let file = self[other].node.file.clone().map(PersistentState::into_restored);
                self.restart(scenario, other, self[other].disk.clone(), file);
            }
        }
        if fault == Fault::Rollback && scenario.reaches_peers_after_rollback {
            self.run(scenario, Script::Rejoin, &[vec![id], others].concat())?;
            self[id].is_restored = !self[id].node.is_new;
            if self[id].report().is_restored {
                self.record(Event::RollbackRecognised);
            }
        }
        self.forget_destroyed_entries();
        Some(())
    }

    fn restart(&mut self, scenario: &Scenario, id: u64, disk: Disk, file: Option<PersistentState>) {
        let acknowledged = self.acknowledged();
        if disk.log.common(acknowledged) < self[id].disk.log.common(acknowledged) {
            self.record(Event::LostAcknowledgedEntry);
        }
        let node = start_node(scenario, id, file, 1 + u64::from(self.faults));
        let replica = &mut self[id];
        (replica.disk, replica.node, replica.role) = (disk, node, Role::Idle);
    }
}
