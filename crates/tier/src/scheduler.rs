//! Downloads parts into the cache, a limited number at a time and in the order of their requests.
//!
//! *Invariant:* a part has at most one download, which continues after its readers have timed out.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use runtime::sync::{Mutex, Stop, race};
use runtime::{Clock, Monotonic, Rng, Runtime, Tasks};
use tokio::sync::Semaphore;

use crate::bucket::Bucket;
use crate::cache::Cache;
use crate::error::{ErrorKind, TierError};
use crate::part::{Cached, Part};

/// The maximum number of concurrent downloads from packs.
const PACK_DOWNLOADS_MAX: usize = 16;
/// The maximum number of concurrent downloads from indexes, which must not wait for large blocks.
const INDEX_DOWNLOADS_MAX: usize = 8;
/// The maximum number of queued and running downloads.
const DOWNLOADS_MAX: usize = 4_096;
/// The maximum number of retries of a download while the bucket is unavailable.
const RETRIES_MAX: u32 = 5;
/// The longest backoff before the first retry. It doubles with each retry.
const FIRST_BACKOFF_MS: u64 = 50;
/// A download that no reader has requested for this long makes no further attempt.
const ABANDONED_AFTER: Duration = Duration::from_secs(30);
/// A wait of at least this long, in which no download succeeds, marks the bucket as stalled.
const STALLED_AFTER: Duration = Duration::from_secs(2);
/// How long uncached reads fail immediately after a stall. One client request can read many queues,
/// and must not wait for each of them.
const STALLED_FOR: Duration = Duration::from_millis(500);

/// A download, which all readers of its part share.
#[derive(Default)]
pub(crate) struct Download {
    pub(crate) result: OnceLock<Result<Cached, TierError>>,
    /// Signalled after `result` is set.
    pub(crate) finished: Stop,
    requested_at: Mutex<Monotonic>,
}

impl Download {
    fn finish(&self, result: Result<Cached, TierError>) {
        self.result.get_or_init(|| result);
        self.finished.stop();
    }
}

/// The downloads and the cache of one broker.
pub(crate) struct Scheduler {
    pub(crate) cache: Cache<Part, Cached>,
    /// Cancels all downloads.
    pub(crate) shutdown: Stop,
    bucket: Bucket,
    clock: Clock,
    tasks: Tasks,
    rng: Rng,
    downloads: Mutex<BTreeMap<Part, Arc<Download>>>,
    pack_permits: Semaphore,
    index_permits: Semaphore,
    /// The number of successful downloads, which distinguishes a slow bucket from a stalled bucket.
    successes: AtomicU64,
    stalled_until: Mutex<Monotonic>,
}

impl Scheduler {
    pub(crate) fn new(runtime: &Runtime, bucket: Bucket, cache_bytes: u64) -> Self {
        Self {
            cache: Cache::new(cache_bytes),
            shutdown: Stop::new(),
            bucket,
            clock: runtime.clock.clone(),
            tasks: runtime.tasks.clone(),
            rng: runtime.rng.stream("tier/backoff"),
            downloads: Mutex::default(),
            pack_permits: Semaphore::new(PACK_DOWNLOADS_MAX),
            index_permits: Semaphore::new(INDEX_DOWNLOADS_MAX),
            successes: AtomicU64::new(0),
            stalled_until: Mutex::default(),
        }
    }

    /// Returns the download of `part`, and queues it if necessary.
    pub(crate) fn request(self: &Arc<Self>, part: Part) -> Result<Arc<Download>, TierError> {
        if self.is_stalled() {
            return Err(self.bucket.unavailable(&part.object(), "recent downloads have failed"));
        }
        let download = self.enqueue(part, DOWNLOADS_MAX);
        download
            .ok_or_else(|| self.bucket.unavailable(&part.object(), "the download queue is full"))
    }

    /// Starts a download that no reader needs yet, unless it would have to wait for a permit.
    pub(crate) fn request_ahead(self: &Arc<Self>, part: Part) {
        if self.cache.get(part).is_none() && !self.is_stalled() {
            self.enqueue(part, PACK_DOWNLOADS_MAX);
        }
    }

