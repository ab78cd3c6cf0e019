//! Brokers that have lost their quorum or their disk must not act as the master.

use std::time::Duration;

use broker::{BrokerConfig, Peers, Role};
use protocol::body::LockBatchRequestBody;
use protocol::header::{ConsumerSendMsgBackRequestHeader, RecallMessageRequestHeader};
use protocol::{RemotingCommand, RequestCode, ResponseCode};
use sim::fault::{bandwidth, partition, wiped_disk};
use sim::{Control, Node, World};
use store::FlushMode;

use crate::scene::{
    SECOND, TOPIC, commit_header, config, pull_header, send_header, send_request, spawn_broker,
};

const NAMES: [&str; 3] = ["one", "two", "three"];

/// Up to three brokers of one name, a name server and a client.
pub(crate) struct Cluster {
    pub(crate) control: Control,
    client: remoting::Client,
}

pub(crate) fn run(seed: u64, scenario: impl AsyncFnOnce(Cluster)) {
    let world = World::new(seed);
    for name in NAMES {
        world.node(name);
    }
    let (namesrv, client) = (world.node("namesrv"), world.node("client"));
    let handles = remoting::Handles::from(&world.runtime(&client));
    let client = remoting::Client::new(handles, None, remoting::ClientConfig::default());
    let (control, runtime) = (world.control(), world.runtime(&namesrv));
    world.block_on(async {
        control.spawn_on(&namesrv, async move {
            let config =
                namesrv::NamesrvConfig { listen: "namesrv:9876".into(), ..Default::default() };
            let _namesrv = namesrv::Namesrv::start(&runtime, config).await.expect("it starts");
            std::future::pending::<()>().await;
        });
        scenario(Cluster { control: control.clone(), client }).await;
    });
}

impl Cluster {
    pub(crate) fn node(&self, at: usize) -> Node {
        self.control.node(NAMES[at])
    }

    /// Returns the configuration of a SYNC_MASTER (`at` is 0) or one of its slaves.
    pub(crate) fn replica(&self, at: usize) -> BrokerConfig {
        let host = self.node(at).ip();
        BrokerConfig {
            listen: format!("{host}:10911"),
            namesrv: vec!["namesrv:9876".into()],
            id: at as i64,
            configured_id: at as i64,
            role: if at == 0 { Role::SyncMaster } else { Role::Slave },
            ha_listen: Some(format!("{host}:20000")),
            ha_optional: false,
            ha_master: (at > 0).then(|| format!("{}:20000", self.node(0).ip())),
            ..config(FlushMode::Sync)
        }
    }

    /// Returns the configuration of a member of a DLedger group.
    pub(crate) fn member(&self, at: usize) -> BrokerConfig {
        let addresses =
            (1..).zip((0..3).map(|at| format!("{}:20000", self.node(at).ip()))).collect();
        let (group, own) = ("group".into(), at as u64 + 1);
        let peers =
            Peers { group, own, addresses, preferred: Some(1), write_names: false, tick_ms: 100 };
        BrokerConfig { peers: Some(peers), ..self.replica(at) }
    }

    /// Runs a broker and restarts it whenever its role changes.
    pub(crate) fn start(&self, at: usize, config: BrokerConfig) {
        spawn_broker(&self.control, &self.node(at), config);
    }

    pub(crate) async fn request(
        &self,
        at: usize,
        request: RemotingCommand,
    ) -> Option<RemotingCommand> {
        self.request_to(format!("{}:10911", self.node(at).ip()), request, 3 * SECOND).await
    }

    pub(crate) async fn request_to(
        &self,
        address: String,
        request: RemotingCommand,
        timeout: Duration,
    ) -> Option<RemotingCommand> {
        let client = self.client.clone();
        let response = async move { client.request(&address, request, timeout).await.ok() };
        self.control.on(&self.control.node("client"), response).await.flatten()
    }

    pub(crate) async fn code(&self, at: usize, request: RemotingCommand) -> Option<ResponseCode> {
        self.request(at, request).await.map(|response| response.response_code())
    }

    pub(crate) async fn send(&self, at: usize, body: &str) {
        let response = self.request(at, send_request(&send_header(""), body)).await;
        let code = response.as_ref().map(RemotingCommand::response_code);
        assert_eq!(code, Some(ResponseCode::SUCCESS), "{response:?}");
    }

