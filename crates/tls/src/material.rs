//! TLS settings, and their conversion from PEM strings to rustls configurations.

use std::sync::Arc;
use std::time::Duration;

use rustls::client::ResolvesClientCert;
use rustls::client::danger::ServerCertVerifier;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer, ServerName, UnixTime};
use rustls::server::ResolvesServerCert;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, Error, InconsistentKeys, RootCertStore, ServerConfig};
use tokio_rustls::TlsConnector;
use x509_cert::der::Decode;

use crate::completions::Completions;
use crate::decrypt;
use crate::error::TlsError;
use crate::shared_names::SharedNames;
use crate::trust::{AnyServer, Authorities, ClientVerifier, ServerVerifier};

/// The ALPN name of HTTP/2.
pub(crate) const HTTP2: &[u8] = b"h2";

/// The kinds of connection that a server accepts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// Only plaintext connections.
    Disabled,
    /// Both plaintext and TLS connections.
    Permissive,
    /// Only TLS connections.
    Enforcing,
}

/// Whether a server requests client certificates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientAuth {
    /// No client certificate is requested.
    None,
    /// A client certificate is requested but not required.
    Optional,
    /// Clients without a certificate are rejected.
    Require,
}

/// A private key and its certificate, both in PEM format.
#[derive(Clone, PartialEq, Eq)]
pub struct Identity {
    /// The certificate, followed by any intermediate certificates.
    pub certificates: String,
    /// The private key.
    pub key: String,
    /// The password of the key, if it is encrypted.
    pub password: String,
}

impl std::fmt::Debug for Identity {
    /// Omits all fields, because they include secrets.
    fn fmt(&self, to: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        to.debug_struct("Identity").finish_non_exhaustive()
    }
}

/// The TLS settings of a server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServerTls {
    /// The kinds of connection that the server accepts.
    pub mode: Mode,
    /// The server's key and certificate. If `None`, a self-signed certificate is generated at
    /// startup.
    pub identity: Option<Identity>,
    /// Whether the server requests client certificates.
    pub client_auth: ClientAuth,
    /// The CA certificates for verifying clients, in PEM format. If `None`, any client certificate
    /// is accepted.
    pub trusted: Option<String>,
}

/// The TLS settings of outgoing connections.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientTls {
    /// The key and certificate to present to servers that request one.
    pub identity: Option<Identity>,
    /// The CA certificates for verifying servers, in PEM format. If `None`, any server is trusted.
    /// Host names are verified only with [`TlsOptions::verify_host_name`].
    pub trusted: Option<String>,
}

/// Options that RocketMQ lacks. All are disabled by default.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TlsOptions {
    pub(crate) verifies_host_name: bool,
    grpc_client_auth: Option<ClientAuth>,
    uses_only_x25519: bool,
}

impl TlsOptions {
    /// Restricts the key exchange to X25519. The simulator sets this option, because a client
    /// would otherwise compute a key share for P-384, which is slow.
    #[doc(hidden)]
    #[must_use]
    pub fn only_x25519(mut self) -> Self {
        self.uses_only_x25519 = true;
        self
    }

    /// Overrides [`ServerTls::client_auth`] for the gRPC listener.
    #[must_use]
    pub fn grpc_client_auth(mut self, client_auth: Option<ClientAuth>) -> Self {
        self.grpc_client_auth = client_auth;
        self
    }

    /// Sets whether a server's certificate must have a subject alternative name that matches the
    /// host name or IP address of the connection. Requires [`ClientTls::trusted`].
    #[must_use]
    pub fn verify_host_name(mut self, verifies: bool) -> Self {
        self.verifies_host_name = verifies;
        self
    }
}

/// The prepared configuration from which handshakes start.
pub(crate) struct Prepared {
    pub(crate) mode: Mode,
    /// The configurations for clients that offer X25519. rustls would otherwise select P-384, which
    /// costs three times as much.
    pub(crate) x25519: ServerConfigs,
    pub(crate) any_group: ServerConfigs,
    pub(crate) connector: Option<TlsConnector>,
    pub(crate) options: TlsOptions,
    /// The configuration of the gRPC listener, if it differs.
    pub(crate) grpc: Option<Arc<Prepared>>,
    pub(crate) expires_at_ms: Option<u64>,
    pub(crate) shared_names: SharedNames,
    /// The handshakes with this configuration. Trust in an earlier certificate excuses nothing.
    pub(crate) completions: Completions,
}

/// A server's configuration for each application protocol.
pub(crate) struct ServerConfigs {
    pub(crate) plain: Arc<ServerConfig>,
    /// Has the application protocol `h2`, without which gRPC clients do not connect.
    pub(crate) http2: Arc<ServerConfig>,
}

