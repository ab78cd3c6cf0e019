//! Delayed messages from the client's point of view.

use message::{MessageExt, PhysicalOffset};
use protocol::body::{DelayOffsetSerializeWrapper, DelayedList};
use protocol::header::{
    ListDelayedRequestHeader, RecallMessageRequestHeader, SendMessageRequestHeader,
};
use protocol::{RemotingCommand, RequestCode, ResponseCode};
use store::FlushMode;

use crate::retry::{all, join};
use crate::scene::{SECOND, Scene, TOPIC, config, run, send_header, send_request};

async fn bodies(scene: &Scene) -> Vec<String> {
    scene.pull(0).await.bodies()
}

async fn send(scene: &Scene, properties: &str, body: &str) {
    let sent = scene.send_as(&send_header(properties), body).await;
    assert_eq!(sent.code, ResponseCode::SUCCESS, "{}", sent.remark);
}

#[test]
fn delayed_messages_are_delivered_on_time_and_independently() {
    run(1, config(FlushMode::Sync), async |scene| {
        let began = scene.control.runtime(&scene.broker).clock.now_ms();
        send(&scene, "DELAY\u{1}4\u{2}K\u{1}v", "in 30 s").await;
        send(&scene, "TIMER_DELAY_MS\u{1}2500", "in 2.5 s").await;
        send(&scene, "DELAY\u{1}2", "in 5 s").await;
        send(&scene, "DELAY\u{1}99", "in 2 h").await;
        send(&scene, "", "now").await;
        send(&scene, "TIMER_DELIVER_MS\u{1}1", "long ago").await;
        assert_eq!(bodies(&scene).await, ["now", "long ago"]);
        scene.control.sleep(40 * SECOND).await;
        assert_eq!(bodies(&scene).await, ["now", "long ago", "in 2.5 s", "in 5 s", "in 30 s"]);
        scene.control.sleep(7_200 * SECOND).await;
        let messages = all(&scene, TOPIC).await;
        let lateness = |message: &MessageExt, delay_ms: u64| {
            let lateness = message.store_timestamp.checked_sub(began + delay_ms);
            lateness.expect("nothing comes before its time")
        };
        for (at, delay_ms) in [(2, 2_500), (3, 5_000), (4, 30_000), (5, 7_200_000)] {
            assert!(lateness(&messages[at], delay_ms) < 100, "{:?}", messages[at]);
        }
        let properties = &messages[4].message.properties;
        assert_eq!(properties.get("K"), Some("v"));
        assert_eq!(properties.get("REAL_TOPIC"), Some("TopicTest"));
        assert_ne!(messages[4].prepared_transaction_offset, PhysicalOffset(0));
    });
}

#[test]
fn delayed_messages_are_delivered_exactly_once_across_a_crash() {
    for seed in 0..20 {
        run(seed, config(FlushMode::Sync), async |scene| {
            for number in 0..40 {
                let delay = format!("TIMER_DELAY_MS\u{1}{}", 100 + 100 * number);
                send(&scene, &delay, &number.to_string()).await;
            }
            scene.control.sleep(SECOND * (seed as u32 % 4)).await;
            let _running = scene.power_cycle().await;
            scene.control.sleep(10 * SECOND).await;
            let mut numbers: Vec<u32> =
                bodies(&scene).await.iter().map(|body| body.parse().expect("a number")).collect();
            let second = scene.pull(32).await.bodies();
            numbers.extend(second.iter().map(|body| body.parse::<u32>().expect("a number")));
            numbers.sort_unstable();
            assert_eq!(numbers, (0..40).collect::<Vec<_>>(), "each once, seed {seed}");
        });
    }
}

#[test]
fn delay_in_a_batch_applies_only_to_its_message() {
    run(2, config(FlushMode::Async), async |scene| {
        let item = |properties: &str, body: &str| {
            let len = 20 + body.len() + 2 + properties.len();
            let mut bytes = (len as u32).to_be_bytes().to_vec();
            bytes.extend_from_slice(&[0; 12]);
            bytes.extend_from_slice(&(body.len() as u32).to_be_bytes());
            bytes.extend_from_slice(body.as_bytes());
            bytes.extend_from_slice(&(properties.len() as u16).to_be_bytes());
            bytes.extend_from_slice(properties.as_bytes());
            bytes
        };
        let body = [item("", "a"), item("DELAY\u{1}1", "later"), item("", "b")].concat();
        let header = SendMessageRequestHeader { batch: true, ..send_header("") };
        let request = RemotingCommand::request(RequestCode::SEND_BATCH_MESSAGE, &header);
        let reply = scene.ask(request.with_body(body)).await;
        assert_eq!(reply.response_code(), ResponseCode::SUCCESS, "{:?}", reply.remark);
        assert_eq!(bodies(&scene).await, ["a", "b"]);
        scene.control.sleep(2 * SECOND).await;
        assert_eq!(bodies(&scene).await, ["a", "b", "later"]);
    });
}

