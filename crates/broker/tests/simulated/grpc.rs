//! The gRPC endpoint of a single broker.

use broker::BrokerConfig;
use bytes::Bytes;
use grpc::proto::{
    AckEntry, AckMessageRequest, AckMessageResponse, Address, Code, Command, DeadLetterRequest,
    EndTransactionRequest, Endpoints, MessageType, Method, Publishing, QueryAssignmentRequest,
    QueryAssignmentResponse, QueryRouteRequest, QueryRouteResponse, ReceiveMessageRequest,
    Resolution, Resource, SendMessageRequest, Settings, StatusResponse, Subscription,
    TerminationRequest,
};
use grpc::{Client, ClientError, Pipeline};
use protocol::RequestCode;
use runtime::sync::{Either, race};
use serde_json::json;
use store::FlushMode;

use crate::access_scene::{ACCOUNTS, FILE, config_with_acl, credentials, request, succeed};
use crate::scene::{SECOND, Scene, TOPIC, config, run, run_with_file};
use crate::sdk::{Sdk, TIMEOUT, attempts, message, receive_request, system};

pub(crate) const ADDRESS: &str = "broker:8081";

pub(crate) fn with_grpc(config: BrokerConfig) -> BrokerConfig {
    BrokerConfig { grpc_listen: Some(ADDRESS.to_owned()), default_topic_queue_nums: 1, ..config }
}

pub(crate) fn run_with_sdk(seed: u64, scenario: impl AsyncFnOnce(Scene, Sdk)) {
    let config = BrokerConfig { transaction_timeout_ms: 1_000, ..config(FlushMode::Sync) };
    run(seed, with_grpc(config), |scene| async move {
        let sdk = Sdk::connect(&scene.control, ADDRESS, None).await;
        succeed(&scene, request(RequestCode::AUTO_CREATE_TOPIC, &json!({ "topic": TOPIC }))).await;
        scenario(scene, sdk).await;
    });
}

pub(crate) async fn put_group(scene: &Scene, group: serde_json::Value) {
    let put = request(RequestCode::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP, &json!({}));
    succeed(scene, put.with_body(group.to_string())).await;
}

pub(crate) fn push_request(wait_seconds: u64) -> ReceiveMessageRequest {
    ReceiveMessageRequest { auto_renew: true, ..receive_request(TOPIC, wait_seconds) }
}

#[test]
fn route_repeats_the_endpoints_of_the_client_and_the_types_of_the_topic() {
    run_with_sdk(1, async |scene, sdk| {
        let fields = json!({
            "topic": "Ordered", "readQueueNums": 2, "writeQueueNums": 2, "perm": 6,
            "defaultTopic": "TBW102", "topicFilterType": "SINGLE_TAG", "attributes": "+message.type=FIFO",
        });
        succeed(&scene, request(RequestCode::UPDATE_AND_CREATE_TOPIC, &fields)).await;
        let addresses = vec![Address { host: "mq.example.com".into(), port: 30_081 }];
        let (topic, endpoints) =
            (Resource::named("Ordered"), Some(Endpoints { scheme: 3, addresses }));
        let query = QueryRouteRequest { topic: topic.clone(), endpoints: endpoints.clone() };
        let route: QueryRouteResponse = sdk.call(Method::QueryRoute, query).await;
        assert_eq!(route.queues.len(), 2);
        assert_eq!(route.queues[1].broker.as_ref().unwrap().endpoints, endpoints);
        assert_eq!(route.queues[1].accepted_types, [i32::from(MessageType::Fifo)]);
        let normal = grpc::proto::Message { topic, ..message("a", |_| ()) };
        assert_eq!(sdk.try_send(normal).await, Code::MESSAGE_PROPERTY_CONFLICT_WITH_TYPE);
    });
}

#[test]
fn unknown_topic_is_reported_if_topics_are_not_created_automatically() {
    let config = BrokerConfig { auto_create_topic: false, ..config(FlushMode::Async) };
    run(2, with_grpc(config), |scene| async move {
        let sdk = Sdk::connect(&scene.control, ADDRESS, None).await;
        assert_eq!(sdk.route(TOPIC).await.status.unwrap().code(), Code::TOPIC_NOT_FOUND);
        assert_eq!(sdk.try_send(message("a", |_| ())).await, Code::TOPIC_NOT_FOUND);
    });
}

