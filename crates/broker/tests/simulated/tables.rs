//! The metadata files: compatibility with RocketMQ, and startup on a full disk.

use protocol::body::{DelayOffsetSerializeWrapper, KvTable};
use protocol::{RemotingCommand, RequestCode, ResponseCode};
use sim::fault::{bit_rot, full_disk};
use store::FlushMode;

use crate::scene::{SECOND, TOPIC, config, run};

#[test]
fn delay_progress_from_rocketmq_is_clamped_and_reported() {
    run(41, config(FlushMode::Sync), async |scene| {
        let ask = async |code| scene.ask(RemotingCommand::request_without_header(code)).await;
        let none = ask(RequestCode::GET_ALL_DELAY_OFFSET).await;
        assert_eq!(none.body, "{\"offsetTable\":{}}");
        scene.control.kill(&scene.broker);
        let path = "store/config/delayOffset.json";
        let left = b"{\n\t\"offsetTable\":{1:4,18:7\n\t}\n}";
        scene.control.lay_file(&scene.broker, path, left).expect("a path below the root");
        crate::snapshot::rewrite_as_rocketmq(&scene);
        for _ in 0..2 {
            scene.power_cycle().await;
            let told = ask(RequestCode::GET_ALL_DELAY_OFFSET).await;
            let told = DelayOffsetSerializeWrapper::decode(&told.body).expect("a table");
            // The delay queues are empty, so the inherited progress is clamped to 0.
            assert_eq!(told.offset_table, [(1, 0), (18, 0)].into());
            let figures = ask(RequestCode::GET_BROKER_RUNTIME_INFO).await;
            let figures = KvTable::decode(&figures.body).expect("figures").table;
            assert_eq!(figures["scheduleMessageOffset_18"], "0,0");
        }
    });
}

#[test]
fn broker_starts_on_a_full_disk_and_accepts_sends_once_space_is_freed() {
    run(42, config(FlushMode::Sync), async |scene| {
        assert_eq!(scene.send("before").await.code, ResponseCode::SUCCESS);
        // The group's first pull writes the group table.
        assert_eq!(scene.pull(0).await.bodies(), ["before"]);
        let broker = scene.restart().await;
        let ended = scene.control.on(&scene.broker, async move { broker.shutdown().await });
        ended.await.expect("the node is running").expect("the shutdown is clean");
        full_disk::capacity(&scene.control, &scene.broker, 0);
        scene.restart().await;
        let pulled = scene.pull(0).await;
        assert_eq!(pulled.bodies(), ["before"], "{:?}", pulled.code);
        full_disk::capacity(&scene.control, &scene.broker, u64::MAX);
        scene.control.sleep(30 * SECOND).await;
        assert_eq!(scene.send("after").await.code, ResponseCode::SUCCESS);
    });
}

#[test]
fn snapshot_is_written_as_soon_as_a_log_range_is_quarantined() {
    let mut config = config(FlushMode::Sync);
    config.flush_consumer_offset_interval_ms = 3_600_000;
    run(43, config, async |scene| {
        let is_topic_saved = || {
            let files = scene.control.disk_image(&scene.broker).durable;
            let topics = files.get("store/config/topics.json");
            topics.is_some_and(|text| String::from_utf8_lossy(text).contains(TOPIC))
        };
        scene.send(&"x".repeat(10_000)).await;
        scene.send("intact").await;
        scene.control.sleep(10 * SECOND).await;
        assert!(!is_topic_saved());
        let segment = "store/commitlog/00000000000000000000";
        assert!(bit_rot::flip(&scene.control, &scene.broker, segment, (9_000, 3)));
        assert_eq!(scene.pull(0).await.bodies(), ["intact"]);
        scene.control.sleep(SECOND).await;
        assert!(is_topic_saved());
        let request = RemotingCommand::request_without_header(RequestCode::GET_BROKER_RUNTIME_INFO);
        let statistics = scene.ask(request).await.body;
        assert!(String::from_utf8_lossy(&statistics).contains("data-quarantined"));
    });
}
