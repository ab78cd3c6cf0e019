//! Applies quotas on the fast path, without a table lookup or an atomic operation for each send.

use std::cell::Cell;
use std::sync::Arc;

use runtime::Monotonic;
use state::Quotas;

use crate::services::quotas::meters::{Excess, Meters, Usage};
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
pub(super) fn cached_meters<'a>(
    cache: &'a mut Option<LastSender>,
    throttle: &Throttle,
    quotas: &Quotas,
    topic: &str,
    [account, group]: [&[u8]; 2],
) -> Option<&'a Arc<Meters>> {
    // The names are usually empty, and `memcmp` is slow for the dangling pointer of an empty slice.
    let differs = |a: &[u8], b: &[u8]| a.len() != b.len() || !a.is_empty() && a != b;
    cache.take_if(|last| differs(&last.account, account) || differs(&last.group, group));
    let last = cache.get_or_insert_with(|| {
        let names = [account, group].map(String::from_utf8_lossy);
        let tenant = Tenant { topic, account: &names[0], group: &names[1] };
        let meters = throttle.send_meters(quotas, tenant).map(Arc::new);
        LastSender { account: account.to_vec(), group: group.to_vec(), meters }
    });
    last.meters.as_ref()
}

/// The index of a sender in [`Charges`].
#[derive(Clone, Copy)]
pub(super) struct SenderId(u32);

/// The charges for the sends of one socket read. If no send can exceed a limit, each sender is
/// charged once, for all its stored sends.
#[derive(Default)]
pub(super) struct Charges {
    /// The limits of each sender, and its deferred charge. Only consecutive sends share an entry.
    senders: Vec<(Arc<Meters>, Cell<Usage>)>,
    /// The size of all sends that have a limit.
    total: Usage,
    is_deferred: bool,
}

impl Charges {
    /// Adds a prepared send.
    pub(super) fn add(&mut self, meters: &Arc<Meters>, usage: Usage) -> SenderId {
        if !self.senders.last().is_some_and(|(last, _)| Arc::ptr_eq(last, meters)) {
            self.senders.push((meters.clone(), Cell::default()));
        }
        self.total = self.total + usage;
        SenderId(self.senders.len() as u32 - 1)
    }

    /// Decides whether to defer the charges. Senders can share a bucket, so each bucket must have
    /// tokens for the whole read.
    pub(super) fn begin(&mut self, now: Monotonic) {
        self.is_deferred = self.senders.iter().all(|(meters, _)| meters.covers(self.total, now));
    }

    /// Returns the limit because of which a send must not be stored.
    pub(super) fn exhausted(&self, sender: SenderId, now: Monotonic) -> Option<Excess<'_>> {
        if self.is_deferred { None } else { self.senders[sender.0 as usize].0.exhausted(now) }
    }

    /// Charges a send that is stored. Returns the time until which its response must be held.
    pub(super) fn charge(
        &self,
        throttle: &Throttle,
        (sender, usage): (SenderId, Usage),
        now: Monotonic,
    ) -> Option<Monotonic> {
        let (meters, deferred) = &self.senders[sender.0 as usize];
        if !self.is_deferred {
            return throttle.charge_send(meters, usage, now);
        }
        deferred.set(deferred.get() + usage);
        None
    }

    /// Applies the deferred charges. Call this before the append lock is released.
    pub(super) fn settle(&self, now: Monotonic) {
        for (meters, deferred) in self.senders.iter().filter(|_| self.is_deferred) {
            meters.charge(deferred.take(), now);
        }
    }

    /// Prepares for the next read.
    pub(super) fn clear(&mut self) {
        self.senders.clear();
        self.total = Usage::default();
    }
}
