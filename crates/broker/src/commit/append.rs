//! Appends messages to the store and waits for the durability guarantee.

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::time::Duration;

use message::record::View;
use message::{PhysicalOffset, TransactionType, message_id};
use protocol::ResponseCode;
use store::{Append, AppendError, Appended, Appender, QueueHandle};

use crate::base::Refusal;
use crate::base::counters::send_times::Stages;
use crate::commit::ack::{self, refuse};
use crate::commit::deduplication::{self, Deduplicator};
use crate::commit::fingerprint_table::Fingerprint;
use crate::commit::receipt::Written;
use crate::commit::writer::Writer;

/// Maximum time that a send waits for the next segment to be allocated. By default producers time
/// out and resend after 3 s, so a later append would store the message twice. The connection
/// may already have held the send for 1 s.
const SEGMENT_WAIT_MAX: Duration = Duration::from_millis(1_500);

/// The maximum size of a record without its body, topic and properties: 91 bytes, plus 12 for each
/// IPv6 host, 1 for a long topic, and the record checksum.
pub(crate) const RECORD_HEAD_MAX: u64 = 116 + message::record::CHECKSUM_LEN as u64;

/// Returns an upper bound on a record's length in bytes.
fn record_len_max(message: &Append<'_>) -> u64 {
    let properties: usize = message.properties.iter().map(|part| part.len()).sum();
    (message.body.len() + properties + message.queue.topic().len()) as u64 + RECORD_HEAD_MAX
}

/// Returns the record that copies a stored message to `queue`, outside any transaction.
pub(crate) fn copy_of<'a>(
    view: &View<'a>,
    queue: &'a QueueHandle,
    properties: &'a [&'a [u8]],
) -> Append<'a> {
    Append {
        queue,
        flag: view.flag,
        sys_flag: view.sys_flag.with_transaction(TransactionType::None),
        born_timestamp: view.born_timestamp,
        born_host: view.born_host,
        store_host: view.store_host,
        reconsume_times: view.reconsume_times,
        prepared_transaction_offset: PhysicalOffset(0),
        body: view.body,
        body_crc: view.body_crc,
        properties,
    }
}

/// The locations of stored messages and their acknowledgement status.
#[derive(Debug)]
pub(crate) struct Stored {
    /// SUCCESS, or a code that means "stored, but the durability guarantee is not met".
    pub(crate) code: ResponseCode,
    /// The location of each message, in input order.
    pub(crate) locations: Vec<Appended>,
    /// The queue ID of the original messages, if this send was a duplicate and stored nothing.
    pub(crate) earlier_queue: Option<u32>,
}

