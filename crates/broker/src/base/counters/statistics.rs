//! Message counters over the last minute, hour and day: stored messages by topic, and delivered
//! messages by topic and group.
//!
//! Stored messages are counted from the queue end offsets, so counting adds no cost to sends. This
//! module performs no I/O, and time is an argument.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use protocol::body::{BrokerStatsData, BrokerStatsItem};
use runtime::Monotonic;

use crate::base::counters::failure_share::{Commits, FailureShare};

/// The interval between samples of the counters.
pub(crate) const SAMPLE_INTERVAL: Duration = Duration::from_secs(10);

const MINUTE: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(60 * 60);
const DAY: Duration = Duration::from_secs(24 * 60 * 60);
const DAY_MS: i64 = 86_400_000;

/// Each reporting window and its sampling interval. A window keeps one more sample than it takes to
/// cover it.
const SPANS: [(Duration, Duration); 3] =
    [(MINUTE, SAMPLE_INTERVAL), (HOUR, Duration::from_secs(600)), (DAY, HOUR)];

/// The tolerance for timer jitter. A sample that is due within this time is taken immediately.
const EARLY_MAX: Duration = Duration::from_secs(2);

/// A counter and its earlier samples.
#[derive(Clone, Debug)]
pub(crate) struct Counter {
    now: Sample,
    /// The samples for each of [`SPANS`], oldest first.
    earlier: [VecDeque<Sample>; SPANS.len()],
}

#[derive(Clone, Copy, Debug)]
struct Sample {
    at: Monotonic,
    sum: u64,
    /// The number of increments.
    times: u64,
}

impl Counter {
    /// Creates a counter that is zero at time `at`.
    pub(crate) fn new(at: Monotonic) -> Self {
        let now = Sample { at, sum: 0, times: 0 };
        Self { now, earlier: std::array::from_fn(|_| [now].into()) }
    }

    /// Adds `more` to the sum and `times` to the number of increments.
    pub(crate) fn add(&mut self, more: u64, times: u64) {
        self.now.sum += more;
        self.now.times += times;
    }

    /// Adds the sums of `other`, which must have been sampled at the same times.
    pub(crate) fn join(&mut self, other: &Self) {
        let (own, others) = (self.earlier.iter_mut().flatten(), other.earlier.iter().flatten());
        let pairs = own.zip(others).chain([(&mut self.now, &other.now)]);
        pairs.for_each(|(own, other)| own.sum += other.sum);
    }

    /// Returns the total.
    pub(crate) fn sum(&self) -> u64 {
        self.now.sum
    }

    /// Saves a sample for each window whose sampling interval has elapsed.
    fn sample(&mut self, at: Monotonic) {
        self.now.at = at;
        for ((span, interval), earlier) in SPANS.iter().zip(&mut self.earlier) {
            if earlier.back().is_none_or(|last| at.since(last.at) + EARLY_MAX >= *interval) {
                earlier.push_back(self.now);
            }
            while earlier.len() > 1 && at.since(earlier[1].at) >= *span {
                earlier.pop_front();
            }
        }
    }

    /// Returns the sum and the rate over each of [`SPANS`].
    pub(crate) fn data(&self, at: Monotonic) -> BrokerStatsData {
        let item = |earlier: &VecDeque<Sample>| {
            let Some(first) = earlier.front() else { return BrokerStatsItem::default() };
            let (sum, times) = (self.now.sum - first.sum, self.now.times - first.times);
            let per = |whole: f64| if whole > 0.0 { sum as f64 / whole } else { 0.0 };
            let tps = per(at.since(first.at).as_secs_f64());
            BrokerStatsItem { avgpt: per(times as f64), sum: sum as i64, tps }
        };
        let [minute, hour, day] = &self.earlier;
        let (stats_minute, stats_hour, stats_day) = (item(minute), item(hour), item(day));
        BrokerStatsData { stats_day, stats_hour, stats_minute }
    }

    /// Returns the rate per second over approximately the last `span`.
    fn rate(&self, span: Duration, at: Monotonic) -> f64 {
        let samples = || self.earlier.iter().flatten();
        let is_old = |sample: &&Sample| at.since(sample.at) + EARLY_MAX >= span;
        let newest_old = samples().filter(is_old).max_by_key(|sample| sample.at);
        let from = newest_old.or_else(|| samples().min_by_key(|sample| sample.at));
        let Some(from) = from else { return 0.0 };
        let seconds = at.since(from.at).as_secs_f64();
        if seconds > 0.0 { (self.now.sum - from.sum) as f64 / seconds } else { 0.0 }
    }

