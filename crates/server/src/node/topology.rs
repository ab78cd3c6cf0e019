//! Derives the configurations of a standalone server's additional brokers from its first broker.

use std::collections::BTreeMap;

use broker::{BrokerConfig, Peers, Role};
use store::StorePaths;

use super::startup::free_ports;
use crate::config::Settings;
use crate::config::address::Address;
use crate::config::broker::{ELECTION_TICK_MS, member_number};
use crate::failure::Failure;

/// The subdirectory of the master's store that contains the slave's store.
const SLAVE_DATA: &str = "slave";

/// The number and roles of the brokers in a standalone server.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) enum Topology {
    /// One broker.
    #[default]
    Single,
    /// A master and a slave.
    MasterSlave,
    /// A replica group with this many voters.
    ReplicaGroup(u16),
}

/// The settings that apply to the replica group of a standalone server.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct GroupSettings {
    write_names: bool,
    preferred: Option<u64>,
}

impl Topology {
    /// Reads the settings of the replica group, if the topology has one.
    pub(super) fn group_settings(self, settings: &Settings) -> Result<GroupSettings, Failure> {
        let Self::ReplicaGroup(count) = self else { return Ok(GroupSettings::default()) };
        let name = settings.text("preferredLeaderId");
        let preferred = member_number(&name).filter(|number| *number <= u64::from(count));
        if preferred.is_none() && !name.is_empty() {
            let cause = format!("{name}: expected a member from n0 to n{}", count - 1);
            return Err(settings.refuse("preferredLeaderId", &cause).into());
        }
        Ok(GroupSettings { write_names: settings.flag("dLegerWriteNames"), preferred })
    }

    /// Adapts `first` to the topology, and returns the additional brokers, each with the name of
    /// its store subdirectory.
    pub(super) fn expand(
        self,
        first: &mut BrokerConfig,
        group: GroupSettings,
    ) -> Result<Vec<(String, BrokerConfig)>, Failure> {
        match self {
            Self::Single => Ok(Vec::new()),
            Self::MasterSlave => Ok(vec![(SLAVE_DATA.to_owned(), add_slave(first)?)]),
            Self::ReplicaGroup(count) => replica_group(first, count, group),
        }
    }
}

/// Makes `first` one of `count` voters, and returns the other voters with their subdirectories.
fn replica_group(
    first: &mut BrokerConfig,
    count: u16,
    group: GroupSettings,
) -> Result<Vec<(String, BrokerConfig)>, Failure> {
    let mut members = local_brokers(first, count)?;
    let addresses = members.iter().filter_map(|member| member.ha_listen.clone());
    let addresses: BTreeMap<u64, String> = (1..).zip(addresses).collect();
    for (own, member) in (1..).zip(&mut members) {
        member.peers = Some(Peers {
            group: member.name.clone(),
            own,
            addresses: addresses.clone(),
            preferred: group.preferred,
            write_names: group.write_names,
            tick_ms: ELECTION_TICK_MS,
        });
    }
    let others = members.split_off(1);
    *first = members.remove(0);
    Ok((2..).map(|number| format!("member-{number}")).zip(others).collect())
}

/// Returns the configuration of a slave for `master`. The master becomes a `SYNC_MASTER` unless the
/// user has configured its replication.
fn add_slave(master: &mut BrokerConfig) -> Result<BrokerConfig, Failure> {
    let mut pair = local_brokers(master, 2)?;
    let (slave, first) = (pair.remove(1), pair.remove(0));
    (master.listen, master.advertise) = (first.listen, first.advertise);
    if master.ha_listen.is_none() {
        master.role = Role::SyncMaster;
        master.ha_listen = first.ha_listen;
    }
    master.ha_optional = false;
    Ok(BrokerConfig {
        role: Role::Slave,
        id: 1,
        configured_id: 1,
        ha_master: master.ha_listen.clone(),
        ha_optional: false,
        ..slave
    })
}

