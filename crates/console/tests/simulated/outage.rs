//! Tests that an unreachable broker does not block pages and is not treated as empty.

use message::Message;
use serde_json::json;

use crate::fixture::{SECOND, TOPIC, run};

#[test]
fn cached_data_is_shown_while_a_broker_is_down() {
    run(30, "127.0.0.1:8082", None, async |fixture| {
        fixture.send(Message::new(TOPIC, "first")).await;
        fixture.control.sleep(3 * SECOND).await;
        assert!(fixture.get("/topics").await.body.contains("/topic?name=TopicTest"));
        fixture.control.power_fail(&fixture.broker);
        fixture.control.sleep(5 * SECOND).await;
        let clock = fixture.runtime.clock.clone();
        for path in
            ["/", "/topics", "/groups", "/topic?name=TopicTest", "/dead-letters", "/delayed"]
        {
            let asked = clock.monotonic();
            let page = fixture.get(path).await;
            let took = clock.monotonic().since(asked);
            assert!(took < 5 * SECOND, "{path} took {took:?}");
            assert_eq!(page.status, 200, "{path}: {}", page.body);
        }
        // Wait until the background request for the topic list has also timed out.
        fixture.control.sleep(20 * SECOND).await;
        let topics = fixture.get("/topics").await;
        assert!(topics.body.contains("/topic?name=TopicTest"), "{}", topics.body);
        assert!(topics.body.contains("showing cached data"), "{}", topics.body);
        let overview = fixture.get("/").await;
        assert!(overview.body.contains(">Unavailable<"), "{}", overview.body);
    });
}

#[test]
fn pages_do_not_report_an_empty_result_without_a_broker() {
    run(31, "127.0.0.1:8082", None, async |fixture| {
        fixture.send(Message::new(TOPIC, "later").with_delay_level(18)).await;
        // The name server removes a broker whose connection closes.
        fixture.control.kill(&fixture.broker);
        fixture.control.sleep(5 * SECOND).await;
        for (path, empty_result) in [
            ("/delayed", "No delayed messages"),
            ("/transactions", "No pending transactions"),
            ("/dead-letters", "No dead letters"),
            ("/dead-letters?group=CG", "has no dead letters"),
            ("/topics", "No topics found"),
            ("/groups", "No consumer groups found"),
            ("/topic?name=TopicTest", "No queues found"),
            ("/group?name=CG", "has not consumed"),
            ("/", "No consumer lag"),
            ("/", "Nothing needs attention"),
            ("/producers", "No producers found"),
            ("/messages?topic=TopicTest", "No messages found"),
            ("/accounts", "Access control is disabled"),
        ] {
            let page = fixture.get(path).await.body;
            assert!(page.contains("no broker") && !page.contains(empty_result), "{path}: {page}");
        }
    });
}

#[test]
fn a_missing_broker_stays_visible_and_changes_name_it() {
    run(32, "127.0.0.1:8082", None, async |fixture| {
        let _second = fixture.start_second_broker().await;
        fixture.action("/topic/create", json!({ "name": TOPIC, "brokers": ["broker-a"] })).await;
        let alerts = &fixture.query("/overview").await["alerts"];
        assert_eq!(alerts[0]["finding"]["kind"], "broker-not-joined", "{alerts}");
        fixture.control.kill(&fixture.second);
        fixture.control.sleep(15 * SECOND).await;
        let overview = fixture.query("/overview").await;
        assert_eq!(overview["alerts"][0]["finding"]["kind"], "broker-missing", "{overview}");
        assert_eq!(overview["complete"], false);
        assert_eq!(fixture.query("/brokers").await["items"][1]["role"], "down");
        assert_eq!(fixture.query("/broker?name=broker-b").await["role"], "down");
        assert_eq!(fixture.query("/broker?name=broker-a").await["alerts"], json!([]));

        fixture.action("/topic/update", json!({ "name": TOPIC, "brokers": ["broker-a"] })).await;
        for (path, body) in [
            ("/topic/create", json!({ "name": "Other" })),
            ("/topic/update", json!({ "name": TOPIC, "queues": 9 })),
            ("/group/create", json!({ "name": "CG" })),
            ("/group/update", json!({ "name": "CG", "maxRetries": 1 })),
            ("/group/reset", json!({ "group": "CG", "topic": TOPIC, "to": "last" })),
            ("/group/delete", json!({ "name": "CG", "confirm": "CG" })),
            ("/topic/purge", json!({ "name": TOPIC, "confirm": TOPIC })),
            ("/topic/delete", json!({ "name": TOPIC, "confirm": TOPIC })),
        ] {
            let response = fixture.try_action(path, body, "").await;
            assert!(response.body.contains("updated broker-a, but"), "{path}: {}", response.body);
            assert_eq!((response.status, &response.json()["missed"]), (502, &json!(["broker-b"])));
        }
        let topics = fixture.query("/topics").await;
        assert_eq!((&topics["total"], &topics["items"][0]["name"]), (&json!(1), &json!("Other")));
    });
}
