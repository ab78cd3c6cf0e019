//! Derives a broker's topics, groups and offsets from its disk. The state records are replayed over
//! the snapshot in `state/`, or over the files in `config/` if there is no such snapshot.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use serde_json::Value;

use super::generation::Generation;
use super::log::Record;
use super::node::NodeDisk;
use super::offsets::{GroupOffsets, consumer_offsets, mark_position, table_keys};

/// The metadata that a broker has after it has applied its whole log.
#[derive(Clone, Debug, Default)]
pub struct Tables {
    /// The names of the topics.
    pub topics: BTreeSet<String>,
    /// The topics that a record in the log deletes. They may have been created again.
    pub deleted_topics: BTreeSet<String>,
    /// The names of the consumer groups.
    pub groups: BTreeSet<String>,
    /// The committed offsets, except those that POP acknowledgements advanced after the snapshot.
    pub offsets: GroupOffsets,
    /// Whether the offsets include records that the log lacks, because they came from the leader.
    pub is_ahead_of_log: bool,
    /// The target of each pending reset, by topic, group and queue.
    resets: BTreeMap<(String, String, u32), u64>,
    /// The groups that had an offset reset.
    reset_groups: BTreeSet<String>,
    /// The groups that had a POP change.
    pub(crate) pop_groups: BTreeSet<String>,
}

impl Tables {
    /// Decodes the metadata of `disk`. Returns `None` if a snapshot file cannot be parsed, which
    /// invariant S14 reports.
    pub fn of(disk: &NodeDisk) -> Option<Self> {
        let generation = Generation::of(&disk.image);
        let table = |part: &str, file| match &generation {
            Some(Generation { parts, position, .. }) => {
                Some((parts.get(part).cloned().unwrap_or("{}".into()), *position))
            }
            None => snapshot(disk, file),
        };
        let (topics, topics_from) = table("topics", "topics.json")?;
        let (groups, groups_from) = table("groups", "subscriptionGroup.json")?;
        let (mut offsets, offsets_from) = table("offsets", "consumerOffset.json")?;
        if generation.is_some() {
            offsets = [br#"{"offsetTable":"#, &offsets[..], b"}"].concat().into();
        }
        let mut tables = Self {
            topics: table_keys(&topics, "topicConfigTable").ok()?,
            groups: table_keys(&groups, "subscriptionGroupTable").ok()?,
            offsets: consumer_offsets(&offsets).ok()?,
            is_ahead_of_log: offsets_from != u64::MAX && offsets_from > disk.log.end,
            ..Self::default()
        };
        for record in &disk.log.records {
            tables.apply(record, [topics_from, groups_from, offsets_from]);
        }
        Some(tables)
    }

    /// Returns the base of the snapshot on `disk`, if a leader has adopted its tables.
    pub(crate) fn base_of(disk: &NodeDisk) -> Option<u64> {
        if let Some(generation) = Generation::of(&disk.image) {
            return generation.base.filter(|base| *base != 0);
        }
        let file: Value = serde_json::from_slice(&snapshot(disk, "snapshot.json")?.0).ok()?;
        file["hotfire"]["extra"]["base"].as_u64().filter(|base| *base != 0)
    }

    /// Replaces the topics, groups and offsets with those that a master has adopted.
    pub(crate) fn adopt(&mut self, adopted: &Self) {
        self.topics.clone_from(&adopted.topics);
        self.groups.clone_from(&adopted.groups);
        self.offsets.clone_from(&adopted.offsets);
    }

    /// Applies a state record to the tables whose snapshots precede it. `from` has the positions of
    /// the topics, groups and offsets. Returns the new offsets by topic, group and queue.
    pub(crate) fn apply(
        &mut self,
        record: &Record,
        from: [u64; 3],
    ) -> Vec<((String, String, u32), u64)> {
        let mut changed = Vec::new();
        if !record.is_state() || !record.is_sound() {
            return changed;
        }
        let changes = super::state_body::changes(record.body(), "");
        for (kind, change) in changes.iter().filter_map(Value::as_object).flatten() {
            match kind.as_str() {
                "deleteTopic" => self.deleted_topics.insert(text(&change["topic"])),
                "pop" => self.pop_groups.insert(text(&change["group"])),
                "reset" => self.reset_groups.insert(text(&change["group"])),
                _ => false,
            };
            if record.address >= from[0] {
                self.apply_to_topics(kind, change);
            }
            if record.address >= from[1] {
                self.apply_to_groups(kind, change);
            }
            if record.address >= from[2] {
                changed.extend(self.apply_to_offsets(kind, change));
            }
        }
        changed
    }

    /// Returns false if a group's offsets depend on leases or pending resets, whose snapshots are
    /// not decoded.
    pub(crate) fn is_exact(&self, group: &str) -> bool {
        !self.pop_groups.contains(group) && !self.reset_groups.contains(group)
    }

    /// Returns a group's committed offset in a queue.
    pub fn offset(&self, topic: &str, group: &str, queue_id: u32) -> Option<u64> {
        self.offsets.get(&(topic.to_owned(), group.to_owned()))?.get(&queue_id).copied()
    }

    fn apply_to_topics(&mut self, kind: &str, change: &Value) {
        match kind {
            "putTopic" => self.topics.insert(text(&change["config"]["topicName"])),
            "deleteTopic" => self.topics.remove(&text(&change["topic"])),
            _ => false,
        };
    }

    fn apply_to_groups(&mut self, kind: &str, change: &Value) {
        match kind {
            "putGroup" => self.groups.insert(text(&change["config"]["groupName"])),
            "deleteGroup" => self.groups.remove(&text(&change["group"])),
            _ => false,
        };
    }

    fn apply_to_offsets(
        &mut self,
        kind: &str,
        change: &Value,
    ) -> Option<((String, String, u32), u64)> {
        let (topic, group) = (text(&change["topic"]), text(&change["group"]));
        if kind == "deleteTopic" {
            self.offsets.retain(|key, _| key.0 != topic);
            self.resets.retain(|key, _| key.0 != topic);
        } else if kind == "deleteGroup" && change["withOffsets"] == true {
            self.offsets.retain(|key, _| key.1 != group);
            self.resets.retain(|key, _| key.1 != group);
        }
        let (queue, offset) = (change["queue"].as_u64()?, change["offset"].as_u64()?);
        let key = (topic, group, queue as u32);
        let pending_reset = self.resets.get(&key).copied();
        let takes_effect = match kind {
            "commit" => pending_reset.is_none(),
            "raise" => pending_reset.is_none() && self.offset(&key.0, &key.1, key.2) < Some(offset),
            "reset" => {
                self.resets.insert(key.clone(), offset);
                true
            }
            "endReset" if pending_reset == Some(offset) => {
                self.resets.remove(&key);
                false
            }
            _ => false,
        };
        if takes_effect {
            self.offsets.entry((key.0.clone(), key.1.clone())).or_default().insert(key.2, offset);
        }
        takes_effect.then_some((key, offset))
    }
}

fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}