/// Returns `count` variants of `first` that can run side by side on this machine.
///
/// Each broker's client port is 10 higher than the previous broker's, and its replication port is
/// the next port. If `first` listens on port 0, free ports are chosen here instead, because the
/// brokers need each other's ports before they start.
fn local_brokers(first: &BrokerConfig, count: u16) -> Result<Vec<BrokerConfig>, Failure> {
    let listen = Address::parse(&first.listen);
    let port = listen.as_ref().ok().and_then(|listen| listen.port.parse::<u16>().ok());
    let (Ok(listen), Some(port @ 0..=65_000)) = (listen, port) else {
        return Err(Failure::new("no ports are available above the first broker's port")
            .remedy("pass --listen HOST:PORT with a port from 0 to 65000"));
    };
    let ports = match port {
        0 => free_ports(2 * usize::from(count))?,
        _ => (0..count).flat_map(|number| [port + 10 * number, port + 10 * number + 1]).collect(),
    };
    let at = |port: u16| Address::new(&listen.host, &port.to_string()).to_string();
    let brokers = ports.chunks(2).enumerate().map(|(number, ports)| {
        let mut broker = BrokerConfig {
            listen: at(ports[0]),
            ha_listen: Some(at(ports[1])),
            // The replicas run on one machine, so no NAT separates them.
            ha_advertise_port: None,
            metrics_listen: add_to_port(first.metrics_listen.as_deref(), number as u16),
            grpc_listen: add_to_port(first.grpc_listen.as_deref(), 10 * number as u16),
            ..first.clone()
        };
        if number > 0 {
            // Path overrides apply only to the first broker.
            broker.store.paths = StorePaths::default();
        }
        if let Some(advertised) = &mut broker.advertise
            && let Some((host, first_port)) = advertised.rsplit_once(':')
        {
            // With `advertisedPort`, the advertised ports are as far apart as the listen ports.
            let mapped = first_port.parse::<u16>().ok().filter(|_| port > 0);
            let mapped = mapped.and_then(|mapped| mapped.checked_add(ports[0] - port));
            *advertised = format!("{host}:{}", mapped.unwrap_or(ports[0]));
        }
        broker
    });
    Ok(brokers.collect())
}

/// Returns `address` with its port increased by `increment`.
fn add_to_port(address: Option<&str>, increment: u16) -> Option<String> {
    let address = Address::parse(address?).ok()?;
    let port = address.port.parse::<u16>().ok()?;
    // Port 0 selects any free port, so it needs no increment.
    let port = if port == 0 { 0 } else { port.checked_add(increment)? };
    Some(Address::new(&address.host, &port.to_string()).to_string())
}

#[cfg(test)]
mod tests {
    use store::StoreConfig;

    use super::*;

    fn listening_on(address: &str) -> BrokerConfig {
        BrokerConfig {
            listen: address.to_owned(),
            ..BrokerConfig::new("b", StoreConfig::default())
        }
    }

    #[test]
    fn every_member_has_the_settings_of_the_group() {
        let mut first = listening_on("127.0.0.1:10911");
        let group = GroupSettings { write_names: false, preferred: Some(2) };
        let others = Topology::ReplicaGroup(3).expand(&mut first, group).unwrap();
        for member in others.into_iter().map(|(_, member)| member).chain([first]) {
            let peers = member.peers.unwrap();
            assert_eq!((peers.write_names, peers.preferred), (false, Some(2)));
        }
    }

    #[test]
    fn slave_ports_are_ten_above_the_master_ports() {
        let mut master = listening_on("127.0.0.1:10911");
        let (directory, slave) =
            Topology::MasterSlave.expand(&mut master, GroupSettings::default()).unwrap().remove(0);
        assert_eq!((master.role, master.listen.as_str()), (Role::SyncMaster, "127.0.0.1:10911"));
        assert_eq!((directory.as_str(), slave.listen.as_str()), ("slave", "127.0.0.1:10921"));
        assert_eq!(slave.ha_master.as_deref(), Some("127.0.0.1:10912"));
    }

    #[test]
    fn advertised_ports_keep_their_distance_from_the_listen_ports() {
        let advertise = Some("10.0.0.1:30911".to_owned());
        let first = BrokerConfig { advertise, ..listening_on("127.0.0.1:10911") };
        let brokers = local_brokers(&first, 2).unwrap().into_iter();
        let advertised: Vec<String> = brokers.filter_map(|broker| broker.advertise).collect();
        assert_eq!(advertised, ["10.0.0.1:30911", "10.0.0.1:30921"]);
    }

    #[test]
    fn port_zero_gives_every_replica_distinct_free_ports() {
        let brokers = local_brokers(&listening_on("127.0.0.1:0"), 3).unwrap();
        let addresses = brokers.into_iter().flat_map(|it| [it.listen, it.ha_listen.unwrap()]);
        let addresses: std::collections::BTreeSet<String> = addresses.collect();
        assert!(addresses.len() == 6 && !addresses.contains("127.0.0.1:0"), "{addresses:?}");
    }
}
