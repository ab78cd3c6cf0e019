//! The state that the transaction handlers and the check task use.

use runtime::Clock;
use runtime::sync::{Mutex, Stop};
use store::Store;

use crate::clients::registry::ClientRegistry;
use crate::config::dynamic::DynamicConfig;
use crate::consume::offsets::Offsets;
use crate::metadata::tables::Tables;
use crate::security::access::Access;
use crate::send::writer::Writer;
use crate::transactions::state::Transactions;

/// The parts of the broker's state that are used for transactions.
pub(crate) struct TransactionContext<'a> {
    pub(crate) config: &'a DynamicConfig,
    pub(crate) clock: &'a Clock,
    pub(crate) store: &'a Store,
    pub(crate) tables: &'a Tables,
    pub(crate) clients: &'a ClientRegistry,
    pub(crate) access: Option<&'a Access>,
    pub(crate) offsets: &'a Mutex<Offsets>,
    pub(crate) transactions: &'a Transactions,
    pub(crate) draining: &'a Stop,
    pub(crate) writer: Writer<'a>,
}