#[test]
fn send_to_retry_topic_is_delayed_or_dead_lettered() {
    run(3, config(FlushMode::Async), async |scene| {
        let header = SendMessageRequestHeader {
            topic: "%RETRY%CG".into(),
            reconsume_times: 2,
            max_reconsume_times: Some(3),
            ..send_header("DELAY\u{1}0")
        };
        join(&scene, "CG").await;
        let ask = async |header: &SendMessageRequestHeader| {
            let reply = scene.ask(send_request(header, "failed")).await;
            assert_eq!(reply.response_code(), ResponseCode::SUCCESS, "{:?}", reply.remark);
        };
        ask(&header).await;
        scene.control.sleep(29 * SECOND).await;
        assert_eq!(all(&scene, "%RETRY%CG").await, []);
        scene.control.sleep(2 * SECOND).await;
        assert_eq!(all(&scene, "%RETRY%CG").await.len(), 1);
        let dead = SendMessageRequestHeader {
            reconsume_times: 3,
            properties: "DELAY\u{1}6".into(),
            ..header.clone()
        };
        ask(&dead).await;
        let dead = all(&scene, "%DLQ%CG").await;
        assert_eq!(dead.len(), 1, "a dead letter is not delayed");
        assert_eq!(dead[0].message.properties.get("DELAY"), None);
    });
}

/// Lists the pending delayed messages of the test topic.
async fn waiting(scene: &Scene) -> DelayedList {
    let header = ListDelayedRequestHeader {
        topic: Some(TOPIC.into()),
        max_num: 10,
        ..ListDelayedRequestHeader::default()
    };
    let reply = scene.request(RequestCode::LIST_DELAYED, &header).await;
    DelayedList::decode(&reply.body).expect("a list")
}

async fn recall(scene: &Scene, handle: &str) -> ResponseCode {
    let header = RecallMessageRequestHeader {
        topic: TOPIC.into(),
        recall_handle: handle.into(),
        ..RecallMessageRequestHeader::default()
    };
    scene.request(RequestCode::RECALL_MESSAGE, &header).await.response_code()
}

#[test]
fn recalled_message_is_never_delivered_even_after_a_crash() {
    run(4, config(FlushMode::Sync), async |scene| {
        let mut handles = Vec::new();
        for (id, delay) in [("A", "DELAY\u{1}3"), ("B", "TIMER_DELAY_SEC\u{1}10")] {
            let header = send_header(&format!("{delay}\u{2}UNIQ_KEY\u{1}{id}"));
            let reply = scene.ask(send_request(&header, id)).await;
            handles.push(reply.ext_fields.get("recallHandle").expect("it waits").to_owned());
        }
        send(&scene, "DELAY\u{1}3\u{2}UNIQ_KEY\u{1}C", "C").await;
        let list = waiting(&scene).await;
        assert_eq!((list.total, list.by_topic[TOPIC], list.is_complete), (3, 3, true));
        assert_eq!(list.messages[0].recall_handle, handles[0]);
        assert_eq!(list.messages[0].level, Some(3));
        for handle in &handles {
            assert_eq!(recall(&scene, handle).await, ResponseCode::SUCCESS);
            assert_eq!(recall(&scene, handle).await, ResponseCode::SUCCESS, "repeated");
        }
        assert_eq!(waiting(&scene).await.total, 1);
        let _running = scene.power_cycle().await;
        scene.control.sleep(20 * SECOND).await;
        assert_eq!(bodies(&scene).await, ["C"]);
        assert_eq!(recall(&scene, &handles[1]).await, ResponseCode::SUCCESS, "repeated");
        let delivered = list.messages.iter().find(|it| it.msg_id == "C").expect("it was listed");
        assert_eq!(recall(&scene, &delivered.recall_handle).await, ResponseCode::ILLEGAL_OPERATION);
        assert_eq!(recall(&scene, "nonsense").await, ResponseCode::ILLEGAL_OPERATION);
    });
}

#[test]
fn delay_progress_survives_a_round_trip_through_rocketmq() {
    run(5, config(FlushMode::Async), async |scene| {
        let path = "store/config/delayOffset.json";
        let disk = || scene.control.runtime(&scene.broker).disk;
        for (level, body) in [(1, "a"), (1, "b"), (6, "c"), (6, "d")] {
            send(&scene, &format!("DELAY\u{1}{level}"), body).await;
        }
        scene.control.sleep(30 * SECOND).await;
        let text = disk().read(path).await.expect("it was written");
        let progress = DelayOffsetSerializeWrapper::decode(&text).expect("a table").offset_table;
        assert_eq!(
            (progress[&1], progress[&6]),
            (2, 0),
            "level 1 is delivered and level 6 is pending"
        );
        // Simulate RocketMQ taking over the store and delivering the first message of level 6.
        scene.control.kill(&scene.broker);
        scene.control.restart(&scene.broker);
        let table = b"{\"offsetTable\":{1:2,6:1}}";
        disk().write(path, table).await.expect("the disk has space");
        crate::snapshot::rewrite_as_rocketmq(&scene);
        scene.disconnect();
        let _running = scene.start_broker().await;
        scene.control.sleep(120 * SECOND).await;
        assert_eq!(bodies(&scene).await, ["a", "b", "d"]);
    });
}

