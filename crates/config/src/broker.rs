//! Builds a `BrokerConfig` from RocketMQ's configuration keys.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};

use broker::{BrokerConfig, Peers, Role};
use message::delay::Levels;
use store::{FlushMode, HoursError, PoolConfig, Retention, StoreConfig};

use crate::address::{Address, check_host};
use crate::{ConfigError, Machine, Settings, cluster, replicas, tier};

/// Addresses from the command line, which take precedence over the configuration keys.
pub struct Endpoints {
    /// The listen address, if one was given.
    pub listen: Option<Address>,
    /// The host to listen on, together with `listenPort`, if neither `listen` nor `bindAddress` is
    /// set.
    pub host_default: &'static str,
    /// The name servers to register with.
    pub namesrv: Vec<String>,
}

/// The size of a ConsumeQueue entry in bytes. File sizes are configured in bytes and rounded up to
/// whole entries.
const QUEUE_ENTRY_LEN: u64 = 20;
/// The election tick. With this value, followers detect an unresponsive leader after one to two
/// seconds.
pub const ELECTION_TICK_MS: u64 = 100;
/// The default of `flushIntervalConsumeQueue` in a replica group. After a crash, a broker cannot
/// start if a sector after its checkpoint is unreadable. A member can then replicate the log again,
/// whereas any other broker may have the only copy.
const GROUP_QUEUE_FLUSH_INTERVAL_MS: u64 = 30_000;

