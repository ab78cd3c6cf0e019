//! Tests the delay index against a naive model, with random sequences of sends, deliveries,
//! failures, saves, merges and crashes.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use runtime::sync::Watermark;
use runtime::{Disk, Monotonic, Rng};
use sim::World;

use super::{DelayIndex, Entry, Event, EverDelayed, Saver, open};

/// A memory limit low enough to create runs constantly. A save leaves at most two entries outside
/// runs.
const IN_MEMORY_MAX: u64 = 512;
/// The length of every record in the model's log.
const RECORD_LEN: u64 = 10;

/// A log of index events, and a naive map of the pending messages to compare the index with.
struct Model {
    log: Vec<Event>,
    waiting: BTreeMap<u64, Entry>,
    saver: Saver,
    /// The number of log events applied to the index so far.
    dispatched: usize,
    flushed: Watermark,
    now_ms: u64,
}

impl Model {
    async fn start(disk: &Disk, log: Vec<Event>, now_ms: u64) -> Self {
        let end = log.len() as u64 * RECORD_LEN;
        let found =
            open(disk, "delay", IN_MEMORY_MAX, 0..end, (end, EverDelayed::default()), &[]).await;
        let found = found.expect("no disk fault is injected");
        let flushed = Watermark::new(end);
        let index = Arc::new(found.index);
        let marks = (flushed.clone(), Watermark::default());
        let saver = Saver::new(disk.clone(), "delay".into(), marks, index, found.has_manifest);
        let mut model = Self {
            dispatched: (saver.index().from() / RECORD_LEN) as usize,
            waiting: BTreeMap::new(),
            log,
            saver,
            flushed,
            now_ms,
        };
        for event in &model.log {
            match event {
                Event::Parked(entry) => {
                    model.waiting.insert(entry.physical, *entry);
                }
                Event::Done(physical) => {
                    model.waiting.remove(physical).expect("each pending message is done only once");
                }
                Event::Recalled(_) => unreachable!("the model has no records of RocketMQ"),
            }
        }
        model.dispatch();
        model.saver.index().drop_done(BTreeMap::new(), (0, 0));
        model
    }

    fn end(&self) -> u64 {
        self.log.len() as u64 * RECORD_LEN
    }

    fn append(&mut self, event: Event) {
        self.log.push(event);
        self.flushed.raise_to(self.end());
    }

    fn dispatch(&mut self) {
        let mut events = self.log[self.dispatched..].to_vec();
        self.dispatched = self.log.len();
        self.saver.index().apply(&mut events, self.end());
    }

    fn park(&mut self, rng: &Rng) {
        let due_ms = self.now_ms + rng.below(1 << rng.below(24));
        let entry = Entry { due_ms, physical: self.end(), kind: rng.below(19) as u16 };
        self.waiting.insert(entry.physical, entry);
        self.append(Event::Parked(entry));
    }

    /// Takes the due messages and delivers them, putting some back at random.
    fn deliver(&mut self, rng: &Rng) {
        let (now, index) = (Monotonic(Duration::ZERO), self.saver.index().clone());
        let max = 1 + rng.below(300) as usize;
        let taken = index.take_due(self.now_ms, now, max);
        let mut due: Vec<Entry> =
            self.waiting.values().copied().filter(|entry| entry.due_ms <= self.now_ms).collect();
        due.sort_unstable();
        due.truncate(max);
        assert_eq!(taken, due, "exactly the earliest due messages are taken");
        for entry in taken {
            if rng.chance(0.1) {
                index.put_back(&entry);
            } else {
                self.waiting.remove(&entry.physical);
                self.append(Event::Done(entry.physical));
            }
        }
    }
}

#[test]
fn index_matches_a_naive_model_across_crashes() {
    let mut merges = 0;
    for seed in 0..15 {
        let world = World::new(seed);
        let node = world.node("store");
        let control = world.control();
        world.block_on(async {
            let rng = control.stream("test");
            let mut model = Model::start(&control.runtime(&node).disk, Vec::new(), 1 << 40).await;
            for _ in 0..800 {
                match rng.below(20) {
                    0..=8 => (0..rng.below(100)).for_each(|_| model.park(&rng)),
                    9..=12 => model.deliver(&rng),
                    13 | 14 => model.now_ms += rng.below(1 << rng.below(22)),
                    15..=18 => {
                        model.saver.begin().await.expect("no disk fault is injected");
                        model.saver.save().await.expect("no disk fault is injected");
                    }
                    _ => {
                        control.power_fail(&node);
                        control.restart(&node);
                        let disk = control.runtime(&node).disk;
                        model = Model::start(&disk, model.log, model.now_ms).await;
                    }
                }
                // Like the delivery task, ensure that a manifest exists. Also dispatch each
                // delivery before the next step.
                model.dispatch();
                model.saver.begin().await.expect("no disk fault is injected");
            }
            assert_eq!(model.saver.index().len(), model.waiting.len() as u64);
            merges += model.saver.index().merges();
        });
    }
    assert!(merges > 0, "runs were merged");
}

