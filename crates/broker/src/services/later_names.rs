//! Records the topics and groups that are created after a lost tail, whose consumers are not moved back.
//!
//! The lost tail may have contained the creation of a topic or group. A name is therefore new only if
//! nothing indicates an earlier use.

use std::sync::Arc;
use std::time::Duration;

use runtime::Monotonic;
use state::{Change, State, TailNote};

use crate::log::Replica;
use crate::services::clients::registry::ClientRegistry;

/// The time in which running clients reach a new leader, and create their topics and groups again.
pub(crate) const RECONNECT_TIME: Duration = Duration::from_secs(600);

/// Recognises new names during one role.
pub(crate) struct LaterNames {
    replica: Replica,
    clients: Arc<ClientRegistry>,
    role_began: Monotonic,
}

impl LaterNames {
    pub(crate) fn new(replica: Replica, clients: Arc<ClientRegistry>) -> Self {
        let role_began = replica.clock.monotonic();
        Self { replica, clients, role_began }
    }

    /// Returns `changes`, preceded by a note for each new name that they create.
    pub(crate) fn annotate(&self, changes: Vec<Change>) -> Vec<Change> {
        let is_ready = self.replica.is_ready();
        let state = &self.replica.state();
        let Some(loss) = state.lost_tails.latest().filter(|_| is_ready) else { return changes };
        // On an empty volume, the operator creates all earlier names again.
        if state.lost_tails.has_total_loss() {
            return changes;
        }
        let now_ms = self.replica.clock.now_ms();
        let notes = changes.iter().filter_map(|change| self.note_for(state, change));
        let mut annotated: Vec<_> =
            notes.map(|note| Change::LostTail(note.change(loss, now_ms))).collect();
        annotated.extend(changes);
        annotated
    }

    fn note_for<'a>(&self, state: &State, change: &'a Change) -> Option<TailNote<'a>> {
        match change {
            // Only automatic creation sets `if_absent`.
            Change::PutTopic { if_absent: true, .. } | Change::PutGroup { if_absent: true, .. }
                if !self.have_clients_reconnected(state) =>
            {
                None
            }
            Change::PutTopic { config, .. } => {
                let topic = config.topic_name.as_str();
                let is_new = state.topics.get(topic).is_none()
                    && !state.topics.is_deleted(topic)
                    && state.offsets.groups_of(topic).is_empty()
                    && self.clients.consumers().subscribers_of(topic).is_empty();
                is_new.then_some(TailNote::LaterTopic(topic))
            }
            Change::PutGroup { config, .. } => {
                let group = config.group_name.as_str();
                let is_new = state.groups.get(group).is_none()
                    && state.offsets.topics_of(group).is_empty()
                    && !self.clients.consumers().is_online(group);
                is_new.then_some(TailNote::LaterGroup(group))
            }
            _ => None,
        }
    }

    fn have_clients_reconnected(&self, state: &State) -> bool {
        let clock = &self.replica.clock;
        let age = |recorded_ms| Duration::from_millis(clock.now_ms().saturating_sub(recorded_ms));
        clock.monotonic().since(self.role_began) >= RECONNECT_TIME
            && state.lost_tails.recorded_ms().map(age) >= Some(RECONNECT_TIME)
    }
}
