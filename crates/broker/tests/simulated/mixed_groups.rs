//! Groups whose consumers have different filters or a start time. The `rollout` workload adds faults.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use grpc::proto::{Code, Filter, FilterKind, ReceiveMessageRequest};
use hotfire_client::{
    Client, ClientConfig, ConsumeStatus, Delivery, MessageListener, PushConfig, PushConsumer,
    Subscription,
};
use protocol::body::{
    ConsumeFromWhere, ConsumeType, ConsumerData, Diagnosis, GroupDiagnosis, HeartbeatData,
    SubscriptionData,
};
use protocol::header::{PopMessageRequestHeader, PullMessageRequestHeader};
use protocol::{RemotingCommand, RequestCode, ResponseCode};
use runtime::Boxed;
use serde_json::json;
use store::FlushMode;

use crate::access_scene::{request, succeed};
use crate::grpc::{ADDRESS, run_with_sdk};
use crate::pop::{deliveries, header, pop_with};
use crate::scene::{Pulled, SECOND, Scene, TOPIC, config, pull_header, run, send_header};
use crate::sdk::{Sdk, attempts, message, receive_request};

/// Returns the heartbeat of a consumer whose client ID is its expression.
pub(crate) fn heartbeat(tags: &str, data: ConsumerData) -> RemotingCommand {
    let subscription_data_set = SubscriptionData::for_tags(TOPIC, tags).into_iter().collect();
    let consumer_data_set =
        vec![ConsumerData { group_name: "CG".into(), subscription_data_set, ..data }];
    let beat =
        HeartbeatData { client_id: tags.into(), consumer_data_set, ..HeartbeatData::default() };
    RemotingCommand::request_without_header(RequestCode::HEART_BEAT).with_body(beat.encode())
}

async fn join(scene: &Scene, tags: &str, data: ConsumerData) -> Scene {
    let client = scene.another_client();
    let request = heartbeat(tags, data);
    assert_eq!(client.ask(request).await.response_code(), ResponseCode::SUCCESS);
    client
}

pub(crate) async fn send_tags(scene: &Scene, tags: &str) {
    for tag in tags.chars() {
        scene.send_as(&send_header(&format!("TAGS\u{1}{tag}")), &tag.to_string()).await;
    }
    scene.control.sleep(SECOND).await;
}

pub(crate) async fn pull(client: &Scene, from: i64) -> Pulled {
    client.pull_as(PullMessageRequestHeader { sys_flag: 0, ..pull_header(from) }).await
}

pub(crate) async fn diagnose(scene: &Scene) -> GroupDiagnosis {
    let mut request = RemotingCommand::request_without_header(RequestCode::GET_CONSUME_STATS);
    request.ext_fields.insert("consumerGroup", "CG");
    request.ext_fields.insert(Diagnosis::FIELD, "true");
    Diagnosis::decode(&scene.ask(request).await.body).unwrap().groups.remove(0)
}

async fn waiting(scene: &Scene) -> Vec<Option<u64>> {
    diagnose(scene).await.filters.iter().map(|filter| filter.waiting).collect()
}

#[test]
fn repeated_pull_transfers_a_foreign_message_once() {
    run(7_400, config(FlushMode::Sync), async |scene| {
        send_tags(&scene, "ABC").await;
        let old = join(&scene, "A", ConsumerData::default()).await;
        let _new = join(&scene, "A||B", ConsumerData::default()).await;
        for _ in 0..2 {
            assert_eq!(pull(&old, 0).await.bodies(), ["A"]);
            scene.control.sleep(SECOND).await;
            assert_eq!(waiting(&scene).await, [Some(0), Some(1)]);
        }
    });
}

