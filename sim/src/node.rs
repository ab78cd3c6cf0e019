//! The identity of a simulated machine.

use std::cmp::Ordering;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

/// Identifies a simulated machine. It is cheap to clone and stays valid across restarts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Node(Arc<Tag>);

impl Ord for Node {
    fn cmp(&self, other: &Self) -> Ordering {
        // Fast path: within a world, all clones of a node share one allocation.
        if Arc::ptr_eq(&self.0, &other.0) { Ordering::Equal } else { self.0.cmp(&other.0) }
    }
}

impl PartialOrd for Node {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Tag {
    index: u32,
    name: String,
    ip: IpAddr,
    is_foreign: bool,
}

impl Node {
    pub(crate) fn new(index: u32, name: &str, is_foreign: bool) -> Self {
        let [_, high, middle, low] = index.to_be_bytes();
        let ip = IpAddr::V4(Ipv4Addr::new(10, high, middle, low));
        Self(Arc::new(Tag { index, name: name.to_owned(), ip, is_foreign }))
    }

    /// Returns the node's index, counting from 1 in creation order.
    pub fn index(&self) -> u32 {
        self.0.index
    }

    /// Returns the node's host name, which resolves to [`Node::ip`] on every node.
    pub fn name(&self) -> &str {
        &self.0.name
    }

    /// Returns the node's IP address.
    pub fn ip(&self) -> IpAddr {
        self.0.ip
    }

    /// Returns true if the node is outside the observed cluster.
    pub fn is_foreign(&self) -> bool {
        self.0.is_foreign
    }
}

impl std::fmt::Display for Node {
    fn fmt(&self, to: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        to.write_str(self.name())
    }
}
