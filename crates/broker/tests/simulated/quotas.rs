//! Quotas on sends and reads, over remoting and gRPC, and across changes of the leader.

use std::time::Duration;

use broker::{BrokerConfig, Limits};
use futures_util::future::{join, join_all};
use grpc::proto::{Code, Method, Resource, SendMessageRequest};
use hotfire_client::health::Kind;
use hotfire_client::{Client, ClientConfig, Producer, ProducerConfig, Quota, QuotaKind};
use message::Message;
use namesrv::NamesrvConfig;
use protocol::body::QuotaList;
use protocol::header::{
    PopMessageRequestHeader, PullMessageRequestHeader, SendMessageRequestHeader,
};
use protocol::{RemotingCommand, RequestCode, ResponseCode};
use sim::Control;
use store::FlushMode;

use crate::access_scene::{ACCOUNTS, FILE, credentials};
use crate::grpc::run_with_sdk;
use crate::metrics::{config_with_metrics, get};
use crate::scene::{
    SECOND, Scene, TOPIC, config, pull_header, run, send_header, send_request, spawn_broker,
};
use crate::sdk::{Sdk, message, receive_request};
use crate::{deployment, pop};

const BROKER: &str = "broker:10911";
const OK: ResponseCode = ResponseCode::SUCCESS;
const REJECTED: ResponseCode = ResponseCode::FLOW_CONTROL;

/// Returns a quota with the limits for sent messages, sent bytes and read bytes. Zero is no limit.
fn quota(kind: QuotaKind, name: &str, limits: [u64; 3]) -> Quota {
    let mut quota = Quota::new(kind, name);
    [quota.send_messages, quota.send_bytes, quota.read_bytes] =
        limits.map(|limit| Some(limit).filter(|it| *it > 0));
    quota
}

fn change(code: RequestCode, quota: &Quota) -> RemotingCommand {
    RemotingCommand::request_without_header(code).with_body(quota.encode())
}

/// Sets a quota, whose bucket is full on return.
async fn set(scene: &Scene, quota: &Quota) {
    assert_eq!(scene.ask(change(RequestCode::SET_QUOTA, quota)).await.response_code(), OK);
    scene.control.sleep(3 * SECOND).await;
}

fn send_to(topic: &str, body: &str) -> RemotingCommand {
    send_request(&SendMessageRequestHeader { topic: topic.into(), ..send_header("") }, body)
}

/// Runs `action`, and returns its result with the simulated time that it took, in ms.
async fn timed<T>(control: &Control, action: impl Future<Output = T>) -> (T, u128) {
    let clock = control.runtime(&control.node("client")).clock;
    let began = clock.monotonic();
    (action.await, clock.monotonic().since(began).as_millis())
}

/// Pipelines `requests` on a new connection. Returns each response with its latency in ms.
async fn burst(
    control: &Control,
    address: &str,
    requests: Vec<RemotingCommand>,
) -> Vec<(RemotingCommand, u128)> {
    let (node, address) = (control.node("client"), address.to_owned());
    let runtime = control.runtime(&node);
    let sending = async move {
        let client = remoting::Client::new((&runtime).into(), None, Default::default());
        let connection = &client.connection(&address).await.expect("a connection");
        let (clock, began) = (&runtime.clock, runtime.clock.monotonic());
        let send = |request| async move {
            let response = connection.request(request, 3 * SECOND).await.expect("a response");
            (response, clock.monotonic().since(began).as_millis())
        };
        join_all(requests.into_iter().map(send)).await
    };
    control.on(&node, sending).await.expect("the client is running")
}

fn count(responses: &[(RemotingCommand, u128)], code: ResponseCode) -> usize {
    responses.iter().filter(|(response, _)| response.response_code() == code).count()
}

async fn counter(scene: &Scene, metric: &str, labels: &str) -> u64 {
    let (_, page) = get(scene, "/metrics").await;
    let line = page.lines().find(|it| it.starts_with(metric) && it.contains(labels));
    line.and_then(|it| it.rsplit(' ').next()?.parse().ok()).unwrap_or_else(|| panic!("{page}"))
}

