//! Replicas after retention, with full disks, and restored from backups.

use std::collections::BTreeMap;

use broker::BrokerConfig;
use bytes::Bytes;
use protocol::header::{DeleteTopicRequestHeader, SendMessageRequestHeader};
use protocol::{RemotingCommand, RequestCode, ResponseCode};
use sim::fault::{bandwidth, full_disk, lost_files, wiped_disk};

use crate::failover::{Cluster, run};
use crate::log_start::FIRST_SEGMENT;
use crate::pop::{deliveries, header, popped};
use crate::scene::{
    Pulled, SECOND, Sent, TOPIC, commit_header, pull_header, send_header, send_request,
};

type Files = BTreeMap<String, Bytes>;

/// Makes messages expire after a minute, and never deletes them earlier.
pub(crate) fn short_lived(mut config: BrokerConfig) -> BrokerConfig {
    let retention = &mut config.store.retention;
    (retention.reserved_ms, retention.forcible) = (60_000, false);
    config
}

impl Cluster {
    pub(crate) fn files(&self, at: usize) -> Files {
        self.control.disk_image(&self.node(at)).cache
    }

    /// Restarts a broker on a disk with `files`, except for the paths that contain `lost`.
    pub(crate) fn restore(&self, at: usize, files: &Files, lost: &str, config: BrokerConfig) {
        let node = self.node(at);
        self.control.kill(&node);
        wiped_disk::wipe(&self.control, &node);
        for (path, bytes) in files.iter().filter(|(path, _)| !path.contains(lost)) {
            self.control.lay_file(&node, path, bytes).expect("the path is from a disk");
        }
        self.control.restart(&node);
        self.start(at, config);
    }

    /// Waits for the replicas to catch up, and makes one of them the leader.
    pub(crate) async fn lead(&self, at: usize) {
        self.control.sleep(20 * SECOND).await;
        if !self.status(at).await.leads {
            self.promote(at).await;
            self.control.sleep(10 * SECOND).await;
        }
        assert!(self.status(at).await.leads, "{:?}", self.status(at).await);
    }

    pub(crate) async fn try_send(&self, at: usize, queue_id: i32, body: &str) -> Sent {
        let header = SendMessageRequestHeader { queue_id, ..send_header("") };
        Sent::of(self.request(at, send_request(&header, body)).await.expect("a response"))
    }

    pub(crate) async fn read(&self, at: usize, from: i64) -> Vec<String> {
        self.control.sleep(SECOND).await;
        let pull = RemotingCommand::request(RequestCode::PULL_MESSAGE, &pull_header(from));
        Pulled::of(self.request(at, pull).await.expect("a response")).bodies()
    }

    /// Waits until a replica has the file `path`, or lacks that file if `exists` is false.
    async fn wait_for_file(&self, at: usize, path: &'static str, exists: bool) {
        let runtime = self.control.runtime(&self.node(at));
        let waiting = async move {
            let deadline = runtime.clock.monotonic() + 10 * SECOND;
            while runtime.disk.read(path).await.is_ok() != exists {
                assert!(runtime.clock.monotonic() < deadline, "{path} has not changed");
                runtime.clock.sleep(SECOND / 5_000).await;
            }
        };
        self.control.on(&self.node(at), waiting).await.expect("the node is up");
    }

    /// Lets the current messages expire on the running replicas.
    pub(crate) async fn age(&self) {
        for _ in 0..8 {
            self.try_send(0, 1, &"x".repeat(20_000)).await;
        }
        for at in 0..3 {
            let code = RequestCode::DELETE_EXPIRED_COMMITLOG;
            self.request(at, RemotingCommand::request_without_header(code)).await;
        }
        self.control.sleep(100 * SECOND).await;
        assert!(!self.files(0).contains_key("store/commitlog/00000000000000000000"));
    }
}

