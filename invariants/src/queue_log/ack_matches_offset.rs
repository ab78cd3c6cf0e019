//! Q5: a message is stored exactly once, at the location that its send response reports.

use std::collections::BTreeMap;

use crate::disk::{NodeDisk, Record};
use crate::history::{Event, Kind, Seen, Sent, What};
use crate::identity::Identity;
use crate::invariant::{Claim, Found, Invariant};
use crate::ledger::{Entry, Fault};
use crate::promise::{Excuse, Owed};
use crate::world::World;

/// Checks invariant Q5; see [`CLAIM`].
#[derive(Debug, Default)]
pub(crate) struct AckMatchesOffset {
    /// The first observation of each message in its original topic, with its event index.
    first_seen: BTreeMap<Identity, (usize, Seen)>,
}

const CLAIM: Claim = Claim {
    id: "Q5",
    sentence: "Each send attempt is stored at only one offset of its topic, which is the offset in \
               its response.",
    source: "SendResult.queueOffset; only the broker can store one attempt twice",
    limits: "Covers plain messages in their original topic, because retries have their own \
             offsets. A client may resend under the same identity only if the broker \
             deduplicates. A read is skipped if a fault may have lost its record before the send \
             ended, because the broker then stores the resend. The same applies if a fault may \
             have delayed a request until retention deleted the record.",
};

impl Invariant for AckMatchesOffset {
    fn claim(&self) -> &'static Claim {
        &CLAIM
    }

    fn on_event(&mut self, world: &World<'_>, event: &Event, found: &mut Found) {
        let plain = |id: Identity| world.history.sent(id).filter(|sent| sent.kind == Kind::Plain);
        for seen in event.what.seen() {
            let Some(sent) = seen.id.and_then(plain) else { continue };
            if seen.queue.topic == sent.topic {
                self.seen(world, sent, seen, event.index, found);
            }
        }
        let What::SendEnded { id, .. } = &event.what else { return };
        let Some(sent) = plain(*id) else { return };
        if let Some((index, seen)) = self.first_seen.get(id) {
            check_response(world, sent, (*index, seen), [*index, event.index], found);
        }
    }

    fn when_quiet(&mut self, world: &World<'_>, disks: &[NodeDisk], found: &mut Found) {
        for disk in disks {
            found.about(Some(&disk.node));
            let mut places: BTreeMap<Identity, Vec<&Record>> = BTreeMap::new();
            for record in &disk.log.records {
                let sent = record.id.and_then(|id| world.history.sent(id));
                let sent = sent.filter(|sent| sent.kind == Kind::Plain);
                if let Some(sent) = sent.filter(|sent| sent.topic == record.topic) {
                    places.entry(sent.id).or_default().push(record);
                }
            }
            for (id, records) in places {
                let events = world.history.sent(id).map(Sent::indices).unwrap_or_default();
                found.check(records.len() == 1, events, || {
                    let at: Vec<u64> = records.iter().map(|record| record.address).collect();
                    format!("{id} is stored more than once, at log offsets {at:?}")
                });
            }
            found.about(None);
        }
    }
}

impl AckMatchesOffset {
    fn seen(
        &mut self,
        world: &World<'_>,
        sent: &Sent,
        seen: &Seen,
        event: usize,
        found: &mut Found,
    ) {
        let (index, first) =
            self.first_seen.entry(sent.id).or_insert_with(|| (event, seen.clone()));
        let is_explained = (&first.queue, first.offset) == (&seen.queue, seen.offset)
            || may_be_replaced(world, sent, (*index, first))
            || may_be_replaced(world, sent, (event, seen));
        found.check(is_explained, [*index, event], || {
            let (id, queue, offset) = (sent.id, &first.queue, first.offset);
            let (there, at) = (&seen.queue, seen.offset);
            format!("{id} was read at {queue} offset {offset} and at {there} offset {at}")
        });
        let events = sent.indices().into_iter().chain([event]);
        check_response(world, sent, (event, seen), events, found);
    }
}

/// Checks that the response to `sent` reports the location at which it was read.
fn check_response(
    world: &World<'_>,
    sent: &Sent,
    read @ (_, seen): (usize, &Seen),
    events: impl IntoIterator<Item = usize>,
    found: &mut Found,
) {
    let Some(placed) = sent.placed() else { return };
    let named = (&placed.queue, placed.offset);
    let is_explained = named == (&seen.queue, seen.offset) || may_be_replaced(world, sent, read);
    found.check(is_explained, events, || {
        let (id, there, at) = (sent.id, &seen.queue, seen.offset);
        format!(
            "the send response of {id} reports {named:?}, but it was read at {there} offset {at}"
        )
    });
}

