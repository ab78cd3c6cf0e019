//! Replicas that start on the wrong volume, on no volume, or without their replication settings.

use std::collections::BTreeMap;
use std::time::Duration;

use broker::{Broker, BrokerConfig, Role};
use bytes::Bytes;
use hotfire_client::health::{Finding, Kind};
use hotfire_client::{Client, ClientConfig};
use protocol::header::{
    PullMessageRequestHeader, QueryConsumerOffsetRequestHeader, SendMessageRequestHeader,
};
use protocol::{RemotingCommand, RequestCode, ResponseCode};
use sim::fault::{partition, slow_disk, wiped_disk};

use crate::aged::short_lived;
use crate::failover::{Cluster, run};
use crate::log_start::FIRST_SEGMENT;
use crate::scene::{Pulled, SECOND, TOPIC, pull_header, send_header, send_request};

type Files = BTreeMap<String, Bytes>;

impl Cluster {
    /// Restarts a broker on its own disk with another configuration.
    pub(crate) fn reconfigure(&self, at: usize, config: BrokerConfig) {
        self.control.kill(&self.node(at));
        self.control.restart(&self.node(at));
        self.start(at, config);
    }

    /// Runs a member on a disk with `files`, and returns the error with which it stops.
    async fn fail_on(&self, at: usize, files: &Files) -> String {
        let node = self.node(at);
        self.control.kill(&node);
        wiped_disk::wipe(&self.control, &node);
        for (path, bytes) in files {
            self.control.lay_file(&node, path, bytes).expect("the path is from a disk");
        }
        self.control.restart(&node);
        let runtime = self.control.runtime(&node);
        let config = self.member(at);
        let running = async move {
            runtime.clock.timeout(60 * SECOND, Broker::run(&runtime, &config, &())).await
        };
        let ended = self.control.on(&node, running).await.expect("the node is up");
        ended.expect("the broker stops").expect_err("the store is refused").to_string()
    }

    pub(crate) fn has_set_aside(&self, at: usize, body: &str) -> bool {
        self.files(at).iter().any(|(path, bytes)| {
            path.starts_with("store/set-aside/")
                && bytes.windows(body.len()).any(|text| text == body.as_bytes())
        })
    }

    /// Lets the current messages expire on one broker, and then sends it the message `stray`.
    async fn age_alone(&self, at: usize) {
        for _ in 0..16 {
            self.try_send(at, 0, &"x".repeat(20_000)).await;
        }
        let code = RequestCode::DELETE_EXPIRED_COMMITLOG;
        self.request(at, RemotingCommand::request_without_header(code)).await;
        self.control.sleep(100 * SECOND).await;
        assert!(!self.files(at).contains_key(FIRST_SEGMENT));
        self.try_send(at, 0, "stray").await;
    }

    pub(crate) async fn reports(&self, kind: Kind) -> bool {
        self.finding(kind).await.is_some()
    }

    async fn finding(&self, kind: Kind) -> Option<Finding> {
        let node = self.control.node("client");
        let runtime = self.control.runtime(&node);
        let checking = async move {
            let client = Client::start(&runtime, ClientConfig::from("namesrv:9876"));
            client.admin().check_cluster().await.expect("the name server responds")
        };
        let report = self.control.on(&node, checking).await.expect("the node is up");
        report.findings.into_iter().find(|finding| finding.kind == kind)
    }
}

