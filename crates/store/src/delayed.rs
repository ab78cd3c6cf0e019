//! Listing and recalling pending delayed messages.

use std::time::Duration;

use bytes::Bytes;
use message::record::{View, body_crc};
use message::{PhysicalOffset, SysFlag, message_id, property, topic};
use runtime::sync::yield_now;

use crate::commit_log::{Append, Appender};
use crate::delay::{DelayIndex, Entry, Hold, Route, cause_field};
use crate::error::{AppendError, ReadError};
use crate::index::QueryRequest;
use crate::store::Store;

/// The number of messages read between yields.
const READ_AT_ONCE: u64 = 256;

/// A pending delayed message.
#[derive(Clone, Debug)]
pub struct Waiting {
    /// The due time in ms.
    pub due_ms: u64,
    /// The message's record as it is stored in the log.
    pub record: Bytes,
    entry: Entry,
}

/// The reason why this store does not deliver a delayed message.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Cancellation {
    Recall,
    Move,
}

impl Store {
    /// Returns the number of pending delayed messages.
    pub fn delayed_count(&self) -> u64 {
        self.delays().index().len()
    }

    /// Returns true if the log was truncated and may have lost the records of delivered messages.
    /// Those messages are pending again, even if an external offset table marks them as delivered.
    pub fn lost_deliveries(&self) -> bool {
        self.delays().index().is_truncated()
    }

    /// Calls `look` for each pending message that is due at or after `from_ms`, earliest first.
    /// Stops when `look` returns false or after `count_max` messages, and skips corrupt messages
    /// and messages that the delay router drops. Returns true if it reached the end.
    ///
    /// # Errors
    /// Returns an error if the delay index or the log cannot be read.
    pub async fn each_delayed(
        &self,
        from_ms: u64,
        count_max: u64,
        mut look: impl FnMut(Waiting) -> bool + Send,
    ) -> Result<bool, ReadError> {
        let failed = |source| ReadError::Disk { offset: PhysicalOffset(0), source };
        let (mut scan, mut read) = (self.delays().index().scan(), 0);
        // Simulated scans are otherwise too short to overlap with a merge or a delivery.
        if runtime::buggify!("store: a scan of the delay index is slow") {
            self.clock().sleep(Duration::from_millis(200)).await;
        }
        while let Some(entry) = scan.next().await.map_err(failed)? {
            if entry.due_ms < from_ms || self.delays().index().is_done(&entry) {
                continue;
            }
            if read == count_max {
                return Ok(false);
            }
            read += 1;
            let record = match self.message_at(PhysicalOffset(entry.physical)).await {
                Ok(Some(record)) if self.delays().index().router().drops(&record) => continue,
                Ok(Some(record)) => record,
                Ok(None) | Err(ReadError::Damaged { .. }) => continue,
                Err(error) => return Err(error),
            };
            if !look(Waiting { due_ms: entry.due_ms, record, entry }) {
                return Ok(false);
            }
            if read.is_multiple_of(READ_AT_ONCE) {
                yield_now().await;
            }
        }
        Ok(true)
    }

    /// Counts the delayed messages that can still be delivered, including those that await a repair.
    /// Only a count below 256 excludes all the messages of deleted topics.
    ///
    /// # Errors
    /// Returns an error if the delay index or the log cannot be read.
    pub async fn count_deliverable(&self) -> Result<u64, ReadError> {
        let failed = |source| ReadError::Disk { offset: PhysicalOffset(0), source };
        let index = self.delays().index();
        let (mut scan, mut count, mut read) = (index.scan(), 0, 0_u64);
        if index.is_corrupt() {
            return Err(failed(std::io::Error::other(
                "the delay index is corrupt; restart the broker to rebuild it",
            )));
        }
        while let Some(entry) = scan.next().await.map_err(failed)? {
            if !index.is_done(&entry)
                && (count >= READ_AT_ONCE || self.is_deliverable(entry.physical).await?)
            {
                count += 1;
            }
            read += 1;
            if read.is_multiple_of(READ_AT_ONCE) {
                yield_now().await;
            }
        }
        Ok(count)
    }

