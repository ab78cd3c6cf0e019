//! A consumer that is ahead of a lost tail skips none of the messages that reuse its offsets.

use broker::{Broker, BrokerConfig, Role};
use hotfire_client::health::Kind;
use protocol::header::{
    ChangeMembersRequestHeader, CloneGroupOffsetRequestHeader, GetMaxOffsetRequestHeader,
    PopMessageRequestHeader, PullMessageRequestHeader, SendMessageRequestHeader,
};
use protocol::{RemotingCommand, RequestCode, ResponseCode};
use serde_json::json;
use sim::fault::{lost_files, partition};
use store::FlushMode;

use crate::failover::{self, Cluster};
use crate::members::heartbeat;
use crate::scene::{
    Pulled, SECOND, Scene, TOPIC, commit_header, config, pull_header, run, send_header,
    send_request,
};

const NEW: [&str; 4] = ["new 1", "new 2", "new 3", "new 4"];

fn header(group: &str, from: i64) -> PullMessageRequestHeader {
    PullMessageRequestHeader { consumer_group: group.into(), ..pull_header(from) }
}

fn moved_to(pulled: Pulled) -> Option<i64> {
    (pulled.code == ResponseCode::PULL_OFFSET_MOVED).then_some(pulled.header.next_begin_offset)
}

async fn pull(cluster: &Cluster, at: usize, group: &str, from: i64) -> Pulled {
    let request = RemotingCommand::request(RequestCode::PULL_MESSAGE, &header(group, from));
    Pulled::of(cluster.request(at, request).await.expect("a response"))
}

async fn send_all(scene: &Scene, bodies: &[&str]) {
    for body in bodies {
        scene.send(body).await;
    }
    scene.control.sleep(15 * SECOND).await;
}

/// Leaves only broker 1 running. It lacks the last two of three consumed messages.
async fn lose_tail(cluster: &Cluster, config: BrokerConfig) {
    cluster.send(0, "old").await;
    cluster.control.sleep(5 * SECOND).await;
    cluster.control.kill(&cluster.node(1));
    cluster.send(0, "lost 1").await;
    cluster.send(0, "lost 2").await;
    assert_eq!(cluster.read(0, 0).await.len(), 3);
    cluster.control.kill(&cluster.node(0));
    cluster.control.kill(&cluster.node(2));
    cluster.control.restart(&cluster.node(1));
    cluster.start(1, config);
    cluster.control.sleep(20 * SECOND).await;
}

/// Returns the settings with which an operator of RocketMQ makes broker 1 the master.
fn former_slave(cluster: &Cluster) -> BrokerConfig {
    BrokerConfig { role: Role::AsyncMaster, id: 0, ha_master: None, ..cluster.replica(1) }
}

async fn accept_loss(cluster: &Cluster, at: usize) {
    let change = ChangeMembersRequestHeader { change: "acceptLoss".into(), ..Default::default() };
    let accept = RemotingCommand::request(RequestCode::CHANGE_MEMBERS, &change);
    assert_eq!(cluster.code(at, accept).await, Some(ResponseCode::SUCCESS));
    cluster.control.sleep(10 * SECOND).await;
}

async fn assert_nothing_is_skipped(cluster: &Cluster) {
    for body in NEW {
        cluster.send(1, body).await;
    }
    let commit =
        RemotingCommand::request(RequestCode::UPDATE_CONSUMER_OFFSET, &commit_header("CG", 3));
    assert_eq!(cluster.code(1, commit).await, Some(ResponseCode::SUCCESS));
    assert_eq!(moved_to(pull(cluster, 1, "CG", 3).await), Some(1));
    assert_eq!(moved_to(pull(cluster, 1, "far-ahead", 9).await), Some(1));
    assert_eq!(cluster.read(1, 1).await, NEW);
}

#[test]
fn consumer_that_is_ahead_of_a_promoted_slave_skips_nothing() {
    failover::run(1, async |cluster| {
        cluster.start(0, BrokerConfig { role: Role::AsyncMaster, ..cluster.replica(0) });
        cluster.start(1, cluster.replica(1));
        cluster.control.sleep(20 * SECOND).await;
        lose_tail(&cluster, cluster.replica(1)).await;
        cluster.promote(1).await;
        assert_nothing_is_skipped(&cluster).await;
    });
}

