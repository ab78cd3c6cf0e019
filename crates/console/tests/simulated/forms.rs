//! Tests of the forms: sending a test message, resetting offsets, retrying and resending dead
//! letters, and cancelling a delayed message.

use message::Message;
use protocol::header::{ConsumerSendMsgBackRequestHeader, UpdateConsumerOffsetRequestHeader};
use protocol::{CommandHeader, RemotingCommand, RequestCode, ResponseCode};
use remoting::{ClientConfig, Handles};

use crate::fixture::{Fixture, SECOND, TOPIC, run};

const LOOPBACK: &str = "127.0.0.1:8082";

/// Sends a consumer request directly to the broker and asserts that it succeeds.
async fn request_broker(fixture: &Fixture, code: RequestCode, header: &impl CommandHeader) {
    let client =
        remoting::Client::new(Handles::from(&fixture.runtime), None, ClientConfig::default());
    let request = RemotingCommand::request(code, header);
    let asked = fixture.control.on(&fixture.console_node, async move {
        client.request("broker:10911", request, 10 * SECOND).await
    });
    let response = asked.await.expect("the node is running").expect("the broker responds");
    assert_eq!(response.response_code(), ResponseCode::SUCCESS, "{:?}", response.remark);
}

#[test]
fn test_message_is_sent_and_shown_with_its_consumption_status() {
    run(20, LOOPBACK, None, async |fixture| {
        fixture.send(Message::new(TOPIC, "first")).await;
        let page = format!("/topic/send?topic={TOPIC}");
        let form = format!("topic={TOPIC}&body=good%0D%0Aday&keys=k1+k2&tag=T");
        let sent = fixture.post(&page, "/topic/send", &form).await;
        let shown = fixture.follow(&sent).await;
        assert!(shown.body.contains("Message sent to queue"), "{}", shown.body);
        assert!(shown.body.contains("good\nday") && shown.body.contains("k1 k2"), "{}", shown.body);
        assert!(shown.body.contains("No consumer group has consumed this topic"), "{}", shown.body);
        fixture.control.sleep(SECOND).await;
        let found = fixture.get(&format!("/messages?topic={TOPIC}&key=k2")).await;
        assert_eq!(found.body.matches("/message?topic").count(), 1, "{}", found.body);
    });
}

#[test]
fn retention_that_deletes_messages_needs_a_confirmation() {
    run(29, LOOPBACK, None, async |fixture| {
        fixture.send(Message::new(TOPIC, "first")).await;
        let stored = async || {
            fixture.control.sleep(30 * SECOND).await;
            fixture.query(&format!("/topic?name={TOPIC}")).await["messages"].clone()
        };
        assert_eq!(stored().await, 1);
        let page = format!("/topic/update?name={TOPIC}");
        let form = format!("name={TOPIC}&retention=7s");
        let rejected = fixture.post(&page, "/topic/update", &form).await;
        assert!(rejected.body.contains(": 1); no changes were made"), "{}", rejected.body);
        assert!(rejected.body.contains("confirmRetention"), "{}", rejected.body);
        let update = serde_json::json!({ "name": TOPIC, "retention": "7s" });
        let postponed = fixture.action("/topic/update", update).await.to_string();
        assert!(postponed.contains("applies in 24 hours"), "{postponed}");
        assert_eq!(stored().await, 1);
        fixture.post(&page, "/topic/update", &format!("{form}&confirmRetention=true")).await;
        assert_eq!(stored().await, 0);
    });
}

#[test]
fn offset_reset_matches_its_preview() {
    run(21, LOOPBACK, None, async |fixture| {
        let sent = fixture.send(Message::new(TOPIC, "first")).await;
        let header = UpdateConsumerOffsetRequestHeader {
            consumer_group: "CG".into(),
            topic: TOPIC.into(),
            queue_id: sent.queue.queue_id as i32,
            commit_offset: 1,
            ..UpdateConsumerOffsetRequestHeader::default()
        };
        request_broker(&fixture, RequestCode::UPDATE_CONSUMER_OFFSET, &header).await;
        fixture.control.sleep(5 * SECOND).await;
        let message = format!("/message?topic={TOPIC}&id={}", sent.message_id);
        let shown = fixture.get(&message).await;
        assert!(shown.body.contains("offset has passed this message"), "{}", shown.body);
        let mistyped = fixture.get(&format!("/group/reset?group=GC&topic={TOPIC}&to=first")).await;
        assert_eq!(mistyped.status, 404, "{}", mistyped.body);
        let preview = format!("/group/reset?group=CG&topic={TOPIC}&to=first");
        let shown = fixture.get(&preview).await;
        assert!(shown.body.contains("redelivers 1"), "{}", shown.body);
        let shown = fixture.get(&message).await;
        assert!(
            shown.body.contains("offset has passed this message"),
            "a preview changes no offsets: {}",
            shown.body
        );
        let form = format!("group=CG&topic={TOPIC}&to=first");
        let moved = fixture.post(&preview, "/group/reset", &form).await;
        let shown = fixture.follow(&moved).await;
        assert!(shown.body.contains("Offsets reset."), "{}", shown.body);
        let shown = fixture.get(&message).await;
        assert!(shown.body.contains("Not consumed yet: next in the queue"), "{}", shown.body);
    });
}