#[test]
fn a_member_on_the_volume_of_another_group_stops_and_changes_no_log() {
    // A staging cluster can have the same names, so that only the log id differs.
    for has_same_name in [false, true] {
        run(1, async |cluster| {
            let name = if has_same_name { cluster.member(0).name } else { "other".into() };
            for at in 0..3 {
                cluster.start(
                    at,
                    short_lived(BrokerConfig { name: name.clone(), ..cluster.member(at) }),
                );
            }
            for at in [1, 2, 0] {
                cluster.lead(at).await;
            }
            cluster.age().await;
            let foreign = cluster.files(0);
            (0..3).for_each(|at| cluster.restore(at, &Files::new(), "", cluster.member(at)));
            cluster.lead(0).await;
            cluster.send(0, "acknowledged").await;
            cluster.control.sleep(SECOND).await;
            (1..3).for_each(|at| cluster.reconfigure(at, cluster.member(at)));

            let error = cluster.fail_on(0, &foreign).await;
            assert!(error.contains(&name) && error.contains("mount the correct volume"), "{error}");
            let after = cluster.files(0);
            for (path, bytes) in &foreign {
                let may_change =
                    has_same_name && !path.contains("commitlog") && !path.contains("identity");
                assert!(may_change || after.get(path) == Some(bytes), "{path} has changed");
            }
            cluster.lead(1).await;
            assert_eq!(cluster.read(1, 0).await, ["acknowledged"]);
        });
    }
}

#[test]
fn a_broker_name_with_an_unused_log_refuses_the_volume_of_another_name() {
    run(1, async |cluster| {
        cluster.start(0, BrokerConfig { name: "other".into(), ..cluster.replica(0) });
        cluster.control.sleep(3 * SECOND).await;
        let foreign = cluster.files(0);
        cluster.restore(0, &Files::new(), "", cluster.replica(0));
        cluster.control.sleep(3 * SECOND).await;
        let error = cluster.fail_on(0, &foreign).await;
        assert!(error.contains("mount the correct volume"), "{error}");
    });
}

#[test]
fn a_renamed_group_continues_on_its_moved_stores() {
    run(2, async |cluster| {
        (0..3).for_each(|at| cluster.start(at, cluster.member(at)));
        cluster.lead(0).await;
        cluster.send(0, "old").await;
        for at in 0..3 {
            let config = BrokerConfig { name: "renamed".into(), ..cluster.member(at) };
            cluster.restore(at, &cluster.files(at), "nothing", config);
        }
        cluster.lead(2).await;
        assert_eq!(cluster.read(2, 0).await, ["old"]);
    });
}

#[test]
fn a_delayed_message_restores_the_topic_of_a_former_name() {
    run(2, async |cluster| {
        (0..3).for_each(|at| cluster.start(at, cluster.member(at)));
        cluster.lead(0).await;
        let topic = cluster.member(0).name;
        let header = SendMessageRequestHeader {
            topic: topic.clone(),
            ..send_header("TIMER_DELAY_SEC\u{1}90")
        };
        let code = cluster.code(0, send_request(&header, "pending")).await;
        assert_eq!(code, Some(ResponseCode::SUCCESS));
        // The second startup must still know the former name.
        for _ in 0..2 {
            for at in 0..3 {
                let config = BrokerConfig { name: "renamed".into(), ..cluster.member(at) };
                cluster.reconfigure(at, config);
            }
            cluster.lead(0).await;
        }
        cluster.control.sleep(60 * SECOND).await;
        let header = PullMessageRequestHeader { topic, ..pull_header(0) };
        let pull = RemotingCommand::request(RequestCode::PULL_MESSAGE, &header);
        let response = cluster.request(0, pull).await.expect("a response");
        assert_eq!(Pulled::of(response).bodies(), ["pending"]);
    });
}

#[test]
fn an_empty_majority_waits_for_its_volumes() {
    run(3, async |cluster| {
        (0..3).for_each(|at| cluster.start(at, cluster.member(at)));
        cluster.lead(0).await;
        cluster.control.kill(&cluster.node(2));
        cluster.send(0, "acknowledged").await;
        let volumes = [cluster.files(0), cluster.files(1)];
        (0..2).for_each(|at| cluster.restore(at, &Files::new(), "", cluster.member(at)));
        cluster.reconfigure(2, cluster.member(2));
        cluster.control.sleep(60 * SECOND).await;
        let status = cluster.status(2).await;
        assert!(!status.leads && status.trouble.is_some_and(|cause| cause.contains("accept-loss")));
        (0..2).for_each(|at| cluster.restore(at, &volumes[at], "nothing", cluster.member(at)));
        cluster.lead(2).await;
        assert_eq!(cluster.read(2, 0).await, ["acknowledged"]);
    });
}

