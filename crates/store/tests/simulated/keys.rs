//! Tests the key index: its file format, its query results, and its recovery from corrupt or
//! missing files.

use std::time::Duration;

use bytes::Bytes;
use message::record::View;
use sim::{Node, World, fault};
use store::{FlushMode, QueryRequest, Store, StoreConfig};

use crate::harness::{append, message, open, query, small, unique_key};

/// Appends a message with these properties to queue 0 of a topic and waits until it is indexed.
async fn put(store: &Store, topic: &str, body: &[u8], properties: &str) -> u64 {
    let queue = store.queue(topic, 0);
    let appended = store
        .appender()
        .append(&message(&queue, body, &[properties.as_bytes()]))
        .expect("the disk has space");
    store.dispatched().wait(appended.end).await.expect("the store has not failed");
    appended.store_timestamp
}

fn index_files(world: &World, node: &Node) -> Vec<(String, Bytes)> {
    let image = world.disk_image(node).cache;
    image.into_iter().filter(|(path, _)| path.starts_with("store/index/")).collect()
}

#[test]
fn index_file_matches_the_rocketmq_format() {
    let world = World::new(1);
    let node = world.node("broker");
    world.block_on(async {
        let config =
            StoreConfig { index_slots: 5_000, index_entries: 100, ..small(FlushMode::Sync) };
        let store = open(&world, &node, config).await.unwrap();
        let keys = "KEYS\x01k0 k1\x02UNIQ_KEY\x017F0000010A2C18B4AAC26A0A1B2C0000";
        let stored = put(&store, "TopicA", b"hello0", keys).await;
        put(&store, "TopicA", b"hello1", "no\x01keys").await;
        world.sleep(Duration::from_millis(2_500)).await;
        let last = put(&store, "TopicA", b"hello2", "KEYS\x01k0").await;
        store.shutdown().await.unwrap();
        let files = index_files(&world, &node);
        let [(path, bytes)] = &files[..] else { panic!("{} files", files.len()) };
        let name = path.strip_prefix("store/index/").unwrap();
        assert!(name.len() == 17 && name.parse::<u64>().is_ok(), "{name}");
        assert_eq!(bytes.len(), 40 + 5_000 * 4 + 100 * 20);
        let log = world.disk_image(&node).cache["store/commitlog/00000000000000000000"].clone();
        let len = |at: usize| u32::from_be_bytes(log[at..at + 4].try_into().unwrap()) as usize;
        let third = len(0) + len(len(0));
        let mut header = Vec::new();
        header.extend(stored.to_be_bytes());
        header.extend(last.to_be_bytes());
        header.extend(0u64.to_be_bytes());
        header.extend((third as u64).to_be_bytes());
        header.extend([0, 0, 0, 3, 0, 0, 0, 5]);
        assert_eq!(bytes[..40], header);
        let slot = |slot: usize| &bytes[40 + slot * 4..][..4];
        assert_eq!(slot(650), [0, 0, 0, 4], "TopicA#k0");
        assert_eq!(
            slot(649),
            [0, 0, 0, 3],
            "TopicA#k1, whose Java hash is one more and below zero"
        );
        let entry = |number: usize| &bytes[40 + 5_000 * 4 + number * 20..][..20];
        assert_eq!(entry(0), [0; 20]);
        assert_eq!(entry(1)[4..], [0; 16], "the unique key comes first");
        // 0x717125ca is 1903240650.
        let k0 = [0x71, 0x71, 0x25, 0xca, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0];
        assert_eq!(entry(2), k0);
        assert_eq!(entry(3)[..4], [0x71, 0x71, 0x25, 0xc9]);
        assert_eq!(entry(4)[..4], k0[..4]);
        assert_eq!(entry(4)[4..12], (third as u64).to_be_bytes());
        let seconds = ((last - stored) / 1_000) as u8;
        assert_eq!(entry(4)[12..], [0, 0, 0, seconds, 0, 0, 0, 2]);
        assert_eq!(entry(5), [0; 20]);
    });
}

