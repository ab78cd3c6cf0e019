//! The limits on the memory that calls use.
//!
//! Each [`Purpose`] has its own memory, so stalled consumers cannot block producers. A part of that
//! memory is kept for small charges, and one connection can use only a share of each part.
//!
//! *Invariant:* a call waits for a purpose only while its charge for that purpose is empty, and
//! acquires the purposes in their declared order. Waits therefore cannot form a cycle.

use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The maximum length of a small charge, in bytes.
const SMALL_LEN_MAX: usize = 256 << 10;
/// The number of connections that can exhaust a pool.
const SHARES: usize = 4;
/// The size of each purpose's pools for small and for any charges, in 32nds of the budget. The
/// pools of [`Purpose::Throttled`] are in addition to the budget.
const POOL_SIZES: [[usize; 2]; 4] = [[2, 10], [4, 10], [1, 5], [1, 2]];
/// An upper bound on the memory for the metadata of a converted message, in bytes.
pub(crate) const MESSAGE_OVERHEAD: usize = 512;

/// The data that a charge covers.
#[derive(Clone, Copy)]
pub(crate) enum Purpose {
    /// Requests, including their decompressed bodies.
    Request,
    /// Popped records and their encoding.
    Delivery,
    /// Decompressed bodies, large routes and transaction checks in responses.
    Expansion,
    /// Sends that wait for a quota between their messages.
    Throttled,
}

/// A number of bytes that are granted in FIFO order. A larger charge takes all of them.
#[derive(Clone)]
struct Pool {
    free: Arc<Semaphore>,
    len: usize,
}

impl Pool {
    fn new(len: usize) -> Self {
        let len = len.clamp(1, Semaphore::MAX_PERMITS.min(u32::MAX as usize));
        Self { free: Arc::new(Semaphore::new(len)), len }
    }

    /// Takes the bytes that a charge of `held` bytes lacks to cover `len` bytes.
    fn try_take(&self, held: usize, len: usize) -> Option<OwnedSemaphorePermit> {
        let missing = len.min(self.len).saturating_sub(held);
        self.free.clone().try_acquire_many_owned(missing as u32).ok()
    }

    async fn take(&self, len: usize) -> OwnedSemaphorePermit {
        let taking = self.free.clone().acquire_many_owned(len.min(self.len) as u32);
        taking.await.expect("a pool is never closed")
    }
}

/// The memory of all connections.
pub(crate) struct Budget([[Pool; 2]; 4]);

impl Budget {
    pub(crate) fn new(len: usize) -> Self {
        let pools = POOL_SIZES.map(|sizes| sizes.map(|size| Pool::new(len / 32 * size)));
        for pool in pools.iter().flatten() {
            let capacity = pool.len;
            let used = move |free: &Semaphore| capacity.abs_diff(free.available_permits());
            runtime::probe::register_budget("bytes of gRPC calls", &pool.free, used);
        }
        Self(pools)
    }

    /// Returns the share of a new connection.
    pub(crate) fn share(&self) -> Share {
        let with_own = |common: Pool| [Pool::new(common.len / SHARES), common];
        Share(self.0.clone().map(|pools| Arc::new(pools.map(with_own))))
    }
}

/// The connection's pool and the common pool, first for small charges and then for any charge.
type Tiers = Arc<[[Pool; 2]; 2]>;

/// One connection's access to the [`Budget`].
#[derive(Clone)]
pub(crate) struct Share([Tiers; 4]);

impl Share {
    /// Returns an empty charge.
    pub(crate) fn charge(&self, purpose: Purpose) -> Charge {
        Charge { tiers: self.0[purpose as usize].clone(), held: None, len: 0 }
    }

    /// Moves `charge` to the memory of `purpose`. Returns false and changes nothing if that memory
    /// is not available.
    pub(crate) fn try_move(&self, charge: &mut Charge, purpose: Purpose) -> bool {
        let mut moved = self.charge(purpose);
        if Arc::ptr_eq(&moved.tiers, &charge.tiers) {
            return true;
        }
        let fits = moved.try_resize(charge.len);
        if fits {
            *charge = moved;
        }
        fits
    }
}

