//! RS4: a queue lock has one owner for as long as that owner trusts it.

use std::collections::BTreeMap;

use crate::history::{StateEvent, StateOp};
use crate::model::Cause;
use crate::prelude::*;

/// The time for which a client trusts a grant or renewal, in ms. It is half of the broker's lease.
const TRUSTED_MS: u64 = 30_000;

/// Checks invariant RS4; see [`CLAIM`].
#[derive(Debug)]
pub(super) struct LockIsExclusive;

const CLAIM: Claim = Claim {
    id: "RS4",
    sentence: "No lock is granted to a second client within half \
               a lease of a grant or renewal to the first.",
    source: "docs/reference/durability.md; RocketMQ's clients trust a lock for 30 s",
    limits: "A legal truncation can remove a change. \
             Skips a client once the outcome of one of its unlock \
             requests is unknown, and grants while a master-slave set may have had two masters.",
};

/// A client's claim to one lock.
#[derive(Default)]
struct Owner {
    /// The event index, request time and response time of the last grant or renewal.
    grant: Option<(usize, (u64, u64))>,
    /// The number of unlock requests that may still take effect.
    pending_unlocks: u32,
}

impl Invariant for LockIsExclusive {
    fn claim(&self) -> &'static Claim {
        &CLAIM
    }

    fn on_model(&mut self, model: &Model<'_>, found: &mut Found) {
        let mut locks: BTreeMap<(&str, &str), BTreeMap<&str, Owner>> = BTreeMap::new();
        for event in model.history.events() {
            let What::State(StateEvent { broker_name, started_ms, op }) = &event.what else {
                continue;
            };
            let (StateOp::Locked { group, client } | StateOp::Unlock { group, client, .. }) = op
            else {
                continue;
            };
            let owners = locks.entry((broker_name, group)).or_default();
            let owner = owners.entry(client).or_default();
            if let StateOp::Unlock { is_confirmed, .. } = op {
                let pending = owner.pending_unlocks;
                let pending_unlocks = if *is_confirmed { pending - 1 } else { pending + 1 };
                *owner = Owner { grant: None, pending_unlocks };
                continue;
            }
            let span = (*started_ms, event.at_ms);
            let log = model.log(broker_name);
            if log.losses(log.visible(), span).any(|cause| cause == Cause::SplitBrain) {
                continue;
            }
            owner.grant = (owner.pending_unlocks == 0).then_some((event.index, span));
            let mut others = owners.iter().filter(|(name, _)| **name != client);
            let conflict = others.find_map(|(name, other)| {
                let (index, granted) = other.grant?;
                let is_trusted = event.at_ms < granted.0 + TRUSTED_MS;
                // A promoted slave waits for the locks that it may lack.
                let mut losses = log.losses(log.visible(), granted);
                (is_trusted && losses.all(|cause| cause == Cause::Failover))
                    .then_some((*name, index))
            });
            let events = conflict.iter().map(|(_, index)| *index).chain([event.index]);
            found.check(conflict.is_none(), events, || {
                let first = conflict.map_or("", |(name, _)| name);
                format!(
                    "{broker_name} granted the lock of {group} to {client} while {first} owned it"
                )
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Run;

    fn lock(run: &mut Run, client: &str) -> usize {
        run.state(StateOp::Locked { group: "g".into(), client: client.into() })
    }

    fn unlock(run: &mut Run, client: &str, is_confirmed: bool) {
        run.state(StateOp::Unlock { group: "g".into(), client: client.into(), is_confirmed });
    }

    #[test]
    fn a_grant_after_expiry_or_a_possible_unlock_passes() {
        let mut run = Run::new(LockIsExclusive, Flush::Sync);
        lock(&mut run, "a");
        run.pass(TRUSTED_MS);
        lock(&mut run, "b");
        unlock(&mut run, "b", false);
        lock(&mut run, "b");
        lock(&mut run, "a");
        run.quiet(&[]);
        run.assert_green();
    }

    #[test]
    fn a_grant_soon_after_a_renewal_fails_despite_an_election() {
        let mut run = Run::elected(LockIsExclusive);
        unlock(&mut run, "a", false);
        unlock(&mut run, "a", true);
        lock(&mut run, "a");
        run.pass(TRUSTED_MS);
        let renewal = lock(&mut run, "a");
        run.fault_on("slave", Fault::Leads { held_to: 0 });
        run.fault(Fault::SteppedDown { both_since_ms: 0 });
        let grant = lock(&mut run, "b");
        run.quiet(&[]);
        run.assert_red(&[renewal, grant]);
    }
}
