//! Topics, groups and offsets are what the state records of the complete log make them.

use std::collections::{BTreeMap, BTreeSet};

use message::MessageQueue;

use crate::disk::{NodeDisk, Tables};
use crate::fault_free::Faults;
use crate::history::What;
use crate::invariant::{Claim, Found, Rule};
use crate::model::{Log, Model};
use crate::promise::Replication;
use crate::world::SETTLE_MS;

pub(super) const RULES: &[Rule] =
    &[Rule(&OFFSETS, offsets_follow_the_log), Rule(&REPLICAS, replicas_have_the_state)];

/// Returns each value of each group's offset in each queue, with the true time of its record.
fn offset_history(model: &Model<'_>) -> BTreeMap<(String, MessageQueue), Vec<(u64, u64)>> {
    let mut history: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for log in &model.logs {
        let mut tables = Tables::default();
        for written in &log.kept {
            for ((topic, group, queue_id), offset) in tables.apply(&written.record, [0; 3]) {
                let queue = MessageQueue::new(topic, log.name, queue_id);
                history.entry((group, queue)).or_default().push((written.at_ms(), offset));
            }
        }
    }
    history
}

const OFFSETS: Claim = Claim {
    id: "C1",
    sentence: "An acknowledged commit is in the log, and a consumer never starts a queue below the \
               offsets that the log had in the last 10 s.",
    source: "RocketMQ #10176, #5905, #3503, #2708: the returned offset differs from the stored one",
    limits: "A slave keeps a commit until it reaches its master, and a follower's offsets can lag. \
             C7 covers a group after an offset reset. A lost tail moves a consumer to the end \
             that C11 checks.",
};

fn offsets_follow_the_log(model: &Model<'_>, found: &mut Found) {
    let (history, mut reset) = (offset_history(model), BTreeSet::new());
    let values = |group: &String, queue: &MessageQueue| {
        history.get(&(group.clone(), queue.clone())).map_or(&[][..], Vec::as_slice)
    };
    for event in model.history.events() {
        let request = (event.at_ms.saturating_sub(SETTLE_MS), event.at_ms);
        match &event.what {
            What::Reset { group, .. } => _ = reset.insert(group),
            What::Committed { group, queue, offset } if !reset.contains(group) => {
                let log = model.log(&queue.broker_name);
                let is_required = || {
                    let has_slaves =
                        !matches!(log.broker.replication, Replication::Alone | Replication::Raft);
                    model.keeps_reads(log.name, (0, event.at_ms + SETTLE_MS))
                        && (!has_slaves || model.is_settled((event.at_ms, event.at_ms + SETTLE_MS)))
                };
                let is_stored = values(group, queue).iter().any(|(_, stored)| *stored >= offset.0);
                found.check(is_stored || !is_required(), [event.index], || {
                    format!(
                        "{group} committed offset {offset} of {queue}, but the log lacks the commit"
                    )
                });
            }
            What::Rewound { group, queue, to, .. } if !reset.contains(group) => {
                let values = values(group, queue);
                let Some(first) = values.iter().rposition(|(at_ms, _)| *at_ms < request.0) else {
                    continue;
                };
                let recent = values[first..].iter().take_while(|(at_ms, _)| *at_ms <= request.1);
                let lowest = recent.map(|(_, offset)| *offset).min().unwrap_or(0);
                if model.is_fault_free(Faults::Delays, request)
                    && model.is_from_leader(&queue.broker_name, request)
                    && model.keeps_reads(&queue.broker_name, (0, request.1))
                {
                    let log = model.log(&queue.broker_name);
                    let is_valid = to.0 >= lowest || log.is_rewind_target(queue, to.0, event.at_ms);
                    found.check(is_valid, [event.index], || {
                        format!(
                            "{group} had committed offset {lowest} of {queue}, but resumed at {to}"
                        )
                    });
                }
            }
            _ => {}
        }
    }
}

const REPLICAS: Claim = Claim {
    id: "H7",
    sentence: "At the end of the run, each replica's snapshot and remaining log give the topics, \
               groups, offsets and queue ends of the complete log.",
    source: "RocketMQ #9804, #7790, #5905, #1094; a replica must be ready to take over",
    limits: "Covers replicas whose log can be decoded. The runner's STATE check covers POP, \
             pending resets, locks and settings.",
};

fn replicas_have_the_state(model: &Model<'_>, found: &mut Found) {
    for log in &model.logs {
        let mut by_end = BTreeMap::new();
        for disk in log.disks.iter().filter(|disk| disk.log.is_valid()) {
            let Some(tables) = Tables::of(disk).filter(|it| !it.is_ahead_of_log) else { continue };
            found.about(Some(&disk.node));
            let base = Tables::base_of(disk);
            let expected = by_end
                .entry((disk.log.end, base))
                .or_insert_with(|| log.tables_at(disk.log.end, base));
            compare(log, disk, (expected, &tables), found);
            found.about(None);
        }
    }
}

fn compare(
    log: &Log<'_>,
    disk: &NodeDisk,
    (expected, actual): (&Tables, &Tables),
    found: &mut Found,
) {
    for topic in expected.topics.union(&expected.deleted_topics) {
        let exists = expected.topics.contains(topic);
        found.check(actual.topics.contains(topic) == exists, [], || {
            format!(
                "the topic {topic} {}",
                if exists { "is missing" } else { "outlived its deletion" }
            )
        });
    }
    for group in &expected.groups {
        found.check(actual.groups.contains(group), [], || format!("the group {group} is missing"));
    }
    for (key, offsets) in expected.offsets.iter().filter(|(key, _)| expected.is_exact(&key.1)) {
        let stored = actual.offsets.get(key);
        found.check(stored == Some(offsets), [], || {
            format!("the offsets of {key:?} are {stored:?}, but the log has {offsets:?}")
        });
    }
    for (key, records) in &log.queues {
        let Some(last) = records.last().filter(|it| it.record.address < disk.log.start) else {
            continue;
        };
        let (next, stored) = (last.record.queue_offset + 1, disk.next_offset(key));
        found.check(stored >= next, [], || {
            format!("the expired queue {key:?} continues at offset {stored} instead of {next}")
        });
    }
}
