//! Counts the messages that a broker must still deliver, resolve or move.

use std::collections::BTreeSet;

use message::{group, topic};
use protocol::body::{DecommissionState, DecommissionStatus};
use runtime::sync::yield_now;
use store::QueueHandle;

use super::service::{Consumers, Decommission, busy, is_copied};
use crate::base::Refusal;

impl Decommission {
    /// Returns the backlog. A message that is appended meanwhile may be missing from the counts.
    pub(crate) async fn status(
        &self,
        consumers: &Consumers,
    ) -> Result<DecommissionStatus, Refusal> {
        let mut status = DecommissionStatus::default();
        self.wait_until_current().await?;
        status.state = self.decommission_state();
        if status.state == DecommissionState::Done {
            return Ok(status);
        }
        let pending = self.transactions.pending_count();
        status.transactions =
            pending.ok_or_else(|| busy("the broker is loading its transactions"))? as u64;
        status.delayed = self.store.count_deliverable().await?;
        status.retained_topics = Some(self.retained_topics());
        for queue in self.queues() {
            if is_copied(queue.topic()) {
                let uncopied = self.unconsumed(&queue, group::DECOMMISSION)?;
                status.dead_letters += uncopied.end - uncopied.start;
            } else if !topic::is_closed_to_producers(queue.topic()) {
                self.add_lag(&queue, consumers, &mut status)?;
            }
            yield_now().await;
        }
        Ok(status)
    }

    /// Returns the topics with their own retention whose stored messages would leave the cluster.
    fn retained_topics(&self) -> BTreeSet<String> {
        let is_retained = |queue: &QueueHandle| {
            let name = queue.topic();
            let has_own =
                self.tables.topic(name).is_some_and(|config| config.retention().is_some());
            // The removal of a topic's retention can still be pending.
            (has_own || self.state().retention.held_ms(&[name]) > 0)
                && !is_copied(name)
                && queue.appended_end().0 > self.history().first_offset(queue)
        };
        self.queues()
            .into_iter()
            .filter(is_retained)
            .map(|queue| queue.topic().to_owned())
            .collect()
    }

    fn add_lag(
        &self,
        queue: &QueueHandle,
        consumers: &Consumers,
        status: &mut DecommissionStatus,
    ) -> Result<(), Refusal> {
        let (name, state) = (queue.topic(), self.state());
        let mut lags = self.broadcast_lags(queue)?;
        for group in self.groups_of(name, consumers) {
            let offsets = self.unconsumed(queue, &group)?;
            let popped = state.offsets.pop_state(name, &group, queue.queue_id());
            let acknowledged = popped.map_or(0, |it| it.done_from(offsets.start));
            lags.entry(group).or_insert((offsets.end - offsets.start).saturating_sub(acknowledged));
        }
        // A deferred range may contain messages for a consumer that is restarting.
        for (origin, group, id, _) in state.deferrals.all() {
            if origin == name && id == queue.queue_id() as i32 {
                lags.entry(group.to_owned()).and_modify(|lag| *lag = (*lag).max(1));
            }
        }
        let is_internal = topic::is_system(name) || name.ends_with(topic::REPLY_SUFFIX);
        if lags.is_empty()
            && !is_internal
            && self.history().first_offset(queue) < queue.max_offset().0
        {
            status.unread_topics.insert(name.to_owned());
        }
        for (group, lag) in lags {
            if lag > 0 {
                status.lag += lag;
                *status.lagging.entry(group).or_default().entry(name.to_owned()).or_default() +=
                    lag;
            }
        }
        Ok(())
    }

    /// Returns the groups that must commit the messages of a topic.
    fn groups_of(&self, name: &str, elsewhere: &Consumers) -> BTreeSet<String> {
        let connected = self.clients.consumers();
        let mut groups = connected.subscribers_of(name);
        groups.retain(|group| !connected.is_broadcasting(group));
        groups.extend(self.state().offsets.groups_of(name));
        groups.extend(elsewhere.get(name).into_iter().flatten().cloned());
        let owner = name.strip_prefix(topic::RETRY_PREFIX);
        groups.extend(owner.filter(|it| self.tables.group(it).is_some()).map(str::to_owned));
        groups.retain(|name| !group::is_system(name));
        groups
    }
}
