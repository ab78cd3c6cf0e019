//! The scrub: regularly verifies the log and its queue entries, so that corruption is found while
//! another replica still has a valid copy.

use std::sync::atomic::Ordering;
use std::time::Duration;

use message::record::{Checksum, View};
use runtime::sync::{Either, Stop, race};
use serde::{Deserialize, Serialize};

use super::{Shared, Store};
use crate::checked_file;
use crate::commit_log::{Walk, has_queue_offset, next_readable_offset, valid_record_at};
use crate::rebuild_entry::verify_entry;

/// The number of bytes verified between two waits of the rate limit.
const STEP_LEN: u64 = 256 << 10;
/// The interval at which a pass saves its progress.
const SAVE_INTERVAL: Duration = Duration::from_secs(10);
/// How long a stopped scrub waits for its progress to be saved.
const FINAL_SAVE_WAIT_MAX: Duration = Duration::from_millis(100);

/// The contents of `scrub.json`.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Progress {
    /// The next log offset to verify, or `None` between two passes.
    position: Option<u64>,
    /// When the last pass started.
    started_ms: u64,
}

impl Store {
    /// Starts a scrub pass every `interval` until `stop` is raised, and resumes an interrupted pass.
    /// Corruption is repaired or quarantined as if a consumer had found it.
    pub async fn keep_scrubbing(&self, interval: Duration, bytes_per_s_max: u64, stop: &Stop) {
        let (clock, mut progress) = (self.clock(), self.load_scrub_progress().await);
        while self.poisoned().is_none() && !stop.is_stopped() {
            if progress.position.is_none() {
                // If the clock has stepped back, its distance serves as the elapsed time.
                let elapsed = Duration::from_millis(clock.now_ms().abs_diff(progress.started_ms));
                let due = clock.sleep(interval.saturating_sub(elapsed));
                let Either::Right(()) = race(stop.stopped(), due).await else { return };
                progress = Progress { position: Some(0), started_ms: clock.now_ms() };
            }
            // A fixed end lets the pass finish although producers are faster.
            let end = self.flushed().reached().min(self.visible().reached());
            while progress.position.is_some() && !stop.is_stopped() {
                race(stop.stopped(), self.scrub(&mut progress, end, bytes_per_s_max)).await;
                let text = checked_file::encode(&progress).expect("the fields are numbers");
                let path = self.0.layout.scrub();
                // A stalled disk must not delay a role change for long.
                let abandoned = async {
                    stop.stopped().await;
                    clock.sleep(FINAL_SAVE_WAIT_MAX).await
                };
                if let Either::Left(Err(error)) =
                    race(self.0.disk.replace(&path, &text), abandoned).await
                {
                    tracing::warn!(%error, "failed to save the scrub's progress; retrying later");
                }
            }
        }
    }

    /// Returns the number of log bytes that the scrub has verified since the store opened.
    pub fn scrubbed_bytes(&self) -> u64 {
        self.0.scrubbed.bytes.load(Ordering::Relaxed)
    }

    /// Returns the number of scrub passes that have completed since the store opened.
    pub fn scrub_passes(&self) -> u64 {
        self.0.scrubbed.passes.load(Ordering::Relaxed)
    }

    /// Reads the file. Without it, the first pass is due one interval after the oldest record.
    async fn load_scrub_progress(&self) -> Progress {
        let Shared { disk, layout, log, clock, .. } = &*self.0;
        let text = disk.read(&layout.scrub()).await.unwrap_or_default();
        checked_file::decode(&text).unwrap_or_else(|_| {
            let oldest = log.segments.first().and_then(|it| valid_record_at(&it, it.base).ok());
            let started_ms = match oldest.as_deref().map(View::parse) {
                Some(Ok(view)) => view.store_timestamp,
                _ if log.end() == log.min_offset() => clock.now_ms(),
                _ => 0,
            };
            Progress { position: None, started_ms }
        })
    }

    /// Verifies the log up to `end`, for at most [`SAVE_INTERVAL`]. Cancel safe.
    async fn scrub(&self, progress: &mut Progress, end: u64, bytes_per_s_max: u64) {
        let Shared { log, clock, scrubbed, .. } = &*self.0;
        let until = clock.monotonic() + SAVE_INTERVAL;
        while let Some(position) = progress.position.filter(|_| clock.monotonic() < until) {
            let from = position.max(log.min_offset());
            if from >= end {
                scrubbed.passes.fetch_add(1, Ordering::Relaxed);
                progress.position = None;
                return;
            }
            let to = self.scrub_step(from, end).await;
            progress.position = Some(to);
            scrubbed.bytes.fetch_add(to - from, Ordering::Relaxed);
            let micros = (to - from).saturating_mul(1_000_000) / bytes_per_s_max.max(1);
            clock.sleep(Duration::from_micros(micros)).await;
        }
    }

    /// Verifies the records that start within one step of `from`. Returns the offset after them.
    async fn scrub_step(&self, from: u64, end: u64) -> u64 {
        let log = &self.0.log;
        let mut walk = Walk::new(&log.segments, &log.quarantine, from..end.min(from + STEP_LEN));
        let mut examined = None;
        loop {
            match walk.next_loaded(log).await {
                Ok(Some(record)) => self.scrub_entry(&record).await,
                Ok(None) if walk.at > from => return walk.at,
                // Retention has just deleted the segment.
                Ok(None) => {
                    return log
                        .segments
                        .within(from + 1..end)
                        .first()
                        .map_or(end, |it| it.base.max(from));
                }
                Err(_) if examined.replace(walk.at) != Some(walk.at) => {
                    if let Err(error) = log.examine(walk.at).await {
                        tracing::error!(offset = walk.at, %error, "failed to scrub the CommitLog; check the disk");
                    }
                }
                // The range stays unreadable, or a truncation has moved the record boundaries.
                Err(_) => {
                    let Some(segment) = log.segments.find(walk.at) else { return walk.at };
                    let limit = end.min(segment.end());
                    return next_readable_offset(&segment, walk.at + 1, limit)
                        .await
                        .unwrap_or(limit);
                }
            }
        }
    }

    /// Verifies the queue entry of a record whose fields are covered by a record checksum.
    async fn scrub_entry(&self, record: &[u8]) {
        let Shared { log, queues, checkpointer, .. } = &*self.0;
        if let Ok(view) = View::parse(record)
            && has_queue_offset(view.sys_flag)
            && view.physical_offset.0 < checkpointer.checkpointed.reached()
            && view.checksum(record) == Checksum::Valid
            && let Some(queue) = queues.find(view.topic, view.queue_id)
            && let Err(error) = verify_entry(log, &queue, &view).await
        {
            tracing::warn!(view.topic, %error, "failed to scrub a ConsumeQueue; check the disk");
        }
    }
}
