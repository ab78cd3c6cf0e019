//! Adding a broker to a cluster, and retiring it.

use broker::BrokerConfig;
use hotfire_client::DecommissionState::{self, Closed, Done, Draining, Off};
use hotfire_client::{
    AccessRule, AccountChange, Client, ClientConfig, ConsumeMode, DecommissionOptions,
    DelayedQuery, GroupChange, JoinAction, ScalingError, TransactionState,
};
use message::{MessageExt, MessageQueue};
use protocol::body::{DecommissionRequestBody, TopicConfig};
use protocol::header::{ConsumerSendMsgBackRequestHeader, SendMessageRequestHeader};
use protocol::{RemotingCommand, RequestCode, ResponseCode};
use serde_json::json;
use store::FlushMode;

use crate::access_scene::{ACCOUNTS, FILE, credentials};
use crate::dead_letters::{HOSTS, replica};
use crate::retry::all;
use crate::scene::{
    SECOND, Scene, TOPIC, commit_header, config, run, run_with_file, send_header, send_request,
    spawn_broker,
};

/// The addresses of the scene's `broker-a`, and of `broker-b`.
const A: &str = "broker:10911";
const B: &str = "other:10911";
const IN_AN_HOUR: &str = "TIMER_DELAY_SEC\u{1}3600\u{2}UNIQ_KEY\u{1}LATER";

/// Starts `broker-b`, and runs `test` with an administrator's client.
async fn with_second_broker<F>(
    scene: &Scene,
    test: impl FnOnce(Scene, Client) -> F + Send + 'static,
) where
    F: Future<Output = ()> + Send + 'static,
{
    let node = scene.control.node("other");
    let accounts = b"accounts: [{accessKey: the-root, secretKey: 12345678, admin: true},
        {accessKey: the-shop, secretKey: outdated, defaultTopicPerm: PUB}]";
    scene.control.lay_file(&node, FILE, accounts).unwrap();
    let config = BrokerConfig { name: "broker-b".into(), listen: B.into(), ..scene.config.clone() };
    spawn_broker(&scene.control, &node, config);
    scene.control.sleep(2 * SECOND).await;
    with_client(scene, test).await;
}

