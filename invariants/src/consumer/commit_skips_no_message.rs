//! C2: an offset commit never skips a message that is still being processed.

use std::collections::{BTreeMap, BTreeSet};

use message::{MessageQueue, QueueOffset};

use crate::history::{Event, What};
use crate::identity::Identity;
use crate::invariant::{Claim, Found, Invariant};
use crate::reused_offset::{ObservedQueues, Truncations};
use crate::world::{Recovery, SETTLE_MS, World};

/// Checks invariant C2; see [`CLAIM`].
#[derive(Debug, Default)]
pub(crate) struct CommitSkipsNoMessage {
    /// The messages that were delivered but not yet processed, by group and queue.
    open: BTreeMap<(String, MessageQueue), BTreeMap<QueueOffset, Unprocessed>>,
    /// The queue positions of each unprocessed message. If a send-back got no response, the message
    /// can be in both its original topic and the retry topic.
    places: BTreeMap<(String, Identity), BTreeSet<(MessageQueue, QueueOffset)>>,
    /// The messages that each group has processed. A redelivered message does not have to be
    /// processed again.
    done: BTreeSet<(String, Identity)>,
    /// The positions of messages that were sent back for retry. The next owner of the queue may
    /// receive such a message again while the previous owner commits past it.
    taken_back: BTreeSet<(String, MessageQueue, QueueOffset, Identity)>,
    /// When an operator last started to reset a group's offset, by group and queue, in ms.
    moved_ms: BTreeMap<(String, MessageQueue), u64>,
    /// Groups whose consumers have different subscriptions. One consumer may skip a message that
    /// another consumer received.
    mixed: BTreeSet<String>,
    cuts: Truncations,
}

#[derive(Clone, Copy, Debug)]
struct Unprocessed {
    id: Identity,
    event: usize,
}

const CLAIM: Claim = Claim {
    id: "C2",
    sentence: "A group never commits past a delivered message that has been neither processed nor \
               sent back for retry.",
    source: "the lowest in-flight offset is the upper bound for a commit",
    limits: "Covers guaranteed messages whose offset was not reused. R7 checks messages that were \
             sent back. Skips deliveries while an offset reset propagates, and groups with mixed \
             subscriptions.",
};

impl Invariant for CommitSkipsNoMessage {
    fn claim(&self) -> &'static Claim {
        &CLAIM
    }

    fn on_event(&mut self, world: &World<'_>, event: &Event, found: &mut Found) {
        match &event.what {
            What::JoinedLate { group, .. } => {
                self.mixed.insert(group.clone());
            }
            What::Delivered { group, seen, .. } => {
                let Some(id) = seen.id else { return };
                let key = (group.clone(), id);
                let moved_ms = self.moved_ms.get(&(group.clone(), seen.queue.clone()));
                let is_moving = moved_ms.is_some_and(|at_ms| event.at_ms < at_ms + SETTLE_MS);
                if self.done.contains(&key) || is_moving || self.mixed.contains(group) {
                    return;
                }
                let place = (seen.queue.clone(), seen.offset);
                let (queue, offset) = place.clone();
                if self.taken_back.contains(&(group.clone(), queue, offset, id)) {
                    return;
                }
                let queue = self.open.entry((group.clone(), seen.queue.clone())).or_default();
                queue.insert(seen.offset, Unprocessed { id, event: event.index });
                self.places.entry(key).or_default().insert(place);
            }
            What::Processed { group, id, .. } => {
                let key = (group.clone(), *id);
                self.done.insert(key.clone());
                for (queue, offset) in self.places.remove(&key).unwrap_or_default() {
                    let queue = self.open.entry((group.clone(), queue)).or_default();
                    if queue.get(&offset).is_some_and(|open| open.id == *id) {
                        queue.remove(&offset);
                    }
                }
            }
            What::HandedBack { group, queue, offset, id } => {
                self.taken_back.insert((group.clone(), queue.clone(), *offset, *id));
                let queue = self.open.entry((group.clone(), queue.clone())).or_default();
                if queue.get(offset).is_some_and(|open| open.id == *id) {
                    queue.remove(offset);
                }
            }
            What::Reset { group, queue, .. } => {
                let key = (group.clone(), queue.clone());
                self.open.remove(&key);
                self.moved_ms.insert(key, event.at_ms);
            }
            What::Committed { group, queue, offset } => {
                let key = (group.clone(), queue.clone());
                let below = self.open.get(&key).into_iter().flat_map(|open| open.range(..*offset));
                let passed = first_required(world, queue, below, &self.cuts);
                let events = passed.map(|(_, open)| open.event).into_iter().chain([event.index]);
                found.check(passed.is_none(), events, || {
                    let what = passed.map(|(at, open)| (open.id, *at));
                    format!(
                        "{group} committed offset {offset} of {queue} past the unprocessed message \
                         {what:?}"
                    )
                });
            }
            _ => {}
        }
    }

    fn on_recovery(&mut self, world: &World<'_>, recovery: &Recovery, _found: &mut Found) {
        self.cuts.note(world, recovery);
    }
}

