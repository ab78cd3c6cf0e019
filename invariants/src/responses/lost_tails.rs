//! A lost tail moves consumers back, so its record needs a cause and the true ends of the queues.

use std::collections::BTreeMap;

use crate::disk::Tables;
use crate::invariant::{Claim, Found, Rule};
use crate::ledger::{Fault, Ledger};
use crate::model::Model;

pub(super) const RULES: &[Rule] = &[Rule(&TRUE_ENDS, lost_tail_is_true)];

const TRUE_ENDS: Claim = Claim {
    id: "C11",
    sentence: "A leader records a lost tail only after an event that can lose visible messages, and \
               with the ends that its queues had when its role began.",
    source: "docs/internals/lost-tails.md, After a lost tail",
    limits: "C3 checks that no necessary record is missing.",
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
        let mut ends = BTreeMap::new();
        let mut tables = Tables::default();
        for record in log.tree.path_to(Some(tail.index)).into_iter().map(|written| &written.record)
        {
            tables.apply(record, [0; 3]);
            if record.is_queued() && record.span().end <= role_start {
                ends.insert((record.topic.clone(), record.queue_id), record.queue_offset + 1);
            }
        }
        let existing = ends
            .keys()
            .filter(|(topic, _)| tail.is_complete && !tables.deleted_topics.contains(topic));
        for queue in tail.ends.keys().chain(existing) {
            let recorded = tail.ends.get(queue).unwrap_or(&0);
            let end = ends.get(queue).copied().unwrap_or(0);
            found.check(*recorded == end, [], || {
                format!("{node} recorded {recorded} as the end of {queue:?}, which ended at {end}")
            });
        }
    }
}