#[test]
fn pending_delayed_messages_from_rocketmq_are_delivered() {
    run(6, config(FlushMode::Sync), async |scene| {
        for (level, body) in [(2, "a"), (2, "b"), (4, "c")] {
            send(&scene, &format!("DELAY\u{1}{level}"), body).await;
        }
        // Simulate a RocketMQ store, which has no delay index and has delivered the first message
        // of level 2.
        scene.control.kill(&scene.broker);
        scene.control.restart(&scene.broker);
        let disk = scene.control.runtime(&scene.broker).disk;
        for file in disk.list("store/delay").await.expect("there may be one") {
            disk.remove_file(&format!("store/delay/{}", file.name)).await.expect("it is there");
        }
        let path = "store/config/delayOffset.json";
        disk.write(path, b"{\"offsetTable\":{2:1}}").await.expect("the disk has space");
        scene.lay_file("store/config/consumerOffset.json", r#"{"offsetTable":{}}"#);
        scene.disconnect();
        let _running = scene.start_broker().await;
        scene.control.sleep(40 * SECOND).await;
        assert_eq!(bodies(&scene).await, ["b", "c"]);
    });
}

#[test]
fn a_clock_that_jumps_delivers_nothing_early_and_nothing_twice() {
    for (seed, jump_s) in [(7, 3_600), (8, -3_600)] {
        run(seed, config(FlushMode::Sync), async |scene| {
            let clock = scene.control.runtime(&scene.broker).clock;
            let due = clock.now_ms() + 1_800_000;
            for number in 0..5 {
                let properties = format!("TIMER_DELIVER_MS\u{1}{}", due + number);
                send(&scene, &properties, &number.to_string()).await;
            }
            sim::fault::clock::jump(&scene.control, &scene.broker, jump_s * 1_000);
            scene.control.sleep(61 * SECOND).await;
            let expected = if jump_s > 0 { 5 } else { 0 };
            assert_eq!(bodies(&scene).await.len(), expected, "a minute after a jump of {jump_s} s");
            scene.control.sleep(5_400 * SECOND).await;
            let messages = all(&scene, TOPIC).await;
            assert_eq!(messages.len(), 5);
            assert!(messages.iter().all(|message| message.store_timestamp >= due));
        });
    }
}

#[test]
fn recall_cancels_every_copy_of_a_message_that_is_not_yet_dispatched() {
    run(8, config(FlushMode::Sync), async |scene| {
        scene.send("first").await;
        let due_ms = scene.control.runtime(&scene.broker).clock.now_ms() + 20_000;
        for id in 0..20 {
            let properties = format!(
                "WAIT\u{1}false\u{2}TIMER_DELIVER_MS\u{1}{due_ms}\u{2}UNIQ_KEY\u{1}id {id}"
            );
            let request = || send_request(&send_header(&properties), "recalled");
            if id == 0 {
                scene.ask(request()).await;
                scene.ask(request()).await;
                scene.control.sleep(SECOND).await;
            }
            let reply = scene.ask(request()).await;
            let handle = reply.ext_fields.get("recallHandle").expect("the message is pending");
            assert_eq!(recall(&scene, handle).await, ResponseCode::SUCCESS);
        }
        scene.control.sleep(30 * SECOND).await;
        assert_eq!(bodies(&scene).await, ["first"]);
    });
}

#[test]
fn delay_has_fully_elapsed_although_store_times_are_rounded_down() {
    run(9, config(FlushMode::Async), async |scene| {
        let clock = scene.control.runtime(&scene.broker).clock;
        let started_ms = clock.now_ms();
        send(&scene, "TIMER_DELAY_MS\u{1}1000", "timer").await;
        scene.control.sleep(3 * SECOND).await;
        let delivered = scene.pull(0).await.messages.remove(0);
        let due = delivered.message.properties.get("TIMER_OUT_MS").expect("a due time");
        let due_ms: u64 = due.parse().expect("a number");
        assert!(due_ms >= started_ms + 1_000 && delivered.store_timestamp > due_ms);
    });
}

#[test]
fn delayed_message_that_outlives_its_segment_is_counted_once() {
    let mut config = config(FlushMode::Sync);
    config.store.retention.reserved_ms = 1;
    let segment_size = config.store.segment_size;
    run(4, config, async |scene| {
        send(&scene, "DELAY\u{1}18", "later").await;
        for _ in 0..segment_size / 8_000 {
            scene.send(&"x".repeat(20_000)).await;
        }
        scene
            .ask(RemotingCommand::request_without_header(RequestCode::DELETE_EXPIRED_COMMITLOG))
            .await;
        scene.control.sleep(100 * SECOND).await;
        let files = scene.control.disk_image(&scene.broker).cache;
        assert!(!files.contains_key("store/commitlog/00000000000000000000"));
        assert_eq!(waiting(&scene).await.total, 1);
    });
}