async fn with_client<F>(scene: &Scene, test: impl FnOnce(Scene, Client) -> F + Send + 'static)
where
    F: Future<Output = ()> + Send + 'static,
{
    let (runtime, inner) = (scene.control.runtime(&scene.client), scene.clone());
    let config = ClientConfig {
        credentials: Some(credentials("the-root")),
        ..ClientConfig::new(vec!["namesrv:9876".into()])
    };
    let running = async move { test(inner, Client::start(&runtime, config)).await };
    scene.control.on(&scene.client, running).await.expect("the client is running");
}

async fn create(client: &Client, address: &str, name: &str, kind: &str, queues: u32) {
    let attributes = [("message.type".to_owned(), kind.to_owned())].into();
    let config = TopicConfig { attributes, ..state::topics::plain(name, queues, 6) };
    client.admin().put_topic_at(address, &config).await.unwrap();
}

fn options(timeout_s: u32) -> DecommissionOptions {
    let mut options = DecommissionOptions::default();
    (options.route_wait, options.timeout) = (SECOND, timeout_s * SECOND);
    options
}

async fn send_back(scene: &Scene, message: &MessageExt, delay_level: i32) -> ResponseCode {
    let offset = message.physical_offset.0 as i64;
    let header = ConsumerSendMsgBackRequestHeader {
        offset,
        group: "CG".into(),
        delay_level,
        ..Default::default()
    };
    scene.request(RequestCode::CONSUMER_SEND_MSG_BACK, &header).await.response_code()
}

async fn set_state(scene: &Scene, state: DecommissionState) -> ResponseCode {
    let mut body = DecommissionRequestBody::default();
    (body.broker, body.state) = ("broker-a".into(), state);
    let request = RemotingCommand::request_without_header(RequestCode::SET_DECOMMISSION_STATE);
    scene.ask(request.with_body(body.encode())).await.response_code()
}

/// Returns the topic, ID, due time and retry count of each delayed message.
async fn delayed(client: &Client, address: &str) -> Vec<(String, String, u64, u32)> {
    let query = DelayedQuery { count_max: 100, ..Default::default() };
    let list = client.delayed_at(address, &query).await.unwrap().messages;
    list.into_iter().map(|it| (it.topic, it.msg_id, it.due_ms, it.reconsume_times)).collect()
}

#[test]
fn join_copies_accounts_settings_groups_and_offsets_but_no_fifo_topic() {
    let config = BrokerConfig { acl_file: Some(FILE.into()), ..config(FlushMode::Sync) };
    run_with_file(1, config, Some((FILE, ACCOUNTS)), async |scene| {
        with_second_broker(&scene, async |scene, client| {
            let admin = client.admin();
            create(&client, A, TOPIC, "PRIORITY", 3).await;
            create(&client, A, "Ledger", "FIFO", 1).await;
            let retries = GroupChange { max_retries: Some(3), ..Default::default() };
            let group = admin.change_group_at(A, "CG", &retries).await.unwrap();
            admin.set_consume_mode_at(A, "CG", TOPIC, ConsumeMode::Pop).await.unwrap();
            scene.signing_client("the-shop", "12345678").commit("CG", 0).await;
            let grant = vec![AccessRule::topic("T=PUB@192.0.2.{1,2}").unwrap()];
            let change = AccountChange { disabled: Some(true), grant, ..Default::default() };
            admin.update_account_at(A, "the-guest", &change).await.unwrap();
            admin
                .change_settings_at(A, &[("transactionCheckMax".into(), "7".into())])
                .await
                .unwrap();

            admin.join(&admin.plan_join("broker-b", false).await.unwrap()).await.unwrap();
            assert_eq!(admin.accounts_at(B).await.unwrap(), admin.accounts_at(A).await.unwrap());
            assert_eq!(admin.settings_at(B).await.unwrap()["transactionCheckMax"], "7");
            assert_eq!(admin.group_at(B, "CG").await.unwrap(), Some(group));
            assert_eq!(admin.groups_of_at(B, TOPIC).await.unwrap(), ["CG"]);
            assert_eq!(
                admin.pop_subscriptions_at(B).await.unwrap(),
                Some([("CG".into(), TOPIC.into())].into())
            );
            for (include_fifo, action) in [(false, JoinAction::Skip), (true, JoinAction::Create)] {
                let plan = admin.plan_join("broker-b", include_fifo).await.unwrap();
                let steps: Vec<_> = plan.steps.iter().map(|it| (it.action, &*it.name)).collect();
                assert_eq!(steps, [(action, "Ledger")]);
            }
        })
        .await;
    });
}

#[test]
fn decommission_moves_pending_messages_once_and_waits_for_the_rest() {
    run(2, config(FlushMode::Sync), async |scene| {
        with_second_broker(&scene, async |scene, client| {
            let admin = client.admin();
            create(&client, A, TOPIC, "MIXED", 4).await;
            create(&client, B, TOPIC, "MIXED", 1).await;
            for key in ["A", "B", "C"] {
                scene.send_as(&send_header(&format!("UNIQ_KEY\u{1}{key}")), key).await;
            }
            let soon = SendMessageRequestHeader {
                queue_id: 3,
                ..send_header("TIMER_DELAY_SEC\u{1}20\u{2}UNIQ_KEY\u{1}SOON")
            };
            // The limits of JSON requests must not apply to a moved message.
            scene.send_as(&soon, &"{".repeat(40_000)).await;
            scene.send_as(&send_header("TRAN_MSG\u{1}true\u{2}UNIQ_KEY\u{1}H"), "half").await;
            // The group has an offset only on the other broker.
            let commit = RemotingCommand::request(
                RequestCode::UPDATE_CONSUMER_OFFSET,
                &commit_header("CG", 0),
            );
            scene.remoting.request(B, commit, SECOND).await.unwrap();
            let messages = all(&scene, TOPIC).await;
            send_back(&scene, &messages[0], 18).await;
            scene.control.sleep(SECOND).await;
            let pending = delayed(&client, A).await;

            let status = admin.decommission("broker-a", &options(3), |_| ()).await.unwrap();
            assert_eq!(
                (status.state, status.lag, status.transactions, status.delayed),
                (Closed, 3, 1, 0)
            );
            assert_eq!(scene.send("late").await.code, ResponseCode::SERVICE_NOT_AVAILABLE);
            assert_eq!(set_state(&scene, Done).await, ResponseCode::SYSTEM_BUSY);
            assert_eq!(send_back(&scene, &messages[1], -1).await, ResponseCode::SUCCESS);
            admin.decommission("broker-a", &options(1), |_| ()).await.unwrap();
            let dead = client.dead_letters("CG", 9).await.unwrap();
            assert_eq!(Vec::from_iter(dead.iter().map(|it| &*it.queue.broker_name)), ["broker-b"]);
            let half = client.undecided_at(A, None, None, 1).await.unwrap().transactions.remove(0);
            client.decide("broker-a", &half, TransactionState::Commit).await.unwrap();
            scene.commit("CG", 4).await;

            assert_eq!(
                admin.decommission("broker-a", &options(3), |_| ()).await.unwrap().state,
                Done
            );
            assert_eq!(
                send_back(&scene, &messages[2], -1).await,
                ResponseCode::SERVICE_NOT_AVAILABLE
            );
            assert_eq!(set_state(&scene, Off).await, ResponseCode::ILLEGAL_OPERATION);
            assert_eq!((pending.len(), &delayed(&client, B).await), (2, &pending));
            let dead = client.dead_letters("CG", 9).await.unwrap();
            assert_eq!(Vec::from_iter(dead.iter().map(|it| it.message.message_id())), ["B"]);
            assert_eq!(admin.retry_dead_letters(&dead).await.unwrap().retried, 1);

            let _restarted = scene.power_cycle().await;
            scene.control.sleep(20 * SECOND).await;
            assert_eq!(
                Vec::from_iter(admin.known_brokers().await.unwrap().brokers.into_keys()),
                ["broker-b"]
            );
            let queue = MessageQueue::new(TOPIC, "broker-b", 0);
            let (delivered, _) = client.inspect(B).read("CG", &queue, 0, 9).await.unwrap();
            assert_eq!(Vec::from_iter(delivered.iter().map(MessageExt::message_id)), ["SOON"]);
        })
        .await;
    });
}

#[test]
fn decommission_waits_for_the_slowest_broadcast_consumer() {
    run(5, config(FlushMode::Async), async |scene| {
        with_second_broker(&scene, async |scene, client| {
            create(&client, A, TOPIC, "NORMAL", 2).await;
            create(&client, B, TOPIC, "NORMAL", 2).await;
            let consumers = [scene.another_client(), scene.another_client()];
            for (id, consumer) in ["slow", "fast"].into_iter().zip(&consumers) {
                let group = json!({
                    "groupName": "CG", "messageModel": "BROADCASTING",
                    "subscriptionDataSet": [{ "topic": TOPIC, "subString": "*" }],
                });
                let body = json!({ "clientID": id, "consumerDataSet": [group] }).to_string();
                let heartbeat = RemotingCommand::request_without_header(RequestCode::HEART_BEAT);
                consumer.ask(heartbeat.with_body(body)).await;
                scene.send(id).await;
            }
            for (offset, expected) in [(0, (Closed, 2)), (1, (Closed, 1)), (2, (Done, 0))] {
                consumers[0].pull(offset).await;
                consumers[1].pull(2).await;
                let status =
                    client.admin().decommission("broker-a", &options(1), |_| ()).await.unwrap();
                assert_eq!((status.state, status.lag), expected);
                assert!(status.unread_topics.is_empty());
            }
        })
        .await;
    });
}

#[test]
fn decommission_waits_for_the_consumers_of_a_restarted_broker() {
    run(5, config(FlushMode::Sync), async |scene| {
        with_second_broker(&scene, async |scene, client| {
            create(&client, A, TOPIC, "NORMAL", 1).await;
            create(&client, B, TOPIC, "NORMAL", 1).await;
            for state in [DecommissionState::Draining, Closed] {
                assert_eq!(set_state(&scene, state).await, ResponseCode::SUCCESS);
            }
            let _restarted = scene.restart().await;
            let (admin, mut options) = (client.admin(), DecommissionOptions::default());
            options.timeout = 50 * SECOND;
            let error = admin.decommission("broker-a", &options, |_| ()).await.unwrap_err();
            assert!(error.to_string().contains("waits for the consumers"), "{error}");
            assert_eq!(admin.decommission("broker-a", &options, |_| ()).await.unwrap().state, Done);
        })
        .await;
    });
}

#[test]
fn decommission_waits_for_a_group_without_offsets_to_reconnect() {
    for (timeout_s, expected) in [(40, (Closed, 1)), (90, (Done, 0))] {
        run(5, config(FlushMode::Sync), async move |scene| {
            with_second_broker(&scene, async move |scene, client| {
                create(&client, A, TOPIC, "NORMAL", 1).await;
                create(&client, B, TOPIC, "NORMAL", 1).await;
                let admin = client.admin();
                admin.change_group_at(A, "CG", &GroupChange::default()).await.unwrap();
                let group = json!({
                    "groupName": "CG", "messageModel": "CLUSTERING",
                    "subscriptionDataSet": [{ "topic": TOPIC, "subString": "*" }],
                });
                let body = json!({ "clientID": "new", "consumerDataSet": [group] }).to_string();
                let heartbeat = RemotingCommand::request_without_header(RequestCode::HEART_BEAT);
                let consumer = scene.another_client();
                consumer.ask(heartbeat.with_body(body)).await;
                scene.send("unread").await;
                let restart = async {
                    scene.control.sleep(5 * SECOND).await;
                    scene.power_cycle().await
                };
                let options = options(timeout_s);
                let command = admin.decommission("broker-a", &options, |_| ());
                let (status, _restarted) = tokio::join!(command, restart);
                let status = status.unwrap();
                assert_eq!((status.state, status.lag), expected);
            })
            .await;
        });
    }
}

#[test]
fn decommission_copies_nothing_while_a_destination_lacks_its_slave() {
    crate::deployment::run(6, async |on| {
        on.start_namesrv("namesrv", namesrv::NamesrvConfig::default()).await;
        let [pair, _, healthy, leaving] = [0, 1, 2, 3].map(|at| on.address(at, 10911));
        (0..2).for_each(|at| on.start(at, on.replica(at)));
        for (at, name) in [(2, "a-healthy"), (3, "leaving")] {
            let listen = on.address(at, 10911);
            on.start(at, BrokerConfig { name: name.into(), listen, ..config(FlushMode::Async) });
        }
        on.sleep(12).await;
        let runtime = on.control.runtime(&on.control.node("client"));
        let client = Client::start(&runtime, ClientConfig::new(vec!["namesrv:9876".into()]));
        for address in [&pair, &healthy, &leaving] {
            create(&client, address, TOPIC, "DELAY", 1).await;
        }
        for body in ["first", "second"] {
            on.request(&leaving, send_request(&send_header(IN_AN_HOUR), body)).await;
        }
        let (admin, options) = (client.admin(), options(2));
        admin.check_decommission("leaving", &options).await.unwrap();
        on.control.kill(&on.node(1));
        on.sleep(2).await;
        admin.check_decommission("leaving", &options).await.unwrap_err();
        admin.decommission("leaving", &options, |_| ()).await.unwrap_err();
        for (address, count) in [(&pair, 0), (&healthy, 0), (&leaving, 2)] {
            assert_eq!(delayed(&client, address).await.len(), count, "{address}");
        }
    });
}

#[test]
fn decommission_refuses_sole_and_fifo_topics_and_can_be_cancelled() {
    run(3, config(FlushMode::Async), async |scene| {
        with_second_broker(&scene, async |scene, client| {
            let (admin, mut options) = (client.admin(), options(3));
            create(&client, A, TOPIC, "FIFO", 1).await;
            let refused = admin.decommission("broker-a", &options, |_| ()).await;
            assert!(matches!(refused, Err(ScalingError::SoleTopics(_))), "{refused:?}");
            create(&client, B, TOPIC, "FIFO", 1).await;
            let refused = admin.decommission("broker-a", &options, |_| ()).await;
            assert!(matches!(refused, Err(ScalingError::FifoTopics(_))), "{refused:?}");

            scene.send("unconsumed").await;
            scene.commit("CG", 0).await;
            let sent = scene.ask(send_request(&send_header(IN_AN_HOUR), "later")).await;
            let handle = sent.ext_fields.get("recallHandle").unwrap();
            options.include_fifo = true;
            assert_eq!(
                admin.decommission("broker-a", &options, |_| ()).await.unwrap().state,
                Closed
            );
            assert!(client.recall(handle).await.is_err());
            let findings = admin.check_cluster().await.unwrap().findings;
            let pending = findings.iter().filter(|it| it.kind.name() == "decommission-pending");
            assert_eq!(Vec::from_iter(pending.map(|it| it.broker.as_str())), ["broker-a"]);
            admin.cancel_decommission("broker-a").await.unwrap();
            assert!(client.recall(handle).await.is_err(), "the other broker delivers the message");
            assert_eq!(scene.send("again").await.code, ResponseCode::SUCCESS);
            assert_eq!(client.route_to_read(TOPIC).await.unwrap().publish.len(), 2);
        })
        .await;
    });
}

#[test]
fn decommission_survives_the_loss_of_the_leader_in_each_state() {
    for state in [Off, Draining, Closed] {
        run(4, config(FlushMode::Sync), async |scene| {
            let nodes = HOSTS.map(|host| scene.control.node(host));
            for (index, node) in nodes.iter().enumerate() {
                spawn_broker(
                    &scene.control,
                    node,
                    BrokerConfig { name: "broker-b".into(), ..replica(index) },
                );
            }
            scene.control.sleep(8 * SECOND).await;
            with_client(&scene, move |scene, client| async move {
                let admin = client.admin();
                let leader = admin.masters().await.unwrap().remove(1).address;
                create(&client, A, TOPIC, "DELAY", 1).await;
                let send = send_request(&send_header(IN_AN_HOUR), "later");
                scene.remoting.request(&leader, send.clone(), 3 * SECOND).await.unwrap();
                let is_leader = |node: &&sim::Node| leader.starts_with(&format!("{}:", node.ip()));
                let mut victim = nodes.iter().find(is_leader);
                let options = options(60);
                let retiring = admin.decommission("broker-b", &options, |status| {
                    if let Some(node) = victim.take_if(|_| status.state == state) {
                        scene.control.kill(node);
                    }
                });
                assert_eq!(retiring.await.unwrap().state, Done);
                assert!(victim.is_none());
                assert_eq!(delayed(&client, A).await.len(), 1);
                for node in &nodes {
                    if !is_leader(&node) {
                        // A follower must not wait for another leader.
                        let response = scene
                            .remoting
                            .request(&format!("{}:10911", node.ip()), send.clone(), SECOND)
                            .await;
                        assert_eq!(
                            response.unwrap().response_code(),
                            ResponseCode::SERVICE_NOT_AVAILABLE
                        );
                    }
                }
            })
            .await;
        });
    }
}

#[test]
fn second_decommission_is_refused_until_the_first_has_ended() {
    run(21, config(FlushMode::Sync), async |scene| {
        with_second_broker(&scene, async |scene, client| {
            create(&client, A, TOPIC, "MIXED", 1).await;
            create(&client, B, TOPIC, "MIXED", 1).await;
            scene.send_as(&send_header(IN_AN_HOUR), "later").await;
            let runtime = scene.control.runtime(&scene.client);
            let second = Client::start(&runtime, ClientConfig::new(vec!["namesrv:9876".into()]));
            let mut slow = options(5);
            slow.route_wait = 300 * SECOND;
            let first = client.admin();
            let competing = async {
                scene.control.sleep(100 * SECOND).await;
                second.admin().decommission("broker-a", &options(5), |_| ()).await
            };
            let refusal = tokio::select! {
                biased;
                ended = first.decommission("broker-a", &slow, |_| ()) => panic!("{ended:?}"),
                refused = competing => refused.unwrap_err().to_string(),
            };
            assert!(refusal.contains("another decommission"), "{refusal}");
            client.shutdown().await;
            scene.control.sleep(SECOND).await;
            let resumed = second.admin().decommission("broker-a", &options(5), |_| ()).await;
            assert_eq!((resumed.unwrap().state, delayed(&second, B).await.len()), (Done, 1));
        })
        .await;
    });
}

#[test]
fn decommission_refuses_to_shorten_the_retention_of_a_topic() {
    run(22, config(FlushMode::Sync), async |scene| {
        with_second_broker(&scene, async |scene, client| {
            let admin = client.admin();
            for name in [TOPIC, "Empty"] {
                let attributes = [(TopicConfig::RETENTION_KEY.to_owned(), "24".to_owned())].into();
                let config = TopicConfig { attributes, ..state::topics::plain(name, 1, 6) };
                admin.put_topic_at(A, &config).await.unwrap();
                admin.put_topic_at(B, &config).await.unwrap();
            }
            scene.send("history").await;
            scene.commit("CG", 1).await;
            let mut options = options(5);
            let refused = admin.decommission("broker-a", &options, |_| ()).await;
            assert!(
                matches!(refused, Err(ScalingError::RetainedTopics(names)) if names == [TOPIC])
            );
            assert_eq!(admin.decommission_status("broker-a").await.unwrap().state, Off);
            options.drop_history = true;
            assert_eq!(admin.decommission("broker-a", &options, |_| ()).await.unwrap().state, Done);
        })
        .await;
    });
}

#[test]
fn commit_that_may_be_from_a_lost_tail_leaves_the_lag_of_a_decommission() {
    run(23, config(FlushMode::Async), async |scene| {
        let _broker = scene.power_cycle().await;
        with_second_broker(&scene, async |scene, client| {
            scene.send("new").await;
            scene.commit("CG", 1).await;
            assert_eq!(client.admin().decommission_status("broker-a").await.unwrap().lag, 1);
            scene.pull(0).await;
            assert_eq!(client.admin().decommission_status("broker-a").await.unwrap().lag, 1);
            scene.commit("CG", 1).await;
            // A repeated commit does not wait for the record of its progress.
            scene.control.sleep(SECOND).await;
            assert_eq!(client.admin().decommission_status("broker-a").await.unwrap().lag, 0);
        })
        .await;
    });
}
