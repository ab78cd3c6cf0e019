//! The gateway's keys.

use crate::key::Key;

/// The keys, in the order in which the configuration reference lists them.
pub(crate) const KEYS: &[Key] = &[
    Key::text("namesrvAddr", "").supported(),
    Key::number("listenPort", "9880").within(0, 65535).supported(),
    Key::text("gatewayAdvertiseAddress", "").supported(),
    Key::text("gatewayBrokerNames", "").supported(),
    Key::flag("gatewayAutoAddBrokers", "false").supported(),
    Key::flag("gatewayListTopics", "false").supported(),
    Key::choice("metricsExporterType", &["PROM", "DISABLE"]).supported(),
    Key::text("metricsPromExporterHost", "127.0.0.1").supported(),
    Key::number("metricsPromExporterPort", "5558").within(0, 65535).supported(),
];

/// Returns false for the network keys that a gateway lacks: the cluster secret's and Netty's.
pub(crate) fn includes(key: &Key) -> bool {
    !key.name.starts_with("cluster") && !key.effect.is_ignored()
}