/// Returns true if a fault may have lost the record that was read while the client was still
/// resending the message.
fn may_be_replaced(world: &World<'_>, sent: &Sent, (event, seen): (usize, &Seen)) -> bool {
    let ended_ms = sent.ended.as_ref().map_or(u64::MAX, |ended| ended.at_ms);
    let owed = world.owed_to_reader(seen, world.history.events()[event].at_ms);
    matches!(owed, Owed::May(Excuse::Fault(it)) if world.ledger.entries()[it].at_ms <= ended_ms)
        || may_arrive_after_retention(world, sent)
}

/// Returns true if a fault may have delayed a request of this send until retention had deleted the
/// acknowledged record.
fn may_arrive_after_retention(world: &World<'_>, sent: &Sent) -> bool {
    let Owed::May(Excuse::Fault(index)) = world.owed(sent) else { return false };
    let (entries, said) = (world.ledger.entries(), world.said(sent));
    let delays = |it: &Entry| {
        matches!(it.fault, Fault::Network { .. } | Fault::Stall { .. })
            && it.at_ms <= said.at_ms
            && it.ends_ms() >= entries[index].at_ms
    };
    matches!(entries[index].fault, Fault::Deleted(_)) && entries.iter().any(delays)
}

#[cfg(test)]
mod tests {
    use message::MessageQueue;

    use super::*;
    use crate::history::Outcome;
    use crate::ledger::Deletion;
    use crate::promise::Flush;
    use crate::testing::{Run, address, deletion, disk, placed, seen};

    #[test]
    fn message_at_its_reported_offset_and_retry_elsewhere_pass() {
        let mut run = Run::new(AckMatchesOffset::default(), Flush::Sync);
        let a = run.begin(0);
        run.deliver(seen(a, 0));
        run.end(a, Outcome::Ok(placed(0)));
        run.deliver(seen(a, 0));
        let retry = MessageQueue::new("%RETRY%g", "b", 0);
        run.deliver(Seen { queue: retry, ..seen(a, 9) });
        run.quiet(&[disk(&[a])]);
        run.assert_green();
    }

    #[test]
    fn message_at_another_offset_fails_before_and_after_the_response() {
        let mut run = Run::new(AckMatchesOffset::default(), Flush::Sync);
        let a = run.send(0, 0);
        run.deliver(seen(a, 1));
        run.assert_red(&[0, 1, 2]);
        let mut run = Run::new(AckMatchesOffset::default(), Flush::Sync);
        let a = run.begin(0);
        run.deliver(seen(a, 1));
        run.end(a, Outcome::Weak(placed(0)));
        run.assert_red(&[1, 2]);
    }

    #[test]
    fn resend_may_move_only_if_the_promoted_slave_lacks_the_original() {
        for (held_to, is_violation) in [(0, false), (1 << 20, true)] {
            let mut run = Run::pair(AckMatchesOffset::default());
            let a = run.begin(0);
            run.deliver(seen(a, 1));
            run.fault_on("slave", Fault::Leads { held_to });
            run.end(a, Outcome::Ok(placed(0)));
            assert_eq!(run.has_violation(), is_violation);
        }
    }

    #[test]
    fn resend_may_be_stored_after_retention_only_if_a_fault_delayed_it() {
        for (for_ms, is_violation) in [(60_000, false), (10_000, true)] {
            let mut run = Run::new(AckMatchesOffset::default(), Flush::Sync);
            run.fault(Fault::Network { what: "Partition".into(), for_ms });
            let a = run.send(0, 0);
            run.pass(30_000);
            run.fault(Fault::Deleted(Deletion { end: address(1), ..deletion() }));
            run.deliver(seen(a, 7));
            assert_eq!(run.has_violation(), is_violation);
        }
    }

    #[test]
    fn attempt_stored_twice_fails() {
        let mut run = Run::new(AckMatchesOffset::default(), Flush::Sync);
        let a = run.begin(0);
        run.quiet(&[disk(&[a, a])]);
        run.assert_red(&[0]);
        let mut run = Run::new(AckMatchesOffset::default(), Flush::Sync);
        let a = run.begin(0);
        run.deliver(seen(a, 0));
        run.deliver(seen(a, 1));
        run.assert_red(&[1, 2]);
    }
}
