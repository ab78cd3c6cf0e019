//! Divides the process's open-file limit between ConsumeQueue files and client connections.

use broker::BrokerConfig;

/// One in this many file descriptors is reserved for the CommitLog, the index, metadata files and
/// outbound connections.
const RESERVE_PART: u64 = 8;
/// The minimum number of reserved file descriptors.
const RESERVE_MIN: u64 = 64;
/// A reduced connection limit causes a warning only if it is below this value.
const CONNECTIONS_USUAL_MAX: usize = 8_192;

/// Lowers the broker's limits on open ConsumeQueue files and connections so that both fit within
/// `limit`, minus the reserve. Limits that already fit are unchanged.
pub(crate) fn share(limit: u64, config: &mut BrokerConfig) {
    let left = limit.saturating_sub(RESERVE_MIN.max(limit / RESERVE_PART)).max(2);
    let queues = config.store.queue_files_open_max.min(left / 2);
    let connections = usize::try_from(left - queues).unwrap_or(usize::MAX);
    let connections = config.connections_max.min(connections);
    let has_few = connections < config.connections_max.min(CONNECTIONS_USUAL_MAX);
    if has_few || queues < config.store.queue_files_open_max {
        tracing::warn!(
            limit,
            queues,
            connections,
            "the open-file limit reduces the maximum number of open ConsumeQueue files or \
             connections; raise the limit (ulimit -Hn, LimitNOFILE)"
        );
    }
    config.store.queue_files_open_max = queues;
    config.connections_max = connections;
}

#[cfg(test)]
mod tests {
    use store::StoreConfig;

    use super::*;

    fn shared(limit: u64) -> (u64, usize) {
        let mut config = BrokerConfig::new("b", StoreConfig::default());
        share(limit, &mut config);
        (config.store.queue_files_open_max, config.connections_max)
    }

    #[test]
    fn limits_are_lowered_only_when_descriptors_are_scarce() {
        let wanted = BrokerConfig::new("b", StoreConfig::default());
        let wanted = (wanted.store.queue_files_open_max, wanted.connections_max);
        assert_eq!(shared(1 << 20), wanted);
        assert_eq!(shared(1024), (448, 448));
        for limit in [0, 1, 64, 100, 5_000, 20_000] {
            let (queues, connections) = shared(limit);
            assert!(queues > 0 && connections > 0, "{limit}");
            assert!(limit < 100 || queues + connections as u64 <= limit - 32, "{limit}");
        }
    }
}
