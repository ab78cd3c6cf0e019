//! C9: deleting a consumer group also deletes its committed offsets.

use message::QueueOffset;

use crate::history::{Event, What};
use crate::invariant::{Claim, Found, Invariant};
use crate::world::World;

/// The checker for invariant C9, which [`CLAIM`] states.
#[derive(Debug, Default)]
pub(crate) struct DeletedGroupHasNoOffsets;

const CLAIM: Claim = Claim {
    id: "C9",
    sentence: "A group that was deleted with its offsets has committed nothing, whatever crashes follow.",
    source: "RocketMQ's deleteSubGroup with removeOffset",
    limits: "Of commits and deletions that were answered. An offset of 0 is none: a broker may say it of a \
             queue that is there from its first message on. Of brokers with slaves only while all are \
             together: a slave hears of a deletion a moment later.",
};

impl Invariant for DeletedGroupHasNoOffsets {
    fn claim(&self) -> &'static Claim {
        &CLAIM
    }

    fn on_event(&mut self, world: &World<'_>, event: &Event, found: &mut Found) {
        let What::GroupAgain { group, queue, committed } = &event.what else { return };
        if !world.are_together((event.at_ms, event.at_ms)) {
            return;
        }
        let left = committed.filter(|offset| *offset > QueueOffset(0));
        found.check(left.is_none(), [event.index], || {
            format!("{group} was deleted, and is at {} of {queue}", left.unwrap_or_default())
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::promise::Flush;
    use crate::testing::{Run, queue};

    fn asked(committed: Option<u64>) -> (Run, usize) {
        let mut run = Run::new(DeletedGroupHasNoOffsets, Flush::Sync);
        let (group, committed) = ("g".to_owned(), committed.map(QueueOffset));
        let event = run.event(What::GroupAgain { group, queue: queue(), committed });
        (run, event)
    }

    #[test]
    fn missing_or_zero_offset_passes() {
        asked(None).0.assert_green();
        asked(Some(0)).0.assert_green();
    }

    #[test]
    fn offset_that_survives_the_deletion_fails() {
        let (run, event) = asked(Some(1));
        run.assert_red(&[event]);
    }
}
