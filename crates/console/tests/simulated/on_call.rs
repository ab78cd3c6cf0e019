//! Tests of the actions with which an operator ends an incident.

use message::Message;
use serde_json::json;

use crate::fixture::{Fixture, SECOND, TOPIC, run};

const LOOPBACK: &str = "127.0.0.1:8082";

async fn create(fixture: &Fixture, topic: &str) {
    fixture.action("/topic/create", json!({ "name": topic, "queues": 1 })).await;
}

#[test]
fn a_skipped_message_is_shown_as_skipped_and_is_skipped_only_once() {
    run(790, LOOPBACK, None, async |fixture| {
        create(&fixture, TOPIC).await;
        fixture.action("/group/create", json!({ "name": "CG" })).await;
        let mut ids = Vec::new();
        for body in ["poison", "next", "last"] {
            let sent = fixture.action("/topic/send", json!({ "topic": TOPIC, "body": body })).await;
            ids.push(sent["id"].as_str().expect("an ID").to_owned());
        }
        fixture.control.sleep(SECOND).await;
        let skip = |offset| json!({ "group": "CG", "topic": TOPIC, "queue": "broker-a:0", "offset": offset });
        let page = format!("/group/skip?group=CG&topic={TOPIC}&queue=broker-a:0&offset=0");
        assert_eq!(fixture.query(&page).await["skipped"], 1);
        let unconfirmed = fixture.try_action("/group/skip", skip(1), "").await;
        assert_eq!(unconfirmed.status, 409, "two messages would be skipped");
        fixture.action("/group/skip", skip(0)).await;
        let status = async |id: &String| {
            fixture.query(&format!("/message?topic={TOPIC}&id={id}")).await["groups"][0].clone()
        };
        let skipped = status(&ids[0]).await;
        assert_eq!(skipped["status"], "skipped");
        assert!(skipped["resetMs"].is_u64(), "{skipped}");
        assert_eq!(status(&ids[1]).await["status"], "pending");

        fixture.action("/group/skip", skip(1)).await;
        for outdated in [0, 3] {
            assert_eq!(fixture.try_action("/group/skip", skip(outdated), "").await.status, 409);
        }
        assert_eq!(fixture.query("/group?name=CG").await["queues"][0]["consumerOffset"], 2);
    });
}

#[test]
fn all_dead_letters_are_retried_oldest_first_and_deleted() {
    run(791, LOOPBACK, None, async |fixture| {
        create(&fixture, TOPIC).await;
        create(&fixture, "%DLQ%CG").await;
        fixture.action("/group/create", json!({ "name": "CG" })).await;
        for number in 0..250 {
            let letter = Message::new("%DLQ%CG", format!("m{number}"));
            fixture.send(letter.with_property("RETRY_TOPIC", TOPIC)).await;
        }
        fixture.control.sleep(SECOND).await;
        let outcome = fixture.action("/dead-letters/retry-all", json!({ "group": "CG" })).await;
        assert_eq!((&outcome["count"], &outcome["complete"]), (&json!(250), &json!(true)));
        fixture.control.sleep(15 * SECOND).await;
        assert_eq!(fixture.query("/dead-letters?group=CG").await["items"], json!([]));
        let retries = fixture.query("/topic?name=%25RETRY%25CG").await;
        assert_eq!(retries["messages"], 250);
        let newest = fixture.query("/messages?topic=%25RETRY%25CG&limit=1").await;
        assert_eq!(newest["items"][0]["preview"], "m249", "{newest}");
    });
}

#[test]
fn the_sidebar_finds_a_topic_or_a_group_by_its_name() {
    run(792, LOOPBACK, None, async |fixture| {
        create(&fixture, TOPIC).await;
        fixture.action("/group/create", json!({ "name": "CG" })).await;
        for (name, page) in [(TOPIC, Some("/topic")), ("CG", Some("/group")), ("other", None)] {
            let response = fixture.get(&format!("/messages?q={name}")).await;
            let expected = page.map(|page| format!("{page}?name={name}"));
            assert_eq!(response.header("location"), expected.as_deref());
        }
    });
}
