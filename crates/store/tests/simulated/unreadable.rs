//! Tests pages that the device cannot read. They are repaired from a replica, or quarantined once
//! the error has persisted, and all other messages stay available.

use std::sync::atomic::AtomicU64;
use std::time::Duration;

use message::{PhysicalOffset, QueueOffset};
use sim::{Node, World, fault};
use store::inspect::{CheckOptions, Kind, Plan, Report, Severity, Survey, check, repair};
use store::{FlushMode, GetRequest, GetResult, GetStatus, Part, ReadError, Store};

use crate::harness::{append, open, read_all, small};

const COUNT: u64 = 40;
const FIRST_SEGMENT: &str = "store/commitlog/00000000000000000000";
/// The offset of the page that the tests make unreadable.
const BAD_PAGE: u64 = 3 * 4096;

/// A stopped store with [`COUNT`] messages in one queue.
struct Filled {
    /// The log offset of each message.
    offsets: Vec<u64>,
    /// The queue offsets of the messages that overlap [`BAD_PAGE`].
    lost: std::ops::Range<u64>,
}

async fn fill(world: &World, node: &Node) -> Filled {
    let store = reopen(world, node).await;
    let (mut offsets, mut lost) = (Vec::new(), Vec::new());
    for number in 0..COUNT {
        let at = append(&store, &store.queue("Orders", 0), &[number as u8; 2_000]).await.unwrap();
        offsets.push(at.physical.0);
        lost.extend((at.physical.0 < BAD_PAGE + 4096 && at.end > BAD_PAGE).then_some(number));
    }
    store.shutdown().await.unwrap();
    Filled { offsets, lost: lost[0]..lost[0] + lost.len() as u64 }
}

async fn reopen(world: &World, node: &Node) -> Store {
    world.restart(node);
    open(world, node, small(FlushMode::Sync)).await.unwrap()
}

async fn pull(store: &Store, from: u64) -> GetResult {
    let (queue, from) = (&store.queue("Orders", 0), QueueOffset(from));
    store
        .get(&GetRequest { queue, from, count_max: 32, bytes_max: 1 << 20, filter: &|_| true })
        .await
}

/// Runs `test` on a filled store whose [`BAD_PAGE`] is unreadable.
fn with_bad_page(test: impl AsyncFnOnce(&World, &Node, Filled)) {
    let world = World::new(1);
    let node = world.node("broker");
    world.block_on(async {
        let filled = fill(&world, &node).await;
        assert!(fault::bad_sector::page(&world, &node, FIRST_SEGMENT, BAD_PAGE));
        test(&world, &node, filled).await;
    });
}

/// Pulls from `from` every 10 s until the read no longer fails.
async fn pull_until_quarantined(world: &World, store: &Store, from: u64) -> GetResult {
    for _ in 0..12 {
        let result = pull(store, from).await;
        assert_eq!((result.status, result.next_begin.0), (GetStatus::ReadFailed, from));
        assert_eq!(store.quarantined(), [], "the error may be temporary");
        world.sleep(Duration::from_secs(10)).await;
    }
    pull(store, from).await
}

#[test]
fn lasting_read_error_loses_only_the_messages_on_that_page_until_it_is_readable_again() {
    with_bad_page(async |world, node, Filled { offsets, lost }| {
        let store = reopen(world, node).await;
        assert_eq!(pull(&store, 0).await.count, lost.start, "earlier messages are served");
        assert_eq!(pull(&store, lost.end).await.status, GetStatus::Found);
        let offset = PhysicalOffset(offsets[lost.start as usize]);
        assert!(matches!(store.message_at(offset).await, Err(ReadError::Disk { .. })));

        let result = pull_until_quarantined(world, &store, lost.start).await;
        assert_eq!(result.status, GetStatus::Found);
        assert_eq!(store.skipped_count(), lost.end - lost.start);
        let (from, to) = (offset.0, offsets[lost.end as usize]);
        assert_eq!(store.part(from, 1).await.unwrap(), Some(Part::Damaged { from, to }));
        assert!(matches!(store.message_at(offset).await, Err(ReadError::Damaged { .. })));

        let store = reopen(world, node).await;
        assert!(!store.repair_quarantined().await.unwrap());
        assert_eq!(store.quarantined().len(), 1);
        fault::bad_sector::mend(world, node);
        assert!(!store.repair_quarantined().await.unwrap());
        assert_eq!(read_all(&store, &store.queue("Orders", 0)).await.len() as u64, COUNT);
    });
}

#[test]
fn unreadable_page_is_repaired_from_a_replica_at_the_first_read() {
    for is_pulled in [true, false] {
        with_bad_page(async |world, node, Filled { offsets, lost }| {
            let replica = world.disk_image(node).durable[FIRST_SEGMENT].clone();
            let store = reopen(world, node).await;
            let mut corruptions = store.corruptions();
            world.spawn_on(node, async move {
                let corruption = corruptions.recv().await.unwrap();
                let range = corruption.range();
                corruption.repair(replica.slice(range.start as usize..range.end as usize)).unwrap();
            });
            if !is_pulled {
                let offset = PhysicalOffset(offsets[lost.start as usize]);
                assert!(store.message_at(offset).await.unwrap().is_some());
            }
            assert_eq!(read_all(&store, &store.queue("Orders", 0)).await.len() as u64, COUNT);
            assert_eq!((store.repairs(), store.quarantined()), (1, vec![]));
        });
    }
}

