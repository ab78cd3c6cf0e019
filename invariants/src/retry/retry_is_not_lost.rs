//! R7: a failed message is redelivered or dead-lettered, and never lost.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use super::{DEAD, RETRY};
use crate::data_loss::{is_async_promotion, may_lose_data};
use crate::disk::{Delayed, NodeDisk};
use crate::history::{Event, What};
use crate::identity::Identity;
use crate::invariant::{Claim, Found, Invariant};
use crate::ledger::{Entry, Fault};
use crate::reused_offset::{ObservedQueues, Truncations};
use crate::world::{Recovery, World};

/// Checks invariant R7; see [`CLAIM`].
#[derive(Debug, Default)]
pub(crate) struct RetryIsNotLost {
    /// The messages that each group failed on, with the indexes of the first and last failure
    /// events.
    failed: BTreeMap<(String, Identity), (usize, usize)>,
    processed: BTreeSet<(String, Identity)>,
    drained_ms: Option<u64>,
    /// Groups whose consumers have different subscriptions. One consumer may skip a message that
    /// another consumer failed on.
    mixed: BTreeSet<String>,
    cuts: Truncations,
}

const CLAIM: Claim = Claim {
    id: "R7",
    sentence: "At the end of the run, every message that a group failed on has been processed, is \
               a dead letter, or has a pending retry.",
    source: "internals.md §11.1; a client that treats every send-back response as a success loses \
             the message",
    limits: "Skipped if any log may have lost data or deleted a segment since the first failure, \
             because retries are new records at unknown offsets. Also skips a message that was \
             lost while its consumer had it, a message at a reused offset that a consumer may have \
             passed, a message below an offset reset, and groups with mixed subscriptions.",
};

impl Invariant for RetryIsNotLost {
    fn claim(&self) -> &'static Claim {
        &CLAIM
    }

    fn on_event(&mut self, _world: &World<'_>, event: &Event, _found: &mut Found) {
        match &event.what {
            What::JoinedLate { group, .. } => {
                self.mixed.insert(group.clone());
            }
            // Ignore failures after the drain, because a consumer that shuts down may leave a
            // message unprocessed.
            What::Failed { group, id, .. }
                if self.drained_ms.is_none() && !self.mixed.contains(group) =>
            {
                let key = (group.clone(), *id);
                self.failed.entry(key).or_insert((event.index, event.index)).1 = event.index;
            }
            What::Processed { group, id, .. } => {
                self.processed.insert((group.clone(), *id));
            }
            What::Drained => self.drained_ms = Some(event.at_ms),
            _ => {}
        }
    }

    fn on_recovery(&mut self, world: &World<'_>, recovery: &Recovery, _found: &mut Found) {
        self.cuts.note(world, recovery);
    }

    fn when_quiet(&mut self, world: &World<'_>, disks: &[NodeDisk], found: &mut Found) {
        let Some(drained_ms) = self.drained_ms else { return };
        let logs =
            Vec::from_iter(disks.iter().map(|disk| match world.ledger.log_rot(&disk.node) {
                Some(_) => Cow::Owned(disk.log.with_records_after_corruption(&disk.image)),
                None => Cow::Borrowed(&disk.log),
            }));
        let mut kept: BTreeSet<(&str, Identity)> = BTreeSet::new();
        for (disk, log) in disks.iter().zip(&logs) {
            let dead = log
                .records
                .iter()
                .filter_map(|record| Some((record.topic.strip_prefix(DEAD)?, record.id?)));
            kept.extend(dead);
            // Accept retries that were delivered after the drain, when no consumer was left to
            // receive them.
            let left_ms = world.clock_at(disk, drained_ms).unwrap_or(u64::MAX);
            let late = log.records.iter().filter(|record| record.store_timestamp >= left_ms);
            let late = late.filter_map(|it| Some((it.topic.strip_prefix(RETRY)?, it.id?)));
            kept.extend(late);
            for waiting in Delayed::of(log).undelivered() {
                let group = waiting.topic.strip_prefix(RETRY);
                kept.extend(group.and_then(|group| Some((group, waiting.record.id?))));
            }
        }
        let is_loss = |entry: &&Entry| {
            matches!(entry.fault, Fault::Deleted(_))
                || may_lose_data(world, entry)
                || is_async_promotion(world, entry)
        };
        let last_loss = world.ledger.entries().iter().rev().find(is_loss);
        let lost_ms = last_loss.map_or(0, |entry| entry.at_ms);
        for ((group, id), (first, last)) in &self.failed {
            let event = &world.history.events()[*first];
            if event.at_ms <= lost_ms {
                continue;
            }
            let is_done = self.processed.contains(&(group.clone(), *id));
            let is_moved = || {
                let sent = world.history.sent(*id);
                sent.is_some_and(|sent| world.history.is_passed_over(group, sent))
            };
            let is_fine =
                is_done || kept.contains(&(group, *id)) || self.is_passed(world, *id) || is_moved();
            found.check(is_fine, [*first, *last], || {
                format!("{group} failed on {id}, which has no pending retry or dead letter")
            });
        }
    }
}

