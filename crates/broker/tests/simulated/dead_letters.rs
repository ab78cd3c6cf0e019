//! Redelivery of dead letters to their own group, and admin queries while a master is missing.

use std::time::Duration;

use broker::{BrokerConfig, Peers};
use hotfire_client::{
    Client, ClientConfig, ClientError, ConsumeFrom, DelayedQuery, PopConsumer, PopOptions, Popped,
    PullConsumer, PullOptions, ResetTo, Subscription,
};
use message::{Message, MessageExt, MessageQueue, QueueOffset};
use protocol::body::ConsumeStats;
use protocol::header::{ConsumerSendMsgBackRequestHeader, GetConsumeStatsRequestHeader};
use protocol::{RemotingCommand, RequestCode, ResponseCode};
use sim::World;
use store::FlushMode;

use crate::retry::{all, join};
use crate::scene::{SECOND, Scene, TOPIC, config, run, spawn_broker};

pub(crate) fn connect(runtime: &runtime::Runtime) -> Client {
    Client::start(runtime, ClientConfig::new(vec!["namesrv:9876".into()]))
}

/// Runs `test` on the client's node, with a client of the scene's cluster.
async fn with_client<F>(scene: &Scene, test: impl FnOnce(Scene, Client) -> F + Send + 'static)
where
    F: Future<Output = ()> + Send + 'static,
{
    let (runtime, inner) = (scene.control.runtime(&scene.client), scene.clone());
    let running = async move { test(inner, connect(&runtime)).await };
    scene.control.on(&scene.client, running).await.expect("the client is running");
}

/// Returns the request that makes `message` a dead letter of `group`.
pub(crate) fn dead_letter_request(message: &MessageExt, group: &str) -> RemotingCommand {
    let header = ConsumerSendMsgBackRequestHeader {
        offset: message.physical_offset.0 as i64,
        group: group.into(),
        delay_level: -1,
        ..ConsumerSendMsgBackRequestHeader::default()
    };
    RemotingCommand::request(RequestCode::CONSUMER_SEND_MSG_BACK, &header)
}

/// Retries the only dead letter of `group`.
async fn retry(client: &Client, group: &str) {
    let dead = client.dead_letters(group, 10).await.expect("the dead letters are readable");
    let result = client.admin().retry_dead_letters(&dead).await.expect("the brokers are listed");
    assert_eq!(result.retried, 1, "{result:?}");
}

async fn pop(client: &Client, group: &str, hold: Duration) -> Vec<Popped> {
    let options = PopOptions { hold, lasts: 5 * SECOND, from_first: true, ..PopOptions::default() };
    let consumer = PopConsumer::new(client, group).expect("a valid group");
    consumer.pop(&Subscription::all(TOPIC), &options).await.expect("the pop succeeds")
}

async fn acknowledge(client: &Client, group: &str, popped: &Popped) {
    let consumer = PopConsumer::new(client, group).expect("a valid group");
    consumer.acknowledge(popped).await.expect("the acknowledgement succeeds");
}

#[test]
fn retried_dead_letter_reaches_only_its_push_group_with_a_new_retry_count() {
    run(1, config(FlushMode::Sync), async |scene| {
        scene.send("charge").await;
        with_client(&scene, async |scene, client| {
            // The name is invalid in RocketMQ's Java client, but valid on the broker.
            let consumer = client.consumer("mail.eu").subscribe(TOPIC).from(ConsumeFrom::First);
            let mut stream = consumer.retries(0).stream().expect("the consumer starts");
            drop(stream.next().await.expect("the first delivery"));
            scene.control.sleep(5 * SECOND).await;
            retry(&client, "mail.eu").await;
            // An operator whose request timed out repeats it.
            let dead = client.dead_letters("mail.eu", 10).await.expect("the dead letter remains");
            let result = client.admin().retry_dead_letters(&dead).await.expect("a result");
            assert_eq!((result.retried, result.repeated), (0, 1));
            let again = stream.next().await.expect("the redelivery");
            let MessageExt { message, reconsume_times, .. } = &again.message;
            assert_eq!((&*message.topic, &message.body[..]), (TOPIC, &b"charge"[..]));
            assert_eq!(*reconsume_times, 0);
            assert_eq!(all(&scene, "%RETRY%mail.eu").await.len(), 1);
            assert_eq!(all(&scene, TOPIC).await.len(), 1, "other groups read only this topic");
        })
        .await;
    });
}

#[test]
fn retried_dead_letter_reaches_only_its_pop_group_until_it_is_acknowledged() {
    for is_waiting in [false, true] {
        run(2, config(FlushMode::Sync), async |scene| {
            scene.send("charge").await;
            scene.control.sleep(SECOND).await;
            with_client(&scene, move |scene, client| async move {
                for group in ["billing", "mailer"] {
                    let popped = pop(&client, group, SECOND).await.remove(0);
                    if group == "mailer" {
                        scene.ask(dead_letter_request(&popped.message, group)).await;
                    }
                    acknowledge(&client, group, &popped).await;
                }
                let clock = scene.control.runtime(&scene.client).clock;
                let retrying = async {
                    clock.sleep(2 * SECOND).await;
                    retry(&client, "mailer").await;
                };
                let started = clock.monotonic();
                let first = if is_waiting {
                    tokio::join!(pop(&client, "mailer", 30 * SECOND), retrying).0
                } else {
                    retrying.await;
                    pop(&client, "mailer", 30 * SECOND).await
                };
                let message = &first[0].message.message;
                assert_eq!((&*message.topic, &message.body[..]), (TOPIC, &b"charge"[..]));
                let second = pop(&client, "mailer", 30 * SECOND).await;
                assert_eq!(second[0].message.reconsume_times, 1, "the lease has expired");
                assert!(clock.monotonic().since(started) < 10 * SECOND, "waiting pops are woken");
                acknowledge(&client, "mailer", &second[0]).await;
                for group in ["billing", "mailer"] {
                    assert!(pop(&client, group, 10 * SECOND).await.is_empty(), "{group}");
                }
            })
            .await;
        });
    }
}

/// Returns the lag of the group `CG` in all topics.
async fn lag(scene: &Scene) -> i64 {
    let header = GetConsumeStatsRequestHeader { consumer_group: "CG".into(), topic: None };
    let stats = scene.request(RequestCode::GET_CONSUME_STATS, &header).await;
    ConsumeStats::decode(&stats.body).expect("a table").total_diff()
}

#[test]
fn retry_counts_as_lag_and_arrives_however_the_group_consumes_later() {
    for (has_popped, will_pop) in [(true, true), (true, false), (false, true), (false, false)] {
        run(6, config(FlushMode::Sync), async |scene| {
            scene.send("charge").await;
            scene.control.sleep(SECOND).await;
            with_client(&scene, move |scene, client| async move {
                match has_popped {
                    true => acknowledge(&client, "CG", &pop(&client, "CG", SECOND).await[0]).await,
                    false => scene.commit("CG", 1).await,
                }
                scene.ask(dead_letter_request(&all(&scene, TOPIC).await[0], "CG")).await;
                // This consumer is connected, but has no request in progress.
                scene.ask(crate::admin::heartbeat("idle")).await;
                scene.control.sleep(15 * SECOND).await;
                retry(&client, "CG").await;
                scene.control.sleep(SECOND).await;
                assert_eq!(lag(&scene).await, 1);
                scene.disconnect();
                let received = if will_pop {
                    let popped = pop(&client, "CG", Duration::ZERO).await.remove(0);
                    acknowledge(&client, "CG", &popped).await;
                    popped.message
                } else {
                    let mut stream =
                        client.consumer("CG").subscribe(TOPIC).stream().expect("it starts");
                    let delivery = stream.next().await.expect("the redelivery");
                    let message = delivery.message.clone();
                    delivery.done();
                    scene.control.sleep(30 * SECOND).await;
                    message
                };
                assert_eq!((&*received.message.topic, received.reconsume_times), (TOPIC, 0));
                assert_eq!(lag(&scene).await, 0);
                assert!(pop(&client, "CG", 15 * SECOND).await.is_empty(), "it arrives once");
            })
            .await;
        });
    }
}

#[test]
fn pop_group_does_not_receive_the_retries_of_a_similarly_named_group() {
    run(3, config(FlushMode::Async), async |scene| {
        scene.send("charge").await;
        let other = format!("a_{TOPIC}");
        scene.control.sleep(SECOND).await;
        scene.ask(dead_letter_request(&all(&scene, TOPIC).await[0], &other)).await;
        scene.control.sleep(SECOND).await;
        with_client(&scene, move |_, client| async move {
            retry(&client, &other).await;
            let popped = pop(&client, "a", SECOND).await;
            assert_eq!(popped.len(), 1);
            acknowledge(&client, "a", &popped[0]).await;
            assert!(pop(&client, "a", SECOND).await.is_empty());
        })
        .await;
    });
}

#[test]
fn only_dead_letters_of_the_group_can_be_retried() {
    run(4, config(FlushMode::Async), async |scene| {
        scene.send("charge").await;
        join(&scene, "billing").await;
        scene.ask(dead_letter_request(&all(&scene, TOPIC).await[0], "mailer")).await;
        for topic in [TOPIC, "%DLQ%mailer"] {
            let mut request = dead_letter_request(&all(&scene, topic).await[0], "billing");
            request.ext_fields.insert(ConsumerSendMsgBackRequestHeader::RETRY_DEAD_LETTER, "true");
            assert_eq!(scene.ask(request).await.response_code(), ResponseCode::SYSTEM_ERROR);
        }
        assert_eq!(all(&scene, "%RETRY%billing").await, []);
    });
}

pub(crate) const HOSTS: [&str; 3] = ["one", "two", "three"];

/// Returns the configuration of one replica in a DLedger group that prefers the first host.
pub(crate) fn replica(index: usize) -> BrokerConfig {
    let peers = Peers {
        group: "broker-a".to_owned(),
        own: index as u64 + 1,
        addresses: (1..).zip(HOSTS.map(|host| format!("{host}:10912"))).collect(),
        preferred: Some(1),
        write_names: true,
        tick_ms: 100,
    };
    BrokerConfig {
        listen: format!("{}:10911", HOSTS[index]),
        ha_listen: Some(format!("{}:10912", HOSTS[index])),
        ha_optional: false,
        peers: Some(peers),
        ..config(FlushMode::Sync)
    }
}

async fn read(client: &Client, topic: &str) -> Vec<MessageExt> {
    let consumer = PullConsumer::new(client, "reader").expect("a valid group");
    let queue = MessageQueue::new(topic, "broker-a", 0);
    let pulled = consumer.pull(&queue, QueueOffset(0), 32, &PullOptions::default()).await;
    pulled.expect("the pull succeeds").messages
}

#[test]
fn retry_survives_a_failover_and_queries_fail_without_a_leader() {
    let world = World::new(5);
    let (nodes, namesrv) = (HOSTS.map(|host| world.node(host)), world.node("namesrv"));
    let (operator, control) = (world.node("operator"), world.control());
    let (at_namesrv, runtime) = (world.runtime(&namesrv), world.runtime(&operator));
    world.block_on(async {
        control.spawn_on(&namesrv, async move {
            let listen = "namesrv:9876".into();
            let config = namesrv::NamesrvConfig { listen, ..Default::default() };
            let _running = namesrv::Namesrv::start(&at_namesrv, config).await.expect("it starts");
            std::future::pending::<()>().await;
        });
        for (index, node) in nodes.iter().enumerate() {
            spawn_broker(&control, node, replica(index));
        }
        let faults = control.clone();
        let test = async move {
            runtime.clock.sleep(20 * SECOND).await;
            let client = connect(&runtime);
            let producer = client.producer("PG").start().expect("a valid group");
            let queue = MessageQueue::new(TOPIC, "broker-a", 0);
            producer.send_to(&queue, Message::new(TOPIC, "charge")).await.expect("it is stored");
            runtime.clock.sleep(SECOND).await;
            let handles = remoting::Handles::from(&runtime);
            let raw = remoting::Client::new(handles, None, remoting::ClientConfig::default());
            let request = dead_letter_request(&read(&client, TOPIC).await[0], "mailer");
            raw.request("one:10911", request, 3 * SECOND).await.expect("a response");
            runtime.clock.sleep(SECOND).await;
            retry(&client, "mailer").await;

            faults.kill(&nodes[0]);
            runtime.clock.sleep(20 * SECOND).await;
            let client = connect(&runtime);
            assert_eq!(read(&client, "%RETRY%mailer").await.len(), 1);
            assert_eq!(read(&client, TOPIC).await.len(), 1);

            let leader = client.admin().masters().await.expect("a leader").remove(0).address;
            let is_leader = |node: &&sim::Node| leader.starts_with(&format!("{}:", node.ip()));
            faults.kill(nodes.iter().find(is_leader).expect("the leader is a replica"));
            runtime.clock.sleep(10 * SECOND).await;
            let (client, query) = (connect(&runtime), DelayedQuery::default());
            let admin = client.admin();
            for error in [
                client.undecided(None, None, 1).await.err(),
                client.delayed(&query).await.err(),
                client.dead_letters("billing", 1).await.err(),
                admin.topic_stats(TOPIC).await.err(),
                admin.progress("mailer", None).await.err(),
                admin.members("mailer").await.err(),
                admin.plan_reset("mailer", TOPIC, ResetTo::First).await.err(),
            ] {
                assert!(matches!(error, Some(ClientError::BrokerUnknown { .. })), "{error:?}");
            }
        };
        control.on(&operator, test).await.expect("the operator's node is running");
    });
}

#[test]
fn deleting_a_topic_deletes_its_pop_retries() {
    run(2, config(FlushMode::Sync), async |scene| {
        scene.send("charge").await;
        scene.control.sleep(SECOND).await;
        with_client(&scene, async |scene, client| {
            let popped = pop(&client, "CG", SECOND).await.remove(0);
            scene.ask(dead_letter_request(&popped.message, "CG")).await;
            acknowledge(&client, "CG", &popped).await;
            scene.control.sleep(2 * SECOND).await;
            retry(&client, "CG").await;
            assert_eq!(pop(&client, "CG", 30 * SECOND).await.len(), 1);
            assert_eq!(lag(&scene).await, 1);
            let mut delete =
                RemotingCommand::request_without_header(RequestCode::DELETE_TOPIC_IN_BROKER);
            delete.ext_fields.insert("topic", TOPIC);
            scene.ask(delete).await;
            assert_eq!(lag(&scene).await, 0);
        })
        .await;
    });
}

#[test]
fn marks_of_dead_letters_survive_a_failover() {
    crate::deployment::run(7_581, async |on| {
        on.start_namesrv("namesrv", namesrv::NamesrvConfig::default()).await;
        (0..3).for_each(|at| on.start(at, on.member(at, 3)));
        on.sleep(12).await;
        let runtime = on.control.runtime(&on.node(2));
        let faults = on.control.clone();
        let leader = on.node(0);
        let test = async move {
            let client = connect(&runtime);
            let producer = client.producer("PG").start().unwrap();
            let queue = MessageQueue::new("%DLQ%mailer", "broker-a", 0);
            for body in ["new", "deleted", "retried", "resent"] {
                let letter = Message::new("%DLQ%mailer", body).with_property("RETRY_TOPIC", TOPIC);
                producer.send_to(&queue, letter).await.unwrap();
            }
            runtime.clock.sleep(2 * SECOND).await;
            let dead = client.dead_letters("mailer", 9).await.unwrap();
            client.delete_dead_letters(&dead[1..2]).await.unwrap();
            assert_eq!(client.admin().retry_dead_letters(&dead[2..3]).await.unwrap().retried, 1);
            assert_eq!(client.resend(&dead[3..]).await.sent, 1);

            faults.kill(&leader);
            runtime.clock.sleep(30 * SECOND).await;
            let client = connect(&runtime);
            let dead = client.dead_letters("mailer", 3).await.unwrap();
            let marks = client.dead_letter_marks(&dead).await.unwrap();
            let statuses: Vec<_> = dead
                .iter()
                .map(|letter| marks[&queue].status(letter.message.queue_offset.0))
                .collect();
            assert_eq!(statuses, ["new", "retried", "resent"]);
            assert_eq!(read(&client, "%RETRY%mailer").await.len(), 1, "a resend stores no retry");
            client.delete_dead_letters(&dead[..1]).await.unwrap();
            let reader = PullConsumer::new(&client, "reader").unwrap();
            assert_eq!(reader.min_offset(&queue).await.unwrap(), QueueOffset(2));
        };
        on.control.on(&on.node(2), test).await.expect("the node is running");
    });
}
