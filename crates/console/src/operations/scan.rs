//! A bounded scan that merges the queues of a topic by store time, in either direction.
//!
//! The scan's position is one offset per queue. Each offset lies between two messages, so a scan
//! can resume from the same position in either direction without repeating or skipping a message.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use hotfire_client::{ClientError, Inspector, body_prefix};
use message::{MessageExt, MessageQueue};
use runtime::sync::yield_now;
use serde::Serialize;

use super::message_info::MessageInfo;
use crate::cluster::{CONSOLE_GROUP, Cluster, PAGE_TIMEOUT};
use crate::error::Error;
use crate::format;

/// The maximum number of messages that one request examines.
const SCANNED_MAX: u64 = 20_000;
/// The number of body bytes after which a request stops examining messages.
const SCANNED_BYTES_MAX: u64 = 64 << 20;
/// The time after which a request stops examining messages.
const SCAN_TIME_MAX: Duration = Duration::from_secs(2);
/// The number of bytes of each body that a body search covers.
pub(super) const SEARCHED_BODY_LEN_MAX: usize = 1 << 20;
/// The maximum number of messages per pull.
const BATCH_LEN_MAX: u64 = 32;
/// The approximate maximum number of body bytes in one batch.
const BATCH_BYTES_MAX: u64 = 4 << 20;
/// The maximum number of concurrent pulls.
pub(super) const CONCURRENT_READS_MAX: usize = 32;

/// The reason why a search ended.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum StopReason {
    /// All messages in the range were examined.
    #[default]
    End,
    PageFull,
    MessageLimit,
    ByteLimit,
    TimeLimit,
    /// The key index returned as many messages as it allows.
    IndexLimit,
}

/// The conditions that a message must meet. All conditions are optional.
pub(super) struct Criteria {
    pub(super) stored_ms: Range<u64>,
    pub(super) key: Option<String>,
    /// The accepted tags. An empty list accepts every message.
    pub(super) tags: Vec<String>,
    /// The required properties, each with its required value, if any.
    pub(super) properties: Vec<(String, Option<String>)>,
    pub(super) sql: Option<filter::Expression>,
    /// The string that the body must contain, in ASCII lower case.
    pub(super) body: Option<String>,
    /// True if results include the body and the properties.
    pub(super) includes_content: bool,
}

/// An examined message.
pub(super) struct Examined {
    offset: u64,
    stored_ms: u64,
    /// The number of bytes that were read or decompressed.
    cost: u64,
    /// True if the searched part of the body did not match, and the rest was not searched.
    pub(super) is_inconclusive: bool,
    pub(super) matched: Option<Box<MessageInfo>>,
}

impl Criteria {
    fn is_selective(&self) -> bool {
        self.key.is_some()
            || self.sql.is_some()
            || self.body.is_some()
            || !self.tags.is_empty()
            || !self.properties.is_empty()
    }

    pub(super) fn examine(&self, broker: &str, stored: &MessageExt) -> Examined {
        let message = &stored.message;
        let has_key = |key: &String| {
            message.unique_key() == Some(key)
                || message.keys().is_some_and(|keys| keys.split(' ').any(|it| it == key))
        };
        let has_property = |(name, wanted): &(String, Option<String>)| {
            let value = message.properties.get(name);
            value.is_some_and(|value| wanted.as_ref().is_none_or(|wanted| wanted == value))
        };
        let mut is_match = self.stored_ms.contains(&stored.store_timestamp)
            && self.key.as_ref().is_none_or(has_key)
            && (self.tags.is_empty() || self.tags.iter().any(|tag| message.tags() == Some(tag)))
            && self.properties.iter().all(has_property)
            && self.sql.as_ref().is_none_or(|sql| sql.matches(|name| message.properties.get(name)));
        let (mut cost, mut is_inconclusive) = (message.body.len(), false);
        if is_match && let Some(wanted) = &self.body {
            let body = body_prefix(stored, SEARCHED_BODY_LEN_MAX).ok();
            let searched =
                body.as_ref().map(|it| it.bytes.to_ascii_lowercase()).unwrap_or_default();
            cost = cost.max(searched.len());
            is_match = contains(&searched, wanted);
            is_inconclusive = !is_match && body.is_none_or(|body| !body.is_complete);
        }
        Examined {
            offset: stored.queue_offset.0,
            stored_ms: stored.store_timestamp,
            cost: cost as u64,
            is_inconclusive,
            matched: is_match
                .then(|| Box::new(MessageInfo::new(broker, stored, self.includes_content))),
        }
    }
}

