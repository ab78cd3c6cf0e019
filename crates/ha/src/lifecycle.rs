//! Starts and stops a replica's tasks, and selects the code of its replication mode.

use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use runtime::sync::race;
use store::ReplicateError;

use crate::config::Foreign;
use crate::follower::{BACKOFF, FollowError};
use crate::mode::Mode;
use crate::node::{Ha, Shared};
use crate::outage_log::Stage;
use crate::replica_state::{AssignedRole, ReplicaStateError};

/// The backoff before a follower reconnects. It is short because a newly elected leader is about to
/// start.
const BACKOFF_FOR_LEADER: Duration = Duration::from_millis(10);
/// The limit of that backoff, which grows until the follower connects or the election decides again.
const BACKOFF_FOR_LEADER_MAX: Duration = Duration::from_millis(200);
/// The time after a decision in which that backoff does not grow, because sends wait for the new leader.
const ROLE_CHANGE_TIME: Duration = Duration::from_secs(1);
/// The backoff after a record was rejected twice. It is long enough for a leader that has no other
/// follower to step down.
const BACKOFF_AFTER_REJECTION: Duration = Duration::from_secs(5);

impl Ha {
    /// Prepares a master or leader to accept messages, and must be called before any append. A
    /// replicated master recovers its lost log tail from its slaves and starts an epoch. Returns
    /// false if the broker must reopen its store and start again, because another broker has taken
    /// over or because a log tail was recovered.
    ///
    /// Call [`Ha::listen`] first, so that two masters that start at the same time detect each
    /// other.
    ///
    /// # Errors
    /// Returns an error if the new epoch cannot be persisted.
    pub async fn take_the_lead(&self) -> Result<bool, ReplicaStateError> {
        self.record_lost_tail().await?;
        self.record_detachment().await?;
        match &self.0.mode {
            _ if !self.0.config.leads => Ok(true),
            Mode::Group(election) => self.lead_term(election).await,
            Mode::Pair => self.lead_pair().await,
        }
    }

    /// Starts the replication tasks for this broker's role. The broker's tables must already be
    /// loaded.
    pub fn begin(&self) {
        self.0.started.stop();
        if let Mode::Group(election) = &self.0.mode {
            runtime::sim_assert!(
                self.0.config.leads == self.0.replicas.leader_term().is_some(),
                "a replica's role disagrees with its term"
            );
            self.spawn("ha.obey", self.clone().watch_election(election.clone()));
            election.set_candidate(Some(Arc::new(self.clone())));
        }
        if !self.0.config.leads {
            self.spawn("ha.follow", self.clone().repair_during(self.clone().run_follower()));
            return;
        }
        self.spawn("ha.agree", self.clone().repair_during(self.clone().track_commit_point()));
        if let Mode::Pair = self.0.mode {
            self.spawn("ha.ask", self.clone().probe_peers());
        }
    }

    fn spawn(&self, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        let task = self.0.handles.tasks.grouped().spawn(name, task);
        self.0.tasks.lock().push(task);
    }

    /// Starts accepting connections from other replicas.
    ///
    /// # Errors
    /// Returns an error if `address` cannot be bound.
    pub async fn listen(&self, address: &str) -> io::Result<()> {
        // In a replica group, the election owns the listener and forwards replication connections.
        if let Mode::Pair = self.0.mode {
            let listener = self.0.handles.net.listen(address).await?;
            self.spawn("ha.listen", self.clone().accept_loop(listener));
        }
        Ok(())
    }

    /// Durably promotes this slave to master, which completes [`Ha::changed`]. In a replica group,
    /// requests a leadership transfer to this member instead.
    ///
    /// # Errors
    /// Returns an error if the new role cannot be persisted. The broker then remains a slave.
    pub async fn promote(&self) -> Result<(), ReplicaStateError> {
        match &self.0.mode {
            Mode::Group(election) => election.transfer_to(election.id()),
            Mode::Pair => self.assign_role(AssignedRole::Master).await?,
        }
        Ok(())
    }

    /// Stops all tasks and closes all connections.
    pub async fn shutdown(&self) {
        if let Mode::Group(election) = &self.0.mode {
            election.set_candidate(None);
        }
        self.0.ended.stop();
        let tasks = std::mem::take(&mut *self.0.tasks.lock());
        for task in tasks {
            task.join().await;
        }
    }

