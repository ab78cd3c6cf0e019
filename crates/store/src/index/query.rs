//! Looks up messages by key.

use std::io;

use bytes::Bytes;
use message::PhysicalOffset;
use message::record::View;

use super::chain::{self, ChainError};
use super::key::{has_key, key_hash, keys_of};
use super::set::{Head, Index};
use crate::commit_log::CommitLog;
use crate::error::ReadError;
use crate::get::RecordFilter;
use crate::search::referenced_record_at;

/// The maximum number of messages in a query result. RocketMQ's `maxMsgsNumBatch`.
pub const QUERY_COUNT_MAX: usize = 64;
/// The maximum number of entries that one lookup reads. A chain in a full file has four entries on
/// average. This limit is only reached when a very common key is queried for an old time range.
const QUERY_ENTRIES_MAX: u32 = 1 << 16;
/// The largest backward clock step that a query tolerates. A scan continues this far past the start
/// of the requested range, because earlier records may have later store times.
const CLOCK_STEP_MS_MAX: u64 = 3_600_000;
/// The maximum number of entries read by the fallback lookup, which ignores store times.
const UNTIMED_ENTRIES_MAX: u32 = 1 << 12;

/// A query for messages by key.
#[derive(Clone, Copy, Debug)]
pub struct QueryRequest<'a> {
    /// The topic.
    pub topic: &'a str,
    /// A unique key, or one of the keys in the KEYS property.
    pub key: &'a str,
    /// The maximum number of messages to return. It is capped at [`QUERY_COUNT_MAX`].
    pub count_max: usize,
    /// The earliest store time, in ms.
    pub begin_ms: u64,
    /// The latest store time, in ms. If no match was stored in the range, the query falls back to
    /// born times, because the client's clock may differ from the broker's or the broker's clock
    /// may have been wrong.
    pub end_ms: u64,
}

/// The result of a query by key.
#[derive(Clone, Debug, Default)]
pub struct QueryResult {
    /// The newest matching records, in log order.
    pub messages: Vec<Bytes>,
    /// Whether older matches may exist, because the lookup reached its entry limit or the requested
    /// number of messages.
    pub cut_short: bool,
    /// The store time of the last indexed message in ms, or 0 if the index is empty.
    pub index_timestamp: u64,
    /// The log offset of the last indexed message.
    pub index_physical: u64,
}

/// The state of one lookup.
struct Lookup<'a> {
    log: &'a CommitLog,
    request: &'a QueryRequest<'a>,
    accepts: RecordFilter<'a>,
    hash: u32,
    /// Whether the time range applies to store times. If false, it applies to born times.
    timed: bool,
    entries_left: u32,
    /// The matching records and their log offsets, newest first.
    found: Vec<(u64, Bytes)>,
    /// The error for the newest candidate record that could not be compared because it is corrupt.
    corrupt: Option<ReadError>,
}

/// Looks up messages by key, newest first. Each candidate record is read and compared with the key,
/// because different keys can have the same hash.
pub(crate) async fn query(
    index: &Index,
    log: &CommitLog,
    request: &QueryRequest<'_>,
    accepts: RecordFilter<'_>,
) -> Result<QueryResult, ReadError> {
    // Read this first, so that the lookup covers everything up to the reported position.
    let (index_timestamp, index_physical) = index.last_update();
    let mut lookup = look(index, log, request, accepts, true).await?;
    if lookup.found.is_empty() && lookup.corrupt.is_none() && request.is_bounded() {
        // Retry with born times. A client derives the start time from the message id, which uses
        // the producer's clock. If that clock is ahead, the store time falls before the range.
        lookup = look(index, log, request, accepts, false).await?;
    }
    let cut_short = lookup.is_over();
    // The corrupt record may be the requested one, so do not report that nothing was found.
    if let Some(corrupt) = lookup.corrupt.filter(|_| lookup.found.is_empty()) {
        return Err(corrupt);
    }
    let mut found = lookup.found;
    found.sort_unstable_by_key(|(physical, _)| *physical);
    let messages = found.into_iter().map(|(_, record)| record).collect();
    Ok(QueryResult { messages, cut_short, index_timestamp, index_physical })
}

