//! The committed state, and the effect of each change on it. This module performs no I/O.

use std::collections::BTreeMap;
use std::sync::Arc;

use protocol::body::TopicConfig;
use runtime::sync::{Mutex, Stop, Watermark};
use serde::{Deserialize, Serialize};
use store::QueueStarts;

use crate::consume::lock_owners::LockOwners;
use crate::consume::offsets::Offsets;
use crate::delay::compat_files::CompatFiles;
use crate::metadata::groups::Groups;
use crate::metadata::topics::Topics;
use crate::pop::request_modes::RequestModes;
use crate::replicated::change::{Change, GroupOffset};
use crate::replicated::overrides::{Overrides, WrittenOverrides};

/// The position of a table that was not built from state records, such as one that RocketMQ wrote.
/// No record applies to such a table until it is adopted or replaced.
pub(crate) const UNKNOWN: u64 = u64::MAX;

/// The log offset from which records apply to each part of the state. The parts differ because
/// their files are written one after another.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Positions {
    pub(crate) topics: u64,
    pub(crate) groups: u64,
    pub(crate) offsets: u64,
    /// The position of everything else.
    pub(crate) rest: u64,
}

impl Positions {
    /// Returns the positions of a state whose parts all include the log up to `position`.
    pub(crate) fn at(position: u64) -> Self {
        Self::default().map(|_| position)
    }

    pub(crate) fn map(self, map: impl Fn(u64) -> u64) -> Self {
        let [topics, groups, offsets, rest] = self.all().map(map);
        Self { topics, groups, offsets, rest }
    }

    pub(crate) fn all(self) -> [u64; 4] {
        [self.topics, self.groups, self.offsets, self.rest]
    }

    pub(crate) fn min(self) -> u64 {
        self.all().into_iter().min().unwrap_or(UNKNOWN)
    }

    pub(crate) fn max(self) -> u64 {
        self.all().into_iter().max().unwrap_or(UNKNOWN)
    }
}

/// The origin of a replica's state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Lineage {
    /// Identifies the tables that the records were applied to: 0 for empty tables, or a random
    /// number that the leader chose when it adopted existing tables. `None` until then.
    pub(crate) base: Option<u64>,
    /// True if records that this state needs were corrupt or deleted.
    pub(crate) has_gap: bool,
    /// True once the base is durable. No record is appended before that.
    pub(crate) is_saved: bool,
    pub(crate) positions: Positions,
}

/// The replicated state that has no file in RocketMQ's format.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Extras {
    pub(crate) overrides: Overrides,
    pub(crate) locks: LockOwners,
}

/// The work outside the [`Machine`] that applied changes require.
#[derive(Default)]
pub(crate) struct Effects {
    /// The queues whose messages must be deleted.
    pub(crate) deleted_queues: QueueStarts,
    pub(crate) deleted_topics: Vec<String>,
    pub(crate) deleted_groups: Vec<String>,
}

/// The committed state of one broker. It is kept for as long as the store is open.
#[derive(Default)]
pub(crate) struct Machine {
    pub(crate) topics: Mutex<Arc<Topics>>,
    pub(crate) groups: Mutex<Arc<Groups>>,
    pub(crate) offsets: Mutex<Offsets>,
    pub(crate) request_modes: Mutex<RequestModes>,
    /// The number of transaction checks of each pending half message, by queue offset.
    pub(crate) checks: Mutex<BTreeMap<u64, u32>>,
    /// The progress of the delay levels.
    pub(crate) compat_files: CompatFiles,
    pub(crate) extras: Mutex<Extras>,
    pub(crate) lineage: Mutex<Lineage>,
    /// The version of the topic table.
    pub(crate) topics_changed: Watermark,
    /// The version of the group table.
    pub(crate) groups_changed: Watermark,
    /// The version of the replicated accounts and settings.
    pub(crate) overrides_changed: Watermark,
    /// The accounts and settings in this replica's files. The lock is held while they are written.
    pub(crate) written_overrides: tokio::sync::Mutex<WrittenOverrides>,
    /// Serializes the requests that change accounts.
    pub(crate) account_edits: tokio::sync::Mutex<()>,
    /// The log offset up to which records and their effects have been applied.
    pub(crate) applied: Watermark,
    /// Signalled when the store must be reopened to restore messages.
    pub(crate) must_reopen: Stop,
}

impl Machine {
    /// Changes the topic table, and advances its version if `change` modified it.
    pub(crate) fn change_topics<R>(&self, change: impl FnOnce(&mut Topics) -> R) -> R {
        let mut topics = self.topics.lock();
        let result = change(Arc::make_mut(&mut topics));
        self.topics_changed.raise_to(topics.version());
        result
    }

    /// Changes the group table and advances its version.
    pub(crate) fn change_groups(&self, change: impl FnOnce(&mut Groups)) {
        let mut groups = self.groups.lock();
        change(Arc::make_mut(&mut groups));
        self.groups_changed.raise_to(self.groups_changed.reached() + 1);
    }

