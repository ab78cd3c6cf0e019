//! Producer tests: queue selection, retries and the reporting of send outcomes.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};

use hotfire_client::{
    Attempt, AttemptHook, AttemptOutcome, Producer, ProducerConfig, SendError, SendStatus, Stored,
};
use message::{Message, MessageQueue, property};
use protocol::ResponseCode;

use crate::cluster::{TOPIC, TestCluster, message, queue};
use crate::fake_broker::Script;

#[test]
fn sends_are_distributed_round_robin() {
    let cluster = TestCluster::new(2, 1, 2);
    cluster.run(async || {
        let producer = cluster.producer();
        for number in 0..8 {
            let sent = producer.send(message(&number.to_string())).await.expect("sent");
            assert_eq!(sent.status, SendStatus::Ok);
            assert_eq!(sent.attempts.len(), 1);
        }
        let counts = [0, 1].map(|at| cluster.brokers.each_count(at));
        assert_eq!(counts, [[2, 2], [2, 2]]);
    });
}

trait EachCount {
    fn each_count(&self, queue_id: u32) -> [usize; 2];
}

impl EachCount for Vec<Arc<crate::fake_broker::FakeBroker>> {
    fn each_count(&self, queue_id: u32) -> [usize; 2] {
        [self[0].count(queue_id), self[1].count(queue_id)]
    }
}

#[test]
fn rejected_send_fails_over_and_the_broker_is_avoided() {
    let cluster = TestCluster::new(2, 1, 1);
    cluster.run(async || {
        let refusal = Script::Refuse(ResponseCode::SERVICE_NOT_AVAILABLE);
        cluster.brokers[0].state().script.extend([refusal; 9]);
        let producer = cluster.producer();
        let mut refused = 0;
        for _ in 0..6 {
            let sent = producer.send(message("m")).await.expect("the other broker accepts it");
            assert_eq!(sent.queue, queue("b", 0));
            refused += sent.attempts.len() - 1;
        }
        assert_eq!(refused, 1, "broker a is avoided after its failure");
        assert_eq!(cluster.brokers[1].count(0), 6);
    });
}

#[test]
fn slow_broker_is_avoided_temporarily_if_enabled() {
    let cluster = TestCluster::new(2, 1, 1);
    cluster.run(async || {
        for avoid_slow in [false, true] {
            cluster.brokers[0].state().script.push_back(Script::Late);
            let config = ProducerConfig { avoid_slow, ..ProducerConfig::default() };
            let client = cluster.client(&format!("avoid-{avoid_slow}"));
            let producer = Producer::start(&client, "makers", config).expect("a group");
            let count = || cluster.brokers[0].count(0);
            let before = count();
            for _ in 0..10 {
                producer.send(message("m")).await.expect("sent");
            }
            assert_eq!(count() - before, if avoid_slow { 1 } else { 5 });
            // A latency of one second makes the producer avoid the broker for one minute.
            cluster.pause(61).await;
            producer.send(message("m")).await.expect("sent");
            producer.send(message("m")).await.expect("sent");
            assert_eq!(count() - before, if avoid_slow { 2 } else { 6 });
        }
    });
}

#[test]
fn keyed_send_retries_a_busy_broker_but_not_a_lost_response() {
    let cluster = TestCluster::new(1, 1, 4);
    cluster.run(async || {
        let producer = cluster.producer();
        let script = [Script::Refuse(ResponseCode::SYSTEM_BUSY), Script::StoreSilently];
        cluster.brokers[0].state().script.extend(script);
        match producer.send_by_key(message("m"), "key").await {
            Err(SendError::Unknown { attempts, .. }) => assert_eq!(attempts.len(), 2),
            other => panic!("{other:?}"),
        }
        cluster.brokers[0].state().script.push_back(script[0]);
        let sent = producer.send_by_key(message("m"), "key").await.expect("sent");
        assert_eq!(sent.attempts.len(), 2);
        assert_eq!(sent.queue_offset.0, 1, "both are in one queue");
    });
}

#[test]
fn non_retriable_rejection_is_not_retried() {
    let cluster = TestCluster::new(2, 1, 1);
    cluster.run(async || {
        for broker in &cluster.brokers {
            broker.state().script.push_back(Script::Refuse(ResponseCode::MESSAGE_ILLEGAL));
        }
        match cluster.producer().send(message("m")).await {
            Err(SendError::Rejected { code, remark, attempts }) => {
                assert_eq!((code, remark.as_str()), (ResponseCode::MESSAGE_ILLEGAL, "as scripted"));
                assert_eq!(attempts.len(), 1);
            }
            other => panic!("{other:?}"),
        }
    });
}

