//! Restarts leave routes and sends unaffected, and cluster-wide commands report the truth.

use std::collections::BTreeMap;

use serde_json::Value;

use crate::fault_free::Faults;
use crate::history::ClusterOp;
use crate::invariant::{Claim, Found, Rule};
use crate::model::Model;
use crate::promise::{Replica, Replication};

pub(super) const RULES: &[Rule] = &[
    Rule(&ROUTES, keys_keep_their_queues),
    Rule(&DRAIN, drained_restart_fails_no_send),
    Rule(&CHANGE, change_reaches_every_broker),
    Rule(&APPLY, apply_reaches_every_broker),
    Rule(&MOVED_KEYS, plan_reports_moved_keys),
    Rule(&TOOLS, tools_see_each_item_once),
];

/// The time in which a replica registers and catches up after a fault, in ms.
const RECOVERY_MS: u64 = 45_000;

const ROUTES: Claim = Claim {
    id: "K1",
    sentence: "Faults and membership changes do not change the writable queues of a replica group, \
        so they move no key.",
    source: "clients select the queue of a key by its position among the writable queues",
    limits: "A group may leave the route if all its members, or a name server, had a recent fault. \
        A route is a cached read, so it is not checked shortly after a legal loss of visible state.",
};

fn keys_keep_their_queues(model: &Model<'_>, found: &mut Found) {
    for log in model.logs.iter().filter(|log| log.broker.replication == Replication::Raft) {
        let (mut first, mut previous) = (None, BTreeMap::new());
        for (event, op, (from_ms, to_ms)) in model.history.cluster_ops() {
            let ClusterOp::Routed { namesrv, writable } = op else { continue };
            let period = (from_ms.saturating_sub(RECOVERY_MS), to_ms);
            let count = writable.get(log.name);
            let was_listed = previous.insert(namesrv, count).flatten().is_some();
            if !model.keeps_reads(log.name, period) {
                continue;
            }
            let is_registered =
                |it: &Replica| model.is_fault_free(Faults::OnRegistration(&it.node), period);
            first = first.or(count);
            if count.is_some() || was_listed && log.broker.copies.iter().any(is_registered) {
                found.check(count == first, [event.index], || {
                    format!(
                        "the writable queues of {} changed from {first:?} to {count:?}",
                        log.name
                    )
                });
            }
        }
    }
}

const DRAIN: Claim = Claim {
    id: "K2",
    sentence: "A rolling restart with a drain time fails no send, even without retries.",
    source: "shutdownDrainTime; Kafka's controlled shutdown",
    limits: "Requires a run without other faults, and a route refresh within the drain time.",
};

fn drained_restart_fails_no_send(model: &Model<'_>, found: &mut Found) {
    for (event, op, _) in model.history.cluster_ops() {
        let ClusterOp::Sent(error) = op else { continue };
        let is_valid = error.is_none() || !model.is_fault_free(Faults::Unplanned, (0, event.at_ms));
        found.check(is_valid, [event.index], || format!("a keyed send failed with {error:?}"));
    }
}

const CHANGE: Claim = Claim {
    id: "K5",
    sentence: "A cluster-wide change that reports success is in the log of every broker name.",
    source: "a deleted account remains valid on a broker that was down",
    limits: "Every broker has registered before the first change. H7 compares the replicas.",
};

fn change_reaches_every_broker(model: &Model<'_>, found: &mut Found) {
    for (event, op, period) in model.history.cluster_ops() {
        let ClusterOp::Changed(name) = op else { continue };
        let quoted = format!("{name:?}");
        for log in model.logs.iter().filter(|log| model.keeps_changes(log.name, period)) {
            let mut written =
                log.kept.iter().filter(|it| (period.0..=period.1).contains(&it.at_ms()));
            let is_stored = written.any(|it| {
                it.record.is_state() && String::from_utf8_lossy(it.record.body()).contains(&quoted)
            });
            found.check(is_stored, [event.index], || {
                format!("the change of {name} succeeded, but did not reach {}", log.name)
            });
        }
    }
}

