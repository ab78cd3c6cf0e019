//! Detects this machine's host name, IP address and memory size, which some settings default to.

use std::net::{IpAddr, Ipv4Addr, UdpSocket};

/// The machine of this process.
pub(crate) struct ThisMachine;

impl server_config::Machine for ThisMachine {
    fn host_name(&self) -> String {
        runtime_tokio::machine::host_name().unwrap_or_else(|| "DEFAULT_BROKER".to_owned())
    }

    fn address(&self) -> IpAddr {
        address()
    }

    fn memory_bytes(&self) -> Option<u64> {
        runtime_tokio::machine::memory_bytes()
    }
}

/// Returns the address at which other machines most likely reach this machine: the default route's
/// interface, else any other interface, else loopback.
pub(crate) fn address() -> IpAddr {
    // Connecting a UDP socket selects the outgoing interface without sending any packet.
    let default_route = UdpSocket::bind("0.0.0.0:0").and_then(|socket| {
        socket.connect("198.51.100.1:9")?;
        socket.local_addr()
    });
    default_route
        .ok()
        .map(|address| address.ip())
        .or_else(interface_address)
        .unwrap_or(IpAddr::V4(Ipv4Addr::LOCALHOST))
}

/// Returns the address of an interface that is neither loopback nor link-local, preferring IPv4.
fn interface_address() -> Option<IpAddr> {
    let all = if_addrs::get_if_addrs().unwrap_or_default();
    let reachable = all.iter().filter(|at| !at.is_loopback() && !at.is_link_local());
    reachable.map(|at| at.ip()).min_by_key(IpAddr::is_ipv6)
}
