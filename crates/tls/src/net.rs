//! A network wrapper that adds TLS to connections.

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use runtime::sync::RwLock;
use runtime::{Boxed, Listener, ListenerBackend, Net, NetBackend, Stream};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::ServerName;

use crate::error::TlsError;
use crate::material::{ClientAuth, ClientTls, Mode, Prepared, ServerTls, TlsOptions};
use crate::shared_names::SharedNames;
use crate::stream::MaybeTlsStream;

/// The listener settings of a process that uses TLS only for outgoing connections.
const NO_SERVER: ServerTls = ServerTls {
    mode: Mode::Disabled,
    identity: None,
    client_auth: ClientAuth::None,
    trusted: None,
};

/// The current TLS configuration, which can be replaced at runtime. Clones share it.
#[derive(Clone)]
pub struct Tls(Arc<RwLock<Arc<Prepared>>>);

impl Tls {
    /// Creates the configuration for listeners, and for outgoing connections if `client` is given.
    ///
    /// # Errors
    /// Returns a [`TlsError`] that describes the invalid key or certificate.
    pub fn new(server: &ServerTls, client: Option<&ClientTls>) -> Result<Self, TlsError> {
        Self::with_options(server, client, TlsOptions::default())
    }

    /// Creates the configuration like [`Tls::new`], with additional checks of outgoing connections.
    ///
    /// # Errors
    /// See [`Tls::new`].
    pub fn with_options(
        server: &ServerTls,
        client: Option<&ClientTls>,
        options: TlsOptions,
    ) -> Result<Self, TlsError> {
        let ready = Prepared::new(server, client, options, SharedNames::default())?;
        Ok(Self(Arc::new(RwLock::new(Arc::new(ready)))))
    }

    /// Creates the configuration like [`Tls::with_options`], with other cryptography. The simulator
    /// uses this to save CPU time. A renewal returns to the default cryptography.
    #[doc(hidden)]
    pub fn with_provider(
        server: &ServerTls,
        client: Option<&ClientTls>,
        options: TlsOptions,
        provider: Arc<CryptoProvider>,
    ) -> Result<Self, TlsError> {
        let names = SharedNames::default();
        let ready = Prepared::with_provider(server, client, options, names, provider)?;
        Ok(Self(Arc::new(RwLock::new(Arc::new(ready)))))
    }

    /// Creates a configuration that uses TLS only for outgoing connections.
    ///
    /// # Errors
    /// See [`Tls::new`].
    pub fn for_client(client: &ClientTls, options: TlsOptions) -> Result<Self, TlsError> {
        Self::with_options(&NO_SERVER, Some(client), options)
    }

    /// Replaces a configuration from [`Tls::for_client`] for new connections.
    ///
    /// # Errors
    /// See [`Tls::renew`].
    pub fn renew_for_client(
        &self,
        client: &ClientTls,
        options: TlsOptions,
    ) -> Result<(), TlsError> {
        self.renew_with_options(&NO_SERVER, Some(client), options)
    }

    /// Replaces the configuration for new connections, and keeps the current [`TlsOptions`].
    /// Existing connections are unaffected.
    ///
    /// # Errors
    /// See [`Tls::new`]. The previous configuration stays in effect.
    pub fn renew(&self, server: &ServerTls, client: Option<&ClientTls>) -> Result<(), TlsError> {
        self.renew_with_options(server, client, self.ready().options)
    }

    /// Replaces the configuration and the options for new connections.
    ///
    /// # Errors
    /// See [`Tls::renew`].
    pub fn renew_with_options(
        &self,
        server: &ServerTls,
        client: Option<&ClientTls>,
        options: TlsOptions,
    ) -> Result<(), TlsError> {
        let shared_names = self.ready().shared_names.clone();
        let ready = Arc::new(Prepared::new(server, client, options, shared_names)?);
        *self.0.write() = ready;
        Ok(())
    }