#[test]
fn key_is_found_as_soon_as_its_message_is_visible_and_written_in_batches() {
    let world = World::new(2);
    let node = world.node("broker");
    world.block_on(async {
        let store = open(&world, &node, small(FlushMode::Async)).await.unwrap();
        put(&store, "T", b"written", "KEYS\x01k").await;
        let (queue, written) = (store.queue("T", 0), index_files(&world, &node));
        let young = store.appender().append(&message(&queue, b"young", &[b"KEYS\x01k"])).unwrap();
        queue.dispatched().wait(2).await.unwrap();
        let request =
            QueryRequest { topic: "T", key: "k", count_max: 1, begin_ms: 0, end_ms: u64::MAX };
        let newest = store.query(&request).await.unwrap();
        assert_eq!(View::parse(&newest.messages[0]).unwrap().body, b"young");
        assert_eq!(newest.index_physical, young.physical.0);
        assert_eq!(query(&store, "T", "k").await, ["written", "young"]);
        assert!(index_files(&world, &node) == written, "no write for one key");
        store.dispatched().wait(young.end).await.unwrap();
        assert!(index_files(&world, &node) != written);
        assert_eq!(query(&store, "T", "k").await, ["written", "young"]);
    });
}

#[test]
fn keys_are_matched_exactly_per_topic_and_rollbacks_are_not_indexed() {
    let world = World::new(2);
    let node = world.node("broker");
    world.block_on(async {
        let store = open(&world, &node, small(FlushMode::Sync)).await.unwrap();
        // "Aa" and "BB" have the same Java hash.
        put(&store, "T", b"one", "KEYS\x01Aa two  words\x02UNIQ_KEY\x01u1").await;
        put(&store, "T", b"two", "KEYS\x01BB two two").await;
        put(&store, "U", b"other", "KEYS\x01Aa").await;
        assert_eq!(query(&store, "T", "Aa").await, ["one"]);
        assert_eq!(query(&store, "T", "BB").await, ["two"]);
        assert_eq!(query(&store, "U", "Aa").await, ["other"]);
        assert_eq!(query(&store, "T", "two").await, ["one", "two"], "once each");
        assert_eq!(query(&store, "T", "u1").await, ["one"]);
        assert_eq!(query(&store, "T", "two  words").await, Vec::<Bytes>::new());
        assert_eq!(query(&store, "T", "").await, Vec::<Bytes>::new());
        let queue = store.queue("T", 0);
        for (kind, body) in [(4, b"half"), (12, b"away")] {
            let properties = [&b"KEYS\x01tx"[..]];
            let rest = message(&queue, body, &properties);
            let append = store::Append { sys_flag: message::SysFlag(kind), ..rest };
            let end = store.appender().append(&append).unwrap().end;
            store.dispatched().wait(end).await.unwrap();
        }
        assert_eq!(query(&store, "T", "tx").await, ["half"]);
    });
}

#[test]
fn query_returns_the_newest_matches_in_the_time_range() {
    let world = World::new(3);
    let node = world.node("broker");
    world.block_on(async {
        let store = open(&world, &node, small(FlushMode::Sync)).await.unwrap();
        let mut times = Vec::new();
        for number in 0..90u8 {
            times.push(put(&store, "T", &[number], "KEYS\x01k").await);
            world.sleep(Duration::from_millis(700)).await;
        }
        let find = async |count_max, begin_ms, end_ms| {
            let request = QueryRequest { topic: "T", key: "k", count_max, begin_ms, end_ms };
            let found = store.query(&request).await.unwrap();
            let body = |record: &Bytes| View::parse(record).unwrap().body[0];
            (found.messages.iter().map(body).collect::<Vec<_>>(), found.cut_short)
        };
        assert_eq!(find(100, 0, u64::MAX).await, ((26..90).collect(), true), "64 at most");
        assert_eq!(find(2, 0, u64::MAX).await, (vec![88, 89], true));
        assert_eq!(find(9, times[20], times[22]).await, (vec![20, 21, 22], false));
        assert_eq!(find(9, times[20] + 1, times[22] - 1).await, (vec![21], false));
        assert_eq!(find(9, times[89] + 1, u64::MAX).await, (vec![], false));
        assert!(find(0, 0, u64::MAX).await.0.is_empty());
    });
}