    /// Returns the first status of a broker, waiting up to two minutes for the broker to listen.
    pub(crate) async fn status(&self, at: usize) -> protocol::replication::Status {
        for _ in 0..12_000 {
            let request =
                RemotingCommand::request_without_header(RequestCode::GET_BROKER_HA_STATUS);
            if let Some(response) = self.request(at, request).await {
                return protocol::replication::Status::read(&response.body)
                    .expect("it is a status");
            }
            self.control.sleep(SECOND / 100).await;
        }
        panic!("{} does not respond", NAMES[at]);
    }

    pub(crate) async fn promote(&self, at: usize) {
        let request = RemotingCommand::request_without_header(RequestCode::PROMOTE_BROKER);
        assert_eq!(self.code(at, request).await, Some(ResponseCode::SUCCESS));
        self.control.sleep(3 * SECOND).await;
    }

    pub(crate) fn restart(&self, at: usize) {
        self.control.restart(&self.node(at));
        self.start(at, self.replica(at));
    }
}

#[test]
fn a_leader_without_a_quorum_rejects_offset_commits_and_locks() {
    run(1, async |cluster| {
        (0..3).for_each(|at| cluster.start(at, cluster.member(at)));
        cluster.control.sleep(20 * SECOND).await;
        assert!(cluster.status(0).await.leads);
        cluster.send(0, "first").await;
        let codes = async || {
            let commit = RemotingCommand::request(
                RequestCode::UPDATE_CONSUMER_OFFSET,
                &commit_header("CG", 1),
            );
            let lock = RemotingCommand::request_without_header(RequestCode::LOCK_BATCH_MQ);
            let lock = lock.with_body(LockBatchRequestBody::default().encode());
            [cluster.code(0, commit).await, cluster.code(0, lock).await]
        };
        assert_eq!(codes().await, [Some(ResponseCode::SUCCESS); 2]);
        for other in 1..3 {
            partition::both_ways(&cluster.control, &cluster.node(0), &cluster.node(other));
        }
        cluster.control.sleep(3 * SECOND).await;
        assert_eq!(codes().await, [Some(ResponseCode::SERVICE_NOT_AVAILABLE); 2]);
    });
}

#[test]
fn a_leader_without_a_quorum_moves_no_consumer_back() {
    run(1, async |cluster| {
        (0..3).for_each(|at| cluster.start(at, cluster.member(at)));
        cluster.control.sleep(20 * SECOND).await;
        cluster.send(0, "first").await;
        let pull = || RemotingCommand::request(RequestCode::PULL_MESSAGE, &pull_header(5));
        assert_eq!(cluster.code(0, pull()).await, Some(ResponseCode::PULL_OFFSET_MOVED));
        for other in 1..3 {
            partition::both_ways(&cluster.control, &cluster.node(0), &cluster.node(other));
        }
        cluster.control.sleep(3 * SECOND).await;
        assert_eq!(cluster.code(0, pull()).await, Some(ResponseCode::PULL_NOT_FOUND));
    });
}

#[test]
fn a_synchronous_master_confirms_send_backs_and_recalls_only_with_a_slave() {
    run(9, async |cluster| {
        (0..2).for_each(|at| cluster.start(at, cluster.replica(at)));
        cluster.control.sleep(10 * SECOND).await;
        cluster.send(0, "failed").await;
        let delayed = send_request(&send_header("TIMER_DELAY_SEC\u{1}999\u{2}UNIQ_KEY\u{1}A"), "A");
        let sent = cluster.request(0, delayed).await.expect("a response");
        let pull = RemotingCommand::request(RequestCode::PULL_MESSAGE, &pull_header(0));
        let pulled = cluster.request(0, pull).await.expect("a response");
        let failed = message::record::decode_all(pulled.body).expect("whole records").remove(0);
        let send_back = ConsumerSendMsgBackRequestHeader {
            offset: failed.physical_offset.0 as i64,
            group: "CG".into(),
            ..Default::default()
        };
        let recall = RecallMessageRequestHeader {
            topic: TOPIC.into(),
            recall_handle: sent.ext_fields.get("recallHandle").expect("it is pending").into(),
            ..Default::default()
        };
        let requests = [
            RemotingCommand::request(RequestCode::CONSUMER_SEND_MSG_BACK, &send_back),
            RemotingCommand::request(RequestCode::RECALL_MESSAGE, &recall),
        ];
        cluster.control.kill(&cluster.node(1));
        for expected in [ResponseCode::SLAVE_NOT_AVAILABLE, ResponseCode::SUCCESS] {
            cluster.control.sleep(30 * SECOND).await;
            for request in &requests {
                assert_eq!(cluster.code(0, request.clone()).await, Some(expected));
            }
            if expected != ResponseCode::SUCCESS {
                cluster.restart(1);
            }
        }
    });
}