/// The memory that one call uses for one purpose. It is returned when dropped.
pub(crate) struct Charge {
    tiers: Tiers,
    /// The index of a tier, and the bytes from its two pools.
    held: Option<(usize, [OwnedSemaphorePermit; 2])>,
    len: usize,
}

impl Charge {
    /// Adds `len` bytes. Returns false and changes nothing if they are not available.
    pub(crate) fn try_add(&mut self, len: usize) -> bool {
        self.try_resize(self.len + len)
    }

    /// Changes the charge to `len` bytes. Returns false and changes nothing if they are not
    /// available. Shrinking always succeeds.
    pub(crate) fn try_resize(&mut self, len: usize) -> bool {
        (first_tier(len)..2).any(|tier| self.try_resize_in(tier, len).is_some())
    }

    fn try_resize_in(&mut self, tier: usize, len: usize) -> Option<()> {
        let [own, common] = &self.tiers[tier];
        match &mut self.held {
            Some((current, permits)) if *current == tier => {
                let held = permits.each_ref().map(OwnedSemaphorePermit::num_permits);
                let added = [own.try_take(held[0], len)?, common.try_take(held[1], len)?];
                for (permit, added) in permits.iter_mut().zip(added) {
                    permit.merge(added);
                    drop(permit.split(permit.num_permits().saturating_sub(len)));
                }
            }
            held => *held = Some((tier, [own.try_take(0, len)?, common.try_take(0, len)?])),
        }
        self.len = len;
        Some(())
    }

    /// Returns the charged bytes, and waits until `len` bytes are available. Cancel safe.
    pub(crate) async fn reserve(&mut self, len: usize) {
        (self.held, self.len) = (None, 0);
        if !self.try_resize(len) {
            let tier = first_tier(len);
            let [own, common] = &self.tiers[tier];
            self.held = Some((tier, [own.take(len).await, common.take(len).await]));
            self.len = len;
        }
    }
}

fn first_tier(len: usize) -> usize {
    usize::from(len > SMALL_LEN_MAX)
}

/// Keeps `charge` until the last slice of `data` is dropped. HTTP/2 buffers the end of a response
/// after its call has ended.
pub(crate) fn attach(data: Bytes, charge: impl Send + 'static) -> Bytes {
    struct Charged<C> {
        data: Bytes,
        _charge: C,
    }

    impl<C> AsRef<[u8]> for Charged<C> {
        fn as_ref(&self) -> &[u8] {
            &self.data
        }
    }

    Bytes::from_owner(Charged { data, _charge: charge })
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    const MIB: usize = 1 << 20;

    fn take(share: &Share, len: usize) -> Option<Charge> {
        let mut charge = share.charge(Purpose::Delivery);
        charge.try_add(len).then_some(charge)
    }

    #[test]
    fn large_deliveries_leave_memory_for_other_connections_purposes_and_small_charges() {
        let budget = Budget::new(512 * MIB);
        let fill = |share: Share| Vec::from_iter(std::iter::from_fn(|| take(&share, 8 * MIB)));
        let mut held = [(); 5].map(|()| fill(budget.share()));
        assert_eq!(held.each_ref().map(Vec::len), [5, 5, 5, 5, 0]);
        let other = budget.share();
        assert!(take(&other, SMALL_LEN_MAX).is_some());
        assert!(other.charge(Purpose::Request).try_add(8 * MIB));
        assert!(!held[0][0].try_add(1) && held[0][0].try_resize(MIB));
        assert!(take(&other, 7 * MIB + 1).is_none() && take(&other, 7 * MIB).is_some());
    }

    #[test]
    fn oversized_charge_waits_for_the_last_slice_of_a_response_and_is_not_overtaken() {
        let budget = Budget::new(512 * MIB);
        let tail = attach("response".into(), take(&budget.share(), MIB)).slice(7..);
        let mut charge = budget.share().charge(Purpose::Delivery);
        let mut waiting = Box::pin(charge.reserve(1_024 * MIB));
        assert!(waiting.as_mut().now_or_never().is_none());
        assert!(take(&budget.share(), MIB).is_none());
        drop(tail);
        assert!(waiting.now_or_never().is_some());
    }
}
