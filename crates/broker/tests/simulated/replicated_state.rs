//! Topics, offsets and locks in the log: failovers, role changes in place, and snapshots.

use std::time::Duration;

use broker::{Broker, BrokerConfig, Peers};
use message::MessageQueue;
use protocol::body::{LockBatchRequestBody, LockBatchResponseBody};
use protocol::header::{QueryConsumerOffsetRequestHeader, QueryConsumerOffsetResponseHeader};
use protocol::{RemotingCommand, RequestCode, ResponseCode};
use remoting::{Client, ClientConfig, Handles};
use sim::fault::partition;
use sim::{Control, Node, World};
use store::FlushMode;

use crate::scene::{
    Pulled, SECOND, Scene, Sent, TOPIC, commit_header, config, header_of, pull_header, run,
    send_header, send_request, spawn_broker,
};

const HOSTS: [&str; 3] = ["one", "two", "three"];

/// A replica group and one client.
pub(crate) struct Group {
    pub(crate) control: Control,
    pub(crate) nodes: [Node; 3],
    pub(crate) client: Node,
    pub(crate) remoting: Client,
}

pub(crate) fn run_group<F: Future<Output = ()>>(seed: u64, scenario: impl FnOnce(Group) -> F) {
    let world = World::new(seed);
    let (nodes, client) = (HOSTS.map(|host| world.node(host)), world.node("client"));
    let handles = Handles::from(&world.runtime(&client));
    let remoting = Client::new(handles, None, ClientConfig::default());
    let group = Group { control: world.control(), nodes, client, remoting };
    world.block_on(async {
        (0..HOSTS.len()).for_each(|index| group.start(index));
        scenario(group).await;
    });
}

pub(crate) fn address(index: usize) -> String {
    format!("{}:10911", HOSTS[index])
}

impl Group {
    pub(crate) fn start(&self, index: usize) {
        let host = HOSTS[index];
        let peers = Peers {
            group: "broker-a".to_owned(),
            own: index as u64 + 1,
            addresses: (1..).zip(HOSTS.map(|host| format!("{host}:10912"))).collect(),
            preferred: None,
            write_names: false,
            tick_ms: 100,
        };
        let config = BrokerConfig {
            listen: address(index),
            namesrv: Vec::new(),
            ha_listen: Some(format!("{host}:10912")),
            peers: Some(peers),
            slave_read: true,
            ..config(FlushMode::Sync)
        };
        spawn_broker(&self.control, &self.nodes[index], config);
    }

    pub(crate) async fn ask(
        &self,
        index: usize,
        request: RemotingCommand,
    ) -> Option<RemotingCommand> {
        let remoting = self.remoting.clone();
        let asking = async move { remoting.request(&address(index), request, 8 * SECOND).await };
        self.control.on(&self.client, asking).await?.ok()
    }

    /// Waits for a leader with a follower among `candidates`, and returns its index.
    pub(crate) async fn leader(&self, candidates: &[usize]) -> usize {
        let status = RemotingCommand::request_without_header(RequestCode::GET_BROKER_HA_STATUS);
        for index in candidates.iter().cycle().take(300) {
            let status = self.ask(*index, status.clone()).await;
            let status = status.and_then(|it| protocol::replication::Status::read(&it.body).ok());
            if status.is_some_and(|it| it.leads && it.replicas.iter().any(|it| it.in_sync)) {
                return *index;
            }
            self.control.sleep(Duration::from_millis(100)).await;
        }
        panic!("no leader among {candidates:?}");
    }

    pub(crate) async fn send(&self, index: usize, body: &str) -> Option<ResponseCode> {
        Some(Sent::of(self.ask(index, send_request(&send_header(""), body)).await?).code)
    }

    pub(crate) async fn commit(&self, index: usize, offset: i64) -> Option<ResponseCode> {
        let header = commit_header("CG", offset);
        let request = RemotingCommand::request(RequestCode::UPDATE_CONSUMER_OFFSET, &header);
        Some(self.ask(index, request).await?.response_code())
    }

    pub(crate) async fn committed(&self, index: usize) -> i64 {
        let header = QueryConsumerOffsetRequestHeader {
            consumer_group: "CG".into(),
            topic: TOPIC.into(),
            queue_id: commit_header("CG", 0).queue_id,
            ..Default::default()
        };
        let request = RemotingCommand::request(RequestCode::QUERY_CONSUMER_OFFSET, &header);
        let reply = self.ask(index, request).await.expect("the broker responds");
        header_of::<QueryConsumerOffsetResponseHeader>(&reply).offset
    }

    async fn lock(&self, index: usize, client: &str) -> bool {
        let body = LockBatchRequestBody {
            consumer_group: "CG".into(),
            client_id: client.into(),
            mq_set: vec![MessageQueue::new(TOPIC, "broker-a", 0)],
        };
        let request = RemotingCommand::request_without_header(RequestCode::LOCK_BATCH_MQ);
        let reply = self.ask(index, request.with_body(body.encode())).await.expect("a response");
        !LockBatchResponseBody::decode(&reply.body).expect("a list").lock_ok_mq_set.is_empty()
    }

