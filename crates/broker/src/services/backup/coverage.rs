//! Tracks which parts of the log are in the bucket.

use std::ops::Range;

/// A set of log offsets, as sorted ranges that neither overlap nor touch.
#[derive(Default)]
pub(super) struct Coverage(Vec<Range<u64>>);

impl Coverage {
    pub(super) fn add(&mut self, range: Range<u64>) {
        let first = self.0.partition_point(|it| it.end < range.start);
        let after = self.0.partition_point(|it| it.start <= range.end);
        let touched = self.0.drain(first..after);
        let merged = touched.fold(range, |all, it| all.start.min(it.start)..all.end.max(it.end));
        self.0.insert(first, merged);
    }

    /// Returns the first offset from `from` on that is not covered.
    pub(super) fn reach(&self, from: u64) -> u64 {
        self.0.iter().find(|it| it.contains(&from)).map_or(from, |it| it.end)
    }
}

impl FromIterator<tier::ChunkKey> for Coverage {
    fn from_iter<I: IntoIterator<Item = tier::ChunkKey>>(chunks: I) -> Self {
        let mut coverage = Self::default();
        chunks.into_iter().for_each(|chunk| coverage.add(chunk.from..chunk.to));
        coverage
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn filling_a_gap_joins_its_neighbours() {
        let mut coverage = Coverage::default();
        [20..30, 0..10, 5..8, 40..50].into_iter().for_each(|range| coverage.add(range));
        assert_eq!([0, 10, 25].map(|from| coverage.reach(from)), [10, 10, 30]);
        coverage.add(10..22);
        assert_eq!([0, 35, 40].map(|from| coverage.reach(from)), [30, 35, 50]);
    }
}
