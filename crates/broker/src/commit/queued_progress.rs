//! Batches the progress of consumers after a lost tail, which changes with every commit.

use std::collections::BTreeMap;

use state::{Change, Progress, QueueKey, TailChange, change};
use store::AppendError;

/// The progress that is not in the log yet. Its order relative to other changes does not matter.
#[derive(Default)]
pub(super) struct QueuedProgress(BTreeMap<QueueKey, Queued>);

struct Queued {
    progress: Progress,
    /// True if the progress replaces a higher end in the state.
    is_lower: bool,
}

impl Queued {
    /// Returns the entries of a record. The state lowers only an unlimited end, in every version.
    fn entries(&self) -> impl Iterator<Item = Progress> {
        let unlimited = Progress::new(self.progress.loss, Progress::UNLIMITED);
        self.is_lower.then_some(unlimited).into_iter().chain([self.progress])
    }
}

impl QueuedProgress {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn insert(&mut self, consumer: QueueKey, progress: Progress) {
        self.0.entry(consumer).or_insert(Queued { progress, is_lower: false }).progress = progress;
    }

    /// Queues a progress that replaces a higher end.
    pub(super) fn lower(&mut self, consumer: QueueKey, progress: Progress) {
        self.0.insert(consumer, Queued { progress, is_lower: true });
    }

    /// Passes record bodies of up to `len_max` bytes to `append`. Keeps the rest after an error.
    pub(super) fn drain(
        &mut self,
        len_max: usize,
        append: impl Fn(&[u8]) -> Result<u64, AppendError>,
    ) -> Result<(), AppendError> {
        let mut count = self.0.len();
        while !self.is_empty() {
            let batch = self.0.iter().take(count);
            let mut consumers = Vec::new();
            for (consumer, queued) in batch {
                consumers.extend(queued.entries().map(|progress| (consumer.clone(), progress)));
            }
            let resume = Change::LostTail(TailChange::Resume { consumers });
            let (body, _) = change::encode([&resume], len_max);
            if body.len() > len_max && count > 1 {
                count /= 2;
                continue;
            }
            append(&body)?;
            for _ in 0..count {
                self.0.pop_first();
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use super::*;

    #[test]
    fn every_consumer_is_appended_once_in_records_that_fit() {
        let mut queued = QueuedProgress::default();
        (0..101).for_each(|id| queued.insert(("T@g".into(), id), Progress::new(1, 5)));
        assert!(queued.drain(500, |_| Err(AppendError::SegmentNotReady)).is_err());
        let ids = RefCell::new(Vec::new());
        let append = |body: &[u8]| {
            assert!(body.len() <= 500);
            if let [Change::LostTail(TailChange::Resume { consumers })] =
                &change::decode(body).unwrap()[..]
            {
                ids.borrow_mut().extend(consumers.iter().map(|(consumer, _)| consumer.1));
            }
            Ok(0)
        };
        queued.drain(500, append).unwrap();
        assert_eq!(ids.into_inner(), Vec::from_iter(0..101));
    }
}
