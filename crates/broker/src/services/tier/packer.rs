//! Packs each closed segment, and prepares the segments that the store's cleaner wants to release.
//!
//! The cleaner also guards the disk, so it never waits long for the bucket. It requests a release,
//! and postpones the deletion until this task has approved it.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use runtime::Monotonic;
use runtime::sync::{Mutex, Watermark, race};
use state::{Change, TIER_SEGMENTS_MAX, TierSegment};
use tier::{Pace, Packing, SegmentKey, TierError};

use super::upload::{Attempt, QueuePart, find_parts, start_of};
use crate::commit::{Exemption, StateLog};
use crate::log::deref_to_replica;
use crate::log::history::upload_of;
use crate::log::tier::Tier;
use crate::services::expiry;

/// The longest interval between two checks for a closed segment.
const POLL_INTERVAL_MAX: Duration = Duration::from_secs(1);
/// The first and the longest backoff after an error.
pub(super) const BACKOFF: Range<Duration> = Duration::from_millis(500)..Duration::from_secs(8);
/// How long the cleaner waits for the approval of a release.
const APPROVAL_WAIT_MAX: Duration = Duration::from_secs(2);
/// The interval at which a release checks the progress of the backup.
const BACKUP_POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The time without appends after which segments are packed at full speed.
const IDLE_TIME: Duration = Duration::from_secs(1);

/// The topics whose messages in one segment are all in its packs.
type Topics = BTreeSet<String>;

/// The leader's packer.
pub(crate) struct Packer {
    pub(super) log: Arc<StateLog>,
    pub(super) tier: Arc<Tier>,
    began: Monotonic,
    /// The log offsets up to which the cleaner has requested a release, and may release.
    requested: Watermark,
    approved: Watermark,
    /// The local segments that this leader has examined, by base.
    examined: Mutex<BTreeMap<u64, Topics>>,
    /// For each local segment in the manifest, a log offset after the start of its `tierAdd` record.
    recorded_at: Mutex<BTreeMap<u64, u64>>,
    /// True if the cleaner has stopped waiting for an approval.
    is_postponed: AtomicBool,
    /// The upload that may still be added to the manifest.
    pub(super) uploading: Mutex<Option<SegmentKey>>,
}

deref_to_replica!(Packer.log);

/// Returns the topics that have an unexpired message among `parts`.
fn topics_of(parts: &[QueuePart]) -> Topics {
    let used = parts.iter().filter(|(_, offsets)| !offsets.is_empty());
    used.map(|(queue, _)| queue.topic().to_owned()).collect()
}

impl Packer {
    /// Creates the packer of a leader that has applied its log, if `tierUrl` is set.
    pub(crate) fn new(log: &Arc<StateLog>) -> Option<Self> {
        let (tier, began) = (log.tier.clone()?, log.clock.monotonic());
        let (requested, approved, examined, uploading) = Default::default();
        Some(Self {
            log: log.clone(),
            tier,
            began,
            requested,
            approved,
            examined,
            recorded_at: Mutex::default(),
            is_postponed: false.into(),
            uploading,
        })
    }

    /// Waits briefly until no unexpired message before log offset `to` is only in the log.
    ///
    /// # Errors
    /// Returns the reason why the release must be postponed.
    pub(crate) async fn approve_release(&self, to: u64) -> Result<(), String> {
        if to <= self.store.min_offset().0 {
            return Ok(());
        }
        if self.store.is_trimmed() {
            // The release would pass messages that may be neither expired nor packed.
            return Err("earlier segments are missing; see `hotfire cluster check`".into());
        }
        if let Some(fence) = &self.tier.status.lock().fence {
            return Err(format!("this leader is fenced: {}", fence.cause));
        }
        if let Some(url) = self.missing_tier_url() {
            return Err(format!("tierUrl must be {url}, where the tiered messages are stored"));
        }
        self.requested.raise_to(to);
        if self.clock.timeout(APPROVAL_WAIT_MAX, self.approved.wait(to)).await.is_ok() {
            return Ok(());
        }
        runtime::sometimes!("broker: a release waited for the bucket");
        self.is_postponed.store(true, Ordering::Relaxed);
        let status = self.tier.status.lock();
        let cause = status.pack_error.clone().or_else(|| status.backup_error.clone());
        Err(cause.unwrap_or_else(|| "its messages are still being uploaded".to_owned()))
    }

