//! Copies foreign messages to a retry topic of their group, without counting an attempt.
//!
//! A consumer reads ahead of its committed offset, so the next owner of its queue reads the same
//! messages again. The leader remembers the copied offsets of each queue, and that owner omits them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use message::record::View;
use message::{property, topic};
use protocol::body::SubscriptionGroupConfig;
use runtime::Monotonic;
use runtime::sync::Mutex;
use state::queue_key;

use crate::base::{Refusal, properties};
use crate::commit::append::{self, copy_of};
use crate::commit::{Written, ack};
use crate::services::consume::deferral_log::ReadQueue;
use crate::services::delay::{self, Due};
use crate::services::foreign::receivers::{accepts, origin_of, retry_owner};
use crate::services::pop::retry_topic;
use crate::services::pop::service::Pops;
use crate::services::retry::{TRANSFERRED, redelivery, retry_properties};

/// The number of copied offsets that are remembered for a queue. Java reads 2,000 offsets ahead.
const REMEMBERED_MAX: usize = 16_384;

/// The time after its last copy for which a queue is remembered.
const REMEMBERED_FOR: Duration = Duration::from_secs(120);

/// The copied messages of one queue.
#[derive(Default)]
struct Copied {
    offsets: BTreeSet<u64>,
    /// The position of the state at the first copy. A later reset must deliver the messages again.
    position: u64,
    /// The end of the last copy in the log, and its time.
    end: u64,
    at: Monotonic,
}

#[derive(Default)]
pub(crate) struct Transfers(Mutex<BTreeMap<ReadQueue, Arc<tokio::sync::Mutex<Copied>>>>);

impl Transfers {
    /// Copies each message that is paired with true, unless it has a copy. Waits until the copies are
    /// committed and confirmed, and returns for each message whether it has one.
    pub(super) async fn transfer(
        &self,
        pops: &Pops,
        group: &SubscriptionGroupConfig,
        queue: &ReadQueue,
        messages: &[(&View<'_>, bool)],
    ) -> Result<Vec<bool>, Refusal> {
        let needs_copies = messages.iter().any(|(_, needs_copy)| *needs_copy);
        if !needs_copies && !self.0.lock().contains_key(queue) {
            return Ok(vec![false; messages.len()]);
        }
        let shared = self.0.lock().entry(queue.clone()).or_default().clone();
        let mut copied = shared.lock().await;
        let (key, _) = queue_key(&queue.topic, &queue.group, 0);
        if pops.state().offsets.fences.rejects(&key, copied.position) {
            *copied = Copied { position: pops.machine.applied.reached(), ..Copied::default() };
        }
        let mut have_copies = Vec::new();
        for (view, needs_copy) in messages {
            let offset = view.queue_offset.0;
            if *needs_copy && !copied.offsets.contains(&offset) {
                copied.end = copy(pops, group, view).await?.end();
                copied.at = pops.clock.monotonic();
                copied.offsets.insert(offset);
            }
            have_copies.push(copied.offsets.contains(&offset));
        }
        while copied.offsets.len() > REMEMBERED_MAX {
            copied.offsets.pop_first();
        }
        let end = copied.end;
        drop(copied);
        if let Some(first) = have_copies.iter().position(|has_copy| *has_copy) {
            let committed = Written::up_to(end).wait(pops);
            let committed = pops.clock.timeout(pops.ack_timeout(), committed).await;
            let committed = committed.map_err(|_| ack::quorum_timeout())??;
            let (original, _) = messages[first];
            committed.confirm_passing(pops, async { Ok(original.physical_offset.0) }).await?;
        }
        Ok(have_copies)
    }

    /// Forgets the queues without a recent copy.
    pub(super) fn expire(&self, now: Monotonic) {
        self.0.lock().retain(|_, shared| {
            Arc::strong_count(shared) > 1
                || shared.try_lock().is_ok_and(|copied| now.since(copied.at) < REMEMBERED_FOR)
        });
    }
}

/// Returns false if the group's pull retry topic is known not to reach a matching consumer.
fn suits_retry_queue(pops: &Pops, group: &str, view: &View<'_>) -> bool {
    if !redelivery::is_pulled(&pops.clients, group) {
        return !pops.state().offsets.has_popped(view.topic, group);
    }
    pops.clients.consumers().group(group).is_none_or(|members| {
        retry_owner(members, group).is_none_or(|owner| accepts(members, owner, view))
    })
}

/// Appends a copy of a message to a retry topic of `group`.
async fn copy(
    pops: &Pops,
    group: &SubscriptionGroupConfig,
    view: &View<'_>,
) -> Result<Written, Refusal> {
    let name = group.group_name.as_str();
    let origin = origin_of(view);
    let is_retry = topic::is_retry(view.topic);
    let is_leased = (is_retry || !suits_retry_queue(pops, name, view))
        && retry_topic::is_available(&pops.tables, name, origin);
    let destination = if is_leased {
        redelivery::pop_destination(&pops.tables, (name, origin)).await?
    } else {
        redelivery::pull_destination(&pops.tables, group).await?
    };
    // Write permissions do not apply, because the consumers of a read-only broker must finish its backlog.
    let mut queue = redelivery::tracked_queue(&pops.log, &destination, name).await?;
    let mut marked = retry_properties(view, false);
    if topic::is_dead_letter(view.topic) {
        // A dead letter names its original topic, but the readers of a copy select it by their topic.
        properties::set(&mut marked, property::RETRY_TOPIC, origin);
    }
    if !is_retry {
        properties::set(&mut marked, TRANSFERRED, "true");
    } else if !is_leased {
        // Without a POP retry topic, the message returns until the queue has a matching owner.
        let due = Due::Level(delay::retry_level(1, &pops.config().store.delay_levels));
        if let Some((schedule, id)) = delay::park(due, (&destination.topic_name, 0), &mut marked) {
            queue = pops.store.queue(schedule, id);
        }
    }
    let written = append::write(&pops.writer, &[copy_of(view, &queue, &[&marked])], |_| ()).await?;
    runtime::sometimes!("broker: a foreign message was copied to the retry topic");
    if !is_retry {
        pops.machine.group_events.update(name, |events| events.transferred_count += 1);
    }
    Ok(written)
}
