//! Detects queue offsets that were reused after their original message was lost. The loss can come
//! from a power failure, page eviction after a failed fsync, or corruption of the log, with or
//! without corruption of the queue entry.
//!
//! Under `ASYNC_FLUSH`, the first two can lose messages that consumers have already read. So can
//! corruption after the checkpoint, which recovery treats as a torn tail. Recovery truncates the
//! log, and new messages reuse the offsets. A consumer whose in-memory position is already past
//! such an offset never requests it, and RocketMQ's protocol gives the broker no way to detect
//! that. (The broker does lower committed offsets at startup.)

use std::collections::{BTreeMap, BTreeSet};

use message::{MessageQueue, QueueOffset};

use crate::history::{Event, Sent, What};
use crate::identity::Identity;
use crate::ledger::{Entry, Fault};
use crate::outcome::Class;
use crate::promise::{Flush, Replica};
use crate::world::{Recovery, World};

/// The end offset of a corrupt log after each recovery, keyed by the fault log index of the
/// preceding process exit.
#[derive(Debug, Default)]
pub(crate) struct Truncations(BTreeMap<usize, u64>);

impl Truncations {
    /// Records the end of the log after `recovery`, if the node's log has been corrupted.
    pub(crate) fn note(&mut self, world: &World<'_>, recovery: &Recovery) {
        let ledger = || world.ledger.of(&recovery.before.node);
        let end = ledger().rfind(|entry| entry.fault.ends());
        if let Some(end) = end.filter(|_| ledger().any(|entry| entry.fault.is_log_damage())) {
            self.0.insert(end.index, recovery.after.log.end);
        }
    }
}

/// The messages that were observed at one queue offset, each with its log offset.
type Occupants = BTreeSet<(Option<Identity>, u64)>;

/// The observed end offsets and contents of all queues, and the truncations that may have shortened
/// them.
#[derive(Debug)]
pub(crate) struct ObservedQueues<'a> {
    /// The observed end offsets of each queue, as pairs of time and offset.
    known: BTreeMap<MessageQueue, Vec<(u64, u64)>>,
    /// The messages observed at each offset of each queue.
    places: BTreeMap<MessageQueue, BTreeMap<u64, Occupants>>,
    cuts: &'a Truncations,
}

/// Returns how many messages of `topic` may have been in one of its queues at `at_ms` without being
/// observed. Their sends had no response, and a consumer with another tag filter skips them.
fn silent(world: &World<'_>, topic: &str, at_ms: u64) -> u64 {
    let silent = |sent: &&Sent| {
        let answered = sent.ended.as_ref().is_some_and(|ended| ended.at_ms <= at_ms);
        let unknown = sent.class() == Class::Unknown || !answered;
        sent.topic == topic && sent.started_ms <= at_ms && unknown
    };
    world.history.all_sent().filter(silent).count() as u64
}

impl<'a> ObservedQueues<'a> {
    /// Collects every queue offset that clients observed in `events`.
    pub(crate) fn of(events: &[Event], cuts: &'a Truncations) -> Self {
        let mut reach = Self { known: BTreeMap::new(), places: BTreeMap::new(), cuts };
        for event in events {
            if let What::SendEnded { id, outcome } = &event.what
                && let Some(placed) = outcome.placed()
            {
                let who = placed.address().map(|address| (Some(*id), address.0));
                reach.note(&placed.queue, event.at_ms, placed.offset, who);
            }
            for seen in event.what.seen() {
                let who = Some((seen.id, seen.address.0));
                reach.note(&seen.queue, event.at_ms, seen.offset, who);
            }
        }
        reach
    }

    fn note(
        &mut self,
        queue: &MessageQueue,
        at_ms: u64,
        at: QueueOffset,
        who: Option<(Option<Identity>, u64)>,
    ) {
        self.known.entry(queue.clone()).or_default().push((at_ms, at.0 + 1));
        let places = self.places.entry(queue.clone()).or_default();
        places.entry(at.0).or_default().extend(who);
    }

