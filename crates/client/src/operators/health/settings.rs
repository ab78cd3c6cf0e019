//! Selects the settings from the brokers' own files that must agree. A new key is compared across the
//! cluster unless it is listed here. A `*` matches any text at the start or the end of a name.

use std::collections::{BTreeMap, BTreeSet};

use protocol::body::DecommissionState;
use protocol::settings::{CHANGED_AT_RUNTIME, REPLICATED, WAIT_FOR_JOIN};

use super::survey::Replica;

/// The only TLS key that is compared.
const TLS_MODE: &str = "tls.server.mode";

/// The keys that are never compared.
const PER_MACHINE: &[&[&str]] = &[
    // Identity and location. The replicated membership supersedes `dLegerPeers`.
    &[
        "brokerId",
        "brokerName",
        "brokerRole",
        "dLegerSelfId",
        "dLegerGroup",
        "dLegerPeers",
        "regionId",
        "siteName",
        "zoneName",
    ],
    // Addresses.
    &[
        "*Port",
        "bindAddress",
        "brokerIP*",
        "haMasterAddress",
        "metrics*",
        "namesrvAddr",
        "vipPortEnable",
    ],
    // Paths.
    &["*File", "*Path", "rocketmqHome", "storeCheckpoint", "storePath*"],
    // Memory and processors.
    &[
        "*Thread*",
        "*InMemoryMax*",
        "brokerFastFailureEnable",
        "tierCacheBytes",
        "transientStorePool*",
        "unflushedBytesMax",
        "waitTimeMillsIn*",
        "warmMapedFileEnable",
    ],
    // The disk, the layout of derived files, and the schedule of maintenance.
    &[
        "*BytesPerSecondMax",
        "coldReadsMax",
        "consumeQueue*",
        "deleteWhen",
        "directIo*",
        "diskMaxUsedSpaceRatio",
        "diskReserveSize",
        "mappedFileSizeConsumeQueue",
        "maxHashSlotNum",
        "maxIndexNum",
    ],
    // A broker reloads its TLS settings, but reports their values from its startup. The
    // exception is `TLS_MODE`.
    &["tls.*", "useTLS"],
    // Secrets, which a finding must not show even if a broker reports them.
    &["*Credentials*", "*Password*", "*Secret*", "initAuthenticationUser", "socksProxyConfig"],
    // State that brokers report among their settings.
    &[CHANGED_AT_RUNTIME, DecommissionState::SETTING],
];

/// The keys that are compared only among the replicas of one broker name, because each name chooses
/// its own replication, durability, storage and gateways.
const PER_BROKER_NAME: &[&[&str]] = &[
    &[
        "*Replicas",
        "allAckInSyncStateSet",
        "dLeger*",
        "enableDLegerCommitLog",
        "ha*",
        "maxHaTransferByteInSecond",
        "preferredLeaderId",
        "shutdownDrainTime",
        "slave*",
        WAIT_FOR_JOIN,
    ],
    &["commit*", "diskSpace*", "flush*", "mappedFileSizeCommitLog", "tier*"],
    &["grpcEnable", "proxyProtocolTrustedAddresses"],
];

/// The only keys that are compared with RocketMQ or between different builds. Other keys can differ in
/// their defaults, and RocketMQ also reports secrets and values that it derives from the machine.
const PORTABLE: &[&str] = &[
    "aclEnable",
    "allAckInSyncStateSet",
    "authenticationEnabled",
    "authorizationEnabled",
    "brokerClusterName",
    "cleanFileForciblyEnable",
    "dLegerWriteNames",
    "defaultTopicQueueNums",
    "diskSpaceCleanForciblyRatio",
    "duplicateSendWindow",
    "enableDLegerCommitLog",
    "flushDiskType",
    "inSyncReplicas",
    "mappedFileSizeCommitLog",
    "messageIndexEnable",
    "minInSyncReplicas",
    "slaveReadEnable",
    "tierDeleteDelay",
    "tierEndpoint",
    "tierLocalTime",
    "tierUploadInterval",
    "tierUrl",
    "totalReplicas",
    "traceTopicEnable",
];

/// The brokers whose settings are compared.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Scope {
    /// The replicas of one broker name.
    Replicas,
    /// The leaders of one cluster.
    Leaders,
}

