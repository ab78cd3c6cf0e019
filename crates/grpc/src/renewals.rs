//! The leases that a connection renews for its push consumers, which never renew a lease themselves.
//!
//! Renewal stops when the connection ends. The leases then expire within [`LEASE`], which gives a
//! reconnecting consumer time to acknowledge its messages. This module performs no I/O.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use acl::Identity;
use runtime::Monotonic;
use runtime::sync::Mutex;

use crate::handles::ReceiptHandle;

/// The invisible time of a message that a push consumer has received.
pub(crate) const LEASE: Duration = Duration::from_secs(30);
/// The age at which a lease is renewed.
const RENEW_AFTER: Duration = Duration::from_secs(10);
/// The time after which a lease is no longer renewed, as in RocketMQ's proxy.
const HOLD_MAX: Duration = Duration::from_secs(3 * 3_600);
/// The maximum number of leases that one connection renews.
const LEASES_MAX: usize = 100_000;

/// One delivery of a message to a group.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Lease {
    pub(crate) handle: ReceiptHandle,
    pub(crate) group: Arc<str>,
    pub(crate) topic: Arc<str>,
}

/// The consumer that has received a message.
pub(crate) struct Holder {
    pub(crate) client: String,
    pub(crate) identity: Option<Identity>,
    pub(crate) received_at: Monotonic,
}

/// The renewed leases of one connection, each with the time of its last renewal.
#[derive(Default)]
pub(crate) struct Renewals(Mutex<BTreeMap<Lease, (Arc<Holder>, Monotonic)>>);

impl Renewals {
    /// Starts renewing `leases`.
    pub(crate) fn insert(&self, leases: impl Iterator<Item = Lease>, holder: Holder) {
        let (mut all, holder) = (self.0.lock(), Arc::new(holder));
        let free = LEASES_MAX.saturating_sub(all.len());
        all.extend(leases.take(free).map(|lease| (lease, (holder.clone(), holder.received_at))));
    }

    /// Stops renewing `lease`. Returns true if the lease was being renewed.
    pub(crate) fn remove(&self, lease: &Lease) -> bool {
        self.0.lock().remove(lease).is_some()
    }

    /// Stops renewing the leases of `client`, and returns them.
    pub(crate) fn remove_client(&self, client: &str) -> Vec<Lease> {
        let mut all = self.0.lock();
        let removed = all.extract_if(.., |_, (holder, _)| holder.client == client);
        removed.map(|(lease, _)| lease).collect()
    }

    /// Returns true if `lease` is still being renewed.
    pub(crate) fn contains(&self, lease: &Lease) -> bool {
        self.0.lock().contains_key(lease)
    }

    /// Records a successful renewal that began at `at`.
    pub(crate) fn renewed(&self, lease: &Lease, at: Monotonic) {
        self.0.lock().entry(lease.clone()).and_modify(|(_, renewed_at)| *renewed_at = at);
    }

    /// Returns the leases to renew now, after dropping old leases and those of dead clients.
    pub(crate) fn due(
        &self,
        now: Monotonic,
        is_alive: impl Fn(&str) -> bool,
    ) -> Vec<(Lease, Arc<Holder>)> {
        let mut all = self.0.lock();
        all.retain(|_, (it, _)| now.since(it.received_at) < HOLD_MAX && is_alive(&it.client));
        let due = all.iter().filter(|(_, (_, renewed_at))| now.since(*renewed_at) >= RENEW_AFTER);
        due.map(|(lease, (holder, _))| (lease.clone(), holder.clone())).collect()
    }
}
