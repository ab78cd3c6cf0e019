//! A network that shows the bytes of each connection to a [`Tap`], without delaying them.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use runtime::{Boxed, Listener, ListenerBackend, Net, NetBackend, Stream, StreamBackend};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::frames::{Decoder, Tap};

/// The network of a gateway's process.
pub(super) struct TappedNet {
    pub(super) inner: Net,
    pub(super) tap: Arc<Tap>,
}

impl NetBackend for TappedNet {
    fn listen<'a>(&'a self, address: &'a str) -> Boxed<'a, io::Result<Listener>> {
        Box::pin(async move {
            let inner = self.inner.listen(address).await?;
            Ok(Listener::new(TappedListener { inner, tap: self.tap.clone() }))
        })
    }

    fn connect<'a>(&'a self, address: &'a str, timeout: Duration) -> Boxed<'a, io::Result<Stream>> {
        Box::pin(async move {
            let inner = self.inner.connect(address, timeout).await?;
            let decoder = Decoder::outgoing(&self.tap, inner.peer_addr());
            Ok(Stream::new(TappedStream { inner, decoder }))
        })
    }

    fn resolve<'a>(&'a self, address: &'a str) -> Boxed<'a, io::Result<Vec<SocketAddr>>> {
        Box::pin(self.inner.resolve(address))
    }
}

struct TappedListener {
    inner: Listener,
    tap: Arc<Tap>,
}

impl ListenerBackend for TappedListener {
    fn accept(&self) -> Boxed<'_, io::Result<Stream>> {
        Box::pin(async move {
            let inner = self.inner.accept().await?;
            let port = self.inner.local_addr().port();
            let decoder = Decoder::incoming(&self.tap, inner.peer_addr(), port);
            Ok(Stream::new(TappedStream { inner, decoder }))
        })
    }

    fn local_addr(&self) -> SocketAddr {
        self.inner.local_addr()
    }
}

struct TappedStream {
    inner: Stream,
    decoder: Decoder,
}

impl StreamBackend for TappedStream {
    fn local_addr(&self) -> SocketAddr {
        self.inner.local_addr()
    }

    fn peer_addr(&self) -> SocketAddr {
        self.inner.peer_addr()
    }

    fn reset_on_crash(&mut self) {
        self.inner.reset_on_crash();
    }
}

impl AsyncRead for TappedStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let start = into.filled().len();
        let result = ready!(Pin::new(&mut self.inner).poll_read(context, into));
        if into.filled().len() > start {
            self.decoder.on_read(&into.filled()[start..]);
        } else if into.remaining() > 0 {
            self.decoder.on_close();
        }
        Poll::Ready(result)
    }
}

impl AsyncWrite for TappedStream {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[io::IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let result = ready!(Pin::new(&mut self.inner).poll_write_vectored(context, parts));
        match &result {
            Ok(written) => {
                let mut left = *written;
                for part in parts {
                    let len = left.min(part.len());
                    self.decoder.on_write(&part[..len]);
                    left -= len;
                }
            }
            Err(_) => self.decoder.on_close(),
        }
        Poll::Ready(result)
    }

    fn is_write_vectored(&self) -> bool {
        self.inner.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.decoder.is_incoming() {
            self.decoder.on_close();
        }
        Pin::new(&mut self.inner).poll_shutdown(context)
    }
}
