//! The manifest of the delay index. It lists the live runs, how many entries were taken from each,
//! and the log offset that this state corresponds to. It is replaced atomically, and runs that it
//! does not list are ignored.
//!
//! ```text
//! "hfdelay1" 8 │ position 8 │ next run 8 │ runs 8 │ single entries 8 │ done 8
//!               (position 0: rebuild the index from the log; see `for_rebuild`)
//! each run:     number 8 │ entries 8 │ taken 8
//! each entry:   due in ms 6 │ kind 2 │ offset 8
//! each done:    offset 8
//! each skipped: start 8 │ end 8                                      (older versions ignore these)
//! CRC of all preceding bytes 4                                       (big-endian)
//! ```

use std::ops::Range;

use bytes::Buf;

use super::entry::Entry;

const MAGIC: [u8; 8] = *b"hfdelay1";

/// The state of the delay index at one dispatch position.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Manifest {
    /// The end offset of the last record applied to the index.
    pub(super) position: u64,
    /// The number of the next run to be created.
    pub(super) next_run: u64,
    pub(super) runs: Vec<RunMark>,
    /// The entries that are not in any run.
    pub(super) loose: Vec<Entry>,
    /// The log offsets of entries that are done but have not been dropped yet.
    pub(super) done: Vec<u64>,
    /// The corrupt log ranges before `position` whose records have not been applied. A saved
    /// manifest also lists the range before the start of the log.
    pub(super) skipped: Vec<Range<u64>>,
}

/// A run's number, its length, and the number of entries taken from it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct RunMark {
    pub(super) number: u64,
    pub(super) len: u64,
    pub(super) head: u64,
}

impl Manifest {
    /// Creates a manifest that makes the next startup rebuild the index from the log. `noted_to` is
    /// the log's end offset for which the external offset tables were valid, or `u64::MAX` if
    /// unknown. It is stored in `next_run`.
    pub(super) fn for_rebuild(noted_to: u64) -> Self {
        Self { next_run: noted_to, ..Self::default() }
    }

    /// Returns true if this manifest was written for a log that extended beyond `end`.
    pub(super) fn is_of_truncated_log(&self, end: u64) -> bool {
        let noted_to = if self.position == 0 { self.next_run } else { self.position };
        noted_to > end
    }

    /// Returns true if every skipped range that ends after `log_start` is still `quarantined`.
    /// Otherwise, the index lacks the messages of a repaired range or a returned segment.
    pub(super) fn skips_only(&self, quarantined: &[Range<u64>], log_start: u64) -> bool {
        self.skipped.iter().filter(|skipped| skipped.end > log_start).all(|skipped| {
            let start = skipped.start.max(log_start);
            quarantined.iter().any(|range| range.start <= start && skipped.end <= range.end)
        })
    }

    /// Resets `next_run` to 0 if [`Manifest::for_rebuild`] used it to store a log offset.
    pub(super) fn numbered(self) -> Self {
        let next_run = if self.position == 0 { 0 } else { self.next_run };
        Self { next_run, ..self }
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let counts = [self.runs.len(), self.loose.len(), self.done.len()].map(|len| len as u64);
        let runs = self.runs.iter().flat_map(|run| [run.number, run.len, run.head]);
        let words = [self.position, self.next_run].into_iter().chain(counts).chain(runs);
        let mut bytes = MAGIC.to_vec();
        words.for_each(|word| bytes.extend_from_slice(&word.to_be_bytes()));
        self.loose.iter().for_each(|entry| bytes.extend_from_slice(&entry.encode()));
        self.done.iter().for_each(|offset| bytes.extend_from_slice(&offset.to_be_bytes()));
        let bounds = self.skipped.iter().flat_map(|range| [range.start, range.end]);
        bounds.for_each(|offset| bytes.extend_from_slice(&offset.to_be_bytes()));
        let crc = crc32fast::hash(&bytes);
        bytes.extend_from_slice(&crc.to_be_bytes());
        bytes
    }

    /// Decodes a manifest. Returns `None` if it is corrupt.
    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        let (content, crc) = bytes.split_last_chunk::<4>()?;
        let mut rest = content.strip_prefix(&MAGIC)?;
        if crc32fast::hash(content).to_be_bytes() != *crc {
            return None;
        }
        let mut word = || rest.try_get_u64().ok();
        let (position, next_run) = (word()?, word()?);
        let (runs, loose, done) = (word()?, word()?, word()?);
        let mut manifest = Self { position, next_run, ..Self::default() };
        for _ in 0..runs {
            manifest.runs.push(RunMark { number: word()?, len: word()?, head: word()? });
        }
        for _ in 0..loose {
            let halves = [word()?.to_be_bytes(), word()?.to_be_bytes()];
            manifest.loose.push(Entry::decode(halves.as_flattened().first_chunk()?));
        }
        for _ in 0..done {
            manifest.done.push(word()?);
        }
        while let Some(start) = word() {
            manifest.skipped.push(start..word()?);
        }
        Some(manifest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn manifest_round_trips_and_corruption_is_detected() {
        let manifest = Manifest {
            position: 7 << 40,
            next_run: 3,
            runs: vec![RunMark { number: 2, len: 1000, head: 17 }],
            loose: vec![Entry { due_ms: 1_800_000_000_123, physical: 1 << 50, kind: 18 }],
            done: vec![5, 6],
            skipped: vec![10..20, 30..40],
        };
        let bytes = manifest.encode();
        assert_eq!(Manifest::decode(&bytes).as_ref(), Some(&manifest));
        for at in 0..bytes.len() {
            let mut corrupt = bytes.clone();
            corrupt[at] ^= 4;
            assert_eq!(Manifest::decode(&corrupt), None, "byte {at}");
            assert_eq!(Manifest::decode(&bytes[..at]), None, "torn at {at}");
        }
    }
}
