//! The state that the send handlers use.

use std::net::SocketAddr;
use std::sync::OnceLock;

use runtime::sync::Stop;
use runtime::{Clock, Rng};
use store::Store;

use crate::clients::registry::ClientRegistry;
use crate::config::dynamic::DynamicConfig;
use crate::limiter::Limiter;
use crate::metadata::tables::Tables;
use crate::send::writer::Writer;
use crate::transactions::context::TransactionContext;

/// The parts of the broker's state that are used for sends.
pub(crate) struct SendContext<'a> {
    pub(crate) config: &'a DynamicConfig,
    pub(crate) clock: &'a Clock,
    pub(crate) rng: &'a Rng,
    pub(crate) store: &'a Store,
    pub(crate) tables: &'a Tables,
    pub(crate) clients: &'a ClientRegistry,
    pub(crate) send_limiter: &'a Limiter,
    pub(crate) advertised: &'a OnceLock<SocketAddr>,
    pub(crate) draining: &'a Stop,
    pub(crate) writer: Writer<'a>,
    pub(crate) transaction_context: TransactionContext<'a>,
}

impl SendContext<'_> {
    /// Returns the store host for messages that arrive on a connection to `local`.
    pub(crate) fn store_host(&self, local: SocketAddr) -> SocketAddr {
        self.advertised.get().copied().unwrap_or(local)
    }
}
