//! Runs a copy: reads a window, sends it, and commits the acknowledged part.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::try_join;
use message::{MessageQueue, topic};
use protocol::ResponseCode;
use runtime::Monotonic;
use runtime::sync::{Either, Stop, race};

use super::backlog::{Backlog, Window};
use super::checks;
use super::error::{CopyError, SourceMessage};
use super::progress::{CopyProgress, QueueProgress};
use super::queue_reader::QueueReader;
use super::requests::{concurrently, with_retries};
use super::source::Source;
use super::target::{Target, Unacknowledged};
use super::target_offsets;
use crate::client::Client;
use crate::error::ClientError;
use crate::group;

/// The interval between the queries for new messages while a following copy is idle.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The interval between the queries for consumers that have started during the copy.
const CONSUMER_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Selects the messages and the destination of a [`TopicCopy`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct CopyOptions {
    /// The topic to read.
    pub source: String,
    /// The existing topic to send to.
    pub target: String,
    /// The consumer group whose offsets in `source` are read and committed. In each queue of `target`
    /// in which it has no offset, it starts at the first message.
    pub group: String,
    /// Whether the copy continues with new messages until it is stopped. Defaults to false.
    pub follow: bool,
}

impl CopyOptions {
    /// Creates the options of a copy that ends at the current ends of the source's queues.
    pub fn new(source: &str, target: &str, group: &str) -> Self {
        Self {
            source: source.to_owned(),
            target: target.to_owned(),
            group: group.to_owned(),
            follow: false,
        }
    }
}

/// A copy of a consumer group's backlog that has passed its checks.
///
/// Messages keep their IDs, keys, tags and user properties. The sharding key, or else the first key,
/// selects the target queue as in [`Producer::send_by_key`](crate::Producer::send_by_key).
pub struct TopicCopy {
    source: Source,
    target: Target,
    follow: bool,
}

/// The state of a running copy, except for the messages that are being read.
struct Run<'a> {
    progress: CopyProgress,
    on_progress: &'a mut (dyn FnMut(&CopyProgress) + Send),
    next_consumer_check: Monotonic,
}

impl TopicCopy {
    /// Checks a copy from the cluster of `source` to the cluster of `target`. Sends no message and
    /// commits no offset.
    ///
    /// One client can have both roles. With two clients, the acknowledgements do not wait behind the
    /// pulled messages, and RocketMQ's proxy does not drop them.
    ///
    /// # Errors
    /// Returns an error if a topic or the group is missing, if the topics are the same, if the group has
    /// consumers, or if a broker has no master.
    pub async fn prepare(
        source: &Client,
        target: &Client,
        options: CopyOptions,
    ) -> Result<Self, CopyError> {
        group::validate(&options.group).map_err(CopyError::Source)?;
        let name = options.target.as_str();
        if topic::is_system(name) || topic::is_retry(name) || topic::is_dead_letter(name) {
            return Err(CopyError::InternalTarget);
        }
        let route = checks::complete_route(target, name).await.map_err(CopyError::Target)?;
        if route.publish.is_empty() {
            return Err(CopyError::Unwritable);
        }
        let target = Target::new(target, name, &route);
        let route = checks::complete_route(source, &options.source).await;
        let route = route.map_err(CopyError::Source)?;
        checks::require_readable(&route)?;
        let source = Source::new(source, options.source, options.group);
        checks::require_distinct(&source, &target).await?;
        if let Some(client_id) = source.find_consumer().await.map_err(CopyError::Source)? {
            return Err(CopyError::ConsumersRunning { client_id });
        }
        checks::require_group(&source, &route).await?;
        Ok(Self { source, target, follow: options.follow })
    }

    /// Returns the queues over which the messages are spread.
    pub fn target_queues(&self) -> &[MessageQueue] {
        &self.target.queues
    }

    /// Returns the progress with which the copy would start.
    ///
    /// # Errors
    /// Returns an error if a query of the source fails.
    pub async fn preview(&self) -> Result<CopyProgress, CopyError> {
        let route = self.source.client.route_to_read(&self.source.topic).await;
        let route = route.map_err(CopyError::Source)?;
        let mut queries = Vec::new();
        for queue in &route.subscribe {
            queries.push(self.preview_queue(queue));
        }
        let queues: Result<_, _> = concurrently(queries).await.into_iter().collect();
        Ok(CopyProgress { queues: queues.map_err(CopyError::Source)?, ..CopyProgress::default() })
    }

