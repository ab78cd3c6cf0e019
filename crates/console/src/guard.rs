//! Protection against cross-site request forgery (CSRF) and DNS rebinding.
//!
//! Another website can submit a form to the console through the user's browser, or point its own
//! DNS name at the console's address. Every request must therefore have an allowed `Host` header. A
//! request that changes state must also originate from a console page and include the CSRF token
//! embedded in that page.

use std::net::{IpAddr, SocketAddr};

use hyper::StatusCode;
use hyper::header::{self, HeaderMap, HeaderName};

use crate::response::Trouble;

/// The header in which browsers report whether a request is same-origin or cross-site.
const FETCH_SITE: HeaderName = HeaderName::from_static("sec-fetch-site");

/// The host names that the console accepts in the `Host` header.
pub(crate) struct Names {
    /// The address on which the console listens.
    pub(crate) local: SocketAddr,
    /// The host names configured by the operator. IP addresses and `localhost` are always accepted.
    pub(crate) given: Vec<String>,
}

impl Names {
    /// Validates the `Host` header. Returns true if the request is local, which means that both the
    /// `Host` header and the listen address refer to the loopback interface.
    pub(crate) fn check(&self, headers: &HeaderMap) -> Result<bool, Trouble> {
        let host = text(headers, &header::HOST).unwrap_or_default();
        let name = without_port(host);
        let address = name.parse::<IpAddr>().ok();
        let is_localhost = name == "localhost" || name.ends_with(".localhost");
        let is_given = self.given.iter().any(|given| given.eq_ignore_ascii_case(name));
        if address.is_none() && !is_localhost && !is_given {
            let what = format!("this console does not go by the name {name:?}");
            return Err(Trouble::new(StatusCode::MISDIRECTED_REQUEST, what).remedy(
                "open it by its address, or start it with --host NAME if the name is its own",
            ));
        }
        let is_here = is_localhost || address.is_some_and(|address| address.is_loopback());
        Ok(is_here && self.local.ip().is_loopback())
    }
}

/// Rejects a request if its `Origin` or `Sec-Fetch-Site` header shows that it came from another
/// origin.
pub(crate) fn check_origin(headers: &HeaderMap) -> Result<(), Trouble> {
    let host = text(headers, &header::HOST).unwrap_or_default();
    let is_ours = |origin: &str| {
        let origin = origin.strip_prefix("http://").or_else(|| origin.strip_prefix("https://"));
        origin.is_some_and(|origin| origin.eq_ignore_ascii_case(host))
    };
    let is_from_elsewhere = text(headers, &header::ORIGIN).is_some_and(|origin| !is_ours(origin))
        || text(headers, &FETCH_SITE).is_some_and(|site| !["same-origin", "none"].contains(&site));
    if is_from_elsewhere {
        return Err(Trouble::new(
            StatusCode::FORBIDDEN,
            "another site sent this; nothing was done",
        )
        .remedy("if you meant it, do it on the console's own page"));
    }
    Ok(())
}

/// Compares two secrets in constant time, so that timing does not reveal the length of a matching
/// prefix.
pub(crate) fn is_same(one: &str, other: &str) -> bool {
    let differing = one.bytes().zip(other.bytes()).fold(0, |all, (one, other)| all | (one ^ other));
    one.len() == other.len() && differing == 0
}

fn text<'a>(headers: &'a HeaderMap, name: &HeaderName) -> Option<&'a str> {
    // A value that is not visible ASCII becomes "?", which matches no host or origin.
    headers.get(name).map(|value| value.to_str().unwrap_or("?"))
}

/// Extracts the host from `HOST[:PORT]`, removing the brackets around an IPv6 address.
fn without_port(host: &str) -> &str {
    match host.strip_prefix('[') {
        Some(rest) => rest.split(']').next().unwrap_or_default(),
        None => host.split(':').next().unwrap_or_default(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(pairs: &[(HeaderName, &'static str)]) -> HeaderMap {
        pairs.iter().map(|(name, value)| (name.clone(), value.parse().expect("a value"))).collect()
    }

    #[test]
    fn only_ip_addresses_and_allowed_hosts_are_accepted() {
        let names = |local: &str| Names {
            local: local.parse().expect("an address"),
            given: vec!["console.example".to_owned()],
        };
        let check = |local, host| names(local).check(&headers(&[(header::HOST, host)])).ok();
        for (host, here) in [
            ("127.0.0.1:8082", Some(true)),
            ("localhost:8082", Some(true)),
            ("[::1]:8082", Some(true)),
            ("a.localhost", Some(true)),
            // These requests arrive through a proxy, so they are not local.
            ("Console.Example", Some(false)),
            ("10.0.0.7:8082", Some(false)),
            ("evil.example:8082", None),
            ("localhost.evil.example", None),
            ("127.0.0.1.evil.example", None),
            ("", None),
        ] {
            assert_eq!(check("127.0.0.1:8082", host), here, "{host}");
        }
        assert_eq!(check("0.0.0.0:8082", "127.0.0.1:8082"), Some(false), "others reach it, too");
        assert!(names("127.0.0.1:1").check(&HeaderMap::new()).is_err());
    }

    #[test]
    fn cross_origin_requests_are_rejected() {
        let check = |name: HeaderName, value| {
            check_origin(&headers(&[(header::HOST, "localhost:8082"), (name, value)])).is_ok()
        };
        assert!(check(header::ORIGIN, "http://localhost:8082"));
        assert!(check(FETCH_SITE, "same-origin"));
        for origin in ["http://localhost:8083", "http://evil.example", "null", "localhost:8082"] {
            assert!(!check(header::ORIGIN, origin), "{origin}");
        }
        assert!(!check(FETCH_SITE, "cross-site") && !check(FETCH_SITE, "same-site"));
    }

    #[test]
    fn secret_comparison_requires_an_exact_match() {
        assert!(is_same("abc", "abc") && is_same("", ""));
        assert!(!is_same("abc", "abd") && !is_same("abc", "ab") && !is_same("", "a"));
    }
}