#[test]
fn both_protocols_share_messages_and_offsets() {
    run_with_sdk(3, async |scene, sdk| {
        sdk.send(message("grpc", |it| it.tag = Some("A".into()))).await;
        scene.send("remoting").await;
        assert_eq!(scene.pull(0).await.messages[0].message.properties.get("TAGS"), Some("A"));
        let received = sdk.receive(1).await;
        assert_eq!(received.iter().map(|it| &it.body).collect::<Vec<_>>(), ["grpc", "remoting"]);
        assert!(received.iter().all(|it| it.user_properties.is_empty()), "{received:?}");
        // This is the CRC-32 of "grpc".
        assert_eq!(system(&received[0]).digest.as_ref().unwrap().checksum, "2B44E58C");
        assert_eq!(sdk.ack(&received[0]).await, Code::OK);
        assert_eq!(scene.committed("CG").await, Ok(1));
    });
}

#[test]
fn handle_stays_valid_until_the_message_is_redelivered() {
    run_with_sdk(4, async |_, sdk| {
        sdk.send(message("a", |_| ())).await;
        let first = sdk.receive(1).await.remove(0);
        assert_eq!([sdk.hide(&first, 60).await, sdk.hide(&first, 2).await], [Code::OK; 2]);
        let second = sdk.receive(5).await;
        assert_eq!(attempts(&second), [("a", 2)]);
        assert_eq!(
            [sdk.ack(&first).await, sdk.hide(&first, 1).await],
            [Code::INVALID_RECEIPT_HANDLE; 2]
        );
        assert_eq!([sdk.ack(&second[0]).await, sdk.ack(&second[0]).await], [Code::OK; 2]);
        assert_eq!(sdk.receive(30).await, []);
    });
}

#[test]
fn stale_handle_fails_only_its_own_acknowledgement() {
    run_with_sdk(13, async |scene, sdk| {
        for id in ["a", "b", "c", "d"] {
            sdk.send(message(id, |_| ())).await;
        }
        let first = sdk.receive(1).await;
        assert_eq!(sdk.hide(&first[3], 0).await, Code::OK);
        assert_eq!(attempts(&sdk.receive(1).await), [("d", 2)]);
        let acknowledge = async |messages: &[grpc::proto::Message]| {
            let entry = |it| AckEntry {
                receipt_handle: system(it).receipt_handle().into(),
                ..Default::default()
            };
            let (group, topic) = (Resource::named("CG"), Resource::named(TOPIC));
            let request =
                AckMessageRequest { group, topic, entries: messages.iter().map(entry).collect() };
            let response: AckMessageResponse = sdk.call(Method::AckMessage, request).await;
            response.entries.into_iter().map(|it| it.status.unwrap().code()).collect::<Vec<_>>()
        };
        assert_eq!(acknowledge(&first[..2]).await, [Code::OK; 2]);
        assert_eq!(scene.committed("CG").await, Ok(2));
        assert_eq!(acknowledge(&first[2..]).await, [Code::OK, Code::INVALID_RECEIPT_HANDLE]);
        assert_eq!(scene.committed("CG").await, Ok(3));
    });
}

/// The total length of the requests exceeds the connection's flow-control window.
#[test]
fn benchmark_pipeline_completes_every_call() {
    run_with_sdk(14, async |scene, sdk| {
        let runtime = scene.control.runtime(&scene.client);
        let send_all = |_| async move {
            let pipeline =
                Pipeline::connect(&runtime, (ADDRESS, &"x".repeat(200)), None, 60 * SECOND).await;
            let (mut pipeline, mut codes) = (pipeline.unwrap(), Vec::new());
            let large =
                grpc::proto::Message { body: vec![1; 20_000].into(), ..message("a", |_| ()) };
            for number in 0..300 {
                pipeline.start(
                    Method::SendMessage,
                    &SendMessageRequest { messages: vec![large.clone()] },
                    number,
                );
            }
            while pipeline.pending() > 0 {
                for (_, mut responses) in pipeline.exchange().await.unwrap() {
                    let response: StatusResponse =
                        prost::Message::decode(responses.remove(0)).unwrap();
                    codes.push(response.status.unwrap().code());
                }
            }
            codes
        };
        assert_eq!(sdk.run(send_all).await, [Code::OK; 300]);
        assert_eq!(scene.pull(0).await.header.max_offset, 300);
    });
}

