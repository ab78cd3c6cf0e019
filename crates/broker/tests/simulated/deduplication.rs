//! Deduplication compares a resend with its stored original, and keeps sends on the fast path.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use broker::BrokerConfig;
use futures_util::future::join_all;
use message::Message;
use message::record::body_crc;
use protocol::{RemotingCommand, RequestCode, ResponseCode};
use store::{FlushMode, PoolConfig};

use crate::scene::{SECOND, Scene, Sent, TOPIC, config, run, send_header};

fn deduplicating() -> BrokerConfig {
    BrokerConfig { duplicate_window_ms: 60_000, ..config(FlushMode::Async) }
}

async fn send(scene: &Scene, key: usize, body: &str) -> Sent {
    scene.send_as(&send_header(&format!("UNIQ_KEY\u{1}{key}")), body).await
}

fn batch(keys: [usize; 2]) -> RemotingCommand {
    let messages = keys.map(|key| Message {
        properties: message::property::Properties::from_raw(
            format!("UNIQ_KEY\u{1}{key}").as_bytes(),
        ),
        ..Message::new(TOPIC, "body")
    });
    RemotingCommand::request(RequestCode::SEND_BATCH_MESSAGE, &send_header(""))
        .with_body(message::batch::encode(&messages))
}

#[test]
fn messages_with_equal_fingerprints_are_both_stored() {
    assert_eq!(body_crc(b"plumless"), body_crc(b"buckeroo"));
    run(1, deduplicating(), async |scene| {
        for (body, offset) in [("plumless", 0), ("buckeroo", 1), ("buckeroo", 1)] {
            assert_eq!(send(&scene, 1, body).await.queue_offset(), offset);
        }
    });
}

#[test]
fn a_resend_finds_its_original_in_the_transient_pool() {
    let mut config = deduplicating();
    config.store.pool = Some(PoolConfig::default());
    run(2, config, async |scene| {
        for key in [0, 0, 1, 1] {
            assert_eq!(send(&scene, key, "body").await.queue_offset(), key as i64);
        }
    });
}

#[test]
fn a_resend_is_rejected_while_its_original_is_unreadable() {
    run(3, deduplicating(), async |scene| {
        send(&scene, 1, "body").await;
        scene.control.sleep(15 * SECOND).await;
        sim::fault::io_error::reads(&scene.control, &scene.broker, 1.0);
        assert_eq!(send(&scene, 1, "body").await.code, ResponseCode::SYSTEM_ERROR);
        sim::fault::io_error::reads(&scene.control, &scene.broker, 0.0);
        assert_eq!(send(&scene, 1, "body").await.queue_offset(), 0);
    });
}

#[test]
fn a_batch_is_dropped_only_if_all_its_messages_are_resends() {
    run(4, deduplicating(), async |scene| {
        scene.send("creates the topic").await;
        for (keys, offset) in [([1, 2], 1), ([1, 2], 1), ([2, 3], 3), ([2, 3], 3)] {
            assert_eq!(Sent::of(scene.ask(batch(keys)).await).queue_offset(), offset);
        }
    });
}

#[test]
fn deduplicated_batches_of_concurrent_producers_share_log_writes() {
    run(5, deduplicating(), async |scene| {
        let producers: Vec<Scene> = (0..40).map(|_| scene.another_client()).collect();
        for producer in &producers {
            producer.send("connects").await;
        }
        let writes = Arc::new(AtomicU64::new(0));
        let counter = writes.clone();
        scene.control.trace().watch(move |event| {
            if event.what == "write" && event.detail.to_string().contains("commitlog") {
                counter.fetch_add(1, Ordering::Relaxed);
            }
        });
        // The pause makes all connections readable at the same time.
        scene.control.pause(&scene.broker);
        let sends =
            (0..).zip(&producers).map(|(key, producer)| producer.ask(batch([key, 100 + key])));
        let resume = async {
            scene.control.sleep(SECOND / 2).await;
            scene.control.resume(&scene.broker);
        };
        futures_util::future::join(join_all(sends), resume).await;
        let writes = writes.load(Ordering::Relaxed);
        assert!((1..30).contains(&writes), "{writes} writes");
        assert_eq!(scene.send("last").await.queue_offset(), 120);
    });
}
