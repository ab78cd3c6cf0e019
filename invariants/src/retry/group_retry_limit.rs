//! R11: the broker applies each group's configured retry limit.

use super::{DEAD, RETRY, attempts};
use crate::disk::{Delayed, NodeDisk};
use crate::invariant::{Claim, Found, Invariant};
use crate::world::{Recovery, World};

/// The checker for invariant R11, which [`CLAIM`] states.
#[derive(Debug, Default)]
pub(crate) struct GroupRetryLimit;

const CLAIM: Claim = Claim {
    id: "R11",
    sentence: "A group's own number of attempts counts, and -1 stands for 16: no retry waits for a \
               group that has failed more often, and no dead letter has failed less often.",
    source: "internals.md §11.1: retryMaxTimes",
    limits: "By the log. No consumer of ours asks for another number than its group. R3 counts to the \
             last failure.",
};

impl Invariant for GroupRetryLimit {
    fn claim(&self) -> &'static Claim {
        &CLAIM
    }

    fn on_recovery(&mut self, _world: &World<'_>, recovery: &Recovery, found: &mut Found) {
        check(&recovery.after, found);
    }

    fn when_quiet(&mut self, _world: &World<'_>, disks: &[NodeDisk], found: &mut Found) {
        disks.iter().for_each(|disk| check(disk, found));
    }
}

fn check(disk: &NodeDisk, found: &mut Found) {
    let delayed = Delayed::of(&disk.log);
    let retries = delayed.waiting.values().filter_map(|waiting| {
        let group = waiting.topic.strip_prefix(RETRY)?;
        Some((group, waiting.record, waiting.record.failures <= attempts(group)))
    });
    let dead = disk.log.records.iter().filter(|record| record.is_sound()).filter_map(|record| {
        let group = record.topic.strip_prefix(DEAD)?;
        Some((group, record, record.failures >= attempts(group)))
    });
    for (group, record, holds) in retries.chain(dead) {
        found.check(holds, [], || {
            let (node, id, topic, failures) =
                (&disk.node, record.id, &record.topic, record.failures);
            format!("{node}: {group} failed {failures} times on {id:?}, which stands in {topic}")
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::delayed_log::{DelayedLog, Put};
    use crate::promise::Flush;
    use crate::testing::Run;

    /// Returns a run with a pending retry (or a dead letter, if `is_dead`) of `group` with retry
    /// count `failures`.
    fn failed(group: &str, is_dead: bool, failures: u32) -> Run {
        let mut log = DelayedLog::default();
        log.put(match is_dead {
            true => Put { topic: format!("{DEAD}{group}"), failures, ..Put::plain(0, 9) },
            false => Put { failures, ..Put::level(0, 3, 9).meant_for(&format!("{RETRY}{group}")) },
        });
        let mut run = Run::new(GroupRetryLimit, Flush::Sync);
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
