//! Network byte streams, with back-pressure, partial reads and writes, half-close and reset.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::Boxed;

/// The source of a read error of an accepted stream whose TLS handshake has failed.
#[derive(Debug)]
pub struct HandshakeError(String);

impl HandshakeError {
    /// Returns the error of the failed read.
    pub fn into_io(kind: io::ErrorKind, cause: impl ToString) -> io::Error {
        io::Error::new(kind, Self(cause.to_string()))
    }

    /// Returns true if `error` is a result of [`HandshakeError::into_io`].
    pub fn is_source_of(error: &io::Error) -> bool {
        error.get_ref().is_some_and(|source| source.is::<Self>())
    }
}

impl std::fmt::Display for HandshakeError {
    fn fmt(&self, to: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        to.write_str(&self.0)
    }
}

impl std::error::Error for HandshakeError {}

/// The interface that a runtime implementation provides for [`Net`].
pub trait NetBackend: Send + Sync {
    /// See [`Net::listen`].
    fn listen<'a>(&'a self, address: &'a str) -> Boxed<'a, io::Result<Listener>>;
    /// See [`Net::connect`].
    fn connect<'a>(&'a self, address: &'a str, timeout: Duration) -> Boxed<'a, io::Result<Stream>>;
    /// See [`Net::resolve`]. The default accepts only literal IP addresses.
    fn resolve<'a>(&'a self, address: &'a str) -> Boxed<'a, io::Result<Vec<SocketAddr>>> {
        Box::pin(async move {
            let parsed = address.parse().map(|address| vec![address]);
            parsed.map_err(|error| io::Error::new(io::ErrorKind::InvalidInput, error))
        })
    }
}

/// The interface that a runtime implementation provides for [`Listener`].
pub trait ListenerBackend: Send + Sync {
    /// See [`Listener::accept`].
    fn accept(&self) -> Boxed<'_, io::Result<Stream>>;
    /// See [`Listener::local_addr`].
    fn local_addr(&self) -> SocketAddr;
}

/// The interface that a runtime implementation provides for [`Stream`]. `poll_shutdown` half-closes
/// the stream, so the peer can read the remaining data. Dropping a stream closes it.
pub trait StreamBackend: AsyncRead + AsyncWrite + Send + Unpin {
    /// See [`Stream::local_addr`].
    fn local_addr(&self) -> SocketAddr;
    /// See [`Stream::peer_addr`].
    fn peer_addr(&self) -> SocketAddr;
    /// See [`Stream::reset_on_crash`]. The default does nothing.
    fn reset_on_crash(&mut self) {}
    /// See [`Stream::check_readable`]. The default assumes that no file is mapped.
    fn check_readable(&self, _bytes: &[u8]) -> io::Result<()> {
        Ok(())
    }
}

/// A handle to the node's network.
#[derive(Clone)]
pub struct Net(Arc<dyn NetBackend>);

impl Net {
    /// Creates a handle to `backend`.
    pub fn new(backend: impl NetBackend + 'static) -> Self {
        Self(Arc::new(backend))
    }

    /// Listens on `HOST:PORT`. Port 0 picks a free port.
    ///
    /// # Errors
    /// Returns `AddrInUse`, `AddrNotAvailable` or another I/O error that names the address.
    pub async fn listen(&self, address: &str) -> io::Result<Listener> {
        self.0.listen(address).await
    }

    /// Connects to `HOST:PORT`, trying each address that the host resolves to.
    ///
    /// # Errors
    /// Returns `ConnectionRefused`, `TimedOut` if `timeout` expires, or the resolver's error.
    pub async fn connect(&self, address: &str, timeout: Duration) -> io::Result<Stream> {
        self.0.connect(address, timeout).await
    }

    /// Resolves `HOST:PORT` to at least one address, in the order in which they should be tried.
    ///
    /// # Errors
    /// Returns an error if `address` is malformed or the host has no address.
    pub async fn resolve(&self, address: &str) -> io::Result<Vec<SocketAddr>> {
        let found = self.0.resolve(address).await?;
        if found.is_empty() {
            return Err(io::Error::new(io::ErrorKind::NotFound, "the name has no address"));
        }
        Ok(found)
    }
}

/// A listening socket, closed when dropped.
pub struct Listener(Box<dyn ListenerBackend>);

impl Listener {
    /// Wraps a backend's listener.
    pub fn new(backend: impl ListenerBackend + 'static) -> Self {
        Self(Box::new(backend))
    }

    /// Accepts the next connection. Cancel safe.
    ///
    /// # Errors
    /// Returns an I/O error. Retry transient errors, such as too many open files, after a backoff.
    pub async fn accept(&self) -> io::Result<Stream> {
        self.0.accept().await
    }

    /// Returns the bound address.
    pub fn local_addr(&self) -> SocketAddr {
        self.0.local_addr()
    }
}

/// A connected byte stream.
pub struct Stream(Box<dyn StreamBackend>);

impl Stream {
    /// Wraps a backend's stream.
    pub fn new(backend: impl StreamBackend + 'static) -> Self {
        Self(Box::new(backend))
    }

    /// Returns the local address.
    pub fn local_addr(&self) -> SocketAddr {
        self.0.local_addr()
    }

    /// Returns the remote address.
    pub fn peer_addr(&self) -> SocketAddr {
        self.0.peer_addr()
    }

    /// Requests that the peer receives a reset if this process dies. Dropping the stream still
    /// delivers the written data. Call it before the first read.
    pub fn reset_on_crash(&mut self) {
        self.0.reset_on_crash();
    }

    /// Checks that `bytes` can be read without a fault. A layer that transforms data before writing
    /// it to this stream must call this first, because the data may be a segment slice whose pages
    /// were evicted while the peer was slow. A plain write makes the same check.
    ///
    /// # Errors
    /// Returns an error if the device cannot read an evicted page.
    pub fn check_readable(&self, bytes: &[u8]) -> io::Result<()> {
        self.0.check_readable(bytes)
    }
}

impl AsyncRead for Stream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.0).poll_read(context, into)
    }
}

impl AsyncWrite for Stream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut *self.0).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut *self.0).poll_write_vectored(context, parts)
    }

    fn is_write_vectored(&self) -> bool {
        self.0.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.0).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.0).poll_shutdown(context)
    }
}
