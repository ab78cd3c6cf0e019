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
