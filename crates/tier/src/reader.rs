//! Reads indexes and packs from the bucket.
//!
//! *Invariant:* bytes enter the cache only after their CRC has been verified, and errors are never
//! cached.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use runtime::sync::Mutex;
use runtime::{Clock, Monotonic, Runtime, Tasks};

use crate::bucket::Bucket;
use crate::cache::Cache;
use crate::error::TierError;
use crate::index::{self, Block, Page, QueueRange, Root, Table};
use crate::keys::SegmentKey;

/// The number of blocks that are read ahead of a sequential consumer.
const BLOCKS_AHEAD: usize = 4;
/// The timeout for a block that is read ahead.
const AHEAD_WAIT_MAX: Duration = Duration::from_secs(4);
/// A request that times out after at least this long marks the bucket as stalled.
const STALLED_AFTER: Duration = Duration::from_secs(2);
/// How long uncached reads fail immediately after a stall. One client request can read many queues,
/// and must not wait for each of them.
const STALLED_FOR: Duration = Duration::from_millis(500);
/// The number of index pages per request when a whole table is read.
const PAGES_PER_REQUEST: usize = 256;
/// The maximum number of remembered read positions.
const CURSORS_MAX: usize = 4_096;
/// A decoded root needs about this many times its encoded length.
const ROOT_EXPANSION: u64 = 4;

/// The index and the packs of one segment, as the manifest names them.
#[derive(Clone, Copy)]
#[non_exhaustive]
pub struct Upload {
    /// The common part of the objects' keys.
    pub key: SegmentKey,
    root_len: u32,
}

impl Upload {
    /// Describes the upload whose index starts with a root of `root_len` bytes.
    pub fn new(key: SegmentKey, root_len: u32) -> Self {
        Self { key, root_len }
    }
}

/// The queues and the blocks of one index.
#[non_exhaustive]
pub struct Outline {
    /// The queues, ordered by topic and id.
    pub queues: Vec<QueueRange>,
    /// The blocks, by number.
    pub blocks: Vec<Block>,
    /// The length of each pack.
    pub pack_lens: Vec<u32>,
}

/// A range of an object: the upload, the pack or else the index, and the range's start.
type PartKey = (SegmentKey, Option<u32>, u64);

#[derive(Clone)]
enum Cached {
    Root(Arc<Root>),
    Bytes(Bytes),
}

/// A range of an object, and how to verify it.
#[derive(Clone, Copy)]
struct Part {
    key: PartKey,
    len: u32,
    /// `None` for a root, which contains its own CRC.
    crc: Option<u32>,
}

impl Part {
    fn root(upload: Upload) -> Self {
        Self { key: (upload.key, None, 0), len: upload.root_len, crc: None }
    }

    fn page(upload: Upload, page: &Page) -> Self {
        let at = u64::from(upload.root_len) + page.at;
        Self { key: (upload.key, None, at), len: page.len, crc: Some(page.crc) }
    }

    fn block(upload: Upload, block: &Block) -> Self {
        let key = (upload.key, Some(block.pack), block.at.into());
        Self { key, len: block.len, crc: Some(block.crc) }
    }

    fn object(&self) -> String {
        let (segment, pack, _) = self.key;
        pack.map_or_else(|| segment.index(), |pack| segment.pack(pack))
    }

    async fn fetch(self, bucket: &Bucket) -> Result<Cached, TierError> {
        let (object, (segment, pack, at)) = (self.object(), self.key);
        let bytes = bucket.get_range(&object, at..at + u64::from(self.len)).await?;
        let verified = match self.crc {
            None => Root::decode(&bytes, segment.base).map(|root| Cached::Root(Arc::new(root))),
            Some(crc) => {
                let what = if pack.is_some() { "block" } else { "page" };
                // The response's buffer can be larger than the length that the cache has reserved.
                index::check_crc(&bytes, crc, what).map(|()| Cached::Bytes(bytes.to_vec().into()))
            }
        };
        verified.map_err(|cause| bucket.corrupt(&object, cause))
    }
}

/// The reader of one broker, with its cache.
pub struct Reader {
    bucket: Bucket,
    clock: Clock,
    tasks: Tasks,
    cache: Cache<PartKey, Cached>,
    stalled_until: Mutex<Monotonic>,
    /// The bases of the segments in which recent reads ended, by topic, queue id and next offset.
    cursors: Mutex<BTreeMap<(String, u32, u64), u64>>,
}

impl Reader {
    /// Creates a reader whose cache has at most `cache_bytes`.
    pub fn new(runtime: &Runtime, bucket: Bucket, cache_bytes: u64) -> Self {
        let (clock, tasks) = (runtime.clock.clone(), runtime.tasks.clone());
        let (stalled_until, cursors) = Default::default();
        Self { bucket, clock, tasks, cache: Cache::new(cache_bytes), stalled_until, cursors }
    }

