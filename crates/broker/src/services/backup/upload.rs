//! Uploads the log in chunks, and a head whenever the log start moves.

use bytes::Bytes;
use runtime::Monotonic;
use runtime::sync::{Either, race};
use store::Part;
use tier::{ChunkKey, Head, HeadKey, History, Pace, StoreId, WriterId, chunk};

use super::coverage::Coverage;
use crate::log::tier::Tier;
use crate::services::tier::comparison::Comparison;
use crate::snapshot::Snapshots;

/// The number of log bytes that are read in one step.
const READ_LEN: u64 = Pace::STEP_LEN as u64;
/// The backlog from which the log is uploaded at full speed.
const BACKLOG_MAX: u64 = 4 * chunk::LEN_MAX;
/// The length of the marker that ends a segment.
const BLANK_LEN: u64 = 8;

/// The backup of one leader.
pub(super) struct Uploader<'a> {
    snapshots: &'a Snapshots,
    tier: &'a Tier,
    pub(super) store: StoreId,
    writer: WriterId,
    epochs: History,
    /// The parts of this log that are in the bucket.
    coverage: Coverage,
    /// The head that this leader has uploaded last.
    head: Option<EncodedHead>,
    /// The chunk and the head whose uploads have failed. They are repeated with the same bytes.
    pending_chunk: Option<(ChunkKey, Vec<Bytes>)>,
    pending_head: Option<EncodedHead>,
    /// The end of the last corrupt range. Its state changes are only in a later snapshot.
    corrupt_to: u64,
    next_upload: Monotonic,
}

#[derive(Clone)]
struct EncodedHead {
    key: HeadKey,
    log_start: u64,
    parts: Vec<Bytes>,
}

impl<'a> Uploader<'a> {
    /// Returns `None` unless this replica leads.
    pub(super) fn new(snapshots: &'a Snapshots, tier: &'a Tier, store: StoreId) -> Option<Self> {
        let epochs = tier.status.lock().epochs.clone();
        Some(Self {
            snapshots,
            tier,
            store,
            writer: epochs.writer()?,
            epochs,
            coverage: Coverage::default(),
            head: None,
            pending_chunk: None,
            pending_head: None,
            corrupt_to: 0,
            next_upload: Monotonic::default(),
        })
    }

    /// Uploads the whole log if the interval has passed, and otherwise the full chunks.
    pub(super) async fn catch_up(&mut self) -> Result<(), String> {
        let (store, now) = (&self.snapshots.store, self.snapshots.clock.monotonic());
        if now >= self.next_upload {
            self.upload_to(store.visible().reached()).await?;
        } else {
            let end = self.durable_end();
            while self.next_offset() + chunk::LEN_MAX <= end {
                self.upload_chunk().await?;
            }
        }
        self.upload_head().await?;
        if now >= self.next_upload {
            self.next_upload = now + self.tier.config.upload_interval;
        }
        Ok(())
    }

    /// Waits until the next upload is due or requested, or a chunk is full.
    pub(super) async fn wait(&mut self) {
        let (store, full) = (&self.snapshots.store, self.next_offset() + chunk::LEN_MAX);
        let is_full = async {
            if store.visible().wait(full).await.is_err()
                || store.flushed().wait(full).await.is_err()
            {
                std::future::pending::<()>().await;
            }
        };
        let due = race(self.snapshots.clock.sleep_until(self.next_upload), is_full);
        if let Either::Left(()) = race(self.tier.wake_backup.notified(), due).await {
            self.next_upload = Monotonic::default();
        }
    }

    /// Records what the bucket contains, so that lost objects are uploaded again.
    pub(super) fn set_listing(&mut self, Comparison { heads, chunks, .. }: Comparison) {
        self.coverage = self.epochs.chunks(&chunks).into_iter().collect();
        let is_listed = |key: HeadKey| heads.iter().any(|it| HeadKey::parse(&it.key) == Some(key));
        if let Some(lost) = self.head.take_if(|head| !is_listed(head.key)) {
            self.pending_head.get_or_insert(lost);
        }
        let bytes = chunks.iter().chain(&heads).map(|object| object.size).sum();
        self.tier.status.lock().backup_bytes = Some(bytes);
        self.publish();
    }

    /// Returns the start of the first segment that has not been released.
    fn log_start(&self) -> u64 {
        let (store, size) = (&self.snapshots.store, self.snapshots.config().store.segment_size);
        store.min_offset().0.max(store.log_start().map_or(0, |start| start - start % size))
    }

    /// Returns the first offset that the backup lacks.
    fn next_offset(&self) -> u64 {
        self.coverage.reach(self.log_start())
    }

    /// Returns the end of the records that neither a failover nor a power loss can remove.
    fn durable_end(&self) -> u64 {
        let store = &self.snapshots.store;
        store.visible().reached().min(store.flushed().reached())
    }

    /// Returns the pace of the next upload.
    fn pace(&self) -> Pace {
        let backlog = self.durable_end().saturating_sub(self.next_offset());
        Pace::new(&self.snapshots.clock, backlog, BACKLOG_MAX)
    }

    /// Uploads the log up to `end`, which must be visible.
    async fn upload_to(&mut self, end: u64) -> Result<(), String> {
        if self.snapshots.store.flushed().reached() < end {
            self.snapshots.store.flush().await.map_err(text)?;
        }
        while self.next_offset() < end {
            self.upload_chunk().await?;
        }
        Ok(())
    }

