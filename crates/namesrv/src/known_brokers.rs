//! Saves the brokers that have registered, so that tools and metrics can report a broker that is down.
//!
//! A registration never waits for the disk. Its entries are visible immediately, and a background
//! task writes them to the key-value file.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use protocol::body::{BrokerData, KvTable};
use protocol::known_brokers::{KnownLog, LOGS, NAMES, PAIRS};
use runtime::Clock;
use runtime::sync::{Mutex, Stop, race};
use tokio::sync::Notify;

use crate::kv_config::KvConfig;
use crate::kv_store::KvStore;

/// The interval between attempts to write the file.
const RETRY_INTERVAL: Duration = Duration::from_secs(30);

/// The number of logs that are remembered for each broker name.
const LOGS_MAX: usize = 4;

/// The namespace of the logs that had no record at their registration. It is not saved, because such
/// a log has nothing that a later log could replace.
const UNUSED_LOGS: &str = "HOTFIRE_UNUSED_LOGS";

/// The namespace of the logs of decommissioned brokers. It is not saved, because the operator
/// stops those brokers next.
const DECOMMISSIONED_LOGS: &str = "HOTFIRE_DECOMMISSIONED_LOGS";

/// The namespace with the address of the last RocketMQ master of each broker name.
pub(crate) const ROCKETMQ_MASTERS: &str = "HOTFIRE_ROCKETMQ_MASTERS";

/// The entries that the key-value file does not contain yet.
#[derive(Default)]
pub(crate) struct KnownBrokers {
    is_enabled: bool,
    unsaved: Mutex<KvConfig>,
    changed: Notify,
}

impl KnownBrokers {
    pub(crate) fn new(is_enabled: bool) -> Self {
        Self { is_enabled, ..Self::default() }
    }

    /// Records a registered broker. The number of a pair's saved addresses never decreases.
    pub(crate) fn record(&self, kv: &KvStore, broker: &BrokerData, is_group: bool) {
        let name = &broker.broker_name;
        self.put(kv, NAMES, name, &broker.cluster);
        let addresses: Vec<&str> = broker.broker_addrs.values().map(String::as_str).collect();
        let expected = self.get(kv, PAIRS, name).map_or(2, |saved| saved.split(',').count());
        if !is_group && addresses.len() >= expected {
            self.put(kv, PAIRS, name, &addresses.join(","));
        }
    }

    /// Returns the logs that the masters of the broker `name` have registered, newest first.
    pub(crate) fn logs(&self, kv: &KvStore, name: &str) -> Vec<KnownLog> {
        KnownLog::parse_all(&self.get(kv, LOGS, name).unwrap_or_default())
    }

    /// Records a master's log. Its epoch decreases only when the log moves to a replica group.
    pub(crate) fn record_log(&self, kv: &KvStore, name: &str, log: KnownLog, is_group: bool) {
        let mut logs = self.logs(kv, name);
        let earlier = logs.iter().position(|known| known.id == log.id).map(|at| logs.remove(at));
        // Repeated starts on empty disks must not evict the epoch of a pair.
        logs.sort_by_key(|known| known.epoch == 0);
        logs.insert(0, earlier.filter(|known| known.epoch > log.epoch && !is_group).unwrap_or(log));
        let texts: Vec<String> = logs.iter().take(LOGS_MAX).map(KnownLog::to_string).collect();
        self.put(kv, LOGS, name, &texts.join(","));
    }

    /// Records a master's log that has no record yet, so that the store of another broker name does
    /// not pass as a renamed broker.
    pub(crate) fn record_unused_log(&self, kv: &KvStore, name: &str, log: &KnownLog) {
        self.put(kv, UNUSED_LOGS, name, &log.to_string());
    }

    /// Remembers the log of a broker that was decommissioned in `epoch`. Call this before its logs are
    /// deleted.
    pub(crate) fn record_decommission(&self, kv: &KvStore, name: &str, epoch: u64) {
        if let Some(mut log) = self.logs(kv, name).into_iter().next() {
            log.epoch = epoch;
            self.put(kv, DECOMMISSIONED_LOGS, name, &log.to_string());
        }
    }

    /// Undoes [`KnownBrokers::record_decommission`].
    pub(crate) fn forget_decommission(&self, name: &str) {
        self.unsaved.lock().delete(DECOMMISSIONED_LOGS, name);
    }

    /// Returns the epoch in which the broker `name` was decommissioned with the log `log_id`.
    pub(crate) fn decommission_epoch(&self, kv: &KvStore, name: &str, log_id: &str) -> Option<u64> {
        let log = KnownLog::parse(&self.get(kv, DECOMMISSIONED_LOGS, name)?)?;
        (log.id == log_id).then_some(log.epoch)
    }

