//! Faults that remove files from stopped brokers: lost files, and the restore of a whole group.

use std::time::Duration;

use invariants::ledger::Fault;
use sim::Node;
use sim::fault::wiped_disk;
use sim_capsule::Strike;
use workloads::scenario::NemesisKind;

use super::Director;

/// The two places that store the next offset of a queue whose messages have all expired.
const EXPIRED: &str = "/expired.json";
const QUEUES: &str = "/consumequeue/";

impl Director {
    /// Kills a broker, and removes the files that the fault selects.
    pub(super) fn lose_files(&mut self, node: &Node, strike: &Strike) {
        self.end(node, Fault::ProcessKill);
        if self.loses_expired_offsets(strike) {
            self.observer.reserve_token(node.name());
        }
        self.operations
            .lost_files
            .entry(strike.node.clone())
            .or_default()
            .push(strike.files.clone());
        self.retain_files(node, |path| !path.contains(&strike.files));
        self.ended(node);
    }

    /// Returns true if the fault removes a node's last copy of its expired offsets, which only another
    /// replica can restore. A startup rewrites `expired.json`, but not the files of an empty queue.
    pub(super) fn loses_expired_offsets(&self, strike: &Strike) -> bool {
        let Some(lost) = self.operations.lost_files.get(&strike.node) else { return false };
        let was_lost = |files| lost.iter().any(|it| it.starts_with(files));
        let has_file = || {
            let files = self.control.disk_image(&self.control.node(&strike.node)).cache;
            files.keys().any(|path| path.ends_with(EXPIRED))
        };
        strike.kind == NemesisKind::LoseFiles
            && (strike.files == EXPIRED && was_lost(QUEUES)
                || strike.files.starts_with(QUEUES) && was_lost(EXPIRED) && !has_file())
    }

    /// Follows the manual to restore a replica group from backups of its stopped members. Unless the
    /// fault is for the whole group, the target has no backup and gets an empty store.
    pub(super) fn restore_group(&mut self, strike: &Strike) {
        for member in self.group_of(&strike.node) {
            self.end(&member, Fault::ProcessKill);
            if !strike.whole_group && member.name() == strike.node {
                self.lose_disk(&member);
            }
            self.retain_files(&member, |path| !path.contains("/election.json"));
            self.ended_for(&member, Duration::from_millis(500));
        }
        for member in self.group_of(&strike.node) {
            self.observer.reserve_token(member.name());
        }
    }

    fn retain_files(&self, node: &Node, is_kept: impl Fn(&str) -> bool) {
        let files = self.control.disk_image(node).cache;
        wiped_disk::wipe(&self.control, node);
        for (path, bytes) in files.iter().filter(|(path, _)| is_kept(path)) {
            self.control.lay_file(node, path, bytes).expect("the path comes from this disk");
        }
    }
}
