//! The shared test harness: helpers to open, write and read a store, and an oracle that tracks
//! which messages the store must keep.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use message::record::{View, body_crc, views};
use message::{PhysicalOffset, QueueOffset, SysFlag};
use runtime::Rng;
use sim::{Node, World};
use store::{
    Append, AppendError, Appended, FlushMode, GetRequest, GetStatus, OpenError, PoolConfig,
    QUERY_COUNT_MAX, QueryRequest, QueueHandle, Store, StoreConfig, StoreHandles,
};

/// The approximate number of unique keys that a check queries.
const KEYS_CHECKED: usize = 20;

/// The topics and queues that the writers use.
pub(crate) const QUEUES: [(&str, u32); 4] =
    [("Orders", 0), ("Orders", 1), ("Bills", 0), ("%RETRY%g", 3)];

/// Returns a configuration with small files, so that tests cross file boundaries often.
pub(crate) fn small(flush: FlushMode) -> StoreConfig {
    StoreConfig {
        segment_size: 64 << 10,
        queue_segment_entries: 20,
        queue_files_open_max: 3,
        queue_syncs_max: 2,
        index_slots: 16,
        index_entries: 20,
        flush,
        ..StoreConfig::default()
    }
}

/// Returns the [`small`] configuration with the transient store pool.
pub(crate) fn pooled() -> StoreConfig {
    StoreConfig { pool: Some(PoolConfig::default()), ..small(FlushMode::Async) }
}

/// Opens the store in the node's current process and waits until all recovered messages are
/// visible.
pub(crate) async fn open(
    world: &World,
    node: &Node,
    config: StoreConfig,
) -> Result<Store, OpenError> {
    let store = open_without_catch_up(world, node, config).await?;
    let opened = store.clone();
    let caught_up = world.on(node, async move { opened.caught_up().await }).await;
    let caught_up = caught_up.expect("the node is running during catch-up");
    caught_up.map_err(OpenError::Failed)?;
    Ok(store)
}

/// Opens the store in the node's current process without waiting for recovered messages to be
/// dispatched.
pub(crate) async fn open_without_catch_up(
    world: &World,
    node: &Node,
    config: StoreConfig,
) -> Result<Store, OpenError> {
    let runtime = world.runtime(node);
    let handles = StoreHandles { disk: runtime.disk, clock: runtime.clock, tasks: runtime.tasks };
    let opened = world.on(node, Store::open(handles, config)).await;
    opened.expect("the node is running while the store opens").inspect(Store::enable_retention)
}

/// Builds a message to append, with fixed flags and hosts.
pub(crate) fn message<'a>(
    queue: &'a QueueHandle,
    body: &'a [u8],
    properties: &'a [&'a [u8]],
) -> Append<'a> {
    let host = std::net::SocketAddr::from(([10, 0, 0, 1], 10_911));
    Append {
        queue,
        flag: 7,
        sys_flag: SysFlag(0),
        born_timestamp: 1,
        born_host: host,
        store_host: host,
        reconsume_times: 0,
        prepared_transaction_offset: PhysicalOffset(0),
        body,
        body_crc: body_crc(body),
        properties,
    }
}

/// Appends one message with keys, waiting for the next segment if necessary.
pub(crate) async fn append(
    store: &Store,
    queue: &QueueHandle,
    body: &[u8],
) -> Result<Appended, AppendError> {
    let keys = format!("\x02UNIQ_KEY\x01{}\x02KEYS\x01common  {}", unique_key(body), word(body));
    append_with(store, queue, body, &[b"TAGS\x01TagA", keys.as_bytes()]).await
}

/// Like [`append`], but without keys, so that the record's length depends only on the body and
/// topic.
pub(crate) async fn append_plain(
    store: &Store,
    queue: &QueueHandle,
    body: &[u8],
) -> Result<Appended, AppendError> {
    append_with(store, queue, body, &[b"TAGS\x01TagA"]).await
}

async fn append_with(
    store: &Store,
    queue: &QueueHandle,
    body: &[u8],
    properties: &[&[u8]],
) -> Result<Appended, AppendError> {
    loop {
        let appended = store.appender().append(&message(queue, body, properties));
        match appended {
            Err(AppendError::SegmentNotReady) => {
                store.segment_ready().await.map_err(AppendError::Poisoned)?;
            }
            other => return other,
        }
    }
}

/// Derives a message's unique key from its body, so equal bodies have equal keys.
pub(crate) fn unique_key(body: &[u8]) -> String {
    let hash = body.iter().fold(body.len() as u64, |hash, byte| {
        (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3).rotate_left(5)
    });
    format!("{hash:016X}")
}

/// Returns a key for the KEYS property that several messages share.
fn word(body: &[u8]) -> String {
    format!("word{}", body.len() % 11)
}

/// Identifies a message by topic, queue id and queue offset.
pub(crate) type Location = (String, u32, u64);

