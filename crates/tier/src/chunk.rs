//! The format of a chunk, which is a contiguous range of one CommitLog segment.
//!
//! ```text
//! "HFLC"  version: u8  kind: u8  from: u64  to: u64  log bytes  CRC-32: u32
//! ```
//!
//! Numbers are big-endian. Kind 0 has whole records. Kind 1 has no log bytes, and stands for a
//! corrupt range that the broker has skipped.

use bytes::{BufMut, Bytes};

use crate::keys::ChunkKey;

/// The maximum number of log bytes in a chunk, unless its only record is larger.
pub const LEN_MAX: u64 = 16 << 20;

const MAGIC: &[u8; 4] = b"HFLC";
const VERSION: u8 = 1;
const HEADER_LEN: usize = 22;

/// Collects the records of a chunk.
#[derive(Default)]
pub struct Builder {
    parts: Vec<Bytes>,
    checksum: crc32fast::Hasher,
}

impl Builder {
    /// Adds the next records. They are copied, so that a slow upload keeps no segment mapped.
    pub fn push(&mut self, records: &[u8]) {
        let copy = Bytes::copy_from_slice(records);
        self.checksum.update(&copy);
        self.parts.push(copy);
    }

    /// Returns the parts of the object. Without records, the chunk stands for a corrupt range.
    pub fn finish(self, key: &ChunkKey) -> Vec<Bytes> {
        let header = header(key, self.parts.is_empty());
        let mut checksum = crc32fast::Hasher::new();
        checksum.update(&header);
        checksum.combine(&self.checksum);
        let trailer = Bytes::copy_from_slice(&checksum.finalize().to_be_bytes());
        [header.into()].into_iter().chain(self.parts).chain([trailer]).collect()
    }
}

fn header(key: &ChunkKey, is_corrupt_range: bool) -> Vec<u8> {
    let mut header = MAGIC.to_vec();
    header.extend([VERSION, u8::from(is_corrupt_range)]);
    header.put_u64(key.from);
    header.put_u64(key.to);
    header
}

/// Returns the records of a chunk, or `None` if it stands for a corrupt range.
///
/// # Errors
/// Returns the cause if the object is invalid or belongs to another key.
pub fn decode(key: &ChunkKey, object: &Bytes) -> Result<Option<Bytes>, String> {
    let contents = verify(object, MAGIC, VERSION)?;
    [false, true]
        .into_iter()
        .find(|is_corrupt_range| contents.starts_with(&header(key, *is_corrupt_range)))
        .map(|is_corrupt_range| (!is_corrupt_range).then(|| contents.slice(HEADER_LEN..)))
        .ok_or_else(|| "its header does not match its key".to_owned())
}

/// Checks the magic number, the version and the trailing checksum, and removes that checksum.
pub(crate) fn verify(object: &Bytes, magic: &[u8; 4], version: u8) -> Result<Bytes, String> {
    let (contents, checksum) = object.split_last_chunk::<4>().ok_or("it is truncated")?;
    if crc32fast::hash(contents) != u32::from_be_bytes(*checksum) {
        return Err("its checksum does not match".into());
    }
    match contents.strip_prefix(magic).and_then(<[u8]>::first) {
        Some(found) if *found == version => Ok(object.slice(..contents.len())),
        Some(found) => Err(format!("it has format version {found}; use a newer hotfire")),
        None => Err("it has another format".into()),
    }
}

/// Returns the chunks that continue the log from `from` without a gap. `chunks` must be sorted.
/// A returned chunk can overlap its predecessor.
pub fn chain(chunks: &[ChunkKey], from: u64) -> Vec<ChunkKey> {
    let (mut chain, mut reached, mut rest) = (Vec::new(), from, chunks);
    loop {
        let (candidates, later) = rest.split_at(rest.partition_point(|it| it.from <= reached));
        let longest = candidates.iter().max_by_key(|it| it.to).filter(|it| it.to > reached);
        let Some(longest) = longest else { return chain };
        chain.push(*longest);
        (reached, rest) = (longest.to, later);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::keys::{StoreId, WriterId};

    fn key(from: u64, to: u64) -> ChunkKey {
        ChunkKey { store: StoreId(1), from, to, writer: WriterId { epoch: 1, writer: 2 } }
    }

    fn encode(parts: &[&[u8]]) -> Bytes {
        let mut builder = Builder::default();
        parts.iter().for_each(|part| builder.push(part));
        builder.finish(&key(5, 9)).concat().into()
    }

    #[test]
    fn bytes_do_not_depend_on_how_the_log_was_read() {
        assert_eq!(encode(&[b"ab", b"cd"]), encode(&[b"abcd"]));
        assert_eq!(decode(&key(5, 9), &encode(&[b"ab", b"cd"])), Ok(Some("abcd".into())));
        assert_eq!(decode(&key(5, 9), &encode(&[])), Ok(None));
    }

    #[test]
    fn changed_truncated_and_misplaced_objects_are_rejected() {
        let object = encode(&[b"abcd"]);
        for at in 0..object.len() {
            let mut changed = object.to_vec();
            changed[at] ^= 1;
            assert!(decode(&key(5, 9), &changed.into()).is_err(), "byte {at}");
            assert!(decode(&key(5, 9), &object.slice(..at)).is_err(), "length {at}");
        }
        assert!(decode(&key(4, 9), &object).is_err());
    }

    #[test]
    fn a_chain_crosses_overlaps_and_ends_at_the_first_gap() {
        let chunks = [key(0, 4), key(0, 10), key(4, 12), key(12, 20), key(21, 30)];
        assert_eq!(chain(&chunks, 0), [key(0, 10), key(4, 12), key(12, 20)]);
        assert_eq!([12, 20, 21].map(|from| chain(&chunks, from).len()), [1, 0, 1]);
    }
}
