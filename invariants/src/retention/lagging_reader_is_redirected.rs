//! E3: a reader whose offset was deleted by retention is redirected to the queue's minimum offset.

use crate::history::{Event, PullStatus, What};
use crate::invariant::{Claim, Found, Invariant};
use crate::world::World;

/// Checks invariant E3; see [`CLAIM`].
#[derive(Debug, Default)]
pub(crate) struct LaggingReaderIsRedirected;

const CLAIM: Claim = Claim {
    id: "E3",
    sentence: "A pull below a queue's minimum offset is rejected and redirected to the minimum \
               offset.",
    source: "OFFSET_TOO_SMALL of PULL_MESSAGE; RocketMQ #1825, #3503: groups are redirected to \
             offset 0",
    limits: "Covers pulls outside consumer groups, using the minimum offset in the same response.",
};

impl Invariant for LaggingReaderIsRedirected {
    fn claim(&self) -> &'static Claim {
        &CLAIM
    }

    fn on_event(&mut self, _world: &World<'_>, event: &Event, found: &mut Found) {
        let What::Pulled(pull) = &event.what else { return };
        if pull.from >= pull.min {
            return;
        }
        let is_told = pull.status == PullStatus::Illegal && pull.next == pull.min;
        found.check(is_told, [event.index], || {
            let (from, status, next, min) = (pull.from, pull.status, pull.next, pull.min);
            format!(
                "a pull from offset {from}, below the minimum {min}, returned {status:?} with next \
                 offset {next}"
            )
        });
    }
}

#[cfg(test)]
mod tests {
    use message::QueueOffset;

    use super::*;
    use crate::history::Pull;
    use crate::promise::Flush;
    use crate::testing::{Run, queue};

    fn pulled(status: PullStatus, next: u64) -> What {
        What::Pulled(Pull {
            started_ms: 0,
            queue: queue(),
            from: QueueOffset(3),
            hold_ms: 0,
            status,
            next: QueueOffset(next),
            min: QueueOffset(7),
            max: QueueOffset(9),
            seen: Vec::new(),
        })
    }

    #[test]
    fn redirect_to_the_minimum_offset_passes() {
        let mut run = Run::new(LaggingReaderIsRedirected, Flush::Sync);
        run.event(pulled(PullStatus::Illegal, 7));
        run.assert_green();
    }

    #[test]
    fn missing_or_wrong_redirect_fails() {
        for wrong in [pulled(PullStatus::NotFound, 3), pulled(PullStatus::Illegal, 0)] {
            let mut run = Run::new(LaggingReaderIsRedirected, Flush::Sync);
            let event = run.event(wrong);
            run.assert_red(&[event]);
        }
    }
}
