//! Tests stores with parts on separate disks, and startup when the CommitLog is missing.

use sim::{Node, World};
use store::{FlushMode, OpenError, StoreConfig, StorePaths};

use crate::harness::{QUEUES, append, open, read_everything, small};

/// Returns a configuration in which every relocatable part is outside the root.
fn spread() -> StoreConfig {
    let path = |path: &str| Some(path.to_owned());
    let paths = StorePaths {
        commit_log: path("fast/commitlog"),
        queues: path("queues/consumequeue"),
        index: path("other/index"),
        checkpoint: path("marks/checkpoint"),
        abort: path("marks/abort"),
    };
    StoreConfig { paths, ..small(FlushMode::Async) }
}

/// Stores `count` messages and shuts the store down.
async fn fill(world: &World, node: &Node, config: StoreConfig, count: u64) {
    let store = open(world, node, config).await.unwrap();
    for number in 0..count {
        let (topic, queue_id) = QUEUES[(number % 4) as usize];
        append(&store, &store.queue(topic, queue_id), &[number as u8; 700]).await.unwrap();
    }
    store.shutdown().await.unwrap();
    world.restart(node);
}

#[test]
fn every_part_uses_its_configured_path_and_survives_a_power_loss() {
    let world = World::new(11);
    let node = world.node("broker");
    world.block_on(async {
        fill(&world, &node, spread(), 200).await;
        let image = world.disk_image(&node).durable;
        for part in ["fast/commitlog/0", "queues/consumequeue/O", "other/index/", "marks/check"] {
            assert!(image.keys().any(|path| path.starts_with(part)), "{part}");
        }
        assert!(!image.keys().any(|path| path.starts_with("store/commitlog")));
        let store = open(&world, &node, spread()).await.unwrap();
        assert!(world.disk_image(&node).durable.contains_key("marks/abort"));
        world.power_fail(&node);
        drop(store);
        world.restart(&node);
        let store = open(&world, &node, spread()).await.unwrap();
        assert_eq!(read_everything(&store).await.len(), 200);
    });
}

/// If the log's disk is not mounted, the store refuses to open and changes nothing. It opens
/// normally once the log is back.
#[test]
fn a_store_without_its_log_is_refused_and_left_as_it_is() {
    let world = World::new(12);
    let node = world.node("broker");
    world.block_on(async {
        let config = || StoreConfig { paths: StorePaths::default(), ..small(FlushMode::Async) };
        fill(&world, &node, config(), 200).await;
        let before = world.disk_image(&node).cache;
        let elsewhere = || {
            let paths = StorePaths { commit_log: Some("fast/log".into()), ..Default::default() };
            StoreConfig { paths, ..config() }
        };
        let refused = open(&world, &node, elsewhere()).await.err();
        let Some(OpenError::LogMissing { left, hint, .. }) = refused else {
            panic!("{refused:?}");
        };
        for part in ["store/checkpoint", "store/consumequeue", "store/index"] {
            assert!(left.contains(part), "{left}");
        }
        assert!(hint.contains("store/commitlog"), "the hint names the existing log: {hint}");
        assert_eq!(world.disk_image(&node).cache, before, "nothing was changed");
        world.restart(&node);
        let store = open(&world, &node, config()).await.unwrap();
        assert_eq!(read_everything(&store).await.len(), 200);
    });
}

/// If the log is permanently lost, the store opens after the remaining files are moved away, as the
/// error suggests.
#[test]
fn store_with_a_lost_log_starts_empty_after_the_other_files_are_removed() {
    let world = World::new(13);
    let node = world.node("broker");
    world.block_on(async {
        fill(&world, &node, small(FlushMode::Async), 50).await;
        let disk = world.runtime(&node).disk;
        for entry in disk.list("store/commitlog").await.unwrap() {
            disk.remove_file(&format!("store/commitlog/{}", entry.name)).await.unwrap();
        }
        let refused = open(&world, &node, small(FlushMode::Async)).await.err();
        let Some(OpenError::LogMissing { left, .. }) = refused else { panic!("{refused:?}") };
        world.restart(&node);
        let disk = world.runtime(&node).disk;
        for part in left.split(", ") {
            // Walking a file fails.
            let below = disk.walk(part).await.unwrap_or_default();
            let files = below.iter().filter(|entry| entry.kind == runtime::EntryKind::File);
            let mut paths: Vec<_> = files.map(|file| format!("{part}/{}", file.name)).collect();
            if below.is_empty() {
                paths.push(part.to_owned());
            }
            for path in paths {
                disk.remove_file(&path).await.unwrap();
            }
        }
        let store = open(&world, &node, small(FlushMode::Async)).await.unwrap();
        assert_eq!(read_everything(&store).await.len(), 0);
    });
}

#[test]
fn two_stores_cannot_share_one_log() {
    let world = World::new(14);
    let node = world.node("broker");
    world.block_on(async {
        let config = |root: &str| StoreConfig { root: root.into(), ..spread() };
        let _first = open(&world, &node, config("one")).await.unwrap();
        let second = open(&world, &node, config("two")).await.err();
        assert!(matches!(second, Some(OpenError::Locked { .. })), "{second:?}");
    });
}

#[test]
fn log_directory_of_another_store_is_refused_unchanged() {
    let world = World::new(9);
    let node = world.node("broker");
    let config = |root: &str, log: &str| {
        let mut config = StoreConfig { root: root.into(), ..small(FlushMode::Sync) };
        config.paths.commit_log = Some(log.into());
        config
    };
    world.block_on(async {
        for (root, log) in [("a", "log-a"), ("b", "log-b")] {
            open(&world, &node, config(root, log)).await.unwrap().shutdown().await.unwrap();
        }
        let before = world.disk_image(&node).cache;
        let mixed = open(&world, &node, config("a", "log-b")).await;
        assert!(matches!(mixed, Err(OpenError::ForeignLog { .. })));
        assert_eq!(world.disk_image(&node).cache, before);
        open(&world, &node, config("a", "log-a")).await.unwrap();
    });
}

#[test]
fn foreign_log_without_a_token_is_refused_and_stays_unbound() {
    let world = World::new(9);
    let node = world.node("broker");
    let config = |root: &str, log: &str| {
        let mut config = StoreConfig { root: root.into(), ..small(FlushMode::Sync) };
        config.paths.commit_log = Some(log.into());
        config
    };
    world.block_on(async {
        for (root, log, len) in [("a", "log-a", 100), ("b", "log-b", 900)] {
            let store = open(&world, &node, config(root, log)).await.unwrap();
            append(&store, &store.queue("t", 0), &vec![7; len]).await.unwrap();
            store.shutdown().await.unwrap();
        }
        sim::fault::lost_files::remove(&world.control(), &node, |path| {
            path.ends_with("log-volume")
        });
        let before = world.disk_image(&node).cache;
        let mixed = open(&world, &node, config("a", "log-b")).await;
        assert!(matches!(mixed, Err(OpenError::ForeignLog { .. })));
        assert_eq!(world.disk_image(&node).cache, before);
        open(&world, &node, config("b", "log-b")).await.unwrap();
    });
}
