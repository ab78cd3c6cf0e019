//! How long sends take, stage by stage. The fast path reads the clock for each read, not for each message.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use runtime::Monotonic;
use store::{Histogram, Store};

/// The exporter's figures are about the last minute.
const RECENT: Duration = Duration::from_secs(60);

/// When a send passed its stages.
#[derive(Clone, Copy)]
pub(crate) struct Stages {
    /// It was read from its connection; `None` on the ordinary path, which is timed from `decoded` on.
    pub(crate) read: Option<Monotonic>,
    /// Signature, header and checksum are done.
    pub(crate) decoded: Monotonic,
    /// It is in the log.
    pub(crate) appended: Monotonic,
}

/// All sends since startup that were stored and waited for their answer.
#[derive(Default)]
pub(crate) struct SendTimes {
    pub(crate) decode: Histogram,
    /// The wait for the append lock, and the write.
    pub(crate) append: Histogram,
    /// For the flush and for other copies.
    pub(crate) wait: Histogram,
    pub(crate) total: Histogram,
    /// Oldest first; the first one is about [`RECENT`] old.
    samples: Mutex<VecDeque<(Monotonic, Sample)>>,
}

/// What was sent until some moment, or between two.
#[derive(Clone, Default)]
pub(crate) struct Sample {
    /// As [`SendTimes::total`] counts them.
    pub(crate) sends: [u64; Histogram::BUCKETS],
    /// By topic.
    pub(crate) bytes: BTreeMap<String, u64>,
}

impl SendTimes {
    /// Counts sends that are answered `now`.
    pub(crate) fn record(&self, stages: Stages, now: Monotonic, count: u64) {
        let Stages { read, decoded, appended } = stages;
        if let Some(read) = read {
            self.decode.record(decoded.since(read), count);
        }
        self.append.record(appended.since(decoded), count);
        self.wait.record(now.since(appended), count);
        self.total.record(now.since(read.unwrap_or(decoded)), count);
    }

    /// What was sent since startup.
    pub(crate) fn until_now(&self, store: &Store) -> Sample {
        let mut bytes = BTreeMap::new();
        for queue in store.queues().iter().filter(|queue| queue.appended_bytes() > 0) {
            *bytes.entry(queue.topic().to_owned()).or_default() += queue.appended_bytes();
        }
        Sample { sends: self.total.counts(), bytes }
    }

    /// Keeps the counts of `now` for [`SendTimes::recent`].
    pub(crate) fn sample(&self, store: &Store, now: Monotonic) {
        let mut samples = self.samples.lock().unwrap_or_else(PoisonError::into_inner);
        samples.push_back((now, self.until_now(store)));
        while samples.get(1).is_some_and(|(at, _)| now.since(*at) >= RECENT) {
            samples.pop_front();
        }
    }

    /// What was sent in about the last minute, and since when exactly.
    pub(crate) fn recent(&self, store: &Store) -> Option<(Monotonic, Sample)> {
        let samples = self.samples.lock().unwrap_or_else(PoisonError::into_inner);
        let ((since, before), mut recent) = (samples.front()?, self.until_now(store));
        recent.sends.iter_mut().zip(before.sends).for_each(|(sends, before)| *sends -= before);
        for (topic, bytes) in &mut recent.bytes {
            *bytes = bytes.saturating_sub(before.bytes.get(topic).copied().unwrap_or(0));
        }
        Some((*since, recent))
    }
}
