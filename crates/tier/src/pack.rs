//! Sorts the messages of one CommitLog segment into packs, and builds their index.
//!
//! A pack is the magic `HFTP`, a version, and blocks. A block contains consecutive records of one
//! queue, byte for byte as in the CommitLog. Its location and CRC are in the index.

use std::collections::VecDeque;
use std::ops::Range;

use bytes::Bytes;
use message::record::View;
use message::{property, tags_code_of};

use crate::index::{self, Block, Entries, Packing, QueueRange, TAGS_MAX};

const MAGIC: [u8; 4] = *b"HFTP";
const HEADER_LEN: usize = 8;

/// The maximum lengths of the parts of an upload. A longer record gets a block and a pack of its own.
#[derive(Clone, Copy)]
struct Lengths {
    pack: usize,
    block: usize,
    page: usize,
}

const LENGTHS: Lengths = Lengths { pack: 32 << 20, block: 1 << 20, page: index::PAGE_LEN };

/// Returns the unique key and the words of the `KEYS` property of a record.
pub fn keys_of<'a>(view: &View<'a>) -> impl Iterator<Item = &'a [u8]> + use<'a> {
    let [unique, words] = property::find_all(view.properties, [property::UNIQ_KEY, property::KEYS]);
    let words = words.into_iter().flat_map(|words| words.split(|byte| *byte == b' '));
    unique.into_iter().chain(words.filter(|word| !word.is_empty()))
}

/// Returns the tag code of a record, as its ConsumeQueue entry has it.
pub fn tags_code(view: &View<'_>) -> i64 {
    view.property(property::TAGS).map_or(0, tags_code_of)
}

/// The index of a segment whose packs are complete.
#[non_exhaustive]
pub struct PackedSegment {
    /// The parts of the index object. The first is the root.
    pub index: [Bytes; 2],
    /// The number of packs.
    pub packs: u32,
    /// The total length of the index and the packs.
    pub bytes: u64,
    /// The lowest and the highest store time of the packed messages, in ms.
    pub times: (u64, u64),
}

/// Packs one segment, queue by queue. It buffers about one pack.
pub struct PackWriter {
    segment: Range<u64>,
    lengths: Lengths,
    entries: Entries,
    /// The records of the open block, and its description.
    records: Vec<u8>,
    block: Block,
    /// The log offset after the last record of the open block.
    block_end: u64,
    /// The blocks of the open pack, and their total length.
    pack: (Vec<Bytes>, usize),
    closed: VecDeque<(u32, Vec<Bytes>)>,
}

impl PackWriter {
    /// Creates a writer for the segment with these log offsets.
    pub fn new(segment: Range<u64>) -> Self {
        let lengths = match runtime::buggify!("tier: packs, blocks and pages are small") {
            true => Lengths { pack: 16 << 10, block: 1 << 10, page: 200 },
            false => LENGTHS,
        };
        Self::with_lengths(segment, lengths)
    }

    fn with_lengths(segment: Range<u64>, lengths: Lengths) -> Self {
        let (entries, records, block, pack, closed) = Default::default();
        Self { segment, lengths, entries, records, block, block_end: 0, pack, closed }
    }

    /// Adds the next record of the current queue. `view` must describe `record`.
    pub fn add(&mut self, view: &View<'_>, record: &[u8]) {
        if self.records.len() + record.len() > self.lengths.block {
            self.close_block();
        }
        let (number, time) = (self.entries.blocks.len() as u32, view.store_timestamp);
        let (offset, position) = (view.queue_offset.0, view.physical_offset.0);
        if self.records.is_empty() {
            let (offsets, tags) = (offset..offset, Some(Vec::new()));
            self.block = Block { offsets, times: (time, time), tags, ..Block::default() };
        }
        if self.records.is_empty() || self.block_end != position {
            let key = index::position_key(&self.segment, position);
            self.entries.positions.push(index::pair(key, number));
        }
        let hashes = keys_of(view).map(|key| index::key_hash(view.topic, key));
        self.entries.keys.extend(hashes.map(|hash| index::pair(hash, number)));
        let (block, code) = (&mut self.block, tags_code(view));
        block.offsets.end = offset + 1;
        block.times = (block.times.0.min(time), block.times.1.max(time));
        if let Some(tags) = block.tags.as_mut().filter(|tags| !tags.contains(&code)) {
            tags.push(code);
        }
        block.tags.take_if(|tags| tags.len() > TAGS_MAX);
        self.block_end = position + record.len() as u64;
        self.records.extend_from_slice(record);
    }