/// Returns the first guaranteed message in `below`. A lost message can no longer be processed, so
/// it is skipped. So is a message at a reused offset, because a consumer that was already past that
/// offset never receives it.
fn first_required<'a>(
    world: &World<'_>,
    queue: &MessageQueue,
    below: impl Iterator<Item = (&'a QueueOffset, &'a Unprocessed)>,
    cuts: &Truncations,
) -> Option<(&'a QueueOffset, &'a Unprocessed)> {
    // `ObservedQueues` scans the whole history, so build it only when a message needs an excuse.
    let mut reach = None;
    let mut below = below;
    below.find(|(offset, open)| {
        let sent = world.history.sent(open.id).filter(|sent| world.owed(sent).is_must());
        sent.is_some_and(|sent| {
            let reach =
                reach.get_or_insert_with(|| ObservedQueues::of(world.history.events(), cuts));
            // A delayed message gets its offset long after it was sent, so also check for reuse
            // directly.
            reach.excuse(world, sent).is_none() && !reach.is_reused(queue, **offset)
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::promise::Flush;
    use crate::testing::{Run, queue, seen};

    fn processed(run: &mut Run, id: Identity) {
        run.event(What::Processed { group: "g".into(), consumer: "c".into(), id });
    }

    fn commit(run: &mut Run, offset: u64) -> usize {
        let offset = QueueOffset(offset);
        run.event(What::Committed { group: "g".into(), queue: queue(), offset })
    }

    #[test]
    fn commit_up_to_the_first_unprocessed_message_passes() {
        let mut run = Run::new(CommitSkipsNoMessage::default(), Flush::Sync);
        let (a, b) = (run.send(0, 0), run.send(1, 1));
        run.deliver(seen(a, 0));
        run.deliver(seen(b, 1));
        processed(&mut run, b);
        commit(&mut run, 0);
        run.deliver(seen(a, 0));
        processed(&mut run, a);
        commit(&mut run, 2);
        run.deliver(seen(b, 1));
        commit(&mut run, 2);
        run.assert_green();
    }

    #[test]
    fn commit_past_an_offset_processed_as_another_message_passes() {
        let mut run = Run::new(CommitSkipsNoMessage::default(), Flush::Async);
        let (a, b) = (run.send(0, 0), run.send(1, 1));
        run.deliver(seen(a, 0));
        processed(&mut run, a);
        run.deliver(seen(b, 0));
        commit(&mut run, 1);
        run.assert_green();
    }

    #[test]
    fn processing_a_retry_also_completes_the_original() {
        let mut run = Run::new(CommitSkipsNoMessage::default(), Flush::Sync);
        let (a, b) = (run.send(0, 0), run.send(1, 1));
        run.deliver(seen(a, 0));
        run.deliver(seen(b, 1));
        processed(&mut run, b);
        // The broker accepted the send-back, but the response was lost.
        let retries = MessageQueue { topic: "%RETRY%g".into(), ..queue() };
        run.deliver(crate::history::Seen { queue: retries, ..seen(a, 7) });
        processed(&mut run, a);
        commit(&mut run, 2);
        run.assert_green();
    }

    #[test]
    fn commit_past_a_sent_back_message_passes() {
        let mut run = Run::new(CommitSkipsNoMessage::default(), Flush::Sync);
        let (a, b) = (run.send(0, 0), run.send(1, 1));
        run.deliver(seen(a, 0));
        run.deliver(seen(b, 1));
        processed(&mut run, b);
        let (group, offset) = ("g".to_owned(), QueueOffset(0));
        run.event(What::HandedBack { group, queue: queue(), offset, id: a });
        run.deliver(seen(a, 0));
        commit(&mut run, 2);
        run.assert_green();
    }

    #[test]
    fn commit_past_an_unprocessed_message_fails() {
        let mut run = Run::new(CommitSkipsNoMessage::default(), Flush::Sync);
        let (a, b) = (run.send(0, 0), run.send(1, 1));
        let delivered = run.deliver(seen(a, 0));
        run.deliver(seen(b, 1));
        processed(&mut run, b);
        let commit = commit(&mut run, 2);
        run.assert_red(&[delivered, commit]);
    }
}
