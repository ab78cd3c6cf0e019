//! Pairs of histories that differ in one step, of which exactly one violates a rule.

use message::QueueOffset;

use crate::delayed_log::{DelayedLog, Put};
use crate::disk::{DiskImage, NodeDisk, Room};
use crate::half_log::HalfLog;
use crate::history::{
    Asked, Boundary, ClusterOp, CopyNames, Outcome, Pull, PullStatus, Question, What,
};
use crate::identity::Identity;
use crate::invariant::Rule;
use crate::ledger::{Deletion, Fault};
use crate::promise::Flush;
use crate::site_events::StandbyProbe;
use crate::testing::{
    LOG, Run, append_record, backlog_disk, changed, crc32, deletion, disk, lost_tail_disk, placed,
    pull, queue, seen, state_disk,
};

const COMMIT: &str = r#"{"commit":{"topic":"t","group":"g","queue":0,"offset":5}}"#;

/// Runs `history` with and without its bug, and requires a violation of rule `id` only with the bug.
#[track_caller]
fn detects(id: &str, cluster: fn(Rule) -> Run, history: impl Fn(&mut Run, bool)) {
    let rule = super::rules().into_iter().find(|rule| rule.0.id == id).expect("the rule exists");
    for has_bug in [false, true] {
        let mut run = cluster(rule);
        history(&mut run, has_bug);
        assert_eq!(run.has_violation(), has_bug, "{id}");
    }
}

fn sync(rule: Rule) -> Run {
    Run::new(rule, Flush::Sync)
}

fn unsynced(rule: Rule) -> Run {
    Run::new(rule, Flush::Async)
}

fn ask(run: &mut Run, question: Question, answer: u64) {
    run.pass(20_000);
    run.event(What::Asked(Asked {
        started_ms: run.now_ms(),
        queue: queue(),
        question,
        answer: QueueOffset(answer),
    }));
}

fn commit(run: &mut Run, offset: u64) {
    run.event(What::Committed { group: "g".into(), queue: queue(), offset: QueueOffset(offset) });
}

#[test]
fn a_power_failure_may_truncate_only_unflushed_records() {
    for id in ["D1", "D6"] {
        detects(id, unsynced, |run, has_bug| {
            let id = run.send(0, 0);
            run.deliver(seen(id, 0));
            if has_bug {
                run.flush("n");
            }
            run.lose_tail();
        });
    }
}

#[test]
fn a_failover_may_truncate_only_unconfirmed_records() {
    for cluster in [Run::elected, Run::pair_in_sync] {
        detects("D1", cluster, |run, has_bug| {
            let id = run.begin(0);
            run.store(id, 0);
            run.end(id, if has_bug { Outcome::Ok(placed(0)) } else { Outcome::Weak(placed(0)) });
            run.fault_on("slave", Fault::Leads { held_to: 0 });
            run.quiet(&[disk(&[])]);
        });
    }
}

#[test]
fn a_detached_replica_must_set_its_acknowledged_messages_aside() {
    detects("D1", Run::elected, |run, has_bug| {
        run.detach("n");
        run.send(0, 0);
        if !has_bug {
            run.set_aside("n");
        }
        run.quiet(&[disk(&[])]);
    });
}

#[test]
fn a_detached_replica_need_not_set_expired_messages_aside() {
    detects("D1", Run::elected, |run, has_bug| {
        run.detach("n");
        run.send(0, 0);
        let end = if has_bug { 0 } else { 1_000 };
        run.fault(Fault::Deleted(Deletion { at_ms: 30_000, end, ..deletion() }));
        run.quiet(&[disk(&[])]);
    });
}

#[test]
fn a_correct_replica_may_not_set_acknowledged_messages_aside() {
    detects("D1", Run::elected, |run, has_bug| {
        run.detach(if has_bug { "slave" } else { "n" });
        run.send(0, 0);
        run.set_aside("n");
        run.quiet(&[disk(&[])]);
    });
}