    /// Assigns the records since the last call to a queue, whose part of the segment is `offsets`.
    pub fn end_queue(&mut self, topic: &str, queue_id: u32, offsets: Range<u64>, packing: Packing) {
        self.close_block();
        let first = self.entries.queues.last().map_or(0, |queue| queue.blocks.end);
        let (topic, blocks) = (topic.to_owned(), first..self.entries.blocks.len() as u32);
        self.entries.queues.push(QueueRange { topic, queue_id, offsets, packing, blocks });
    }

    /// Closes the open pack after a queue, so that later queues can expire independently.
    pub fn end_pack(&mut self) {
        let (mut parts, len) = std::mem::take(&mut self.pack);
        if !parts.is_empty() {
            parts.insert(0, [MAGIC, index::VERSION.to_be_bytes()].concat().into());
            self.closed.push_back((self.entries.pack_lens.len() as u32, parts));
            self.entries.pack_lens.push((HEADER_LEN + len) as u32);
        }
    }

    /// Removes the number and the contents of the oldest closed pack.
    pub fn take_pack(&mut self) -> Option<(u32, Vec<Bytes>)> {
        self.closed.pop_front()
    }

    /// Returns the index, or `None` if no record was added. Call [`PackWriter::end_pack`] first.
    pub fn finish(self) -> Option<PackedSegment> {
        let Entries { blocks, pack_lens, .. } = &self.entries;
        let times = blocks.iter().map(|it| it.times).reduce(|a, b| (a.0.min(b.0), a.1.max(b.1)))?;
        let (packs, packed) =
            (pack_lens.len() as u32, pack_lens.iter().map(|len| u64::from(*len)).sum::<u64>());
        let index = self.entries.encode(self.segment, self.lengths.page);
        let bytes = packed + (index[0].len() + index[1].len()) as u64;
        Some(PackedSegment { index, packs, bytes, times })
    }

    fn close_block(&mut self) {
        if self.records.is_empty() {
            return;
        }
        if HEADER_LEN + self.pack.1 + self.records.len() > self.lengths.pack {
            self.end_pack();
        }
        self.entries.blocks.push(Block {
            pack: self.entries.pack_lens.len() as u32,
            at: (HEADER_LEN + self.pack.1) as u32,
            len: self.records.len() as u32,
            crc: crc32fast::hash(&self.records),
            ..std::mem::take(&mut self.block)
        });
        self.pack.1 += self.records.len();
        self.pack.0.push(Bytes::copy_from_slice(&self.records));
        self.records.clear();
    }
}

#[cfg(test)]
mod tests {
    use message::record::{Fields, body_crc, views};
    use message::{PhysicalOffset, QueueOffset, SysFlag};
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;
    use crate::index::{Page, Root, Table};

    const BASE: u64 = 1 << 33;
    const SMALL: Lengths = Lengths { pack: 2_000, block: 600, page: 24 };
    const QUEUES: [(&str, u32); 4] = [("Topic", 256), ("Topic", 1), ("A", 0), ("Top", 2)];

    /// Returns the log for messages that are given as a queue, a body length and a key.
    fn log_of(messages: &[(usize, usize, u8)]) -> Vec<u8> {
        let (mut log, mut ends) = (Vec::new(), [7; QUEUES.len()]);
        for (queue, len, key) in messages.iter().copied() {
            let (host, body) = (([10, 0, 0, 1], 1).into(), vec![key; len]);
            let properties = format!("KEYS\u{1}all k{key}\u{2}TAGS\u{1}t{key}\u{2}");
            let fields = Fields {
                queue_id: QUEUES[queue].1,
                flag: 0,
                queue_offset: QueueOffset(ends[queue]),
                physical_offset: PhysicalOffset(BASE + log.len() as u64),
                sys_flag: SysFlag::default(),
                born_timestamp: 1,
                born_host: host,
                store_timestamp: len as u64,
                store_host: host,
                reconsume_times: 0,
                prepared_transaction_offset: PhysicalOffset(0),
                body_crc: body_crc(&body),
                body: &body,
                topic: QUEUES[queue].0,
                properties: &[properties.as_bytes()],
            };
            log.extend(fields.encode());
            ends[queue] += 1;
        }
        log
    }

    fn pack(log: &[u8], segment_len: u64) -> (PackedSegment, Vec<Vec<u8>>) {
        let mut writer = PackWriter::with_lengths(BASE..BASE + segment_len, SMALL);
        for queue in QUEUES {
            let records = views(log).map(Result::unwrap);
            let own: Vec<_> = records.filter(|(it, _)| (it.topic, it.queue_id) == queue).collect();
            own.iter().for_each(|(view, record)| writer.add(view, record));
            writer.end_queue(queue.0, queue.1, 7..7 + own.len() as u64, Packing::Complete);
        }
        writer.end_pack();
        let packs = std::iter::from_fn(|| writer.take_pack()).map(|it| it.1.concat()).collect();
        (writer.finish().unwrap(), packs)
    }

