//! Certificate verifiers for servers and clients.

use std::fmt;
use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{CryptoProvider, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, RootCertStore,
    SignatureScheme,
};

use crate::error::TlsError;
use crate::shared_names::SharedNames;
use crate::version1::Version1;

/// The trusted certificates. A peer is trusted if it presents one of them or a certificate that
/// they signed.
pub(crate) struct Authorities {
    pub(crate) roots: RootCertStore,
    /// All configured certificates, which may include a peer's own certificate.
    pub(crate) configured: Vec<CertificateDer<'static>>,
}

/// A verifier that trusts every server.
pub(crate) struct AnyServer(pub(crate) Arc<CryptoProvider>);

/// A verifier that trusts servers certified by the given authorities, and optionally checks their
/// host names.
pub(crate) struct ServerVerifier {
    trusted: Authorities,
    verifies_name: bool,
    shared_names: SharedNames,
    provider: Arc<CryptoProvider>,
}

/// A verifier that trusts clients certified by the given authorities, or any client certificate if
/// none are given.
pub(crate) struct ClientVerifier {
    inner: Option<Arc<dyn ClientCertVerifier>>,
    configured: Vec<CertificateDer<'static>>,
    is_required: bool,
    provider: Arc<CryptoProvider>,
}

impl ServerVerifier {
    pub(crate) fn new(
        trusted: Authorities,
        verifies_name: bool,
        shared_names: SharedNames,
        provider: Arc<CryptoProvider>,
    ) -> Self {
        Self { trusted, verifies_name, shared_names, provider }
    }
}

impl ClientVerifier {
    pub(crate) fn new(
        trusted: Option<Authorities>,
        is_required: bool,
        provider: &Arc<CryptoProvider>,
    ) -> Result<Arc<Self>, TlsError> {
        let (mut inner, mut configured) = (None, Vec::new());
        if let Some(trusted) = trusted {
            configured = trusted.configured;
            let of = |error: rustls::server::VerifierBuilderError| TlsError::Unreadable {
                what: "a client CA certificate",
                why: error.to_string(),
            };
            let roots = Arc::new(trusted.roots);
            let builder = WebPkiClientVerifier::builder_with_provider(roots, provider.clone());
            inner = Some(builder.build().map_err(of)?);
        }
        Ok(Arc::new(Self { inner, configured, is_required, provider: provider.clone() }))
    }
}

/// Implements the signature checks that the server and client verifiers share.
macro_rules! signatures {
    ($provider:tt) => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            let algorithms = &self.$provider.signature_verification_algorithms;
            match Version1::read(certificate) {
                Some(old) => old.signed(message, signature, algorithms),
                None => verify_tls12_signature(message, certificate, signature, algorithms),
            }
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            let algorithms = &self.$provider.signature_verification_algorithms;
            match Version1::read(certificate) {
                Some(old) => old.signed(message, signature, algorithms),
                None => verify_tls13_signature(message, certificate, signature, algorithms),
            }
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            self.$provider.signature_verification_algorithms.supported_schemes()
        }
    };
}

impl ServerCertVerifier for AnyServer {
    fn verify_server_cert(
        &self,
        _certificate: &CertificateDer<'_>,
        _between: &[CertificateDer<'_>],
        _name: &ServerName<'_>,
        _ocsp: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    signatures!(0);
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if self.verifies_name {
            // A version 1 certificate cannot have subject alternative names.
            if Version1::read(certificate).is_some() {
                return Err(CertificateError::NotValidForName.into());
            }
            let parsed = ParsedCertificate::try_from(certificate)?;
            let shared = self.shared_names.of(name);
            if shared.iter().all(|alias| verify_server_name(&parsed, alias).is_err()) {
                verify_server_name(&parsed, name)?;
            }
        }
        let algorithms = self.provider.signature_verification_algorithms.all;
        if self.trusted.configured.contains(certificate) {
            return Ok(ServerCertVerified::assertion());
        }
        if let Some(old) = Version1::read(certificate) {
            old.signed_by(&self.trusted.configured, now, algorithms)?;
        } else {
            let parsed = ParsedCertificate::try_from(certificate)?;
            let roots = &self.trusted.roots;
            verify_server_cert_signed_by_trust_anchor(
                &parsed,
                roots,
                intermediates,
                now,
                algorithms,
            )?;
        }
        Ok(ServerCertVerified::assertion())
    }

    signatures!(provider);
}

impl ClientCertVerifier for ClientVerifier {
    fn client_auth_mandatory(&self) -> bool {
        self.is_required
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.inner.as_ref().map_or(&[], |inner| inner.root_hint_subjects())
    }

    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let algorithms = self.provider.signature_verification_algorithms.all;
        match &self.inner {
            Some(inner) if !self.configured.contains(certificate) => {
                match Version1::read(certificate) {
                    Some(old) => old.signed_by(&self.configured, now, algorithms)?,
                    None => return inner.verify_client_cert(certificate, intermediates, now),
                }
            }
            _ => {}
        }
        Ok(ClientCertVerified::assertion())
    }

    signatures!(provider);
}

impl fmt::Debug for AnyServer {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        to.write_str("AnyServer")
    }
}

impl fmt::Debug for ServerVerifier {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        to.write_str("ServerVerifier")
    }
}

impl fmt::Debug for ClientVerifier {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        to.write_str("ClientVerifier")
    }
}