/// Builds the broker configuration from `settings`. The store is placed at the root of the
/// runtime's disk.
pub fn broker_config(
    settings: &Settings,
    endpoints: Endpoints,
    machine: &dyn Machine,
) -> Result<BrokerConfig, ConfigError> {
    let name = match settings.text("brokerName") {
        name if name.is_empty() => machine.host_name(),
        name => name,
    };
    if settings.text("brokerClusterName").trim().is_empty() {
        let problem = "must not be empty; set a name, or remove the key to use DefaultCluster";
        return Err(settings.refuse("brokerClusterName", problem));
    }
    let port = settings.number("listenPort").to_string();
    let host = settings.bind_host(endpoints.host_default);
    let listen = endpoints.listen.unwrap_or_else(|| Address::new(&host, &port));
    let advertised = advertised(settings, &listen, machine)?;
    let peers = peers(settings, &name)?;
    let (role, id) = if peers.is_some() { (Role::Slave, 0) } else { role_and_id(settings)? };
    let ha_listen = match &peers {
        Some(peers) => Some(peer_listen(&listen, peers)),
        None => ha_listen(settings, &listen)?,
    };
    let config = BrokerConfig {
        role,
        configured_id: id,
        cluster_secret: cluster::secret(settings)?,
        ha_advertise_host: cluster::replication_host(
            settings,
            ha_listen.is_some() && peers.is_none(),
        )?,
        ha_advertise_port: cluster::advertised_port(settings, "haAdvertisedPort"),
        ha_listen,
        peers,
        ha_optional: role == Role::AsyncMaster,
        ha_master: Some(settings.text("haMasterAddress")).filter(|address| !address.is_empty()),
        copies_wanted: replicas::required(settings),
        slave_timeout_ms: settings.number("slaveTimeout"),
        slave_catch_up_rate: settings
            .flag("haFlowControlEnable")
            .then(|| settings.number("maxHaTransferByteInSecond")),
        slave_behind_bytes_max: replicas::lag_bytes_max(settings),
        ha_heartbeat_ms: settings.number("haSendHeartbeatInterval"),
        ha_silence_ms_max: settings.number("haHousekeepingInterval"),
        slave_read: settings.flag("slaveReadEnable"),
        cluster: settings.text("brokerClusterName"),
        id,
        advertise: advertised.as_ref().map(|at| at.address.to_string()),
        advertise_host: advertised.and_then(|at| at.name),
        grpc_listen: grpc_listen(settings, &listen),
        grpc_optional: !settings.is_set("grpcServerPort"),
        listen: listen.to_string(),
        namesrv: endpoints.namesrv,
        auto_create_topic: settings.flag("autoCreateTopicEnable"),
        auto_create_group: settings.flag("autoCreateSubscriptionGroup"),
        default_topic_queue_nums: number_u32(settings, "defaultTopicQueueNums"),
        permission: number_u32(settings, "brokerPermission"),
        duplicate_window_ms: settings.number("duplicateSendWindow"),
        consumer_stall_ms: settings.number("consumerStallTime"),
        queue_lock_lease_ms: settings.number("rocketmq.broker.rebalance.lockMaxLiveTime"),
        reject_transactions: settings.flag("rejectTransactionMessage"),
        transaction_timeout_ms: settings.number("transactionTimeOut"),
        transaction_check_interval_ms: settings.number("transactionCheckInterval").max(1),
        transaction_checks_max: settings.number("transactionCheckMax") as u32,
        region: settings.text("regionId"),
        site: settings.text("siteName"),
        trace_on: settings.flag("traceOn"),
        trace_topic: settings.flag("traceTopicEnable"),
        wait_for_join: settings.flag("waitForJoin"),
        store_replies: settings.flag("storeReplyMessageEnable"),
        property_filter: settings.flag("enablePropertyFilter"),
        properties: tier::resolved_properties(settings)?,
        long_polling: settings.flag("longPollingEnable"),
        short_polling_ms: settings.number("shortPollingTimeMills"),
        retries_first_percent: settings.number("popFromRetryProbabilityForPriority"),
        notify_consumer_ids_changed: settings.flag("notifyConsumerIdsChangedEnable"),
        sync_flush_timeout_ms: settings.number("syncFlushTimeout"),
        flush_delay_offset_interval_ms: settings.number("flushDelayOffsetInterval"),
        flush_consumer_offset_interval_ms: settings.number("flushConsumerOffsetInterval"),
        register_interval_ms: settings.number("registerNameServerPeriod"),
        register_timeout_ms: settings.number("registerBrokerTimeoutMills"),
        body_size_max: count(settings, "maxMessageSize"),
        query_count_max: count(settings, "maxMsgsNumBatch"),
        query_count_default: count(settings, "defaultQueryMaxNum"),
        pull_count_max: number_u32(settings, "maxTransferCountOnMessageInMemory"),
        pull_bytes_max: number_u32(settings, "maxTransferBytesOnMessageInMemory"),
        sends_in_flight_max: count(settings, "sendThreadPoolQueueCapacity"),
        pulls_in_flight_max: count(settings, "pullThreadPoolQueueCapacity"),
        young_queue_bytes_max: young_queue_bytes_max(settings, machine),
        fast_failure: settings.flag("brokerFastFailureEnable"),
        send_wait_ms_max: settings.number("waitTimeMillsInSendQueue"),
        pull_wait_ms_max: settings.number("waitTimeMillsInPullQueue"),
        heartbeat_wait_ms_max: settings.number("waitTimeMillsInHeartbeatQueue"),
        transaction_wait_ms_max: settings.number("waitTimeMillsInTransactionQueue"),
        vip_port: settings.flag("vipPortEnable"),
        metrics_listen: metrics_listen(settings),
        ..BrokerConfig::new(&name, store_config(settings, machine)?)
    };
    Ok(with_group_defaults(config, settings))
}

/// Applies the defaults that differ in a replica group.
fn with_group_defaults(mut config: BrokerConfig, settings: &Settings) -> BrokerConfig {
    const KEY: &str = "flushIntervalConsumeQueue";
    if config.peers.is_some() && !settings.is_set(KEY) {
        config.store.queue_flush_interval_ms = GROUP_QUEUE_FLUSH_INTERVAL_MS;
        for (_, value) in config.properties.iter_mut().filter(|(key, _)| key == KEY) {
            *value = GROUP_QUEUE_FLUSH_INTERVAL_MS.to_string();
        }
    }
    config
}

/// Returns the listen address of the gRPC endpoint, or `None` if the endpoint is disabled. A broker
/// that listens on any free port also uses a free port for gRPC by default.
fn grpc_listen(settings: &Settings, listen: &Address) -> Option<String> {
    let is_any = listen.port == "0" && !settings.is_set("grpcServerPort");
    let port = if is_any { 0 } else { settings.number("grpcServerPort") };
    settings.flag("grpcEnable").then(|| Address::new(&listen.host, &port.to_string()).to_string())
}

