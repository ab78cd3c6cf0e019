//! Selects and downloads the objects from which a store is restored.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use runtime::Clock;
use store::Part;
use tier::{
    Bucket, ChunkKey, ErrorKind, ForkKey, Head, HeadKey, SegmentKey, StoreId, TierError, WriterId,
    chunk,
};

use super::catalog;
use super::error::RestoreError;
use super::policy::{BACKOFF, BACKOFF_MAX};
use crate::snapshot::received::Received;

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

/// A head of one store, and the log that continues it.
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

/// Returns true if a store was restored or forked without taking over from its source.
async fn is_drill(head: &Head) -> bool {
    let received = Received::from_whole(&head.snapshot).await;
    received.is_ok_and(|it| {
        let inherited = &it.state().tier.inherited;
        !inherited.is_empty() && !inherited.values().any(|is_owned| *is_owned)
    })
}

impl Source {
    /// Returns the newest head of `wanted`, or of the only store that is not superseded, and the
    /// source for its directory.
    pub(super) async fn find(
        &self,
        wanted: Option<StoreId>,
    ) -> Result<(Self, HeadKey), RestoreError> {
        let mut stores = Vec::new();
        for bucket in self.retry(|| self.bucket.with_former_directories()).await? {
            for store in self.retry(|| bucket.list_stores()).await? {
                let newest = self.retry(|| catalog::heads(&bucket, store)).await?.pop();
                let marker = store.superseded();
                let is_superseded = !self.retry(|| bucket.list(&marker)).await?.is_empty();
                let source = Self { bucket: bucket.clone(), clock: self.clock.clone() };
                stores.extend(newest.map(|key| (source, key, is_superseded)));
            }
        }
        let selected = Vec::from_iter(stores.iter().filter(|(_, key, is_superseded)| {
            wanted.map_or(!is_superseded, |wanted| key.store == wanted)
        }));
        let url = self.bucket.url("");
        match selected[..] {
            [(source, key, _)] => {
                // A store that has taken over has no head until it starts, so a drill can be the only choice.
                let is_certain = wanted.is_some() || stores.len() == 1;
                if is_certain || !is_drill(&source.head(*key).await?).await {
                    return Ok((source.clone(), *key));
                }
            }
            _ if stores.is_empty() => return Err(RestoreError::NoBackup { url }),
            _ => {}
        }
        let mut choices = Vec::new();
        for (source, key, is_superseded) in stores {
            let state = match source.plan(key, None).await {
                Ok(Backup { head, end, .. }) => format!(
                    "{}log offsets {} to {end}, newest snapshot from {}",
                    if is_drill(&head).await { "a drill or a fork of another store; " } else { "" },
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

    /// Selects the objects for a restore of the log that `newest` describes, up to `until_ms`.
    pub(super) async fn plan(
        &self,
        newest: HeadKey,
        until_ms: Option<u64>,
    ) -> Result<Backup, RestoreError> {
        let mut key = newest;
        let mut head = self.head(key).await?;
        let prefix = ChunkKey::prefix(key.store);
        let listing = self.retry(|| self.bucket.list(&prefix)).await?;
        let mut listed = head.epochs.chunks(&listing);
        let mut keys = listing.iter().filter_map(|object| ChunkKey::parse(&object.key));
        if let Some(other) =
            keys.rfind(|chunk| head.epochs.end_of(chunk.writer).is_some_and(|end| chunk.to > end))
        {
            tracing::warn!(
                chunk = self.bucket.url(&other.to_string()),
                writer = %key.writer,
                "two brokers have continued this log, and the newer writer's log is used; to restore \
                 the log with this chunk, move that writer's heads out of the bucket"
            );
        }
        if let Some(until_ms) = until_ms.filter(|until_ms| *until_ms < head.created_ms) {
            let (earlier_key, earlier) = self.head_before(newest, &head, until_ms).await?;
            let own = earlier.epochs.chunks(&listing);
            let end = own.iter().map(|chunk| chunk.to).max().max(Some(earlier_key.position));
            if head.epochs.common_end(&earlier.epochs) < end {
                // The newest log does not continue the log of that time.
                listed.clear();
            }
            listed.extend(own);
            listed.sort();
            (key, head) = (earlier_key, earlier);
        }
        let chunks = chunk::chain(&listed, head.log_start);
        let end = chunks.last().map_or(head.log_start, |last| last.to);
        if end < key.position {
            let url = self.bucket.url(&ChunkKey::pattern(key.store, end));
            return Err(RestoreError::Incomplete { url, needed_to: key.position });
        }
        let end_after_gap = listed.iter().map(|chunk| chunk.to).max().filter(|last| *last > end);
        Ok(Backup { key, head, chunks, end, end_after_gap })
    }

    async fn head(&self, key: HeadKey) -> Result<Head, TierError> {
        let name = key.to_string();
        self.retry(|| self.download(&name, Head::decode)).await
    }

    /// Returns the last head that was created at or before `until_ms`. A later snapshot could contain
    /// the change that the restore must undo.
    async fn head_before(
        &self,
        HeadKey { store, .. }: HeadKey,
        newest: &Head,
        until_ms: u64,
    ) -> Result<(HeadKey, Head), RestoreError> {
        let keys = self.retry(|| catalog::heads(&self.bucket, store)).await?;
        let mut candidates = &keys[..];
        let mut earliest_ms = newest.created_ms;
        let mut found = None;
        while let (before, [key, after @ ..]) = candidates.split_at(candidates.len() / 2) {
            let head = self.head(*key).await?;
            earliest_ms = earliest_ms.min(head.created_ms);
            if head.created_ms <= until_ms {
                found = Some((*key, head));
                candidates = after;
            } else {
                candidates = before;
            }
        }
        found.ok_or(RestoreError::TooEarly { store, earliest_ms })
    }

    /// Returns the indexes and packs among `needed` that the bucket lacks.
    pub(super) async fn missing(&self, needed: Vec<String>) -> Result<BTreeSet<String>, TierError> {
        let mut missing = BTreeSet::from_iter(needed);
        let segments = missing.iter().filter_map(|key| SegmentKey::parse(key));
        let prefixes = BTreeSet::from_iter(segments.map(|(key, _)| SegmentKey::prefix(key.store)));
        for prefix in prefixes {
            for object in self.retry(|| self.bucket.list(&prefix)).await? {
                missing.remove(&object.key);
            }
        }
        Ok(missing)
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

    /// Fences the leaders of `store`, which `fork` continues at `offset`. The fork marker keeps a
    /// second takeover from deleting the packs of the first.
    pub(super) async fn supersede(
        &self,
        store: StoreId,
        fork: StoreId,
        offset: u64,
    ) -> Result<(), TierError> {
        let writer = WriterId { epoch: 0, writer: 0 };
        let marker = ForkKey { store, fork, offset, writer }.to_string();
        self.retry(|| self.bucket.put_marker(&marker)).await?;
        let key = store.superseded();
        self.retry(|| self.bucket.put_marker(&key)).await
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
