//! Send latency histograms by stage. The fast path reads the clock per socket read rather than per
//! message.

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use runtime::Monotonic;
use runtime::sync::Mutex;
use store::{Histogram, Store};

/// The window that rocketmq-exporter's metrics cover.
const RECENT: Duration = Duration::from_secs(60);

/// The times at which a send completed each stage.
#[derive(Clone, Copy)]
pub(crate) struct Stages {
    /// When the request was read from its connection. It is `None` on the ordinary path, which is
    /// timed from `decoded`.
    pub(crate) read: Option<Monotonic>,
    /// When the signature, header and checksum had been processed.
    pub(crate) decoded: Monotonic,
    /// When the message had been appended to the log.
    pub(crate) appended: Monotonic,
}

/// The latencies of all sends since startup that were stored and waited for acknowledgement.
#[derive(Default)]
pub(crate) struct SendTimes {
    pub(crate) decode: Histogram,
    /// The time spent waiting for the append lock and writing.
    pub(crate) append: Histogram,
    /// The time spent waiting for the flush and for replication.
    pub(crate) wait: Histogram,
    pub(crate) total: Histogram,
    /// The longest total latency, in ms.
    longest_ms: AtomicU64,
    /// Snapshots of the counters, oldest first. The first snapshot is about [`RECENT`] old.
    samples: Mutex<VecDeque<(Monotonic, Sample)>>,
}

/// The send counters at one point in time, or the difference between two points.
#[derive(Clone, Default)]
pub(crate) struct Sample {
    /// The bucket counts of [`SendTimes::total`].
    pub(crate) sends: [u64; Histogram::BUCKETS],
    /// The appended bytes by topic.
    pub(crate) bytes: BTreeMap<String, u64>,
}

impl Sample {
    /// Returns the number of sends in each of rocketmq-exporter's latency buckets.
    pub(crate) fn exporter_buckets(&self) -> Vec<u64> {
        let bounds = Histogram::BOUNDS_MICROS.into_iter().chain([u64::MAX]);
        let mut buckets = bounds.zip(self.sends).peekable();
        let count_up_to = |(_, ms_max): &(&str, u64)| {
            let within =
                std::iter::from_fn(|| buckets.next_if(|(micros, _)| micros / 1_000 <= *ms_max));
            within.map(|(_, count)| count).sum()
        };
        SEND_TIMES.iter().map(count_up_to).collect()
    }
}

impl Stages {
    /// Returns the total latency of a send whose response is sent at `now`.
    pub(crate) fn total(self, now: Monotonic) -> Duration {
        now.since(self.read.unwrap_or(self.decoded))
    }
}

impl SendTimes {
    /// Returns the longest send latency since startup, in ms.
    pub(crate) fn longest_ms(&self) -> u64 {
        self.longest_ms.load(Ordering::Relaxed)
    }

    /// Records `count` sends whose responses are sent at `now`.
    pub(crate) fn record(&self, stages: Stages, now: Monotonic, count: u64) {
        let Stages { read, decoded, appended } = stages;
        if let Some(read) = read {
            self.decode.record(decoded.since(read), count);
        }
        self.append.record(appended.since(decoded), count);
        self.wait.record(now.since(appended), count);
        let total = stages.total(now);
        self.total.record(total, count);
        if total.as_millis() as u64 > self.longest_ms() {
            self.longest_ms.fetch_max(total.as_millis() as u64, Ordering::Relaxed);
        }
    }

    /// Returns the counters since startup.
    pub(crate) fn until_now(&self, store: &Store) -> Sample {
        let mut bytes = BTreeMap::new();
        for queue in store.queues().iter().filter(|queue| queue.appended_bytes() > 0) {
            *bytes.entry(queue.topic().to_owned()).or_default() += queue.appended_bytes();
        }
        Sample { sends: self.total.counts(), bytes }
    }

    /// Saves a snapshot for [`SendTimes::recent`].
    pub(crate) fn sample(&self, store: &Store, now: Monotonic) {
        let mut samples = self.samples.lock();
        samples.push_back((now, self.until_now(store)));
        while samples.get(1).is_some_and(|(at, _)| now.since(*at) >= RECENT) {
            samples.pop_front();
        }
    }

    /// Returns the start of a window of about one minute, and the counters within that window.
    pub(crate) fn recent(&self, store: &Store) -> Option<(Monotonic, Sample)> {
        let samples = self.samples.lock();
        let ((since, before), mut recent) = (samples.front()?, self.until_now(store));
        recent.sends.iter_mut().zip(before.sends).for_each(|(sends, before)| *sends -= before);
        for (topic, bytes) in &mut recent.bytes {
            *bytes = bytes.saturating_sub(before.bytes.get(topic).copied().unwrap_or(0));
        }
        Some((*since, recent))
    }
}

/// The send latency buckets of rocketmq-exporter, each with its upper bound in ms.
pub(crate) const SEND_TIMES: &[(&str, u64)] = &[
    ("rocketmq_brokeruntime_pmdt_0ms", 1),
    ("rocketmq_brokeruntime_pmdt_0to10ms", 10),
    ("rocketmq_brokeruntime_pmdt_10to50ms", 50),
    ("rocketmq_brokeruntime_pmdt_50to100ms", 100),
    ("rocketmq_brokeruntime_pmdt_100to200ms", 200),
    ("rocketmq_brokeruntime_pmdt_200to500ms", 500),
    ("rocketmq_brokeruntime_pmdt_500to1s", 1_000),
    ("rocketmq_brokeruntime_pmdt_1to2s", 2_000),
    ("rocketmq_brokeruntime_pmdt_2to3s", 3_000),
    ("rocketmq_brokeruntime_pmdt_3to4s", 4_000),
    ("rocketmq_brokeruntime_pmdt_4to5s", 5_000),
    ("rocketmq_brokeruntime_pmdt_5to10s", 10_000),
    ("rocketmq_brokeruntime_pmdt_10stomore", u64::MAX),
];