    proptest! {
        #![proptest_config(ProptestConfig {
            cases: 32,
            rng_seed: RngSeed::Fixed(1),
            failure_persistence: None,
            ..ProptestConfig::default()
        })]

        #[test]
        fn every_record_is_found_by_offset_position_and_key(
            messages in prop::collection::vec((0..4_usize, 0..900_usize, 0..9_u8), 1..60),
            segment_len in prop::sample::select(vec![1_u64 << 20, 9 << 32]),
        ) {
            let log = log_of(&messages);
            let (PackedSegment { index: [root, body], bytes, .. }, packs) = pack(&log, segment_len);
            prop_assert_eq!(bytes as usize, root.len() + body.len() + packs.concat().len());
            prop_assert!(packs.iter().all(|pack| pack.len() <= SMALL.pack));
            let root = Root::decode(&root, BASE).unwrap();
            let read = |page: &Page| {
                let bytes = body.slice(page.at as usize..page.at as usize + page.len as usize);
                index::check_crc(&bytes, page.crc, "page").map(|()| bytes).unwrap()
            };
            let pages = root.pages(Table::Blocks).iter();
            let blocks: Vec<_> = pages.flat_map(|it| index::decode_blocks(&read(it)).unwrap()).collect();
            for (view, record) in views(&log).map(Result::unwrap) {
                let key = index::position_key(&root.segment, view.physical_offset.0);
                let page = read(root.page_of(Table::Positions, &key.to_be_bytes()).unwrap());
                let (_, number) = index::decode_pairs(&page).take_while(|it| it.0 <= key).last().unwrap();
                let block = &blocks[number as usize];
                let records = &packs[block.pack as usize][block.at as usize..][..block.len as usize];
                prop_assert_eq!(index::check_crc(records, block.crc, "block"), Ok(()));
                prop_assert!(views(records).any(|it| it.unwrap().1 == record));
                prop_assert!(block.offsets.contains(&view.queue_offset.0));
                prop_assert!((block.times.0..=block.times.1).contains(&view.store_timestamp));
                prop_assert!(block.may_match(|code| code == tags_code(&view)));

                let key = index::queue_key(view.topic, view.queue_id);
                let page = read(root.page_of(Table::Queues, &key).unwrap());
                let is_own = |topic: &[u8], id| (topic, id) == (view.topic.as_bytes(), view.queue_id);
                prop_assert!(index::decode_queues(&page, is_own).unwrap()[0].blocks.contains(&number));

                for hash in keys_of(&view).map(|key| index::key_hash(view.topic, key)) {
                    let has_entry = |it: &Page| index::decode_pairs(&read(it)).any(|it| it == (hash, number));
                    prop_assert!(root.pages_of_hash(hash).iter().any(has_entry));
                }
            }
        }

        #[test]
        fn malformed_roots_and_pages_never_panic(at in 0..400_usize, byte: u8, len in 0..400_usize) {
            let [root, body] = pack(&log_of(&[(0, 5, 1), (2, 700, 2)]), 1 << 20).0.index;
            let [mut root, page] = [&root[..root.len() - 4], &body[..]].map(|bytes| {
                let mut bytes = bytes.to_vec();
                bytes.get_mut(at).into_iter().for_each(|it| *it = byte);
                bytes.truncate(len.max(at));
                bytes
            });
            root.extend(crc32fast::hash(&root).to_be_bytes());
            let decoded = Root::decode(&root, BASE);
            prop_assert!(decoded.iter().all(|root| root.segment.start == BASE));
            let queues = index::decode_queues(&page, |_, _| true).unwrap_or_default();
            let blocks = index::decode_blocks(&page).unwrap_or_default();
            prop_assert!(queues.len().max(blocks.len()) <= page.len() / 31);
        }
    }

    #[test]
    fn changed_misplaced_and_newer_roots_are_rejected() {
        let [root, _] = pack(&log_of(&[(0, 5, 1)]), 1 << 20).0.index;
        for at in 0..root.len() {
            let mut changed = root.to_vec();
            changed[at] ^= 1;
            assert!(
                Root::decode(&changed, BASE).is_err() && Root::decode(&root[..at], BASE).is_err()
            );
        }
        assert!(Root::decode(&root, 0).unwrap_err().contains("describes the segment at"));
        let mut newer = root[..root.len() - 4].to_vec();
        newer[7] = 2;
        newer.extend(crc32fast::hash(&newer).to_be_bytes());
        assert!(Root::decode(&newer, BASE).unwrap_err().contains("version 2"));
    }
}
