//! Reports a replica's status and readiness.

use std::collections::BTreeSet;
use std::ops::Range;

use protocol::replication::{Member, NO_QUORUM, Status};

use crate::consensus::Election;
use crate::node::Ha;
use crate::replica_state::UNKNOWN_END;

impl Ha {
    /// The reason why a member is not ready while [`Ha::is_catching_up`] returns true.
    pub const CATCHING_UP: &str = "this member has not caught up since it restarted";

    /// Returns true if this follower has been behind its leader ever since it restarted. Its disk may
    /// be a snapshot that no peer has recognised.
    pub fn is_catching_up(&self) -> bool {
        self.election().is_some_and(Election::is_unverified)
            && self.leader_progress() > Some(self.0.store.replicated_to())
    }

    /// Returns the replication status of this broker and its followers.
    pub fn status(&self) -> Status {
        let config = &self.0.config;
        let master = self.link().clone();
        let epoch = self.state().epochs.reached(self.0.store.replicated_to());
        let waiting = self.election().and_then(Election::waiting_for);
        let waiting = waiting.map(|it| it.replace(election::BROKER_NAME_PLACEHOLDER, &config.name));
        let error = match (master.last_error.or_else(|| self.lacks_majority()), waiting) {
            (Some(error), Some(waiting)) if !config.leads || self.0.replicas.is_deposed() => {
                Some(format!("{error}; {waiting}"))
            }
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

    /// Returns the cause and the remedy if this replica lacks data that a leader must have.
    pub fn defect(&self) -> Option<String> {
        if let Some(cause) = self.0.tables.state_defect() {
            return Some(format!("{cause}; a snapshot from a whole leader repairs this replica"));
        }
        if let Some(cause) = self.0.store.log_defect() {
            return Some(cause);
        }
        if let Some(Range { start, end }) = self.trimmed_range() {
            let remedy = if self.0.config.leads {
                "see `hotfire cluster check` for the ways to recover it"
            } else {
                "wait until that range expires, or free disk space and restart the replica with an \
                 empty store, but only while the others have a leader"
            };
            return Some(format!(
                "this replica lacks the log from offset {start} to {end}, which the leader has not \
                 released; {remedy}"
            ));
        }
        if self.detached_at().is_some() && !self.0.config.leads {
            let cause = "this replica has run without its replication settings; keep the other \
                         replicas running until it has caught up";
            return Some(cause.to_owned());
        }
        let (end, target) = (self.0.store.replicated_to(), self.state().catch_up_to);
        if let Some(target) = target.filter(|target| *target > end && self.election().is_none()) {
            if self.state().epochs.is_empty() {
                return Some(self.describe_rocketmq_gap(end, target));
            }
            let progress = match target {
                UNKNOWN_END => "has not reached its master".to_owned(),
                _ => format!("has reached offset {end} of {target}"),
            };
            return Some(format!(
                "this slave began with an empty, restored or moved store and {progress}, so it \
                 may lack acknowledged messages; run the master until it has caught up"
            ));
        }
        self.election().filter(|election| !election.is_complete()).map(|_| {
            "this replica may lack acknowledged messages (new disk, restore or power loss); keep \
             the other members running until it has caught up"
                .to_owned()
        })
    }

    /// Describes the log that a RocketMQ master has reported but not sent. A busy master is always
    /// slightly ahead, so this gap prevents only a promotion.
    pub fn reported_gap(&self) -> Option<String> {
        let end = self.0.store.replicated_to();
        let reported = self.link().rocketmq_end;
        let has_gap = reported > end && self.state().epochs.is_empty();
        has_gap.then(|| self.describe_rocketmq_gap(end, reported))
    }

    /// Describes the gap of a slave of RocketMQ, whose log ends at `end` instead of `target`.
    fn describe_rocketmq_gap(&self, end: u64, target: u64) -> String {
        let reported = self.link().rocketmq_end;
        let gap = match target {
            UNKNOWN_END if reported > end => {
                format!(
                    "stopped replicating at offset {end}, and its master has reached {reported}"
                )
            }
            UNKNOWN_END => {
                format!("stopped replicating at offset {end} while its master was running")
            }
            _ => format!("has reached offset {end}, and its master has reached {target}"),
        };
        format!(
            "this slave {gap}, so it may lack acknowledged messages; run the master until the slave \
             has caught up"
        )
    }

    /// Returns the addresses of the members, or of the earlier slaves, that `status` does not list as
    /// connected to this leader. A member that has never connected has only its peer address.
    pub fn disconnected_followers(&self, status: &Status) -> BTreeSet<String> {
        let mut expected = self.0.replicas.addresses.lock().clone();
        if status.number.is_some() {
            let members = status.members.iter().map(|it| (it.id.cast_signed(), &it.address));
            expected =
                members.map(|(id, peer)| (id, expected.get(&id).unwrap_or(peer).clone())).collect();
        }
        expected.retain(|id, address| {
            status.leads && status.replicas.iter().all(|it| it.id != *id && it.address != *address)
        });
        expected.into_values().collect()
    }

    /// Returns the log end that follower `id` has last reported to this leader, if it has connected.
    pub fn follower_end(&self, id: u64) -> Option<u64> {
        self.0.replicas.last_end(id.cast_signed())
    }

    /// Returns true if the log has records but no epochs, so that it matches no other replica's log.
    pub fn has_unknown_history(&self) -> bool {
        let has_records = self.0.store.replicated_to() > self.0.store.min_offset().0;
        has_records && self.state().epochs.is_empty()
    }

    /// Returns the range between the replicated log start and this log's start, unless it is empty.
    pub(crate) fn trimmed_range(&self) -> Option<Range<u64>> {
        // Read the local start first, because a release raises the replicated start before it deletes.
        let first = self.0.store.min_offset().0;
        Some(self.0.store.log_start()?..first).filter(|range| !range.is_empty())
    }

    /// Returns the reason if this elected leader must reject requests, because it has no quorum or its
    /// state has a defect.
    pub fn lacks_majority(&self) -> Option<String> {
        let election = self.election().filter(|_| self.0.config.leads)?;
        if let Some(cause) = self.0.tables.state_defect() {
            return Some(format!("this leader is stepping down: {cause}"));
        }
        if self.0.replicas.has_quorum() {
            return None;
        }
        let silent = |member: &Member| match member.silent_ms {
            None => format!("{} has not been seen since this broker started", member.address),
            Some(ms) => format!("{} was last seen {} s ago", member.address, ms / 1_000),
        };
        let members: Vec<String> = election.members().iter().map(silent).collect();
        Some(format!(
            "{NO_QUORUM}: a majority of the replica group is unreachable or not replicating: {}",
            members.join("; ")
        ))
    }

    /// Returns the reason if this broker's replica group has no quorum, if this broker is an elected
    /// leader that lacks unreleased segments, or if it is a slave or follower that is not replicating
    /// or has a [defect](Ha::defect).
    pub fn not_ready_reason(&self) -> Option<String> {
        if self.0.config.leads {
            // A member can delete unreleased segments while it takes over, or when its disk is full.
            let is_trimmed = self.election().is_some() && self.trimmed_range().is_some();
            return self.lacks_majority().or_else(|| is_trimmed.then(|| self.defect())?);
        }
        let link = self.link().clone();
        if !link.is_connected {
            let cause = link.last_error.as_deref().unwrap_or("not yet connected to the master");
            let defect = self.defect().map(|it| format!("; {it}")).unwrap_or_default();
            return Some(format!("this broker is not replicating: {cause}{defect}"));
        }
        if let Some(defect) = self.defect() {
            return Some(defect);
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
