//! The deprecated methods of [`World`].

use message::{MessageQueue, PhysicalOffset};

use super::fate::{Fate, Said, fate};
use super::owes::{Owed, owes};
use crate::cluster::{Broker, Flush, RECORD_LEN_BOUND, Replica};
use crate::history::{Kind, Placed, Seen, Sent};
use crate::ledger::{Entry, Fault};
use crate::outcome::Class;
use crate::world::{SETTLE_MS, World};

impl World<'_> {
    /// Returns true if no fault has been able to delay dispatch on any replica of `queue` since
    /// `since_ms`.
    #[deprecated(note = "the reference model observes loss instead")]
    pub fn calm(&self, queue: &MessageQueue, since_ms: u64) -> bool {
        self.is_calm(&queue.broker_name, since_ms)
    }

    /// Returns true if no fault has been able to delay dispatch on any replica of the broker since
    /// `since_ms`.
    #[deprecated(note = "the reference model observes loss instead")]
    pub fn is_calm(&self, broker_name: &str, since_ms: u64) -> bool {
        let copies = self.cluster.get(broker_name).map_or(&[][..], |broker| &broker.copies);
        let now_ms = self.now_ms();
        copies.iter().all(|copy| {
            self.calm_since(&copy.node, now_ms).is_some_and(|calm_ms| calm_ms <= since_ms)
        })
    }

    /// Returns true if a single replica served all requests for `queue` from `from_ms` to `at_ms`,
    /// because it is the only replica or the cluster was stable. Otherwise a lagging slave may have
    /// responded instead of its master.
    #[deprecated(note = "the reference model observes loss instead")]
    pub fn is_one_copy(&self, queue: &MessageQueue, (from_ms, at_ms): (u64, u64)) -> bool {
        self.copies_of(queue).len() == 1 || self.are_together((from_ms, at_ms))
    }

    /// Returns true if no client could have used a former master from `from_ms` to `at_ms`. That is
    /// the case if no broker is replicated, or if all replicas are running and there was no recent
    /// fault.
    #[deprecated(note = "the reference model observes loss instead")]
    pub fn are_together(&self, (from_ms, at_ms): (u64, u64)) -> bool {
        let mut several = self.cluster.values().filter(|broker| broker.copies.len() > 1).peekable();
        several.peek().is_none()
            || self.undisturbed_since(at_ms) + SETTLE_MS <= from_ms
                && several.flat_map(|broker| &broker.copies).all(|copy| !self.was_down(copy, at_ms))
    }

    /// Returns true if a misdirected write may have hit this message's properties. They are at the
    /// end of the record.
    #[deprecated(note = "the record checksum covers the properties, so this excuses nothing")]
    pub fn is_beyond_checksums(&self, seen: &Seen) -> bool {
        let behind = seen.address.0..seen.address.0 + RECORD_LEN_BOUND;
        self.has_struck(&seen.queue, |fault| match fault {
            Fault::Misdirected { path, offset, .. } => {
                let base = path.rsplit('/').next().and_then(|name| name.parse::<u64>().ok());
                base.is_some_and(|base| behind.contains(&(base + offset)))
            }
            _ => false,
        })
    }

    /// Returns the plain messages that `node` itself acknowledged, with their locations.
    #[deprecated(note = "the reference model observes loss instead")]
    pub fn stored_on(&self, node: &str) -> impl Iterator<Item = (&Sent, &Placed)> {
        self.placed().filter(move |(sent, placed)| {
            let answered_ms = sent.ended.as_ref().map_or(0, |ended| ended.at_ms);
            let copy = self.served_by(&placed.queue, answered_ms);
            copy.is_some_and(|copy| copy.node == node)
        })
    }

    /// Returns the plain messages in the queues that `node` currently serves, with their locations.
    #[deprecated(note = "the reference model observes loss instead")]
    pub fn served_on(&self, node: &str) -> impl Iterator<Item = (&Sent, &Placed)> {
        self.placed().filter(move |(_, placed)| {
            self.served_by(&placed.queue, u64::MAX).is_some_and(|copy| copy.node == node)
        })
    }

    /// Returns what the response to `sent` revealed, as input for [`owes`].
    #[deprecated(note = "the reference model observes loss instead")]
    pub fn said(&self, sent: &Sent) -> Said {
        Said {
            class: sent.class(),
            from_ms: sent.started_ms,
            at_ms: sent.ended.as_ref().map_or(sent.started_ms, |ended| ended.at_ms),
            address: sent.placed().and_then(|placed| placed.address()),
            waits: sent.waits,
            shown: false,
            // A delayed or half message is stored again, later in the log.
            len_max: (sent.kind == Kind::Plain).then_some(sent.len_max),
            survived: sent.survived,
        }
    }

    /// Returns what the durability guarantee requires for `sent`, after the faults so far.
    #[deprecated(note = "the reference model observes loss instead")]
    pub fn owed(&self, sent: &Sent) -> Owed {
        let name = sent.placed().map_or("", |placed| placed.queue.broker_name.as_str());
        self.owed_by(name, &self.said(sent))
    }

    /// Returns true if `node`, which stored `sent` itself, must still have the message. Other
    /// replicas matter only if one of them became leader without the message.
    #[deprecated(note = "the reference model observes loss instead")]
    pub fn must_hold(&self, node: &str, sent: &Sent) -> bool {
        let copies = self.cluster.values().flat_map(|broker| &broker.copies);
        let copy = copies.into_iter().find(|copy| copy.node == node);
        let is_stored = matches!(sent.class(), Class::Ok | Class::Weak);
        let said = self.said(sent);
        let fate = copy.map_or(Fate::Kept, |copy| fate(&said, copy, self.ledger));
        is_stored && fate == Fate::Kept && !self.is_superseded(node, said.address, said.from_ms)
    }

    /// Returns what the durability guarantee requires for a message that a client read at `at_ms`.
    /// A visible message must be as durable as a message that was just acknowledged with `OK`.
    ///
    /// The broker may have read the message long before the client received it, so all faults since
    /// the send are considered.
    #[deprecated(note = "the reference model observes loss instead")]
    pub fn owed_to_reader(&self, seen: &Seen, at_ms: u64) -> Owed {
        let sent = seen.id.and_then(|id| self.history.sent(id));
        let from_ms = sent.map_or(at_ms, |sent| sent.started_ms);
        self.owed_by(&seen.queue.broker_name, &shown(from_ms, at_ms, Some(seen.address)))
    }

    /// Returns true if `node` itself must still have a message that it returned to a client at
    /// `at_ms`, regardless of whether other replicas have it.
    #[deprecated(note = "the reference model observes loss instead")]
    pub fn must_hold_shown(&self, node: &str, seen: &Seen, at_ms: u64) -> bool {
        let sent = seen.id.and_then(|id| self.history.sent(id));
        let from_ms = sent.map_or(at_ms, |sent| sent.started_ms);
        let copy = self.copies_of(&seen.queue).iter().find(|copy| copy.node == node);
        let said = shown(from_ms, at_ms, Some(seen.address));
        copy.is_none_or(|copy| fate(&said, copy, self.ledger) == Fate::Kept)
            && !self.is_superseded(node, said.address, said.from_ms)
    }

    /// Returns what the durability guarantee requires for the queue contents that a response
    /// reported. The request started at `from_ms` and completed at `at_ms`. The contents may have
    /// been stored at any earlier time, so all faults since the node's startup are considered.
    #[deprecated(note = "the reference model observes loss instead")]
    pub fn owed_to_reader_of(&self, queue: &MessageQueue, from_ms: u64, at_ms: u64) -> Owed {
        let node = self.served_by(queue, from_ms).map_or("", |copy| &copy.node);
        let since = self.ledger.since_start(node, from_ms);
        let start = since.first().filter(|entry| entry.fault == Fault::Started);
        let from_ms = start.map_or(0, |start| start.at_ms);
        self.owed_by(&queue.broker_name, &shown(from_ms, at_ms, None))
    }

    /// Returns what the durability guarantee requires for a commit or rollback that was sent at
    /// `from_ms` and acknowledged at `at_ms`. The broker stores it like a message.
    #[deprecated(note = "the reference model observes loss instead")]
    pub fn owed_decision(&self, broker_name: &str, from_ms: u64, at_ms: u64) -> Owed {
        self.owed_by(broker_name, &Said::ok(from_ms, at_ms, None))
    }

    /// Like [`World::undisturbed_since`], but does not count a startup as a fault.
    #[deprecated(note = "the reference model observes loss instead")]
    pub fn struck_until(&self, at_ms: u64) -> u64 {
        let until = self.ledger.entries().iter().take_while(|entry| entry.at_ms <= at_ms);
        until.filter(|entry| entry.fault != Fault::Started).map(Entry::ends_ms).max().unwrap_or(0)
    }

    /// Returns the true time in ms since which no fault delays the node's dispatch. Returns `None`
    /// if a disk error may still block it at `at_ms`.
    fn calm_since(&self, node: &str, at_ms: u64) -> Option<u64> {
        let since = self.ledger.since_start(node, at_ms);
        if since.iter().any(|entry| entry.fault.is_disk_error()) {
            return None;
        }
        // Include faults from before the last startup, because a disk stall outlasts the process.
        let until = self.ledger.of(node).take_while(|entry| entry.at_ms <= at_ms);
        Some(until.map(Entry::ends_ms).max().unwrap_or(0))
    }

    fn placed(&self) -> impl Iterator<Item = (&Sent, &Placed)> {
        let plain = self.history.all_sent().filter(|sent| sent.kind == Kind::Plain);
        plain.filter_map(|sent| Some((sent, sent.placed()?)))
    }

    /// Returns true if another replica became leader after `at_ms` without the data at `address`.
    /// `node` must then truncate that data to follow the new leader.
    fn is_superseded(&self, node: &str, address: Option<PhysicalOffset>, at_ms: u64) -> bool {
        let mut others = self.copies_with(node).iter().filter(|copy| copy.node != node);
        others.any(|copy| {
            self.ledger.of(&copy.node).any(|entry| match entry.fault {
                Fault::Leads { held_to } => {
                    entry.at_ms > at_ms && address.is_none_or(|address| address.0 >= held_to)
                }
                _ => false,
            })
        })
    }

    fn owed_by(&self, broker_name: &str, said: &Said) -> Owed {
        match self.cluster.get(broker_name) {
            Some(broker) => owes(said, broker, self.ledger),
            None => owes(said, &unknown_broker(broker_name), self.ledger),
        }
    }
}

/// Returns the [`Said`] for a message that a client has read.
fn shown(from_ms: u64, at_ms: u64, address: Option<PhysicalOffset>) -> Said {
    Said { shown: true, ..Said::ok(from_ms, at_ms, address) }
}

/// Returns a configuration for an unknown broker that excuses no loss, so that the mistake causes a
/// violation.
fn unknown_broker(broker_name: &str) -> Broker {
    let node = broker_name.to_owned();
    Broker::alone(Replica { node, flush: Flush::Sync, horizon_ms: 0, commit_ms: None })
}
