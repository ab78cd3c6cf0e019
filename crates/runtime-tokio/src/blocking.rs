//! Runs a short blocking disk operation on a tokio worker without stalling the runtime's other
//! tasks.

use std::sync::{LazyLock, MutexGuard};
use std::thread::JoinHandle;
use std::time::Duration;

use runtime::sync::Mutex;
use tokio::runtime::{Handle, RuntimeFlavor};

/// The watchdog's polling interval. It detects an unexpectedly long wait within two intervals.
const WATCH_INTERVAL: Duration = Duration::from_millis(2);

/// Returns true if the current runtime can move a worker's tasks to another thread.
pub(crate) fn can_hand_over() -> bool {
    Handle::try_current().is_ok_and(|here| here.runtime_flavor() == RuntimeFlavor::MultiThread)
}

/// The blocking call that currently runs on a worker without a handover. There is at most one per
/// process.
struct ShortWait {
    /// The sequence number of the latest such call.
    number: u64,
    /// The worker's runtime, while the call is blocking.
    runtime: Option<Handle>,
    is_watched: bool,
}

fn short_wait() -> MutexGuard<'static, ShortWait> {
    static WAIT: Mutex<ShortWait> =
        Mutex::new(ShortWait { number: 0, runtime: None, is_watched: false });
    WAIT.lock()
}

/// Runs `work` directly on this worker. `work` should take little longer than handing the worker's
/// tasks to another thread would. The caller must have just yielded, because no other worker can
/// steal a task that the caller has woken since.
///
/// Idle workers stay asleep meanwhile, so sockets and timers may go unpolled. If `work` takes long,
/// the watchdog wakes a worker.
pub(crate) fn block_briefly<T>(work: impl FnOnce() -> T) -> T {
    static WATCHER: LazyLock<Option<JoinHandle<()>>> = LazyLock::new(|| {
        std::thread::Builder::new().name("hotfire-watch".into()).spawn(watch).ok()
    });
    let (runtime, mut wait) = (Handle::current(), short_wait());
    let is_possible = runtime.metrics().num_workers() > 1 && wait.runtime.is_none();
    let Some(watcher) = WATCHER.as_ref().filter(|_| is_possible) else {
        drop(wait);
        return tokio::task::block_in_place(work);
    };
    if !wait.is_watched {
        watcher.thread().unpark();
    }
    *wait = ShortWait { number: wait.number + 1, runtime: Some(runtime), is_watched: true };
    drop(wait);
    let done = work();
    short_wait().runtime = None;
    done
}

/// The watchdog thread. Wakes a worker while a blocking call is overdue, and parks after an
/// interval without any calls.
fn watch() {
    loop {
        let before = short_wait().number;
        std::thread::sleep(WATCH_INTERVAL);
        let mut wait = short_wait();
        match &wait.runtime {
            _ if wait.number != before => {}
            Some(runtime) => drop(runtime.spawn(async {})),
            None => {
                wait.is_watched = false;
                drop(wait);
                std::thread::park();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    #[test]
    fn timers_fire_while_a_short_wait_never_ends() {
        for workers in [1, 2, 2, 2, 4] {
            let mut builder = tokio::runtime::Builder::new_multi_thread();
            let runtime = builder.worker_threads(workers).enable_all().build().unwrap();
            let (fired, has_fired) = mpsc::channel();
            runtime.spawn(async move {
                tokio::time::sleep(Duration::from_millis(100)).await;
                fired.send(())
            });
            let waited = runtime.spawn(async move {
                // Only the worker that drives the timers wakes up.
                tokio::time::sleep(Duration::from_millis(30)).await;
                block_briefly(|| has_fired.recv_timeout(Duration::from_secs(60)))
            });
            assert_eq!(runtime.block_on(waited).unwrap(), Ok(()), "{workers} workers");
        }
    }
}
