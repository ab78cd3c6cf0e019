//! Q5: a message is stored exactly once, at the location that its send response reports.

use std::collections::BTreeMap;

use message::{MessageQueue, QueueOffset};

use crate::disk::{NodeDisk, Record};
use crate::history::{Event, Kind, Seen, Sent, What};
use crate::identity::Identity;
use crate::invariant::{Claim, Found, Invariant};
use crate::world::World;

/// The event index, queue and offset of an observation of a message.
type Sighting = (usize, MessageQueue, QueueOffset);

/// Checks invariant Q5; see [`CLAIM`].
#[derive(Debug, Default)]
pub(crate) struct AckMatchesOffset {
    /// The first observation of each message in its original topic.
    first_seen: BTreeMap<Identity, Sighting>,
}

const CLAIM: Claim = Claim {
    id: "Q5",
    sentence: "Each send attempt is stored at only one offset of its topic, which is the offset in \
               its response.",
    source: "SendResult.queueOffset; only the broker can store one attempt twice",
    limits: "Covers plain messages in their original topic, because retries have their own \
             offsets. The client must not retry a send under the same identity.",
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
                self.seen(sent, seen, event.index, found);
            }
        }
        let What::SendEnded { id, .. } = &event.what else { return };
        let Some(sent) = plain(*id) else { return };
        let (Some(placed), Some((index, queue, offset))) = (sent.placed(), self.first_seen.get(id))
        else {
            return;
        };
        found.check(
            (&placed.queue, placed.offset) == (queue, *offset),
            [*index, event.index],
            || {
                let named = (&placed.queue, placed.offset);
                format!(
                    "{id} was read at {queue} offset {offset}, but its send response reports \
                     {named:?}"
                )
            },
        );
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
    fn seen(&mut self, sent: &Sent, seen: &Seen, event: usize, found: &mut Found) {
        let now = || (event, seen.queue.clone(), seen.offset);
        let (first, queue, offset) = self.first_seen.entry(sent.id).or_insert_with(now);
        found.check((&*queue, *offset) == (&seen.queue, seen.offset), [*first, event], || {
            let (id, there, at) = (sent.id, &seen.queue, seen.offset);
            format!("{id} was read at {queue} offset {offset} and at {there} offset {at}")
        });
        let Some(placed) = sent.placed() else { return };
        let events = sent.indices().into_iter().chain([event]);
        let named = (&placed.queue, placed.offset);
        found.check(named == (&seen.queue, seen.offset), events, || {
            let (there, at) = (&seen.queue, seen.offset);
            format!(
                "the send response of {} reports {named:?}, but it was read at {there} offset {at}",
                sent.id
            )
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::Outcome;
    use crate::promise::Flush;
    use crate::testing::{Run, disk, placed, seen};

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