#[test]
fn quiet_queue_continues_on_a_replica_that_joins_after_retention() {
    for (count, lost) in [(3, "store"), (3, "nothing"), (2, "store"), (2, "nothing")] {
        run(1, async |cluster| {
            let config =
                |at| short_lived(if count == 3 { cluster.member(at) } else { cluster.replica(at) });
            (0..count).for_each(|at| cluster.start(at, config(at)));
            cluster.lead(0).await;
            cluster.send(0, "old").await;
            cluster.control.kill(&cluster.node(1));
            cluster.try_send(0, 0, "missed").await;
            cluster.age().await;
            cluster.restore(1, &cluster.files(1), lost, config(1));
            cluster.lead(1).await;
            assert_eq!(cluster.try_send(1, 0, "new").await.queue_offset(), 2, "{count}, {lost}");
            cluster.lead(0).await;
            assert_eq!(cluster.read(0, 2).await, ["new"]);
        });
    }
}

#[test]
fn deleted_queue_continues_on_a_slave_that_is_promoted_during_its_catch_up() {
    run(1, async |cluster| {
        cluster.start(0, short_lived(cluster.replica(0)));
        cluster.lead(0).await;
        // Unlike queue 0, this queue also has an offset in `expired.json`.
        cluster.try_send(0, 2, "expired").await;
        cluster.age().await;
        assert_eq!(cluster.try_send(0, 2, "old").await.queue_offset(), 1);
        assert_eq!(cluster.try_send(0, 0, "old").await.queue_offset(), 0);
        let delete = DeleteTopicRequestHeader { topic: TOPIC.into() };
        cluster
            .request(0, RemotingCommand::request(RequestCode::DELETE_TOPIC_IN_BROKER, &delete))
            .await;
        cluster.age().await;
        for _ in 0..50 {
            cluster.try_send(0, 1, &"x".repeat(20_000)).await;
        }
        // 1 MB takes about 10 s.
        bandwidth::one_way(&cluster.control, &cluster.node(0), &cluster.node(1), Some(100_000));
        cluster.start(1, cluster.replica(1));
        cluster.control.sleep(6 * SECOND).await;
        assert!((1..cluster.status(0).await.end).contains(&cluster.status(1).await.end));
        cluster.control.kill(&cluster.node(0));
        let mut promote = RemotingCommand::request_without_header(RequestCode::PROMOTE_BROKER);
        promote.ext_fields.insert(protocol::replication::ACCEPT_LOSS_FIELD, "true");
        assert_eq!(cluster.code(1, promote).await, Some(ResponseCode::SUCCESS));
        cluster.lead(1).await;
        assert_eq!(cluster.try_send(1, 0, "new").await.queue_offset(), 1);
        assert_eq!(cluster.try_send(1, 2, "new").await.queue_offset(), 2);
    });
}

#[test]
fn slave_that_discarded_its_expired_log_refuses_a_promotion_during_its_catch_up() {
    run(1, async |cluster| {
        cluster.start(0, short_lived(cluster.replica(0)));
        cluster.lead(0).await;
        cluster.try_send(0, 0, "old").await;
        cluster.start(1, short_lived(cluster.replica(1)));
        cluster.lead(0).await;
        cluster.control.kill(&cluster.node(1));
        cluster.age().await;
        let aged_end = cluster.status(0).await.end;
        for _ in 0..100 {
            cluster.try_send(0, 1, &"x".repeat(20_000)).await;
        }
        // 2 MB take about 20 s.
        bandwidth::one_way(&cluster.control, &cluster.node(0), &cluster.node(1), Some(100_000));
        cluster.restart(1);
        cluster.control.sleep(12 * SECOND).await;
        assert!((aged_end..cluster.status(0).await.end).contains(&cluster.status(1).await.end));
        cluster.control.kill(&cluster.node(0));
        let promote = RemotingCommand::request_without_header(RequestCode::PROMOTE_BROKER);
        assert_eq!(cluster.code(1, promote).await, Some(ResponseCode::SYSTEM_ERROR));
    });
}

