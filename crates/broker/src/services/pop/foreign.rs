//! Leaves the foreign messages of a pop to the consumers that subscribe to them.

use message::QueueOffset;
use message::record::View;
use protocol::body::{OnMismatch, SubscriptionGroupConfig};
use remoting::Connection;
use state::{Hashed, Lease};
use store::GetResult;

use crate::base::Refusal;
use crate::services::consume::filtered_read::{matches, records};
use crate::services::consume::mixed::{Mixed, Policy, Readers, record_dropped};
use crate::services::consume::poppers::Popper;
use crate::services::pop::leases::Mode;
use crate::services::pop::request::{PopRequest, Purpose};
use crate::services::pop::retry_topic;
use crate::services::pop::service::Pops;
use crate::services::retry::TRANSFERRED;
use crate::services::subscription::{Filter, TagFilter};

/// The sender of a pop or a notification.
pub(super) struct Consumer<'a> {
    pub(super) name: &'a str,
    pub(super) connection: &'a Connection,
    pub(super) filter: &'a Filter,
    pub(super) is_ordered: bool,
}

impl Consumer<'_> {
    /// Activates the consumer's filter. Returns its view of the group if the group is mixed.
    pub(super) async fn join(
        &self,
        pops: &Pops,
        group: &SubscriptionGroupConfig,
        topic: &str,
    ) -> Result<Option<Mixed>, Refusal> {
        let popper = Popper {
            filter: self.filter.clone(),
            connection: self.connection.clone(),
            is_ordered: self.is_ordered,
            at: pops.clock.monotonic(),
        };
        pops.filters.poppers.lock().record(&group.group_name, topic, self.name, popper);
        let policy = || match OnMismatch::of(group) {
            OnMismatch::Wait if self.is_ordered => Policy::Wait,
            _ if self.is_ordered => Policy::Skip,
            _ if retry_topic::is_available(&pops.tables, &group.group_name, topic) => {
                Policy::Transfer
            }
            // The messages of an absent filter then wait in their leases.
            _ => Policy::Wait,
        };
        pops.filters.for_reader(group, topic, self.filter, policy).await
    }
}

/// Returns `mode` with the reader's filter, unless the reader skips foreign messages.
pub(super) fn with_reader<'a>(mode: Mode<'a>, mixed: Option<&Mixed>) -> Mode<'a> {
    Mode { reader: mixed.filter(|mixed| !skips(mode, mixed)).and_then(Mixed::reader), ..mode }
}

pub(super) fn skips(mode: Mode<'_>, mixed: &Mixed) -> bool {
    mode.is_ordered && mixed.policy == Policy::Skip
}

/// Returns the key of the filter's pool of waiting requests.
pub(super) fn pool_of(filter: &Filter) -> u64 {
    match filter {
        Filter::Tags(TagFilter::All) => 0,
        _ => filter.to_string().hashed(),
    }
}

/// Returns the lease of a foreign message. It is visible, and its first delivery counts as the first.
pub(super) fn unclaimed_lease(since_ms: u64) -> Lease {
    Lease { since_ms, deliveries: 1, is_suspended: true, ..Lease::default() }
}

/// Returns true if no consumer has received the message of this lease.
pub(crate) fn is_unclaimed(lease: &Lease) -> bool {
    lease.handle_ms == 0 && lease.deliveries == 1
}

/// Removes the foreign messages from a read, and returns them. A read that waits ends at the first.
pub(super) fn extract(read: &mut GetResult, mode: Mode<'_>, mixed: &Mixed) -> Vec<(u64, Readers)> {
    let runs = std::mem::take(&mut read.messages);
    let mut foreign = Vec::new();
    for (view, record) in records(&runs) {
        let Some(readers) = mixed.foreign(&view) else {
            read.messages.push(record);
            continue;
        };
        foreign.push((view.queue_offset.0, readers));
        if mode.is_ordered && !skips(mode, mixed) {
            read.next_begin = QueueOffset(view.queue_offset.0);
            break;
        }
    }
    read.bytes = read.messages.iter().map(|record| record.len() as u64).sum();
    foreign
}

/// Returns true if a message that is not foreign was transferred for a filter that has expired.
pub(super) fn is_abandoned(pop: &PopRequest<'_>, view: &View<'_>) -> bool {
    let Purpose::Retries(filter) = pop.purpose else { return false };
    view.property(TRANSFERRED).is_some() && !matches(filter, view)
}

/// Removes the [abandoned](is_abandoned) messages from a read, and reports them.
pub(super) fn drop_abandoned(pops: &Pops, pop: &PopRequest<'_>, read: &mut GetResult) {
    let Purpose::Retries(_) = pop.purpose else { return };
    let runs = std::mem::take(&mut read.messages);
    for (view, record) in records(&runs) {
        if is_abandoned(pop, &view) {
            record_dropped(pops, pop.group, &view);
        } else {
            read.messages.push(record);
        }
    }
}
