//! The broker's configuration.

pub(crate) mod certificate;
pub(crate) mod limits;
pub(crate) mod namesrv_list;
pub(crate) mod settings;

use std::collections::BTreeMap;
use std::time::Duration;

use cluster_auth::ClusterSecret;
use store::StoreConfig;
use tier::TierConfig;

use crate::base::StartError;
use crate::base::chaos::handle::Chaos;

/// The time in ms below which a chaos plan does not shorten the wait for a transaction check.
const DIVIDED_CHECK_WAIT_MS_MIN: u64 = 1_000;

/// The static replication role of a broker (`brokerRole`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Role {
    /// Accepts messages and replicates them to slaves asynchronously.
    #[default]
    AsyncMaster,
    /// Accepts messages and acknowledges them once enough slaves have replicated them.
    SyncMaster,
    /// Replicates a master's log.
    Slave,
}

/// The settings of an elected replica group (`enableDLegerCommitLog`).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Peers {
    /// `dLegerGroup`, which defaults to the broker name. Replicas of other groups are rejected.
    pub group: String,
    /// `dLegerSelfId`: this replica's ID, starting at 1. A follower registers with it as its
    /// `brokerId`.
    pub own: u64,
    /// `dLegerPeers`: the replication address of every replica, including this one. At least 3 are
    /// required.
    pub addresses: BTreeMap<u64, String>,
    /// `preferredLeaderId`: the replica that becomes the leader whenever its log is up to date.
    pub preferred: Option<u64>,
    /// `dLegerWriteNames`: whether routes contain an additional broker name for each follower,
    /// which forwards sends to the leader. Clients retry a send only on a different broker name.
    pub write_names: bool,
    /// The election tick in ms. A leader failure is detected after 10 to 20 ticks.
    pub tick_ms: u64,
}

