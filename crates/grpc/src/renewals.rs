//! The leases that a node renews for push consumers, which never renew a lease themselves.
//!
//! The node that delivered a message renews its lease. Without a renewal, a lease expires within
//! [`LEASE`], which gives a reconnecting consumer time to acknowledge. This module performs no I/O.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use acl::Login;
use runtime::Monotonic;
use runtime::sync::Mutex;

use crate::handles::ReceiptHandle;
use crate::sessions::ClientKey;

/// The invisible time of a message that a push consumer has received.
pub(crate) const LEASE: Duration = Duration::from_secs(30);
/// The age at which a lease is renewed.
const RENEW_AFTER: Duration = Duration::from_secs(10);
/// The time after which a lease is no longer renewed, as in RocketMQ's proxy.
const HOLD_MAX: Duration = Duration::from_secs(3 * 3_600);
/// The maximum number of leases that a node renews for one client.
const LEASES_MAX: usize = 100_000;

/// One delivery of a message to a group.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Lease {
    pub(crate) handle: ReceiptHandle,
    pub(crate) group: Arc<str>,
    pub(crate) topic: Arc<str>,
}

/// The state of a connection, which shows whether a response may have been lost.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum ConnectionState {
    Open,
    /// The peer closed the connection after its calls had completed.
    Closed,
    /// The connection failed. The peer had read the responses from before `read_until`.
    Failed {
        read_until: Monotonic,
    },
}

/// The call in which a consumer has received messages.
pub(crate) struct Holder {
    pub(crate) login: Option<Login>,
    pub(crate) peer: IpAddr,
    pub(crate) connection: Arc<Mutex<ConnectionState>>,
    pub(crate) received_at: Monotonic,
}

impl Holder {
    /// Returns false if the hold limit is reached, or if the response may have been lost. A consumer
    /// that has reconnected would never acknowledge the messages of a lost response.
    fn is_renewable(&self, now: Monotonic) -> bool {
        match *self.connection.lock() {
            ConnectionState::Failed { read_until } if read_until <= self.received_at => false,
            _ => now.since(self.received_at) < HOLD_MAX,
        }
    }
}

/// The leases of one client that are due for renewal.
pub(crate) struct Due {
    pub(crate) client: ClientKey,
    /// The latest call that received any of the leases.
    pub(crate) holder: Arc<Holder>,
    pub(crate) leases: Vec<Lease>,
}

/// The leases of one client, each with the time of its last renewal.
type Held = BTreeMap<Lease, (Arc<Holder>, Monotonic)>;

/// The renewed leases of a node.
#[derive(Default)]
pub(crate) struct Renewals(Mutex<BTreeMap<ClientKey, Held>>);

impl Renewals {
    /// Starts renewing `leases`.
    pub(crate) fn insert(&self, client: ClientKey, leases: &[Lease], holder: Holder) {
        let (mut all, holder) = (self.0.lock(), Arc::new(holder));
        let held = all.entry(client).or_default();
        let leases = leases.iter().take(LEASES_MAX.saturating_sub(held.len()));
        held.extend(leases.map(|lease| (lease.clone(), (holder.clone(), holder.received_at))));
    }

    /// Stops renewing `lease`. Returns true if the lease was being renewed.
    pub(crate) fn remove(&self, client: &ClientKey, lease: &Lease) -> bool {
        self.0.lock().get_mut(client).is_some_and(|held| held.remove(lease).is_some())
    }

    /// Stops renewing the leases of `client`, and returns them.
    pub(crate) fn remove_client(&self, client: &ClientKey) -> Vec<Lease> {
        let held = self.0.lock().remove(client);
        held.unwrap_or_default().into_keys().collect()
    }

    /// Forgets the leases of `client` that have expired for lack of a renewal.
    pub(crate) fn remove_expired(&self, client: &ClientKey, now: Monotonic) {
        if let Some(held) = self.0.lock().get_mut(client) {
            held.retain(|_, (_, renewed_at)| now.since(*renewed_at) < LEASE);
        }
    }

    /// Returns true if `lease` is still being renewed.
    pub(crate) fn contains(&self, client: &ClientKey, lease: &Lease) -> bool {
        self.0.lock().get(client).is_some_and(|held| held.contains_key(lease))
    }

    /// Records a successful renewal that began at `at`.
    pub(crate) fn renewed(&self, client: &ClientKey, lease: &Lease, at: Monotonic) {
        if let Some((_, renewed_at)) =
            self.0.lock().get_mut(client).and_then(|it| it.get_mut(lease))
        {
            *renewed_at = at;
        }
    }

    /// Returns the leases to renew now, after dropping the leases that are no longer renewable.
    pub(crate) fn due(&self, now: Monotonic) -> Vec<Due> {
        let mut all = self.0.lock();
        all.retain(|_, held| {
            held.retain(|_, (holder, _)| holder.is_renewable(now));
            !held.is_empty()
        });
        let of_client = |(client, held): (&ClientKey, &Held)| {
            let due = held.iter().filter(|(_, (_, at))| now.since(*at) >= RENEW_AFTER);
            let holder =
                due.clone().map(|(_, (it, _))| it).max_by_key(|it| it.received_at)?.clone();
            let leases = due.map(|(lease, _)| lease.clone()).collect();
            Some(Due { client: client.clone(), holder, leases })
        };
        all.iter().filter_map(of_client).collect()
    }
}