impl ServerConfigs {
    fn new(plain: ServerConfig) -> Self {
        let mut http2 = plain.clone();
        http2.alpn_protocols = vec![HTTP2.to_vec()];
        Self { plain: plain.into(), http2: http2.into() }
    }
}

fn only_x25519(mut provider: Arc<CryptoProvider>) -> Arc<CryptoProvider> {
    let groups = &mut Arc::make_mut(&mut provider).kx_groups;
    groups.retain(|group| group.name() == rustls::NamedGroup::X25519);
    provider
}

impl Prepared {
    pub(crate) fn new(
        server: &ServerTls,
        client: Option<&ClientTls>,
        options: TlsOptions,
        shared_names: SharedNames,
    ) -> Result<Self, TlsError> {
        Self::with_provider(server, client, options, shared_names, crypto_provider())
    }

    pub(crate) fn with_provider(
        server: &ServerTls,
        client: Option<&ClientTls>,
        options: TlsOptions,
        shared_names: SharedNames,
        mut provider: Arc<CryptoProvider>,
    ) -> Result<Self, TlsError> {
        if options.uses_only_x25519 {
            provider = only_x25519(provider);
        }
        let connector = client
            .map(|client| connector(client, options, &shared_names, &provider))
            .transpose()?;
        let grpc = match options.grpc_client_auth {
            Some(client_auth) if client_auth != server.client_auth => {
                let server = ServerTls { client_auth, ..server.clone() };
                Some(Arc::new(Self::new(
                    &server,
                    None,
                    TlsOptions::default(),
                    SharedNames::default(),
                )?))
            }
            _ => None,
        };
        let expires_at_ms = first_expiry_ms(server, client);
        let own = match &server.identity {
            Some(identity) => identity.read(&provider)?,
            None => self_signed(&provider)?,
        };
        let resolver: Arc<dyn ResolvesServerCert> = Arc::new(SingleCertAndKey::from(own));
        let any_group = server_config(server, resolver.clone(), &provider)?;
        let x25519 = server_config(server, resolver, &only_x25519(provider))?;
        Ok(Self {
            mode: server.mode,
            x25519: ServerConfigs::new(x25519),
            any_group: ServerConfigs::new(any_group),
            connector,
            options,
            grpc,
            expires_at_ms,
            shared_names,
            completions: Completions::default(),
        })
    }
}

/// Returns the time at which the first certificate in use expires. A list of CAs lasts as long as
/// its newest entry, because lists often keep retired CAs.
fn first_expiry_ms(server: &ServerTls, client: Option<&ClientTls>) -> Option<u64> {
    let accepting = (server.mode != Mode::Disabled).then_some((&server.identity, &server.trusted));
    let connecting = client.map(|client| (&client.identity, &client.trusted));
    let mut times = Vec::new();
    for (identity, trusted) in accepting.into_iter().chain(connecting) {
        times.extend(identity.iter().flat_map(|own| expiry_times_ms(&own.certificates)));
        times.extend(trusted.as_deref().and_then(|text| expiry_times_ms(text).into_iter().max()));
    }
    times.into_iter().min()
}

fn expiry_times_ms(text: &str) -> Vec<u64> {
    let all = certificates(text).unwrap_or_default();
    let parsed = all.iter().filter_map(|der| x509_cert::Certificate::from_der(der).ok());
    let ends = parsed.map(|certificate| certificate.tbs_certificate().validity().not_after);
    ends.map(|end| end.to_unix_duration().as_secs() * 1_000).collect()
}

/// Returns the ring crypto provider, which is deprecated because it lacks post-quantum key
/// exchange.
#[expect(deprecated, reason = "the alternative, aws-lc, is C code that takes a minute to build")]
pub(crate) fn crypto_provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}

fn server_config(
    tls: &ServerTls,
    resolver: Arc<dyn ResolvesServerCert>,
    provider: &Arc<CryptoProvider>,
) -> Result<ServerConfig, TlsError> {
    let config = ServerConfig::builder_with_provider(provider.clone())
        .with_safe_default_protocol_versions()?;
    let config = match tls.client_auth {
        ClientAuth::None => config.with_no_client_auth(),
        wanted => {
            let roots = tls.trusted.as_deref().map(authorities).transpose()?;
            let is_required = wanted == ClientAuth::Require;
            config.with_client_cert_verifier(ClientVerifier::new(roots, is_required, provider)?)
        }
    };
    Ok(config.with_cert_resolver(resolver))
}

