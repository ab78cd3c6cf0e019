//! Retries and dead letters for messages that a consumer sends back.

use message::MessageExt;
use protocol::body::SubscriptionGroupConfig;
use protocol::header::{ConsumerSendMsgBackRequestHeader, PullMessageRequestHeader};
use protocol::{Language, RemotingCommand, RequestCode, ResponseCode};
use sim::fault::slow_disk;
use store::FlushMode;

use crate::scene::{SECOND, Scene, TOPIC, config, pull_header, run};

/// Creates the group with default settings.
pub(crate) async fn join(scene: &Scene, group: &str) {
    put_group(scene, SubscriptionGroupConfig { group_name: group.into(), ..Default::default() })
        .await;
}

async fn put_group(scene: &Scene, config: SubscriptionGroupConfig) {
    let code = RequestCode::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP;
    let request = RemotingCommand::request_without_header(code).with_body(config.encode());
    assert_eq!(scene.ask(request).await.response_code(), ResponseCode::SUCCESS);
}

/// Returns the messages in queue 0 of the topic, or none if the topic does not exist.
pub(crate) async fn all(scene: &Scene, topic: &str) -> Vec<MessageExt> {
    of_queue(scene, topic, 0).await
}

/// Returns the messages in one queue of the topic.
pub(crate) async fn of_queue(scene: &Scene, topic: &str, queue_id: i32) -> Vec<MessageExt> {
    let header = PullMessageRequestHeader { topic: topic.into(), queue_id, ..pull_header(0) };
    let reply = scene.request(RequestCode::PULL_MESSAGE, &header).await;
    message::record::decode_all(reply.body.clone()).expect("whole records")
}

fn header(message: &MessageExt) -> ConsumerSendMsgBackRequestHeader {
    ConsumerSendMsgBackRequestHeader {
        offset: message.physical_offset.0 as i64,
        group: "CG".into(),
        ..ConsumerSendMsgBackRequestHeader::default()
    }
}

async fn send_back(scene: &Scene, header: &ConsumerSendMsgBackRequestHeader) {
    let reply = scene.request(RequestCode::CONSUMER_SEND_MSG_BACK, header).await;
    assert_eq!(reply.response_code(), ResponseCode::SUCCESS, "{:?}", reply.remark);
}

#[test]
fn failing_message_backs_off_through_all_levels_and_is_dead_lettered() {
    run(1, config(FlushMode::Sync), async |scene| {
        scene.send_as(&crate::scene::send_header("KEYS\u{1}k"), "doomed").await;
        let first = all(&scene, TOPIC).await.remove(0);
        let (mut failed, mut waited_ms) = (first.clone(), 0);
        let minutes = [1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 20, 30, 60, 120].map(|minutes| minutes * 60);
        for (attempt, delay) in (1..=16).zip([10, 30].into_iter().chain(minutes)) {
            let sent_back_at = scene.control.runtime(&scene.broker).clock.now_ms();
            send_back(&scene, &header(&failed)).await;
            // Repeat the request, like a client that received no response.
            send_back(&scene, &header(&failed)).await;
            scene.control.sleep((delay + 60) * SECOND).await;
            let retries = all(&scene, "%RETRY%CG").await;
            assert_eq!(retries.len(), attempt, "each attempt is stored once");
            failed = retries[attempt - 1].clone();
            assert_eq!(failed.reconsume_times, attempt as u32);
            waited_ms += failed.store_timestamp - sent_back_at;
            assert_eq!(all(&scene, "%DLQ%CG").await, []);
        }
        let ladder_ms = ((4 * 60 + 45) * 60 + 40) * 1_000;
        assert!((ladder_ms..ladder_ms + 1_600).contains(&waited_ms), "{waited_ms} ms");
        send_back(&scene, &header(&failed)).await;
        let dead = all(&scene, "%DLQ%CG").await;
        assert_eq!(dead.len(), 1);
        assert_eq!(dead[0].message.body, first.message.body);
        let properties = &dead[0].message.properties;
        let id = message::message_id::encode(first.store_host, first.physical_offset);
        for (name, value) in [
            ("KEYS", "k"),
            ("RETRY_TOPIC", TOPIC),
            ("ORIGIN_MESSAGE_ID", &id),
            ("DLQ_ORIGIN_TOPIC", TOPIC),
            ("DLQ_ORIGIN_MESSAGE_ID", &id),
        ] {
            assert_eq!(properties.get(name), Some(value), "{name}");
        }
    });
}

#[test]
fn client_and_group_settings_control_retries() {
    run(2, config(FlushMode::Async), async |scene| {
        let group = SubscriptionGroupConfig { group_name: "CG".into(), ..Default::default() };
        put_group(&scene, SubscriptionGroupConfig { retry_max_times: 0, ..group.clone() }).await;
        for body in ["a", "b", "c", "d"] {
            scene.send(body).await;
        }
        let sent = all(&scene, TOPIC).await;
        send_back(&scene, &header(&sent[0])).await;
        assert_eq!(all(&scene, "%DLQ%CG").await.len(), 1, "as the group is configured");
        let asked = ConsumerSendMsgBackRequestHeader {
            delay_level: 1,
            max_reconsume_times: Some(1),
            ..header(&sent[1])
        };
        send_back(&scene, &asked).await;
        scene.control.sleep(2 * SECOND).await;
        assert_eq!(all(&scene, "%RETRY%CG").await.len(), 1, "as the client asks, at level 1");
        let never = ConsumerSendMsgBackRequestHeader { delay_level: -1, ..header(&sent[2]) };
        send_back(&scene, &never).await;
        assert_eq!(all(&scene, "%DLQ%CG").await.len(), 2);
        put_group(&scene, SubscriptionGroupConfig { retry_queue_nums: 0, ..group }).await;
        send_back(&scene, &header(&sent[3])).await;
        scene.control.sleep(20 * SECOND).await;
        assert_eq!(all(&scene, "%RETRY%CG").await.len(), 1, "the group drops failed messages");
    });
}

#[test]
fn acknowledged_send_backs_survive_power_failures() {
    for seed in 0..10 {
        run(40 + seed, config(FlushMode::Sync), async |scene| {
            let bodies = ["a", "b", "c"];
            for body in bodies {
                scene.send(body).await;
            }
            // A flush must take longer than a response needs to reach the client.
            slow_disk::files(&scene.control, &scene.broker, "commitlog", SECOND / 10);
            for failed in all(&scene, TOPIC).await {
                send_back(&scene, &header(&failed)).await;
                scene.power_cycle().await;
            }
            scene.control.sleep(60 * SECOND).await;
            assert_eq!(all(&scene, "%RETRY%CG").await.len(), bodies.len());
        });
    }
}

#[test]
fn failed_send_back_from_go_client_gets_no_response() {
    run(3, config(FlushMode::Async), async |scene| {
        let gone = ConsumerSendMsgBackRequestHeader {
            offset: 1 << 40,
            group: "CG".into(),
            ..ConsumerSendMsgBackRequestHeader::default()
        };
        let request = RemotingCommand::request(RequestCode::CONSUMER_SEND_MSG_BACK, &gone);
        let refused = scene.ask(request.clone()).await;
        assert_eq!(refused.response_code(), ResponseCode::SYSTEM_ERROR);
        let from_go = RemotingCommand { language: Language::GO, ..request };
        assert_eq!(scene.try_ask(from_go).await, None);
    });
}