#[test]
fn consumer_that_is_ahead_of_a_slave_with_a_masters_settings_skips_nothing() {
    for has_replication in [true, false] {
        failover::run(1, async |cluster| {
            cluster.start(0, BrokerConfig { role: Role::AsyncMaster, ..cluster.replica(0) });
            cluster.start(1, cluster.replica(1));
            cluster.control.sleep(20 * SECOND).await;
            let mut master = former_slave(&cluster);
            master.ha_listen.take_if(|_| !has_replication);
            lose_tail(&cluster, master).await;
            assert_nothing_is_skipped(&cluster).await;
        });
    }
}

#[test]
fn consumer_that_is_ahead_after_accept_loss_skips_nothing_under_any_later_leader() {
    failover::run(2, async |cluster| {
        (0..3).for_each(|at| cluster.start(at, cluster.member(at)));
        cluster.lead(0).await;
        lose_tail(&cluster, cluster.member(1)).await;
        accept_loss(&cluster, 1).await;
        assert_nothing_is_skipped(&cluster).await;
        for (group, offset) in [("CG", 3), ("stalled", 2)] {
            let committing = PullMessageRequestHeader {
                sys_flag: header(group, 1).sys_flag | 1,
                commit_offset: offset,
                ..header(group, 1)
            };
            cluster
                .request(1, RemotingCommand::request(RequestCode::PULL_MESSAGE, &committing))
                .await;
        }
        for at in [0, 2] {
            cluster.control.restart(&cluster.node(at));
            cluster.start(at, cluster.member(at));
        }
        cluster.lead(0).await;
        assert_eq!(moved_to(pull(&cluster, 0, "late", 3).await), Some(1));
        assert_eq!(moved_to(pull(&cluster, 0, "CG", 3).await), None);
        assert_eq!(moved_to(pull(&cluster, 0, "stalled", 4).await), Some(2));
    });
}

#[test]
fn consumer_skips_no_uncommitted_message_that_accept_loss_has_kept() {
    failover::run(2, async |cluster| {
        (0..3).for_each(|at| cluster.start(at, cluster.member(at)));
        cluster.lead(0).await;
        cluster.send(0, "old").await;
        for other in 1..3 {
            partition::both_ways(&cluster.control, &cluster.node(0), &cluster.node(other));
        }
        cluster.request(0, send_request(&send_header(""), "uncommitted")).await;
        cluster.lead(1).await;
        cluster.send(1, "lost").await;
        assert_eq!(cluster.read(1, 0).await, ["old", "lost"]);
        (1..3).for_each(|at| cluster.control.kill(&cluster.node(at)));
        accept_loss(&cluster, 0).await;
        assert_eq!(moved_to(pull(&cluster, 0, "CG", 2).await), Some(1));
        assert_eq!(cluster.read(0, 1).await, ["uncommitted"]);
    });
}

#[test]
fn offset_from_before_a_power_loss_is_rewound_once_even_if_it_was_committed() {
    run(3, config(FlushMode::Async), async |scene| {
        send_all(&scene, &["old"]).await;
        let _broker = scene.power_cycle().await;
        send_all(&scene, &NEW).await;
        scene.commit("CG", 3).await;
        assert_eq!(moved_to(scene.pull(3).await), Some(1));
        assert_eq!(scene.committed("CG").await, Ok(1));
        assert_eq!(scene.pull(1).await.bodies(), NEW);
        assert_eq!(moved_to(scene.another_client().pull(3).await), Some(1), "a second consumer");
        assert_eq!(
            moved_to(scene.another_client().pull(5).await),
            Some(1),
            "a pull is no progress"
        );
        scene.commit("CG", 5).await;
        assert_eq!(moved_to(scene.another_client().pull(5).await), None, "a reconnection");

        scene.control.sleep(15 * SECOND).await;
        let _broker = scene.restart().await;
        assert_eq!(moved_to(scene.pull(3).await), None);
        assert_eq!(moved_to(scene.pull_as(header("late", 3)).await), Some(1));
        assert_eq!(moved_to(scene.pull_as(header("TOOLS_CONSUMER", 3)).await), None);
        let end = GetMaxOffsetRequestHeader { topic: TOPIC.into(), ..Default::default() };
        scene.request(RequestCode::GET_MAX_OFFSET, &end).await;
        assert_eq!(moved_to(scene.pull_as(header("from-last", 5)).await), None);
    });
}