pub(crate) fn connector(
    tls: &ClientTls,
    options: TlsOptions,
    shared_names: &SharedNames,
    provider: &Arc<CryptoProvider>,
) -> Result<TlsConnector, TlsError> {
    let config = ClientConfig::builder_with_provider(provider.clone())
        .with_safe_default_protocol_versions()?
        .dangerous();
    let config = match &tls.trusted {
        None if options.verifies_host_name => {
            return Err(TlsError::Missing {
                what: "CA certificate",
                remedy: "host name verification requires trusted certificates",
            });
        }
        None => config.with_custom_certificate_verifier(Arc::new(AnyServer(provider.clone()))),
        Some(text) => {
            let servers = ServerVerifier::new(
                authorities(text)?,
                options.verifies_host_name,
                shared_names.clone(),
                provider.clone(),
            );
            config.with_custom_certificate_verifier(Arc::new(servers))
        }
    };
    let config = match &tls.identity {
        None => config.with_no_client_auth(),
        Some(identity) => {
            let own: Arc<dyn ResolvesClientCert> =
                Arc::new(SingleCertAndKey::from(identity.read(provider)?));
            config.with_client_cert_resolver(own)
        }
    };
    Ok(TlsConnector::from(Arc::new(config)))
}

/// Returns a verifier for use outside a handshake.
pub(crate) fn server_verifier(
    trusted: &str,
    options: TlsOptions,
) -> Result<ServerVerifier, TlsError> {
    Ok(ServerVerifier::new(
        authorities(trusted)?,
        options.verifies_host_name,
        SharedNames::default(),
        crypto_provider(),
    ))
}

/// Generates a self-signed certificate.
fn self_signed(provider: &Arc<CryptoProvider>) -> Result<CertifiedKey, TlsError> {
    let unreadable = |error: rcgen::Error| TlsError::Unreadable {
        what: "the generated self-signed certificate",
        why: error.to_string(),
    };
    let made = rcgen::generate_simple_self_signed(["hotfire".to_owned()]).map_err(unreadable)?;
    let key = PrivateKeyDer::Pkcs8(PrivatePkcs8KeyDer::from(made.signing_key.serialize_der()));
    let key = provider.key_provider.load_private_key(key)?;
    Ok(CertifiedKey::new(vec![made.cert.der().clone()], key))
}

impl Identity {
    /// Verifies the certificate like a client with the `trusted` CAs that connects to `host`. `now` is
    /// measured from the Unix epoch.
    ///
    /// # Errors
    /// Returns the reason why that client would reject the certificate.
    pub fn verify(
        &self,
        trusted: &str,
        host: &str,
        options: TlsOptions,
        now: Duration,
    ) -> Result<(), TlsError> {
        let chain = certificates(&self.certificates)?;
        let name = ServerName::try_from(host).map_err(|error| TlsError::Unreadable {
            what: "the host name",
            why: error.to_string(),
        })?;
        server_verifier(trusted, options)?.verify_server_cert(
            &chain[0],
            &chain[1..],
            &name,
            &[],
            UnixTime::since_unix_epoch(now),
        )?;
        Ok(())
    }

    /// Loads the key and the certificate chain, and checks that they match. The check is skipped
    /// for version 1 certificates, which `openssl x509 -req` long produced, because rustls cannot
    /// parse them.
    fn read(&self, provider: &Arc<CryptoProvider>) -> Result<CertifiedKey, TlsError> {
        let certificates = certificates(&self.certificates)?;
        let key = provider.key_provider.load_private_key(self.private_key()?)?;
        let own = CertifiedKey::new(certificates, key);
        match own.keys_match() {
            Err(error @ Error::InconsistentKeys(InconsistentKeys::KeyMismatch)) => {
                Err(error.into())
            }
            _ => Ok(own),
        }
    }

    fn private_key(&self) -> Result<PrivateKeyDer<'static>, TlsError> {
        let text = lines(&self.key);
        let from = text.find("-----BEGIN ENCRYPTED PRIVATE KEY-----");
        let Some(encrypted) = from.and_then(|from| section(&text[from..])) else {
            if text.contains("Proc-Type: 4,ENCRYPTED") {
                return Err(TlsError::Locked(
                    "the key uses OpenSSL's legacy encryption format".into(),
                ));
            }
            return PrivateKeyDer::from_pem_slice(text.as_bytes()).map_err(|_| TlsError::Missing {
                what: "private key",
                remedy: "expected PEM with the line -----BEGIN PRIVATE KEY-----",
            });
        };
        let key = decrypt::private_key(encrypted, &self.password)?;
        Ok(PrivateKeyDer::Pkcs8(PrivatePkcs8KeyDer::from(key)))
    }
}

