//! Faults that remove files from stopped brokers: lost files, and the restore of a whole group.

use std::time::Duration;

use invariants::ledger::Fault;
use sim::Node;
use sim::fault::wiped_disk;
use sim_capsule::Strike;

use super::Director;

impl Director {
    /// Kills a broker, and removes the files whose path contains `fragment`.
    pub(super) fn lose_files(&mut self, node: &Node, fragment: &str) {
        self.end(node, Fault::ProcessKill);
        self.retain_files(node, |path| !path.contains(fragment));
        self.ended(node);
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