/// Returns the contents of a snapshot file or its backup, and the log offset from which records
/// apply to it. No record applies to a file without a position, and all apply to a missing file.
fn snapshot(disk: &NodeDisk, name: &str) -> Option<(Bytes, u64)> {
    let find = |end: String| disk.image.iter().find(|(path, _)| path.ends_with(&end));
    match find(format!("/config/{name}")).or_else(|| find(format!("/config/{name}.bak"))) {
        Some((_, bytes)) => Some((bytes.clone(), mark_position(bytes).ok()?.unwrap_or(u64::MAX))),
        None => Some((Bytes::from_static(b"{}"), 0)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::state_disk;

    const CHANGES: [&str; 3] = [
        r#"{"putTopic":{"config":{"topicName":"a"}}},{"commit":{"topic":"t","group":"g","queue":0,"offset":5}}"#,
        r#"{"deleteTopic":{"topic":"old"}},{"putGroup":{"config":{"groupName":"g"}}}"#,
        r#"{"reset":{"topic":"t","group":"g","queue":1,"offset":2}},{"commit":{"topic":"t","group":"g","queue":1,"offset":8}}"#,
    ];

    fn tables(mark: &str) -> Tables {
        let mut disk = state_disk(&CHANGES);
        let topics = format!(r#"{{{mark}"topicConfigTable":{{"old":{{"perm":6}}}}}}"#);
        let offsets = format!(r#"{{{mark}"offsetTable":{{"t@g":{{0:3}}}}}}"#);
        disk.image.insert("store/config/topics.json".into(), topics.into());
        disk.image.insert("store/config/consumerOffset.json.bak".into(), offsets.into());
        Tables::of(&disk).unwrap()
    }

    fn mark(position: u64) -> String {
        format!(r#""hotfire":{{"checksum":"0","position":{position},"extra":{{"a":"\"}}"}}}},"#)
    }

    #[test]
    fn only_records_after_a_snapshot_are_replayed() {
        let all = tables(&mark(0));
        assert_eq!(all.topics, BTreeSet::from(["a".to_owned()]));
        assert_eq!((all.offset("t", "g", 0), all.offset("t", "g", 1)), (Some(5), Some(2)));
        let later = tables(&mark(1));
        assert!(later.topics.is_empty() && later.groups.contains("g") && !later.is_ahead_of_log);
        assert_eq!(later.offset("t", "g", 0), Some(3));
        assert!(tables(&mark(1 << 20)).is_ahead_of_log);
    }

    #[test]
    fn no_record_applies_to_a_file_without_a_position() {
        let unmarked = tables("");
        assert!(unmarked.topics.contains("old") && !unmarked.is_ahead_of_log);
        assert_eq!(unmarked.offset("t", "g", 0), Some(3));
    }
}
