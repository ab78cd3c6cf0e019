//! Serves a copy of a broker's log from a simulated RocketMQ master, which a new slave replicates.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use broker::{Broker, BrokerConfig};
use bytes::Bytes;
use invariants::disk::LogScan;
use message::MessageQueue;
use protocol::body::{TopicConfigSerializeWrapper, TopicOffset, TopicStatsTable};
use protocol::{RemotingCommand, RequestCode, ResponseCode};
use remoting::{Connection, Reply, Service};
use runtime::sync::{Either, Mutex, race};
use runtime::{Boxed, Rng, Runtime, Stream};
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::cluster::Staging;
use super::join::slave_config;
use super::rocketmq_outage::{self, Outage};
use crate::seed::config::{BROKER_PORT, SLAVES_PORT};
use crate::seed::operator::{Operator, Step};

/// The time limit for a migration.
const MIGRATION_MAX: Duration = Duration::from_secs(120);
/// The path of the topic table.
const TOPICS: &str = "store/config/topics.json";

/// The id and the next offset of a queue that the RocketMQ master has in every topic, and whose
/// messages have all expired.
const EXPIRED_QUEUE: (u32, i64) = (9_999, 77);

/// The contents of a disk by path.
type Files = BTreeMap<String, Bytes>;

/// Replicates the target's current files, and compares the slave's disk with them.
pub(crate) async fn run(operator: &Operator<'_>) -> Step {
    let control = &operator.control;
    let source = &operator.config(&operator.node).expect("the precondition requires it");
    let files = control.disk_image(&operator.node).cache;
    let log = LogScan::of(&files);
    let Some(end) = log.records.last().map(|record| record.span().end) else { return Ok(()) };
    let staging = Staging::new(control, "rocketmq", 2);
    let master_node = &staging.machines[0];
    let node = &staging.machines[1];
    operator.log(&operator.node, &format!("is copied to the RocketMQ master {master_node}"));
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
        outage: Mutex::default(),
    });
    control.spawn_on(master_node, master.clone().run(control.runtime(master_node)));
    let config = BrokerConfig {
        namesrv: vec![master.address.clone()],
        ha_master: Some(master.ha_address.clone()),
        ..slave_config(node, source)
    };
    let replicated = control.on(node, replicate(control.runtime(node), config.clone(), end));
    match race(replicated, control.sleep(MIGRATION_MAX)).await {
        Either::Left(result) => result.unwrap_or(Ok(()))?,
        Either::Right(()) => return Err(format!("the slave did not reach offset {end}")),
    }

    runtime::sometimes!("runner: a slave replicated a RocketMQ master");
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
    let mut expected = topics(&master.files).into_iter();
    if let Some((name, _)) = expected.find(|(name, topic)| copied.get(name) != Some(topic)) {
        return Err(format!("the slave lacks the RocketMQ master's topic {name}"));
    }
    let outage = Outage::draw(&operator.rng.stream("rocketmq/outage"));
    let begin = || *master.outage.lock() = outage;
    Box::pin(rocketmq_outage::run(operator, &staging, config, outage, begin)).await
}

/// Runs a slave until its log reaches `end`, and then shuts it down.
async fn replicate(runtime: Runtime, config: BrokerConfig, end: u64) -> Result<(), String> {
    // Every table has this topic, even a table that was saved under another broker name.
    let topic = message::topic::SELF_TEST;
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
                    "the new slave continues the expired queue {queue} of \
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
    outage: Mutex<Outage>,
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
            stream.flush().await?;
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
        let outage = *self.outage.lock();
        let end = self.start + self.log.len() as u64 + u64::from(outage == Outage::UnsentLog);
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
            RequestCode::GET_BROKER_CONFIG if outage == Outage::UnsupportedFeature => {
                return Some("enableLmq=true\n".into());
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
        // The name server, which shares this port, has no ACL.
        let is_denied = *self.outage.lock() == Outage::Denial
            && request.request_code() != RequestCode::GET_BROKER_CLUSTER_INFO;
        let response = match self.body(&request) {
            _ if is_denied => RemotingCommand::response_to(&request, ResponseCode::SYSTEM_ERROR)
                .with_remark("org.apache.rocketmq.acl.common.AclException: No accessKey"),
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
