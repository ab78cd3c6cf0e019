//! Lists a group's active filters, with their consumers and their waiting messages.

use message::{QueueOffset, property, topic};
use protocol::body::{FilterUse, OnMismatch};
use store::{GetRequest, OnLoss};

use crate::base::properties::text_of;
use crate::services::consume::filtered_read::records;
use crate::services::consume::mixed::{FilterSet, Readers};
use crate::services::diagnosis::subject::Subject;
use crate::services::pop::service::{GroupQueue, Pops};
use crate::services::retry::TRANSFERRED;

const CONSUMERS_MAX: usize = 1_000;

/// The bytes of a retry queue that are read to count its transferred messages.
const COUNTED_LEN_MAX: u64 = 8 << 20;

pub(super) async fn collect(subject: &Subject<'_>, pops: &Pops) -> Vec<FilterUse> {
    let mut topics = subject.topics.clone();
    topics.extend(pops.state().filters.topics_of(subject.name).cloned());
    topics.retain(|name| !topic::is_retry(name));
    let mut uses = Vec::new();
    for name in &topics {
        let mut connected = pops.filters.connected(subject.name, name, CONSUMERS_MAX);
        let stored = pops.filters.stored(subject.name, name);
        let active = stored.as_ref().map_or(&[][..], |set| &set.filters);
        for filter in active {
            if connected.iter().all(|(used, _)| used != filter) {
                connected.push((filter.clone(), Default::default()));
            }
        }
        let waiting = match &stored {
            Some(set) => count_waiting(subject, pops, name, set).await,
            None => Some(Vec::new()),
        };
        for (filter, consumers) in connected {
            let index = active.iter().position(|active| *active == filter);
            let mut used = FilterUse::default();
            used.topic.clone_from(name);
            used.expression = filter.to_string();
            used.consumers = consumers.into_iter().collect();
            used.waiting = waiting.as_ref().map(|counts| index.map_or(0, |index| counts[index]));
            // Deferred messages are not read, so their number is unknown.
            used.waiting = used.waiting.filter(|_| {
                index.is_none()
                    || !pops.filters.deferrals.awaits(&pops.log, subject.name, name, &filter)
            });
            uses.push(used);
        }
    }
    uses
}

/// Returns the number of waiting messages for each filter of `set`, unless that needs a long scan.
async fn count_waiting(
    subject: &Subject<'_>,
    pops: &Pops,
    name: &str,
    set: &FilterSet,
) -> Option<Vec<u64>> {
    let is_blocked = subject.events.blocked.keys().any(|(blocked, _)| blocked == name);
    if !pops.is_ready() || is_blocked && OnMismatch::of(&subject.config) == OnMismatch::Wait {
        return None;
    }
    let mut counts = vec![0; set.filters.len()];
    for source in [topic::retry(subject.name), topic::pop_retry(subject.name, name)] {
        count_transferred(pops, subject.name, &source, name, set, &mut counts).await?;
    }
    let group_leases = pops.table.of(name, subject.name);
    let mut all = group_leases.queues.lock().await;
    for queue_id in 0..pops.tables.topic(name)?.read_queue_nums {
        let queue = GroupQueue { topic: name, group: subject.name, queue_id };
        let Some(leases) = queue.load(pops, &mut all) else { continue };
        for (index, count) in counts.iter_mut().enumerate() {
            *count += leases
                .waiting_for(Readers { set: set.id, mask: 1 << index }, pops.clock.monotonic())?;
        }
    }
    Some(counts)
}

/// Adds the pending transfers in the retry topic `source` to `counts`.
async fn count_transferred(
    pops: &Pops,
    group: &str,
    source: &str,
    origin: &str,
    set: &FilterSet,
    counts: &mut [u64],
) -> Option<()> {
    let Some(queue) = pops.store.find_queue(source, 0) else { return Some(()) };
    let popped = pops.state().offsets.pop_state(source, group, 0).cloned();
    let is_pending = |offset: u64| {
        popped
            .as_ref()
            .is_none_or(|state| offset >= state.next || state.leases.get(offset).is_some())
    };
    let mut from =
        QueueOffset(pops.machine.offset(queue.topic(), group, 0).unwrap_or(0).max(0) as u64);
    let mut bytes_max = COUNTED_LEN_MAX;
    while from < queue.max_offset() {
        let request =
            GetRequest { queue: &queue, from, count_max: 256, bytes_max, filter: &|_| true };
        let read = pops.history().get(&request, None, OnLoss::Stop).await.ok()?;
        for (view, _) in records(&read.messages) {
            if view.property(TRANSFERRED).is_some()
                && is_pending(view.queue_offset.0)
                && text_of(&view, property::RETRY_TOPIC) == Some(origin)
            {
                let mask = set.matching(&view);
                counts
                    .iter_mut()
                    .enumerate()
                    .for_each(|(index, count)| *count += u64::from(mask >> index & 1));
            }
        }
        bytes_max = bytes_max.checked_sub(read.bytes)?;
        from = Some(read.next_begin).filter(|next| *next > from)?;
    }
    Some(())
}