#[test]
fn pull_consumer_that_skips_a_foreign_message_is_reported_with_its_offset() {
    run(7_401, config(FlushMode::Sync), async |scene| {
        send_tags(&scene, "CBA").await;
        let pulling =
            ConsumerData { consume_type: ConsumeType::Actively, ..ConsumerData::default() };
        let old = join(&scene, "A", pulling.clone()).await;
        let _new = join(&scene, "B", pulling).await;
        assert_eq!(pull(&old, 0).await.bodies(), ["A"]);
        let found = diagnose(&scene).await.findings.remove(0);
        assert_eq!((found.kind.as_str(), found.offset), ("messages-skipped", Some(1)));
    });
}

#[test]
fn skip_of_an_ordered_pop_survives_a_restart_and_the_expiry_of_the_other_filter() {
    run(7_405, config(FlushMode::Sync), async |scene| {
        let ordered =
            |tag: &str| PopMessageRequestHeader { exp: Some(tag.into()), order: true, ..header() };
        let skipped = async || {
            let findings = diagnose(&scene).await.findings;
            findings
                .into_iter()
                .find(|found| found.kind == "messages-skipped")
                .and_then(|found| found.offset)
        };
        send_tags(&scene, "C").await;
        let new = scene.another_client();
        assert!(pop_with(&new, &ordered("B")).await.is_empty());
        send_tags(&scene, "BBA").await;
        assert_eq!(deliveries(&pop_with(&scene, &ordered("A")).await), [("A", 0)]);
        scene.power_cycle().await;
        for _ in 0..15 {
            pop_with(&scene, &ordered("A")).await;
            assert_eq!(skipped().await, Some(1));
            scene.control.sleep(10 * SECOND).await;
        }
        assert_eq!(waiting(&scene).await.len(), 1, "the other filter has expired");
        assert_eq!(skipped().await, Some(1));
    });
}

#[test]
fn foreign_lease_survives_a_restart_until_its_filter_expires() {
    run(7_402, config(FlushMode::Sync), async |scene| {
        let tagged = |tag: &str| PopMessageRequestHeader {
            exp: Some(tag.into()),
            max_msg_nums: 1,
            invisible_time: 900_000,
            ..header()
        };
        send_tags(&scene, "C").await;
        let new = scene.another_client();
        assert!(pop_with(&new, &tagged("B")).await.is_empty());
        send_tags(&scene, "BBA").await;
        assert_eq!(deliveries(&pop_with(&scene, &tagged("A")).await), [("A", 0)]);
        scene.power_cycle().await;
        assert!(pop_with(&scene, &tagged("A")).await.is_empty());
        assert_eq!(waiting(&scene).await, [Some(0), Some(2)]);
        let new = scene.another_client();
        assert_eq!(deliveries(&pop_with(&new, &tagged("B")).await), [("B", 0)]);
        new.disconnect();
        for _ in 0..15 {
            scene.control.sleep(10 * SECOND).await;
            assert!(pop_with(&scene, &tagged("A")).await.is_empty());
        }
        assert_eq!(waiting(&scene).await, [Some(0)]);
        assert!(pop_with(&scene, &tagged("B")).await.is_empty(), "the second message was dropped");
    });
}

#[test]
fn grpc_consumer_leaves_a_foreign_message_without_using_an_attempt() {
    run_with_sdk(7_406, async |scene, old| {
        let new = Sdk::connect_as(&scene.control, ADDRESS, "sdk-2", None).await;
        let consume = async |sdk: &Sdk, tags: &str| {
            let filter = Some(Filter { kind: FilterKind::Tag.into(), expression: tags.into() });
            let request = ReceiveMessageRequest { filter, ..receive_request(TOPIC, 1) };
            let (_, messages) = sdk.try_receive(request).await;
            for received in &messages {
                assert_eq!(sdk.ack(received).await, Code::OK);
            }
            messages
        };
        old.send(message("first", |system| system.tag = Some("B".into()))).await;
        assert_eq!(attempts(&consume(&new, "A||B").await), [("first", 1)]);
        for tag in ["B", "C", "A"] {
            old.send(message(tag, |system| system.tag = Some(tag.into()))).await;
        }
        scene.control.sleep(SECOND).await;
        assert_eq!(attempts(&consume(&old, "A").await), [("A", 1)]);
        assert!(consume(&old, "A").await.is_empty());
        assert_eq!(scene.committed("CG").await, Ok(1));
        assert_eq!(attempts(&consume(&new, "A||B").await), [("B", 1)]);
        assert_eq!(scene.committed("CG").await, Ok(4));
    });
}

