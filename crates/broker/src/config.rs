//! What an operator decides about a broker.

use std::collections::BTreeMap;

use store::StoreConfig;

/// `brokerRole`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Role {
    /// Takes messages. Slaves copy them in their own time.
    #[default]
    AsyncMaster,
    /// Takes messages, and acknowledges them when enough slaves hold them.
    SyncMaster,
    /// Copies a master.
    Slave,
}

/// `enableDLegerCommitLog`: the brokers of one name that elect their leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Peers {
    /// `dLegerGroup`, or the broker's name: members of another one are refused.
    pub group: String,
    /// `dLegerSelfId`: this one's number, from 1 on. A follower registers with it as its `brokerId`.
    pub own: u64,
    /// `dLegerPeers`: where each of them listens for the others, this one among them. At least 3.
    pub addresses: BTreeMap<u64, String>,
    /// `preferredLeaderId`: who leads whenever its log allows it.
    pub preferred: Option<u64>,
    /// `dLegerWriteNames`: whether routes have a further broker name for each follower, which takes sends
    /// and passes them on. Clients retry on another name only.
    pub write_names: bool,
    /// The silence of a leader is noticed after 10 to 20 times this.
    pub tick_ms: u64,
}

/// Everything a [`Broker`](crate::Broker) is told at its start.
///
/// Each field names the RocketMQ property it stands for and has that property's default.
#[derive(Clone, Debug)]
pub struct BrokerConfig {
    /// `brokerName`: a master and its slaves share it.
    pub name: String,
    /// `brokerClusterName`: stored with every message as the property `CLUSTER`.
    pub cluster: String,
    /// `brokerId`: 0 is the master.
    pub id: i64,
    /// `HOST:PORT` to listen on; port 0 takes a free one.
    pub listen: String,
    /// `brokerIP1` and port, as `HOST:PORT`: what routes and message ids carry and clients dial. A
    /// host's name is resolved at the start, because message ids hold an IP address.
    /// Without it the address listened on is advertised, which must not be `0.0.0.0` then.
    pub advertise: Option<String>,
    /// `brokerIP1` where it is a host's name: what routes carry instead of the IP address.
    pub advertise_host: Option<String>,
    /// `HOST:PORT` for Prometheus and whoever asks whether the broker is ready.
    pub metrics_listen: Option<String>,
    /// `aclFile`, with `aclEnable`: the accounts of those who may use this broker. Without it everybody
    /// may.
    pub acl_file: Option<String>,
    /// `namesrvAddr`: every name server, `HOST:PORT`. Empty: the broker registers nowhere.
    pub namesrv: Vec<String>,
    /// The store beneath.
    pub store: StoreConfig,
    /// `autoCreateTopicEnable`: whether a send to an unknown topic creates it.
    pub auto_create_topic: bool,
    /// `autoCreateSubscriptionGroup`: whether an unknown group is created when it shows up.
    pub auto_create_group: bool,
    /// `defaultTopicQueueNums`: queues of the template topic `TBW102`.
    pub default_topic_queue_nums: u32,
    /// `brokerPermission`: 4 readable, 2 writeable, 6 both. What it lacks, the routes of all topics
    /// lack, so that clients turn to other brokers.
    pub permission: u32,
    /// `duplicateSendWindow`: a message that is sent again within this many ms is stored once. 0: each time.
    pub duplicate_window_ms: u64,
    /// `rejectTransactionMessage`: whether transactional messages are refused.
    pub reject_transactions: bool,
    /// `transactionTimeOut`: a producer is asked about a half message that it said nothing about for
    /// this long.
    pub transaction_timeout_ms: u64,
    /// `transactionCheckInterval`: the pause until it is asked again.
    pub transaction_check_interval_ms: u64,
    /// `transactionCheckMax`: after so many questions a half message is set aside.
    pub transaction_checks_max: u32,
    /// `regionId`: answered to every send as `MSG_REGION`.
    pub region: String,
    /// `traceOn`: answered to every send as `TRACE_ON`.
    pub trace_on: bool,
    /// `traceTopicEnable`: whether the topic of message traces is there from the start.
    pub trace_topic: bool,
    /// `storeReplyMessageEnable`: whether answers to request messages are stored, too.
    pub store_replies: bool,
    /// `enablePropertyFilter`: whether consumers may select messages by conditions on properties.
    pub property_filter: bool,
    /// Every setting as it was given, or its default, by RocketMQ's names: what tools are shown of those
    /// that are no field here.
    pub properties: Vec<(String, String)>,
    /// `longPollingEnable`: whether a pull at the tail may wait for a message.
    pub long_polling: bool,
    /// `shortPollingTimeMills`: how long it waits without long polling.
    pub short_polling_ms: u64,
    /// The longest hold a pull may ask for. A client gives up after 30 s by itself; the bound
    /// keeps a careless one below the 120 s after which silent connections are closed.
    pub pull_suspend_ms_max: u64,
    /// `notifyConsumerIdsChangedEnable`: whether a group is told when its members change.
    pub notify_consumer_ids_changed: bool,
    /// `syncFlushTimeout`: after this long without its flush, a send is answered
    /// FLUSH_DISK_TIMEOUT.
    pub sync_flush_timeout_ms: u64,
    /// `flushConsumerOffsetInterval`.
    pub flush_consumer_offset_interval_ms: u64,
    /// `flushDelayOffsetInterval`: how old `delayOffset.json` may be.
    pub flush_delay_offset_interval_ms: u64,
    /// `registerNameServerPeriod`.
    pub register_interval_ms: u64,
    /// `registerBrokerTimeoutMills`: for one registration with one name server.
    pub register_timeout_ms: u64,
    /// A client that sends no heartbeat for this long is gone.
    pub client_expiry_ms: u64,
    /// `rocketmq.broker.rebalance.lockMaxLiveTime`: a queue lock not renewed for this long is free.
    pub queue_lock_lease_ms: u64,
    /// `maxMessageSize`: bytes of a body, or of a whole batch.
    pub body_size_max: usize,
    /// `maxTransferCountOnMessageInMemory`: messages in one pull reply.
    pub pull_count_max: u32,
    /// `maxTransferBytesOnMessageInMemory`: bytes in one pull reply; one message always fits.
    pub pull_bytes_max: u32,
    /// `maxMsgsNumBatch`: messages in one answer to a query by key, at most 64.
    pub query_count_max: usize,
    /// `defaultQueryMaxNum`: messages that a query by unique key wants.
    pub query_count_default: usize,
    /// `accessMessageInMemoryMaxRatio`, as bytes: a queue whose first message lies within this
    /// distance of the log's end is young, and a new group starts at its beginning.
    pub young_queue_bytes_max: u64,
    /// `sendThreadPoolQueueCapacity`: sends of the ordinary path at work at once; above it
    /// SYSTEM_BUSY is answered.
    pub sends_in_flight_max: usize,
    /// `pullThreadPoolQueueCapacity`: pulls at work at once; above it SYSTEM_BUSY. Those that are
    /// held at the tail of their queue do not count.
    pub pulls_in_flight_max: usize,
    /// `brokerFastFailureEnable`: whether a request that waited too long for its turn is answered
    /// SYSTEM_BUSY, because its client has given up by then. The four bounds below act only with it.
    pub fast_failure: bool,
    /// `waitTimeMillsInSendQueue`.
    pub send_wait_ms_max: u64,
    /// `waitTimeMillsInPullQueue`.
    pub pull_wait_ms_max: u64,
    /// `waitTimeMillsInHeartbeatQueue`.
    pub heartbeat_wait_ms_max: u64,
    /// `waitTimeMillsInTransactionQueue`.
    pub transaction_wait_ms_max: u64,
    /// Whether the port two below that of `listen` answers, too, as far as it is free: tools and
    /// clients with `vipChannelEnabled` send most of their requests there. Port 0 has none.
    pub vip_port: bool,
    /// `brokerRole`, unless the broker was promoted or replaced since.
    pub role: Role,
    /// The configured `brokerId`, when `id` has become another one.
    pub configured_id: i64,
    /// `haListenPort`: where other members of this name connect, `HOST:PORT` with the port written out.
    /// `None`: there are none, and nothing is kept for them.
    pub ha_listen: Option<String>,
    /// Whether a master that cannot listen there does without slaves.
    pub ha_optional: bool,
    /// `dLegerPeers` and what belongs to it: then `role` and `id` are what the members decide, and
    /// `ha_listen` is this one's address among theirs.
    pub peers: Option<Peers>,
    /// `haMasterAddress`: where a slave finds its master; without it a name server says.
    pub ha_master: Option<String>,
    /// `inSyncReplicas`: how many copies a message of a `SYNC_MASTER` waits for, its own among them; at
    /// least 2.
    pub copies_wanted: usize,
    /// `slaveTimeout`: after this long without a slave, a send is answered FLUSH_SLAVE_TIMEOUT.
    pub slave_timeout_ms: u64,
    /// `haSlaveFallbehindMax`: a slave that lacks more bytes is not waited for.
    pub slave_behind_bytes_max: u64,
    /// `maxHaTransferByteInSecond`, with `haFlowControlEnable`: by how many bytes a second a slave may catch up.
    pub slave_catch_up_rate: Option<u64>,
    /// `haSendHeartbeatInterval`.
    pub ha_heartbeat_ms: u64,
    /// `haHousekeepingInterval`: a member that says nothing for this long is gone.
    pub ha_silence_ms_max: u64,
    /// `slaveReadEnable`: whether consumers that are far behind are sent to a slave, and whether a slave
    /// serves them while it has a master.
    pub slave_read: bool,
    /// Connections of clients at the same time; one more is closed at once.
    pub connections_max: usize,
}

