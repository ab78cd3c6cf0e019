//! The requests that run inside their connection's task.
//!
//! A long poll that waits here needs no task of its own, and the responses of all polls that wake
//! together share one socket write. Each slot has its own waker, so only woken requests are polled.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, Wake, Waker};

use runtime::sync::Mutex;

/// The maximum number of requests in a set, which is one per bit of [`Wakeups::slots`].
const SLOTS_MAX: usize = u64::BITS as usize;

/// The maximum number of requests that run before the task yields to other connections.
const POLLS_MAX: usize = 16;

/// A bounded set of futures that one task polls.
pub(crate) struct InlineSet<F> {
    slots: Vec<Slot<F>>,
    /// One bit for each slot that contains a future.
    occupied: u64,
    /// The woken slots that the last call of [`InlineSet::poll`] did not reach.
    due: u64,
    wakeups: Arc<Wakeups>,
}

struct Slot<F> {
    future: Option<F>,
    waker: Waker,
}

struct Wakeups {
    /// One bit for each woken slot.
    slots: AtomicU64,
    task: Mutex<Waker>,
}

struct SlotWaker {
    bit: u64,
    wakeups: Arc<Wakeups>,
}

impl Wake for SlotWaker {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        // If another bit is set, the task has already been woken.
        if self.wakeups.slots.fetch_or(self.bit, Ordering::AcqRel) == 0 {
            self.wakeups.task.lock().wake_by_ref();
        }
    }
}

impl<F: Future + Unpin> InlineSet<F> {
    /// Creates an empty set for the task of `context`.
    pub(crate) fn new(context: &Context<'_>) -> Self {
        let task = Mutex::new(context.waker().clone());
        let wakeups = Arc::new(Wakeups { slots: AtomicU64::new(0), task });
        Self { slots: Vec::new(), occupied: 0, due: 0, wakeups }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.occupied == 0
    }

    pub(crate) fn is_full(&self) -> bool {
        self.occupied.count_ones() as usize == SLOTS_MAX
    }

    /// Polls `future`, and returns its output if it completes immediately. Otherwise adds it to the
    /// set, which must not be full.
    pub(crate) fn start(&mut self, future: F) -> Option<F::Output> {
        let at = self.occupied.trailing_ones() as usize;
        assert!(at < SLOTS_MAX, "the set is full");
        if at == self.slots.len() {
            let waker = Arc::new(SlotWaker { bit: 1 << at, wakeups: self.wakeups.clone() }).into();
            self.slots.push(Slot { future: None, waker });
        }
        self.slots[at].future = Some(future);
        self.occupied |= 1 << at;
        self.poll_slot(at)
    }

    /// Polls the woken futures, and passes the output of each completed future to `complete`.
    pub(crate) fn poll(&mut self, context: &Context<'_>, mut complete: impl FnMut(F::Output)) {
        let task = &self.wakeups.task;
        task.lock().clone_from(context.waker());
        // Finish the previous batch first, so that frequently woken slots cannot starve the others.
        let is_resumed = self.due != 0;
        if !is_resumed {
            self.due = self.wakeups.slots.swap(0, Ordering::AcqRel);
        }
        for _ in 0..POLLS_MAX.min(self.due.count_ones() as usize) {
            let at = self.due.trailing_zeros() as usize;
            self.due &= !(1 << at);
            self.poll_slot(at).into_iter().for_each(&mut complete);
        }
        if is_resumed || self.due != 0 {
            context.waker().wake_by_ref();
        }
    }

    /// Removes the unfinished futures.
    pub(crate) fn into_futures(self) -> impl Iterator<Item = F> {
        self.slots.into_iter().filter_map(|slot| slot.future)
    }

    fn poll_slot(&mut self, at: usize) -> Option<F::Output> {
        let Slot { future, waker } = &mut self.slots[at];
        let context = &mut Context::from_waker(waker);
        let Poll::Ready(output) = std::pin::Pin::new(future.as_mut()?).poll(context) else {
            return None;
        };
        *future = None;
        self.occupied &= !(1 << at);
        Some(output)
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;
    use std::sync::atomic::AtomicBool;

    use runtime::Boxed;
    use runtime::sync::Watermark;

    use super::*;

    #[derive(Default)]
    struct Task(AtomicBool);

    impl Wake for Task {
        fn wake(self: Arc<Self>) {
            self.0.store(true, Ordering::Relaxed);
        }
    }

    struct Fixture {
        task: Arc<Task>,
        set: InlineSet<Boxed<'static, u64>>,
        watermark: Watermark,
    }

    impl Fixture {
        fn new() -> Self {
            let task = Arc::new(Task::default());
            let set = InlineSet::new(&Context::from_waker(&task.clone().into()));
            Self { task, set, watermark: Watermark::default() }
        }

        fn wait_for(&mut self, target: u64) -> Option<u64> {
            let wait = self.watermark.wait(target);
            self.set.start(Box::pin(async move { wait.await.map_or(0, |()| target) }))
        }

        /// Polls the set while its task is woken, at most ten times. Returns the outputs of each poll.
        fn run(&mut self) -> Vec<Vec<u64>> {
            let (waker, mut polls) = (Waker::from(self.task.clone()), Vec::new());
            while polls.len() < 10 && self.task.0.swap(false, Ordering::Relaxed) {
                let mut outputs = Vec::new();
                self.set.poll(&Context::from_waker(&waker), |output| outputs.push(output));
                polls.push(outputs);
            }
            polls
        }
    }

    #[test]
    fn futures_that_wake_together_complete_in_one_poll() {
        let mut fixture = Fixture::new();
        assert_eq!([0, 1, 3, 2].map(|it| fixture.wait_for(it)), [Some(0), None, None, None]);
        assert!(fixture.run().is_empty(), "starting a future does not wake the task");
        fixture.watermark.raise_to(2);
        assert_eq!(fixture.run(), [[1, 2]]);
        assert_eq!(fixture.set.into_futures().count(), 1);
    }

    #[test]
    fn full_set_completes_in_bounded_batches_and_is_reusable() {
        let mut fixture = Fixture::new();
        for last in [64, 128] {
            (last - 63..=last).for_each(|target| assert_eq!(fixture.wait_for(target), None));
            assert!(fixture.set.is_full());
            fixture.watermark.raise_to(last);
            let polls = fixture.run();
            assert!(polls.iter().all(|outputs| outputs.len() <= POLLS_MAX));
            assert_eq!(polls.concat(), Vec::from_iter(last - 63..=last));
            assert!(fixture.set.is_empty());
        }
    }

    #[test]
    fn futures_that_always_yield_do_not_starve_the_others() {
        let mut fixture = Fixture::new();
        for _ in 0..POLLS_MAX + 1 {
            fixture.set.start(Box::pin(poll_fn(|context| {
                context.waker().wake_by_ref();
                Poll::Pending
            })));
        }
        fixture.wait_for(1);
        fixture.run();
        fixture.watermark.raise_to(1);
        assert_eq!(fixture.run().concat(), [1]);
    }
}
