//! The format of a segment's index: a root, followed by the pages of four sorted tables.
//!
//! | Table | Key | Value |
//! |---|---|---|
//! | Queues | Topic and queue id | The queue's offsets in the segment, and its blocks |
//! | Blocks | Block number | Offsets, store times, tag codes, location and CRC |
//! | Positions | Log offset within the segment | The block of the records from that offset on |
//! | Keys | Hash of topic and key | A block that contains the key |
//!
//! The root lists the first key, the location and the CRC of each page, so a lookup reads the root
//! and one page. All numbers are big-endian. `crates/store/FORMAT.md` lists the fields.

use std::ops::Range;

use bytes::{BufMut, Bytes};

const MAGIC: [u8; 4] = *b"HFTI";
/// The version of the index and of its packs.
pub(crate) const VERSION: u32 = 1;
/// The length at which a page is closed.
pub(crate) const PAGE_LEN: usize = 16 << 10;
/// The maximum number of tag codes that are listed for a block.
pub(crate) const TAGS_MAX: usize = 4;
/// The number of tag codes of a block that has more than [`TAGS_MAX`].
const ANY_TAG: u8 = u8::MAX;
const BLOCK_LEN: usize = 49 + 8 * TAGS_MAX;

/// The tables of an index, in the order of their pages.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Table {
    Queues,
    Blocks,
    Positions,
    Keys,
}

/// How many of a queue's messages in a segment are in its packs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Packing {
    /// None, because they expire before the segment is released.
    Omitted,
    /// All except the messages that were corrupt in the CommitLog.
    Partial,
    /// All.
    Complete,
}

/// The part of a queue that is in one segment. An idle queue has an empty range at its end.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct QueueRange {
    /// The topic.
    pub topic: String,
    /// The queue's id within the topic.
    pub queue_id: u32,
    /// The queue offsets that had not expired when the segment was packed.
    pub offsets: Range<u64>,
    /// Which of those offsets are in the blocks.
    pub packing: Packing,
    /// The numbers of the queue's blocks, which are in offset order.
    pub blocks: Range<u32>,
}

/// Consecutive records of one queue in a pack.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Block {
    /// The queue offsets from the first record to the end of the last.
    pub offsets: Range<u64>,
    /// The lowest and the highest store time, in ms.
    pub times: (u64, u64),
    /// The number of the pack.
    pub pack: u32,
    pub(crate) at: u32,
    pub(crate) len: u32,
    pub(crate) crc: u32,
    /// The distinct tag codes, or `None` if there are more than [`TAGS_MAX`].
    pub(crate) tags: Option<Vec<i64>>,
}

impl Block {
    /// Returns false if `filter` rejects the tag code of every record.
    pub fn may_match(&self, filter: impl Fn(i64) -> bool) -> bool {
        self.tags.as_ref().is_none_or(|tags| tags.iter().copied().any(filter))
    }
}

/// The location of a page, relative to the end of the root.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Page {
    pub(crate) first_key: Vec<u8>,
    pub(crate) at: u64,
    pub(crate) len: u32,
    pub(crate) crc: u32,
}

/// The start of an index.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Root {
    /// The log offsets of the segment.
    pub(crate) segment: Range<u64>,
    pub(crate) pack_lens: Vec<u32>,
    tables: [Vec<Page>; 4],
}

/// The entries of an index. A pair has its key in the high half, and a block number in the low half.
#[derive(Default)]
pub(crate) struct Entries {
    pub(crate) queues: Vec<QueueRange>,
    pub(crate) blocks: Vec<Block>,
    pub(crate) positions: Vec<u64>,
    pub(crate) keys: Vec<u64>,
    pub(crate) pack_lens: Vec<u32>,
}

pub(crate) fn queue_key(topic: &str, queue_id: u32) -> Vec<u8> {
    [topic.as_bytes(), &[0], &queue_id.to_be_bytes()].concat()
}

/// Returns the key of a log offset. Above 4 GiB the keys are scaled, and stay distinct because a
/// record has more than 90 bytes.
pub(crate) fn position_key(segment: &Range<u64>, offset: u64) -> u32 {
    let scale = segment.end.saturating_sub(segment.start).div_ceil(1 << 32).max(1);
    (offset.saturating_sub(segment.start) / scale) as u32
}

pub(crate) fn key_hash(topic: &str, key: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    [topic.as_bytes(), b"#", key].into_iter().for_each(|part| hasher.update(part));
    hasher.finalize()
}

pub(crate) fn pair(key: u32, block: u32) -> u64 {
    (u64::from(key) << 32) | u64::from(block)
}

