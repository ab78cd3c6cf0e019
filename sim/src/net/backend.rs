//! The simulated implementation of `NetBackend` for one process: connecting and listening.

use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::time::Duration;

use runtime::sync::{Either, race};
use runtime::{Boxed, Listener, ListenerBackend, NetBackend, Stream};

use super::hub::{ConnectResult, Hub};
use super::stream::SimStream;
use crate::node::Node;

/// One process's view of the network. Clones belong to the same process.
#[derive(Clone)]
pub(crate) struct SimNet {
    hub: Hub,
    node: Node,
    epoch: u64,
}

impl SimNet {
    /// Creates the backend for the node's current process.
    pub(crate) fn new(hub: Hub, node: Node) -> Self {
        let epoch = hub.epoch(&node);
        Self { hub, node, epoch }
    }

    fn guard(&self) -> io::Result<()> {
        if self.hub.epoch(&self.node) == self.epoch {
            return Ok(());
        }
        Err(io::Error::other(format!("{}: the handle belongs to a dead process", self.node)))
    }

    /// Retries the connection attempt until the peer accepts or refuses it, as a kernel retransmits
    /// a SYN.
    async fn handshake(&self, to: SocketAddr) -> io::Result<Stream> {
        let env = self.hub.env();
        loop {
            // Subscribe before checking the link, so that a heal in between is not missed.
            let opened = self.hub.opened().notified();
            let peer = self.hub.peer(&self.node, to);
            env.after(self.hub.latency(&self.node, &peer)).await;
            self.guard()?;
            let answer = self.hub.try_connect(&self.node, to)?;
            match answer {
                ConnectResult::Silence => {
                    opened.await;
                    let again = self.hub.below(&self.node, &peer, 3_000_000);
                    env.after(Duration::from_micros(again)).await;
                }
                ConnectResult::Refused => {
                    env.after(self.hub.latency(&peer, &self.node)).await;
                    let message = format!("{to}: connection refused (from {})", self.node);
                    return Err(io::Error::new(ErrorKind::ConnectionRefused, message));
                }
                ConnectResult::Accepted(connection) => {
                    let stream = SimStream::new(self.hub.clone(), connection, 0);
                    env.after(self.hub.latency(&peer, &self.node)).await;
                    return Ok(Stream::new(stream));
                }
            }
        }
    }
}

impl NetBackend for SimNet {
    fn listen<'a>(&'a self, address: &'a str) -> Boxed<'a, io::Result<Listener>> {
        Box::pin(async move {
            self.guard()?;
            let at = self.hub.resolve(&self.node, address)?;
            let (number, address) = self.hub.listen(&self.node, at)?;
            let (hub, node) = (self.hub.clone(), self.node.clone());
            Ok(Listener::new(SimListener { hub, node, number, address }))
        })
    }

    fn connect<'a>(&'a self, address: &'a str, timeout: Duration) -> Boxed<'a, io::Result<Stream>> {
        Box::pin(async move {
            self.guard()?;
            let to = self.hub.resolve(&self.node, address)?;
            let env = self.hub.env();
            let result = match race(self.handshake(to), env.after(timeout)).await {
                Either::Left(result) => result,
                Either::Right(()) => {
                    let message = format!("{address}: connection timed out after {timeout:?}");
                    Err(io::Error::new(ErrorKind::TimedOut, message))
                }
            };
            let numbers = [u64::from(to.port()), u64::from(result.is_ok())];
            env.record(&self.node, "connect", numbers, format_args!("{to}"));
            result
        })
    }

    fn resolve<'a>(&'a self, address: &'a str) -> Boxed<'a, io::Result<Vec<SocketAddr>>> {
        Box::pin(async move {
            self.guard()?;
            Ok(vec![self.hub.resolve(&self.node, address)?])
        })
    }
}

/// A listening socket; closed when dropped.
struct SimListener {
    hub: Hub,
    node: Node,
    number: u64,
    address: SocketAddr,
}

impl ListenerBackend for SimListener {
    fn accept(&self) -> Boxed<'_, io::Result<Stream>> {
        Box::pin(std::future::poll_fn(|context| {
            use std::task::Poll;
            match self.hub.accept(&self.node, self.address.port(), context.waker()) {
                Ok(Some(connection)) => {
                    let stream = SimStream::new(self.hub.clone(), connection, 1);
                    Poll::Ready(Ok(Stream::new(stream)))
                }
                Ok(None) => Poll::Pending,
                Err(error) => Poll::Ready(Err(error)),
            }
        }))
    }

    fn local_addr(&self) -> SocketAddr {
        self.address
    }
}

impl Drop for SimListener {
    fn drop(&mut self) {
        self.hub.unlisten(&self.node, self.address.port(), self.number);
    }
}
