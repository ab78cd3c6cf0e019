//! `topic copy` loses no message and keeps the order of each key.

use std::collections::{BTreeMap, BTreeSet};

use message::property;

use crate::history::{ClusterOp, CopyNames};
use crate::invariant::{Claim, Found, Rule};
use crate::model::{Cause, Level, Log, Model, Written};

pub(super) const RULES: &[Rule] = &[
    Rule(&COMMITTED, committed_is_copied),
    Rule(&KEY_ORDER, keys_keep_their_order),
    Rule(&TARGET_OFFSETS, offsets_precede_copies),
];

/// The records of one copy in one log. A message is identified by its body.
struct Copied<'a> {
    log: &'a Log<'a>,
    names: &'a CopyNames,
    /// Every record of the target topic, including the truncated ones.
    copies: BTreeMap<&'a [u8], Vec<&'a Written>>,
}

impl<'a> Copied<'a> {
    fn all(model: &'a Model<'a>) -> Vec<Self> {
        let names = model.history.cluster_ops().filter_map(|(_, op, _)| match op {
            ClusterOp::Copying(names) => Some(names),
            _ => None,
        });
        let mut all = Vec::new();
        for names in BTreeSet::from_iter(names) {
            for log in &model.logs {
                let mut copies: BTreeMap<_, Vec<_>> = BTreeMap::new();
                for copy in log.tree.records.iter().filter(|copy| copy.record.topic == names.target)
                {
                    copies.entry(copy.record.body()).or_default().push(copy);
                }
                all.push(Self { log, names, copies });
            }
        }
        all
    }

    /// Returns the messages of the source topic in log order.
    fn originals(&self) -> impl Iterator<Item = &'a Written> {
        self.log.kept.iter().copied().filter(|kept| kept.record.topic == self.names.source)
    }

    /// Returns the records of the target topic that have the body and the identity of `original`.
    fn copies_of(&self, original: &Written) -> impl Iterator<Item = &'a Written> {
        let names = [property::UNIQ_KEY, property::KEYS, property::SHARDING_KEY];
        let copies = self.copies.get(original.record.body()).into_iter().flatten().copied();
        copies.filter(move |copy| {
            names.iter().all(|name| copy.record.property(name) == original.record.property(name))
        })
    }

    /// Returns true if `original` had a copy that satisfies `is_valid` when `later` was written, or if
    /// a documented loss explains its absence.
    fn is_copied_before(
        &self,
        original: &Written,
        later: &Written,
        is_valid: impl Fn(&Written) -> bool,
    ) -> bool {
        let log = self.log;
        let counts = |copy: &Written| {
            if log.is_kept(copy) {
                copy.index < later.index && is_valid(copy)
            } else {
                log.meets(copy, log.acknowledged())
            }
        };
        self.copies_of(original).any(counts)
            || log.is_trimmed(original, later.at_ms())
            || log.replaces_visible(original)
            || log
                .losses(log.acknowledged(), (0, later.at_ms()))
                .any(|cause| cause == Cause::Buffer)
    }

    /// Returns true if `copy` was durable enough for an acknowledgement at `at_ms`.
    fn is_acknowledgeable(&self, copy: &Written, at_ms: u64) -> bool {
        // A buffer pool cannot be observed.
        let level = if self.log.has_pool() { Level::Appended } else { self.log.acknowledged() };
        self.log.is_stored(copy, level, at_ms)
    }
}

const COMMITTED: Claim = Claim {
    id: "TC1",
    sentence: "When a topic copy commits an offset, the target has durably stored each earlier \
        message of that queue, with its ID and keys.",
    source: "docs/operate/lag.md: an interrupted copy loses nothing",
    limits: "Both topics are on one broker name. Retention may delete an original, and a truncation \
        that is legal for acknowledged messages may remove a copy or reuse the offset of an original.",
};

fn committed_is_copied(model: &Model<'_>, found: &mut Found) {
    for copied in Copied::all(model) {
        let CopyNames { source, group, .. } = copied.names;
        let mut unchecked = Vec::from_iter(copied.originals());
        for written in &copied.log.kept {
            let mut commits = written.record.changes("commit");
            commits.retain(|commit| commit["topic"] == *source && commit["group"] == *group);
            for commit in commits {
                unchecked.retain(|original| {
                    let offset = original.record.queue_offset;
                    let is_passed = commit["queue"] == original.record.queue_id
                        && commit["offset"].as_u64() > Some(offset)
                        && original.index < written.index;
                    if is_passed {
                        let is_durable =
                            |copy: &Written| copied.is_acknowledgeable(copy, written.at_ms());
                        found.check_record(
                            copied.is_copied_before(original, written, is_durable),
                            &original.record,
                            || {
                                format!(
                                    "{commit} passes offset {offset}, which has no durable copy"
                                )
                            },
                        );
                    }
                    !is_passed
                });
            }
        }
    }
}

const KEY_ORDER: Claim = Claim {
    id: "TC2",
    sentence: "A topic copy stores a message only after the previous message of its key, and in the \
        same queue.",
    source: "docs/operate/lag.md: keys keep their order",
    limits: "Has the limits of TC1. Duplicates are permitted, and each key is in one source queue.",
};

fn keys_keep_their_order(model: &Model<'_>, found: &mut Found) {
    for copied in Copied::all(model) {
        let mut latest = BTreeMap::new();
        for original in copied.originals() {
            let record = &original.record;
            let key = record.property(property::SHARDING_KEY).or(record.property(property::KEYS));
            let Some(key) = key else { continue };
            let Some(previous) = latest.insert(key, original) else { continue };
            for copy in copied.copies_of(original).filter(|copy| copied.log.is_kept(copy)) {
                let queue_id = copy.record.queue_id;
                let shares_queue = |other: &Written| other.record.queue_id == queue_id;
                found.check(copied.is_copied_before(previous, copy, shares_queue), [], || {
                    format!(
                        "offset {} of key {key} reached queue {queue_id} before offset {}",
                        record.queue_offset, previous.record.queue_offset
                    )
                });
            }
        }
    }
}

const TARGET_OFFSETS: Claim = Claim {
    id: "TC3",
    sentence: "A topic copy stores a message in a queue only after its group has committed the first \
        offset of that queue.",
    source: "docs/operate/lag.md: the group's consumers receive the whole copy",
    limits: "The target is empty before the first copy, and has no consumers. A legal truncation may \
        remove the commit.",
};

fn offsets_precede_copies(model: &Model<'_>, found: &mut Found) {
    for Copied { log, names, .. } in Copied::all(model) {
        let mut started = BTreeSet::new();
        for written in &log.tree.records {
            for commit in written.record.changes("commit") {
                if commit["topic"] == names.target
                    && commit["group"] == names.group
                    && commit["offset"] == 0
                {
                    started.extend(commit["queue"].as_u64());
                }
            }
            if written.record.topic == names.target {
                let queue_id = written.record.queue_id;
                let mut losses = log.losses(log.acknowledged(), (0, written.at_ms()));
                let is_started = started.contains(&u64::from(queue_id))
                    || losses.any(|cause| cause == Cause::Buffer);
                found.check(is_started, [], || {
                    format!("{} has no offset in queue {queue_id} of {}", names.group, names.target)
                });
            }
        }
    }
}
