//! The task backend, based on tokio.

use std::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::task::Poll;

use runtime::{Boxed, TaskBackend};
use tokio::runtime::Handle;

use crate::pacing::Pacer;
use crate::task_group::TaskGroup;
use crate::{sync_thread, urgent};

/// Spawns tasks on one tokio runtime. Shutting that runtime down ends all of the node's tasks.
pub(crate) struct TokioTasks {
    handle: Handle,
    group: Arc<TaskGroup>,
    pacer: Pacer,
}

impl TokioTasks {
    pub(crate) fn new(handle: Handle) -> Self {
        let pacer = Pacer::new(handle.metrics().num_workers());
        Self { handle, group: Arc::new(TaskGroup::new()), pacer }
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

    fn pace(&self, task: Boxed<'static, ()>) -> Boxed<'static, ()> {
        Box::pin(self.pacer.clone().pace(task))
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

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::time::Duration;

    use runtime::Tasks;
    use tokio::runtime::Builder;

    use super::*;

    const BURST_LEN: usize = 60;

    /// Runs a burst of long polls, and returns the highest number between two ticks of a timer.
    async fn count_polls_between_ticks(tasks: Tasks) -> usize {
        let finished = Arc::new(AtomicUsize::new(0));
        for _ in 0..BURST_LEN {
            let finished = finished.clone();
            tasks.detach_paced("client", async move {
                std::thread::sleep(Duration::from_millis(20));
                finished.fetch_add(1, Ordering::Relaxed);
            });
        }
        let mut previous = 0;
        let mut highest = 0;
        while previous < BURST_LEN {
            tokio::time::sleep(Duration::from_millis(1)).await;
            let current = finished.load(Ordering::Relaxed);
            highest = highest.max(current - previous);
            previous = current;
        }
        highest
    }

    #[test]
    fn timers_fire_during_a_burst_of_paced_tasks() {
        for is_grouped in [false, true] {
            let mut builder = Builder::new_multi_thread();
            let workers =
                builder.worker_threads(1).event_interval(128).enable_all().build().unwrap();
            let tasks = Tasks::new(TokioTasks::new(workers.handle().clone()));
            let tasks = if is_grouped { tasks.grouped() } else { tasks };
            let polls = workers.block_on(workers.spawn(count_polls_between_ticks(tasks))).unwrap();
            assert!(polls < BURST_LEN / 2, "{polls} polls, grouped: {is_grouped}");
        }
    }
}