    /// Applies one change of the record at `offset`, which was stored at `now_ms`, to the parts of
    /// the state that do not include that record yet.
    pub(crate) fn apply(&self, change: Change, (offset, now_ms): (u64, u64), out: &mut Effects) {
        let from = self.lineage.lock().positions;
        if offset >= from.topics {
            self.apply_to_topics(&change, (offset, now_ms), out);
        }
        if offset >= from.groups {
            self.apply_to_groups(&change, now_ms, out);
        }
        if offset >= from.offsets {
            self.apply_to_offsets(&change);
        }
        if offset >= from.rest {
            self.apply_to_rest(change, (offset, now_ms));
        }
    }

    fn apply_to_topics(&self, change: &Change, (offset, now_ms): (u64, u64), out: &mut Effects) {
        let mut delete = |topics: &mut Topics, topic: &str, ends| {
            topics.delete_messages(topic, ends, offset);
            out.deleted_queues.insert(topic.to_owned(), topics.queue_starts(topic));
        };
        match change {
            Change::PutTopic { config, if_absent, ends } => self.change_topics(|topics| {
                let known = topics.get(&config.topic_name);
                if known.is_some() && *if_absent {
                    return;
                }
                if topics.is_deleted(&config.topic_name) {
                    delete(topics, &config.topic_name, ends);
                }
                // The name servers determine which topics are ordered, so keep the current flag.
                let order = known.is_some_and(|known| known.order);
                topics.put(TopicConfig { order, ..config.clone() }, now_ms);
            }),
            Change::SetOrdered { topic, is_ordered } => self.change_topics(|topics| {
                if let Some(known) = topics.get(topic).filter(|it| it.order != *is_ordered) {
                    topics.put(TopicConfig { order: *is_ordered, ..(*known).clone() }, now_ms);
                }
            }),
            Change::DeleteTopic { topic, ends } => {
                self.change_topics(|topics| {
                    delete(topics, topic, ends);
                    topics.remove(topic, now_ms);
                });
                out.deleted_topics.push(topic.clone());
            }
            Change::DeleteMessages { topic, if_absent, ends } => self.change_topics(|topics| {
                if !(*if_absent && topics.get(topic).is_some()) {
                    delete(topics, topic, ends);
                }
            }),
            _ => {}
        }
    }

    fn apply_to_groups(&self, change: &Change, now_ms: u64, out: &mut Effects) {
        match change {
            Change::PutGroup { config, if_absent } => self.change_groups(|groups| {
                if groups.get(&config.group_name).is_none_or(|it| !if_absent && *it != *config) {
                    groups.put(config.clone(), now_ms);
                }
            }),
            Change::DeleteGroup { group, .. } => {
                self.change_groups(|groups| {
                    groups.remove(group, now_ms);
                });
                out.deleted_groups.push(group.clone());
            }
            _ => {}
        }
    }

    fn apply_to_offsets(&self, change: &Change) {
        let mut offsets = self.offsets.lock();
        match change {
            Change::Commit(GroupOffset { topic, group, queue, offset }) => {
                // Consumers cache their offsets, so a commit could undo a reset.
                let is_reset = offsets.pending_reset(topic, group, *queue).is_some();
                if !is_reset {
                    offsets.commit(topic, group, *queue, *offset);
                }
            }
            Change::Raise(GroupOffset { topic, group, queue, offset }) => {
                offsets.raise(topic, group, *queue, *offset);
            }
            Change::Reset(GroupOffset { topic, group, queue, offset }) => {
                offsets.reset(topic, group, *queue, *offset);
            }
            Change::EndReset(GroupOffset { topic, group, queue, offset }) => {
                offsets.end_reset(topic, group, *queue, *offset);
            }
            Change::Pop(change) => offsets.apply_pop(change),
            Change::DeleteTopic { topic, .. } => offsets.forget_topic(topic),
            Change::DeleteGroup { group, with_offsets: true } => offsets.forget_group(group),
            _ => {}
        }
    }

    /// Every change here overwrites its keys, so replaying it over a newer file is harmless.
    fn apply_to_rest(&self, change: Change, record: (u64, u64)) {
        match change {
            Change::Override { values, via } => {
                self.extras.lock().overrides.set_all(values, &via, record);
                self.overrides_changed.raise_to(self.overrides_changed.reached() + 1);
            }
            Change::SetMode(mode) => self.request_modes.lock().set(mode),
            Change::DeleteTopic { topic, .. } => self.request_modes.lock().forget_topic(&topic),
            Change::DeleteGroup { group, .. } => self.request_modes.lock().forget_group(&group),
            Change::Lock { group, client, queues } => {
                self.extras.lock().locks.lock(group, &client, queues);
            }
            Change::Unlock { group, queues } => self.extras.lock().locks.unlock(&group, &queues),
            Change::LocksExpired { promotions } => self.extras.lock().locks.promotions = promotions,
            Change::TransactionChecks(changed) => {
                let mut checks = self.checks.lock();
                for (half, count) in changed {
                    match count {
                        0 => checks.remove(&half),
                        _ => checks.insert(half, count),
                    };
                }
            }
            Change::DelayProgress(progress) => self.compat_files.set_progress(&progress),
            _ => {}
        }
    }
}
