//! The state that the clients of one gRPC workload share.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use invariants::history::What;

use super::plan::Plan;
use crate::stage::Stage;

/// The state that survives the restart of a client.
pub(super) struct Shared {
    pub(super) plan: Plan,
    /// The index of each producer's next send.
    pub(super) next: Vec<AtomicUsize>,
    /// Whether the group's subscription to each topic has been recorded.
    pub(super) subscribed: Vec<AtomicBool>,
}

impl Shared {
    /// Records the group's subscription to the topic with this index, unless it is recorded.
    pub(super) fn record_subscription(&self, stage: &Stage, topic: usize) {
        if !self.subscribed[topic].swap(true, Ordering::Relaxed) {
            let (group, topic) = (self.plan.group.clone(), self.plan.topics[topic].clone());
            stage.recorder.record(What::Subscribed { group, topic, tags: None });
        }
    }
}
