//! Reads indexes and packs from the bucket.
//!
//! *Invariant:* bytes enter the cache only after their CRC has been verified, and errors are never
//! cached.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use runtime::sync::{Either, Mutex, Watermark, race};
use runtime::{Clock, Monotonic, Runtime};

use crate::bucket::Bucket;
use crate::cursors::Cursors;
use crate::deferred::DeferredReads;
use crate::error::TierError;
use crate::index::{self, Block, QueueRange, Root, Table};
use crate::part::{Cached, Part, Upload};
use crate::scheduler::Scheduler;
use crate::slices::{self, Slice};

/// The maximum number of blocks that are read ahead of a sequential consumer.
const BLOCKS_AHEAD: usize = 4;
/// The number of index pages per request when a whole table is read.
const PAGES_PER_REQUEST: usize = 256;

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

/// The reader of one broker, with its cache. Dropping it cancels its downloads.
pub struct Reader {
    bucket: Bucket,
    clock: Clock,
    scheduler: Arc<Scheduler>,
    cursors: Mutex<Cursors>,
}

impl Drop for Reader {
    fn drop(&mut self) {
        self.scheduler.shutdown.stop();
    }
}

impl Reader {
    /// Creates a reader whose cache has at most `cache_bytes`.
    pub fn new(runtime: &Runtime, bucket: Bucket, cache_bytes: u64) -> Self {
        let scheduler = Arc::new(Scheduler::new(runtime, bucket.clone(), cache_bytes));
        runtime::probe::register_budget("tier downloads", &scheduler, Scheduler::used);
        Self { bucket, clock: runtime.clock.clone(), scheduler, cursors: Mutex::default() }
    }

    /// Begins a series of cached reads. After `deadline`, only cached data can be read.
    pub fn until(&self, deadline: Monotonic) -> Lookup<'_> {
        Lookup { reader: self, deadline, deferred: None, interruption: None }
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

    /// Returns the number of bytes that each consumer may keep in the cache.
    fn share(&self) -> u64 {
        self.cursors.lock().share_of(self.scheduler.cache.capacity)
    }

    /// Replaces a cached block with the list of its slices, and with `share` bytes from `offset` on.
    fn trim(&self, block: Part, records: &[u8], offset: u64, share: u64) {
        let Some(all) = slices::divide(records) else { return };
        let Some(kept) = slices::join(&all, offset, share) else { return };
        let bytes = Bytes::copy_from_slice(&records[kept.at as usize..][..kept.len as usize]);
        let list_len = size_of_val(all.as_slice()) as u64;
        let cache = &self.scheduler.cache;
        cache.remove(block);
        cache.insert(block.slice(kept), Cached::Bytes(bytes), kept.len.into());
        cache.insert(block.slices_key(), Cached::Slices(all.into()), list_len);
    }

