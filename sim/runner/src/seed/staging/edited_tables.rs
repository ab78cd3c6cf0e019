//! Edits the tables in a copied store, as an operator does who knows RocketMQ's files.

use invariants::disk::{DiskImage, LogScan, QueueKey, Record};
use serde_json::{Value, json};

use crate::seed::operator::Step;

const TOPICS: &str = "store/config/topics.json";
const OFFSETS: &str = "store/config/consumerOffset.json";

/// The topics whose retention an operator has shortened in `topics.json`.
pub(super) struct EditedTables {
    topics: Vec<String>,
    /// The end of the copied log.
    log_end: u64,
}

impl EditedTables {
    /// Gives each of `topics` a retention of one second, and deletes all consumer offsets.
    /// Returns `None` if the store has no valid table of topics.
    pub(super) fn edit(files: &mut DiskImage, mut topics: Vec<String>) -> Option<Self> {
        let mut table: Value = serde_json::from_slice(files.get(TOPICS)?).ok()?;
        table.as_object_mut()?.remove("hotfire");
        let configs = table.get_mut("topicConfigTable")?;
        let log = LogScan::of(files);
        // Only a topic with a message has anything to protect.
        topics.retain(|topic| log.records.iter().any(|record| record.topic == *topic));
        topics.retain(|topic| configs.get(topic).is_some());
        for topic in &topics {
            configs[topic]["attributes"] = json!({ "reserve.time": "1s" });
        }
        files.insert(TOPICS.to_owned(), table.to_string().into());
        files.insert(OFFSETS.to_owned(), json!({ "offsetTable": {} }).to_string().into());
        Some(Self { topics, log_end: log.end })
    }

    /// Checks that the shorter retention has deleted no message, because it needs a confirmation.
    pub(super) fn check(&self, files: &DiskImage) -> Step {
        let log = LogScan::of(files);
        let appended = Vec::from_iter(log.records.iter().filter(|it| it.address >= self.log_end));
        let has_hold = appended.iter().any(|record| !record.changes("setHold").is_empty());
        runtime::sometimes!("runner: an edited retention was postponed", has_hold);
        // The hold does not protect a message that the copy's users have sent later.
        let is_copied = |(topic, queue_id): &QueueKey, offset: u64| {
            let mut copied = log.records.iter().filter(|record| record.address < self.log_end);
            let is_in_queue =
                |record: &Record| record.topic == *topic && record.queue_id == *queue_id;
            self.topics.contains(topic)
                && copied.any(|record| is_in_queue(record) && record.queue_offset + 1 == offset)
        };
        let mut expired = appended.iter().flat_map(|record| record.expiries());
        match expired.find(|(queue, start)| is_copied(queue, *start)) {
            Some((queue, start)) => {
                Err(format!("an edit of topics.json has expired {queue:?} up to offset {start}"))
            }
            None => Ok(()),
        }
    }
}
