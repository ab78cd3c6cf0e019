//! One member of a broker name: what it is, and the tasks that make it so.

use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use runtime::sync::{Stop, race};
use runtime::{Boxed, Monotonic, Stream, Task};
use store::Store;

use crate::election::{Candidate, Election, LogPosition};
use crate::epochs::Epoch;
use crate::frame::{self, Frame, Hello, VERSION, Who};
use crate::handles::Handles;
use crate::memory::{Memory, MemoryError, Seat};
use crate::replicas::{Replicas, Status};

/// For a connection to another member, and its first answer.
pub(crate) const ANSWER_WAIT_MAX: Duration = Duration::from_secs(1);
/// How often a master asks those that do not follow it whether somebody else leads.
const ASK_INTERVAL: Duration = Duration::from_secs(2);

/// A table of the broker that its slaves need.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Table {
    /// Before the first message of a topic.
    Topics,
    /// Before the first message of a group's retries.
    Groups,
    /// Behind the messages that the offsets are about.
    Offsets,
    /// How far delayed messages are delivered: behind those that were.
    Delays,
    /// How often producers were asked about their half messages.
    Checks,
    /// What was deleted with its topic: behind it.
    Deletions,
}

impl Table {
    /// All of them.
    pub const ALL: [Table; 6] = [
        Table::Topics,
        Table::Groups,
        Table::Offsets,
        Table::Delays,
        Table::Checks,
        Table::Deletions,
    ];
}

/// The broker's tables, as texts.
pub trait Tables: Send + Sync {
    /// Another number whenever the table is another one.
    fn version(&self, table: Table) -> u64;
    /// The table of now.
    fn text(&self, table: Table) -> Bytes;
    /// Takes the master's over; durable when it returns, but for offsets.
    fn take<'a>(&'a self, table: Table, text: Bytes) -> Boxed<'a, Result<(), String>>;
    /// At a slave: the offsets that were committed here and the master was not told of; with `again`,
    /// also those that it was told of and does not have yet.
    fn commits(&self, again: bool) -> Option<Bytes>;
    /// At a master: offsets that were committed at a slave.
    fn take_commits(&self, text: &Bytes);
    /// At a slave: what the master is that the name servers know.
    fn foreign_master(&self) -> Boxed<'_, Foreign>;
    /// At a slave of RocketMQ: asks the master for its tables, and takes them over.
    fn fetch(&self) -> Boxed<'_, Result<(), String>>;
}

/// What the master of a slave is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Foreign {
    /// One that speaks this crate's protocol, as far as anybody can tell.
    No,
    /// RocketMQ's, and what its log holds.
    Yes(std::ops::Range<u64>),
    /// It did not say.
    Unknown,
}

/// What a member is told.
#[derive(Clone, Debug)]
pub struct HaConfig {
    /// The cluster; members of another one are refused.
    pub cluster: String,
    /// The broker name; members of another one are refused.
    pub name: String,
    /// The broker id it registers with.
    pub id: i64,
    /// The configured broker id.
    pub configured_id: i64,
    /// Whether it takes messages.
    pub leads: bool,
    /// How many copies a message waits for, the master's own among them; `None`: for no other.
    pub copies: Option<usize>,
    /// Where clients reach it.
    pub address: String,
    /// Where other members reach it.
    pub ha_address: String,
    /// Where a slave finds its master first.
    pub master: Option<String>,
    /// The length of the log's segments, which all members share.
    pub segment_size: u64,
    /// The file of its [`Memory`].
    pub path: String,
    /// A slave that lacks more bytes does not count.
    pub behind_max: u64,
    /// By how many bytes a second a slave that connects may catch up; `None`: as fast as it can.
    pub catch_up_rate: Option<u64>,
    /// How often both sides say that they live.
    pub heartbeat: Duration,
    /// After so long without a word a connection is given up.
    pub silence_max: Duration,
}

/// A running member. Clones are the same one.
#[derive(Clone)]
pub struct Ha(pub(crate) Arc<Shared>);

