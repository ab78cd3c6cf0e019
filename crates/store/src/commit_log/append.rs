//! Appending: offsets, store time and the one copy, under one lock.

use std::io;
use std::net::SocketAddr;
use std::sync::atomic::Ordering;
use std::sync::{MutexGuard, PoisonError};
use std::time::Duration;

use message::record::{Fields, MAGIC_BLANK};
use message::{PhysicalOffset, QueueOffset, SysFlag, TransactionType, property};

use super::log::{CommitLog, Tail};
use crate::config::{Copies, TOPIC_LEN_MAX};
use crate::consume_queue::QueueHandle;
use crate::error::AppendError;
use crate::flow::Busy;
use crate::layout::BLANK_HEAD_LEN;
use crate::segment_set::Segment;

/// One message to append, borrowed from wherever it was received.
#[derive(Clone, Copy)]
pub struct Append<'a> {
    /// The topic and queue it goes to.
    pub queue: &'a QueueHandle,
    /// The user's flag.
    pub flag: i32,
    /// The system's flags; the host bits are set from the hosts.
    pub sys_flag: SysFlag,
    /// When the producer made it, in ms.
    pub born_timestamp: u64,
    /// Who made it.
    pub born_host: SocketAddr,
    /// This broker's advertised address.
    pub store_host: SocketAddr,
    /// How often it was handed back.
    pub reconsume_times: u32,
    /// Of a committed transaction: where its half message stands.
    pub prepared_transaction_offset: PhysicalOffset,
    /// The payload.
    pub body: &'a [u8],
    /// Its [checksum](message::record::body_crc), made before the append lock is taken, so that
    /// nobody waits for it.
    pub body_crc: u32,
    /// The properties string, in parts that follow each other.
    pub properties: &'a [&'a [u8]],
}

/// Where a message stands now. It is owed to nobody before
/// [`Store::promised`](crate::Store::promised) has reached `end`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Appended {
    /// The offset of its record.
    pub physical: PhysicalOffset,
    /// The offset behind its record: what to wait for.
    pub end: u64,
    /// Its place in the queue.
    pub queue_offset: QueueOffset,
    /// When it was stored, in ms.
    pub store_timestamp: u64,
    /// The length of its record in bytes.
    pub len: u32,
}

/// The append lock. Hold it for a batch, never across an await: it is not `Send`. `appended` rises
/// once, when this is dropped.
pub struct Appender<'a> {
    pub(super) log: &'a CommitLog,
    pub(super) tail: MutexGuard<'a, Tail>,
    /// Where the tail was when the lock was taken.
    start: u64,
    /// The store time of all messages of this batch, read under the lock, in ms.
    store_timestamp: u64,
    /// Whether anything may be appended under this hold of the lock; [`Self::refused`] says why
    /// not.
    open: bool,
}

impl CommitLog {
    /// Takes the append lock, unless somebody has held it for so long that waiting for it would
    /// only make the queue longer.
    ///
    /// # Errors
    /// [`AppendError::Busy`], cause [`Busy::PageCache`].
    pub(crate) fn admit(&self) -> Result<Appender<'_>, AppendError> {
        let max = Duration::from_millis(self.config.lock_held_ms_max);
        match self.lock_held.lasts(|| self.clock.monotonic()) {
            Some(held) if held > max => Err(AppendError::Busy {
                cause: Busy::PageCache,
                why: format!("an append has been under way for {} ms", held.as_millis()),
            }),
            _ => Ok(self.appender()),
        }
    }

    /// For how long the append lock has been held; 0 while it is free.
    pub(crate) fn held(&self) -> Duration {
        self.lock_held.lasts(|| self.clock.monotonic()).unwrap_or_default()
    }

    /// Takes the append lock.
    pub(crate) fn appender(&self) -> Appender<'_> {
        let tail = self.locked();
        self.lock_held.begin(self.clock.monotonic());
        let start = tail.end;
        let open = tail.refusal.is_none() && !self.is_copy() && self.busy(&tail).is_none();
        Appender { log: self, tail, start, store_timestamp: self.clock.now_ms(), open }
    }

    /// Takes the append lock for what lets the cleaner free the disk: flow control does not refuse it.
    pub(crate) fn appender_for_cleaning(&self) -> Appender<'_> {
        let mut appender = self.appender();
        appender.open = appender.tail.refusal.is_none() && !self.is_copy();
        appender
    }

    /// Whether this log takes copied records and no others.
    fn is_copy(&self) -> bool {
        self.config.copies == Copies::Followed
    }

    /// What keeps the store from taking more at the moment.
    pub(super) fn busy(&self, tail: &Tail) -> Option<AppendError> {
        if let Some(partition) = self.guard().full() {
            return Some(AppendError::Busy { cause: Busy::Disk, why: partition.cause().into() });
        }
        // What recovery found is on its way to the device; nobody is kept waiting for it.
        let found_to = self.unsettled.as_ref().map_or(0, |unsettled| unsettled.to);
        let unflushed = tail.end - self.flushed.reached().max(found_to);
        let stuck_max = Duration::from_millis(self.config.flush_stuck_ms_max);
        let why = match self.syncing.lasts(|| self.clock.monotonic()) {
            Some(lasts) if lasts > stuck_max => {
                format!("a sync has been under way for {} ms", lasts.as_millis())
            }
            _ if unflushed > self.config.unflushed_bytes_max => {
                format!("{unflushed} bytes wait for their flush")
            }
            _ => return None,
        };
        Some(AppendError::Busy { cause: Busy::Flush, why })
    }
}

