//! Client, producer and consumer configuration, with defaults.

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::Duration;

use acl::Credentials;
use message::Compression;

use crate::applications::attempt::AttemptHook;
use crate::applications::consumer::observer::GroupObserver;
use crate::applications::rebalance::Allocation;

/// Configuration for a [`Client`](crate::Client).
#[derive(Clone, Debug)]
pub struct ClientConfig {
    /// The name server addresses, as `HOST:PORT`. The client uses one name server at a time and
    /// fails over to the next.
    pub namesrv: Vec<String>,
    /// The part of the client ID that distinguishes clients on the same host. If empty (the
    /// default), a random name is generated.
    ///
    /// Two consumers of a group that have the same client ID are assigned the same queues. If you
    /// use one instance name on several hosts, also set `host`.
    pub instance_name: String,
    /// This host's IP address, used in the client ID and in unique message IDs. It is only an
    /// identifier and is never connected to. Defaults to `127.0.0.1`.
    pub host: IpAddr,
    /// How often the routes of the topics in use are refreshed. Defaults to 30 s.
    pub route_poll_interval: Duration,
    /// How often a heartbeat is sent to every known broker. Brokers expire a client after 120 s
    /// without a heartbeat. Defaults to 30 s.
    pub heartbeat_interval: Duration,
    /// How long to wait for a response, for operations that have no timeout of their own. Defaults
    /// to 3 s.
    pub request_timeout: Duration,
    /// The credentials used to sign requests, for brokers that have ACL enabled.
    pub credentials: Option<Credentials>,
    /// The topic to which message traces are written, for `mqadmin queryMsgTraceById` and
    /// dashboards. RocketMQ uses [`message::topic::TRACE`]. `None` (the default) disables tracing.
    pub trace_topic: Option<String>,
    /// Whether [`PullConsumer`](crate::PullConsumer), message lookups and dead-letter lists
    /// decompress bodies. Tools that show only previews disable this and call
    /// [`body_prefix`](crate::body_prefix). Other consumers always decompress. Defaults to true.
    pub decompress_bodies: bool,
}

impl ClientConfig {
    /// Creates a configuration with the given name servers and the defaults of RocketMQ's clients.
    pub fn new(namesrv: Vec<String>) -> Self {
        Self { namesrv, ..Self::default() }
    }
}

/// Parses a name server list in RocketMQ's format: `HOST:PORT` addresses separated by `;`.
impl From<&str> for ClientConfig {
    fn from(namesrv: &str) -> Self {
        let all = namesrv.split([';', ',']).map(str::trim).filter(|address| !address.is_empty());
        Self::new(all.map(str::to_owned).collect())
    }
}

impl Default for ClientConfig {
    fn default() -> Self {
        Self {
            namesrv: Vec::new(),
            instance_name: String::new(),
            host: IpAddr::V4(Ipv4Addr::LOCALHOST),
            route_poll_interval: Duration::from_secs(30),
            heartbeat_interval: Duration::from_secs(30),
            request_timeout: Duration::from_secs(3),
            credentials: None,
            trace_topic: None,
            decompress_bodies: true,
        }
    }
}

/// Configuration for a [`Producer`](crate::Producer).
#[derive(Clone)]
pub struct ProducerConfig {
    /// The total time limit for one send, including retries. Defaults to 3 s.
    pub send_timeout: Duration,
    /// The maximum number of retries after the first attempt. Defaults to 2.
    pub retries_max: u32,
    /// The maximum body size in bytes. Larger messages are rejected without being sent. The broker
    /// enforces its own limit separately. Defaults to 4 MiB.
    pub body_size_max: usize,
    /// Whether messages with an empty body may be sent. Brokers accept empty bodies, but RocketMQ's
    /// producers reject them and its consumers deliver them as `null`. Defaults to false.
    pub empty_bodies: bool,
    /// The number of queues per broker for a topic that is auto-created by its first send. Defaults
    /// to 4.
    pub default_topic_queue_nums: u32,
    /// How long a broker is avoided after a send to it fails. Defaults to 30 s.
    pub avoid_pause: Duration,
    /// Whether to also avoid brokers that respond slowly, like RocketMQ's `sendLatencyFaultEnable`.
    /// A broker is avoided for 30 s after a latency of 550 ms, and for up to 10 min after higher
    /// latencies. Defaults to false.
    pub avoid_slow: bool,
    /// The compression algorithm for message bodies, or `None` (the default) to disable
    /// compression. RocketMQ's Java clients use zlib. Batches are never compressed.
    pub compression: Option<Compression>,
    /// The minimum size, in bytes, of a body that is compressed. Defaults to 4 KiB.
    pub compress_from: usize,
    /// The maximum size in bytes, including properties, of a batch created by
    /// [`Producer::send_all`](crate::Producer::send_all). Defaults to 1 MiB.
    pub batch_size_max: usize,
    /// An interceptor that is called for every send attempt and may modify the messages.
    pub hook: Option<Arc<dyn AttemptHook>>,
}