#[test]
fn seventeenth_filter_cannot_read() {
    run(7_403, config(FlushMode::Sync), async |scene| {
        send_tags(&scene, "A").await;
        let mut clients = Vec::new();
        for number in 0..17 {
            clients.push(join(&scene, &format!("A||{number}"), ConsumerData::default()).await);
        }
        assert_eq!(pull(&clients[15], 0).await.bodies(), ["A"]);
        let request = PullMessageRequestHeader { sys_flag: 0, ..pull_header(0) };
        let refused = clients[16].request(RequestCode::PULL_MESSAGE, &request).await;
        assert!(refused.remark.unwrap().contains("limit of 16"));
    });
}

#[test]
fn new_group_with_a_start_time_gets_no_offset() {
    run(7_404, config(FlushMode::Sync), async |scene| {
        send_tags(&scene, "A").await;
        assert_eq!(scene.committed("CG").await, Ok(0));
        let timed = ConsumerData {
            consume_from_where: ConsumeFromWhere::Timestamp,
            ..ConsumerData::default()
        };
        assert_eq!(
            join(&scene, "*", timed).await.committed("CG").await,
            Err(ResponseCode::QUERY_NOT_FOUND)
        );
    });
}

/// A listener that counts its calls.
#[derive(Default)]
struct Calls(AtomicU32);

impl MessageListener for Calls {
    fn consume<'a>(&'a self, _: &'a Delivery) -> Boxed<'a, ConsumeStatus> {
        self.0.fetch_add(1, Ordering::Relaxed);
        Box::pin(async { ConsumeStatus::Success })
    }
}

#[test]
fn rust_consumer_replays_its_retry_topic_after_a_reset_without_a_notification() {
    const RETRY: &str = "%RETRY%CG";
    run(7_407, config(FlushMode::Sync), async |scene| {
        send_tags(&scene, "B").await;
        // The lowest client ID owns the first queue of both topics.
        let old = join(&scene, "0", ConsumerData::default()).await;
        let namesrv = vec!["namesrv:9876".into()];
        let settings = ClientConfig { namesrv, host: scene.client.ip(), ..ClientConfig::default() };
        let client = Client::start(&scene.control.runtime(&scene.client), settings);
        let calls = Arc::new(Calls::default());
        let wanted = vec![Subscription::new(TOPIC, "B")];
        let _consumer =
            PushConsumer::start(&client, PushConfig::new("CG"), wanted, calls.clone()).unwrap();
        scene.control.sleep(5 * SECOND).await;
        assert_eq!(pull(&old, 0).await.header.next_begin_offset, 1);
        scene.commit("CG", 1).await;
        let start =
            json!({ "consumerGroup": "start", "topic": RETRY, "queueId": 0, "commitOffset": 0 });
        succeed(&scene, request(RequestCode::UPDATE_CONSUMER_OFFSET, &start)).await;
        // Cloning offsets is a reset that notifies no consumer.
        let clone =
            json!({ "srcGroup": "start", "destGroup": "CG", "topic": RETRY, "offline": true });
        for expected in 1..=2 {
            scene.control.sleep(SECOND).await;
            old.pull_as(PullMessageRequestHeader { topic: RETRY.into(), ..pull_header(0) }).await;
            scene.control.sleep(6 * SECOND).await;
            assert_eq!(calls.0.load(Ordering::Relaxed), expected, "direct deliveries");
            succeed(&scene, request(RequestCode::CLONE_GROUP_OFFSET, &clone)).await;
        }
        old.disconnect();
        scene.control.sleep(60 * SECOND).await;
        assert_eq!(calls.0.load(Ordering::Relaxed), 3, "the new owner pulls the message");
    });
}
