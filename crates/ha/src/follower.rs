//! The follower side of replication: finds the master or leader, appends its log, and acknowledges
//! progress.
//!
//! A starting master uses the same code to recover a lost log tail from its slaves.

use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use runtime::Monotonic;
use runtime::sync::{Either, race, yield_now};
use store::{AppendError, CopyError, Part};
use tokio::io::{AsyncRead, AsyncWrite, BufReader, split};

use crate::commit_point::{catch_up_target, has_caught_up};
use crate::epochs::Epochs;
use crate::frame::{self, Frame, Hello, NodeInfo, Refused, Welcome};
use crate::node::{Foreign, Ha, Table};
use crate::outage_log::Stage;

/// The backoff before a slave looks for its master again.
const BACKOFF: Duration = Duration::from_millis(500);
/// The backoff before a follower reconnects. It is short because a newly elected leader is about to
/// start.
const BACKOFF_FOR_LEADER: Duration = Duration::from_millis(10);
/// The backoff after a record was rejected twice. It is long enough for a leader that has no other
/// follower to step down.
const BACKOFF_AFTER_REJECTION: Duration = Duration::from_secs(5);
/// The backoff before an append is retried on a full or overloaded disk.
const BACKOFF_WHILE_BUSY: Duration = Duration::from_millis(100);
/// How long a starting master waits for its slaves without receiving any missing log data.
const TAIL_RECOVERY_TIMEOUT: Duration = Duration::from_secs(5);

/// The reason why a slave that enforces the cluster secret does not follow a RocketMQ master.
const ROCKETMQ_CANNOT_AUTHENTICATE: &str = "a RocketMQ master cannot authenticate with \
    clusterSecret; set clusterAuthMode=permissive until the migration is complete";

/// The term in which a follower replicates, and its catch-up target.
#[derive(Clone, Copy)]
struct Following {
    term: u64,
    /// The follower has caught up once the leader's commit point and its own log reach this offset.
    target: u64,
}

