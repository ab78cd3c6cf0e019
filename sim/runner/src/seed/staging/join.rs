//! Starts a broker with an empty disk and one wrong setting, which attempts to join the cluster.

use broker::{BrokerConfig, Role};
use invariants::disk::LogScan;
use runtime::Rng;
use sim::Node;
use store::{ReplicationMode, StoreConfig};

use super::cluster::{Staging, replication_address};
use crate::seed::config::{BROKER_PORT, secret};
use crate::seed::operator::{Operator, Step};

pub(crate) const CLAIM: (&str, &str) = (
    "JOIN",
    "A new slave replicates a RocketMQ master's log and topics exactly and is not promoted with a \
     gap, and a misconfigured broker receives no records.",
);

/// An id that no replica of a run has.
const UNUSED_ID: u64 = 9;

/// Checks that the log of the misconfigured broker stays empty.
pub(crate) async fn run(operator: &Operator<'_>) -> Step {
    let existing = operator.config(&operator.node).expect("the precondition requires it");
    let staging = Staging::new(&operator.control, "newcomer", 1);
    let machine = &staging.machines[0];
    let mut config = slave_config(machine, &existing);
    let mistake = if existing.cluster_secret.is_some() && operator.rng.chance(0.6) {
        spoil_secret(&mut config, &existing, &operator.rng)
    } else {
        spoil_setting(&mut config, machine, &existing, &operator.rng)
    };
    let details = format!("{machine} has a wrong {mistake}");
    operator.report(&operator.node, "misconfigured_join", &details);
    staging.spawn_broker(machine, config);
    operator.sleep(operator.strike.lasts).await;
    match LogScan::of(&operator.control.disk_image(machine).cache).records.len() {
        0 => Ok(()),
        count => Err(format!("a broker with a wrong {mistake} received {count} records")),
    }
}

/// Returns the configuration of a slave on `machine` that has the names and file sizes of `master`.
pub(super) fn slave_config(machine: &Node, master: &BrokerConfig) -> BrokerConfig {
    let store = StoreConfig {
        copies: ReplicationMode::Followed,
        retention: Default::default(),
        pool: None,
        ..master.store.clone()
    };
    BrokerConfig {
        cluster: master.cluster.clone(),
        role: Role::Slave,
        id: UNUSED_ID as i64,
        configured_id: UNUSED_ID as i64,
        listen: format!("{}:{BROKER_PORT}", machine.ip()),
        ha_listen: Some(replication_address(machine)),
        ha_master: master.ha_listen.clone(),
        ..BrokerConfig::new(&master.name, store)
    }
}

/// Gives the broker no secret or a wrong secret. In a replica group, the broker uses the id of a
/// member, so that only the secret distinguishes it.
fn spoil_secret(config: &mut BrokerConfig, existing: &BrokerConfig, rng: &Rng) -> &'static str {
    config.cluster_secret = rng.chance(0.3).then(|| secret("the-secret-of-another-cluster"));
    if let Some(peers) = &existing.peers {
        config.id = peers.addresses.keys().find(|id| **id != peers.own).map_or(1, |id| *id as i64);
    }
    "cluster secret"
}

/// Gives the broker the right secret and another wrong setting, and returns that setting.
fn spoil_setting(
    config: &mut BrokerConfig,
    machine: &Node,
    existing: &BrokerConfig,
    rng: &Rng,
) -> &'static str {
    config.cluster_secret.clone_from(&existing.cluster_secret);
    if let Some(mut peers) = existing.peers.clone().filter(|_| rng.chance(0.7)) {
        // The broker either claims the id of a member, or lists itself as an additional member.
        if rng.chance(0.5) {
            peers.own = UNUSED_ID;
        }
        peers.addresses.insert(peers.own, replication_address(machine));
        config.peers = Some(peers);
    }
    match rng.below(3) {
        0 => {
            config.store.segment_size *= 2;
            "segment size"
        }
        1 if existing.peers.is_some() => "membership",
        _ => {
            config.cluster = "OtherCluster".to_owned();
            "cluster name"
        }
    }
}