    async fn is_deliverable(&self, offset: u64) -> Result<bool, ReadError> {
        let router = self.delays().index().router();
        match self.known_message_at(PhysicalOffset(offset)).await {
            Ok(Some(record)) => {
                Ok(View::parse(&record)
                    .is_ok_and(|view| matches!(router.route(&view), Route::To(..))))
            }
            Ok(None) => Ok(self.is_trimmed()),
            Err(ReadError::Damaged { .. }) if self.awaits_repair(offset..offset + 1) => Ok(true),
            Err(ReadError::Damaged { .. }) => {
                tracing::error!(
                    offset,
                    "a delayed message is corrupt and cannot be delivered or moved"
                );
                Ok(false)
            }
            Err(error) => Err(error),
        }
    }

    /// Recalls a delayed message, so that it is never delivered. Returns the end offset of the
    /// recall record. The recall may be acknowledged once [`Store::acknowledgeable`] reaches that
    /// offset. Returns `None` if the message has been delivered or is being delivered.
    ///
    /// # Errors
    /// Returns an error if the store rejects the recall record. The message stays pending.
    pub async fn recall(&self, waiting: &Waiting) -> Result<Option<u64>, AppendError> {
        self.cancel(waiting, Cancellation::Recall).await
    }

    /// Like [`Store::recall`] for a message that another broker will deliver. It bypasses flow
    /// control, and [`Store::is_recalled`] remains false.
    ///
    /// # Errors
    /// See [`Store::recall`].
    pub async fn cancel_moved(&self, waiting: &Waiting) -> Result<Option<u64>, AppendError> {
        self.cancel(waiting, Cancellation::Move).await
    }

