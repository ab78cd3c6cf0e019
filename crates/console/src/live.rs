//! A cached value that is refreshed in the background (stale-while-revalidate). A reader waits
//! briefly for a refresh and then falls back to the last known value.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use runtime::sync::race;
use runtime::{Clock, Monotonic, Tasks};
use tokio::sync::watch;

/// The minimum time for which a cached value is fresh.
const FRESH: Duration = Duration::from_secs(2);
/// A value stays fresh for this multiple of the time taken to fetch it, which limits the load on
/// the brokers.
const FRESH_TIMES: u32 = 20;
/// The maximum time for which a cached value is fresh.
const FRESH_MAX: Duration = Duration::from_secs(30);
/// A value older than this is expired, and readers wait for the refresh as if the cache were empty.
const OLD: Duration = Duration::from_secs(90);
/// The time that a reader waits for a refresh when a stale but usable value is cached.
const PATIENCE: Duration = Duration::from_millis(50);
/// The time that a reader waits for a refresh when the value is missing, expired or invalidated.
const PATIENCE_AT_FIRST: Duration = Duration::from_millis(2_500);

/// A cached value with at most one refresh in flight.
pub(crate) struct Live<T> {
    seen: watch::Sender<Option<Seen<T>>>,
    /// The start time of the refresh in flight, if any.
    asked: Mutex<Option<Monotonic>>,
    changed: Mutex<Monotonic>,
    clock: Clock,
    tasks: Tasks,
}

/// A fetched value, with the start time and duration of the fetch.
pub(crate) struct Seen<T> {
    at: Monotonic,
    took: Duration,
    pub(crate) value: Arc<T>,
}

impl<T> Seen<T> {
    /// Returns the time for which this value is fresh.
    fn lasts(&self) -> Duration {
        (self.took * FRESH_TIMES).clamp(FRESH, FRESH_MAX)
    }
}

impl<T> Clone for Seen<T> {
    fn clone(&self) -> Self {
        Self { at: self.at, took: self.took, value: self.value.clone() }
    }
}

fn lock<T>(of: &Mutex<T>) -> MutexGuard<'_, T> {
    of.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Clears the in-flight marker of a refresh when dropped.
struct Asking<'a>(&'a Mutex<Option<Monotonic>>);

impl Drop for Asking<'_> {
    fn drop(&mut self) {
        *lock(self.0) = None;
    }
}

impl<T: Send + Sync + 'static> Live<T> {
    /// Creates an empty cache.
    pub(crate) fn new(clock: &Clock, tasks: &Tasks) -> Arc<Self> {
        Arc::new(Self {
            seen: watch::Sender::new(None),
            asked: Mutex::new(None),
            changed: Mutex::new(clock.monotonic()),
            clock: clock.clone(),
            tasks: tasks.clone(),
        })
    }

    /// Marks a refresh as in flight. Returns false if another refresh is already in flight.
    fn begin(&self, now: Monotonic) -> bool {
        let mut asked = lock(&self.asked);
        let is_first = asked.is_none();
        asked.get_or_insert(now);
        is_first
    }

    /// Invalidates values whose fetch started before now, so that the next reader waits for a
    /// refresh.
    pub(crate) fn outdate(&self) {
        *lock(&self.changed) = self.clock.monotonic();
    }

    /// Returns the cached value. If it is not fresh, starts a refresh with `fetch` and waits
    /// briefly for the result. `fetch` receives the previous value.
    ///
    /// Returns `None` if no fetch has completed yet.
    pub(crate) async fn get<F>(
        self: &Arc<Self>,
        ask: impl FnOnce(Option<Arc<T>>) -> F,
    ) -> Option<Seen<T>>
    where
        F: Future<Output = T> + Send + 'static,
    {
        let began = self.clock.monotonic();
        let mut receiver = self.seen.subscribe();
        let mut ask = Some(ask);
        loop {
            let seen = receiver.borrow_and_update().clone();
            let now = self.clock.monotonic();
            let changed = *lock(&self.changed);
            let patience = match &seen {
                Some(seen) if seen.at >= changed && now.since(seen.at) < seen.lasts() => {
                    return Some(seen.clone());
                }
                Some(seen) if seen.at >= changed && now.since(seen.at) < OLD => PATIENCE,
                _ => PATIENCE_AT_FIRST,
            };
            // Measure the wait from the start of the refresh in flight. A page reads several
            // caches, and would otherwise wait repeatedly for the same refresh.
            let since = lock(&self.asked).map_or(began, |asked| asked.min(began));
            let waited = now.since(since);
            if waited >= patience {
                return seen;
            }
            if let Some(ask) = ask.take_if(|_| self.begin(now)) {
                let (live, asked) = (self.clone(), ask(seen.map(|seen| seen.value)));
                self.tasks.detach("console.ask", async move {
                    let asking = Asking(&live.asked);
                    let at = live.clock.monotonic();
                    let value = Arc::new(asked.await);
                    drop(asking);
                    let took = live.clock.monotonic().since(at);
                    live.seen.send_replace(Some(Seen { at, took, value }));
                });
            }
            race(receiver.changed(), self.clock.sleep(patience - waited)).await;
        }
    }
}
