//! The faults, the divided waits and the findings of a broker that tests applications.

use std::sync::Arc;

use broker::BrokerConfig;
use broker::chaos::{Chaos, FaultKind, FindingKind, Plan};
use grpc::proto::Code;
use namesrv::{Namesrv, NamesrvConfig};
use protocol::body::{GetConsumerListByGroupResponseBody, HeartbeatData, SubscriptionData};
use protocol::header::{
    ConsumerSendMsgBackRequestHeader, EndTransactionRequestHeader, SendMessageRequestHeader,
};
use protocol::{Language, RemotingCommand, RequestCode, ResponseCode};
use remoting::{Connection, Reply, Service};
use runtime::Boxed;
use runtime::sync::{Either, Mutex, race};
use serde_json::json;
use store::FlushMode;

use crate::access_scene::request;
use crate::admin::heartbeat;
use crate::chaos_application::{Application, DELAY_MS};
use crate::grpc::{ADDRESS, with_grpc};
use crate::pop::{deliveries, pop};
use crate::retry::all;
use crate::scene::{SECOND, Scene, TOPIC, config, run, send_header, send_request};
use crate::sdk::{Sdk, attempts, message};
use crate::transactions::{COMMIT, ROLL_BACK, ending, half_header};

const ID: &str = "UNIQ_KEY\u{1}A\u{2}KEYS\u{1}o-1";
const HALF_ID: &str = "\u{2}UNIQ_KEY\u{1}A\u{2}TAGS\u{1}TagA";

fn chaotic(faults: &str, speed: u32) -> BrokerConfig {
    let plan = Plan::new(1).with_faults(faults.parse().unwrap()).with_speed(speed).unwrap();
    BrokerConfig { chaos: Some(Chaos::new(plan)), ..with_grpc(config(FlushMode::Sync)) }
}

fn chaos(scene: &Scene) -> Chaos {
    scene.config.chaos.clone().expect("the broker has a plan")
}

fn faults(scene: &Scene) -> Vec<FaultKind> {
    chaos(scene).report().faults.iter().map(|injected| injected.fault).collect()
}

async fn findings(scene: &Scene) -> Vec<FindingKind> {
    let chaos = chaos(scene);
    let report =
        scene.control.on(&scene.broker, async move { chaos.finish().await }).await.unwrap();
    assert!(report.is_complete && report.has_clients);
    report.findings.iter().map(|found| found.finding).collect()
}

/// Returns the number of messages in `topic` after a second.
async fn count(scene: &Scene, topic: &str) -> usize {
    scene.control.sleep(SECOND).await;
    all(scene, topic).await.len()
}

async fn connect_sdk(scene: &Scene) -> Sdk {
    scene.ask(request(RequestCode::AUTO_CREATE_TOPIC, &json!({ "topic": TOPIC }))).await;
    Sdk::connect(&scene.control, ADDRESS, None).await
}

/// Records the broker's requests to a client.
#[derive(Default)]
struct Inbox(Mutex<Vec<RequestCode>>);

impl Inbox {
    fn count(&self, code: RequestCode) -> usize {
        self.0.lock().iter().filter(|received| **received == code).count()
    }
}

impl Service for Inbox {
    fn serve(&self, _: Connection, request: RemotingCommand) -> Boxed<'static, Option<Reply>> {
        self.0.lock().push(request.request_code());
        Box::pin(std::future::ready(None))
    }
}

#[test]
fn send_faults_store_the_message_and_spare_its_retry() {
    for (kind, code, stored) in [
        (FaultKind::Duplicate, Some(ResponseCode::SUCCESS), 2),
        (FaultKind::UnknownOutcome, Some(ResponseCode::SYSTEM_ERROR), 1),
        (FaultKind::LostResponse, None, 1),
        (FaultKind::WeakAck, Some(ResponseCode::FLUSH_DISK_TIMEOUT), 1),
    ] {
        run(1, chaotic(&format!("{kind}=100"), 1), async |scene| {
            let response = scene.try_ask(send_request(&send_header(ID), "a")).await;
            assert_eq!(response.map(|response| response.response_code()), code);
            assert_eq!(count(&scene, TOPIC).await, stored, "{kind}");
            assert_eq!(scene.send_as(&send_header(ID), "a").await.code, ResponseCode::SUCCESS);
            assert_eq!(count(&scene, TOPIC).await, stored + 1, "{kind}");
            let line: serde_json::Value =
                serde_json::from_str(&chaos(&scene).report().to_json_lines()).unwrap();
            let expected = json!({
                "fault": kind.name(), "topic": TOPIC, "number": 0, "id": "A", "key": "o-1", "groups": [],
            });
            assert_eq!(line, expected);
        });
    }
}