    async fn cancel(
        &self,
        waiting: &Waiting,
        kind: Cancellation,
    ) -> Result<Option<u64>, AppendError> {
        let index = self.delays().index();
        if index.hold(&waiting.entry) != Hold::Held {
            return Ok(None);
        }
        let mut held = Held { index, entry: waiting.entry, is_recalled: false };
        loop {
            let Waiting { entry, record, .. } = waiting;
            let appended = match kind {
                Cancellation::Recall => {
                    self.admit().and_then(|mut it| self.append_recall(&mut it, entry, record))
                }
                Cancellation::Move => {
                    self.append_cancellation(&mut self.state_appender(), entry, record, kind)
                }
            };
            match appended {
                Ok(end) => {
                    held.is_recalled = true;
                    return Ok(Some(end));
                }
                Err(AppendError::SegmentNotReady) => {
                    self.segment_ready().await.map_err(AppendError::Poisoned)?;
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Returns true if the key index has a recall record for this message. `id` is the message's
    /// unique key, or its offset message ID if it has no unique key.
    ///
    /// # Errors
    /// Returns an error if the index or the log cannot be read.
    pub async fn is_recalled(&self, topic: &str, due_ms: u64, id: &str) -> Result<bool, ReadError> {
        let key = &recall_key(topic.as_bytes(), due_ms, id.as_bytes());
        let (topic, end_ms) = (topic::TIMER, i64::MAX as u64);
        let query = QueryRequest { topic, key, count_max: usize::MAX, begin_ms: 0, end_ms };
        let found = self.query(&query).await?.messages;
        // A delayed message can have the same key, because producers choose their keys freely.
        let mut records = found.iter().filter_map(|record| View::parse(record).ok());
        Ok(records.any(|view| view.property(property::TIMER_DEL_UNIQKEY).is_some()))
    }

    /// Returns false while the pending messages of a RocketMQ store are still being loaded.
    pub fn are_delays_loaded(&self) -> bool {
        self.delays().index().is_complete()
    }

    /// Calls `look` with the due time of each pending message, earliest first, until it returns
    /// false. Unlike [`Store::each_delayed`], this does not read the log.
    ///
    /// # Errors
    /// Returns an error if the delay index cannot be read.
    pub async fn each_due_time(
        &self,
        mut look: impl FnMut(u64) -> bool + Send,
    ) -> std::io::Result<()> {
        let (mut scan, mut read) = (self.delays().index().scan(), 0_u64);
        while let Some(entry) = scan.next().await? {
            if !self.delays().index().is_done(&entry) && !look(entry.due_ms) {
                break;
            }
            read += 1;
            if read.is_multiple_of(16 * READ_AT_ONCE) {
                yield_now().await;
            }
        }
        Ok(())
    }

    /// Returns the sorted log offsets of the pending messages, without reading the log. Returns `None`
    /// if there are more than about `count_max`, or if the delay index is not current.
    ///
    /// # Errors
    /// Returns an error if the delay index cannot be read.
    pub async fn delayed_offsets(&self, count_max: u64) -> std::io::Result<Option<Vec<u64>>> {
        let index = self.delays().index();
        let is_current = index.is_complete() && !index.is_catching_up() && !index.is_corrupt();
        if !is_current || index.len() > count_max {
            return Ok(None);
        }
        let mut scan = index.scan();
        let mut offsets = Vec::new();
        let mut read = 0_u64;
        while let Some(entry) = scan.next().await? {
            if !index.is_done(&entry) {
                offsets.push(entry.physical);
            }
            read += 1;
            if read.is_multiple_of(16 * READ_AT_ONCE) {
                yield_now().await;
            }
        }
        offsets.sort_unstable();
        Ok(Some(offsets))
    }

    /// Appends the recall record. RocketMQ 5 also understands this record and removes the message
    /// with the same unique key from its timer wheel.
    pub(crate) fn append_recall(
        &self,
        appender: &mut Appender<'_>,
        entry: &Entry,
        record: &[u8],
    ) -> Result<u64, AppendError> {
        self.append_cancellation(appender, entry, record, Cancellation::Recall)
    }

    fn append_cancellation(
        &self,
        appender: &mut Appender<'_>,
        entry: &Entry,
        record: &[u8],
        kind: Cancellation,
    ) -> Result<u64, AppendError> {
        // This cannot fail, because the record was validated when it was read.
        let Ok(view) = View::parse(record) else { return Err(AppendError::ZeroByte) };
        let text = |name| view.property(name).unwrap_or_default();
        let due = entry.due_ms.to_string();
        let offset_id = message_id::encode(view.store_host, view.physical_offset);
        let id = view.property(property::UNIQ_KEY).unwrap_or(offset_id.as_bytes());
        let mut key = recall_key(text(property::REAL_TOPIC), entry.due_ms, id);
        if kind == Cancellation::Move {
            key.push_str("-moved");
        }
        let pairs: [(&str, &[u8]); 5] = [
            (property::KEYS, key.as_bytes()),
            (property::TIMER_DEL_UNIQKEY, text(property::UNIQ_KEY)),
            (property::REAL_TOPIC, text(property::REAL_TOPIC)),
            (property::REAL_QID, text(property::REAL_QID)),
            (property::TIMER_OUT_MS, due.as_bytes()),
        ];
        let mut properties = Vec::new();
        for (name, value) in pairs {
            properties.extend_from_slice(name.as_bytes());
            properties.push(1);
            // An empty value would read as a missing property, which would turn the recall record
            // into a delayed message.
            properties.extend_from_slice(if value.is_empty() { b"-" } else { value });
            properties.push(2);
        }
        let queue = self.queue(topic::TIMER, 0);
        let body = b"0";
        let appended = appender.append(&Append {
            queue: &queue,
            flag: 0,
            sys_flag: SysFlag(0),
            born_timestamp: self.clock().now_ms(),
            born_host: view.born_host,
            store_host: view.store_host,
            reconsume_times: 0,
            prepared_transaction_offset: cause_field(entry.physical),
            body,
            body_crc: body_crc(body),
            properties: &[&properties],
        })?;
        Ok(appended.end)
    }
}

/// Returns the key under which the recall of a message is indexed. The topic and the ID are hashed,
/// because an ID may be long or contain spaces, which separate keys.
fn recall_key(topic: &[u8], due_ms: u64, id: &[u8]) -> String {
    format!("recall-{due_ms}-{:x}-{:x}", body_crc(topic), body_crc(id))
}

/// Suspends the delivery of a message during its recall. Dropping this releases the hold unless the
/// recall was appended.
struct Held<'a> {
    index: &'a DelayIndex,
    entry: Entry,
    is_recalled: bool,
}

impl Drop for Held<'_> {
    fn drop(&mut self) {
        if !self.is_recalled {
            self.index.release(&self.entry);
        }
    }
}
