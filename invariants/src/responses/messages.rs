//! Every message that a broker acknowledged or returned is in its log, at one position.

use std::collections::BTreeMap;

use message::MessageQueue;

use crate::history::{Kind, What};
use crate::invariant::{Claim, Found, Rule};
use crate::model::{Cause, Model, Written};

pub(super) const RULES: &[Rule] = &[
    Rule(&ACKNOWLEDGED, acknowledged_is_kept),
    Rule(&READ, read_is_kept),
    Rule(&FINAL_READ, final_read_is_complete),
    Rule(&UNIQUE_OFFSETS, offsets_are_unique),
    Rule(&STORED_ONCE, attempt_is_stored_once),
];

const ACKNOWLEDGED: Claim = Claim {
    id: "D1",
    sentence: "Every message that a broker reported as stored is in its log, unless a truncation \
               that is legal for the response removed it.",
    source: "docs/start/guarantees.md; Jepsen's lost write",
    limits: "E1 checks the deletions of retention, and D15 limits what a crash can truncate.",
};

fn acknowledged_is_kept(model: &Model<'_>, found: &mut Found) {
    for (sent, log, request) in model.stored() {
        let level = log.level_of(sent);
        let is_legal = match log.sent(sent) {
            Some(written) => log.meets(written, level),
            None => log.losses(level, request).any(|cause| cause == Cause::Buffer),
        };
        found.check(is_legal, sent.indices(), || {
            format!(
                "{} was acknowledged as {level:?}, but is not in the log of {}",
                sent.id, log.name
            )
        });
    }
}

const READ: Claim = Claim {
    id: "D6",
    sentence: "Every message that a client read is in the log with the same offsets and timestamp, \
               unless a truncation that is legal for visible messages removed it.",
    source: "RocketMQ #8239, #2830, #6609, #7689: readers receive an unconfirmed tail",
    limits: "I1 compares the content.",
};

fn read_is_kept(model: &Model<'_>, found: &mut Found) {
    for event in model.history.events() {
        for seen in event.what.seen() {
            let log = model.log(&seen.queue.broker_name);
            let is_legal = log.seen(seen).is_some_and(|it| log.meets(it, log.visible()));
            found.check(is_legal, [event.index], || {
                let (id, queue, offset) = (seen.id, &seen.queue, seen.offset);
                format!(
                    "{id:?} was read at offset {offset} of {queue}, but the log lacks that record"
                )
            });
        }
    }
}

const FINAL_READ: Claim = Claim {
    id: "D13",
    sentence: "The final read returns every message in the log that retention has not deleted.",
    source: "docs/start/guarantees.md; Raft's leader completeness",
    limits: "Covers the messages that were written a second before the groups had drained.",
};

fn final_read_is_complete(model: &Model<'_>, found: &mut Found) {
    let mut reads = BTreeMap::new();
    for event in model.history.events() {
        if let What::ReadBack { queue, seen } = &event.what {
            reads.insert(queue, (event, seen));
        }
    }
    let remaining = model.logs.iter().filter(|log| !model.history.is_decommissioned(log.name));
    for log in remaining.filter(|log| log.is_available()) {
        for written @ Written { record, .. } in log.queues.values().flatten() {
            let sent = record.id.and_then(|id| model.history.sent(id));
            let Some(sent) = sent.filter(|sent| sent.topic == record.topic) else { continue };
            let queue = MessageQueue::new(&record.topic, log.name, record.queue_id);
            let read = reads.get(&queue);
            let read_ms = read.map_or(u64::MAX, |(event, _)| event.at_ms);
            if written.at_ms() + 1_000 > model.drained_ms.min(read_ms)
                || log.is_trimmed(written, read_ms)
            {
                continue;
            }
            let is_read =
                read.is_some_and(|(_, seen)| seen.iter().any(|it| it.address.0 == record.address));
            let events = sent.indices().into_iter().chain(read.map(|(event, _)| event.index));
            found.check(is_read, events, || {
                format!(
                    "the final read of {queue} lacks {} at offset {}",
                    sent.id, record.queue_offset
                )
            });
        }
    }
}

const UNIQUE_OFFSETS: Claim = Claim {
    id: "Q2",
    sentence: "A queue offset is never assigned twice, even after its message has expired.",
    source: "RocketMQ #7689; a new replica restarts a quiet queue at offset 0",
    limits: "A legal truncation frees the offsets of its records. Q1 checks for gaps.",
};

fn offsets_are_unique(model: &Model<'_>, found: &mut Found) {
    for (queue, records) in model.logs.iter().flat_map(|log| &log.queues) {
        for pair in records.windows(2) {
            let (previous, record) = (pair[0].record.queue_offset, &pair[1].record);
            found.check_record(previous < record.queue_offset, record, || {
                let (at, offset) = (record.address, record.queue_offset);
                format!(
                    "the record at {at} has offset {offset} of {queue:?}, after offset {previous}"
                )
            });
        }
    }
}

const STORED_ONCE: Claim = Claim {
    id: "Q5",
    sentence: "Each send attempt is stored at only one offset of its topic, which is the offset in \
               its response.",
    source: "SendResult.queueOffset; with Q2, this orders a queue by real time",
    limits: "Covers plain messages. A broker that deduplicates stores a repeated request again \
             after duplicateSendWindow, or after retention has deleted the original.",
};

fn attempt_is_stored_once(model: &Model<'_>, found: &mut Found) {
    for sent in model.history.all_sent().filter(|sent| sent.kind == Kind::Plain) {
        for log in &model.logs {
            let is_original = |it: &&Written| it.record.topic == sent.topic && log.is_kept(it);
            for pair in Vec::from_iter(log.records_of(sent.id).filter(is_original)).windows(2) {
                let [first_ms, second_ms] = [0, 1].map(|at| pair[at].record.store_timestamp);
                let window_ms = model.ledger.duplicate_window_ms;
                let is_legal = window_ms.is_some_and(|window_ms| first_ms + window_ms <= second_ms)
                    || log.is_trimmed(pair[0], pair[1].at_ms());
                found.check(is_legal, sent.indices(), || {
                    let at = [pair[0].record.address, pair[1].record.address];
                    format!("{} is stored twice, at log offsets {at:?}", sent.id)
                });
            }
            let Some((placed, Written { record, .. })) = sent.placed().zip(log.sent(sent)) else {
                continue;
            };
            let stored = (&record.topic, record.queue_id, record.queue_offset);
            let reported = (&placed.queue.topic, placed.queue.queue_id, placed.offset.0);
            found.check(stored == reported, sent.indices(), || {
                format!(
                    "the response for {} reports {reported:?}, but its record has {stored:?}",
                    sent.id
                )
            });
        }
    }
}