#[test]
fn scan_omits_a_recalled_message_whose_done_marker_is_removed_meanwhile() {
    let index = DelayIndex::new(IN_MEMORY_MAX, 0, true);
    let [recalled, pending] = [1, 2].map(|n| Entry { due_ms: n, physical: n, kind: 0 });
    index.apply(&mut vec![Event::Parked(recalled), Event::Parked(pending), Event::Done(1)], 3);
    let mut scan = index.scan();
    assert_eq!(index.take_due(1, Monotonic(Duration::ZERO), 10), []);
    let listed = std::iter::from_fn(|| {
        let context = &mut Context::from_waker(Waker::noop());
        let Poll::Ready(Ok(entry)) = pin!(scan.next()).poll(context) else {
            panic!("the entries are in memory")
        };
        entry
    });
    assert_eq!(listed.filter(|entry| !index.is_done(entry)).collect::<Vec<_>>(), [pending]);
}

#[test]
fn first_manifest_waits_until_its_position_is_durable() {
    let world = World::new(1);
    let node = world.node("store");
    world.block_on(async {
        let (disk, clock) = (world.runtime(&node).disk, world.runtime(&node).clock);
        let found =
            open(&disk, "delay", IN_MEMORY_MAX, 0..0, (0, EverDelayed::default()), &[]).await;
        let (index, flushed) =
            (found.expect("no disk fault is injected").index, Watermark::default());
        let marks = (flushed.clone(), Watermark::default());
        let saver = Saver::new(disk, "delay".into(), marks, Arc::new(index), false);
        let entry = Entry { due_ms: 1, physical: RECORD_LEN, kind: 0 };
        saver.index().apply(&mut vec![Event::Parked(entry)], 2 * RECORD_LEN);
        let begun = clock.timeout(Duration::from_secs(1), saver.begin()).await;
        assert!(begun.is_err(), "the manifest must wait for the log flush");
        flushed.raise_to(RECORD_LEN);
        saver.begin().await.expect("no disk fault is injected");
    });
}

#[test]
fn corrupt_page_makes_the_next_startup_rebuild_the_index() {
    let world = World::new(1);
    let node = world.node("store");
    world.block_on(async {
        let disk = world.runtime(&node).disk;
        let mut model = Model::start(&disk, Vec::new(), 1 << 40).await;
        let entry = |physical| Entry { due_ms: (1 << 40) + physical, physical, kind: 0 };
        for number in 0..1_000 {
            model.append(Event::Parked(entry(number * RECORD_LEN)));
        }
        model.dispatch();
        model.saver.save().await.expect("no disk fault is injected");
        let corrupt = async || {
            let files = disk.list("delay").await.expect("the directory exists");
            let run = disk
                .open_sparse(&format!("delay/{}", files[0].name))
                .await
                .expect("the run exists");
            run.write_at(4096 + 100, &[b"rot"]).expect("the disk has space");
        };
        corrupt().await;
        let model = Model::start(&disk, model.log, 1 << 50).await;
        model.saver.save().await.expect("no disk fault is injected");
        let model = Model::start(&disk, model.log, 1 << 50).await;
        let all = model.saver.index().take_due(1 << 50, Monotonic(Duration::ZERO), 10_000);
        assert_eq!(all.len(), 1_000, "the startup has found the corrupt page");
        let model = Model::start(&disk, model.log, 1 << 50).await;
        corrupt().await;
        let none = Monotonic(Duration::ZERO);
        let taken = model.saver.index().take_due(1 << 50, none, 10_000);
        assert_eq!(taken.len(), 1_000 - 255, "only the corrupt page is skipped");
        assert_eq!(model.saver.save().await.expect("no disk fault is injected"), None);
        let model = Model::start(&disk, model.log, 1 << 50).await;
        assert_eq!(model.saver.index().len(), 1_000);
    });
}