#[test]
fn both_send_paths_delay_and_then_reject_without_delaying_other_topics() {
    // A send without a queue ID takes the ordinary path.
    for queue_id in [0, -1] {
        run(1, config_with_metrics(), async |scene| {
            let header = SendMessageRequestHeader { queue_id, ..send_header("") };
            burst(&scene.control, BROKER, vec![send_to(TOPIC, "x"), send_to("Other", "x")]).await;
            set(&scene, &quota(QuotaKind::Topic, TOPIC, [10, 0, 0])).await;
            let mut requests = vec![send_request(&header, "x"); 50];
            requests.push(send_to("Other", "x"));
            let mut responses = burst(&scene.control, BROKER, requests).await;
            let (other, other_ms) = responses.pop().unwrap();
            assert!(other.response_code() == OK && other_ms < 300, "{other:?} {other_ms}");
            let stored = count(&responses, OK);
            assert!((20..=21).contains(&stored) && count(&responses, REJECTED) == 50 - stored);
            for (response, ms) in responses.iter().filter(|it| it.0.response_code() == REJECTED) {
                assert!((1_000..1_300).contains(ms), "{ms}");
                assert!(response.remark.as_ref().unwrap().starts_with("[QUOTA] topic TopicTest"));
                assert!(response.ext_fields.get(Quota::RETRY_AFTER_FIELD).is_some());
            }
            let held = responses.iter().filter(|it| it.0.response_code() == OK && it.1 > 450);
            assert!((5..=8).contains(&held.count()));

            scene.control.sleep(3 * SECOND).await;
            scene.tell(vec![send_request(&header, "x"); 50]).await;
            scene.control.sleep(3 * SECOND).await;
            let labels = r#"kind="topic",name="TopicTest""#;
            let rejected = counter(&scene, "hotfire_quota_rejected_total", labels).await;
            let delayed = counter(&scene, "hotfire_quota_delayed_total", labels).await;
            assert!((58..=60).contains(&rejected) && (20..=22).contains(&delayed));
            let mut end = 0;
            for queue_id in 0..4 {
                let header = PullMessageRequestHeader { queue_id, ..pull_header(0) };
                end += scene.pull_as(header).await.header.max_offset;
            }
            assert_eq!(end, 101 - rejected as i64);

            let sequential = async {
                for _ in 0..40 {
                    assert_eq!(scene.send_as(&header, "x").await.code, OK);
                }
            };
            let ((), ms) = timed(&scene.control, sequential).await;
            assert!((2_900..3_300).contains(&ms), "{ms}");
        });
    }
}

#[test]
fn defaults_apply_to_each_name_and_the_strictest_limit_wins() {
    run(2, config(FlushMode::Async), async |scene| {
        let stored = async |topic: &str, body: &str| {
            scene.control.sleep(3 * SECOND).await;
            count(&burst(&scene.control, BROKER, vec![send_to(topic, body); 40]).await, OK)
        };
        scene.commit("CG", 0).await;
        for topic in ["A", "B"] {
            assert_eq!(stored(topic, "x").await, 40);
        }
        set(&scene, &quota(QuotaKind::Topic, "*", [5, 0, 0])).await;
        set(&scene, &quota(QuotaKind::Topic, "B", [0, 1_000, 0])).await;
        for (topic, len, expected) in [("A", 500, 10), ("B", 1, 10), ("B", 500, 4)] {
            let stored = stored(topic, &"x".repeat(len)).await;
            assert!((expected..=expected + 1).contains(&stored), "{topic} {len}: {stored}");
        }
        set(&scene, &quota(QuotaKind::Group, "PG", [1, 0, 0])).await;
        assert!((2..=3).contains(&stored("A", "x").await));
        scene.try_ask(RemotingCommand::request(RequestCode::PULL_MESSAGE, &pull_header(0))).await;
        assert_eq!(stored("%RETRY%CG", "x").await, 40, "send-backs are never limited");
        for (kind, name) in [(QuotaKind::Topic, "*"), (QuotaKind::Group, "PG")] {
            scene.ask(change(RequestCode::DELETE_QUOTA, &Quota::new(kind, name))).await;
        }
        assert_eq!(stored("A", "x").await, 40);
    });
}

