//! Enumerates crash points exhaustively instead of sampling them by seed. Each test runs a window
//! of activity once while its disk operations are recorded. The store is then recovered from every
//! disk image that a crash in the window could leave. After each operation, these are the image
//! after a kill, each prefix of the writes in flight to the device, and random subsets of those
//! writes, including pages torn between sectors.
//!
//! For each image, the store must open, and all flushed messages must be present, unchanged and at
//! their offsets. The recovered messages must be a prefix of the appended ones. After a kill, no
//! appended message may be lost.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use sim::{Crashes, Node, World, Wreck};
use store::{FlushMode, Retention, Store, StoreConfig};

use crate::harness::{
    Location, QUEUES, StoredMessage, append, location, open, pooled, query, read_everything, small,
    unique_key,
};

/// The number of random subsets of in-flight writes tried after each operation.
const SAMPLES: usize = 3;

/// The store's activity during the window, timestamped by the number of completed disk operations.
#[derive(Default)]
struct History {
    /// The appended messages, each with the operation count at the time of its append.
    taken: BTreeMap<Location, (usize, StoredMessage)>,
    /// The values of the `flushed` watermark, each with the operation count when it was observed.
    flushed: Vec<(usize, u64)>,
    /// The values of the `committed` watermark, with their operation counts. With the pool, it lags
    /// behind `appended`.
    committed: Vec<(usize, u64)>,
    /// The log's minimum offsets, with their operation counts.
    kept_from: Vec<(usize, u64)>,
}

impl History {
    /// Returns the log offset up to which records survive a power loss after operation `at`.
    fn flushed_by(&self, at: usize) -> u64 {
        let known = self.flushed.iter().filter(|(when, _)| *when <= at);
        known.map(|(_, end)| *end).max().unwrap_or(0)
    }

    /// Returns the log offset up to which records were written to the segments after operation
    /// `at`.
    fn committed_by(&self, at: usize) -> u64 {
        let known = self.committed.iter().filter(|(when, _)| *when <= at);
        known.map(|(_, end)| *end).max().unwrap_or(0)
    }

    /// Returns the valid start offsets of the log after a crash at operation `at`. Completed
    /// deletions must persist, and segments that were never deleted must still exist.
    fn starts(&self, at: usize) -> RangeInclusive<u64> {
        let surely = self.kept_from.iter().filter(|(when, _)| *when <= at).map(|(_, from)| *from);
        let perhaps = self.kept_from.iter().map(|(_, from)| *from);
        surely.max().unwrap_or(0)..=perhaps.max().unwrap_or(0)
    }

    /// Returns the end offset of the appended records after operation `at`.
    fn appended_by(&self, at: usize) -> u64 {
        let taken = self.taken.values().filter(|(when, _)| *when <= at);
        taken.map(|(_, taken)| taken.end).max().unwrap_or(0)
    }
}

/// A simulated store and the history of its activity.
struct Window<'a> {
    world: &'a World,
    node: Node,
    config: StoreConfig,
    history: Arc<Mutex<History>>,
    images: usize,
    /// The images that have passed, keyed by fingerprint and valid start offsets, with the offset
    /// that had to survive. Consecutive crash points often produce the same image.
    seen: BTreeMap<(u64, u64, u64), u64>,
    /// The valid start offsets of the log for the current crash point.
    starts: RangeInclusive<u64>,
    /// Whether every message is also looked up by key.
    keys: bool,
}

