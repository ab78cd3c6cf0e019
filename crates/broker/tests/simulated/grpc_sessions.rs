//! gRPC clients whose calls use several connections, and consumers of missing topics.

use grpc::proto::{
    Code, Command, HeartbeatRequest, MessageType, Method, Publishing, Resource, Settings,
    Subscription, SubscriptionEntry, TerminationRequest,
};
use protocol::body::ConsumerConnection;
use protocol::{RequestCode, ResponseCode, version};
use runtime::sync::{Either, race};
use serde_json::json;
use store::FlushMode;

use crate::access_scene::{ACCOUNTS, FILE, config_with_acl, credentials, request};
use crate::deployment;
use crate::grpc::{ADDRESS, push_request, put_group, run_with_sdk, with_grpc};
use crate::grpc_cluster::start_two;
use crate::scene::{SECOND, TOPIC, config, run, run_with_file};
use crate::sdk::{Sdk, attempts, message};

pub(crate) fn consumer_settings() -> Settings {
    let entries = vec![SubscriptionEntry { topic: Resource::named(TOPIC), filter: None }];
    let subscription = Subscription { group: Resource::named("CG"), entries, ..Default::default() };
    Settings { subscription: Some(subscription), ..Default::default() }
}

#[test]
fn renewals_and_retries_work_across_nodes() {
    deployment::run(1, async |cluster| {
        start_two(&cluster, |_| None).await;
        let connect =
            async |at| Sdk::connect(&cluster.control, &cluster.address(at, 8081), None).await;
        let (observer, push) = (connect(0).await, connect(1).await);
        for id in ["kept", "failed"] {
            observer.send(message(id, |it| it.message_group = Some("one queue".into()))).await;
        }
        let stream = push.telemetry(consumer_settings()).await;
        let (_, received) = connect(0).await.try_receive(push_request(1)).await;
        assert_eq!(connect(1).await.hide(&received[1], 20).await, Code::OK);
        let retried = observer.receive(25).await;
        assert_eq!(attempts(&retried), [("failed", 2)]);
        assert_eq!(observer.ack(&retried[0]).await, Code::OK);
        // A broker removes a client after 120 s without a heartbeat.
        cluster.sleep(160).await;
        assert_eq!(observer.receive(1).await, []);
        drop((stream, push));
        assert_eq!(attempts(&observer.receive(31).await), [("kept", 2)]);
    });
}

#[test]
fn only_the_consumers_own_account_keeps_or_returns_its_messages() {
    run_with_file(2, with_grpc(config_with_acl()), Some((FILE, ACCOUNTS)), |scene| async move {
        let connect =
            async |name| Sdk::connect(&scene.control, ADDRESS, Some(credentials(name))).await;
        let observer = connect("the-shop").await;
        observer.send(message("a", |_| ())).await;
        assert_eq!(connect("the-shop").await.try_receive(push_request(1)).await.0, Code::OK);
        let termination = TerminationRequest { group: Resource::named("CG") };
        connect("the-guest").await.code(Method::NotifyClientTermination, termination).await;
        for (account, expected) in [("the-shop", &[][..]), ("the-guest", &[("a", 2)])] {
            for _ in 0..5 {
                connect(account).await.code(Method::Heartbeat, HeartbeatRequest::default()).await;
                scene.control.sleep(10 * SECOND).await;
            }
            assert_eq!(attempts(&observer.receive(1).await), expected);
        }
    });
}

#[test]
fn failed_connection_ends_the_renewal_of_only_its_last_responses() {
    run_with_sdk(3, async |scene, sdk| {
        let failing = Sdk::connect(&scene.control, ADDRESS, None).await;
        let stream = failing.telemetry(consumer_settings()).await;
        for (id, seconds) in [("read", 30), ("maybe lost", 1)] {
            sdk.send(message(id, |_| ())).await;
            assert_eq!(failing.try_receive(push_request(1)).await.0, Code::OK);
            scene.control.sleep(seconds * SECOND).await;
        }
        drop(failing);
        let _reopened = sdk.telemetry(consumer_settings()).await;
        scene.control.sleep(60 * SECOND).await;
        assert_eq!(attempts(&sdk.receive(1).await), [("maybe lost", 2)]);
        drop(stream);
    });
}