#[test]
fn a_clock_that_steps_back_hides_nothing() {
    let world = World::new(4);
    let node = world.node("broker");
    world.block_on(async {
        for round in 0..4u8 {
            let store = open(&world, &node, small(FlushMode::Sync)).await.unwrap();
            for number in 0..30 {
                put(&store, "T", &[round, number], &format!("KEYS\x01k{number}")).await;
            }
            store.shutdown().await.unwrap();
            fault::clock::jump(&world, &node, -3_000_000);
            world.restart(&node);
        }
        let files = index_files(&world, &node);
        assert!(files.len() >= 6, "{} files", files.len());
        let begins = |bytes: &Bytes| u64::from_be_bytes(bytes[16..24].try_into().unwrap());
        assert!(files.is_sorted_by_key(|(_, bytes)| begins(bytes)), "file names are in log order");
        let store = open(&world, &node, small(FlushMode::Sync)).await.unwrap();
        for number in 0..30u8 {
            let expected: Vec<_> = (0..4u8).map(|round| vec![round, number]).collect();
            assert_eq!(query(&store, "T", &format!("k{number}")).await, expected);
        }
    });
}

/// The number of messages that [`filled`] stores.
const COUNT: u16 = 120;

/// Stores [`COUNT`] messages and shuts the store down gracefully.
async fn filled(world: &World, node: &Node) {
    let store = open(world, node, small(FlushMode::Sync)).await.unwrap();
    for number in 0..COUNT {
        append(&store, &store.queue("T", 0), &number.to_be_bytes()).await.unwrap();
        world.sleep(Duration::from_millis(5)).await;
    }
    store.shutdown().await.unwrap();
    world.restart(node);
}

/// Opens the store, checks that every message is found by key, and returns the store.
async fn found_all(world: &World, node: &Node, config: StoreConfig, when: &str) -> Store {
    let store = open(world, node, config).await.unwrap();
    store.dispatched().wait(store.appended().reached()).await.unwrap();
    for number in 0..COUNT {
        let body = number.to_be_bytes();
        assert_eq!(query(&store, "T", &unique_key(&body)).await, [&body[..]], "{when}: {number}");
    }
    store
}

#[test]
fn index_files_are_reused_unchanged_after_a_graceful_shutdown() {
    let world = World::new(5);
    let node = world.node("broker");
    world.block_on(async {
        filled(&world, &node).await;
        let before = index_files(&world, &node);
        assert!(before.len() > 10);
        let store = found_all(&world, &node, small(FlushMode::Sync), "clean").await;
        assert_eq!(index_files(&world, &node), before);
        drop(store);
    });
}

#[test]
fn missing_short_or_corrupt_index_files_are_rebuilt() {
    for case in 0..24 {
        let world = World::new(100 + case);
        let node = world.node("broker");
        world.block_on(async {
            filled(&world, &node).await;
            let files = index_files(&world, &node);
            let disk = world.runtime(&node).disk;
            let (path, bytes) = &files[[0, files.len() / 2, files.len() - 1][case as usize % 3]];
            let mut bytes = bytes.to_vec();
            match case / 3 {
                0 => disk.remove_file(path).await.unwrap(),
                1 => disk.write(path, &[]).await.unwrap(),
                2 => disk.write(path, &bytes[..300]).await.unwrap(),
                3 => disk.write(path, &vec![0xff; bytes.len()]).await.unwrap(),
                4 => disk.write("store/index/20000101000000000", b"junk").await.unwrap(),
                5 => disk.write("store/index/99990101000000000", &bytes).await.unwrap(),
                6 => disk.remove_file("store/checkpoint").await.unwrap(),
                _ => {
                    // Simulate a crash, so that recovery rebuilds the slots and detects this
                    // corrupt entry.
                    disk.write("store/abort", &[]).await.unwrap();
                    let (path, last) = &files[files.len() - 1];
                    bytes = last.to_vec();
                    bytes[40 + 64 + 20 + case as usize] ^= 4;
                    disk.write(path, &bytes).await.unwrap();
                }
            }
            world.restart(&node);
            let config = small(FlushMode::Sync);
            let store = found_all(&world, &node, config.clone(), &format!("case {case}")).await;
            store.shutdown().await.unwrap();
            world.restart(&node);
            found_all(&world, &node, config, &format!("case {case}, again")).await;
        });
    }
}

