//! The one task that delivers what is due.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use bytes::Bytes;
use message::record::View;
use message::{PhysicalOffset, QueueOffset, TransactionType, delay, property, topic};
use runtime::Monotonic;
use runtime::sync::{Either, Stop, race};

use crate::commit_log::{Append, Appender};
use crate::consume_queue::{Entry as QueueEntry, QueueHandle};
use crate::delay::{Entry, Event, Next, SaveError, Saved, cause_field, note};
use crate::error::AppendError;
use crate::store::Store;

/// How many messages are read and appended in one go.
const BATCH_MAX: usize = 1024;
/// The longest sleep: a wall clock that is set forward makes messages due, and nobody tells.
const SLEEP_MAX: Duration = Duration::from_secs(60);
/// The pause after the store took nothing: it is busy, or its disk is full.
const PAUSE_WHILE_BUSY: Duration = Duration::from_millis(200);
/// How far RocketMQ has delivered the delayed messages of a store.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DelayProgress {
    /// By delay level, the first place in its queue that is not delivered: `delayOffset.json`.
    pub levels: BTreeMap<u32, QueueOffset>,
    /// Messages with a time of their own are delivered that were due before this, in ms …
    pub timers_ms: u64,
    /// … and stand before this place in their queue. RocketMQ 5 says both in the first and the third
    /// word of its `timercheck`.
    pub timers_read_to: QueueOffset,
}

impl Store {
    /// Delivers delayed messages when they are due, until `stop` is raised or the store fails. Call
    /// it once, on the broker that takes messages.
    ///
    /// A message is never delivered before its time by this node's clock. What became due earlier
    /// is delivered at once. One that cannot be delivered holds up no other.
    ///
    /// `progress` says what RocketMQ has delivered while this store was its own: its deliveries name
    /// no cause.
    pub async fn keep_delivering(&self, progress: &DelayProgress, stop: &Stop) {
        // What was delivered before the last end is known once recovery has dispatched it.
        let Either::Right(Ok(())) = race(stop.stopped(), self.caught_up()).await else { return };
        if !self.delays().index().is_complete() {
            let found = self.left_by_rocketmq(&progress.levels).await;
            tracing::info!(found = found.len(), "delayed messages of RocketMQ wait here");
            self.delays().index().complete(found);
        }
        let delivered = self.delivered_elsewhere(&progress.levels).await;
        let timers_read_to = match progress.timers_ms {
            0 => 0,
            _ => self.first_unread(topic::TIMER, 0, progress.timers_read_to).await,
        };
        self.delays().index().drop_done(delivered, (progress.timers_ms, timers_read_to));
        while !stop.is_stopped() {
            let changed = self.delays().index().changed().reached();
            let now_ms = self.clock().now_ms();
            let now = self.clock().monotonic();
            let due = self.delays().index().take_due(now_ms, now, BATCH_MAX);
            if due.is_empty() {
                let earlier = self.delays().index().changed().wait(changed + 1);
                let woken = race(earlier, self.until_next(now));
                let Either::Right(_) = race(stop.stopped(), woken).await else { return };
                continue;
            }
            // Until there is a file that says so, the next start takes what was delivered for what
            // RocketMQ has left.
            if let Err(error) = self.delays().begin().await {
                if let SaveError::Closed(_) = error {
                    return;
                }
                tracing::error!(%error, "delayed messages wait until it can");
                due.iter().for_each(|entry| self.delays().index().put_back(entry));
                let pause = self.clock().sleep(PAUSE_WHILE_BUSY);
                let Either::Right(()) = race(stop.stopped(), pause).await else { return };
                continue;
            }
            match self.deliver(&due).await {
                Ok(()) => {}
                Err(AppendError::Poisoned(_)) => return,
                Err(AppendError::SegmentNotReady) => {
                    let ready = race(stop.stopped(), self.segment_ready()).await;
                    let Either::Right(Ok(())) = ready else { return };
                }
                Err(error) => {
                    tracing::debug!(%error, "delayed messages wait until the store takes them");
                    let pause = self.clock().sleep(PAUSE_WHILE_BUSY);
                    let Either::Right(()) = race(stop.stopped(), pause).await else { return };
                }
            }
        }
    }

    /// How many delayed messages could not be delivered for minutes and are set aside until the next
    /// start.
    pub fn delays_set_aside(&self) -> usize {
        self.delays().index().aside_count()
    }