#[test]
fn a_member_that_ran_alone_sets_its_messages_aside() {
    for (count, has_replication_port) in [(3, false), (3, true), (2, false)] {
        run(4, async |cluster| {
            let config = |at| if count == 3 { cluster.member(at) } else { cluster.replica(at) };
            (0..count).for_each(|at| cluster.start(at, config(at)));
            cluster.lead(0).await;
            cluster.send(0, "shared").await;
            cluster.control.sleep(SECOND).await;
            let mut alone = BrokerConfig { role: Role::AsyncMaster, id: 0, ..cluster.replica(1) };
            alone.ha_listen.take_if(|_| !has_replication_port);
            if has_replication_port {
                // The broker would find the leader of its epoch, and follow it.
                [0, 2].into_iter().for_each(|at| cluster.control.kill(&cluster.node(at)));
            }
            cluster.reconfigure(1, alone);
            cluster.control.sleep(30 * SECOND).await;
            cluster.send(1, &"stray".repeat(4_000)).await;
            if has_replication_port {
                cluster.control.kill(&cluster.node(1));
                [0, 2].into_iter().for_each(|at| cluster.reconfigure(at, config(at)));
                cluster.lead(0).await;
            } else {
                assert!(cluster.reports(Kind::SeveralMasters).await);
            }
            cluster.try_send(0, 0, "later").await;

            (0..count).for_each(|at| cluster.reconfigure(at, config(at)));
            cluster.lead(1).await;
            assert_eq!(cluster.read(1, 0).await, ["shared", "later"], "{count} replicas");
            assert!(cluster.has_set_aside(1, "stray"));
            assert!(cluster.reports(Kind::DataSetAside).await);
            assert!(!cluster.reports(Kind::SeveralMasters).await);
        });
    }
}

#[test]
fn a_member_that_failed_to_start_alone_is_detached_and_rejoins() {
    run(4, async |cluster| {
        (0..3).for_each(|at| cluster.start(at, cluster.member(at)));
        cluster.lead(0).await;
        cluster.send(0, "shared").await;
        cluster.control.sleep(SECOND).await;
        let mut alone =
            BrokerConfig { role: Role::AsyncMaster, id: 0, ha_listen: None, ..cluster.replica(1) };
        // The broker rejects this setting only after it has opened the store.
        alone.properties.push(("tierLocalTime".into(), "12000".into()));
        let node = cluster.node(1);
        cluster.control.kill(&node);
        cluster.control.restart(&node);
        let runtime = cluster.control.runtime(&node);
        let starting = async move { Broker::start(&runtime, alone).await.is_err() };
        assert!(cluster.control.on(&node, starting).await.expect("the node is up"));
        let files = cluster.files(1);
        assert!(String::from_utf8_lossy(&files["store/replication.json"]).contains("detachedAt"));

        cluster.reconfigure(1, cluster.member(1));
        cluster.lead(1).await;
        assert_eq!(cluster.read(1, 0).await, ["shared"]);
    });
}