/// The configuration of a [`Broker`](crate::Broker).
///
/// A field that corresponds to a RocketMQ property names that property.
#[derive(Clone, Debug)]
pub struct BrokerConfig {
    /// `brokerName`: the name that a master shares with its slaves.
    pub name: String,
    /// `brokerClusterName`: stored with every message as the property `CLUSTER`.
    pub cluster: String,
    /// `brokerId`: 0 for the master.
    pub id: i64,
    /// The `HOST:PORT` to listen on. Port 0 selects a free port.
    pub listen: String,
    /// `brokerIP1` and the port, as `HOST:PORT`: the address that appears in routes and message
    /// IDs. A host name is resolved at startup, because message IDs contain an IP address. Defaults
    /// to the listen address, which then must not be `0.0.0.0`.
    pub advertise: Option<String>,
    /// `brokerIP1` if it is a host name. Routes then contain the name instead of the IP address.
    pub advertise_host: Option<String>,
    /// `brokerIP2`: the host at which other replicas reach this broker, with brackets around an
    /// IPv6 address. Defaults to the host that is advertised to clients.
    pub ha_advertise_host: Option<String>,
    /// `haAdvertisedPort`: the port at which other replicas reach this broker. Defaults to the port
    /// of `ha_listen`.
    pub ha_advertise_port: Option<u16>,
    /// `clusterSecret`: authenticates replication, elections and registration.
    pub cluster_secret: Option<ClusterSecret>,
    /// The `HOST:PORT` of the metrics and health endpoints. `None` disables them.
    pub metrics_listen: Option<String>,
    /// `grpcServerPort`, as `HOST:PORT`: the address of the gRPC endpoint. `None` disables it.
    pub grpc_listen: Option<String>,
    /// Whether the broker starts without gRPC if it cannot listen on `grpc_listen`.
    pub grpc_optional: bool,
    /// The expiry of the TLS certificates, which `hotfire cluster check` reports.
    pub certificate_expiry: Option<certificate::CertificateExpiry>,
    /// `aclFile`, with `aclEnable`: the path of the main ACL file. `None` disables access control.
    pub acl_file: Option<String>,
    /// `authenticationEnabled`, `authorizationEnabled` and their white lists: the checks that apply
    /// with `acl_file`.
    pub enforcement: acl::Enforcement,
    /// `initAuthenticationUser` and `innerClientAuthenticationCredentials`: the administrators that a
    /// leader adds unless they have ever existed, each with the name of its key.
    pub first_users: Vec<(&'static str, acl::StoredAccount)>,
    /// `namesrvAddr`: the `HOST:PORT` of every name server. If it is empty, the broker does not
    /// register.
    pub namesrv: Vec<String>,
    /// The configuration of the message store.
    pub store: StoreConfig,
    /// `autoCreateTopicEnable`: whether a send to an unknown topic creates it.
    pub auto_create_topic: bool,
    /// `autoCreateSubscriptionGroup`: whether an unknown consumer group is created on first use.
    pub auto_create_group: bool,
    /// `defaultTopicQueueNums`: the number of queues of the template topic `TBW102`, which is also
    /// the maximum for automatically created topics.
    pub default_topic_queue_nums: u32,
    /// `brokerPermission`: 4 for read, 2 for write, 6 for both. A missing permission is removed
    /// from the routes of all topics, so that clients switch to other brokers.
    pub permission: u32,
    /// `duplicateSendWindow`: a message that is resent within this many ms is stored only once. 0
    /// disables deduplication.
    pub duplicate_window_ms: u64,
    /// `consumerStallTime`: the time in ms without progress after which a queue is reported.
    pub consumer_stall_ms: u64,
    /// `rejectTransactionMessage`: whether transactional messages are rejected.
    pub reject_transactions: bool,
    /// `transactionTimeOut`: the time in ms after which a pending transaction is first checked.
    pub transaction_timeout_ms: u64,
    /// `transactionCheckInterval`: the time in ms between two checks of the same transaction.
    pub transaction_check_interval_ms: u64,
    /// `transactionCheckMax`: the number of checks after which a half message is moved to
    /// `TRANS_CHECK_MAX_TIME_TOPIC`.
    pub transaction_checks_max: u32,
    /// `regionId`: returned as `MSG_REGION` in every send response.
    pub region: String,
    /// `siteName`: the replica's site, or empty. With a site, the learners of its group are a standby.
    pub site: String,
    /// `traceOn`: returned as `TRACE_ON` in every send response.
    pub trace_on: bool,
    /// `traceTopicEnable`: whether the message trace topic is created at startup.
    pub trace_topic: bool,
    /// `waitForJoin`: whether the cluster's system topics stay out of the routes until a join.
    pub wait_for_join: bool,
    /// `storeReplyMessageEnable`: whether reply messages are stored as well as pushed to the
    /// requester.
    pub store_replies: bool,
    /// `enablePropertyFilter`: whether consumers may filter messages with SQL92 expressions.
    pub property_filter: bool,
    /// The configured or default value of every setting, by RocketMQ name. GET_BROKER_CONFIG
    /// reports these values for settings that have no field in this struct.
    pub properties: Vec<(String, String)>,
    /// `longPollingEnable`: whether a pull at the end of a queue may wait for as long as the client
    /// requests.
    pub long_polling: bool,
    /// `shortPollingTimeMills`: the time in ms that such a pull waits if long polling is disabled.
    pub short_polling_ms: u64,
    /// `popFromRetryProbabilityForPriority`: the percentage of priority pops that read retries first.
    pub retries_first_percent: u64,
    /// The maximum time in ms that a pull is held. Clients normally time out after 30 s. The limit
    /// keeps any pull below the 120 s after which idle connections are closed.
    pub pull_suspend_ms_max: u64,
    /// `notifyConsumerIdsChangedEnable`: whether consumers are notified when their group's
    /// membership changes.
    pub notify_consumer_ids_changed: bool,
    /// `syncFlushTimeout`: the time in ms that a send waits for its flush before it returns
    /// FLUSH_DISK_TIMEOUT.
    pub sync_flush_timeout_ms: u64,
    /// `flushConsumerOffsetInterval`: the time in ms between snapshots of the replicated state.
    pub flush_consumer_offset_interval_ms: u64,
    /// `flushDelayOffsetInterval`: the time in ms between records of the delay levels' progress.
    pub flush_delay_offset_interval_ms: u64,
    /// `registerNameServerPeriod`: the time in ms between registrations with a name server.
    pub register_interval_ms: u64,
    /// `registerBrokerTimeoutMills`: the timeout in ms of one registration with one name server.
    pub register_timeout_ms: u64,
    /// The time in ms without a heartbeat after which a client is removed from its groups.
    pub client_expiry_ms: u64,
    /// `rocketmq.broker.rebalance.lockMaxLiveTime`: the time in ms after which a queue lock expires
    /// unless it is renewed.
    pub queue_lock_lease_ms: u64,
    /// `maxMessageSize`: the maximum size in bytes of a message body or of a whole batch.
    pub body_size_max: usize,
    /// `maxTransferCountOnMessageInMemory`: the maximum number of messages in a pull response.
    pub pull_count_max: u32,
    /// `maxTransferBytesOnMessageInMemory`: the maximum size in bytes of a pull response. The first
    /// message is returned even if it is larger.
    pub pull_bytes_max: u32,
    /// `maxMsgsNumBatch`: the maximum number of messages returned by a query by key, up to 64.
    pub query_count_max: usize,
    /// `defaultQueryMaxNum`: the maximum number of messages returned by a query by unique key.
    pub query_count_default: usize,
    /// `accessMessageInMemoryMaxRatio`, converted to bytes. A new consumer group starts at the
    /// beginning of a queue whose first message is within this distance of the end of the log.
    pub young_queue_bytes_max: u64,
    /// `sendThreadPoolQueueCapacity`: the maximum number of in-flight batches, forwarded sends and
    /// sends on the ordinary path. Further sends are rejected with SYSTEM_BUSY.
    pub sends_in_flight_max: usize,
    /// `pullThreadPoolQueueCapacity`: the maximum number of in-flight pulls, excluding those held
    /// by long polling. Further pulls are rejected with SYSTEM_BUSY.
    pub pulls_in_flight_max: usize,
    /// `brokerFastFailureEnable`: whether a request that was queued for too long is rejected with
    /// SYSTEM_BUSY, because its client has probably timed out. Enables the four `*_wait_ms_max`
    /// limits.
    pub fast_failure: bool,
    /// `waitTimeMillsInSendQueue`: the maximum queueing time of a send, in ms.
    pub send_wait_ms_max: u64,
    /// `waitTimeMillsInPullQueue`: the maximum queueing time of a pull, in ms.
    pub pull_wait_ms_max: u64,
    /// `waitTimeMillsInHeartbeatQueue`: the maximum queueing time of a heartbeat, in ms.
    pub heartbeat_wait_ms_max: u64,
    /// `waitTimeMillsInTransactionQueue`: the maximum queueing time of a transaction commit or
    /// rollback, in ms.
    pub transaction_wait_ms_max: u64,
    /// `vipPortEnable`: whether the broker also listens on the listen port minus two, if that port
    /// is free. Tools and clients with `vipChannelEnabled` send most of their requests there.
    /// Ignored if the listen port is 0.
    pub vip_port: bool,
    /// `brokerRole`. A promotion or replacement of the broker overrides it.
    pub role: Role,
    /// The `brokerId` that this broker offers to a former master after its promotion.
    pub configured_id: i64,
    /// `haListenPort`, as `HOST:PORT` with an explicit port: the address that other replicas
    /// connect to. `None` disables replication.
    pub ha_listen: Option<String>,
    /// Whether a master starts without slaves if it cannot listen on `ha_listen`.
    pub ha_optional: bool,
    /// The settings of the elected replica group, if any. The election then determines `role` and
    /// `id`, and `ha_listen` is this replica's address within the group.
    pub peers: Option<Peers>,
    /// `haMasterAddress`: the replication address of a slave's master. By default it is obtained
    /// from a name server.
    pub ha_master: Option<String>,
    /// `inSyncReplicas`: the number of replicas, including the master, that must have a message
    /// before a `SYNC_MASTER` acknowledges it. Values below 2 are treated as 2.
    pub copies_wanted: usize,
    /// `slaveTimeout`: the time in ms that a send waits for replication before it returns
    /// FLUSH_SLAVE_TIMEOUT.
    pub slave_timeout_ms: u64,
    /// `haSlaveFallbehindMax`: the maximum replication lag in bytes for a slave to be considered in
    /// sync.
    pub slave_behind_bytes_max: u64,
    /// `maxHaTransferByteInSecond`, with `haFlowControlEnable`: the maximum rate in bytes per
    /// second at which a slave catches up.
    pub slave_catch_up_rate: Option<u64>,
    /// `haSendHeartbeatInterval`: the time in ms between replication heartbeats.
    pub ha_heartbeat_ms: u64,
    /// `haHousekeepingInterval`: the time in ms without traffic after which a replica is
    /// disconnected.
    pub ha_silence_ms_max: u64,
    /// `slaveReadEnable`: whether lagging consumers are redirected to a slave, and whether a slave
    /// serves pulls while its master is connected.
    pub slave_read: bool,
    /// The maximum number of client connections. Further connections are closed immediately.
    pub connections_max: usize,
    /// The faults that a test broker injects. No setting or request changes this field.
    pub chaos: Option<Chaos>,
}

impl BrokerConfig {
    /// Returns the divisor of waits, which is 1 without a chaos plan.
    pub(crate) fn speed(&self) -> u32 {
        self.chaos.as_ref().map_or(1, |chaos| chaos.plan().speed())
    }

