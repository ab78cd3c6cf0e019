//! Tests of paging, filters, search bounds and the live tail.

use hotfire_client::{Compression, Producer, ProducerConfig};
use message::Message;
use serde_json::{Value, json};

use crate::fixture::{Fixture, SECOND, TOPIC, run};

const LOOPBACK: &str = "127.0.0.1:8082";

/// Sends messages whose bodies are the `numbers`, 2 ms apart.
async fn send_numbers(fixture: &Fixture, numbers: std::ops::Range<u32>) {
    for number in numbers {
        let message =
            Message::new(TOPIC, number.to_string()).with_property("n", number.to_string());
        fixture
            .send(
                message
                    .with_tags(if number.is_multiple_of(2) { "even" } else { "odd" })
                    .with_keys("k"),
            )
            .await;
        fixture.control.sleep(SECOND / 500).await;
    }
    fixture.control.sleep(SECOND).await;
}

fn numbers(page: &Value) -> Vec<u32> {
    let items = page["items"].as_array().expect("a list").iter();
    items
        .map(|it| it["preview"].as_str().and_then(|it| it.parse().ok()).expect("a number"))
        .collect()
}

#[test]
fn pages_cover_every_message_once_in_both_directions() {
    run(60, LOOPBACK, None, async |fixture| {
        send_numbers(&fixture, 0..45).await;
        for (order, expected) in
            [("newest", (0..45).rev().collect::<Vec<_>>()), ("oldest", (0..45).collect())]
        {
            let url = format!("/messages?topic={TOPIC}&order={order}&limit=7");
            let mut page = fixture.query(&url).await;
            let mut pages = vec![numbers(&page)];
            while let Some(cursor) = page["next"].as_str() {
                page = fixture.query(&format!("{url}&cursor={cursor}")).await;
                pages.push(numbers(&page));
            }
            assert_eq!(pages.concat(), expected);
            pages.pop();
            while let Some(cursor) = page["previous"].as_str() {
                page = fixture.query(&format!("{url}&cursor={cursor}&back=true")).await;
                assert_eq!(Some(numbers(&page)), pages.pop());
            }
            assert!(pages.is_empty(), "{pages:?}");
        }
    });
}

#[test]
fn filters_and_time_ranges_select_messages() {
    run(61, LOOPBACK, None, async |fixture| {
        send_numbers(&fixture, 0..70).await;
        let search = async |filters: &str| {
            fixture.query(&format!("/messages?topic={TOPIC}&{filters}")).await
        };
        let all = search("from=first&limit=70").await;
        let range =
            format!("from={}&to={}", all["items"][10]["storedMs"], all["items"][12]["storedMs"]);
        for (filters, expected) in [
            (range.as_str(), vec![10, 11, 12]),
            (&format!("{range}&order=newest&key=k&tag=even"), vec![12, 10]),
            ("tag=odd&body=2", vec![29, 27, 25, 23, 21]),
            ("property=n%3D7", vec![7]),
            ("property=absent", vec![]),
            ("sql=n+%3E+67", vec![69, 68]),
        ] {
            let page = search(filters).await;
            assert_eq!(
                (numbers(&page), page["stopped"].as_str()),
                (expected, Some("end")),
                "{filters}"
            );
        }
        assert_eq!(search("key=k").await["stopped"], "indexLimit");
    });
}

#[test]
fn a_long_search_stops_reports_its_limit_and_resumes() {
    run(62, LOOPBACK, None, async |fixture| {
        fixture.send(Message::new(TOPIC, "needle")).await;
        fixture.control.sleep(SECOND).await;
        let client = fixture.client.clone();
        let sent = fixture.control.on(&fixture.console_node, async move {
            let compression = Some(Compression::Lz4);
            let config = ProducerConfig { compression, ..ProducerConfig::default() };
            let producer = Producer::start(&client, "bulk", config)?;
            // Each compressed body costs the search 1 MiB.
            for _ in 0..70 {
                producer.send(Message::new(TOPIC, vec![b'x'; 1 << 20])).await?;
            }
            Ok::<_, hotfire_client::SendError>(())
        });
        sent.await.expect("the node is running").expect("the sends succeed");
        fixture.control.sleep(SECOND).await;
        let url = format!("/messages?topic={TOPIC}&body=needle");
        let first = fixture.query(&url).await;
        assert_eq!((&first["stopped"], &first["scanned"]), (&json!("byteLimit"), &json!(64)));
        let page = fixture.get(&url).await.body;
        assert!(page.contains("stopped at its size limit") && !page.contains("No messages found"));
        let cursor = first["next"].as_str().expect("a cursor");
        let rest = fixture.query(&format!("{url}&cursor={cursor}")).await;
        assert_eq!(
            (&rest["stopped"], &rest["items"][0]["preview"]),
            (&json!("end"), &json!("needle"))
        );
    });
}

