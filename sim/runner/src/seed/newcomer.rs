//! Starts an additional broker on an empty disk at the end of a run.
//!
//! The broker either migrates the log and the topics of a simulated RocketMQ master, or attempts to
//! join the cluster with a wrong configuration, in which case it must not receive any record.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use broker::{Broker, BrokerConfig, Role};
use bytes::Bytes;
use invariants::disk::LogScan;
use message::MessageQueue;
use protocol::body::{TopicConfigSerializeWrapper, TopicOffset, TopicStatsTable};
use protocol::{RemotingCommand, RequestCode, ResponseCode};
use remoting::{Connection, Reply, Service};
use runtime::sync::{Either, race};
use runtime::{Boxed, Rng, Runtime, Stream};
use serde_json::json;
use sim::{Control, Node};
use store::{ReplicationMode, StoreConfig};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::config::{BROKER_PORT, SLAVES_PORT, secret};
use super::director::Director;
use super::offline::pick_broker;
use super::servers::{self, Server};
use crate::outcome::BrokenInvariant;

/// The share of the seeds that start an additional broker.
const SHARE: f64 = 0.12;
/// The corresponding share of the seeds that have a cluster secret.
const SHARE_WITH_SECRET: f64 = 0.5;
/// The time limit for a migration.
const MIGRATION_MAX: Duration = Duration::from_secs(120);
/// The time for which a misconfigured broker attempts to join.
const JOIN_TIME: Duration = Duration::from_secs(2);
/// The path of the topic table.
const TOPICS: &str = "store/config/topics.json";

/// The id and the next offset of a queue that the RocketMQ master has in every topic, and whose
/// messages have all expired.
const EXPIRED_QUEUE: (u32, i64) = (9_999, 77);

/// The contents of a disk by path.
type Files = BTreeMap<String, Bytes>;

/// Starts the broker in a share of the seeds, and returns the violation that it reveals, if any.
pub(super) async fn join(director: &Director) -> Option<BrokenInvariant> {
    let (control, rng) = (&director.control, director.control.stream("newcomer"));
    let has_secret = |server: &Server| matches!(server.role, servers::Role::Namesrv(Some(_)));
    let share = if director.servers().any(has_secret) { SHARE_WITH_SECRET } else { SHARE };
    let (source, config) = pick_broker(director, share, &rng)?;
    let node = control.node("newcomer");
    let result = if config.cluster_secret.is_some() && rng.chance(0.7) {
        join_without_secret(director, &node, config, &rng).await
    } else if config.ha_listen.is_some() && rng.chance(0.5) {
        join_misconfigured(control, &node, config, &rng).await
    } else {
        migrate(control, &node, config, control.disk_image(source).cache).await
    };
    Some(BrokenInvariant {
        id: "JOIN".to_owned(),
        sentence: "A new slave replicates a RocketMQ master's log and topics exactly, and a \
            misconfigured broker receives no records."
            .to_owned(),
        details: format!("with the log of {source}: {}", result.err()?),
        events: Vec::new(),
    })
}

/// Returns the configuration of a slave on `node` that has the name and file sizes of `master`.
fn slave_config(node: &Node, master: &BrokerConfig) -> BrokerConfig {
    let (copies, retention) = (ReplicationMode::Followed, Default::default());
    let store = StoreConfig { copies, retention, pool: None, ..master.store.clone() };
    BrokerConfig {
        role: Role::Slave,
        id: 9,
        configured_id: 9,
        listen: format!("{}:{BROKER_PORT}", node.ip()),
        ha_listen: Some(format!("{}:{SLAVES_PORT}", node.ip())),
        ha_master: master.ha_listen.clone(),
        ..BrokerConfig::new(&master.name, store)
    }
}

/// Starts a broker with one wrong setting next to `existing`, and checks that its log stays empty.
async fn join_misconfigured(
    control: &Control,
    node: &Node,
    existing: &BrokerConfig,
    rng: &Rng,
) -> Result<(), String> {
    let mut config = slave_config(node, existing);
    config.cluster_secret.clone_from(&existing.cluster_secret);
    if let Some(mut peers) = existing.peers.clone().filter(|_| rng.chance(0.7)) {
        // The broker either claims the ID of a member, or lists itself as an additional member.
        peers.own = if rng.chance(0.5) { peers.own } else { 9 };
        peers.addresses.insert(peers.own, format!("{}:{SLAVES_PORT}", node.ip()));
        config.peers = Some(peers);
    }
    let mistake = match rng.below(3) {
        0 => {
            config.store.segment_size *= 2;
            "segment size"
        }
        1 if existing.peers.is_some() => "membership",
        _ => {
            config.cluster = "OtherCluster".to_owned();
            "cluster name"
        }
    };
    check_receives_nothing(control, node, config, mistake).await
}

