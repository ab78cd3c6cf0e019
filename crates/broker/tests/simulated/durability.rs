//! Durability of acknowledged sends and commits under power failures, failed fsyncs and slow disks.

use std::sync::{Arc, Mutex};

use protocol::header::SendMessageRequestHeader;
use protocol::{RemotingCommand, RequestCode, ResponseCode};
use sim::fault::{full_disk, io_error, slow_disk, sync_error};
use store::FlushMode;

use crate::scene::{SECOND, TOPIC, config, run, send_header, send_request};

#[test]
fn acknowledged_sends_survive_power_failures_under_sync_flush() {
    for seed in 0..20 {
        run(3_100 + seed, config(FlushMode::Sync), async |scene| {
            let mut acknowledged = Vec::new();
            for round in 0..3 {
                for number in 0..20 {
                    let body = format!("{round}/{number}");
                    let sent = scene.send(&body).await;
                    assert_eq!(sent.code, ResponseCode::SUCCESS);
                    acknowledged.push((sent.queue_offset(), body));
                }
                scene.power_cycle().await;
            }
            let mut found = Vec::new();
            while found.len() < acknowledged.len() {
                let pulled = scene.pull(found.len() as i64).await;
                assert_eq!(pulled.code, ResponseCode::SUCCESS);
                let offsets = pulled.messages.iter().map(|m| m.queue_offset.0 as i64);
                found.extend(offsets.zip(pulled.bodies()));
            }
            assert_eq!(found, acknowledged);
        });
    }
}

#[test]
fn nothing_is_acknowledged_or_visible_while_the_disk_does_not_sync() {
    run(32, config(FlushMode::Sync), async |scene| {
        let one_queue = SendMessageRequestHeader { default_topic_queue_nums: 1, ..send_header("") };
        assert_eq!(scene.send_as(&one_queue, "made").await.code, ResponseCode::SUCCESS);
        // The group's first pull writes the group table.
        assert_eq!(scene.pull(0).await.bodies(), ["made"]);
        slow_disk::stall(&scene.control, &scene.broker);
        let begun = scene.control.elapsed();
        // A send without a queue ID takes the ordinary path, and "stalled" takes the fast path.
        let any_queue = SendMessageRequestHeader { queue_id: -1, ..send_header("") };
        let ordinary = send_request(&any_queue, "ordinary");
        let second = Arc::new(Mutex::new(None));
        let (other, control) = (scene.another_client(), scene.control.clone());
        let answered = second.clone();
        scene.control.spawn_on(&scene.client, async move {
            let code = other.ask(ordinary).await.response_code();
            *answered.lock().expect("the lock is not poisoned") = Some((code, control.elapsed()));
        });
        let sent = scene.send("stalled").await;
        let took = scene.control.elapsed() - begun;
        assert_eq!(sent.code, ResponseCode::FLUSH_DISK_TIMEOUT);
        assert!(took >= 5 * SECOND && took < 6 * SECOND, "it took {took:?}");
        scene.control.sleep(SECOND).await;
        let (code, at) =
            second.lock().expect("the lock is not poisoned").expect("the request has a response");
        assert_eq!(code, ResponseCode::FLUSH_DISK_TIMEOUT);
        assert!(at - begun >= 5 * SECOND);
        assert_eq!(scene.pull(0).await.bodies(), ["made"]);
        slow_disk::release(&scene.control, &scene.broker);
        scene.control.sleep(SECOND).await;
        assert_eq!(scene.pull(0).await.messages.len(), 3);
    });
}

#[test]
fn wait_false_send_returns_before_the_flush() {
    run(33, config(FlushMode::Sync), async |scene| {
        assert_eq!(scene.send("made").await.code, ResponseCode::SUCCESS);
        slow_disk::stall(&scene.control, &scene.broker);
        let begun = scene.control.elapsed();
        let sent = scene.send_as(&send_header("WAIT\u{1}false"), "hasty").await;
        assert_eq!(sent.code, ResponseCode::SUCCESS);
        assert!(scene.control.elapsed() - begun < SECOND);
        slow_disk::release(&scene.control, &scene.broker);
    });
}