#[test]
fn queues_continue_on_a_slave_whose_master_is_lost_while_it_discards_its_expired_log() {
    for loses_power in [false, true] {
        run(1, async |cluster| {
            let config = |at| short_lived(cluster.replica(at));
            (0..2).for_each(|at| cluster.start(at, config(at)));
            cluster.lead(0).await;
            cluster.send(0, "old").await;
            cluster.control.kill(&cluster.node(1));
            cluster.try_send(0, 0, "missed").await;
            cluster.age().await;
            cluster.reconfigure(1, config(1));
            cluster.wait_for_file(1, "store/cut-to", true).await;
            cluster.control.kill(&cluster.node(0));
            if loses_power {
                cluster.wait_for_file(1, "store/checkpoint", false).await;
                cluster.control.power_fail(&cluster.node(1));
                cluster.reconfigure(1, config(1));
            }
            cluster.control.sleep(10 * SECOND).await;
            let mut promote = RemotingCommand::request_without_header(RequestCode::PROMOTE_BROKER);
            assert_eq!(cluster.code(1, promote.clone()).await, Some(ResponseCode::SYSTEM_ERROR));
            promote.ext_fields.insert(protocol::replication::ACCEPT_LOSS_FIELD, "true");
            assert_eq!(cluster.code(1, promote).await, Some(ResponseCode::SUCCESS));
            cluster.lead(1).await;
            assert!(!cluster.files(1).contains_key(FIRST_SEGMENT));
            assert_eq!(cluster.try_send(1, 0, "new").await.queue_offset(), 2);
        });
    }
}

#[test]
fn quiet_queue_continues_after_a_single_broker_becomes_a_group() {
    run(2, async |cluster| {
        let single =
            BrokerConfig { ha_listen: None, role: broker::Role::AsyncMaster, ..cluster.replica(0) };
        cluster.start(0, short_lived(single));
        cluster.control.sleep(SECOND).await;
        cluster.send(0, "old").await;
        cluster.age().await;
        // An older version has not written the file.
        cluster.restore(0, &cluster.files(0), "expired.json", cluster.member(0));
        (1..3).for_each(|at| cluster.start(at, cluster.member(at)));
        cluster.lead(2).await;
        assert_eq!(cluster.try_send(2, 0, "new").await.queue_offset(), 1);
    });
}

#[test]
fn leader_that_lacks_the_offset_of_a_quiet_queue_learns_it_from_its_followers() {
    run(3, async |cluster| {
        (0..3).for_each(|at| cluster.start(at, short_lived(cluster.member(at))));
        cluster.lead(0).await;
        cluster.send(0, "old").await;
        cluster.age().await;
        for at in 0..3 {
            let mut files = cluster.files(at);
            files.retain(|path, _| at > 0 || !path.contains("consumequeue"));
            cluster.restore(at, &files, "expired.json", cluster.member(at));
        }
        cluster.lead(0).await;
        assert_eq!(cluster.try_send(0, 0, "new").await.queue_offset(), 1);
    });
}

#[test]
fn replica_that_lost_its_adopted_offsets_is_not_promoted_before_it_has_them_again() {
    run(5, async |cluster| {
        let config = |at| short_lived(cluster.replica(at));
        (0..2).for_each(|at| cluster.start(at, config(at)));
        cluster.lead(0).await;
        cluster.send(0, "old").await;
        cluster.age().await;
        cluster.restore(1, &Files::new(), "", config(1));
        cluster.control.sleep(30 * SECOND).await;
        cluster.control.kill(&cluster.node(0));
        // The second startup finds the file that the first has rebuilt.
        for lost in ["expired.json", "nothing"] {
            // Keep the disk, because a slave with a copied store refuses the promotion in any case.
            let node = cluster.node(1);
            cluster.control.kill(&node);
            lost_files::remove(&cluster.control, &node, |path| path.contains(lost));
            cluster.control.restart(&node);
            cluster.start(1, config(1));
            cluster.control.sleep(5 * SECOND).await;
            let promote = RemotingCommand::request_without_header(RequestCode::PROMOTE_BROKER);
            assert_eq!(cluster.code(1, promote).await, Some(ResponseCode::SYSTEM_ERROR), "{lost}");
        }
        cluster.restart(0);
        cluster.lead(1).await;
        assert_eq!(cluster.try_send(1, 0, "new").await.queue_offset(), 1);
    });
}

