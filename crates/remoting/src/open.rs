//! Turns a stream into a connection handle and the future that drives the connection.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use runtime::{Boxed, Clock, Stream, Tasks};

use crate::config::Limits;
use crate::connection::Connection;
use crate::drive::drive;
use crate::frame_budget::FrameBudget;
use crate::ordinary::Ordinary;
use crate::request_limiter::RequestLimiter;
use crate::service::Service;
use crate::shared::Shared;

/// Connection ids are unique across all servers and clients of this process, because they can share
/// a service.
static IDS: AtomicU64 = AtomicU64::new(1);

/// The dependencies and limits of a new connection.
pub(crate) struct OpenOptions {
    pub(crate) service: Arc<dyn Service>,
    pub(crate) tasks: Tasks,
    pub(crate) clock: Clock,
    pub(crate) limiter: Arc<RequestLimiter>,
    pub(crate) frame_budget: Arc<FrameBudget>,
    pub(crate) limits: Limits,
}

impl OpenOptions {
    /// Creates the handle of a connection between these addresses.
    pub(crate) fn connection(&self, peer: SocketAddr, local: SocketAddr) -> Connection {
        let id = IDS.fetch_add(1, Ordering::Relaxed);
        let shared = Shared::new(
            id,
            (peer, local),
            self.clock.clone(),
            self.limits.clone(),
            self.limiter.clone(),
        );
        Connection::new(Arc::new(shared))
    }
}

/// Returns the handle of a new connection, and the future that the caller must run to drive it.
pub(crate) fn open(stream: Stream, with: OpenOptions) -> (Connection, Boxed<'static, ()>) {
    let connection = with.connection(stream.peer_addr(), stream.local_addr());
    let ordinary = Ordinary {
        connection: connection.clone(),
        service: with.service,
        tasks: with.tasks,
        limiter: with.limiter,
        inline: None,
    };
    (connection, Box::pin(drive(stream, ordinary, with.frame_budget)))
}
