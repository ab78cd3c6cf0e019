//! The heartbeats and unregistrations that restore a client's groups on another broker.
//!
//! A heartbeat need not list all groups, and a signed frame cannot be edited. A frame is therefore
//! kept while it is the latest for at least one group. Usually only the last heartbeat remains.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use protocol::RequestCode;
use protocol::body::HeartbeatData;
use runtime::Monotonic;

use crate::scan::{Head, decode};

/// The age at which a broker also expires a heartbeat.
pub(super) const AGE_MAX: Duration = Duration::from_secs(120);
/// The maximum number of frames.
const FRAMES_MAX: usize = 256;
/// The maximum memory of the frames, in bytes. It fits the largest heartbeat.
const LEN_MAX: usize = 6 << 20;
/// The memory that is charged for each group, in bytes.
const GROUP_LEN: usize = 64;

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Group {
    Producer(String),
    Consumer(String),
}

struct Entry {
    head: Head,
    frame: Bytes,
    arrival: Monotonic,
    /// The groups that no later frame names.
    groups: BTreeSet<Group>,
}

impl Entry {
    fn retained_len(&self) -> usize {
        self.frame.len() + self.groups.len() * GROUP_LEN
    }
}

#[derive(Default)]
pub(super) struct Registrations {
    entries: VecDeque<Entry>,
    retained_len: usize,
}

impl Registrations {
    /// Records a heartbeat or an unregistration, and ignores any other request.
    pub(super) fn record(&mut self, head: Head, frame: &[u8], arrival: Monotonic) {
        let groups = match head.code {
            RequestCode::HEART_BEAT => registered_groups(frame),
            RequestCode::UNREGISTER_CLIENT => unregistered_groups(frame),
            _ => return,
        };
        let Some(groups) = groups else { return };
        for entry in &mut self.entries {
            entry.groups.retain(|group| !groups.contains(group));
        }
        self.entries.push_back(Entry {
            head,
            frame: Bytes::copy_from_slice(frame),
            arrival,
            groups,
        });
        self.entries.retain(|entry| !entry.groups.is_empty());
        self.retained_len = self.entries.iter().map(Entry::retained_len).sum();
        self.prune(arrival);
    }

    /// Removes the oldest frames while they exceed a limit or have no heartbeat to undo.
    pub(super) fn prune(&mut self, now: Monotonic) {
        while let Some(oldest) = self.entries.front()
            && (oldest.head.code != RequestCode::HEART_BEAT
                || now.since(oldest.arrival) >= AGE_MAX
                || self.entries.len() > FRAMES_MAX
                || self.retained_len > LEN_MAX)
        {
            self.retained_len -= oldest.retained_len();
            self.entries.pop_front();
        }
    }

    /// Returns the frames in their original order.
    pub(super) fn frames(&self) -> VecDeque<(Head, Bytes)> {
        self.entries.iter().map(|entry| (entry.head, entry.frame.clone())).collect()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    pub(super) fn retained_len(&self) -> usize {
        self.retained_len
    }
}

fn registered_groups(frame: &[u8]) -> Option<BTreeSet<Group>> {
    // A heartbeat without subscriptions cannot replace the heartbeat that has them.
    let data = HeartbeatData::decode(&decode(frame)?.body).ok().filter(|data| !data.without_sub)?;
    let producers = data.producer_data_set.into_iter().map(|data| Group::Producer(data.group_name));
    let consumers = data.consumer_data_set.into_iter().map(|data| Group::Consumer(data.group_name));
    Some(producers.chain(consumers).collect())
}

fn unregistered_groups(frame: &[u8]) -> Option<BTreeSet<Group>> {
    let mut fields = decode(frame)?.ext_fields;
    let producer = fields.remove("producerGroup").map(Group::Producer);
    let consumer = fields.remove("consumerGroup").map(Group::Consumer);
    Some(producer.into_iter().chain(consumer).collect())
}