#[test]
fn stale_commit_of_a_former_owner_is_not_the_start_of_the_next_owner() {
    run(5, config(FlushMode::Async), async |scene| {
        send_all(&scene, &["old"]).await;
        let _broker = scene.power_cycle().await;
        send_all(&scene, &NEW).await;
        assert_eq!(scene.pull(1).await.bodies(), NEW);
        scene.another_client().commit("CG", 3).await;
        assert_eq!(scene.committed("CG").await, Ok(1));
        assert_eq!(moved_to(scene.another_client().pull(3).await), Some(1));
        scene.commit("CG", 3).await;
        assert_eq!(scene.committed("CG").await, Ok(3));
    });
}

#[test]
fn stale_offset_of_a_former_owner_skips_nothing_much_later_or_after_a_restart() {
    run(6, config(FlushMode::Async), async |scene| {
        send_all(&scene, &["old"]).await;
        let _broker = scene.power_cycle().await;
        send_all(&scene, &NEW).await;
        assert_eq!(scene.pull(1).await.bodies(), NEW);
        scene.commit("CG", 2).await;
        scene.control.sleep(600 * SECOND).await;
        assert_eq!(moved_to(scene.another_client().pull(4).await), Some(2));
        scene.another_client().commit("CG", 4).await;
        let _broker = scene.restart().await;
        assert_eq!(moved_to(scene.pull(4).await), Some(2));
        assert_eq!(scene.committed("CG").await, Ok(2));
    });
}

#[test]
fn owner_of_a_queue_continues_after_a_restart_and_ignores_a_stale_commit() {
    run(7, config(FlushMode::Async), async |scene| {
        send_all(&scene, &["old"]).await;
        let _broker = scene.power_cycle().await;
        send_all(&scene, &NEW).await;
        scene.ask(heartbeat("owner", 1, "*")).await;
        assert_eq!(scene.pull(1).await.bodies(), NEW);
        scene.commit("CG", 2).await;
        scene.another_client().commit("CG", 4).await;
        let _broker = scene.restart().await;
        assert_eq!(scene.committed("CG").await, Ok(2));
        scene.ask(heartbeat("owner", 1, "*")).await;
        assert_eq!(moved_to(scene.pull(5).await), None);
        let former = scene.another_client();
        former.ask(heartbeat("former owner", 1, "*")).await;
        assert_eq!(moved_to(former.pull(4).await), Some(2));
    });
}

#[test]
fn group_that_stores_its_offsets_elsewhere_is_not_moved_back_at_every_start() {
    run(8, config(FlushMode::Async), async |scene| {
        send_all(&scene, &["old"]).await;
        let _broker = scene.power_cycle().await;
        send_all(&scene, &NEW).await;
        for offset in 1..=5 {
            assert_eq!(moved_to(scene.pull(offset).await), None);
            scene.control.sleep(50 * SECOND).await;
        }
        let _broker = scene.restart().await;
        assert_eq!(moved_to(scene.pull(5).await), None);
    });
}

#[test]
fn group_without_commits_reconnects_at_its_last_verified_pull() {
    run(12, config(FlushMode::Async), async |scene| {
        send_all(&scene, &["old"]).await;
        let _broker = scene.power_cycle().await;
        send_all(&scene, &NEW).await;
        scene.pull(1).await;
        scene.pull(3).await;
        assert_eq!(moved_to(scene.another_client().pull(4).await), Some(3));
        assert_eq!(moved_to(scene.another_client().pull(3).await), None);
        assert_eq!(moved_to(scene.another_client().pull(2).await), Some(1), "another reader");
    });
}

#[test]
fn pulls_before_the_first_commit_do_not_validate_the_offset_of_a_former_owner() {
    for restarts in [false, true] {
        run(12, config(FlushMode::Async), async |scene| {
            send_all(&scene, &["old"]).await;
            let _broker = scene.power_cycle().await;
            send_all(&scene, &NEW).await;
            scene.pull(1).await;
            scene.pull(5).await;
            scene.control.sleep(SECOND).await;
            scene.commit("CG", 2).await;
            let _restarted = if restarts { Some(scene.restart().await) } else { None };
            assert_eq!(moved_to(scene.another_client().pull(3).await), Some(2));
        });
    }
}

