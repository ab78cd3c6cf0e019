//! Omits settings, gives them outdated values, or takes them from another broker.
//!
//! The inventory is the parser's table of keys. An outdated value follows from a key's type.

use std::slice;

use broker::BrokerConfig;
use server_config::{Effect, Key, Kind, Role, known};

use super::config_file::{ConfigFile, Section};
use super::steps::{self, LAG_TIME};
use crate::seed::operator::{Operator, Step};

/// The outdated value of each text key. No node has an address in 192.0.2.0/24.
const OUTDATED_TEXTS: &[(&str, &str)] = &[
    ("brokerClusterName", "former"),
    ("brokerName", "broker-former"),
    ("namesrvAddr", "192.0.2.1:9876"),
    ("brokerIP2", "192.0.2.2"),
    ("haMasterAddress", "192.0.2.3:10912"),
    ("dLegerGroup", "former"),
    ("dLegerPeers", "n0-192.0.2.4:10912;n1-192.0.2.5:10912;n2-192.0.2.6:10912"),
    ("dLegerSelfId", "n1"),
    ("preferredLeaderId", "n2"),
    ("clusterSecret", "the-former-secret-of-this-cluster"),
    ("zoneName", "former"),
    ("siteName", "former"),
    ("deleteWhen", "16"),
    ("tierUrl", "s3://tier/former"),
    ("tierEndpoint", "http://192.0.2.7:9000"),
    ("tierCredentialsFile", "/former-credentials"),
    ("tierRegion", "eu-west-1"),
];

/// The prefixes of the keys that are not generated, with the reason.
const NOT_GENERATED: &[(&[&str], &str)] = &[
    (
        &["storePath", "storeCheckpoint", "abortFile"],
        "the binary resolves the paths on the real machine; `stores.rs` confuses whole stores",
    ),
    (
        &["rocketmqHome", "clusterSecretFile", "tierCaFile"],
        "the value is a path on the real machine",
    ),
    (
        &["tls.", "useTLS", "proxyProtocol"],
        "the binary applies the key to the real network, below the runtime traits",
    ),
    (
        &["acl", "auth", "initAuth", "innerClientAuth", "migrateAuth"],
        "the binary resolves the account files on the real machine",
    ),
    (&["directIo"], "direct I/O is below the `Disk` trait"),
    (
        &[
            "flush",
            "commit",
            "transientStore",
            "syncFlush",
            "unflushed",
            "brokerRole",
            "inSync",
            "minInSync",
            "totalReplicas",
            "allAck",
            "disk",
            "cleanFile",
            "deleteCommitLog",
            "tierLocalTime",
            "tierDeleteDelay",
        ],
        "the key selects the durability or the retention that the checks require",
    ),
    (
        &[
            "bindAddress",
            "brokerIP1",
            "advertisedPort",
            "listenPort",
            "haListenPort",
            "vipPort",
            "grpc",
            "metrics",
        ],
        "the workloads and the faults identify a broker by its addresses",
    ),
    (
        &[
            "accessMessage",
            "autoCreate",
            "brokerFastFailure",
            "brokerPermission",
            "cold",
            "configBlackList",
            "consumerStall",
            "default",
            "dLegerWriteNames",
            "duplicate",
            "enableProperty",
            "longPolling",
            "maxHashSlot",
            "maxIndex",
            "maxMessage",
            "maxMsgs",
            "maxTransfer",
            "message",
            "notify",
            "osPageCache",
            "pop",
            "pull",
            "regionId",
            "reject",
            "rocketmq.",
            "send",
            "shortPolling",
            "slaveRead",
            "storeReply",
            "trace",
            "transaction",
            "waitForJoin",
            "waitTime",
            "warm",
        ],
        "the key configures the handling of requests, for which the checks know one value per run",
    ),
];

/// Returns the keys that take effect in a simulated broker.
fn inventory() -> Vec<&'static Key> {
    let mut keys =
        Vec::from_iter(known::keys(Role::Broker).filter(|key| key.effect == Effect::Supported));
    for prefix in NOT_GENERATED.iter().flat_map(|(prefixes, _)| *prefixes) {
        keys.retain(|key| !key.name.starts_with(prefix));
    }
    keys
}

/// Returns the plausible former values of a key that has the value `current`.
fn outdated_values(key: &Key, current: &str) -> Vec<String> {
    let mut values: Vec<String> = match key.kind {
        Kind::Flag => ["true", "false"].map(str::to_owned).into(),
        Kind::Choice(words) => words.iter().map(ToString::to_string).collect(),
        Kind::Number { least, most } => {
            let number = current.parse().ok().filter(|number| *number > 0).unwrap_or(20_000_i64);
            [number / 10, number / 2, number * 2]
                .map(|value| value.clamp(least, most).to_string())
                .into()
        }
        Kind::Text => {
            let own = OUTDATED_TEXTS.iter().filter(|(name, _)| *name == key.name);
            return own.map(|(_, value)| (*value).to_owned()).collect();
        }
    };
    values.retain(|value| value != current);
    values
}