#[test]
fn invalid_quota_changes_nothing_and_a_valid_one_survives_a_restart() {
    run(3, config(FlushMode::Sync), async |scene| {
        let valid = quota(QuotaKind::Account, "the-shop", [1, 2, 3]);
        set(&scene, &valid).await;
        let mut invalid = valid.clone();
        invalid.send_bytes = Some(0);
        let response = scene.ask(change(RequestCode::SET_QUOTA, &invalid)).await;
        assert_eq!(response.response_code(), ResponseCode::INVALID_PARAMETER);
        assert!(response.remark.unwrap().contains("send-bytes is 0"));
        // The second restart loads the quota from a snapshot instead of the log.
        for _ in 0..2 {
            let _broker = scene.power_cycle().await;
            let list = RemotingCommand::request_without_header(RequestCode::GET_QUOTAS);
            let list = QuotaList::decode(&scene.ask(list).await.body).unwrap();
            assert_eq!(list.quotas, std::slice::from_ref(&valid));
            scene.control.sleep(30 * SECOND).await;
        }
    });
}

#[test]
fn reads_wait_inside_their_long_poll_and_are_otherwise_rejected() {
    run_with_sdk(4, async |scene, sdk| {
        let (control, large) = (&scene.control, "x".repeat(3_000));
        for _ in 0..12 {
            scene.send(&large).await;
        }
        set(&scene, &quota(QuotaKind::Group, "CG", [0, 0, 1_000])).await;
        let pull = |sys_flag, suspend_timeout_millis| {
            let header = PullMessageRequestHeader {
                max_msg_nums: 1,
                sys_flag,
                suspend_timeout_millis,
                ..pull_header(0)
            };
            RemotingCommand::request(RequestCode::PULL_MESSAGE, &header)
        };
        let pop = |poll_time| {
            let header = PopMessageRequestHeader {
                max_msg_nums: 1,
                poll_time,
                invisible_time: 600_000,
                ..pop::header()
            };
            RemotingCommand::request(RequestCode::POP_MESSAGE, &header)
        };
        // Each message is worth about 3.2 s, and the first leaves a debt of 2.2 s.
        for (request, code, range) in [
            (pull(4, 0), OK, 0..200),
            (pull(4, 0), REJECTED, 0..200),
            (pop(0), REJECTED, 0..200),
            (pull(6, 1_000), REJECTED, 1_000..1_200),
            (pull(6, 15_000), OK, 900..1_400),
            (pop(15_000), OK, 3_000..3_400),
        ] {
            let (response, ms) = timed(control, scene.ask(request)).await;
            assert!(response.response_code() == code && range.contains(&ms), "{response:?} {ms}");
        }
        scene.commit("CG", 1).await;
        let receive = |seconds| {
            let mut request = receive_request(TOPIC, seconds);
            request.batch_size = 1;
            timed(control, sdk.try_receive(request))
        };
        assert_eq!(receive(0).await.0.0, Code::TOO_MANY_REQUESTS);
        let ((code, _), ms) = receive(20).await;
        assert!(code == Code::OK && (2_500..3_400).contains(&ms), "{code:?} {ms}");

        let delete = async {
            control.sleep(SECOND / 2).await;
            scene.ask(change(RequestCode::DELETE_QUOTA, &Quota::new(QuotaKind::Group, "CG"))).await
        };
        let ((response, ms), _) = join(timed(control, scene.ask(pull(6, 15_000))), delete).await;
        assert!(response.response_code() == OK && ms < 1_300, "{response:?} {ms}");
    });
}

#[test]
fn shutdown_rejects_a_read_that_waits_for_its_quota() {
    run(17, BrokerConfig { listen: BROKER.into(), ..config(FlushMode::Sync) }, async |scene| {
        scene.send(&"x".repeat(3_000)).await;
        let broker = scene.restart().await;
        set(&scene, &quota(QuotaKind::Group, "CG", [0, 0, 1_000])).await;
        let header = PullMessageRequestHeader {
            sys_flag: 6,
            suspend_timeout_millis: 15_000,
            ..pull_header(0)
        };
        let pull = || scene.ask(RemotingCommand::request(RequestCode::PULL_MESSAGE, &header));
        // This pull leaves a debt of about 2.2 s.
        assert_eq!(pull().await.response_code(), OK);
        let shutdown = async {
            scene.control.sleep(SECOND / 2).await;
            scene.control.on(&scene.broker, async move { broker.shutdown().await }).await
        };
        let (response, ended) = join(pull(), shutdown).await;
        assert_eq!(response.response_code(), REJECTED);
        ended.expect("the node is running").expect("the shutdown is clean");
    });
}