    /// Returns the cached records of a trimmed block, from the slice that contains `offset` on.
    fn cached_slices(&self, block: Part, all: &[Slice], offset: u64) -> Option<Bytes> {
        let first = block.slice(slices::join(all, offset, 0)?);
        let keys = block.slices_key()..=Part { len: u32::MAX, ..first };
        match self.scheduler.cache.find_last(keys, |part| part.end() >= first.end())? {
            (part, Cached::Bytes(bytes)) => Some(bytes.slice((first.at - part.at) as usize..)),
            _ => None,
        }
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
    deferred: Option<&'a DeferredReads>,
    interruption: Option<(&'a Watermark, u64)>,
}

impl<'a> Lookup<'a> {
    /// Makes uncached reads fail immediately, and adds their downloads to `reads`.
    pub fn deferring(self, reads: &'a DeferredReads) -> Self {
        Self { deferred: Some(reads), ..self }
    }

    /// Makes uncached reads fail once `signal` has reached `target`. Their downloads continue.
    pub fn interrupted_by(self, signal: &'a Watermark, target: u64) -> Self {
        Self { interruption: Some((signal, target)), ..self }
    }

    async fn load(&self, part: Part) -> Result<Cached, TierError> {
        let scheduler = &self.reader.scheduler;
        if let Some(cached) = scheduler.cache.get(part) {
            return Ok(cached);
        }
        if let Some(reads) = self.deferred {
            let loaded = reads.try_load(scheduler, part)?;
            return loaded.ok_or_else(|| self.reader.bucket.pending(&part.object()));
        }
        let loading = Box::pin(scheduler.load(part, self.deadline));
        let Some((signal, target)) = self.interruption else { return loading.await };
        match race(loading, signal.wait(target)).await {
            Either::Left(result) => result,
            Either::Right(_) => Err(self.reader.bucket.pending(&part.object())),
        }
    }

    async fn root(&self, upload: Upload) -> Result<Arc<Root>, TierError> {
        match self.load(Part::root(upload)).await? {
            Cached::Root(root) => Ok(root),
            _ => Err(self.reader.malformed(upload)),
        }
    }

    async fn bytes(&self, upload: Upload, part: Part) -> Result<Bytes, TierError> {
        match self.load(part).await? {
            Cached::Bytes(bytes) => Ok(bytes),
            _ => Err(self.reader.malformed(upload)),
        }
    }

    /// Records the start of a read of up to `count_max` messages. If a recent read has ended at
    /// `offset`, returns the base of its segment. The read is then sequential, and needs no search.
    pub fn begin_read(
        &self,
        topic: &str,
        queue_id: u32,
        offset: u64,
        count_max: u64,
    ) -> Option<u64> {
        let now = self.reader.clock.monotonic();
        self.reader.cursors.lock().begin((topic.to_owned(), queue_id, offset), count_max > 1, now)
    }

    /// Records that a read of a queue has covered `offsets` in `upload`.
    pub fn end_read(&self, topic: &str, queue_id: u32, offsets: Range<u64>, upload: Upload) {
        let position = (topic.to_owned(), queue_id, offsets.start);
        self.reader.cursors.lock().advance(position, offsets.end, upload.key.base);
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

    /// Returns consecutive records of a block that include the first record at or after `offset`.
    /// Only the consumer's share of the cache is kept, and the rest is downloaded again when needed.
    pub async fn records_from(
        &self,
        upload: Upload,
        block: &Block,
        offset: u64,
    ) -> Result<Bytes, TierError> {
        let cache = &self.reader.scheduler.cache;
        let share = self.reader.share();
        let whole = Part::block(upload, block);
        if let Some(Cached::Slices(all)) = cache.get(whole.slices_key()) {
            if let Some(records) = self.reader.cached_slices(whole, &all, offset) {
                return Ok(records);
            }
            let wanted = slices::join(&all, offset, share);
            let wanted = wanted.ok_or_else(|| self.reader.malformed(upload))?;
            return self.bytes(upload, whole.slice(wanted)).await;
        }
        let records = self.bytes(upload, whole).await?;
        if u64::from(block.len) > share {
            self.reader.trim(whole, &records, offset, share);
        }
        Ok(records)
    }

    /// Starts to download the blocks that follow the first of `numbers` and that `filter` may match,
    /// within the consumer's share of the cache. Errors are left to the read that needs the block.
    pub async fn read_ahead(
        &self,
        upload: Upload,
        numbers: Range<u32>,
        filter: &(dyn Fn(i64) -> bool + Sync),
    ) {
        let current = numbers.start;
        let mut available = self.reader.share();
        for number in numbers.take(1 + BLOCKS_AHEAD) {
            let Ok(block) = self.block(upload, number).await else { return };
            if !block.may_match(filter) {
                continue;
            }
            let Some(rest) = available.checked_sub(block.len.into()) else { return };
            available = rest;
            if number > current {
                self.reader.scheduler.request_ahead(Part::block(upload, &block));
            }
        }
    }
}