/// Returns the listen address of the Prometheus endpoint, or `None` if the endpoint is disabled.
pub fn metrics_listen(settings: &Settings) -> Option<String> {
    let port = settings.number("metricsPromExporterPort").to_string();
    let host = match settings.text("metricsPromExporterHost") {
        host if host.is_empty() => "0.0.0.0".to_owned(),
        host => host,
    };
    let wanted = settings.text("metricsExporterType") == "PROM";
    wanted.then(|| Address::new(&host, &port).to_string())
}

fn store_config(settings: &Settings, machine: &dyn Machine) -> Result<StoreConfig, ConfigError> {
    Ok(StoreConfig {
        root: String::new(),
        segment_size: settings.number("mappedFileSizeCommitLog"),
        queue_segment_entries: settings
            .number("mappedFileSizeConsumeQueue")
            .div_ceil(QUEUE_ENTRY_LEN),
        index_enabled: settings.flag("messageIndexEnable"),
        index_slots: number_u32(settings, "maxHashSlotNum"),
        index_entries: number_u32(settings, "maxIndexNum"),
        flush: match settings.text("flushDiskType").as_str() {
            "SYNC_FLUSH" => FlushMode::Sync,
            _ => FlushMode::Async,
        },
        flush_interval_ms: settings.number("flushIntervalCommitLog"),
        flush_pages_least: settings.number("flushCommitLogLeastPages"),
        flush_thorough_ms: settings.number("flushCommitLogThoroughInterval"),
        queue_flush_interval_ms: settings.number("flushIntervalConsumeQueue"),
        disk_read_count_max: settings.number("maxTransferCountOnMessageInDisk"),
        disk_read_bytes_max: settings.number("maxTransferBytesOnMessageInDisk"),
        queue_files_open_max: settings.number("consumeQueueFilesOpenMax"),
        queue_syncs_max: settings.number("consumeQueueSyncsMax"),
        unflushed_bytes_max: settings.number("unflushedBytesMax"),
        cold_reads_max: count(settings, "coldReadsMax"),
        cold_read_bytes_per_s_max: settings.number("coldReadBytesPerSecondMax"),
        message_size_max: settings.number("maxMessageSize"),
        retention: retention(settings)?,
        pool: settings.flag("transientStorePoolEnable").then(|| pool_config(settings)),
        warm: settings.flag("warmMapedFileEnable"),
        ring_len: ring_len(settings)?,
        unbudgeted_len: if settings.flag("directIo") {
            young_queue_bytes_max(settings, machine)
        } else {
            0
        },
        delay_levels: delay_levels(settings)?,
        delays_in_memory_max: settings.number("delaysInMemoryMax"),
        lock_held_ms_max: settings.number("osPageCacheBusyTimeOutMills"),
        ..StoreConfig::default()
    })
}

fn delay_levels(settings: &Settings) -> Result<Levels, ConfigError> {
    let levels = Levels::parse(&settings.text("messageDelayLevel"));
    levels.map_err(|error| settings.refuse("messageDelayLevel", &error.to_string()))
}

fn retention(settings: &Settings) -> Result<Retention, ConfigError> {
    const HOUR_MS: u64 = 3_600_000;
    let hours = settings.text("deleteWhen").parse();
    Ok(Retention {
        reserved_ms: settings.number("fileReservedTime") * HOUR_MS,
        hours: hours.map_err(|error: HoursError| {
            settings.refuse("deleteWhen", &format!("expected hours such as 04;16: {error}"))
        })?,
        disk_used_max_percent: settings.number("diskMaxUsedSpaceRatio"),
        disk_forcible_percent: percent(settings, "diskSpaceCleanForciblyRatio")?,
        disk_warning_percent: percent(settings, "diskSpaceWarningLevelRatio")?,
        forcible: settings.flag("cleanFileForciblyEnable"),
        keeps_unconsumed: settings.flag("diskSpaceKeepUnconsumed"),
        delete_pause_ms: settings.number("deleteCommitLogFilesInterval"),
        interval_ms: settings.number("cleanResourceInterval"),
    })
}