#[test]
fn rebuilt_index_becomes_durable_without_a_new_message() {
    let world = World::new(6);
    let node = world.node("broker");
    world.block_on(async {
        filled(&world, &node).await;
        for (path, _) in index_files(&world, &node) {
            world.runtime(&node).disk.remove_file(&path).await.unwrap();
        }
        world.restart(&node);
        let old_checkpoint = world.disk_image(&node).cache["store/checkpoint"].clone();
        world.sleep(Duration::from_secs(1)).await;
        let _store = found_all(&world, &node, small(FlushMode::Sync), "rebuilt").await;
        world.sleep(Duration::from_secs(5)).await;
        let durable = world.disk_image(&node).durable;
        assert!(durable["store/checkpoint"] != old_checkpoint, "it must name the new file");
        for (path, bytes) in index_files(&world, &node) {
            assert!(durable.get(&path) == Some(&bytes), "{path} is not durable");
        }
    });
}

/// Rebuilds the index. Then leaves the store as a power loss can before the next checkpoint, with
/// only the header of file number `at`.
async fn tear_rebuilt_file(world: &World, node: &Node, at: usize) {
    world.restart(node);
    let store = open(world, node, small(FlushMode::Sync)).await.unwrap();
    let checkpoint = world.disk_image(node).durable["store/checkpoint"].clone();
    world.sleep(Duration::from_secs(5)).await;
    world.power_fail(node);
    drop(store);
    world.restart(node);

    let disk = world.runtime(node).disk;
    let (path, bytes) = index_files(world, node).remove(at);
    let mut torn = bytes.to_vec();
    torn[40..].fill(0);
    disk.write(&path, &torn).await.unwrap();
    disk.write("store/checkpoint", &checkpoint).await.unwrap();
    world.restart(node);
}

#[test]
fn power_loss_during_a_rebuild_hides_no_message() {
    for is_from_rocketmq in [false, true] {
        let world = World::new(6);
        let node = world.node("broker");
        world.block_on(async {
            filled(&world, &node).await;
            if is_from_rocketmq {
                forget_mark(&world, &node, world.runtime(&node).clock.now_ms()).await;
            } else {
                fault::clock::jump(&world, &node, -3_000_000);
            }
            for (path, _) in index_files(&world, &node) {
                world.runtime(&node).disk.remove_file(&path).await.unwrap();
            }
            tear_rebuilt_file(&world, &node, 0).await;
            let when = format!("from RocketMQ: {is_from_rocketmq}");
            found_all(&world, &node, small(FlushMode::Sync), &when).await;
        });
    }
}

#[test]
fn rebuilt_file_is_not_trusted_although_it_ends_before_the_kept_files() {
    let world = World::new(6);
    let node = world.node("broker");
    world.block_on(async {
        let store = open(&world, &node, small(FlushMode::Sync)).await.unwrap();
        for number in 0..COUNT {
            if number == COUNT / 2 {
                fault::clock::jump(&world, &node, -3_000_000);
            } else if number == COUNT / 4 * 3 {
                fault::clock::jump(&world, &node, 3_000_000);
            }
            append(&store, &store.queue("T", 0), &number.to_be_bytes()).await.unwrap();
            world.sleep(Duration::from_millis(5)).await;
        }
        store.shutdown().await.unwrap();
        world.restart(&node);
        let files = index_files(&world, &node);
        let end_time = |at: usize| &files[at].1[8..16];
        let kept = (1..files.len()).find(|at| end_time(*at) < end_time(at - 1)).unwrap();
        for (path, _) in &files[kept..] {
            world.runtime(&node).disk.remove_file(path).await.unwrap();
        }
        tear_rebuilt_file(&world, &node, kept).await;
        found_all(&world, &node, small(FlushMode::Sync), "torn").await;
        assert!(index_files(&world, &node)[..kept] == files[..kept], "the older files are kept");
    });
}

#[test]
fn interrupted_rebuild_of_the_newest_file_keeps_the_older_files() {
    let world = World::new(6);
    let node = world.node("broker");
    world.block_on(async {
        filled(&world, &node).await;
        let mut files = index_files(&world, &node);
        let (newest, _) = files.pop().unwrap();
        world.runtime(&node).disk.remove_file(&newest).await.unwrap();
        for _ in 0..2 {
            world.restart(&node);
            let _store = found_all(&world, &node, small(FlushMode::Sync), "rebuilt").await;
            assert_eq!(index_files(&world, &node)[..files.len()], files);
            world.power_fail(&node);
        }
    });
}