#[test]
fn group_within_its_share_reads_during_the_debt_of_another_group() {
    run(8, config(FlushMode::Async), async |scene| {
        scene.send(&"x".repeat(6_000)).await;
        scene.send("x").await;
        set(&scene, &quota(QuotaKind::Topic, TOPIC, [0, 0, 1_000])).await;
        for (group, offset, code) in [
            ("replay", 0, OK),
            ("replay", 1, REJECTED),
            ("live", 1, OK),
            ("live", 0, OK),
            ("live", 1, REJECTED),
        ] {
            let header = PullMessageRequestHeader {
                consumer_group: group.into(),
                max_msg_nums: 1,
                sys_flag: 4,
                ..pull_header(offset)
            };
            let pull = RemotingCommand::request(RequestCode::PULL_MESSAGE, &header);
            assert_eq!(scene.ask(pull).await.response_code(), code, "{group} {offset}");
        }
    });
}

#[test]
fn long_polls_wait_for_debt_that_arose_while_they_were_held() {
    run_with_sdk(10, async |scene, _| {
        let control = &scene.control;
        scene.ask(send_to("Other", &"x".repeat(3_000))).await;
        set(&scene, &quota(QuotaKind::Group, "CG", [0, 0, 1_000])).await;
        let pull = |topic: &str, suspend_timeout_millis| {
            let header = PullMessageRequestHeader {
                topic: topic.into(),
                sys_flag: 6,
                suspend_timeout_millis,
                ..pull_header(0)
            };
            RemotingCommand::request(RequestCode::PULL_MESSAGE, &header)
        };
        let header = PopMessageRequestHeader { poll_time: 15_000, ..pop::header() };
        let pop = RemotingCommand::request(RequestCode::POP_MESSAGE, &header);
        let polls = [pull(TOPIC, 1_500), pull(TOPIC, 15_000), pop];
        let polls = join_all(polls.map(|request| timed(control, scene.ask(request))));
        let traffic = async {
            control.sleep(SECOND / 2).await;
            // This pull leaves a debt of about 2.2 s.
            assert_eq!(scene.ask(pull("Other", 0)).await.response_code(), OK);
            scene.send("x").await;
        };
        let (responses, ()) = join(polls, traffic).await;
        assert_eq!(responses[0].0.response_code(), ResponseCode::PULL_NOT_FOUND);
        for (response, ms) in &responses[1..] {
            assert!(
                response.response_code() == OK && (2_500..3_400).contains(ms),
                "{response:?} {ms}"
            );
        }
    });
}

#[test]
fn held_grpc_sends_leave_the_request_memory_to_other_tenants() {
    // Two requests of 40 kB fill the connection's share of this memory.
    let mut limits = Limits::default();
    limits.grpc_budget_len = 512 << 10;
    limits.simulate();
    for lengths in [vec![40_000], vec![40_000, 1]] {
        run_with_sdk(11, async |scene, sdk| {
            for topic in ["A", "B"] {
                scene.ask(send_to(topic, "x")).await;
                set(&scene, &quota(QuotaKind::Topic, topic, [0, 20_000, 0])).await;
            }
            let held = ["A", "B"].map(|topic| {
                let messages = lengths.iter().map(|len: &usize| {
                    let mut sent = message(&format!("{topic}{len}"), |_| ());
                    sent.topic = Resource::named(topic);
                    sent.body = "x".repeat(*len).into();
                    sent
                });
                let request = SendMessageRequest { messages: messages.collect() };
                timed(&scene.control, sdk.code(Method::SendMessage, request))
            });
            let other = async {
                scene.control.sleep(SECOND / 2).await;
                sdk.try_send(message("x", |_| ())).await
            };
            let (held, other) = join(join_all(held), other).await;
            assert_eq!(other, Code::OK, "{lengths:?}");
            assert!(held.iter().all(|(code, ms)| *code == Code::OK && *ms > 900), "{held:?}");
        });
    }
    Limits::default().simulate();
}

