//! T11: a half message is committed at most once, in the same append as its op record.

use std::collections::BTreeMap;

use crate::disk::Halves;
use crate::fault_free::Faults;
use crate::model::{Level, Log};
use crate::prelude::*;
use crate::world::SETTLE_MS;

/// Checks invariant T11; see [`CLAIM`].
pub(super) const CHECK: Stateless = Stateless { on_model, ..Stateless::new(&CLAIM) };

const CLAIM: Claim = Claim {
    id: "T11",
    sentence: "A log contains at most one commit of a half message, after the half message and \
               directly followed by its op record; the op record may follow later only after a \
               truncation or a disk error.",
    source: "RocketMQ #5574, #7933: a commit that is sent twice, or checked again after a crash, \
             is delivered twice",
    limits: "Checks the complete log.",
};

fn on_model(model: &Model<'_>, found: &mut Found) {
    model.logs.iter().for_each(|log| check(model, log, found));
}

fn check(model: &Model<'_>, broker: &Log<'_>, found: &mut Found) {
    let disk = &broker.complete;
    let (log, halves) = (&disk.log, Halves::of(&disk.log));
    let mut committed: BTreeMap<u64, u64> = BTreeMap::new();
    for (of, record) in &halves.committed {
        let half = log.at(*of);
        let is_its =
            half.map_or(*of < log.start, |half| half.id == record.id && of < &record.address);
        let before = committed.insert(*of, record.address);
        found.check(is_its && before.is_none(), [], || {
            let (node, id, at) = (&disk.node, record.id, record.address);
            format!(
                "{node}: {id:?} at {at} is a mismatched or duplicate commit of the half message at \
                 {of}; earlier commit: {before:?}"
            )
        });
        let Some(half) = half else { continue };
        let ops = halves.ops.get(&half.queue_offset).map_or(&[][..], |ops| ops);
        let next = log.records.iter().find(|next| next.address > record.address);
        let is_next = next.is_some_and(|next| ops.iter().any(|op| op.address == next.address));
        let at_ms = broker.written_ms(record);
        let had_fault = !model.is_fault_free(Faults::Disks, (at_ms, at_ms + SETTLE_MS));
        let is_torn =
            had_fault || broker.losses(Level::Appended, (at_ms, at_ms + 1)).next().is_some();
        let holds = is_next || is_torn && !ops.is_empty();
        found.check(holds, [], || {
            let (node, id, at) = (&disk.node, record.id, record.address);
            format!("{node}: no op record directly follows the commit of {id:?} at {at}")
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::half_log::HalfLog;
    use crate::testing::Run;

    fn run(log: &HalfLog, fault: Option<Fault>) -> Run {
        let mut run = Run::new(CHECK, Flush::Sync);
        if let Some(fault) = fault {
            run.fault(fault);
            run.fault(Fault::Started);
        }
        run.quiet(&[log.disk()]);
        run
    }

    /// Returns a log with two half messages, of which the first is committed but has no op record.
    fn committed() -> HalfLog {
        let mut log = HalfLog::default();
        let half = log.half(0, 1_000);
        log.half(1, 1_000);
        log.commit(half, 2_000);
        log
    }

    #[test]
    fn commit_with_its_op_record_passes_even_across_a_power_loss() {
        let half = HalfLog::default().half(0, 0);
        let mut log = committed();
        log.op(half, 2_000);
        run(&log, None).assert_green();
        let mut log = committed();
        log.half(2, 3_000);
        log.op(half, 4_000);
        run(&log, Some(Fault::PowerLoss)).assert_green();
    }

    #[test]
    fn duplicate_commit_or_separated_op_record_fails() {
        let half = HalfLog::default().half(0, 0);
        let mut log = committed();
        log.op(half, 2_000);
        log.commit(half, 3_000);
        log.op(half, 3_000);
        run(&log, None).assert_red(&[]);
        let mut log = committed();
        log.half(2, 3_000);
        log.op(half, 4_000);
        run(&log, None).assert_red(&[]);
        run(&committed(), Some(Fault::PowerLoss)).assert_red(&[]);
    }
}
