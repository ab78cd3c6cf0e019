//! A network on which one special address leads to the host broker through memory.
//!
//! The broker sees an ordinary remoting connection that has the gRPC client's address. Sends
//! therefore take its fast path, and address rules in the ACL apply to the real client.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use runtime::{Boxed, Listener, Net, NetBackend, Stream, StreamBackend, Tasks};
use tokio::io::{AsyncRead, AsyncWrite, DuplexStream, ReadBuf};

use crate::host::Host;

/// The address of the host broker.
pub(crate) const HOST_ADDRESS: &str = "this broker";

/// The capacity of an in-memory connection in each direction, in bytes.
const PIPE_LEN: usize = 256 << 10;

/// The network of one gRPC connection.
pub(crate) struct Loopback {
    pub(crate) net: Net,
    pub(crate) host: Arc<dyn Host>,
    /// Runs the broker's end of the in-memory connection.
    pub(crate) tasks: Tasks,
    /// The address of the gRPC client.
    pub(crate) peer: SocketAddr,
    /// The address on which the host serves remoting clients.
    pub(crate) broker: SocketAddr,
}

impl NetBackend for Loopback {
    fn listen<'a>(&'a self, address: &'a str) -> Boxed<'a, io::Result<Listener>> {
        Box::pin(self.net.listen(address))
    }

    fn connect<'a>(&'a self, address: &'a str, timeout: Duration) -> Boxed<'a, io::Result<Stream>> {
        Box::pin(async move {
            if address != HOST_ADDRESS {
                return self.net.connect(address, timeout).await;
            }
            let (near, far) = tokio::io::duplex(PIPE_LEN);
            let far = Pipe { io: far, local: self.broker, peer: self.peer };
            self.host.accept(Stream::new(far), &self.tasks);
            Ok(Stream::new(Pipe { io: near, local: self.peer, peer: self.broker }))
        })
    }
}

/// One end of an in-memory connection.
struct Pipe {
    io: DuplexStream,
    local: SocketAddr,
    peer: SocketAddr,
}

impl StreamBackend for Pipe {
    fn local_addr(&self) -> SocketAddr {
        self.local
    }

    fn peer_addr(&self) -> SocketAddr {
        self.peer
    }
}

impl AsyncRead for Pipe {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_read(context, into)
    }
}

impl AsyncWrite for Pipe {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write_vectored(context, parts)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(context)
    }
}