fn pool_config(settings: &Settings) -> PoolConfig {
    PoolConfig {
        buffers: settings.number("transientStorePoolSize"),
        commit_interval_ms: settings.number("commitIntervalCommitLog"),
        commit_thorough_ms: settings.number("commitCommitLogThoroughInterval"),
        commit_pages_least: settings.number("commitCommitLogLeastPages"),
    }
}

/// Parses a ratio such as `0.85`, or RocketMQ 5's form `85`, and returns it as a percentage.
fn percent(settings: &Settings, name: &str) -> Result<u64, ConfigError> {
    let text = settings.text(name);
    match (text.parse::<u64>(), text.parse::<f64>()) {
        // RocketMQ ignores a lower percentage, at which hotfire would delete unexpired messages.
        (Ok(percentage @ 30..=100), _) => Ok(percentage),
        (_, Ok(ratio)) if ratio > 0.0 && ratio <= 1.0 => Ok((ratio * 100.0).round() as u64),
        _ => {
            let expected = "expected a ratio above 0, at most 1, such as 0.85, or a percentage \
                            from 30 to 100";
            Err(settings.refuse(name, expected))
        }
    }
}

/// Returns the size of the log tail within which a new consumer group starts at the beginning of a
/// queue. As in RocketMQ, this is the share of memory that is assumed to cache the newest messages.
fn young_queue_bytes_max(settings: &Settings, machine: &dyn Machine) -> u64 {
    let Some(memory) = machine.memory_bytes() else {
        return BrokerConfig::new("", StoreConfig::default()).young_queue_bytes_max;
    };
    memory / 100 * settings.number("accessMessageInMemoryMaxRatio")
}

/// Returns the broker's replication role and `brokerId`, after checking that they are consistent.
fn role_and_id(settings: &Settings) -> Result<(Role, i64), ConfigError> {
    let id = settings.number("brokerId") as i64;
    match (settings.text("brokerRole").as_str(), id) {
        ("SLAVE", 0) => Err(settings.refuse("brokerId", "expected 1 or more for a slave")),
        ("SLAVE", id) => Ok((Role::Slave, id)),
        (role, id) => {
            if id != 0 {
                tracing::warn!(
                    "brokerId={id} has no effect, because a master always has ID 0, as in \
                     RocketMQ; for a slave, also set brokerRole=SLAVE"
                );
            }
            Ok((if role == "SYNC_MASTER" { Role::SyncMaster } else { Role::AsyncMaster }, 0))
        }
    }
}

/// Returns the replica group configuration, or `None` unless `enableDLegerCommitLog` is set.
fn peers(settings: &Settings, name: &str) -> Result<Option<Peers>, ConfigError> {
    if !settings.flag("enableDLegerCommitLog") {
        if !settings.is_set("enableDLegerCommitLog")
            && !settings.text("dLegerPeers").trim().is_empty()
        {
            let cause = "without enableDLegerCommitLog, each peer would be a separate master; set \
                         enableDLegerCommitLog=true to join the replica group, or \
                         enableDLegerCommitLog=false to ignore the peers";
            return Err(settings.refuse("dLegerPeers", cause));
        }
        return Ok(None);
    }
    let (key, text) = ("dLegerPeers", settings.text("dLegerPeers"));
    let expected = "expected n0-HOST:PORT;n1-HOST:PORT;n2-HOST:PORT";
    let mut addresses = BTreeMap::new();
    for member in text.split(';').map(str::trim).filter(|member| !member.is_empty()) {
        let read = || {
            let (id, address) = member.split_once('-')?;
            let address = Address::parse(address.trim()).ok()?;
            Some((member_number(id)?, address.to_string()))
        };
        let refused = || settings.refuse(key, &format!("{member}: {expected}"));
        let (id, address) = read().ok_or_else(refused)?;
        if addresses.insert(id, address).is_some() {
            return Err(settings.refuse(key, &format!("{member}: duplicate replica ID")));
        }
    }
    // Even sizes are allowed, because a replica that joins a group of three lists four peers.
    if addresses.len() < 3 {
        let cause = format!("{expected}: use 3 or 5 replicas, so that a quorum survives a failure");
        return Err(settings.refuse(key, &cause));
    }
    let member = |key: &str| {
        let text = settings.text(key);
        let known = member_number(&text).filter(|id| addresses.contains_key(id));
        known.ok_or_else(|| {
            settings.refuse(key, &format!("{text}: expected an ID from dLegerPeers"))
        })
    };
    let preferred = settings.text("preferredLeaderId");
    let preferred = (!preferred.is_empty()).then(|| member("preferredLeaderId")).transpose()?;
    let group = Some(settings.text("dLegerGroup")).filter(|group| !group.is_empty());
    Ok(Some(Peers {
        group: group.unwrap_or_else(|| name.to_owned()),
        own: member("dLegerSelfId")?,
        preferred,
        addresses,
        write_names: settings.flag("dLegerWriteNames"),
        tick_ms: ELECTION_TICK_MS,
    }))
}