#[test]
fn changing_the_file_size_rebuilds_all_index_files() {
    let world = World::new(6);
    let node = world.node("broker");
    world.block_on(async {
        filled(&world, &node).await;
        let config = StoreConfig { index_slots: 100, index_entries: 50, ..small(FlushMode::Sync) };
        let store = found_all(&world, &node, config, "larger").await;
        store.shutdown().await.unwrap();
        assert!(index_files(&world, &node).iter().all(|(_, bytes)| bytes.len() == 1_440));
    });
}

#[test]
fn reenabling_the_index_covers_messages_stored_while_it_was_disabled() {
    for ends_well in [true, false] {
        let world = World::new(7);
        let node = world.node("broker");
        world.block_on(async {
            filled(&world, &node).await;
            let config = StoreConfig { index_enabled: false, ..small(FlushMode::Sync) };
            let store = open(&world, &node, config).await.unwrap();
            append(&store, &store.queue("T", 0), b"unindexed").await.unwrap();
            world.sleep(Duration::from_secs(5)).await;
            let key = unique_key(b"unindexed");
            assert_eq!(query(&store, "T", &key).await, Vec::<Bytes>::new());
            match ends_well {
                true => store.shutdown().await.unwrap(),
                false => world.power_fail(&node),
            }
            world.restart(&node);
            let store = found_all(&world, &node, small(FlushMode::Sync), "enabled again").await;
            assert_eq!(query(&store, "T", &key).await, ["unindexed"]);
        });
    }
}

/// Turns the checkpoint into a RocketMQ checkpoint with the given index timestamp.
async fn forget_mark(world: &World, node: &Node, index_timestamp: u64) {
    let disk = world.runtime(node).disk;
    let mut page = disk.read("store/checkpoint").await.unwrap().to_vec();
    page[16..24].copy_from_slice(&index_timestamp.to_be_bytes());
    page[64..].fill(0);
    disk.write("store/checkpoint", &page).await.unwrap();
    world.restart(node);
}

#[test]
fn rocketmq_index_files_are_trusted_after_a_graceful_shutdown() {
    let world = World::new(8);
    let node = world.node("broker");
    world.block_on(async {
        filled(&world, &node).await;
        let before = index_files(&world, &node);
        forget_mark(&world, &node, 0).await;
        let store = found_all(&world, &node, small(FlushMode::Sync), "foreign").await;
        assert_eq!(index_files(&world, &node), before);
        append(&store, &store.queue("T", 0), b"next").await.unwrap();
        store.dispatched().wait(store.appended().reached()).await.unwrap();
        assert_eq!(query(&store, "T", &unique_key(b"next")).await, ["next"]);
    });
}

#[test]
fn after_a_rocketmq_crash_only_checkpointed_index_files_are_trusted() {
    let world = World::new(9);
    let node = world.node("broker");
    world.block_on(async {
        filled(&world, &node).await;
        let before = index_files(&world, &node);
        let disk = world.runtime(&node).disk;
        disk.write("store/abort", &[]).await.unwrap();
        let ends = |bytes: &Bytes| u64::from_be_bytes(bytes[8..16].try_into().unwrap());
        let third = ends(&before[2].1);
        let kept = before.iter().filter(|(_, bytes)| ends(bytes) <= third).count();
        forget_mark(&world, &node, third).await;
        let store = found_all(&world, &node, small(FlushMode::Sync), "killed").await;
        let after = index_files(&world, &node);
        assert_eq!(after[..kept], before[..kept]);
        assert!(kept < before.len() && after[kept].0 > before[kept].0, "the others are new");
        drop(store);
    });
}

#[test]
fn zero_filled_index_file_is_rebuilt() {
    let world = World::new(9);
    let node = world.node("broker");
    world.block_on(async {
        filled(&world, &node).await;
        let (path, bytes) = index_files(&world, &node).remove(0);
        let zeros = vec![0; bytes.len()];
        let disk = world.runtime(&node).disk;
        disk.write(&path, &zeros).await.unwrap();
        disk.write("store/abort", &[]).await.unwrap();
        forget_mark(&world, &node, 0).await;
        let _store = found_all(&world, &node, small(FlushMode::Sync), "zero-filled").await;
        assert!(index_files(&world, &node).iter().all(|(_, bytes)| *bytes != zeros));
    });
}

