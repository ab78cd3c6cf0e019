//! The state that the pop and acknowledgement handlers use, and their access to the log.

use std::collections::BTreeMap;

use runtime::sync::{Mutex, Stop};
use runtime::{Clock, Rng};
use store::Store;

use crate::clients::registry::ClientRegistry;
use crate::config::dynamic::DynamicConfig;
use crate::config::limits::Limits;
use crate::consume::new_groups::NewGroups;
use crate::consume::offsets::Offsets;
use crate::limiter::Limiter;
use crate::metadata::tables::Tables;
use crate::metrics::statistics::Statistics;
use crate::pop::leases::{Handle, Leases};
use crate::pop::state::{Action, Lease, PopChange, Update};
use crate::pop::table::{GroupGuard, PopTable};
use crate::replicated::change::Change;
use crate::replicated::log::{StateLog, Ticket};
use crate::response::Refusal;
use crate::send::writer::Writer;

/// The parts of the broker's state that are used for pops and acknowledgements.
pub(crate) struct PopContext<'a> {
    pub(crate) config: &'a DynamicConfig,
    pub(crate) clock: &'a Clock,
    pub(crate) rng: &'a Rng,
    pub(crate) store: &'a Store,
    pub(crate) tables: &'a Tables,
    pub(crate) clients: &'a ClientRegistry,
    pub(crate) log: &'a StateLog,
    pub(crate) offsets: &'a Mutex<Offsets>,
    pub(crate) new_groups: &'a NewGroups,
    pub(crate) statistics: &'a Mutex<Statistics>,
    pub(crate) pops: &'a PopTable,
    pub(crate) pull_limiter: &'a Limiter,
    pub(crate) draining: &'a Stop,
    pub(crate) writer: Writer<'a>,
}

impl PopContext<'_> {
    /// Returns the group's leases and waiting requests in the topic.
    pub(crate) fn group_leases(&self, topic: &str, group: &str) -> GroupGuard<'_> {
        self.pops.of(topic, group, self.offsets)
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
    pub(crate) fn load<'l>(
        &self,
        cx: &PopContext<'_>,
        all: &'l mut BTreeMap<u32, Leases>,
    ) -> Option<&'l mut Leases> {
        let (offsets, id) = (cx.offsets.lock(), self.queue_id);
        let Some(committed) = offsets.pop_state(self.topic, self.group, id) else {
            all.remove(&id);
            return None;
        };
        if all.get(&id).is_none_or(|it| it.state().generation != committed.generation) {
            let (now_ms, now) = (cx.clock.now_ms(), cx.clock.monotonic());
            let leases = Leases::restore(committed.clone(), now_ms, now);
            all.insert(id, leases.limited_to(Limits::current().pop_leases_max));
        }
        runtime::sim_assert!(
            !cx.log.is_leading() || cx.log.is_ready(),
            "leases are loaded from an outdated state"
        );
        runtime::sim_assert!(
            !cx.log.is_quiescent() || all.get(&id).is_some_and(|it| it.matches(committed)),
            "the leader's leases {:?} differ from the committed {committed:?}",
            all.get(&id).map(Leases::state)
        );
        all.get_mut(&id)
    }

    /// Queues an update for the log and applies it to `leases`. After an error, nothing has changed.
    pub(crate) fn update(
        &self,
        cx: &PopContext<'_>,
        leases: &mut Leases,
        update: Update,
    ) -> Result<Ticket, Refusal> {
        runtime::sim_check!(leases.check_update(&update, cx.clock.monotonic()));
        let action = Action::Update(update.clone());
        let ticket = self.queue_change(cx, leases.state().generation, action)?;
        leases.apply(&update, cx.clock.monotonic());
        Ok(ticket)
    }

    /// Queues the update that `change` builds from the leases at `offsets`, except for those whose
    /// handle is no longer `handle_ms`.
    pub(crate) async fn update_leased(
        &self,
        cx: &PopContext<'_>,
        offsets: &[u64],
        handle_ms: i64,
        change: impl Fn(u64, Lease, &mut Update),
    ) -> Result<(), Refusal> {
        let group_leases = cx.group_leases(self.topic, self.group);
        let mut all = group_leases.queues.lock().await;
        let Some(leases) = self.load(cx, &mut all) else { return Ok(()) };
        let mut update = leases.new_update();
        for offset in offsets {
            if let Handle::Valid(lease) = leases.check(*offset, handle_ms) {
                change(*offset, lease, &mut update);
            }
        }
        if update != leases.new_update() {
            self.update(cx, leases, update)?;
        }
        Ok(())
    }

    /// Queues a change for the log.
    pub(crate) fn queue_change(
        &self,
        cx: &PopContext<'_>,
        generation: u64,
        action: Action,
    ) -> Result<Ticket, Refusal> {
        let (topic, group, queue_id) =
            (self.topic.to_owned(), self.group.to_owned(), self.queue_id);
        cx.log.queue(Change::Pop(PopChange { topic, group, queue_id, generation, action }))
    }
}
