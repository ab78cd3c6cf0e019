//! Consumer groups: membership, rebalance notifications, subscriptions and queue locks.

use std::sync::{Arc, Mutex};

use message::{MessageQueue, topic};
use protocol::body::{
    CheckClientRequestBody, ConsumerData, GetConsumerListByGroupResponseBody, HeartbeatData,
    LockBatchRequestBody, LockBatchResponseBody, SubscriptionData, UnlockBatchRequestBody,
};
use protocol::header::{
    GetConsumerListByGroupRequestHeader, PullMessageRequestHeader, UnregisterClientRequestHeader,
};
use protocol::{RemotingCommand, RequestCode, ResponseCode};
use remoting::{Connection, Reply, Service};
use runtime::Boxed;
use sim::fault::slow_disk;
use store::FlushMode;

use crate::scene::{SECOND, Scene, TOPIC, config, pull_header, run};

pub(crate) fn heartbeat(client: &str, version: i64, expression: &str) -> RemotingCommand {
    let subscription = SubscriptionData {
        sub_version: version,
        ..SubscriptionData::for_tags(TOPIC, expression).expect("tags")
    };
    let consumer = ConsumerData {
        group_name: "CG".into(),
        subscription_data_set: vec![subscription],
        ..ConsumerData::default()
    };
    let data = HeartbeatData {
        client_id: client.into(),
        consumer_data_set: vec![consumer],
        ..HeartbeatData::default()
    };
    RemotingCommand::request_without_header(RequestCode::HEART_BEAT).with_body(data.encode())
}

async fn beat(scene: &Scene, client: &str) {
    let reply = scene.ask(heartbeat(client, 1, "*")).await;
    assert_eq!(reply.response_code(), ResponseCode::SUCCESS);
    assert!(reply.version >= 232, "SQL consumers look at the version");
}

async fn members(scene: &Scene) -> Vec<String> {
    let header = GetConsumerListByGroupRequestHeader {
        consumer_group: "CG".into(),
        ..GetConsumerListByGroupRequestHeader::default()
    };
    let reply = scene.request(RequestCode::GET_CONSUMER_LIST_BY_GROUP, &header).await;
    if reply.response_code() != ResponseCode::SUCCESS {
        return Vec::new();
    }
    let body = GetConsumerListByGroupResponseBody::decode(&reply.body).expect("a list");
    body.consumer_id_list
}

/// A client service that records the request codes it receives.
#[derive(Default)]
struct Notifications(Mutex<Vec<i32>>);

impl Service for Notifications {
    fn serve(&self, _: Connection, request: RemotingCommand) -> Boxed<'static, Option<Reply>> {
        self.0.lock().expect("the lock is not poisoned").push(request.code);
        Box::pin(async { None })
    }
}

impl Notifications {
    fn take(&self) -> Vec<i32> {
        std::mem::take(&mut self.0.lock().expect("the lock is not poisoned"))
    }
}

#[test]
fn consumer_that_is_moved_back_is_notified_once_it_has_released_the_queue() {
    run(21, config(FlushMode::Async), async |scene| {
        scene.send("old").await;
        scene.control.sleep(15 * SECOND).await;
        let _broker = scene.power_cycle().await;
        let notifications = Arc::new(Notifications::default());
        let consumer = scene.serving_client(notifications.clone());
        beat(&consumer, "a").await;
        scene.control.sleep(SECOND).await;
        notifications.take();
        assert_eq!(consumer.pull(3).await.code, ResponseCode::PULL_OFFSET_MOVED);
        scene.control.sleep(10 * SECOND).await;
        assert_eq!(notifications.take(), [0; 0]);
        scene.control.sleep(SECOND).await;
        assert_eq!(notifications.take(), [40]);
    });
}

