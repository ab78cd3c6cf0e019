//! Tests of creating, changing, listing and deleting topics and groups, and of the visitor's locale.

use message::Message;
use serde_json::json;

use crate::fixture::{SECOND, TOPIC, run};

const LOOPBACK: &str = "127.0.0.1:8082";

#[test]
fn topic_changes_that_lose_messages_need_confirmation() {
    run(50, LOOPBACK, None, async |fixture| {
        let status = async |path, body| fixture.try_action(path, body, "").await.status;
        assert_eq!(status("/topic/create", json!({ "name": "a b" })).await, 400);
        assert_eq!(status("/topic/create", json!({ "name": TOPIC, "queue": 2 })).await, 400);
        assert_eq!(status("/topic/create", json!({ "name": TOPIC, "brokers": ["x"] })).await, 400);
        assert_eq!(status("/topic/update", json!({ "name": TOPIC })).await, 404);
        assert_eq!(status("/topic/create", json!({ "name": TOPIC, "queues": 2 })).await, 200);
        assert_eq!(status("/topic/create", json!({ "name": TOPIC })).await, 409);
        for _ in 0..20 {
            fixture.send(Message::new(TOPIC, "kept")).await;
        }
        fixture.control.sleep(SECOND).await;
        assert_eq!(status("/topic/update", json!({ "name": TOPIC, "queues": 1 })).await, 409);
        let page = format!("/topic?name={TOPIC}");
        assert_eq!(fixture.query(&page).await["brokers"][0]["queues"], 2);
        fixture.action("/topic/update", json!({ "name": TOPIC, "queues": 1, "force": true })).await;
        assert_eq!(fixture.query(&page).await["brokers"][0]["queues"], 1);

        let deletion = |name, confirm| json!({ "name": name, "confirm": confirm });
        assert_eq!(status("/topic/delete", deletion(TOPIC, "yes")).await, 400);
        assert_eq!(status("/topic/delete", deletion("broker-a", "broker-a")).await, 400);
        assert_eq!(status("/topic/delete", deletion(TOPIC, TOPIC)).await, 200);
        assert_eq!(fixture.get(&page).await.status, 404);
    });
}

#[test]
fn topic_list_has_counts_and_rates_and_is_sorted() {
    run(51, LOOPBACK, None, async |fixture| {
        for topic in ["a", "b", "b"] {
            fixture.send(Message::new(topic, "x")).await;
        }
        for _ in 0..40 {
            fixture.send(Message::new("c", "x")).await;
            fixture.control.sleep(SECOND).await;
        }
        let list = fixture.query("/topics?sort=-messages&limit=2").await;
        let rows = list["items"].as_array().expect("a list").iter();
        let rows: Vec<_> = rows.map(|row| json!([row["name"], row["messages"]])).collect();
        assert_eq!((json!(rows), &list["pages"]), (json!([["c", 40], ["b", 2]]), &json!(2)));
        let rate = |row: usize| list["items"][row]["rate"].as_f64().expect("a known rate");
        assert!((0.5..1.5).contains(&rate(0)) && rate(1) == 0.0, "{list}");
    });
}

#[test]
fn group_deletion_removes_its_topics() {
    run(52, LOOPBACK, None, async |fixture| {
        fixture.action("/group/create", json!({ "name": "CG", "maxRetries": 3 })).await;
        fixture.action("/group/update", json!({ "name": "CG", "ordered": true })).await;
        let settings = &fixture.query("/group?name=CG").await["brokers"][0];
        assert_eq!((&settings["maxRetries"], &settings["ordered"]), (&json!(3), &json!(true)));
        assert_eq!(settings["onMismatch"], "keep");
        let pause = json!({ "name": "CG", "consumeEnabled": false, "onMismatch": "wait" });
        fixture.action("/group/update", pause).await;
        let paused = fixture.query("/group?name=CG").await;
        assert_eq!(paused["brokers"][0]["onMismatch"], "wait");
        assert_eq!(paused["diagnosis"]["findings"][0]["kind"], "group-paused");
        for topic in ["%RETRY%CG", "%DLQ%CG", "%DLQ%CG2"] {
            fixture.action("/topic/create", json!({ "name": topic })).await;
        }
        let deletion = json!({ "name": "CG", "confirm": "CG" });
        fixture.action("/group/delete", deletion.clone()).await;
        let remaining = fixture.query("/topics?kind=all&q=%25CG").await;
        assert_eq!(
            (&remaining["total"], &remaining["items"][0]["name"]),
            (&json!(1), &json!("%DLQ%CG2"))
        );
        assert_eq!(fixture.try_action("/group/delete", deletion, "").await.status, 404);
    });
}