#[test]
fn one_lost_attempt_makes_the_whole_send_unknown_although_the_retry_was_refused() {
    let cluster = TestCluster::new(2, 1, 1);
    cluster.run(async || {
        cluster.brokers[0].state().script.push_back(Script::StoreSilently);
        cluster.brokers[1].state().script.push_back(Script::StoreSilently);
        let producer = cluster.producer();
        let killing = async {
            cluster.pause(1).await;
            let first = cluster.brokers.iter().position(|broker| broker.count(0) == 1);
            let first = first.expect("the first attempt was stored");
            let other = &cluster.brokers[1 - first];
            other.state().script = [Script::Refuse(ResponseCode::MESSAGE_ILLEGAL)].into();
            cluster.world.kill(&cluster.world.node(&cluster.brokers[first].name));
        };
        let (sent, ()) = tokio::join!(producer.send(message("m")), killing);
        match sent {
            Err(SendError::Unknown { attempts, .. }) => {
                assert!(matches!(attempts[0].outcome, AttemptOutcome::Unknown { .. }));
                assert!(matches!(attempts[1].outcome, AttemptOutcome::Answered { .. }));
            }
            other => panic!("{other:?}"),
        }
    });
}

#[test]
fn all_attempts_of_a_send_share_one_deadline() {
    let cluster = TestCluster::new(2, 1, 1);
    cluster.run(async || {
        for broker in &cluster.brokers {
            broker.state().script.extend([Script::Ignore; 5]);
        }
        let producer = cluster.producer();
        let started = cluster.world.elapsed();
        let failed = producer.send(message("m")).await.expect_err("no broker responds");
        assert!(matches!(failed, SendError::Unknown { .. }), "{failed}");
        let took = cluster.world.elapsed() - started;
        assert!((3.0..3.5).contains(&took.as_secs_f64()), "{took:?}");
    });
}

#[test]
fn a_dead_broker_costs_one_attempt_that_was_certainly_not_sent() {
    let cluster = TestCluster::new(2, 1, 1);
    cluster.run(async || {
        cluster.world.kill(&cluster.world.node("a"));
        let producer = cluster.producer();
        let mut attempts = Vec::new();
        for _ in 0..2 {
            attempts.extend(producer.send(message("m")).await.expect("b is alive").attempts);
        }
        let not_sent = |attempt: &&Attempt| {
            matches!(attempt.outcome, AttemptOutcome::NotSent { .. })
                && attempt.queue.broker_name == "a"
        };
        assert_eq!(attempts.iter().filter(not_sent).count(), 1, "{attempts:?}");
        assert_eq!(cluster.brokers[1].count(0), 2);
    });
}

#[test]
fn unknown_topic_uses_the_template_route() {
    let cluster = TestCluster::new(1, 1, 8);
    cluster.run(async || {
        cluster.namesrvs[0].knows_topic.store(false, Ordering::Relaxed);
        let producer = cluster.producer();
        assert_eq!(producer.queues(TOPIC).await.expect("a guess").len(), 4);
        producer.send(message("m")).await.expect("sent");
        let sends = cluster.brokers[0].state().sends.clone();
        assert_eq!((sends[0].topic.as_str(), sends[0].default_topic.as_str()), (TOPIC, "TBW102"));
        assert_eq!(sends[0].default_topic_queue_nums, 4);
        let unknown = producer.send(Message::new("TBW102", "m")).await;
        assert!(unknown.is_ok(), "the template itself is a topic");
    });
}

#[test]
fn fails_over_to_the_next_name_server() {
    let cluster = TestCluster::new(1, 3, 1);
    cluster.run(async || {
        for dead in ["namesrv-0", "namesrv-2"] {
            cluster.world.kill(&cluster.world.node(dead));
        }
        cluster.producer().send(message("m")).await.expect("one of three is enough");
        assert!(cluster.namesrvs[1].route_requests.load(Ordering::Relaxed) > 0);
    });
}

#[test]
fn silent_name_servers_do_not_fail_the_first_send() {
    for alive in 0..4 {
        let cluster = TestCluster::new(1, 4, 1);
        cluster.run(async || {
            let silent = (0..4).filter(|number| *number != alive);
            let silent = silent.map(|number| cluster.world.node(&format!("namesrv-{number}")));
            let producer = cluster.producer();
            sim::fault::partition::split(&cluster.world, &Vec::from_iter(silent));
            producer.send(message("m")).await.expect("one name server responds");
        });
    }
}

#[test]
fn a_send_needs_no_name_server_once_the_route_is_known() {
    let cluster = TestCluster::new(1, 1, 1);
    cluster.run(async || {
        let producer = cluster.producer();
        producer.send(message("m")).await.expect("sent");
        cluster.world.kill(&cluster.world.node("namesrv-0"));
        cluster.pause(200).await;
        producer.send(message("m")).await.expect("sent without a name server");
    });
}

