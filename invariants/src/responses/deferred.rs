//! Delayed and transactional messages reach their topics, even if retention runs meanwhile.

use crate::disk::{Delayed, HALF};
use crate::fault_free::Faults;
use crate::history::What;
use crate::invariant::{Claim, Found, Rule};
use crate::model::Model;
use crate::world::SETTLE_MS;

pub(super) const RULES: &[Rule] = &[
    Rule(&PENDING, pending_survives_retention),
    Rule(&TIMELY, delivery_is_timely),
    Rule(&COMMITTED, commit_is_stored),
];

/// The maximum time from a message's due time to its delivery, in ms.
const LATE_MS_MAX: u64 = 1_000;

const PENDING: Claim = Claim {
    id: "Y7",
    sentence: "Retention deletes no pending delayed message and no pending half message.",
    source: "messages can be delayed for years, but the log is retained for 72 h",
    limits: "Checked on every running replica at the end of the run.",
};

fn pending_survives_retention(model: &Model<'_>, found: &mut Found) {
    for log in &model.logs {
        let start = log.disks.iter().map(|disk| disk.log.start).max().unwrap_or(0);
        for record in log.pending() {
            let Some(sent) = record.id.and_then(|id| model.history.sent(id)) else { continue };
            found.check(record.address >= start, sent.indices(), || {
                format!(
                    "{} was pending in {} at {}, but the log starts at {start}",
                    sent.id, record.topic, record.address
                )
            });
        }
    }
}

const TIMELY: Claim = Claim {
    id: "Y2",
    sentence: "A delayed message is delivered within a second of being due, or within 11 s of its \
               broker's last fault.",
    source: "internals.md §10: RocketMQ polls every 100 ms, or uses timer slots of 1 s",
    limits: "Requires correct clocks and no disk error since the due time, which can delay a \
             message by 5 minutes. A buffer pool hides the time of a delivery.",
};

fn delivery_is_timely(model: &Model<'_>, found: &mut Found) {
    for log in model.logs.iter().filter(|log| !log.has_pool()) {
        let delayed = Delayed::of(&log.complete.log);
        for (source, record) in &delayed.made {
            let Some(waiting) = delayed.waiting.get(source) else { continue };
            let due_ms = waiting.due_ms.max(waiting.record.store_timestamp);
            let (late_ms, at_ms) =
                (record.store_timestamp.saturating_sub(due_ms), log.written_ms(record));
            let recently = (at_ms.saturating_sub(SETTLE_MS + LATE_MS_MAX), at_ms);
            let is_late = late_ms > LATE_MS_MAX
                && model.clocks_hold(at_ms)
                && model.is_fault_free(Faults::Disks, (at_ms.saturating_sub(late_ms), at_ms))
                && model.is_fault_free(Faults::OnBroker(log.name), recently);
            found.check(!is_late, [], || {
                format!("{}: {:?} was delivered {late_ms} ms late", log.name, record.id)
            });
        }
    }
}

const COMMITTED: Claim = Claim {
    id: "T1",
    sentence: "A transaction whose commit was acknowledged as effective has its message in the log.",
    source: "RocketMQ #8158: a commit after several transaction checks has no effect",
    limits: "C3 checks that the groups receive the message.",
};

fn commit_is_stored(model: &Model<'_>, found: &mut Found) {
    for event in model.history.events() {
        let What::Decided { id, commits: true, is_first: true } = event.what else { continue };
        let Some(sent) = model.history.sent(id) else { continue };
        let is_stored = model.logs.iter().any(|log| {
            log.records_of(id).any(|it| it.record.topic != HALF && log.is_kept(it))
                || !model.keeps_changes(log.name, (sent.started_ms, event.at_ms))
        });
        found.check(is_stored, [sent.started, event.index], || {
            format!("{id} was committed, but is not in {}", sent.topic)
        });
    }
}