#[test]
fn rewind_returns_to_the_messages_that_the_consumer_has_not_processed() {
    run(9, config(FlushMode::Async), async |scene| {
        send_all(&scene, &["processed", "buffered"]).await;
        let _broker = scene.power_cycle().await;
        send_all(&scene, &NEW).await;
        scene.commit("CG", 1).await;
        assert_eq!(moved_to(scene.pull(4).await), Some(1));
    });
}

#[test]
fn stale_commit_is_trusted_neither_after_a_clone_nor_by_a_pop() {
    run(10, config(FlushMode::Async), async |scene| {
        send_all(&scene, &["old"]).await;
        let _broker = scene.power_cycle().await;
        send_all(&scene, &NEW).await;
        scene.commit("CG", 3).await;
        let clone = CloneGroupOffsetRequestHeader {
            src_group: "CG".into(),
            dest_group: "copy".into(),
            topic: None,
            offline: true,
        };
        scene.request(RequestCode::CLONE_GROUP_OFFSET, &clone).await;
        assert_eq!(moved_to(scene.pull_as(header("copy", 3)).await), Some(1));
        let pop = PopMessageRequestHeader {
            consumer_group: "CG".into(),
            topic: TOPIC.into(),
            max_msg_nums: 1,
            invisible_time: 60_000,
            ..Default::default()
        };
        assert_eq!(
            scene.request(RequestCode::POP_MESSAGE, &pop).await.response_code(),
            ResponseCode::SUCCESS
        );
        assert_eq!(scene.committed("CG").await, Ok(1));
        scene.commit("CG", 4).await;
        scene.request(RequestCode::POP_MESSAGE, &pop).await;
        assert_eq!(scene.committed("CG").await, Ok(4), "a tool moves a group that pops");
    });
}

#[test]
fn consumer_that_read_from_a_member_that_ran_alone_is_moved_back_when_the_member_returns() {
    failover::run(11, async |cluster| {
        (0..3).for_each(|at| cluster.start(at, cluster.member(at)));
        cluster.lead(0).await;
        cluster.send(0, "shared").await;
        cluster.control.sleep(SECOND).await;
        let alone = BrokerConfig { role: Role::AsyncMaster, id: 0, ..cluster.replica(1) };
        cluster.reconfigure(1, BrokerConfig { ha_listen: None, ..alone });
        cluster.control.sleep(30 * SECOND).await;
        cluster.send(1, "stray").await;
        for body in NEW {
            cluster.send(0, body).await;
        }
        assert_eq!(pull(&cluster, 0, "CG", 2).await.bodies(), NEW[1..]);
        cluster.reconfigure(1, cluster.member(1));
        cluster.control.sleep(20 * SECOND).await;
        assert_eq!(moved_to(pull(&cluster, 0, "CG", 5).await), Some(1));
        assert_eq!(cluster.read(0, 1).await, NEW);
    });
}

#[test]
fn member_that_stored_no_message_while_it_ran_alone_moves_no_consumer() {
    failover::run(13, async |cluster| {
        (0..3).for_each(|at| cluster.start(at, cluster.member(at)));
        cluster.lead(0).await;
        cluster.send(0, "shared").await;
        cluster.control.sleep(SECOND).await;
        let alone = BrokerConfig { role: Role::AsyncMaster, id: 0, ..cluster.replica(1) };
        cluster.reconfigure(1, BrokerConfig { ha_listen: None, ..alone });
        cluster.control.sleep(30 * SECOND).await;
        let commit =
            RemotingCommand::request(RequestCode::UPDATE_CONSUMER_OFFSET, &commit_header("CG", 1));
        assert_eq!(cluster.code(1, commit).await, Some(ResponseCode::SUCCESS));
        for body in NEW {
            cluster.send(0, body).await;
        }
        cluster.reconfigure(1, cluster.member(1));
        cluster.control.sleep(20 * SECOND).await;
        assert_eq!(pull(&cluster, 0, "CG", 3).await.bodies(), NEW[2..]);
    });
}

