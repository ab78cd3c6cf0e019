//! Inspects the certificate of a running server.

use std::io;
use std::time::Duration;

use runtime::Stream;
use rustls::client::danger::ServerCertVerifier;
use rustls::pki_types::UnixTime;

use crate::material::{ClientTls, TlsOptions, connector, crypto_provider, server_verifier};
use crate::net::server_name;
use crate::shared_names::SharedNames;
use crate::stream::connect;

/// Returns true if the server at `address`, to which `stream` is connected, presents one of the
/// `trusted` certificates or a certificate that they signed. `now` is measured from the Unix epoch.
///
/// An untrusted certificate does not abort the handshake, because the server would then log a
/// warning about a client that lacks its CA. No data and no client certificate are sent, so a
/// server that requires client certificates still logs a rejection.
///
/// # Errors
/// Fails if `trusted` is unreadable, or if the server does not complete the handshake.
pub async fn presents_trusted_certificate(
    stream: Stream,
    address: &str,
    trusted: &str,
    now: Duration,
) -> io::Result<bool> {
    let options = TlsOptions::default();
    let verifier = server_verifier(trusted, options).map_err(io::Error::other)?;
    let unverified = ClientTls { identity: None, trusted: None };
    let connector = connector(&unverified, options, &SharedNames::default(), &crypto_provider())
        .map_err(io::Error::other)?;
    let name = server_name(address, options)?;
    let stream = connect(stream, &connector, name.clone()).await?;
    let (_, session) = stream.get_ref();
    let Some([certificate, intermediates @ ..]) = session.peer_certificates() else {
        return Ok(false);
    };
    let now = UnixTime::since_unix_epoch(now);
    Ok(verifier.verify_server_cert(certificate, intermediates, &name, &[], now).is_ok())
}
