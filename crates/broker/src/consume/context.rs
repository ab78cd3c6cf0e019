//! The state that the offset and progress handlers use.

use std::net::SocketAddr;
use std::sync::OnceLock;

use runtime::Clock;
use runtime::sync::{Mutex, Stop};
use store::Store;

use crate::clients::registry::ClientRegistry;
use crate::config::dynamic::DynamicConfig;
use crate::consume::new_groups::NewGroups;
use crate::consume::offsets::Offsets;
use crate::metadata::tables::Tables;
use crate::metrics::statistics::Statistics;

/// The parts of the broker's state that are used for offset queries and resets.
pub(crate) struct OffsetContext<'a> {
    pub(crate) config: &'a DynamicConfig,
    pub(crate) clock: &'a Clock,
    pub(crate) store: &'a Store,
    pub(crate) tables: &'a Tables,
    pub(crate) clients: &'a ClientRegistry,
    pub(crate) offsets: &'a Mutex<Offsets>,
    pub(crate) new_groups: &'a NewGroups,
    pub(crate) statistics: &'a Mutex<Statistics>,
    pub(crate) advertised: &'a OnceLock<SocketAddr>,
    pub(crate) draining: &'a Stop,
}
