//! Maps RocketMQ 5's in-sync replica keys to hotfire's replication guarantee.

use broker::{BrokerConfig, Role};

use crate::{ConfigError, Settings};

/// Returns the number of replicas, including the master, that must have a message before a
/// `SYNC_MASTER` acknowledges it.
pub(super) fn required(settings: &Settings) -> usize {
    let all = settings.flag("allAckInSyncStateSet").then_some("totalReplicas");
    let keys = ["inSyncReplicas", "minInSyncReplicas"].into_iter().chain(all);
    let required = keys.map(|key| settings.number(key)).fold(2, u64::max);
    usize::try_from(required).unwrap_or(usize::MAX)
}

/// Returns the maximum lag, in bytes, of an in-sync slave. RocketMQ 5 renamed the key.
pub(super) fn lag_bytes_max(settings: &Settings) -> u64 {
    let old = "haSlaveFallbehindMax";
    settings.number(if settings.is_set(old) { old } else { "haMaxGapNotInSync" })
}

/// Checks that a broker with `config` provides at least the guarantee that the keys request.
///
/// # Errors
/// Returns an error that names the key whose guarantee the broker cannot provide.
pub fn check(settings: &Settings, config: &BrokerConfig) -> Result<(), ConfigError> {
    let waits_for_all = settings.flag("allAckInSyncStateSet");
    let (provided, cause) = match (&config.peers, config.role) {
        (Some(peers), _) => {
            let quorum = peers.addresses.len() as u64 / 2 + 1;
            (quorum, format!("this replica group acknowledges a message on {quorum} replicas"))
        }
        (None, Role::AsyncMaster) => {
            (1, "an ASYNC_MASTER does not wait for slaves; set brokerRole=SYNC_MASTER".to_owned())
        }
        // On a slave, the keys take effect after a promotion.
        (None, _) if waits_for_all && settings.number("totalReplicas") < 2 => {
            let expected = "requires totalReplicas, because hotfire waits for a fixed number of \
                            replicas; set it to the number of replicas, including the master";
            return Err(settings.refuse("allAckInSyncStateSet", expected));
        }
        (None, _) => return Ok(()),
    };
    let refuse = |key| Err(settings.refuse(key, &format!("cannot be guaranteed: {cause}")));
    if waits_for_all {
        return refuse("allAckInSyncStateSet");
    }
    if settings.number("minInSyncReplicas") > provided {
        return refuse("minInSyncReplicas");
    }
    // As in RocketMQ, this key is defined only for a SYNC_MASTER.
    if settings.number("inSyncReplicas") > provided {
        tracing::warn!("inSyncReplicas has no effect: {cause}");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use broker::Peers;
    use store::StoreConfig;

    use super::*;

    fn settings(set: &str) -> Settings {
        let set: Vec<String> = set.split_whitespace().map(str::to_owned).collect();
        crate::load(crate::Role::Broker, None, &set).unwrap()
    }

    #[test]
    fn the_strictest_key_determines_the_required_replicas() {
        for (set, expected) in [
            ("", 2),
            ("inSyncReplicas=3 minInSyncReplicas=2", 3),
            ("minInSyncReplicas=3", 3),
            ("totalReplicas=4", 2),
            ("totalReplicas=4 allAckInSyncStateSet=true", 4),
        ] {
            assert_eq!(required(&settings(set)), expected, "{set}");
        }
    }

    #[test]
    fn the_lag_limit_has_two_names() {
        assert_eq!(lag_bytes_max(&settings("haMaxGapNotInSync=7")), 7);
        assert_eq!(lag_bytes_max(&settings("haMaxGapNotInSync=7 haSlaveFallbehindMax=9")), 9);
    }

    #[test]
    fn a_guarantee_that_cannot_be_provided_is_refused_by_name() {
        let single = BrokerConfig::new("b", StoreConfig::default());
        let master = BrokerConfig { role: Role::SyncMaster, ..single.clone() };
        let peers = Peers {
            group: "b".into(),
            own: 1,
            addresses: (1..=3).map(|id| (id, format!("n{id}:1"))).collect(),
            preferred: None,
            write_names: true,
            tick_ms: 100,
        };
        let group = BrokerConfig { peers: Some(peers), ..master.clone() };
        for (config, set, is_accepted) in [
            (&single, "minInSyncReplicas=1", true),
            (&single, "minInSyncReplicas=2", false),
            (&single, "allAckInSyncStateSet=true totalReplicas=2", false),
            (&master, "minInSyncReplicas=3", true),
            (&master, "allAckInSyncStateSet=true", false),
            (&master, "allAckInSyncStateSet=true totalReplicas=3", true),
            (&group, "minInSyncReplicas=2", true),
            (&group, "minInSyncReplicas=3", false),
            (&group, "allAckInSyncStateSet=true totalReplicas=3", false),
        ] {
            let result = check(&settings(set), config).map_err(|error| error.to_string());
            assert_eq!(result.is_ok(), is_accepted, "{set}");
            let key = set.split('=').next().unwrap();
            assert!(result.err().is_none_or(|error| error.contains(key)), "{set}");
        }
    }
}