#[test]
fn follower_holds_responses_without_permits_and_paces_large_sends() {
    deployment::run(9, async |cluster| {
        let control = &cluster.control;
        cluster.start_namesrv("namesrv", NamesrvConfig::default()).await;
        for at in 0..3 {
            cluster.start(at, BrokerConfig { sends_in_flight_max: 10, ..cluster.member(at, 3) });
        }
        cluster.sleep(20).await;
        let follower = &cluster.address(2, 10911);
        let set = change(RequestCode::SET_QUOTA, &quota(QuotaKind::Topic, TOPIC, [0, 1_000, 0]));
        for request in [send_to(TOPIC, "x"), send_to("Other", "x"), set] {
            assert_eq!(cluster.request(follower, request).await.response_code(), OK);
        }
        cluster.sleep(3).await;
        // The connection has one permit, and each send leaves a debt of about 2.2 s.
        for len in [3_200, 2_200] {
            let large = timed(control, cluster.request(follower, send_to(TOPIC, &"x".repeat(len))));
            let other = async {
                control.sleep(SECOND / 2).await;
                cluster.request(follower, send_to("Other", "x")).await
            };
            let ((response, ms), other) = join(large, other).await;
            assert!(
                response.response_code() == OK && (2_000..2_700).contains(&ms),
                "{response:?} {ms}"
            );
            assert_eq!(other.response_code(), OK);
        }
    });
}

#[test]
fn followers_and_grpc_charge_the_original_account_and_the_next_leader_keeps_the_quota() {
    deployment::run(5, async |cluster| {
        let control = &cluster.control;
        cluster.start_namesrv("namesrv", NamesrvConfig::default()).await;
        for at in 0..3 {
            control.lay_file(&cluster.node(at), FILE, ACCOUNTS.as_bytes()).unwrap();
            let (acl_file, grpc_listen) = (Some(FILE.into()), Some(cluster.address(at, 8081)));
            let config = cluster.member(at, 3);
            cluster.start(
                at,
                BrokerConfig { acl_file, grpc_listen, sends_in_flight_max: 500, ..config },
            );
        }
        cluster.sleep(20).await;
        let signed = |account, mut request| {
            credentials(account).sign(&mut request);
            request
        };
        let follower = &cluster.address(2, 10911);
        let set = change(RequestCode::SET_QUOTA, &quota(QuotaKind::Account, "the-shop", [5, 0, 0]));
        let denied = cluster.request(follower, signed("the-shop", set.clone())).await;
        assert_eq!(denied.response_code(), ResponseCode::NO_PERMISSION);
        for request in [set, send_to(TOPIC, "x")] {
            assert_eq!(
                cluster.request(follower, signed("the-root", request)).await.response_code(),
                OK
            );
        }
        let [limited, free] = ["the-shop", "the-root"].map(|it| signed(it, send_to(TOPIC, "x")));
        let flood = async || {
            cluster.sleep(3).await;
            let mut requests = vec![limited.clone(); 40];
            requests.push(free.clone());
            let mut responses = burst(control, follower, requests).await;
            let (other, ms) = responses.pop().unwrap();
            assert!(other.response_code() == OK && ms < 300, "{other:?} {ms}");
            let stored = count(&responses, OK);
            assert!((10..=11).contains(&stored) && count(&responses, REJECTED) == 40 - stored);
        };
        flood().await;
        let responses = burst(control, follower, vec![limited.clone(); 100]).await;
        let busy = count(&responses, ResponseCode::SYSTEM_BUSY);
        assert!((40..=50).contains(&busy), "a connection may use 50 permits, but {busy} were busy");

        cluster.sleep(3).await;
        let sdk =
            Sdk::connect(control, &cluster.address(2, 8081), Some(credentials("the-shop"))).await;
        let codes = join_all((0..30).map(|_| sdk.try_send(message("x", |_| ())))).await;
        let count = |code| codes.iter().filter(|it| **it == code).count();
        assert!((10..=11).contains(&count(Code::OK)), "{codes:?}");
        assert_eq!(count(Code::OK) + count(Code::TOO_MANY_REQUESTS), 30);

        control.kill(&cluster.node(0));
        cluster.sleep(15).await;
        flood().await;
    });
}