#[test]
fn consumers_are_listed_and_notified_of_membership_changes() {
    run(21, config(FlushMode::Async), async |scene| {
        let told = Arc::new(Notifications::default());
        let first = scene.serving_client(told.clone());
        beat(&first, "a").await;
        assert_eq!(members(&first).await, ["a"]);
        scene.control.sleep(SECOND).await;
        assert_eq!(told.take(), [40]);

        let second = scene.another_client();
        beat(&second, "b").await;
        assert_eq!(members(&first).await, ["a", "b"]);
        scene.control.sleep(SECOND).await;
        assert_eq!(told.take(), [40]);
        beat(&second, "b").await;
        scene.control.sleep(SECOND).await;
        assert_eq!(told.take(), [0; 0], "nothing changed");

        second.disconnect();
        scene.control.sleep(SECOND).await;
        assert_eq!(told.take(), [40]);
        assert_eq!(members(&first).await, ["a"]);

        let leave = UnregisterClientRequestHeader {
            client_id: "a".into(),
            consumer_group: Some("CG".into()),
            producer_group: Some(String::new()),
            ..UnregisterClientRequestHeader::default()
        };
        let reply = first.request(RequestCode::UNREGISTER_CLIENT, &leave).await;
        assert_eq!(reply.response_code(), ResponseCode::SUCCESS);
        assert!(members(&first).await.is_empty());
    });
}

#[test]
fn unreachable_client_expires_after_two_minutes() {
    run(22, config(FlushMode::Async), async |scene| {
        let other = scene.control.node("other");
        let handles = remoting::Handles::from(&scene.control.runtime(&other));
        let remoting = remoting::Client::new(handles, None, remoting::ClientConfig::default());
        let asked = remoting.clone();
        let answer = scene.control.on(&other, async move {
            asked.request("broker:10911", heartbeat("gone", 1, "*"), 3 * SECOND).await
        });
        answer.await.expect("the node is running").expect("the broker responds");
        assert_eq!(members(&scene).await, ["gone"]);
        scene.control.power_fail(&other);
        scene.control.sleep(100 * SECOND).await;
        beat(&scene, "a").await;
        scene.control.sleep(35 * SECOND).await;
        assert_eq!(members(&scene).await, ["a"]);
    });
}

#[test]
fn heartbeat_creates_the_retry_topic() {
    run(23, config(FlushMode::Async), async |scene| {
        beat(&scene, "a").await;
        let retry = PullMessageRequestHeader { topic: topic::retry("CG"), ..pull_header(0) };
        assert_eq!(scene.pull_as(retry).await.code, ResponseCode::PULL_NOT_FOUND);
    });
}

#[test]
fn pull_uses_heartbeat_subscription_and_rejects_unknown_versions() {
    run(24, config(FlushMode::Async), async |scene| {
        for (body, tag) in [("a", "TagA"), ("b", "TagB")] {
            let header = crate::scene::send_header(&format!("TAGS\u{1}{tag}"));
            scene.send_as(&header, body).await;
        }
        scene.ask(heartbeat("a", 5, "TagB")).await;
        let pull = |version| PullMessageRequestHeader {
            sys_flag: 0,
            subscription: None,
            sub_version: version,
            ..pull_header(0)
        };
        assert_eq!(scene.pull_as(pull(5)).await.bodies(), ["b"]);
        let request = RemotingCommand::request(RequestCode::PULL_MESSAGE, &pull(6));
        let early = scene.ask(request).await;
        assert_eq!(early.response_code(), ResponseCode::SUBSCRIPTION_NOT_LATEST);
        scene.ask(heartbeat("a", 6, "TagA")).await;
        assert_eq!(scene.pull_as(pull(6)).await.bodies(), ["a"]);
    });
}

/// A held pull that kept its original filter would skip the newly subscribed message.
#[test]
fn held_pull_applies_a_changed_subscription() {
    run(20, config(FlushMode::Async), async |scene| {
        scene.send("made").await;
        scene.ask(heartbeat("a", 5, "TagA")).await;
        let (control, other) = (scene.control.clone(), scene.clone());
        scene.control.spawn_on(&scene.client, async move {
            control.sleep(2 * SECOND).await;
            other.ask(heartbeat("a", 6, "TagB")).await;
            let header = crate::scene::send_header("TAGS\u{1}TagB");
            other.another_client().send_as(&header, "wanted now").await;
        });
        let (mut from, mut found) = (1, Vec::new());
        for _ in 0..3 {
            let pull = PullMessageRequestHeader {
                sys_flag: 2,
                subscription: None,
                sub_version: 5,
                ..pull_header(from)
            };
            let pulled = scene.pull_as(pull).await;
            found.extend(pulled.bodies());
            from = pulled.header.next_begin_offset;
        }
        assert_eq!(found, ["wanted now"]);
    });
}