    async fn upload_chunk(&mut self) -> Result<(), String> {
        let from = self.next_offset();
        let (key, parts) = match self.pending_chunk.take().filter(|(key, _)| key.from == from) {
            Some(pending) => pending,
            None => match self.read_chunk(from).await {
                // The segment was released meanwhile, so the backup restarts at the log start.
                Err(_) if from < self.log_start() => return Ok(()),
                read => read.map_err(|it| format!("failed to read the log at {from}: {it}"))?,
            },
        };
        self.pending_chunk = Some((key, parts.clone()));
        self.put(&key.to_string(), parts).await?;
        self.pending_chunk = None;
        self.coverage.add(key.from..key.to);
        self.publish();
        Ok(())
    }

    /// Encodes the chunk that starts at `from`. It ends with its segment at the latest.
    async fn read_chunk(&mut self, from: u64) -> Result<(ChunkKey, Vec<Bytes>), String> {
        let (size, durable_end) = (self.snapshots.config().store.segment_size, self.durable_end());
        let end = durable_end.min(from - from % size + size).min(from + chunk::LEN_MAX);
        let (mut builder, mut to, mut pace) = (chunk::Builder::default(), from, self.pace());
        while to < end {
            let before = to;
            let part = self.snapshots.store.checked_part(to, READ_LEN.min(end - to)).await;
            match part.map_err(text)? {
                Some(Part::Records { bytes, next, .. })
                    if to + bytes.len() as u64 <= durable_end =>
                {
                    builder.push(&bytes);
                    to = next;
                }
                // The marker that ends the segment is not committed yet.
                Some(Part::Records { bytes, .. })
                    if to + bytes.len() as u64 == durable_end + BLANK_LEN =>
                {
                    builder.push(&bytes[..(durable_end - to) as usize]);
                    to = durable_end;
                }
                Some(Part::Damaged { to: after, .. }) if to == from => {
                    (to, self.corrupt_to) = (after.min(durable_end), after.min(durable_end));
                    break;
                }
                _ => break,
            }
            pace.step((to - before) as usize).await;
        }
        if to == from {
            return Err("the next record is not durable yet".into());
        }
        let key = ChunkKey { store: self.store, from, to, writer: self.writer };
        Ok((key, builder.finish(&key)))
    }

    /// Uploads a head if this leader has none, or if the last head is outdated.
    async fn upload_head(&mut self) -> Result<(), String> {
        let head = match self.pending_head.clone() {
            Some(pending) => pending,
            None => match self.next_head().await? {
                Some(head) => self.pending_head.insert(head).clone(),
                None => return Ok(()),
            },
        };
        self.upload_to(head.key.position).await?;
        // The backup has a gap if the leader has released a segment before its upload.
        if self.coverage.reach(head.log_start) >= head.key.position {
            self.put(&head.key.to_string(), head.parts.clone()).await?;
            runtime::sometimes!("tier: a head was uploaded");
            self.head = Some(head);
            self.publish();
        }
        self.pending_head = None;
        Ok(())
    }

    /// Takes a snapshot if a head is needed.
    async fn next_head(&self) -> Result<Option<EncodedHead>, String> {
        let (snapshots, store, log_start) =
            (self.snapshots, &self.snapshots.store, self.log_start());
        if store.is_trimmed() {
            // A head with this log's start would let the cleanup delete the missing segments' chunks.
            return Err("unreleased segments are missing; see `hotfire cluster check`".into());
        }
        if let Some(EncodedHead { key, log_start: previous, .. }) = &self.head {
            let is_outdated = *previous < log_start || key.position < self.corrupt_to;
            // Another head at the same position would have the same key.
            if !is_outdated || key.position == store.visible().reached() {
                return Ok(None);
            }
        }
        store.dispatched().wait(log_start).await.map_err(text)?;
        let expired = store.expired_offsets(log_start).await;
        let expired = expired.map_err(|it| format!("failed to read the queue offsets: {it}"))?;
        if log_start != self.log_start() {
            // The next round uses the new log start.
            return Ok(None);
        }
        if expired.position != log_start {
            let position = expired.position;
            return Err(format!("expired.json describes offset {position} instead of {log_start}"));
        }
        let mut head = Head::default();
        head.snapshot = snapshots.encode_for_backup().await?;
        (head.epochs, head.queue_offsets) = (self.epochs.clone(), expired.topics);
        (head.log_start, head.segment_size) = (log_start, snapshots.config().store.segment_size);
        head.created_ms = snapshots.clock.now_ms();
        let position = store.visible().reached();
        let key = HeadKey { store: self.store, writer: self.writer, position };
        Ok(Some(EncodedHead { key, log_start, parts: head.encode() }))
    }

    async fn put(&self, key: &str, parts: Vec<Bytes>) -> Result<(), String> {
        // A successor treats an object that ends after its writer's epoch as another history.
        if self.snapshots.is_tier_epoch_outdated() {
            return Err("the leader has started another epoch".into());
        }
        let len: usize = parts.iter().map(Bytes::len).sum();
        self.tier.bucket.put(key, parts, self.pace()).await.map_err(text)?;
        *self.tier.status.lock().backup_bytes.get_or_insert(0) += len as u64;
        Ok(())
    }

    /// Updates the offset that a restore reaches.
    fn publish(&self) {
        let reached = self.head.as_ref().and_then(|head| {
            Some(self.coverage.reach(head.log_start)).filter(|end| *end >= head.key.position)
        });
        let mut status = self.tier.status.lock();
        status.head = self.head.as_ref().map(|head| (head.key, head.log_start));
        // A restore would select the objects of the broker that has replaced this leader.
        status.backed_up_to = reached.filter(|_| status.is_reconciled);
    }
}

fn text(error: impl ToString) -> String {
    error.to_string()
}