#[test]
fn restarts_that_lose_nothing_move_no_consumer() {
    for flush in [FlushMode::Sync, FlushMode::Async] {
        run(4, config(flush), async |scene| {
            let broker = scene.restart().await;
            if flush == FlushMode::Async {
                let stopped =
                    scene.control.on(&scene.broker, async move { broker.shutdown().await });
                stopped.await.expect("the node is running").expect("the broker stops");
            }
            let _broker = scene.power_cycle().await;
            send_all(&scene, &NEW).await;
            assert_eq!(scene.pull(3).await.bodies(), ["new 4"]);
        });
    }
}

#[test]
fn consumer_that_is_ahead_of_a_restored_group_skips_nothing() {
    failover::run(5, async |cluster| {
        (0..3).for_each(|at| cluster.start(at, cluster.member(at)));
        cluster.lead(0).await;
        cluster.send(0, "old").await;
        cluster.control.sleep(15 * SECOND).await;
        let backups = [0, 1, 2].map(|at| cluster.files(at));
        cluster.send(0, "lost 1").await;
        cluster.send(0, "lost 2").await;
        for (at, files) in backups.iter().enumerate() {
            cluster.restore(at, files, "lock", cluster.member(at));
        }
        cluster.lead(1).await;
        assert_nothing_is_skipped(&cluster).await;
    });
}

async fn create(scene: &Scene, code: RequestCode, body: serde_json::Value) {
    let request = RemotingCommand::request_without_header(code).with_body(body.to_string());
    assert_eq!(scene.ask(request).await.response_code(), ResponseCode::SUCCESS);
}

#[test]
fn later_topics_and_groups_start_at_any_offset() {
    run(14, config(FlushMode::Async), async |scene| {
        send_all(&scene, &["old"]).await;
        scene.pull(0).await;
        let _broker = scene.power_cycle().await;
        send_all(&scene, &NEW).await;
        scene.commit("lost", 3).await;
        for group in ["CG", "lost", "later"] {
            let body = json!({ "groupName": group });
            create(&scene, RequestCode::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP, body).await;
        }
        let body = json!({ "topicConfigList": [{ "topicName": "Later" }, { "topicName": TOPIC }] });
        create(&scene, RequestCode::UPDATE_AND_CREATE_TOPIC_LIST, body).await;
        let send = SendMessageRequestHeader { topic: "Later".into(), ..send_header("") };
        for body in NEW {
            scene.send_as(&send, body).await;
        }
        let _broker = scene.restart().await;
        let seek = PullMessageRequestHeader { topic: "Later".into(), ..pull_header(3) };
        assert_eq!(scene.pull_as(seek).await.bodies(), ["new 4"]);
        assert_eq!(scene.pull_as(header("later", 4)).await.bodies(), ["new 4"]);
        for group in ["CG", "lost", "reconnecting"] {
            assert_eq!(moved_to(scene.pull_as(header(group, 4)).await), Some(1), "{group}");
        }
        scene.control.sleep(601 * SECOND).await;
        assert_eq!(
            scene.another_client().pull_as(header("automatic", 4)).await.bodies(),
            ["new 4"]
        );
    });
}

#[test]
fn lost_tail_ends_72_hours_after_its_record_despite_restarts_and_stale_commits() {
    run(15, config(FlushMode::Async), async |scene| {
        send_all(&scene, &["old"]).await;
        let _broker = scene.power_cycle().await;
        send_all(&scene, &NEW).await;
        scene.commit("stopped", 3).await;
        for (hours, expected) in [(71, Some(1)), (1, None)] {
            sim::fault::clock::jump(&scene.control, &scene.broker, hours * 3_600_000);
            let _broker = scene.restart().await;
            scene.control.sleep(SECOND).await;
            assert_eq!(moved_to(scene.another_client().pull(3).await), Some(1));
            scene.control.sleep(601 * SECOND).await;
            assert_eq!(moved_to(scene.another_client().pull(3).await), expected);
        }
        assert_eq!(scene.another_client().committed("stopped").await, Ok(1));
    });
}

/// Runs the master until it has stored `body`, and shuts it down gracefully.
async fn run_master_once(cluster: &Cluster, body: &str) {
    let node = cluster.node(0);
    let runtime = cluster.control.runtime(&node);
    let config = BrokerConfig { role: Role::AsyncMaster, ..cluster.replica(0) };
    let started = cluster.control.on(&node, async move { Broker::start(&runtime, config).await });
    let broker = started.await.expect("the node is running").expect("the broker starts");
    cluster.control.sleep(10 * SECOND).await;
    cluster.send(0, body).await;
    let stopped = cluster.control.on(&node, async move { broker.shutdown().await });
    stopped.await.expect("the node is running").expect("the broker stops");
}

