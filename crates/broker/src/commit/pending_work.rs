//! The step that precedes retention, so that the services that delete need not know POP.

use std::collections::BTreeMap;
use std::ops::Range;

use runtime::Boxed;

use crate::base::Refusal;

/// The owner of delivered messages that are neither acknowledged nor dead letters yet.
pub(crate) trait PendingWork: Send + Sync {
    /// Prepares the expiry of a queue's messages before offset `end`. Returns the offset before which
    /// they may expire, which is lower while a group still processes one of them.
    fn prepare_expiry<'a>(
        &'a self,
        topic: &'a str,
        queue_id: u32,
        end: u64,
    ) -> Boxed<'a, Result<u64, Refusal>>;

    /// Prepares the deletion of the segments before log offset `end`.
    fn prepare_release(&self, end: u64) -> Boxed<'_, Result<(), Refusal>>;
}

impl dyn PendingWork {
    /// Prepares the expiry of a topic's offsets, by queue ID, and removes those that must remain.
    /// Returns false if it removed any.
    pub(crate) async fn limit_expiry(
        &self,
        topic: &str,
        expired: &mut BTreeMap<u32, Range<u64>>,
    ) -> bool {
        let mut is_complete = true;
        for (queue_id, offsets) in expired.iter_mut() {
            let prepared = self.prepare_expiry(topic, *queue_id, offsets.end).await;
            let end = prepared.unwrap_or_else(|refusal| {
                let cause = refusal.remark;
                tracing::warn!(
                    topic,
                    queue_id,
                    cause,
                    "failed to end POP leases; expiry is postponed"
                );
                offsets.start
            });
            is_complete &= end == offsets.end;
            offsets.end = end;
        }
        expired.retain(|_, offsets| offsets.start < offsets.end);
        is_complete
    }
}
