//! The tasks of a node. They die with the node's process, and a panic in any task fails the run.

use madsim::runtime::{Handle, NodeHandle};
use madsim::task::JoinHandle;
use runtime::{Boxed, TaskBackend};

use crate::env::SimEnv;
use crate::node::Node;
use crate::running::{self, Running};
use crate::task_registry::TaskRegistry;

/// The task backend of one process on a node.
pub(crate) struct SimTasks {
    pub(crate) node: Node,
    /// The executor's handle for the process, which changes with each restart.
    pub(crate) process: NodeHandle,
    /// Returns true while that process is alive.
    pub(crate) lives: Box<dyn Fn() -> bool + Send + Sync>,
    pub(crate) spawner: Spawner,
}

/// Spawns tasks on any node. Clones share their state.
#[derive(Clone)]
pub(crate) struct Spawner {
    pub(crate) env: SimEnv,
    pub(crate) madsim: Handle,
    pub(crate) registry: TaskRegistry,
}

/// The number of spawns between cleanups of finished tasks. madsim keeps 168 bytes per finished
/// task until its tasks are counted or the node is killed.
const SPAWNS_PER_CLEANUP: u64 = 8192;

impl Spawner {
    /// Spawns a task on `process`.
    pub(crate) fn spawn<T: Send + 'static>(
        &self,
        process: &NodeHandle,
        node: &Node,
        name: &'static str,
        task: Boxed<'static, T>,
    ) -> JoinHandle<T> {
        self.env.record(node, "spawn", [0, 0], format_args!("{name}"));
        let guard = self.registry.enter(node, name);
        if self.registry.spawned().is_multiple_of(SPAWNS_PER_CLEANUP) {
            self.madsim.metrics().num_tasks();
        }
        let mut task = match self.registry.start_delay(node, name).map(|it| self.env.after(it)) {
            Some(delay) => Box::pin(async move {
                delay.await;
                task.await
            }),
            None => task,
        };
        let (mut running, timers) =
            (Some(Running { node: node.clone(), name }), self.env.timers.clone());
        process.spawn(std::future::poll_fn(move |context| {
            let _registered = &guard;
            running::enter(&mut running, timers.now(), || task.as_mut().poll(context))
        }))
    }
}

impl TaskBackend for SimTasks {
    fn spawn(&self, name: &'static str, task: Boxed<'static, ()>) {
        // A task spawned by a dead process, for example from a destructor, never runs.
        if (self.lives)() {
            drop(self.spawner.spawn(&self.process, &self.node, name, task));
        }
    }
}