/// A heartbeat creates one group and waits for the disk while its client disconnects. The rest of
/// the heartbeat then adds the client to a second group, whose consumers must also learn that it
/// left.
#[test]
fn consumers_are_notified_of_a_disconnect_during_a_heartbeat() {
    run(19, config(FlushMode::Async), async |scene| {
        let told = Arc::new(Notifications::default());
        let first = scene.serving_client(told.clone());
        beat(&first, "a").await;
        scene.control.sleep(SECOND).await;
        assert_eq!(told.take(), [40]);
        slow_disk::stall(&scene.control, &scene.broker);
        let consumer =
            |group: &str| ConsumerData { group_name: group.into(), ..ConsumerData::default() };
        let data = HeartbeatData {
            client_id: "b".into(),
            consumer_data_set: vec![consumer("New"), consumer("CG")],
            ..HeartbeatData::default()
        };
        let request = RemotingCommand::request_without_header(RequestCode::HEART_BEAT);
        let second = scene.another_client();
        let asking = second.clone();
        scene.control.spawn_on(&scene.client, async move {
            asking.try_ask(request.with_body(data.encode())).await;
        });
        scene.control.sleep(SECOND).await;
        second.disconnect();
        scene.control.sleep(SECOND).await;
        slow_disk::release(&scene.control, &scene.broker);
        scene.control.sleep(2 * SECOND).await;
        assert_eq!(members(&first).await, ["a"]);
        assert_eq!(
            told.take().len() % 2,
            0,
            "every join notification has a matching leave notification"
        );
    });
}

#[test]
fn queue_lock_is_exclusive_until_released_or_expired() {
    run(25, config(FlushMode::Async), async |scene| {
        let queue = MessageQueue::new(TOPIC, "broker-a", 0);
        let lock = async |client: &str| {
            let body = LockBatchRequestBody {
                client_id: client.into(),
                consumer_group: "CG".into(),
                mq_set: vec![queue.clone()],
            };
            let request = RemotingCommand::request_without_header(RequestCode::LOCK_BATCH_MQ);
            let reply = scene.ask(request.with_body(body.encode())).await;
            let body = LockBatchResponseBody::decode(&reply.body).expect("a list");
            body.lock_ok_mq_set.len()
        };
        assert_eq!((lock("a").await, lock("b").await), (1, 0));
        // A wall-clock jump does not release the lock.
        sim::fault::clock::jump(&scene.control, &scene.broker, 3_600_000);
        assert_eq!(lock("b").await, 0);
        let body = UnlockBatchRequestBody {
            client_id: "a".into(),
            consumer_group: "CG".into(),
            mq_set: vec![queue.clone()],
        };
        let request = RemotingCommand::request_without_header(RequestCode::UNLOCK_BATCH_MQ);
        scene.ask(request.with_body(body.encode())).await;
        assert_eq!((lock("b").await, lock("a").await), (1, 0));
        scene.control.sleep(61 * SECOND).await;
        assert_eq!(lock("a").await, 1);
    });
}