    /// What waits in the queues of a store that RocketMQ has left, before what dispatch shows.
    async fn left_by_rocketmq(&self, progress: &BTreeMap<u32, QueueOffset>) -> Vec<Entry> {
        let mut found = Vec::new();
        for queue in self.queues().into_iter().filter(|queue| queue.topic() == topic::SCHEDULE) {
            let level = queue.queue_id() + 1;
            let delivered = progress.get(&level).copied();
            let first = queue.min_offset().max(delivered.unwrap_or_default());
            for at in first.0..queue.known_end().0 {
                let entry = match queue.queue().entry(at).await {
                    Ok(Some(entry)) if !entry.is_filler() => entry,
                    Ok(_) => continue,
                    Err(error) => {
                        tracing::error!(?queue, at, %error, "a delayed message cannot be found");
                        continue;
                    }
                };
                if entry.physical >= self.delays().index().from() {
                    break;
                }
                found.push(self.waiting_at(&entry, level).await);
            }
        }
        found
    }

    /// The waiting message that an entry of its queue leads to. When it is due stands in its
    /// record; after a crash RocketMQ may have put something else into the entry. One that cannot
    /// be read is due at once, and reported then.
    async fn waiting_at(&self, entry: &QueueEntry, level: u32) -> Entry {
        let mut events = Vec::new();
        if let Ok(Some(record)) = self.message_at(PhysicalOffset(entry.physical)).await
            && let Ok(view) = View::parse(&record)
        {
            note(&view, self.delay_levels(), &mut events);
        }
        let parked = events.into_iter().find_map(|event| match event {
            Event::Parked(entry) => Some(entry),
            Event::Done(_) => None,
        });
        parked.unwrap_or(Entry { due_ms: 0, physical: entry.physical, kind: level as u16 })
    }

    /// Saves what waits, and says by delay level how far its queue is delivered: what RocketMQ needs
    /// to go on with this store. `known` is what was said last. `None` when that is not known yet.
    ///
    /// A level's place is that of the first message that was not due when the index was saved; as
    /// all that was due before is durably delivered, RocketMQ leaves none out.
    ///
    /// # Errors
    /// The disk refuses, or the store has failed.
    pub async fn delay_progress(
        &self,
        known: &BTreeMap<u32, QueueOffset>,
    ) -> io::Result<Option<BTreeMap<u32, QueueOffset>>> {
        let saved = self.delays().save().await.map_err(|error| match error {
            SaveError::Disk(error) => error,
            SaveError::Closed(closed) => io::Error::other(closed.to_string()),
        })?;
        let Some(Saved { position, first_due_ms }) = saved else { return Ok(None) };
        let mut progress = known.clone();
        let queues = self.queues().into_iter().filter(|queue| queue.topic() == topic::SCHEDULE);
        for queue in queues {
            let place = progress.entry(queue.queue_id() + 1).or_default();
            *place = queue.min_offset().max(*place);
            while let Some(entry) = queue.queue().entry(place.0).await?
                && *place < queue.max_offset()
                && entry.physical < position
            {
                // A hash of tags instead of a time: the entry is one that RocketMQ wrote anew.
                let is_time = entry.tags_code > i64::from(i32::MAX);
                let due_ms = match is_time {
                    true => entry.tags_code as u64,
                    false => self.waiting_at(&entry, queue.queue_id() + 1).await.due_ms,
                };
                if first_due_ms.is_some_and(|first| due_ms >= first) {
                    break;
                }
                place.0 += 1;
            }
        }
        Ok(Some(progress))
    }

    /// By delay level, the offset in the log before which nothing waits any more.
    async fn delivered_elsewhere(
        &self,
        progress: &BTreeMap<u32, QueueOffset>,
    ) -> BTreeMap<u16, u64> {
        let mut delivered = BTreeMap::new();
        for (&level, at) in progress {
            let first = self.first_unread(topic::SCHEDULE, delay::queue_id(level), *at).await;
            delivered.insert(level as u16, first);
        }
        delivered
    }

    /// The offset in the log of the first message of a queue that RocketMQ has not read, when its next
    /// one has the place `at`. 0 when nobody knows: then messages may come again.
    async fn first_unread(&self, topic: &str, queue_id: u32, at: QueueOffset) -> u64 {
        let queue = self.find_queue(topic, queue_id);
        let Some(queue) = queue.filter(|queue| at > queue.min_offset()) else { return 0 };
        match queue.queue().entry(at.0).await {
            Ok(Some(entry)) => entry.physical,
            // All of it, up to what stood there when RocketMQ ended.
            Ok(None) => self.found_to(),
            Err(error) => {
                tracing::error!(topic, queue_id, %error, "delayed messages may come again");
                0
            }
        }
    }

