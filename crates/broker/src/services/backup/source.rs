//! Selects and downloads the objects from which a store is restored.

use std::time::Duration;

use bytes::Bytes;
use runtime::Clock;
use store::Part;
use tier::{Bucket, ChunkKey, ErrorKind, Head, HeadKey, Pace, StoreId, TierError, chunk};

use super::error::RestoreError;
use super::policy::{BACKOFF, BACKOFF_MAX};
use crate::log::chunks::Received;

/// The time for which a request is repeated while the bucket is unavailable.
const RETRY_TIME: Duration = Duration::from_secs(60);
/// The number of downloads after which an object is known to be corrupt in the bucket.
const CORRUPT_ATTEMPTS: u32 = 3;

/// The bucket, with retries.
#[derive(Clone)]
pub(super) struct Source {
    pub(super) bucket: Bucket,
    pub(super) clock: Clock,
}

/// The newest backup of one store.
pub(super) struct Backup {
    pub(super) key: HeadKey,
    pub(super) head: Head,
    /// The chunks from the log start to the first gap.
    pub(super) chunks: Vec<ChunkKey>,
    /// The end of the last chunk before the first gap.
    pub(super) end: u64,
    /// The end of the last chunk, if it follows a gap.
    pub(super) end_after_gap: Option<u64>,
}

/// Returns true if a store was restored without taking over from its source.
async fn is_drill(head: &Head) -> bool {
    let received = Received::from_whole(&head.snapshot).await;
    received.is_ok_and(|it| {
        let inherited = &it.state().tier.inherited;
        !inherited.is_empty() && !inherited.values().any(|is_owned| *is_owned)
    })
}

impl Source {
    /// Returns the newest backup of `wanted`, or of the only store that is not superseded.
    pub(super) async fn find(&self, wanted: Option<StoreId>) -> Result<Backup, RestoreError> {
        let mut stores = Vec::new();
        for store in self.retry(|| self.bucket.list_stores()).await? {
            let (prefix, marker) = (HeadKey::prefix(store), store.superseded());
            let heads = self.retry(|| self.bucket.list(&prefix)).await?;
            let is_superseded = !self.retry(|| self.bucket.list(&marker)).await?.is_empty();
            let newest = heads.iter().filter_map(|object| HeadKey::parse(&object.key)).max();
            stores.extend(newest.map(|key| (key, is_superseded)));
        }
        let is_selected = |(key, is_superseded): &&(HeadKey, bool)| match wanted {
            Some(wanted) => key.store == wanted,
            None => !is_superseded,
        };
        let selected: Vec<HeadKey> = stores.iter().filter(is_selected).map(|it| it.0).collect();
        let url = self.bucket.url("");
        match selected[..] {
            [key] => return self.plan(key).await,
            _ if stores.is_empty() => return Err(RestoreError::NoBackup { url }),
            _ => {}
        }
        let mut choices = Vec::new();
        for (key, is_superseded) in stores {
            let state = match self.plan(key).await {
                Ok(Backup { head, end, .. }) => format!(
                    "{}log offsets {} to {end}, newest snapshot from {}",
                    if is_drill(&head).await {
                        "a drill (restored without a takeover); "
                    } else {
                        ""
                    },
                    head.log_start,
                    text::utc(head.created_ms)
                ),
                Err(error) => error.to_string(),
            };
            let superseded = if is_superseded { " (superseded)" } else { "" };
            choices.push(format!("{}{superseded}: {state}", key.store));
        }
        Err(RestoreError::StoreIdRequired { url, choices })
    }

    async fn plan(&self, key: HeadKey) -> Result<Backup, RestoreError> {
        let (name, prefix) = (key.to_string(), ChunkKey::prefix(key.store));
        let head = self.retry(|| self.download(&name, Head::decode)).await?;
        let listed = head.epochs.chunks(&self.retry(|| self.bucket.list(&prefix)).await?);
        let chunks = chunk::chain(&listed, head.log_start);
        let end = chunks.last().map_or(head.log_start, |last| last.to);
        if end < key.position {
            let url = self.bucket.url(&ChunkKey::pattern(key.store, end));
            return Err(RestoreError::Incomplete { url, needed_to: key.position });
        }
        let end_after_gap = listed.iter().map(|chunk| chunk.to).max().filter(|last| *last > end);
        Ok(Backup { key, head, chunks, end, end_after_gap })
    }

    /// Downloads a chunk.
    pub(super) async fn part(&self, key: ChunkKey) -> Result<Part, TierError> {
        let (name, ChunkKey { from, to, .. }) = (key.to_string(), key);
        let decode = |object: &Bytes| chunk::decode(&key, object);
        Ok(match self.retry(|| self.download(&name, decode)).await? {
            Some(bytes) => Part::Records { from, bytes, next: to },
            None => Part::Damaged { from, to },
        })
    }

    /// Writes the object that fences the leaders of `store`.
    pub(super) async fn supersede(&self, store: StoreId) -> Result<(), TierError> {
        let (key, text) = (store.superseded(), Bytes::from_static(b"{\"version\":1}\n"));
        self.retry(|| self.bucket.put(&key, vec![text.clone()], Pace::default())).await
    }

    async fn download<T>(
        &self,
        key: &str,
        decode: impl Fn(&Bytes) -> Result<T, String>,
    ) -> Result<T, TierError> {
        decode(&self.bucket.get(key).await?).map_err(|cause| self.bucket.corrupt(key, cause))
    }

    async fn retry<T, F>(&self, request: impl Fn() -> F) -> Result<T, TierError>
    where
        F: Future<Output = Result<T, TierError>>,
    {
        let (deadline, mut backoff, mut corrupt) =
            (self.clock.monotonic() + RETRY_TIME, BACKOFF, 0);
        loop {
            let error = match request().await {
                Ok(value) => return Ok(value),
                Err(error) => error,
            };
            corrupt += u32::from(error.kind == ErrorKind::Corrupt);
            let may_pass = matches!(error.kind, ErrorKind::Unavailable | ErrorKind::Corrupt);
            if !may_pass || corrupt == CORRUPT_ATTEMPTS || self.clock.monotonic() >= deadline {
                return Err(error);
            }
            tracing::warn!(%error, "a bucket request failed; retrying");
            self.clock.sleep(backoff).await;
            backoff = BACKOFF_MAX.min(backoff * 2);
        }
    }
}