#[test]
fn a_replaced_master_on_an_empty_disk_starts_as_a_slave() {
    run(2, async |cluster| {
        (0..2).for_each(|at| cluster.start(at, cluster.replica(at)));
        cluster.control.sleep(10 * SECOND).await;
        cluster.send(0, "first").await;
        cluster.control.kill(&cluster.node(0));
        wiped_disk::wipe(&cluster.control, &cluster.node(0));
        cluster.promote(1).await;
        cluster.restart(0);
        assert!(!cluster.status(0).await.leads);
        cluster.control.sleep(10 * SECOND).await;
        assert_eq!(cluster.status(0).await.end, cluster.status(1).await.end);
    });
}

#[test]
fn a_promoted_slave_fetches_a_longer_log_for_as_long_as_that_takes() {
    run(3, async |cluster| {
        (0..3).for_each(|at| cluster.start(at, cluster.replica(at)));
        cluster.control.sleep(10 * SECOND).await;
        // The reconnect tells this slave about the other one.
        cluster.control.kill(&cluster.node(2));
        cluster.restart(2);
        cluster.control.sleep(10 * SECOND).await;
        cluster.control.kill(&cluster.node(2));
        for _ in 0..100 {
            cluster.send(0, &"x".repeat(20_000)).await;
        }
        cluster.control.kill(&cluster.node(0));
        let end = cluster.status(1).await.end;
        // 2 MB take about 15 s.
        bandwidth::one_way(&cluster.control, &cluster.node(1), &cluster.node(2), Some(130_000));
        cluster.restart(2);
        assert!(cluster.status(2).await.end < end);
        cluster.promote(2).await;
        let promoted = cluster.status(2).await;
        assert_eq!((promoted.leads, promoted.epoch_start), (true, end));
    });
}

#[test]
fn a_promoted_slave_fetches_the_log_of_a_master_that_is_still_starting() {
    run(6, async |cluster| {
        (0..3).for_each(|at| cluster.start(at, cluster.replica(at)));
        cluster.control.sleep(10 * SECOND).await;
        cluster.control.kill(&cluster.node(1));
        cluster.send(0, "acknowledged by the other slave").await;
        let end = cluster.status(0).await.end;
        cluster.control.kill(&cluster.node(2));
        cluster.control.power_fail(&cluster.node(0));
        cluster.restart(0);
        cluster.restart(1);
        assert!(cluster.status(1).await.end < end);
        cluster.promote(1).await;
        let promoted = cluster.status(1).await;
        assert!(promoted.leads && promoted.end >= end, "{promoted:?}");
    });
}

#[test]
fn replicas_have_distinct_ids_after_two_promotions() {
    run(4, async |cluster| {
        (0..3).for_each(|at| cluster.start(at, cluster.replica(at)));
        cluster.control.sleep(10 * SECOND).await;
        cluster.send(0, "first").await;
        for (promoted, expected) in [(1, [1, 0, 2]), (2, [2, 1, 0])] {
            cluster.promote(promoted).await;
            cluster.control.sleep(20 * SECOND).await;
            for (at, id) in expected.into_iter().enumerate() {
                assert_eq!(cluster.status(at).await.id, id, "{}", NAMES[at]);
            }
        }
    });
}

#[test]
fn a_slave_returns_the_id_that_it_borrowed_with_the_file_of_a_master() {
    run(4, async |cluster| {
        (0..3).for_each(|at| cluster.start(at, cluster.replica(at)));
        cluster.control.sleep(10 * SECOND).await;
        cluster.send(0, "first").await;
        cluster.promote(2).await;
        cluster.control.sleep(20 * SECOND).await;
        for (role, id, expected) in [(Role::SyncMaster, 0, 2), (Role::Slave, 1, 1)] {
            cluster.control.kill(&cluster.node(1));
            cluster.control.restart(&cluster.node(1));
            let config =
                BrokerConfig { role, id, configured_id: id, ha_master: None, ..cluster.replica(1) };
            cluster.start(1, config);
            cluster.control.sleep(20 * SECOND).await;
            assert_eq!(cluster.status(1).await.id, expected);
        }
    });
}