#[test]
fn receive_that_is_cancelled_while_it_waits_or_pops_consumes_nothing() {
    run_with_sdk(5, async |scene, sdk| {
        let cancel_after = async |micros| {
            let clock = scene.control.runtime(&scene.client).clock;
            let receive = move |client: Client| async move {
                let (request, wait) = (receive_request(TOPIC, 20), SECOND / 1_000_000 * micros);
                clock.timeout(wait, client.receive(&request, 30 * SECOND)).await.is_err()
            };
            sdk.run(receive).await
        };
        assert!(cancel_after(2_000_000).await);
        scene.control.sleep(SECOND).await;
        sdk.send(message("a", |_| ())).await;
        let mut received = sdk.receive(1).await;
        assert_eq!(attempts(&received), [("a", 1)]);
        // A slow disk keeps the pop in progress until the cancellation has arrived.
        assert_eq!(sdk.ack(&received.remove(0)).await, Code::OK);
        sdk.send(message("b", |_| ())).await;
        sim::fault::slow_disk::stall(&scene.control, &scene.broker);
        assert!(cancel_after(500_000).await);
        scene.control.sleep(SECOND / 2).await;
        sim::fault::slow_disk::release(&scene.control, &scene.broker);
        scene.control.sleep(SECOND).await;
        assert_eq!(attempts(&sdk.receive(1).await), [("b", 1)]);
    });
}

#[test]
fn receive_without_a_polling_time_ends_well_before_its_deadline() {
    run_with_sdk(5, async |scene, sdk| {
        sdk.send(message("a", |_| ())).await;
        sdk.receive(1).await;
        for (deadline_ms, expected_ms) in [(8_000, 6_000..6_700), (1_000, 300..700)] {
            let began = scene.control.elapsed();
            let receive = move |client: Client| async move {
                let mut request = receive_request(TOPIC, 20);
                request.long_polling = None;
                client.receive(&request, SECOND / 1_000 * deadline_ms).await.unwrap().0.code()
            };
            assert_eq!(sdk.run(receive).await, Code::MESSAGE_NOT_FOUND);
            let took_ms = (scene.control.elapsed() - began).as_millis();
            assert!(expected_ms.contains(&took_ms), "{took_ms} ms");
        }
    });
}

#[test]
fn push_consumer_keeps_its_messages_until_it_terminates_or_disconnects() {
    run_with_sdk(6, async |scene, other| {
        let push = Sdk::connect(&scene.control, ADDRESS, None).await;
        other.send(message("a", |_| ())).await;
        assert_eq!(attempts(&push.try_receive(push_request(1)).await.1), [("a", 1)]);
        assert_eq!([other.receive(50).await, other.receive(50).await], [[], []]);
        let termination = TerminationRequest { group: Resource::named("CG") };
        assert_eq!(push.code(Method::NotifyClientTermination, termination).await, Code::OK);
        assert_eq!(attempts(&push.try_receive(push_request(3)).await.1), [("a", 1)]);
        drop(push);
        assert_eq!(other.receive(15).await, [], "the consumer may still reconnect");
        assert_eq!(attempts(&other.receive(20).await), [("a", 2)]);
    });
}