    /// Formats the rates per second over the last 10 s, 1 min and 10 min, as RocketMQ does.
    pub(crate) fn rates(&self, at: Monotonic) -> String {
        let rate = |seconds| self.rate(Duration::from_secs(seconds), at);
        format!("{:?} {:?} {:?}", rate(10), rate(60), rate(600))
    }
}

/// The counters of what one group received from one topic.
#[derive(Debug)]
struct Delivered {
    messages: Counter,
    bytes: Counter,
}

/// The totals of stored and delivered messages at one point in time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Totals {
    pub(crate) stored: u64,
    pub(crate) delivered: u64,
}

/// All message counters of a broker since startup.
#[derive(Debug)]
pub(crate) struct Statistics {
    /// For each topic, the sum of its queue ends at startup and the messages stored since then.
    stored: BTreeMap<String, (u64, Counter)>,
    /// The bytes of the records that this process has appended, by topic.
    stored_bytes: BTreeMap<String, Counter>,
    /// The time at which `stored_bytes` was last updated.
    bytes_counted: Monotonic,
    /// For each dead letter topic, the messages counted so far, and those stored as the leader.
    dead_letters: BTreeMap<String, (u64, u64)>,
    was_leader: bool,
    /// The delivered messages, by group and topic.
    delivered: BTreeMap<String, BTreeMap<String, Delivered>>,
    /// The messages sent back for retry, by group and topic.
    sent_back: BTreeMap<String, BTreeMap<String, Counter>>,
    /// The recent failures, by group.
    failures: BTreeMap<String, FailureShare>,
    /// The stored messages of all topics.
    pub(crate) stored_total: Counter,
    /// The delivered messages of all groups.
    pub(crate) delivered_total: Counter,
    /// Pulls that found a message.
    pub(crate) pulls_found: Counter,
    /// Pulls that found no message.
    pub(crate) pulls_missed: Counter,
    /// The longest store read of a pull or pop.
    pub(crate) read_time_max: Duration,
    /// The time at which the queue ends were last read.
    counted: Monotonic,
    /// The current local day, in days since 1970.
    day: Option<i64>,
    /// The totals at the start of the day before `day`.
    pub(crate) yesterday_start: Totals,
    /// The totals at the start of `day`.
    pub(crate) today_start: Totals,
}