impl Default for ProducerConfig {
    fn default() -> Self {
        Self {
            send_timeout: Duration::from_secs(3),
            retries_max: 2,
            body_size_max: 4 * 1024 * 1024,
            empty_bodies: false,
            default_topic_queue_nums: 4,
            avoid_pause: Duration::from_secs(30),
            avoid_slow: false,
            compression: None,
            compress_from: 4096,
            batch_size_max: 1024 * 1024,
            hook: None,
        }
    }
}

/// Where a consumer group starts in a queue for which it has no committed offset.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ConsumeFrom {
    /// The end of the queue, so that only new messages are consumed.
    #[default]
    Last,
    /// The earliest stored message.
    First,
    /// The first message stored at or after this time, in milliseconds since the Unix epoch.
    Timestamp(u64),
}

/// Configuration for a [`PushConsumer`](crate::PushConsumer),
/// [`MessageStream`](crate::MessageStream) or [`LitePullConsumer`](crate::LitePullConsumer).
#[derive(Clone)]
pub struct PushConfig {
    /// The name of the consumer group.
    pub group: String,
    /// Where to start in a queue for which the group has no committed offset. Defaults to
    /// [`ConsumeFrom::Last`].
    pub from: ConsumeFrom,
    /// Whether a new group always starts at the position given by `from`.
    ///
    /// If false (the default), the broker can override `from`, as it does for RocketMQ's clients: a
    /// queue whose first message is still stored and is close to the end of the log is read from
    /// offset 0. RocketMQ 4.9 brokers always behave this way.
    pub from_is_exact: bool,
    /// The maximum number of concurrent listener calls, across all queues. Defaults to 20.
    pub concurrency_max: usize,
    /// The maximum number of messages passed to one listener call. Defaults to 1.
    pub batch_max: usize,
    /// The maximum number of messages requested in one pull. Defaults to 32.
    pub pull_count_max: u32,
    /// The long-polling timeout: how long the broker may wait for new messages before it returns an
    /// empty response. Defaults to 15 s.
    pub pull_hold: Duration,
    /// How long to wait for the response to a pull. Must be longer than `pull_hold`. Defaults to 30
    /// s.
    pub pull_timeout: Duration,
    /// The backoff after a failed pull. Defaults to 3 s.
    pub pull_error_pause: Duration,
    /// The number of in-flight (pulled but unprocessed) messages per queue at which pulling pauses.
    /// Defaults to 1,000.
    pub in_flight_count_max: usize,
    /// The total size in bytes of in-flight messages per queue at which pulling pauses. Defaults to
    /// 100 MiB.
    pub in_flight_bytes_max: usize,
    /// The distance between a queue's oldest in-flight offset and its next pull offset at which
    /// pulling pauses. Defaults to 2,000.
    pub in_flight_span_max: u64,
    /// Whether the messages of each queue are consumed sequentially, in offset order. Defaults to
    /// false.
    ///
    /// A lock on the broker ensures that only one consumer reads a queue at a time. A failed
    /// delivery is retried after [`PushConfig::suspend_pause`] and blocks the later messages in its
    /// queue.
    pub orderly: bool,
    /// For ordered consumption, how long a queue is suspended after a failed delivery. Defaults to
    /// 1 s.
    pub suspend_pause: Duration,
    /// The maximum number of times a failed message is retried before it becomes a dead letter.
    ///
    /// If `None` (the default), the group's limit on the broker applies, which defaults to 16. For
    /// ordered consumption, `None` means unlimited retries.
    pub retries_max: Option<u32>,
    /// Whether every consumer in the group receives every message. Defaults to false.
    ///
    /// Each broadcast consumer stores its offsets in a local file (see [`PushConfig::offsets_dir`])
    /// and retries failed messages locally until they succeed.
    pub broadcast: bool,
    /// The directory in which broadcast consumers store their offsets, relative to the runtime's
    /// root directory. Defaults to `rocketmq_offsets`.
    ///
    /// Offsets are stored per client [`instance_name`](ClientConfig::instance_name) and group. A
    /// client without an instance name uses `DEFAULT`.
    pub offsets_dir: String,
    /// The strategy that assigns queues to consumers. All consumers in a group must use the same
    /// strategy.
    pub allocation: Allocation,
    /// Whether each [`LitePullConsumer::poll`](crate::LitePullConsumer::poll) marks all previously
    /// returned messages as consumed, so that their offsets are committed. Other consumer types
    /// ignore this option. Defaults to true.
    pub auto_commit: bool,
    /// The interval between periodic rebalances. Membership and route changes also trigger a
    /// rebalance. Defaults to 20 s.
    pub rebalance_interval: Duration,
    /// The backoff after a failed rebalance. Defaults to 1 s.
    pub rebalance_retry_pause: Duration,
    /// How long to wait before consuming a newly assigned queue, so that its previous owner's final
    /// commit can reach the broker. Defaults to 500 ms.
    pub takeover_pause: Duration,
    /// How often changed offsets are committed. Defaults to 5 s.
    pub commit_interval: Duration,
    /// How often unchanged offsets are committed again, because a broker that crashes can lose
    /// commits that it has acknowledged. Defaults to 30 s.
    pub recommit_interval: Duration,
    /// Whether failed messages are sent back to the broker for retry, as RocketMQ's clients do.
    /// Defaults to true.
    ///
    /// The broker redelivers the message to the group after 10 s, 30 s, 1 min and so on up to 2 h,
    /// and makes it a dead letter after 16 retries. If false, this consumer retries the message
    /// locally until it succeeds, and the committed offset does not advance past it in the
    /// meantime.
    pub hand_back: bool,
    /// The initial backoff before a failed message is retried locally, when it was not sent back to
    /// a broker. The backoff doubles after each failure. Defaults to 1 s.
    pub redelivery_pause: Duration,
    /// The maximum backoff between local retries. Defaults to 30 s.
    pub redelivery_pause_max: Duration,
    /// How long a shutdown waits for running listener calls to finish. Defaults to 5 s.
    pub shutdown_drain: Duration,
    /// A callback that is notified of rebalances, position changes and commits.
    pub observer: Option<Arc<dyn GroupObserver>>,
}

