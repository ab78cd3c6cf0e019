//! A replica group: follows the election's decisions, and reports the broker's status to it.

use std::sync::Arc;
use std::time::Duration;

use election::epochs::{Epochs, PROMOTION};
use election::identity::Provenance;
use election::startup::{Evidence, StoreMode, assess};
use election::{BrokerStatus, LogPosition, Voter};
use runtime::{Boxed, Stream};

use crate::consensus::{Candidate, Election};
use crate::frame::Frame;
use crate::node::Ha;
use crate::outage_log::Stage;
use crate::replica_state::ReplicaStateError;

/// The interval at which a leader checks its state. A leader with a defect also replicates for this
/// long before it steps down, so that a follower has the whole log and can be elected.
const DEFECT_INTERVAL: Duration = Duration::from_millis(200);

impl Ha {
    /// Sets whether another voter should lead. A leader then hands over to a whole voter that has
    /// caught up and has no such preference. The setting outlives role changes; a pair ignores it.
    pub fn set_prefers_to_follow(&self, prefers: bool) {
        if let Some(election) = self.election() {
            election.set_prefers_to_follow(prefers);
        }
    }

    /// Like [`Ha::set_prefers_to_follow`], but this member still succeeds a leader with that preference.
    pub fn set_impaired(&self, is_impaired: bool) {
        if let Some(election) = self.election() {
            election.set_impaired(is_impaired);
        }
    }

    /// Returns the last term that this role has led, or `None` on a follower and in a pair.
    pub fn leader_term(&self) -> Option<u64> {
        self.0.replicas.leader_term()
    }

    /// Returns the status of the other voters, or an empty list in a pair.
    pub fn voters(&self) -> Vec<Voter> {
        self.election().map(Election::voters).unwrap_or_default()
    }

    /// Returns an error if a truncation at `offset` would remove records that no leader may lack.
    pub(crate) fn check_truncation(&self, offset: u64) -> Result<(), String> {
        let committed = self.0.store.visible().reached();
        if offset >= committed || !self.election().is_some_and(Election::are_commits_final) {
            return Ok(());
        }
        Err(format!(
            "the leader lacks the committed records from offset {offset} to {committed}, so another \
             member's disk was rolled back; save them with `hotfire store dump`, then move this \
             store aside and restart with an empty store"
        ))
    }

    /// Completes shortly after a leader has found a defect in its state.
    async fn wait_for_state_defect(&self) -> String {
        loop {
            let defect = self.0.tables.state_defect();
            self.0.handles.clock.sleep(DEFECT_INTERVAL).await;
            if let Some(cause) = defect {
                return cause;
            }
        }
    }

    /// Returns the address of the elected leader, unless this member is elected.
    pub(crate) fn find_elected(&self, election: &Election) -> Option<String> {
        let leader = election.leader().1.filter(|(id, _)| *id != election.id());
        if leader.is_none() {
            let cause = election.refusal().unwrap_or_else(|| "no leader is elected".to_owned());
            self.record_failure(Stage::Search, None, cause);
        }
        let (id, address) = leader?;
        if !election.may_follow(id) {
            let cause = election.refusal().unwrap_or_else(|| {
                format!("waiting for an election connection from the leader at {address}")
            });
            self.record_failure(Stage::Search, Some(&address), cause);
            return None;
        }
        Some(address)
    }

    /// Makes this member incomplete if the store's recovery has truncated a corrupt log tail.
    pub(crate) async fn record_lost_tail(&self) -> Result<(), ReplicaStateError> {
        let mut evidence = Evidence::default();
        evidence.has_lost_tail = self.0.store.has_lost_tail();
        let verdict = assess(&evidence, StoreMode::Group);
        if let Some(election) = self.election()
            && verdict.may_lack_acknowledged.is_some()
            && election.mark_incomplete().await?
        {
            let cleared = self.0.store.clear_lost_tail().await;
            cleared
                .map_err(|source| ReplicaStateError::Disk { path: "lost-tail".into(), source })?;
        }
        Ok(())
    }

