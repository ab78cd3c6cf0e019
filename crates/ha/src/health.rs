//! Reports a replica's status and readiness.

use protocol::replication::{Member, Status};

use crate::consensus::Election;
use crate::node::Ha;

impl Ha {
    /// Returns the replication status of this broker and its followers.
    pub fn status(&self) -> Status {
        let config = &self.0.config;
        let master = self.link().clone();
        let epoch = self.state().epochs.reached(self.0.store.replicated_to());
        let waiting = self.election().and_then(Election::waiting_for);
        let error = match (master.last_error.or_else(|| self.lacks_majority()), waiting) {
            (Some(error), Some(waiting)) if !config.leads => Some(format!("{error}; {waiting}")),
            (error, _) => error,
        };
        Status {
            id: config.id,
            address: config.address.clone(),
            leads: config.leads,
            sync: config.copies.is_some(),
            epoch: epoch.map_or(0, |epoch| epoch.number),
            epoch_start: epoch.map_or(0, |epoch| epoch.start),
            end: self.0.store.appended().reached(),
            master: master.address.filter(|_| !config.leads).map(|at| (at, master.is_connected)),
            trouble: error,
            replicas: self.0.replicas.list(),
            members: self.election().map(Election::members).unwrap_or_default(),
            number: self.election().map(Election::id),
        }
    }

    /// Returns a description of the unreachable members if this leader has no quorum and cannot
    /// acknowledge messages.
    pub fn lacks_majority(&self) -> Option<String> {
        let election = self.election().filter(|_| self.0.config.leads)?;
        if self.0.replicas.has_quorum() {
            return None;
        }
        let silent = |member: &Member| match member.silent_ms {
            None => format!("{} has not been seen since this broker started", member.address),
            Some(ms) => format!("{} was last seen {} s ago", member.address, ms / 1_000),
        };
        let members: Vec<String> = election.members().iter().map(silent).collect();
        Some(format!(
            "no quorum: a majority of the replica group is unreachable: {}",
            members.join("; ")
        ))
    }

    /// Returns the reason if this broker's replica group has no quorum, or if this broker is a
    /// slave or follower that is not replicating.
    pub fn not_ready_reason(&self) -> Option<String> {
        if self.0.config.leads {
            return self.lacks_majority();
        }
        let link = self.link().clone();
        if !link.is_connected {
            let cause = link.last_error.as_deref().unwrap_or("not yet connected to the master");
            return Some(format!("this broker is not replicating: {cause}"));
        }
        // A follower stays connected to a leader that has lost its quorum.
        let election = self.election()?;
        let silence_max_ms = self.0.config.silence_max.as_millis() as u64;
        let is_recent = |it: &Member| it.silent_ms.is_some_and(|ms| ms <= silence_max_ms);
        let others = election.members().into_iter().filter(is_recent).map(|it| it.id);
        let reachable = others.chain([election.id()]).filter(|id| election.votes(*id)).count();
        let needed = election.majority();
        (reachable < needed).then(|| {
            format!("no quorum: {reachable} voters are reachable, but the group needs {needed}")
        })
    }
}