    /// Requests `part`, and waits for it until `deadline`. Cancel safe.
    pub(crate) async fn load(
        self: &Arc<Self>,
        part: Part,
        deadline: Monotonic,
    ) -> Result<Cached, TierError> {
        let began = self.clock.monotonic();
        if began >= deadline {
            return Err(self.bucket.timed_out(&part.object()));
        }
        let successes = self.successes();
        let download = self.request(part)?;
        race(download.finished.stopped(), self.clock.sleep_until(deadline)).await;
        if let Some(result) = download.result.get() {
            return result.clone();
        }
        if self.successes() > successes {
            return Err(self.bucket.pending(&part.object()));
        }
        if deadline.since(began) >= STALLED_AFTER {
            self.mark_stalled();
        }
        Err(self.bucket.timed_out(&part.object()))
    }

    fn enqueue(self: &Arc<Self>, part: Part, downloads_max: usize) -> Option<Arc<Download>> {
        let mut downloads = self.downloads.lock();
        let download = downloads.get(&part).cloned().unwrap_or_default();
        *download.requested_at.lock() = self.clock.monotonic();
        if downloads.contains_key(&part) {
            return Some(download);
        }
        // A download may have finished since the caller searched the cache.
        if let Some(cached) = self.cache.get(part) {
            download.finish(Ok(cached));
            return Some(download);
        }
        if downloads.len() >= downloads_max {
            return None;
        }
        downloads.insert(part, download.clone());
        drop(downloads);
        let scheduler = self.clone();
        let queued = download.clone();
        self.tasks.detach("tier.download", async move {
            race(scheduler.shutdown.stopped(), scheduler.run(part, &queued)).await;
        });
        Some(download)
    }

    async fn run(&self, part: Part, download: &Download) {
        let permits = if part.pack.is_some() { &self.pack_permits } else { &self.index_permits };
        // A backoff keeps its permit, so that an overloaded bucket receives fewer requests.
        let _permit = permits.acquire().await;
        let result = Box::pin(self.fetch_with_retries(part, download)).await;
        if let Ok(cached) = &result {
            self.cache.insert(part, cached.clone(), part.cached_len());
            self.successes.fetch_add(1, Ordering::Relaxed);
        }
        self.downloads.lock().remove(&part);
        download.finish(result);
    }

    async fn fetch_with_retries(
        &self,
        part: Part,
        download: &Download,
    ) -> Result<Cached, TierError> {
        let successes = self.successes();
        let mut retries = 0;
        loop {
            let requested_at = *download.requested_at.lock();
            if self.clock.monotonic().since(requested_at) >= ABANDONED_AFTER {
                return Err(self.bucket.timed_out(&part.object()));
            }
            let error = match part.fetch(&self.bucket).await {
                Err(error) if error.kind == ErrorKind::Unavailable => error,
                result => return result,
            };
            if retries == RETRIES_MAX {
                if self.successes() == successes {
                    self.mark_stalled();
                }
                return Err(error);
            }
            let longest_ms: u64 = FIRST_BACKOFF_MS << retries;
            let backoff = Duration::from_millis(longest_ms - self.rng.below(longest_ms / 2));
            self.clock.sleep(backoff).await;
            retries += 1;
        }
    }

    /// Returns the number of unfinished downloads, or of used permits if that number is higher.
    pub(crate) fn used(&self) -> usize {
        let free = self.pack_permits.available_permits() + self.index_permits.available_permits();
        self.downloads.lock().len().max(PACK_DOWNLOADS_MAX + INDEX_DOWNLOADS_MAX - free)
    }

    fn successes(&self) -> u64 {
        self.successes.load(Ordering::Relaxed)
    }

    fn is_stalled(&self) -> bool {
        self.clock.monotonic() < *self.stalled_until.lock()
    }

    fn mark_stalled(&self) {
        *self.stalled_until.lock() = self.clock.monotonic() + STALLED_FOR;
    }
}