    /// Returns the effective `transactionTimeOut`.
    pub(crate) fn first_check_ms(&self) -> u64 {
        self.divide_check_wait(self.transaction_timeout_ms)
    }

    /// Returns the effective `transactionCheckInterval`.
    pub(crate) fn check_interval_ms(&self) -> u64 {
        self.divide_check_wait(self.transaction_check_interval_ms)
    }

    fn divide_check_wait(&self, wait_ms: u64) -> u64 {
        wait_ms.div_ceil(u64::from(self.speed())).max(wait_ms.min(DIVIDED_CHECK_WAIT_MS_MIN))
    }

    /// Returns `scrubInterval`, the time between the starts of two scrub passes.
    pub(crate) fn scrub_interval_ms(&self) -> u64 {
        self.number("scrubInterval").unwrap_or(24 * 3_600_000)
    }

    /// Returns `diskReserveSize`.
    pub(crate) fn disk_reserve_len(&self) -> u64 {
        self.number("diskReserveSize").unwrap_or(64 << 20)
    }

    /// Returns `scrubBytesPerSecondMax`.
    pub(crate) fn scrub_bytes_per_s_max(&self) -> u64 {
        self.number("scrubBytesPerSecondMax").unwrap_or(8 << 20)
    }

    /// Returns `metricsSeriesPerMetricMax`, or `None` if there is no limit.
    pub(crate) fn series_per_metric_max(&self) -> Option<usize> {
        self.number("metricsSeriesPerMetricMax").filter(|max| *max > 0).map(|max| max as usize)
    }