/// Returns true if `body` contains `wanted`, either literally or with the escapes that many JSON
/// libraries write. Both are in ASCII lower case.
fn contains(body: &[u8], wanted: &str) -> bool {
    let decoded = || format::decode_escapes(&String::from_utf8_lossy(body)).to_ascii_lowercase();
    memchr::memmem::find(body, wanted.as_bytes()).is_some()
        || memchr::memmem::find(body, b"\\u").is_some() && decoded().contains(wanted)
}

/// The state of the scan in one queue.
pub(super) struct QueueScan {
    pub(super) queue: MessageQueue,
    pub(super) address: String,
    /// The offsets that have not been fetched yet.
    pub(super) unread: Range<u64>,
    /// The store time of the queue's newest message.
    pub(super) newest_ms: Option<u64>,
    /// The fetched messages that have not been merged yet, in scan order.
    buffer: VecDeque<Examined>,
    /// The size of the last batch's largest body, or `None` before the first batch.
    largest: Option<u64>,
    /// The error that ended the scan of this queue.
    pub(super) error: Option<Error>,
}

impl QueueScan {
    pub(super) fn new(
        queue: MessageQueue,
        address: String,
        unread: Range<u64>,
        newest_ms: Option<u64>,
    ) -> Self {
        Self {
            queue,
            address,
            unread,
            newest_ms,
            buffer: VecDeque::new(),
            largest: None,
            error: None,
        }
    }

    /// Returns the offsets that the scan has not merged.
    pub(super) fn remaining(&self, is_forward: bool) -> Range<u64> {
        match (self.buffer.front(), is_forward) {
            (None, _) => self.unread.clone(),
            (Some(next), true) => next.offset..self.unread.end,
            (Some(next), false) => self.unread.start..next.offset + 1,
        }
    }

    fn can_read(&self) -> bool {
        self.error.is_none() && !self.unread.is_empty()
    }

    /// Returns the offsets of the next batch. The first batch is small, because the size of the
    /// messages is not known yet.
    fn next_batch(&self, is_forward: bool, len_max: u64) -> Range<u64> {
        let Range { start, end } = self.unread;
        let len = self.largest.map_or(2, |bytes| BATCH_BYTES_MAX / bytes.max(1));
        let len = len.clamp(1, len_max).min(end - start);
        if is_forward { start..start + len } else { end - len..end }
    }
}

/// The result of a scan.
pub(super) struct Scanned {
    /// The matching messages, in scan order.
    pub(super) messages: Vec<MessageInfo>,
    pub(super) count: u64,
    /// The number of messages whose bodies were searched only in part.
    pub(super) inconclusive: u64,
    /// The store time of the last examined message.
    pub(super) reached_ms: Option<u64>,
    pub(super) stopped: StopReason,
}

