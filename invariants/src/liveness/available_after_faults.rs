//! LV1: sends succeed again soon after all faults are healed.

use crate::history::{Event, What};
use crate::invariant::{Claim, Found, Invariant};
use crate::world::World;

/// The maximum time until a send returns `OK`, in ms of true time.
const SERVED_MS_MAX: u64 = 60_000;

/// The checker for invariant LV1, which [`CLAIM`] states.
#[derive(Debug, Default)]
pub(crate) struct AvailableAfterFaults;

const CLAIM: Claim = Claim {
    id: "LV1",
    sentence: "After the heal a send to each topic, and later to each queue of each, is OK within \
               60 s.",
    source: "RocketMQ #3459: page-cache busy for ever; #9654 and others: a node that never serves \
             again without a restart",
    limits: "Counted from when all servers that live have started and producers have ended: what \
             a start itself takes is not judged here. Queues are tried when routes have had time \
             to be known.",
};

impl Invariant for AvailableAfterFaults {
    fn claim(&self) -> &'static Claim {
        &CLAIM
    }

    fn on_event(&mut self, _world: &World<'_>, event: &Event, found: &mut Found) {
        let What::Probed { about, started_ms, served } = &event.what else { return };
        let took_ms = event.at_ms - started_ms;
        found.check(*served && took_ms <= SERVED_MS_MAX, [event.index], || {
            let end = if *served { "was OK only" } else { "was given up" };
            format!("a send to {about} {end} after {took_ms} ms")
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::promise::Flush;
    use crate::testing::Run;

    fn probe(run: &mut Run, took_ms: u64, served: bool) -> usize {
        let started_ms = run.now_ms();
        run.pass(took_ms);
        run.event(What::Probed { about: "t".to_owned(), started_ms, served })
    }

    #[test]
    fn timely_send_passes() {
        let mut run = Run::new(AvailableAfterFaults, Flush::Sync);
        probe(&mut run, 5_000, true);
        run.assert_green();
    }

    #[test]
    fn late_or_abandoned_send_fails() {
        for (took_ms, served) in [(SERVED_MS_MAX, true), (0, false)] {
            let mut run = Run::new(AvailableAfterFaults, Flush::Sync);
            let event = probe(&mut run, took_ms, served);
            run.assert_red(&[event]);
        }
    }
}
