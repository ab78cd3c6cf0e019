//! The route table: the registered brokers and the topics that they serve.
//!
//! ```text
//! topics   topic → broker name → QueueData    queue counts and permissions
//! brokers  broker name → BrokerData           the cluster, and one address per broker id
//! live     address → LiveBroker               the last-seen time and the connection
//! ```
//!
//! The table is a plain data structure: time and connections are arguments, and effects are return
//! values. Nothing is persisted. Brokers register every 30 s, so a restarted name server is
//! complete again within that time, and name servers never contact each other.
//!
//! *Invariant:* an address is in `brokers` only while it is in `live`, and a topic refers only to
//! broker names in `brokers`.

use std::collections::BTreeMap;

use protocol::body::{BrokerData, DataVersion, QueueData};
use protocol::known_brokers::KnownLog;
use runtime::Monotonic;

/// The broker id of a master. All other ids are slaves.
pub const MASTER_ID: i64 = 0;

/// The mapping from topics to the brokers that serve them.
#[derive(Clone, Debug, Default)]
pub struct RouteTable {
    pub(crate) topics: BTreeMap<String, BTreeMap<String, QueueData>>,
    pub(crate) brokers: BTreeMap<String, BrokerData>,
    pub(crate) live: BTreeMap<String, LiveBroker>,
    /// The number of write names for each broker name.
    pub(crate) write_names: BTreeMap<String, usize>,
    /// The ids of the members that the leader cannot reach, for each broker name.
    pub(crate) silent: BTreeMap<String, Vec<i64>>,
    /// The ids of the members of each replica group, according to its last leader.
    pub(crate) members: BTreeMap<String, Vec<i64>>,
    /// The topics of each broker name that only a slave has registered.
    pub(crate) slave_topics: BTreeMap<String, Vec<String>>,
    /// The master's epoch for each broker name, if the master reported one.
    pub(crate) epochs: BTreeMap<String, u64>,
    /// The log id of each broker name whose last master was elected.
    pub(crate) group_logs: BTreeMap<String, String>,
    /// When a conflict over each broker name and id was last reported.
    pub(crate) conflicts_reported: BTreeMap<(String, i64), Monotonic>,
}

/// The liveness record of one registered broker.
#[derive(Clone, Debug)]
pub(crate) struct LiveBroker {
    /// When the broker last registered or confirmed an unchanged data version.
    pub(crate) last_seen: Monotonic,
    /// The version of the registered topics. Versions are compared for equality only.
    pub(crate) data_version: DataVersion,
    /// The connection on which the broker registered. The broker is removed when it closes.
    pub(crate) connection: u64,
    /// The broker's replication address.
    pub(crate) ha_server_addr: String,
    /// The name under which the broker registered.
    pub(crate) broker_name: String,
    /// True if one of the broker's topics was deleted from this table. If the broker still has the
    /// topic, the next registration restores it. Otherwise producers could send to it through the
    /// auto-create route, and no consumer would find the messages.
    pub(crate) misses_topics: bool,
    /// True for a member of a replica group, which forwards sends while it is a follower.
    pub(crate) is_member: bool,
    /// True for a follower that rejects sends until it has caught up with a leader.
    pub(crate) is_catching_up: bool,
    /// True for a leader that has lost its quorum since it registered.
    pub(crate) lacks_quorum: bool,
    /// When the broker last registered, or sent a probe that reported no lack of a quorum.
    pub(crate) confirmed_at: Monotonic,
    /// The log id, if the broker is the master of a pair.
    pub(crate) pair_log: Option<String>,
}

impl RouteTable {
    /// Creates an empty table.
    pub fn new() -> Self {
        Self::default()
    }

    /// Records whether the broker at `address` is a member of a replica group or the master of a pair.
    pub(crate) fn record_mode(&mut self, address: &str, is_member: bool, log: Option<&KnownLog>) {
        let Some(live) = self.live.get_mut(address) else { return };
        live.is_member = is_member;
        live.pair_log = log.filter(|log| !is_member && log.epoch > 0).map(|log| log.id.clone());
    }

    /// Returns the liveness record of the registered master of `broker_name`.
    pub(crate) fn live_master(&self, broker_name: &str) -> Option<&LiveBroker> {
        self.live.get(self.master_address(broker_name)?)
    }

    /// Returns the address of the registered master of `broker_name`.
    pub(crate) fn master_address(&self, broker_name: &str) -> Option<&String> {
        self.brokers.get(broker_name)?.broker_addrs.get(&MASTER_ID)
    }

    /// Returns the address of the registered master of `broker_name`, if it is an elected leader.
    pub(crate) fn elected_leader(&self, broker_name: &str) -> Option<String> {
        let address = self.master_address(broker_name)?;
        self.live.get(address)?.is_member.then(|| address.clone())
    }

    /// Returns the value of [`LISTED_LEADER_FIELD`](protocol::known_brokers::LISTED_LEADER_FIELD).
    pub(crate) fn listed_leader(&self, broker_name: &str) -> Option<String> {
        let epoch = self.epochs.get(broker_name)?;
        Some(format!("{epoch} {}", self.live_master(broker_name)?.ha_server_addr))
    }

    /// Returns true if `broker_name` has a registered master that accepts sends.
    pub(crate) fn has_working_master(&self, broker_name: &str) -> bool {
        self.live_master(broker_name).is_some_and(|live| !live.lacks_quorum)
    }

    /// Returns false for a standby, and for a replica that runs although it is not a member of its group.
    pub(crate) fn is_routed(&self, broker_name: &str, id: i64) -> bool {
        id == MASTER_ID || self.members.get(broker_name).is_none_or(|ids| ids.contains(&id))
    }

    /// Returns true if a registered replica of `broker_name` is a member of a replica group.
    pub(crate) fn is_group(&self, broker_name: &str) -> bool {
        let mut addresses =
            self.brokers.get(broker_name).into_iter().flat_map(|it| it.broker_addrs.values());
        addresses.any(|address| self.live.get(address).is_some_and(|live| live.is_member))
    }

    /// Removes the address of a broker that has expired or unregistered.
    ///
    /// If another address has taken over the broker name, the name is kept. Removing the last
    /// address of a name also removes the name from all topics.
    pub(crate) fn remove_address(&mut self, address: &str) {
        let Some(live) = self.live.remove(address) else { return };
        let Some(broker) = self.brokers.get_mut(&live.broker_name) else { return };
        broker.broker_addrs.retain(|_, known| known != address);
        if broker.broker_addrs.is_empty() {
            self.remove_broker_name(&live.broker_name);
        }
    }

    fn remove_broker_name(&mut self, broker_name: &str) {
        self.brokers.remove(broker_name);
        self.write_names.remove(broker_name);
        self.silent.remove(broker_name);
        self.members.remove(broker_name);
        self.slave_topics.remove(broker_name);
        self.epochs.remove(broker_name);
        self.group_logs.remove(broker_name);
        self.conflicts_reported.retain(|(name, _), _| name != broker_name);
        self.topics.retain(|_, brokers| {
            brokers.remove(broker_name);
            !brokers.is_empty()
        });
    }
}
