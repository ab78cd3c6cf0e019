//! A stream that is either TLS or plaintext.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};

use runtime::{Boxed, HandshakeError, Stream, StreamBackend};
use rustls::NamedGroup;
use rustls::pki_types::ServerName;
use rustls::server::Acceptor;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_rustls::{LazyConfigAcceptor, TlsConnector, TlsStream};

use crate::completions::Completions;
use crate::material::{HTTP2, Mode, Prepared};

/// The first byte of a TLS handshake. No RocketMQ request starts with it, nor does any other
/// protocol served here.
const HANDSHAKE: u8 = 0x16;
/// The most plaintext that rustls accepts in one vectored write, which is its buffer limit.
const VECTORED_WRITE_LEN_MAX: usize = 64 << 10;

/// A stream that may use TLS. The handshake runs lazily, as part of the first reads and writes.
pub(crate) struct MaybeTlsStream {
    state: State,
    local: SocketAddr,
    peer: SocketAddr,
    /// The tasks waiting for the handshake. The reader and the writer can be different tasks.
    waiting: Vec<Waker>,
}

enum State {
    /// An accepted connection with no data yet. Its first byte decides between TLS and plaintext.
    New {
        stream: Stream,
        ready: Arc<Prepared>,
        is_open: bool,
    },
    Plain(Stream),
    Handshaking(Boxed<'static, io::Result<TlsStream<Replayed>>>),
    Secure(Box<TlsStream<Replayed>>),
    Ended,
}

impl MaybeTlsStream {
    /// Wraps an accepted connection. If `is_open` is true, plaintext is allowed in any mode.
    pub(crate) fn accepted(stream: Stream, ready: Arc<Prepared>, is_open: bool) -> Self {
        let (local, peer) = (stream.local_addr(), stream.peer_addr());
        let state = match ready.mode {
            Mode::Disabled => State::Plain(stream),
            _ => State::New { stream, ready, is_open },
        };
        Self { state, local, peer, waiting: Vec::new() }
    }

    /// Wraps an outgoing connection and starts a handshake with the server `name`.
    pub(crate) fn connected(
        stream: Stream,
        connector: &TlsConnector,
        name: ServerName<'static>,
    ) -> Self {
        let (local, peer) = (stream.local_addr(), stream.peer_addr());
        let handshake = connect(stream, connector, name);
        Self { state: State::Handshaking(Box::pin(handshake)), local, peer, waiting: Vec::new() }
    }

    /// Reads the first bytes of a new connection to detect TLS. For a plaintext connection, those
    /// bytes are left in `into`.
    fn poll_first(
        &mut self,
        context: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let State::New { stream, .. } = &mut self.state else { return Poll::Ready(Ok(())) };
        let before = into.filled().len();
        ready!(Pin::new(stream).poll_read(context, into))?;
        let Some(first) = into.filled().get(before).copied() else { return Poll::Ready(Ok(())) };
        let State::New { stream, ready, is_open } =
            std::mem::replace(&mut self.state, State::Ended)
        else {
            unreachable!("the state was checked above")
        };
        if first == HANDSHAKE {
            let read = into.filled()[before..].to_vec();
            into.set_filled(before);
            let handshake = accept(Replayed { read, at: 0, stream }, ready.clone(), is_open);
            let peer = self.peer.ip();
            self.state = State::Handshaking(Box::pin(async move {
                let completions = &ready.completions;
                let secure = handshake.await.map_err(|error| failed(error, peer, completions))?;
                completions.add(peer);
                Ok(secure)
            }));
        } else if ready.mode == Mode::Enforcing && !is_open {
            into.set_filled(before);
            let why = "rejected a plaintext connection: this server requires TLS";
            return Poll::Ready(Err(HandshakeError::into_io(io::ErrorKind::InvalidData, why)));
        } else {
            self.state = State::Plain(stream);
        }
        Poll::Ready(Ok(()))
    }

    /// Drives the handshake, if one is in progress.
    fn poll_handshake(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let State::Handshaking(handshake) = &mut self.state else { return Poll::Ready(Ok(())) };
        match handshake.as_mut().poll(context) {
            Poll::Pending => {
                if !self.waiting.iter().any(|waker| waker.will_wake(context.waker())) {
                    self.waiting.push(context.waker().clone());
                }
                Poll::Pending
            }
            Poll::Ready(result) => {
                self.waiting.drain(..).for_each(Waker::wake);
                self.state = State::Ended;
                self.state = State::Secure(Box::new(result?));
                Poll::Ready(Ok(()))
            }
        }
    }

    /// Checks the first `len` bytes of `parts` before encryption, because they may be mapped.
    fn check_plaintext<'a>(
        &self,
        parts: impl Iterator<Item = &'a [u8]>,
        mut len: usize,
    ) -> io::Result<()> {
        let State::Secure(stream) = &self.state else { return Ok(()) };
        for part in parts {
            let checked = &part[..part.len().min(len)];
            stream.get_ref().0.stream.check_readable(checked)?;
            len -= checked.len();
        }
        Ok(())
    }

