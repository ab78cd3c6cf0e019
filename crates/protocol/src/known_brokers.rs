//! The key-value namespaces in which a name server saves the brokers that have registered.

/// Maps each broker name to its cluster.
pub const NAMES: &str = "HOTFIRE_BROKERS";

/// Maps the name of a master with slaves to the comma-separated addresses of all its replicas. A
/// replica group has no entry, because its members know each other.
pub const PAIRS: &str = "HOTFIRE_PAIRS";

/// The field of `UNREGISTER_BROKER` with which a decommissioned broker removes its saved name.
pub const DECOMMISSIONED_FIELD: &str = "decommissioned";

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