/// Returns the keys whose text differs although `brokers` must agree, apart from the replicated settings.
pub(super) fn differing_keys<'a>(
    scope: Scope,
    brokers: &[(&Replica, &'a BTreeMap<String, String>)],
) -> BTreeSet<&'a str> {
    let builds = BTreeSet::from_iter(
        brokers.iter().map(|(replica, _)| (replica.version(), replica.commit())),
    );
    let is_one_build = builds.len() == 1
        && builds
            .iter()
            .all(|(version, _)| version.is_some_and(|name| name.starts_with("hotfire")));
    let mut keys = BTreeSet::<&str>::new();
    for &(_, settings) in brokers.iter().skip(1) {
        let differing =
            settings.iter().filter(|(key, value)| brokers[0].1.get(*key) != Some(*value));
        keys.extend(differing.map(|(key, _)| key.as_str()));
    }
    keys.retain(|key| {
        let is_comparable = is_one_build || scope == Scope::Replicas && is_listed(&[PORTABLE], key);
        let is_own = is_listed(PER_MACHINE, key) && *key != TLS_MODE
            || scope == Scope::Leaders && is_listed(PER_BROKER_NAME, key);
        is_comparable && !is_own && !is_listed(&[REPLICATED], key)
    });
    keys
}

/// Returns the form in which a value is compared and shown.
pub(super) fn normalize(key: &str, value: &str) -> String {
    if value.is_empty() {
        "not set".to_owned()
    } else if key.ends_with("Addresses") || key.ends_with("Whitelist") {
        let items =
            BTreeSet::from_iter(value.split(',').map(str::trim).filter(|item| !item.is_empty()));
        Vec::from_iter(items).join(",")
    } else if key.ends_with("Ratio")
        && let Ok(ratio) = value.parse::<f64>()
    {
        // RocketMQ 5 reports its disk limits as percentages.
        let is_percentage = key.starts_with("diskSpace") && ratio > 1.0;
        if is_percentage { ratio / 100.0 } else { ratio }.to_string()
    } else {
        Vec::from_iter(value.split_whitespace()).join(" ")
    }
}

fn is_listed(patterns: &[&[&str]], key: &str) -> bool {
    patterns.iter().copied().flatten().any(|pattern| {
        let text = pattern.trim_matches('*');
        match (pattern.starts_with('*'), pattern.ends_with('*')) {
            (true, true) => key.contains(text),
            (true, false) => key.ends_with(text),
            (false, true) => key.starts_with(text),
            (false, false) => key == text,
        }
    })
}

#[cfg(test)]
mod tests {
    use super::super::known::KnownBroker;
    use super::*;

    fn compared(scope: Scope, versions: [&str; 2]) -> String {
        let keys = "brokerIP1 clusterSecret flushDiskType futureKey listenPort tls.server.keyPassword traceOn";
        let settings = ["a", "b"].map(|value| {
            BTreeMap::from_iter(keys.split(' ').map(|key| (key.to_owned(), value.to_owned())))
        });
        let replicas = versions.map(|version| Replica {
            stats: Ok([("brokerVersionDesc".to_owned(), version.to_owned())].into()),
            ..Replica::unregistered(&KnownBroker::default(), "a:1")
        });
        let brokers = Vec::from_iter(replicas.iter().zip(&settings));
        Vec::from_iter(differing_keys(scope, &brokers)).join(" ")
    }

    #[test]
    fn unlisted_keys_are_compared_only_within_one_build() {
        assert_eq!(compared(Scope::Replicas, ["hotfire 1"; 2]), "flushDiskType futureKey");
        assert_eq!(compared(Scope::Leaders, ["hotfire 1"; 2]), "futureKey");
        for versions in [["hotfire 1", "hotfire 2"], ["hotfire 1", "V5_3_3"], ["V5_3_3"; 2]] {
            assert_eq!(compared(Scope::Replicas, versions), "flushDiskType");
            assert_eq!(compared(Scope::Leaders, versions), "");
        }
        assert!(!PORTABLE.iter().any(|key| is_listed(PER_MACHINE, key)));
    }

    #[test]
    fn the_spelling_of_a_value_is_no_difference() {
        assert_eq!(normalize("proxyProtocolTrustedAddresses", "::2, ::1,"), "::1,::2");
        assert_eq!(normalize("diskSpaceWarningLevelRatio", "0.90"), "0.9");
        assert_eq!(normalize("diskSpaceCleanForciblyRatio", "85"), "0.85");
        assert_eq!(normalize("messageDelayLevel", "5s  1s"), "5s 1s");
    }
}