impl Appender<'_> {
    /// The store time of everything that is appended under this hold of the lock, in ms.
    pub(crate) fn store_timestamp(&self) -> u64 {
        self.store_timestamp
    }

    /// Whether messages whose records take `len` bytes in all can be appended one behind the other
    /// under this lock: what a batch asks before its first message, so that it goes in whole.
    ///
    /// # Errors
    /// What the first append that finds no room would say; nothing is changed.
    pub fn has_room(&self, len: u64) -> Result<(), AppendError> {
        if !self.open {
            return Err(self.refused());
        }
        let Tail { segment, end, pool, .. } = &*self.tail;
        let rolls = end + len + BLANK_HEAD_LEN > segment.end();
        let too_large = |max| AppendError::TooLarge { part: "batch", len, max };
        if rolls {
            let max = self.log.config.record_len_max();
            if len > max {
                return Err(too_large(max));
            }
            self.next_segment(len)?;
        }
        // Of those that go on in the next segment the first may still go into this one.
        self.check_blocks(segment, *end, len)?;
        let Some(pool) = pool else { return Ok(()) };
        match pool.has_room_for_batch(segment, *end, len, rolls) {
            Ok(true) => Ok(()),
            Ok(false) => Err(pool_exhausted()),
            Err(max) => Err(too_large(max)),
        }
    }

    /// Appends one message. It stands in the segment when the lock is given back.
    ///
    /// # Errors
    /// [`AppendError`]; the log and the queue are as before then.
    pub fn append(&mut self, message: &Append<'_>) -> Result<Appended, AppendError> {
        if !self.open {
            return Err(self.refused());
        }
        let queue = message.queue.queue();
        // A half or rolled back record takes no place in its queue.
        let takes_place = takes_place(message.sys_flag);
        let mut fields = Fields {
            queue_id: queue.queue_id(),
            flag: message.flag,
            queue_offset: QueueOffset(if takes_place { queue.next_offset() } else { 0 }),
            physical_offset: PhysicalOffset(0),
            sys_flag: message.sys_flag,
            born_timestamp: message.born_timestamp,
            born_host: message.born_host,
            store_timestamp: self.store_timestamp,
            store_host: message.store_host,
            reconsume_times: message.reconsume_times,
            prepared_transaction_offset: message.prepared_transaction_offset,
            body_crc: message.body_crc,
            body: message.body,
            topic: queue.topic(),
            properties: message.properties,
        };
        let len = self.checked_len(&fields)?;
        if !queue.is_storable() {
            return Err(AppendError::Topic { topic: queue.topic().into() });
        }
        let behind = self.tail.end + len + BLANK_HEAD_LEN;
        if behind > self.tail.segment.end() {
            self.roll(len)?;
        } else {
            if behind > self.tail.allocated {
                self.check_blocks(&self.tail.segment, self.tail.end, len)?;
                self.tail.allocated = self.tail.segment.allocated_to();
            }
            if let Some(pool) = &self.tail.pool
                && !pool.has_room(&self.tail.segment, self.tail.end, len)
            {
                return Err(pool_exhausted());
            }
        }
        fields.physical_offset = PhysicalOffset(self.tail.end);
        fields.with_parts(|parts| self.write(parts))?;
        self.tail.end += len;
        // Only now: a message that was refused uses no queue offset.
        if takes_place {
            queue.assign_from(fields.queue_offset.0 + 1);
        }
        queue.appended_bytes.fetch_add(len, Ordering::Relaxed);
        Ok(Appended {
            physical: fields.physical_offset,
            end: self.tail.end,
            queue_offset: fields.queue_offset,
            store_timestamp: self.store_timestamp,
            len: len as u32,
        })
    }

    /// Why nothing can be appended under this hold of the lock.
    #[cold]
    fn refused(&self) -> AppendError {
        match &self.tail.refusal {
            Some(closed) => AppendError::Poisoned(closed.clone()),
            None if self.log.is_copy() => AppendError::IsCopy,
            // It may have ended meanwhile; the next hold of the lock will do.
            None => self.log.busy(&self.tail).unwrap_or(AppendError::Busy {
                cause: Busy::Flush,
                why: "the flush has just caught up".into(),
            }),
        }
    }

    /// The length of the record, if every part of it can be stored.
    fn checked_len(&self, fields: &Fields<'_>) -> Result<u64, AppendError> {
        let config = &self.log.config;
        let check = |part, len: usize, max: u64| {
            let len = len as u64;
            if len > max { Err(AppendError::TooLarge { part, len, max }) } else { Ok(len) }
        };
        check("body", fields.body.len(), config.message_size_max)?;
        check("properties", fields.properties_len(), property::LEN_MAX as u64)?;
        if fields.properties.iter().any(|part| property::has_zero(part)) {
            return Err(AppendError::ZeroByte);
        }
        check("topic", fields.topic.len(), TOPIC_LEN_MAX)?;
        check("record", fields.encoded_len(), config.record_len_max())
    }

    /// Goes on in the next segment, leaving a blank behind. Nothing is written before the next
    /// segment is there.
    fn roll(&mut self, len: u64) -> Result<(), AppendError> {
        let (end, segment_end) = (self.tail.end, self.tail.segment.end());
        let next = self.next_segment(len)?;
        if len + BLANK_HEAD_LEN > next.file.len() {
            // Only in a segment of another size than the configured one.
            let max = next.file.len().saturating_sub(BLANK_HEAD_LEN);
            return Err(AppendError::TooLarge { part: "record", len, max });
        }
        // The blank needs its own.
        self.check_blocks(&self.tail.segment, end, 0)?;
        if let Some(pool) = &self.tail.pool
            && !pool.has_room_to_roll(&self.tail.segment, end)
        {
            return Err(pool_exhausted());
        }
        let blank = segment_end - end;
        if blank >= BLANK_HEAD_LEN {
            self.write(&[&(blank as u32).to_be_bytes(), &MAGIC_BLANK.to_be_bytes()])?;
        }
        self.enter(next)
    }

    /// Goes on at the start of another segment.
    pub(super) fn enter(&mut self, next: Segment) -> Result<(), AppendError> {
        self.write_staged()?;
        self.tail.end = next.base;
        self.tail.allocated = next.allocated_to();
        self.tail.segment = next;
        Ok(())
    }

    /// The next segment, if it is there and has blocks for `len` bytes; if not, they are asked for.
    pub(super) fn next_segment(&self, len: u64) -> Result<Segment, AppendError> {
        let Some(next) = self.log.segments.find(self.tail.segment.end()) else {
            self.log.wanted.raise_to(len + BLANK_HEAD_LEN);
            return Err(self.no_next_segment());
        };
        self.check_blocks(&next, next.base, len)?;
        Ok(next)
    }

    /// Whether the segment has blocks for `len` bytes at `at` and a blank behind them, or to its end;
    /// if not, they are asked for.
    pub(super) fn check_blocks(
        &self,
        segment: &Segment,
        at: u64,
        len: u64,
    ) -> Result<(), AppendError> {
        let len = len + BLANK_HEAD_LEN;
        if segment.end().min(at + len) <= segment.allocated_to() {
            return Ok(());
        }
        self.log.wanted.raise_to(len);
        Err(self.no_next_segment())
    }

    fn no_next_segment(&self) -> AppendError {
        let failure = &self.log.preparation_failure;
        match failure.lock().unwrap_or_else(PoisonError::into_inner).clone() {
            Some(cause) => AppendError::Busy {
                cause: Busy::Disk,
                why: format!(
                    "the CommitLog finds no room to grow: {cause}; free space on the disk"
                ),
            },
            None => AppendError::SegmentNotReady,
        }
    }

    /// Writes at the tail.
    pub(super) fn write(&mut self, parts: &[&[u8]]) -> Result<(), AppendError> {
        let Tail { segment, end, pool, staged, .. } = &mut *self.tail;
        if let Some(pool) = pool {
            pool.put(segment, *end, parts);
            return Ok(());
        }
        staged.put(segment, *end, parts).map_err(|error| self.failed(&error))
    }

    /// Writes what was gathered for the segment.
    fn write_staged(&mut self) -> Result<(), AppendError> {
        let Tail { segment, staged, .. } = &mut *self.tail;
        staged.write(segment).map_err(|error| self.failed(&error))
    }

    /// A write that fails leaves an unknown range behind, like a sync.
    #[cold]
    fn failed(&mut self, error: &io::Error) -> AppendError {
        let end = self.tail.end;
        let reason = format!("the CommitLog could not be written at {end}: {error}");
        tracing::error!(reason, "the store has failed and takes nothing more");
        self.log.close(&reason);
        self.open = false;
        AppendError::Poisoned(self.tail.refuse(&reason))
    }
}

/// All buffers are filled, or being committed.
#[cold]
fn pool_exhausted() -> AppendError {
    runtime::sometimes!("store: no buffer of the pool was free");
    let why = "the transient store pool is exhausted; its commits do not keep up".into();
    AppendError::Busy { cause: Busy::Memory, why }
}

impl Drop for Appender<'_> {
    fn drop(&mut self) {
        // Whoever waits for what could not be written learns it from the log, which is closed then.
        let _ = self.write_staged();
        self.log.lock_held.end();
        if self.tail.end > self.start && self.tail.refusal.is_none() {
            self.log.appended.raise_to(self.tail.end);
        }
    }
}

/// Whether a record takes a place in its queue: half and rolled back ones do not.
pub(crate) fn takes_place(flag: SysFlag) -> bool {
    matches!(flag.transaction(), TransactionType::None | TransactionType::Commit)
}
