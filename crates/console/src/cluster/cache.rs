//! A cached value that is refreshed in the background (stale-while-revalidate). A reader waits
//! briefly for a refresh and then falls back to the last known value.

use std::sync::Arc;
use std::time::Duration;

use runtime::sync::{Mutex, race};
use runtime::{Clock, Monotonic, Tasks};
use tokio::sync::watch;

/// The minimum time for which a cached value is fresh.
const TTL_MIN: Duration = Duration::from_secs(2);
/// A value stays fresh for this multiple of the time taken to fetch it, which limits the load on
/// the brokers.
const TTL_FACTOR: u32 = 20;
/// The maximum time for which a cached value is fresh.
const TTL_MAX: Duration = Duration::from_secs(30);
/// A value older than this is expired, and readers wait for the refresh as if the cache were empty.
const AGE_MAX: Duration = Duration::from_secs(90);
/// The time that a reader waits for a refresh when a stale but usable value is cached. The reader
/// does not wait at all if the previous fetch took longer.
const STALE_WAIT: Duration = Duration::from_millis(40);
/// The time that a reader waits for a refresh when the value is missing, expired or invalidated.
pub(super) const MISS_WAIT: Duration = Duration::from_millis(2_500);

/// A cached value with at most one refresh in flight.
pub(crate) struct Cache<T> {
    snapshot: watch::Sender<Option<Snapshot<T>>>,
    /// The start time of the refresh in flight, if any.
    refresh_started: Mutex<Option<Monotonic>>,
    invalidated_at: Mutex<Monotonic>,
    clock: Clock,
    tasks: Tasks,
}

/// A fetched value, with the start time and duration of the fetch.
pub(crate) struct Snapshot<T> {
    at: Monotonic,
    took: Duration,
    pub(crate) value: Arc<T>,
}

impl<T> Snapshot<T> {
    /// Returns the time for which this value is fresh.
    fn ttl(&self) -> Duration {
        (self.took * TTL_FACTOR).clamp(TTL_MIN, TTL_MAX)
    }
}

impl<T> Clone for Snapshot<T> {
    fn clone(&self) -> Self {
        Self { at: self.at, took: self.took, value: self.value.clone() }
    }
}

/// Clears the in-flight marker of a refresh when dropped.
struct RefreshGuard<'a>(&'a Mutex<Option<Monotonic>>);

impl Drop for RefreshGuard<'_> {
    fn drop(&mut self) {
        *self.0.lock() = None;
    }
}

impl<T: Send + Sync + 'static> Cache<T> {
    /// Creates an empty cache.
    pub(crate) fn new(clock: &Clock, tasks: &Tasks) -> Arc<Self> {
        Arc::new(Self {
            snapshot: watch::Sender::new(None),
            refresh_started: Mutex::new(None),
            invalidated_at: Mutex::new(clock.monotonic()),
            clock: clock.clone(),
            tasks: tasks.clone(),
        })
    }

    /// Marks a refresh as in flight. Returns false if another refresh is already in flight.
    fn begin_refresh(&self, now: Monotonic) -> bool {
        let mut started = self.refresh_started.lock();
        let is_first = started.is_none();
        started.get_or_insert(now);
        is_first
    }

    /// Invalidates values whose fetch started before now, so that the next reader waits for a
    /// refresh.
    pub(crate) fn invalidate(&self) {
        *self.invalidated_at.lock() = self.clock.monotonic();
    }

    /// Returns the cached value. If it is not fresh, starts a refresh with `fetch` and waits
    /// briefly for the result. `fetch` receives the previous value.
    ///
    /// Returns `None` if no fetch has completed yet.
    pub(crate) async fn get<F>(
        self: &Arc<Self>,
        fetch: impl FnOnce(Option<Arc<T>>) -> F,
    ) -> Option<Snapshot<T>>
    where
        F: Future<Output = T> + Send + 'static,
    {
        self.get_within(MISS_WAIT, fetch).await
    }

    /// Returns the cached value like [`Cache::get`], but waits at most `miss_wait` if no usable
    /// value is cached.
    pub(crate) async fn get_within<F>(
        self: &Arc<Self>,
        miss_wait: Duration,
        fetch: impl FnOnce(Option<Arc<T>>) -> F,
    ) -> Option<Snapshot<T>>
    where
        F: Future<Output = T> + Send + 'static,
    {
        let began = self.clock.monotonic();
        let mut receiver = self.snapshot.subscribe();
        let mut fetch = Some(fetch);
        loop {
            let snapshot = receiver.borrow_and_update().clone();
            let now = self.clock.monotonic();
            let invalidated_at = *self.invalidated_at.lock();
            let timeout = match &snapshot {
                Some(snapshot)
                    if snapshot.at >= invalidated_at && now.since(snapshot.at) < snapshot.ttl() =>
                {
                    return Some(snapshot.clone());
                }
                Some(snapshot)
                    if snapshot.at >= invalidated_at && now.since(snapshot.at) < AGE_MAX =>
                {
                    if snapshot.took > STALE_WAIT {
                        Duration::ZERO
                    } else {
                        STALE_WAIT
                    }
                }
                _ => miss_wait,
            };
            // Measure the wait from the start of the refresh in flight. A page reads several
            // caches, and would otherwise wait repeatedly for the same refresh.
            let since = self.refresh_started.lock().map_or(began, |started| started.min(began));
            let waited = now.since(since);
            if let Some(fetch) = fetch.take_if(|_| self.begin_refresh(now)) {
                let (cache, request) =
                    (self.clone(), fetch(snapshot.as_ref().map(|it| it.value.clone())));
                self.tasks.detach("console.ask", async move {
                    let guard = RefreshGuard(&cache.refresh_started);
                    let at = cache.clock.monotonic();
                    let value = Arc::new(request.await);
                    drop(guard);
                    let took = cache.clock.monotonic().since(at);
                    cache.snapshot.send_replace(Some(Snapshot { at, took, value }));
                });
            }
            if waited >= timeout {
                return snapshot;
            }
            race(receiver.changed(), self.clock.sleep(timeout - waited)).await;
        }
    }
}
