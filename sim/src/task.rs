//! The tasks of a node. They die with the node's process, and a panic in any task fails the run.

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::Arc;
use std::task::Poll;

use madsim::runtime::{Handle, NodeHandle};
use madsim::task::JoinHandle;
use runtime::sync::Mutex;
use runtime::{Boxed, TaskBackend};

use crate::env::SimEnv;
use crate::node::Node;
use crate::task_registry::{TaskGuard, TaskRegistry};

/// A task panic that ended the run.
#[derive(Clone, Debug)]
pub(crate) struct Failure {
    pub(crate) node: String,
    pub(crate) task: &'static str,
    pub(crate) message: String,
}

/// Stores the first panic.
pub(crate) type FailureSlot = Arc<Mutex<Option<Failure>>>;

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
    pub(crate) failure: FailureSlot,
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
        let task = match self.registry.start_delay(node, name).map(|it| self.env.after(it)) {
            Some(delay) => Box::pin(async move {
                delay.await;
                task.await
            }),
            None => task,
        };
        let watched = Watched { node: node.clone(), name, _guard: guard };
        process.spawn(watch(watched, task, self.failure.clone()))
    }
}

/// The node and name of a task.
struct Watched {
    node: Node,
    name: &'static str,
    _guard: TaskGuard,
}

impl TaskBackend for SimTasks {
    fn spawn(&self, name: &'static str, task: Boxed<'static, ()>) {
        // A task spawned by a dead process, for example from a destructor, never runs.
        if (self.lives)() {
            drop(self.spawner.spawn(&self.process, &self.node, name, task));
        }
    }
}

/// Runs `task` and records its node and name if it panics.
async fn watch<T>(watched: Watched, mut task: Boxed<'static, T>, failure: FailureSlot) -> T {
    std::future::poll_fn(move |context| {
        let polled = catch_unwind(AssertUnwindSafe(|| task.as_mut().poll(context)));
        match polled {
            Ok(Poll::Ready(output)) => Poll::Ready(output),
            Ok(Poll::Pending) => Poll::Pending,
            Err(payload) => {
                let message = panic_message(&*payload);
                let (node, name) = (watched.node.name().to_owned(), watched.name);
                failure.lock().get_or_insert(Failure { node, task: name, message });
                resume_unwind(payload)
            }
        }
    })
    .await
}

/// Returns the message of a panic payload.
pub(crate) fn panic_message(payload: &(dyn std::any::Any + Send)) -> String {
    payload
        .downcast_ref::<String>()
        .cloned()
        .or_else(|| payload.downcast_ref::<&str>().map(|message| (*message).to_owned()))
        .unwrap_or_else(|| "a panic without a message".to_owned())
}
