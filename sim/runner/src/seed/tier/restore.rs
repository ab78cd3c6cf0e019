//! Restores the bucket's backup beside the running cluster and at the end of the run.

use std::collections::BTreeMap;
use std::time::Duration;

use broker::{Broker, BrokerConfig, RestoreError, RestoreOptions};
use hotfire_client::{Client, ClientConfig, PullConsumer, PullOptions};
use invariants::disk::{LogScan, QueueKey, Record};
use invariants::history::Seen;
use invariants::promise::Replication;
use message::{MessageQueue, QueueOffset};
use namesrv::{Namesrv, NamesrvConfig};
use protocol::body::TierReport;
use runtime::Runtime;
use sim::Node;
use store::{ReplicationMode, StoreConfig};

use super::objects::relative;
use super::site::{Drill, POLL_INTERVAL, Site, Tier, status};
use crate::seed::config::{BROKER_PORT, lay_credentials, namesrv_addresses};
use crate::seed::director::Director;
use crate::seed::expiry::{CompleteLog, Retentions, clocks_hold};

/// How long the broker of a drill runs. It expires messages and looks for unused objects meanwhile.
const DRILL_TIME: Duration = Duration::from_secs(50);
/// The number of attempts to read a restored queue, whose first messages can expire meanwhile.
const READ_ATTEMPTS: u32 = 10;

/// Returns the configuration of a single broker on `node` with the names and settings of `site`.
fn single_broker(node: &Node, site: &BrokerConfig) -> BrokerConfig {
    let store = StoreConfig { copies: ReplicationMode::Ignored, ..site.store.clone() };
    BrokerConfig {
        listen: format!("{}:{BROKER_PORT}", node.ip()),
        properties: site.properties.clone(),
        ..BrokerConfig::new(&site.name, store)
    }
}

/// Restores the backup in `report`. Returns the error if it is one that bucket faults can cause.
async fn restore(
    tier: &Tier,
    (node, config): (&Node, &BrokerConfig),
    report: &TierReport,
    takes_over: bool,
) -> Result<Drill, String> {
    let (control, mut options) = (&tier.control, RestoreOptions::default());
    options.store_id = report.store_id.as_ref().and_then(|id| id.parse().ok());
    options.take_over = takes_over;
    tier.bucket.keep_consistent_for(node);
    lay_credentials(control, node, config);
    let (runtime, began) = (control.runtime(node), control.elapsed());
    let restored = Box::pin(broker::restore(&runtime, config, options, |_, _| {})).await;
    // The leader may delete the chunks of a head that was replaced during a slow restore.
    let is_slow = control.elapsed() - began >= Duration::from_millis(tier.plan.delete_delay_ms);
    let store_id = restored.as_ref().ok().map(|it| it.store_id.to_string());
    let result = match restored {
        Ok(it) => {
            Ok((it.log_start..it.log_end, LogScan::of(&control.disk_image(node).cache).records))
        }
        Err(error) if is_slow => return Err(error.to_string()),
        Err(RestoreError::Bucket(error)) if !error.is_not_found() => return Err(error.to_string()),
        Err(error) => Err(error.to_string()),
    };
    Ok(Drill { node: node.clone(), reported: report.backed_up_to.unwrap_or(0), result, store_id })
}

/// Restores the backup at `at_ms`, and runs the restored broker for a while. Runs on `node`.
pub(super) async fn drill(tier: Tier, node: Node, site: Site, at_ms: u64) {
    let (runtime, config) = (tier.control.runtime(&node), single_broker(&node, &site.config));
    tier.control.sleep(Duration::from_millis(at_ms)).await;
    let report = status(&runtime, &site).await;
    let Some(report) = report.filter(|it| it.backed_up_to.is_some()) else { return };
    let Ok(mut drill) = restore(&tier, (&node, &config), &report, false).await else { return };
    let mut broker = None;
    if drill.result.is_ok() {
        match Box::pin(Broker::start(&runtime, config)).await {
            Ok(started) => broker = Some(started),
            Err(error) => {
                drill.result = Err(format!("the restored broker failed to start: {error}"))
            }
        }
    }
    runtime::sometimes!("runner: a backup was restored beside the cluster", broker.is_some());
    tier.drills.lock().push(drill);
    if let Some(broker) = broker {
        tier.control.sleep(DRILL_TIME).await;
        // Only the effects on the bucket matter.
        let _ = broker.shutdown().await;
    }
}

/// Checks that each drill has written and deleted objects only under its own store id.
pub(super) fn check_harmless(tier: &Tier) -> Result<(), String> {
    let changes = tier.bucket.changes();
    for Drill { node, store_id, .. } in tier.drills.lock().iter() {
        let is_own = |key| store_id.as_ref().is_some_and(|id| relative(key).starts_with(id));
        if let Some(change) = changes.iter().find(|it| it.client == node.ip() && !is_own(&it.key)) {
            return Err(format!("the drill on {node} changed {}", change.key));
        }
    }
    Ok(())
}

