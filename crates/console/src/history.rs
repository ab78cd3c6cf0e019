//! In-memory history of throughput, topic sizes and consumer lag, for the charts.
//!
//! *Invariant:* an unknown value is recorded as a gap, never as zero.

use std::collections::{BTreeMap, VecDeque};
use std::sync::MutexGuard;
use std::time::Duration;

use runtime::sync::Mutex;

use crate::cluster::{Broker, Brokers, Groups, TopicActivity};

/// The interval between throughput samples.
pub(crate) const SAMPLE_INTERVAL: Duration = Duration::from_secs(10);
/// The upper bound on the interval for sampling consumer lag, which is more expensive to fetch than
/// throughput.
pub(crate) const LAG_INTERVAL_MAX: Duration = Duration::from_secs(60);
/// The interval for sampling consumer lag is this multiple of the time that the last fetch took.
pub(crate) const LAG_INTERVAL_FACTOR: u32 = 100;
/// The retention period of samples, in ms.
pub(crate) const RETENTION_MS: u64 = 6 * 3_600_000;
/// The maximum number of groups with their own lag history. Groups with the highest lag are
/// admitted first.
const GROUPS_MAX: usize = 1_000;
/// The maximum number of topics with a history. A new topic replaces the least recently sampled.
const TOPICS_MAX: usize = 300;

/// A time series of Unix timestamps in ms and values. `None` marks an unknown value.
pub(crate) type Series = VecDeque<(u64, Option<f64>)>;

/// The recorded throughput and lag samples.
#[derive(Default)]
pub(crate) struct History(Mutex<Samples>);

#[derive(Default)]
struct Samples {
    produced: Series,
    consumed: Series,
    total_lag: Series,
    groups: BTreeMap<String, Series>,
    /// The stored messages and the write rate of each topic.
    topics: BTreeMap<String, (Series, Series)>,
}

impl History {
    fn samples(&self) -> MutexGuard<'_, Samples> {
        self.0.lock()
    }

    /// Records the current produce and consume rates, summed over all masters.
    pub(crate) fn record_throughput(&self, now_ms: u64, brokers: &Brokers) {
        // The total is unknown unless every master reported its rate.
        let sum = |rate: fn(&Broker) -> Option<f64>| {
            let known = brokers.warning.is_none() && brokers.masters().next().is_some();
            brokers.masters().map(rate).sum::<Option<f64>>().filter(|_| known)
        };
        let mut samples = self.samples();
        push(&mut samples.produced, now_ms, sum(Broker::produce_rate));
        push(&mut samples.consumed, now_ms, sum(Broker::consume_rate));
    }

    /// Records the current total lag and the lag of each group. System groups are excluded.
    pub(crate) fn record_lag(&self, now_ms: u64, groups: &Groups) {
        let is_known = groups.warnings.is_empty();
        let mut lags: Vec<(i64, &str)> = groups
            .list
            .iter()
            .filter(|group| !group.is_system)
            .filter_map(|group| Some((group.lag()?, group.name.as_str())))
            .collect();
        let all = lags.iter().map(|(lag, _)| lag).sum::<i64>() as f64;
        let mut samples = self.samples();
        push(&mut samples.total_lag, now_ms, is_known.then_some(all));
        lags.sort_unstable_by(|one, other| other.cmp(one));
        lags.truncate(GROUPS_MAX);
        for (lag, name) in lags {
            let known = samples.groups.len() < GROUPS_MAX || samples.groups.contains_key(name);
            if known {
                let series = samples.groups.entry(name.to_owned()).or_default();
                push(series, now_ms, is_known.then_some(lag as f64));
            }
        }
        // Drop groups that have no sample within the retention period, to free their slots.
        let oldest = now_ms.saturating_sub(RETENTION_MS);
        samples.groups.retain(|_, series| series.back().is_some_and(|(at, _)| *at > oldest));
    }

    /// Records a topic's message count and write rate, unless the topic has a recent sample.
    pub(crate) fn record_topic(&self, now_ms: u64, name: &str, activity: Option<TopicActivity>) {
        let topics = &mut self.samples().topics;
        let last_ms = |series: &Series| series.back().map(|(at, _)| *at);
        if topics.len() >= TOPICS_MAX && !topics.contains_key(name) {
            let stalest = topics.iter().min_by_key(|(_, (messages, _))| last_ms(messages));
            if let Some(stalest) = stalest.map(|(name, _)| name.clone()) {
                topics.remove(&stalest);
            }
        }
        let (messages, rates) = topics.entry(name.to_owned()).or_default();
        if last_ms(messages)
            .is_none_or(|at| Duration::from_millis(at.abs_diff(now_ms)) >= SAMPLE_INTERVAL)
        {
            push(messages, now_ms, activity.map(|it| it.messages as f64));
            push(rates, now_ms, activity.and_then(|it| it.rate));
        }
    }

    /// Returns the histories of a topic's message count and write rate.
    pub(crate) fn topic(&self, name: &str) -> (Series, Series) {
        self.samples().topics.get(name).cloned().unwrap_or_default()
    }

    /// Returns the history of messages stored per second.
    pub(crate) fn produced(&self) -> Series {
        self.samples().produced.clone()
    }

    /// Returns the history of messages delivered to consumers per second.
    pub(crate) fn consumed(&self) -> Series {
        self.samples().consumed.clone()
    }

    /// Returns the history of the total lag of all consumer groups.
    pub(crate) fn total_lag(&self) -> Series {
        self.samples().total_lag.clone()
    }

    /// Returns the lag history of one consumer group.
    pub(crate) fn group_lag(&self, group: &str) -> Series {
        self.samples().groups.get(group).cloned().unwrap_or_default()
    }
}

fn push(series: &mut Series, now_ms: u64, value: Option<f64>) {
    let oldest = now_ms.saturating_sub(RETENTION_MS);
    // Also drop samples from the future, so that the series stays sorted if the clock moves
    // backward.
    series.retain(|(at, _)| (oldest..now_ms).contains(at));
    series.push_back((now_ms, value));
}

#[cfg(test)]
mod tests {
    use super::*;

    fn broker(name: &str, stats: Result<&str, &str>) -> Broker {
        let table = |rate: &str| BTreeMap::from([("putTps".to_owned(), rate.to_owned())]);
        Broker {
            cluster: "c".into(),
            name: name.into(),
            id: 0,
            address: "a:1".into(),
            stats: stats.map(table).map_err(|_| crate::error::Error::timeout()),
        }
    }

    #[test]
    fn total_rate_is_unknown_if_any_broker_is_unknown() {
        let history = History::default();
        let mut list = vec![broker("a", Ok("5.5 1.0 1.0")), broker("b", Ok("2.0 "))];
        history.record_throughput(1, &Brokers { list: list.clone(), ..Brokers::default() });
        list[1] = broker("b", Err("gone"));
        history.record_throughput(2, &Brokers { list: list.clone(), ..Brokers::default() });
        history.record_throughput(3, &Brokers::default());
        assert_eq!(history.produced(), [(1, Some(7.5)), (2, None), (3, None)]);
        assert_eq!(history.consumed(), [(1, None), (2, None), (3, None)]);
    }

    #[test]
    fn expired_samples_are_dropped() {
        let mut series = Series::new();
        for at in [10, 20, RETENTION_MS + 15, 12] {
            push(&mut series, at, Some(1.0));
            assert!(series.iter().is_sorted_by_key(|(at, _)| *at), "{series:?}");
        }
        push(&mut series, RETENTION_MS + 20, None);
        assert_eq!(series, [(RETENTION_MS + 20, None)]);
    }
}