#[test]
fn failing_message_of_a_deleted_segment_is_dropped() {
    let index = DelayIndex::new(IN_MEMORY_MAX, 0, true);
    let entries = [0, 10, 20].map(|physical| Entry { due_ms: 1, kind: 1, physical });
    let [failing, in_flight, stored] = entries;
    index.apply(&mut entries.map(Event::Parked).into(), 30);
    let take_due = |at_hours| index.take_due(2, Monotonic(Duration::from_hours(at_hours)), 10);
    assert_eq!(take_due(0), entries);
    index.fail(&failing, Monotonic(Duration::ZERO));
    index.forget_below(stored.physical);
    assert!(index.drop_if_deleted(&in_flight));
    assert!(!index.drop_if_deleted(&stored));
    index.put_back(&stored);
    assert_eq!(take_due(1), [stored]);
}

#[test]
fn truncation_is_reported_until_the_index_is_saved() {
    let world = World::new(1);
    let disk = world.runtime(&world.node("broker")).disk;
    world.block_on(async {
        let parked =
            |at: u64| Event::Parked(Entry { due_ms: 1, kind: 1, physical: at * RECORD_LEN });
        let log: Vec<Event> = (0..8).map(parked).collect();
        let mut whole = Model::start(&disk, Vec::new(), 0).await;
        assert!(!whole.saver.index().is_truncated());
        log.iter().for_each(|event| whole.append(*event));
        whole.dispatch();
        whole.saver.save().await.expect("the disk has space");
        let truncated = log[..5].to_vec();
        assert!(Model::start(&disk, truncated.clone(), 0).await.saver.index().is_truncated());
        let again = Model::start(&disk, truncated.clone(), 0).await;
        assert!(again.saver.index().is_truncated(), "the index has not been saved yet");
        again.saver.save().await.expect("the disk has space");
        assert!(!Model::start(&disk, truncated, 0).await.saver.index().is_truncated());
    });
}

#[test]
fn truncation_is_reported_even_if_the_index_is_corrupt() {
    let world = World::new(1);
    for is_run_corrupt in [false, true] {
        let disk = world.runtime(&world.node(&format!("broker {is_run_corrupt}"))).disk;
        world.block_on(async {
            let parked = |at: u64| {
                let physical = at * RECORD_LEN;
                Event::Parked(Entry { due_ms: (1 << 40) + physical, kind: 1, physical })
            };
            let log: Vec<Event> = (0..1_000).map(parked).collect();
            let mut whole = Model::start(&disk, Vec::new(), 0).await;
            log.iter().for_each(|event| whole.append(*event));
            whole.dispatch();
            whole.saver.save().await.expect("the disk has space");
            let (path, at) = match is_run_corrupt {
                true => ("delay/00000000000000000000.run", 4096 + 100),
                false => ("delay/manifest", 10),
            };
            let again = Model::start(&disk, log.clone(), 1 << 50).await;
            let file = disk.open_sparse(path).await.expect("the file exists");
            file.write_at(at, &[b"rot"]).expect("the disk has space");
            if is_run_corrupt {
                again.saver.index().take_due(1 << 50, Monotonic(Duration::ZERO), 10_000);
                assert_eq!(again.saver.save().await.expect("the disk has space"), None);
                assert!(!again.saver.index().is_truncated());
            }
            let truncated = log[..600].to_vec();
            for _ in 0..2 {
                let start = Model::start(&disk, truncated.clone(), 0).await;
                assert!(start.saver.index().is_truncated(), "run: {is_run_corrupt}");
                assert_eq!(start.saver.index().len(), 600);
            }
            let saved = Model::start(&disk, truncated.clone(), 0).await;
            saved.saver.save().await.expect("the disk has space");
            let whole = Model::start(&disk, truncated, 0).await;
            assert!(!whole.saver.index().is_truncated());
        });
    }
}

#[test]
fn message_is_due_again_after_its_delivery_is_truncated() {
    let index = DelayIndex::new(IN_MEMORY_MAX, 0, true);
    let entry = Entry { due_ms: 1, physical: 0, kind: 0 };
    index.apply(&mut vec![Event::Parked(entry)], RECORD_LEN);
    let take_due = || index.take_due(1, Monotonic(Duration::ZERO), 10);
    assert_eq!(take_due(), [entry]);
    index.truncate(RECORD_LEN);
    assert_eq!(take_due(), [entry]);
}
