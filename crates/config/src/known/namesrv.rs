//! The name server's keys (RocketMQ's `NamesrvConfig`).

use crate::key::Key;

/// The keys, in the order in which the configuration reference lists them.
pub(crate) const KEYS: &[Key] = &[
    Key::number("listenPort", "9876").within(0, 65535).supported(),
    Key::text("rocketmqHome", "").not_applicable(),
    Key::text("kvConfigPath", "").supported(),
    Key::text("configStorePath", ""),
    Key::text("productEnvName", "center"),
    Key::flag("clusterTest", "false").default_only(),
    Key::text("configBlackList", "configBlackList;configStorePath;kvConfigPath").supported(),
    Key::flag("orderMessageEnable", "false").supported(),
    // Specific to hotfire.
    Key::flag("aclEnable", "false").supported(),
    Key::text("aclFile", "").supported(),
    Key::flag("returnOrderTopicConfigToBroker", "true"),
    // In RocketMQ 5, these keys configure an embedded controller, whose other exporter types must
    // not prevent startup.
    Key::choice("metricsExporterType", &["PROM", "DISABLE", "OTLP_GRPC", "LOG"]).supported(),
    Key::text("metricsPromExporterHost", "127.0.0.1").supported(),
    // The port differs from the broker's 5557, so that both servers can run on one host.
    Key::number("metricsPromExporterPort", "5556").within(0, 65535).supported(),
];
