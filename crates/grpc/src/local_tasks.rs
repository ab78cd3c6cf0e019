//! Runs a connection's helper tasks inside the connection's own task.
//!
//! A call passes through the gRPC connection, and the host's send queue or a remoting connection. As
//! separate tasks, these stages interleave with those of other connections, and each stage finds the
//! call's data evicted from the CPU cache. In one task, a batch of calls usually completes in one poll.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::task::{Context, Poll, Wake, Waker, ready};

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use futures_util::task::AtomicWaker;
use runtime::sync::Mutex;
use runtime::{Boxed, TaskBackend, Tasks};

/// The maximum number of rounds in one poll before other connections can run.
const ROUNDS_MAX: usize = 8;

/// The values of [`Shared::state`].
const IDLE: u8 = 0;
const POLLING: u8 = 1;
const WOKEN: u8 = 2;

/// A set of tasks that run only during [`LocalTasks::run`].
#[derive(Clone, Default)]
pub(crate) struct LocalTasks(Arc<Shared>);

#[derive(Default)]
struct Shared {
    /// The tasks that have not been polled yet.
    spawned: Mutex<Vec<Boxed<'static, ()>>>,
    state: AtomicU8,
    /// The waker of the enclosing task. A wakeup during a poll causes another round instead.
    outer: AtomicWaker,
}

impl Wake for Shared {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if self.state.swap(WOKEN, Ordering::AcqRel) == IDLE {
            self.outer.wake();
        }
    }
}

impl TaskBackend for LocalTasks {
    fn spawn(&self, _name: &'static str, task: Boxed<'static, ()>) {
        self.0.spawned.lock().push(task);
        self.0.wake_by_ref();
    }
}

impl LocalTasks {
    /// Returns a handle that spawns tasks into this set.
    pub(crate) fn handle(&self) -> Tasks {
        Tasks::new(self.clone())
    }

    /// Runs `main` and the spawned tasks until all of them have ended.
    pub(crate) async fn run(self, main: impl Future<Output = ()>) {
        let (shared, waker) = (&self.0, Waker::from(self.0.clone()));
        let (mut main, mut is_main_done) = (pin!(main), false);
        let mut running = FuturesUnordered::new();
        poll_fn(|outer| {
            shared.outer.register(outer.waker());
            let context = &mut Context::from_waker(&waker);
            for _ in 0..ROUNDS_MAX {
                shared.state.swap(POLLING, Ordering::AcqRel);
                is_main_done = is_main_done || main.as_mut().poll(context).is_ready();
                running.extend(std::mem::take(&mut *shared.spawned.lock()));
                while let Poll::Ready(Some(())) = running.poll_next_unpin(context) {}
                let (success, failure) = (Ordering::AcqRel, Ordering::Acquire);
                if shared.state.compare_exchange(POLLING, IDLE, success, failure).is_ok() {
                    let is_done = is_main_done && running.is_empty();
                    return if is_done { Poll::Ready(()) } else { Poll::Pending };
                }
            }
            outer.waker().wake_by_ref();
            Poll::Pending
        })
        .await;
    }
}

/// A future that continues as a task if its caller stops waiting.
pub(crate) struct Completing<'a, T: 'static> {
    /// `None` once the future has completed.
    future: Option<Boxed<'static, T>>,
    tasks: &'a Tasks,
}

impl<'a, T> Completing<'a, T> {
    pub(crate) fn new(future: Boxed<'static, T>, tasks: &'a Tasks) -> Self {
        Self { future: Some(future), tasks }
    }
}

impl<T> Future for Completing<'_, T> {
    type Output = T;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<T> {
        let future = self.future.as_mut().expect("a future completes only once");
        let output = ready!(future.as_mut().poll(context));
        self.future = None;
        Poll::Ready(output)
    }
}

impl<T> Drop for Completing<'_, T> {
    fn drop(&mut self) {
        if let Some(future) = self.future.take() {
            self.tasks.detach("request", async move { drop(future.await) });
        }
    }
}

#[cfg(test)]
mod tests {
    use runtime::sync::{Watermark, yield_now};

    use super::*;

    /// Polls `future` until it is ready, and returns the number of polls.
    fn count_polls(future: impl Future<Output = ()>) -> usize {
        let (mut future, context) = (pin!(future), &mut Context::from_waker(Waker::noop()));
        (1..100).find(|_| future.as_mut().poll(context).is_ready()).expect("the future ends")
    }

    #[test]
    fn exchange_with_a_spawned_task_completes_in_one_poll() {
        let (local, progress) = (LocalTasks::default(), Watermark::default());
        let (tasks, helper) = (local.handle(), progress.clone());
        let main = async {
            tasks.detach("helper", async move { helper.raise_to(1) });
            progress.wait(1).await.expect("the watermark is open");
        };
        assert_eq!(count_polls(local.run(main)), 1);
    }

    #[test]
    fn abandoned_future_completes_as_a_task() {
        let local = LocalTasks::default();
        let progress = Watermark::default();
        let helper = progress.clone();
        drop(Completing::new(Box::pin(async move { helper.raise_to(1) }), &local.handle()));
        count_polls(local.run(async {}));
        assert_eq!(progress.reached(), 1);
    }

    #[test]
    fn busy_task_yields_and_outlives_the_main_future() {
        let (local, progress) = (LocalTasks::default(), Watermark::default());
        let helper = progress.clone();
        local.handle().detach("helper", async move {
            for _ in 0..4 * ROUNDS_MAX {
                yield_now().await;
            }
            helper.raise_to(1);
        });
        assert!(count_polls(local.run(async {})) > 1);
        assert_eq!(progress.reached(), 1);
    }
}