impl PushConfig {
    /// Creates a configuration for `group` with the defaults of RocketMQ's clients.
    pub fn new(group: impl Into<String>) -> Self {
        Self {
            group: group.into(),
            from: ConsumeFrom::default(),
            from_is_exact: false,
            concurrency_max: 20,
            batch_max: 1,
            pull_count_max: 32,
            pull_hold: Duration::from_secs(15),
            pull_timeout: Duration::from_secs(30),
            pull_error_pause: Duration::from_secs(3),
            in_flight_count_max: 1_000,
            in_flight_bytes_max: 100 * 1024 * 1024,
            in_flight_span_max: 2_000,
            orderly: false,
            suspend_pause: Duration::from_secs(1),
            retries_max: None,
            broadcast: false,
            offsets_dir: "rocketmq_offsets".to_owned(),
            allocation: Allocation::default(),
            auto_commit: true,
            rebalance_interval: Duration::from_secs(20),
            rebalance_retry_pause: Duration::from_secs(1),
            takeover_pause: Duration::from_millis(500),
            commit_interval: Duration::from_secs(5),
            recommit_interval: Duration::from_secs(30),
            hand_back: true,
            redelivery_pause: Duration::from_secs(1),
            redelivery_pause_max: Duration::from_secs(30),
            shutdown_drain: Duration::from_secs(5),
            observer: None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_name_server_list() {
        assert_eq!(ClientConfig::from("a:9876; b:9876;").namesrv, ["a:9876", "b:9876"]);
        assert!(ClientConfig::from("").namesrv.is_empty());
    }
}
