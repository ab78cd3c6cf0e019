//! A replica group of three brokers, and the faults that the test injects into it.

use std::process::Command;

use anyhow::{Result, bail};

use super::network::Network;
use crate::harness::hotfire::Cluster;
use crate::harness::process::Process;
use crate::harness::{Harness, ports, wait, workspace};

pub(super) const BROKERS: usize = 3;
/// The `shutdownDrainTime` of the systemd unit and the Helm chart.
const DRAIN_TIME_MS: u64 = 35_000;

/// A way to make the leader unavailable.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Fault {
    Killed,
    Paused,
    Partitioned,
}

impl Fault {
    pub(super) fn parse(name: &str) -> Result<Self> {
        match [Self::Killed, Self::Paused, Self::Partitioned].iter().find(|it| it.name() == name) {
            Some(&fault) => Ok(fault),
            None => bail!("HOW: expected killed, paused or cut, but got {name}"),
        }
    }

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Killed => "killed",
            Self::Paused => "paused",
            Self::Partitioned => "cut",
        }
    }
}

/// The broker implementation under test.
pub(super) enum Server {
    Hotfire { duplicate_window_ms: u64 },
    RocketMq { version: String },
}

pub(super) struct Group<'a> {
    pub(super) cluster: Cluster,
    harness: &'a Harness,
    network: Network,
    server: &'a Server,
    /// The client port of each broker.
    ports: [u16; BROKERS],
    brokers: Vec<Process<'a>>,
    namesrv: Process<'a>,
}

impl<'a> Group<'a> {
    /// Starts a name server and the brokers.
    pub(super) fn start(
        harness: &'a Harness,
        network: Network,
        server: &'a Server,
    ) -> Result<Self> {
        let cluster = Cluster::new(format!("{}:{}", network.host_address(), ports::allocate()?))?;
        let mut command = cluster.name_server(&harness.scratch().join("namesrv"));
        let mut namesrv = harness.spawn("namesrv", &mut command)?;
        namesrv.await_ready(|| Ok(std::net::TcpStream::connect(&cluster.namesrv).is_ok()))?;
        let ports = [ports::allocate()?, ports::allocate()?, ports::allocate()?];
        let brokers = Vec::new();
        let mut group = Self { cluster, harness, network, server, ports, brokers, namesrv };
        group.brokers = (0..BROKERS).map(|it| group.start_broker(it)).collect::<Result<_>>()?;
        Ok(group)
    }

    /// Waits until a leader and two followers have registered, and returns the leader's index.
    pub(super) fn await_full_group(&mut self) -> Result<usize> {
        wait::until_some("a leader with two followers", wait::TIMEOUT, || {
            self.namesrv.ensure_running()?;
            self.brokers.iter_mut().try_for_each(Process::ensure_running)?;
            let (leader, registered) = self.registrations()?;
            Ok(leader.filter(|_| registered == BROKERS))
        })
    }

    /// Waits until a broker other than `old` has registered as the leader.
    pub(super) fn await_new_leader(&self, old: usize) -> Result<()> {
        wait::until(&format!("another broker to replace n{old}"), wait::TIMEOUT, || {
            Ok(self.registrations()?.0.is_some_and(|leader| leader != old))
        })
    }

    /// Stops a broker with SIGTERM, waits for its drain, and starts it again.
    pub(super) fn restart(&mut self, broker: usize) -> Result<()> {
        self.brokers[broker].stop()?;
        self.brokers[broker] = self.start_broker(broker)?;
        Ok(())
    }

    pub(super) fn inject(&mut self, fault: Fault, broker: usize) -> Result<()> {
        match fault {
            Fault::Killed => self.brokers[broker].kill(),
            Fault::Paused => self.brokers[broker].pause(),
            Fault::Partitioned => self.network.set_connected(broker, false),
        }
    }

    pub(super) fn heal(&mut self, fault: Fault, broker: usize) -> Result<()> {
        match fault {
            Fault::Killed => self.start_broker(broker).map(|it| self.brokers[broker] = it),
            Fault::Paused => self.brokers[broker].resume(),
            Fault::Partitioned => self.network.set_connected(broker, true),
        }
    }

    /// Returns the leader that the name server knows, and the number of registered brokers.
    fn registrations(&self) -> Result<(Option<usize>, usize)> {
        let mut brokers = self.cluster.query(&["cluster"])?;
        let is_member = |address: &str| (0..BROKERS).any(|it| address == self.address(it, 0));
        brokers.retain(|it| it["id"].is_number() && it["address"].as_str().is_some_and(is_member));
        let leader = brokers.iter().find(|broker| broker["id"] == 0).and_then(|leader| {
            (0..BROKERS).find(|&broker| leader["address"] == self.address(broker, 0))
        });
        Ok((leader, brokers.len()))
    }

    /// Returns a broker's address, with `offset` added to its client port.
    fn address(&self, broker: usize, offset: u16) -> String {
        format!("{}:{}", self.network.broker_address(broker), self.ports[broker] + offset)
    }

    fn start_broker(&self, broker: usize) -> Result<Process<'a>> {
        let name = format!("n{broker}");
        let data = self.harness.scratch().join(&name);
        let peers: Vec<_> =
            (0..BROKERS).map(|it| format!("n{it}-{}", self.address(it, 5))).collect();
        let mut settings = vec![
            "brokerName=drill".to_owned(),
            "enableDLegerCommitLog=true".to_owned(),
            "dLegerGroup=drill".to_owned(),
            format!("dLegerPeers={}", peers.join(";")),
            format!("dLegerSelfId={name}"),
        ];
        let command = match self.server {
            Server::Hotfire { duplicate_window_ms } => {
                settings.push(format!("duplicateSendWindow={duplicate_window_ms}"));
                settings.push(format!("shutdownDrainTime={DRAIN_TIME_MS}"));
                self.cluster.server("broker", &data, &self.address(broker, 0), &settings)
            }
            Server::RocketMq { version } => {
                let (host, port) = (self.network.broker_address(broker), self.ports[broker]);
                let mut command = Command::new("env");
                command.arg(format!("VERSION={version}")).arg("HEAP=512m");
                command.arg(format!("XTASK={}", std::env::current_exe()?.display()));
                // The script also starts a name server, which is unused here.
                command.arg(workspace::root().join("ci/interop/rocketmq")).arg(data);
                command.args([port + 8, port].map(|port| port.to_string())).args(settings);
                command.arg(format!("namesrvAddr={}", self.cluster.namesrv));
                command.args([format!("brokerIP1={host}"), format!("bindAddress={host}")]);
                command
            }
        };
        self.harness.spawn(&name, &mut self.network.enter(broker, command))
    }
}
