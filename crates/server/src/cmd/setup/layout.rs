//! The hosts and options of a cluster, which `operator/cluster.json` stores.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::Value;
use server_config::properties::with_value;

use super::host::Host;
use super::sites::Sites;
use crate::config::{Role, address, known};
use crate::failure::Failure;

pub(super) const LAYOUT: &str = "cluster.json";
/// The default broker name of the first replica group.
const BROKER_NAME: &str = "broker-a";
/// The name of the administrator's account and directory.
pub(super) const OPERATOR: &str = "operator";
pub(super) const NAMESRV_PORT: u16 = 9876;
pub(super) const GATEWAY_PORT: u16 = 9880;
pub(super) const BROKER_PORT: u16 = 10911;
pub(super) const PEER_PORT: u16 = 40911;

/// The keys that differ between hosts, or that the host list determines.
pub(super) const HOST_KEYS: [&str; 10] = [
    "bindAddress",
    "metricsPromExporterHost",
    "brokerIP1",
    "brokerIP2",
    "zoneName",
    "siteName",
    "brokerName",
    "namesrvAddr",
    "dLegerPeers",
    "dLegerSelfId",
];

/// The hosts of a replica group by member number, which is 0 for `n0`.
pub(super) type Group = BTreeMap<u32, Host>;

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Layout {
    /// The name of the context.
    pub(super) name: String,
    pub(super) id: String,
    /// The first replica group. Only its nodes run name servers, so further groups change no client.
    pub(super) nodes: Group,
    /// The broker name of the first replica group, if a joined cluster has used the default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) broker_name: Option<String>,
    /// The name servers of a joined cluster. The brokers also register there, which requires plaintext
    /// connections.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) join: Option<String>,
    /// The further replica groups by broker name.
    #[serde(default)]
    pub(super) groups: BTreeMap<String, Group>,
    /// The sites. The hosts of both sites are in `nodes` and `groups`.
    #[serde(default, skip_serializing_if = "Sites::is_empty")]
    pub(super) sites: Sites,
    pub(super) gateways: Vec<Host>,
    /// The addresses from which the gateways connect.
    pub(super) gateway_sources: Vec<String>,
    /// Whether the gateways are prepared for further groups. Those of version 0.3.0 are not.
    #[serde(default)]
    pub(super) gateway_auto_add_brokers: bool,
    /// The additional names in every certificate.
    pub(super) aliases: Vec<Host>,
    pub(super) allow_plaintext: bool,
    /// The additional settings of all brokers.
    #[serde(default)]
    pub(super) settings: BTreeMap<String, Value>,
    /// The unknown fields, which are kept.
    #[serde(flatten)]
    pub(super) unknown: BTreeMap<String, Value>,
}

/// A member of a replica group.
#[derive(Clone, PartialEq)]
pub(super) struct Member {
    pub(super) broker: String,
    pub(super) number: u32,
}

/// A node or a gateway.
#[derive(Clone, PartialEq)]
pub(super) struct Server {
    pub(super) host: Host,
    /// `None` for a gateway.
    pub(super) member: Option<Member>,
}

impl Server {
    pub(super) fn is_node(&self) -> bool {
        self.member.is_some()
    }

    pub(super) fn broker(&self) -> Option<&str> {
        self.member.as_ref().map(|member| member.broker.as_str())
    }

    pub(super) fn directory(&self) -> String {
        if self.is_node() { self.host.directory() } else { self.host.gateway_directory() }
    }
}

impl Layout {
    /// Returns the broker name of the first replica group.
    pub(super) fn first_broker(&self) -> &str {
        self.broker_name.as_deref().unwrap_or(BROKER_NAME)
    }

    /// Returns the name servers with which the brokers at `site` register. Those at that site come first.
    pub(super) fn registered_namesrv(&self, site: Option<&str>) -> String {
        let mut hosts = Vec::from_iter(self.nodes.values());
        hosts.sort_by_key(|host| self.sites.of(host) != site);
        let own = Vec::from_iter(hosts.iter().map(|host| host.with_port(NAMESRV_PORT))).join(";");
        self.join.as_ref().map_or_else(|| own.clone(), |old| format!("{own};{old}"))
    }

    /// Returns the cluster's own name servers.
    pub(super) fn namesrv(&self) -> String {
        Vec::from_iter(self.nodes.values().map(|host| host.with_port(NAMESRV_PORT))).join(";")
    }