/// Each message has 7,000 keys. An assertion in the store fails if it buffers too many of them.
#[test]
fn messages_with_thousands_of_keys_are_found_and_do_not_fill_the_memory() {
    let world = World::new(5);
    let node = world.node("broker");
    world.block_on(async {
        let config = StoreConfig {
            segment_size: 8 << 20,
            index_slots: 1 << 10,
            index_entries: 1 << 20,
            ..small(FlushMode::Async)
        };
        let store = open(&world, &node, config).await.unwrap();
        let queue = store.queue("Orders", 0);
        let words: Vec<String> = (0..7_000).map(|number| format!("{number:x}")).collect();
        let properties = format!("KEYS\x01{}", words.join(" "));
        loop {
            {
                let mut appender = store.appender();
                if appender.has_room(60 * 33_000).is_ok() {
                    for number in 0..60_u8 {
                        let (body, properties) = ([number], [properties.as_bytes()]);
                        let appended = appender.append(&message(&queue, &body, &properties));
                        appended.expect("the disk has space");
                    }
                    break;
                }
            }
            world.sleep(Duration::from_secs(1)).await;
        }
        store.dispatched().wait(store.appended().reached()).await.unwrap();
        assert_eq!(query(&store, "Orders", "1b57").await.len(), 60);
    });
}

/// Stores 60 messages, changes a file of the stopped store with `damage`, and opens the store again.
async fn damaged(
    world: &World,
    node: &Node,
    config: &StoreConfig,
    damage: impl FnOnce(&mut Vec<u8>),
    directory: &str,
) -> Store {
    let store = open(world, node, config.clone()).await.unwrap();
    for number in 0..60 {
        put(&store, "T", b"body", &format!("KEYS\x01k{}\x02TAGS\x01Paid", number % 30)).await;
    }
    store.shutdown().await.unwrap();
    let image = world.disk_image(node).cache;
    let (path, bytes) = image.iter().find(|(path, _)| path.starts_with(directory)).unwrap();
    let mut bytes = bytes.to_vec();
    damage(&mut bytes);
    world.kill(node);
    fault::lost_files::remove(world, node, |other| other == path);
    world.lay_file(node, path, &bytes).unwrap();
    world.restart(node);
    open(world, node, config.clone()).await.unwrap()
}

#[test]
fn corrupt_chain_fails_its_lookup_until_a_restart_rebuilds_the_file() {
    const ENTRIES: usize = 40 + 5_000 * 4;
    // The cases are the hash, the log offset and the link of one entry, and then all slots.
    for field in [Some(3), Some(11), Some(19), None] {
        let world = World::new(30);
        let node = world.node("broker");
        world.block_on(async {
            let config =
                StoreConfig { index_slots: 5_000, index_entries: 50, ..small(FlushMode::Sync) };
            let damage = |bytes: &mut Vec<u8>| match field {
                Some(at) => bytes[ENTRIES + 35 * 20 + at] ^= 2,
                None => bytes[512..ENTRIES / 512 * 512].fill(0),
            };
            let store = damaged(&world, &node, &config, damage, "store/index/").await;
            let request =
                QueryRequest { topic: "T", key: "k4", count_max: 9, begin_ms: 0, end_ms: u64::MAX };
            let error = store.query(&request).await.expect_err("the chain is corrupt").to_string();
            assert!(error.contains("restart the broker"), "{field:?}: {error}");
            store.shutdown().await.unwrap();
            let store = open(&world, &node, config).await.unwrap();
            assert_eq!(query(&store, "T", "k4").await.len(), 2, "{field:?}");
        });
    }
}

#[test]
fn corrupt_tags_code_hides_no_message_from_a_filter() {
    let world = World::new(31);
    let node = world.node("broker");
    world.block_on(async {
        let config = small(FlushMode::Sync);
        let store =
            damaged(&world, &node, &config, |bytes| bytes[39] ^= 4, "store/consumequeue/").await;
        let request = store::GetRequest {
            queue: &store.queue("T", 0),
            from: message::QueueOffset(0),
            count_max: 3,
            bytes_max: u64::MAX,
            filter: &|code| code == message::tags_code_of(b"Paid"),
        };
        let result = store.get(&request).await;
        assert_eq!((result.count, result.next_begin.0), (3, 3));
    });
}