/// Returns up to `limit` matching messages, and advances `queues` past the examined messages.
pub(super) async fn scan(
    cluster: &Cluster,
    queues: &mut [QueueScan],
    criteria: &Arc<Criteria>,
    is_forward: bool,
    limit: usize,
) -> Scanned {
    let deadline = cluster.clock.monotonic() + SCAN_TIME_MAX;
    let share = limit.div_ceil(queues.iter().filter(|it| it.can_read()).count().max(1)) as u64 + 2;
    let batch_len = if criteria.is_selective() { BATCH_LEN_MAX } else { share.min(BATCH_LEN_MAX) };
    let (mut messages, mut count, mut inconclusive) = (Vec::new(), 0, 0);
    let (mut bytes, mut reached_ms) = (0, None);
    let stopped = loop {
        if queues.iter().all(|queue| queue.buffer.is_empty() && !queue.can_read()) {
            break StopReason::End;
        } else if messages.len() >= limit {
            break StopReason::PageFull;
        } else if count >= SCANNED_MAX {
            break StopReason::MessageLimit;
        } else if bytes >= SCANNED_BYTES_MAX {
            break StopReason::ByteLimit;
        }
        // The merge needs the next message of every queue.
        if queues.iter().any(|queue| queue.buffer.is_empty() && queue.can_read()) {
            if cluster.clock.monotonic() >= deadline {
                break StopReason::TimeLimit;
            }
            refill(cluster, queues, criteria, is_forward, batch_len).await;
            continue;
        }
        let heads = queues.iter().enumerate();
        let heads = heads.filter_map(|(at, it)| Some((it.buffer.front()?.stored_ms, at)));
        let next = if is_forward { heads.min() } else { heads.max() };
        if let Some(examined) = next.and_then(|(_, at)| queues[at].buffer.pop_front()) {
            count += 1;
            bytes += examined.cost;
            inconclusive += u64::from(examined.is_inconclusive);
            reached_ms = Some(examined.stored_ms);
            messages.extend(examined.matched.map(|message| *message));
        }
    };
    Scanned { messages, count, inconclusive, reached_ms, stopped }
}

/// Fetches the next batch of the queues with the fewest buffered messages.
async fn refill(
    cluster: &Cluster,
    queues: &mut [QueueScan],
    criteria: &Arc<Criteria>,
    is_forward: bool,
    batch_len: u64,
) {
    let is_low = |it: &QueueScan| it.can_read() && (it.buffer.len() as u64) <= batch_len / 2;
    let mut selected: Vec<usize> = (0..queues.len()).filter(|at| is_low(&queues[*at])).collect();
    selected.sort_by_key(|at| queues[*at].buffer.len());
    selected.truncate(CONCURRENT_READS_MAX);
    let results = cluster.query_all(selected, PAGE_TIMEOUT, |client, at| {
        let (it, criteria) = (&queues[at], criteria.clone());
        read(
            client.inspect(&it.address),
            it.queue.clone(),
            it.next_batch(is_forward, batch_len),
            criteria,
        )
    });
    for (at, result) in results.await {
        let queue = &mut queues[at];
        let batch = queue.next_batch(is_forward, batch_len);
        queue.largest = Some(result.iter().flatten().map(|it| it.cost).max().unwrap_or(0));
        match result {
            Ok(examined) if is_forward => {
                queue.unread.start = batch.end;
                queue.buffer.extend(examined);
            }
            Ok(examined) => {
                queue.unread.end = batch.start;
                queue.buffer.extend(examined.into_iter().rev());
            }
            Err(error) => queue.error = Some(error),
        }
    }
}

/// Reads and examines all stored messages in `offsets`. A broker may return fewer messages per pull
/// than requested.
async fn read(
    inspector: Inspector,
    queue: MessageQueue,
    offsets: Range<u64>,
    criteria: Arc<Criteria>,
) -> Result<Vec<Examined>, ClientError> {
    let mut examined = Vec::new();
    let mut from = offsets.start;
    while from < offsets.end {
        let (messages, next) =
            inspector.read(CONSOLE_GROUP, &queue, from, (offsets.end - from) as u32).await?;
        for message in &messages {
            if offsets.contains(&message.queue_offset.0) {
                examined.push(criteria.examine(&queue.broker_name, message));
            }
            if message.sys_flag.is_compressed() {
                // Decompression can take milliseconds, and the caller's timeout applies only here.
                yield_now().await;
            }
        }
        if next <= from {
            break;
        }
        from = next;
    }
    Ok(examined)
}