/// Searches the unwritten keys in memory, then the hash chain of each file, newest first.
async fn look<'a>(
    index: &Index,
    log: &'a CommitLog,
    request: &'a QueryRequest<'a>,
    accepts: RecordFilter<'a>,
    timed: bool,
) -> Result<Lookup<'a>, ReadError> {
    let hash = key_hash(request.topic, request.key.as_bytes());
    let entries_left = if timed { QUERY_ENTRIES_MAX } else { UNTIMED_ENTRIES_MAX };
    let found = Vec::new();
    let mut lookup =
        Lookup { log, request, accepts, hash, timed, entries_left, found, corrupt: None };
    lookup.take_unwritten(index.unwritten(hash)).await?;
    for head in index.heads(hash) {
        if lookup.is_over() {
            break;
        }
        let source = match lookup.walk(&head).await {
            Ok(()) => continue,
            Err(ChainError::Record(error)) => return Err(error),
            Err(ChainError::Disk(error)) => error,
            Err(cause) => io::Error::other(index.discard(head.name, &cause).await),
        };
        return Err(ReadError::Disk { offset: PhysicalOffset(head.header.begin_physical), source });
    }
    Ok(lookup)
}

impl QueryRequest<'_> {
    /// Returns true if the time range can exclude any message.
    fn is_bounded(&self) -> bool {
        self.begin_ms > 0 || self.end_ms < i64::MAX as u64
    }
}

impl Lookup<'_> {
    /// Returns true if the lookup has enough matches or has reached its entry limit.
    fn is_over(&self) -> bool {
        self.found.len() >= self.request.count_max.min(QUERY_COUNT_MAX) || self.entries_left == 0
    }

    /// Checks the candidate records whose keys have not been written to a file yet.
    async fn take_unwritten(&mut self, records: Vec<u64>) -> Result<(), ReadError> {
        for physical in records {
            if self.is_over() {
                break;
            }
            runtime::sometimes!("store: a lookup met a key that is not written yet");
            self.entries_left -= 1;
            self.take(physical).await?;
        }
        Ok(())
    }

    /// Follows the hash chain in one file.
    async fn walk(&mut self, head: &Head) -> Result<(), ChainError> {
        let header = &head.header;
        let begin = header.begin_timestamp;
        if self.timed && begin > self.request.end_ms.saturating_add(CLOCK_STEP_MS_MAX) {
            return Ok(());
        }
        let mut number = chain::newest(head, self.hash).await?;
        while number > 0 && !self.is_over() {
            self.entries_left -= 1;
            let entry = chain::entry(head, self.hash, number).await?;
            if entry.hash == self.hash && !self.take(entry.physical).await? {
                return Err(ChainError::Corrupt(number));
            }
            let stored = begin.saturating_add(u64::from(entry.seconds) * 1000);
            if self.timed && stored.saturating_add(CLOCK_STEP_MS_MAX) < self.request.begin_ms {
                break;
            }
            number = entry.previous;
        }
        Ok(())
    }

    /// Adds the record at `physical` to the results if it matches the query. Returns false if the
    /// log proves that no key with the query's hash is there.
    async fn take(&mut self, physical: u64) -> Result<bool, ReadError> {
        if self.found.iter().any(|(found, _)| *found == physical) {
            return Ok(true);
        }
        let visible = self.log.visible().reached().min(self.log.flushed.reached());
        let record = match referenced_record_at(self.log, PhysicalOffset(physical)).await {
            Err(corrupt @ ReadError::Damaged { .. }) => {
                self.corrupt.get_or_insert(corrupt);
                return Ok(true);
            }
            record => record?,
        };
        let Some(record) = record else {
            let is_stored = physical < visible && self.log.segments.find(physical).is_some();
            return Ok(!is_stored || self.log.refusal().is_some());
        };
        let Ok(view) = View::parse(&record) else { return Ok(true) };
        let QueryRequest { topic, key, begin_ms, end_ms, .. } = *self.request;
        let time = if self.timed { view.store_timestamp } else { view.born_timestamp };
        let has_hash = keys_of(&view).any(|key| key_hash(view.topic, key) == self.hash);
        if (begin_ms..=end_ms).contains(&time)
            && has_key(&view, topic, key.as_bytes())
            && (self.accepts)(&view)
        {
            self.found.push((physical, record));
        }
        Ok(has_hash)
    }
}