    /// Starts the epoch of the term for which this member was elected. Returns false if that term
    /// has ended.
    pub(crate) async fn lead_term(&self, election: &Election) -> Result<bool, ReplicaStateError> {
        let Some(term) = election.begin_to_lead().await? else { return Ok(false) };
        let log = (self.0.store.min_offset().0, self.0.store.replicated_to());
        let writer = self.0.handles.rng.stream("ha/writer").next_u64();
        self.update_state(|state| state.epochs.begin_term(term, writer, log)).await?;
        self.update_state(|state| state.attach(true)).await?;
        self.establish_identity().await;
        runtime::sometimes!("ha: a leader began its epoch");
        self.0.replicas.lead(term, log.1);
        runtime::sim_assert!(
            self.epoch() == Epochs::of_term(term),
            "the leader of term {term} writes in another epoch"
        );
        runtime::sim_assert!(
            self.state().epochs.last().is_some_and(|it| it.writer == writer && it.start <= log.1),
            "the leader of term {term} did not start its own epoch"
        );
        tracing::info!(term, start = log.1, "this member is now the leader");
        Ok(true)
    }

    /// Applies election results. Requests a broker restart when this member gains or loses
    /// leadership, or accepts a loss as a leader, because only a new role records the lost tail.
    pub(crate) async fn watch_election(self, election: Election) {
        while !self.0.ended.is_stopped() {
            let count = election.decisions();
            let (term, leader) = election.leader();
            let own_term = self.0.replicas.leader_term();
            let is_other = leader.is_some_and(|(id, _)| id != election.id());
            let was_removed = election.refusal().is_some();
            let takeover = |term: u64| Epochs::of_term(term) / PROMOTION;
            if own_term.is_some_and(|own| own < term) && is_other
                || own_term.is_some_and(|own| takeover(own) < takeover(term))
                || own_term.is_some() && was_removed
                || own_term.is_none() && election.is_chosen()
            {
                return self.0.changed.stop();
            }
            if own_term.is_some() && election.is_chosen() {
                match self.lead_term(&election).await {
                    Ok(_) => election.set_candidate(Some(Arc::new(self.clone()))),
                    Err(error) => {
                        tracing::error!(
                            %error,
                            "failed to start the new term; restarting the broker"
                        );
                        return self.0.changed.stop();
                    }
                }
            }
            tokio::select! {
                biased;
                () = self.0.ended.stopped() => {}
                () = election.wait_for_decision(count) => {}
                cause = self.wait_for_state_defect(), if own_term.is_some() => {
                    tracing::error!(cause, "the leader's state has a defect; stepping down");
                    return self.0.changed.stop();
                }
            }
        }
    }

    fn is_stalled(&self) -> bool {
        let (store, now) = (&self.0.store, self.0.handles.clock.monotonic());
        let (held, mut progress) = (store.held().reached(), self.0.disk_progress.lock());
        if progress.is_none_or(|(last, _)| last != held) || held >= store.appended().reached() {
            *progress = Some((held, now));
        }
        // With ASYNC_FLUSH, `held` does not wait for an fsync, so only the store notices the stall.
        store.is_fsync_stalled()
            || progress.is_some_and(|(_, since)| now.since(since) > self.0.config.silence_max)
    }
}

impl Candidate for Ha {
    fn broker_status(&self) -> BrokerStatus {
        let end = self.0.store.replicated_to();
        let epoch = self.state().epochs.number_at(end);
        runtime::always!(
            self.state().epochs.start_of(epoch).is_none_or(|start| start <= end),
            "a member reported epoch {epoch}, which its log does not reach"
        );
        let mut status = BrokerStatus::default();
        status.position = Some(LogPosition { epoch, end });
        status.used_term = self.state().epochs.highest_term();
        status.leader_term = self.0.replicas.leader_term();
        status.is_settled = self.0.replicas.is_settled();
        status.is_stalled = self.is_stalled();
        status.lacks_quorum = !self.0.replicas.has_quorum();
        status.has_state_defect = self.0.tables.state_defect().is_some();
        status.is_trimmed = self.trimmed_range().is_some();
        status.log_start = self.0.store.min_offset().0;
        status.commit_point = self.0.store.visible().reached();
        status.has_spare_space = self.0.store.has_spare_space();
        status.prefers_to_follow = self.0.store.log_defect().is_some();
        if let Some(position) = self.detached_at() {
            status.position = status.position.min(Some(position));
            status.commit_point = 0;
            status.prefers_to_follow = true;
        }
        status
    }

    fn provenance(&self) -> Provenance {
        Ha::provenance(self)
    }

    fn serve_peer(&self, first: Frame, stream: Stream) -> Boxed<'_, ()> {
        Box::pin(async move { _ = self.serve(Some(first), stream).await })
    }
}
