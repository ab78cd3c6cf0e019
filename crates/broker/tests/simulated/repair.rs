//! A replica group repairs corruption before any reader skips it.

use broker::BrokerConfig;
use protocol::{RemotingCommand, RequestCode, ResponseCode};
use sim::fault::{bit_rot, lost_files};

use crate::failover::{Cluster, run};
use crate::pop;
use crate::scene::{SECOND, Sent, commit_header, pull_header, send_header, send_request};
use crate::snapshot::is_metadata;

const LOG: &str = "store/commitlog/00000000000000000000";

fn corrupt(cluster: &Cluster, at: usize, body: &str) {
    let offset = cluster.files(at)[LOG].windows(body.len()).position(|it| it == body.as_bytes());
    let offset = offset.expect("the message is stored") as u64;
    assert!(bit_rot::flip(&cluster.control, &cluster.node(at), LOG, (offset, 3)));
}

fn restart(cluster: &Cluster, at: usize) {
    cluster.control.restart(&cluster.node(at));
    cluster.start(at, cluster.member(at));
}

async fn start_group(cluster: &Cluster) {
    (0..3).for_each(|at| cluster.start(at, cluster.member(at)));
    cluster.lead(0).await;
}

#[test]
fn corrupt_message_is_skipped_only_after_every_voter_has_responded() {
    for (corrupt_count, expected) in [(2, &["<first>", "<second>"][..]), (3, &["<second>"])] {
        run(1, async |cluster| {
            start_group(&cluster).await;
            cluster.send(0, "<first>").await;
            cluster.send(0, "<second>").await;
            cluster.control.sleep(20 * SECOND).await;
            cluster.control.kill(&cluster.node(2));
            (0..corrupt_count).for_each(|at| corrupt(&cluster, at, "<first>"));
            for request in [
                RemotingCommand::request(RequestCode::PULL_MESSAGE, &pull_header(0)),
                RemotingCommand::request(RequestCode::POP_MESSAGE, &pop::header()),
            ] {
                assert_eq!(cluster.code(0, request).await, Some(ResponseCode::SYSTEM_ERROR));
            }
            restart(&cluster, 2);
            cluster.lead(0).await;
            assert_eq!(cluster.read(0, 0).await, expected);
        });
    }
}

#[test]
fn resend_is_stored_once_if_a_new_leader_finds_its_original_corrupt() {
    // The number of corrupt replicas, and the offset in the response to the resend.
    for (corrupt_count, expected) in [(2, 0), (3, 2)] {
        run(1, async |cluster| {
            let config = |at| BrokerConfig { duplicate_window_ms: 600_000, ..cluster.member(at) };
            let send = async |at| {
                let request = send_request(&send_header("UNIQ_KEY\u{1}1"), "<first>");
                Sent::of(cluster.request(at, request).await.expect("a response"))
            };
            (0..3).for_each(|at| cluster.start(at, config(at)));
            cluster.lead(0).await;
            assert_eq!(send(0).await.queue_offset(), 0);
            cluster.send(0, "<second>").await;
            cluster.control.sleep(70 * SECOND).await;
            cluster.control.kill(&cluster.node(2));
            (0..corrupt_count).for_each(|at| corrupt(&cluster, at, "<first>"));
            // The pull quarantines the record, so the next leader cannot index it.
            let pull = RemotingCommand::request(RequestCode::PULL_MESSAGE, &pull_header(0));
            assert_eq!(cluster.code(0, pull).await, Some(ResponseCode::SYSTEM_ERROR));
            cluster.reconfigure(0, config(0));
            cluster.lead(0).await;
            assert_eq!(send(0).await.code, ResponseCode::SYSTEM_ERROR);
            cluster.reconfigure(2, config(2));
            cluster.lead(0).await;
            assert_eq!(send(0).await.queue_offset(), expected);
        });
    }
}

#[test]
fn corruption_neither_spreads_nor_truncates_while_the_valid_copy_is_down() {
    // Without the wait, the record is after the checkpoint, where recovery truncates it.
    for wait in [0, 2, 20] {
        run(2, async |cluster| {
            start_group(&cluster).await;
            cluster.control.kill(&cluster.node(2));
            cluster.send(0, "<acknowledged>").await;
            cluster.control.sleep(wait * SECOND).await;
            (0..2).for_each(|at| cluster.control.kill(&cluster.node(at)));
            corrupt(&cluster, 0, "<acknowledged>");
            restart(&cluster, 0);
            restart(&cluster, 2);
            cluster.control.sleep(30 * SECOND).await;
            restart(&cluster, 1);
            for at in [2, 0] {
                cluster.lead(at).await;
                assert_eq!(cluster.read(at, 0).await, ["<acknowledged>"], "{wait}");
            }
        });
    }
}

