//! O9: a handover keeps the order of the sends on one connection.

use crate::history::ClusterOp;
use crate::prelude::*;

/// Checks invariant O9; see [`CLAIM`].
pub(super) const CHECK: Stateless = Stateless { on_response, ..Stateless::new(&CLAIM) };

const CLAIM: Claim = Claim {
    id: "O9",
    sentence: "Pipelined sends on a connection to any member of a replica group are stored in \
               order, even across a handover.",
    source: "docs/internals/failover.md",
    limits: "Covers acknowledged sends to an existing topic that wait at most 1 s for a new leader or segment.",
};

fn on_response(_model: &Model<'_>, event: &Event, found: &mut Found) {
    let What::Cluster { op: ClusterOp::Pipelined(offsets), .. } = &event.what else { return };
    for pair in offsets.windows(2) {
        found.check(pair[0] < pair[1], [event.index], || {
            format!("a send has offset {}, but an earlier send has offset {}", pair[1], pair[0])
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Run;

    #[test]
    fn offsets_may_have_gaps_but_must_increase() {
        let pipeline = |offsets| {
            let mut run = Run::elected(CHECK);
            run.event(What::Cluster { started_ms: 0, op: ClusterOp::Pipelined(offsets) });
            run
        };
        pipeline(vec![0, 1, 5]).assert_green();
        pipeline(vec![0, 5, 1]).assert_red(&[0]);
    }
}