#[test]
fn a_batch_gets_consecutive_offsets_and_keeps_its_properties() {
    let cluster = TestCluster::new(1, 1, 1);
    cluster.run(async || {
        let producer = cluster.producer();
        producer.send(message("before")).await.expect("sent");
        let batch = vec![message("x").with_tags("A"), message("y").with_tags("B")];
        let sent = producer.send_batch(batch).await.expect("sent");
        assert_eq!(sent.queue_offset.0, 1);
        assert_eq!(sent.message_id.split(',').count(), 2);
        assert_eq!(sent.offset_message_id.split(',').count(), 2);
        let log = cluster.brokers[0].state().log[&0].concat();
        let stored = message::record::decode_all(log.into()).expect("records");
        let of = |at: usize| (&stored[at].message.body[..], stored[at].message.tags());
        assert_eq!([of(1), of(2)], [(&b"x"[..], Some("A")), (&b"y"[..], Some("B"))]);
        let unique = |at: usize| stored[at].message.unique_key().expect("an id").to_owned();
        assert_ne!(unique(1), unique(2));
        assert_eq!(stored[0].message.properties.get(property::WAIT), Some("true"));
    });
}

#[test]
fn invalid_messages_are_rejected_before_sending() {
    let cluster = TestCluster::new(1, 1, 1);
    cluster.run(async || {
        let producer = cluster.producer();
        let delayed = message("d").with_delay_level(1);
        let elsewhere = Message::new("Other", "m");
        let too_large = Message::new(TOPIC, vec![0; 4 * 1024 * 1024 + 1]);
        for result in [
            producer.send(message("")).await,
            producer.send(Message::new("not a topic!", "m")).await,
            producer.send(too_large).await,
            producer.send_batch(Vec::new()).await,
            producer.send_batch(vec![message("m"), delayed]).await,
            producer.send_batch(vec![message("m").with_property("TIMER_DELAY_SEC", "9")]).await,
            producer.send_batch(vec![message("m").with_property("TIMER_DELIVER_MS", "9")]).await,
            producer.send_batch(vec![message("m"), elsewhere]).await,
        ] {
            assert!(matches!(result, Err(SendError::Message { .. })), "{result:?}");
        }
        assert!(cluster.brokers[0].state().sends.is_empty());
    });
}

#[test]
fn oneway_send_arrives_and_fails_if_the_broker_is_down() {
    let cluster = TestCluster::new(1, 1, 1);
    cluster.run(async || {
        let producer = cluster.producer();
        assert_eq!(producer.send_oneway(message("m")).await.expect("left"), queue("a", 0));
        cluster.pause(1).await;
        assert_eq!(cluster.brokers[0].count(0), 1);
        cluster.world.kill(&cluster.world.node("a"));
        cluster.pause(1).await;
        let failed = producer.send_oneway(message("m")).await.expect_err("the broker is down");
        assert!(matches!(failed, SendError::Rejected { .. }), "{failed}");
    });
}

#[derive(Default)]
struct AttemptRecorder(Mutex<Vec<(Attempt, Option<Stored>)>>);

impl AttemptHook for AttemptRecorder {
    fn starting(&self, number: u32, _: &MessageQueue, messages: &mut [Message]) {
        for message in messages {
            message.properties.set("attempt", (number + 1).to_string());
        }
    }

    fn ended(&self, attempt: &Attempt, stored: Option<&Stored>, _: &[Message]) {
        self.0.lock().expect("not poisoned").push((attempt.clone(), stored.cloned()));
    }
}

#[test]
fn hook_can_modify_and_observe_each_attempt() {
    let cluster = TestCluster::new(2, 1, 1);
    cluster.run(async || {
        let hook = Arc::new(AttemptRecorder::default());
        let config = ProducerConfig { hook: Some(hook.clone()), ..ProducerConfig::default() };
        for broker in &cluster.brokers {
            broker.state().script.push_back(Script::Refuse(ResponseCode::SYSTEM_BUSY));
        }
        let producer = Producer::start(&cluster.client("p"), "makers", config).expect("started");
        let sent = producer.send(message("m")).await.expect("the third attempt succeeds");
        let seen = hook.0.lock().expect("not poisoned").clone();
        assert_eq!(seen.iter().map(|(at, _)| at.clone()).collect::<Vec<_>>(), sent.attempts);
        assert_eq!(
            seen.iter().map(|(_, at)| at.is_some()).collect::<Vec<_>>(),
            [false, false, true]
        );
        let broker = cluster.brokers.iter().find(|at| at.name == sent.queue.broker_name);
        let properties = broker.expect("the broker exists").state().sends[1].properties.clone();
        assert!(properties.contains("attempt\u{1}3"), "{properties:?}");
    });
}