/// Starts a broker with no secret or a wrong one, and checks that its log stays empty. In a replica
/// group, the broker uses the ID of a member, so that only the secret distinguishes it.
async fn join_without_secret(
    director: &Director,
    node: &Node,
    existing: &BrokerConfig,
    rng: &Rng,
) -> Result<(), String> {
    let mut config = slave_config(node, existing);
    config.cluster_secret = rng.chance(0.3).then(|| secret("the-secret-of-another-cluster"));
    if let Some(peers) = &existing.peers {
        config.id = peers.addresses.keys().find(|id| **id != peers.own).map_or(1, |id| *id as i64);
    }
    check_receives_nothing(&director.control, node, config, "cluster secret").await
}

/// Runs a broker whose setting `mistake` is wrong, and checks that its log stays empty.
async fn check_receives_nothing(
    control: &Control,
    node: &Node,
    config: BrokerConfig,
    mistake: &str,
) -> Result<(), String> {
    let runtime = control.runtime(node);
    control.spawn_on(node, async move {
        // A failed startup is also a valid way to reject the configuration.
        let _ = Broker::run(&runtime, &config, &()).await;
    });
    control.sleep(JOIN_TIME).await;
    match LogScan::of(&control.disk_image(node).cache).records.len() {
        0 => Ok(()),
        count => Err(format!("a broker with a wrong {mistake} received {count} records")),
    }
}

/// Replicates `files` from a simulated RocketMQ master, and compares the slave's disk with them.
async fn migrate(
    control: &Control,
    node: &Node,
    source: &BrokerConfig,
    files: Files,
) -> Result<(), String> {
    let log = LogScan::of(&files);
    let Some(end) = log.records.last().map(|record| record.span().end) else { return Ok(()) };
    let master_node = control.node("rocketmq");
    let segments = files.iter().filter(|(path, _)| path.starts_with("store/commitlog/"));
    let mut bytes = segments.map(|(_, bytes)| &bytes[..]).collect::<Vec<_>>().concat();
    bytes.truncate((end - log.start) as usize);
    let master = Arc::new(RocketMqMaster {
        name: source.name.clone(),
        address: format!("{}:{BROKER_PORT}", master_node.ip()),
        ha_address: format!("{}:{SLAVES_PORT}", master_node.ip()),
        start: log.start,
        log: bytes,
        files,
    });
    control.spawn_on(&master_node, master.clone().run(control.runtime(&master_node)));
    let config = BrokerConfig {
        namesrv: vec![master.address.clone()],
        ha_master: Some(master.ha_address.clone()),
        ..slave_config(node, source)
    };
    let replicated = control.on(node, replicate(control.runtime(node), config, end));
    match race(replicated, control.sleep(MIGRATION_MAX)).await {
        Either::Left(result) => result.unwrap_or(Ok(()))?,
        Either::Right(()) => return Err(format!("the slave did not reach offset {end}")),
    }

    let copy = control.disk_image(node).cache;
    let records = |log: LogScan| log.records.into_iter().map(|it| (it.address, it.bytes));
    if !records(log).eq(records(LogScan::of(&copy))) {
        return Err("the slave's log differs from the RocketMQ master's log".to_owned());
    }
    let topics = |files: &Files| {
        let table = files.get(TOPICS).and_then(|it| TopicConfigSerializeWrapper::decode(it).ok());
        table.unwrap_or_default().topic_config_table
    };
    let copied = topics(&copy);
    match topics(&master.files).into_iter().find(|(name, topic)| copied.get(name) != Some(topic)) {
        Some((name, _)) => Err(format!("the slave lacks the RocketMQ master's topic {name}")),
        None => Ok(()),
    }
}

/// Runs a slave until its log reaches `end`, and then shuts it down.
async fn replicate(runtime: Runtime, config: BrokerConfig, end: u64) -> Result<(), String> {
    // Every broker has a topic with its own name.
    let topic = &config.name;
    loop {
        let broker = Broker::start(&runtime, config.clone()).await.map_err(|it| it.to_string())?;
        let caught_up = async {
            while broker.store().replicated_to() < end {
                runtime.clock.sleep(Duration::from_millis(100)).await;
            }
        };
        // The slave restarts if the master's log does not start at offset 0.
        let event = race(caught_up, broker.changed()).await;
        let next = broker.store().queue(topic, EXPIRED_QUEUE.0).max_offset().0 as i64;
        let has_expired = broker.store().min_offset().0 > 0;
        broker.shutdown().await.map_err(|error| error.to_string())?;
        if matches!(event, Either::Left(())) {
            if has_expired && next != EXPIRED_QUEUE.1 {
                let (queue, expected) = EXPIRED_QUEUE;
                return Err(format!(
                    "a slave that joined after the run continues the expired queue {queue} of \
                     topic {topic} at offset {next} instead of {expected}"
                ));
            }
            return Ok(());
        }
    }
}

