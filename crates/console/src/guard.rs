//! Protection against cross-site request forgery (CSRF) and DNS rebinding.
//!
//! Another website can submit a form to the console through the user's browser, or point its own
//! DNS name at the console's address. Every request must therefore have an allowed `Host` header. A
//! request that changes state must also originate from a console page and include the CSRF token
//! embedded in that page. The JSON API requires the content type `application/json` instead of the
//! token, because a browser sends that type to another origin only with the server's consent.

use std::net::{IpAddr, SocketAddr};

use hyper::StatusCode;
use hyper::header::{self, HeaderMap, HeaderName};
use runtime::sync::Mutex;

use crate::error::Error;
use crate::proxy;

/// The header in which browsers report whether a request is same-origin or cross-site.
const FETCH_SITE: HeaderName = HeaderName::from_static("sec-fetch-site");

/// The host names that the console accepts in the `Host` header.
pub(crate) struct AllowedHosts {
    /// The address on which the console listens.
    pub(crate) local: SocketAddr,
    /// The host names configured by the operator. IP addresses and `localhost` are always accepted.
    pub(crate) configured: Mutex<Vec<String>>,
}

impl AllowedHosts {
    /// Validates the `Host` header. Returns true if the request is local, which means that both the
    /// `Host` header and the listen address refer to the loopback interface, and that no proxy has
    /// marked the request as forwarded.
    pub(crate) fn check(&self, headers: &HeaderMap) -> Result<bool, Error> {
        let is_loopback = self.check_host(text(headers, &header::HOST).unwrap_or_default())?;
        Ok(is_loopback && !proxy::is_forwarded(headers))
    }

    /// Validates `HOST[:PORT]`. Returns true if the host and the listen address are both loopback.
    fn check_host(&self, host: &str) -> Result<bool, Error> {
        let name = without_port(host);
        let address = name.parse::<IpAddr>().ok();
        let is_localhost = name == "localhost" || name.ends_with(".localhost");
        let is_configured =
            self.configured.lock().iter().any(|configured| configured.eq_ignore_ascii_case(name));
        if address.is_none() && !is_localhost && !is_configured {
            let message = t!("host name {name:?} is not allowed", "不允许使用主机名 {name:?}");
            return Err(Error::new(StatusCode::MISDIRECTED_REQUEST, message).hint(t!(
                "Open the console by its IP address, or start it with --host NAME to allow this name.",
                "请通过 IP 地址访问控制台，或在启动时用 --host NAME 允许该主机名。"
            )));
        }
        let is_local = is_localhost || address.is_some_and(|address| address.is_loopback());
        Ok(is_local && self.local.ip().is_loopback())
    }

    /// Rejects a request if its `Origin` or `Sec-Fetch-Site` header shows that it came from another
    /// origin.
    ///
    /// Many proxies omit the public port, so a remote request's host without a port matches any port.
    /// A page on another port still lacks the session's CSRF token, which every remote change needs.
    pub(crate) fn check_origin(&self, headers: &HeaderMap) -> Result<(), Error> {
        let is_local = self.check(headers)?;
        let forwarded = proxy::host(headers).filter(|host| self.check_host(host).is_ok());
        let is_same_origin = |origin: &str| {
            let (origin, default_port) = match origin.split_once("://") {
                Some(("http", origin)) => (origin, ":80"),
                Some(("https", origin)) => (origin, ":443"),
                _ => return false,
            };
            let name =
                origin.rsplit_once(':').filter(|_| !is_local).map_or(origin, |(name, _)| name);
            let mut hosts = text(headers, &header::HOST).into_iter().chain(forwarded);
            hosts.any(|host| {
                host.trim_end_matches(default_port).eq_ignore_ascii_case(origin)
                    || host.eq_ignore_ascii_case(name)
            })
        };
        let is_cross_origin = text(headers, &header::ORIGIN)
            .is_some_and(|origin| !is_same_origin(origin))
            || text(headers, &FETCH_SITE)
                .is_some_and(|site| !["same-origin", "none"].contains(&site));
        if is_cross_origin {
            return Err(Error::new(
            StatusCode::FORBIDDEN,
            t!("cross-site request rejected; no changes were made", "已拒绝跨站请求，未做任何更改"),
        )
        .hint(t!(
            "Submit the form from a page of this console. A proxy must pass a name from --host \
                 in Host or X-Forwarded-Host.",
            "请在本控制台的页面中提交表单。代理必须在 Host 或 X-Forwarded-Host 中传递 --host 允许的主机名。"
        )));
        }
        Ok(())
    }
}

/// Compares two secrets in constant time, so that timing does not reveal the length of a matching
/// prefix.
pub(crate) fn constant_time_eq(one: &str, other: &str) -> bool {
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
        pairs
            .iter()
            .map(|(name, value)| (name.clone(), value.parse().expect("a valid header value")))
            .collect()
    }

    fn hosts(local: &str) -> AllowedHosts {
        AllowedHosts {
            local: local.parse().expect("a valid address"),
            configured: Mutex::new(vec!["console.example".to_owned()]),
        }
    }

    #[test]
    fn origins_are_compared_with_the_host_that_a_proxy_reports() {
        for (host, forwarded, origin, is_accepted) in [
            ("console.example", None, "https://console.example:8443", true),
            ("console.example:443", None, "https://console.example", true),
            ("[fd00::1]", None, "http://[fd00::1]:8080", true),
            ("127.0.0.1:8082", Some("console.example, inner"), "https://console.example", true),
            ("console.example:443", None, "https://console.example:8443", false),
            ("console.example", None, "https://console.example.other:8443", false),
            ("127.0.0.1:8082", Some("other.example"), "https://other.example", false),
            ("localhost", None, "http://localhost:3000", false),
        ] {
            let mut pairs = vec![(header::HOST, host), (header::ORIGIN, origin)];
            pairs.extend(forwarded.map(|it| (HeaderName::from_static("x-forwarded-host"), it)));
            let hosts = hosts("127.0.0.1:8082");
            assert_eq!(hosts.check_origin(&headers(&pairs)).is_ok(), is_accepted, "{pairs:?}");
            pairs.push((FETCH_SITE, "same-site"));
            assert!(hosts.check_origin(&headers(&pairs)).is_err(), "{pairs:?}");
        }
    }

    #[test]
    fn only_ip_addresses_and_allowed_hosts_are_accepted() {
        let check = |local, host| hosts(local).check(&headers(&[(header::HOST, host)])).ok();
        for (host, is_local) in [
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
            assert_eq!(check("127.0.0.1:8082", host), is_local, "{host}");
        }
        assert_eq!(check("0.0.0.0:8082", "127.0.0.1:8082"), Some(false), "not a loopback listener");
        assert!(hosts("127.0.0.1:1").check(&HeaderMap::new()).is_err());
    }

    #[test]
    fn cross_origin_requests_are_rejected() {
        let check = |name: HeaderName, value| {
            hosts("127.0.0.1:8082")
                .check_origin(&headers(&[(header::HOST, "localhost:8082"), (name, value)]))
                .is_ok()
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
        assert!(constant_time_eq("abc", "abc") && constant_time_eq("", ""));
        assert!(
            !constant_time_eq("abc", "abd")
                && !constant_time_eq("abc", "ab")
                && !constant_time_eq("", "a")
        );
    }
}