pub(crate) struct Shared {
    pub(crate) handles: Handles,
    pub(crate) config: HaConfig,
    pub(crate) store: Store,
    pub(crate) tables: Arc<dyn Tables>,
    pub(crate) replicas: Replicas,
    /// Who decides which member leads, if the members do.
    pub(crate) election: Option<Election>,
    memory: Mutex<Memory>,
    /// How far the disk was when it was last seen to move, and when that was.
    pace: Mutex<Option<(u64, Monotonic)>>,
    /// One save at a time, in the order of the changes.
    saving: tokio::sync::Mutex<()>,
    /// Of a slave: what it knows of its master.
    pub(crate) master: Mutex<Master>,
    /// Raised when slaves may follow: the broker's tables are there.
    pub(crate) begun: Stop,
    /// Raised when this member is something else from now on: the broker starts anew.
    pub(crate) changed: Stop,
    pub(crate) ended: Stop,
    tasks: Mutex<Vec<Task>>,
}

/// What a slave knows of its master.
#[derive(Clone, Debug, Default)]
pub(crate) struct Master {
    /// Where it listens for slaves.
    pub(crate) address: Option<String>,
    /// Where clients reach it, once this one has followed it.
    pub(crate) for_clients: String,
    pub(crate) is_connected: bool,
    /// Why it does not follow.
    pub(crate) trouble: Option<String>,
}

impl Ha {
    /// A member on an open store, whose memory was loaded before. It does nothing yet.
    pub fn new(
        handles: Handles,
        config: HaConfig,
        store: Store,
        tables: Arc<dyn Tables>,
        (memory, election): (Memory, Option<Election>),
    ) -> Ha {
        let replicas = Replicas::new(
            store.clone(),
            handles.clock.clone(),
            config.copies.filter(|_| config.leads),
            (config.behind_max, config.silence_max),
            election.clone().filter(|_| config.leads),
        );
        let master = Master { address: config.master.clone(), ..Master::default() };
        Ha(Arc::new(Shared {
            handles,
            config,
            store,
            tables,
            replicas,
            election,
            memory: Mutex::new(memory),
            pace: Mutex::default(),
            saving: tokio::sync::Mutex::default(),
            master: Mutex::new(master),
            begun: Stop::new(),
            changed: Stop::new(),
            ended: Stop::new(),
            tasks: Mutex::default(),
        }))
    }

    /// Before anybody may append to a master that was copied: it takes back what its slaves have and it
    /// has lost, and begins an epoch. False when it finds another one in its place: the broker must start
    /// again, and is its slave then.
    ///
    /// It listens by now, so that two that start at once hear of each other.
    ///
    /// # Errors
    /// [`MemoryError`]: the epoch could not be noted.
    pub async fn take_the_lead(&self) -> Result<bool, MemoryError> {
        if let Some(election) = &self.0.election {
            return if self.0.config.leads { self.lead_round(election).await } else { Ok(true) };
        }
        let is_copied = !self.memory().epochs.is_empty();
        if self.0.config.leads && is_copied {
            self.take_back().await;
            if self.0.changed.is_stopped() {
                return Ok(false);
            }
            self.begin_epoch().await?;
        }
        Ok(true)
    }

    /// Begins the epoch of the round for which this member was chosen; false when that is over.
    async fn lead_round(&self, election: &Election) -> Result<bool, MemoryError> {
        let Some(round) = election.begin_to_lead().await else { return Ok(false) };
        let log = (self.0.store.min_offset().0, self.0.store.copied_to());
        let writer = self.0.handles.rng.stream("ha/writer").next_u64();
        self.change(|memory| memory.epochs.begin_round(round, writer, log)).await?;
        runtime::sometimes!("ha: a leader began its epoch");
        self.0.replicas.lead(round, log.1);
        tracing::info!(round, start = log.1, "this member leads");
        Ok(true)
    }

    /// Begins to follow, or to count those that do. The broker's tables are there by now.
    pub fn begin(&self) {
        self.0.begun.stop();
        if let Some(election) = &self.0.election {
            self.spawn("ha.obey", self.clone().keep_obeying(election.clone()));
            election.set_candidate(Some(Arc::new(self.clone())));
        }
        if !self.0.config.leads {
            self.spawn("ha.follow", self.clone().repair_during(self.clone().keep_following()));
            return;
        }
        self.spawn("ha.agree", self.clone().repair_during(self.clone().keep_agreeing()));
        if self.0.election.is_none() {
            self.spawn("ha.ask", self.clone().keep_asking());
        }
    }