    /// Packs and approves segments. Never returns. Cancel safe.
    pub(crate) async fn keep_packing(&self) {
        let mut backoff = BACKOFF.start;
        loop {
            let requested = self.requested.reached();
            let (approved, packed) = (self.approve_to(requested).await, self.examine_next().await);
            let result = approved.and(packed);
            self.tier.status.lock().pack_error = result.clone().err();
            let interval = Duration::from_millis(self.config().store.retention.interval_ms);
            let pause = match &result {
                Ok(true) => Duration::ZERO,
                Ok(false) => interval.min(POLL_INTERVAL_MAX),
                Err(cause) => {
                    tracing::warn!(cause, "failed to pack a segment; it stays on the disk");
                    backoff
                }
            };
            backoff = if result.is_ok() { BACKOFF.start } else { BACKOFF.end.min(backoff * 2) };
            race(self.requested.wait(requested + 1), self.clock.sleep(pause)).await;
        }
    }

    /// Returns the closed and committed segments that have not been released or approved.
    fn segments(&self) -> Vec<Range<u64>> {
        let start = self.state().log_start.unwrap_or(0).max(self.approved.reached());
        let mut segments = self.store.closed_segments();
        segments.retain(|segment| segment.end > start);
        let first = segments.first().map_or(start, |segment| segment.start);
        self.examined.lock().retain(|base, _| *base >= first);
        self.recorded_at.lock().retain(|base, _| *base >= first);
        segments
    }

    /// Packs the topics that outlive the oldest unexamined segment. Returns false if there is none.
    async fn examine_next(&self) -> Result<bool, String> {
        if !self.tier.status.lock().is_reconciled {
            return Ok(false);
        }
        let is_new = |segment: &Range<u64>| !self.examined.lock().contains_key(&segment.start);
        let Some(segment) = self.segments().into_iter().find(is_new) else { return Ok(false) };
        let packed = match self.packed_topics(&segment).await {
            Ok(Some(packed)) => packed,
            Ok(None) => {
                let local_time = self.tier.config.local_time.unwrap_or(self.default_retention());
                let parts = find_parts(self, &segment).await?;
                let mut topics = topics_of(&parts);
                topics.retain(|topic| self.retention_of(topic) > local_time);
                self.pack(&segment, &parts, topics).await?
            }
            Err(error) => return Err(error.to_string()),
        };
        self.examined.lock().insert(segment.start, packed);
        self.tier.packed_to.store(segment.end, Ordering::Relaxed);
        Ok(true)
    }

    async fn approve_to(&self, to: u64) -> Result<(), String> {
        let mut approved = self.approved.reached().max(self.state().log_start.unwrap_or(0));
        for segment in self.segments().into_iter().filter(|segment| segment.start < to) {
            if !self.prepare_release(&segment).await? {
                break;
            }
            approved = segment.end;
            self.approved.raise_to(approved);
            if self.is_postponed.swap(false, Ordering::Relaxed) {
                self.store.wake_cleaner();
            }
        }
        self.approved.raise_to(approved);
        Ok(())
    }

