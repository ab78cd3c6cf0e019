//! The network of the election test: plain loopback, or one network namespace per broker.

use std::process::Command;

use anyhow::{Context, Result};

use crate::harness::{Harness, workspace};

pub(super) enum Network {
    /// All processes use 127.0.0.1, and no broker can be partitioned.
    Loopback,
    /// Each broker has a namespace with a veth link to a bridge on the subnet `10.77.SUBNET.0/24`.
    Bridged { subnet: u8 },
}

impl Network {
    /// Creates the bridge and a namespace for each broker. The harness deletes them at exit.
    pub(super) fn bridged(harness: &Harness, brokers: usize) -> Result<Self> {
        let subnet = fastrand::u8(1..250);
        let (network, bridge) = (Self::Bridged { subnet }, format!("hf{subnet}"));
        ip(&["link", "add", &bridge, "type", "bridge"]).context(
            "failed to create a network bridge, which needs root and iproute2; \
             set HOW=\"killed paused\" to test without partitions",
        )?;
        harness.run_at_exit(&["ip", "link", "del", &bridge]);
        ip(&["addr", "add", &format!("{}/24", network.host_address()), "dev", &bridge])?;
        ip(&["link", "set", &bridge, "up"])?;
        for broker in 0..brokers {
            let (name, address) = (namespace(subnet, broker), network.broker_address(broker));
            ip(&["netns", "add", &name])?;
            harness.run_at_exit(&["ip", "netns", "del", &name]);
            ip(&["link", "add", &name, "type", "veth", "peer", "name", "eth0", "netns", &name])?;
            // Lingering sockets can keep a deleted namespace and its link alive for minutes.
            harness.run_at_exit(&["ip", "link", "del", &name]);
            ip(&["link", "set", &name, "master", &bridge, "up"])?;
            ip(&["-n", &name, "addr", "add", &format!("{address}/24"), "dev", "eth0"])?;
            ip(&["-n", &name, "link", "set", "lo", "up"])?;
            ip(&["-n", &name, "link", "set", "eth0", "up"])?;
        }
        Ok(network)
    }

    /// Returns the IP address of the name server and the clients.
    pub(super) fn host_address(&self) -> String {
        self.address(1)
    }

    /// Returns the IP address of a broker.
    pub(super) fn broker_address(&self, broker: usize) -> String {
        self.address(broker + 2)
    }

    /// Wraps `command` so that it runs in the namespace of `broker`. Only the program and its
    /// arguments are preserved.
    pub(super) fn enter(&self, broker: usize, command: Command) -> Command {
        let Self::Bridged { subnet } = *self else { return command };
        let mut wrapped = Command::new("ip");
        wrapped.args(["netns", "exec", &namespace(subnet, broker)]);
        wrapped.arg(command.get_program()).args(command.get_args());
        wrapped
    }

    /// Connects `broker` to all other processes, or partitions it from them.
    pub(super) fn set_connected(&self, broker: usize, is_connected: bool) -> Result<()> {
        let Self::Bridged { subnet } = *self else { panic!("loopback cannot be partitioned") };
        ip(&["link", "set", &namespace(subnet, broker), if is_connected { "up" } else { "down" }])
    }

    fn address(&self, host: usize) -> String {
        match self {
            Self::Loopback => "127.0.0.1".to_owned(),
            Self::Bridged { subnet } => format!("10.77.{subnet}.{host}"),
        }
    }
}

/// Returns the name of a broker's namespace, which is also the name of its link on the bridge.
fn namespace(subnet: u8, broker: usize) -> String {
    format!("hf{subnet}n{broker}")
}

fn ip(arguments: &[&str]) -> Result<()> {
    workspace::stdout_of(Command::new("ip").args(arguments)).map(drop)
}