    fn spawn(&self, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        let task = self.0.handles.tasks.spawn(name, task);
        self.0.tasks.lock().unwrap_or_else(PoisonError::into_inner).push(task);
    }

    /// Does what the members decide: the broker starts again when this one is to lead, or leads no more.
    async fn keep_obeying(self, election: Election) {
        loop {
            let count = election.decisions();
            let (round, leader) = election.leader();
            let leads = self.0.replicas.leads();
            let is_other = leader.is_some_and(|(id, _)| id != election.id());
            let was_removed = election.refusal().is_some();
            if leads.is_some_and(|own| own < round) && is_other
                || leads.is_some() && was_removed
                || leads.is_none() && election.is_chosen()
            {
                self.0.changed.stop();
                return;
            }
            if leads.is_some() && election.is_chosen() {
                match self.lead_round(&election).await {
                    Ok(_) => election.set_candidate(Some(Arc::new(self.clone()))),
                    Err(error) => {
                        tracing::error!(%error, "this member cannot go on leading");
                        self.0.changed.stop();
                        return;
                    }
                }
            }
            race(self.0.ended.stopped(), election.decided(count)).await;
            if self.0.ended.is_stopped() {
                return;
            }
        }
    }

    /// Why no message can be acknowledged at the moment, if so: a majority of the members is not there.
    pub fn lacks_majority(&self) -> Option<String> {
        let election = self.0.election.as_ref().filter(|_| self.0.config.leads)?;
        if self.0.replicas.has_majority() {
            return None;
        }
        let silent = |member: &crate::Member| match member.silent_ms {
            None => format!("{} was not heard since this one started", member.address),
            Some(ms) => format!("{} was heard {} s ago", member.address, ms / 1_000),
        };
        let members: Vec<String> = election.members().iter().map(silent).collect();
        Some(format!("a majority of this broker's members is missing: {}", members.join("; ")))
    }

    /// Of a slave that follows: where clients reach its master.
    pub fn master_for_clients(&self) -> Option<String> {
        let master = self.master();
        master.is_connected.then(|| master.for_clients.clone())
    }

    /// Listens for other members.
    ///
    /// # Errors
    /// What the operating system says.
    pub async fn listen(&self, address: &str) -> io::Result<()> {
        if self.0.election.is_some() {
            // The election listens, and hands connections on.
            return Ok(());
        }
        let listener = self.0.handles.net.listen(address).await?;
        self.spawn("ha.listen", self.clone().keep_serving(listener));
        Ok(())
    }

    /// Whether enough copies hold what ends at `end`; always, where a message waits for no other.
    pub fn hold(&self, end: u64) -> bool {
        self.0.replicas.hold(end)
    }

    /// Returns when this member is something else from now on, and the broker must start anew.
    pub async fn changed(&self) {
        self.0.changed.stopped().await;
    }

    /// Where a name server says that the master listens for slaves, which counts where nothing else is
    /// known.
    pub fn hear_of_master(&self, address: &str) {
        if !address.is_empty() {
            self.master().address.get_or_insert_with(|| address.to_owned());
        }
    }

    /// Makes a slave the master, durably; [`Ha::changed`] returns then.
    ///
    /// # Errors
    /// [`MemoryError`]: it stays a slave.
    pub async fn promote(&self) -> Result<(), MemoryError> {
        if let Some(election) = &self.0.election {
            election.wish(election.id());
            return Ok(());
        }
        self.change(|memory| (memory.seat, memory.promoting) = (Some(Seat::Master), true)).await?;
        self.0.changed.stop();
        Ok(())
    }

    /// Where the members elect their leader: who decides, to ask for other members.
    pub fn election(&self) -> Option<&Election> {
        self.0.election.as_ref()
    }

    /// The number of the last epoch of this log; 0 when it was never copied.
    pub fn epoch(&self) -> u64 {
        self.memory().epochs.last().map_or(0, |epoch| epoch.number)
    }

    /// Returns the address on which this broker accepts other replicas.
    pub fn ha_address(&self) -> &str {
        &self.0.config.ha_address
    }