/// The reason why replication from a master stopped or could not start.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FollowError {
    #[error("lost the connection to the master: {0}")]
    Broken(#[from] io::Error),
    #[error("replication was refused: {0}")]
    Refused(String),
    #[error("{0}")]
    Copy(#[from] CopyError),
    #[error("{0}")]
    Foreign(String),
    #[error("failed to apply a metadata table from the master: {0}")]
    Table(String),
    #[error("failed to install the snapshot from the master: {0}")]
    Snapshot(String),
    #[error("the peer is a master with an older epoch, or is changing its role")]
    NotYetSlave,
    /// The role or the log has changed, and the broker must restart.
    #[error("the role or the log has changed; the broker must restart")]
    Changed,
}

impl Ha {
    /// Replicates from the current master or leader, reconnecting as needed, until shutdown or a
    /// role change.
    pub(crate) async fn run_follower(self) {
        let Self(shared) = &self;
        let mut rejected_at = None;
        loop {
            let following = async {
                let term = shared.election.as_ref().map_or(0, |election| election.leader().0);
                let foreign = match shared.election {
                    None => shared.tables.foreign_master().await,
                    Some(_) => Foreign::No,
                };
                let known = self.master().address.clone();
                let (master, ended) = if let (Foreign::Yes(range), Some(master)) = (&foreign, known)
                {
                    let ended = match shared.auth.is_enforced() {
                        true => Err(ROCKETMQ_CANNOT_AUTHENTICATE.to_owned()),
                        false => self.follow_rocketmq(&master, range.clone()).await,
                    };
                    (master, ended.map_err(FollowError::Foreign))
                } else {
                    let Some(master) = self.find_master(foreign == Foreign::No).await else {
                        return;
                    };
                    let ended = self.follow_in_term(term, &master).await;
                    (master, ended)
                };
                self.master().is_connected = false;
                if let Err(FollowError::Changed) = ended {
                    shared.changed.stop();
                    return;
                }
                if let Err(error) = ended {
                    self.record_failure(Stage::Replication, Some(&master), error.to_string());
                    if let FollowError::Copy(CopyError::Misfit { at, .. }) = error
                        && rejected_at.replace((term, at)) == Some((term, at))
                    {
                        self.back_off_after_rejection(term).await;
                    }
                }
            };
            race(race(shared.ended.stopped(), shared.changed.stopped()), following).await;
            // An attempt can be cancelled after it has scheduled a truncation.
            if shared.store.is_truncation_pending() {
                shared.changed.stop();
            }
            if shared.ended.is_stopped() || shared.changed.is_stopped() {
                return;
            }
            let pause = if shared.election.is_some() { BACKOFF_FOR_LEADER } else { BACKOFF };
            race(shared.ended.stopped(), shared.handles.clock.sleep(pause)).await;
        }
    }

    /// Waits for [`BACKOFF_AFTER_REJECTION`], or until `term` ends.
    async fn back_off_after_rejection(&self, term: u64) {
        let backoff = self.0.handles.clock.sleep(BACKOFF_AFTER_REJECTION);
        match &self.0.election {
            Some(election) => _ = race(election.wait_for_term_end(term), backoff).await,
            None => backoff.await,
        }
    }

    /// Records why this broker is not replicating, and logs the cause at a limited rate.
    fn record_failure(&self, stage: Stage, master: Option<&str>, cause: String) {
        let mut link = self.master();
        if link.outage_log.record(self.0.handles.clock.monotonic(), stage, &cause) {
            tracing::warn!(master, cause, "failed to replicate from the master; retrying");
        }
        link.trouble = Some(cause);
    }

    /// Replicates from `master`. In a replica group, returns when `term` ends.
    async fn follow_in_term(&self, term: u64, master: &str) -> Result<(), FollowError> {
        let Some(election) = &self.0.election else { return self.follow(master, None).await };
        match race(election.wait_for_term_end(term), self.follow(master, Some(term))).await {
            Either::Left(()) => Ok(()),
            Either::Right(ended) => ended,
        }
    }

    /// Returns the address to replicate from: the elected leader, or else the master with the
    /// newest epoch among the configured master and the known peers.
    ///
    /// If `is_ours` is false, the configured master is not probed. It may be a RocketMQ master,
    /// which would interpret the probe as a replicated offset.
    async fn find_master(&self, is_ours: bool) -> Option<String> {
        if let Some(election) = &self.0.election {
            let leader = election.leader().1.filter(|(id, _)| *id != election.id());
            if leader.is_none() {
                let refusal = election.refusal();
                let cause = refusal.unwrap_or_else(|| "no leader is elected".to_owned());
                self.record_failure(Stage::Search, None, cause);
            }
            return leader.map(|(_, address)| address);
        }
        let config = &self.0.config;
        let known = self.master().address.clone();
        let mut candidates: Vec<String> = known.iter().filter(|_| is_ours).cloned().collect();
        candidates.extend(self.state().peers.iter().cloned());
        // The configured master may have been replaced by a slave that this broker has never met.
        let has_replicated = is_ours && !self.state().epochs.is_empty();
        let registered = self.master().registered.clone();
        candidates.extend(registered.filter(|it| has_replicated && !candidates.contains(it)));
        candidates.dedup();
        let mut found: Option<(_, String, NodeInfo)> = None;
        let mut causes = Vec::new();
        for candidate in candidates.iter().filter(|it| **it != config.ha_address) {
            let cause = match self.probe(candidate).await {
                Ok(info) if info.leads => {
                    // The master of another broker name may have inherited a known address. It is
                    // the last choice, and its refusal then reports the mismatch.
                    let is_same_broker = info.name == config.name && info.cluster == config.cluster;
                    let rank = (is_same_broker, info.epoch.map(|epoch| epoch.rank()));
                    if found.as_ref().is_none_or(|(best, ..)| rank > *best) {
                        found = Some((rank, candidate.clone(), info));
                    }
                    continue;
                }
                Ok(_) => format!("{candidate} is not a master"),
                Err(error) => format!("failed to reach {candidate}: {error}"),
            };
            if !causes.contains(&cause) {
                causes.push(cause);
            }
        }
        if found.is_none() {
            if causes.is_empty() {
                causes.push(format!(
                    "no master of broker {} is both registered with the name servers and \
                     reachable; check brokerName, namesrvAddr and the master's brokerIP1",
                    config.name
                ));
            }
            self.record_failure(Stage::Search, known.as_deref(), causes.join("; "));
        }
        let (_, master, info) = found?;
        self.keep_id_under(&info).await.then_some(master)
    }

    /// Connects to `address` and performs the replication handshake.
    async fn handshake(
        &self,
        address: &str,
        hello: Hello,
    ) -> Result<(runtime::Stream, Result<Welcome, Refused>), FollowError> {
        let mut stream = self.0.auth.connect(address).await?;
        let exchange = async {
            frame::write(&mut stream, &Frame::Hello(hello)).await?;
            frame::read(&mut stream).await
        };
        let response = self.0.handles.clock.timeout(self.0.config.silence_max, exchange).await;
        match response.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))? {
            Frame::Welcome(welcome) => Ok((stream, Ok(welcome))),
            Frame::Refused(refused) => Ok((stream, Err(refused))),
            _ => Err(FollowError::Broken(io::ErrorKind::InvalidData.into())),
        }
    }

    /// Replicates from `master` over one connection. In a replica group, `term` is the term in
    /// which the master was elected.
    async fn follow(&self, master: &str, term: Option<u64>) -> Result<(), FollowError> {
        let Self(shared) = self;
        let hello = self.hello(false);
        let (mut stream, response) = self.handshake(master, hello.clone()).await?;
        let mut welcome = match response {
            Ok(welcome) => welcome,
            Err(refused) => return self.handle_refusal(&hello, refused).await,
        };
        if welcome.epochs.is_older_than(&hello.epochs) {
            let cause = "the master's log is older than this slave's; promote a slave, or start \
                         the most recent master";
            return Err(FollowError::Refused(cause.into()));
        }
        let number = welcome.epochs.last().map_or(0, |epoch| epoch.number);
        if term.is_some_and(|term| number != Epochs::of_term(term)) {
            return Err(FollowError::Refused(
                "the elected leader has not started its term yet".into(),
            ));
        }
        self.check_writer(&hello, &welcome.epochs)?;
        if welcome.snapshot_follows == Some(true) {
            self.install_snapshot(&mut stream).await?;
        }
        if let Some(theirs) = welcome.expired.take() {
            shared.store.adopt_expired_offsets(&theirs).await.map_err(CopyError::Disk)?;
            self.forget_conflicts();
            let own = self.expired_offsets(theirs.position, false).await?;
            self.compare_queues(&welcome.address, theirs);
            if !own.topics.is_empty() {
                frame::write(&mut stream, &Frame::Expired(own)).await?;
            }
        }
        let saved = self.update_state(|state| {
            state.epochs.replace_with(&welcome.epochs, hello.first);
            state.sync = welcome.sync;
            for peer in welcome.peers.iter().filter(|peer| **peer != shared.config.ha_address) {
                state.add_peer(peer);
            }
        });
        // Persist the epochs before appending any data, because a log without its epochs has an
        // unknown history.
        saved.await.map_err(|error| FollowError::Broken(io::Error::other(error)))?;
        {
            let mut known = self.master();
            (known.address, known.is_connected, known.trouble) = (Some(master.into()), true, None);
            known.for_clients.clone_from(&welcome.address);
            known.outage_log.end();
        }
        runtime::sim_check!(self.check_following(&hello, &welcome));
        runtime::sometimes!("ha: a follower saved its leader's epochs");
        tracing::info!(master, from = hello.end, "following the master");
        let (mut from, mut to) = split(stream);
        let commit_point = AtomicU64::new(0);
        let target = catch_up_target(&welcome.epochs, welcome.end);
        let following = term.map(|term| Following { term, target });
        let has_snapshots = welcome.snapshot_follows.is_some();
        let acks = self.send_acks(&mut to, &commit_point, following, has_snapshots);
        match race(self.receive(&mut from, &commit_point, None), acks).await {
            Either::Left(ended) => ended,
            Either::Right(ended) => Ok(ended?),
        }
    }

    /// Checks that this follower may append the log of the leader that sent `welcome`.
    fn check_following(&self, hello: &Hello, welcome: &Welcome) {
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
            !welcome.epochs.is_older_than(&hello.epochs),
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

    /// Receives the snapshot that follows the handshake and installs it durably.
    async fn install_snapshot(&self, stream: &mut runtime::Stream) -> Result<(), FollowError> {
        let received = self
            .0
            .handles
            .clock
            .timeout(self.0.config.snapshot_time_max(), frame::read(stream))
            .await;
        let received = received.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))?;
        let Frame::Snapshot(snapshot) = received else {
            return Err(FollowError::Broken(io::ErrorKind::InvalidData.into()));
        };
        self.0.tables.install(snapshot).await.map_err(FollowError::Snapshot)
    }

    /// Rejects an elected leader that reuses the number of an epoch that another process wrote.
    fn check_writer(&self, own: &Hello, leader: &Epochs) -> Result<(), FollowError> {
        if self.0.election.is_some() && own.epochs.conflicts_with(leader) {
            let cause =
                "the leader's epoch already has another writer; its store may be an old backup";
            return Err(FollowError::Refused(cause.into()));
        }
        Ok(())
    }

    /// Handles a rejected handshake. If the logs are incompatible, schedules a truncation or a new
    /// start offset for the next time the store opens.
    async fn handle_refusal(&self, hello: &Hello, refused: Refused) -> Result<(), FollowError> {
        let store = &self.0.store;
        if let Some(at) = refused.begin_at {
            if hello.first < hello.end {
                tracing::warn!(
                    end = hello.end,
                    at,
                    "the whole log has expired on the master; discarding it and replicating again"
                );
            }
            store.begin_at_next_open(at).await?;
            return Err(FollowError::Changed);
        }
        let Some((epochs, end)) = refused.cut else {
            return Err(FollowError::Refused(refused.cause));
        };
        if epochs.is_older_than(&hello.epochs) {
            let cause = "the master's log is older than this slave's; promote a slave, or start \
                         the most recent master";
            return Err(FollowError::Refused(cause.into()));
        }
        self.check_writer(hello, &epochs)?;
        // Compute the truncation point locally instead of trusting the master.
        let common = hello.epochs.truncation_point(hello.end, &epochs, end);
        let Some(common) = common else { return Err(FollowError::Refused(refused.cause)) };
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
        store.cut_at_next_open(common).await?;
        Err(FollowError::Changed)
    }

    /// Applies incoming frames until the connection ends. If `to` is set, also returns once the log
    /// reaches `to` or the sender's log end.
    async fn receive(
        &self,
        from: &mut (impl AsyncRead + Unpin),
        commit_point: &AtomicU64,
        to: Option<u64>,
    ) -> Result<(), FollowError> {
        let Self(shared) = self;
        let (store, clock) = (&shared.store, &shared.handles.clock);
        let from = &mut BufReader::new(from);
        let mut has_offsets = false;
        while to.is_none_or(|to| store.copied_to() < to) {
            let received = clock.timeout(shared.config.silence_max, frame::read(from)).await;
            let latest_commit_point = match received
                .unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))?
            {
                Frame::Data { from, next, commit_point, bytes } => {
                    self.append(Part::Records { from, bytes, next }).await?;
                    commit_point
                }
                Frame::Damaged { from, to } => {
                    self.append(Part::Damaged { from, to }).await?;
                    continue;
                }
                Frame::Heartbeat { commit_point, end } => {
                    if to.is_some() && store.copied_to() >= end {
                        return Ok(());
                    }
                    commit_point
                }
                Frame::Table { table, text } if to.is_none() => {
                    self.apply_table(table, text).await?;
                    if table == Table::Offsets as u8 && !std::mem::replace(&mut has_offsets, true) {
                        // The saved offsets may be arbitrarily old after an outage or a restore.
                        // If this replica crashed and then became the leader, it would use them.
                        shared.tables.flush_offsets();
                    }
                    continue;
                }
                Frame::Table { .. } => continue,
                _ => return Err(FollowError::Broken(io::ErrorKind::InvalidData.into())),
            };
            commit_point.fetch_max(latest_commit_point, Ordering::AcqRel);
            store.agree(latest_commit_point);
            // This task also sends the acknowledgements, so yield even while more data is
            // available.
            yield_now().await;
        }
        Ok(())
    }

    pub(crate) async fn append(&self, mut part: Part) -> Result<(), FollowError> {
        let store = &self.0.store;
        loop {
            match store.append_copied(&part).await {
                Err(CopyError::Append(AppendError::Busy { why, .. })) => {
                    if self.0.busy_log.admit(self.0.handles.clock.monotonic()).is_some() {
                        tracing::warn!(why, "the store is busy; replication is paused");
                    }
                    self.0.handles.clock.sleep(BACKOFF_WHILE_BUSY).await;
                    part = part.behind(store.copied_to());
                }
                done => return Ok(done?),
            }
        }
    }

    async fn apply_table(&self, table: u8, text: Bytes) -> Result<(), FollowError> {
        let Some(table) = Table::ALL.into_iter().find(|it| *it as u8 == table) else {
            return Ok(());
        };
        self.0.tables.take(table, text).await.map_err(FollowError::Table)
    }

    /// Sends an acknowledgement whenever the log advances, and at least once per heartbeat
    /// interval. If `has_snapshots` is true, the leader can send snapshots, and this returns when
    /// the follower needs one.
    async fn send_acks(
        &self,
        to: &mut (impl AsyncWrite + Unpin),
        commit_point: &AtomicU64,
        following: Option<Following>,
        has_snapshots: bool,
    ) -> io::Result<()> {
        let Self(shared) = self;
        let store = &shared.store;
        // Resend the pending offset commits first, because the previous connection may have been to
        // another master.
        let (mut again, mut is_complete) = (true, false);
        if runtime::buggify!("ha: the first acknowledgement is late") {
            shared.handles.clock.sleep(BACKOFF).await;
        }
        // The leader may need this follower's acknowledgements before it has a newer snapshot.
        let stays_until = shared.handles.clock.monotonic() + shared.config.silence_max / 4;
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
            store.agree(commit_point);
            if let (Some(election), Some(Following { term, target })) =
                (&shared.election, following)
            {
                // Check the term after reading the offsets. Everything acknowledged here is then
                // included in the position that this member reports for the next term.
                if election.leader().0 != term {
                    return Ok(());
                }
                if !is_complete && has_caught_up(held, commit_point, target) {
                    is_complete = true;
                    runtime::always!(
                        store.held().reached() >= target,
                        "a follower became a voter without the leader's log"
                    );
                    runtime::sometimes!("ha: a follower caught up");
                    election.mark_complete();
                }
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
                shared
                    .election
                    .as_ref()
                    .zip(following)
                    .is_none_or(|(election, it)| election.leader().0 == it.term),
                "a follower acknowledged data in a term that has ended"
            );
            let is_full = store.disk_full().is_some();
            frame::write(to, &Frame::Ack { appended, held, is_full }).await?;
            if let Some(commits) = shared.tables.commits(std::mem::take(&mut again)) {
                frame::write(to, &Frame::Commits(commits)).await?;
            }
            let more = race(store.appended().wait(appended + 1), store.held().wait(held + 1));
            match race(more, shared.handles.clock.sleep(shared.config.heartbeat)).await {
                Either::Left(Either::Left(Err(closed)) | Either::Right(Err(closed))) => {
                    return Err(io::Error::other(closed));
                }
                _ => continue,
            }
        }
    }

    /// Fetches from the slaves any data beyond the end of this master's log, because it may have
    /// been acknowledged before a power loss. The caller must prevent appends until this returns.
    pub(crate) async fn recover_tail(&self) {
        let Self(shared) = self;
        let peers = self.state().peers.clone();
        let clock = &shared.handles.clock;
        let mut end = clock.monotonic() + TAIL_RECOVERY_TIMEOUT;
        // An asynchronous master does not wait for unreachable slaves. Neither does a promoted
        // slave, which was chosen because its log is the longest.
        let waits = shared.config.copies.is_some() && !self.state().promoting;
        // A replaced master restarts as a slave when it is probed. It may be the only replica with
        // some acknowledged messages, so a synchronous master waits for that restart.
        let mut replaced = Vec::new();
        let mut left = peers;
        while !left.is_empty() && clock.monotonic() < end && !shared.changed.is_stopped() {
            let mut unreachable = Vec::new();
            for peer in left {
                let before = shared.store.copied_to();
                match race(self.recover_tail_from(&peer), self.wait_for_stall(&mut end)).await {
                    Either::Left(Ok(())) => {
                        let after = shared.store.copied_to();
                        runtime::sometimes!(
                            "ha: a master took back what it had lost",
                            after > before
                        );
                        if after > before {
                            tracing::warn!(
                                peer,
                                before,
                                after,
                                "recovered the log tail from a slave"
                            );
                        }
                    }
                    Either::Left(Err(FollowError::Broken(_))) => unreachable.push(peer),
                    Either::Left(Err(FollowError::NotYetSlave))
                        if shared.config.copies.is_some() =>
                    {
                        replaced.push(peer.clone());
                        unreachable.push(peer);
                    }
                    Either::Left(Err(trouble)) => {
                        tracing::info!(peer, %trouble, "no log tail to recover")
                    }
                    Either::Right(()) => tracing::warn!(
                        peer,
                        "failed to recover the log tail from a slave: the transfer stalled"
                    ),
                }
            }
            left = unreachable;
            left.retain(|peer| waits || replaced.contains(peer));
            if left.is_empty() {
                break;
            }
            clock.sleep(BACKOFF).await;
        }
    }

    /// Returns at `deadline`, which is extended for as long as the log grows.
    async fn wait_for_stall(&self, deadline: &mut Monotonic) {
        let (store, clock) = (&self.0.store, &self.0.handles.clock);
        loop {
            let more = store.appended().wait(store.appended().reached() + 1);
            let Ok(Ok(())) = clock.timeout_at(*deadline, more).await else { return };
            *deadline = clock.monotonic() + TAIL_RECOVERY_TIMEOUT;
        }
    }

    async fn recover_tail_from(&self, peer: &str) -> Result<(), FollowError> {
        let info = self.probe(peer).await?;
        if info.leads {
            self.step_down_if_replaced(&info).await;
            return match self.0.changed.is_stopped() {
                true => Err(FollowError::Changed),
                false => Err(FollowError::NotYetSlave),
            };
        }
        let (stream, response) = self.handshake(peer, self.hello(true)).await?;
        let welcome = response.map_err(|refused| match refused.cause == frame::NOT_MASTER {
            true => FollowError::NotYetSlave,
            false => FollowError::Refused(refused.cause),
        })?;
        if let Some(theirs) = &welcome.expired {
            self.0.store.adopt_expired_offsets(theirs).await?;
        }
        let saved = self.update_state(|state| state.epochs.adopt(&welcome.epochs));
        saved.await.map_err(io::Error::other)?;
        let (mut from, mut to) = split(stream);
        let commit_point = AtomicU64::new(0);
        match race(
            self.receive(&mut from, &commit_point, Some(u64::MAX)),
            self.send_acks(&mut to, &commit_point, None, false),
        )
        .await
        {
            Either::Left(ended) => ended,
            Either::Right(ended) => Ok(ended?),
        }
    }
}