#[test]
fn fifo_group_waits_for_its_batch_and_moves_a_failed_message_to_the_dead_letters() {
    run_with_sdk(7, async |scene, sdk| {
        let group = json!({ "groupName": "CG", "consumeMessageOrderly": true, "retryMaxTimes": 2 });
        put_group(&scene, group).await;
        let (group, topic) = (Resource::named("CG"), Resource::named(TOPIC));
        let subscription = Some(Subscription { group: group.clone(), ..Default::default() });
        let settings =
            sdk.telemetry(Settings { subscription, ..Default::default() }).await.2.settings;
        let Settings { subscription, backoff, .. } = settings.unwrap();
        assert_eq!((subscription.unwrap().fifo, backoff.unwrap().max_attempts), (Some(true), 3));
        let query =
            QueryAssignmentRequest { topic: topic.clone(), group: group.clone(), endpoints: None };
        let assigned: QueryAssignmentResponse = sdk.call(Method::QueryAssignment, query).await;
        assert_eq!(assigned.assignments[0].queue.as_ref().unwrap().id, 0);
        sdk.send(message("a", |it| it.message_group = Some("order-1".into()))).await;
        let first = sdk.receive(1).await.remove(0);
        sdk.send(message("b", |it| it.message_group = Some("order-1".into()))).await;
        assert_eq!(sdk.receive(2).await, []);
        let receipt_handle = system(&first).receipt_handle().to_owned();
        let forward = DeadLetterRequest { group, topic, receipt_handle };
        for _ in 0..2 {
            let code = sdk.code(Method::ForwardMessageToDeadLetterQueue, forward.clone()).await;
            assert_eq!(code, Code::OK);
        }
        assert_eq!(attempts(&sdk.receive(1).await), [("b", 1)]);
        let (_, letters) = sdk.try_receive(receive_request("%DLQ%CG", 1)).await;
        assert_eq!(letters.iter().map(|it| &it.body).collect::<Vec<_>>(), ["a"]);
        assert_eq!(system(&letters[0]).dead_letter.as_ref().unwrap().topic, TOPIC);
    });
}

#[test]
fn transaction_check_reaches_a_producer_whose_settings_omit_the_topic() {
    run_with_sdk(8, async |_, sdk| {
        let settings = Settings { publishing: Some(Publishing::default()), ..Default::default() };
        let (_commands, mut responses, reply) = sdk.telemetry(settings).await;
        assert_eq!(reply.settings.unwrap().publishing.unwrap().max_body_size, 4 << 20);
        let half = sdk.send(message("a", |it| it.set_message_type(MessageType::Transaction))).await;
        assert_eq!(sdk.receive(5).await, []);
        let command = sdk.run(|_| async move { responses.next::<Command>().await }).await;
        let check = command.unwrap().unwrap().check.unwrap();
        assert_eq!(check.transaction_id, half.transaction_id);
        let end = |message_id: &str| EndTransactionRequest {
            topic: Resource::named(TOPIC),
            message_id: message_id.to_owned(),
            transaction_id: check.transaction_id.clone(),
            resolution: Resolution::Commit.into(),
            source: 2,
        };
        assert_ne!(sdk.code(Method::EndTransaction, end("other")).await, Code::OK);
        assert_eq!(sdk.code(Method::EndTransaction, end("a")).await, Code::OK);
        assert_eq!(attempts(&sdk.receive(5).await), [("a", 1)]);
    });
}

#[test]
fn accounts_and_permissions_apply() {
    run_with_file(9, with_grpc(config_with_acl()), Some((FILE, ACCOUNTS)), |scene| async move {
        let connect = async |account| Sdk::connect(&scene.control, ADDRESS, account).await;
        let wrong =
            hotfire_client::Credentials { secret_key: "x".into(), ..credentials("the-shop") };
        for account in [None, Some(wrong)] {
            assert_eq!(
                connect(account).await.try_send(message("a", |_| ())).await,
                Code::UNAUTHORIZED
            );
        }
        let guest = connect(Some(credentials("the-guest"))).await;
        assert_eq!(guest.route(TOPIC).await.status.unwrap().code(), Code::OK);
        let shop = connect(Some(credentials("the-shop"))).await;
        shop.send(message("a", |_| ())).await;
        assert_eq!(guest.try_send(message("b", |_| ())).await, Code::FORBIDDEN);
        assert_eq!(guest.try_receive(receive_request(TOPIC, 1)).await, (Code::FORBIDDEN, vec![]));
        let received = shop.receive(1).await.remove(0);
        assert_eq!(
            [guest.ack(&received).await, shop.ack(&received).await],
            [Code::FORBIDDEN, Code::OK]
        );
    });
}

