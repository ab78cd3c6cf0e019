//! The broker settings that all replicas and all brokers of a cluster are expected to share.

/// The settings whose runtime changes a leader replicates.
pub const REPLICATED: &[&str] = &[
    "autoCreateSubscriptionGroup",
    "autoCreateTopicEnable",
    "brokerPermission",
    "defaultQueryMaxNum",
    "enablePropertyFilter",
    "fileReservedTime",
    "longPollingEnable",
    "maxMessageSize",
    "maxMsgsNumBatch",
    "maxTransferBytesOnMessageInMemory",
    "maxTransferCountOnMessageInMemory",
    "notifyConsumerIdsChangedEnable",
    "rejectTransactionMessage",
    "shortPollingTimeMills",
    "storeReplyMessageEnable",
    "syncFlushTimeout",
    "traceOn",
    "transactionCheckInterval",
    "transactionCheckMax",
    "transactionTimeOut",
];

/// The value that ends a runtime change, so that each replica uses its own configuration again.
pub const UNSET: &str = "<unset>";

/// The entry of a broker's configuration that lists its runtime changes, separated by semicolons.
pub const CHANGED_AT_RUNTIME: &str = "changedAtRuntime";

/// The setting with which a broker keeps the cluster's system topics out of the routes, until a join
/// creates the topic that is named after the cluster.
pub const WAIT_FOR_JOIN: &str = "waitForJoin";

/// Returns true if `settings`, the response to GET_NAMESRV_CONFIG, are those of RocketMQ's name
/// server. Every version of hotfire that supports a secret reports `clusterAuthMode`.
pub fn is_rocketmq_namesrv(settings: &[u8]) -> bool {
    let settings = String::from_utf8_lossy(settings);
    let has = |prefix: &str| settings.lines().any(|line| line.starts_with(prefix));
    has("kvConfigPath=") && !has("clusterAuthMode=")
}
