//! Tests of the page that explains a message's life, and of the overview's alerts.

use std::sync::Arc;

use hotfire_client::{
    Client, ClientConfig, ConsumeFrom, ConsumeStatus, Delivery, MessageListener, PopConsumer,
    PopOptions, PushConfig, PushConsumer, Subscription,
};
use message::{Message, topic};
use runtime::Boxed;
use serde_json::{Value, json};

use crate::fixture::{Fixture, SECOND, TOPIC, run};

const LOOPBACK: &str = "127.0.0.1:8082";

/// Returns the state and the event types of the message that `sent` describes.
async fn life(fixture: &Fixture, sent: &Value) -> (Value, String) {
    let id = sent["id"].as_str().expect("the message has an ID");
    let life = fixture.query(&format!("/message?topic={TOPIC}&id={id}")).await;
    let events = life["events"].as_array().expect("a list").iter();
    let steps: Vec<&str> = events.filter_map(|event| event["type"].as_str()).collect();
    let summary = format!("{}: {}", life["state"].as_str().expect("a state"), steps.join(" "));
    (life, summary)
}

async fn alert_kinds(fixture: &Fixture) -> Vec<String> {
    let overview = fixture.query("/overview").await;
    let alerts = overview["alerts"].as_array().expect("a list").iter();
    alerts.filter_map(|alert| alert["kind"].as_str().map(str::to_owned)).collect()
}

struct Failing;

impl MessageListener for Failing {
    fn consume<'a>(&'a self, _: &'a Delivery) -> Boxed<'a, ConsumeStatus> {
        Box::pin(async { ConsumeStatus::Later })
    }
}

#[test]
fn a_delayed_message_is_followed_to_the_dead_letter_queue() {
    run(70, LOOPBACK, None, async |fixture| {
        fixture.action("/topic/create", json!({ "name": TOPIC, "queues": 1 })).await;
        let runtime = fixture.runtime.clone();
        let started = fixture.control.on(&fixture.console_node, async move {
            let config = ClientConfig {
                instance_name: "traced".to_owned(),
                trace_topic: Some(topic::TRACE.to_owned()),
                ..ClientConfig::new(vec!["namesrv:9876".to_owned()])
            };
            let client = Client::start(&runtime, config);
            let config = PushConfig {
                from: ConsumeFrom::First,
                retries_max: Some(1),
                ..PushConfig::new("CG")
            };
            let consumer = PushConsumer::start(
                &client,
                config,
                vec![Subscription::new(TOPIC, "*")],
                Arc::new(Failing),
            );
            (client, consumer.expect("the consumer starts"))
        });
        let (_client, consumer) = started.await.expect("the node is running");
        let sent = fixture
            .action("/topic/send", json!({ "topic": TOPIC, "body": "late", "delay": "60s" }))
            .await;
        fixture.control.sleep(SECOND).await;
        let (shown, summary) = life(&fixture, &sent).await;
        assert_eq!(
            (summary.as_str(), &shown["message"]["body"]),
            ("delayed: sent delayed", &json!("late"))
        );
        assert_eq!(alert_kinds(&fixture).await, [""; 0]);
        fixture.control.sleep(63 * SECOND).await;
        let (shown, _) = life(&fixture, &sent).await;
        let mut events = shown["events"].as_array().expect("a list").iter();
        let scheduled = events.find(|event| event["type"] == "retryScheduled").expect("a retry");
        let due_ms = scheduled["atMs"].as_u64().expect("a time") + 10_000;
        assert_eq!(
            shown["groups"],
            json!([{ "group": "CG", "status": "retrying", "failures": 1, "nextRetryMs": due_ms }])
        );

        fixture.control.sleep(60 * SECOND).await;
        let (shown, summary) = life(&fixture, &sent).await;
        let steps =
            "sent delayed stored delivered retryScheduled retryQueued delivered deadLettered";
        assert_eq!(summary, format!("available: {steps}"));
        assert_eq!(shown["groups"][0]["status"], "deadLettered");
        assert_eq!(
            (&shown["events"][6]["attempt"], &shown["events"][6]["succeeded"]),
            (&json!(2), &json!(false))
        );
        let group = fixture.query("/group?name=CG").await;
        assert_eq!(group["queues"][0]["owners"], json!([group["consumers"][0]["clientId"]]));

        fixture
            .control
            .on(&fixture.console_node, async move { consumer.shutdown().await })
            .await
            .expect("the node is running");
        fixture.send(Message::new(TOPIC, "unconsumed")).await;
        fixture.control.sleep(30 * SECOND).await;
        assert_eq!(alert_kinds(&fixture).await, ["noConsumers", "deadLetters"]);
    });
}