/// Restarts the target with a wrong file, and later with its correct file.
pub(crate) async fn run(operator: &Operator<'_>) -> Step {
    let node = &operator.node;
    let peers = steps::peers(operator);
    if !peers.is_empty() && operator.rng.chance(0.4) {
        let lagging = operator.pick(&peers);
        operator.log(&lagging, "is down before the mistake");
        operator.director().switch_off(&lagging);
        operator.sleep(LAG_TIME).await;
        operator.director().switch_on(&lagging, None);
    }
    let correct = steps::correct_config(operator, node);
    let file = spoil(operator, ConfigFile::of(&correct));
    operator.director().switch_off(node);
    let parsed = file.apply(node, correct.clone());
    let started_ms = operator.control.now_true_ms();
    let is_slave = |config: &BrokerConfig| config.role == broker::Role::Slave;
    let is_second_master = !steps::is_member(operator)
        && is_slave(&correct)
        && parsed.as_ref().is_ok_and(|wrong| !is_slave(wrong));
    match parsed {
        Ok(wrong) => {
            start(operator, wrong, &correct);
            steps::endure(operator).await;
            operator.director().switch_off(node);
            steps::block_clients(operator, node, false);
        }
        Err(error) => operator.log(node, &format!("refuses its file: {error}")),
    }
    steps::correct(operator, slice::from_ref(node)).await;
    if is_second_master {
        operator.director().replace_mistaken_master(node, started_ms);
    }
    Ok(())
}

fn start(operator: &Operator<'_>, mut wrong: BrokerConfig, correct: &BrokerConfig) {
    let node = &operator.node;
    let is_single = wrong.ha_listen.is_none();
    if is_single && correct.ha_listen.is_some() {
        operator.report(node, "detached_replica", "it runs as a single broker");
        operator.director().observer.detached(node.name(), operator.strike.lasts);
    }
    // A file determines the retention unless a replicated log has recorded another value.
    if is_single || !steps::has_closed_segment(operator) {
        wrong.store.retention.reserved_ms = correct.store.retention.reserved_ms;
    }
    // The model has no log for a response under another name.
    if wrong.name != correct.name || wrong.cluster != correct.cluster {
        wrong.namesrv.clear();
        steps::block_clients(operator, node, true);
    }
    operator.director().switch_on(node, Some(wrong));
}

/// Returns `file` with a mistake in one line, in one section or in many lines.
fn spoil(operator: &Operator<'_>, mut file: ConfigFile) -> ConfigFile {
    let node = &operator.node;
    let correct = file.clone();
    let neighbour = operator.pick_other(operator.brokers(), node);
    let other = operator.config(&neighbour).map_or(file.clone(), |config| ConfigFile::of(&config));
    let class = match operator.rng.below(4) {
        0 | 1 => {
            let keys = select_lines(operator, &file);
            file.0.retain(|line| !keys.contains(&line.key));
            "omitted_setting"
        }
        2 => {
            let mut differing = ConfigFile([&file.0[..], &other.0].concat());
            differing.0.retain(|line| file.get(line.key) != other.get(line.key));
            let keys = select_lines(operator, &differing);
            file.0.retain(|line| !keys.contains(&line.key));
            file.0.extend(other.0.into_iter().filter(|line| keys.contains(&line.key)));
            "copied_setting"
        }
        _ => {
            file = make_outdated(operator, file);
            "outdated_setting"
        }
    };
    let removed = correct.0.iter().filter(|line| file.get(line.key).is_none());
    let mut changes = Vec::from_iter(removed.map(|line| format!("no {}", line.key)));
    let added = file.0.iter().filter(|line| correct.get(line.key) != Some(&line.value));
    changes.extend(added.map(|line| format!("{}={}", line.key, line.value)));
    operator.report(node, class, &changes.join(", "));
    file
}

/// Returns the keys of one line, of one section, or of a random half of the sections.
fn select_lines(operator: &Operator<'_>, file: &ConfigFile) -> Vec<&'static str> {
    let mut sections = Vec::from_iter(file.0.iter().map(|line| line.section));
    sections.dedup();
    if sections.is_empty() {
        return Vec::new();
    }
    let first = operator.pick(&sections);
    match operator.rng.below(5) {
        0 => return vec![operator.pick(&file.0).key],
        1..=3 => sections = vec![first],
        _ => sections.retain(|section| *section == first || operator.rng.chance(0.5)),
    }
    file.0.iter().filter(|line| sections.contains(&line.section)).map(|line| line.key).collect()
}

fn make_outdated(operator: &Operator<'_>, mut file: ConfigFile) -> ConfigFile {
    let all = inventory();
    let present = Vec::from_iter(all.iter().copied().filter(|key| file.get(key.name).is_some()));
    let (keys, count) = operator.pick(&[(&present, 1), (&all, 2), (&all, 5)]);
    for _ in 0..count {
        let key = operator.pick(keys);
        let value = operator.pick(&outdated_values(key, file.get(key.name).unwrap_or(key.default)));
        file = file.with(Section::Storage, key.name, value);
    }
    file
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_setting_is_generated_or_listed_with_a_reason() {
        for key in inventory() {
            let values = outdated_values(key, key.default);
            assert!(!values.is_empty(), "add {} to OUTDATED_TEXTS or NOT_GENERATED", key.name);
            assert!(values.iter().all(|value| key.parse(value).is_ok()), "{key:?}: {values:?}");
        }
        let listed = NOT_GENERATED.iter().flat_map(|(prefixes, _)| *prefixes);
        for prefix in listed.chain(OUTDATED_TEXTS.iter().map(|(name, _)| name)) {
            assert!(known::keys(Role::Broker).any(|key| key.name.starts_with(prefix)), "{prefix}");
        }
    }
}