#[test]
fn rejection_lasts_for_the_default_attempts_of_each_client() {
    for (language, properties, attempts) in [
        (Language::JAVA, ID, 3),
        (Language::JAVA, "", 1),
        (Language::GO, ID, 4),
        (Language::CPP, ID, 5),
    ] {
        run(13, chaotic("rejected-send=100", 1), async |scene| {
            let mut send = send_request(&send_header(properties), "a");
            send.language = language;
            for _ in 0..attempts {
                let response = scene.ask(send.clone()).await;
                assert_eq!(response.response_code(), ResponseCode::SERVICE_NOT_AVAILABLE);
            }
            assert_eq!(scene.ask(send).await.response_code(), ResponseCode::SUCCESS);
            assert_eq!(count(&scene, TOPIC).await, 1);
            assert_eq!(faults(&scene), [FaultKind::RejectedSend]);
        });
    }
}

#[test]
fn send_faults_reach_grpc_clients() {
    for (kind, stored) in [
        (FaultKind::Duplicate, 2),
        (FaultKind::UnknownOutcome, 1),
        (FaultKind::WeakAck, 1),
        (FaultKind::RejectedSend, 0),
    ] {
        run(2, chaotic(&format!("{kind}=100"), 1), async |scene| {
            let code = connect_sdk(&scene).await.try_send(message("a", |_| ())).await;
            assert_eq!(code == Code::OK, kind == FaultKind::Duplicate, "{kind}");
            assert_eq!(count(&scene, TOPIC).await, stored, "{kind}");
            assert_eq!(faults(&scene), [kind]);
        });
    }
}

#[test]
fn deduplication_removes_an_injected_duplicate() {
    let config = BrokerConfig { duplicate_window_ms: 60_000, ..chaotic("duplicate=100", 1) };
    run(3, config, async |scene| {
        scene.send_as(&send_header(ID), "a").await;
        assert_eq!(count(&scene, TOPIC).await, 1);
        assert!(faults(&scene).is_empty());
    });
}

#[test]
fn lost_commit_causes_a_check_after_the_divided_timeout() {
    run(4, chaotic("lost-commit=100", 1_000), async |scene| {
        let inbox = Arc::new(Inbox::default());
        let scene = scene.serving_client(inbox.clone());
        scene.ask(heartbeat("one")).await;
        let commit = ending(&scene.send_as(&half_header(HALF_ID), "a").await, COMMIT);
        let response = scene.request(RequestCode::END_TRANSACTION, &commit).await;
        assert_eq!(response.response_code(), ResponseCode::SYSTEM_ERROR);
        scene.control.sleep(SECOND / 2).await;
        assert_eq!(count(&scene, TOPIC).await, 0);
        assert_eq!(inbox.count(RequestCode::CHECK_TRANSACTION_STATE), 1);
        let checked = EndTransactionRequestHeader { from_transaction_check: true, ..commit };
        scene.request(RequestCode::END_TRANSACTION, &checked).await;
        assert_eq!(count(&scene, TOPIC).await, 1);
        assert_eq!(faults(&scene), [FaultKind::LostCommit]);
        assert!(findings(&scene).await.is_empty());
    });
}

#[test]
fn early_check_reveals_a_checker_that_rolls_back_a_running_transaction() {
    run(5, chaotic("early-check=100", 1), async |scene| {
        let inbox = Arc::new(Inbox::default());
        let scene = scene.serving_client(inbox.clone());
        let half = scene.send_as(&half_header(HALF_ID), "a").await;
        assert_eq!(inbox.count(RequestCode::CHECK_TRANSACTION_STATE), 1);
        let rollback = EndTransactionRequestHeader {
            from_transaction_check: true,
            ..ending(&half, ROLL_BACK)
        };
        scene.request(RequestCode::END_TRANSACTION, &rollback).await;
        scene.request(RequestCode::END_TRANSACTION, &ending(&half, COMMIT)).await;
        assert_eq!(faults(&scene), [FaultKind::EarlyCheck]);
        assert_eq!(findings(&scene).await, [FindingKind::CheckerContradiction]);
    });
}