    /// Returns when something is to be done, unless a message comes that is due earlier.
    async fn until_next(&self, now: Monotonic) {
        let Next { due_ms, retry_at, is_unsure } = self.delays().index().next();
        let until_sure = is_unsure.then_some(PAUSE_WHILE_BUSY);
        let until_retry = retry_at.map(|retry_at| retry_at.since(now));
        let pause = [until_retry, until_sure].into_iter().flatten().fold(SLEEP_MAX, Duration::min);
        let pause = self.clock().sleep(pause);
        match due_ms {
            Some(due_ms) => drop(race(self.clock().sleep_until_ms(due_ms), pause).await),
            None => pause.await,
        }
    }

    /// Appends copies of `due` to the topics they are meant for. What could not be appended is back
    /// in the index afterwards.
    ///
    /// # Errors
    /// Why the store takes nothing at the moment.
    async fn deliver(&self, due: &[Entry]) -> Result<(), AppendError> {
        let mut records = Vec::with_capacity(due.len());
        for entry in due {
            match self.waiting_record(entry).await {
                Ok((record, queue)) => records.push((*entry, record, queue)),
                Err(cause) => self.not_delivered(entry, &cause),
            }
        }
        let mut records = records.iter();
        let mut outcome = Ok(());
        let mut refused = Vec::new();
        {
            let mut appender = self.appender();
            for (entry, record, queue) in records.by_ref() {
                // A clock that has just been set back: it is not due any more.
                if appender.store_timestamp() < entry.due_ms {
                    self.delays().index().put_back(entry);
                    continue;
                }
                match append_copy(&mut appender, entry, record, queue) {
                    // When it was due is unknown.
                    Ok(()) if entry.due_ms == 0 => {}
                    Ok(()) => {
                        let late_ms = appender.store_timestamp().saturating_sub(entry.due_ms);
                        self.timings().lateness.record(Duration::from_millis(late_ms), 1);
                    }
                    Err(
                        error @ (AppendError::TooLarge { .. }
                        | AppendError::ZeroByte
                        | AppendError::Topic { .. }),
                    ) => refused.push((*entry, error.to_string())),
                    Err(error) => {
                        self.delays().index().put_back(entry);
                        outcome = Err(error);
                        break;
                    }
                }
            }
        }
        for (entry, ..) in records {
            self.delays().index().put_back(entry);
        }
        for (entry, cause) in refused {
            self.not_delivered(&entry, &cause);
        }
        outcome
    }

    /// The record of a waiting message, and the queue that it is meant for: looked up before the
    /// append lock is taken.
    async fn waiting_record(&self, entry: &Entry) -> Result<(Bytes, QueueHandle), String> {
        let record = self.message_at(PhysicalOffset(entry.physical)).await;
        let record = record.map_err(|error| error.to_string())?;
        let record = record.ok_or_else(|| "there is no record".to_owned())?;
        let view = View::parse(&record).map_err(|error| error.to_string())?;
        let (topic, queue_id) = destination(&view)
            .ok_or_else(|| "its properties name no topic and queue".to_owned())?;
        let queue = self.queue(topic, queue_id);
        Ok((record, queue))
    }

    /// One message could not be delivered: it is tried again later, and in the end set aside.
    fn not_delivered(&self, entry: &Entry, cause: &str) {
        let offset = entry.physical;
        match self.delays().index().fail(entry, self.clock().monotonic()) {
            Some(pause) => {
                tracing::warn!(offset, cause, ?pause, "a delayed message cannot be delivered");
            }
            None => tracing::error!(
                offset,
                cause,
                "a delayed message is set aside undelivered until the next start"
            ),
        }
    }
}

/// Appends the copy of one record that is due.
fn append_copy(
    appender: &mut Appender<'_>,
    entry: &Entry,
    record: &Bytes,
    queue: &QueueHandle,
) -> Result<(), AppendError> {
    // It was parsed when it was read.
    let Ok(view) = View::parse(record) else { return Err(AppendError::ZeroByte) };
    appender.append(&Append {
        queue,
        flag: view.flag,
        sys_flag: view.sys_flag.with_transaction(TransactionType::None),
        born_timestamp: view.born_timestamp,
        born_host: view.born_host,
        store_host: view.store_host,
        reconsume_times: view.reconsume_times,
        prepared_transaction_offset: cause_field(entry.physical),
        body: view.body,
        body_crc: view.body_crc,
        properties: &[view.properties],
    })?;
    Ok(())
}

/// The topic and queue that a waiting message is meant for.
fn destination<'a>(view: &View<'a>) -> Option<(&'a str, u32)> {
    let topic = std::str::from_utf8(view.property(property::REAL_TOPIC)?).ok()?;
    let queue_id = std::str::from_utf8(view.property(property::REAL_QID)?).ok()?;
    Some((topic, queue_id.parse().ok()?))
}