/// The parts of a RocketMQ 4.9 master, and of its name server, that a slave uses.
struct RocketMqMaster {
    name: String,
    address: String,
    ha_address: String,
    /// The log offset of the first byte of `log`.
    start: u64,
    log: Vec<u8>,
    files: Files,
}

impl RocketMqMaster {
    async fn run(self: Arc<Self>, runtime: Runtime) {
        let (handles, config) = ((&runtime).into(), Default::default());
        let server = remoting::Server::start(handles, &self.address, self.clone(), config).await;
        let _server = server.expect("the node is new, so the port is free");
        let listener = runtime.net.listen(&self.ha_address).await.expect("the port is free");
        // The first connection breaks, usually in the middle of a record.
        let mut limit = runtime.rng.below(self.log.len() as u64) as usize;
        while let Ok(stream) = listener.accept().await {
            // The slave reconnects after an error.
            let _ = self.send_log(stream, limit, &runtime.rng).await;
            limit = usize::MAX;
        }
    }

    /// Sends the log in frames of random lengths, and closes the connection at position `limit`.
    async fn send_log(&self, mut stream: Stream, limit: usize, rng: &Rng) -> io::Result<()> {
        let requested = stream.read_u64().await?;
        let mut at = requested.saturating_sub(self.start) as usize;
        while at < self.log.len() {
            if at >= limit {
                return Ok(());
            }
            // A frame without data is a heartbeat.
            let len = if rng.chance(0.1) { 0 } else { rng.below(32 << 10) as usize };
            let data = &self.log[at..self.log.len().min(at + len)];
            let (offset, len) = (self.start + at as u64, data.len() as u32);
            stream
                .write_all(&[&offset.to_be_bytes()[..], &len.to_be_bytes(), data].concat())
                .await?;
            at += data.len();
        }
        loop {
            stream.read_u64().await?;
        }
    }

    fn body(&self, request: &RemotingCommand) -> Option<Bytes> {
        let table = |name| {
            Some(self.files.get(&format!("store/config/{name}.json")).cloned().unwrap_or_default())
        };
        let or_empty = |table: Bytes| if table.is_empty() { "{}".into() } else { table };
        let end = self.start + self.log.len() as u64;
        let body = match request.request_code() {
            RequestCode::GET_BROKER_CLUSTER_INFO => {
                let broker =
                    json!({ "brokerName": self.name, "brokerAddrs": { "0": self.address } });
                json!({ "brokerAddrTable": { &self.name: broker } })
            }
            RequestCode::GET_BROKER_RUNTIME_INFO => json!({ "table": {
                "commitLogMinOffset": self.start.to_string(), "commitLogMaxOffset": end.to_string(),
            } }),
            RequestCode::GET_TOPIC_STATS_INFO => {
                let (id, next) = EXPIRED_QUEUE;
                let queue = MessageQueue::new(request.ext_fields.get("topic")?, &self.name, id);
                let range =
                    TopicOffset { min_offset: next, max_offset: next, ..Default::default() };
                return Some(TopicStatsTable { offset_table: [(queue, range)].into() }.encode());
            }
            RequestCode::GET_BROKER_CONFIG => return Some("brokerRole=ASYNC_MASTER\n".into()),
            // RocketMQ responds with these two tables even if they are empty.
            RequestCode::GET_ALL_TOPIC_CONFIG => return table("topics").map(or_empty),
            RequestCode::GET_ALL_CONSUMER_OFFSET => return table("consumerOffset").map(or_empty),
            RequestCode::GET_ALL_SUBSCRIPTIONGROUP_CONFIG => return table("subscriptionGroup"),
            RequestCode::GET_ALL_DELAY_OFFSET => return table("delayOffset"),
            _ => return None,
        };
        Some(body.to_string().into())
    }
}

impl Service for RocketMqMaster {
    fn serve(&self, _: Connection, request: RemotingCommand) -> Boxed<'static, Option<Reply>> {
        let response = match self.body(&request) {
            Some(body) => {
                RemotingCommand::response_to(&request, ResponseCode::SUCCESS).with_body(body)
            }
            None => {
                RemotingCommand::response_to(&request, ResponseCode::REQUEST_CODE_NOT_SUPPORTED)
            }
        };
        Box::pin(std::future::ready(Some(response.into())))
    }
}
