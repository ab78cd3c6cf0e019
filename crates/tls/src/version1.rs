//! Verification of X.509 version 1 certificates, which rustls cannot parse. Before OpenSSL 3.2, the
//! `openssl x509 -req` command in RocketMQ's guide produced only version 1.

use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::pki_types::{CertificateDer, SignatureVerificationAlgorithm, UnixTime};
use rustls::{CertificateError, DigitallySignedStruct, Error};
use x509_cert::certificate::Version;
use x509_cert::der::{Decode, Encode};
use x509_cert::spki::{AlgorithmIdentifierOwned, SubjectPublicKeyInfoOwned};

/// A parsed version 1 certificate.
pub(crate) struct Version1(x509_cert::Certificate);

impl Version1 {
    /// Parses a version 1 certificate. Returns `None` for other versions and for invalid input.
    pub(crate) fn read(certificate: &CertificateDer<'_>) -> Option<Self> {
        let read = x509_cert::Certificate::from_der(certificate).ok()?;
        (read.tbs_certificate().version() == Version::V1).then_some(Self(read))
    }

    /// Checks that the certificate is valid at `now` and directly signed by one of `authorities`.
    /// Intermediates are not allowed, because a version 1 certificate cannot state whether it may
    /// sign others.
    pub(crate) fn signed_by(
        &self,
        authorities: &[CertificateDer<'_>],
        now: UnixTime,
        algorithms: &[&dyn SignatureVerificationAlgorithm],
    ) -> Result<(), Error> {
        let own = self.0.tbs_certificate();
        let now = now.as_secs();
        if now < own.validity().not_before.to_unix_duration().as_secs() {
            return Err(CertificateError::NotValidYet.into());
        }
        if now > own.validity().not_after.to_unix_duration().as_secs() {
            return Err(CertificateError::Expired.into());
        }
        let signed = own.to_der().map_err(|_| CertificateError::BadEncoding)?;
        let signature = self.0.signature().as_bytes().ok_or(CertificateError::BadEncoding)?;
        let is_by = |authority: &x509_cert::Certificate| {
            let authority = authority.tbs_certificate();
            let key = authority.subject_public_key_info();
            let fits = |algorithm: &&&dyn SignatureVerificationAlgorithm| {
                bytes_of(self.0.signature_algorithm()).as_deref()
                    == Some(algorithm.signature_alg_id().as_ref())
            };
            authority.subject() == own.issuer()
                && algorithms.iter().filter(fits).any(|it| verify(*it, key, &signed, signature))
        };
        let mut authorities =
            authorities.iter().filter_map(|der| x509_cert::Certificate::from_der(der).ok());
        if authorities.any(|authority| is_by(&authority)) {
            return Ok(());
        }
        Err(CertificateError::UnknownIssuer.into())
    }

    /// Checks that a handshake message was signed with this certificate's key.
    pub(crate) fn signed(
        &self,
        message: &[u8],
        signature: &DigitallySignedStruct,
        algorithms: &WebPkiSupportedAlgorithms,
    ) -> Result<HandshakeSignatureValid, Error> {
        let key = self.0.tbs_certificate().subject_public_key_info();
        let mut of_scheme = algorithms.mapping.iter().filter(|(it, _)| *it == signature.scheme);
        let holds = of_scheme
            .any(|(_, all)| all.iter().any(|it| verify(*it, key, message, signature.signature())));
        if holds {
            return Ok(HandshakeSignatureValid::assertion());
        }
        Err(CertificateError::BadSignature.into())
    }
}

fn verify(
    algorithm: &dyn SignatureVerificationAlgorithm,
    key: &SubjectPublicKeyInfoOwned,
    message: &[u8],
    signature: &[u8],
) -> bool {
    let is_for_it =
        bytes_of(&key.algorithm).as_deref() == Some(algorithm.public_key_alg_id().as_ref());
    let Some(key) = key.subject_public_key.as_bytes().filter(|_| is_for_it) else { return false };
    algorithm.verify_signature(key, message, signature).is_ok()
}

/// Returns an algorithm identifier as rustls encodes it: DER without the tag and length.
fn bytes_of(algorithm: &AlgorithmIdentifierOwned) -> Option<Vec<u8>> {
    Some(algorithm.to_der().ok()?.split_off(2))
}