#[test]
fn only_a_lease_that_expires_without_a_lost_ack_is_a_finding() {
    run(6, chaotic("lost-ack=100", 1), async |scene| {
        scene.send_as(&send_header(ID), "a").await;
        scene.control.sleep(SECOND).await;
        let ack = pop(&scene).await[0].ack();
        let response = scene.request(RequestCode::ACK_MESSAGE, &ack).await;
        assert_eq!(response.response_code(), ResponseCode::SYSTEM_BUSY);
        for retries in [1, 2] {
            assert!(chaos(&scene).report().findings.is_empty());
            scene.control.sleep(11 * SECOND).await;
            assert_eq!(deliveries(&pop(&scene).await), [("a", retries)]);
        }
        assert_eq!(faults(&scene), [FaultKind::LostAck]);
        assert_eq!(findings(&scene).await, [FindingKind::LeaseExpired]);
    });
}

#[test]
fn lost_ack_reaches_a_grpc_consumer() {
    run(7, chaotic("lost-ack=100", 1), async |scene| {
        let sdk = connect_sdk(&scene).await;
        sdk.send(message("a", |_| ())).await;
        assert_ne!(sdk.ack(&sdk.receive(5).await[0]).await, Code::OK);
        let redelivered = sdk.receive(20).await;
        assert_eq!(attempts(&redelivered), [("a", 2)]);
        assert_eq!(sdk.ack(&redelivered[0]).await, Code::OK);
        assert!(findings(&scene).await.is_empty());
    });
}

#[test]
fn rebalance_lists_a_phantom_and_drops_oneway_commits_for_a_second() {
    run(8, chaotic("rebalance=100", 1), async |scene| {
        let inbox = Arc::new(Inbox::default());
        let scene = scene.serving_client(inbox.clone());
        scene.send("without consumers").await;
        scene.ask(heartbeat("one")).await;
        scene.commit("CG", 0).await;
        scene.control.sleep(SECOND).await;
        inbox.0.lock().clear();
        scene.send("a").await;
        for (members, committed) in [(2, 0), (1, 1)] {
            scene.commit_oneway("CG", 1).await;
            let query =
                request(RequestCode::GET_CONSUMER_LIST_BY_GROUP, &json!({ "consumerGroup": "CG" }));
            let list =
                GetConsumerListByGroupResponseBody::decode(&scene.ask(query).await.body).unwrap();
            assert_eq!(list.consumer_id_list.len(), members);
            scene.control.sleep(2 * SECOND).await;
            assert_eq!(scene.committed("CG").await, Ok(committed));
        }
        assert_eq!(inbox.count(RequestCode::NOTIFY_CONSUMER_IDS_CHANGED), 2);
        assert_eq!(faults(&scene), [FaultKind::Rebalance]);
    });
}

#[test]
fn failover_is_requested_at_most_once_in_ten_seconds() {
    run(9, chaotic("failover=100", 1), async |scene| {
        let chaos = chaos(&scene);
        for is_expected in [true, false, true] {
            scene.send("a").await;
            let first = race(chaos.failover_requested(), scene.control.sleep(11 * SECOND)).await;
            assert_eq!(matches!(first, Either::Left(())), is_expected);
        }
        assert_eq!(faults(&scene), [FaultKind::Failover; 2]);
    });
}

#[test]
fn speed_divides_levels_timers_and_retries() {
    run(10, chaotic("none", 1_000), async |scene| {
        scene.send_as(&send_header("DELAY\u{1}16"), "30 minutes").await;
        scene.send_as(&send_header("TIMER_DELAY_SEC\u{1}2700"), "45 minutes").await;
        for delivered in [0, 1, 2] {
            assert_eq!(count(&scene, TOPIC).await, delivered);
        }
        let messages = all(&scene, TOPIC).await;
        for (failed, delay_level) in messages.iter().zip([0, -1]) {
            let header = ConsumerSendMsgBackRequestHeader {
                group: "CG".into(),
                offset: failed.physical_offset.0 as i64,
                delay_level,
                ..Default::default()
            };
            scene.request(RequestCode::CONSUMER_SEND_MSG_BACK, &header).await;
        }
        assert_eq!(count(&scene, "%RETRY%CG").await, 1);
        assert_eq!(findings(&scene).await, [FindingKind::DeadLetters]);
    });
}

