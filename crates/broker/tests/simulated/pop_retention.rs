//! A leased message ends acknowledged or as a dead letter, although its retention ends.

use std::fmt::Debug;
use std::sync::Arc;

use protocol::header::{CreateTopicRequestHeader, PopMessageRequestHeader};
use protocol::{RemotingCommand, RequestCode, ResponseCode};
use runtime::sync::Mutex;
use sim::Bucket;
use sim::fault::io_error;
use store::FlushMode;
use tracing::field::Field;
use tracing::{Dispatch, Event, Metadata, Subscriber, span};

use crate::pop::{Popped, deliveries, header, pop, pop_with};
use crate::retry::all;
use crate::scene::{SECOND, Scene, TOPIC, config, run};

/// Collects the numbers of dead letters that retention logs.
#[derive(Clone, Default)]
struct LoggedCounts(Arc<Mutex<Vec<usize>>>);

impl Subscriber for LoggedCounts {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.target().ends_with("pop::retention")
    }

    fn event(&self, event: &Event<'_>) {
        event.record(&mut |field: &Field, value: &dyn Debug| {
            if field.name() == "count" {
                self.0.lock().push(format!("{value:?}").parse().expect("a number"));
            }
        });
    }

    fn new_span(&self, _: &span::Attributes<'_>) -> span::Id {
        span::Id::from_u64(1)
    }

    fn record(&self, _: &span::Id, _: &span::Record<'_>) {}
    fn record_follows_from(&self, _: &span::Id, _: &span::Id) {}
    fn enter(&self, _: &span::Id) {}
    fn exit(&self, _: &span::Id) {}
}

/// Pops three messages of a topic with this retention, and acknowledges all but the first.
async fn fail_first(scene: &Scene, retention: &str, invisible_time: i64) {
    let topic = CreateTopicRequestHeader {
        topic: TOPIC.into(),
        read_queue_nums: 1,
        write_queue_nums: 1,
        perm: 6,
        topic_filter_type: "SINGLE_TAG".into(),
        attributes: Some(format!("+reserve.time={retention}")),
        ..Default::default()
    };
    scene.request(RequestCode::UPDATE_AND_CREATE_TOPIC, &topic).await;
    for body in ["bad", "good", "good"] {
        scene.send(body).await;
    }
    scene.control.sleep(SECOND).await;
    let popped = pop_with(scene, &PopMessageRequestHeader { invisible_time, ..header() }).await;
    acknowledge(scene, &popped[1..3]).await;
}

async fn acknowledge(scene: &Scene, popped: &[Popped]) {
    for message in popped {
        let response = scene.request(RequestCode::ACK_MESSAGE, &message.ack()).await;
        assert_eq!(response.response_code(), ResponseCode::SUCCESS);
    }
}

async fn first_offset_after(scene: &Scene, seconds: u32) -> i64 {
    scene.control.sleep(seconds * SECOND).await;
    scene.pull(0).await.header.min_offset
}

async fn assert_is_dead_letter(scene: &Scene) {
    let letters = all(scene, "%DLQ%CG").await;
    assert_eq!(Vec::from_iter(letters.iter().map(|letter| &letter.message.body[..])), [b"bad"]);
}

async fn close_segment(scene: &Scene) {
    for _ in 0..2 {
        scene.send(&"x".repeat(40_000)).await;
    }
}

#[test]
fn expiry_waits_for_the_retry_of_a_leased_message() {
    run(1, config(FlushMode::Sync), async |scene| {
        fail_first(&scene, "15s", 90_000).await;
        let broker = scene.restart().await;
        assert_eq!(first_offset_after(&scene, 100).await, 0);
        let retried = pop(&scene).await;
        assert_eq!(deliveries(&retried), [("bad", 1)]);
        acknowledge(&scene, &retried).await;
        assert_eq!(first_offset_after(&scene, 30).await, 3);
        assert!(broker.store().unconsumed_deleted_by_group().is_empty());
    });
}

