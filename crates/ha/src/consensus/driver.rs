//! The task that feeds inputs to the election and performs its outputs.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use election::startup::{ElectionRecord, Evidence, FileState, StoreMode, assess};
use election::{Input, Now, Output, PeerMessage, PersistentState, Probe};
use runtime::sync::race;
use runtime::{Disk, Monotonic};
use store::checked_file::Checked;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

use super::handle::{Election, Event, REPLACED, Shared};
use crate::local_files::LocalFiles;

/// The backoff before a failed write of the election file is retried.
const BACKOFF_AFTER_FAILURE: Duration = Duration::from_secs(1);

/// The duration of a slow write of the election file, which is most of the time for which a report is valid.
const SLOW_SAVE_TICKS: u32 = 7;
/// The time for which a member reports a slow write.
const SLOW_SAVE_MEMORY: Duration = Duration::from_secs(60);

pub(super) struct Driver {
    handle: Election,
    core: election::Election,
    /// The address and the outbound queue of each peer.
    links: BTreeMap<u64, (String, UnboundedSender<PeerMessage>)>,
    timer: Duration,
}

impl Driver {
    pub(super) async fn open(handle: Election, boot_id: Option<String>) -> io::Result<Self> {
        let Shared { config, handles, .. } = &*handle.0;
        let (file, condition) = load(&handles.disk, &config.path).await?;
        let mut evidence = Evidence::default();
        evidence.election = condition;
        evidence.last_run = LocalFiles::beside(&handles.disk, &config.path).load_last_run().await;
        evidence.boot_id.clone_from(&boot_id);
        evidence.is_synced = config.is_synced;
        let verdict = assess(&evidence, StoreMode::Group);
        if let Some(cause) = verdict.may_lack_acknowledged.filter(|_| file.is_some()) {
            tracing::info!(?cause, "this member may lack acknowledged messages, and must catch up");
        }
        let rng = handles.rng.stream("ha/election");
        let jitter = move || rng.below(1_000) as u32;
        let process = handles.rng.stream("ha/process").next_u64().max(1);
        let core =
            election::Election::open(config.clone(), file, verdict, boot_id, process, jitter)
                .map_err(io::Error::other)?;
        let mut driver = Self { handle, core, links: BTreeMap::new(), timer: Duration::ZERO };
        driver.step(Input::Start).await?;
        Ok(driver)
    }

    pub(super) async fn run(mut self, mut inbox: UnboundedReceiver<Event>) {
        let clock = self.handle.0.handles.clock.clone();
        let mut result = Ok(());
        loop {
            let event = tokio::select! {
                biased;
                Some(event) = inbox.recv() => event,
                () = clock.sleep_until(Monotonic(self.timer)), if result.is_ok() => {
                    Event::Input(Input::Timer)
                }
            };
            result = match event {
                Event::Close(clean, done) => {
                    // If the write fails, the next startup treats this shutdown as unclean.
                    let _ = self.step(Input::Shutdown(clean)).await;
                    return done.send(()).unwrap_or(());
                }
                // The shutdown has abandoned a write, so no later output may be performed.
                _ if result.is_err() => continue,
                Event::Input(input) => self.step(input).await.map(drop),
                Event::BeginLeading(done) if !done.is_closed() => {
                    self.handle.state().may_lack_tail = !self.core.has_complete_quorum();
                    self.step(Input::BeginLeading).await.map(|term| _ = done.send(term))
                }
                Event::AcceptLoss(site, done) if !done.is_closed() => {
                    match self.persist_loss(site).await {
                        Ok(input) => self.step(input).await.map(|_| _ = done.send(Ok(()))),
                        Err(cause) => {
                            let _ = done.send(Err(cause));
                            continue;
                        }
                    }
                }
                Event::Incomplete(done) => {
                    self.step(Input::Incomplete).await.map(|_| _ = done.send(()))
                }
                // The caller has stopped waiting.
                Event::BeginLeading(_) | Event::AcceptLoss(..) => continue,
            };
        }
    }

    async fn persist_loss(&self, site: Option<Vec<u64>>) -> Result<Input, String> {
        let mut state = match site {
            Some(site) => self.core.state_after_takeover(&site)?,
            None => self.core.state_after_loss()?,
        };
        // A broker that is detached, is starting or has lost its checkpoint knows no commit point.
        let broker = self.now().broker;
        let is_known = broker.commit_point > broker.log_start;
        state.record_commit_point(is_known.then_some(broker.commit_point));
        self.persist(&state, false).await.map_err(|error| error.to_string())?;
        Ok(Input::LossAccepted(state))
    }