/// Normalizes PEM input by removing byte-order marks, surrounding whitespace and empty lines, and
/// by unifying line endings.
fn lines(text: &str) -> String {
    let lines = text.split(['\n', '\r']).map(|line| line.trim_matches(['\u{feff}', ' ', '\t']));
    lines.filter(|line| !line.is_empty()).fold(String::new(), |text, line| text + line + "\n")
}

/// Returns the first PEM section, including its END line.
fn section(text: &str) -> Option<&str> {
    let end = text.find("-----END ")?;
    Some(&text[..end + text[end..].find('\n')? + 1])
}

pub(crate) fn certificates(text: &str) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let text = lines(text);
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(text.as_bytes()).collect();
    let found = found
        .map_err(|error| TlsError::Unreadable { what: "a certificate", why: error.to_string() })?;
    if found.is_empty() {
        return Err(TlsError::Missing {
            what: "certificate",
            remedy: "expected PEM with the line -----BEGIN CERTIFICATE-----; to convert a DER \
                     file: openssl x509 -inform der -in FILE -out NEW",
        });
    }
    Ok(found)
}

fn authorities(text: &str) -> Result<Authorities, TlsError> {
    let configured = certificates(text)?;
    let mut roots = RootCertStore::empty();
    // A certificate that cannot be parsed as a CA is still trusted by exact match.
    roots.add_parsable_certificates(configured.iter().cloned());
    Ok(Authorities { roots, configured })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Generates a key and its certificate in PEM format.
    fn identity() -> Identity {
        let made = rcgen::generate_simple_self_signed(["broker".to_owned()])
            .expect("generate a certificate");
        let (certificates, key) = (made.cert.pem(), made.signing_key.serialize_pem());
        Identity { certificates, key, password: String::new() }
    }

    fn read(identity: &Identity) -> Result<CertifiedKey, TlsError> {
        identity.read(&crypto_provider())
    }

    #[test]
    fn pem_formatting_variants_are_equivalent() {
        let plain = identity();
        let expected = read(&plain).unwrap().cert;
        type Change = fn(&str) -> String;
        let changes: [(&str, Change); 5] = [
            ("Windows' line ends", |text| text.replace('\n', "\r\n")),
            ("old Mac's line ends", |text| text.replace('\n', "\r")),
            ("a byte-order mark", |text| format!("\u{feff}{text}")),
            ("blanks and empty lines", |text| text.replace('\n', "  \n\n  ")),
            ("leading text", |text| format!("subject=CN = broker\n{text}")),
        ];
        for (how, change) in changes {
            let (certificates, key) = (change(&plain.certificates), change(&plain.key));
            let saved = Identity { certificates, key, password: String::new() };
            assert_eq!(read(&saved).unwrap().cert, expected, "{how}");
        }
    }

    #[test]
    fn errors_describe_the_problem_with_the_file() {
        let good = identity();
        let swapped = Identity {
            certificates: good.key.clone(),
            key: good.certificates.clone(),
            ..good.clone()
        };
        assert!(read(&swapped).unwrap_err().to_string().contains("contains no certificate"));
        let keyless = Identity { key: good.certificates.clone(), ..good.clone() };
        assert!(read(&keyless).unwrap_err().to_string().contains("contains no private key"));
        let others = Identity { key: identity().key, ..good.clone() };
        assert!(matches!(read(&others), Err(TlsError::Refused(_))));
        let old = "-----BEGIN RSA PRIVATE KEY-----\nProc-Type: 4,ENCRYPTED\n\nAAAA\n";
        let old = Identity { key: old.into(), ..good };
        assert!(read(&old).unwrap_err().to_string().contains("openssl pkcs8 -topk8 -nocrypt"));
    }

    #[test]
    fn an_encrypted_key_needs_its_password() {
        // Generated with: openssl genpkey -algorithm EC -pkeyopt ec_paramgen_curve:P-256
        // -aes-256-cbc -pass pass:secret
        let key = include_str!("../tests/encrypted-key.pem").to_owned();
        let locked = Identity { key, ..identity() };
        assert!(matches!(read(&locked), Err(TlsError::Locked(_))));
        let wrong = Identity { password: "Secret".into(), ..locked.clone() };
        assert!(matches!(read(&wrong), Err(TlsError::Locked(_))));
        // The key now decrypts, but it does not match the certificate.
        let open = Identity { password: "secret".into(), ..locked };
        assert!(matches!(read(&open), Err(TlsError::Refused(_))));
    }
}
