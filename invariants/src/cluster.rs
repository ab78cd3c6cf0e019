//! The configuration of the brokers, which determines their guarantees.

use std::collections::BTreeMap;

use crate::ledger::{Entry, Fault, Ledger};

/// The allowance for scheduling and disk latency after a flush is due, in ms.
const FLUSH_SLACK_MS: u64 = 1_000;

/// The allowance after a buffer pool commit is due, in ms. It is short because a commit only copies
/// memory.
const COMMIT_SLACK_MS: u64 = 100;

/// An upper bound on the record length in a simulated run. Corruption this far after the start of a
/// record cannot affect it.
pub(crate) const RECORD_LEN_BOUND: u64 = 64 * 1024;

/// The flush mode, which determines when a broker acknowledges a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flush {
    /// The broker acknowledges after it has fsynced the log.
    Sync,
    /// The broker acknowledges after the append and fsyncs later.
    Async,
}

/// One replica of a broker's log: a node and its disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Replica {
    /// The name of the node in the fault log.
    pub node: String,
    /// The replica's flush mode.
    pub flush: Flush,
    /// The flush horizon H in ms; see [`horizon_ms`].
    pub horizon_ms: u64,
    /// The commit horizon C in ms, if appends go to a buffer pool first; see [`commit_horizon_ms`].
    pub commit_ms: Option<u64>,
}

/// Returns the flush horizon H of a broker. The broker checks every `flush_interval_ms`, and
/// flushes if at least `flush_pages_least` pages are dirty or `flush_thorough_ms` have passed.
pub fn horizon_ms(flush_interval_ms: u64, flush_pages_least: u64, flush_thorough_ms: u64) -> u64 {
    let deferred = if flush_pages_least > 0 { flush_thorough_ms } else { 0 };
    // Use twice the interval, because an append just after one check waits for the whole next
    // cycle.
    2 * flush_interval_ms + deferred + FLUSH_SLACK_MS
}

/// Returns the commit horizon C of a broker that commits its buffer pool within `commit_delay_ms`
/// of an append.
pub fn commit_horizon_ms(commit_delay_ms: u64) -> u64 {
    commit_delay_ms + COMMIT_SLACK_MS
}

/// The replication mode of a broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Replication {
    /// A standalone broker with a single replica.
    Alone,
    /// `ASYNC_MASTER`: a response waits only for the master.
    AsyncMaster,
    /// `SYNC_MASTER`: an `OK` response waits until `in_sync` replicas have the message.
    SyncMaster {
        /// The number of replicas that must have the message, including the master.
        in_sync: usize,
    },
    /// A replica group with an elected leader. An `OK` response waits for a majority.
    Raft,
}

/// A broker as clients see it: one broker name that is served by one or more replicas.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Broker {
    /// The replication mode.
    pub replication: Replication,
    /// The replicas, of which there is at least one. The first is the master or leader until the
    /// fault log records a change.
    pub copies: Vec<Replica>,
    /// The broker's transaction check settings.
    pub checks: Checks,
}

/// The settings that control when a broker sends transaction checks for pending half messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Checks {
    /// `transactionTimeOut`: the time from storing a half message to its first check, in ms.
    pub timeout_ms: u64,
    /// `transactionCheckInterval`: the time between two checks, in ms.
    pub interval_ms: u64,
    /// `transactionCheckMax`: the maximum number of checks per half message.
    pub max: u32,
    /// The age at which a half message is set aside because its segment is about to expire, in ms.
    pub age_ms_max: u64,
}

impl Default for Checks {
    fn default() -> Self {
        Self { timeout_ms: 6_000, interval_ms: 60_000, max: 15, age_ms_max: 71 * 3_600_000 }
    }
}

impl Broker {
    /// Returns a standalone broker with a single replica.
    pub fn alone(copy: Replica) -> Self {
        Self { replication: Replication::Alone, copies: vec![copy], checks: Checks::default() }
    }

    /// Returns the replica that was the master or leader at `at_ms` of true time.
    pub fn served_by<'a>(&'a self, at_ms: u64, ledger: &Ledger) -> &'a Replica {
        let first = &self.copies[0];
        if self.copies.len() == 1 {
            return first;
        }
        let leads = self.leads(ledger).take_while(|(entry, ..)| entry.at_ms <= at_ms);
        leads.last().map_or(first, |(_, copy, _)| copy)
    }

    /// Returns each leadership change: its fault log entry, the new leader, and the end of that
    /// leader's log.
    pub(crate) fn leads<'a, 'l>(
        &'a self,
        ledger: &'l Ledger,
    ) -> impl Iterator<Item = (&'l Entry, &'a Replica, u64)> {
        ledger.entries().iter().filter_map(|entry| {
            let Fault::Leads { held_to } = entry.fault else { return None };
            let copy = self.copies.iter().find(|copy| copy.node == entry.node)?;
            Some((entry, copy, held_to))
        })
    }
}

/// The brokers of a run, by broker name.
pub type Cluster = BTreeMap<String, Broker>;
