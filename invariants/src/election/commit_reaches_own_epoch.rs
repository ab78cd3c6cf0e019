//! L6: a leader does not commit data from earlier epochs merely by counting its replicas.

use std::collections::BTreeMap;

use crate::history::Standing;
use crate::prelude::*;

/// Checks invariant L6; see [`CLAIM`].
#[derive(Debug, Default)]
pub(crate) struct CommitReachesOwnEpoch {
    /// The last observed state and its event index, by node.
    last: BTreeMap<String, (Standing, usize)>,
}

const CLAIM: Claim = Claim {
    id: "L6",
    sentence: "When an elected leader first advances its commit point, the commit point covers all \
               data from before its epoch.",
    source: "Raft's figure 8; dledger #4: a replica with a newer epoch can win without data that a \
             majority has",
    limits: "Covers leaders that had all of that data when their term began.",
};

impl Invariant for CommitReachesOwnEpoch {
    fn claim(&self) -> &'static Claim {
        &CLAIM
    }

    fn on_event(&mut self, _world: &World<'_>, event: &Event, found: &mut Found) {
        let What::Stands { node, standing, .. } = &event.what else { return };
        let Some((last, index)) = self.last.insert(node.clone(), (*standing, event.index)) else {
            return;
        };
        let Standing { round, start, leads, shown, .. } = *standing;
        if leads && last.round == round && last.held >= start && last.shown < shown {
            found.check(shown >= start, [index, event.index], || {
                format!("{node} committed up to {shown}, before the start of its epoch at {start}")
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{Run, stands};

    fn first_shows(shown: u64) -> Run {
        let mut run = Run::elected(CommitReachesOwnEpoch::default());
        let began = Standing {
            round: 2,
            start: 300,
            leads: true,
            shown: 100,
            held: 300,
            ..Standing::default()
        };
        run.event(stands("n", began));
        run.event(stands("n", Standing { shown, ..began }));
        run
    }

    #[test]
    fn committing_up_to_the_epoch_start_passes_and_committing_less_fails() {
        first_shows(300).assert_green();
        first_shows(200).assert_red(&[0, 1]);
    }
}