    /// Expires or packs every message of `segment` that is not in a valid pack. Returns true if a
    /// restore reaches all unexpired messages.
    async fn prepare_release(&self, segment: &Range<u64>) -> Result<bool, String> {
        let known = self.examined.lock().get(&segment.start).cloned().unwrap_or_default();
        let topics = topics_of(&find_parts(self, segment).await?);
        let unpacked: Vec<String> = topics.difference(&known).cloned().collect();
        let expired = expiry::expire_now(&self.log, unpacked, self.began).await;
        expired.map_err(|refusal| refusal.remark)?;
        let parts = find_parts(self, segment).await?;
        let topics = topics_of(&parts);
        if topics.is_empty() {
            return Ok(true);
        }
        if !self.tier.status.lock().is_reconciled {
            return Ok(false);
        }
        if !self.await_backup(segment).await {
            return Ok(false);
        }
        // An outage must not fill the disk with segments that were uploaded before it.
        let is_urgent = self.store.is_under_disk_pressure() || self.store.disk_full().is_some();
        if is_urgent && topics.is_subset(&known) && self.tier.status.lock().pack_error.is_some() {
            return Ok(true);
        }
        let packed = self.packed_topics(segment).await.map_err(|error| error.to_string())?;
        if !topics.is_subset(&packed.unwrap_or_default()) {
            runtime::sometimes!("broker: a segment was packed just before its release");
            self.pack(segment, &parts, topics).await?;
        }
        Ok(self.await_backup(segment).await)
    }

    /// Returns true if the backup contains the manifest entry of `segment`, or if it has no entry.
    fn is_backed_up(&self, segment: &Range<u64>) -> bool {
        let position = self.recorded_at.lock().get(&segment.start).copied();
        self.tier.status.lock().backed_up_to >= position
    }

    /// Waits briefly for [`Packer::is_backed_up`]. A restore finds packs only through the manifest.
    async fn await_backup(&self, segment: &Range<u64>) -> bool {
        let deadline = self.clock.monotonic() + APPROVAL_WAIT_MAX;
        if !self.is_backed_up(segment) {
            self.tier.wake_backup.notify_one();
        }
        while !self.is_backed_up(segment) && self.clock.monotonic() < deadline {
            self.clock.sleep(BACKUP_POLL_INTERVAL).await;
        }
        self.is_backed_up(segment)
    }

    /// Verifies a segment's index and the lengths of its packs, and returns the completely packed
    /// topics. Returns `None` if the segment is not in the manifest, or if an object is lost.
    async fn packed_topics(&self, segment: &Range<u64>) -> Result<Option<Topics>, TierError> {
        let entry = self.state().tier.segments.get(&segment.start).cloned();
        let Some(entry) = entry else { return Ok(None) };
        self.recorded_at.lock().entry(segment.start).or_insert(self.state().tier.position);
        match self.verify(&entry, true).await {
            Err(error) if error.is_lost() => {
                runtime::sometimes!("broker: an object of a local segment was lost");
                tracing::error!(%error, "an object is missing or corrupt; packing its segment again");
                self.examined.lock().remove(&segment.start);
                Ok(None)
            }
            verified => verified.map(Some),
        }
    }

    async fn verify(&self, entry: &TierSegment, all_tables: bool) -> Result<Topics, TierError> {
        let (upload, bucket) = (upload_of(entry), &self.tier.bucket);
        let outline = self.tier.reader.outline(upload, all_tables).await?;
        for (pack, len) in (0..).zip(outline.pack_lens.iter().map(|len| u64::from(*len))) {
            if !entry.unused.contains(&pack) {
                // Unlike a listing, a read is never stale.
                bucket.get_range(&upload.key.pack(pack), len.saturating_sub(1)..len).await?;
            }
        }
        let used = || outline.queues.iter().filter(|queue| !queue.offsets.is_empty());
        let mut topics: Topics = used().map(|queue| queue.topic.clone()).collect();
        for queue in used().filter(|queue| queue.packing != Packing::Complete) {
            topics.remove(&queue.topic);
        }
        Ok(topics)
    }

