//! The leader's POP service, and its access to the log.

use std::sync::Arc;
use std::time::Duration;

use protocol::body::PopEventKind;
use runtime::Monotonic;
use state::{Action, Change, Lease, PopChange, Update};

use crate::base::Refusal;
use crate::commit::{StateLog, Ticket, Writer};
use crate::log::deref_to_replica;
use crate::services::clients::registry::ClientRegistry;
use crate::services::consume::active_filters::ActiveFilters;
use crate::services::consume::new_groups::NewGroups;
use crate::services::metadata::Tables;
use crate::services::pop::cancellations::Cancellations;
use crate::services::pop::expiring::Expiring;
use crate::services::pop::history::{Event, History};
use crate::services::pop::leases::{Handle, Leases};
use crate::services::pop::table::PopTable;
use crate::services::pop::views::QueueViews;

/// Leases messages to consumers and records their acknowledgements.
pub(crate) struct Pops {
    pub(crate) tables: Arc<Tables>,
    pub(crate) clients: Arc<ClientRegistry>,
    pub(crate) log: Arc<StateLog>,
    pub(crate) writer: Arc<Writer>,
    pub(crate) new_groups: Arc<NewGroups>,
    pub(crate) filters: Arc<ActiveFilters>,
    pub(crate) table: PopTable,
    pub(crate) cancellations: Cancellations,
    pub(crate) history: History,
    pub(crate) expiring: Expiring,
    /// The time at which this broker became the leader.
    pub(crate) leader_since: Monotonic,
}

deref_to_replica!(Pops.tables);

impl Pops {
    /// Counts a failed delivery of a message that stays invisible for `invisible_ms`.
    pub(crate) fn record_failure(&self, group: &str, invisible_ms: u64) {
        let retry_at = self.clock.monotonic() + Duration::from_millis(invisible_ms);
        self.statistics.lock().record_failure(group, retry_at);
    }

    /// Adds an event to the history of each message, which is given by its offset and lease.
    pub(crate) fn record(
        &self,
        leases: &Leases,
        kind: PopEventKind,
        consumer: Option<&str>,
        messages: &[(u64, Lease)],
    ) {
        let (generation, at_ms) = (leases.state().generation, self.clock.now_ms());
        let consumer: Option<Arc<str>> = consumer.map(Arc::from);
        self.history.record(messages.iter().map(|&(offset, lease)| {
            let (attempt, consumer) = (lease.deliveries, consumer.clone());
            Event { generation, offset, kind, at_ms, attempt, consumer }
        }));
    }
}

/// A queue as consumed by one group.
pub(crate) struct GroupQueue<'a> {
    pub(crate) topic: &'a str,
    pub(crate) group: &'a str,
    pub(crate) queue_id: u32,
}

impl GroupQueue<'_> {
    /// Returns the queue's leases in `all`, loading them from the committed state if they are
    /// missing or obsolete. Returns `None` if the queue has no committed state.
    pub(crate) fn load<'l>(&self, pops: &Pops, all: &'l mut QueueViews) -> Option<&'l mut Leases> {
        let (offsets, id) = (&pops.state().offsets, self.queue_id);
        let Some(committed) = offsets.pop_state(self.topic, self.group, id) else {
            all.remove(id);
            return None;
        };
        if all.get(id).is_none_or(|it| it.state().generation != committed.generation) {
            let (now_ms, now) = (pops.clock.now_ms(), pops.clock.monotonic());
            let leases = Leases::restore(committed.clone(), now_ms, now, pops.leader_since);
            all.insert(id, leases);
        }
        runtime::sim_assert!(
            !pops.log.is_leading() || pops.is_ready(),
            "leases are loaded from an outdated state"
        );
        runtime::sim_assert!(
            !pops.log.is_quiescent() || all.get(id).is_some_and(|it| it.matches(committed)),
            "the leader's leases {:?} differ from the committed {committed:?}",
            all.get(id).map(Leases::state)
        );
        all.get_mut(id)
    }

    /// Queues an update for the log and applies it to `leases`. After an error, nothing has changed.
    pub(crate) fn update(
        &self,
        pops: &Pops,
        leases: &mut Leases,
        update: Update,
    ) -> Result<Ticket, Refusal> {
        runtime::sim_check!(leases.check_update(&update, pops.clock.monotonic()));
        let change = self.change(leases.state().generation, Action::Update(update.clone()));
        let ticket = if update.next < leases.state().next {
            // A merged update would keep the leases that this update truncates.
            pops.log.queue(Change::Pop(change))?
        } else {
            pops.log.queue_update(change)?
        };
        let suspects = leases.held_suspect_count();
        leases.apply(&update, pops.clock.monotonic());
        if leases.held_suspect_count() < suspects {
            // The consumer may receive its next suspect.
            let origin = message::topic::pop_retry_origin(self.topic, self.group);
            pops.table.wake_all(origin.unwrap_or(self.topic), self.group);
        }
        Ok(ticket)
    }

    /// Queues the update that `change` builds from the leases at `offsets`, except for those whose
    /// handle is no longer `handle_ms`.
    pub(crate) async fn update_leased(
        &self,
        pops: &Pops,
        offsets: &[u64],
        handle_ms: i64,
        change: impl Fn(u64, Lease, &mut Update),
    ) -> Result<(), Refusal> {
        let group_leases = pops.table.of(self.topic, self.group);
        let mut all = group_leases.queues.lock().await;
        let Some(leases) = self.load(pops, &mut all) else { return Ok(()) };
        let mut update = leases.new_update();
        for offset in offsets {
            if let Handle::Valid(lease) = leases.check(*offset, handle_ms) {
                change(*offset, lease, &mut update);
            }
        }
        if update != leases.new_update() {
            let returned: Vec<_> =
                update.put.iter().copied().filter(|it| it.1.is_suspended).collect();
            self.update(pops, leases, update)?;
            pops.record(leases, PopEventKind::Returned, None, &returned);
        }
        Ok(())
    }

    /// Queues a change for the log.
    pub(crate) fn queue_change(
        &self,
        pops: &Pops,
        generation: u64,
        action: Action,
    ) -> Result<Ticket, Refusal> {
        pops.log.queue(Change::Pop(self.change(generation, action)))
    }

    pub(super) fn change(&self, generation: u64, action: Action) -> PopChange {
        let Self { topic, group, queue_id } = *self;
        PopChange { topic: topic.to_owned(), group: group.to_owned(), queue_id, generation, action }
    }
}
