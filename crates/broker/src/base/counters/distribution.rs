//! A histogram of integer values with fixed buckets.

/// The number of values in each bucket, and their sum.
#[derive(Clone, Debug)]
pub(crate) struct Distribution {
    /// The inclusive upper bounds of all buckets but the last.
    pub(crate) bounds: &'static [u64],
    pub(crate) counts: Vec<u64>,
    pub(crate) sum: u64,
}

impl Distribution {
    pub(crate) fn new(bounds: &'static [u64]) -> Self {
        Self { bounds, counts: vec![0; bounds.len() + 1], sum: 0 }
    }

    /// Records `count` occurrences of `value`.
    pub(crate) fn record(&mut self, value: u64, count: u64) {
        self.counts[self.bounds.partition_point(|bound| *bound < value)] += count;
        self.sum = self.sum.saturating_add(value.saturating_mul(count));
    }

    /// Adds the values of `other`, which must have the same bounds.
    pub(crate) fn merge(&mut self, other: &Self) {
        self.counts.iter_mut().zip(&other.counts).for_each(|(own, other)| *own += other);
        self.sum = self.sum.saturating_add(other.sum);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn upper_bounds_are_inclusive() {
        let mut values = Distribution::new(&[10, 20]);
        values.record(10, 2);
        values.record(21, 1);
        values.merge(&values.clone());
        assert_eq!((values.counts, values.sum), (vec![4, 0, 2], 82));
    }
}
