//! Combines the acknowledgements that arrive together on one connection. The SDKs acknowledge each
//! message in its own call, but one request and one state change can serve many calls.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use protocol::body::{BatchAck, BatchAckMessageRequestBody};
use runtime::sync::{Mutex, Stop};

use crate::renewals::Lease;

/// The maximum number of acknowledgements or renewals in a batch.
pub(crate) const LEASES_MAX: usize = 512;
/// The maximum distance between the offsets of one entry, which encodes them as a bit set.
const OFFSET_SPAN_MAX: i64 = 256;
/// RocketMQ's revive queue ID for ordered pops.
pub(crate) const ORDERED: i32 = 999;

/// The acknowledgements of one account for one group, topic and broker.
pub(crate) struct Batch {
    access_key: Option<String>,
    leases: Mutex<Vec<Lease>>,
    /// True if the broker has confirmed every acknowledgement.
    is_confirmed: OnceLock<bool>,
    done: Stop,
}

/// The batches of one connection that have not been sent yet.
#[derive(Default)]
pub(crate) struct AckBatches(Mutex<Vec<Arc<Batch>>>);

impl AckBatches {
    /// Adds `lease` to the newest batch if it fits there, and otherwise to a new batch. Returns the
    /// batch, and true if it is new. The creator of a batch must close it and report its result.
    pub(crate) fn add(&self, lease: &Lease, access_key: Option<&str>) -> (Arc<Batch>, bool) {
        let mut open = self.0.lock();
        if let Some(batch) = open.last().filter(|it| it.access_key.as_deref() == access_key) {
            let mut leases = batch.leases.lock();
            let fits = |first: &Lease| destination(first) == destination(lease);
            if leases.len() < LEASES_MAX && leases.first().is_some_and(fits) {
                leases.push(lease.clone());
                return (batch.clone(), false);
            }
        }
        let batch = Arc::new(Batch {
            access_key: access_key.map(str::to_owned),
            leases: Mutex::new(vec![lease.clone()]),
            is_confirmed: OnceLock::new(),
            done: Stop::new(),
        });
        open.push(batch.clone());
        (batch, true)
    }

    /// Closes a batch, and returns its leases.
    pub(crate) fn close(&self, batch: &Arc<Batch>) -> Vec<Lease> {
        self.0.lock().retain(|other| !Arc::ptr_eq(other, batch));
        std::mem::take(&mut *batch.leases.lock())
    }
}

/// Returns the broker, topic and group, which the leases of a batch share.
pub(crate) fn destination(lease: &Lease) -> (&str, &str, &str) {
    (&lease.handle.broker_name, &lease.topic, &lease.group)
}

/// Returns the body that lists one or more leases with the same destination.
pub(crate) fn body_of(leases: &[Lease]) -> BatchAckMessageRequestBody {
    let first = &leases[0];
    let mut offsets: BTreeMap<_, Vec<i64>> = BTreeMap::new();
    for Lease { handle: it, .. } in leases {
        let start = it.offset - it.offset % OFFSET_SPAN_MAX;
        let key = (it.queue_id, it.pop_time, it.is_retry, it.is_ordered, start);
        offsets.entry(key).or_default().push(it.offset);
    }
    let entry = |(key, offsets): ((i32, i64, bool, bool, i64), Vec<i64>)| {
        let (queue_id, pop_time, is_retry, is_ordered, start_offset) = key;
        let mut ack = BatchAck {
            consumer_group: first.group.to_string(),
            topic: first.topic.to_string(),
            retry: u8::from(is_retry).to_string(),
            start_offset,
            queue_id,
            revive_queue_id: if is_ordered { ORDERED } else { 0 },
            pop_time,
            ..BatchAck::default()
        };
        for bit in offsets.into_iter().map(|offset| (offset - start_offset) as usize) {
            let bits = &mut ack.places.0;
            bits.resize(bits.len().max(bit / 8 + 1), 0);
            bits[bit / 8] |= 1 << (bit % 8);
        }
        ack
    };
    let acks = offsets.into_iter().map(entry).collect();
    BatchAckMessageRequestBody { broker_name: first.handle.broker_name.clone(), acks }
}

impl Batch {
    /// Reports the batch's result to all of its callers.
    pub(crate) fn finish(&self, is_confirmed: bool) {
        let _ = self.is_confirmed.set(is_confirmed);
        self.done.stop();
    }

    /// Waits for the result. If it is false, each caller must send its acknowledgement separately.
    pub(crate) async fn is_confirmed(&self) -> bool {
        self.done.stopped().await;
        self.is_confirmed.get() == Some(&true)
    }
}
