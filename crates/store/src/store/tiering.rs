//! The operations with which the broker moves closed segments to a bucket.

use std::io;
use std::ops::Range;
use std::time::Duration;

use super::Store;
use crate::consume_queue::QueueHandle;
use crate::queue_boundary::verified_first_at;

impl Store {
    /// Makes retention delete only the segments that a leader has released, even on a full disk. With
    /// `local_time`, segments are selected at that age and at any hour. Only the first call has an
    /// effect.
    pub fn set_tiered(&self, local_time: Option<Duration>) {
        self.0.cleaner.state.tier.get_or_init(|| local_time);
    }

    /// Keeps the records that [`Store::each_newest`] reads on the disk, instead of moving them to a
    /// bucket. Has no effect without a bucket.
    pub fn keep_newest_local(&self, age: Duration, len_max: u64) {
        *self.0.cleaner.state.newest_local.lock() = Some((age, len_max));
    }

    /// Returns the log offsets of the segments whose records are all durable, visible and
    /// dispatched, oldest first. A range includes any lost file that follows its segment.
    pub fn closed_segments(&self) -> Vec<Range<u64>> {
        let marks = [self.flushed(), self.visible(), self.dispatched()];
        let end = marks.iter().map(|mark| mark.reached()).min().unwrap_or(0);
        let segments = self.0.log.segments.all();
        let ranges = segments.windows(2).map(|pair| pair[0].base..pair[1].base);
        ranges.take_while(|range| range.end <= end).collect()
    }

    /// Returns the queue offsets of the stored messages whose records start in `range` of the log.
    /// If there are none, returns an empty range at the offset that the queue had reached there.
    ///
    /// # Errors
    /// Returns an error if the ConsumeQueue cannot be read.
    pub async fn offsets_in(
        &self,
        queue: &QueueHandle,
        range: Range<u64>,
    ) -> io::Result<Range<u64>> {
        // The packer omits every other message, so a corrupt entry must not shift these offsets.
        let (log, queue) = (&self.0.log, queue.queue());
        let end = verified_first_at(log, queue, range.end, queue.end()).await?;
        let start = match range.is_empty() {
            true => end,
            false => verified_first_at(log, queue, range.start, end).await?,
        };
        // A queue that continues at the offset of another replica has no entry before that offset.
        let min = queue.min_offset();
        Ok(start.max(min)..end.max(min))
    }

    /// Starts a cleaning pass, because a postponed release has become possible.
    pub fn wake_cleaner(&self) {
        self.0.cleaner.wake();
    }
}