#[test]
fn transactions_and_cancellations_are_explained() {
    run(71, LOOPBACK, None, async |fixture| {
        let properties = json!({ "TRAN_MSG": true, "PGROUP": "offline" });
        let half = json!({ "topic": TOPIC, "body": "half", "properties": properties });
        for (state, expected) in [
            ("commit", "available: sent halfStored committed stored"),
            ("rollback", "rolledBack: sent halfStored"),
        ] {
            let sent = fixture.action("/topic/send", half.clone()).await;
            fixture.control.sleep(90 * SECOND).await;
            assert_eq!(life(&fixture, &sent).await.1, "uncommitted: sent halfStored");
            assert_eq!(alert_kinds(&fixture).await, ["stuckTransaction"]);
            let decision = json!({ "broker": "broker-a", "id": sent["id"], "state": state });
            assert_eq!(fixture.action("/transactions/decide", decision).await["applied"], true);
            fixture.control.sleep(SECOND).await;
            assert_eq!(life(&fixture, &sent).await.1, expected);
        }
        let sent = fixture
            .action("/topic/send", json!({ "topic": TOPIC, "body": "x", "delay": "1h" }))
            .await;
        fixture.control.sleep(SECOND).await;
        let handle = &life(&fixture, &sent).await.0["recallHandle"];
        fixture.action("/delayed/cancel", json!({ "handle": handle })).await;
        fixture.control.sleep(SECOND).await;
        assert_eq!(life(&fixture, &sent).await.1, "cancelled: sent delayed");
    });
}

#[test]
fn the_lag_and_the_messages_of_a_pop_group_are_explained() {
    run(72, LOOPBACK, None, async |fixture| {
        fixture.action("/topic/create", json!({ "name": TOPIC, "queues": 1 })).await;
        let mut sent = Vec::new();
        for body in ["held", "failed", "done", "new"] {
            sent.push(fixture.action("/topic/send", json!({ "topic": TOPIC, "body": body })).await);
        }
        fixture.control.sleep(SECOND).await;
        let consumer = PopConsumer::new(&fixture.client, "CG").expect("a valid name");
        let consuming = fixture.control.on(&fixture.console_node, async move {
            let options = PopOptions { count_max: 3, from_first: true, ..PopOptions::default() };
            let mut popped = consumer.pop(&Subscription::new(TOPIC, "*"), &options).await?;
            consumer.keep_for(&mut popped[1], 30 * SECOND).await?;
            consumer.acknowledge(&popped[2]).await
        });
        consuming.await.expect("the node is running").expect("the requests succeed");
        let expected = [
            ("inFlight", " delivered"),
            ("retrying", " delivered returned"),
            ("consumed", " delivered acknowledged"),
            ("pending", ""),
        ];
        for (sent, (status, steps)) in sent.iter().zip(expected) {
            let (shown, summary) = life(&fixture, sent).await;
            assert_eq!(shown["groups"][0]["status"], status);
            assert_eq!(summary, format!("available: sent stored{steps}"));
        }
        // The retry becomes ready during the pause.
        for expected in [[3, 1, 1, 1], [3, 2, 1, 0]] {
            let group = fixture.query("/group?name=CG").await;
            let (pop, consumer) = (&group["pop"][0], &group["pop"][0]["consumers"][0]);
            let counts = [&group["lag"], &pop["ready"], &pop["inFlight"], &pop["awaitingRetry"]];
            assert_eq!(counts, expected);
            assert!(consumer["clientId"].is_string() && consumer["inFlight"] == 1, "{consumer}");
            fixture.control.sleep(35 * SECOND).await;
        }
    });
}