#[test]
fn a_switch_may_not_lose_an_acknowledged_message() {
    detects("ST1", Run::elected, |run, has_bug| {
        run.sites().switches.push((0, u64::MAX));
        let id = run.send(0, 0);
        run.quiet(&[if has_bug { disk(&[]) } else { disk(&[id]) }]);
    });
}

#[test]
fn a_takeover_may_lose_only_the_messages_after_its_reported_time() {
    detects("ST2", Run::elected, |run, has_bug| {
        run.detach("n");
        run.send(0, 0);
        run.sites().reported_ms = if has_bug { u64::MAX } else { 1 };
        run.set_aside("n");
        run.quiet(&[disk(&[])]);
    });
}

#[test]
fn a_lost_site_must_set_its_acknowledged_messages_aside() {
    detects("ST3", Run::elected, |run, has_bug| {
        run.sites().takeover_ms = Some(0);
        run.detach("n");
        run.send(0, 0);
        if !has_bug {
            run.set_aside("n");
        }
        run.quiet(&[disk(&[])]);
    });
}

#[test]
fn a_fault_of_the_standby_may_neither_fail_nor_delay_a_send() {
    for wrong in [Ok(3_000), Err("timed out".to_owned())] {
        detects("ST4", Run::elected, |run, has_bug| {
            let result = if has_bug { wrong.clone() } else { Ok(5) };
            run.sites().probes.push(StandbyProbe::new("the link was cut", result));
            run.quiet(&[disk(&[])]);
        });
    }
}

#[test]
fn a_promoted_slave_may_lack_a_record_that_it_lost_before_its_fsync() {
    detects("D1", Run::pair, |run, has_bug| {
        run.send(0, 0);
        run.write_log("slave");
        run.fault_on("slave", if has_bug { Fault::ProcessKill } else { Fault::PowerLoss });
        run.flush("slave");
        run.fault_on("slave", Fault::Leads { held_to: 0 });
        run.quiet(&[disk(&[])]);
    });
}

#[test]
fn only_an_exit_explains_a_record_that_never_left_the_buffer_pool() {
    for id in ["D1", "D15"] {
        detects(id, Run::pooled, |run, has_bug| {
            let id = run.begin(0);
            run.end(id, Outcome::Ok(placed(0)));
            if !has_bug {
                run.fault(Fault::ProcessKill);
            }
            ask(run, Question::Max, 0);
        });
    }
}

#[test]
fn only_a_detached_member_may_lose_the_records_in_its_buffer_pool() {
    detects("D1", Run::elected_with_pools, |run, has_bug| {
        run.detach(if has_bug { "slave" } else { "n" });
        run.pass(10);
        let id = run.begin(0);
        run.end(id, Outcome::Ok(placed(0)));
        run.fault(Fault::ProcessKill);
        run.quiet(&[disk(&[])]);
    });
}

#[test]
fn a_success_needs_the_quorum_before_the_response() {
    detects("D14", Run::pair_in_sync, |run, has_bug| {
        run.send(0, 0);
        run.pass(u64::from(has_bug));
        run.write_log("slave");
    });
}

#[test]
fn a_repeated_decision_waits_for_the_first() {
    detects("D14", sync, |run, has_bug| {
        let mut log = HalfLog::default();
        let half = log.half(0, 5);
        log.op(half, 6);
        run.write("n", &log.disk().image);
        run.event(What::Decided { id: Identity::new(1, 0, 0), commits: false, is_first: false });
        run.pass(u64::from(has_bug));
        run.flush("n");
        run.quiet(&[log.disk()]);
    });
}

#[test]
fn a_full_disk_does_not_delay_state_records() {
    detects("H9", Run::elected, |run, has_bug| {
        run.write("n", &state_disk(&[COMMIT; 2]).image);
        run.write("slave", &state_disk(&[COMMIT]).image);
        run.fault_on("slave", if has_bug { Fault::NoSpace } else { Fault::ProcessKill });
        ask(run, Question::Max, 0);
        run.quiet(&[state_disk(&[COMMIT; 2])]);
    });
}