#[test]
fn times_are_read_in_the_zone_of_the_visitor_and_errors_are_translated() {
    run(53, LOOPBACK, None, async |fixture| {
        fixture.send(Message::new(TOPIC, "first")).await;
        fixture.action("/group/create", json!({ "name": "CG" })).await;
        let visitor = "Accept-Language: zh-CN\r\nCookie: hotfire-zone=Unknown|480\r\n";
        let preview = format!("/group/reset?group=CG&topic={TOPIC}&to=2020-01-01+08:00");
        let page = fixture.get_with(&preview, visitor).await;
        assert!(page.body.contains("value=\"2020-01-01T00:00:00.000Z\""), "{}", page.body);
        let api = fixture.get_with(&format!("/api/v1{preview}"), visitor).await.json();
        assert_eq!(api["to"], "2020-01-01T08:00:00.000Z");
        let missing = fixture.get_with("/topic?name=TopicTset", visitor).await.body;
        assert!(
            missing.contains("主题 TopicTset 不存在") && missing.contains("/topic?name=TopicTest")
        );
    });
}

#[test]
fn a_topic_has_a_size_and_a_history_until_it_is_purged() {
    run(54, LOOPBACK, None, async |fixture| {
        for _ in 0..20 {
            fixture.send(Message::new(TOPIC, "x".repeat(2_000))).await;
        }
        fixture.control.sleep(25 * SECOND).await;
        let page = format!("/topic?name={TOPIC}");
        let topic = fixture.query(&page).await;
        assert!(
            topic["estimatedBytes"].as_u64().is_some_and(|it| (40_000..48_000).contains(&it)),
            "{topic}"
        );
        let latest = topic["messagesHistory"].as_array().and_then(|it| it.last());
        assert_eq!(latest.expect("a sample")[1], 20.0);
        assert_eq!(
            fixture.try_action("/topic/purge", json!({ "name": TOPIC }), "").await.status,
            400
        );
        fixture.action("/topic/purge", json!({ "name": TOPIC, "confirm": TOPIC })).await;
        let topic = fixture.query(&page).await;
        assert_eq!([&topic["messages"], &topic["estimatedBytes"]], [0, 0]);
    });
}

#[test]
fn retry_policy_and_pop_topics_are_validated_and_kept() {
    run(55, LOOPBACK, None, async |fixture| {
        fixture.action("/topic/create", json!({ "name": TOPIC })).await;
        for field in ["retryPolicy", "popTopics"] {
            let body = json!({ "name": "CG", field: "nonsense" });
            assert_eq!(fixture.try_action("/group/create", body, "").await.status, 400);
        }
        let group = json!({ "name": "CG", "retryPolicy": "1s,5m", "popTopics": [TOPIC] });
        fixture.action("/group/create", group).await;
        for (topics, expected) in [(json!(null), json!([TOPIC])), (json!([]), json!([]))] {
            fixture.action("/group/update", json!({ "name": "CG", "popTopics": topics })).await;
            let group = fixture.query("/group?name=CG").await;
            assert_eq!(group["brokers"][0]["retryPolicy"], "1s,5m");
            assert_eq!(group["popTopics"], expected);
        }
    });
}
