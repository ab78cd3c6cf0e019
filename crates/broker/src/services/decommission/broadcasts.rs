//! Derives the progress of broadcast consumers from their pulls, because they commit no offsets.

use std::collections::BTreeMap;

use protocol::body::DecommissionState;
use protocol::header::PullMessageRequestHeader;
use state::queue_key;
use store::QueueHandle;

use super::service::Decommission;
use crate::base::Refusal;

impl Decommission {
    /// Records a valid pull if a broadcast consumer has sent it during a decommission.
    pub(crate) fn record_pull(&self, connection: u64, pull: &PullMessageRequestHeader) {
        if self.decommission_state() == DecommissionState::Off {
            return;
        }
        let (group, consumers) = (&pull.consumer_group, self.clients.consumers());
        let client =
            consumers.client_on(group, connection).filter(|_| consumers.is_broadcasting(group));
        drop(consumers);
        if let Some(client) = client {
            let key = queue_key(&pull.topic, group, pull.queue_id);
            self.pull_offsets.lock().insert((key, client), pull.queue_offset);
        }
    }

    /// Returns the number of messages that the slowest connected consumer of each broadcast group has
    /// not received. It is 0 until the broker is closed, because earlier pulls may not be recorded.
    pub(super) fn broadcast_lags(
        &self,
        queue: &QueueHandle,
    ) -> Result<BTreeMap<String, u64>, Refusal> {
        let consumers = self.clients.consumers().broadcast_consumers_of(queue.topic());
        let mut lags = BTreeMap::<String, u64>::new();
        for (group, client) in consumers {
            let key = queue_key(queue.topic(), &group, queue.queue_id() as i32);
            let lag = lags.entry(group).or_default();
            if self.decommission_state() == DecommissionState::Closed {
                let pulled = self.pull_offsets.lock().get(&(key, client)).copied();
                let unread = self.stored_from(queue, pulled)?;
                *lag = (unread.end - unread.start).max(*lag);
            }
        }
        Ok(lags)
    }
}
