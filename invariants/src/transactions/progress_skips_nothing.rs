//! T13: the persisted transaction progress lets recovery find every pending half message, without
//! rereading resolved ones.

use crate::disk::{HALF, Halves, OP, Tables};
use crate::ledger::Entry;
use crate::prelude::*;

/// The consumer group under which brokers store their transaction progress.
const GROUP: &str = "CID_RMQ_SYS_TRANS";
/// The maximum time until the progress is persisted, in ms by the node's clock.
const WRITTEN_WITHIN_MS: u64 = 15_000;

/// Checks invariant T13; see [`CLAIM`].
pub(super) const CHECK: Stateless = Stateless { on_recovery, when_quiet, ..Stateless::new(&CLAIM) };

const CLAIM: Claim = Claim {
    id: "T13",
    sentence: "The persisted transaction progress never skips a pending half message or the op \
               record of a later half message, and reaches the end when no half message is \
               pending.",
    source: "RocketMQ #7240: the progress gets stuck; internals.md §9.3",
    limits: "Covers nodes whose log was never lost, and never corrupt on them or their leader. \
             Skips a replica whose snapshot is ahead of its log.",
};

fn on_recovery(world: &World<'_>, recovery: &Recovery, found: &mut Found) {
    check(world, &recovery.after, found);
}

fn when_quiet(world: &World<'_>, disks: &[NodeDisk], found: &mut Found) {
    disks.iter().for_each(|disk| check(world, disk, found));
}

fn check(world: &World<'_>, disk: &NodeDisk, found: &mut Found) {
    let is_bad = |fault: &Fault| {
        fault.damage().is_some() || matches!(fault, Fault::DiskLost | Fault::PagesEvicted)
    };
    let is_excused = |entry: &&Entry| world.ledger.excused_until_ms(entry) == u64::MAX;
    let unrepaired = || world.ledger.of(&disk.node).filter(is_excused);
    let is_damaged = unrepaired().any(|entry| is_bad(&entry.fault));
    if is_damaged || world.may_have_corrupt_log(&disk.node) {
        return;
    }
    let Some(tables) = Tables::of(disk).filter(|tables| !tables.is_ahead_of_log) else { return };
    let of = |topic: &str| tables.offset(topic, GROUP, 0).unwrap_or(0);
    let (half_at, op_at, halves) = (of(HALF), of(OP), Halves::of(&disk.log));
    if halves.halves.is_empty() {
        return;
    }
    let skipped = halves.undecided().find(|half| half.queue_offset < half_at);
    found.check(skipped.is_none(), [], || {
        let id = skipped.and_then(|half| half.id);
        format!("{}: the half topic progress {half_at} skips the pending message {id:?}", disk.node)
    });
    let later =
        halves.ops.range(half_at..).flat_map(|(of, ops)| ops.iter().map(move |op| (of, op)));
    let passed = later.clone().find(|(_, op)| op.queue_offset < op_at);
    found.check(passed.is_none(), [], || {
        format!(
            "{}: the progress (half {half_at}, op {op_at}) skips the op record {passed:?}",
            disk.node
        )
    });
    let last = halves.halves.last_key_value();
    let ops = halves.ops.values().flatten().map(|op| (op.store_timestamp, op.queue_offset));
    let (Some((end, last)), Some(clock_ms)) = (last, disk.clock_ms) else { return };
    let (last_ms, last_op) = ops.max().unwrap_or((0, 0));
    let is_old = last_ms.max(last.store_timestamp) + WRITTEN_WITHIN_MS < clock_ms;
    let is_well = world.serves_soundly(&disk.node)
        && world.clocks_hold(u64::MAX)
        && !unrepaired().any(|entry| entry.fault.is_disk_error());
    if is_old && is_well && halves.undecided().next().is_none() {
        let is_at_end = (half_at, op_at) == (end + 1, last_op + 1);
        found.check(is_at_end, [], || {
            format!(
                "{}: no half message is pending, but the progress is only (half {half_at}, op \
                 {op_at})",
                disk.node
            )
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::half_log::HalfLog;
    use crate::testing::Run;

    /// Returns a run with two half messages. The second is resolved, and so is the first if `both`
    /// is true.
    fn run(both: bool, progress: (u64, u64)) -> Run {
        let mut log = HalfLog::default();
        let (first, second) = (log.half(0, 1_000), log.half(1, 1_000));
        log.op(second, 2_000);
        if both {
            log.op(first, 3_000);
        }
        log.progress(progress.0, progress.1);
        let mut run = Run::new(CHECK, Flush::Sync);
        run.quiet(&[log.disk().at_ms(100_000)]);
        run
    }

    #[test]
    fn progress_up_to_the_first_pending_message_passes() {
        run(false, (0, 0)).assert_green();
        run(true, (2, 2)).assert_green();
    }

    #[test]
    fn progress_that_skips_a_message_or_stalls_fails() {
        run(false, (1, 0)).assert_red(&[]);
        run(false, (0, 1)).assert_red(&[]);
        run(true, (0, 0)).assert_red(&[]);
    }
}
