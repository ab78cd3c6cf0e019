//! R3: a message is dead-lettered only after all its retries, once, and unchanged.

use std::collections::BTreeMap;

use super::{DEAD, attempts};
use crate::disk::{Record, Tables};
use crate::prelude::*;

/// Checks invariant R3; see [`CLAIM`].
#[derive(Debug, Default)]
pub(crate) struct DeadLetterAfterRetries {
    /// For each group and message, the number of failures of the final retry and the index of the
    /// last such event.
    given_up: BTreeMap<(String, Identity), (usize, usize)>,
}

const CLAIM: Claim = Claim {
    id: "R3",
    sentence: "A message becomes a dead letter only after 16 retries have failed, at most once per \
               failure of the last retry, and with the content that was sent.",
    source: "internals.md §11.1: 17 deliveries in all",
    limits: "Uses a group's own retry limit if it has one. The last retry can fail twice if a \
             consumer dies in between. R7 checks that the dead letter is created. For a POP \
             group, checks only the content.",
};

impl Invariant for DeadLetterAfterRetries {
    fn claim(&self) -> &'static Claim {
        &CLAIM
    }

    fn on_event(&mut self, _world: &World<'_>, event: &Event, _found: &mut Found) {
        let What::Failed { group, id, failures, .. } = &event.what else { return };
        if *failures >= attempts(group) {
            let (count, last) = self.given_up.entry((group.clone(), *id)).or_default();
            (*count, *last) = (*count + 1, event.index);
        }
    }

    fn on_model(&mut self, model: &Model<'_>, found: &mut Found) {
        model.logs.iter().for_each(|log| self.check(model, &log.complete, found));
    }
}

impl DeadLetterAfterRetries {
    fn check(&self, model: &Model<'_>, disk: &NodeDisk, found: &mut Found) {
        let mut dead: BTreeMap<(String, Identity), Vec<&Record>> = BTreeMap::new();
        for record in disk.log.records.iter().filter(|record| record.is_sound()) {
            let Some(group) = record.topic.strip_prefix(DEAD) else { continue };
            // An interrupted decommission can copy a dead letter twice.
            let Some(id) = record.id.filter(|_| !model.is_moved(&disk.node, record)) else {
                continue;
            };
            dead.entry((group.to_owned(), id)).or_default().push(record);
        }
        let tables = std::cell::LazyCell::new(|| Tables::of(disk).unwrap_or_default());
        for ((group, id), letters) in dead {
            let (times, last) = self.given_up.get(&(group.clone(), id)).copied().unwrap_or((0, 0));
            let sent = model.history.sent(id);
            let is_same = letters.iter().all(|letter| {
                letter.digest.is_none() || letter.digest == sent.map(|sent| sent.digest)
            });
            let events = sent.into_iter().flat_map(|sent| sent.indices());
            let events = events.chain((times > 0).then_some(last));
            let is_due = letters.len() <= times || tables.pop_groups.contains(&group);
            found.check(is_due && is_same, events, || {
                let (node, letters) = (&disk.node, letters.len());
                format!(
                    "{node}: {group} has {letters} dead letters of {id} (too many or changed) \
                     after {times} failures of the last retry"
                )
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::ATTEMPTS;
    use super::*;
    use crate::delayed_log::{DelayedLog, Put};
    use crate::testing::Run;

    /// Returns a run with the dead letters `letters` of a message that failed `times` times with
    /// retry count `failures`.
    fn dead(letters: &[Put], (times, failures): (usize, u32)) -> (Run, Vec<usize>) {
        let mut run = Run::new(DeadLetterAfterRetries::default(), Flush::Sync);
        let id = run.send(0, 0);
        let mut events = vec![0, 1];
        for _ in 0..times {
            let (group, consumer) = ("g".to_owned(), "c".to_owned());
            let event = run.event(What::Failed { group, consumer, id, failures });
            events.splice(2.., (failures >= ATTEMPTS).then_some(event));
        }
        let mut log = DelayedLog::default();
        for letter in letters {
            log.put(Put { topic: "%DLQ%g".into(), ..letter.clone() });
        }
        run.quiet(&[log.disk()]);
        (run, events)
    }

    #[test]
    fn one_dead_letter_per_final_failure_passes() {
        dead(&[Put::plain(0, 9)], (1, 16)).0.assert_green();
        dead(&[Put::plain(0, 9), Put::plain(0, 9)], (2, 16)).0.assert_green();
    }

    #[test]
    fn early_duplicate_or_changed_dead_letter_fails() {
        for (letters, failed) in [
            (vec![Put::plain(0, 9)], (1, 15)),
            (vec![Put::plain(0, 9), Put::plain(0, 9)], (1, 16)),
            (vec![Put::plain(0, 9).with("a", "b")], (1, 16)),
        ] {
            let (run, events) = dead(&letters, failed);
            run.assert_red(&events);
        }
    }
}
