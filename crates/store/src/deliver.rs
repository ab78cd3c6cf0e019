//! The task that delivers delayed messages when they are due.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use bytes::Bytes;
use message::record::View;
use message::{PhysicalOffset, QueueOffset, delay, topic};
use runtime::Monotonic;
use runtime::sync::{Either, Stop, race};

use crate::commit_log::Appender;
use crate::consume_queue::{Entry as QueueEntry, QueueHandle};
use crate::delay::{Entry, Event, Next, Route, SaveError, Saved, note};
use crate::error::AppendError;
use crate::store::Store;

/// The maximum number of messages read and appended in one batch.
const BATCH_MAX: usize = 1024;
/// The maximum sleep time. A forward jump of the wall clock can make messages due without any
/// notification.
const SLEEP_MAX: Duration = Duration::from_secs(60);
/// The backoff after the store rejected an append because it is busy or its disk is full.
const PAUSE_WHILE_BUSY: Duration = Duration::from_millis(200);
/// RocketMQ's progress in delivering the delayed messages of a store.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DelayProgress {
    /// For each delay level, the first undelivered offset in its queue, from `delayOffset.json`.
    pub levels: BTreeMap<u32, QueueOffset>,
    /// Timer messages count as delivered if they were due before this time, in ms, and are below
    /// `timers_read_to`. This is the first word of RocketMQ 5's `timercheck` file.
    pub timers_ms: u64,
    /// The offset up to which RocketMQ has read the timer queue. This is the third word of RocketMQ
    /// 5's `timercheck` file.
    pub timers_read_to: QueueOffset,
}