#[test]
fn invalid_requests_get_their_status_and_leave_the_connection_usable() {
    run_with_sdk(10, async |_, sdk| {
        let raw = async |path: String, body: Vec<u8>| {
            let call = |client: Client| async move {
                client.call_raw::<StatusResponse>(&path, Bytes::from(body), TIMEOUT).await
            };
            match sdk.run(call).await {
                Ok(mut responses) => responses.remove(0).status.unwrap().code,
                Err(ClientError::Failed(status, _)) => status as i32,
                Err(error) => panic!("{error}"),
            }
        };
        let send = Method::SendMessage.path();
        for (body, expected) in [
            (vec![], 13),
            (vec![0, 0, 0, 0, 9, 1], 13),
            (vec![0, 0, 0, 0, 1, 0xff], 13),
            (vec![0; 10], 13),
            (vec![1, 0, 0, 0, 0], 12),
            (vec![0, 0x7f, 0, 0, 0], Code::PAYLOAD_TOO_LARGE.0),
            (vec![0; 5], Code::BAD_REQUEST.0),
        ] {
            assert_eq!(raw(send.clone(), body.clone()).await, expected, "{body:?}");
        }
        assert_eq!(raw("/other.Service/Call".into(), vec![0; 5]).await, 12);
        assert_eq!(raw(Method::PullMessage.path(), vec![0; 5]).await, Code::NOT_IMPLEMENTED.0);
        let messages = vec![grpc::proto::Message::default(); 100_000];
        assert_eq!(
            sdk.code(Method::SendMessage, SendMessageRequest { messages }).await,
            Code::BAD_REQUEST
        );
        let system_topic = receive_request(message::topic::SCHEDULE, 1);
        assert_eq!(sdk.try_receive(system_topic).await.0, Code::ILLEGAL_TOPIC);
        let forged = message("a", |it| it.receipt_handle = Some("1:0:0:0:0:0:broker-a".into()));
        assert_eq!(sdk.ack(&forged).await, Code::INVALID_RECEIPT_HANDLE);
        sdk.send(message("a", |_| ())).await;
    });
}

#[test]
fn connection_that_cancels_too_many_calls_is_closed() {
    run_with_sdk(11, async |scene, sdk| {
        let clock = scene.control.runtime(&scene.client).clock;
        let cancel = move |client: Client| async move {
            for _ in 0..25 {
                let mut streams = Vec::new();
                for _ in 0..500 {
                    let Ok(stream) = client.telemetry().await else { return true };
                    streams.push(stream);
                }
                clock.sleep(SECOND / 10).await;
            }
            false
        };
        assert!(sdk.run(cancel).await, "12,500 cancellations exceed the limit");
    });
}

#[test]
fn shutdown_ends_a_waiting_receive_and_a_taken_port_fails_only_if_it_was_configured() {
    run(12, config(FlushMode::Async), |scene| async move {
        let scene = Scene { config: with_grpc(scene.config.clone()), ..scene };
        let broker = scene.restart().await;
        let sdk = Sdk::connect(&scene.control, ADDRESS, None).await;
        sdk.send(message("a", |_| ())).await;
        assert_eq!(sdk.ack(&sdk.receive(1).await[0]).await, Code::OK);
        let stop = async {
            scene.control.sleep(SECOND).await;
            scene
                .control
                .on(&scene.broker, async move { broker.shutdown().await })
                .await
                .unwrap()
                .unwrap();
            std::future::pending::<()>().await;
        };
        assert!(matches!(race(sdk.receive(50), stop).await, Either::Left(it) if it.is_empty()));
        assert!(scene.control.elapsed() < 20 * SECOND);
        scene.control.sleep(10 * SECOND).await;
        let (runtime, config) = (scene.control.runtime(&scene.broker), scene.config.clone());
        let start = async move {
            let _taken = runtime.net.listen(ADDRESS).await.unwrap();
            let required = BrokerConfig { grpc_optional: false, ..config.clone() };
            let failed = broker::Broker::start(&runtime, required).await.is_err();
            (failed, broker::Broker::start(&runtime, config).await.unwrap().grpc_addr())
        };
        assert_eq!(scene.control.on(&scene.broker, start).await, Some((true, None)));
    });
}