    /// What this member and those that follow it are.
    pub fn status(&self) -> Status {
        let config = &self.0.config;
        let master = self.master().clone();
        let epoch = self.memory().epochs.reached(self.0.store.copied_to());
        let waiting = self.0.election.as_ref().and_then(Election::waiting_for);
        let trouble = match (master.trouble.or_else(|| self.lacks_majority()), waiting) {
            (Some(trouble), Some(waiting)) if !config.leads => {
                Some(format!("{trouble}; {waiting}"))
            }
            (trouble, _) => trouble,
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
            trouble,
            replicas: self.0.replicas.list(),
            members: self.0.election.as_ref().map(Election::members).unwrap_or_default(),
            number: self.0.election.as_ref().map(Election::id),
        }
    }

    /// Ends all tasks and connections.
    pub async fn shutdown(&self) {
        if let Some(election) = &self.0.election {
            election.set_candidate(None);
        }
        self.0.ended.stop();
        let tasks =
            std::mem::take(&mut *self.0.tasks.lock().unwrap_or_else(PoisonError::into_inner));
        for task in tasks {
            task.join().await;
        }
    }

    pub(crate) fn memory(&self) -> MutexGuard<'_, Memory> {
        self.0.memory.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn master(&self) -> MutexGuard<'_, Master> {
        self.0.master.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Changes the memory; in force and durable when it returns.
    pub(crate) async fn change(&self, how: impl FnOnce(&mut Memory)) -> Result<(), MemoryError> {
        let _in_order = self.0.saving.lock().await;
        let mut next = self.memory().clone();
        how(&mut next);
        if next == *self.memory() {
            return Ok(());
        }
        next.save(&self.0.handles.disk, &self.0.config.path).await?;
        *self.memory() = next;
        Ok(())
    }

    /// Begins an epoch at the end of the log.
    pub(crate) async fn begin_epoch(&self) -> Result<(), MemoryError> {
        let log = (self.0.store.min_offset().0, self.0.store.copied_to());
        let writer = self.0.handles.rng.stream("ha/writer").next_u64();
        self.change(|memory| {
            // Only once: later starts of a promoted master are ordinary ones.
            let promoted = std::mem::take(&mut memory.promoting);
            let epoch = memory.epochs.begin(writer, log, promoted);
            tracing::info!(
                number = epoch.number,
                start = epoch.start,
                "an epoch of the log begins"
            );
        })
        .await
    }

    /// Raises what is agreed as this copy grows, and as slaves fall silent.
    async fn keep_agreeing(self) {
        let Shared { store, handles, config, ended, .. } = &*self.0;
        loop {
            let held = store.held().reached();
            self.0.replicas.agree();
            let more = race(store.held().wait(held + 1), handles.clock.sleep(config.heartbeat));
            race(ended.stopped(), more).await;
            if ended.is_stopped() || store.held().closed().is_some() {
                return;
            }
        }
    }

    /// Looks for another master among those that were met.
    async fn keep_asking(self) {
        let Shared { handles, ended, .. } = &*self.0;
        loop {
            let peers = self.memory().peers.clone();
            for peer in peers {
                if let Ok(who) = self.ask(&peer).await {
                    self.judge(&who).await;
                }
                if ended.is_stopped() {
                    return;
                }
            }
            race(ended.stopped(), handles.clock.sleep(ASK_INTERVAL)).await;
            if ended.is_stopped() {
                return;
            }
        }
    }

    /// Who this member is.
    pub(crate) fn who(&self) -> Who {
        let config = &self.0.config;
        let epoch = {
            let Memory { epochs, promoting, .. } = &*self.memory();
            // Whoever it replaces must hear of it before it has begun.
            if *promoting { Some(epochs.upcoming(self.0.store.copied_to())) } else { epochs.last() }
        };
        Who {
            version: VERSION,
            cluster: config.cluster.clone(),
            name: config.name.clone(),
            leads: config.leads && !self.0.changed.is_stopped(),
            epoch,
            ha_address: config.ha_address.clone(),
            free_id: config.configured_id,
        }
    }

    pub(crate) fn hello(&self, takes_back: bool) -> Hello {
        let Shared { config, store, .. } = &*self.0;
        Hello {
            version: VERSION,
            cluster: config.cluster.clone(),
            name: config.name.clone(),
            id: config.id,
            address: config.address.clone(),
            ha_address: config.ha_address.clone(),
            first: store.min_offset().0,
            end: store.copied_to(),
            segment_size: config.segment_size,
            epochs: self.memory().epochs.clone(),
            takes_back,
        }
    }