impl RetryIsNotLost {
    /// Returns true if the broker may have lost the message, or a consumer may have skipped its
    /// reused offset. This scans the whole history, so call it after the cheaper checks.
    fn is_passed(&self, world: &World<'_>, id: Identity) -> bool {
        let sent = world.history.sent(id);
        let reach = || ObservedQueues::of(world.history.events(), &self.cuts);
        sent.is_some_and(|sent| {
            !world.owed(sent).is_must() || reach().excuse(world, sent).is_some()
        })
    }
}

#[cfg(test)]
mod tests {
    use message::QueueOffset;

    use super::*;
    use crate::delayed_log::{DelayedLog, Put};
    use crate::history::{Delay, Kind, Outcome};
    use crate::promise::Flush;
    use crate::testing::{Run, message, placed, queue, seen};

    /// Returns a run in which a message fails once and the final log contains the records `log`.
    fn failed(log: &[Put], fault: Option<Fault>) -> (Run, usize) {
        let mut run = Run::new(RetryIsNotLost::default(), Flush::Sync);
        let id = run.send(0, 0);
        let (group, consumer) = ("g".to_owned(), "c".to_owned());
        let event = run.event(What::Failed { group, consumer, id, failures: 0 });
        run.event(What::Drained);
        fault.into_iter().for_each(|fault| run.fault(fault));
        let mut raw = DelayedLog::default();
        log.iter().for_each(|put| {
            raw.put(put.clone());
        });
        run.quiet(&[raw.disk()]);
        (run, event)
    }

    #[test]
    fn pending_retry_dead_letter_and_excused_loss_pass() {
        failed(&[Put::level(0, 3, 9).meant_for("%RETRY%g")], None).0.assert_green();
        failed(&[Put { topic: "%DLQ%g".into(), ..Put::plain(0, 9) }], None).0.assert_green();
        failed(&[], Some(Fault::DiskLost)).0.assert_no_violation();
    }

    #[test]
    fn message_lost_while_its_consumer_had_it_is_excused() {
        let mut run = Run::new(RetryIsNotLost::default(), Flush::Sync);
        let id = run.send(0, 0);
        run.fault(Fault::DiskLost);
        let (group, consumer) = ("g".to_owned(), "c".to_owned());
        run.event(What::Failed { group, consumer, id, failures: 0 });
        run.event(What::Drained);
        run.quiet(&[DelayedLog::default().disk()]);
        run.assert_no_violation();
    }

    #[test]
    fn reset_excuses_a_delayed_message_only_if_it_moves_the_group_past_it() {
        for (to, is_violation) in [(8, false), (7, true)] {
            let mut run = Run::new(RetryIsNotLost::default(), Flush::Sync);
            let id = Identity::new(1, 0, 0);
            run.event(What::send_started(&message(id), Kind::Delayed(Delay::Level(2))));
            run.end(id, Outcome::Ok(placed(0)));
            run.deliver(seen(id, 7));
            run.event(What::Failed { group: "g".into(), consumer: "c".into(), id, failures: 0 });
            run.event(What::Reset { group: "g".into(), queue: queue(), to: QueueOffset(to) });
            run.event(What::Drained);
            run.quiet(&[DelayedLog::default().disk()]);
            assert_eq!(run.has_violation(), is_violation);
        }
    }

    #[test]
    fn vanished_message_fails() {
        for log in
            [vec![], vec![Put::level(0, 3, 9)], vec![Put::level(0, 3, 9).meant_for("%RETRY%h")]]
        {
            let (run, event) = failed(&log, Some(Fault::PowerLoss));
            run.assert_red(&[event]);
        }
    }

    #[test]
    fn retry_after_an_older_corrupt_record_is_found() {
        for (topic, is_violation) in [("%RETRY%g", false), ("%RETRY%h", true)] {
            let mut log = DelayedLog::default();
            log.put(Put::plain(1, 9));
            log.put(Put::level(0, 3, 9).meant_for(topic));
            let mut image = log.disk().image;
            let (path, file) = image.iter_mut().next().expect("the log has one segment");
            *file = [&[0; 8], &file[8..]].concat().into();
            let mut run = Run::new(RetryIsNotLost::default(), Flush::Sync);
            run.fault(Fault::Misdirected { path: path.clone(), offset: 0, len: 8 });
            run.fault(Fault::PowerLoss);
            run.fault(Fault::Started);
            let id = run.send(0, 0);
            run.event(What::Failed { group: "g".into(), consumer: "c".into(), id, failures: 0 });
            run.event(What::Drained);
            run.quiet(&[NodeDisk::new("n", image)]);
            assert_eq!(run.has_violation(), is_violation);
        }
    }

    #[test]
    fn promotion_excuses_a_lost_retry_only_with_asynchronous_replication() {
        for is_sync in [false, true] {
            let pair = if is_sync { Run::pair_in_sync } else { Run::pair };
            let mut run = pair(RetryIsNotLost::default());
            let id = run.send(0, 0);
            run.event(What::Failed { group: "g".into(), consumer: "c".into(), id, failures: 0 });
            run.fault_on("slave", Fault::Leads { held_to: 1 << 20 });
            run.event(What::Drained);
            run.quiet(&[DelayedLog::default().disk()]);
            assert_eq!(run.has_violation(), is_sync);
        }
    }
}