    /// Returns the IDs of the client's connections to all brokers.
    async fn connections(&self) -> Vec<u64> {
        let remoting = self.remoting.clone();
        let connect = async move {
            let mut ids = Vec::new();
            for index in 0..HOSTS.len() {
                ids.push(remoting.connection(&address(index)).await.expect("it listens").id());
            }
            ids
        };
        self.control.on(&self.client, connect).await.expect("the client is running")
    }
}

pub(crate) fn others(index: usize) -> [usize; 2] {
    [(index + 1) % 3, (index + 2) % 3]
}

#[test]
fn acknowledged_offsets_and_locks_survive_an_immediate_failover() {
    for seed in 0..5 {
        run_group(7_100 + seed, async |group| {
            let old = group.leader(&[0, 1, 2]).await;
            assert_eq!(group.send(old, "creates the topic").await, Some(ResponseCode::SUCCESS));
            assert!(group.lock(old, "first").await);
            // A follower forwards the commit.
            assert_eq!(group.commit(others(old)[0], 1).await, Some(ResponseCode::SUCCESS));
            group.control.power_fail(&group.nodes[old]);
            let new = group.leader(&others(old)).await;
            assert_eq!(group.committed(new).await, 1);
            group.control.sleep(50 * SECOND).await;
            assert!(!group.lock(new, "second").await, "the lease restarts at the new leader");
            group.control.sleep(11 * SECOND).await;
            assert!(group.lock(new, "second").await);
        });
    }
}

#[test]
fn partitioned_leader_renews_no_lock() {
    run_group(7_150, async |group| {
        let old = group.leader(&[0, 1, 2]).await;
        assert!(group.lock(old, "first").await && group.lock(old, "first").await);
        for other in others(old) {
            partition::both_ways(&group.control, &group.nodes[old], &group.nodes[other]);
        }
        assert!(!group.lock(old, "first").await, "a successor may have released the lock");
    });
}

#[test]
fn deposed_leader_drops_its_uncommitted_changes_and_keeps_its_connections() {
    for seed in 0..5 {
        run_group(7_200 + seed, async |group| {
            let old = group.leader(&[0, 1, 2]).await;
            assert_eq!(group.send(old, "a").await, Some(ResponseCode::SUCCESS));
            assert_eq!(group.commit(old, 0).await, Some(ResponseCode::SUCCESS));
            let connections = group.connections().await;
            for other in others(old) {
                partition::both_ways(&group.control, &group.nodes[old], &group.nodes[other]);
            }
            let lost = tokio::join!(group.send(old, "lost"), group.commit(old, 2));
            assert_eq!(lost, (Some(ResponseCode::SYSTEM_ERROR), Some(ResponseCode::SYSTEM_ERROR)));
            assert_eq!(group.committed(old).await, 0, "an uncommitted offset is not visible");
            let new = group.leader(&others(old)).await;
            assert_eq!(group.send(new, "b").await, Some(ResponseCode::SUCCESS));
            partition::heal_all(&group.control);
            // A member that has lost its quorum is not preferred as the leader for a while.
            group.control.sleep(70 * SECOND).await;
            assert_eq!(group.committed(old).await, 0);

            // The old leader must assign the truncated queue offset again.
            let promote = RemotingCommand::request_without_header(RequestCode::PROMOTE_BROKER);
            let promoted = group.ask(old, promote).await.expect("the broker responds");
            assert_eq!(promoted.remark, None);
            assert_eq!(group.leader(&[old]).await, old);
            assert_eq!(group.send(old, "c").await, Some(ResponseCode::SUCCESS));
            group.control.sleep(SECOND).await;
            let pull = RemotingCommand::request(RequestCode::PULL_MESSAGE, &pull_header(0));
            let pulled = Pulled::of(group.ask(old, pull).await.expect("the broker responds"));
            assert_eq!(pulled.bodies(), ["a", "b", "c"]);
            assert_eq!(pulled.header.max_offset, 3);
            assert_eq!(group.connections().await, connections);
        });
    }
}

/// Kills the broker, replaces a file, and returns the error of the next startup.
pub(crate) async fn startup_error(scene: &Scene, path: &str, text: &[u8]) -> String {
    scene.control.kill(&scene.broker);
    scene.control.lay_file(&scene.broker, path, text).expect("a path below the root");
    scene.control.restart(&scene.broker);
    let (runtime, config) = (scene.control.runtime(&scene.broker), scene.config.clone());
    let start = async move { Broker::start(&runtime, config).await.err() };
    let error = scene.control.on(&scene.broker, start).await.expect("the node is running");
    error.expect("the startup fails").to_string()
}

#[test]
fn state_record_of_a_later_version_stops_the_broker() {
    run(7_302, config(FlushMode::Sync), async |scene| {
        let broker = scene.restart().await;
        let append_and_wait = async move {
            let host = broker.local_addr();
            let appended = broker.store().state_appender().append_state(br#"{"version":9}"#, host);
            appended.expect("the store accepts records");
            broker.failed().await
        };
        let reason = scene.control.on(&scene.broker, append_and_wait).await.expect("it runs");
        assert!(reason.contains("version 9"), "{reason}");
        let error = startup_error(&scene, "unrelated", b"").await;
        assert!(error.contains("version 9"), "{error}");
    });
}
