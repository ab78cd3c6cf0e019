//! Reads the names in a certificate.

use std::net::IpAddr;

use x509_cert::Certificate;
use x509_cert::der::Decode;
use x509_cert::ext::pkix::SubjectAltName;
use x509_cert::ext::pkix::name::GeneralName;

use crate::material::certificates;

/// The names in a certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct CertificateNames {
    /// The distinguished name of the issuer, such as `CN=Example CA`.
    pub issuer: String,
    /// The host names and IP addresses for which the certificate is valid.
    pub hosts: Vec<String>,
}

impl CertificateNames {
    /// Returns the names in the first certificate of `pem`, or `None` if it cannot be parsed.
    pub fn read(pem: &str) -> Option<Self> {
        let chain = certificates(pem).ok()?;
        let certificate = Certificate::from_der(chain.first()?).ok()?;
        let contents = certificate.tbs_certificate();
        let extension = contents.get_extension::<SubjectAltName>().ok()?;
        let names = extension.map(|(_, names)| names.0).unwrap_or_default();
        let hosts = names.iter().filter_map(host).collect();
        Some(Self { issuer: contents.issuer().to_string(), hosts })
    }
}

fn host(name: &GeneralName) -> Option<String> {
    match name {
        GeneralName::DnsName(name) => Some(name.to_string()),
        GeneralName::IpAddress(octets) => {
            let ipv4 = <[u8; 4]>::try_from(octets.as_bytes()).map(IpAddr::from);
            let ipv6 = <[u8; 16]>::try_from(octets.as_bytes()).map(IpAddr::from);
            ipv4.or(ipv6).ok().map(|ip| ip.to_string())
        }
        _ => None,
    }
}
