//! The check shared by O2 and O3: a message that was acknowledged before another send started has
//! the lower offset.

use std::collections::BTreeMap;

use message::QueueOffset;

use crate::history::{Event, Kind, Sent, What};
use crate::identity::Identity;
use crate::invariant::Found;
use crate::world::World;

/// The plain messages whose responses contained an offset, grouped by an ordering key.
#[derive(Debug)]
pub(super) struct AckOrder<K> {
    /// The responses for each key, in arrival order.
    by: BTreeMap<K, Vec<Ack>>,
}

#[derive(Debug)]
struct Ack {
    event: usize,
    offset: QueueOffset,
    id: Identity,
    /// The highest offset among this response and all earlier responses.
    highest: QueueOffset,
}

impl<K> Default for AckOrder<K> {
    fn default() -> Self {
        Self { by: BTreeMap::new() }
    }
}

impl<K: Ord> AckOrder<K> {
    /// Handles a completed send. Checks that its offset is higher than that of every still
    /// guaranteed message with the same key that was acknowledged before the send started.
    ///
    /// `key` returns the ordering key of a message. `counts` selects the pairs to compare, and
    /// receives the later message first.
    pub(super) fn take(
        &mut self,
        (world, event, found): (&World<'_>, &Event, &mut Found),
        key: impl Fn(&Sent) -> Option<K>,
        counts: impl Fn(Identity, Identity) -> bool,
    ) {
        let What::SendEnded { id, .. } = event.what else { return };
        let Some(sent) = world.history.sent(id).filter(|sent| sent.kind == Kind::Plain) else {
            return;
        };
        let (Some(placed), Some(key)) = (sent.placed(), key(sent)) else { return };
        let answers = self.by.entry(key).or_default();
        let before = &answers[..answers.partition_point(|answer| answer.event < sent.started)];
        if let Some(last) = before.last() {
            let is_behind = |answer: &&Ack| answer.offset >= placed.offset;
            let behind = before.iter().filter(is_behind).filter(|answer| counts(id, answer.id));
            let mut behind = behind.filter_map(|answer| world.history.sent(answer.id));
            // A deposed leader can still acknowledge a message that does not wait for a quorum.
            let may_be_from_deposed_leader = || !sent.waits && !world.owed(sent).is_must();
            // Skip the search in the common case that the new offset is the highest so far.
            let wrong = (last.highest >= placed.offset && !may_be_from_deposed_leader())
                .then(|| behind.find(|sent| world.owed(sent).is_must()))
                .flatten();
            let events = wrong.map(Sent::indices).unwrap_or_default();
            found.check(wrong.is_none(), events.into_iter().chain(sent.indices()), || {
                let (offset, queue) = (placed.offset, &placed.queue);
                let first = wrong.map(|sent| sent.id);
                format!(
                    "{id} got offset {offset} of {queue}, which is not after the earlier message \
                     {first:?}"
                )
            });
        }
        let highest = answers.last().map_or(placed.offset, |last| last.highest.max(placed.offset));
        answers.push(Ack { event: event.index, offset: placed.offset, id, highest });
    }
}