/// A message that the store accepted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct StoredMessage {
    pub(crate) physical: u64,
    pub(crate) end: u64,
    pub(crate) body: Bytes,
}

/// Tracks the messages that the store must keep. Clones share the same state.
#[derive(Clone, Default)]
pub(crate) struct Oracle(Arc<Mutex<OracleState>>);

#[derive(Default)]
pub(crate) struct OracleState {
    /// All appended messages, acknowledged or not.
    pub(crate) taken: BTreeMap<Location, StoredMessage>,
    /// The appended messages that are not known to be acknowledged, in log order.
    waiting: VecDeque<Location>,
    /// The messages that the `acknowledgeable` watermark has passed.
    pub(crate) acknowledgeable: BTreeMap<Location, StoredMessage>,
    /// The messages that a reader has seen.
    pub(crate) seen: BTreeMap<Location, Bytes>,
}

impl Oracle {
    pub(crate) fn state(&self) -> MutexGuard<'_, OracleState> {
        self.0.lock().unwrap()
    }

    /// Appends batches of random messages to random queues, with pauses, until the store rejects an
    /// append.
    pub(crate) async fn keep_writing(self, store: Store, clock: runtime::Clock, rng: Rng) {
        let queues = QUEUES.map(|(topic, queue_id)| store.queue(topic, queue_id));
        loop {
            let mut last = None;
            for _ in 0..1 + rng.below(12) {
                let queue = &queues[rng.below(QUEUES.len() as u64) as usize];
                let mut body = vec![0; rng.below(1 << rng.below(13)) as usize];
                rng.fill(&mut body);
                let Ok(appended) = append(&store, queue, &body).await else { return };
                let location = location(queue, appended.queue_offset);
                let (physical, end) = (appended.physical.0, appended.end);
                let taken = StoredMessage { physical, end, body: body.into() };
                let state = &mut *self.state();
                state.waiting.push_back(location.clone());
                let again = state.taken.insert(location.clone(), taken);
                assert_eq!(again, None, "{location:?} was given to two messages");
                last = Some(appended.end);
            }
            if rng.chance(0.5) {
                let Ok(()) = store.acknowledgeable().wait(last.unwrap_or(0)).await else { return };
                self.note_acknowledgeable(&store);
            }
            clock.sleep(Duration::from_micros(rng.below(20_000))).await;
        }
    }

    /// Reads all queues as they grow, and checks that no message is beyond the `visible` watermark.
    pub(crate) async fn keep_reading(self, store: Store, clock: runtime::Clock, rng: Rng) {
        let mut ends = BTreeMap::new();
        loop {
            for queue in store.queues() {
                let key = (queue.topic().to_owned(), queue.queue_id());
                let from = ends.entry(key).or_insert(queue.min_offset());
                for (location, seen) in read_from(&store, &queue, *from).await {
                    let limit = store.visible().reached();
                    assert!(
                        seen.end <= limit,
                        "{location:?} is visible beyond the watermark {limit}"
                    );
                    *from = QueueOffset(location.2 + 1);
                    self.state().seen.insert(location, seen.body);
                }
            }
            clock.sleep(Duration::from_millis(1 + rng.below(50))).await;
        }
    }

    /// Marks all appended messages below the `acknowledgeable` watermark as acknowledged.
    pub(crate) fn note_acknowledgeable(&self, store: &Store) {
        let limit = store.acknowledgeable().reached();
        let state = &mut *self.state();
        while let Some(taken) = state.waiting.front().map(|location| &state.taken[location])
            && taken.end <= limit
        {
            let taken = taken.clone();
            let location = state.waiting.pop_front().expect("it was at the front");
            state.acknowledgeable.insert(location, taken);
        }
    }

    /// Drops the guarantees for messages after log offset `limit`, which a crash may have lost.
    pub(crate) fn forget_from(&self, limit: u64) {
        let state = &mut *self.state();
        state.acknowledgeable.retain(|_, taken| taken.end <= limit);
        let acknowledgeable = &state.acknowledgeable;
        state.seen.retain(|location, _| acknowledgeable.contains_key(location));
        state.taken.clone_from(&state.acknowledgeable);
        state.waiting.clear();
    }

    /// Forgets the unacknowledged messages after a crash. They may be lost, and their offsets may
    /// be reused.
    pub(crate) fn forget_unacknowledgeable(&self) {
        let state = &mut *self.state();
        state.taken.clone_from(&state.acknowledgeable);
        state.waiting.clear();
    }

    /// Checks that every acknowledged or previously read message is present, unchanged and at its
    /// offset. Any additional messages are visible, so they must be kept from now on as well.
    pub(crate) async fn check(&self, store: &Store, when: &str) {
        let there: BTreeMap<Location, StoredMessage> =
            read_everything(store).await.into_iter().collect();
        // Clone the map so that the lock is not held across an await.
        let acknowledgeable = self.state().acknowledgeable.clone();
        for (location, expected) in &acknowledgeable {
            let found = there.get(location);
            assert_eq!(found, Some(expected), "{when}: {location:?} must survive");
            let record = store.message_at(PhysicalOffset(expected.physical)).await.unwrap();
            let record = record.expect("every queued message is in the log");
            assert_eq!(View::parse(&record).unwrap().body, expected.body);
        }
        check_keys(store, &there, when).await;
        let state = &mut *self.state();
        for (location, seen) in &state.seen {
            let found = there.get(location).map(|taken| &taken.body);
            assert_eq!(found, Some(seen), "{when}: {location:?} had been seen");
        }
        state.acknowledgeable.clone_from(&there);
        state.taken = there;
        state.waiting.clear();
    }
}