/// Appends `messages` consecutively and, unless `no_wait` is set, waits for the durability
/// guarantee. Calls `then` with the locations under the append lock, so that callers observe them
/// in log order. Messages with `fingerprints` are deduplicated.
///
/// The append is all-or-nothing, because space for the whole batch is checked before the first byte
/// is written.
///
/// # Errors
/// After an error nothing was appended, unless the error is [`ack::store_failed`] or
/// [`ack::quorum_timeout`].
pub(crate) async fn send(
    writer: &Writer,
    messages: &[Append<'_>],
    fingerprints: Option<Vec<Fingerprint>>,
    no_wait: bool,
    mut then: impl FnMut(&[Appended]) + Send,
) -> Result<Stored, Refusal> {
    let decoded = writer.clock.monotonic();
    let (locations, earlier_queue) = match writer.deduplicator.as_ref().zip(fingerprints) {
        Some((deduplicator, keys)) => {
            append_once(writer, deduplicator, messages, &keys, then).await?
        }
        None => {
            let attempt = |appender: &mut Appender<'_>| append_all(appender, messages, &mut then);
            (append(writer, attempt).await?, None)
        }
    };
    let end = locations.iter().map(|location| location.end).max().unwrap_or(0);
    let code = match no_wait {
        // Wait only until the message has been written or the store has failed.
        true => {
            let written = writer.store.appended().wait(end).await;
            written.map_err(|closed| ack::store_failed(&closed.reason))?;
            ResponseCode::SUCCESS
        }
        false => {
            let stages = Stages { read: None, decoded, appended: writer.clock.monotonic() };
            let code = Written::up_to(end).wait_for_code(writer).await;
            writer.send_times.record(stages, writer.clock.monotonic(), 1);
            code?
        }
    };
    Ok(Stored { code, locations, earlier_queue })
}

/// Appends `messages` unless all of them are resends. For resends, returns the locations and the
/// queue ID of the originals.
async fn append_once(
    writer: &Writer,
    deduplicator: &Deduplicator,
    messages: &[Append<'_>],
    keys: &[Fingerprint],
    mut then: impl FnMut(&[Appended]) + Send,
) -> Result<(Vec<Appended>, Option<u32>), Refusal> {
    if deduplicator.is_incomplete(writer.clock.monotonic()) {
        let indexing = Box::pin(deduplicator.index_repaired(&writer.store, &writer.clock));
        let indexed = writer.clock.timeout(writer.ack_timeout(), indexing).await;
        indexed.unwrap_or_else(|_| Err(ErrorKind::TimedOut.into())).map_err(|error| {
            Refusal::system(format!("failed to check for a resent message: {error}; try again"))
        })?;
    }
    let mut mismatched = Vec::new();
    loop {
        let mut candidates = None;
        let attempt = |appender: &mut Appender<'_>| {
            let now = writer.clock.monotonic();
            let found = deduplicator.lock().find(keys.iter().copied(), now);
            candidates = found.filter(|found| *found != mismatched);
            if candidates.is_some() {
                return Ok(Some(Vec::new()));
            }
            append_all(appender, messages, &mut |locations| {
                deduplicator.lock().remember(keys.iter().copied(), locations, now);
                then(locations);
            })
        };
        let locations = append(writer, attempt).await?;
        let Some(offsets) = candidates else { return Ok((locations, None)) };
        // The comparison may wait for the disk, so it runs without the append lock.
        let confirming = Box::pin(deduplication::confirm(&writer.store, messages, &offsets));
        let confirmed = writer.clock.timeout(writer.ack_timeout(), confirming).await;
        if let Some(closed) = writer.store.appended().closed() {
            return Err(ack::store_failed(&closed.reason));
        }
        match confirmed.map_err(|_| ack::unconfirmed(&writer.store))? {
            Ok(Some(originals)) => {
                runtime::sometimes!("broker: a message that was sent again was stored once");
                return Ok((originals.locations, Some(originals.queue_id)));
            }
            Ok(None) => mismatched = offsets,
            Err(error) => {
                let remark =
                    format!("failed to read the original of a resent message: {error}; try again");
                return Err(Refusal::system(remark));
            }
        }
    }
}

/// Like [`send`], but waits only until the messages are written.
pub(crate) async fn write(
    writer: &Writer,
    messages: &[Append<'_>],
    then: impl FnMut(&[Appended]) + Send,
) -> Result<Written, Refusal> {
    let stored = send(writer, messages, None, true, then).await?;
    Ok(Written::up_to(stored.locations.last().map_or(0, |last| last.end)))
}

/// Appends messages that retention waits for. Bypasses flow control, which rejects all other
/// messages until retention has freed space.
pub(crate) async fn write_for_retention(
    writer: &Writer,
    messages: &[Append<'_>],
    mut then: impl FnMut(&[Appended]) + Send,
) -> Result<Written, Refusal> {
    let deadline = writer.clock.monotonic() + SEGMENT_WAIT_MAX;
    loop {
        let appended = append_all(&mut writer.store.state_appender(), messages, &mut then)?;
        if let Some(locations) = appended {
            return Ok(Written::up_to(locations.last().map_or(0, |last| last.end)));
        }
        let ready = writer.clock.timeout_at(deadline, writer.store.segment_ready()).await;
        if !matches!(ready, Ok(Ok(()))) {
            return Err(refuse(&AppendError::SegmentNotReady));
        }
    }
}

/// Calls `attempt` under the append lock, and retries whenever it needs a segment that is not ready
/// yet.
async fn append(
    writer: &Writer,
    mut attempt: impl FnMut(&mut Appender<'_>) -> Result<Option<Vec<Appended>>, Refusal> + Send,
) -> Result<Vec<Appended>, Refusal> {
    let deadline = writer.clock.monotonic() + SEGMENT_WAIT_MAX;
    loop {
        let appended = {
            let mut appender = writer.lock_log()?;
            attempt(&mut appender)?
        };
        match appended {
            Some(locations) => return Ok(locations),
            None => {
                runtime::sometimes!("broker: a send waited for the next segment");
                let ready = writer.store.segment_ready();
                match writer.clock.timeout_at(deadline, ready).await {
                    Ok(Ok(())) => {}
                    Ok(Err(closed)) => return Err(refuse(&AppendError::Poisoned(closed))),
                    Err(_elapsed) => return Err(refuse(&AppendError::SegmentNotReady)),
                }
            }
        }
    }
}

/// Appends all messages or none. Returns `None` if the caller must wait for the next segment.
///
/// Only a disk failure in mid-write can leave a partial batch, and the error then reports an
/// unknown outcome. Running out of space within the batch would violate the contract of `has_room`.
pub(crate) fn append_all(
    appender: &mut Appender<'_>,
    messages: &[Append<'_>],
    then: &mut impl FnMut(&[Appended]),
) -> Result<Option<Vec<Appended>>, Refusal> {
    // A single append is atomic, so only a batch needs to reserve space.
    let room = match messages {
        [_] => 0,
        batch => batch.iter().map(record_len_max).sum(),
    };
    match appender.has_room(room) {
        Ok(()) => {}
        Err(AppendError::SegmentNotReady) => return Ok(None),
        Err(error) => return Err(refuse(&error)),
    }
    let mut locations = Vec::with_capacity(messages.len());
    for message in messages {
        match appender.append(message) {
            Ok(location) => locations.push(location),
            Err(AppendError::Poisoned(closed)) => return Err(ack::store_failed(&closed.reason)),
            Err(AppendError::SegmentNotReady) if locations.is_empty() => return Ok(None),
            Err(error) if locations.is_empty() => return Err(refuse(&error)),
            Err(error) => {
                let has_space =
                    !matches!(error, AppendError::Busy { .. } | AppendError::SegmentNotReady);
                runtime::always!(
                    has_space,
                    "there was room for the whole batch, and then: {error}"
                );
                return Err(ack::store_failed(&error.to_string()));
            }
        }
    }
    let queue = |at: usize| (messages[at].queue.topic(), messages[at].queue.queue_id());
    let follow = |(at, pair): (usize, &[Appended])| {
        // The delayed messages of a batch go to other queues.
        queue(at) != queue(at + 1) || pair[0].queue_offset.0 + 1 == pair[1].queue_offset.0
    };
    let without_gap = locations.windows(2).enumerate().all(follow);
    assert!(without_gap, "a batch must have consecutive queue offsets");
    then(&locations);
    Ok(Some(locations))
}

/// Returns the comma-separated offset message IDs of the stored messages.
pub(crate) fn message_ids(store_host: SocketAddr, locations: &[Appended]) -> String {
    let mut ids = String::with_capacity(locations.len() * (message_id::LEN_MAX + 1));
    for location in locations {
        if !ids.is_empty() {
            ids.push(',');
        }
        let id = &mut [0; message_id::LEN_MAX];
        ids.push_str(message_id::write(store_host, location.physical, id));
    }
    ids
}