/// Restores the final backup, and compares it and the drills with the complete log.
pub(super) async fn check(
    tier: &Tier,
    director: &mut Director,
    site: Site,
    report: TierReport,
) -> Result<(), String> {
    let (control, node) = (tier.control.clone(), tier.control.node("successor"));
    let config = single_broker(&node, &site.config);
    let (own_tier, own_node, own_config) = (tier.clone(), node.clone(), config.clone());
    let restoring = async move {
        restore(&own_tier, (&own_node, &own_config), &report, own_tier.plan.takes_over).await
    };
    let last = control.on(&node, restoring).await.expect("no fault hits the node")?;
    let Some(log) = CompleteLog::of(director, &config.name) else { return Ok(()) };
    let watch = director.observer.watch();
    // A promoted slave can lack records that its master had uploaded.
    let is_pair = !matches!(
        watch.cluster()[&config.name].replication,
        Replication::Alone | Replication::Raft
    );
    let mut drills = tier.drills.lock().clone();
    drills.retain(|_| !is_pair || watch.losses().truncations == 0);
    let has_corruption = watch.ledger().entries().iter().any(|it| it.fault.is_log_damage());
    for drill in drills.iter().chain([&last]) {
        compare(drill, &log, has_corruption)
            .map_err(|cause| format!("on {}: {cause}", drill.node))?;
    }
    let end = last.result?.0.end;
    let mut queues = BTreeMap::<QueueKey, Vec<Record>>::new();
    for (queue, messages) in log.queues().into_iter().filter(|it| it.0.0.starts_with("Traffic-")) {
        let restored = messages.iter().map(|(_, record)| record).filter(|it| it.address < end);
        queues.insert(queue, restored.cloned().collect());
    }
    let retentions = Retentions::of(&log, config.store.retention.reserved_ms);
    let reading = read_back(control.runtime(&node), node.clone(), config, queues.clone());
    let firsts = control.on(&node, reading).await.expect("no fault hits the node")?;
    let starts = log.starts();
    for (queue, first) in firsts.into_iter().filter(|_| clocks_hold(director)) {
        let newest = queues[&queue].iter().rfind(|it| it.queue_offset < first);
        let is_expired = newest.is_none_or(|it| retentions.is_due(it, control.now_true_ms()));
        if !is_expired && starts.get(&queue) < Some(&first) {
            return Err(format!("the restored {queue:?} starts at the unexpired offset {first}"));
        }
    }
    runtime::sometimes!("runner: a restored broker served its queues");
    Ok(())
}

/// Checks that a restored log is a prefix of `log` that reaches the reported backup.
fn compare(drill: &Drill, log: &CompleteLog, has_corruption: bool) -> Result<(), String> {
    let (range, records) = drill.result.as_ref()?;
    if range.end < drill.reported {
        return Err(format!("the log is {range:?}, but the backup reached {}", drill.reported));
    }
    let expected = log.records.iter().map(|(_, record)| record);
    let mut expected: BTreeMap<u64, &Record> =
        expected.filter(|it| range.contains(&it.address)).map(|it| (it.address, it)).collect();
    for record in records.iter().filter(|it| range.contains(&it.address) && it.is_sound()) {
        if expected.remove(&record.address).is_none_or(|it| it.bytes != record.bytes) {
            return Err(format!("the record at {} is not in the committed log", record.address));
        }
    }
    // The decoder stops at a range that the group could not repair.
    match expected.keys().next().filter(|_| !has_corruption) {
        Some(address) => Err(format!("the log is {range:?}, but lacks the record at {address}")),
        None => Ok(()),
    }
}

/// Starts the restored broker with its own name server and reads `queues` from it. Returns the first
/// offset of each queue.
async fn read_back(
    runtime: Runtime,
    node: Node,
    mut config: BrokerConfig,
    queues: BTreeMap<QueueKey, Vec<Record>>,
) -> Result<Vec<(QueueKey, u64)>, String> {
    config.namesrv = namesrv_addresses(&[node]);
    let (name, addresses) = (config.name.clone(), config.namesrv.clone());
    let namesrv = NamesrvConfig { listen: addresses[0].clone(), ..NamesrvConfig::default() };
    let _namesrv = Namesrv::start(&runtime, namesrv).await.expect("the port is free");
    let broker = Box::pin(Broker::start(&runtime, config)).await.map_err(|it| it.to_string())?;
    let client = Client::start(&runtime, ClientConfig::new(addresses));
    let puller = PullConsumer::new(&client, "restored").expect("the name is valid");
    let mut firsts = Vec::new();
    for (key, records) in queues {
        let (queue, mut attempts) = (MessageQueue::new(&key.0, &name, key.1), 1..READ_ATTEMPTS);
        let first = loop {
            match read_queue(&puller, &queue, &records).await {
                Err(_) if attempts.next().is_some() => runtime.clock.sleep(POLL_INTERVAL).await,
                first => break first.map_err(|cause| format!("the restored {queue}: {cause}"))?,
            }
        };
        firsts.push((key, first));
    }
    client.shutdown().await;
    broker.shutdown().await.map_err(|error| error.to_string())?;
    Ok(firsts)
}

/// Checks that a queue serves `records` from its first offset on, and returns that offset.
async fn read_queue(
    puller: &PullConsumer,
    queue: &MessageQueue,
    records: &[Record],
) -> Result<u64, String> {
    let first = puller.min_offset(queue).await.map_err(|error| error.to_string())?.0;
    let end = puller.max_offset(queue).await.map_err(|error| error.to_string())?.0;
    if records.last().is_some_and(|last| last.queue_offset >= end) {
        return Err(format!("it ends at {end}, and would assign an offset twice"));
    }
    let (options, mut read) = (PullOptions::default(), BTreeMap::new());
    for record in records.iter().filter(|it| it.queue_offset >= first) {
        let at = QueueOffset(record.queue_offset);
        if !read.contains_key(&at) {
            let pulled = puller.pull(queue, at, 32, &options).await.map_err(|it| it.to_string())?;
            let seen = pulled.messages.iter().map(|it| Seen::new(&queue.broker_name, it));
            read.extend(seen.map(|it| (it.offset, (it.address.0, it.id))));
        }
        if read.get(&at) != Some(&(record.address, record.id)) {
            return Err(format!(
                "offset {at} returned {:?} instead of {:?}",
                read.get(&at),
                record.id
            ));
        }
    }
    Ok(first)
}