#[test]
fn restored_group_continues_with_higher_epochs_from_one_backup_or_three() {
    for backups_kept in [1, 3] {
        run(4, async |cluster| {
            (0..3).for_each(|at| cluster.start(at, cluster.member(at)));
            // Each member is backed up at another time, the first member last.
            let mut backups = vec![Files::new(); 3];
            for at in [2, 1, 0, 2, 1, 0] {
                cluster.lead(at).await;
                cluster.send(at, "old").await;
                backups[at] = cluster.files(at);
            }
            backups[backups_kept..].fill(Files::new());
            for _restore in 0..2 {
                cluster.lead(1).await;
                let lost_epoch = cluster.status(1).await.epoch;
                (0..3).for_each(|at| {
                    cluster.restore(at, &backups[at], "election.json", cluster.member(at))
                });
                cluster.lead(0).await;
                assert!(cluster.status(0).await.epoch > lost_epoch);
                cluster.send(0, "new").await;
                cluster.lead(2).await;
                assert_eq!(cluster.read(2, 0).await, [&["old"; 6][..], &["new"]].concat());
            }
        });
    }
}

#[test]
fn member_without_its_epoch_list_does_not_elect_a_lagging_member() {
    run(5, async |cluster| {
        (0..3).for_each(|at| cluster.start(at, cluster.member(at)));
        cluster.lead(0).await;
        cluster.control.kill(&cluster.node(2));
        cluster.send(0, "acknowledged").await;
        cluster.control.kill(&cluster.node(0));
        let mut files = cluster.files(1);
        files.remove("store/epochs.json").expect("a member has a copy of its epochs");
        cluster.restore(1, &files, "replication.json", cluster.member(1));
        cluster.restore(2, &cluster.files(2), "nothing", cluster.member(2));
        cluster.control.sleep(20 * SECOND).await;
        assert!(!cluster.status(2).await.leads);
        cluster.restore(0, &cluster.files(0), "nothing", cluster.member(0));
        cluster.lead(0).await;
        assert_eq!(cluster.read(0, 0).await, ["acknowledged"]);
    });
}

#[test]
fn full_replicas_reject_sends_but_serve_consumers_and_deletions() {
    for (count, full) in [(3, 0..3), (3, 1..3), (2, 0..2), (2, 1..2)] {
        run(6, async |cluster| {
            let config =
                |at| short_lived(if count == 3 { cluster.member(at) } else { cluster.replica(at) });
            (0..count).for_each(|at| cluster.start(at, config(at)));
            cluster.lead(0).await;
            cluster.send(0, "backlog").await;
            for node in full.clone().map(|at| cluster.node(at)) {
                cluster.control.lay_file(&node, "ballast", &vec![1; 9_200_000]).expect("a path");
                full_disk::capacity(&cluster.control, &node, 10_000_000);
            }
            cluster.control.sleep(20 * SECOND).await;
            let rejected = cluster.try_send(0, 0, "rejected").await;
            assert!(rejected.remark.contains("[DISK]"), "{rejected:?}");
            if count == 3 {
                // A producer tries both followers within its timeout of 3 s.
                let begun = cluster.control.elapsed();
                // Queue -1 takes the leader's ordinary path, whose rejections a follower can retry.
                for queue_id in [0, -1] {
                    let forwarded = cluster.try_send(1, queue_id, "forwarded").await;
                    assert!(forwarded.remark.contains("[DISK]"), "{forwarded:?}");
                }
                assert!(cluster.control.elapsed() - begun < SECOND);
            }
            let pop = RemotingCommand::request(RequestCode::POP_MESSAGE, &header());
            let messages = popped(&cluster.request(0, pop).await.expect("a response"));
            assert_eq!(deliveries(&messages), [("backlog", 0)]);
            let delete = DeleteTopicRequestHeader { topic: TOPIC.into() };
            for request in [
                RemotingCommand::request(RequestCode::ACK_MESSAGE, &messages[0].ack()),
                RemotingCommand::request(
                    RequestCode::UPDATE_CONSUMER_OFFSET,
                    &commit_header("other", 1),
                ),
                RemotingCommand::request(RequestCode::DELETE_TOPIC_IN_BROKER, &delete),
            ] {
                assert_eq!(cluster.code(0, request).await, Some(ResponseCode::SUCCESS));
            }
            // One full member of three does not stop the group.
            (0..2).for_each(|at| full_disk::capacity(&cluster.control, &cluster.node(at), 1 << 30));
            cluster.control.sleep(10 * SECOND).await;
            cluster.send(0, "accepted").await;
        });
    }
}