impl Window<'_> {
    async fn open(&self) -> Store {
        let store =
            open(self.world, &self.node, self.config.clone()).await.expect("the store opens");
        let (watched, control) = (store.flushed().clone(), self.world.control());
        let (node, history) = (self.node.clone(), self.history.clone());
        self.world.spawn_on(&self.node, async move {
            let mut end = 0;
            while watched.wait(end + 1).await.is_ok() {
                end = watched.reached();
                let now = control.recorded_operations(&node);
                history.lock().unwrap().flushed.push((now, end));
            }
        });
        if self.config.pool.is_some() {
            let (watched, control) = (store.visible().clone(), self.world.control());
            let (node, history) = (self.node.clone(), self.history.clone());
            self.world.spawn_on(&self.node, async move {
                let mut end = 0;
                while watched.wait(end + 1).await.is_ok() {
                    end = watched.reached();
                    let now = control.recorded_operations(&node);
                    history.lock().unwrap().committed.push((now, end));
                }
            });
        }
        store
    }

    /// Appends `count` messages of up to `len` bytes.
    async fn append(&self, store: &Store, count: u64, len: u64) {
        let rng = self.world.stream("bodies");
        for number in 0..count {
            let (topic, queue_id) = QUEUES[rng.below(QUEUES.len() as u64) as usize];
            let queue = store.queue(topic, queue_id);
            let mut body = vec![0; rng.below(len) as usize];
            rng.fill(&mut body);
            let appended = append(store, &queue, &body).await.expect("the append succeeds");
            let now = self.world.recorded_operations(&self.node);
            let taken = StoredMessage {
                physical: appended.physical.0,
                end: appended.end,
                body: body.into(),
            };
            let location = location(&queue, appended.queue_offset);
            self.history.lock().unwrap().taken.insert(location, (now, taken));
            if number % 3 == 2 {
                self.world.sleep(Duration::from_millis(rng.below(4))).await;
            }
        }
    }

    /// Waits until everything is durable, so that the window starts with a clean disk.
    async fn settle(&self, store: &Store) {
        self.world.sleep(Duration::from_secs(60)).await;
        store.flushed().wait(store.appended().reached()).await.expect("the flush succeeds");
    }

    /// Starts recording, and dates all earlier activity to operation 0.
    fn begin(&self) {
        self.world.record_crashes(&self.node);
        let history = &mut *self.history.lock().unwrap();
        history.taken.values_mut().for_each(|(when, _)| *when = 0);
        history.flushed.iter_mut().for_each(|(when, _)| *when = 0);
        history.committed.iter_mut().for_each(|(when, _)| *when = 0);
    }

    /// Requests the deletion of expired segments and records the log's minimum offset for `for_ms`
    /// milliseconds.
    async fn clean(&self, store: &Store, for_ms: u64) {
        store.delete_expired();
        for _ in 0..for_ms {
            self.world.sleep(Duration::from_millis(1)).await;
            let now = self.world.recorded_operations(&self.node);
            self.history.lock().unwrap().kept_from.push((now, store.min_offset().0));
        }
    }

    /// Ends the window and recovers the store from every image that a crash in it could have left.
    async fn crash_everywhere(&mut self, name: &str) {
        let crashes = self.world.recorded_crashes(&self.node);
        self.world.kill(&self.node);
        assert!(crashes.operations() > 0, "{name}: the window has no disk operations");
        for at in 0..=crashes.operations() {
            self.crash_at(name, &crashes, at).await;
        }
        println!("{name}: {} operations, {} images recovered", crashes.operations(), self.images);
    }

    async fn crash_at(&mut self, name: &str, crashes: &Crashes, at: usize) {
        let when = format!("{name}, after operation {at} ({})", crashes.operation(at));
        let (kept, flushed, starts) = {
            let history = self.history.lock().unwrap();
            let kept = match self.config.pool {
                Some(_) => history.committed_by(at),
                None => history.appended_by(at),
            };
            (kept, history.flushed_by(at), history.starts(at))
        };
        self.starts = starts;
        self.recover(&crashes.killed(at), kept, &format!("{when}, killed")).await;
        for (prefix, wreck) in crashes.prefixes(at).iter().enumerate() {
            self.recover(wreck, flushed, &format!("{when}, prefix {prefix}")).await;
        }
        let rng = self.world.stream(&format!("samples/{name}/{at}"));
        for sample in 0..SAMPLES {
            let wreck = crashes.sample(at, &rng);
            self.recover(&wreck, flushed, &format!("{when}, sample {sample}")).await;
        }
    }

    /// Returns the end offset of the log that recovery finds in a crash image.
    async fn end_of(&self, wreck: &Wreck) -> u64 {
        let node = self.world.node("scout");
        self.world.restart_on(&node, wreck);
        let opened = open(self.world, &node, self.config.clone()).await.expect("the store opens");
        let end = opened.appended().reached();
        self.world.kill(&node);
        end
    }

    /// Recovers the store from a crash image and checks that all records below `expected` are
    /// present.
    async fn recover(&mut self, wreck: &Wreck, expected: u64, when: &str) {
        let seen = (wreck.fingerprint(), *self.starts.start(), *self.starts.end());
        if self.seen.get(&seen).is_some_and(|owing| *owing >= expected) {
            return;
        }
        self.seen.insert(seen, expected);
        self.images += 1;
        let node = self.world.node("heir");
        self.world.restart_on(&node, wreck);
        let opened = open(self.world, &node, self.config.clone()).await;
        let store = opened.unwrap_or_else(|error| panic!("{when}: {error}"));
        let end = store.appended().reached();
        store.dispatched().wait(end).await.expect("dispatch succeeds");
        let there: BTreeMap<Location, StoredMessage> =
            read_everything(&store).await.into_iter().collect();
        let start = store.min_offset().0;
        assert!(
            self.starts.contains(&start),
            "{when}: the log starts at {start}, not in {:?}",
            self.starts
        );
        let known = self.history.lock().unwrap().taken.clone();
        for (location, (_, taken)) in &known {
            let found = there.get(location);
            if taken.physical < start {
                assert_eq!(found, None, "{when}: {location:?} is deleted");
                continue;
            }
            assert!(
                taken.end > expected || found == Some(taken),
                "{when}: {location:?} must survive"
            );
            assert_eq!(found.is_some(), taken.end <= end, "{when}: {location:?}, log to {end}");
            assert!(found.is_none_or(|found| found == taken), "{when}: {location:?} changed");
        }
        if self.keys {
            for ((topic, ..), taken) in &there {
                let found = query(&store, topic, &unique_key(&taken.body)).await;
                assert!(found.contains(&taken.body), "{when}: {} by key", taken.physical);
            }
        }
        let phantom = there.keys().find(|location| !known.contains_key(*location));
        assert_eq!(phantom, None, "{when}: found a message that was never appended");
        let lost = known.iter().filter(|(_, (_, taken))| taken.end > end);
        let lost = lost.min_by_key(|(_, (_, taken))| taken.end);
        let successor = lost.map(|((topic, queue_id, _), (_, taken))| {
            (topic.clone(), *queue_id, vec![0xAA; taken.body.len()])
        });
        if let Some((topic, queue_id, body)) = successor {
            // Append a record as long as the first lost one. If the tail was not zeroed, the stale
            // records after it would now look like valid successors.
            let queue = store.queue(&topic, queue_id);
            let end = append(&store, &queue, &body).await.expect("the append succeeds").end;
            if self.config.pool.is_some() {
                store.visible().wait(end).await.expect("the commit succeeds");
            }
            assert_eq!(self.end_of_killed(&node).await, end, "{when}: a stale record reappeared");
        }
        self.world.kill(&node);
    }

    /// Kills and restarts the store on `node`. Returns the end offset of its log.
    async fn end_of_killed(&self, node: &Node) -> u64 {
        self.world.kill(node);
        self.world.restart(node);
        let opened = open(self.world, node, self.config.clone()).await.expect("the store reopens");
        opened.appended().reached()
    }
}

