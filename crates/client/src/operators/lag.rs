//! Aggregates per-queue broker statistics into consumer lag per group and topic.

use std::collections::BTreeMap;

use protocol::body::{ConsumeStatsList, OffsetWrapper, PopLag, PopLagList};

/// The lag of a consumer group in one topic.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Lag {
    /// The number of messages that the group has not consumed yet.
    pub messages: i64,
    /// The store time of the last message that the group consumed, in milliseconds since the Unix
    /// epoch, or 0 if it has not consumed any.
    pub consumed_to_ms: i64,
}

impl Lag {
    /// Adds the lag of one queue.
    pub fn add(&mut self, offsets: &OffsetWrapper) {
        self.messages += (offsets.broker_offset - offsets.consumer_offset).max(0);
        self.consumed_to_ms = self.consumed_to_ms.max(offsets.last_timestamp);
    }

    /// Adds one broker's statistics to `lags`, which is keyed by group and topic.
    pub fn add_all(lags: &mut BTreeMap<(String, String), Lag>, list: &ConsumeStatsList) {
        for (group, topics) in list.consume_stats_list.iter().flatten() {
            for (queue, offsets) in topics.iter().flat_map(|stats| &stats.offset_table) {
                lags.entry((group.clone(), queue.topic.clone())).or_default().add(offsets);
            }
        }
    }
}

/// The lag of a consumer group in one topic, with the time that a stuck queue has reached.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct LagSum {
    /// The number of messages that the group has not consumed yet.
    pub messages: i64,
    /// See [`Lag::consumed_to_ms`].
    pub newest_ms: i64,
    /// The oldest store time up to which a lagging queue is consumed. It is 0 if that time is unknown for
    /// any lagging queue, and `None` if no queue lags.
    pub oldest_ms: Option<i64>,
}

impl LagSum {
    /// Adds the lag of one queue.
    pub fn add(&mut self, offsets: &OffsetWrapper) {
        let messages = (offsets.broker_offset - offsets.consumer_offset).max(0);
        let newest_ms = offsets.last_timestamp;
        self.merge(&Self { messages, newest_ms, oldest_ms: (messages > 0).then_some(newest_ms) });
    }

    /// Adds the lag of other queues.
    pub fn merge(&mut self, other: &Self) {
        self.messages += other.messages;
        self.newest_ms = self.newest_ms.max(other.newest_ms);
        self.oldest_ms = self.oldest_ms.into_iter().chain(other.oldest_ms).min();
    }

    /// Returns the store time up to which the group has consumed every queue, or 0 if it is unknown. The
    /// newest time of all queues would hide a stuck queue.
    pub fn consumed_to_ms(&self) -> i64 {
        self.oldest_ms.unwrap_or(self.newest_ms)
    }
}

/// The lag of POP groups, summed over brokers. Collect it from the results of
/// [`Inspector::pop_lag`](crate::Inspector::pop_lag), with `None` for each broker that failed.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct PopLags {
    /// The lag by group and topic.
    pub lags: BTreeMap<(String, String), PopLag>,
    /// False if a broker is missing from the sums, which are then only lower bounds.
    pub is_complete: bool,
}

impl FromIterator<Option<PopLagList>> for PopLags {
    fn from_iter<I: IntoIterator<Item = Option<PopLagList>>>(brokers: I) -> Self {
        let brokers: Vec<_> = brokers.into_iter().collect();
        let key = |it: &PopLag| (it.group.clone(), it.topic.clone());
        let popped = brokers.iter().flatten().flat_map(|it| &it.popped);
        let mut lags: BTreeMap<_, _> =
            popped.clone().map(|it| (key(it), PopLag::default())).collect();
        for part in popped.chain(brokers.iter().flatten().flat_map(|it| &it.others)) {
            let Some(sum) = lags.get_mut(&key(part)) else { continue };
            (sum.group, sum.topic) = key(part);
            sum.ready += part.ready;
            for it in &part.consumers {
                sum.add_leases(it.client_id.as_deref(), it.in_flight, it.awaiting_retry);
            }
        }
        Self { lags, is_complete: brokers.iter().all(Option::is_some) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pop_lag_is_summed_over_brokers() {
        let list = |json: &str| Some(PopLagList::decode(json.as_bytes()).expect("a valid list"));
        let popped = list(r#"{"popped":[{"topic":"T","consumers":[{"inFlight":2}]}]}"#);
        let others = list(r#"{"others":[{"topic":"T","ready":5},{"topic":"Pulled","ready":1}]}"#);
        let sum = PopLags::from_iter([others, popped.clone(), popped.clone()]);
        let counts = sum.lags.values().map(|it| (it.ready, it.in_flight, it.consumers.len()));
        assert_eq!((counts.collect::<Vec<_>>(), sum.is_complete), (vec![(5, 4, 1)], true));
        assert!(!PopLags::from_iter([popped, None]).is_complete);
    }

    #[test]
    fn the_oldest_lagging_queue_determines_the_displayed_time() {
        let mut lag = LagSum::default();
        for (broker_offset, last_timestamp, expected) in
            [(0, 10, 10), (5, 30, 30), (5, 20, 20), (5, 40, 20), (5, 0, 0)]
        {
            lag.add(&OffsetWrapper { broker_offset, last_timestamp, ..OffsetWrapper::default() });
            assert_eq!(lag.consumed_to_ms(), expected);
        }
        assert_eq!(lag.newest_ms, 40);
    }
}
