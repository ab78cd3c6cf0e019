//! Faults in the files of stopped brokers: lost or changed files, and the restore of a whole group.

use std::time::Duration;

use invariants::disk::DiskImage;
use invariants::ledger::Fault;
use sim::Node;
use sim::fault::{lost_files, wiped_disk};
use sim_capsule::Strike;
use workloads::scenario::NemesisKind;

use super::super::{budget, divergence};
use super::Director;

/// The two places that store the next offset of a queue whose messages have all expired.
const EXPIRED: &str = "/expired.json";
pub(super) const QUEUES: &str = "/consumequeue/";

const CONFIG: &str = "/config/";
const STATE: &str = "/state/";
const ELECTION: &str = "/election.json";
const REPLICATION: &str = "/replication.json";

impl Director {
    /// Kills a broker, and removes the files that the fault selects.
    pub(super) fn lose_files(&mut self, node: &Node, strike: &Strike) {
        self.end(node, Fault::ProcessKill);
        if self.needs_peers(strike) {
            self.observer.reserve_token(node.name(), Duration::ZERO);
        }
        self.operations
            .lost_files
            .entry(strike.node.clone())
            .or_default()
            .push(strike.files.clone());
        self.operations.has_shortened_a_queue |=
            strike.files == EXPIRED && self.has_static_role(node);
        let files = self.control.disk_image(node).cache;
        // The loss of all metadata includes the snapshot.
        let is_lost = |path: &str| {
            (path.contains(&strike.files) || strike.files == CONFIG && path.contains(STATE))
                && files.get(path).is_none_or(|text| !budget::is_only_copy(path, text))
        };
        for path in files.keys().filter(|path| is_lost(path)) {
            self.observer.lost_file(node.name(), path.trim_end_matches(".bak"));
        }
        if strike.files.starts_with(CONFIG) || strike.files.starts_with(STATE) {
            self.observer.count("lose_config");
        }
        lost_files::remove(&self.control, node, is_lost);
        self.record_lost_edits(node);
        self.ended(node);
    }

    /// Kills a broker, and corrupts the files that the fault selects.
    pub(super) fn corrupt_stopped(&mut self, node: &Node, strike: &Strike) {
        if strike.files == CONFIG { self.diverge(node) } else { self.zero_sector(node, strike) }
    }

    /// Kills a broker, and changes the state in its snapshot.
    fn diverge(&mut self, node: &Node) {
        self.end(node, Fault::ProcessKill);
        if divergence::inject(&self.control, node).is_some() {
            self.log(node, "has a divergent snapshot");
            self.observer.count(divergence::CLASS);
            self.observer.reserve_token(node.name(), Duration::ZERO);
        }
        self.ended(node);
    }

    /// Returns true if a fault has removed the expired offsets of a master or slave. Unlike a group
    /// member, a master then starts with short queues, and recovers their ends from its slaves.
    pub(crate) fn has_shortened_a_queue(&self) -> bool {
        self.operations.has_shortened_a_queue
    }

    /// Returns true if the fault removes files whose contents only other replicas can provide.
    pub(super) fn needs_peers(&self, strike: &Strike) -> bool {
        strike.kind == NemesisKind::LoseFiles
            && (strike.files.starts_with(CONFIG)
                || strike.files.starts_with(STATE)
                || strike.files == ELECTION
                || strike.files == REPLICATION
                || self.loses_expired_offsets(strike))
    }

    /// Returns true if the fault may remove a node's last copy of its expired offsets, which only
    /// another replica can restore. Offsets that a replica has adopted are in no queue file. A startup
    /// rewrites `expired.json`, but not the files of an empty queue.
    fn loses_expired_offsets(&self, strike: &Strike) -> bool {
        if strike.files == EXPIRED && self.observer.has_peers(&strike.node) {
            return true;
        }
        if strike.files.starts_with(QUEUES) && self.has_unsaved_expired_offsets(&strike.node) {
            return true;
        }
        let Some(lost) = self.operations.lost_files.get(&strike.node) else { return false };
        let was_lost = |files| lost.iter().any(|it| it.starts_with(files));
        let has_file = || {
            let files = self.control.disk_image(&self.control.node(&strike.node)).cache;
            files.keys().any(|path| path.ends_with(EXPIRED))
        };
        strike.files == EXPIRED && was_lost(QUEUES)
            || strike.files.starts_with(QUEUES) && was_lost(EXPIRED) && !has_file()
    }

    /// Returns true if a full or failing disk has kept `expired.json` before the start of the log. The
    /// queue files then have the only copy of the offsets, and a single broker refuses to start without them.
    pub(super) fn has_unsaved_expired_offsets(&self, node: &str) -> bool {
        let mut entries = self.observer.watch().ledger().of(node);
        if !entries.any(|entry| entry.fault == Fault::NoSpace || entry.fault.is_disk_error()) {
            return false;
        }
        let files = self.control.disk_image(&self.control.node(node)).cache;
        let base = |path: &String| path.strip_prefix("store/commitlog/")?.parse::<u64>().ok();
        let Some(start @ 1..) = files.keys().find_map(base) else { return false };
        let text = files.get("store/expired.json").map(|bytes| String::from_utf8_lossy(bytes));
        text.is_none_or(|text| !text.contains(&format!("\"position\":{start},")))
    }

    /// Follows the manual to restore a replica group from backups of its stopped members. Unless the
    /// fault is for the whole group, the target has no backup and gets an empty store.
    pub(super) fn restore_group(&mut self, strike: &Strike) {
        for member in self.group_of(&strike.node) {
            self.end(&member, Fault::ProcessKill);
            if !strike.whole_group && member.name() == strike.node {
                self.lose_disk(&member);
            }
            let mut files = self.control.disk_image(&member).cache;
            // Earlier versions required the operator to delete the election file.
            files.retain(|path, _| strike.place == 2 || !path.contains(ELECTION));
            self.copy_files(&member, &files, self.control.now_true_ms());
            self.ended_for(&member, Duration::from_millis(500));
        }
        for member in self.group_of(&strike.node) {
            self.observer.reserve_token(member.name(), Duration::ZERO);
        }
    }

    /// Replaces the disk's contents with new copies of `files`, which were read at `copied_ms`.
    pub(super) fn copy_files(&mut self, node: &Node, files: &DiskImage, copied_ms: u64) {
        self.observer.restored(node.name(), copied_ms);
        wiped_disk::wipe(&self.control, node);
        for (path, bytes) in files {
            self.control.lay_file(node, path, bytes).expect("the path comes from this disk");
        }
    }
}