#[test]
fn a_body_search_finds_text_that_json_has_escaped() {
    run(64, LOOPBACK, None, async |fixture| {
        for body in [r#"{"kind":"\u8ba2\u5355"}"#, r#"{"kind":"\u5355"}"#] {
            fixture.send(Message::new(TOPIC, body)).await;
        }
        fixture.control.sleep(SECOND).await;
        let url = format!("/messages?topic={TOPIC}&body=%E8%AE%A2%E5%8D%95");
        assert_eq!(fixture.query(&url).await["items"].as_array().map(Vec::len), Some(1));
    });
}

#[test]
fn the_tail_returns_new_messages_and_counts_skipped_messages() {
    run(63, LOOPBACK, None, async |fixture| {
        let mut cursor = String::new();
        for (sent, expected, skipped) in [
            (0..4, vec![3, 2, 1], 0),
            (4..4, vec![], 0),
            (4..6, vec![5, 4], 0),
            (6..14, vec![13, 12, 11], 5),
        ] {
            send_numbers(&fixture, sent).await;
            let poll = fixture
                .query(&format!("/messages/tail?topic={TOPIC}&limit=3&cursor={cursor}"))
                .await;
            assert_eq!((numbers(&poll), poll["skipped"].as_u64()), (expected, Some(skipped)));
            cursor = poll["next"].as_str().expect("a cursor").to_owned();
        }
    });
}

#[test]
fn a_message_is_found_by_either_id_without_its_topic() {
    run(69, "127.0.0.1:8082", None, async |fixture| {
        for message in [Message::new("a", "now"), Message::new("b", "later").with_delay_level(18)] {
            let (topic, sent) = (message.topic.clone(), fixture.send(message).await);
            fixture.control.sleep(SECOND).await;
            for id in [sent.message_id, sent.offset_message_id] {
                let found = fixture.query(&format!("/message?id={id}")).await;
                assert_eq!(found["message"]["originalTopic"], topic);
            }
        }
        assert_eq!(fixture.get("/message?id=unknown").await.status, 404);
    });
}

#[test]
fn a_time_range_omits_a_delayed_message_that_was_delivered_later() {
    run(68, LOOPBACK, None, async |fixture| {
        // Without a match by store time, the broker would find the delivery by its born time.
        fixture.send(Message::new(TOPIC, "1").with_keys("k")).await;
        fixture.control.sleep(SECOND).await;
        fixture.send(Message::new(TOPIC, "2").with_keys("k").with_delay_level(4)).await;
        fixture.control.sleep(SECOND).await;
        let page = fixture.query("/messages?key=k").await;
        let path = format!("/messages?key=k&to={}", page["items"][0]["storedMs"]);
        assert_eq!(numbers(&fixture.query(&path).await), [2, 1]);
        fixture.control.sleep(40 * SECOND).await;
        assert_eq!(numbers(&fixture.query(&path).await), [1]);
    });
}

#[test]
fn a_key_finds_a_delayed_message_once_in_each_stage() {
    run(68, LOOPBACK, None, async |fixture| {
        fixture.send(Message::new(TOPIC, "1").with_keys("k").with_delay_level(4)).await;
        fixture.control.sleep(SECOND).await;
        let sent_ms = fixture.query("/messages?key=k").await["items"][0]["storedMs"].clone();
        for stored_in in [message::topic::SCHEDULE, TOPIC] {
            for query in ["key=k".to_owned(), "q=k".to_owned(), format!("topic={TOPIC}&key=k")] {
                let page = fixture.query(&format!("/messages?{query}")).await;
                assert_eq!(numbers(&page), [1], "{query}");
                assert_eq!(page["items"][0]["topic"], stored_in, "{query}");
            }
            assert_eq!(fixture.get("/messages?q=k").await.status, 303);
            fixture.control.sleep(40 * SECOND).await;
        }
        let earlier = fixture.query(&format!("/messages?key=k&to={sent_ms}")).await;
        assert_eq!(earlier["items"], json!([]), "a delivered message is not listed as delayed");

        fixture.send(Message::new("other", "2").with_keys("k")).await;
        fixture.control.sleep(SECOND).await;
        assert_eq!(numbers(&fixture.query("/messages?q=k").await), [2, 1]);
        assert_eq!(fixture.get("/messages?q=k").await.status, 200);

        fixture.action("/topic/purge", json!({ "name": TOPIC, "confirm": TOPIC })).await;
        fixture.control.sleep(SECOND).await;
        assert_eq!(numbers(&fixture.query("/messages?q=k").await), [2]);
    });
}
