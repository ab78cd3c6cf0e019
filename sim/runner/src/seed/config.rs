//! Builds the configuration of each simulated server from the plan.

use broker::{AuthMode, BrokerConfig, ClusterSecret, Peers};
use hotfire_client::Credentials;
use runtime::Rng;
use sim::{Bucket, Control, Node};
use sim_capsule::{BrokerPlan, Feature, Flush, Plan, Replication};
use store::{FlushMode, Hours, PoolConfig, ReplicationMode, Retention, StoreConfig};
use workloads::admin::{METRICS_PORT, POP_LEASES_MIN};
use workloads::cluster::{ADMIN_ACCOUNT, DRAIN_MS, Task};

/// The port of every name server.
pub(crate) const NAMESRV_PORT: u16 = 9876;
/// The port of every broker.
pub(crate) const BROKER_PORT: u16 = 10_911;

/// The file with the credentials of the simulated bucket.
pub(super) const CREDENTIALS_FILE: &str = "tier-credentials";

/// The replication port of every broker.
pub(crate) const SLAVES_PORT: u16 = 10_912;

/// The usual election tick is longer than in production, because every tick adds messages to simulate.
pub(super) const ELECTION_TICK_MS: u64 = 300;
/// The interval between two snapshots in most seeds, in ms. The default is three times as costly.
const SNAPSHOT_INTERVAL_MS: u64 = 15_000;

/// Returns the addresses of the name servers on `nodes`.
pub(crate) fn namesrv_addresses(nodes: &[Node]) -> Vec<String> {
    nodes.iter().map(|node| format!("{}:{NAMESRV_PORT}", node.ip())).collect()
}

/// Returns a broker's retention policy.
pub(crate) fn retention(plan: &BrokerPlan) -> Retention {
    let usual = Retention::default();
    match plan.kept_ms {
        Some(reserved_ms) => Retention { reserved_ms, hours: Hours::ALL, ..usual },
        None => usual,
    }
}

/// Returns the configuration of a broker's off-heap buffer pool.
fn pool(plan: &BrokerPlan) -> PoolConfig {
    if !plan.pool_scarce {
        return PoolConfig::default();
    }
    PoolConfig {
        buffers: 2,
        commit_interval_ms: 3_000,
        commit_thorough_ms: 3_000,
        // More pages than the pool can hold.
        commit_pages_least: 1_000,
    }
}

/// The path of the ACL file on brokers that have access control enabled.
pub(crate) const ACL_FILE: &str = "accounts.yml";
/// The contents of the ACL file. All clients except operators and auditors share one account.
pub(crate) const ACCOUNTS: &str = "accounts:
- {accessKey: everybody, secretKey: 12345678, defaultTopicPerm: PUB|SUB, defaultGroupPerm: SUB}
- {accessKey: operator, secretKey: 12345678, admin: true, defaultTopicPerm: PUB|SUB, defaultGroupPerm: SUB}
";

/// The client whose secret key is wrong.
pub(crate) const WRONG_KEY_CLIENT: &str = "producer-0";

/// Returns a client's credentials. The first producer gets a wrong secret key, so none of its
/// messages may be stored.
pub(crate) fn credentials(client: &str) -> Credentials {
    let secret_key = if client == WRONG_KEY_CLIENT { "87654321" } else { "12345678" };
    let operators = ["admin-", "auditor-", "creator-", "operator-", "retention-", "stagehand"];
    let is_operator = operators.iter().any(|kind| client.starts_with(kind));
    let access_key = if is_operator { ADMIN_ACCOUNT } else { "everybody" };
    Credentials { access_key: access_key.to_owned(), secret_key: secret_key.to_owned() }
}

/// Returns an enforced cluster secret.
pub(crate) fn secret(text: &str) -> ClusterSecret {
    ClusterSecret::new(text, AuthMode::Enforcing).expect("the secret is long enough")
}

/// Returns the secret of a node during a rotation, in which every second node has switched.
fn rotating_secret(node: &Node) -> ClusterSecret {
    let mut texts = ["the-secret-of-this-cluster", "the-next-secret-of-this-cluster"];
    if node.ip().to_string().ends_with(['1', '3', '5', '7', '9']) {
        texts.reverse();
    }
    secret(texts[0]).also_accepting(texts[1]).expect("the secret is long enough")
}