    /// Uploads the messages of `topics` and commits the segment's manifest entry. Returns the topics
    /// that were packed completely.
    async fn pack(
        &self,
        segment: &Range<u64>,
        parts: &[QueuePart],
        topics: Topics,
    ) -> Result<Topics, String> {
        if topics.is_empty() {
            return Ok(topics);
        }
        let key = self.new_key(segment.start)?;
        *self.uploading.lock() = Some(key);
        let log_end = Mutex::new((self.store.visible().reached(), self.clock.monotonic()));
        let (bucket, pace) = (&self.tier.bucket, &|| self.pace(segment, &log_end));
        let attempt = Attempt { replica: self, bucket, key, segment: segment.clone(), pace };
        let result = async {
            let (entry, packed) = attempt.upload(parts, topics).await?;
            if let Some(entry) = entry {
                // The release can follow immediately, so the objects must be known to exist.
                self.verify(&entry, false).await.map_err(|error| error.to_string())?;
                let mut changes = self.expire_deleted().await?;
                changes.push(Change::TierAdd(entry));
                let submitted = self.log.submit(changes).await;
                // A record with an unknown outcome can still be committed.
                self.recorded_at.lock().insert(segment.start, self.store.appended().reached());
                let committed = submitted.map_err(|refusal| refusal.remark)?;
                committed.accept_unreplicated(Exemption::NoClientWaits);
                runtime::sometimes!("broker: a segment was packed");
            }
            Ok(packed)
        };
        let result = result.await;
        *self.uploading.lock() = None;
        result
    }

    /// Returns a pace that packs `segment` before the next segment is closed. That is full speed if a
    /// release is waiting, or if the log is idle. `log_end` is the last end of the log, with its time.
    fn pace(&self, segment: &Range<u64>, log_end: &Mutex<(u64, Monotonic)>) -> Pace {
        let (end, now) = (self.store.visible().reached(), self.clock.monotonic());
        let mut log_end = log_end.lock();
        if log_end.0 != end {
            *log_end = (end, now);
        }
        let is_idle = now.since(log_end.1) >= IDLE_TIME;
        if is_idle || self.requested.reached() > self.approved.reached() {
            return Pace::default();
        }
        Pace::new(&self.clock, end.saturating_sub(segment.end), segment.end - segment.start)
    }

    fn new_key(&self, base: u64) -> Result<SegmentKey, String> {
        let state = self.state();
        let ids = self.store_id().zip(self.writer_id());
        let Some((store, writer)) = ids.filter(|_| state.tier.url == self.tier.config.url) else {
            return Err("the store has no id in this bucket yet; see `hotfire tier status`".into());
        };
        let segments = &state.tier.segments;
        if segments.size() >= TIER_SEGMENTS_MAX && !segments.contains_key(&base) {
            return Err(format!(
                "the manifest has reached its limit of {TIER_SEGMENTS_MAX} segments; lower the \
                 longest retention"
            ));
        }
        // A counter could repeat a key, because a role can restart within its epoch.
        Ok(SegmentKey { store, base, writer, attempt: self.rng.next_u64() as u32 })
    }

    /// Returns the changes that must precede the manifest's first entry. They expire the messages
    /// whose segments were released without a tier, which readers would otherwise expect in packs.
    async fn expire_deleted(&self) -> Result<Vec<Change>, String> {
        if !self.state().tier.segments.is_empty() {
            return Ok(Vec::new());
        }
        if self.store.is_trimmed() {
            return Err("this replica has deleted segments that other replicas still have".into());
        }
        let log_start = self.state().log_start.unwrap_or(0).max(self.store.min_offset().0);
        let mut starts = BTreeMap::<String, Vec<(u32, u64)>>::new();
        for (queue, offsets) in find_parts(self, &(log_start..log_start)).await? {
            if offsets.end > start_of(self, &queue) {
                let of_topic = starts.entry(queue.topic().to_owned()).or_default();
                of_topic.push((queue.queue_id(), offsets.end));
            }
        }
        Ok(starts
            .iter()
            .flat_map(|(topic, starts)| expiry::raise_starts(self, topic, starts))
            .collect())
    }
}
