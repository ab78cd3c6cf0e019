//! File identities, which distinguish a disk snapshot from a file copy.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use super::tree::Target;
use crate::control::Control;
use crate::node::Node;

impl Control {
    /// Returns the identity of each file on the node's disk, keyed by path.
    pub fn file_identities(&self, node: &Node) -> BTreeMap<String, u64> {
        let identity = |(path, target): (&String, &Target)| match target {
            Target::File(file) => Some((path.clone(), file.identity.load(Ordering::Relaxed))),
            Target::Directory => None,
        };
        self.disk(node).state().tree.cached().iter().filter_map(identity).collect()
    }

    /// Gives the existing files their earlier identities, which turns a file copy into the restore of
    /// a disk snapshot.
    pub fn set_file_identities(&self, node: &Node, identities: &BTreeMap<String, u64>) {
        for (path, identity) in identities {
            if let Ok(file) = self.disk(node).state().file(path) {
                file.identity.store(*identity, Ordering::Relaxed);
            }
        }
    }
}