    /// Begins a series of cached reads. After `deadline`, only cached data can be read.
    pub fn until(&self, deadline: Monotonic) -> Lookup<'_> {
        Lookup { reader: self, deadline }
    }

    /// Reads the queues and the blocks of an index, bypassing the cache. With `verifies_all`, also
    /// verifies the other tables.
    ///
    /// # Errors
    /// Returns an error that names the index.
    pub async fn outline(&self, upload: Upload, verifies_all: bool) -> Result<Outline, TierError> {
        let Cached::Root(root) = Part::root(upload).fetch(&self.bucket).await? else {
            return Err(self.malformed(upload));
        };
        let (object, pack_lens) = (upload.key.index(), root.pack_lens.clone());
        let mut outline = Outline { queues: Vec::new(), blocks: Vec::new(), pack_lens };
        let tables = [Table::Queues, Table::Blocks, Table::Positions, Table::Keys];
        for table in tables.into_iter().take(if verifies_all { 4 } else { 2 }) {
            for pages in root.pages(table).chunks(PAGES_PER_REQUEST) {
                let at = u64::from(upload.root_len) + pages[0].at;
                let len: u64 = pages.iter().map(|page| u64::from(page.len)).sum();
                let mut rest = self.bucket.get_range(&object, at..at + len).await?;
                for page in pages {
                    let bytes = rest.split_to(page.len as usize);
                    index::check_crc(&bytes, page.crc, "page")
                        .map_err(|cause| self.bucket.corrupt(&object, cause))?;
                    let decoded = match table {
                        Table::Queues => index::decode_queues(&bytes, |_, _| true)
                            .map(|queues| outline.queues.extend(queues)),
                        Table::Blocks => {
                            index::decode_blocks(&bytes).map(|all| outline.blocks.extend(all))
                        }
                        Table::Positions | Table::Keys => Some(()),
                    };
                    decoded.ok_or_else(|| self.malformed(upload))?;
                }
            }
        }
        Ok(outline)
    }

    fn malformed(&self, upload: Upload) -> TierError {
        self.bucket.corrupt(&upload.key.index(), "a page is malformed")
    }
}

/// Cached reads with a common deadline. Each error names the object.
#[derive(Clone, Copy)]
pub struct Lookup<'a> {
    reader: &'a Reader,
    deadline: Monotonic,
}