impl Statistics {
    /// Creates the counters. `queues` yields the topic and end offset of every queue.
    pub(crate) fn new<'a>(queues: impl Iterator<Item = (&'a str, u64)>, at: Monotonic) -> Self {
        let sums = sums(queues).into_iter();
        Self {
            stored_bytes: BTreeMap::new(),
            bytes_counted: at,
            dead_letters: BTreeMap::new(),
            was_leader: false,
            stored: sums.map(|(topic, sum)| (topic.to_owned(), (sum, Counter::new(at)))).collect(),
            delivered: BTreeMap::new(),
            sent_back: BTreeMap::new(),
            failures: BTreeMap::new(),
            stored_total: Counter::new(at),
            delivered_total: Counter::new(at),
            pulls_found: Counter::new(at),
            pulls_missed: Counter::new(at),
            read_time_max: Duration::ZERO,
            counted: at,
            day: None,
            yesterday_start: Totals::default(),
            today_start: Totals::default(),
        }
    }

    /// Counts the messages stored since the last call, given the end offsets of all queues.
    pub(crate) fn count_stored<'a>(
        &mut self,
        queues: impl Iterator<Item = (&'a str, u64)>,
        at: Monotonic,
    ) {
        let mut more = 0;
        let sums = sums(queues);
        for (topic, sum) in &sums {
            let known = self.stored.get_mut(*topic);
            let (base, count) = match known {
                Some(known) => known,
                None => self
                    .stored
                    .entry((*topic).to_owned())
                    .or_insert((0, Counter::new(self.counted))),
            };
            // The queue ends can decrease if the topic was deleted and recreated.
            *base = (*base).min(*sum);
            let new = (*sum - *base).saturating_sub(count.sum());
            count.add(new, new);
            more += new;
        }
        self.stored.retain(|topic, _| sums.contains_key(topic.as_str()));
        self.stored_total.add(more, more);
        self.counted = at;
    }

    /// Counts the bytes appended since the last call, given each queue's total since startup. Call this
    /// after [`Statistics::count_stored`].
    pub(crate) fn count_bytes<'a>(&mut self, queues: impl Iterator<Item = (&'a str, u64)>) {
        let sums = sums(queues);
        // The total restarts if the topic was deleted and recreated.
        self.stored_bytes.retain(|topic, counter| {
            sums.get(topic.as_str()).is_some_and(|sum| *sum >= counter.sum())
        });
        for (topic, sum) in sums {
            let counter = match self.stored_bytes.get_mut(topic) {
                Some(counter) => counter,
                None => {
                    let new = Counter::new(self.bytes_counted);
                    self.stored_bytes.entry(topic.to_owned()).or_insert(new)
                }
            };
            let new = sum - counter.sum();
            counter.add(new, u64::from(new > 0));
        }
        self.bytes_counted = self.counted;
    }

    /// Counts the new dead letters unless they were only replicated, so that a sum over the replicas is
    /// correct. Both leaders count those of the interval with a role change.
    pub(crate) fn count_dead_letters(&mut self, is_leader: bool) {
        let has_led = std::mem::replace(&mut self.was_leader, is_leader) || is_leader;
        self.dead_letters.retain(|topic, _| self.stored.contains_key(topic));
        for (topic, (_, count)) in
            self.stored.iter().filter(|(topic, _)| message::topic::is_dead_letter(topic))
        {
            let (counted, own) = self.dead_letters.entry(topic.clone()).or_default();
            let new = count.sum().saturating_sub(std::mem::replace(counted, count.sum()));
            *own += if has_led { new } else { 0 };
        }
    }

    pub(crate) fn own_dead_letters(&self, topic: &str) -> u64 {
        self.dead_letters.get(topic).map_or(0, |(_, own)| *own)
    }

    /// Counts messages delivered to a group.
    pub(crate) fn record_delivery(
        &mut self,
        group: &str,
        topic: &str,
        (count, bytes): (u64, u64),
        at: Monotonic,
    ) {
        self.delivered_total.add(count, 1);
        self.pulls_found.add(1, 1);
        let known = self.delivered.get_mut(group).and_then(|topics| topics.get_mut(topic));
        let delivered = match known {
            Some(delivered) => delivered,
            None => {
                let topics = self.delivered.entry(group.to_owned()).or_default();
                let new = || Delivered { messages: Counter::new(at), bytes: Counter::new(at) };
                topics.entry(topic.to_owned()).or_insert_with(new)
            }
        };
        delivered.messages.add(count, 1);
        delivered.bytes.add(bytes, 1);
    }

    /// Counts a pull that found nothing.
    pub(crate) fn record_miss(&mut self) {
        self.pulls_missed.add(1, 1);
    }

    /// Counts a message that a consumer sent back for retry.
    pub(crate) fn record_send_back(&mut self, group: &str, topic: &str, at: Monotonic) {
        let topics = self.sent_back.entry(group.to_owned()).or_default();
        topics.entry(topic.to_owned()).or_insert_with(|| Counter::new(at)).add(1, 1);
    }

    /// Counts a failed delivery whose retry is due at `retry_at`.
    pub(crate) fn record_failure(&mut self, group: &str, retry_at: Monotonic) {
        self.failures.entry(group.to_owned()).or_default().record(retry_at);
    }

    /// Samples a group's deliveries; see [`FailureShare::sample`].
    pub(crate) fn sample_failures(
        &mut self,
        group: &str,
        commits: Commits,
        at: Monotonic,
    ) -> Option<u32> {
        let topics = self.delivered.get(group).into_iter().flat_map(BTreeMap::values);
        let total = topics.map(|delivered| delivered.messages.sum()).sum();
        self.failures.entry(group.to_owned()).or_default().sample(total, commits, at)
    }

    /// Samples all counters, and saves the totals when a new day begins. `now_ms` is local time.
    pub(crate) fn sample(&mut self, now_ms: i64, at: Monotonic) {
        let delivered = self.delivered.values_mut().flat_map(BTreeMap::values_mut);
        let delivered =
            delivered.flat_map(|delivered| [&mut delivered.messages, &mut delivered.bytes]);
        let sent_back = self.sent_back.values_mut().flat_map(BTreeMap::values_mut);
        let stored = self.stored.values_mut().map(|(_, count)| count);
        let stored = stored.chain(self.stored_bytes.values_mut());
        stored.chain(delivered).chain(sent_back).for_each(|count| count.sample(at));
        let totals = [
            &mut self.stored_total,
            &mut self.delivered_total,
            &mut self.pulls_found,
            &mut self.pulls_missed,
        ];
        totals.into_iter().for_each(|count| count.sample(at));
        let day = now_ms.div_euclid(DAY_MS);
        if self.day.replace(day).is_some_and(|before| before < day) {
            self.yesterday_start = self.today_start;
            self.today_start = self.totals();
        }
    }

    /// Returns the totals since startup.
    pub(crate) fn totals(&self) -> Totals {
        Totals { stored: self.stored_total.sum(), delivered: self.delivered_total.sum() }
    }

    /// Returns one statistic by its RocketMQ name and key, or `None` if it was never recorded.
    pub(crate) fn view(&self, name: &str, key: &str, at: Monotonic) -> Option<BrokerStatsData> {
        if name == "TOPIC_PUT_NUMS" {
            let (_, count) = self.stored.get(key)?;
            return (count.sum() > 0).then(|| count.data(at));
        }
        match name {
            "TOPIC_PUT_SIZE" => return Some(self.stored_bytes.get(key)?.data(at)),
            // The key is the cluster's name.
            "BROKER_PUT_NUMS" => return Some(self.stored_total.data(at)),
            "BROKER_GET_NUMS" => return Some(self.delivered_total.data(at)),
            _ => {}
        }
        // A topic never contains `@`, but a group may.
        let (topic, group) = key.split_once('@')?;
        if name == "SNDBCK_PUT_NUMS" {
            return Some(self.sent_back.get(group)?.get(topic)?.data(at));
        }
        let delivered = self.delivered.get(group)?.get(topic)?;
        match name {
            "GROUP_GET_NUMS" => Some(delivered.messages.data(at)),
            "GROUP_GET_SIZE" => Some(delivered.bytes.data(at)),
            _ => None,
        }
    }

    /// Returns the number of messages stored in a topic since startup.
    pub(crate) fn stored_of(&self, topic: &str) -> u64 {
        self.stored.get(topic).map_or(0, |(_, count)| count.sum())
    }

    /// Returns the number of a topic's messages and bytes delivered to a group since startup.
    pub(crate) fn delivered_of(&self, group: &str, topic: &str) -> (u64, u64) {
        let delivered = self.delivered.get(group).and_then(|topics| topics.get(topic));
        delivered.map_or((0, 0), |delivered| (delivered.messages.sum(), delivered.bytes.sum()))
    }

    /// Returns the rate per second at which a topic's messages were delivered to a group over the
    /// last minute.
    pub(crate) fn delivered_tps(&self, group: &str, topic: &str, at: Monotonic) -> f64 {
        let delivered = self.delivered.get(group).and_then(|topics| topics.get(topic));
        delivered.map_or(0.0, |delivered| delivered.messages.data(at).stats_minute.tps)
    }

    /// Removes the counters of a group.
    pub(crate) fn forget_group(&mut self, group: &str) {
        self.delivered.remove(group);
        self.sent_back.remove(group);
        self.failures.remove(group);
    }

    /// Removes the delivery and send-back counters of a topic.
    pub(crate) fn forget_topic(&mut self, topic: &str) {
        self.delivered.values_mut().for_each(|topics| drop(topics.remove(topic)));
        self.sent_back.values_mut().for_each(|topics| drop(topics.remove(topic)));
    }
}

