//! Pull consumption: pulls, filters, committed offsets, queue locks and queue assignment.

pub(crate) mod active_filters;
pub(crate) mod commit;
pub(crate) mod deferral_log;
pub(crate) mod filtered_read;
pub(crate) mod first_offsets;
pub(crate) mod lost_tail;
pub(crate) mod lost_tail_lifetime;
pub(crate) mod mixed;
pub(crate) mod new_groups;
pub(crate) mod poppers;
pub(crate) mod positions;
pub(crate) mod pull;
pub(crate) mod queue_locks;
pub(crate) mod rewinds;
pub(crate) mod skip_log;

use std::sync::Arc;

use crate::log::deref_to_replica;
use crate::services::clients::registry::ClientRegistry;
use crate::services::consume::active_filters::ActiveFilters;
use crate::services::consume::new_groups::NewGroups;
use crate::services::consume::rewinds::Rewinds;
use crate::services::metadata::Tables;

/// Serves pulls and offsets, on the leader and on followers.
pub(crate) struct Pulls {
    pub(crate) tables: Arc<Tables>,
    pub(crate) clients: Arc<ClientRegistry>,
    pub(crate) new_groups: Arc<NewGroups>,
    pub(crate) rewinds: Rewinds,
    pub(crate) filters: Arc<ActiveFilters>,
}

deref_to_replica!(Pulls.tables);