#[test]
fn a_former_master_returns_its_borrowed_id_to_a_slave_without_a_master() {
    run(4, async |cluster| {
        (0..2).for_each(|at| cluster.start(at, cluster.replica(at)));
        cluster.control.sleep(10 * SECOND).await;
        cluster.send(0, "first").await;
        cluster.promote(1).await;
        cluster.control.sleep(20 * SECOND).await;
        assert_eq!(cluster.status(0).await.id, 1);
        // The promotion is lost with the disk, so the broker follows its file again.
        cluster.control.kill(&cluster.node(1));
        wiped_disk::wipe(&cluster.control, &cluster.node(1));
        cluster.restart(1);
        cluster.control.sleep(20 * SECOND).await;
        assert_eq!([cluster.status(0).await.id, cluster.status(1).await.id], [2, 1]);
    });
}

#[test]
fn a_master_on_an_empty_disk_does_not_start_until_its_slave_is_promoted() {
    run(5, async |cluster| {
        (0..2).for_each(|at| cluster.start(at, cluster.replica(at)));
        cluster.control.sleep(10 * SECOND).await;
        cluster.send(0, "first").await;
        let node = cluster.node(0);
        cluster.control.kill(&node);
        wiped_disk::wipe(&cluster.control, &node);
        cluster.control.restart(&node);
        let (runtime, config) = (cluster.control.runtime(&node), cluster.replica(0));
        let start = async move { broker::Broker::start(&runtime, config).await.err() };
        let error = cluster.control.on(&node, start).await.flatten().expect("the startup fails");
        assert!(error.to_string().contains("hotfire replica promote"), "{error}");
        cluster.promote(1).await;
        cluster.start(0, cluster.replica(0));
        cluster.control.sleep(10 * SECOND).await;
        assert_eq!(cluster.status(0).await.end, cluster.status(1).await.end);
    });
}

#[test]
fn a_slave_on_an_empty_disk_is_promoted_only_if_the_loss_is_accepted() {
    run(5, async |cluster| {
        (0..2).for_each(|at| cluster.start(at, cluster.replica(at)));
        cluster.control.sleep(10 * SECOND).await;
        cluster.send(0, "first").await;
        (0..2).for_each(|at| cluster.control.kill(&cluster.node(at)));
        wiped_disk::wipe(&cluster.control, &cluster.node(1));
        cluster.restart(1);
        assert_eq!(cluster.status(1).await.end, 0);
        let mut promote = RemotingCommand::request_without_header(RequestCode::PROMOTE_BROKER);
        let refused = cluster.request(1, promote.clone()).await.and_then(|it| it.remark);
        assert!(refused.as_ref().is_some_and(|it| it.contains("--accept-loss")), "{refused:?}");

        promote.ext_fields.insert(protocol::replication::ACCEPT_LOSS_FIELD, "true");
        assert_eq!(cluster.code(1, promote).await, Some(ResponseCode::SUCCESS));
        cluster.control.sleep(3 * SECOND).await;
        // The epoch records the promotion, which delays new queue locks.
        let status = cluster.status(1).await;
        assert!(status.leads && status.epoch > 0, "{status:?}");
    });
}

#[test]
fn a_slave_on_a_new_disk_is_not_promoted_before_it_has_caught_up() {
    run(5, async |cluster| {
        (0..2).for_each(|at| cluster.start(at, cluster.replica(at)));
        cluster.control.sleep(10 * SECOND).await;
        for _ in 0..50 {
            cluster.send(0, &"x".repeat(20_000)).await;
        }
        let end = cluster.status(0).await.end;
        cluster.control.kill(&cluster.node(1));
        wiped_disk::wipe(&cluster.control, &cluster.node(1));
        // 1 MB takes about 10 s.
        bandwidth::one_way(&cluster.control, &cluster.node(0), &cluster.node(1), Some(100_000));
        cluster.restart(1);
        cluster.control.sleep(6 * SECOND).await;
        (0..2).for_each(|at| cluster.control.kill(&cluster.node(at)));
        cluster.restart(1);
        assert!((1..end).contains(&cluster.status(1).await.end));
        let promote = RemotingCommand::request_without_header(RequestCode::PROMOTE_BROKER);
        let refused = cluster.request(1, promote).await.and_then(|it| it.remark);
        assert!(refused.as_ref().is_some_and(|it| it.contains("caught up")), "{refused:?}");

        cluster.restart(0);
        cluster.control.sleep(30 * SECOND).await;
        cluster.control.kill(&cluster.node(0));
        cluster.promote(1).await;
        assert!(cluster.status(1).await.end >= end);
    });
}

