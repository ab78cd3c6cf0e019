//! Caches the quotas of a connection's senders, so that a send needs no table lookup.

use std::sync::Arc;

use state::Quotas;

use crate::services::quotas::meters::Meters;
use crate::services::quotas::throttle::{Tenant, Throttle};

/// The last sender of one topic on one connection.
pub(super) struct LastSender {
    account: Vec<u8>,
    group: Vec<u8>,
    /// `None` if no quota applies.
    meters: Option<Arc<Meters>>,
}

/// Returns the limits of a send to `topic`, and stores them in `cache`. The caller must clear the
/// cache when `quotas` changes.
pub(super) fn cached_meters(
    cache: &mut Option<LastSender>,
    throttle: &Throttle,
    quotas: &Quotas,
    topic: &str,
    [account, group]: [&[u8]; 2],
) -> Option<Arc<Meters>> {
    cache.take_if(|last| last.account != account || last.group != group);
    let last = cache.get_or_insert_with(|| {
        let names = [account, group].map(String::from_utf8_lossy);
        let tenant = Tenant { topic, account: &names[0], group: &names[1] };
        let meters = throttle.send_meters(quotas, tenant).map(Arc::new);
        LastSender { account: account.to_vec(), group: group.to_vec(), meters }
    });
    last.meters.clone()
}
