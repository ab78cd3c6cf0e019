//! Administrative changes to the route table: write permissions and topic deletion.
//!
//! The broker can override both. A registration with a new data version overwrites the permissions,
//! and the next registration restores a deleted topic that the broker still has.

use crate::table::RouteTable;

/// The read permission bit.
const READ: u32 = 4;
/// The write permission bit.
const WRITE: u32 = 2;

/// A change to a broker's write permission.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WritePermission {
    /// Revokes the write permission. Producers move to other brokers while consumers drain this
    /// broker.
    Wipe,
    /// Restores the write permission. As in RocketMQ, this sets read and write and clears all other
    /// bits.
    Add,
}

impl RouteTable {
    /// Changes the write permission of every topic on a broker. Returns the number of topics.
    pub fn change_write_permission(&mut self, broker_name: &str, change: WritePermission) -> i32 {
        let mut touched = 0;
        for queues in self.topics.values_mut().filter_map(|brokers| brokers.get_mut(broker_name)) {
            queues.perm = match change {
                WritePermission::Wipe => queues.perm & !WRITE,
                WritePermission::Add => READ | WRITE,
            };
            touched += 1;
        }
        touched
    }

    /// Removes a topic from all brokers, or only from the brokers of `cluster`.
    pub fn delete_topic(&mut self, topic: &str, cluster: Option<&str>) {
        let Some(served_by) = self.topics.get_mut(topic) else { return };
        let brokers = &self.brokers;
        let is_meant = |name: &str| {
            let known = brokers.get(name).map(|known| known.cluster.as_str());
            cluster.is_none() || known == cluster
        };
        for live in self.live.values_mut() {
            live.misses_topics |=
                served_by.contains_key(&live.broker_name) && is_meant(&live.broker_name);
        }
        served_by.retain(|name, _| !is_meant(name));
        if served_by.is_empty() {
            self.topics.remove(topic);
        }
    }
}
