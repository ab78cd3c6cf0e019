//! A network with the product's TLS, which sends a leading PROXY header before the handshake.
//!
//! In production, a gateway adds TLS itself, after that header. Here TLS is below the gateway, so that
//! the runner can decode the gateway's frames. The bytes on the network are the same.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures_util::FutureExt;
use remoting::proxy_protocol::starts_like_header;
use runtime::sync::Mutex;
use runtime::{Boxed, Listener, Net, NetBackend, Stream, StreamBackend};
use tls::Tls;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

pub(super) struct SecureNet {
    pub(super) plain: Net,
    pub(super) tls: Tls,
    /// The bucket does not use the cluster's certificates.
    pub(super) bucket: Option<IpAddr>,
}

impl NetBackend for SecureNet {
    fn listen<'a>(&'a self, address: &'a str) -> Boxed<'a, io::Result<Listener>> {
        let net = self.tls.over(self.plain.clone(), Vec::new());
        Box::pin(async move { net.listen(address).await })
    }

    fn connect<'a>(&'a self, address: &'a str, timeout: Duration) -> Boxed<'a, io::Result<Stream>> {
        Box::pin(async move {
            let stream = self.plain.connect(address, timeout).await?;
            let local = stream.local_addr();
            let peer = stream.peer_addr();
            if Some(peer.ip()) == self.bucket {
                return Ok(stream);
            }
            let pending = Some(self.tls.clone());
            Ok(Stream::new(Outgoing { stream: Some(stream), pending, header_left: 0, local, peer }))
        })
    }

    fn resolve<'a>(&'a self, address: &'a str) -> Boxed<'a, io::Result<Vec<SocketAddr>>> {
        Box::pin(self.plain.resolve(address))
    }
}

/// A network whose only connection is already open.
struct Connected(Mutex<Option<Stream>>);

impl NetBackend for Connected {
    fn listen<'a>(&'a self, _address: &'a str) -> Boxed<'a, io::Result<Listener>> {
        Box::pin(async { Err(io::ErrorKind::Unsupported.into()) })
    }

    fn connect<'a>(&'a self, _address: &'a str, _: Duration) -> Boxed<'a, io::Result<Stream>> {
        let stream = self.0.lock().take();
        Box::pin(async move { stream.ok_or_else(|| io::ErrorKind::NotConnected.into()) })
    }

    fn resolve<'a>(&'a self, _address: &'a str) -> Boxed<'a, io::Result<Vec<SocketAddr>>> {
        Box::pin(async { Err(io::ErrorKind::Unsupported.into()) })
    }
}

struct Outgoing {
    stream: Option<Stream>,
    /// The TLS context, until the handshake starts.
    pending: Option<Tls>,
    /// The number of bytes of the PROXY header that remain after a partial write.
    header_left: usize,
    local: SocketAddr,
    peer: SocketAddr,
}

impl Outgoing {
    fn current(&mut self) -> Pin<&mut Stream> {
        Pin::new(self.stream.as_mut().expect("adding TLS neither waits nor fails"))
    }

    /// Returns the stream with TLS.
    fn secure(&mut self) -> Pin<&mut Stream> {
        if let Some(tls) = self.pending.take() {
            let net = tls.over(Net::new(Connected(Mutex::new(self.stream.take()))), Vec::new());
            let address = self.peer.to_string();
            self.stream = net.connect(&address, Duration::ZERO).now_or_never().and_then(Result::ok);
        }
        self.current()
    }
}

impl StreamBackend for Outgoing {
    fn local_addr(&self) -> SocketAddr {
        self.local
    }

    fn peer_addr(&self) -> SocketAddr {
        self.peer
    }
}

impl AsyncRead for Outgoing {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.secure().poll_read(context, into)
    }
}

impl AsyncWrite for Outgoing {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        if self.pending.is_some() && (self.header_left > 0 || starts_like_header(bytes)) {
            let written = ready!(self.current().poll_write(context, bytes))?;
            self.header_left = bytes.len() - written;
            return Poll::Ready(Ok(written));
        }
        self.secure().poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        match parts {
            [only] => self.poll_write(context, only),
            _ => self.secure().poll_write_vectored(context, parts),
        }
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.secure().poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.secure().poll_shutdown(context)
    }
}