#[test]
fn dispatch_continues_after_an_unreadable_page() {
    with_bad_page(async |world, node, Filled { offsets, lost }| {
        // Without an index, dispatch reads the whole log again.
        let disk = world.runtime(node).disk;
        for file in disk.list("store/index").await.unwrap() {
            disk.remove_file(&format!("store/index/{}", file.name)).await.unwrap();
        }
        let store = reopen(world, node).await;
        let ranges: Vec<_> = store.quarantined().iter().map(|it| (it.from, it.to)).collect();
        assert_eq!(ranges, [(offsets[lost.start as usize], offsets[lost.end as usize])]);
        let appended = append(&store, &store.queue("Orders", 0), b"new").await.unwrap();
        store.dispatched().wait(appended.end).await.unwrap();
        assert_eq!(pull(&store, COUNT).await.count, 1);
    });
}

#[test]
fn replication_passes_an_unreadable_page_in_the_recent_log() {
    let world = World::new(2);
    let node = world.node("broker");
    world.block_on(async {
        let store = reopen(&world, &node).await;
        for _ in 0..20 {
            append(&store, &store.queue("Orders", 0), &[1; 2_000]).await.unwrap();
        }
        store.flush().await.unwrap();
        assert!(fault::bad_sector::page(&world, &node, FIRST_SEGMENT, BAD_PAGE));
        let from = store.part(0, 1 << 20).await.unwrap().unwrap().next();
        assert!((BAD_PAGE - 2_500..=BAD_PAGE).contains(&from), "{from}");
        for _ in 0..2 {
            store.part(from, 1 << 20).await.unwrap_err();
            world.sleep(Duration::from_secs(61)).await;
        }
        let part = store.part(from, 1 << 20).await.unwrap().unwrap();
        assert!(matches!(part, Part::Damaged { .. }), "{part:?}");
        let rest = store.part(part.next(), 1 << 20).await.unwrap().unwrap();
        assert_eq!(rest.next(), store.appended().reached());
    });
}

#[test]
fn store_opens_after_a_crash_although_checkpointed_records_are_unreadable() {
    with_bad_page(async |world, node, _| {
        let store = reopen(world, node).await;
        let idle = append(&store, &store.queue("Idle", 0), b"the queue's last").await.unwrap();
        for _ in 0..5 {
            append(&store, &store.queue("Orders", 0), &[1; 2_000]).await.unwrap();
        }
        world.sleep(Duration::from_secs(10)).await;
        let (base, at) = (idle.physical.0 >> 16 << 16, idle.physical.0 & 0xffff);
        assert!(fault::bad_sector::page(world, node, &format!("store/commitlog/{base:020}"), at));
        assert!(fault::bad_sector::page(world, node, FIRST_SEGMENT, 0));
        let store = reopen(world, node).await;
        assert_eq!(store.queue("Idle", 0).max_offset(), QueueOffset(1));
        assert_eq!(pull(&store, COUNT + 4).await.count, 1);
    });
}

async fn check_and_plan(world: &World, node: &Node) -> (Report, Plan) {
    let disk = world.runtime(node).disk;
    let survey = Survey::of(&disk, "store").await.unwrap();
    let options = CheckOptions { index_slots: Some(small(FlushMode::Sync).index_slots.into()) };
    let report = check(&disk, &survey, options, &AtomicU64::new(0)).await.unwrap();
    let plan = Plan::of(&disk, &survey, &report).await;
    (report, plan)
}

#[test]
fn check_reports_only_the_unreadable_records_and_repair_changes_nothing() {
    with_bad_page(async |world, node, Filled { lost, .. }| {
        let (report, plan) = check_and_plan(world, node).await;
        assert!(report.findings.has(Severity::Error, Kind::Unread));
        assert_eq!(report.summary.records, COUNT - (lost.end - lost.start));
        assert_eq!(plan.steps, []);
    });
}

#[test]
fn repair_rebuilds_an_unreadable_queue_or_index() {
    for directory in ["store/consumequeue/Orders/0", "store/index"] {
        with_bad_page(async |world, node, _| {
            fault::bad_sector::mend(world, node);
            let disk = world.runtime(node).disk;
            let path = format!("{directory}/{}", disk.list(directory).await.unwrap()[0].name);
            assert!(fault::bad_sector::page(world, node, &path, 0));
            repair(&disk, &check_and_plan(world, node).await.1).await.unwrap();
            let store = reopen(world, node).await;
            assert_eq!(read_all(&store, &store.queue("Orders", 0)).await.len() as u64, COUNT);
            store.shutdown().await.unwrap();
            let (report, _) = check_and_plan(world, node).await;
            assert!(report.is_sound(), "{directory}: {report:#?}");
        });
    }
}

#[test]
fn temporary_read_error_does_not_let_a_record_pass_the_filter() {
    let world = World::new(3);
    let node = world.node("broker");
    world.block_on(async {
        fill(&world, &node).await;
        let store = reopen(&world, &node).await;
        let queue = &store.queue("Orders", 0);
        fault::io_error::reads(&world, &node, 0.2);
        for from in (0..COUNT).map(QueueOffset) {
            let request =
                GetRequest { queue, from, count_max: 1, bytes_max: 1 << 20, filter: &|_| true };
            assert_eq!(store.get_where(&request, &|_| false).await.count, 0);
        }
    });
}