#[test]
fn failed_write_is_not_acknowledged_even_with_wait_false() {
    // Queue 0 takes the fast path, and a send without a queue ID takes the ordinary path.
    for (queue_id, batch) in [(0, false), (0, true), (-1, false), (-1, true)] {
        run(36, config(FlushMode::Async), async |scene| {
            assert_eq!(scene.send("made").await.code, ResponseCode::SUCCESS);
            io_error::writes(&scene.control, &scene.broker, 1.0);
            let header =
                SendMessageRequestHeader { queue_id, batch, ..send_header("WAIT\u{1}false") };
            let request = match batch {
                false => send_request(&header, "hasty"),
                true => RemotingCommand::request(RequestCode::SEND_BATCH_MESSAGE, &header)
                    .with_body(message::batch::encode(&[message::Message::new(TOPIC, "hasty")])),
            };
            let code = scene.ask(request).await.response_code();
            assert_eq!(code, ResponseCode::SYSTEM_ERROR, "queue {queue_id}, batch: {batch}");
        });
    }
}

#[test]
fn full_copy_on_write_disk_acknowledges_nothing_and_sends_resume() {
    // Queue 0 takes the fast path, and a send without a queue ID takes the ordinary path.
    for (queue_id, properties) in [(0, ""), (0, "WAIT\u{1}false"), (-1, "")] {
        run(37, config(FlushMode::Async), async |scene| {
            assert_eq!(scene.send("made").await.code, ResponseCode::SUCCESS);
            // Wait until the queue entry is written, so that the log is the first to need space.
            scene.control.sleep(5 * SECOND).await;
            full_disk::copy_on_write(&scene.control, &scene.broker);
            full_disk::capacity(&scene.control, &scene.broker, 0);
            let header = SendMessageRequestHeader { queue_id, ..send_header(properties) };
            let unwritten = scene.send_as(&header, &"x".repeat(5_000)).await;
            assert_eq!(unwritten.code, ResponseCode::SYSTEM_ERROR, "{}", unwritten.remark);
            assert!(unwritten.remark.contains("disk"), "{}", unwritten.remark);
            assert_eq!(scene.send("refused").await.code, ResponseCode::SERVICE_NOT_AVAILABLE);
            full_disk::capacity(&scene.control, &scene.broker, 1 << 40);
            scene.control.sleep(15 * SECOND).await;
            assert_eq!(scene.send("resumed").await.code, ResponseCode::SUCCESS);
        });
    }
}

#[test]
fn nothing_is_acknowledged_after_a_failed_fsync() {
    for seed in 0..10 {
        run(3_400 + seed, config(FlushMode::Sync), async |scene| {
            assert_eq!(scene.send("made").await.code, ResponseCode::SUCCESS);
            // Wait until the next segment is allocated and the checkpoint and the snapshot are written,
            // because they also fsync.
            scene.control.sleep(12 * SECOND).await;
            sync_error::next(&scene.control, &scene.broker, 1);
            let failed = scene.send("lost?").await;
            assert_eq!(failed.code, ResponseCode::SYSTEM_ERROR, "{}", failed.remark);
            assert!(failed.remark.contains("unknown"), "{}", failed.remark);
            for body in ["later", "later still"] {
                let refused = scene.send(body).await;
                assert_eq!(refused.code, ResponseCode::SERVICE_NOT_AVAILABLE);
                assert!(refused.remark.contains("not stored"), "{}", refused.remark);
            }
            assert_eq!(scene.pull(0).await.bodies(), ["made"]);
            scene.power_cycle().await;
            assert_eq!(scene.send("again").await.code, ResponseCode::SUCCESS);
        });
    }
}

#[test]
fn commits_are_durable_after_flush_interval_or_graceful_shutdown() {
    for seed in 0..10 {
        run(3_500 + seed, config(FlushMode::Sync), async |scene| {
            for body in ["a", "b", "c", "d"] {
                scene.send(body).await;
            }
            scene.commit("CG", 2).await;
            scene.control.sleep(7 * SECOND).await;
            scene.commit("CG", 3).await;
            let broker = scene.power_cycle().await;
            let kept = scene.committed("CG").await.expect("it was written");
            assert!(kept == 2 || kept == 3, "{kept} was never committed before the failure");
            scene.commit("CG", 4).await;
            let ended = scene.control.on(&scene.broker, async move { broker.shutdown().await });
            ended.await.expect("the node is running").expect("the shutdown is clean");
            scene.power_cycle().await;
            assert_eq!(scene.committed("CG").await, Ok(4));
        });
    }
}

#[test]
fn commits_on_one_connection_are_applied_in_order() {
    for seed in 0..10 {
        run(3_600 + seed, config(FlushMode::Async), async |scene| {
            scene.send("a").await;
            for offset in 1..=100 {
                scene.commit_oneway("CG", offset).await;
            }
            scene.control.sleep(SECOND).await;
            assert_eq!(scene.committed("CG").await, Ok(100));
        });
    }
}