    /// Returns true if the recovery after `entry`, or the leader change in `entry`, removed the
    /// earlier message at this message's offset. Truncation removes a suffix, so if the earlier
    /// message is unknown, a removed message at a higher offset also counts.
    fn is_cut(&self, entry: &Entry, sent: &Sent, (queue, offset): (&MessageQueue, u64)) -> bool {
        let end = match entry.fault {
            Fault::Leads { held_to } => Some(held_to),
            _ => self.cuts.0.get(&entry.index).copied(),
        };
        let (Some(end), Some(places)) = (end, self.places.get(queue)) else { return false };
        let is_other = |(id, _): &&(Option<Identity>, u64)| *id != Some(sent.id);
        let mut others = places
            .range(offset..)
            .flat_map(|(at, who)| who.iter().filter(is_other).map(|(_, address)| (*at, *address)))
            .peekable();
        let here = others.peek().is_some_and(|(at, _)| *at == offset);
        others.any(|(at, address)| address >= end && (!here || at == offset))
    }

    /// Returns true if more than one record was observed at `offset`. I2 checks whether a loss
    /// excuses that.
    pub(crate) fn is_reused(&self, queue: &MessageQueue, offset: QueueOffset) -> bool {
        let occupants = self.places.get(queue).and_then(|places| places.get(&offset.0));
        occupants.is_some_and(|occupants| occupants.len() > 1)
    }

    /// Returns the queue and offset at which a client read a message whose send got no response.
    fn seen_at(&self, sent: &Sent) -> Option<(&MessageQueue, u64)> {
        let own = self.places.iter().filter(|(queue, _)| queue.topic == sent.topic);
        own.flat_map(|(queue, places)| places.iter().map(move |(at, who)| (queue, *at, who)))
            .find(|(_, _, who)| who.iter().any(|(id, _)| *id == Some(sent.id)))
            .map(|(queue, at, _)| (queue, at))
    }

    /// Returns the index of the fault log entry that excuses a group from receiving a message. That
    /// is a fault before the send that removed another message from the same offset, such as a
    /// power failure under async flush, page eviction after a failed fsync, or a lost disk.
    pub(crate) fn excuse(&self, world: &World<'_>, sent: &Sent) -> Option<usize> {
        let placed = sent.placed().map(|placed| (&placed.queue, placed.offset.0));
        let (queue, offset) = placed.or_else(|| self.seen_at(sent))?;
        let copies = world.copies_of(queue);
        let of = |entry: &Entry| copies.iter().find(|copy| copy.node == entry.node);
        let failed = |node: &str| world.ledger.of(node).find(|at| at.fault.is_log_sync_error());
        let takes = |entry: &Entry, copy: &Replica| match entry.fault {
            Fault::PowerLoss => copy.flush == Flush::Async,
            Fault::PagesEvicted => {
                let failed = failed(&copy.node).is_some_and(|at| at.index < entry.index);
                copy.flush == Flush::Async && failed
            }
            // A replica that steps down truncates the messages that only it had accepted.
            Fault::SteppedDown { .. } => true,
            _ => entry.fault == Fault::DiskLost,
        };
        // If both a queue entry and its record are corrupt, the next recovery finds no trace that
        // the offset was used.
        let is_entry_lost = |end: &Entry| {
            let key = (queue.topic.as_str(), queue.queue_id);
            let before = || world.ledger.of(&end.node).take_while(|at| at.index < end.index);
            end.fault.ends()
                && before().any(|at| at.fault.corrupted_queue_bytes(key).is_some())
                && before().any(|at| at.fault.is_log_damage())
        };
        let ends = self.known.get(queue)?;
        let took = |at_ms: u64| {
            let known = ends.iter().filter(|(when, _)| *when <= at_ms).map(|(_, end)| *end);
            known.max().unwrap_or(0) + silent(world, &sent.topic, at_ms) > offset
        };
        // A send can wait for a new leader, which then stores it.
        let stored_by_ms = sent.ended.as_ref().map_or(sent.started_ms, |ended| ended.at_ms);
        let before = world.ledger.entries().iter();
        let mut struck = before
            .take_while(|entry| entry.at_ms <= stored_by_ms)
            .filter_map(|entry| Some((entry, of(entry)?)));
        struck
            .find(|(entry, copy)| {
                let is_earlier = entry.at_ms <= sent.started_ms;
                is_earlier && (takes(entry, copy) || is_entry_lost(entry)) && took(entry.at_ms)
                    || self.is_cut(entry, sent, (queue, offset))
            })
            .map(|(entry, _)| entry.index)
    }
}