/// Converts a DLedger ID such as `n0` to the `brokerId` that the replica has as a follower (`n0` is
/// 1).
pub fn member_number(name: &str) -> Option<u64> {
    let number: u64 = name.trim().strip_prefix(['n', 'N'])?.parse().ok()?;
    number.checked_add(1)
}

/// Returns the replication listen address: the broker's listen host with the port of its own
/// `dLegerPeers` entry.
fn peer_listen(listen: &Address, peers: &Peers) -> String {
    let own = peers.addresses.get(&peers.own).and_then(|own| own.rsplit_once(':'));
    Address::new(&listen.host, own.map_or("", |(_, port)| port)).to_string()
}

/// Returns the master/slave replication listen address. As in RocketMQ, the port defaults to the
/// broker's port plus one. Returns `None` if neither `haListenPort` nor `brokerRole` is set.
fn ha_listen(settings: &Settings, listen: &Address) -> Result<Option<String>, ConfigError> {
    let is_set = settings.is_set("haListenPort");
    if !is_set && !settings.is_set("brokerRole") {
        return Ok(None);
    }
    // RocketMQ 5 treats 0 as unset. For an ASYNC_MASTER, 0 disables replication.
    let is_set = is_set
        && (settings.number("haListenPort") > 0 || settings.text("brokerRole") == "ASYNC_MASTER");
    let port = match is_set {
        true => settings.number("haListenPort"),
        false => listen.port.parse().map_or(0, |port: u64| if port > 0 { port + 1 } else { 0 }),
    };
    if port > 0 && port < 65_536 {
        return Ok(Some(Address::new(&listen.host, &port.to_string()).to_string()));
    }
    match settings.text("brokerRole").as_str() {
        "ASYNC_MASTER" => Ok(None),
        _ => Err(settings.refuse("haListenPort", "expected a port for master/slave replication")),
    }
}

/// The address that a broker advertises to clients.
struct Advertised {
    /// The address encoded in message IDs. Routes also use it if `name` is `None`.
    address: SocketAddr,
    /// The host name that routes use instead of the IP address.
    name: Option<String>,
}

/// Returns the advertised address: `brokerIP1` if set, or this machine's primary address if the
/// broker listens on all interfaces. `None` means that the listen address is advertised.
fn advertised(
    settings: &Settings,
    listen: &Address,
    machine: &dyn Machine,
) -> Result<Option<Advertised>, ConfigError> {
    let mapped_port = cluster::advertised_port(settings, "advertisedPort");
    let port = mapped_port.unwrap_or_else(|| listen.port.parse().unwrap_or(0));
    let everywhere = listen.host.parse().is_ok_and(|ip: IpAddr| ip.is_unspecified());
    let configured = match settings.text("brokerIP1") {
        unset if unset.is_empty() && mapped_port.is_some() && !everywhere => listen.host.clone(),
        configured => configured,
    };
    let host = Address::new(&configured, "").host;
    if host.is_empty() {
        return Ok(everywhere.then(|| {
            let ip = machine.address();
            if ip.is_loopback() {
                tracing::warn!(
                    "this machine's only address is {ip}, so remote clients cannot reach the \
                     broker; set brokerIP1 to a reachable address"
                );
            }
            Advertised { address: SocketAddr::new(ip, port), name: None }
        }));
    }
    if let Ok(ip) = host.parse() {
        return Ok(Some(Advertised { address: SocketAddr::new(ip, port), name: None }));
    }
    let refuse = |wrong: &str| {
        let expected = "expected an IP address or a host name, without a port";
        settings.refuse("brokerIP1", &format!("{configured}: {wrong}; {expected}"))
    };
    check_host(&host).map_err(|wrong| refuse(&wrong))?;
    let found = (host.as_str(), port).to_socket_addrs();
    let mut found: Vec<SocketAddr> = found.map_err(|error| refuse(&error.to_string()))?.collect();
    // Prefer IPv4, because every RocketMQ client version can decode it from a message ID.
    found.sort_by_key(SocketAddr::is_ipv6);
    let address = *found.first().ok_or_else(|| refuse("the host name resolves to no address"))?;
    Ok(Some(Advertised { address, name: Some(host) }))
}

