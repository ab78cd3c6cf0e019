//! Parses `HOST:PORT` addresses. The host is a name, an IPv4 address, or an IPv6 address with or
//! without brackets.

use std::fmt;
use std::net::{IpAddr, Ipv6Addr};

/// A host and a port. `Display` puts brackets around an IPv6 address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Address {
    /// A host name or an IP address, without brackets.
    pub host: String,
    /// The port's digits, exactly as they were written.
    pub port: String,
}

impl Address {
    /// Creates an address, removing any brackets around `host`.
    pub fn new(host: &str, port: &str) -> Self {
        let bare = host.strip_prefix('[').and_then(|host| host.strip_suffix(']'));
        Self { host: bare.unwrap_or(host).to_owned(), port: port.to_owned() }
    }

    /// Parses `HOST:PORT`. As in RocketMQ, the port follows the last colon, so `fe80::1:9876` is
    /// port 9876 on `fe80::1`.
    ///
    /// # Errors
    /// Returns a message that describes the problem and the expected format.
    pub fn parse(text: &str) -> Result<Self, String> {
        let expected = "expected HOST:PORT, such as 10.0.0.1:9876, broker-a:9876 or [fd00::1]:9876";
        let Some((host, port)) = text.rsplit_once(':') else {
            return Err(format!("{text} has no port; {expected}"));
        };
        let address = Self::new(host, port);
        if text.parse::<Ipv6Addr>().is_ok() && address.host.parse::<Ipv6Addr>().is_err() {
            return Err(format!("{text} has no port; {expected}"));
        }
        if port.is_empty() || !port.bytes().all(|byte| byte.is_ascii_digit()) {
            return Err(format!("{port:?} is not a valid port; {expected}"));
        }
        if port.parse::<u16>().is_err() {
            return Err(format!("port {port} is above 65535"));
        }
        check_host(&address.host).map_err(|wrong| format!("{wrong}; {expected}"))?;
        Ok(address)
    }
}

impl fmt::Display for Address {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.host.contains(':') {
            true => write!(to, "[{}]:{}", self.host, self.port),
            false => write!(to, "{}:{}", self.host, self.port),
        }
    }
}

/// Returns an error unless `host` is an IP address or a valid host name.
pub fn check_host(host: &str) -> Result<(), String> {
    let bare = host.split('%').next().unwrap_or(host);
    if bare.parse::<IpAddr>().is_ok() {
        return Ok(());
    }
    // The standard does not allow underscores, but container names often contain them.
    let letter = |char: &char| char.is_alphanumeric() || matches!(char, '-' | '.' | '_');
    match host.chars().find(|char| !letter(char)) {
        _ if host.is_empty() => Err("the host is missing".to_owned()),
        Some(char) => Err(format!("{char:?} is not allowed in a host name")),
        None => Ok(()),
    }
}

/// Parses a semicolon-separated list of addresses, the format of RocketMQ's `namesrvAddr`.
///
/// # Errors
/// Returns a message that describes the first invalid address.
pub fn list(text: &str) -> Result<Vec<String>, String> {
    let parts = text.split(';').map(str::trim).filter(|part| !part.is_empty());
    let parsed = parts.map(|part| match part.find([',', ' ', '\t', '|', '，', '；', '、']) {
        Some(_) => {
            Err("separate addresses with semicolons, such as 10.0.0.1:9876;10.0.0.2:9876"
                .to_owned())
        }
        None => Address::parse(part).map(|address| address.to_string()),
    });
    parsed.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_names_ipv4_and_ipv6() {
        for (text, expected) in [
            ("10.0.0.1:9876", "10.0.0.1:9876"),
            ("name-server_1.example.org:9876", "name-server_1.example.org:9876"),
            ("[fd00::1]:9876", "[fd00::1]:9876"),
            ("fd00::1:9876", "[fd00::1]:9876"),
            ("::1:9876", "[::1]:9876"),
            ("fe80::1%eth0:9876", "[fe80::1%eth0]:9876"),
            ("localhost:0", "localhost:0"),
        ] {
            assert_eq!(Address::parse(text).unwrap().to_string(), expected, "{text}");
        }
    }

    #[test]
    fn invalid_address_is_rejected_with_the_cause() {
        for (text, cause) in [
            ("10.0.0.1", "has no port"),
            ("::1", "has no port"),
            ("a:", "is not a valid port"),
            ("a:x", "is not a valid port"),
            ("a:70000", "above 65535"),
            (":9876", "the host is missing"),
            ("http://a:9876", "is not allowed"),
        ] {
            let error = Address::parse(text).unwrap_err();
            assert!(error.contains(cause), "{text}: {error}");
        }
    }

    #[test]
    fn only_semicolons_separate_addresses() {
        assert_eq!(list("a:1; b:2;").unwrap(), ["a:1", "b:2"]);
        assert_eq!(list(" ; ").unwrap(), [""; 0]);
        for wrong in ["a:1,b:2", "a:1 b:2", "a:1|b:2", "a:1，b:2", "a:1；b:2"] {
            assert!(list(wrong).unwrap_err().contains("with semicolons"), "{wrong}");
        }
    }
}
