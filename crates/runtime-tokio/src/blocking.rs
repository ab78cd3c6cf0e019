//! Waiting for the device on one of tokio's workers, without holding up its other tasks.

use std::sync::{LazyLock, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;

use tokio::runtime::{Handle, RuntimeFlavor};

/// A short wait that turns out long is noticed within two of these.
const WATCH_INTERVAL: Duration = Duration::from_millis(2);

/// Whether the caller's runtime can hand a worker's tasks to another thread.
pub(crate) fn can_hand_over() -> bool {
    Handle::try_current().is_ok_and(|here| here.runtime_flavor() == RuntimeFlavor::MultiThread)
}

/// The one wait of this process for which a worker keeps its tasks.
struct ShortWait {
    /// Counts them.
    number: u64,
    /// The worker's runtime, while it waits.
    runtime: Option<Handle>,
    is_watched: bool,
}

fn short_wait() -> MutexGuard<'static, ShortWait> {
    static WAIT: Mutex<ShortWait> =
        Mutex::new(ShortWait { number: 0, runtime: None, is_watched: false });
    WAIT.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Does `work`, which is expected to take little longer than handing this worker's tasks to another thread.
/// The caller has just yielded: no other worker can take over a task that it woke since.
///
/// Idle workers sleep meanwhile, so sockets and timers may have nobody. If it lasts, one of them is woken.
pub(crate) fn briefly<T>(work: impl FnOnce() -> T) -> T {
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

/// Wakes a worker while a short wait lasts. After an interval without any it sleeps until the next.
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
                // The worker that has the timers wakes, and no other.
                tokio::time::sleep(Duration::from_millis(30)).await;
                briefly(|| has_fired.recv_timeout(Duration::from_secs(60)))
            });
            assert_eq!(runtime.block_on(waited).unwrap(), Ok(()), "{workers} workers");
        }
    }
}