#[test]
fn promotion_after_a_graceful_shutdown_moves_no_consumer() {
    failover::run(16, async |cluster| {
        cluster.start(1, cluster.replica(1));
        run_master_once(&cluster, "old").await;
        cluster.promote(1).await;
        cluster.reconfigure(1, cluster.replica(1));
        cluster.control.sleep(10 * SECOND).await;
        for body in NEW {
            cluster.send(1, body).await;
        }
        assert_eq!(pull(&cluster, 1, "CG", 3).await.bodies(), NEW[2..]);
        assert!(!cluster.reports(Kind::LostTail).await);
    });
}

#[test]
fn new_broker_role_after_a_graceful_shutdown_moves_no_consumer() {
    failover::run(16, async |cluster| {
        cluster.start(1, cluster.replica(1));
        run_master_once(&cluster, "old").await;
        for _ in 0..2 {
            cluster.reconfigure(1, former_slave(&cluster));
            cluster.control.sleep(10 * SECOND).await;
        }
        for body in NEW {
            cluster.send(1, body).await;
        }
        assert_eq!(pull(&cluster, 1, "CG", 3).await.bodies(), NEW[2..]);
        assert!(!cluster.reports(Kind::LostTail).await);
    });
}

#[test]
fn master_that_ran_again_after_its_handover_leaves_a_lost_tail_until_the_operator_ends_it() {
    failover::run(17, async |cluster| {
        cluster.start(1, cluster.replica(1));
        run_master_once(&cluster, "old").await;
        cluster.control.kill(&cluster.node(1));
        run_master_once(&cluster, "lost").await;
        cluster.restart(1);
        cluster.control.sleep(10 * SECOND).await;
        cluster.promote(1).await;
        assert_nothing_is_skipped(&cluster).await;
        assert!(cluster.reports(Kind::LostTail).await);

        let end = RemotingCommand::request_without_header(RequestCode::END_LOST_TAIL);
        assert_eq!(cluster.code(1, end).await, Some(ResponseCode::SUCCESS));
        cluster.reconfigure(1, cluster.replica(1));
        cluster.control.sleep(10 * SECOND).await;
        assert_eq!(pull(&cluster, 1, "far-ahead", 3).await.bodies(), NEW[2..]);
        assert!(!cluster.reports(Kind::LostTail).await);
    });
}

/// Restarts broker 0 without replication on the store in `root`.
async fn mount(cluster: &Cluster, root: &str) {
    let mut config =
        BrokerConfig { role: Role::AsyncMaster, ha_listen: None, ..cluster.replica(0) };
    config.store.root = root.into();
    cluster.reconfigure(0, config);
    cluster.control.sleep(5 * SECOND).await;
}

