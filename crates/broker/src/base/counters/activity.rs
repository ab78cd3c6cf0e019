//! The request latencies, message sizes, timer delays and transaction outcomes since startup. The
//! histograms have the buckets of RocketMQ 5. This module performs no I/O.

use std::collections::BTreeMap;
use std::time::Duration;

use message::{property, topic};
use protocol::{RequestCode, ResponseCode};
use store::{Append, Appended};

use crate::base::counters::distribution::Distribution;
use crate::base::counters::throttled::Throttled;

/// The bucket bounds of request latencies, in microseconds.
pub(crate) const REQUEST_MICROS: &[u64] =
    &[1_000, 3_000, 5_000, 7_000, 10_000, 100_000, 1_000_000, 2_000_000, 3_000_000, 5_000_000];
const MESSAGE_BYTES: &[u64] = &[1 << 10, 4 << 10, 512 << 10, 1 << 20, 2 << 20, 4 << 20];
const DELAY_MS: &[u64] = &[60_000, 600_000, 3_600_000, 43_200_000, 86_400_000, 259_200_000];
const TRANSACTION_MS: &[u64] = &[5_000, 60_000, 600_000, 3_600_000, 43_200_000, 86_400_000];

/// The code under which all unknown request and response codes are recorded.
const UNKNOWN_CODE: i32 = i32::MIN;

/// The recorded activity of a broker. Its lock may be taken under the append lock.
#[derive(Clone, Debug)]
pub(crate) struct Activity {
    /// The latencies by request code and response code. A oneway request has no response code.
    requests: BTreeMap<(i32, Option<i32>), Distribution>,
    /// The latencies of gRPC calls by method and status.
    pub(crate) grpc_calls: BTreeMap<(&'static str, &'static str), Distribution>,
    /// The record sizes of the messages that producers sent.
    pub(crate) message_sizes: Distribution,
    /// The delays of the timer messages that producers sent.
    pub(crate) timer_delays: Distribution,
    /// The resolved transactions by topic.
    pub(crate) transactions: BTreeMap<String, Outcomes>,
    pub(crate) throttled: Throttled,
}

/// The resolved transactions of one topic.
#[derive(Clone, Debug)]
pub(crate) struct Outcomes {
    /// The times from storing a half message until its commit.
    pub(crate) commits: Distribution,
    pub(crate) rollbacks: u64,
}

impl Default for Activity {
    fn default() -> Self {
        Self {
            requests: BTreeMap::new(),
            grpc_calls: BTreeMap::new(),
            message_sizes: Distribution::new(MESSAGE_BYTES),
            timer_delays: Distribution::new(DELAY_MS),
            transactions: BTreeMap::new(),
            throttled: Throttled::default(),
        }
    }
}

impl Activity {
    /// Records `count` requests. Unknown codes share one name, which bounds the number of series.
    pub(crate) fn record_requests(
        &mut self,
        request: RequestCode,
        response: Option<ResponseCode>,
        took: Duration,
        count: u64,
    ) {
        let response = response.map(|code| code.name().map_or(UNKNOWN_CODE, |_| code.0));
        let entry =
            self.requests.entry((request.name().map_or(UNKNOWN_CODE, |_| request.0), response));
        let latencies = entry.or_insert_with(|| Distribution::new(REQUEST_MICROS));
        latencies.record(u64::try_from(took.as_micros()).unwrap_or(u64::MAX), count);
    }

    /// Returns the latencies by request name and response name.
    pub(crate) fn requests(&self) -> BTreeMap<(&'static str, Option<&'static str>), &Distribution> {
        let named = self.requests.iter().map(|(&(request, response), latencies)| {
            let response = response.map(|code| ResponseCode(code).name().unwrap_or("UNKNOWN"));
            ((RequestCode(request).name().unwrap_or("UNKNOWN"), response), latencies)
        });
        named.collect()
    }

    /// Records a gRPC call.
    pub(crate) fn record_grpc_call(
        &mut self,
        method: &'static str,
        status: &'static str,
        took: Duration,
    ) {
        let entry = self.grpc_calls.entry((method, status));
        let latencies = entry.or_insert_with(|| Distribution::new(REQUEST_MICROS));
        latencies.record(u64::try_from(took.as_micros()).unwrap_or(u64::MAX), 1);
    }

    /// Records the messages that a producer sent and that are stored at `locations`.
    pub(crate) fn record_messages(&mut self, messages: &[Append<'_>], locations: &[Appended]) {
        for (message, location) in messages.iter().zip(locations) {
            self.message_sizes.record(u64::from(location.len), 1);
            if message.queue.topic() == topic::TIMER
                && let Some(due) = property::find(message.properties[0], property::TIMER_OUT_MS)
                && let Ok(due_ms) = String::from_utf8_lossy(due).parse::<u64>()
            {
                self.timer_delays.record(due_ms.saturating_sub(location.store_timestamp), 1);
            }
        }
    }

    /// Records the commit or rollback of a transaction that was pending for `pending_ms`.
    pub(crate) fn record_transaction(&mut self, topic: &str, is_commit: bool, pending_ms: u64) {
        let new = || Outcomes { commits: Distribution::new(TRANSACTION_MS), rollbacks: 0 };
        let outcomes = match self.transactions.get_mut(topic) {
            Some(outcomes) => outcomes,
            None => self.transactions.entry(topic.to_owned()).or_insert_with(new),
        };
        match is_commit {
            true => outcomes.commits.record(pending_ms, 1),
            false => outcomes.rollbacks += 1,
        }
    }
}
