//! The task backend, based on tokio.

use std::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::task::Poll;

use runtime::{Boxed, TaskBackend};
use tokio::runtime::Handle;

use crate::task_group::TaskGroup;
use crate::{sync_thread, urgent};

/// Spawns tasks on one tokio runtime. Shutting that runtime down ends all of the node's tasks.
pub(crate) struct TokioTasks {
    handle: Handle,
    group: Arc<TaskGroup>,
}

impl TokioTasks {
    pub(crate) fn new(handle: Handle) -> Self {
        Self { handle, group: Arc::new(TaskGroup::new()) }
    }
}

impl TaskBackend for TokioTasks {
    fn spawn(&self, name: &'static str, task: Boxed<'static, ()>) {
        self.handle.spawn(logging_panics(name, task));
    }

    fn spawn_syncing(&self, name: &'static str, task: Boxed<'static, ()>) {
        self.handle.spawn(sync_thread::run(Box::pin(logging_panics(name, task))));
    }

    fn spawn_grouped(&self, name: &'static str, task: Boxed<'static, ()>) {
        self.handle.spawn(self.group.add(Box::pin(logging_panics(name, task))));
    }

    fn run_urgent(&self, work: Boxed<'static, ()>) -> Boxed<'static, ()> {
        Box::pin(urgent::run(work, urgent::HANG_TIMEOUT))
    }

    fn has_ready(&self) -> bool {
        self.group.has_ready()
    }

    fn yield_to_ready(&self) -> Boxed<'static, ()> {
        // A new task starts after the batch anyway. Under light load, polling the sockets once more
        // costs more than it saves.
        if self.group.has_batch() {
            return Box::pin(std::future::ready(()));
        }
        Box::pin(tokio::task::yield_now())
    }
}

fn logging_panics(name: &'static str, mut task: Boxed<'static, ()>) -> impl Future<Output = ()> {
    std::future::poll_fn(move |context| {
        // The task is never polled again after a panic, so its broken state is never observed.
        match catch_unwind(AssertUnwindSafe(|| task.as_mut().poll(context))) {
            Ok(progress) => progress,
            Err(panic) => {
                tracing::error!(task = name, panic = message(&*panic), "a task panicked");
                Poll::Ready(())
            }
        }
    })
}

/// Extracts the message from a panic payload.
fn message(panic: &(dyn Any + Send)) -> &str {
    panic
        .downcast_ref::<&'static str>()
        .copied()
        .or_else(|| panic.downcast_ref::<String>().map(String::as_str))
        .unwrap_or("non-string panic payload")
}
