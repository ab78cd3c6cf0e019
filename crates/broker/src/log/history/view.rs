//! The view of a replica's queues across both tiers, and their first offsets.

use std::time::Duration;

use message::{QueueOffset, topic};
use runtime::Monotonic;
use state::TierSegment;
use store::QueueHandle;
use tier::{DeferredReads, ErrorKind, Lookup, SegmentKey, StoreId, TierError, Upload, WriterId};

use crate::base::Refusal;
use crate::log::replica::Replica;

/// How long one read waits for the bucket.
pub(crate) const READ_WAIT_MAX: Duration = Duration::from_secs(4);

/// Returns false for the queues that only the broker reads, whose pending messages are copied
/// forward, and for RocketMQ's light queues, which have no records of their own.
pub(crate) fn is_tiered_topic(name: &str) -> bool {
    use topic::{SCHEDULE, STATE, TIMER, TRANS_HALF, TRANS_OP_HALF};
    ![SCHEDULE, STATE, TIMER, TRANS_HALF, TRANS_OP_HALF].contains(&name)
        && !name.starts_with("%LMQ%")
}

/// Returns the objects that a manifest entry names.
pub(crate) fn upload_of(segment: &TierSegment) -> Upload {
    let ((epoch, writer, attempt), store) = (segment.upload, StoreId(segment.store_id));
    let writer = WriterId { epoch, writer };
    Upload::new(SegmentKey { store, base: segment.base, writer, attempt }, segment.root_len)
}

/// Converts a failed read of the bucket to a retryable error.
pub(super) fn refuse(error: TierError) -> Refusal {
    Refusal::system(match error.is_lost() {
        true => {
            format!("{error}; restore the object, or skip its messages with `hotfire group reset`")
        }
        false if matches!(error.kind, ErrorKind::Unavailable | ErrorKind::Pending) => {
            format!("{error}; {}", protocol::slow_bucket::REMARK_SUFFIX)
        }
        false => format!("{error}; try again"),
    })
}

/// Reads the messages of one replica, whether they are local or tiered.
#[derive(Clone, Copy)]
pub(crate) struct History<'a> {
    pub(super) replica: &'a Replica,
    /// The deadline that all reads share, if they do not each have their own.
    deadline: Option<Monotonic>,
    deferred: Option<&'a DeferredReads>,
}

impl Replica {
    pub(crate) fn history(&self) -> History<'_> {
        History { replica: self, deadline: None, deferred: None }
    }
}

impl<'a> History<'a> {
    /// Returns a view whose reads together wait for the bucket for at most `wait_max`.
    pub(crate) fn within(self, wait_max: Duration) -> Self {
        Self { deadline: Some(self.replica.clock.monotonic() + wait_max), ..self }
    }

    /// Returns a view for use under a lock. Its reads fail instead of waiting for the bucket, and add
    /// their downloads to `reads`.
    pub(crate) fn deferring(self, reads: &'a DeferredReads) -> Self {
        Self { deferred: Some(reads), ..self }
    }

    /// Returns the offset of the queue's oldest message. Never reads the bucket.
    pub(crate) fn first_offset(&self, queue: &QueueHandle) -> u64 {
        let local = queue.min_offset().0;
        if local == 0 || !self.has_packs(queue) {
            return local;
        }
        local.min(self.replica.state().topics.queue_start(queue.topic(), queue.queue_id()))
    }

    /// Returns true if the manifest may contain messages of `queue`.
    pub(super) fn has_packs(&self, queue: &QueueHandle) -> bool {
        !self.replica.state().tier.segments.is_empty() && is_tiered_topic(queue.topic())
    }

    /// Returns true if the queue's oldest message may be only in the bucket.
    pub(crate) async fn starts_in_tier(&self, queue: &QueueHandle) -> bool {
        let first = QueueOffset(self.first_offset(queue));
        // The store raises a queue's minimum offset some time after it has deleted a segment.
        self.has_packs(queue)
            && first < queue.max_offset()
            && !matches!(self.replica.store.store_time(queue, first).await, Ok(Some(_)))
    }

    /// Checks that this replica knows which of the messages before the queue's local part exist.
    ///
    /// # Errors
    /// Returns a retryable error if the manifest may lack segments that the store has deleted.
    pub(crate) fn check_manifest(&self, queue: &QueueHandle) -> Result<(), Refusal> {
        let Replica { machine, store, tier, role_start, .. } = self.replica;
        let (state, log_start) = (machine.state(), store.min_offset().0);
        let is_local = tier.is_none() && state.tier.segments.is_empty()
            || log_start == 0
            || !is_tiered_topic(queue.topic())
            || state.topics.queue_start(queue.topic(), queue.queue_id()) >= queue.min_offset().0;
        let cause = if is_local {
            return Ok(());
        } else if tier.is_none() {
            "tierUrl is not set on this replica".to_owned()
        } else if machine.applied.reached() < *role_start && state.log_start < Some(log_start) {
            "this replica has not applied its log yet".to_owned()
        } else if let Some(defect) = machine.defect() {
            defect
        } else {
            return Ok(());
        };
        Err(Refusal::system(format!("failed to find the tiered messages of {queue:?}: {cause}")))
    }

    /// Begins a read of the bucket.
    pub(super) fn lookup(&self) -> Result<Lookup<'a>, Refusal> {
        let unset = || Refusal::system("failed to read a tiered message: tierUrl is not set");
        let tier = self.replica.tier.as_deref().ok_or_else(unset)?;
        let deadline =
            self.deadline.unwrap_or_else(|| self.replica.clock.monotonic() + READ_WAIT_MAX);
        let (signal, target) = self.replica.pause.overdue_signal();
        let lookup = tier.reader.until(deadline).interrupted_by(signal, target);
        Ok(self.deferred.map_or(lookup, |reads| lookup.deferring(reads)))
    }
}
