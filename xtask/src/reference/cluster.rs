//! Starts the reference cluster, and owns its processes.

use std::fs;
use std::net::TcpListener;
use std::path::Path;

use anyhow::{Context, Result, ensure};

use super::bucket::{self, Bucket};
use super::cli::{Cli, SETUP, capture};
use super::host::{self, Host};
use super::teams::{self, Account};
use crate::harness::{Harness, wait};

pub(crate) const BROKER_NAME: &str = "broker-a";

/// The `apply` file, relative to [`Cli::directory`].
pub(crate) const DEFINITION_FILE: &str = "teams.yaml";

/// The variable in which `ci/host-names` passes the domain of its names.
const HOSTS_DOMAIN: &str = "HOSTS_DOMAIN";

/// The additions to the settings of `cluster init`. The last two tolerate a nearly full disk.
const SETTINGS: [&str; 4] = [
    "autoCreateTopicEnable=false",
    "autoCreateSubscriptionGroup=false",
    "diskSpaceWarningLevelRatio=0.99",
    "cleanFileForciblyEnable=false",
];

/// The running cluster. Dropping it kills its processes.
pub(crate) struct Reference<'a> {
    pub(crate) harness: &'a Harness,
    pub(crate) cli: Cli,
    /// The nodes, in the order of their member ids.
    pub(crate) nodes: Vec<Host<'a>>,
    pub(crate) gateway: Host<'a>,
    /// The further gateways, and the nodes of further replica groups.
    pub(crate) added: Vec<Host<'a>>,
    /// The nodes of the standby site, beginning with the counterparts of `nodes`.
    pub(crate) standby: Vec<Host<'a>>,
    pub(crate) subnet: Subnet,
    pub(crate) bucket: Bucket<'a>,
}

impl<'a> Reference<'a> {
    /// Starts the cluster with additional broker settings, and waits until it is healthy.
    pub(crate) fn start(harness: &'a Harness, settings: &[&str]) -> Result<Self> {
        Self::start_release(harness, settings, None)
    }

    /// Like [`Reference::start`], but `old_binary` writes the directories and runs the hosts.
    pub(crate) fn start_release(
        harness: &'a Harness,
        settings: &[&str],
        old_binary: Option<&Path>,
    ) -> Result<Self> {
        let mut cli = Cli::new(harness)?;
        if let Some(binary) = old_binary {
            cli.host_binary = std::path::absolute(binary)?;
        }
        let bucket = Bucket::start(harness)?;
        let mut subnet = Subnet::reserve()?;
        let gateway_ip = subnet.next_ip();
        let ips = [(); 3].map(|()| subnet.next_ip());

        let mut init = cli.command_of(
            &cli.host_binary,
            Account::Operator,
            &["cluster", "init", "--out", SETUP],
        );
        init.args(&ips).args(["--name", &Account::Operator.name(), "--gateway", &gateway_ip]);
        // Linux gives every outgoing loopback connection this source address.
        capture(init.args(["--gateway-source", "127.0.0.1"]).env_remove("HOTFIRE_CONTEXT"))?;

        let source = cli.setup_path(&format!("gateway-{gateway_ip}"));
        let gateway = Host::install(harness, &gateway_ip, &source)?;
        let [nodes, added, standby] = Default::default();
        let mut cluster = Self { harness, cli, nodes, gateway, added, standby, subnet, bucket };
        for ip in &ips {
            let source = cluster.cli.setup_path(ip);
            add_settings(&source, &cluster.bucket, settings)?;
            cluster.nodes.push(cluster.start_node(ip, &source)?);
        }
        cluster.await_healthy()?;
        cluster.gateway.start(&cluster.cli)?;
        cluster.create_teams()?;
        cluster.await_healthy()?;
        Ok(cluster)
    }