#[test]
fn selected_dead_letters_are_retried_resent_or_deleted() {
    run(22, LOOPBACK, None, async |fixture| {
        fixture.send(Message::new(TOPIC, "poison").with_keys("k")).await;
        // Pull the message to learn its CommitLog offset, which the send-back request needs.
        let client = fixture.client.clone();
        let read = fixture.control.on(&fixture.console_node, async move {
            let consumer =
                hotfire_client::PullConsumer::new(&client, "CG").expect("a valid group name");
            let mut found = Vec::new();
            for queue in consumer.queues(TOPIC).await.expect("a route") {
                let from = message::QueueOffset(0);
                let options = hotfire_client::PullOptions::default();
                found.extend(
                    consumer
                        .pull(&queue, from, 32, &options)
                        .await
                        .expect("the pull succeeds")
                        .messages,
                );
            }
            found
        });
        let poison = read.await.expect("the node is running").remove(0);
        let header = ConsumerSendMsgBackRequestHeader {
            offset: poison.physical_offset.0 as i64,
            group: "CG".into(),
            delay_level: -1,
            ..ConsumerSendMsgBackRequestHeader::default()
        };
        request_broker(&fixture, RequestCode::CONSUMER_SEND_MSG_BACK, &header).await;
        fixture.control.sleep(5 * SECOND).await;
        let groups = fixture.get("/dead-letters").await;
        assert!(groups.body.contains("/dead-letters?group=CG"), "{}", groups.body);
        let letters = fixture.get("/dead-letters?group=CG").await;
        let id = letters.field("id").expect("a selectable dead letter").to_owned();
        let page = "/dead-letters?group=CG";
        let none = fixture.post(page, "/dead-letters/resend", "group=CG").await;
        assert_eq!(none.status, 400, "{}", none.body);
        let gone = format!("group=CG&id={id}&id=another");
        assert_eq!(fixture.post(page, "/dead-letters/resend", &gone).await.status, 409);
        assert_eq!(fixture.post(page, "/dead-letters/retry", &gone).await.status, 409);
        let sent = fixture.post(page, "/dead-letters/retry", &format!("group=CG&id={id}")).await;
        let shown = fixture.follow(&sent).await;
        assert!(shown.body.contains("Messages retried: 1."), "{}", shown.body);
        for topic in [TOPIC, "%25RETRY%25CG"] {
            let found = fixture.get(&format!("/messages?topic={topic}")).await;
            assert_eq!(found.body.matches("poison").count(), 1, "{}", found.body);
        }
        let mistyped = fixture.get("/dead-letters?group=GC").await;
        assert!(
            mistyped.status == 404 && mistyped.body.contains("/group?name=CG"),
            "{}",
            mistyped.body
        );
        let sent = fixture.post(page, "/dead-letters/resend", &format!("group=CG&id={id}")).await;
        let shown = fixture.follow(&sent).await;
        assert!(shown.body.contains("Messages resent: 1."), "{}", shown.body);
        let found = fixture.get(&format!("/messages?topic={TOPIC}")).await;
        assert_eq!(found.body.matches("poison").count(), 2, "{}", found.body);
        assert_eq!(fixture.query(page).await["items"][0]["deadLetterStatus"], "resent");
        assert_eq!(fixture.query("/overview").await["deadLetters"], 1);
        fixture
            .action("/dead-letters/delete", serde_json::json!({ "group": "CG", "id": id }))
            .await;
        assert_eq!(fixture.query("/overview").await["deadLetters"], 0);
        assert_eq!(fixture.query(page).await["items"], serde_json::json!([]));
    });
}

#[test]
fn a_delayed_message_is_cancelled() {
    run(23, LOOPBACK, None, async |fixture| {
        fixture.send(Message::new(TOPIC, "later").with_delay_level(18)).await;
        fixture.control.sleep(SECOND).await;
        let page = fixture.get("/delayed").await;
        let handle = page.field("handle").expect("a pending delayed message").to_owned();
        let mut encoded = String::new();
        for byte in handle.bytes() {
            encoded.push_str(&format!("%{byte:02X}"));
        }
        let done = fixture.post("/delayed", "/delayed/cancel", &format!("handle={encoded}")).await;
        let shown = fixture.follow(&done).await;
        assert!(
            shown.body.contains("Cancelled") && shown.field("handle").is_none(),
            "{}",
            shown.body
        );
        let again = fixture.post("/topic/create", "/delayed/cancel", "handle=nonsense").await;
        assert_eq!(again.status, 400, "{}", again.body);
    });
}