    /// Asks another member who it is.
    pub(crate) async fn ask(&self, address: &str) -> io::Result<Who> {
        ask(&self.0.handles, address, self.who()).await
    }

    /// Steps down if the other one leads, too, and leads later.
    pub(crate) async fn judge(&self, other: &Who) {
        let config = &self.0.config;
        if self.0.election.is_some() {
            return;
        }
        let rank = |epoch: Option<Epoch>| epoch.map(|epoch| epoch.rank());
        let is_ours = other.name == config.name && other.cluster == config.cluster;
        let mine = rank(self.who().epoch);
        if !(config.leads && other.leads && is_ours && rank(other.epoch) > mine) {
            return;
        }
        tracing::warn!(master = other.ha_address, "another broker leads now; this one follows it");
        let seat = seat_below(other, config.configured_id);
        match self.change(|memory| memory.seat = Some(seat)).await {
            Ok(()) => self.0.changed.stop(),
            Err(error) => tracing::error!(%error, "this broker cannot step down; trying again"),
        }
    }
}

impl Candidate for Ha {
    fn position(&self) -> LogPosition {
        let end = self.0.store.copied_to();
        let epoch = self.memory().epochs.reached(end).map_or(0, |epoch| epoch.number);
        LogPosition { epoch, end }
    }

    fn leads(&self) -> Option<u64> {
        self.0.replicas.leads()
    }

    fn is_settled(&self) -> bool {
        self.0.replicas.is_settled()
    }

    fn is_stuck(&self) -> bool {
        let (store, now) = (&self.0.store, self.0.handles.clock.monotonic());
        let held = store.held().reached();
        let mut pace = self.0.pace.lock().unwrap_or_else(PoisonError::into_inner);
        if pace.is_none_or(|(last, _)| last != held) || held >= store.appended().reached() {
            *pace = Some((held, now));
        }
        pace.is_some_and(|(_, since)| now.since(since) > self.0.config.silence_max)
    }

    fn is_alone(&self) -> bool {
        !self.0.replicas.has_majority()
    }

    fn meet(&self, first: Frame, stream: Stream) -> Boxed<'static, ()> {
        let ha = self.clone();
        Box::pin(async move { ha.serve_until_the_end(Some(first), stream).await })
    }
}

/// The seat of a member whose configured id is `id`, below a master.
fn seat_below(master: &Who, id: i64) -> Seat {
    let id = if id > 0 { id } else { master.free_id.max(1) };
    Seat::Slave { master: master.ha_address.clone(), id }
}

/// Asks a member who it is, and says who asks.
pub(crate) async fn ask(handles: &Handles, address: &str, who: Who) -> io::Result<Who> {
    let mut stream = handles.net.connect(address, ANSWER_WAIT_MAX).await?;
    let asking = async {
        frame::write(&mut stream, &Frame::Who(who)).await?;
        match frame::read(&mut stream).await? {
            Frame::Who(who) => Ok(who),
            _ => Err(io::Error::new(io::ErrorKind::InvalidData, "no answer to who it is")),
        }
    };
    let answer = handles.clock.timeout(ANSWER_WAIT_MAX, asking).await;
    answer.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
}

/// Whether a master that starts finds another one that leads later: its seat below that one then.
pub async fn seat_at_start(
    handles: &Handles,
    (cluster, name, id): (&str, &str, i64),
    memory: &Memory,
) -> Option<Seat> {
    let epoch = memory.epochs.last();
    let who = Who {
        version: VERSION,
        cluster: cluster.to_owned(),
        name: name.to_owned(),
        leads: false,
        epoch,
        ha_address: String::new(),
        free_id: id,
    };
    for peer in &memory.peers {
        let Ok(other) = ask(handles, peer, who.clone()).await else { continue };
        let is_later = other.epoch.map(|it| it.rank()) > epoch.map(|it| it.rank());
        if other.leads && is_later && other.name == name && other.cluster == cluster {
            return Some(seat_below(&other, id));
        }
    }
    None
}

/// Where the other end of a connection is.
pub(crate) fn peer(stream: &Stream) -> String {
    stream.peer_addr().to_string()
}