#[test]
fn a_slave_that_restarts_as_a_master_waits_once_for_unknown_locks() {
    run(5, async |cluster| {
        (0..2).for_each(|at| cluster.start(at, cluster.replica(at)));
        cluster.lead(0).await;
        cluster.send(0, "shared").await;
        cluster.control.kill(&cluster.node(0));
        let master = BrokerConfig { role: Role::AsyncMaster, id: 0, ..cluster.replica(1) };
        let queue = format!(r#"{{"topic":"{TOPIC}","brokerName":"{}","queueId":0}}"#, master.name);
        let body = format!(r#"{{"consumerGroup":"CG","clientId":"a","mqSet":[{queue}]}}"#);
        for (seconds, expected) in [(20, false), (20, false), (70, true), (20, true)] {
            cluster.reconfigure(1, master.clone());
            cluster.control.sleep(SECOND * seconds).await;
            let lock = RemotingCommand::request_without_header(RequestCode::LOCK_BATCH_MQ);
            let response =
                cluster.request(1, lock.with_body(body.clone())).await.expect("a response");
            assert_eq!(response.response_code(), ResponseCode::SUCCESS);
            assert_eq!(String::from_utf8_lossy(&response.body).contains(TOPIC), expected);
        }
    });
}

#[test]
fn a_member_that_starts_alone_checkpoints_no_tail_before_it_is_detached() {
    for has_replication_port in [false, true] {
        run(4, async |cluster| {
            (0..3).for_each(|at| cluster.start(at, cluster.member(at)));
            cluster.lead(0).await;
            cluster.send(0, "shared").await;
            cluster.control.sleep(SECOND).await;
            // Replication to the other members stops, but the leader does not notice that at once.
            let node = cluster.node(0);
            (1..3).for_each(|at| partition::both_ways(&cluster.control, &node, &cluster.node(at)));
            cluster.request(0, send_request(&send_header(""), "uncommitted")).await;
            cluster.control.sleep(10 * SECOND).await;
            let checkpoint = || cluster.files(0)["store/checkpoint"].clone();
            let before = checkpoint();

            let mut alone = BrokerConfig { role: Role::AsyncMaster, ..cluster.replica(0) };
            alone.ha_listen.take_if(|_| !has_replication_port);
            slow_disk::files(&cluster.control, &node, "epochs.json", 100 * SECOND);
            cluster.reconfigure(0, alone);
            cluster.control.sleep(60 * SECOND).await;
            assert_eq!(checkpoint(), before);
            slow_disk::files(&cluster.control, &node, "epochs.json", Duration::ZERO);
            cluster.control.sleep(120 * SECOND).await;
            assert_ne!(checkpoint(), before);
        });
    }
}

#[test]
fn a_replaced_master_waits_for_its_successor_or_a_promotion() {
    run(5, async |cluster| {
        (0..2).for_each(|at| cluster.start(at, cluster.replica(at)));
        cluster.lead(0).await;
        cluster.send(0, "shared").await;
        cluster.control.kill(&cluster.node(0));
        cluster.lead(1).await;
        cluster.try_send(1, 0, "abandoned").await;
        cluster.control.kill(&cluster.node(1));
        cluster.restart(0);
        assert!(!cluster.status(0).await.leads);
        let code = cluster.code(0, send_request(&send_header(""), "refused")).await;
        assert_eq!(code, Some(ResponseCode::SERVICE_NOT_AVAILABLE));
        let pull = RemotingCommand::request(RequestCode::PULL_MESSAGE, &pull_header(0));
        assert_eq!(cluster.code(0, pull).await, Some(ResponseCode::PULL_RETRY_IMMEDIATELY));
        let header = QueryConsumerOffsetRequestHeader {
            topic: TOPIC.to_owned(),
            consumer_group: pull_header(0).consumer_group,
            ..Default::default()
        };
        let query = RemotingCommand::request(RequestCode::QUERY_CONSUMER_OFFSET, &header);
        assert_eq!(cluster.code(0, query).await, None);

        cluster.lead(0).await;
        cluster.try_send(0, 0, "later").await;
        cluster.restart(1);
        cluster.control.sleep(30 * SECOND).await;
        assert!(!cluster.status(1).await.leads);
        assert_eq!(cluster.read(0, 0).await, ["shared", "later"]);
        assert!(cluster.has_set_aside(1, "abandoned"));
    });
}

#[test]
fn a_slave_with_the_log_of_another_pair_is_not_promoted() {
    run(11, async |cluster| {
        (0..2).for_each(|at| cluster.start(at, cluster.replica(at)));
        cluster.lead(0).await;
        cluster.send(0, "staging").await;
        let spare = cluster.control.node("spare");
        (0..2).for_each(|at| cluster.control.kill(&cluster.node(at)));
        cluster.control.swap_disks(&cluster.node(1), &spare);
        wiped_disk::wipe(&cluster.control, &cluster.node(0));
        (0..2).for_each(|at| cluster.restart(at));
        cluster.lead(0).await;
        cluster.send(0, "production").await;
        cluster.control.sleep(60 * SECOND).await;
        cluster.control.kill(&cluster.node(0));

        for expected in [ResponseCode::SYSTEM_ERROR, ResponseCode::SUCCESS] {
            cluster.control.swap_disks(&cluster.node(1), &spare);
            cluster.restart(1);
            cluster.control.sleep(10 * SECOND).await;
            let promote = RemotingCommand::request_without_header(RequestCode::PROMOTE_BROKER);
            assert_eq!(cluster.code(1, promote).await, Some(expected));
        }
    });
}

#[test]
fn a_member_that_ran_alone_under_another_name_rejoins() {
    run(12, async |cluster| {
        (0..3).for_each(|at| cluster.start(at, cluster.member(at)));
        cluster.lead(1).await;
        cluster.send(1, "shared").await;
        cluster.lead(0).await;
        let alone = BrokerConfig { role: Role::AsyncMaster, id: 0, ..cluster.replica(1) };
        cluster.reconfigure(1, BrokerConfig { name: "host".into(), ha_listen: None, ..alone });
        cluster.control.sleep(10 * SECOND).await;
        cluster.reconfigure(1, cluster.member(1));
        cluster.lead(1).await;
        assert_eq!(cluster.read(1, 0).await, ["shared"]);
    });
}

#[test]
fn a_master_with_another_segment_size_keeps_the_size_of_its_log() {
    run(13, async |cluster| {
        (0..2).for_each(|at| cluster.start(at, cluster.replica(at)));
        cluster.lead(0).await;
        cluster.send(0, "first").await;
        cluster.control.sleep(SECOND).await;
        let mut resized = cluster.replica(0);
        resized.store.segment_size *= 2;
        cluster.reconfigure(0, resized);
        cluster.control.sleep(10 * SECOND).await;
        for _ in 0..10 {
            cluster.send(0, &"x".repeat(20_000)).await;
        }
        assert_eq!(cluster.status(1).await.end, cluster.status(0).await.end);
    });
}

#[test]
fn a_follower_deletes_its_log_once_the_leader_has_released_it() {
    run(6, async |cluster| {
        (0..3).for_each(|at| cluster.start(at, short_lived(cluster.member(at))));
        cluster.lead(0).await;
        cluster.send(0, "expired").await;
        cluster.control.sleep(SECOND).await;
        cluster.control.kill(&cluster.node(1));
        cluster.age().await;
        cluster.reconfigure(1, short_lived(cluster.member(1)));
        cluster.lead(1).await;
        assert!(!cluster.has_set_aside(1, "expired"));
    });
}

#[test]
fn a_slave_or_a_copy_with_the_configuration_of_the_master_does_not_replace_it() {
    for source in [0, 1] {
        run(7, async |cluster| {
            (0..2).for_each(|at| cluster.start(at, cluster.replica(at)));
            cluster.lead(0).await;
            cluster.send(0, "shared").await;
            let files = cluster.files(source);
            cluster.send(0, "later").await;
            let master = BrokerConfig {
                role: Role::SyncMaster,
                id: 0,
                configured_id: 0,
                ..cluster.replica(1)
            };
            cluster.restore(1, &files, "nothing", master);
            cluster.control.sleep(60 * SECOND).await;
            assert!(!cluster.status(1).await.leads);
            assert_eq!(cluster.read(0, 0).await, ["shared", "later"]);
        });
    }
}

#[test]
fn an_intact_quorum_ignores_a_member_from_a_restored_copy_of_the_group() {
    run(8, async |cluster| {
        let take_volumes = || {
            [0, 1, 2]
                .map(|at| (cluster.files(at), cluster.control.file_identities(&cluster.node(at))))
        };
        (0..3).for_each(|at| cluster.start(at, cluster.member(at)));
        cluster.lead(0).await;
        let copies = take_volumes();
        cluster.send(0, "production").await;
        cluster.control.sleep(SECOND).await;
        let production = take_volumes();
        (0..3).for_each(|at| cluster.restore(at, &copies[at].0, "nothing", cluster.member(at)));
        cluster.lead(0).await;
        cluster.send(0, "staging").await;

        cluster.reconfigure(0, cluster.member(0));
        for (at, (files, identities)) in production.iter().enumerate().skip(1) {
            cluster.restore(at, files, "nothing", cluster.member(at));
            cluster.control.set_file_identities(&cluster.node(at), identities);
        }
        cluster.lead(1).await;
        assert_eq!(cluster.read(1, 0).await, ["production"]);
    });
}

#[test]
fn a_replica_whose_divergence_has_expired_sets_its_log_aside_and_rejoins() {
    // Without `is_detached`, the replica is a master that a promotion replaces.
    for (count, is_detached) in [(3, true), (2, true), (2, false)] {
        run(14, async |cluster| {
            let config = |at| if count == 3 { cluster.member(at) } else { cluster.replica(at) };
            (0..count).for_each(|at| cluster.start(at, config(at)));
            cluster.lead(0).await;
            cluster.send(0, "shared").await;
            cluster.control.sleep(SECOND).await;
            let (diverged, leader) = if is_detached { (1, 0) } else { (0, 1) };
            if is_detached {
                let alone = BrokerConfig { role: Role::AsyncMaster, id: 0, ..cluster.replica(1) };
                cluster.reconfigure(1, short_lived(BrokerConfig { ha_listen: None, ..alone }));
            } else {
                cluster.control.kill(&cluster.node(1));
                cluster.reconfigure(0, short_lived(config(0)));
            }
            cluster.control.sleep(30 * SECOND).await;
            cluster.age_alone(diverged).await;
            cluster.control.kill(&cluster.node(diverged));
            cluster.reconfigure(leader, config(leader));
            cluster.lead(leader).await;
            cluster.try_send(leader, 0, "later").await;

            cluster.reconfigure(diverged, config(diverged));
            cluster.lead(diverged).await;
            assert_eq!(cluster.try_send(diverged, 0, "last").await.queue_offset(), 2);
            assert_eq!(cluster.read(diverged, 0).await, ["shared", "later", "last"]);
            assert!(cluster.has_set_aside(diverged, "stray"));
            assert!(cluster.reports(Kind::DataSetAside).await);
        });
    }
}

#[test]
fn a_slave_keeps_its_log_if_its_master_starts_on_an_expired_backup() {
    run(15, async |cluster| {
        let config = |at| short_lived(cluster.replica(at));
        (0..2).for_each(|at| cluster.start(at, config(at)));
        cluster.lead(0).await;
        cluster.send(0, "shared").await;
        let backup = cluster.files(0);
        cluster.age_alone(0).await;
        cluster.restore(0, &backup, "nothing", config(0));
        cluster.control.sleep(30 * SECOND).await;
        let cause = cluster.status(1).await.trouble.unwrap_or_default();
        assert!(cause.contains("stop it and promote the slave"), "{cause}");
        cluster.control.kill(&cluster.node(0));
        cluster.lead(1).await;
        assert_eq!(cluster.read(1, 17).await, ["stray"]);
    });
}

#[test]
fn the_finding_of_a_pair_without_a_master_names_the_slave_to_promote() {
    run(16, async |cluster| {
        let assert_names = async |at| {
            cluster.control.sleep(10 * SECOND).await;
            let fix = cluster.finding(Kind::BrokerMissing).await.expect("no master runs").fix;
            let host = cluster.node(at).ip();
            let command = format!("`hotfire replica promote broker-a --replica {host}:10911`");
            assert!(fix.contains(&command), "{fix}");
        };
        (0..3).for_each(|at| cluster.start(at, cluster.replica(at)));
        cluster.lead(0).await;
        // The reconnect makes this slave learn the address of the other slave.
        cluster.reconfigure(2, cluster.replica(2));
        cluster.lead(0).await;
        cluster.control.kill(&cluster.node(2));
        cluster.send(0, "acknowledged").await;
        cluster.control.kill(&cluster.node(0));
        cluster.restart(2);
        assert_names(1).await;
        // A slave with a copied store is not whole, but the other slave can fetch its log.
        cluster.restore(1, &cluster.files(1), "nothing", cluster.replica(1));
        assert_names(2).await;
        cluster.lead(2).await;
        assert_eq!(cluster.read(2, 0).await, ["acknowledged"]);
    });
}