/// Returns a broker's configuration. `master` is the node of the first broker with the same broker
/// name.
pub(crate) fn broker_config(
    (node, master): (&Node, &Node),
    namesrv: Vec<String>,
    plan: &BrokerPlan,
) -> BrokerConfig {
    let usual = StoreConfig::default();
    let store = StoreConfig {
        segment_size: plan.segment_size,
        queue_segment_entries: plan.queue_segment_entries,
        index_slots: plan.index_slots,
        index_entries: plan.index_entries,
        queue_files_open_max: plan.queue_files_open_max,
        queue_syncs_max: plan.queue_syncs_max,
        delays_in_memory_max: plan.delays_in_memory_max.unwrap_or(usual.delays_in_memory_max),
        flush: match plan.flush {
            Flush::Sync => FlushMode::Sync,
            Flush::Async => FlushMode::Async,
        },
        flush_interval_ms: plan.flush_interval_ms.unwrap_or(usual.flush_interval_ms),
        flush_pages_least: plan.flush_pages_least.unwrap_or(usual.flush_pages_least),
        flush_thorough_ms: plan.flush_thorough_ms.unwrap_or(usual.flush_thorough_ms),
        queue_flush_interval_ms: plan
            .queue_flush_interval_ms
            .unwrap_or(usual.queue_flush_interval_ms),
        pool: plan.pool.then(|| pool(plan)),
        retention: retention(plan),
        ..usual
    };
    let usual = BrokerConfig::new(plan.name(), store);
    let has_copies = !plan.replication.is_alone();
    let role = match (plan.replication, plan.id) {
        (Replication::SyncMaster, 0) => broker::Role::SyncMaster,
        (_, 0) => broker::Role::AsyncMaster,
        _ => broker::Role::Slave,
    };
    let copies = match role {
        broker::Role::AsyncMaster => ReplicationMode::Ignored,
        broker::Role::SyncMaster => ReplicationMode::Counted,
        broker::Role::Slave => ReplicationMode::Followed,
    };
    BrokerConfig {
        store: StoreConfig { copies, ..usual.store.clone() },
        id: plan.id as i64,
        configured_id: plan.id as i64,
        role,
        ha_listen: has_copies.then(|| format!("{}:{SLAVES_PORT}", node.ip())),
        ha_optional: false,
        ha_master: (plan.id > 0).then(|| format!("{}:{SLAVES_PORT}", master.ip())),
        slave_timeout_ms: plan.sync_flush_timeout_ms,
        slave_catch_up_rate: plan.slave_catch_up_rate,
        cluster_secret: plan.cluster_secret.then(|| rotating_secret(node)),
        ha_heartbeat_ms: 1_000,
        ha_silence_ms_max: 5_000,
        listen: format!("{}:{BROKER_PORT}", node.ip()),
        acl_file: plan.accounts.then(|| ACL_FILE.to_owned()),
        namesrv,
        duplicate_window_ms: plan.duplicate_window_ms.unwrap_or(0),
        default_topic_queue_nums: plan.topic_queues,
        sync_flush_timeout_ms: plan.sync_flush_timeout_ms,
        transaction_timeout_ms: plan.transaction_timeout_ms.unwrap_or(usual.transaction_timeout_ms),
        transaction_check_interval_ms: plan
            .transaction_interval_ms
            .unwrap_or(usual.transaction_check_interval_ms),
        ..usual
    }
}

/// Opens a broker's HTTP and gRPC endpoints, and enables a random subset of the features that
/// change no guarantee. Only runs with the `admin` workload use this configuration.
pub(crate) fn enable_optional_features(config: &mut BrokerConfig, node: &Node, rng: &Rng) {
    config.metrics_listen = Some(format!("{}:{METRICS_PORT}", node.ip()));
    config.grpc_listen = Some(format!("{}:{}", node.ip(), workloads::grpc::PORT));
    config.advertise = rng.chance(0.3).then(|| config.listen.clone());
    config.store.warm = rng.chance(0.3);
    config.store_replies = rng.chance(0.7);
    config.trace_topic = rng.chance(0.3);
}