/// Returns the bodies of the messages with `key`, oldest first.
pub(crate) async fn query(store: &Store, topic: &str, key: &str) -> Vec<Bytes> {
    let whole = (0, u64::MAX);
    let request =
        QueryRequest { topic, key, count_max: QUERY_COUNT_MAX, begin_ms: whole.0, end_ms: whole.1 };
    let found = store.query(&request).await.expect("the disk can be read");
    let body = |record: &Bytes| Bytes::copy_from_slice(View::parse(record).unwrap().body);
    found.messages.iter().map(body).collect()
}

/// Checks for a sample of keys that a query returns exactly the newest messages with that key.
async fn check_keys(store: &Store, there: &BTreeMap<Location, StoredMessage>, when: &str) {
    let mut by_key: BTreeMap<(&str, String), Vec<&StoredMessage>> = BTreeMap::new();
    for ((topic, ..), taken) in there {
        for key in [unique_key(&taken.body), word(&taken.body), "common".into()] {
            by_key.entry((topic, key)).or_default().push(taken);
        }
    }
    let every = by_key.len() / KEYS_CHECKED + 1;
    let last = by_key.len().saturating_sub(1);
    for (at, ((topic, key), mut taken)) in by_key.into_iter().enumerate() {
        if at % every != 0 && taken.len() == 1 && at != last {
            continue;
        }
        taken.sort_by_key(|taken| taken.physical);
        let newest = &taken[taken.len().saturating_sub(QUERY_COUNT_MAX)..];
        let expected: Vec<_> = newest.iter().map(|taken| &taken.body).collect();
        let found = query(store, topic, &key).await;
        assert!(found.iter().eq(expected), "{when}: {topic}#{key} finds {} messages", found.len());
    }
    assert_eq!(query(store, "Orders", "nobody").await, Vec::<Bytes>::new());
}

/// Returns the location of the message at `offset` in `queue`.
pub(crate) fn location(queue: &QueueHandle, offset: QueueOffset) -> Location {
    (queue.topic().to_owned(), queue.queue_id(), offset.0)
}

/// Reads every message of a queue.
pub(crate) async fn read_all(store: &Store, queue: &QueueHandle) -> Vec<(Location, StoredMessage)> {
    read_from(store, queue, queue.min_offset()).await
}

/// Reads every message of every queue.
pub(crate) async fn read_everything(store: &Store) -> Vec<(Location, StoredMessage)> {
    let mut messages = Vec::new();
    for queue in store.queues() {
        messages.extend(read_all(store, &queue).await);
    }
    messages
}

/// Reads a queue from offset `from` like a consumer. Checks that the offsets are consecutive and
/// that each record is valid and belongs to the queue.
pub(crate) async fn read_from(
    store: &Store,
    queue: &QueueHandle,
    from: QueueOffset,
) -> Vec<(Location, StoredMessage)> {
    let mut messages = Vec::new();
    let mut from = from;
    loop {
        let filter = |_| true;
        let (count_max, bytes_max) = (1 + messages.len() as u64 % 40, 20_000);
        let request = GetRequest { queue, from, count_max, bytes_max, filter: &filter };
        let result = store.get(&request).await;
        match result.status {
            GetStatus::Found => {}
            GetStatus::OffsetOverflowOne | GetStatus::NoMessageInQueue => return messages,
            other => panic!("{queue:?} at {from}: {other:?}"),
        }
        let mut count = 0;
        for slice in &result.messages {
            for record in views(slice) {
                let (view, bytes) = record.expect("a slice is made of records");
                assert!(view.crc_holds());
                assert_eq!((view.topic, view.queue_id), (queue.topic(), queue.queue_id()));
                assert_eq!(view.queue_offset.0, from.0 + count, "queue offsets are consecutive");
                let physical = view.physical_offset.0;
                let end = physical + bytes.len() as u64;
                let taken =
                    StoredMessage { physical, end, body: Bytes::copy_from_slice(view.body) };
                messages.push((location(queue, view.queue_offset), taken));
                count += 1;
            }
        }
        assert_eq!(count, result.count);
        assert_eq!(result.next_begin.0, from.0 + count);
        from = result.next_begin;
    }
}