    /// Returns the response to a query for a key. A broker name without a used log has its unused log.
    pub(crate) fn query(&self, kv: &KvStore, namespace: &str, key: &str) -> Option<String> {
        let unused = || self.get(kv, UNUSED_LOGS, key).filter(|_| namespace == LOGS);
        self.get(kv, namespace, key).or_else(unused)
    }

    /// Sets a key immediately, and saves it in the background.
    pub(crate) fn put(&self, kv: &KvStore, namespace: &str, key: &str, value: &str) {
        if !self.is_enabled || self.get(kv, namespace, key).as_deref() == Some(value) {
            return;
        }
        let mut unsaved = self.unsaved.lock();
        if unsaved.has_space(namespace, key, value) && kv.current().has_space(namespace, key, value)
        {
            unsaved.put(namespace.into(), key.into(), value.into());
            self.changed.notify_one();
        } else {
            tracing::warn!("failed to save a broker name: the key-value configuration is full");
        }
    }

    /// Returns the value of a key, whether or not it is saved.
    pub(crate) fn get(&self, kv: &KvStore, namespace: &str, key: &str) -> Option<String> {
        let unsaved = self.unsaved.lock();
        unsaved.get(namespace, key).or(kv.current().get(namespace, key)).map(str::to_owned)
    }

    /// Returns the entries of a namespace, whether or not they are saved.
    pub(crate) fn namespace(&self, kv: &KvStore, namespace: &str) -> Option<KvTable> {
        let unsaved = self.unsaved.lock().namespace(namespace);
        kv.current().namespace(namespace).into_iter().chain(unsaved).reduce(|mut all, newer| {
            all.table.extend(newer.table);
            all
        })
    }

    /// Deletes a key from memory and from the file.
    pub(crate) async fn delete(&self, kv: &KvStore, namespace: &str, key: &str) -> io::Result<()> {
        if namespace == LOGS {
            self.unsaved.lock().delete(UNUSED_LOGS, key);
            self.delete_entry(kv, ROCKETMQ_MASTERS, key).await?;
        }
        self.delete_entry(kv, namespace, key).await
    }

    async fn delete_entry(&self, kv: &KvStore, namespace: &str, key: &str) -> io::Result<()> {
        let delete = |next: &mut KvConfig| {
            self.unsaved.lock().delete(namespace, key);
            next.delete(namespace, key);
        };
        if self.get(kv, namespace, key).is_none() {
            return Ok(());
        }
        // A name server that cannot write its file must still be able to forget a broker.
        let deleted = kv.change(delete).await;
        if kv.current().get(namespace, key).is_some() { deleted } else { Ok(()) }
    }

    /// Writes new entries to the file until `stop`.
    pub(crate) async fn keep_saving(&self, kv: &KvStore, clock: &Clock, stop: &Stop) {
        loop {
            let is_last = stop.is_stopped();
            let saved = self.save(kv).await.inspect_err(|error| {
                tracing::warn!(%error, "failed to save the broker names; a restart would lose them");
            });
            match saved {
                _ if is_last => return,
                Ok(()) => race(stop.stopped(), self.changed.notified()).await,
                Err(_) => race(stop.stopped(), clock.sleep(RETRY_INTERVAL)).await,
            };
        }
    }

    async fn save(&self, kv: &KvStore) -> io::Result<()> {
        if entries(&self.unsaved.lock()).is_empty() {
            return Ok(());
        }
        // Read the entries during the change, so that a concurrent deletion is not undone.
        let saving = kv.change(|next| {
            for ((namespace, key), value) in entries(&self.unsaved.lock()) {
                next.put(namespace.to_owned(), key, value);
            }
        });
        saving.await?;
        let (mut unsaved, saved) = (self.unsaved.lock(), kv.current());
        for ((namespace, key), value) in entries(&unsaved) {
            if saved.get(namespace, &key) == Some(&value) {
                unsaved.delete(namespace, &key);
            }
        }
        Ok(())
    }
}

/// Returns the entries about brokers, keyed by namespace and broker name.
fn entries(config: &KvConfig) -> BTreeMap<(&'static str, String), String> {
    let of = |namespace: &'static str| {
        let table = config.namespace(namespace).unwrap_or_default().table;
        table.into_iter().map(move |(key, value)| ((namespace, key), value))
    };
    of(NAMES).chain(of(PAIRS)).chain(of(LOGS)).chain(of(ROCKETMQ_MASTERS)).collect()
}
