//! Places in a queue that were another message's before a power failure took it, or the kernel did
//! whose sync had failed, or damage of the log, alone or together with that of the queue's entry.
//!
//! Under ASYNC_FLUSH the first two may take messages that consumers have seen, and damage may that
//! stands beyond the checkpoint, where a start takes it for a torn tail. Recovery cuts the log, and
//! the next messages get their places again. A consumer that already stood behind such a place, in
//! its memory alone, never asks for it: no broker that speaks RocketMQ's protocol can tell that
//! position from a good one. (Committed offsets the broker does lower at its start.)

use std::collections::{BTreeMap, BTreeSet};

use message::{MessageQueue, QueueOffset};

use crate::history::{Event, Sent, What};
use crate::identity::Identity;
use crate::ledger::{Entry, Fault};
use crate::outcome::Class;
use crate::promise::{Flush, Replica};
use crate::world::{Recovery, World};

/// Where a damaged log ended after each start, by the ledger's entry for the end of the process
/// before.
#[derive(Debug, Default)]
pub(crate) struct Cuts(BTreeMap<usize, u64>);

impl Cuts {
    /// Looks at a start.
    pub(crate) fn note(&mut self, world: &World<'_>, recovery: &Recovery) {
        let ledger = || world.ledger.of(&recovery.before.node);
        let end = ledger().rfind(|entry| entry.fault.ends());
        if let Some(end) = end.filter(|_| ledger().any(|entry| entry.fault.is_log_damage())) {
            self.0.insert(end.index, recovery.after.log.end);
        }
    }
}

/// Messages that were at one place of a queue, each with its offset in the log.
type Occupants = BTreeSet<(Option<Identity>, u64)>;

/// How far queues reached, and what may have made them shorter.
#[derive(Debug)]
pub(crate) struct Reach<'a> {
    /// For each queue, how far it was known to reach when.
    known: BTreeMap<MessageQueue, Vec<(u64, u64)>>,
    /// For each queue, by place.
    places: BTreeMap<MessageQueue, BTreeMap<u64, Occupants>>,
    cuts: &'a Cuts,
}

/// How many messages of a topic may have stood in any of its queues at that time without a word:
/// their sends had no answer, and a consumer that wants other tags passes them unseen.
fn silent(world: &World<'_>, topic: &str, at_ms: u64) -> u64 {
    let silent = |sent: &&Sent| {
        let answered = sent.ended.as_ref().is_some_and(|ended| ended.at_ms <= at_ms);
        let unknown = sent.class() == Class::Unknown || !answered;
        sent.topic == topic && sent.started_ms <= at_ms && unknown
    };
    world.history.all_sent().filter(silent).count() as u64
}

impl<'a> Reach<'a> {
    /// Everything clients ever learnt of their queues' ends.
    pub(crate) fn of(events: &[Event], cuts: &'a Cuts) -> Self {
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

    /// Whether the start after that entry cut whoever had this message's place before: the cut is a
    /// suffix, so where nobody knows who that was, anybody above says it, too.
    /// The same where another copy serves from then on, which had not got it.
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

    /// Whether more than one record was seen at a place. Whether a loss allows that is I2's question.
    pub(crate) fn is_reused(&self, queue: &MessageQueue, offset: QueueOffset) -> bool {
        let occupants = self.places.get(queue).and_then(|places| places.get(&offset.0));
        occupants.is_some_and(|occupants| occupants.len() > 1)
    }

    /// Where somebody saw a message whose producer had no answer.
    fn seen_at(&self, sent: &Sent) -> Option<(&MessageQueue, u64)> {
        let own = self.places.iter().filter(|(queue, _)| queue.topic == sent.topic);
        own.flat_map(|(queue, places)| places.iter().map(move |(at, who)| (queue, *at, who)))
            .find(|(_, _, who)| who.iter().any(|(id, _)| *id == Some(sent.id)))
            .map(|(queue, at, _)| (queue, at))
    }

    /// The entry of the ledger that excuses a group from a message: the power failure of an
    /// asynchronous broker, the loss of its pages behind a failed sync, or that of its disk, before
    /// the message was sent, that took another from its place.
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
            // What it alone took goes.
            Fault::SteppedDown { .. } => true,
            _ => entry.fault == Fault::DiskLost,
        };
        // An entry and its record are damaged both, and the next start finds neither: nothing says any
        // more that the place was taken.
        let is_entry_lost = |end: &Entry| {
            let key = (queue.topic.as_str(), queue.queue_id);
            let before = || world.ledger.of(&end.node).take_while(|at| at.index < end.index);
            end.fault.ends()
                && before().any(|at| at.fault.struck_bytes(key).is_some())
                && before().any(|at| at.fault.is_log_damage())
        };
        let ends = self.known.get(queue)?;
        let took = |at_ms: u64| {
            let known = ends.iter().filter(|(when, _)| *when <= at_ms).map(|(_, end)| *end);
            known.max().unwrap_or(0) + silent(world, &sent.topic, at_ms) > offset
        };
        let before = world.ledger.entries().iter();
        let mut struck = before
            .take_while(|entry| entry.at_ms <= sent.started_ms)
            .filter_map(|entry| Some((entry, of(entry)?)));
        struck
            .find(|(entry, copy)| {
                (takes(entry, copy) || is_entry_lost(entry)) && took(entry.at_ms)
                    || self.is_cut(entry, sent, (queue, offset))
            })
            .map(|(entry, _)| entry.index)
    }
}