    /// Recomputes the commit point whenever the local log advances, and periodically to detect
    /// unresponsive slaves.
    async fn track_commit_point(self) {
        let Shared { store, handles, config, ended, .. } = &*self.0;
        loop {
            let held = store.held().reached();
            self.0.replicas.advance_commit_point();
            tokio::select! {
                biased;
                () = ended.stopped() => {}
                _ = store.held().wait(held + 1) => {}
                () = handles.clock.sleep(config.heartbeat) => {}
            }
            if ended.is_stopped() || store.held().closed().is_some() {
                return;
            }
        }
    }

    /// Replicates from the current leader, reconnecting as needed, until shutdown or a role change.
    async fn run_follower(self) {
        let Shared { store, handles, mode, ended, changed, .. } = &*self.0;
        let (least, most) = match mode {
            Mode::Pair => (BACKOFF, BACKOFF),
            Mode::Group(_) => (BACKOFF_FOR_LEADER, BACKOFF_FOR_LEADER_MAX),
        };
        let (mut backoff, mut rejected_at) = (least, None);
        // Except after a restart, a decision has started this role.
        let now = || handles.clock.monotonic();
        let mut decided_at = mode.election().filter(|it| !it.is_unverified()).map(|_| now());
        loop {
            let decision = mode.next_decision();
            tokio::select! {
                biased;
                () = ended.stopped() => {}
                () = changed.stopped() => {}
                has_connected = self.follow_once(&mut rejected_at) => if has_connected { backoff = least },
            }
            // An attempt can be cancelled after it has scheduled a truncation.
            if store.is_truncation_pending() {
                changed.stop();
            }
            if ended.is_stopped() || changed.is_stopped() {
                return;
            }
            tokio::select! {
                biased;
                () = ended.stopped() => return,
                () = decision => decided_at = Some(now()),
                () = handles.clock.sleep(backoff) => {}
            }
            let is_recent = decided_at.is_some_and(|at| now().since(at) < ROLE_CHANGE_TIME);
            backoff = if is_recent { least } else { most.min(backoff * 2) };
        }
    }

    /// Returns the leader's address, and its log range if it is a RocketMQ master.
    async fn find_leader(&self) -> Option<(String, Option<Range<u64>>)> {
        if let Mode::Group(election) = &self.0.mode {
            return Some((self.find_elected(election)?, None));
        }
        let foreign = self.0.tables.foreign_master().await;
        let is_running =
            matches!(foreign, Foreign::Yes(_)) || self.0.tables.master_denial().is_some();
        if is_running && let Err(cause) = self.record_unknown_gap().await {
            self.record_failure(Stage::Replication, None, cause);
            return None;
        }
        let known = self.link().address.clone();
        match (foreign, known) {
            (Foreign::Yes(range), Some(master)) => Some((master, Some(range))),
            (foreign, _) => Some((self.find_master(foreign == Foreign::No).await?, None)),
        }
    }

    /// Replicates over one connection. `rejected_at` is the term and the offset of the last record
    /// that the store rejected. Returns true if the leader accepted the connection.
    async fn follow_once(&self, rejected_at: &mut Option<(Option<u64>, u64)>) -> bool {
        let (mode, term) = (&self.0.mode, self.0.mode.term());
        let Some((leader, rocketmq)) = self.find_leader().await else { return false };
        let ended = match rocketmq {
            Some(range) => {
                self.follow_rocketmq(&leader, range).await.map_err(FollowError::RocketMq)
            }
            None => tokio::select! {
                biased;
                () = mode.wait_for_term_end(term) => Ok(()),
                ended = self.follow(&leader, term) => ended,
            },
        };
        let has_connected = std::mem::take(&mut self.link().is_connected);
        let error = match ended {
            Ok(()) => return has_connected,
            Err(FollowError::Changed) => {
                self.0.changed.stop();
                return has_connected;
            }
            Err(error) => error,
        };
        self.record_failure(Stage::Replication, Some(&leader), error.to_string());
        if let FollowError::Append(ReplicateError::Misfit { at, .. }) = error
            && rejected_at.replace((term, at.0)) == Some((term, at.0))
        {
            let backoff = self.0.handles.clock.sleep(BACKOFF_AFTER_REJECTION);
            race(mode.wait_for_term_end(term), backoff).await;
        }
        has_connected
    }
}