#[test]
fn group_keeps_the_offset_of_a_recent_record_that_every_voter_has_lost() {
    run(1, async |cluster| {
        let start = |at: usize| {
            let mut config = cluster.member(at);
            config.store.queue_flush_interval_ms = 30_000;
            cluster.start(at, config);
        };
        (0..3).for_each(start);
        cluster.lead(0).await;
        // A pause in the sends would cause a checkpoint.
        for step in 0..60 {
            cluster.try_send(0, 1, "steady").await;
            if step == 30 {
                cluster.send(0, "<lost>").await;
            }
            cluster.control.sleep(SECOND / 10).await;
        }
        let body = cluster.files(0)[LOG].windows(6).position(|it| it == b"<lost>").unwrap();
        // The magic number is 84 bytes before the body.
        let magic = body as u64 - 84;
        for at in 0..3 {
            let node = cluster.node(at);
            cluster.control.kill(&node);
            assert!(bit_rot::flip(&cluster.control, &node, LOG, (magic, 0)));
            cluster.control.restart(&node);
        }
        (0..3).for_each(start);
        cluster.control.sleep(70 * SECOND).await;
        cluster.lead(0).await;
        assert_eq!(cluster.try_send(0, 0, "<new>").await.queue_offset(), 1);
        assert_eq!(cluster.read(0, 1).await, ["<new>"]);
    });
}

#[test]
fn missing_segment_is_restored() {
    assert_segment_is_restored(None);
}

#[test]
fn truncated_segment_is_restored() {
    assert_segment_is_restored(Some(30_000));
}

fn assert_segment_is_restored(kept_len: Option<usize>) {
    run(3, async |cluster| {
        start_group(&cluster).await;
        for _ in 0..8 {
            cluster.send(0, &"x".repeat(20_000)).await;
        }
        cluster.control.sleep(20 * SECOND).await;
        let lost = "store/commitlog/00000000000000065536";
        cluster.control.kill(&cluster.node(1));
        lost_files::remove(&cluster.control, &cluster.node(1), |path| path == lost);
        if let Some(len) = kept_len {
            cluster
                .control
                .lay_file(&cluster.node(1), lost, &cluster.files(0)[lost][..len])
                .unwrap();
        }
        restart(&cluster, 1);
        cluster.lead(1).await;
        assert_eq!(cluster.read(1, 3).await[0].len(), 20_000);
        let durable = cluster.control.disk_image(&cluster.node(1)).durable;
        assert!(durable[lost] == cluster.files(0)[lost]);
    });
}

#[test]
fn scrub_repairs_unread_records_and_tags_codes() {
    run(4, async |cluster| {
        let mut scrubbing = cluster.member(1);
        for (key, value) in [("scrubInterval", "60000"), ("scrubBytesPerSecondMax", "20000")] {
            scrubbing.properties.push((key.into(), value.into()));
        }
        start_group(&cluster).await;
        cluster.send(0, "<unread>").await;
        for _ in 0..60 {
            cluster.send(0, &"x".repeat(20_000)).await;
        }
        cluster.control.sleep(20 * SECOND).await;
        let (intact, node) = (cluster.files(1), cluster.node(1));
        let queue = "store/consumequeue/TopicTest/0/00000000000000000000";
        corrupt(&cluster, 1, "<unread>");
        assert!(bit_rot::flip(&cluster.control, &node, queue, (55 * 20 + 19, 0)));
        // Each process lives for less than an interval, and for less than a pass takes.
        for _ in 0..10 {
            cluster.control.kill(&node);
            cluster.control.restart(&node);
            cluster.start(1, scrubbing.clone());
            cluster.control.sleep(20 * SECOND).await;
        }
        for path in [LOG, queue] {
            assert!(cluster.files(1)[path] == intact[path], "{path}");
        }
    });
}