/// Runs `test` with a Rust client on the client's node.
async fn with_client<F>(scene: &Scene, test: impl FnOnce(Scene, Client) -> F + Send + 'static)
where
    F: Future<Output = ()> + Send + 'static,
{
    let (runtime, inner) = (scene.control.runtime(&scene.client), scene.clone());
    let config = ClientConfig::new(vec!["namesrv:9876".into()]);
    let running = async move { test(inner, Client::start(&runtime, config)).await };
    scene.control.on(&scene.client, running).await.expect("the client is running");
}

#[test]
fn producer_retries_after_the_suggested_delay_or_reports_a_definite_rejection() {
    run(6, config(FlushMode::Async), async |scene| {
        scene.send("creates the topic").await;
        set(&scene, &quota(QuotaKind::Topic, TOPIC, [0, 1_000, 0])).await;
        with_client(&scene, async |scene, client| {
            let producer = Producer::start(&client, "PG", ProducerConfig::default()).unwrap();
            let mut results = Vec::new();
            // The large message leaves a debt of 1.5 s, and then of 9 s.
            for len in [2_500, 10_000] {
                scene.tell(vec![send_to(TOPIC, &"x".repeat(len))]).await;
                scene.control.sleep(Duration::from_millis(50)).await;
                results.push(producer.send(Message::new(TOPIC, "x")).await);
                scene.control.sleep(3 * SECOND).await;
            }
            assert_eq!(results[0].as_ref().unwrap().attempts.len(), 2);
            let error = results[1].as_ref().unwrap_err();
            assert!(
                matches!(error, hotfire_client::SendError::Rejected { code: REJECTED, .. }),
                "{error}"
            );
            assert_eq!(error.attempts().len(), 1);
        })
        .await;
    });
}

#[test]
fn producer_does_not_retry_a_send_that_would_be_held_beyond_its_timeout() {
    run(12, config(FlushMode::Async), async |scene| {
        scene.send("creates the topic").await;
        set(&scene, &quota(QuotaKind::Topic, TOPIC, [0, 1_000, 0])).await;
        with_client(&scene, async |scene, client| {
            let producer = Producer::start(&client, "PG", ProducerConfig::default()).unwrap();
            // The retry would start after 1.3 s, and be held for 2.4 s.
            scene.tell(vec![send_to(TOPIC, &"x".repeat(2_350))]).await;
            scene.control.sleep(Duration::from_millis(50)).await;
            let error = producer.send(Message::new(TOPIC, "x".repeat(2_400))).await.unwrap_err();
            assert!(
                matches!(error, hotfire_client::SendError::Rejected { code: REJECTED, .. }),
                "{error}"
            );
        })
        .await;
    });
}

#[test]
fn join_copies_quotas_and_the_cluster_check_reports_a_difference() {
    run(7, config(FlushMode::Async), async |scene| {
        scene.send("creates the topic").await;
        let (name, listen) = ("broker-b".into(), "other:10911".into());
        let config = BrokerConfig { name, listen, ..scene.config.clone() };
        spawn_broker(&scene.control, &scene.control.node("other"), config);
        set(&scene, &quota(QuotaKind::Group, "*", [0, 0, 9])).await;
        with_client(&scene, async |_, client| {
            let admin = client.admin();
            admin.join(&admin.plan_join("broker-b", false).await.unwrap()).await.unwrap();
            let copied = admin.quotas_at("other:10911").await.unwrap();
            assert_eq!(copied, [quota(QuotaKind::Group, "*", [0, 0, 9])]);
            for expected in [0, 2] {
                let findings = admin.check_cluster().await.unwrap().findings;
                let count = findings.iter().filter(|it| it.kind == Kind::QuotaDiffers).count();
                assert_eq!(count, expected, "{findings:?}");
                admin.delete_quota_at(BROKER, QuotaKind::Group, "*").await.unwrap();
            }
        })
        .await;
    });
}