    /// Processes `input`, and returns the term that the broker may start to lead, if any.
    async fn step(&mut self, input: Input) -> io::Result<Option<u64>> {
        let (handle, retries) = (self.handle.clone(), !matches!(input, Input::Start));
        let (mut next, mut leader_term) = (Some(input), None);
        while let Some(input) = next.take() {
            for output in self.core.step(self.now(), input) {
                match output {
                    Output::Persist(state) => self.persist(&state, retries).await?,
                    Output::TryPersist(state) => _ = self.persist(&state, false).await,
                    Output::Send(to, it) => {
                        _ = self.links.get(&to).map(|link| link.1.send(it).ok())
                    }
                    Output::Connect(addresses) => self.connect(addresses),
                    Output::Publish(decision, led) => {
                        let mut state = handle.state();
                        if state.decision.leader == Some(handle.id())
                            && decision.leader != Some(handle.id())
                        {
                            state.deposed_at = Some(handle.0.handles.clock.monotonic());
                        }
                        (state.decision, state.led) = (decision, led);
                        state.accepted_loss = self.core.accepted_loss();
                    }
                    Output::Announce => {
                        handle.notify();
                        runtime::sometimes!("ha: a member was elected", handle.is_chosen());
                        next = Some(Input::Announced);
                    }
                    Output::Lead(term) => (handle.state().led, leader_term) = (term, Some(term)),
                    Output::Health(silent_ms, waiting_for) => {
                        let mut state = handle.state();
                        (state.silent_ms, state.waiting_for) = (silent_ms, waiting_for);
                        state.voters = self.core.voters();
                    }
                    Output::Pause(term) => handle.0.pause_requests.raise_to(term),
                    Output::SetTimer(at) => self.timer = at,
                    Output::Probe(Probe::Persisted) => {
                        runtime::sometimes!("ha: a vote or a Raft entry was persisted")
                    }
                    Output::Probe(Probe::Declined) => runtime::sometimes!(
                        "ha: a member declined a round that an earlier process had won"
                    ),
                    Output::Probe(Probe::RolledBack) => {
                        runtime::sometimes!("ha: a peer recognised a disk snapshot")
                    }
                    Output::Probe(Probe::GroupRestored) => {
                        runtime::sometimes!("ha: a restored group adopted its newest state")
                    }
                    Output::Probe(Probe::Violation(cause)) => runtime::always!(false, "{cause}"),
                    other => unreachable!("the election task does not handle {other:?}"),
                }
            }
        }
        let mut state = handle.state();
        state.is_complete = self.core.is_complete();
        state.permitted_leaders = self.core.permitted_leaders();
        let is_replaced = self.core.is_replaced();
        let was_replaced = std::mem::replace(&mut state.is_replaced, is_replaced);
        drop(state);
        if is_replaced && !was_replaced {
            tracing::warn!("{REPLACED}");
            runtime::sometimes!("ha: a member learned that its quorum was replaced");
            handle.notify();
        }
        Ok(leader_term)
    }

    fn now(&self) -> Now {
        let (handles, mut now) = (&self.handle.0.handles, Now::default());
        (now.time, now.wall_ms) = (handles.clock.monotonic().0, handles.clock.now_ms());
        now.recovery_progress =
            self.handle.state().recovery.bytes_read() + handles.disk.segments_opened();
        let candidate = self.handle.state().candidate.clone();
        now.broker = candidate.map(|it| it.broker_status()).unwrap_or_default();
        let mut state = self.handle.state();
        now.broker.prefers_to_follow |= state.prefers_to_follow;
        now.broker.is_impaired = state.is_impaired;
        now.broker.is_preferred_blocked = state.is_preferred_blocked;
        now.broker.is_saving_slowly = state
            .saved_slowly_at
            .is_some_and(|at| Monotonic(now.time).since(at) < SLOW_SAVE_MEMORY);
        (now.broker.is_leaving, now.broker.paused_term) = (state.is_leaving, state.paused_term);
        if now.broker.position.is_some() && !now.broker.has_state_defect {
            state.reported_intact_in = state.decision.term;
        }
        now
    }

    /// Replaces the election file. If `retries` is true, fails only during a shutdown.
    async fn persist(&self, state: &PersistentState, retries: bool) -> io::Result<()> {
        let Shared { config, handles, closing, failed_writes, .. } = &*self.handle.0;
        let encode = |identity| {
            let mut state = state.clone();
            state.identity = identity;
            store::checked_file::encode(&state)
        };
        let began = handles.clock.monotonic();
        while let Err(error) = handles.disk.replace_with_identity(&config.path, encode).await {
            if !retries || closing.is_stopped() {
                return Err(error);
            }
            tracing::error!(
                path = config.path,
                %error,
                "failed to write the election file; this member cannot take part in elections \
                 until the write succeeds"
            );
            failed_writes.raise_to(failed_writes.reached() + 1);
            race(closing.stopped(), handles.clock.sleep(BACKOFF_AFTER_FAILURE)).await;
        }
        let ended = handles.clock.monotonic();
        self.handle.state().saved_slowly_at =
            (ended.since(began) > SLOW_SAVE_TICKS * config.tick).then_some(ended);
        Ok(())
    }

    fn connect(&mut self, addresses: BTreeMap<u64, String>) {
        self.links.retain(|id, (address, _)| addresses.get(id) == Some(address));
        for (id, address) in addresses {
            self.links.entry(id).or_insert_with(|| {
                let (sender, queue) = unbounded_channel();
                let writer = self.handle.clone().run_writer((id, address.clone()), queue);
                self.handle.spawn_urgent("ha.election.write", writer);
                (address, sender)
            });
        }
    }
}

/// Reads the election file, and recognises a file that was copied from a backup.
async fn load(
    disk: &Disk,
    path: &str,
) -> io::Result<(Option<PersistentState>, FileState<ElectionRecord>)> {
    let file = store::checked_file::read_identified::<PersistentState>(disk, path).await?;
    let condition = match &file {
        Checked::Valid(file) => FileState::intact(file.contents.evidence(), file.is_copy),
        Checked::Missing => FileState::Missing,
        _ => FileState::Corrupt,
    };
    let consequence = "this member votes again once it has caught up";
    let Some(file) = file.or_rebuild(path, consequence) else { return Ok((None, condition)) };
    let mut state = file.contents;
    state.identity = None;
    if file.is_copy {
        tracing::warn!(
            path,
            "the store was restored or moved; this member votes again once it has caught up"
        );
        runtime::sometimes!("ha: a member recognised its copied store");
        state = state.into_restored();
    }
    Ok((Some(state), condition))
}