#[test]
fn replaced_log_is_a_loss_in_both_directions_unless_it_was_unused() {
    failover::run(18, async |cluster| {
        mount(&cluster, "original").await;
        for body in ["consumed", "pending 1", "pending 2"] {
            cluster.send(0, body).await;
        }
        let commit =
            RemotingCommand::request(RequestCode::UPDATE_CONSUMER_OFFSET, &commit_header("CG", 1));
        assert_eq!(cluster.code(0, commit).await, Some(ResponseCode::SUCCESS));
        cluster.control.sleep(SECOND).await;
        mount(&cluster, "unused").await;
        mount(&cluster, "original").await;
        assert!(!cluster.reports(Kind::LostTail).await);

        mount(&cluster, "empty").await;
        for body in NEW {
            cluster.send(0, body).await;
        }
        let create = RemotingCommand::request_without_header(
            RequestCode::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP,
        );
        let created = cluster.code(0, create.with_body(r#"{"groupName":"CG"}"#)).await;
        assert_eq!(created, Some(ResponseCode::SUCCESS));
        assert_eq!(moved_to(pull(&cluster, 0, "CG", 1).await), Some(0));
        assert!(cluster.reports(Kind::LostTail).await);

        mount(&cluster, "original").await;
        cluster.send(0, "after the return").await;
        assert_eq!(moved_to(pull(&cluster, 0, "CG", 2).await), Some(1));
        assert_eq!(moved_to(pull(&cluster, 0, "without-commits", 4).await), Some(3));
    });
}

#[test]
fn election_after_a_killed_leader_moves_no_consumer() {
    for flush in [FlushMode::Sync, FlushMode::Async] {
        failover::run(19, async |cluster| {
            for at in 0..3 {
                cluster
                    .start(at, BrokerConfig { store: config(flush).store, ..cluster.member(at) });
            }
            cluster.lead(0).await;
            cluster.send(0, "old").await;
            cluster.control.kill(&cluster.node(0));
            cluster.lead(1).await;
            for body in NEW {
                cluster.send(1, body).await;
            }
            assert_eq!(pull(&cluster, 1, "CG", 3).await.bodies(), NEW[2..]);
            assert!(!cluster.reports(Kind::LostTail).await);
        });
    }
}

#[test]
fn move_of_a_slave_invalidates_only_an_earlier_handover() {
    for has_later_handover in [true, false] {
        failover::run(20, async |cluster| {
            let on_port = |at: usize, port: u16| BrokerConfig {
                ha_listen: Some(format!("{}:{port}", cluster.node(at).ip())),
                ha_master: None,
                ..cluster.replica(at)
            };
            // The slave stores an address that the master then abandons.
            cluster.start(0, on_port(0, 20_001));
            cluster.start(1, on_port(1, 20_000));
            cluster.lead(0).await;
            cluster.control.kill(&cluster.node(0));
            cluster.control.restart(&cluster.node(0));
            cluster.reconfigure(1, cluster.replica(1));
            run_master_once(&cluster, "old").await;
            cluster.reconfigure(1, on_port(1, 20_001));
            cluster.control.sleep(5 * SECOND).await;
            if has_later_handover {
                run_master_once(&cluster, "last").await;
            }
            cluster.promote(1).await;
            cluster.control.sleep(10 * SECOND).await;
            assert_eq!(cluster.reports(Kind::LostTail).await, !has_later_handover);
        });
    }
}

#[test]
fn leader_whose_clock_is_ahead_of_its_follower_keeps_the_lost_tail() {
    failover::run(21, async |cluster| {
        cluster.start(0, BrokerConfig { role: Role::AsyncMaster, ..cluster.replica(0) });
        cluster.start(1, cluster.replica(1));
        cluster.control.sleep(20 * SECOND).await;
        lose_tail(&cluster, cluster.replica(1)).await;
        cluster.promote(1).await;
        cluster.restart(0);
        cluster.control.sleep(20 * SECOND).await;
        sim::fault::clock::jump(&cluster.control, &cluster.node(1), 73 * 3_600_000);
        cluster.reconfigure(1, cluster.replica(1));
        cluster.control.sleep(660 * SECOND).await;
        for body in NEW {
            cluster.send(1, body).await;
        }
        let commit =
            RemotingCommand::request(RequestCode::UPDATE_CONSUMER_OFFSET, &commit_header("CG", 3));
        assert_eq!(cluster.code(1, commit).await, Some(ResponseCode::SUCCESS));
        assert_eq!(moved_to(pull(&cluster, 1, "CG", 3).await), Some(1));
    });
}

#[test]
fn loss_of_one_identity_file_is_no_lost_tail() {
    for count in [1, 2] {
        failover::run(21, async |cluster| {
            let single =
                BrokerConfig { role: Role::AsyncMaster, ha_listen: None, ..cluster.replica(0) };
            let config = |at| if count == 1 { single.clone() } else { cluster.replica(at) };
            (0..count).for_each(|at| cluster.start(at, config(at)));
            cluster.control.sleep(10 * SECOND).await;
            cluster.send(0, "kept").await;
            // Each startup must restore the file that the next startup needs.
            for lost in ["store/identity.json", "store/identity.json.bak", "store/identity.json"] {
                cluster.control.sleep(40 * SECOND).await;
                cluster.control.kill(&cluster.node(0));
                lost_files::remove(&cluster.control, &cluster.node(0), |path| path == lost);
                cluster.reconfigure(0, config(0));
                cluster.control.sleep(10 * SECOND).await;
                assert!(!cluster.reports(Kind::LostTail).await, "{count} replicas, {lost}");
            }
        });
    }
}
