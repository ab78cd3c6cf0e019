//! N2 and N7: a name server lists every running broker, including after either of them restarts.

use std::collections::BTreeMap;

use crate::prelude::*;

/// The time after a fault for which a name server may lack a broker, in ms. Brokers register every
/// 30 s.
const REGISTER_MS_MAX: u64 = 30_000 + 30_000;

/// Checks invariant N2; see [`CLAIM`].
pub(super) const CHECK: Stateless = Stateless { on_event, ..Stateless::new(&CLAIM) };

const CLAIM: Claim = Claim {
    id: "N2",
    sentence: "A name server lists every running replica of a broker after both have run for a \
               minute.",
    source: "internals.md §12: registration every 30 s",
    limits: "Covers name servers that respond, after a minute without a fault on any node. A \
        decommissioned broker must not be listed.",
};

fn on_event(world: &World<'_>, event: &Event, found: &mut Found) {
    let What::Listed { namesrv, brokers } = &event.what else { return };
    if !world.has_recovered(REGISTER_MS_MAX, (event.at_ms, event.at_ms)) {
        return;
    }
    for (name, broker) in world.cluster {
        let running = broker.copies.iter().filter(|it| world.ledger.down(&it.node).is_none());
        let (running, listed) = (running.count(), brokers.get(name).map_or(0, BTreeMap::len));
        if world.history.is_decommissioned(name) {
            found.check(listed == 0, [event.index], || {
                format!("{namesrv} lists {name}, which was decommissioned")
            });
            continue;
        }
        found.check(listed >= running, [event.index], || {
            format!("{namesrv} lists {listed} replicas of {name}, but {running} are running")
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{Run, says};

    /// Returns a run in which a pair has been up for `for_ms` and a name server lists `addresses`
    /// replicas.
    fn listed(for_ms: u64, addresses: usize) -> (Run, usize) {
        let mut run = Run::pair(CHECK);
        run.fault(Fault::Started);
        run.pass(for_ms);
        let event = run.event(says(&["10.0.0.1:10911", "10.0.0.2:10911"][..addresses]));
        (run, event)
    }

    #[test]
    fn both_replicas_are_listed_after_a_minute() {
        listed(REGISTER_MS_MAX, 2).0.assert_green();
        listed(REGISTER_MS_MAX / 2, 0).0.assert_no_violation();
        let (run, event) = listed(REGISTER_MS_MAX, 1);
        run.assert_red(&[event]);
    }
}