/// Appends the pages of one table to `body`.
fn write_table<T>(
    (body, page_len): (&mut Vec<u8>, usize),
    entries: impl IntoIterator<Item = T>,
    key_of: impl Fn(&T) -> Vec<u8>,
    write: impl Fn(&mut Vec<u8>, &T),
) -> Vec<Page> {
    let (mut pages, mut entries) = (Vec::new(), entries.into_iter().peekable());
    while let Some(first_key) = entries.peek().map(&key_of) {
        let at = body.len();
        while let Some(entry) = entries.next_if(|_| body.len() - at < page_len) {
            write(body, &entry);
        }
        let (len, crc) = ((body.len() - at) as u32, crc32fast::hash(&body[at..]));
        pages.push(Page { first_key, at: at as u64, len, crc });
    }
    pages
}

fn write_bytes(to: &mut Vec<u8>, bytes: &[u8]) {
    to.put_u16(bytes.len() as u16);
    to.put_slice(bytes);
}

fn write_queue(to: &mut Vec<u8>, queue: &QueueRange) {
    write_bytes(to, queue.topic.as_bytes());
    to.put_u32(queue.queue_id);
    [queue.offsets.start, queue.offsets.end].into_iter().for_each(|it| to.put_u64(it));
    to.put_u8(queue.packing as u8);
    [queue.blocks.start, queue.blocks.end].into_iter().for_each(|it| to.put_u32(it));
}

fn write_block(to: &mut Vec<u8>, block: &Block) {
    let Block { offsets, times, pack, at, len, crc, tags } = block;
    [offsets.start, offsets.end, times.0, times.1].into_iter().for_each(|it| to.put_u64(it));
    [pack, at, len, crc].into_iter().for_each(|it| to.put_u32(*it));
    to.put_u8(tags.as_ref().map_or(ANY_TAG, |tags| tags.len() as u8));
    let padded = tags.iter().flatten().copied().chain([0; TAGS_MAX]);
    padded.take(TAGS_MAX).for_each(|code| to.put_i64(code));
}

impl Entries {
    /// Returns the root and the pages of the index.
    pub(crate) fn encode(mut self, segment: Range<u64>, page_len: usize) -> [Bytes; 2] {
        self.queues.sort_by(|a, b| (&a.topic, a.queue_id).cmp(&(&b.topic, b.queue_id)));
        self.positions.sort_unstable();
        self.positions.dedup_by_key(|pair| *pair as u32);
        self.keys.sort_unstable();
        self.keys.dedup();
        let mut body = Vec::with_capacity(8 * (self.positions.len() + self.keys.len()));
        let queues = write_table(
            (&mut body, page_len),
            self.queues,
            |queue| queue_key(&queue.topic, queue.queue_id),
            write_queue,
        );
        let blocks = write_table(
            (&mut body, page_len),
            (0_u32..).zip(self.blocks),
            |(number, _)| number.to_be_bytes().to_vec(),
            |to, (_, block)| write_block(to, block),
        );
        let [positions, keys] = [self.positions, self.keys].map(|pairs| {
            let key_of = |pair: &u64| pair.to_be_bytes()[..4].to_vec();
            write_table((&mut body, page_len), pairs, key_of, |to, pair| to.put_u64(*pair))
        });
        let tables = [queues, blocks, positions, keys];
        [Root { segment, pack_lens: self.pack_lens, tables }.encode(), body.into()]
    }
}

/// The unread part of a root or a page.
struct Input<'a>(&'a [u8]);

impl<'a> Input<'a> {
    fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        let (first, rest) = self.0.split_first_chunk()?;
        self.0 = rest;
        Some(*first)
    }

    fn u32(&mut self) -> Option<u32> {
        self.array().map(u32::from_be_bytes)
    }

    fn u64(&mut self) -> Option<u64> {
        self.array().map(u64::from_be_bytes)
    }

    fn bytes(&mut self) -> Option<&'a [u8]> {
        let len = u16::from_be_bytes(self.array()?);
        let (first, rest) = self.0.split_at_checked(len.into())?;
        self.0 = rest;
        Some(first)
    }

    fn list<T>(&mut self, mut read: impl FnMut(&mut Self) -> Option<T>) -> Option<Vec<T>> {
        let count = self.u32()?;
        (0..count).map(|_| read(self)).collect()
    }
}

impl Root {
    fn encode(&self) -> Bytes {
        let mut to = MAGIC.to_vec();
        to.put_u32(VERSION);
        [self.segment.start, self.segment.end].into_iter().for_each(|it| to.put_u64(it));
        to.put_u32(self.pack_lens.len() as u32);
        self.pack_lens.iter().for_each(|len| to.put_u32(*len));
        for pages in &self.tables {
            to.put_u32(pages.len() as u32);
            for page in pages {
                write_bytes(&mut to, &page.first_key);
                to.put_u64(page.at);
                [page.len, page.crc].into_iter().for_each(|it| to.put_u32(it));
            }
        }
        to.put_u32(crc32fast::hash(&to));
        to.into()
    }

