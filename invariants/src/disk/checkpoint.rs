//! Decodes the checkpoint file: RocketMQ's three timestamps, followed by hotfire's durability mark.

use super::crc;
use super::image::{DiskImage, number};

/// The byte offset of the durability mark in the file.
const MARK_AT: usize = 64;
/// The magic bytes of the durability mark, without the version digit.
const MAGIC: &[u8] = b"hotfire";
/// The number of queue entries in a mark that makes the next startup rebuild the queues.
const REBUILDING: u64 = u64::MAX;

/// The decoded contents of a checkpoint file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Checkpoint {
    /// The store timestamp of the last checkpointed CommitLog record, in ms.
    pub physic_ms: u64,
    /// The store timestamp up to which the ConsumeQueues are checkpointed, in ms.
    pub logics_ms: u64,
    /// The store timestamp up to which the index is checkpointed, in ms.
    pub index_ms: u64,
    /// The log offset below which the log is durable, or `None` without a valid mark.
    pub durable_to: Option<u64>,
    /// Whether the queues are durable below that offset too. They are not during their rebuild.
    pub covers_queues: bool,
    /// The later log offset below which only the log is durable, if the file has one.
    pub committed_to: Option<u64>,
    /// A description of the corruption, if the mark is corrupt.
    pub damage: Option<String>,
}

/// Decodes the checkpoint of a disk. Returns `None` if the file is missing or empty.
pub(super) fn read(image: &DiskImage) -> Option<Checkpoint> {
    let is_it = |path: &&String| path.rsplit('/').next() == Some("checkpoint");
    let page = &image[image.keys().find(is_it)?];
    let mut checkpoint = Checkpoint {
        physic_ms: number::<8>(page, 0)?,
        logics_ms: number::<8>(page, 8)?,
        index_ms: number::<8>(page, 16)?,
        ..Checkpoint::default()
    };
    if page.get(MARK_AT..MARK_AT + MAGIC.len()) == Some(MAGIC) {
        // The version determines the length of the mark. The checksum covers all bytes before it.
        let crc_at = match page[MARK_AT + MAGIC.len()] {
            b'1' => MARK_AT + 24,
            _ => MARK_AT + 40,
        };
        let sum = page.get(..crc_at).map(|covered| u64::from(crc::of(covered)));
        if sum.is_some() && sum == number::<4>(page, crc_at) {
            checkpoint.durable_to = number::<8>(page, MARK_AT + 8);
            checkpoint.covers_queues = number::<8>(page, MARK_AT + 16) != Some(REBUILDING);
            let sum = page.get(MARK_AT + 44..MARK_AT + 52).map(|field| u64::from(crc::of(field)));
            checkpoint.committed_to =
                number::<8>(page, MARK_AT + 44).filter(|_| sum == number::<4>(page, MARK_AT + 52));
        } else {
            checkpoint.damage = Some("the durability mark has a checksum mismatch".to_owned());
        }
    }
    Some(checkpoint)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a checkpoint page with the given magic and a checksum of the bytes before `crc_at`.
    fn page(magic: &[u8], crc_at: usize) -> Vec<u8> {
        let mut page = vec![0; 4096];
        page[..8].copy_from_slice(&7u64.to_be_bytes());
        page[MARK_AT..MARK_AT + 8].copy_from_slice(magic);
        page[MARK_AT + 8..MARK_AT + 16].copy_from_slice(&99u64.to_be_bytes());
        let sum = crc::of(&page[..crc_at]);
        page[crc_at..crc_at + 4].copy_from_slice(&sum.to_be_bytes());
        page
    }

    fn read_page(page: Vec<u8>) -> Option<Checkpoint> {
        read(&DiskImage::from([("store/checkpoint".to_owned(), page.into())]))
    }

    #[test]
    fn both_versions_decode_and_a_rocketmq_page_has_no_mark() {
        for (magic, crc_at) in [(b"hotfire1", 88), (b"hotfire2", 104)] {
            let whole = read_page(page(magic, crc_at)).unwrap();
            assert_eq!((whole.physic_ms, whole.durable_to), (7, Some(99)));
            let mut torn = page(magic, crc_at);
            torn[79] ^= 1;
            let torn = read_page(torn).unwrap();
            assert!(torn.durable_to.is_none() && torn.damage.is_some());
        }
        assert_eq!(read_page(vec![0; 4096]), Some(Checkpoint::default()));
        assert_eq!(read_page(Vec::new()), None);
    }
}
