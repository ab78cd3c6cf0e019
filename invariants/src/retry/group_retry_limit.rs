//! R11: the broker applies each group's configured retry limit.

use std::cell::LazyCell;
use std::collections::BTreeSet;

use super::{DEAD, RETRY, attempts};
use crate::disk::{Delayed, Tables};
use crate::prelude::*;

/// Checks invariant R11; see [`CLAIM`].
pub(super) const CHECK: Stateless = Stateless { on_model, ..Stateless::new(&CLAIM) };

const CLAIM: Claim = Claim {
    id: "R11",
    sentence: "A group's configured retry limit applies, where -1 means 16: no pending retry \
               exceeds the limit, and no dead letter is below it.",
    source: "internals.md §11.1: retryMaxTimes",
    limits: "Checks the log. No workload's consumer requests a different limit than its group has. \
             R3 compares dead letters with the recorded failures. Skips the dead letters of POP groups.",
};

fn on_model(model: &Model<'_>, found: &mut Found) {
    // A decommission moves dead letters to another broker.
    let tables = model.logs.iter().filter_map(|log| Tables::of(&log.complete));
    let pop_groups = LazyCell::new(|| BTreeSet::from_iter(tables.flat_map(|it| it.pop_groups)));
    for log in &model.logs {
        check(&log.complete, |group| pop_groups.contains(group), found);
    }
}

fn check(disk: &NodeDisk, pops: impl Fn(&str) -> bool, found: &mut Found) {
    let delayed = Delayed::of(&disk.log);
    let retries = delayed.waiting.values().filter_map(|waiting| {
        let group = waiting.topic.strip_prefix(RETRY)?;
        Some((group, waiting.record, waiting.record.failures <= attempts(group)))
    });
    let dead = disk.log.records.iter().filter(|record| record.is_sound()).filter_map(|record| {
        let group = record.topic.strip_prefix(DEAD)?;
        Some((group, record, record.failures >= attempts(group) || pops(group)))
    });
    for (group, record, holds) in retries.chain(dead) {
        found.check(holds, [], || {
            let (node, id, topic, failures) =
                (&disk.node, record.id, &record.topic, record.failures);
            format!(
                "{node}: {id:?} is in {topic} with retry count {failures}, which violates the \
                 limit of {group}"
            )
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::delayed_log::{DelayedLog, Put};
    use crate::testing::Run;

    /// Returns a run with a pending retry (or a dead letter, if `is_dead`) of `group` with retry
    /// count `failures`.
    fn failed(group: &str, is_dead: bool, failures: u32) -> Run {
        let mut log = DelayedLog::default();
        log.put(match is_dead {
            true => Put { topic: format!("{DEAD}{group}"), failures, ..Put::plain(0, 9) },
            false => Put { failures, ..Put::level(0, 3, 9).meant_for(&format!("{RETRY}{group}")) },
        });
        let mut run = Run::new(CHECK, Flush::Sync);
        run.quiet(&[log.disk()]);
        run
    }

    #[test]
    fn configured_and_default_limits_pass() {
        for (group, attempts) in [("group-1000-twin", 3), ("group-1001-twin", 16), ("g", 16)] {
            failed(group, false, attempts).assert_green();
            failed(group, true, attempts).assert_green();
        }
    }

    #[test]
    fn extra_retry_or_early_dead_letter_fails() {
        for (group, attempts) in [("group-1000-twin", 3), ("group-1001-twin", 16), ("g", 16)] {
            failed(group, false, attempts + 1).assert_red(&[]);
            failed(group, true, attempts - 1).assert_red(&[]);
        }
    }
}