#[test]
fn a_restored_slave_is_not_promoted_before_it_has_caught_up() {
    run(5, async |cluster| {
        (0..2).for_each(|at| cluster.start(at, cluster.replica(at)));
        cluster.control.sleep(10 * SECOND).await;
        cluster.send(0, "in the backup").await;
        let backup = cluster.files(1);
        cluster.send(0, "after the backup").await;
        let (end, master) = (cluster.status(0).await.end, cluster.files(0));
        cluster.control.kill(&cluster.node(0));
        cluster.restore(1, &backup, "no file", cluster.replica(1));
        for _ in 0..2 {
            assert!(cluster.status(1).await.end < end);
            let promote = RemotingCommand::request_without_header(RequestCode::PROMOTE_BROKER);
            let refused = cluster.request(1, promote).await.and_then(|it| it.remark);
            assert!(refused.as_ref().is_some_and(|it| it.contains("restored")), "{refused:?}");
            cluster.control.kill(&cluster.node(1));
            cluster.restart(1);
        }

        // A moved master needs no operator.
        cluster.restore(0, &master, "no file", cluster.replica(0));
        cluster.control.sleep(30 * SECOND).await;
        cluster.send(0, "after the move").await;
        (0..2).for_each(|at| cluster.control.kill(&cluster.node(at)));
        cluster.restart(1);
        assert!(cluster.status(1).await.end > end);
        cluster.promote(1).await;
    });
}

#[test]
fn a_slave_finds_a_promoted_slave_that_it_has_never_met() {
    run(6, async |cluster| {
        for at in 0..3 {
            cluster.start(at, cluster.replica(at));
            cluster.control.sleep(10 * SECOND).await;
        }
        cluster.send(0, "first").await;
        (0..2).for_each(|at| cluster.control.kill(&cluster.node(at)));
        cluster.promote(2).await;
        cluster.restart(1);
        cluster.control.sleep(10 * SECOND).await;
        cluster.send(2, "second").await;
        assert_eq!(cluster.status(1).await.end, cluster.status(2).await.end);
    });
}

#[test]
fn a_slave_truncates_an_epoch_that_its_master_lost_and_replaced_with_older_data() {
    run(7, async |cluster| {
        const SEGMENT: &str = "store/commitlog/00000000000000000000";
        let log = |at| cluster.control.disk_image(&cluster.node(at)).cache[SEGMENT].clone();
        (0..3).for_each(|at| cluster.start(at, cluster.replica(at)));
        cluster.control.sleep(10 * SECOND).await;
        cluster.send(0, "shared").await;
        cluster.control.sleep(10 * SECOND).await;
        cluster.control.kill(&cluster.node(2));
        // Each slave replicates a different message at the same offset, and the master loses both.
        for (body, running, stopped) in [("<older>", 1, 2), ("<newer>", 2, 1)] {
            let before = log(0);
            cluster.send(0, body).await;
            cluster.control.kill(&cluster.node(0));
            cluster.control.kill(&cluster.node(running));
            cluster.control.lay_file(&cluster.node(0), SEGMENT, &before).unwrap();
            cluster.restart(stopped);
            cluster.restart(0);
            cluster.control.sleep(20 * SECOND).await;
        }
        cluster.restart(2);
        cluster.control.sleep(20 * SECOND).await;
        for (at, name) in NAMES.iter().enumerate() {
            assert!(String::from_utf8_lossy(&log(at)).contains("<older>"), "{name}");
        }
    });
}

/// Starts a master with two slaves, which replicate one message.
async fn start_with_two_slaves(cluster: &Cluster) {
    (0..3).for_each(|at| cluster.start(at, cluster.replica(at)));
    cluster.control.sleep(10 * SECOND).await;
    cluster.send(0, "shared").await;
    cluster.control.sleep(10 * SECOND).await;
}