    /// Wraps `net` with TLS. Listeners on the `open` addresses accept plaintext connections in any
    /// mode.
    pub fn over(&self, net: Net, open: Vec<String>) -> Net {
        self.over_with_grpc(net, open, None)
    }

    /// Wraps `net` like [`Tls::over`], and applies [`TlsOptions::grpc_client_auth`] to listeners on
    /// the address `grpc`.
    pub fn over_with_grpc(&self, net: Net, open: Vec<String>, grpc: Option<String>) -> Net {
        Net::new(TlsNet { inner: net, tls: self.clone(), open, grpc })
    }

    /// Returns true if the gRPC listener treats client certificates differently from the others.
    pub fn has_grpc_client_auth(&self) -> bool {
        self.ready().grpc.is_some()
    }

    /// Returns the Unix time, in milliseconds, at which the first configured certificate expires.
    pub fn expires_at_ms(&self) -> Option<u64> {
        self.ready().expires_at_ms
    }

    /// Returns the kinds of connection that the server currently accepts.
    pub fn mode(&self) -> Mode {
        self.ready().mode
    }

    fn ready(&self) -> Arc<Prepared> {
        self.0.read().clone()
    }
}

struct TlsNet {
    inner: Net,
    tls: Tls,
    /// The listen addresses that accept plaintext connections in any mode.
    open: Vec<String>,
    grpc: Option<String>,
}

impl NetBackend for TlsNet {
    fn listen<'a>(&'a self, address: &'a str) -> Boxed<'a, io::Result<Listener>> {
        Box::pin(async move {
            let inner = self.inner.listen(address).await?;
            let is_open = self.open.iter().any(|open| open == address);
            let is_grpc = self.grpc.as_deref() == Some(address);
            Ok(Listener::new(TlsListener { inner, tls: self.tls.clone(), is_open, is_grpc }))
        })
    }

    fn connect<'a>(&'a self, address: &'a str, timeout: Duration) -> Boxed<'a, io::Result<Stream>> {
        Box::pin(async move {
            let stream = self.inner.connect(address, timeout).await?;
            let ready = self.tls.ready();
            let Some(connector) = &ready.connector else { return Ok(stream) };
            let name = server_name(address, ready.options)?;
            Ok(Stream::new(MaybeTlsStream::connected(stream, connector, name)))
        })
    }

    fn resolve<'a>(&'a self, address: &'a str) -> Boxed<'a, io::Result<Vec<SocketAddr>>> {
        Box::pin(async move {
            let resolved = self.inner.resolve(address).await?;
            self.tls.ready().shared_names.record(address, &resolved);
            Ok(resolved)
        })
    }
}

/// Returns the host of `HOST:PORT` as the server name for SNI and host name verification.
pub(crate) fn server_name(address: &str, options: TlsOptions) -> io::Result<ServerName<'static>> {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    match ServerName::try_from(host.trim_matches(['[', ']']).to_owned()) {
        Ok(name) => Ok(name),
        Err(error) if options.verifies_host_name => {
            let cause = format!("failed to verify the host name {host}: {error}");
            Err(io::Error::new(io::ErrorKind::InvalidInput, cause))
        }
        // No SNI is sent for an IP address.
        Err(_) => Ok(ServerName::IpAddress(IpAddr::V4(Ipv4Addr::LOCALHOST).into())),
    }
}

struct TlsListener {
    inner: Listener,
    tls: Tls,
    is_open: bool,
    is_grpc: bool,
}

impl ListenerBackend for TlsListener {
    fn accept(&self) -> Boxed<'_, io::Result<Stream>> {
        Box::pin(async move {
            let stream = self.inner.accept().await?;
            let shared = self.tls.ready();
            let grpc = shared.grpc.clone().filter(|_| self.is_grpc);
            Ok(Stream::new(MaybeTlsStream::accepted(stream, grpc.unwrap_or(shared), self.is_open)))
        })
    }

    fn local_addr(&self) -> SocketAddr {
        self.inner.local_addr()
    }
}