#[test]
fn mixed_tags_a_silent_checker_and_a_misspelled_topic_are_findings() {
    run(11, chaotic("none", 1_000), async |scene| {
        let scene = scene.serving_client(Arc::new(Inbox::default()));
        scene.ask(request(RequestCode::AUTO_CREATE_TOPIC, &json!({ "topic": TOPIC }))).await;
        scene.ask(heartbeat("one")).await;
        let mut data = HeartbeatData::decode(&heartbeat("two").body).unwrap();
        data.consumer_data_set[0].subscription_data_set =
            vec![SubscriptionData::for_tags(TOPIC, "TagB").unwrap()];
        let other = scene.another_client();
        other.ask(heartbeat("two").with_body(data.encode())).await;
        let header =
            SendMessageRequestHeader { topic: "TopicTests".into(), ..half_header(HALF_ID) };
        scene.send_as(&header, "a").await;
        scene.control.sleep(4 * SECOND).await;
        let expected = [
            FindingKind::DifferentSubscriptions,
            FindingKind::CheckerSilent,
            FindingKind::PendingTransactions,
            FindingKind::SimilarTopic,
        ];
        assert_eq!(findings(&scene).await, expected);
    });
}

#[test]
fn route_query_creates_the_topics_that_the_settings_allow() {
    const NAMESRV: &str = "broker:9876";
    for auto_create_topic in [true, false] {
        let config = BrokerConfig {
            auto_create_topic,
            namesrv: vec![NAMESRV.to_owned()],
            ..chaotic("none", 1)
        };
        run(12, config, async |scene| {
            let runtime = scene.control.runtime(&scene.broker);
            let chaos = chaos(&scene);
            scene.control.spawn_on(&scene.broker, async move {
                let config =
                    NamesrvConfig { listen: NAMESRV.to_owned(), ..NamesrvConfig::default() };
                let namesrv = Namesrv::start(&runtime, config).await.unwrap();
                namesrv.set_topic_creator(move |topic| chaos.create_topic(topic));
            });
            scene.control.sleep(40 * SECOND).await;
            for (topic, exists) in [(TOPIC, auto_create_topic), ("%RETRY%CG", true), ("a b", false)]
            {
                let query =
                    request(RequestCode::GET_ROUTEINFO_BY_TOPIC, &json!({ "topic": topic }));
                let remoting = scene.remoting.clone();
                let querying = async move { remoting.request(NAMESRV, query, 3 * SECOND).await };
                let response = scene.control.on(&scene.client, querying).await.unwrap().unwrap();
                assert_eq!(response.response_code() == ResponseCode::SUCCESS, exists, "{topic}");
            }
        });
    }
}

#[test]
fn report_lists_exactly_the_faults_that_a_correct_application_observes() {
    const FAULTS: &str = "duplicate,unknown-outcome=15,lost-response=10,weak-ack=20,lost-commit,\
                          early-check=50,lost-ack=50,rejected-send=50";
    const HOUR_MS: u64 = 3_600_000;
    for (seed, speed) in (1..=16).zip([300, 1_000, 7_000, Plan::SPEED_MAX].into_iter().cycle()) {
        let plan = Plan::new(seed).with_faults(FAULTS.parse().unwrap()).with_speed(speed).unwrap();
        let speed = u64::from(speed);
        let config = BrokerConfig {
            chaos: Some(Chaos::new(plan)),
            // Every check is then an injected fault.
            transaction_timeout_ms: HOUR_MS * speed,
            ..config(FlushMode::Async)
        };
        run(seed, config, async |scene| {
            let runtime = scene.control.runtime(&scene.broker);
            let address = scene.config.listen.clone();
            let chaos = chaos(&scene);
            let running = scene.control.on(&scene.broker, async move {
                let observed = Application::new(&runtime, address, speed).run(18).await.unwrap();
                (observed, chaos.finish().await)
            });
            let (observed, report) = running.await.unwrap();
            let mut reported =
                Vec::from_iter(report.faults.iter().map(|fault| (fault.number, fault.fault)));
            reported.sort_unstable();
            assert_eq!(reported, observed, "seed {seed}");
            assert_eq!(observed[0].0, 0, "the first message has no fault with seed {seed}");
            let delays = report.shortened_delays.iter();
            let delays = Vec::from_iter(delays.map(|delay| (delay.requested_ms, delay.applied_ms)));
            assert_eq!(delays, [(DELAY_MS, DELAY_MS.div_ceil(speed))]);
            assert!(report.is_complete && report.findings.is_empty(), "{:?}", report.findings);
        });
    }
}