/// Returns a numeric setting as a `u32`, saturating at the maximum.
fn number_u32(settings: &Settings, name: &str) -> u32 {
    u32::try_from(settings.number(name)).unwrap_or(u32::MAX)
}

fn count(settings: &Settings, name: &str) -> usize {
    usize::try_from(settings.number(name)).unwrap_or(usize::MAX)
}

/// Returns the size of the direct I/O ring buffer, or 0 if `directIo` is disabled.
fn ring_len(settings: &Settings) -> Result<u64, ConfigError> {
    if !settings.flag("directIo") {
        return Ok(0);
    }
    match ["transientStorePoolEnable", "warmMapedFileEnable"]
        .into_iter()
        .find(|key| settings.flag(key))
    {
        Some(key) => Err(settings.refuse(
            key,
            "expected false: this option fills the page cache, which directIo bypasses",
        )),
        None => Ok(settings.number("directIoRingSize")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::machine::TestMachine;
    use crate::{Role, load};

    fn config(listen: Option<&str>, set: &[&str]) -> Result<BrokerConfig, ConfigError> {
        let set: Vec<String> = set.iter().map(ToString::to_string).collect();
        let settings = load(Role::Broker, None, &set)?;
        let listen = listen.map(|listen| Address::parse(listen).unwrap());
        let endpoints =
            Endpoints { listen, host_default: "0.0.0.0", namesrv: vec!["a:1".to_owned()] };
        broker_config(&settings, endpoints, &TestMachine)
    }

    #[test]
    fn defaults_match_rocketmq() {
        let (config, plain) =
            (config(None, &[]).unwrap(), BrokerConfig::new("any", StoreConfig::default()));
        assert_eq!(config.listen, "0.0.0.0:10911");
        assert_eq!(config.cluster, plain.cluster);
        assert_eq!(config.body_size_max, plain.body_size_max);
        assert_eq!(config.pull_bytes_max, plain.pull_bytes_max);
        assert_eq!(config.store.segment_size, plain.store.segment_size);
        assert_eq!(config.store.queue_segment_entries, plain.store.queue_segment_entries);
        assert_eq!(config.store.root, "");
        assert!(!config.name.is_empty());
    }

    #[test]
    fn bind_address_applies_unless_a_listen_address_is_given() {
        let set = ["bindAddress=127.0.0.2", "brokerRole=SYNC_MASTER"];
        let bound = config(None, &set).unwrap();
        assert_eq!(bound.listen, "127.0.0.2:10911");
        assert_eq!(bound.ha_listen.as_deref(), Some("127.0.0.2:10912"));
        assert_eq!(config(Some("127.0.0.1:7"), &set).unwrap().listen, "127.0.0.1:7");
    }

    #[test]
    fn settings_reach_the_broker_and_its_store() {
        let set = ["brokerName=b", "flushDiskType=SYNC_FLUSH", "maxMessageSize=1000"];
        let config = config(None, &set).unwrap();
        assert_eq!(config.name, "b");
        assert_eq!(config.store.flush, FlushMode::Sync);
        assert_eq!((config.body_size_max, config.store.message_size_max), (1000, 1000));
    }

    #[test]
    fn only_a_replica_group_defers_its_checkpoints_by_default() {
        let interval = |set: &[&str]| config(None, set).unwrap().store.queue_flush_interval_ms;
        assert_eq!(interval(&[]), 1_000);
        assert_eq!(interval(&["brokerRole=SYNC_MASTER"]), 1_000);
        let member = [
            "flushIntervalConsumeQueue=1000",
            "brokerName=b",
            "enableDLegerCommitLog=true",
            "dLegerSelfId=n0",
            "dLegerPeers=n0-127.0.0.1:1;n1-127.0.0.1:2;n2-127.0.0.1:3",
        ];
        assert_eq!(interval(&member), 1_000);
        assert_eq!(interval(&member[1..]), 30_000);
    }

    #[test]
    fn new_group_start_window_scales_with_memory() {
        let young = |set: &[&str]| config(None, set).unwrap().young_queue_bytes_max;
        let memory = TestMachine.memory_bytes().unwrap();
        assert_eq!(young(&[]), memory / 100 * 40);
        assert_eq!(young(&["accessMessageInMemoryMaxRatio=10"]), memory / 100 * 10);
    }

    #[test]
    fn disk_limits_are_ratios_or_percentages() {
        let limit = |value: &str| {
            let config = config(None, &[&format!("diskSpaceCleanForciblyRatio={value}")]);
            config.ok().map(|config| config.store.retention.disk_forcible_percent)
        };
        assert_eq!(["0.85", "85", "30", "1", "0.01"].map(limit), [85, 85, 30, 100, 1].map(Some));
        assert_eq!(["0", "2", "29", "85.5", "101", "-85", "85%"].map(limit), [None; 7]);
    }

    /// RocketMQ writes all its settings into the file at every `mqadmin updateBrokerConfig`.
    #[test]
    fn values_that_rocketmq_writes_are_accepted() {
        let written = [
            "diskSpaceCleanForciblyRatio=85",
            "diskSpaceWarningLevelRatio=90",
            "accessMessageInMemoryMaxRatio=-10",
            "batchWriteKvCqSize=16",
            "enableTransparentRetry=true",
            "memTableFlushInterval=3600000",
            "transferMetadataJsonToRocksdb=false",
            "transferOffsetJsonToRocksdb=false",
        ];
        let config = config(None, &written).unwrap();
        assert_eq!(config.store.retention.disk_warning_percent, 90);
        assert_eq!(config.young_queue_bytes_max, 0);
    }

    #[test]
    fn transient_store_pool_uses_rocketmq_defaults() {
        assert_eq!(config(None, &[]).unwrap().store.pool, None);
        let set = ["transientStorePoolEnable=true", "commitIntervalCommitLog=50"];
        let config = config(None, &set).unwrap();
        let pool = PoolConfig { commit_interval_ms: 50, ..PoolConfig::default() };
        assert_eq!(config.store.pool, Some(pool));
    }

    #[test]
    fn delay_levels_are_parsed_and_validated() {
        let levels = config(None, &["messageDelayLevel=1s 3d"]).unwrap().store.delay_levels;
        assert_eq!((levels.max(), levels.delay_ms(2)), (2, Some(259_200_000)));
        let error = config(None, &["messageDelayLevel=1s soon"]).unwrap_err();
        assert!(error.to_string().contains("soon"), "{error}");
    }

    #[test]
    fn a_pool_of_one_buffer_is_refused() {
        let error = config(None, &["transientStorePoolSize=1"]).unwrap_err();
        assert!(error.to_string().contains("transientStorePoolSize"), "{error}");
    }

    #[test]
    fn the_advertised_address_is_one_that_can_be_dialled() {
        let advertised = |listen, set: &[&str]| config(listen, set).unwrap().advertise;
        assert_eq!(advertised(Some("127.0.0.1:7"), &[]), None);
        let set = ["brokerIP1=10.1.2.3", "listenPort=7"];
        assert_eq!(advertised(None, &set), Some("10.1.2.3:7".to_owned()));
        let guessed = advertised(Some("0.0.0.0:7"), &[]).unwrap();
        assert!(guessed.ends_with(":7") && !guessed.starts_with("0.0.0.0"), "{guessed}");
        for ipv6 in ["brokerIP1=fd00::1", "brokerIP1=[fd00::1]"] {
            assert_eq!(advertised(Some("0.0.0.0:7"), &[ipv6]), Some("[fd00::1]:7".to_owned()));
        }
    }

    #[test]
    fn routes_use_the_host_name_and_message_ids_its_address() {
        let config = config(Some("0.0.0.0:7"), &["brokerIP1=localhost"]).unwrap();
        assert_eq!(config.advertise_host.as_deref(), Some("localhost"));
        let address: SocketAddr = config.advertise.unwrap().parse().unwrap();
        assert!(address.ip().is_loopback() && address.port() == 7, "{address}");
    }

    #[test]
    fn an_advertised_address_with_a_port_is_refused() {
        let error = config(None, &["brokerIP1=10.1.2.3:10911"]).unwrap_err();
        assert!(error.to_string().contains("without a port"), "{error}");
    }

    #[test]
    fn role_and_broker_id_must_be_consistent() {
        let role_and_id = |set: &[&str]| config(None, set).map(|config| (config.role, config.id));
        assert_eq!(role_and_id(&[]).unwrap(), (broker::Role::AsyncMaster, 0));
        assert_eq!(
            role_and_id(&["brokerRole=SYNC_MASTER"]).unwrap(),
            (broker::Role::SyncMaster, 0)
        );
        assert_eq!(
            role_and_id(&["brokerRole=SLAVE", "brokerId=2"]).unwrap(),
            (broker::Role::Slave, 2)
        );
        assert_eq!(role_and_id(&["brokerId=1"]).unwrap(), (broker::Role::AsyncMaster, 0));
        for set in [&["brokerRole=SLAVE"][..], &["brokerRole=SLAVE", "brokerId=-1"]] {
            let error = role_and_id(set).unwrap_err().to_string();
            assert!(error.starts_with("--set: brokerId: expected 1 or more"), "{error}");
        }
    }

    #[test]
    fn peers_require_an_explicit_switch() {
        let peers = "dLegerPeers=n0-127.0.0.1:1;n1-127.0.0.1:2;n2-127.0.0.1:3";
        let error = config(None, &[peers]).unwrap_err().to_string();
        assert!(error.contains("set enableDLegerCommitLog=true"), "{error}");
        assert!(config(None, &[peers, "enableDLegerCommitLog=false"]).unwrap().peers.is_none());
    }

    #[test]
    fn parses_dledger_peers() {
        let three = "dLegerPeers=n0-127.0.0.1:40911; n1-127.0.0.1:40912;n2-127.0.0.1:40913;";
        let base = ["enableDLegerCommitLog=true", three, "brokerName=b"];
        let set = [&base[..], &["dLegerSelfId=n1", "preferredLeaderId=n2"]].concat();
        let read = config(Some("0.0.0.0:30911"), &set).unwrap();
        let peers = read.peers.unwrap();
        assert_eq!((peers.own, peers.preferred, peers.group.as_str()), (2, Some(3), "b"));
        assert_eq!(peers.addresses[&3], "127.0.0.1:40913");
        assert_eq!(read.ha_listen.as_deref(), Some("0.0.0.0:40912"));
        for (more, expected) in [
            (&["dLegerSelfId=n7"][..], "dLegerSelfId: n7: expected an ID from dLegerPeers"),
            (&["dLegerSelfId=n0", "dLegerPeers=n0-127.0.0.1:1"], "3 or 5 replicas"),
            (&["dLegerSelfId=n0", "dLegerPeers=a:1;b:2;c:3"], "a:1: expected n0-HOST:PORT"),
        ] {
            let error = config(None, &[&base[..], more].concat()).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }

    #[test]
    fn replication_port_opens_only_when_configured() {
        let port = |listen, set: &[&str]| config(Some(listen), set).map(|config| config.ha_listen);
        let at = |port: u16| Some(format!("127.0.0.1:{port}"));
        assert_eq!(port("127.0.0.1:7", &[]).unwrap(), None);
        assert_eq!(port("127.0.0.1:7", &["brokerRole=ASYNC_MASTER"]).unwrap(), at(8));
        assert_eq!(port("127.0.0.1:7", &["haListenPort=90"]).unwrap(), at(90));
        assert_eq!(port("127.0.0.1:0", &["brokerRole=ASYNC_MASTER"]).unwrap(), None);
        assert!(port("127.0.0.1:0", &["brokerRole=SYNC_MASTER"]).is_err());
        let zero = ["brokerRole=SYNC_MASTER", "haListenPort=0"];
        assert_eq!(port("127.0.0.1:7", &zero).unwrap(), at(8));
        assert_eq!(port("127.0.0.1:7", &zero[1..]).unwrap(), None);
    }
}