#[test]
fn only_retention_hides_a_message() {
    for id in ["D13", "Q4", "C2", "C3"] {
        detects(id, sync, |run, has_bug| {
            run.event(What::Subscribed { group: "g".into(), topic: "t".into(), tags: None });
            run.send(0, 0);
            if !has_bug {
                run.fault(Fault::Deleted(crate::ledger::Deletion {
                    at_ms: run.now_ms(),
                    ..deletion()
                }));
            }
            ask(run, Question::Min, 1);
            commit(run, 1);
            run.event(What::ReadBack { queue: queue(), seen: Vec::new() });
        });
    }
}

#[test]
fn the_deletion_on_one_replica_hides_no_message() {
    detects("D13", Run::pair, |run, has_bug| {
        let id = run.send(0, 0);
        run.fault_on(
            "slave",
            Fault::Deleted(crate::ledger::Deletion { at_ms: run.now_ms(), ..deletion() }),
        );
        run.pass(2_000);
        run.event(What::ReadBack {
            queue: queue(),
            seen: Vec::from_iter((!has_bug).then(|| seen(id, 0))),
        });
        run.quiet(&[disk(&[id]), NodeDisk { node: "slave".into(), ..disk(&[id]) }]);
    });
}

#[test]
fn a_release_waits_for_the_retention_time() {
    detects("E6", Run::elected, |run, has_bug| {
        run.pass(1_000);
        let kept_ms = if has_bug { run.now_ms() } else { 1 };
        let disk = state_disk(&[COMMIT, r#""release":1"#]);
        run.write("n", &disk.image);
        run.quiet(&[disk.with_room(Room { used: 1, capacity: 9, kept_ms, forcible_percent: 85 })]);
    });
}

#[test]
fn a_full_disk_deletes_only_consumed_messages() {
    detects("E8", sync, |run, has_bug| {
        let disk = backlog_disk(u64::from(!has_bug));
        run.keep_unconsumed();
        run.write("n", &disk.image);
        let at_ms = run.now_ms();
        let forced = Deletion { at_ms, newest_ms: Some(at_ms), used_percent: 86, ..deletion() };
        run.fault(Fault::Deleted(forced));
        run.quiet(&[disk]);
    });
}

#[test]
fn a_queue_offset_is_assigned_once() {
    detects("Q2", sync, |run, has_bug| {
        let mut log = DelayedLog::default();
        log.put(Put::plain(0, 5));
        log.put(Put { place: has_bug.then_some(0), ..Put::plain(1, 5) });
        run.quiet(&[log.disk()]);
    });
}

#[test]
fn a_response_has_the_offset_of_its_record() {
    detects("Q5", sync, |run, has_bug| {
        let (id, mut at) = (run.begin(0), placed(0));
        run.store(id, 0);
        at.offset.0 += u64::from(has_bug);
        run.end(id, Outcome::Ok(at));
    });
}

#[test]
fn queries_describe_the_queue() {
    let after_last = Question::Time(8, Boundary::Lower);
    for (id, question) in [("Q3", Question::Max), ("Q8", Question::Max), ("Q6", after_last)] {
        detects(id, sync, |run, has_bug| {
            run.send(0, 0);
            ask(run, question, 1);
            ask(run, question, u64::from(!has_bug));
        });
    }
    detects("E5", sync, |run, has_bug| {
        let (seen, next) = (vec![seen(run.send(0, 0), 0)], QueueOffset(1 + u64::from(has_bug)));
        run.event(What::Pulled(Pull { status: PullStatus::Found, seen, next, ..pull(0) }));
    });
}

#[test]
fn offsets_follow_the_state_records() {
    detects("C1", sync, |run, has_bug| {
        commit(run, 5 + u64::from(has_bug));
        run.quiet(&[state_disk(&[COMMIT])]);
    });
    detects("C1", sync, |run, has_bug| {
        run.pass(20_000);
        let to = QueueOffset(5 - u64::from(has_bug));
        run.event(What::Rewound { group: "g".into(), consumer: "c".into(), queue: queue(), to });
        run.quiet(&[state_disk(&[COMMIT])]);
    });
    detects("H7", sync, |run, has_bug| {
        let snapshot = format!(r#"{{"offsetTable":{{"t@g":{{0:{}}}}}}}"#, 5 - u64::from(has_bug));
        let path = "store/config/consumerOffset.json";
        run.quiet(&[changed(state_disk(&[COMMIT]).image, path, |it| *it = snapshot.into_bytes())]);
    });
}

#[test]
fn a_send_back_stores_a_retry_for_its_group() {
    detects("R7", sync, |run, has_bug| {
        let (mut log, id) = (DelayedLog::default(), Identity::new(1, 0, 0));
        log.put(Put::level(0, 3, 5).meant_for(if has_bug { "%RETRY%other" } else { "%RETRY%g" }));
        run.event(What::HandedBack {
            group: "g".into(),
            queue: queue(),
            offset: QueueOffset(0),
            id,
        });
        run.quiet(&[log.disk()]);
    });
}

#[test]
fn a_delayed_message_is_kept_and_delivered_on_time() {
    detects("Y2", sync, |run, has_bug| {
        let mut log = DelayedLog::default();
        let made_of = Some(log.put(Put::timer(0, 100, 5)));
        log.put(Put { made_of, ..Put::plain(0, 1_100 + u64::from(has_bug)) });
        run.quiet(&[log.disk()]);
    });
    detects("Y7", sync, |run, has_bug| {
        let mut log = DelayedLog::default();
        log.put(Put::timer(run.begin(0).op, 100, 5));
        let mut disk = log.disk();
        disk.log.start += u64::from(has_bug);
        run.quiet(&[disk]);
    });
}

#[test]
fn a_failover_may_lose_the_rollback_of_a_released_half_message() {
    let history = |run: &mut Run, is_rolled_back: bool, has_successor_deleted: bool| {
        let mut shared = HalfLog::default();
        let half = shared.half(run.half(0).0.op, 5);
        let mut lost = shared.clone();
        if is_rolled_back {
            lost.op(half, 6);
        }
        lost.release();
        run.write("n", &lost.disk().image);
        let mut promoted = NodeDisk { node: "slave".into(), ..shared.disk() };
        run.write("slave", &promoted.image);
        run.pass(10);
        run.fault_on("slave", Fault::Leads { held_to: promoted.log.end });
        if has_successor_deleted {
            run.fault_on("slave", Fault::Deleted(deletion()));
        }
        promoted.log.start += 1;
        run.quiet(&[promoted]);
    };
    detects("Y7", Run::pair, |run, has_bug| history(run, !has_bug, false));
    detects("Y7", Run::pair, |run, has_bug| history(run, true, has_bug));
}

#[test]
fn a_commit_stores_its_message() {
    detects("T1", sync, |run, has_bug| {
        let (mut log, (id, _)) = (HalfLog::default(), run.half(0));
        let half = log.half(0, 5);
        if !has_bug {
            log.commit(half, 6);
        }
        run.event(What::Decided { id, commits: true, is_first: true });
        run.quiet(&[log.disk()]);
    });
}

fn operate(run: &mut Run, op: ClusterOp) {
    run.event(What::Cluster { started_ms: run.now_ms(), op });
}

#[test]
fn a_group_keeps_its_writable_queues_while_one_member_is_down() {
    for changed in [Some(8), None] {
        detects("K1", Run::elected, |run, has_bug| {
            run.fault(Fault::ProcessKill);
            for count in [Some(12), if has_bug { changed } else { Some(12) }] {
                let writable = count.into_iter().map(|count| ("b".into(), count)).collect();
                operate(run, ClusterOp::Routed { namesrv: "a".into(), writable });
            }
        });
    }
}

#[test]
fn an_outdated_route_may_repeat_a_tools_result_but_may_not_omit_it() {
    let counted = |times, is_current| ClusterOp::Counted {
        broker: "b".into(),
        item: "result",
        times,
        is_current,
    };
    for (right, wrong) in
        [(counted(1, true), counted(3, true)), (counted(3, false), counted(0, false))]
    {
        detects("K9", Run::elected, |run, has_bug| {
            operate(run, if has_bug { wrong.clone() } else { right.clone() });
        });
    }
}

#[test]
fn only_a_detached_member_of_the_group_may_change_its_route() {
    detects("K1", Run::elected, |run, has_bug| {
        run.detach(if has_bug { "other" } else { "n" });
        for count in [12, 4] {
            let writable = [("b".into(), count)].into();
            operate(run, ClusterOp::Routed { namesrv: "a".into(), writable });
        }
    });
}

#[test]
fn a_crash_may_fail_a_send_but_a_graceful_restart_may_not() {
    detects("K2", Run::elected, |run, has_bug| {
        run.fault(if has_bug { Fault::Stopped } else { Fault::ProcessKill });
        operate(run, ClusterOp::Sent(Some("connection refused".into())));
    });
}

#[test]
fn a_decommission_leaves_no_unconsumed_or_delayed_message() {
    detects("K3", sync, |run, has_bug| {
        run.event(What::Subscribed { group: "g".into(), topic: "t".into(), tags: None });
        let id = run.send(0, 0);
        if !has_bug {
            run.event(What::Processed { group: "g".into(), consumer: "c".into(), id });
        }
        operate(run, ClusterOp::Decommissioned("b".into()));
    });
    detects("K3", sync, |run, has_bug| {
        let mut log = DelayedLog::default();
        let timer = log.put(Put::timer(0, 9, 7));
        let made_of = (!has_bug).then_some(timer);
        log.put(Put { made_of, ..Put::plain(0, 9) });
        operate(run, ClusterOp::Decommissioned("b".into()));
        run.quiet(&[log.disk()]);
    });
}

#[test]
fn only_a_new_group_may_skip_the_messages_of_a_joined_broker() {
    detects("K4", sync, |run, has_bug| {
        commit(run, 0);
        run.pass(10);
        operate(run, ClusterOp::Joined("b".into()));
        run.send(0, 0);
        let (group, to) = (if has_bug { "g" } else { "new" }.into(), QueueOffset(1));
        run.event(What::Rewound { group, consumer: "c".into(), queue: queue(), to });
    });
}

#[test]
fn a_successful_change_is_in_the_log() {
    detects("K5", sync, |run, has_bug| {
        let disk = state_disk(&[COMMIT]);
        run.write("n", &disk.image);
        operate(run, ClusterOp::Changed(if has_bug { "other" } else { "g" }.into()));
        run.quiet(&[disk]);
    });
}

#[test]
fn a_successful_apply_has_stored_every_change() {
    let changes = [
        r#"{"putTopic":{"config":{"topicName":"a","readQueueNums":2}}}"#,
        r#"{"putGroup":{"config":{"groupName":"a","retryMaxTimes":2}}}"#,
        r#"{"putQuota":{"kind":"group","name":"a","sendMessages":2}}"#,
        r#"{"deleteTopic":{"topic":"old"}}"#,
        r#"{"deleteGroup":{"group":"old"}}"#,
        r#"{"deleteQuota":{"kind":"group","name":"old"}}"#,
    ];
    for (index, change) in changes.iter().enumerate() {
        let wrong = change.replace('2', "1").replace("old", "other");
        detects("K7", sync, |run, has_bug| {
            let mut stored: [&str; 6] = changes;
            if has_bug {
                stored[index] = &wrong;
            }
            let started_ms = run.now_ms();
            let disk = state_disk(&stored);
            run.write("n", &disk.image);
            for (name, value) in [("a", Some(2)), ("old", None)] {
                let op = ClusterOp::Applied { name: name.into(), value };
                run.event(What::Cluster { started_ms, op });
            }
            run.quiet(&[disk]);
        });
    }
}

#[test]
fn a_plan_reports_that_it_moves_keys() {
    for (queues, is_loss) in [((2, 3), true), ((3, 2), true), ((2, 2), false)] {
        detects("K8", sync, |run, has_bug| {
            let op = ClusterOp::PlannedFifoUpdate { queues, reports_loss: is_loss != has_bug };
            run.event(What::Cluster { started_ms: run.now_ms(), op });
            let disk = state_disk(&[]);
            run.write("n", &disk.image);
            run.quiet(&[disk]);
        });
    }
}

/// Writes and fsyncs a log with these topics and bodies, in which `t` is copied to `wide`.
fn copy_topic(run: &mut Run, records: &[(&str, &str)]) {
    let mut log = Vec::new();
    for (topic, body) in records {
        append_record(&mut log, topic, body, "KEYS\x01k");
    }
    log.extend([0; 8]);
    let disk = NodeDisk::new("n", DiskImage::from([(LOG.to_owned(), log.into())]));
    let names = CopyNames { source: "t".into(), target: "wide".into(), group: "g".into() };
    run.event(What::Cluster { started_ms: 0, op: ClusterOp::Copying(names) });
    run.write("n", &disk.image);
    run.quiet(&[disk]);
}

#[test]
fn a_topic_copy_commits_after_it_has_stored() {
    let body = format!(r#"{{"version":1,"changes":[{COMMIT}]}}"#);
    let commit = (message::topic::STATE, body.as_str());
    detects("TC1", unsynced, |run, has_bug| {
        let mut records = [("t", "a"), ("wide", "a"), commit];
        records[1..].rotate_left(usize::from(has_bug));
        copy_topic(run, &records);
    });
}

#[test]
fn a_topic_copy_first_commits_an_offset_in_the_target() {
    let change = r#"{"commit":{"topic":"wide","group":"g","queue":0,"offset":0}}"#;
    let body = format!(r#"{{"version":1,"changes":[{change}]}}"#);
    detects("TC3", unsynced, |run, has_bug| {
        let mut records = [("t", "a"), (message::topic::STATE, body.as_str()), ("wide", "a")];
        records[1..].rotate_left(usize::from(has_bug));
        copy_topic(run, &records);
    });
}

#[test]
fn a_topic_copy_may_repeat_but_not_reorder_a_key() {
    detects("TC2", unsynced, |run, has_bug| {
        let first = if has_bug { "b" } else { "a" };
        copy_topic(run, &[("t", "a"), ("t", "b"), ("wide", first), ("wide", "b"), ("wide", "a")]);
    });
}

#[test]
fn a_lost_tail_needs_a_cause_and_the_true_ends() {
    detects("C11", unsynced, |run, has_bug| {
        run.fault(if has_bug { Fault::ProcessKill } else { Fault::PowerLoss });
        run.write("n", &lost_tail_disk(0).image);
    });
    detects("C11", unsynced, |run, has_bug| {
        run.fault(Fault::PowerLoss);
        run.write("n", &lost_tail_disk(u64::from(has_bug)).image);
    });
}

#[test]
fn retention_does_not_resolve_a_popped_message() {
    detects("R12", sync, |run, has_bug| {
        let id = run.send(0, 0);
        run.event(What::Leased {
            group: "g".into(),
            consumer: "c".into(),
            queue: queue(),
            offset: QueueOffset(0),
            asked_ms: run.now_ms(),
            lasts_ms: 1,
        });
        if !has_bug {
            run.event(What::Processed { group: "g".into(), consumer: "c".into(), id });
        }
        run.fault(Fault::Deleted(Deletion { at_ms: run.now_ms(), ..deletion() }));
    });
}

#[test]
fn an_adopted_snapshot_differs_from_the_log_only_after_a_legal_loss() {
    detects("H7", Run::pair, |run, has_bug| {
        let offsets = br#"{"offsetTable":{"t@g":{0:9}}}"#;
        let base = br#"{"hotfire":{"position":0,"extra":{"base":7}}}"#;
        let mut image = state_disk(&[COMMIT]).image;
        image.insert("store/config/consumerOffset.json".into(), offsets.to_vec().into());
        image.insert("store/config/snapshot.json".into(), base.to_vec().into());
        let adopted = NodeDisk::new("slave", image);
        let written: &[&str] = if has_bug { &[COMMIT] } else { &[COMMIT, COMMIT] };
        run.write("n", &state_disk(written).image);
        run.fault_on("slave", Fault::Leads { held_to: adopted.log.end });
        run.became_master(&adopted);
        run.quiet(&[adopted]);
    });
}

#[test]
fn promotion_on_an_abandoned_branch_hides_no_record_of_the_final_log() {
    const PUT: &str = r#"{"putGroup":{"config":{"groupName":"g"}}}"#;
    const DELETE: &str = r#"{"deleteGroup":{"group":"g"}}"#;
    let with_base = |node: &str, changes: &[&str]| {
        let base = br#"{"hotfire":{"position":0,"extra":{"base":7}}}"#;
        let mut image = state_disk(changes).image;
        image.insert("store/config/snapshot.json".into(), base.to_vec().into());
        NodeDisk::new(node, image)
    };
    detects("H7", Run::pair, |run, has_bug| {
        let master = with_base("n", &[PUT, DELETE, COMMIT]);
        let slave = with_base("slave", &[PUT, COMMIT]);
        run.write("n", &state_disk(&[PUT, DELETE, COMMIT]).image);
        run.write("slave", &state_disk(&[PUT]).image);
        run.fault_on("slave", Fault::Leads { held_to: state_disk(&[PUT]).log.end });
        run.write("slave", &state_disk(&[PUT, COMMIT]).image);
        run.became_master(&slave);
        run.fault_on("n", Fault::Leads { held_to: master.log.end });
        run.became_master(&master);
        let mut image = master.image;
        if has_bug {
            let end = master.log.end;
            let offsets = format!(r#"{{"hotfire":{{"position":{end}}},"offsetTable":{{}}}}"#);
            image.insert("store/config/consumerOffset.json".into(), offsets.into());
        }
        run.quiet(&[NodeDisk::new("n", image)]);
    });
}

#[test]
fn lost_drop_of_a_pack_takes_effect_only_if_the_adopted_snapshot_has_it() {
    const ADD: &str = r#"{"tierAdd":{"base":0,"upload":[1,2,3],"packs":2}}"#;
    const DROP: &str = r#"{"tierDrop":{"base":0,"upload":[1,2,3],"packs":[[1,10]]}}"#;
    for (position, segments, adopted) in [
        (1, r#""0":{"base":0,"upload":[1,2,3],"unused":[1]}"#, 1),
        (1, r#""0":{"base":0,"upload":[1,2,3]}"#, 0),
        (1, "", 1),
        (0, "", 0),
    ] {
        let tier = format!(r#"{{"storeId":5,"position":{position},"segments":{{{segments}}}}}"#);
        let hash = format!("{:016x}", twox_hash::XxHash64::oneshot(0, tier.as_bytes()));
        let start = format!(r#"{{"position":0,"base":7,"parts":{{"tier":"{hash}"}},"checksum":""#);
        let checksum = crc32(format!("{start}\"}}").as_bytes());
        let mut image = state_disk(&[ADD]).image;
        image.insert(format!("store/state/tier-{hash}"), tier.into());
        image.insert("store/state/manifest".into(), format!("{start}{checksum:08x}\"}}").into());
        let promoted = NodeDisk::new("slave", image);

        let mut run = Run::pair(super::rules()[0]);
        run.write("n", &state_disk(&[ADD, DROP]).image);
        run.write("slave", &state_disk(&[ADD]).image);
        run.fault_on("slave", Fault::Leads { held_to: promoted.log.end });
        run.became_master(&promoted);
        assert_eq!(run.adopted_tier_records(&[promoted]), adopted, "{position} {segments}");
    }
}
