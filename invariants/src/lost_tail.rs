//! The queue ends that leaders have recorded after a possible lost tail, decoded from the log writes.
//!
//! A broker may move a consumer back only to such an end. C11 checks the records themselves.

use std::collections::BTreeMap;

use message::MessageQueue;
use serde::Deserialize;

use crate::disk::{QueueKey, Record};

/// How long after a record of a group's progress a replica can know of later progress, in ms.
const RESUME_MS: u64 = 150_000;

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
enum Change {
    Stage { loss: u64, topic: String, ends: Vec<(u32, u64)> },
    Add { loss: u64, takeover: Option<u64> },
    Resume { consumers: Vec<((String, u32), Progress)> },
}

impl Change {
    fn of(record: &Record) -> Option<Self> {
        serde_json::from_value(record.field("lostTail")?).ok()
    }
}

#[derive(Deserialize)]
struct Progress {
    end: u64,
}

/// One leader's declaration that its log may lack a tail.
#[derive(Clone, Debug, Default)]
pub(crate) struct LostTail {
    /// The index of the declaration's last record in the broker's tree.
    pub(crate) index: usize,
    /// Whether the leader has written all records of the declaration.
    pub(crate) is_complete: bool,
    /// The number of the log's latest promotion or `accept-loss`, or 0.
    pub(crate) takeover: u64,
    /// The ends of the queues that were not empty.
    pub(crate) ends: BTreeMap<QueueKey, u64>,
}

/// The declarations of all brokers, including truncated declarations.
#[derive(Clone, Debug, Default)]
pub(crate) struct LostTails {
    /// The declarations by broker name, writer and the log offset at which the writer's role began.
    pub(crate) declared: BTreeMap<(String, String, u64), LostTail>,
    /// The true time and the offset of each record of a consumer's progress, by queue.
    resumed: BTreeMap<MessageQueue, Vec<(u64, u64)>>,
}

impl LostTails {
    /// Adds a record that `node` has created at `at_ms`, and that has `index` in the tree of `broker`.
    /// `ancestors` are the records before it, newest first.
    pub(crate) fn observe<'a>(
        &mut self,
        (broker, node): (&str, &str),
        at_ms: u64,
        index: usize,
        record: &Record,
        ancestors: impl Iterator<Item = &'a Record>,
    ) {
        let Some(change) = Change::of(record) else { return };
        let is_last = matches!(change, Change::Add { .. });
        let takeover = if let Change::Add { takeover, .. } = change { takeover } else { None };
        let (loss, topic, ends) = match change {
            Change::Stage { loss, topic, ends } => (loss, topic, ends),
            Change::Add { loss, .. } => (loss, String::new(), Vec::new()),
            Change::Resume { consumers } => {
                for ((key, queue_id), Progress { end }) in consumers {
                    let topic = key.split('@').next().unwrap_or_default();
                    let queue = MessageQueue::new(topic, broker, queue_id);
                    self.resumed.entry(queue).or_default().push((at_ms, end));
                }
                return;
            }
        };
        let key = (broker.to_owned(), node.to_owned(), loss - 1);
        // Two masters can begin their declarations with equal records, which the tree contains once.
        let shared = || LostTail { ends: staged_ends(loss, ancestors), ..LostTail::default() };
        let tail = self.declared.entry(key).or_insert_with(shared);
        tail.index = index;
        tail.is_complete |= is_last;
        tail.takeover = takeover.unwrap_or(tail.takeover);
        tail.ends.extend(ends.into_iter().map(|(id, end)| ((topic.clone(), id), end)));
    }

    /// Returns true if a lost tail moves a consumer to `offset` at `at_ms`. The target is a recorded
    /// end, a later start of the queue, or a group's progress since the loss. `is_unrecorded` is true if
    /// the caller knows that `offset` is the first offset of the queue or such progress.
    pub(crate) fn is_target(
        &self,
        queue: &MessageQueue,
        offset: u64,
        is_unrecorded: bool,
        at_ms: u64,
    ) -> bool {
        let mut resumed = self.resumed.get(queue).into_iter().flatten();
        let is_resuming = resumed.any(|(from_ms, end)| {
            *end == offset || (*from_ms..from_ms + RESUME_MS).contains(&at_ms)
        });
        let key = (queue.topic.clone(), queue.queue_id);
        let own = self.declared.iter().filter(|((broker, ..), _)| *broker == queue.broker_name);
        let mut ends = own.map(|(_, tail)| tail.ends.get(&key).copied().unwrap_or(0));
        ends.any(|end| end == offset || end < offset && (is_unrecorded || is_resuming))
    }
}

/// Returns the queue ends that the first of `records` have staged for `loss`.
fn staged_ends<'a>(
    loss: u64,
    records: impl Iterator<Item = &'a Record>,
) -> BTreeMap<QueueKey, u64> {
    let stages = records.map_while(|record| match Change::of(record)? {
        Change::Stage { loss: staged, topic, ends } if staged == loss => {
            Some(ends.into_iter().map(move |(id, end)| ((topic.clone(), id), end)))
        }
        _ => None,
    });
    stages.flatten().collect()
}