    /// Returns the stream to write to, after any pending handshake has completed.
    fn poll_writer(
        &mut self,
        context: &mut Context<'_>,
    ) -> Poll<io::Result<Pin<&mut (dyn AsyncWrite + Send + Unpin)>>> {
        ready!(self.poll_handshake(context))?;
        Poll::Ready(match &mut self.state {
            State::New { ready, is_open, .. } if ready.mode == Mode::Enforcing && !*is_open => Err(
                io::Error::new(io::ErrorKind::NotConnected, "the TLS handshake has not started"),
            ),
            State::New { stream, .. } | State::Plain(stream) => Ok(Pin::new(stream)),
            State::Secure(stream) => Ok(Pin::new(stream.as_mut())),
            State::Handshaking(_) | State::Ended => Err(io::ErrorKind::NotConnected.into()),
        })
    }
}

/// Performs the client's side of a handshake.
pub(crate) fn connect(
    stream: Stream,
    connector: &TlsConnector,
    name: ServerName<'static>,
) -> impl Future<Output = io::Result<TlsStream<Replayed>>> + use<> {
    let handshake = connector.connect(name, Replayed { read: Vec::new(), at: 0, stream });
    async move {
        let result = handshake.await.map(TlsStream::from);
        result.map_err(|error| match error.kind() {
            io::ErrorKind::UnexpectedEof => {
                let why = "the peer closed the connection during the TLS handshake; check \
                           that it accepts TLS";
                io::Error::new(io::ErrorKind::ConnectionReset, why)
            }
            kind => io::Error::new(kind, format!("TLS handshake failed: {error}")),
        })
    }
}

/// Performs the server's side of a handshake. It selects HTTP/2 if the client offers that, except on
/// the open ports, which serve HTTP/1.1. A remoting port can then recognize a gRPC client and log it.
async fn accept(
    stream: Replayed,
    ready: Arc<Prepared>,
    is_open: bool,
) -> io::Result<TlsStream<Replayed>> {
    let start = LazyConfigAcceptor::new(Acceptor::default(), stream).await?;
    let hello = start.client_hello();
    let offers_http2 = hello.alpn().is_some_and(|mut it| it.any(|it| it == HTTP2));
    let offers_x25519 = hello.named_groups().is_some_and(|all| all.contains(&NamedGroup::X25519));
    let configs = if offers_x25519 { &ready.x25519 } else { &ready.any_group };
    let config = if offers_http2 && !is_open { &configs.http2 } else { &configs.plain };
    start.into_stream(config.clone()).await.map(TlsStream::from)
}

/// Marks the error of an accepted connection's handshake. Some clients close the connection without
/// an alert if they reject the certificate. An excused handshake has the kind `ConnectionAborted`.
fn failed(error: io::Error, peer: IpAddr, completions: &Completions) -> io::Error {
    use io::ErrorKind::{BrokenPipe, ConnectionAborted, ConnectionReset, UnexpectedEof};
    let kind = error.kind();
    if !matches!(kind, UnexpectedEof | ConnectionReset | BrokenPipe) {
        return HandshakeError::into_io(kind, error);
    }
    let cause = "the client abandoned the handshake, so it may not trust the certificate";
    HandshakeError::into_io(if completions.take(peer) { ConnectionAborted } else { kind }, cause)
}

impl StreamBackend for MaybeTlsStream {
    fn reset_on_crash(&mut self) {
        if let State::New { stream, .. } | State::Plain(stream) = &mut self.state {
            stream.reset_on_crash();
        }
    }

    fn local_addr(&self) -> SocketAddr {
        self.local
    }

    fn peer_addr(&self) -> SocketAddr {
        self.peer
    }
}

impl AsyncRead for MaybeTlsStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if let State::Plain(stream) = &mut self.state {
            return Pin::new(stream).poll_read(context, into);
        }
        if let State::New { .. } = self.state {
            ready!(self.poll_first(context, into))?;
            if !matches!(self.state, State::Handshaking(_)) {
                // The first plaintext bytes are in the buffer, or the stream has ended.
                return Poll::Ready(Ok(()));
            }
        }
        ready!(self.poll_handshake(context))?;
        let State::Secure(stream) = &mut self.state else {
            return Poll::Ready(Err(io::ErrorKind::NotConnected.into()));
        };
        match ready!(Pin::new(stream.as_mut()).poll_read(context, into)) {
            // Some peers close without `close_notify`. The reader can detect truncation from its
            // own framing.
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Poll::Ready(Ok(())),
            read => Poll::Ready(read),
        }
    }
}

impl AsyncWrite for MaybeTlsStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.check_plaintext([bytes].into_iter(), bytes.len())?;
        ready!(self.poll_writer(context))?.poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.check_plaintext(parts.iter().map(|part| &**part), VECTORED_WRITE_LEN_MAX)?;
        ready!(self.poll_writer(context))?.poll_write_vectored(context, parts)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_writer(context))?.poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_writer(context))?.poll_shutdown(context)
    }
}

/// A stream that first replays bytes that were already read from it.
pub(crate) struct Replayed {
    read: Vec<u8>,
    at: usize,
    stream: Stream,
}

impl AsyncRead for Replayed {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.at < self.read.len() {
            let rest = &self.read[self.at..];
            let len = rest.len().min(into.remaining());
            into.put_slice(&rest[..len]);
            self.at += len;
            return Poll::Ready(Ok(()));
        }
        Pin::new(&mut self.stream).poll_read(context, into)
    }
}

impl AsyncWrite for Replayed {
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
