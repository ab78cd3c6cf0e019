//! Delay index entries, and how they are derived from the records in the log.

use message::delay::{self, Levels};
use message::record::View;
use message::{PhysicalOffset, TransactionType, property, topic};

use crate::commit_log::{Append, has_queue_offset};
use crate::consume_queue::QueueHandle;

/// The `kind` of a timer message, which has an explicit due time instead of a delay level.
pub(crate) const KIND_TIMER: u16 = 0;
/// The `kind` of a recall record of RocketMQ 5. Such an entry is never delivered.
pub(super) const KIND_RECALL: u16 = u16::MAX;

/// A pending delayed message. Entries are ordered by due time, then by log offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Entry {
    /// The due time, in ms of the wall clock.
    pub(crate) due_ms: u64,
    /// The log offset of the message's record.
    pub(crate) physical: u64,
    /// The delay level, or [`KIND_TIMER`].
    pub(crate) kind: u16,
}

/// The latest due time that fits into six bytes.
const DUE_MAX_MS: u64 = (1 << 48) - 1;

impl Entry {
    /// Returns a copy of this entry's record `view` for `queue`. Appending it completes the entry.
    pub(crate) fn copy<'a>(&self, view: &'a View<'a>, queue: &'a QueueHandle) -> Append<'a> {
        Append {
            queue,
            flag: view.flag,
            sys_flag: view.sys_flag.with_transaction(TransactionType::None),
            born_timestamp: view.born_timestamp,
            born_host: view.born_host,
            store_host: view.store_host,
            reconsume_times: view.reconsume_times,
            prepared_transaction_offset: cause_field(self.physical),
            body: view.body,
            body_crc: view.body_crc,
            properties: std::slice::from_ref(&view.properties),
        }
    }

    /// Encodes the entry as big-endian due time (6 bytes), kind (2) and log offset (8).
    pub(super) fn encode(&self) -> [u8; 16] {
        let head = self.due_ms.min(DUE_MAX_MS) << 16 | u64::from(self.kind);
        (u128::from(head) << 64 | u128::from(self.physical)).to_be_bytes()
    }

    pub(super) fn decode(bytes: &[u8; 16]) -> Self {
        let number = u128::from_be_bytes(*bytes);
        let head = (number >> 64) as u64;
        Self { due_ms: head >> 16, physical: number as u64, kind: head as u16 }
    }
}

/// The effect of a log record on the delay index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Event {
    /// A delayed message becomes pending.
    Parked(Entry),
    /// The message at this log offset is no longer pending, because the record delivers, copies or
    /// recalls it.
    Done(u64),
    /// The record is a recall of RocketMQ 5, which also applies to later copies of its message.
    Recalled(Entry),
}

/// Appends the effects of a record to `events`. A record that is unrelated to delayed messages
/// costs only two comparisons.
pub(crate) fn note(view: &View<'_>, levels: &Levels, events: &mut Vec<Event>) {
    if let Some(cause) = cause(view) {
        events.push(Event::Done(cause));
    }
    if !has_queue_offset(view.sys_flag) {
        return;
    }
    let physical = view.physical_offset.0;
    if view.topic == topic::SCHEDULE {
        // A broker always sets a level. A record without one is treated as level 1, and its
        // delivery reports an error because it has no destination topic.
        let level = level(view).unwrap_or(1);
        let due_ms = view.store_timestamp.saturating_add(levels.delay_ms(level).unwrap_or(0));
        let kind = levels.clamp(level).unwrap_or(1) as u16;
        events.push(Event::Parked(Entry { due_ms, physical, kind }));
    } else if view.topic == topic::TIMER && view.property(property::TIMER_DEL_UNIQKEY).is_none() {
        let due_ms = due_time(view).unwrap_or(view.store_timestamp);
        events.push(Event::Parked(Entry { due_ms, physical, kind: KIND_TIMER }));
    }
}

/// Returns the log offset of the delayed message from which this record was derived. A committed
/// transaction stores its half message's offset in the same field, but has the transaction flag
/// set.
fn cause(view: &View<'_>) -> Option<u64> {
    let PhysicalOffset(named) = view.prepared_transaction_offset;
    let is_derived = named != 0 && view.sys_flag.transaction() == TransactionType::None;
    is_derived.then_some(if named == FIRST_RECORD { 0 } else { named })
}

/// Encodes a reference to the record at log offset 0, because 0 itself means "no reference".
const FIRST_RECORD: u64 = u64::MAX;

/// Returns the `prepared_transaction_offset` for a record derived from the delayed message at
/// `physical`.
pub(crate) fn cause_field(physical: u64) -> PhysicalOffset {
    PhysicalOffset(if physical == 0 { FIRST_RECORD } else { physical })
}

fn level(view: &View<'_>) -> Option<u32> {
    let level = view.property(property::DELAY)?;
    std::str::from_utf8(level).ok().and_then(delay::level)
}

/// Returns the due time of a timer message, in ms.
pub(super) fn due_time(view: &View<'_>) -> Option<u64> {
    let due = view.property(property::TIMER_OUT_MS)?;
    std::str::from_utf8(due).ok()?.parse().ok()
}
