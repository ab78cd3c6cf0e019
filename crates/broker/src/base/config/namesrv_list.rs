//! The entries that `namesrvAddr` receives at runtime, from an operator or from the membership.

use std::net::{Ipv6Addr, SocketAddr};

/// The maximum number of addresses in the list.
const ADDRESSES_MAX: usize = 32;
/// The maximum length of a host name in DNS.
const HOST_LEN_MAX: usize = 253;

/// The internal property with the port of the name server on each member's host.
pub(crate) const MEMBER_PORT: &str = "memberNamesrvPort";

/// Returns the name server on the host of the member at `peer`, unless that address is empty.
pub(crate) fn beside(peer: &str, port: u64) -> Option<String> {
    address(&format!("{}:{port}", peer.rsplit_once(':')?.0))
}

/// Parses `HOST:PORT` addresses that are separated by semicolons.
///
/// # Errors
/// Returns a message if the list is empty, exceeds the limit or contains an invalid address.
pub(crate) fn parse(text: &str) -> Result<Vec<String>, String> {
    let parts = text.split(';').map(str::trim).filter(|part| !part.is_empty());
    let addresses: Option<Vec<String>> = parts.take(ADDRESSES_MAX + 1).map(address).collect();
    addresses.filter(|all| (1..=ADDRESSES_MAX).contains(&all.len())).ok_or_else(|| {
        format!(
            "invalid value of namesrvAddr: expected 1 to {ADDRESSES_MAX} addresses separated by \
             semicolons, such as 10.0.0.1:9876;10.0.0.2:9876"
        )
    })
}

fn address(text: &str) -> Option<String> {
    let (host, port) = text.rsplit_once(':')?;
    let port = port.parse::<u16>().ok().filter(|port| *port > 0)?;
    if host.parse::<Ipv6Addr>().is_ok() {
        return Some(format!("[{host}]:{port}"));
    }
    let is_name = (1..=HOST_LEN_MAX).contains(&host.len())
        && host.chars().all(|char| char.is_alphanumeric() || matches!(char, '-' | '.' | '_'));
    (is_name || text.parse::<SocketAddr>().is_ok()).then(|| format!("{host}:{port}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accepts_names_and_ip_addresses() {
        let parsed = parse(" ns-1.mq:9876; 10.0.0.1:1;[fd00::1]:2;fd00::2:3;").unwrap();
        assert_eq!(parsed, ["ns-1.mq:9876", "10.0.0.1:1", "[fd00::1]:2", "[fd00::2]:3"]);
    }

    #[test]
    fn rejects_empty_malformed_and_long_lists() {
        for text in ["", ";", "ns", "ns:0", ":1", "a:1,b:2", "a:70000", &"a:1;".repeat(33)] {
            assert!(parse(text).is_err(), "{text}");
        }
    }
}
