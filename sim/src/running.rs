//! The task that the current thread is polling, and the true time of that poll.

use std::any::Any;
use std::cell::{Cell, RefCell};
use std::time::Duration;

use crate::node::Node;

/// Identifies a task in the description of its panic.
pub(crate) struct Running {
    pub(crate) node: Node,
    pub(crate) name: &'static str,
}

thread_local! {
    static TASK: RefCell<Option<Running>> = const { RefCell::new(None) };
    static NOW: Cell<Option<Duration>> = const { Cell::new(None) };
}

/// Calls `poll` with `task` as the running task. If `poll` panics, the task stays registered for
/// [`describe_panic`].
pub(crate) fn enter<T>(task: &mut Option<Running>, now: Duration, poll: impl FnOnce() -> T) -> T {
    TASK.set(task.take());
    NOW.set(Some(now));
    let polled = poll();
    NOW.set(None);
    *task = TASK.take();
    polled
}

/// Returns the true time if a task is running. Time advances only between polls, so this saves
/// madsim's lock.
#[inline]
pub(crate) fn now() -> Option<Duration> {
    NOW.get()
}

/// Unregisters the running task after a panic on this thread, and returns a description with the
/// seed, the true time `at`, the task and its node. A panic hook can call this function.
pub fn describe_panic(seed: u64, at: Duration, payload: &(dyn Any + Send)) -> String {
    NOW.set(None);
    let message = panic_message(payload);
    match TASK.take() {
        Some(Running { node, name }) => {
            format!("seed {seed}, at {at:?}: task `{name}` on node `{node}` panicked: {message}")
        }
        None => format!("seed {seed}, at {at:?}: {message}"),
    }
}

/// Extracts the message from a panic payload.
pub(crate) fn panic_message(payload: &(dyn Any + Send)) -> &str {
    let owned = payload.downcast_ref::<String>().map(String::as_str);
    owned.or_else(|| payload.downcast_ref::<&str>().copied()).unwrap_or("a panic without a message")
}