#[test]
fn consumer_waits_for_a_topic_that_only_a_send_creates() {
    run(4, with_grpc(config(FlushMode::Async)), |scene| async move {
        let sdk = Sdk::connect(&scene.control, ADDRESS, None).await;
        assert_eq!(sdk.route(TOPIC).await.queues.len(), 1);
        let _stream = sdk.telemetry(consumer_settings()).await;
        assert_eq!(sdk.receive(2).await, []);
        let query = request(RequestCode::GET_TOPIC_CONFIG, &json!({ "topic": TOPIC }));
        assert_eq!(scene.ask(query).await.response_code(), ResponseCode::TOPIC_NOT_EXIST);
        let send = async {
            scene.control.sleep(SECOND).await;
            sdk.send(message("a", |_| ())).await;
            scene.control.sleep(2 * SECOND).await;
        };
        let Either::Left(received) = race(sdk.receive(20), send).await else { panic!("late") };
        assert_eq!(attempts(&received), [("a", 1)]);
    });
}

#[test]
fn retry_policy_does_not_extend_the_invisible_time_of_a_simple_consumer() {
    run_with_sdk(5, async |scene, sdk| {
        let delays = json!({ "next": vec![300_000; 18] });
        let policy = json!({ "type": "CUSTOMIZED", "customizedRetryPolicy": delays });
        put_group(&scene, json!({ "groupName": "CG", "groupRetryPolicy": policy })).await;
        sdk.send(message("a", |_| ())).await;
        assert_eq!(attempts(&sdk.receive(1).await), [("a", 1)]);
        assert_eq!(attempts(&sdk.receive(12).await), [("a", 2)]);
    });
}

#[test]
fn first_transaction_check_reaches_a_sender_that_used_another_connection() {
    run_with_sdk(6, async |scene, sender| {
        let mut producers = Vec::new();
        for id in ["older", "sdk-1", "newer"] {
            let sdk = Sdk::connect_as(&scene.control, ADDRESS, id, None).await;
            let topics = Vec::from_iter(Resource::named(TOPIC).filter(|_| id != "sdk-1"));
            let publishing = Some(Publishing { topics, ..Default::default() });
            producers
                .push((sdk.telemetry(Settings { publishing, ..Default::default() }).await, sdk));
        }
        let half =
            sender.send(message("a", |it| it.set_message_type(MessageType::Transaction))).await;
        let ((_commands, mut responses, _), sdk) = producers.remove(1);
        let next = sdk.run(|_| async move { responses.next::<Command>().await });
        let Either::Left(command) = race(next, scene.control.sleep(5 * SECOND)).await else {
            panic!("another producer received the check")
        };
        assert_eq!(command.unwrap().unwrap().check.unwrap().transaction_id, half.transaction_id);
    });
}

#[test]
fn streams_that_share_a_connection_are_listed_with_their_language_and_version() {
    run_with_sdk(7, async |scene, sdk| {
        let _streams =
            [sdk.telemetry(consumer_settings()).await, sdk.telemetry(consumer_settings()).await];
        let group = json!({ "consumerGroup": "CG" });
        let listed = scene.ask(request(RequestCode::GET_CONSUMER_CONNECTION_LIST, &group)).await;
        let listed = ConsumerConnection::decode(&listed.body).unwrap().connection_set;
        let software = Vec::from_iter(listed.iter().map(|it| (&*it.language, Some(it.version))));
        assert_eq!(software, [("RUST", version::parse(env!("CARGO_PKG_VERSION"))); 2]);
    });
}