#[test]
fn a_new_group_starts_at_the_beginning_of_a_young_queue_and_is_unknown_in_an_old_one() {
    run(36, config(FlushMode::Async), async |scene| {
        scene.send("a").await;
        assert_eq!(scene.committed("NEW").await, Ok(0));
    });
    let old = broker::BrokerConfig { young_queue_bytes_max: 100, ..config(FlushMode::Async) };
    run(37, old, async |scene| {
        scene.send("a").await;
        scene.send("b").await;
        assert_eq!(scene.committed("NEW").await, Err(ResponseCode::QUERY_NOT_FOUND));
    });
}

#[test]
fn auto_created_topic_survives_a_power_failure() {
    for seed in 0..10 {
        run(3_800 + seed, config(FlushMode::Sync), async |scene| {
            assert_eq!(scene.send("made").await.code, ResponseCode::SUCCESS);
            scene.power_cycle().await;
            assert_eq!(scene.pull(0).await.bodies(), ["made"]);
            let without_template =
                SendMessageRequestHeader { default_topic: "none".into(), ..send_header("") };
            let sent = scene.send_as(&without_template, "again").await;
            assert_eq!((sent.code, sent.queue_offset()), (ResponseCode::SUCCESS, 1));
        });
    }
}

#[test]
fn offset_is_never_beyond_a_truncated_queue() {
    let mut lowered = 0;
    for seed in 0..30 {
        run(3_900 + seed, config(FlushMode::Async), async |scene| {
            scene.send("a").await;
            scene.control.sleep(15 * SECOND).await;
            for _ in 0..8 {
                scene.send("may be lost").await;
            }
            scene.commit("CG", 9).await;
            scene.power_cycle().await;
            let end = scene.pull(0).await.header.max_offset;
            let committed = scene.committed("CG").await.unwrap_or(0);
            assert!(committed <= end, "committed {committed} of a queue that ends at {end}");
            lowered += u64::from(end < 9);
        });
    }
    assert!(lowered > 0, "no seed lost a message: the test shows nothing");
}

#[test]
fn pipelined_sends_get_distinct_consecutive_offsets() {
    run(3_950, config(FlushMode::Sync), async |scene| {
        assert_eq!(scene.send("made").await.code, ResponseCode::SUCCESS);
        let offsets = Arc::new(Mutex::new(Vec::new()));
        for number in 0..100 {
            let (asking, offsets) = (scene.clone(), offsets.clone());
            scene.control.spawn_on(&scene.client, async move {
                let sent = asking.send(&format!("{number}")).await;
                assert_eq!(sent.code, ResponseCode::SUCCESS);
                offsets.lock().expect("the lock is not poisoned").push(sent.queue_offset());
            });
        }
        scene.control.sleep(2 * SECOND).await;
        let mut offsets = offsets.lock().expect("the lock is not poisoned").clone();
        offsets.sort_unstable();
        assert_eq!(offsets, (1..=100).collect::<Vec<_>>());
    });
}

#[test]
fn a_crash_during_a_queue_rebuild_hides_no_message() {
    crash_during_a_queue_rebuild(false);
    crash_during_a_queue_rebuild(true);
}

fn crash_during_a_queue_rebuild(loses_file_name: bool) {
    run(86, config(FlushMode::Sync), async |scene| {
        for _ in 0..70 {
            assert_eq!(scene.send("kept").await.code, ResponseCode::SUCCESS);
        }
        scene.control.sleep(60 * SECOND).await;
        scene.control.kill(&scene.broker);
        sim::fault::lost_files::remove(&scene.control, &scene.broker, |it| {
            it.contains("consumequeue/")
        });
        scene.control.restart(&scene.broker);
        let _rebuilding = scene.start_broker().await;
        scene.control.sleep(SECOND / 10).await;
        scene.control.kill(&scene.broker);
        // Only the second file of the queue reaches the device.
        let first = format!("store/consumequeue/{}/0/{:020}", crate::scene::TOPIC, 0);
        scene.lay_file(&first, &"\0".repeat(64 * 20));
        if loses_file_name {
            sim::fault::lost_files::remove(&scene.control, &scene.broker, |it| it == first);
        }
        scene.control.restart(&scene.broker);
        scene.disconnect();
        let _broker = scene.start_broker().await;
        scene.control.sleep(SECOND).await;
        assert_eq!(scene.pull(0).await.code, ResponseCode::SUCCESS);
    });
}
