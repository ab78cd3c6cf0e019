//! Task spawning. Tasks end when their node dies.

use std::sync::Arc;

use crate::Boxed;
use crate::sync::{Stop, race, yield_now};

/// The interface that a runtime implementation provides for [`Tasks`].
pub trait TaskBackend: Send + Sync {
    /// Runs the task until it ends or its node dies. A panic in the task is a bug: the simulation
    /// fails, whereas production logs the panic and continues.
    fn spawn(&self, name: &'static str, task: Boxed<'static, ()>);

    /// Like `spawn`, for a task that was started through [`Tasks::syncing`].
    fn spawn_syncing(&self, name: &'static str, task: Boxed<'static, ()>) {
        self.spawn(name, task);
    }

    /// Like `spawn`, for a task that was started through [`Tasks::grouped`].
    fn spawn_grouped(&self, name: &'static str, task: Boxed<'static, ()>) {
        self.spawn(name, task);
    }

    /// See [`Tasks::run_urgent`].
    fn run_urgent(&self, work: Boxed<'static, ()>) -> Boxed<'static, ()> {
        work
    }

    /// Wraps a task of [`Tasks::detach_paced`].
    fn pace(&self, task: Boxed<'static, ()>) -> Boxed<'static, ()> {
        task
    }

    /// See [`Tasks::has_ready`].
    fn has_ready(&self) -> bool {
        false
    }

    /// See [`Tasks::yield_to_ready`].
    fn yield_to_ready(&self) -> Boxed<'static, ()> {
        Box::pin(yield_now())
    }
}

struct Syncing(Arc<dyn TaskBackend>);

impl TaskBackend for Syncing {
    fn spawn(&self, name: &'static str, task: Boxed<'static, ()>) {
        self.0.spawn_syncing(name, task);
    }
}

struct Grouped(Arc<dyn TaskBackend>);

impl TaskBackend for Grouped {
    fn spawn(&self, name: &'static str, task: Boxed<'static, ()>) {
        self.0.spawn_grouped(name, task);
    }

    fn pace(&self, task: Boxed<'static, ()>) -> Boxed<'static, ()> {
        self.0.pace(task)
    }
}

/// A handle for spawning tasks on the node.
#[derive(Clone)]
pub struct Tasks(Arc<dyn TaskBackend>);

impl Tasks {
    /// Creates a handle to `backend`.
    pub fn new(backend: impl TaskBackend + 'static) -> Self {
        Self(Arc::new(backend))
    }

    /// Returns a spawner for tasks that mostly fsync one segment at a time. Such tasks behave like
    /// any other, but may each get a dedicated thread.
    #[must_use]
    pub fn syncing(&self) -> Self {
        Self::new(Syncing(self.0.clone()))
    }

    /// Returns a spawner for tasks that run briefly and often wake each other. Such tasks behave like
    /// any other, but may share one thread while the node is lightly loaded.
    #[must_use]
    pub fn grouped(&self) -> Self {
        Self::new(Grouped(self.0.clone()))
    }

    /// Returns a future that runs `work`, possibly on a thread that busy tasks cannot delay. `work`
    /// must need little CPU time, and must not pass its streams to other tasks. Dropping the future
    /// cancels `work` at its next await point.
    pub fn run_urgent(
        &self,
        work: impl Future<Output = ()> + Send + 'static,
    ) -> Boxed<'static, ()> {
        self.0.run_urgent(Box::pin(work))
    }

    /// Returns true if [grouped](Tasks::grouped) tasks are known to be waiting for their thread.
    pub fn has_ready(&self) -> bool {
        self.0.has_ready()
    }

    /// Returns a future with which a new task lets the ready tasks run first. On a busy production
    /// node, that includes the tasks whose sockets have just become readable.
    pub fn yield_to_ready(&self) -> Boxed<'static, ()> {
        self.0.yield_to_ready()
    }

    /// Spawns a detached task. `name` identifies it in logs and traces.
    pub fn detach(&self, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        self.0.spawn(name, Box::pin(task));
    }

    /// Like [`Tasks::detach`], for a task that serves a client. While such tasks overload the node,
    /// its other tasks run first.
    pub fn detach_paced(
        &self,
        name: &'static str,
        task: impl Future<Output = ()> + Send + 'static,
    ) {
        self.0.spawn(name, self.0.pace(Box::pin(task)));
    }

    /// Spawns a task that can be cancelled and joined.
    pub fn spawn(
        &self,
        name: &'static str,
        task: impl Future<Output = ()> + Send + 'static,
    ) -> Task {
        self.spawn_boxed(name, Box::pin(task))
    }

    /// This function is not generic, so it is compiled once and does not copy a large future.
    fn spawn_boxed(&self, name: &'static str, task: Boxed<'static, ()>) -> Task {
        let (cancel, done) = (Stop::new(), Stop::new());
        let (cancelled, ended) = (cancel.clone(), Ended(done.clone()));
        self.detach(name, async move {
            let _ended = ended;
            race(task, cancelled.stopped()).await;
        });
        Task { cancel, done }
    }
}

/// Signals on drop that a task has ended, even if it was cancelled or panicked.
struct Ended(Stop);

impl Drop for Ended {
    fn drop(&mut self) {
        self.0.stop();
    }
}

/// A handle to a running task. Dropping the handle neither cancels the task nor waits for it.
#[derive(Clone)]
pub struct Task {
    cancel: Stop,
    done: Stop,
}

impl Task {
    /// Cancels the task at its next await point.
    pub fn cancel(&self) {
        self.cancel.stop();
    }

    /// Waits until the task has ended for any reason.
    pub async fn join(&self) {
        self.done.stopped().await;
    }

    /// Returns true if the task has ended.
    pub fn is_done(&self) -> bool {
        self.done.is_stopped()
    }
}
