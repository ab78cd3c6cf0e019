//! The follower side of replication: appends the leader's log and acknowledges progress.
//!
//! A starting master uses the same code to recover a lost log tail from its slaves.

use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use election::commit_point::{catch_up_target, has_caught_up};
use election::epochs::{Epochs, PROMOTION, SKIPPED_TERMS_MIN};
use runtime::Stream;
use runtime::sync::yield_now;
use store::{AppendError, ExpiredOffsets, Part, ReplicateError};
use tokio::io::{BufReader, split};

use crate::frame::{self, Frame, Hello, Reader, Refused, WINDOW_LEN, Welcome, Writer};
use crate::legacy::apply_table;
use crate::node::Ha;
use crate::replica_state::UNKNOWN_END;

/// The backoff before a slave looks for its master again.
pub(crate) const BACKOFF: Duration = Duration::from_millis(500);
/// The backoff before an append is retried on a full or overloaded disk.
const BACKOFF_WHILE_BUSY: Duration = Duration::from_millis(100);

/// The reason why replication from a master stopped or could not start.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FollowError {
    #[error("lost the connection to the master: {0}")]
    Io(#[from] io::Error),
    #[error("replication was refused: {0}")]
    Refused(String),
    #[error("{0}")]
    Append(#[from] ReplicateError),
    #[error("{0}")]
    RocketMq(String),
    #[error("failed to apply a metadata table from the master: {0}")]
    Table(String),
    #[error("failed to install the snapshot from the master: {0}")]
    Snapshot(String),
    #[error("the peer is a master with an older epoch, or is changing its role")]
    NotYetFollower,
    /// The role or the log has changed, and the broker must restart.
    #[error("the role or the log has changed; the broker must restart")]
    Changed,
}

impl Ha {
    /// Returns the highest log offset that the leader has reported, if this follower is connected.
    pub fn leader_progress(&self) -> Option<u64> {
        let link = self.link();
        link.is_connected.then_some(link.progress)
    }

    /// Connects to `address` and performs the replication handshake.
    pub(crate) async fn handshake(
        &self,
        address: &str,
        hello: Hello,
    ) -> io::Result<(Stream, Result<Welcome, Refused>)> {
        match self.0.auth.request(address, Frame::Hello(hello), self.0.config.silence_max).await? {
            (Frame::Welcome(welcome), stream) => Ok((stream, Ok(welcome))),
            (Frame::Refused(refused), stream) => Ok((stream, Err(refused))),
            _ => Err(io::ErrorKind::InvalidData.into()),
        }
    }

    /// Replicates from `master` over one connection. In a replica group, `term` is the term in
    /// which the master was elected.
    pub(crate) async fn follow(&self, master: &str, term: Option<u64>) -> Result<(), FollowError> {
        let Self(shared) = self;
        let idle_from = self.idle_from().await;
        let hello = frame::Hello { idle_from, ..self.hello(false) };
        let (mut stream, response) = self.handshake(master, hello.clone()).await?;
        let mut welcome = match response {
            Ok(welcome) => welcome,
            Err(refused) => return self.handle_refusal(&hello, refused).await,
        };
        self.check_leader(&hello.epochs, &welcome.epochs)?;
        let ranked = self.ranked_epochs(&hello.epochs);
        let number = welcome.epochs.last().map_or(0, |epoch| epoch.number);
        if term.is_some_and(|term| number != Epochs::of_term(term)) {
            return Err(FollowError::Refused(
                "the elected leader has not started its term yet".into(),
            ));
        }
        if welcome.snapshot_follows == Some(true) {
            stream = self.install_snapshot(stream, &welcome).await?;
        }
        if let Some(theirs) = welcome.expired.take() {
            shared.store.adopt_expired_offsets(&theirs).await.map_err(ReplicateError::Disk)?;
            // A follower has no way to compare its queues with earlier leaders again.
            shared.conflicts.lock().clear();
            let own = self.expired_offsets(theirs.position, false).await?;
            self.compare_queues(&welcome.address, theirs);
            if !own.topics.is_empty() {
                frame::write(&mut stream, &Frame::Expired(own)).await?;
            }
        }
        if let Some(start) = welcome.log_start.filter(|_| self.may_have_own_releases(&welcome)) {
            shared.store.revoke_releases(start).await.map_err(ReplicateError::Disk)?;
        }
        let saved = self.update_state(|state| {
            state.epochs.replace_with(&welcome.epochs, hello.first);
            state.sync = welcome.sync;
            state.was_slave = term.is_none();
            // Two masters can use the same epoch number.
            state.handover_epoch = None;
            state.master_stopped_at = None;
            state.attach(term.is_some());
            let is_new = term.is_none() && hello.first == hello.end;
            // A slave that has discarded its expired log can still have an earlier, reached target.
            let pending = state.catch_up_to.filter(|target| *target > hello.end);
            let target = pending.or(is_new.then_some(UNKNOWN_END));
            state.catch_up_to = target.min(welcome.end).filter(|end| *end > hello.end);
            for peer in welcome.peers.iter().filter(|peer| **peer != shared.config.ha_address) {
                state.add_peer(peer);
            }
        });
        // Persist the epochs before appending any data, because a log without its epochs has an
        // unknown history.
        saved.await.map_err(|error| FollowError::Io(io::Error::other(error)))?;
        if let Some(log_id) = &welcome.log_id {
            self.record_identity(log_id.clone()).await;
        }
        self.link().client_address.clone_from(&welcome.address);
        self.link().record_version = Some(welcome.record_version);
        self.link().progress = welcome.end.unwrap_or(0);
        if let Some(start) = welcome.log_start {
            // The next leader may continue the log at this follower's end.
            shared.store.release_to(start.min(hello.end));
        }
        self.record_connected(master);
        shared.store.set_awaits_releases(self.leader_record_version() > Some(1));
        runtime::sim_check!(self.check_following(&hello, &ranked, &welcome));
        runtime::sometimes!("ha: a follower saved its leader's epochs");
        tracing::info!(master, from = hello.end, "following the master");
        self.replicate_from(stream, &welcome, term).await
    }

    /// Installs the snapshot that follows `welcome`, and returns the stream.
    async fn install_snapshot(
        &self,
        stream: Stream,
        welcome: &Welcome,
    ) -> Result<Stream, FollowError> {
        let (tables, mut reader) = (&self.0.tables, self.snapshot_reader(stream));
        let installed = match self.uses_chunks(welcome.record_version) {
            true => tables.install_chunks(&mut reader).await,
            false => tables.install(reader.next_chunk().await?.unwrap_or_default()).await,
        };
        installed.map(|()| reader.stream).map_err(FollowError::Snapshot)
    }

    /// Appends and acknowledges the log of the replica that sent `welcome`.
    pub(crate) async fn replicate_from(
        &self,
        stream: Stream,
        welcome: &Welcome,
        term: Option<u64>,
    ) -> Result<(), FollowError> {
        let ((mut from, mut to), commit_point) = (split(stream), AtomicU64::new(0));
        tokio::select! {
            biased;
            ended = self.receive(&mut from, &commit_point) => ended,
            ended = self.send_acks(&mut to, &commit_point, welcome, term) => Ok(ended?),
        }
    }

    /// Checks that this follower may append the log of the leader that sent `welcome`.
    fn check_following(&self, hello: &Hello, ranked: &Epochs, welcome: &Welcome) {
        let store = &self.0.store;
        runtime::sim_assert!(!self.0.config.leads, "a leader follows another leader");
        runtime::sim_assert!(
            self.state().epochs.ends_with(&welcome.epochs),
            "a follower lacks its leader's epochs"
        );
        runtime::sim_assert!(
            !store.is_truncation_pending(),
            "a follower appends to a divergent log"
        );
        runtime::sim_assert!(
            store.appended().reached() <= hello.end,
            "the log grew during the handshake"
        );
        runtime::sim_assert!(
            !welcome.epochs.is_older_than(ranked),
            "a follower accepted a stale leader"
        );
        let common =
            welcome.epochs.common(welcome.end.unwrap_or(u64::MAX), &hello.epochs, hello.end);
        runtime::sim_assert!(
            hello.first == hello.end || common == Some(hello.end),
            "a follower's log ends at {}, but matches its leader's only up to {common:?}",
            hello.end
        );
    }

    /// Rejects a leader with older epochs, and an elected leader that reuses the number of an epoch
    /// that another process wrote.
    fn check_leader(&self, own: &Epochs, leader: &Epochs) -> Result<(), FollowError> {
        let own = &self.ranked_epochs(own);
        let cause = if leader.is_older_than(own) {
            "the master's log is older than this slave's; promote a slave, or start the most \
             recent master"
        } else if self.0.mode.term().is_some() && own.conflicts_with(leader) {
            "the leader's epoch already has another writer; its store may be an old backup"
        } else {
            return Ok(());
        };
        Err(FollowError::Refused(cause.into()))
    }

    /// Handles a rejected handshake. If the logs are incompatible, schedules a truncation or a new
    /// start offset for the next time the store opens.
    async fn handle_refusal(&self, hello: &Hello, refused: Refused) -> Result<(), FollowError> {
        let store = &self.0.store;
        if let Some(at) = refused.begin_at {
            self.discard_log(hello, &refused, at).await?;
            return Err(FollowError::Changed);
        }
        if let (Some(leader), Some(offsets)) = (&refused.store, &refused.expired)
            && !self.may_have_only_current_log(&leader.epochs)
        {
            self.replace_log(hello, &leader.epochs, offsets).await?;
            return Err(FollowError::Changed);
        }
        let Some((epochs, end)) = refused.divergence else {
            return Err(FollowError::Refused(refused.cause));
        };
        self.check_leader(&hello.epochs, &epochs)?;
        // Compute the truncation point locally instead of trusting the master.
        let common = hello.epochs.truncation_point(hello.end, &epochs, end);
        let Some(common) = common else { return Err(FollowError::Refused(refused.cause)) };
        self.check_truncation(common).map_err(FollowError::Refused)?;
        tracing::warn!(
            from = common,
            to = hello.end,
            "the log diverged from the master's; truncating it and saving the removed data under \
             cut/"
        );
        runtime::sometimes!("ha: a slave's log was cut");
        runtime::sim_assert!(
            common < hello.end,
            "a follower truncates a log that has not diverged"
        );
        if self.may_have_committed_tail(&epochs) {
            store.set_aside_tail_at_next_open(common).await?;
            return Err(FollowError::Changed);
        }
        store.truncate_at_next_open(common).await?;
        Err(FollowError::Changed)
    }

    /// Makes the next startup begin an empty log at `at`. The current log is deleted only if the
    /// leader proves that it has released every committed record, and is set aside otherwise.
    async fn discard_log(
        &self,
        hello: &Hello,
        refused: &Refused,
        at: u64,
    ) -> Result<(), FollowError> {
        let store = &self.0.store;
        if let Some(leader) = &refused.store {
            self.check_leader(&hello.epochs, &leader.epochs)?;
            if let Some(offsets) = &refused.expired {
                // The leader can fail before the next handshake, which sends the offsets again.
                store.save_offsets_of_next_log(offsets).await?;
            }
            let is_doubtful = self.may_have_committed_tail(&leader.epochs);
            let committed = if is_doubtful { hello.end } else { store.visible().reached() };
            let common = hello.epochs.common(hello.end, &leader.epochs, u64::MAX);
            let released = common.min(refused.log_start);
            if released >= Some(committed) {
                tracing::warn!(
                    end = hello.end,
                    at,
                    "the whole log has expired on the master; discarding it and replicating again"
                );
                return Ok(store.expire_at_next_open(at).await?);
            }
            return Ok(store.set_aside_log_at_next_open(at, released.unwrap_or(0)).await?);
        }
        Ok(store.begin_at_next_open(at).await?)
    }

    /// Makes the next startup set a log aside that diverged from the leader's before its first record,
    /// and begin an empty log at the position of the leader's `offsets`.
    async fn replace_log(
        &self,
        hello: &Hello,
        leader: &Epochs,
        offsets: &ExpiredOffsets,
    ) -> Result<(), FollowError> {
        self.check_leader(&hello.epochs, leader)?;
        let common = hello.epochs.common(hello.end, leader, u64::MAX);
        let Some(common) = common.filter(|common| *common < hello.first) else {
            return Err(FollowError::Refused("the master reported a wrong divergence".into()));
        };
        self.check_truncation(common).map_err(FollowError::Refused)?;
        tracing::warn!(
            common,
            first = hello.first,
            "the log diverged from the master's before its first record; setting it aside and \
             replicating again"
        );
        // The new log can end before records that this replica has acknowledged.
        let marked = match self.election() {
            Some(election) => election.mark_incomplete().await,
            None => self.update_state(|it| it.catch_up_to = Some(UNKNOWN_END)).await.map(|()| true),
        };
        if marked.map_err(io::Error::other)? {
            self.0.store.save_offsets_of_next_log(offsets).await?;
            self.0.store.replace_log_at_next_open(offsets.position).await?;
        }
        Ok(())
    }

    /// Returns true if this slave's log may be the only current one, because its `master` may have
    /// started on an old backup. Neither a promotion nor this replica's own writes explain a divergence.
    fn may_have_only_current_log(&self, master: &Epochs) -> bool {
        let promotions = master.last().map_or(0, |epoch| epoch.number / PROMOTION);
        self.was_slave() && self.detached_at().is_none() && promotions <= self.promotions()
    }

    /// Returns true if this replica may have applied releases that do not bind its leader, because the
    /// replica ran alone, or because its group has lost committed records.
    fn may_have_own_releases(&self, welcome: &Welcome) -> bool {
        self.detached_at().is_some()
            || self.election().is_some() && self.may_have_committed_tail(&welcome.epochs)
    }

    /// Returns true if `leader` may lack acknowledged records that this replica does not know to be
    /// committed, as any master may. A group skips many terms when it is restored or accepts a loss.
    fn may_have_committed_tail(&self, leader: &Epochs) -> bool {
        // Two members can take over independently, so both logs can have skipped terms.
        let shared_term = self.state().epochs.highest_term_shared_with(leader);
        let skipped = leader.highest_term().saturating_sub(shared_term);
        self.election().is_none() || self.detached_at().is_some() || skipped >= SKIPPED_TERMS_MIN
    }

    /// Applies incoming frames until the connection ends. A master that recovers its log tail
    /// returns at the sender's log end.
    async fn receive(
        &self,
        from: &mut Reader,
        commit_point: &AtomicU64,
    ) -> Result<(), FollowError> {
        let Self(shared) = self;
        let (store, recovers_tail) = (&shared.store, shared.config.leads);
        let (from, mut has_offsets) = (&mut BufReader::new(from), false);
        loop {
            let frame = shared.handles.within(shared.config.silence_max, frame::read(from)).await?;
            if let Frame::Data { commit_point: end, .. } | Frame::Heartbeat { end, .. } = frame {
                let mut link = self.link();
                link.progress = link.progress.max(end);
            }
            let latest_commit_point = match frame {
                Frame::Data { from, next, commit_point, bytes } => {
                    self.append(Part::Records { from, bytes, next }).await?;
                    commit_point
                }
                Frame::Corrupt { from, to } => {
                    self.append(Part::Damaged { from, to }).await?;
                    continue;
                }
                Frame::Heartbeat { end, .. } if recovers_tail && store.replicated_to() >= end => {
                    return Ok(());
                }
                Frame::Heartbeat { commit_point, .. } => commit_point,
                Frame::Stopped => {
                    let end = Some(store.replicated_to());
                    let saved = self.update_state(|state| state.master_stopped_at = end);
                    return Ok(saved.await.map_err(io::Error::other)?);
                }
                Frame::Table { .. } if recovers_tail => continue,
                Frame::Table { table, text } => {
                    let applied = apply_table(&*shared.tables, table, text, &mut has_offsets);
                    applied.await.map_err(FollowError::Table)?;
                    continue;
                }
                _ => return Err(FollowError::Io(io::ErrorKind::InvalidData.into())),
            };
            commit_point.fetch_max(latest_commit_point, Ordering::AcqRel);
            store.advance_commit_point(latest_commit_point);
            // This task also sends the acknowledgements, so yield even while more data is
            // available.
            yield_now().await;
        }
    }

    pub(crate) async fn append(&self, mut part: Part) -> Result<(), FollowError> {
        let store = &self.0.store;
        loop {
            match store.append_replicated(&part).await {
                Err(ReplicateError::Append(AppendError::Busy { why, .. })) => {
                    if self.0.busy_log.admit(self.0.handles.clock.monotonic()).is_some() {
                        tracing::warn!(why, "the store is busy; replication is paused");
                    }
                    self.0.handles.clock.sleep(BACKOFF_WHILE_BUSY).await;
                    part = part.behind(store.replicated_to());
                }
                done => return Ok(done?),
            }
        }
    }

    /// Sends an acknowledgement whenever the stored log advances, and at least once per heartbeat
    /// interval. Returns when `term` ends, or when the follower needs a snapshot from the leader.
    async fn send_acks(
        &self,
        to: &mut Writer,
        commit_point: &AtomicU64,
        welcome: &Welcome,
        term: Option<u64>,
    ) -> io::Result<()> {
        let Self(shared) = self;
        let store = &shared.store;
        let target = catch_up_target(&welcome.epochs, welcome.end);
        let has_snapshots = welcome.snapshot_follows.is_some() && !shared.config.leads;
        // Resend the pending offset commits first, because the previous connection may have been to
        // another master.
        let (mut again, mut is_complete) = (true, false);
        if runtime::buggify!("ha: the first acknowledgement is late") {
            shared.handles.clock.sleep(BACKOFF).await;
        }
        // The leader may need this follower's acknowledgements before it has a newer snapshot.
        let stays_until = shared.handles.clock.monotonic() + shared.config.silence_max / 4;
        // Only `held` can commit a record. The leader needs `appended` for its window and its lag limit.
        let unreported_max = (WINDOW_LEN.min(shared.config.behind_max) / 4).max(1);
        loop {
            if has_snapshots
                && shared.tables.needs_snapshot()
                && shared.handles.clock.monotonic() >= stays_until
            {
                return Ok(());
            }
            let held = store.held().reached();
            // Read `appended` after `held`, so that `held <= appended`.
            let appended = store.appended().reached();
            let commit_point = commit_point.load(Ordering::Acquire);
            store.advance_commit_point(commit_point);
            // Check the term after reading the offsets. Everything acknowledged here is then
            // included in the position that this member reports for the next term.
            if shared.mode.term() != term {
                return Ok(());
            }
            let is_newly_complete = !is_complete && has_caught_up(held, commit_point, target);
            if is_newly_complete && let Some(election) = shared.mode.election() {
                is_complete = true;
                runtime::always!(
                    store.held().reached() >= target,
                    "a follower became a voter without the leader's log"
                );
                runtime::sometimes!("ha: a follower caught up");
                election.mark_complete();
            }
            runtime::always!(
                held <= appended,
                "a slave acknowledged {held} but appended only {appended}"
            );
            runtime::always!(
                held <= store.held().reached(),
                "a slave acknowledged data before it was durable"
            );
            runtime::sim_assert!(
                shared.mode.term() == term,
                "a follower acknowledged data in a term that has ended"
            );
            let is_full = store.disk_full().is_some();
            frame::write(to, &Frame::Ack { appended, held, is_full }).await?;
            if let Some(commits) = shared.tables.commits(std::mem::take(&mut again)) {
                frame::write(to, &Frame::Commits(commits)).await?;
            }
            tokio::select! {
                biased;
                more = store.appended().wait(appended + unreported_max) => more.map_err(io::Error::other)?,
                more = store.held().wait(held + 1) => more.map_err(io::Error::other)?,
                () = shared.handles.clock.sleep(shared.config.heartbeat) => {}
            }
        }
    }
}