impl Store {
    /// Delivers delayed messages when they are due, until `stop` is raised or the store fails. Call
    /// this once, on the broker that accepts writes.
    ///
    /// A message is delivered once the millisecond of its due time has ended by this node's clock,
    /// because a due time that is computed from a delay is rounded down. Overdue messages are
    /// delivered immediately. A message that cannot be delivered does not block others.
    ///
    /// `progress` describes what RocketMQ delivered while it owned this store. It is needed because
    /// RocketMQ's delivery records do not refer to the original message.
    pub async fn keep_delivering(&self, progress: &DelayProgress, stop: &Stop) {
        // Deliveries from before the restart are only known once the recovered records are
        // dispatched.
        let Either::Right(Ok(())) = race(stop.stopped(), self.caught_up()).await else { return };
        let delivered = self.delivered_by_rocketmq(&progress.levels).await;
        let timers_read_to = match progress.timers_ms {
            0 => 0,
            _ => self.first_unread(topic::TIMER, 0, progress.timers_read_to).await,
        };
        self.delays().index().drop_done(delivered, (progress.timers_ms, timers_read_to));
        self.delays().index().complete();
        loop {
            self.delays().index().load_due(self.clock().now_ms(), BATCH_MAX).await;
            if stop.is_stopped() || self.has_role_ended() {
                return;
            }
            let changed = self.delays().index().changed().reached();
            let now_ms = self.clock().now_ms();
            let now = self.clock().monotonic();
            let due = self.delays().index().take_due(now_ms.saturating_sub(1), now, BATCH_MAX);
            if due.is_empty() {
                let earlier = self.delays().index().changed().wait(changed + 1);
                tokio::select! {
                    biased;
                    () = stop.stopped() => return,
                    _ = earlier => {}
                    () = self.until_next(now) => {}
                }
                continue;
            }
            // Write a manifest before the first delivery. Without one, the next startup would
            // read the whole log, and an older version would redeliver these messages.
            if let Err(error) = self.delays().begin().await {
                if let SaveError::Closed(_) = error {
                    return;
                }
                tracing::error!(
                    %error,
                    "failed to save the delay index; postponing the delivery of delayed \
                     messages"
                );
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
                    tracing::debug!(%error, "the store rejected delayed messages; retrying");
                    let pause = self.clock().sleep(PAUSE_WHILE_BUSY);
                    let Either::Right(()) = race(stop.stopped(), pause).await else { return };
                }
            }
        }
    }

    /// Returns the number of delayed messages whose delivery kept failing for minutes and that are
    /// set aside until the next startup.
    pub fn delays_set_aside(&self) -> usize {
        self.delays().index().aside_count()
    }

    /// Returns the due time of a schedule queue entry, or `None` if its message is unreadable.
    async fn due_time_of(&self, entry: &QueueEntry) -> Option<u64> {
        // If RocketMQ rebuilt the queue, the entry contains a tags hash instead of the due time.
        if entry.tags_code > i64::from(i32::MAX) {
            return Some(entry.tags_code as u64);
        }
        if entry.is_filler() {
            return None;
        }
        let record = self.message_at(PhysicalOffset(entry.physical)).await.ok()??;
        let mut events = Vec::new();
        note(&View::parse(&record).ok()?, self.delay_levels(), &mut events);
        let due_ms = events.into_iter().find_map(|event| match event {
            Event::Parked(entry) => Some(entry.due_ms),
            Event::Done(_) | Event::Recalled(_) => None,
        });
        // The index does not contain a record that schedules nothing.
        Some(due_ms.unwrap_or(0))
    }

    /// Saves the delay index and returns the delivered offset of each delay level's queue, which
    /// RocketMQ needs to take over this store. `known` is the previous result. Returns `None` if
    /// the progress is not known yet, or if this replica lacks unreleased segments.
    ///
    /// A level's offset is that of its first message that is unreadable, or was not yet due when the
    /// index was saved. All earlier messages are durably delivered, so no later owner skips any.
    ///
    /// # Errors
    /// Returns an error if an I/O operation fails or the store has failed.
    pub async fn delay_progress(
        &self,
        known: &BTreeMap<u32, QueueOffset>,
    ) -> io::Result<Option<BTreeMap<u32, QueueOffset>>> {
        let saved = self.delays().save().await.map_err(|error| match error {
            SaveError::Disk(error) => error,
            SaveError::Closed(closed) => io::Error::other(closed.to_string()),
        })?;
        let Some(Saved { position, first_due_ms, skipped }) = saved else { return Ok(None) };
        let mut progress = known.clone();
        let queues = self.queues().into_iter().filter(|queue| queue.topic() == topic::SCHEDULE);
        for queue in queues {
            let queue_offset = progress.entry(queue.queue_id() + 1).or_default();
            *queue_offset = queue.min_offset().max(*queue_offset);
            while let Some(entry) = queue.queue().entry(queue_offset.0).await?
                && *queue_offset < queue.max_offset()
                && entry.physical < position
                && !skipped.iter().any(|range| range.contains(&entry.physical))
                && let Some(due_ms) = self.due_time_of(&entry).await
            {
                if first_due_ms.is_some_and(|first| due_ms >= first) {
                    break;
                }
                queue_offset.0 += 1;
            }
        }
        // The index and the queues lack the messages of missing segments, which may still be pending.
        // This check comes last, because a full disk can delete a segment during the scan.
        Ok((!self.is_trimmed()).then_some(progress))
    }

    /// Returns, for each delay level, the log offset below which RocketMQ has delivered all
    /// messages.
    async fn delivered_by_rocketmq(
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

    /// Returns the log offset of the message at queue offset `at`, the first one that RocketMQ has
    /// not read. Returns 0 if it is unknown, in which case messages may be redelivered.
    async fn first_unread(&self, topic: &str, queue_id: u32, at: QueueOffset) -> u64 {
        let queue = self.find_queue(topic, queue_id);
        let Some(queue) = queue.filter(|queue| at > queue.min_offset()) else { return 0 };
        match queue.queue().entry(at.0).await {
            Ok(Some(entry)) => entry.physical,
            // RocketMQ read the whole queue, so everything in the recovered log is covered.
            Ok(None) if at >= queue.known_end() => self.found_to(),
            Ok(None) => 0,
            Err(error) => {
                tracing::error!(
                    topic,
                    queue_id,
                    %error,
                    "failed to read a queue entry; delayed messages may be redelivered"
                );
                0
            }
        }
    }

    /// Sleeps until the next message or retry is due. The caller must also watch for newly added
    /// messages that are due earlier.
    async fn until_next(&self, now: Monotonic) {
        let Next { due_ms, retry_at, is_unsure } = self.delays().index().next();
        let until_sure = is_unsure.then_some(PAUSE_WHILE_BUSY);
        let until_retry = retry_at.map(|retry_at| retry_at.since(now));
        let pause = [until_retry, until_sure].into_iter().flatten().fold(SLEEP_MAX, Duration::min);
        let pause = self.clock().sleep(pause);
        match due_ms.map(|due_ms| due_ms.saturating_add(1)) {
            Some(due_ms) => drop(race(self.clock().sleep_until_ms(due_ms), pause).await),
            None => pause.await,
        }
    }

    /// Appends copies of the `due` messages to their destination topics. Messages that could not be
    /// appended are returned to the index.
    ///
    /// # Errors
    /// Returns the error with which the store currently rejects appends.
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
                // The clock has just stepped back, so the message is no longer due.
                if appender.store_timestamp() <= entry.due_ms {
                    self.delays().index().put_back(entry);
                    continue;
                }
                match self.deliver_or_drop(&mut appender, entry, record, queue.as_ref()) {
                    Ok(false) => {}
                    // The due time is unknown, so no lateness is recorded.
                    Ok(true) if entry.due_ms == 0 => {}
                    Ok(true) => {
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

    /// Routes a due message under the append lock, and appends its copy or its recall record.
    /// Returns true if the message was delivered. `expected` is the queue of the earlier routing.
    fn deliver_or_drop(
        &self,
        appender: &mut Appender<'_>,
        entry: &Entry,
        record: &Bytes,
        expected: Option<&QueueHandle>,
    ) -> Result<bool, AppendError> {
        // This cannot fail, because the record was validated when it was read.
        let Ok(view) = View::parse(record) else { return Err(AppendError::ZeroByte) };
        let Route::To(topic, queue_id) = self.delays().index().router().route(&view) else {
            return self.append_recall(appender, entry, record).map(|_| false);
        };
        match expected.filter(|queue| queue.queue_id() == queue_id) {
            Some(queue) => appender.append(&entry.copy(&view, queue))?,
            None => appender.append(&entry.copy(&view, &self.queue(topic, queue_id)))?,
        };
        Ok(true)
    }

    /// Reads the record of a pending message and looks up its destination queue, which is `None` if
    /// the router drops the message. Called before the append lock is taken.
    async fn waiting_record(&self, entry: &Entry) -> Result<(Bytes, Option<QueueHandle>), String> {
        let record = self.known_message_at(PhysicalOffset(entry.physical)).await;
        let record = record.map_err(|error| error.to_string())?;
        let record = record.ok_or_else(|| "the record does not exist".to_owned())?;
        let view = View::parse(&record).map_err(|error| error.to_string())?;
        let queue = match self.delays().index().router().route(&view) {
            Route::To(topic, queue_id) => Some(self.queue(topic, queue_id)),
            Route::Dropped => None,
            Route::Missing => {
                return Err("the properties have no destination topic and queue".into());
            }
        };
        Ok((record, queue))
    }

    /// Records a failed delivery. The message is retried later and eventually set aside.
    fn not_delivered(&self, entry: &Entry, cause: &str) {
        if self.delays().index().drop_if_deleted(entry) {
            return;
        }
        let offset = entry.physical;
        if self.awaits_repair(offset..offset + 1) {
            self.delays().index().reset_backoff(entry);
        }
        match self.delays().index().fail(entry, self.clock().monotonic()) {
            Some(pause) => {
                tracing::warn!(
                    offset,
                    cause,
                    ?pause,
                    "failed to deliver a delayed message; retrying"
                );
            }
            None => tracing::error!(
                offset,
                cause,
                "failed to deliver a delayed message; it is set aside until the next restart"
            ),
        }
    }
}