    async fn preview_queue(&self, queue: &MessageQueue) -> Result<QueueProgress, ClientError> {
        let committed = self.source.committed(queue).await?;
        let first = self.source.client.min_offset(queue).await?.0;
        let end = self.source.client.max_offset(queue).await?.0;
        Ok(QueueProgress::new(queue.clone(), committed, first.max(committed.unwrap_or(0)), end))
    }

    /// Copies the messages, and calls `on_progress` after each commit.
    ///
    /// After `stop`, the copy commits the messages in flight and returns, so a later copy sends no
    /// duplicates. Dropping the future is also safe, but those messages are then copied again.
    ///
    /// # Errors
    /// Returns an error if a message is rejected, if another client uses the group, or if a request has
    /// failed for a minute.
    pub async fn run(
        self,
        stop: &Stop,
        on_progress: &mut (dyn FnMut(&CopyProgress) + Send),
    ) -> Result<CopyProgress, CopyError> {
        let clock = &self.source.client.0.clock;
        let next_consumer_check = clock.monotonic() + CONSUMER_CHECK_INTERVAL;
        let mut run = Run { progress: CopyProgress::default(), on_progress, next_consumer_check };
        let creating = target_offsets::create(&self.target, &self.source.group);
        if let Either::Right(created) = race(stop.stopped(), creating).await {
            run.progress.target_offsets_rejection = created.map_err(CopyError::Target)?;
        }
        let mut backlog = Backlog::new(self.target.destinations.len());
        loop {
            self.open_new_queues(&mut backlog, &mut run.progress).await?;
            (run.on_progress)(&run.progress);
            // An empty topic may have passed this check only because it had no record to compare.
            if run.progress.copied() == 0 && !backlog.is_empty() {
                checks::require_distinct(&self.source, &self.target).await?;
            }
            let copied = self.copy_pass(&mut backlog, &mut run, stop).await;
            self.commit_rewinds(&backlog, &run.progress).await?;
            copied?;
            if self.follow && backlog.is_empty() {
                race(stop.stopped(), clock.sleep(POLL_INTERVAL)).await;
            }
            if !self.follow || stop.is_stopped() {
                return Ok(run.progress);
            }
        }
    }

    /// Commits each offset to which a broker has moved the group back, after a reset or a lost tail.
    /// The broker may report it only once, and the window in flight has committed a higher offset.
    async fn commit_rewinds(
        &self,
        backlog: &Backlog,
        progress: &CopyProgress,
    ) -> Result<(), CopyError> {
        for (reader, known) in backlog.readers.iter().zip(&progress.queues) {
            if let Some(offset) = reader.moved_to.filter(|offset| *offset < known.next) {
                let commit = || self.source.commit(&known.queue, offset);
                with_retries(&self.source.client, commit).await.map_err(CopyError::Source)?;
            }
        }
        Ok(())
    }

    /// Adds a reader for each queue of the source's route that has none.
    async fn open_new_queues(
        &self,
        backlog: &mut Backlog,
        progress: &mut CopyProgress,
    ) -> Result<(), CopyError> {
        let route = self.source.client.route_to_read(&self.source.topic).await;
        let route = route.map_err(CopyError::Source)?;
        let known: BTreeSet<_> = progress.queues.iter().map(|known| &known.queue).collect();
        let mut openings = Vec::new();
        for queue in &route.subscribe {
            if !known.contains(queue) {
                openings.push(QueueReader::open(&self.source, queue.clone()));
            }
        }
        for opened in concurrently(openings).await {
            let (reader, queue) = opened?;
            backlog.readers.push(reader);
            progress.queues.push(queue);
        }
        Ok(())
    }

    /// Copies the messages up to the known ends, unless `stop` is signalled first.
    async fn copy_pass(
        &self,
        backlog: &mut Backlog,
        run: &mut Run<'_>,
        stop: &Stop,
    ) -> Result<(), CopyError> {
        backlog.start_pass();
        let mut next = race(stop.stopped(), backlog.next_window(&self.source)).await;
        while let Either::Right(window) = next {
            let window = window?;
            if window.is_last || stop.is_stopped() {
                return self.deliver(&window, run).await;
            }
            // A failed read must not cancel the delivery.
            let reading =
                async { Ok(race(stop.stopped(), backlog.next_window(&self.source)).await) };
            ((), next) = try_join(self.deliver(&window, run), reading).await?;
        }
        Ok(())
    }