    /// Returns the value of `dLegerPeers`.
    pub(super) fn peers(&self, broker: &str) -> String {
        let peers = self
            .group(broker)
            .map(|(number, host)| format!("n{number}-{}", host.with_port(PEER_PORT)));
        Vec::from_iter(peers).join(";")
    }

    pub(super) fn all_groups(&self) -> impl Iterator<Item = (&str, &Group)> {
        let further = self.groups.iter().map(|(name, group)| (name.as_str(), group));
        std::iter::once((self.first_broker(), &self.nodes)).chain(further)
    }

    pub(super) fn group(&self, broker: &str) -> impl Iterator<Item = (&u32, &Host)> {
        let group =
            if broker == self.first_broker() { Some(&self.nodes) } else { self.groups.get(broker) };
        group.into_iter().flatten()
    }

    pub(super) fn group_mut(&mut self, broker: &str) -> Result<&mut Group, Failure> {
        if broker == self.first_broker() {
            return Ok(&mut self.nodes);
        }
        self.groups.get_mut(broker).ok_or_else(|| {
            Failure::new(format!("{LAYOUT} has no replica group {broker}")).usage_error()
        })
    }

    pub(super) fn member(&self, host: &Host) -> Option<Member> {
        self.servers().into_iter().find(|server| server.host == *host)?.member
    }

    /// Returns all nodes, followed by all gateways.
    pub(super) fn servers(&self) -> Vec<Server> {
        let mut servers = Vec::new();
        for (broker, group) in self.all_groups() {
            for (number, host) in group {
                let member = Member { broker: broker.to_owned(), number: *number };
                servers.push(Server { host: host.clone(), member: Some(member) });
            }
        }
        servers
            .extend(self.gateways.iter().map(|host| Server { host: host.clone(), member: None }));
        servers
    }

    /// Returns the names in the certificate of `host`.
    pub(super) fn certified_names(&self, host: &Host) -> Vec<String> {
        std::iter::once(host).chain(&self.aliases).map(Host::to_string).collect()
    }

    /// Returns the settings as they appear in a configuration file.
    pub(super) fn settings(&self) -> impl Iterator<Item = (&str, String)> {
        self.settings.iter().map(|(key, value)| {
            (key.as_str(), value.as_str().map_or_else(|| value.to_string(), str::to_owned))
        })
    }

    /// Lets the brokers trust a gateway. `sources` are the values of `option`.
    pub(super) fn trust_gateway(
        &mut self,
        host: &Host,
        sources: &[String],
        option: &str,
    ) -> Result<(), Failure> {
        let sources = match host.ip() {
            _ if !sources.is_empty() => sources.to_vec(),
            // Connections between loopback addresses come from the primary loopback address.
            _ if self.nodes.values().all(Host::is_loopback) => vec!["127.0.0.0/8,::1".to_owned()],
            Some(ip) if !ip.is_loopback() => vec![ip.to_string()],
            _ => {
                return Err(Failure::new(format!(
                    "the source address of the gateway {host} is unknown"
                ))
                .because("brokers trust a gateway by its IP address, and no name is resolved")
                .remedy(format!("add {option} with the gateway's IP address"))
                .usage_error());
            }
        };
        for source in sources {
            if !self.gateway_sources.contains(&source) {
                self.gateway_sources.push(source);
            }
        }
        Ok(())
    }

    /// Fails if the layout cannot result in a working cluster.
    pub(super) fn check(&self) -> Result<(), Failure> {
        self.check_hosts()?;
        let first = self.first_broker();
        if self.groups.contains_key(first) {
            return Err(invalid(first, "the hosts of this group belong in \"nodes\""));
        }
        if !broker_names().any(|name| name == first) {
            return Err(invalid("brokerName", "expected a name from broker-a to broker-z"));
        }
        if let Some(old) = &self.join {
            name_servers(old).map_err(|cause| invalid("join", &cause))?;
            if !self.allow_plaintext {
                return Err(invalid("allowPlaintext", "\"join\" needs plaintext connections"));
            }
        }
        for (name, group) in self.all_groups() {
            let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
            if name.is_empty() || !name.bytes().all(is_plain) {
                return Err(invalid(name, "expected a broker name of letters, digits, -, _ or ."));
            }
            if group.is_empty() {
                return Err(invalid(name, "the replica group has no hosts"));
            }
        }
        for address in self.gateway_sources.iter().flat_map(|list| list.split(',')) {
            source(address.trim()).map_err(|cause| invalid(address, &cause))?;
        }
        self.check_sites()?;
        self.check_settings()
    }