#[test]
fn member_restores_its_lost_epoch_list() {
    run(5, async |cluster| {
        start_group(&cluster).await;
        cluster.send(0, "<first>").await;
        cluster.control.sleep(SECOND).await;
        cluster.control.kill(&cluster.node(1));
        lost_files::remove(&cluster.control, &cluster.node(1), |it| {
            it.ends_with("replication.json")
        });
        restart(&cluster, 1);
        cluster.lead(1).await;
        assert_eq!(cluster.read(1, 0).await, ["<first>"]);
    });
}

#[test]
fn member_with_an_outdated_segment_does_not_elect_a_lagging_member() {
    run(2, async |cluster| {
        start_group(&cluster).await;
        cluster.control.kill(&cluster.node(2));
        let backup = cluster.files(0);
        cluster.send(0, "<acknowledged>").await;
        cluster.control.sleep(SECOND / 5).await;
        (0..2).for_each(|at| cluster.control.kill(&cluster.node(at)));
        cluster.control.lay_file(&cluster.node(0), LOG, &backup[LOG]).unwrap();
        restart(&cluster, 0);
        restart(&cluster, 2);
        cluster.control.sleep(30 * SECOND).await;
        restart(&cluster, 1);
        cluster.lead(2).await;
        assert_eq!(cluster.read(2, 0).await, ["<acknowledged>"]);
    });
}

#[test]
fn master_with_a_gap_adopts_its_state_only_if_no_slave_has_a_better_one() {
    for (has_intact_slave, is_ahead) in [(true, false), (false, false), (true, true)] {
        run(6, async |cluster| {
            let control = &cluster.control;
            (0..3).for_each(|at| cluster.start(at, cluster.replica(at)));
            control.sleep(5 * SECOND).await;
            cluster.send(0, "<first>").await;
            control.sleep(6 * SECOND).await;
            let earlier = cluster.files(0);
            let header = commit_header("Affected", 1);
            let commit = RemotingCommand::request(RequestCode::UPDATE_CONSUMER_OFFSET, &header);
            assert_eq!(cluster.code(0, commit).await, Some(ResponseCode::SUCCESS));
            cluster.send(0, "<second>").await;
            control.sleep(20 * SECOND).await;
            (0..3).for_each(|at| control.kill(&cluster.node(at)));

            // The master must replay the commit, whose record is corrupt.
            for (path, bytes) in earlier.iter().filter(|(path, _)| is_metadata(path)) {
                control.lay_file(&cluster.node(0), path, bytes).unwrap();
            }
            let log = &cluster.files(0)[LOG];
            let offset = log.windows(8).rposition(|it| it == b"Affected").unwrap() as u64;
            assert!(bit_rot::flip(control, &cluster.node(0), LOG, (offset, 3)));
            let has_commit = async |at| {
                let request =
                    RemotingCommand::request_without_header(RequestCode::GET_ALL_CONSUMER_OFFSET);
                let offsets = cluster.request(at, request).await.expect("a response").body;
                String::from_utf8_lossy(&offsets).contains("@Affected")
            };
            cluster.restart(0);
            assert!(cluster.status(0).await.leads && !has_commit(0).await);
            if is_ahead {
                // The snapshot includes a record that the log has lost.
                control.sleep(20 * SECOND).await;
                let mut files = cluster.files(0);
                let header = commit_header("Other", 1);
                let commit = RemotingCommand::request(RequestCode::UPDATE_CONSUMER_OFFSET, &header);
                cluster.code(0, commit).await;
                control.sleep(20 * SECOND).await;
                files.extend(cluster.files(0).into_iter().filter(|it| is_metadata(&it.0)));
                cluster.restore(0, &files, "nothing", cluster.replica(0));
                assert!(cluster.status(0).await.leads);
            }

            for (at, is_intact) in [(2, false), (1, has_intact_slave)] {
                let is_lost = |path: &str| !is_intact && is_metadata(path);
                lost_files::remove(control, &cluster.node(at), is_lost);
                cluster.restart(at);
                control.sleep(25 * SECOND).await;
                cluster.send(0, "<later>").await;
            }
            for at in 0..3 {
                assert_eq!(has_commit(at).await, has_intact_slave, "{at}");
                let manifest = &cluster.files(at)["store/config/snapshot.json"];
                assert!(String::from_utf8_lossy(manifest).contains(r#""hasGap":false"#), "{at}");
            }
        });
    }
}