    /// Sends a window, and commits the messages before the first unacknowledged message.
    async fn deliver(&self, window: &Window, run: &mut Run<'_>) -> Result<(), CopyError> {
        self.require_exclusive_use(window, run).await?;
        let sent = self.target.send(&window.messages).await;
        let acknowledged = sent.as_ref().err().map_or(window.messages.len(), |failed| failed.index);
        let committed = self.commit(window, acknowledged, &mut run.progress).await;
        (run.on_progress)(&run.progress);
        committed?;
        sent.map_err(|Unacknowledged { index, error }| {
            let failed = &window.messages[index];
            let queue = run.progress.queues[failed.source].queue.clone();
            let message = SourceMessage { queue, offset: failed.offset, id: failed.message_id() };
            CopyError::NotAcknowledged { message: Box::new(message), source: error }
        })
    }

    /// Fails if the group has a consumer, or if another client has already committed a message of
    /// `window`. The offsets also reveal another copy, and POP consumers that send no heartbeats.
    async fn require_exclusive_use(
        &self,
        window: &Window,
        run: &mut Run<'_>,
    ) -> Result<(), CopyError> {
        let client = &self.source.client;
        if client.0.clock.monotonic() >= run.next_consumer_check {
            let found = with_retries(client, || self.source.find_consumer()).await;
            if let Some(client_id) = found.map_err(CopyError::Source)? {
                return Err(CopyError::ConsumersRunning { client_id });
            }
            run.next_consumer_check = client.0.clock.monotonic() + CONSUMER_CHECK_INTERVAL;
        }
        let mut is_checked = vec![false; run.progress.queues.len()];
        let mut queries = Vec::new();
        for message in &window.messages {
            if !std::mem::replace(&mut is_checked[message.source], true) {
                let queue = &run.progress.queues[message.source];
                queries.push(self.require_uncommitted(queue, message.offset));
            }
        }
        concurrently(queries).await.into_iter().collect()
    }

    async fn require_uncommitted(
        &self,
        known: &QueueProgress,
        offset: u64,
    ) -> Result<(), CopyError> {
        let current = with_retries(&self.source.client, || self.source.committed(&known.queue));
        // A lower offset is no evidence, because a broker can lose a commit in a crash.
        if current.await.map_err(CopyError::Source)? > known.committed.max(Some(offset)) {
            return Err(CopyError::OffsetMoved { queue: known.queue.clone() });
        }
        Ok(())
    }

    /// Commits the first `acknowledged` messages of `window`.
    async fn commit(
        &self,
        window: &Window,
        acknowledged: usize,
        progress: &mut CopyProgress,
    ) -> Result<(), CopyError> {
        let (stored, pending) = window.messages.split_at(acknowledged);
        let mut counts = vec![0; progress.queues.len()];
        for message in stored {
            counts[message.source] += 1;
        }
        let mut positions = window.positions.clone();
        for message in pending {
            positions[message.source] = positions[message.source].min(message.offset);
        }
        let mut commits = Vec::new();
        for (index, queue) in progress.queues.iter_mut().enumerate() {
            queue.end = window.ends[index];
            if positions[index] != queue.next || queue.committed.is_some_and(|at| at != queue.next)
            {
                commits.push(self.commit_queue(queue, positions[index], counts[index]));
            }
        }
        concurrently(commits).await.into_iter().collect()
    }

    async fn commit_queue(
        &self,
        progress: &mut QueueProgress,
        offset: u64,
        copied: u64,
    ) -> Result<(), CopyError> {
        let queue = &progress.queue;
        match with_retries(&self.source.client, || self.source.commit(queue, offset)).await {
            Ok(()) => {}
            Err(ClientError::Refused { code: ResponseCode::PULL_OFFSET_MOVED, .. }) => {
                return Err(CopyError::OffsetMoved { queue: queue.clone() });
            }
            Err(error) => return Err(CopyError::Source(error)),
        }
        progress.next = offset;
        progress.committed = Some(offset);
        progress.copied += copied;
        Ok(())
    }
}