impl Lookup<'_> {
    async fn load(&self, part: Part) -> Result<Cached, TierError> {
        let Reader { bucket, clock, cache, stalled_until, .. } = self.reader;
        let expansion = if part.crc.is_none() { ROOT_EXPANSION } else { 1 };
        let slot = cache.slot(part.key, u64::from(part.len) * expansion);
        if let Some(cached) = slot.get() {
            return Ok(cached.clone());
        }
        let began = clock.monotonic();
        if began >= self.deadline || began < *stalled_until.lock() {
            return Err(bucket.timed_out(&part.object()));
        }
        let loading = Box::pin(slot.get_or_try_init(|| part.fetch(bucket)));
        let Ok(loaded) = clock.timeout_at(self.deadline, loading).await else {
            if self.deadline.since(began) >= STALLED_AFTER {
                *stalled_until.lock() = clock.monotonic() + STALLED_FOR;
            }
            return Err(bucket.timed_out(&part.object()));
        };
        Ok(loaded?.clone())
    }

    async fn root(&self, upload: Upload) -> Result<Arc<Root>, TierError> {
        match self.load(Part::root(upload)).await? {
            Cached::Root(root) => Ok(root),
            Cached::Bytes(_) => Err(self.reader.malformed(upload)),
        }
    }

    async fn bytes(&self, upload: Upload, part: Part) -> Result<Bytes, TierError> {
        match self.load(part).await? {
            Cached::Bytes(bytes) => Ok(bytes),
            Cached::Root(_) => Err(self.reader.malformed(upload)),
        }
    }

    /// Records that a read of a queue has ended at `offset` in `upload`.
    pub fn put_cursor(&self, topic: &str, queue_id: u32, offset: u64, upload: Upload) {
        let mut cursors = self.reader.cursors.lock();
        if cursors.len() >= CURSORS_MAX {
            cursors.clear();
        }
        cursors.insert((topic.to_owned(), queue_id, offset), upload.key.base);
    }

    /// Returns the base of the segment in which a recent read of the queue has ended at `offset`. A
    /// read that continues there is sequential, and needs no search.
    pub fn take_cursor(&self, topic: &str, queue_id: u32, offset: u64) -> Option<u64> {
        self.reader.cursors.lock().remove(&(topic.to_owned(), queue_id, offset))
    }

    /// Returns the part of a queue in a segment, or `None` if all messages of the queue up to the
    /// segment's end had expired when it was packed.
    pub async fn queue(
        &self,
        upload: Upload,
        topic: &str,
        queue_id: u32,
    ) -> Result<Option<QueueRange>, TierError> {
        let root = self.root(upload).await?;
        let Some(page) = root.page_of(Table::Queues, &index::queue_key(topic, queue_id)) else {
            return Ok(None);
        };
        let page = self.bytes(upload, Part::page(upload, page)).await?;
        let found =
            index::decode_queues(&page, |name, id| (id, name) == (queue_id, topic.as_bytes()));
        Ok(found.ok_or_else(|| self.reader.malformed(upload))?.pop())
    }

    /// Returns the description of a block.
    pub async fn block(&self, upload: Upload, number: u32) -> Result<Block, TierError> {
        let (root, malformed) = (self.root(upload).await?, || self.reader.malformed(upload));
        let page = root.page_of(Table::Blocks, &number.to_be_bytes()).ok_or_else(malformed)?;
        let first = page.first_key.first_chunk().map(|key| u32::from_be_bytes(*key));
        let position = first.and_then(|first| number.checked_sub(first)).ok_or_else(malformed)?;
        let page = self.bytes(upload, Part::page(upload, page)).await?;
        index::decode_block(&page, position as usize).ok_or_else(malformed)
    }

    /// Returns the numbers of the blocks of `queue` that end after queue offset `offset`.
    pub async fn blocks_from(
        &self,
        upload: Upload,
        queue: &QueueRange,
        offset: u64,
    ) -> Result<Range<u32>, TierError> {
        let (mut low, mut high) = (queue.blocks.start, queue.blocks.end);
        while low < high {
            let middle = low + (high - low) / 2;
            match self.block(upload, middle).await?.offsets.end > offset {
                true => high = middle,
                false => low = middle + 1,
            }
        }
        Ok(low..queue.blocks.end)
    }

    /// Returns the only block that can contain the record at log offset `offset`.
    pub async fn block_at(&self, upload: Upload, offset: u64) -> Result<Option<Block>, TierError> {
        let root = self.root(upload).await?;
        let key = index::position_key(&root.segment, offset);
        let Some(page) = root.page_of(Table::Positions, &key.to_be_bytes()) else {
            return Ok(None);
        };
        let page = self.bytes(upload, Part::page(upload, page)).await?;
        let found = index::decode_pairs(&page).take_while(|(first, _)| *first <= key).last();
        let (_, number) = found.ok_or_else(|| self.reader.malformed(upload))?;
        self.block(upload, number).await.map(Some)
    }

    /// Returns the blocks that contain a key of `topic` with the same hash as `key`.
    pub async fn blocks_with_key(
        &self,
        upload: Upload,
        topic: &str,
        key: &str,
    ) -> Result<Vec<Block>, TierError> {
        let (root, hash) = (self.root(upload).await?, index::key_hash(topic, key.as_bytes()));
        let mut blocks = Vec::new();
        for page in root.pages_of_hash(hash) {
            let page = self.bytes(upload, Part::page(upload, page)).await?;
            let pairs: Vec<_> = index::decode_pairs(&page).filter(|pair| pair.0 == hash).collect();
            for (_, number) in pairs {
                blocks.push(self.block(upload, number).await?);
            }
        }
        Ok(blocks)
    }

    /// Returns the records of a block.
    pub async fn records(&self, upload: Upload, block: &Block) -> Result<Bytes, TierError> {
        self.bytes(upload, Part::block(upload, block)).await
    }

    /// Starts to load the first few of the blocks `numbers` that `filter` may match, in the
    /// background. Errors are left to the read that needs the block.
    pub async fn read_ahead(
        &self,
        upload: Upload,
        numbers: Range<u32>,
        filter: &(dyn Fn(i64) -> bool + Sync),
    ) {
        let Reader { bucket, clock, tasks, cache, .. } = self.reader;
        for number in numbers.take(BLOCKS_AHEAD) {
            let Ok(block) = self.block(upload, number).await else { return };
            let part = Part::block(upload, &block);
            if block.may_match(filter)
                && let Some(slot) = cache.slot_ahead(part.key, part.len.into())
            {
                let (bucket, clock) = (bucket.clone(), clock.clone());
                tasks.detach("tier.read_ahead", async move {
                    let loading = slot.get_or_try_init(|| part.fetch(&bucket));
                    let _ = clock.timeout(AHEAD_WAIT_MAX, loading).await;
                });
            }
        }
    }
}