/// Runs one window and then checks every crash point in it. `run` calls `begin` to start the
/// window.
fn window(name: &str, seed: u64, flush: FlushMode, run: impl AsyncFnOnce(&mut Window<'_>)) {
    window_of(name, seed, small(flush), run);
}

/// Like [`window()`], with a custom configuration.
fn window_of(name: &str, seed: u64, config: StoreConfig, run: impl AsyncFnOnce(&mut Window<'_>)) {
    let world = World::new(seed);
    let node = world.node("broker");
    let mut window = Window {
        world: &world,
        node,
        config,
        history: Arc::default(),
        images: 0,
        seen: BTreeMap::new(),
        starts: 0..=0,
        keys: false,
    };
    world.block_on(async {
        run(&mut window).await;
        window.crash_everywhere(name).await;
    });
}

#[test]
fn crash_during_first_startup() {
    window("first start", 1, FlushMode::Sync, async |window| {
        window.begin();
        let store = window.open().await;
        window.append(&store, 3, 200).await;
        store.acknowledgeable().wait(store.appended().reached()).await.unwrap();
    });
}

#[test]
fn crash_during_append_and_flush() {
    for (seed, flush) in [(2, FlushMode::Sync), (3, FlushMode::Async)] {
        window("append and flush", seed, flush, async |window| {
            let store = window.open().await;
            window.append(&store, 20, 600).await;
            window.settle(&store).await;
            window.begin();
            window.append(&store, 12, 900).await;
            window.world.sleep(Duration::from_secs(2)).await;
        });
    }
}

#[test]
fn crash_during_segment_roll() {
    for (seed, flush) in [(4, FlushMode::Sync), (5, FlushMode::Async)] {
        window("roll", seed, flush, async |window| {
            let store = window.open().await;
            window.append(&store, 24, 4096).await;
            window.settle(&store).await;
            window.begin();
            // Cross the end of the first segment and of the first ConsumeQueue files.
            window.append(&store, 40, 2048).await;
            window.world.sleep(Duration::from_secs(1)).await;
        });
    }
}

#[test]
fn crash_during_checkpoint() {
    window("checkpoint", 6, FlushMode::Async, async |window| {
        let store = window.open().await;
        window.append(&store, 30, 300).await;
        window.settle(&store).await;
        window.begin();
        window.append(&store, 2, 300).await;
        window.settle(&store).await;
    });
}

/// Covers the deletion of segments, then queue files, then IndexFiles.
#[test]
fn crash_during_retention() {
    let retention =
        Retention { reserved_ms: 1, interval_ms: 50, delete_pause_ms: 5, ..Retention::default() };
    let config = StoreConfig { retention, ..small(FlushMode::Async) };
    window_of("clean", 12, config, async |window| {
        window.keys = true;
        let store = window.open().await;
        window.append(&store, 110, 4096).await;
        window.settle(&store).await;
        assert_eq!(store.min_offset().0, 0, "nothing is deleted before the window");
        window.begin();
        window.clean(&store, 400).await;
        assert!(store.min_offset().0 > 0, "something is deleted in it");
    });
}

/// An IndexFile with 300 entries is filled, fsynced and followed by a new file. Its header is
/// several pages from its last entries, because a crash cannot tear a file that fits into one
/// sector. The queue limits are high enough that no sync of the whole file system masks a missing
/// index fsync.
///
/// This test was validated with injected bugs. Skipping the fsync of full files makes it fail with
/// lost keys. Recovery repairs two other bugs, because it validates the index. If the newest file's
/// entries are not fsynced before the checkpoint, their chain links reveal it. If the directory is
/// not fsynced, the checkpointed file is missing. The file is rebuilt in both cases.
#[test]
fn crash_during_index_roll() {
    let config = StoreConfig {
        index_entries: 300,
        queue_files_open_max: 64,
        queue_syncs_max: 64,
        ..small(FlushMode::Sync)
    };
    window_of("index roll", 13, config, async |window| {
        window.keys = true;
        let store = window.open().await;
        window.append(&store, 94, 200).await;
        window.settle(&store).await;
        window.begin();
        window.append(&store, 14, 200).await;
        window.world.sleep(Duration::from_secs(3)).await;
    });
}

/// Covers messages moving from the pool's buffers to the segments and then to the device.
///
/// This test was validated with two injected bugs. Flushing up to `appended` loses guaranteed
/// messages, and advancing `committed` before the write makes dispatch read invalid bytes.
#[test]
fn crash_during_pool_commit() {
    // Flush at the regular interval, not only when a commit wakes the flush task.
    let config = StoreConfig { flush_pages_least: 0, ..pooled() };
    window_of("pool commit", 14, config, async |window| {
        let store = window.open().await;
        window.append(&store, 10, 600).await;
        window.settle(&store).await;
        window.begin();
        // Pace the appends so that some records are still in the pool at every flush.
        for _ in 0..10 {
            window.append(&store, 3, 3000).await;
            window.world.sleep(Duration::from_millis(130)).await;
        }
        window.world.sleep(Duration::from_secs(2)).await;
    });
}

/// The checkpoint is due long before the log's flush, so it must wait for that flush.
#[test]
fn crash_while_the_checkpoint_waits_for_a_late_flush() {
    let config = StoreConfig { flush_interval_ms: 4_000, ..small(FlushMode::Async) };
    window_of("late flush", 11, config, async |window| {
        let store = window.open().await;
        window.append(&store, 10, 300).await;
        window.settle(&store).await;
        window.begin();
        window.append(&store, 8, 600).await;
        window.world.sleep(Duration::from_secs(6)).await;
    });
}

#[test]
fn crash_during_shutdown() {
    window("shutdown", 7, FlushMode::Async, async |window| {
        let store = window.open().await;
        window.append(&store, 30, 300).await;
        window.settle(&store).await;
        window.begin();
        window.append(&store, 5, 700).await;
        let closed = window.world.on(&window.node, async move { store.shutdown().await }).await;
        closed.expect("the node is running").expect("the shutdown succeeds");
    });
}

/// Covers a crash during the recovery from an earlier crash that tore the log's tail.
#[test]
fn crash_during_recovery() {
    for seed in [8, 9, 10] {
        window("recovery", seed, FlushMode::Async, async |window| {
            let store = window.open().await;
            window.append(&store, 30, 600).await;
            window.settle(&store).await;
            window.begin();
            window.append(&store, 60, 3000).await;
            let crashes = window.world.recorded_crashes(&window.node);
            let wreck = crashes.sample(crashes.operations(), &window.world.stream("wreck"));
            let survivors = window.end_of(&wreck).await;
            // The recovered messages must survive from now on. The others are lost.
            {
                let history = &mut *window.history.lock().unwrap();
                history.taken.retain(|_, (_, taken)| taken.end <= survivors);
                history.flushed = vec![(0, survivors)];
            }
            window.world.restart_on(&window.node, &wreck);
            window.begin();
            let store = window.open().await;
            store.dispatched().wait(survivors).await.expect("dispatch succeeds");
            window.append(&store, 3, 300).await;
            window.world.sleep(Duration::from_secs(3)).await;
        });
    }
}