impl BrokerConfig {
    /// RocketMQ's defaults, for a master called `name`.
    pub fn new(name: &str, store: StoreConfig) -> Self {
        Self {
            name: name.to_owned(),
            cluster: "DefaultCluster".to_owned(),
            id: 0,
            listen: "127.0.0.1:10911".to_owned(),
            advertise: None,
            advertise_host: None,
            acl_file: None,
            metrics_listen: None,
            namesrv: Vec::new(),
            store,
            auto_create_topic: true,
            auto_create_group: true,
            default_topic_queue_nums: 8,
            permission: message::permission::READ | message::permission::WRITE,
            duplicate_window_ms: 0,
            reject_transactions: false,
            transaction_timeout_ms: 6_000,
            transaction_check_interval_ms: 60_000,
            transaction_checks_max: 15,
            region: "DefaultRegion".to_owned(),
            trace_on: true,
            trace_topic: false,
            store_replies: true,
            property_filter: true,
            properties: Vec::new(),
            long_polling: true,
            short_polling_ms: 1_000,
            pull_suspend_ms_max: 60_000,
            notify_consumer_ids_changed: true,
            sync_flush_timeout_ms: 5_000,
            flush_consumer_offset_interval_ms: 5_000,
            flush_delay_offset_interval_ms: 10_000,
            register_interval_ms: 30_000,
            register_timeout_ms: 6_000,
            client_expiry_ms: 120_000,
            queue_lock_lease_ms: 60_000,
            body_size_max: 4 << 20,
            pull_count_max: 32,
            pull_bytes_max: 256 << 10,
            query_count_max: 64,
            query_count_default: 32,
            young_queue_bytes_max: 3 << 30,
            sends_in_flight_max: 10_000,
            pulls_in_flight_max: 100_000,
            fast_failure: true,
            send_wait_ms_max: 200,
            pull_wait_ms_max: 5_000,
            heartbeat_wait_ms_max: 31_000,
            transaction_wait_ms_max: 3_000,
            vip_port: true,
            role: Role::AsyncMaster,
            configured_id: 0,
            ha_listen: None,
            ha_optional: true,
            peers: None,
            ha_master: None,
            copies_wanted: 2,
            slave_timeout_ms: 3_000,
            slave_behind_bytes_max: 256 << 20,
            slave_catch_up_rate: None,
            ha_heartbeat_ms: 5_000,
            ha_silence_ms_max: 20_000,
            slave_read: false,
            connections_max: 65_536,
        }
    }

    /// The path of a configuration table, such as `topics.json`: beside the logs, as RocketMQ has
    /// it, so that an existing store directory brings its tables along.
    pub(crate) fn table_path(&self, file: &str) -> String {
        format!("{}/{file}", self.table_dir())
    }

    /// The directory of the configuration tables.
    pub(crate) fn table_dir(&self) -> String {
        let root = &self.store.root;
        if root.is_empty() { "config".to_owned() } else { format!("{root}/config") }
    }
}