    fn check_sites(&self) -> Result<(), Failure> {
        let is_node = |host: &Host| self.member(host).is_some();
        self.sites.check(is_node).map_err(|cause| invalid("sites", &cause))?;
        if self.sites.has_standby() && self.join.is_some() {
            return Err(Failure::new("a cluster that has joined RocketMQ cannot have a standby")
                .because("RocketMQ's name servers would route clients to the standby")
                .remedy(format!("complete the migration, and remove \"join\" from {LAYOUT} first"))
                .usage_error());
        }
        Ok(())
    }

    /// Fails if two hosts would share a directory, or could not reach each other.
    fn check_hosts(&self) -> Result<(), Failure> {
        let servers = self.servers();
        let has_loopback =
            servers.iter().any(|server| server.is_node() && server.host.is_loopback());
        let mut names = BTreeSet::new();
        for server in &servers {
            let host = &server.host;
            let problem = if server.directory() == OPERATOR {
                "has the name of the operator's directory; use its full name or its address"
            } else if !names.insert(server.directory()) {
                "is listed twice"
            } else if has_loopback && !host.is_loopback() {
                "cannot reach the loopback address of another host"
            } else {
                continue;
            };
            return Err(Failure::new(format!("the host {host} {problem}")).usage_error());
        }
        Ok(())
    }

    fn check_settings(&self) -> Result<(), Failure> {
        for (key, value) in self.settings() {
            let is_scalar =
                matches!(self.settings[key], Value::String(_) | Value::Number(_) | Value::Bool(_));
            if known::find(Role::Broker, key).is_none() {
                return Err(invalid(key, "unknown setting; `hotfire config` lists all keys"));
            }
            if HOST_KEYS.contains(&key) || key == "proxyProtocolTrustedAddresses" {
                return Err(invalid(key, "this setting depends on the hosts; edit their files"));
            }
            if !is_scalar || value.contains(char::is_control) {
                return Err(invalid(key, "expected a number, a Boolean or a string of one line"));
            }
            let line = with_value("", key, Some(&value));
            server_config::from_contents(Role::Broker, "", line.as_bytes())
                .map_err(|error| invalid(key, error.to_string().trim_start_matches(":1: ")))?;
        }
        Ok(())
    }
}

fn invalid(entry: &str, cause: &str) -> Failure {
    Failure::new(format!("the entry {entry:?} in {LAYOUT} is invalid")).because(cause).usage_error()
}

/// Returns the broker names in the order of their ports on a gateway.
pub(super) fn broker_names() -> impl Iterator<Item = String> + Clone {
    ('a'..='z').map(|letter| format!("broker-{letter}"))
}

/// Parses the name servers of a joined cluster.
pub(super) fn name_servers(text: &str) -> Result<String, String> {
    let addresses = address::list(text)?;
    if addresses.is_empty() || text.contains(char::is_control) {
        return Err("expected HOST:PORT addresses, separated by semicolons".to_owned());
    }
    Ok(addresses.join(";"))
}

/// Numbers the hosts of a new replica group.
pub(super) fn new_group(hosts: &[Host]) -> Result<Group, Failure> {
    let count = hosts.len();
    if count < 3 || count.is_multiple_of(2) {
        return Err(Failure::new(format!(
            "expected an odd number of hosts, at least 3, but got {count}"
        ))
        .because("3 voters survive one failure, and 5 voters survive two")
        .remedy("list 3 or 5 hosts, or run `hotfire standalone` on a single host")
        .usage_error());
    }
    Ok((0..).zip(hosts.iter().cloned()).collect())
}

/// Parses the source address of a gateway.
pub(super) fn source(text: &str) -> Result<String, String> {
    if text.is_empty()
        || !text.bytes().all(|byte| byte.is_ascii_hexdigit() || b".:/".contains(&byte))
    {
        return Err("expected an IP address or a CIDR block".to_owned());
    }
    text.parse::<acl::Addresses>().map(|_| text.to_owned()).map_err(|error| error.to_string())
}
