//! The metrics and health endpoints.

use broker::BrokerConfig;
use store::FlushMode;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::scene::{SECOND, Scene, TOPIC, config, run, send_header};

pub(crate) fn config_with_metrics() -> BrokerConfig {
    BrokerConfig { metrics_listen: Some("broker:5557".to_owned()), ..config(FlushMode::Sync) }
}

/// Sends a GET request and returns the response's status and body.
pub(crate) async fn get(scene: &Scene, path: &str) -> (u16, String) {
    let net = scene.control.runtime(&scene.client).net;
    let request = format!("GET {path} HTTP/1.1\r\nHost: broker\r\nConnection: close\r\n\r\n");
    let answer = scene.control.on(&scene.client, async move {
        let mut stream = net.connect("broker:5557", SECOND).await.expect("it listens");
        stream.write_all(request.as_bytes()).await.expect("it reads");
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await.expect("the server responds");
        answer
    });
    let answer = answer.await.expect("the client is running");
    let (head, body) = answer.split_once("\r\n\r\n").expect("a head and a body");
    let status = head.split(' ').nth(1).and_then(|status| status.parse().ok());
    (status.expect("a status"), body.to_owned())
}

/// Returns the value of a metric for this topic, or its only value if it has no topic label.
fn metric(page: &str, name: &str, topic: &str) -> Option<f64> {
    let topic = format!("topic=\"{topic}\"");
    let mut lines = page.lines().filter(|line| line.split(['{', ' ']).next() == Some(name));
    let line = lines.find(|line| !line.contains("topic=") || line.contains(&topic))?;
    line.rsplit(' ').next()?.parse().ok()
}

#[test]
fn lag_counts_uncommitted_messages() {
    run(1, config_with_metrics(), async |scene| {
        for _ in 0..5 {
            scene.send("body").await;
        }
        scene.pull(0).await;
        scene.commit("CG", 2).await;
        scene.control.sleep(20 * SECOND).await;
        let (status, page) = get(&scene, "/metrics").await;
        assert_eq!(status, 200);
        for (name, expected) in [
            ("rocketmq_group_diff", 3.0),
            ("rocketmq_consumer_lag_messages", 3.0),
            ("rocketmq_consumer_offset", 2.0),
            ("rocketmq_producer_offset", 5.0),
            ("rocketmq_messages_in_total", 5.0),
            ("rocketmq_brokeruntime_msg_put_total_today_now", 5.0),
            ("rocketmq_storage_flush_behind_bytes", 0.0),
            ("hotfire_store_failed", 0.0),
        ] {
            assert_eq!(metric(&page, name, TOPIC), Some(expected), "{name} in\n{page}");
        }
        let waited = metric(&page, "rocketmq_group_get_latency_by_storetime", TOPIC);
        assert!(waited.is_some_and(|ms| (20_000.0..30_000.0).contains(&ms)), "{waited:?}");
        let names = page.lines().filter_map(|line| line.strip_prefix("# HELP "));
        for line in names {
            assert!(line.contains(' ') && !line.ends_with(' '), "{line} has no help text");
        }
    });
}

#[test]
fn broker_with_failed_store_is_alive_but_not_ready() {
    run(2, config_with_metrics(), async |scene| {
        scene.send("body").await;
        assert_eq!(get(&scene, "/readyz").await, (200, "ready\n".to_owned()));
        sim::fault::sync_error::chance(&scene.control, &scene.broker, 1.0);
        scene.send("lost").await;
        let (status, cause) = get(&scene, "/readyz").await;
        assert_eq!(status, 503);
        assert!(cause.contains("the store has failed"), "{cause}");
        assert_eq!(get(&scene, "/healthz").await.0, 200);
        let (_, page) = get(&scene, "/metrics").await;
        assert_eq!(metric(&page, "hotfire_store_failed", ""), Some(1.0));
        assert_eq!(get(&scene, "/").await.0, 404);
    });
}

#[test]
fn each_send_is_timed_once_including_its_flush() {
    run(3, config_with_metrics(), async |scene| {
        for _ in 0..5 {
            scene.send("body").await;
        }
        let (_, page) = get(&scene, "/metrics").await;
        let sum = |page: &str, part: &str, label: &str| -> f64 {
            let lines = page.lines().filter(|line| line.starts_with(part) && line.contains(label));
            lines.filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok()).sum()
        };
        assert_eq!(sum(&page, "hotfire_send_seconds_bucket", "+Inf"), 5.0);
        assert_eq!(sum(&page, "rocketmq_brokeruntime_pmdt_", ""), 5.0);
        let flushed = sum(&page, "hotfire_flush_seconds_sum", "");
        assert!(flushed > 0.0 && sum(&page, "hotfire_send_stage_seconds_sum", "wait") >= flushed);
        assert_eq!(
            metric(&page, "rocketmq_throughput_in_total", TOPIC),
            metric(&page, "rocketmq_storage_size", "")
        );
        scene.control.sleep(80 * SECOND).await;
        let (_, page) = get(&scene, "/metrics").await;
        assert_eq!(sum(&page, "rocketmq_brokeruntime_pmdt_", ""), 0.0, "a minute has passed");
        let (_, page) = get(&scene, "/metrics?exporter=false").await;
        assert!(page.contains("rocketmq_messages_in_total") && !page.contains("brokerIP"));
    });
}

#[test]
fn a_message_that_became_due_while_the_broker_was_down_counts_as_late() {
    run(4, config_with_metrics(), async |scene| {
        scene.send_as(&send_header("TIMER_DELAY_SEC\u{1}10"), "later").await;
        scene.control.kill(&scene.broker);
        scene.control.sleep(40 * SECOND).await;
        let _running = scene.restart().await;
        scene.control.sleep(5 * SECOND).await;
        let (_, page) = get(&scene, "/metrics").await;
        let late = metric(&page, "hotfire_delay_lateness_seconds_sum", "");
        assert!(late.is_some_and(|seconds| (30.0..35.0).contains(&seconds)), "{late:?}");
    });
}
