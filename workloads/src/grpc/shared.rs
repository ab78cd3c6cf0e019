//! The state that the clients of one gRPC workload share.

use std::collections::BTreeSet;
use std::sync::atomic::AtomicUsize;

use invariants::history::What;
use runtime::sync::Mutex;

use super::plan::Plan;
use crate::stage::Stage;

/// The state that survives the restart of a client.
pub(super) struct Shared {
    pub(super) plan: Plan,
    /// The index of each producer's next send.
    pub(super) next: Vec<AtomicUsize>,
    /// The broker names from which the group has received each topic, until its subscription to that
    /// topic has been recorded.
    pub(super) sources: Vec<Mutex<Option<BTreeSet<String>>>>,
}

impl Shared {
    /// Records the group's subscription to the topic with this index, unless it is recorded.
    pub(super) fn record_subscription(&self, stage: &Stage, topic: usize) {
        if self.sources[topic].lock().take().is_some() {
            let (group, topic) = (self.plan.group.clone(), self.plan.topics[topic].clone());
            stage.recorder.record(What::Subscribed { group, topic, tags: None });
        }
    }

    /// Adds the broker names of a response. Returns true if the group has now started on all of them.
    pub(super) fn add_sources(&self, topic: usize, names: impl Iterator<Item = String>) -> bool {
        self.sources[topic].lock().as_mut().is_some_and(|known| {
            known.extend(names);
            self.plan.broker_names <= known.len().max(1)
        })
    }
}
