//! The TCP network backend.
//!
//! Socket buffer sizes are left to the kernel. Fixed sizes disable autotuning, which can reduce
//! throughput twentyfold on a high-latency link.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use runtime::{Boxed, Listener, ListenerBackend, NetBackend, Stream, StreamBackend};
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpSocket, TcpStream, lookup_host};
use tokio::time::{Instant, timeout_at};

use crate::urgent;

/// The maximum number of connections waiting to be accepted.
const BACKLOG: u32 = 1024;
/// The idle time before the first TCP keepalive probe. Further probes follow at
/// `KEEPALIVE_INTERVAL`.
const KEEPALIVE_AFTER: Duration = Duration::from_secs(60);
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(15);
/// The cap on connect timeouts, which prevents deadline overflow.
const TIMEOUT_MAX: Duration = Duration::from_secs(3600);

/// The network backend, based on tokio's TCP sockets.
pub(crate) struct TcpNet;

impl NetBackend for TcpNet {
    fn listen<'a>(&'a self, address: &'a str) -> Boxed<'a, io::Result<Listener>> {
        Box::pin(async move {
            let named = |error| with_context("listen on", address, error);
            let mut failed = no_address();
            for candidate in lookup_host(address).await.map_err(named)? {
                match bind(candidate) {
                    Ok(listener) => return Ok(Listener::new(listener)),
                    Err(error) => failed = error,
                }
            }
            Err(named(failed))
        })
    }

    fn connect<'a>(&'a self, address: &'a str, timeout: Duration) -> Boxed<'a, io::Result<Stream>> {
        Box::pin(async move {
            let timeout = timeout.min(TIMEOUT_MAX);
            let deadline = Instant::now() + timeout;
            let named = |error| with_context("connect to", address, error);
            let candidates: Vec<SocketAddr> =
                before(deadline, timeout, lookup_host(address)).await.map_err(named)?.collect();
            let mut failed = no_address();
            for (number, candidate) in candidates.iter().enumerate() {
                // Each address gets an equal share of the remaining time, so that an unresponsive
                // address cannot use up the whole timeout.
                let now = Instant::now();
                let share = deadline.saturating_duration_since(now)
                    / u32::try_from(candidates.len() - number).unwrap_or(u32::MAX);
                match before(now + share, timeout, connect(*candidate)).await {
                    Ok(stream) => return Ok(Stream::new(stream)),
                    Err(error) => failed = error,
                }
            }
            Err(named(failed))
        })
    }

    fn resolve<'a>(&'a self, address: &'a str) -> Boxed<'a, io::Result<Vec<SocketAddr>>> {
        Box::pin(async move {
            let found = lookup_host(address).await;
            Ok(found.map_err(|error| with_context("resolve", address, error))?.collect())
        })
    }
}

fn bind(address: SocketAddr) -> io::Result<SocketListener> {
    let socket = new_socket(address)?;
    // Allow a restarted process to bind the port while old connections are in TIME_WAIT.
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    let listener = socket.listen(BACKLOG)?;
    Ok(SocketListener { local: listener.local_addr()?, listener })
}

async fn connect(address: SocketAddr) -> io::Result<SocketStream> {
    SocketStream::new(new_socket(address)?.connect(address).await?)
}

fn new_socket(address: SocketAddr) -> io::Result<TcpSocket> {
    if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }
}

/// Awaits `future` until `deadline`. On expiry, returns a `TimedOut` error that quotes the total
/// timeout `allowed`.
async fn before<T>(
    deadline: Instant,
    allowed: Duration,
    future: impl Future<Output = io::Result<T>>,
) -> io::Result<T> {
    timeout_at(deadline, future).await.unwrap_or_else(|_| {
        Err(io::Error::new(io::ErrorKind::TimedOut, format!("no response within {allowed:?}")))
    })
}

fn with_context(verb: &str, address: &str, error: io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{verb} {address}: {error}"))
}

fn no_address() -> io::Error {
    io::Error::new(io::ErrorKind::NotFound, "the name has no address")
}

struct SocketListener {
    listener: TcpListener,
    local: SocketAddr,
}

impl ListenerBackend for SocketListener {
    fn accept(&self) -> Boxed<'_, io::Result<Stream>> {
        Box::pin(async move {
            loop {
                let (stream, _) = self.listener.accept().await?;
                // A peer that has already disconnected is not a listener error.
                if let Ok(stream) = SocketStream::new(stream) {
                    return Ok(Stream::new(stream));
                }
            }
        })
    }

    fn local_addr(&self) -> SocketAddr {
        self.local
    }
}

struct SocketStream {
    stream: TcpStream,
    local: SocketAddr,
    peer: SocketAddr,
    resets_on_crash: bool,
    /// True if the urgent thread receives the events of the socket.
    is_urgent: bool,
}

impl SocketStream {
    fn new(stream: TcpStream) -> io::Result<Self> {
        // Responses are sent in a single vectored write, so Nagle's algorithm would only add delay.
        stream.set_nodelay(true)?;
        let keepalive =
            TcpKeepalive::new().with_time(KEEPALIVE_AFTER).with_interval(KEEPALIVE_INTERVAL);
        SockRef::from(&stream).set_tcp_keepalive(&keepalive)?;
        let (local, peer) = (canonical(stream.local_addr()?), canonical(stream.peer_addr()?));
        Ok(Self { stream, local, peer, resets_on_crash: false, is_urgent: urgent::is_current() })
    }

    /// Registers the socket with the urgent thread, because busy workers deliver its events late.
    #[cold]
    fn move_to_urgent_thread(&mut self) -> io::Result<()> {
        let duplicate = SockRef::from(&self.stream).try_clone()?;
        self.stream = TcpStream::from_std(duplicate.into())?;
        Ok(())
    }
}

impl Drop for SocketStream {
    fn drop(&mut self) {
        if self.resets_on_crash {
            // This fails only if the connection has already ended.
            let _ = SockRef::from(&self.stream).set_linger(None);
        }
    }
}

/// Converts an IPv4-mapped IPv6 address to plain IPv4.
fn canonical(address: SocketAddr) -> SocketAddr {
    SocketAddr::new(address.ip().to_canonical(), address.port())
}

impl StreamBackend for SocketStream {
    fn local_addr(&self) -> SocketAddr {
        self.local
    }

    fn peer_addr(&self) -> SocketAddr {
        self.peer
    }

    fn reset_on_crash(&mut self) {
        self.resets_on_crash = SockRef::from(&self.stream).set_linger(Some(Duration::ZERO)).is_ok();
    }

    fn check_readable(&self, bytes: &[u8]) -> io::Result<()> {
        match crate::page_check::is_readable(bytes) {
            true => Ok(()),
            false => Err(io::Error::other("failed to read mapped data; check the disk")),
        }
    }
}

impl AsyncRead for SocketStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if urgent::is_current() && !self.is_urgent {
            // Without a free file descriptor, the workers continue to deliver the events.
            self.is_urgent = self.move_to_urgent_thread().is_ok();
        }
        Pin::new(&mut self.stream).poll_read(context, into)
    }
}

impl AsyncWrite for SocketStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(context, parts)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