    /// Returns the read-only account that every broker with this cluster secret accepts.
    pub fn monitor_credentials(&self) -> Option<acl::Credentials> {
        let secret_key = self.cluster_secret.as_ref()?.monitor_key();
        Some(acl::Credentials { access_key: acl::MONITOR_ACCOUNT.to_owned(), secret_key })
    }

    /// Makes the name servers follow the membership of the replica group. Has no effect unless
    /// `namesrv` lists this `port` of every configured member's host.
    pub fn follow_member_name_servers(&mut self, port: u16) {
        let is_listed = |peer: &String| {
            namesrv_list::beside(peer, port.into())
                .is_some_and(|entry| self.namesrv.contains(&entry))
        };
        if self.peers.as_ref().is_some_and(|peers| peers.addresses.values().all(is_listed)) {
            self.properties.push((namesrv_list::MEMBER_PORT.to_owned(), port.to_string()));
        }
    }

    /// Returns the port of the members' name servers, if the name servers follow the membership.
    pub(crate) fn member_namesrv_port(&self) -> Option<u64> {
        self.number(namesrv_list::MEMBER_PORT)
    }

    /// Returns `shutdownDrainTime`.
    pub(crate) fn drain_time(&self) -> Duration {
        Duration::from_millis(self.number("shutdownDrainTime").unwrap_or(0))
    }

