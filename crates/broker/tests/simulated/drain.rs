//! Leadership transfers and shutdowns that clients do not notice.

use std::time::Duration;

use broker::{Broker, BrokerConfig, Role, Supervisor};
use protocol::body::{GetConsumerListByGroupResponseBody, TopicRouteData};
use protocol::header::{
    GetConsumerListByGroupRequestHeader, GetRouteInfoRequestHeader, PopMessageRequestHeader,
    PullMessageRequestHeader, PullMessageResponseHeader,
};
use protocol::{RemotingCommand, RequestCode, ResponseCode};
use runtime::sync::{Either, Stop, race};

use crate::failover::{Cluster, run};
use crate::members::heartbeat;
use crate::pop;
use crate::scene::{Pulled, SECOND, TOPIC, header_of, pull_header, send_header, send_request};

#[derive(Clone, Default)]
struct Signals {
    first: Stop,
    second: Stop,
    exited: Stop,
}

impl Supervisor for Signals {
    async fn stop_requested(&self) {
        self.first.stopped().await;
    }

    async fn drain_cancelled(&self) {
        self.second.stopped().await;
    }
}

/// Starts the first broker with a drain time.
fn start(cluster: &Cluster, mut config: BrokerConfig, drain_ms: u64) -> Signals {
    config.properties.push(("shutdownDrainTime".into(), drain_ms.to_string()));
    let (runtime, signals) = (cluster.control.runtime(&cluster.node(0)), Signals::default());
    let supervisor = signals.clone();
    cluster.control.spawn_on(&cluster.node(0), async move {
        Broker::run(&runtime, &config, &supervisor).await.expect("the broker stops cleanly");
        supervisor.exited.stop();
    });
    signals
}

/// Starts a replica group, and returns the signals of its leader.
async fn start_group(cluster: &Cluster, drain_ms: u64) -> Signals {
    let signals = start(cluster, cluster.member(0), drain_ms);
    (1..3).for_each(|at| cluster.start(at, cluster.member(at)));
    cluster.control.sleep(10 * SECOND).await;
    assert!(cluster.status(0).await.leads);
    cluster.send(0, "first").await;
    signals
}

/// Sends to one member without retries, for longer than a transfer takes.
async fn keep_sending(cluster: &Cluster, at: usize) {
    for _ in 0..40 {
        cluster.send(at, "during").await;
        cluster.control.sleep(SECOND / 200).await;
    }
}

async fn route(cluster: &Cluster) -> TopicRouteData {
    let header = GetRouteInfoRequestHeader { topic: TOPIC.into(), ..Default::default() };
    let request = RemotingCommand::request(RequestCode::GET_ROUTEINFO_BY_TOPIC, &header);
    let response = cluster.request_to("namesrv:9876".into(), request, SECOND).await;
    TopicRouteData::decode(&response.expect("a response").body).expect("a route")
}

async fn pull(cluster: &Cluster, at: usize, sys_flag: i32) -> RemotingCommand {
    let header = PullMessageRequestHeader { sys_flag, max_msg_nums: 1, ..pull_header(0) };
    let request = RemotingCommand::request(RequestCode::PULL_MESSAGE, &header);
    cluster.request(at, request).await.expect("a response")
}

#[test]
fn a_draining_leader_fails_no_send_leaves_the_routes_and_serves_pulls() {
    run(1, async |cluster| {
        let signals = start_group(&cluster, 8_000).await;
        signals.first.stop();
        tokio::join!(
            keep_sending(&cluster, 0),
            keep_sending(&cluster, 1),
            keep_sending(&cluster, 2)
        );
        cluster.control.sleep(SECOND).await;
        let former = cluster.status(0).await;
        assert!(!former.leads);
        let members = route(&cluster).await.broker_datas.remove(0).broker_addrs;
        assert!(members.len() == 2 && members.values().all(|it| *it != former.address));
        assert_eq!(Pulled::of(pull(&cluster, 0, 4).await).bodies(), ["first"]);
        assert!(!signals.exited.is_stopped());
        cluster.control.sleep(9 * SECOND).await;
        assert!(signals.exited.is_stopped());
    });
}

#[test]
fn a_leader_without_a_drain_time_transfers_its_leadership_before_it_stops() {
    run(2, async |cluster| {
        let signals = start_group(&cluster, 0).await;
        signals.first.stop();
        tokio::join!(keep_sending(&cluster, 1), keep_sending(&cluster, 2), async {
            signals.exited.stopped().await;
            assert!(cluster.status(1).await.leads || cluster.status(2).await.leads);
        });
    });
}

