//! Y2: a delayed message comes soon after it is due.

use crate::disk::{Delayed, NodeDisk};
use crate::invariant::{Claim, Found, Invariant};
use crate::ledger::{Entry, Fault};
use crate::world::{SETTLE_MS, World};

/// How late a message may be when nothing is in the way, in ms.
const LATE_MS_MAX: u64 = 1_000;

/// The property; [`Invariant::claim`] says it in words.
#[derive(Debug, Default)]
pub(crate) struct InTime;

/// What Y2 claims.
const CLAIM: Claim = Claim {
    id: "Y2",
    sentence: "A delayed message is delivered within a second of being due, or of the end of the \
               last fault before; a broker with copies has 10 s more then.",
    source: "internals.md §10: RocketMQ looks every 100 ms, or at slots of 1 s",
    limits: "In the log of a node whose clock was never wrong and whose disk never failed: an error \
             lets one message wait up to 5 minutes. Not behind a pool, which may be full.",
};

impl Invariant for InTime {
    fn claim(&self) -> &'static Claim {
        &CLAIM
    }

    fn when_quiet(&mut self, world: &World<'_>, disks: &[NodeDisk], found: &mut Found) {
        let has_pool = |disk: &NodeDisk| {
            world.copies_with(&disk.node).iter().any(|copy| copy.commit_ms.is_some())
        };
        for disk in disks.iter().filter(|disk| !has_pool(disk)) {
            let (delayed, reliable) = (Delayed::of(&disk.log), reliable(world, disk));
            // A leader that has lost the others delivers nothing until they have met again.
            let is_alone = world.copies_with(&disk.node).len() <= 1;
            let meets_ms = if is_alone { 0 } else { SETTLE_MS };
            for (of, record) in &delayed.made {
                let Some(waiting) = delayed.waiting.get(of) else { continue };
                let (at_ms, due_ms) = (record.store_timestamp, waiting.due_ms);
                if record.address >= reliable {
                    break;
                }
                // One that was due when it was stored, or that waits on in another record.
                let due_ms = due_ms.max(waiting.record.store_timestamp);
                let free_ms = due_ms.max(world.undisturbed_since(at_ms) + meets_ms);
                found.check(at_ms <= free_ms + LATE_MS_MAX, [], || {
                    let late_ms = at_ms - due_ms;
                    format!("{}: {:?} was delivered {late_ms} ms late", disk.node, record.id)
                });
            }
        }
    }
}

/// Up to where the store times of a log are true, and its disk did not fail: to the first record that
/// was stored after such a fault, or earlier than the one before it.
fn reliable(world: &World<'_>, disk: &NodeDisk) -> u64 {
    let is_off = |entry: &&Entry| {
        let fault = &entry.fault;
        matches!(fault, Fault::Clock { .. }) || fault.is_disk_error() || fault.damage().is_some()
    };
    // A clock that was set back writes times of before: of what is stored then, nothing else tells.
    let from_ms = |entry: &Entry| match entry.fault {
        Fault::Clock { off_by_ms } => entry.at_ms.saturating_add_signed(off_by_ms.min(0)),
        _ => entry.at_ms,
    };
    let off_ms = world.ledger.of(&disk.node).filter(is_off).map(from_ms).min().unwrap_or(u64::MAX);
    let mut last_ms = 0;
    let records = disk.log.records.iter();
    let mut unreliable = records.skip_while(|record| {
        let rises = record.store_timestamp >= last_ms;
        last_ms = record.store_timestamp;
        rises && last_ms < off_ms
    });
    unreliable.next().map_or(u64::MAX, |record| record.address)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::delayed_log::{DelayedLog, Put};
    use crate::promise::Flush;
    use crate::testing::Run;

    /// A run with this fault at 1,001 ms, and a message that was due at 2,000 and came at `at_ms`.
    fn delivered(at_ms: u64, fault: Option<Fault>) -> Run {
        let mut log = DelayedLog::default();
        let of = log.put(Put::timer(0, 2_000, 1_000));
        log.put(Put { made_of: Some(of), ..Put::plain(0, at_ms) });
        let mut run = Run::new(InTime, Flush::Sync);
        fault.into_iter().for_each(|fault| run.fault(fault));
        run.quiet(&[log.disk()]);
        run
    }

    #[test]
    fn a_second_is_fine_and_so_is_one_behind_a_fault() {
        delivered(3_000, None).assert_green();
        delivered(9_000, Some(Fault::Stall { for_ms: 7_000 })).assert_green();
        delivered(9_000, Some(Fault::Clock { off_by_ms: 1 })).assert_no_violation();
    }

    #[test]
    fn what_is_stored_after_a_clock_was_set_back_is_not_timed_by_it() {
        let mut log = DelayedLog::default();
        let of = log.put(Put::timer(0, 2_000, 1_100));
        log.put(Put { made_of: Some(of), ..Put::plain(0, 5_000) });
        let mut run = Run::new(InTime, Flush::Sync);
        run.pass(5_000);
        run.fault(Fault::Clock { off_by_ms: -5_000 });
        run.quiet(&[log.disk()]);
        run.assert_no_violation();
    }

    #[test]
    fn a_late_one_is_caught() {
        delivered(3_001, None).assert_red(&[]);
        delivered(9_002, Some(Fault::Stall { for_ms: 7_000 })).assert_red(&[]);
    }
}