#[test]
fn health_service_needs_no_account_and_reports_a_shutdown() {
    run_with_file(20, config_with_acl(), Some((FILE, ACCOUNTS)), |scene| async move {
        let scene = Scene { config: with_grpc(scene.config.clone()), ..scene };
        let broker = scene.restart().await;
        let sdk = Sdk::connect(&scene.control, ADDRESS, None).await;
        // A `String` and an `i32` are encoded as field 1 of a message.
        let start = async |method: &str, service: &str| {
            let (path, service) = (format!("/grpc.health.v1.Health/{method}"), service.to_owned());
            sdk.run(|it| async move { it.start(&path, &service, TIMEOUT).await }).await.unwrap()
        };
        let calls = [
            (start("Check", "").await, vec![1], 0),
            (start("Check", "other").await, vec![], 5),
            (start("Watch", "apache.rocketmq.v2.MessagingService").await, vec![1, 2], 14),
            (start("Watch", "other").await, vec![3], 14),
        ];
        scene.control.sleep(5 * SECOND).await;
        let stop = async move { broker.shutdown().await };
        scene.control.on(&scene.broker, stop).await.unwrap().unwrap();
        for (mut responses, statuses, end) in calls {
            for status in statuses {
                assert_eq!(responses.next::<i32>().await.unwrap(), Some(status));
            }
            match responses.next::<i32>().await {
                Err(ClientError::Failed(status, _)) => assert_eq!(status, end),
                other => assert_eq!((other.unwrap(), 0), (None, end)),
            }
        }
    });
}

#[test]
fn health_watch_reports_a_full_disk() {
    run_with_sdk(22, async |scene, sdk| {
        let (path, service) = ("/grpc.health.v1.Health/Watch", String::new());
        let watching = sdk.run(move |it| async move { it.start(path, &service, TIMEOUT).await });
        let mut responses = watching.await.unwrap();
        assert_eq!(responses.next::<i32>().await.unwrap(), Some(1));
        sim::fault::full_disk::fill(&scene.control, &scene.broker, 93);
        scene.control.sleep(15 * SECOND).await;
        let clock = scene.control.runtime(&scene.control.node("client")).clock;
        let next =
            sdk.run(|_| async move { clock.timeout(SECOND, responses.next::<i32>()).await }).await;
        assert_eq!(next.expect("the status has changed").unwrap(), Some(2));
    });
}

#[test]
fn exhausted_budget_rejects_sends_but_not_acknowledgements() {
    let mut limits = broker::Limits::default();
    limits.grpc_budget_len = 1_024;
    limits.simulate();
    run_with_sdk(21, async |scene, sdk| {
        sdk.send(message("a", |_| ())).await;
        let receipt_handle = system(&sdk.receive(1).await[0]).receipt_handle().to_owned();
        sim::fault::slow_disk::stall(&scene.control, &scene.broker);
        let send = SendMessageRequest { messages: vec![message(&"b".repeat(100), |_| ())] };
        let (path, mut stalled) = (Method::SendMessage.path(), Vec::new());
        for _ in 0..2 {
            stalled.push(sdk.client.start(&path, &send, TIMEOUT).await.unwrap());
        }
        scene.control.sleep(SECOND / 10).await;
        assert_eq!(sdk.code(Method::SendMessage, send).await, Code::TOO_MANY_REQUESTS);
        let entries = vec![AckEntry { message_id: "x".repeat(10_000), receipt_handle }];
        let ack = AckMessageRequest {
            group: Resource::named("CG"),
            topic: Resource::named(TOPIC),
            entries,
        };
        let mut ack = sdk.client.start(&Method::AckMessage.path(), &ack, TIMEOUT).await.unwrap();
        scene.control.sleep(SECOND / 10).await;
        sim::fault::slow_disk::release(&scene.control, &scene.broker);
        let response: StatusResponse = ack.next().await.unwrap().unwrap();
        assert_eq!(response.status.unwrap().code(), Code::OK);
    });
    broker::Limits::default().simulate();
}