const APPLY: Claim = Claim {
    id: "K7",
    sentence: "After a successful apply, every broker name has stored each change, even if earlier \
        runs were interrupted.",
    source: "docs/operate/apply.md: an interrupted run can be repeated",
    limits: "Accounts are not checked. A plan depends on reads, so a log is checked only until its \
        first legal loss of visible records. A delayed request may overwrite a change.",
};

/// The kinds of change that store a resource, with the JSON pointers of its name and its value.
const PUTS: [(&str, &str, Option<&str>); 3] = [
    ("putTopic", "/config/topicName", Some("/config/readQueueNums")),
    ("putGroup", "/config/groupName", Some("/config/retryMaxTimes")),
    ("putQuota", "/name", Some("/sendMessages")),
];
/// The kinds of change that delete a resource, in the form of [`PUTS`].
const DELETIONS: [(&str, &str, Option<&str>); 3] = [
    ("deleteTopic", "/topic", None),
    ("deleteGroup", "/group", None),
    ("deleteQuota", "/name", None),
];

fn apply_reaches_every_broker(model: &Model<'_>, found: &mut Found) {
    for (event, op, (from_ms, to_ms)) in model.history.cluster_ops() {
        let ClusterOp::Applied { name, value } = op else { continue };
        let kinds = if value.is_some() { PUTS } else { DELETIONS };
        for log in model.logs.iter().filter(|log| model.keeps_reads(log.name, (0, to_ms))) {
            for (kind, name_at, value_at) in kinds {
                let is_wanted = |change: &Value| {
                    let stored = value_at.and_then(|pointer| change.pointer(pointer)?.as_u64());
                    change.pointer(name_at).and_then(Value::as_str) == Some(name.as_str())
                        && stored == value.map(u64::from)
                };
                let is_stored = log.kept.iter().any(|written| {
                    (from_ms..=to_ms).contains(&written.at_ms())
                        && written.record.changes(kind).iter().any(is_wanted)
                });
                found.check(is_stored, [event.index], || {
                    format!("apply succeeded, but {} lacks {kind} of {name} ({value:?})", log.name)
                });
            }
        }
    }
}

const MOVED_KEYS: Claim = Claim {
    id: "K8",
    sentence: "A plan reports a loss of order if, and only if, it changes the number of a FIFO \
        topic's queues.",
    source: "docs/operate/tools.md: clients select the queue of a key by the number of queues",
    limits: "Only updates that keep the topic's type are checked.",
};

fn plan_reports_moved_keys(model: &Model<'_>, found: &mut Found) {
    for (event, op, _) in model.history.cluster_ops() {
        let ClusterOp::PlannedFifoUpdate { queues: (before, after), reports_loss } = op else {
            continue;
        };
        found.check(*reports_loss == (before != after), [event.index], || {
            let verb = if *reports_loss { "reports" } else { "omits" };
            format!("a plan from {before} to {after} queues {verb} the loss of order")
        });
    }
}

const TOOLS: Claim = Claim {
    id: "K9",
    sentence: "A tool that visits every name of a route sees each broker, queue and result once.",
    source: "Found in hotfire: RocketMQ's dashboard, exporter and replicator took write names for \
        brokers",
    limits: "A result may repeat if the route is outdated, or if a fault occurs during the visit. No \
        fault excuses a missing result.",
};

fn tools_see_each_item_once(model: &Model<'_>, found: &mut Found) {
    for (event, op, period) in model.history.cluster_ops() {
        let ClusterOp::Counted { broker, item, times, is_current } = op else { continue };
        let may_repeat =
            || !is_current || *item == "result" && !model.is_fault_free(Faults::All, period);
        found.check(*times == 1 || *times > 1 && may_repeat(), [event.index], || {
            format!("a tool saw each {item} of {broker} {times} times")
        });
    }
}