#[test]
fn a_transfer_fails_no_send_and_followers_guide_outdated_consumers() {
    run(3, async |cluster| {
        start_group(&cluster, 0).await;
        tokio::join!(cluster.promote(1), keep_sending(&cluster, 0), keep_sending(&cluster, 2));
        assert!(cluster.status(1).await.leads);
        for (sys_flag, suggested) in [(4, 0), (5, 2)] {
            let header: PullMessageResponseHeader = header_of(&pull(&cluster, 2, sys_flag).await);
            assert_eq!((header.suggest_which_broker_id, header.next_begin_offset), (suggested, 0));
        }
    });
}

#[test]
fn a_leader_delivers_no_delayed_message_after_its_successor_has_the_log() {
    run(3, async |cluster| {
        start_group(&cluster, 0).await;
        let clock = cluster.control.runtime(&cluster.node(0)).clock;
        let first_due_ms = clock.now_ms() + 30_000;
        for due_ms in first_due_ms..first_due_ms + 300 {
            let header = send_header(&format!("TIMER_DELIVER_MS\u{1}{due_ms}"));
            let code = cluster.code(0, send_request(&header, "delayed")).await;
            assert_eq!(code, Some(ResponseCode::SUCCESS));
        }
        cluster.control.sleep(Duration::from_millis(first_due_ms - clock.now_ms())).await;
        let truncated =
            cluster.control.probe_reached("store: the log was truncated without a restart", 1);
        let transferred = race(truncated, cluster.promote(1)).await;
        assert!(matches!(transferred, Either::Right(())), "the former leader had a longer log");
        assert!(cluster.status(1).await.leads);
        let header: PullMessageResponseHeader = header_of(&pull(&cluster, 1, 4).await);
        assert_eq!(header.max_offset, 301);
    });
}

#[test]
fn a_follower_forwards_a_pop_for_its_whole_poll_time() {
    run(4, async |cluster| {
        start_group(&cluster, 0).await;
        let header = PopMessageRequestHeader { poll_time: 8_000, ..pop::header() };
        let request = RemotingCommand::request(RequestCode::POP_MESSAGE, &header);
        assert_eq!(cluster.code(1, request.clone()).await, Some(ResponseCode::SUCCESS));
        let waiting = cluster.request_to(cluster.status(1).await.address, request, 10 * SECOND);
        let (response, ()) = tokio::join!(waiting, async {
            cluster.control.sleep(4 * SECOND).await;
            cluster.send(0, "late").await;
        });
        assert_eq!(pop::popped(&response.expect("a response")).len(), 1);
    });
}

#[test]
fn a_single_broker_drains_with_read_only_routes_until_a_second_signal() {
    run(5, async |cluster| {
        let config = BrokerConfig { role: Role::AsyncMaster, ..cluster.replica(0) };
        let signals = start(&cluster, config, 60_000);
        cluster.control.sleep(5 * SECOND).await;
        cluster.send(0, "first").await;
        signals.first.stop();
        cluster.control.sleep(2 * SECOND).await;
        assert_eq!(route(&cluster).await.queue_datas[0].perm, message::permission::READ);
        cluster.send(0, "during").await;
        signals.second.stop();
        cluster.control.sleep(5 * SECOND).await;
        assert!(signals.exited.is_stopped());
    });
}

#[test]
fn a_broker_that_loses_power_during_its_drain_is_writable_after_its_restart() {
    run(5, async |cluster| {
        let config = BrokerConfig { role: Role::AsyncMaster, ..cluster.replica(0) };
        let signals = start(&cluster, config.clone(), 60_000);
        cluster.control.sleep(5 * SECOND).await;
        cluster.send(0, "first").await;
        signals.first.stop();
        cluster.control.sleep(15 * SECOND).await;
        // The name server does not notice a power loss, so it keeps the read-only registration.
        cluster.control.power_fail(&cluster.node(0));
        cluster.control.restart(&cluster.node(0));
        cluster.start(0, config);
        cluster.control.sleep(2 * SECOND).await;
        assert!(message::permission::is_writable(route(&cluster).await.queue_datas[0].perm));
    });
}

#[test]
fn a_recently_started_member_lists_the_consumers_of_all_members() {
    run(6, async |cluster| {
        start_group(&cluster, 0).await;
        for (at, client) in ["a", "b", "c"].into_iter().enumerate() {
            let code = cluster.code(at, heartbeat(client, 1, "*")).await;
            assert_eq!(code, Some(ResponseCode::SUCCESS));
        }
        let header = GetConsumerListByGroupRequestHeader {
            consumer_group: "CG".into(),
            ..Default::default()
        };
        let request = RemotingCommand::request(RequestCode::GET_CONSUMER_LIST_BY_GROUP, &header);
        for at in 0..3 {
            let response = cluster.request(at, request.clone()).await.expect("a response");
            let body = GetConsumerListByGroupResponseBody::decode(&response.body).expect("a list");
            assert_eq!(body.consumer_id_list, ["a", "b", "c"]);
        }
    });
}