    /// Returns the `tier*` settings in `properties`, or `None` if `tierUrl` is not set.
    ///
    /// # Errors
    /// Returns an error that names the invalid setting.
    pub fn tier(&self) -> Result<Option<TierConfig>, StartError> {
        TierConfig::from_properties(&self.properties).map_err(|error| self.tier_error(error))
    }

    /// Adds the value of the setting to an error of the tier.
    pub(crate) fn tier_error(&self, error: tier::ConfigError) -> StartError {
        let value = self.properties.iter().rfind(|(key, _)| key == error.setting);
        let value = value.map(|(_, value)| value.clone()).unwrap_or_default();
        StartError::Config { setting: error.setting, value, cause: error.cause }
    }

    /// Returns the value of a numeric setting that has no field.
    fn number(&self, name: &str) -> Option<u64> {
        self.properties.iter().rfind(|(key, _)| key == name)?.1.trim().parse().ok()
    }

    /// Returns RocketMQ's default configuration for a master called `name`.
    pub fn new(name: &str, store: StoreConfig) -> Self {
        Self {
            name: name.to_owned(),
            cluster: "DefaultCluster".to_owned(),
            id: 0,
            listen: "127.0.0.1:10911".to_owned(),
            advertise: None,
            advertise_host: None,
            ha_advertise_host: None,
            ha_advertise_port: None,
            cluster_secret: None,
            acl_file: None,
            enforcement: acl::Enforcement::default(),
            first_users: Vec::new(),
            metrics_listen: None,
            grpc_listen: None,
            certificate_expiry: None,
            grpc_optional: true,
            namesrv: Vec::new(),
            store,
            auto_create_topic: true,
            auto_create_group: true,
            default_topic_queue_nums: 8,
            permission: message::permission::READ | message::permission::WRITE,
            duplicate_window_ms: 0,
            consumer_stall_ms: 60_000,
            reject_transactions: false,
            transaction_timeout_ms: 6_000,
            transaction_check_interval_ms: 60_000,
            transaction_checks_max: 15,
            region: "DefaultRegion".to_owned(),
            site: String::new(),
            trace_on: true,
            trace_topic: false,
            wait_for_join: false,
            store_replies: true,
            property_filter: true,
            properties: Vec::new(),
            long_polling: true,
            short_polling_ms: 1_000,
            retries_first_percent: 0,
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
            chaos: None,
        }
    }

    /// Returns the path of a metadata file such as `topics.json`. As in RocketMQ, these files are
    /// inside the store directory, so an existing store brings its metadata along.
    pub(crate) fn table_path(&self, file: &str) -> String {
        format!("{}/{file}", self.table_dir())
    }

    /// Returns the directory of the metadata files.
    pub(crate) fn table_dir(&self) -> String {
        self.root_path("config")
    }

    /// Returns the path of a file or directory in the store's root.
    pub(crate) fn root_path(&self, name: &str) -> String {
        let root = &self.store.root;
        if root.is_empty() { name.to_owned() } else { format!("{root}/{name}") }
    }

    /// Returns the files that record the store's identity and history.
    pub(crate) fn local_files(&self, disk: &runtime::Disk) -> ha::LocalFiles {
        ha::LocalFiles::new(disk, &self.store.root)
    }

    /// Returns the interval of replication heartbeats, and the silence that disconnects a replica.
    pub(crate) fn ha_intervals(&self) -> [Duration; 2] {
        let of_group = self.peers.as_ref().map(|peers| [peers.tick_ms, 20 * peers.tick_ms]);
        of_group
            .unwrap_or([self.ha_heartbeat_ms, self.ha_silence_ms_max])
            .map(Duration::from_millis)
    }
}