#[test]
fn abandoned_or_endless_lease_becomes_a_dead_letter_when_its_message_expires() {
    for (invisible_time, skipped_ms) in [(10_000, 0), (36_000_000, 6 * 3_600_000)] {
        run(2, config(FlushMode::Sync), async |scene| {
            let broker = scene.restart().await;
            fail_first(&scene, "15s", invisible_time).await;
            scene.send("unread").await;
            sim::fault::clock::jump(&scene.control, &scene.broker, skipped_ms);
            assert_eq!(first_offset_after(&scene, 700).await, 4);
            assert_is_dead_letter(&scene).await;
            assert_eq!(
                Vec::from_iter(broker.store().unconsumed_deleted_by_group().into_values()),
                [1]
            );
        });
    }
}

#[test]
fn retention_logs_all_dead_letters_despite_read_errors() {
    let logged = LoggedCounts::default();
    // With only one subscriber, `tracing` lets another test's thread disable a shared call site.
    let _second = Dispatch::new(LoggedCounts::default());
    let _default = tracing::subscriber::set_default(logged.clone());
    run(6, config(FlushMode::Sync), async |scene| {
        fail_first(&scene, "15s", 10_000).await;
        for _ in 0..30 {
            scene.send("bad").await;
        }
        scene.control.sleep(SECOND).await;
        assert_eq!(pop(&scene).await.len(), 30);
        io_error::reads(&scene.control, &scene.broker, 0.1);
        scene.control.sleep(700 * SECOND).await;
        io_error::reads(&scene.control, &scene.broker, 0.0);
        assert_eq!(first_offset_after(&scene, 100).await, 33);
    });
    let counts = logged.0.lock().clone();
    assert!(counts.len() > 1, "no pass was interrupted: {counts:?}");
    assert_eq!(counts.iter().sum::<usize>(), 31);
}

#[test]
fn leased_message_becomes_a_dead_letter_before_its_segment_is_deleted() {
    let mut config = config(FlushMode::Async);
    config.store.retention.reserved_ms = 60_000;
    run(3, config, async |scene| {
        let broker = scene.restart().await;
        fail_first(&scene, "-1", 3_600_000).await;
        close_segment(&scene).await;
        scene.control.sleep(100 * SECOND).await;
        scene
            .ask(RemotingCommand::request_without_header(RequestCode::DELETE_EXPIRED_COMMITLOG))
            .await;
        assert_eq!(first_offset_after(&scene, 30).await, 4);
        assert_eq!(Vec::from_iter(broker.store().unconsumed_deleted_by_group().into_values()), [1]);
        let _broker = scene.power_cycle().await;
        assert_is_dead_letter(&scene).await;
    });
}

#[test]
fn leased_message_outlives_its_retention_in_the_bucket() {
    run(4, config(FlushMode::Sync), async |mut scene| {
        let bucket = Bucket::start(&scene.control, &scene.control.node("bucket"));
        scene.lay_file("credentials", Bucket::CREDENTIALS);
        let settings = [
            ("tierUrl", Bucket::URL),
            ("tierEndpoint", &bucket.endpoint()),
            ("tierCredentialsFile", "credentials"),
            ("tierLocalTime", "30000"),
        ];
        scene
            .config
            .properties
            .extend(settings.map(|(key, value)| (key.to_owned(), value.to_owned())));
        let broker = scene.restart().await;
        scene.control.sleep(15 * SECOND).await;
        fail_first(&scene, "15s", 120_000).await;
        close_segment(&scene).await;
        assert_eq!(first_offset_after(&scene, 130).await, 0);
        assert!(broker.store().min_offset().0 > 0, "the segment is released");
        assert_eq!(first_offset_after(&scene, 100).await, 5);
        assert_is_dead_letter(&scene).await;
    });
}

/// A new leader can still have a segment that its predecessor has released.
#[test]
fn message_in_a_released_segment_gets_no_lease() {
    run(5, config(FlushMode::Sync), async |scene| {
        let broker = scene.restart().await;
        scene.send("released").await;
        close_segment(&scene).await;
        scene.control.sleep(SECOND / 2).await;
        broker.store().retain_from(0);
        broker.store().release_to(scene.config.store.segment_size);
        let offsets = Vec::from_iter(pop(&scene).await.iter().map(|it| it.ack().offset));
        assert_eq!(broker.store().min_offset().0, 0, "the segment still exists");
        assert_eq!(offsets, [2]);
    });
}