/// Replaces the master with the first slave, which stops after the second slave has replicated a
/// message from it.
async fn replace_master_briefly(cluster: &Cluster) {
    start_with_two_slaves(cluster).await;
    cluster.control.kill(&cluster.node(0));
    cluster.promote(1).await;
    cluster.control.sleep(40 * SECOND).await;
    cluster.send(1, "<successor>").await;
    cluster.control.kill(&cluster.node(1));
}

#[test]
fn a_replaced_master_recovers_no_records_of_its_successor() {
    run(1, async |cluster| {
        replace_master_briefly(&cluster).await;
        // The name server would report the successor's epoch.
        cluster.control.kill(&cluster.control.node("namesrv"));
        cluster.restart(0);
        assert!(cluster.status(0).await.leads);
        cluster.restart(1);
        cluster.control.sleep(30 * SECOND).await;
        assert!(!cluster.status(0).await.leads);
        assert_eq!(cluster.status(0).await.end, cluster.status(1).await.end);
        assert!(!cluster.has_set_aside(0, "<successor>"));
    });
}

#[test]
fn a_promoted_slave_recovers_the_records_of_a_missed_master_with_their_epoch() {
    run(1, async |cluster| {
        replace_master_briefly(&cluster).await;
        cluster.restart(0);
        assert!(!cluster.status(0).await.leads);
        cluster.promote(0).await;
        cluster.control.sleep(40 * SECOND).await;
        cluster.send(0, "later").await;
        assert_eq!(cluster.read(0, 0).await, ["shared", "<successor>", "later"]);
        assert!(!cluster.has_set_aside(2, "<successor>"));
    });
}

#[test]
fn a_slave_stops_sending_its_log_tail_when_it_follows_another_master() {
    run(1, async |cluster| {
        let (control, master) = (&cluster.control, cluster.node(0));
        start_with_two_slaves(&cluster).await;
        let backup = cluster.files(0);
        for _ in 0..200 {
            cluster.send(0, &"x".repeat(20_000)).await;
        }
        control.sleep(SECOND).await;
        // The master needs about a minute to recover 4 MB, and cannot detect its replacement.
        partition::both_ways(control, &master, &cluster.node(1));
        partition::both_ways(control, &master, &control.node("namesrv"));
        bandwidth::one_way(control, &cluster.node(2), &master, Some(60_000));
        cluster.restore(0, &backup, "nothing", cluster.replica(0));
        control.sleep(10 * SECOND).await;
        cluster.promote(1).await;
        control.sleep(30 * SECOND).await;
        cluster.send(1, "<successor>").await;
        control.sleep(60 * SECOND).await;
        bandwidth::one_way(control, &cluster.node(2), &master, None);
        partition::heal_all(control);
        control.sleep(40 * SECOND).await;
        assert_eq!(cluster.status(0).await.end, cluster.status(1).await.end);
        assert!(!cluster.has_set_aside(0, "<successor>"));
    });
}

#[test]
fn a_promotion_waits_for_free_disk_space() {
    run(8, async |cluster| {
        cluster.start(0, cluster.replica(0));
        // `start` requires a clean stop before each role change, which a full disk prevents.
        let (runtime, config) = (cluster.control.runtime(&cluster.node(1)), cluster.replica(1));
        cluster.control.spawn_on(&cluster.node(1), async move {
            broker::Broker::run(&runtime, &config, &()).await.expect("the broker keeps running");
        });
        cluster.control.sleep(10 * SECOND).await;
        cluster.send(0, "first").await;
        // The slave saves its epoch only after its connection to the master has timed out.
        cluster.control.power_fail(&cluster.node(0));
        let promote = RemotingCommand::request_without_header(RequestCode::PROMOTE_BROKER);
        assert_eq!(cluster.code(1, promote.clone()).await, Some(ResponseCode::SUCCESS));
        sim::fault::full_disk::capacity(&cluster.control, &cluster.node(1), 0);
        cluster.control.sleep(20 * SECOND).await;
        assert_eq!(
            cluster.code(1, promote).await,
            None,
            "the broker must not lead without an epoch"
        );
        sim::fault::full_disk::capacity(&cluster.control, &cluster.node(1), 1 << 40);
        assert!(cluster.status(1).await.leads);
    });
}
