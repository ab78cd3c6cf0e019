//! The key-value namespaces in which a name server saves the brokers that have registered.

/// Maps each broker name to its cluster.
pub const NAMES: &str = "HOTFIRE_BROKERS";

/// Maps the name of a master with slaves to the comma-separated addresses of all its replicas. A
/// replica group has no entry, because its members know each other.
pub const PAIRS: &str = "HOTFIRE_PAIRS";

/// Maps each broker name to the [logs](KnownLog) that its masters have registered, newest first.
pub const LOGS: &str = "HOTFIRE_LOGS";

/// Maps each broker name that has several connected masters to their comma-separated addresses. The
/// name server computes this namespace for each request.
pub const MASTERS: &str = "HOTFIRE_MASTERS";

/// The findings about the clients that fail at the name server, in the form of a broker's statistics
/// `finding.N.kind`, `name`, `detail` and `fix`. The name server computes this namespace for each request.
pub const REJECTIONS: &str = "HOTFIRE_REJECTIONS";

/// The field of a gRPC endpoint's request for a route. The endpoint counts its clients' failures itself.
pub const ENDPOINT_FIELD: &str = "hotfireEndpoint";

/// The field of a gateway's request for a route, with the address of its client.
pub const CLIENT_FIELD: &str = "hotfireClient";

/// The field of `REGISTER_BROKER` with a master's [`KnownLog`]. A rejection has the later epoch's.
pub const LOG_FIELD: &str = "hotfireLog";

/// The field of `REGISTER_BROKER` that is present until the master's log has a visible record.
pub const UNUSED_LOG_FIELD: &str = "hotfireLogUnused";

/// The field of a response to `REGISTER_BROKER` that is present if the previous master had another log.
pub const REPLACED_LOG_FIELD: &str = "hotfireLogReplaced";

/// The value of [`REPLACED_LOG_FIELD`] if the master's log was also in use before that other log.
pub const RETURNED_LOG: &str = "returned";

/// The maximum length of a log id.
const LOG_ID_LEN_MAX: usize = 32;

/// A log that a master has registered, in the form `ID:EPOCH:FREE_ID`.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct KnownLog {
    /// The log id.
    pub id: String,
    /// The highest epoch of a master with slaves, or 0 in the other modes.
    pub epoch: u64,
    /// The configured broker id of that epoch's master, which the replaced master takes over.
    pub free_id: i64,
}

impl KnownLog {
    /// Creates the entry.
    pub fn new(id: String, epoch: u64, free_id: i64) -> Self {
        Self { id, epoch, free_id }
    }

    /// Parses one entry. Returns `None` if it is malformed.
    pub fn parse(text: &str) -> Option<Self> {
        let mut fields = text.split(':');
        let id = fields.next().filter(|id| id.len() <= LOG_ID_LEN_MAX && !id.contains(','))?;
        Some(Self::new(id.to_owned(), fields.next()?.parse().ok()?, fields.next()?.parse().ok()?))
    }

    /// Parses a value of [`LOGS`].
    pub fn parse_all(text: &str) -> Vec<Self> {
        text.split(',').filter_map(Self::parse).collect()
    }
}

impl std::fmt::Display for KnownLog {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}:{}:{}", self.id, self.epoch, self.free_id)
    }
}

/// The field of `UNREGISTER_BROKER` with which a decommissioned broker removes its saved name.
pub const DECOMMISSIONED_FIELD: &str = "decommissioned";

/// The field of a leader's registration with the broker IDs of its group. Routes omit all other IDs.
pub const MEMBERS_FIELD: &str = "memberIds";

/// The field of the response to a member's registration with the epoch and the peer address of the listed
/// leader, separated by a space.
pub const LISTED_LEADER_FIELD: &str = "hotfireLeader";

/// The field of a slave's registration that offers its topics for the routes until a master registers.
pub const SERVES_ALONE_FIELD: &str = "servesAlone";

/// The field of a follower's registration while the follower rejects sends, because its accounts may
/// be outdated.
pub const CATCHING_UP_FIELD: &str = "catchingUp";

/// The field of QUERY_DATA_VERSION that is `true` while a leader rejects sends for lack of a quorum.
pub const LACKS_QUORUM_FIELD: &str = "lacksQuorum";

/// Returns the addresses in `saved`, a value of [`PAIRS`], that are not among the `registered`
/// addresses. Returns none if enough replicas are registered, because a replica can move.
pub fn missing_replicas<'a>(saved: &'a str, registered: &[&str]) -> Vec<&'a str> {
    let missing = saved.split(',').count().saturating_sub(registered.len());
    saved.rsplit(',').filter(|address| !registered.contains(address)).take(missing).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replica_that_has_moved_is_not_missing() {
        assert_eq!(missing_replicas("a,b", &["b"]), ["a"]);
        assert_eq!(missing_replicas("a,b", &["c"]), ["b"]);
        assert!(missing_replicas("a,b", &["a", "c"]).is_empty());
    }
}