    /// Copies the directory that the operator has prepared for `ip`, and starts its node.
    pub(crate) fn start_node(&self, ip: &str, source: &Path) -> Result<Host<'a>> {
        let mut node = Host::install(self.harness, ip, source)?;
        host::write_private(&node.directory.join(bucket::CREDENTIALS_FILE), bucket::CREDENTIALS)?;
        node.start(&self.cli)?;
        Ok(node)
    }

    /// Returns all nodes and gateways.
    pub(crate) fn hosts(&self) -> impl Iterator<Item = &Host<'a>> {
        self.nodes.iter().chain([&self.gateway]).chain(&self.added).chain(&self.standby)
    }

    /// Restarts the selected hosts one at a time, and continues as soon as `cluster check` passes.
    pub(crate) fn restart(&mut self, is_selected: impl Fn(&Host<'a>) -> bool) -> Result<()> {
        let further = self.added.iter_mut().chain(&mut self.standby);
        let hosts = self.nodes.iter_mut().chain([&mut self.gateway]).chain(further);
        for host in hosts.filter(|host| is_selected(host)) {
            host.restart(&self.cli)?;
            wait::until_ok("the host to rejoin", || self.cli.run(&["cluster", "check"]))?;
        }
        Ok(())
    }

    fn create_teams(&self) -> Result<()> {
        for account in Account::of_teams() {
            self.save_key(account, &random_secret())?;
        }
        fs::write(self.cli.directory.join(DEFINITION_FILE), teams::DEFINITION)?;
        self.cli.run(&["apply", DEFINITION_FILE]).map(drop)
    }

    /// Writes a key to the account's secret file and context, without sending it to the cluster.
    pub(crate) fn save_key(&self, account: Account, key: &str) -> Result<()> {
        let name = account.name();
        let file = self.cli.secret_file(account);
        host::write_private(&file, key)?;
        let mut command = self.cli.command(Account::Operator, &["context", "add", &name]);
        command.args(["-n", &self.namesrv(), "--access-key", &name]);
        command.arg("--secret-file").arg(file).arg("--tls-config").arg(self.cli.tls_config());
        capture(&mut command).map(drop)
    }

    /// Waits until `cluster check` has no finding.
    pub(crate) fn await_healthy(&self) -> Result<()> {
        wait::until_ok("a healthy cluster", || {
            let findings = self.cli.run(&["cluster", "check", "--json"])?;
            ensure!(findings.is_empty(), "`cluster check` reports {findings}");
            Ok(())
        })
    }

    /// Returns the index of the node that `hotfire cluster` shows as the leader.
    pub(crate) fn leader(&self) -> Result<usize> {
        let address = self.leader_address(BROKER_NAME)?;
        let index = self.nodes.iter().position(|node| address == node.broker_address());
        index.with_context(|| format!("the leader {address} is not a node of this cluster"))
    }

    /// Returns the address that `hotfire cluster` shows for the leader of the broker `name`.
    pub(crate) fn leader_address(&self, name: &str) -> Result<String> {
        let brokers = self.cli.query(&["cluster"])?;
        let leader =
            brokers.iter().find(|broker| broker["broker"] == name && broker["role"] == "leader");
        let address = leader.and_then(|leader| leader["address"].as_str());
        address.map(str::to_owned).with_context(|| format!("{name} has no leader"))
    }

    /// Returns the nodes of the first replica group at both sites.
    fn first_group(&self) -> impl Iterator<Item = &Host<'a>> {
        self.nodes.iter().chain(self.standby.iter().take(self.nodes.len()))
    }

    pub(crate) fn namesrv(&self) -> String {
        Vec::from_iter(self.first_group().map(Host::namesrv_address)).join(";")
    }

    pub(crate) fn grpc_endpoints(&self) -> String {
        Vec::from_iter(self.first_group().map(Host::grpc_address)).join(";")
    }

    pub(crate) fn gateway_address(&self) -> String {
        self.gateway.gateway_address()
    }
}

/// Adds the reference cluster's settings and `extra` to a directory that `cluster init` wrote.
pub(crate) fn add_settings(directory: &Path, bucket: &Bucket<'_>, extra: &[&str]) -> Result<()> {
    let file = directory.join("broker.conf");
    for setting in bucket.settings() {
        host::configure(&file, &setting)?;
    }
    SETTINGS.iter().chain(extra).try_for_each(|setting| host::configure(&file, setting))
}

/// Returns a secret for a test cluster. The generator is not cryptographic.
pub(crate) fn random_secret() -> String {
    format!("{:032x}", fastrand::u128(..))
}

/// A block of loopback addresses, so that concurrent clusters can all use the default ports.
pub(crate) struct Subnet {
    /// The text before a host's number.
    prefix: String,
    /// The text after a host's number, which is empty for an IP address.
    suffix: String,
    next_host: u8,
    /// Keeps other clusters from selecting this block.
    _reservation: TcpListener,
}

impl Subnet {
    fn reserve() -> Result<Self> {
        let attempt = |_| {
            let (prefix, suffix) = match std::env::var(HOSTS_DOMAIN) {
                Ok(domain) => ("mq".to_owned(), format!(".{domain}")),
                Err(_) => {
                    (format!("127.{}.{}.", fastrand::u8(1..255), fastrand::u8(..)), String::new())
                }
            };
            let reservation = TcpListener::bind(format!("{prefix}1{suffix}:9876")).ok()?;
            Some(Self { prefix, suffix, next_host: 10, _reservation: reservation })
        };
        (0..10).find_map(attempt).context(
            "failed to reserve loopback addresses; use Linux, and stop any server on 0.0.0.0:9876",
        )
    }

    /// Returns an address that no host has used. Under `ci/host-names`, it is a host name.
    pub(crate) fn next_ip(&mut self) -> String {
        let ip = format!("{}{}{}", self.prefix, self.next_host, self.suffix);
        self.next_host += 1;
        ip
    }
}
