//! A success is durable when it is returned. These checks need no crash to detect an early response.

use crate::disk::{HALF, OP, resolved_by};
use crate::fault_free::Faults;
use crate::history::{Event, StateEvent, StateKey, StateOp, What};
use crate::identity::Identity;
use crate::invariant::{Claim, Found, Rule};
use crate::model::{Log, Model, Written};
use crate::world::SETTLE_MS;

pub(super) const RULES: &[Rule] = &[
    Rule(&AT_SUCCESS, success_is_durable),
    Rule(&IN_TIME, flush_is_timely),
    Rule(&REPLICATED, state_is_replicated),
];

const AT_SUCCESS: Claim = Claim {
    id: "D14",
    sentence: "When a client receives a message or a success, even for a repeated request, enough \
               replicas have already written or fsynced the record.",
    source: "docs/start/guarantees.md; RocketMQ #3015, #5663: an acknowledgement counts a wrong \
             replica",
    limits: "Covers sends, reads, transaction decisions, topics, groups and the auditor's commits. \
             A buffer pool cannot be observed, so D15 covers it.",
};

fn success_is_durable(model: &Model<'_>, found: &mut Found) {
    for (sent, log, (_, at_ms)) in model.stored().filter(|(_, log, _)| !log.has_pool()) {
        let Some(address) = log.sent(sent).map(|it| it.record.address) else { continue };
        let mut records = log.records_of(sent.id).filter(|it| it.record.address == address);
        let is_stored = records.any(|it| log.is_stored(it, log.level_of(sent), at_ms));
        found.check(is_stored, sent.indices(), || {
            format!("{} was acknowledged before it was durable", sent.id)
        });
    }
    for event in model.history.events() {
        for seen in event.what.seen() {
            let log = model.log(&seen.queue.broker_name);
            let Some(written) = log.seen(seen).filter(|_| !log.has_pool()) else { continue };
            found.check(log.is_stored(written, log.visible(), event.at_ms), [event.index], || {
                format!("{:?} was read before it was durable", seen.id)
            });
        }
        for log in model.logs.iter().filter(|log| !log.has_pool()) {
            let Some((effects, needs_flush)) = effects(log, event) else { continue };
            let is_durable = |it: &&Written| {
                log.is_stored(it, log.acknowledged(), event.at_ms)
                    && (!needs_flush || it.copies.iter().any(|copy| copy.flushed_ms <= event.at_ms))
            };
            found.check(effects.iter().any(is_durable), [event.index], || {
                let at: Vec<u64> = effects.iter().map(|it| it.record.address).collect();
                format!(
                    "{} reported a success before any of its records {at:?} was durable",
                    log.name
                )
            });
        }
    }
}

/// Returns the records that can be the effect of a successful change, and whether the broker must
/// flush the change in every mode. Returns `None` for other events.
fn effects<'a>(log: &Log<'a>, event: &Event) -> Option<(Vec<&'a Written>, bool)> {
    match &event.what {
        What::Decided { id, .. } => Some((resolutions(log, *id)?, false)),
        What::Created { broker_name, name, .. } if broker_name == log.name => {
            Some((changes_of(log, name, (0, event.at_ms)), true))
        }
        What::State(StateEvent { broker_name, started_ms, op: StateOp::Written(key) })
            if broker_name == log.name =>
        {
            let (StateKey::Topic(name) | StateKey::Offset(name)) = key else { return None };
            // A change that repeats the current value needs no record.
            let changes = changes_of(log, name, (*started_ms, event.at_ms));
            (!changes.is_empty()).then_some((changes, matches!(key, StateKey::Topic(_))))
        }
        _ => None,
    }
}

/// Returns the records that commit, roll back or discard half message `id`, if `log` has the message.
fn resolutions<'a>(log: &Log<'a>, id: Identity) -> Option<Vec<&'a Written>> {
    let half = log.records_of(id).find(|it| it.record.topic == HALF && log.is_kept(it))?;
    let resolves = |Written { record, .. }: &&Written| {
        record.id == Some(id)
            || record.topic == OP && resolved_by(record).contains(&half.record.queue_offset)
    };
    Some(log.tree.records[half.index + 1..].iter().filter(resolves).collect())
}

/// Returns the state records that were written during `period` and contain the string `name`.
fn changes_of<'a>(log: &Log<'a>, name: &str, period: (u64, u64)) -> Vec<&'a Written> {
    let quoted = format!("\"{name}\"");
    let records = log.tree.records.iter().filter(|it| (period.0..=period.1).contains(&it.at_ms()));
    records
        .filter(|it| {
            it.record.is_state() && String::from_utf8_lossy(it.record.body()).contains(&quoted)
        })
        .collect()
}

const IN_TIME: Claim = Claim {
    id: "D15",
    sentence: "A record leaves the buffer pool within the commit window, and is fsynced within the \
               flush window.",
    source: "the windows C and H of docs/reference/durability.md",
    limits: "Covers windows in which the broker has no fault.",
};

fn flush_is_timely(model: &Model<'_>, found: &mut Found) {
    let is_late = |log: &Log<'_>, window: (u64, u64), done_ms: u64| {
        window.1 < done_ms.min(model.now_ms())
            && model.is_fault_free(Faults::OnBroker(log.name), window)
            && model.is_fault_free(Faults::Disks, window)
    };
    for log in &model.logs {
        for (written, copy) in
            log.kept.iter().flat_map(|it| it.copies.iter().map(move |copy| (it, copy)))
        {
            let replica = &log.broker.copies[copy.replica];
            let window = (copy.written_ms, copy.written_ms + replica.horizon_ms);
            found.check_record(!is_late(log, window, copy.flushed_ms), &written.record, || {
                let (at, ms) = (written.record.address, replica.horizon_ms);
                format!("{} did not fsync the record at {at} within {ms} ms", replica.node)
            });
        }
    }
    for (sent, log, (started_ms, at_ms)) in model.stored() {
        let Some(commit_ms) = log.broker.copies[0].commit_ms else { continue };
        let written_ms = log.sent(sent).map_or(u64::MAX, Written::at_ms);
        found.check(
            !is_late(log, (started_ms, at_ms + commit_ms), written_ms),
            sent.indices(),
            || format!("{} stayed in the buffer pool for more than {commit_ms} ms", sent.id),
        );
    }
}

const REPLICATED: Claim = Claim {
    id: "H9",
    sentence: "A replica that is in sync receives the next state record within 10 s, even if its \
               disk is too full for new messages.",
    source: "consumers and operators must be able to free the disks of a full group",
    limits: "Requires 10 s without other faults before and after the record.",
};

fn state_is_replicated(model: &Model<'_>, found: &mut Found) {
    for log in &model.logs {
        for pair in log.kept.windows(2).filter(|pair| pair[1].record.is_state()) {
            let at_ms = pair[1].at_ms();
            let period = (at_ms.saturating_sub(SETTLE_MS), at_ms + SETTLE_MS);
            for replica in
                pair[0].copies.iter().filter(|it| it.written_ms <= at_ms).map(|it| it.replica)
            {
                let written_ms =
                    pair[1].copy_on(replica).map_or(model.now_ms(), |it| it.written_ms);
                found.check(
                    written_ms <= period.1 || !model.is_fault_free(Faults::Outages, period),
                    [],
                    || {
                        let (node, at) = (&log.broker.copies[replica].node, pair[1].record.address);
                        format!(
                            "{node} lacked the state record at {at} for {} ms",
                            written_ms - at_ms
                        )
                    },
                );
            }
        }
    }
}