    /// Decodes the root of the segment that starts at `base`, or returns why it is invalid.
    pub(crate) fn decode(bytes: &[u8], base: u64) -> Result<Self, String> {
        let (fields, crc) = bytes.split_last_chunk().ok_or("its root is truncated")?;
        check_crc(fields, u32::from_be_bytes(*crc), "root")?;
        let mut input = Input(fields);
        match (input.array(), input.u32()) {
            (Some(MAGIC), Some(VERSION)) => {}
            (Some(MAGIC), Some(version)) => {
                return Err(format!("it has version {version}, and this broker reads {VERSION}"));
            }
            _ => return Err("it is not an index".into()),
        }
        match Self::decode_fields(input) {
            Some(root) if root.segment.start == base => Ok(root),
            Some(root) => Err(format!("it describes the segment at {}", root.segment.start)),
            None => Err("its root is malformed".into()),
        }
    }

    fn decode_fields(mut input: Input<'_>) -> Option<Self> {
        let (segment, pack_lens) = (input.u64()?..input.u64()?, input.list(Input::u32)?);
        let (mut tables, mut end) = (<[Vec<Page>; 4]>::default(), 0);
        for pages in &mut tables {
            *pages = input.list(|input| {
                let first_key = input.bytes()?.to_vec();
                // The pages are contiguous, so one request can read many of them.
                let (at, len) = (input.u64().filter(|at| *at == end)?, input.u32()?);
                end += u64::from(len);
                Some(Page { first_key, at, len, crc: input.u32()? })
            })?;
        }
        input.0.is_empty().then_some(Self { segment, pack_lens, tables })
    }

    pub(crate) fn pages(&self, table: Table) -> &[Page] {
        &self.tables[table as usize]
    }

    /// Returns the last page whose first key is at most `key`.
    pub(crate) fn page_of(&self, table: Table, key: &[u8]) -> Option<&Page> {
        let pages = self.pages(table);
        pages[..pages.partition_point(|page| &page.first_key[..] <= key)].last()
    }

    /// Returns the pages that can contain a key hash, whose entries may span several pages.
    pub(crate) fn pages_of_hash(&self, hash: u32) -> &[Page] {
        let (pages, key) = (self.pages(Table::Keys), &hash.to_be_bytes()[..]);
        let pages = &pages[..pages.partition_point(|page| &page.first_key[..] <= key)];
        &pages[pages.partition_point(|page| &page.first_key[..] < key).saturating_sub(1)..]
    }
}

pub(crate) fn check_crc(bytes: &[u8], crc: u32, what: &str) -> Result<(), String> {
    match crc32fast::hash(bytes) == crc {
        true => Ok(()),
        false => Err(format!("the CRC of a {what} does not match")),
    }
}

/// Returns the entries of a queue page that `selects` accepts, or `None` if the page is malformed.
pub(crate) fn decode_queues(
    page: &[u8],
    selects: impl Fn(&[u8], u32) -> bool,
) -> Option<Vec<QueueRange>> {
    let (mut input, mut queues) = (Input(page), Vec::new());
    while !input.0.is_empty() {
        let (topic, queue_id, offsets) = (input.bytes()?, input.u32()?, input.u64()?..input.u64()?);
        let packing = match input.array()? {
            [0] => Packing::Omitted,
            [1] => Packing::Partial,
            [2] => Packing::Complete,
            _ => return None,
        };
        let blocks = input.u32()?..input.u32()?;
        if selects(topic, queue_id) {
            let topic = str::from_utf8(topic).ok()?.to_owned();
            queues.push(QueueRange { topic, queue_id, offsets, packing, blocks });
        }
    }
    Some(queues)
}

/// Returns the entry at `index` of a block page, or `None` if there is no valid entry.
pub(crate) fn decode_block(page: &[u8], index: usize) -> Option<Block> {
    let mut input = Input(page.as_chunks::<BLOCK_LEN>().0.get(index)?);
    let (offsets, times) = (input.u64()?..input.u64()?, (input.u64()?, input.u64()?));
    let (pack, at, len, crc) = (input.u32()?, input.u32()?, input.u32()?, input.u32()?);
    let tags = match input.array()? {
        [ANY_TAG] => None,
        [count] => {
            let codes = (0..count).map(|_| input.array().map(i64::from_be_bytes));
            Some(codes.collect::<Option<_>>()?)
        }
    };
    Some(Block { offsets, times, pack, at, len, crc, tags })
}

/// Returns all entries of a block page, or `None` if the page is malformed.
pub(crate) fn decode_blocks(page: &[u8]) -> Option<Vec<Block>> {
    (0..page.len().div_ceil(BLOCK_LEN)).map(|index| decode_block(page, index)).collect()
}

/// Returns the keys and the block numbers in a page of positions or key hashes.
pub(crate) fn decode_pairs(page: &[u8]) -> impl Iterator<Item = (u32, u32)> {
    let pairs = page.as_chunks().0.iter().map(|bytes| u64::from_be_bytes(*bytes));
    pairs.map(|pair| ((pair >> 32) as u32, pair as u32))
}
