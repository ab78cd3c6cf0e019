//! Tracks the live tasks by node and name, for the report of a stalled run, and the tasks that a
//! fault delays.

use std::collections::BTreeMap;
use std::sync::{Arc, MutexGuard};
use std::time::Duration;

use runtime::sync::Mutex;

use crate::node::Node;

/// The live tasks of a world. Clones share the registry.
#[derive(Clone, Default)]
pub(crate) struct TaskRegistry(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    /// The node and name of each live task, at the index that its guard has.
    alive: Vec<Option<(Node, &'static str)>>,
    /// The unused indexes of `alive`.
    free: Vec<usize>,
    spawned: u64,
    /// The name and the start delay of the late tasks of each node.
    late: BTreeMap<Node, (String, Duration)>,
}

impl TaskRegistry {
    /// Registers a task until the returned guard is dropped.
    pub(crate) fn enter(&self, node: &Node, name: &'static str) -> TaskGuard {
        let mut state = self.state();
        state.spawned += 1;
        let index = state.free.pop().unwrap_or_else(|| {
            state.alive.push(None);
            state.alive.len() - 1
        });
        state.alive[index] = Some((node.clone(), name));
        TaskGuard { registry: self.clone(), index }
    }

    /// See [`crate::fault::late_task::delay`].
    pub(crate) fn set_start_delay(&self, node: &Node, name: &str, delay: Duration) {
        self.state().late.insert(node.clone(), (name.to_owned(), delay));
    }

    /// Returns the time that a new task must wait before it starts, if any.
    pub(crate) fn start_delay(&self, node: &Node, name: &str) -> Option<Duration> {
        let state = self.state();
        let (late, delay) = state.late.get(node)?;
        (late == name && !delay.is_zero()).then_some(*delay)
    }

    /// Returns the number of tasks that were ever registered.
    pub(crate) fn spawned(&self) -> u64 {
        self.state().spawned
    }

    /// Returns the node, name and count of the live tasks.
    pub(crate) fn alive(&self) -> Vec<(Node, &'static str, u64)> {
        let mut counts = BTreeMap::new();
        for task in self.state().alive.iter().flatten() {
            *counts.entry(task.clone()).or_default() += 1;
        }
        counts.into_iter().map(|((node, name), count)| (node, name, count)).collect()
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock()
    }
}

/// Unregisters a task when dropped.
pub(crate) struct TaskGuard {
    registry: TaskRegistry,
    index: usize,
}

impl Drop for TaskGuard {
    fn drop(&mut self) {
        let mut state = self.registry.state();
        state.alive[self.index] = None;
        state.free.push(self.index);
    }
}
