//! The read-only view of a run that invariants receive, with common queries on it.

use std::ops::Range;

use message::MessageQueue;

use crate::cluster::RECORD_LEN_BOUND;
use crate::disk::{NodeDisk, QueueKey, Record, Stop};
use crate::history::History;
use crate::ledger::{Deletion, Entry, Fault, Ledger};
use crate::promise::{Broker, Cluster, Replica};

/// The time that clients and replicas need to reconnect after a fault, in ms.
pub(crate) const SETTLE_MS: u64 = 10_000;

/// The length of a record's size and magic fields. Zeros in these fields mark the end of a log.
const RECORD_HEAD_LEN: u64 = 8;

/// The history, the fault log and the broker configuration of a run. It contains no state from the
/// product's memory.
#[derive(Clone, Copy, Debug)]
pub struct World<'a> {
    /// The client events up to and including the current event.
    pub history: &'a History,
    /// The faults injected so far.
    pub ledger: &'a Ledger,
    /// The configuration of the brokers.
    pub cluster: &'a Cluster,
}

impl World<'_> {
    /// Returns the replicas of a queue's broker, or an empty slice if the broker is unknown.
    pub fn copies_of(&self, queue: &MessageQueue) -> &[Replica] {
        self.cluster.get(&queue.broker_name).map_or(&[], |broker| &broker.copies)
    }

    /// Returns the replica that handled the sends and reads of `queue` at `at_ms` of true time.
    pub fn served_by(&self, queue: &MessageQueue, at_ms: u64) -> Option<&Replica> {
        Some(self.cluster.get(&queue.broker_name)?.served_by(at_ms, self.ledger))
    }

    /// Returns true if the current master or leader of `queue` is running and part of the cluster.
    pub fn is_served(&self, queue: &MessageQueue) -> bool {
        let server = self.served_by(queue, u64::MAX);
        server.is_some_and(|copy| self.ledger.down(&copy.node).is_none())
            && !self.history.is_decommissioned(&queue.broker_name)
    }

    /// Returns all replicas of the broker that `node` belongs to.
    pub fn copies_with(&self, node: &str) -> &[Replica] {
        let has_one = |broker: &&Broker| broker.copies.iter().any(|copy| copy.node == node);
        self.cluster.values().find(has_one).map_or(&[], |broker| &broker.copies)
    }

    /// Returns the faults that can have affected what the broker of `node` wrote to its log: those of
    /// each replica that was the master or leader at the time of the fault or later.
    pub(crate) fn faults_of_writers(&self, node: &str) -> impl Iterator<Item = &Entry> {
        let copies = self.copies_with(node);
        let is_of_copy = |entry: &&Entry| copies.iter().any(|copy| copy.node == entry.node);
        let entries = self.ledger.entries().iter().filter(is_of_copy);
        // Collect these once, because failing reads can add thousands of entries to the fault log.
        let leads: Vec<&Entry> =
            entries.clone().filter(|it| matches!(it.fault, Fault::Leads { .. })).collect();
        entries.filter(move |entry| {
            let current = leads.iter().take_while(|it| it.at_ms <= entry.at_ms).last();
            *current.map_or(&copies[0].node, |it| &it.node) == entry.node
                || leads.iter().any(|it| it.node == entry.node && it.index > entry.index)
        })
    }

    /// Returns true if the wall clock of `node` shows the time by which its broker delivers delayed
    /// messages: either the node is the master or leader, or no replica has had a clock fault.
    pub(crate) fn has_delivery_clock(&self, node: &str) -> bool {
        let has_node = |broker: &&Broker| broker.copies.iter().any(|copy| copy.node == node);
        self.cluster.values().find(has_node).is_none_or(|broker| {
            let mut faults = broker.copies.iter().flat_map(|copy| self.ledger.of(&copy.node));
            broker.served_by(u64::MAX, self.ledger).node == node
                || !faults.any(|entry| matches!(entry.fault, Fault::Clock { .. }))
        })
    }

    /// Returns the highest log start that a leader of `node`'s broker had written by `at_ms`.
    pub fn released_to(&self, node: &str, at_ms: u64) -> u64 {
        let replicas = self.copies_with(node);
        let earlier = self.ledger.releases.iter().take_while(|it| it.at_ms <= at_ms);
        earlier
            .filter(|it| replicas.iter().any(|replica| replica.node == it.node))
            .map(|it| it.to)
            .max()
            .unwrap_or(0)
    }

    /// Returns true if another replica had deleted the same segment before `node` did. A replica
    /// discards its log when all of it has expired on the master. An empty log moves to the master's
    /// start in any case, because that removes no record.
    pub(crate) fn follows_peer_deletion(&self, node: &str, deletion: &Deletion) -> bool {
        let is_log_empty = deletion.newest_ms.is_none()
            && deletion.was_last
            && !deletion.older_left
            && !self.ledger.is_struck(node, &(deletion.base..deletion.end));
        if is_log_empty && self.copies_with(node).len() > 1 {
            return true;
        }
        let peers = self.copies_with(node).iter().filter(|copy| copy.node != node);
        let mut deletions = peers.flat_map(|peer| self.ledger.deletions(&peer.node));
        deletions.any(|it| it.at_ms <= deletion.at_ms && it.end >= deletion.end)
    }

    /// Returns true if one replica of broker `name` lost power while all its other replicas were
    /// down. The most recently replicated data may then be lost on all of them.
    pub fn lost_together(&self, name: &str) -> bool {
        let copies = self.cluster.get(name).map_or(&[][..], |broker| &broker.copies);
        let mut of = copies.iter().flat_map(|copy| self.ledger.of(&copy.node));
        of.any(|entry| {
            let were_down = || copies.iter().all(|copy| self.was_down(copy, entry.at_ms));
            entry.fault == Fault::PowerLoss && were_down()
        })
    }

    /// Returns true if the replica's process was not running at `at_ms`.
    pub fn was_down(&self, copy: &Replica, at_ms: u64) -> bool {
        let until = self.ledger.of(&copy.node).take_while(|entry| entry.at_ms <= at_ms);
        let is_step = |it: &&Entry| it.fault.ends() || it.fault == Fault::Started;
        until.filter(is_step).last().is_some_and(|entry| entry.fault.ends())
    }

    /// Returns true if a fault that matches `is_it` was ever injected on a replica of `queue`.
    pub fn has_struck(&self, queue: &MessageQueue, is_it: impl Fn(&Fault) -> bool) -> bool {
        self.has_struck_broker(&queue.broker_name, is_it)
    }

    /// Returns true if a fault that matches `is_it` was ever injected on a replica of broker
    /// `name`.
    pub fn has_struck_broker(&self, name: &str, is_it: impl Fn(&Fault) -> bool) -> bool {
        let copies = self.cluster.get(name).map_or(&[][..], |broker| &broker.copies);
        let mut of = copies.iter().flat_map(|copy| self.ledger.of(&copy.node));
        of.any(|entry| is_it(&entry.fault))
    }

    /// Returns true if `node`'s log may lack part of `range` because that part was corrupt on the
    /// master or leader. The replica quarantines such a range instead of receiving it.
    pub(crate) fn may_have_hole(&self, node: &str, range: &Range<u64>) -> bool {
        self.faults_of_writers(node).any(|it| {
            it.node != node
                && it.fault.corrupts_log(range)
                && self.ledger.is_unrepaired(it, u64::MAX)
        })
    }

    /// Returns true if `node`'s log, or the log from which `node` replicated, has unrepaired corruption.
    pub(crate) fn may_have_corrupt_log(&self, node: &str) -> bool {
        self.ledger.log_rot(node).is_some() || self.may_have_hole(node, &(0..u64::MAX))
    }

    /// Returns true if a clock fault affected `node`, or the timestamps in its log.
    pub(crate) fn had_wrong_clock(&self, node: &str) -> bool {
        let mut faults = self.ledger.of(node).chain(self.faults_of_writers(node));
        faults.any(|entry| matches!(entry.fault, Fault::Clock { .. }))
    }

    /// Returns the log offset up to which this crate can decode a corrupt log, or `u64::MAX` if
    /// there is no limit. The store can read past injected corruption, but this decoder cannot.
    /// Decoding stops at bytes that are not a record, and where a fault may have left zeros or a
    /// record from another page.
    pub fn readable_to(&self, disk: &NodeDisk) -> u64 {
        let (log, ledger) = (&disk.log, self.ledger);
        if !self.may_have_corrupt_log(&disk.node) {
            return u64::MAX;
        }
        let is_stray = |record: &&Record| {
            record.stated_address != record.address && ledger.is_struck(&disk.node, &record.span())
        };
        let ends_astray = log.stop != Stop::Clean
            || ledger.is_struck(&disk.node, &(log.end..log.end + RECORD_HEAD_LEN))
            || self.may_have_hole(&disk.node, &(log.end..log.end + RECORD_LEN_BOUND));
        let end = if ends_astray { log.end } else { u64::MAX };
        log.records.iter().find(is_stray).map_or(end, |record| record.address)
    }

    /// Returns the node's wall clock reading at true time `at_ms`, assuming that the clock has not
    /// been set since.
    pub fn clock_at(&self, disk: &NodeDisk, at_ms: u64) -> Option<u64> {
        let now_ms = disk.looked_ms.unwrap_or_else(|| self.now_ms());
        disk.clock_ms.map(|clock_ms| clock_ms.saturating_sub(now_ms.saturating_sub(at_ms)))
    }

    /// Returns the time by which the replicas of `node` expire data at the true time `at_ms`. It is the
    /// latest time that two running replicas have reached, and at most the true time.
    pub(crate) fn retention_time(&self, node: &str, disks: &[NodeDisk], at_ms: u64) -> u64 {
        let is_running_replica = |disk: &&NodeDisk| {
            self.copies_with(node).iter().any(|replica| replica.node == disk.node)
                && self.ledger.down(&disk.node).is_none()
        };
        let running = disks.iter().filter(is_running_replica);
        let mut clocks = Vec::from_iter(running.filter_map(|disk| self.clock_at(disk, at_ms)));
        clocks.sort_unstable();
        clocks.into_iter().nth_back(1).map_or(at_ms, |agreed_ms| agreed_ms.min(at_ms))
    }

    /// Returns the true time of the latest event or fault, in ms.
    pub fn now_ms(&self) -> u64 {
        let seen = self.history.events().last().map_or(0, |event| event.at_ms);
        self.ledger.entries().last().map_or(seen, |entry| entry.at_ms.max(seen))
    }

    /// Returns true if `node` is running and its log has had no I/O error since startup.
    pub fn serves_soundly(&self, node: &str) -> bool {
        self.ledger.down(node).is_none() && self.ledger.failed_log(node).is_none()
    }

    /// Returns the latest end of any fault log entry up to `at_ms`, in ms of true time, or 0 if
    /// there is none. A request that ran between that time and `at_ms` was not affected by any
    /// fault.
    pub fn undisturbed_since(&self, at_ms: u64) -> u64 {
        let until = self.ledger.entries().iter().take_while(|entry| entry.at_ms <= at_ms);
        until.filter(|entry| !entry.is_routine()).map(Entry::ends_ms).max().unwrap_or(0)
    }

    /// Returns true if no node has had a clock fault up to `at_ms`. After a clock fault, timers may
    /// also be wrong.
    pub fn clocks_hold(&self, at_ms: u64) -> bool {
        let is_clock = |entry: &Entry| matches!(entry.fault, Fault::Clock { .. });
        let mut until = self.ledger.entries().iter().take_while(|entry| entry.at_ms <= at_ms);
        !until.any(is_clock)
    }
}

/// Returns the key that identifies `queue` on its node's disk.
pub fn key_of(queue: &MessageQueue) -> QueueKey {
    (queue.topic.clone(), queue.queue_id)
}

/// The result of a node's startup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RecoveryEnd {
    /// The node started and is serving.
    Started,
    /// The node failed to start and reported an error.
    Refused {
        /// The error message.
        error: String,
    },
    /// The node panicked during startup.
    Panicked {
        /// The panic's message.
        message: String,
    },
}

/// One startup of a node on an existing disk.
#[derive(Clone, Debug)]
pub struct Recovery {
    /// The result of the startup.
    pub end: RecoveryEnd,
    /// The readable files before the startup. They include the page cache after a kill, but only
    /// durable data after a power loss.
    pub before: NodeDisk,
    /// The readable files at the moment when the node starts serving or fails.
    pub after: NodeDisk,
    /// The readable files after the store has recovered `after` a second time with no traffic in
    /// between, or `None` if that was not tried.
    pub again: Option<NodeDisk>,
}

impl Recovery {
    /// Returns the name of the node.
    pub fn node(&self) -> &str {
        &self.before.node
    }
}
