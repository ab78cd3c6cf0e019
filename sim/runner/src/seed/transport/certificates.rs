//! The certificate authority of a run, and the TLS context of each process.
//!
//! Keys and nonces come from the operating system, because ring bypasses the simulator's random
//! numbers. A run depends only on the lengths of the TLS records, and those are constant with Ed25519
//! and fixed serial numbers. An ECDSA signature would vary in length.

use std::collections::BTreeMap;

use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};
use runtime::sync::Mutex;
use sim::Node;
use tls::{ClientAuth, ClientTls, Identity, Mode, ServerTls, Tls, TlsOptions};

pub(super) struct Certificates {
    issuer: Issuer<'static, KeyPair>,
    /// The authority's certificate in PEM format.
    trusted: String,
    has_real_ciphers: bool,
    /// The context of each node and incarnation. It contains the sessions that can be resumed.
    contexts: Mutex<BTreeMap<(Node, u64), Tls>>,
}

impl Certificates {
    pub(super) fn new(has_real_ciphers: bool) -> Self {
        let key = new_key();
        let mut params = params("authority", Vec::new());
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        let trusted = params.self_signed(&key).expect("the parameters are valid").pem();
        Self {
            issuer: Issuer::new(params, key),
            trusted,
            has_real_ciphers,
            contexts: Mutex::default(),
        }
    }

    /// Returns the context of one process.
    pub(super) fn context(&self, node: &Node, incarnation: u64) -> Tls {
        let mut contexts = self.contexts.lock();
        contexts.entry((node.clone(), incarnation)).or_insert_with(|| self.issue(node)).clone()
    }

    /// Creates a context with the settings of `hotfire cluster init`.
    fn issue(&self, node: &Node) -> Tls {
        let key = new_key();
        let signed = params("node", vec![node.ip().to_string()]).signed_by(&key, &self.issuer);
        let identity = Identity {
            certificates: signed.expect("the parameters are valid").pem(),
            key: key.serialize_pem(),
            password: String::new(),
        };
        let server = ServerTls {
            mode: Mode::Enforcing,
            identity: Some(identity),
            client_auth: ClientAuth::None,
            trusted: None,
        };
        let client = ClientTls { identity: None, trusted: Some(self.trusted.clone()) };
        let options = TlsOptions::default().verify_host_name(true).only_x25519();
        let context = if self.has_real_ciphers {
            Tls::with_options(&server, Some(&client), options)
        } else {
            Tls::with_provider(&server, Some(&client), options, super::null_crypto::provider())
        };
        context.expect("the certificate is valid")
    }
}

fn new_key() -> KeyPair {
    KeyPair::generate_for(&rcgen::PKCS_ED25519).expect("ring supports Ed25519")
}

fn params(name: &str, hosts: Vec<String>) -> CertificateParams {
    let mut params = CertificateParams::new(hosts).expect("the hosts are IP addresses");
    params.distinguished_name.push(DnType::CommonName, name);
    params.serial_number = Some(1_u64.into());
    params
}