/// Sets a drain time in half of the seeds, and keeps a broker empty until an operator joins it.
pub(crate) fn prepare_operations(config: &mut BrokerConfig, plan: &Plan, rng: &Rng) {
    let drain_ms = match plan.operator(Task::Restart) {
        Some(_) => DRAIN_MS,
        None => rng.below(6_000).saturating_sub(3_000),
    };
    config.properties.push(("shutdownDrainTime".to_owned(), drain_ms.to_string()));
    config.region = workloads::admin::REGION.to_owned();
    config.properties.push(("regionId".to_owned(), config.region.clone()));
    let joining = plan.operator(Task::Scale).and_then(|operator| operator.joining_broker());
    config.auto_create_topic = joining != Some(&config.name);
}

/// Draws the intervals that cause most of the events of an idle broker.
pub(crate) fn draw_intervals(config: &mut BrokerConfig, plan: &Plan, rng: &Rng) {
    if let Some(peers) = config.peers.as_mut().filter(|_| plan.has(Feature::ProductionTick)) {
        peers.tick_ms = server_config::broker::ELECTION_TICK_MS;
    }
    // The number of transaction checks is saved with the snapshots, and T7 checks the default.
    if rng.chance(0.7) && !plan.has(Feature::Transact) {
        config.flush_consumer_offset_interval_ms = SNAPSHOT_INTERVAL_MS;
    }
}

/// Lowers a random subset of the size limits in some seeds, so that ordinary traffic reaches them.
pub(crate) fn lower_limits(config: &mut BrokerConfig, rng: &Rng) {
    if !rng.chance(0.4) {
        return;
    }
    // Draws from `low` to `low << doublings`, with a preference for small values.
    let draw = |low: u64, doublings: u64| {
        let base = low << rng.below(doublings);
        rng.chance(0.6).then(|| base + rng.below(base))
    };
    let (mut limits, segment) = (broker::Limits::default(), config.store.segment_size);
    if let Some(bytes) = draw(256, 6) {
        // Every record fits in a segment, so this frame has space for one record and a header.
        limits.pop_frame_len_max = limits.pop_frame_len_max.min(segment as usize + 512);
        limits.pop_bytes_max = bytes.min(segment);
    }
    for (limit, low, doublings) in [
        (&mut limits.pop_leases_max, POP_LEASES_MIN as u64, 2),
        (&mut limits.state_record_len_max, 128, 3),
        (&mut limits.grpc_budget_len, 4 << 10, 4),
    ] {
        *limit = draw(low, doublings).map_or(*limit, |it| it as usize);
    }
    limits.simulate();
    for (limit, low, doublings) in
        [(&mut config.pull_count_max, 2, 3), (&mut config.pull_bytes_max, 1 << 10, 4)]
    {
        *limit = draw(low, doublings).map_or(*limit, |it| it as u32);
    }
}

/// Configures a broker as a member of a replica group. `own` is the broker's node, and `all` are
/// the nodes of the group.
pub(crate) fn elect(config: &mut BrokerConfig, own: &Node, all: &[Node], preferred: Option<u64>) {
    let address = |node: &Node| format!("{}:{SLAVES_PORT}", node.ip());
    let number = all.iter().position(|node| node.name() == own.name()).unwrap_or_default();
    config.peers = Some(Peers {
        group: config.name.clone(),
        own: number as u64 + 1,
        addresses: (1..).zip(all.iter().map(address)).collect(),
        preferred,
        write_names: true,
        tick_ms: ELECTION_TICK_MS,
    });
}

/// Writes the credentials file that `config` needs, unless the node's disk has it.
pub(super) fn lay_credentials(control: &Control, node: &Node, config: &BrokerConfig) {
    if config.properties.iter().any(|(key, _)| key == "tierUrl")
        && !control.disk_image(node).cache.contains_key(CREDENTIALS_FILE)
    {
        let laid = control.lay_file(node, CREDENTIALS_FILE, Bucket::CREDENTIALS.as_bytes());
        laid.expect("the path is a constant below the root");
    }
}