/// Returns the sum of the queue end offsets for each topic.
fn sums<'a>(queues: impl Iterator<Item = (&'a str, u64)>) -> BTreeMap<&'a str, u64> {
    let mut sums = BTreeMap::new();
    for (topic, end) in queues {
        *sums.entry(topic).or_default() += end;
    }
    sums
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Monotonic {
        Monotonic(Duration::from_secs(seconds))
    }

    #[test]
    fn counts_only_messages_stored_since_startup() {
        let mut statistics = Statistics::new([("T", 5), ("T", 2)].into_iter(), at(0));
        assert_eq!(statistics.view("TOPIC_PUT_NUMS", "T", at(0)), None);
        statistics.count_stored([("T", 8), ("T", 2), ("U", 4)].into_iter(), at(10));
        let minute = |topic: &str| {
            let data = statistics.view("TOPIC_PUT_NUMS", topic, at(10));
            data.map(|data| (data.stats_minute.sum, data.stats_minute.tps))
        };
        assert_eq!((minute("T"), minute("U")), (Some((3, 0.3)), Some((4, 0.4))));
        assert_eq!(minute("V"), None);
        assert_eq!(statistics.totals(), Totals { stored: 7, delivered: 0 });
    }

    #[test]
    fn the_exporter_receives_broker_totals_and_topic_sizes() {
        let mut statistics = Statistics::new(std::iter::empty(), at(0));
        let minute = |statistics: &Statistics, name, key, second| {
            statistics.view(name, key, at(second)).map(|data| data.stats_minute.tps)
        };
        assert_eq!(minute(&statistics, "BROKER_PUT_NUMS", "Cluster", 0), Some(0.0));
        statistics.count_stored([("T", 20), ("U", 10)].into_iter(), at(10));
        statistics.count_bytes([("T", 300), ("T", 200), ("U", 70)].into_iter());
        statistics.record_delivery("g", "T", (5, 125), at(10));
        assert_eq!(minute(&statistics, "BROKER_PUT_NUMS", "Cluster", 10), Some(3.0));
        assert_eq!(minute(&statistics, "BROKER_GET_NUMS", "Cluster", 10), Some(0.5));
        assert_eq!(minute(&statistics, "TOPIC_PUT_SIZE", "T", 10), Some(50.0));

        // T was recreated, and U was deleted.
        statistics.count_stored([("T", 1)].into_iter(), at(20));
        statistics.count_bytes([("T", 40)].into_iter());
        assert_eq!(minute(&statistics, "TOPIC_PUT_SIZE", "T", 20), Some(4.0));
        assert_eq!(minute(&statistics, "TOPIC_PUT_SIZE", "U", 20), None);
    }

    #[test]
    fn each_window_counts_its_own_messages() {
        let mut statistics = Statistics::new(std::iter::empty(), at(0));
        statistics.record_delivery("g", "T", (0, 0), at(0));
        for second in (10..=7_200).step_by(10) {
            // One message per second for the first hour, then two.
            let messages = if second <= 3_600 { 10 } else { 20 };
            statistics.record_delivery("g", "T", (messages, 5), at(second));
            statistics.sample(0, at(second));
        }
        let data = statistics.view("GROUP_GET_NUMS", "T@g", at(7_200)).expect("it was counted");
        assert_eq!((data.stats_minute.sum, data.stats_minute.tps), (120, 2.0));
        assert_eq!((data.stats_hour.sum, data.stats_hour.tps), (7_200, 2.0));
        assert_eq!((data.stats_day.sum, data.stats_day.tps), (10_800, 1.5));
        assert_eq!(data.stats_minute.avgpt, 20.0);
        assert_eq!(statistics.delivered_tps("g", "T", at(7_200)), 2.0);
        assert_eq!(statistics.delivered_total.rates(at(7_200)), "2.0 2.0 2.0");
        assert!(statistics.delivered["g"]["T"].messages.earlier.iter().all(|kept| kept.len() <= 8));
        statistics.forget_group("g");
        assert_eq!(statistics.view("GROUP_GET_NUMS", "T@g", at(7_200)), None);
    }

    #[test]
    fn totals_are_saved_at_start_of_day() {
        let mut statistics = Statistics::new(std::iter::empty(), at(0));
        statistics.sample(DAY_MS - 1, at(1));
        statistics.record_delivery("g", "T", (3, 5), at(2));
        statistics.sample(DAY_MS, at(3));
        assert_eq!(statistics.today_start.delivered, 3);
        statistics.record_delivery("g", "T", (1, 5), at(4));
        statistics.sample(2 * DAY_MS, at(5));
        let mornings = (statistics.yesterday_start.delivered, statistics.today_start.delivered);
        assert_eq!(mornings, (3, 4));
    }

    #[test]
    fn counting_continues_after_topic_is_recreated() {
        let mut statistics = Statistics::new([("T", 5)].into_iter(), at(0));
        statistics.count_stored(std::iter::empty(), at(10));
        statistics.count_stored([("T", 2)].into_iter(), at(20));
        assert_eq!(statistics.totals().stored, 2);
    }

    #[test]
    fn replicated_dead_letters_are_not_counted() {
        let mut statistics = Statistics::new([("T", 5)].into_iter(), at(0));
        for (end, is_leader, expected) in
            [(5, false, 0), (7, true, 2), (8, false, 3), (9, false, 3)]
        {
            statistics.count_stored([("%DLQ%g", end)].into_iter(), at(end));
            statistics.count_dead_letters(is_leader);
            assert_eq!(statistics.own_dead_letters("%DLQ%g"), expected);
        }
    }
}