#[test]
fn a_filter_is_checked_before_a_consumer_starts() {
    run(26, config(FlushMode::Async), async |scene| {
        for (kind, expression, code) in [
            ("TAG", "TagA", ResponseCode::SUCCESS),
            ("SQL92", "a > 5", ResponseCode::SUCCESS),
            ("SQL92", "a > ", ResponseCode::SUBSCRIPTION_PARSE_FAILED),
            ("XPATH", "a", ResponseCode::SYSTEM_ERROR),
        ] {
            let body = CheckClientRequestBody {
                subscription_data: SubscriptionData {
                    expression_type: kind.into(),
                    sub_string: expression.into(),
                    ..SubscriptionData::default()
                },
                ..CheckClientRequestBody::default()
            };
            let request = RemotingCommand::request_without_header(RequestCode::CHECK_CLIENT_CONFIG);
            let reply = scene.ask(request.with_body(body.encode())).await;
            assert_eq!(reply.response_code(), code);
        }
    });
}

#[test]
fn built_in_groups_exist_without_auto_creation() {
    let strict = broker::BrokerConfig { auto_create_group: false, ..config(FlushMode::Async) };
    run(27, strict, async |scene| {
        scene.send("made").await;
        let of = |group: &str| PullMessageRequestHeader {
            consumer_group: group.into(),
            ..pull_header(0)
        };
        assert_eq!(scene.pull_as(of("TOOLS_CONSUMER")).await.bodies(), ["made"]);
        for group in message::group::BROWSING {
            assert_eq!(scene.pull_as(of(group)).await.bodies(), ["made"]);
        }
        let request = RemotingCommand::request(RequestCode::PULL_MESSAGE, &of("mine"));
        let refused = scene.ask(request).await;
        assert_eq!(refused.response_code(), ResponseCode::SUBSCRIPTION_GROUP_NOT_EXIST);
    });
}

#[test]
fn invalid_group_name_does_not_affect_the_clients_other_groups() {
    run(28, config(FlushMode::Async), async |scene| {
        let long = "g".repeat(4_000_000);
        let consumer =
            |group: &str| ConsumerData { group_name: group.into(), ..ConsumerData::default() };
        for name in ["a/../../b", "nul\0", "", " ", &long] {
            let data = HeartbeatData {
                client_id: "a".into(),
                consumer_data_set: vec![consumer(name), consumer("CG")],
                ..HeartbeatData::default()
            };
            let request = RemotingCommand::request_without_header(RequestCode::HEART_BEAT);
            let reply = scene.ask(request.with_body(data.encode())).await;
            let refused = reply.response_code() != ResponseCode::SUCCESS;
            assert_eq!(refused, !name.is_empty(), "{:?}", reply.remark);
            assert_eq!(members(&scene).await, ["a"]);
        }
    });
}

#[test]
fn a_heartbeat_that_leaves_subscriptions_out_keeps_them() {
    run(29, config(FlushMode::Async), async |scene| {
        scene.send("made").await;
        let consumer = ConsumerData { group_name: "CG".into(), ..ConsumerData::default() };
        let short = HeartbeatData {
            client_id: "a".into(),
            consumer_data_set: vec![consumer],
            without_sub: true,
            ..HeartbeatData::default()
        };
        let short = RemotingCommand::request_without_header(RequestCode::HEART_BEAT)
            .with_body(short.encode());
        let wanted =
            |reply: &RemotingCommand| reply.ext_fields.get("IS_SUB_CHANGE").map(str::to_owned);
        assert_eq!(wanted(&scene.ask(short.clone()).await).as_deref(), Some("true"));
        beat(&scene, "a").await;
        assert_eq!(wanted(&scene.ask(short).await), None);
        let pull = PullMessageRequestHeader { sys_flag: 0, subscription: None, ..pull_header(0) };
        assert_eq!(scene.pull_as(pull).await.bodies(), ["made"]);
    });
}

#[test]
fn vip_port_serves_requests() {
    run(30, config(FlushMode::Async), async |scene| {
        let handles = remoting::Handles::from(&scene.control.runtime(&scene.client));
        let remoting = remoting::Client::new(handles, None, remoting::ClientConfig::default());
        let asking = remoting.clone();
        let answer = scene.control.on(&scene.client, async move {
            asking.request("broker:10909", heartbeat("vip", 1, "*"), 3 * SECOND).await
        });
        answer.await.expect("the node is running").expect("the broker responds");
        assert_eq!(members(&scene).await, ["vip"]);
    });
}
