//! A lost tail moves consumers back, so its record needs a cause and the true ends of the queues.

use std::collections::{BTreeMap, BTreeSet};

use crate::disk::{Record, Tables};
use crate::invariant::{Claim, Found, Rule};
use crate::ledger::{Fault, Ledger};
use crate::lost_tail::LostTail;
use crate::model::{Cause, Model, Written};
use crate::promise::Replication;

pub(super) const RULES: &[Rule] = &[Rule(&TRUE_ENDS, lost_tail_is_true)];

const TRUE_ENDS: Claim = Claim {
    id: "C11",
    sentence: "A leader records a lost tail only after an event that can lose visible messages, and \
               with the ends that its queues had when its role began.",
    source: "docs/internals/lost-tails.md, After a lost tail",
    limits: "After a detachment or a returned tail, the ends are those at which the logs \
             diverged. After `accept-loss`, they are those at the survivor's commit point, which can \
             be any earlier record. A promotion that loses a delivered message needs a record, and C3 \
             checks that no other record is missing.",
};

/// Returns the log offset at which the role of a declaration's writer began.
///
/// A loss is numbered after that offset, or else after the previous loss. The previous loss has the
/// higher number if the leader has adopted a snapshot that was ahead of its log.
fn find_role_start(ledger: &Ledger, key: &(String, String, u64), at_ms: u64) -> u64 {
    let (name, node, base) = key;
    let mut declared = ledger.lost_tails.declared.keys();
    if !declared.any(|(broker, _, earlier)| broker == name && earlier + 1 == *base) {
        return *base;
    }
    // A starting leader can write before its role is reported, so the nearest report applies.
    let reports = ledger.of(node).filter_map(|entry| match entry.fault {
        Fault::Leads { held_to } if held_to <= *base => {
            Some((entry.at_ms.abs_diff(at_ms), held_to))
        }
        _ => None,
    });
    reports.min().map_or(*base, |(_, log_end)| log_end)
}

fn lost_tail_is_true(model: &Model<'_>, found: &mut Found) {
    for (key @ (name, node, _), tail) in &model.ledger.lost_tails.declared {
        let log = model.log(name);
        let at_ms = log.tree.records[tail.index].at_ms();
        let role_start = find_role_start(model.ledger, key, at_ms);
        found.check(log.may_have_lost_visible(at_ms), [], || {
            format!("{node} recorded a lost tail at log offset {role_start} without a cause")
        });
        let path = log.tree.path_to(Some(tail.index));
        let mut tables = Tables::default();
        for written in &path {
            tables.apply(&written.record, [0; 3]);
        }
        let deleted = &tables.deleted_topics;
        let problem = find_wrong_end(tail, &path, deleted, role_start, |_| false);
        // A leader learns of a fork later, when a queue can already start after it.
        let is_gone = |written: &Written| {
            deleted.contains(&written.record.topic)
                || is_purged(&written.record, &path)
                || log.is_trimmed(written, at_ms)
                || written.record.address < model.released_to(node, at_ms)
        };
        let is_fork = |fork| find_wrong_end(tail, &path, deleted, fork, is_gone).is_none();
        // The ends of an interrupted declaration do not show whether it follows a takeover.
        let has_commit_point = log.broker.replication == Replication::Raft
            && (is_first_after_takeover(model.ledger, name, tail, &path) || !tail.is_complete);
        let is_true = problem.is_none()
            || log.forks(&path).into_iter().any(is_fork)
            || has_commit_point && find_last_records(tail, &path, role_start).any(is_fork);
        found.check(is_true, [], || {
            format!("{node} recorded {}", problem.clone().unwrap_or_default())
        });
    }
    failover_is_recorded(model, found);
}

/// Returns true if `tail` is the first declaration in `path` since a takeover, or repeats that declaration.
fn is_first_after_takeover(
    ledger: &Ledger,
    name: &str,
    tail: &LostTail,
    path: &[&Written],
) -> bool {
    let is_on_path = |index| path.binary_search_by_key(&index, |written| written.index).is_ok();
    let declared = ledger.lost_tails.declared.iter();
    let own = declared.filter(|((broker, ..), _)| broker == name).map(|(_, other)| other);
    let mut earlier =
        own.filter(|other| other.takeover == tail.takeover && is_on_path(other.index));
    tail.takeover != 0 && earlier.all(|other| other.ends == tail.ends)
}

/// Returns the log offsets before `until` at which a queue reaches its recorded end, and the log's start.
fn find_last_records(tail: &LostTail, path: &[&Written], until: u64) -> impl Iterator<Item = u64> {
    let is_last = |record: &&Record| {
        let recorded = tail.ends.get(&(record.topic.clone(), record.queue_id));
        record.is_queued() && recorded == Some(&(record.queue_offset + 1))
    };
    let last = path.iter().map(|written| &written.record).filter(is_last);
    last.map(|record| record.span().end).filter(move |end| *end <= until).chain([0])
}

/// Returns true if a purge in `path` has deleted the message of `record`.
fn is_purged(record: &Record, path: &[&Written]) -> bool {
    let mut purges = path.iter().flat_map(|written| written.record.changes("deleteMessages"));
    purges.any(|purge| {
        purge["topic"] == record.topic
            && purge["ends"][record.queue_id.to_string()].as_u64() > Some(record.queue_offset)
    })
}

/// Describes a recorded end that differs from the end of its queue at log offset `until` of `path`. An
/// end may also follow a later message for which `is_gone` is true.
fn find_wrong_end(
    tail: &LostTail,
    path: &[&Written],
    deleted_topics: &BTreeSet<String>,
    until: u64,
    is_gone: impl Fn(&Written) -> bool,
) -> Option<String> {
    let mut ends = BTreeMap::new();
    for written in path.iter().filter(|written| written.record.is_queued()) {
        let record = &written.record;
        let (queue, end) = ((record.topic.clone(), record.queue_id), record.queue_offset + 1);
        if record.span().end <= until || tail.ends.get(&queue) == Some(&end) && is_gone(written) {
            ends.insert(queue, end);
        }
    }
    let existing =
        ends.keys().filter(|(topic, _)| tail.is_complete && !deleted_topics.contains(topic));
    tail.ends.keys().chain(existing).find_map(|queue| {
        let [recorded, end] = [&tail.ends, &ends].map(|ends| ends.get(queue).unwrap_or(&0));
        (recorded != end)
            .then(|| format!("{recorded} as the end of {queue:?}, which ended at {end}"))
    })
}

/// Checks that a promotion that has removed a delivered message has left a lost tail.
fn failover_is_recorded(model: &Model<'_>, found: &mut Found) {
    for event in model.history.events() {
        for seen in event.what.seen() {
            let log = model.log(&seen.queue.broker_name);
            let Some(written) = log.seen(seen) else { continue };
            let writer = &log.broker.copies[written.copies[0].replica].node;
            if log.truncation_of(written).is_none_or(|loss| loss.cause != Cause::Failover)
                || log.is_detached(writer, written.at_ms())
            {
                continue;
            }
            let mut declared = model.ledger.lost_tails.declared.keys();
            let is_recorded = declared.any(|(name, node, _)| name == log.name && node != writer);
            found.check(is_recorded, [event.index], || {
                format!(
                    "no successor of {writer} recorded a lost tail, although {:?} was read",
                    seen.id
                )
            });
        }
    }
}
