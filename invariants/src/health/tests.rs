//! Pairs of histories that differ in one step, of which exactly one violates a rule.

use super::{devices, losses, outages, settled};
use crate::device::Device;
use crate::history::{CanaryProgress, ClusterOp, Finding, HealthReport, Outcome, What};
use crate::invariant::Rule;
use crate::ledger::{Deletion, Fault};
use crate::testing::{Run, backlog_disk, deletion, placed, queue};

#[track_caller]
fn detects(rule: Rule, history: impl Fn(&mut Run, bool)) {
    for has_bug in [false, true] {
        let mut run = Run::elected(rule);
        history(&mut run, has_bug);
        assert_eq!(run.has_violation(), has_bug);
    }
}

/// Records a check that reports an error of `kind`, `idle_ms` after the canary's last success.
fn check(run: &mut Run, kind: Option<&'static str>, idle_ms: u64) {
    let canary = Some(CanaryProgress::new("b".to_owned(), run.now_ms()));
    run.pass(idle_ms);
    let error =
        |kind| Finding { kind, is_error: true, broker: "b".to_owned(), ..Finding::default() };
    let report = HealthReport { error: None, findings: Vec::from_iter(kind.map(error)), canary };
    run.event(What::Cluster { started_ms: run.now_ms(), op: ClusterOp::Reported(report) });
}

#[test]
fn a_dead_replica_and_a_minute_without_service_must_be_reported() {
    detects(outages::RULE, |run, has_bug| {
        run.fault(Fault::PowerLoss);
        check(run, (!has_bug).then_some("broker-missing"), 1);
    });
    detects(outages::RULE, |run, has_bug| check(run, None, if has_bug { 61_000 } else { 59_000 }));
    detects(outages::RULE, |run, has_bug| {
        run.complete_startup_in(if has_bug { 0 } else { 59_000 });
        check(run, None, 61_000);
    });
}

#[test]
fn a_settled_cluster_has_only_the_findings_that_wait_for_an_operator() {
    let partition = || Fault::Network { what: "Partition".to_owned(), for_ms: 1_000 };
    detects(settled::RULE, |run, has_bug| {
        run.fault(partition());
        check(run, Some("replica-out-of-sync"), if has_bug { 50_000 } else { 5_000 });
    });
    detects(settled::RULE, |run, has_bug| {
        run.fault(partition());
        run.pass(15_000);
        if has_bug {
            run.converge();
        }
        check(run, Some("replica-out-of-sync"), 1);
    });
    detects(settled::RULE, |run, has_bug| {
        run.fault(Fault::Started);
        check(run, None, 60_000);
        run.request_shutdown("n");
        check(run, Some("replica-out-of-sync"), if has_bug { 50_000 } else { 2_000 });
    });
    detects(settled::RULE, |run, has_bug| {
        run.fault(partition());
        check(run, Some(if has_bug { "disk-slow" } else { "lost-tail" }), 50_000);
    });
}

/// Records a check, long after a startup, that reports a warning of `kind` about `name`.
fn report(run: &mut Run, kind: &'static str, name: String) {
    run.fault(Fault::Started);
    run.pass(50_000);
    let finding = Finding { kind, name, ..Finding::default() };
    let report = HealthReport { findings: vec![finding], ..HealthReport::default() };
    run.event(What::Cluster { started_ms: run.now_ms(), op: ClusterOp::Reported(report) });
}

#[test]
fn only_an_application_with_a_rejected_send_may_be_reported() {
    for kind in ["sends-rejected", "topic-missing"] {
        for accepted in [Outcome::Ok(placed(0)), Outcome::Unknown] {
            detects(settled::RULE, |run, has_bug| {
                let id = run.begin(0);
                run.end(
                    id,
                    if has_bug { accepted.clone() } else { Outcome::Rejected { code: 13 } },
                );
                report(run, kind, queue().topic);
            });
        }
    }
}

#[test]
fn only_a_group_with_a_large_lag_may_be_reported() {
    detects(settled::RULE, |run, has_bug| {
        let group = || "g".to_owned();
        run.event(What::Subscribed { group: group(), topic: queue().topic, tags: None });
        let rejected = run.begin(100);
        run.end(rejected, Outcome::Rejected { code: 13 });
        for op in 0..100 {
            let id = run.begin(op);
            run.end(id, Outcome::Ok(placed(op.into())));
            if has_bug || op > 0 {
                run.event(What::Processed { group: group(), consumer: "c".to_owned(), id });
            }
        }
        report(run, "queue-overloaded", group());
    });
}

#[test]
fn a_deleted_backlog_must_be_reported() {
    detects(losses::RULE, |run, has_bug| {
        let disk = backlog_disk(0);
        run.write("n", &disk.image);
        run.fault(Fault::Deleted(Deletion { at_ms: run.now_ms(), ..deletion() }));
        run.pass(5_000);
        let name = if has_bug { "other" } else { "g" }.to_owned();
        let finding = Finding { kind: "unconsumed-deleted", name, ..Finding::default() };
        let report = HealthReport { findings: vec![finding], ..HealthReport::default() };
        run.event(What::Cluster { started_ms: run.now_ms(), op: ClusterOp::Reported(report) });
        run.quiet(&[disk]);
    });
}

#[test]
fn a_hung_leader_requires_a_successor_a_finding_and_service() {
    for omitted in ["successor", "finding", "service"] {
        detects(devices::SINGLE, |run, has_bug| {
            let has = |step: &str| !has_bug || step != omitted;
            run.fail_device(Device::HungDisk);
            run.pass(80_000);
            if has("successor") {
                run.fault_on("slave", Fault::Leads { held_to: 0 });
            }
            check(
                run,
                has("finding").then_some("disk-stalled"),
                if has("service") { 1 } else { 30_000 },
            );
        });
    }
}

#[test]
fn the_leadership_returns_to_a_slow_disk_only_after_another_fault() {
    detects(devices::SINGLE, |run, has_bug| {
        run.fail_device(Device::SlowDisk);
        run.pass(15_000);
        run.fault_on("slave", Fault::Leads { held_to: 0 });
        check(run, Some("disk-slow"), 1);
        run.pass(200_000);
        if !has_bug {
            run.fault_on("slave", Fault::ProcessKill);
        }
        run.fault(Fault::Leads { held_to: 0 });
    });
}

#[test]
fn slow_logs_justify_no_election_but_a_crash_does() {
    detects(devices::SHARED, |run, has_bug| {
        run.fail_device(Device::SlowLogs);
        run.pass(10_000);
        if !has_bug {
            run.fault(Fault::ProcessKill);
        }
        run.fault_on("slave", Fault::Leads { held_to: 0 });
        check(run, None, 1);
    });
}

#[test]
fn a_disk_that_fills_with_a_failing_device_is_another_fault() {
    detects(devices::SHARED, |run, has_bug| {
        run.fail_device(Device::SlowLogs);
        if !has_bug {
            run.fault(Fault::NoSpace);
        }
        run.pass(10_000);
        run.fault_on("slave", Fault::Leads { held_to: 0 });
        check(run, None, 1);
    });
}

#[test]
fn only_a_group_with_a_finding_may_stop_with_the_loss_of_a_member() {
    detects(devices::SINGLE, |run, has_bug| {
        run.fail_device(Device::HungLink);
        check(run, (!has_bug).then_some("peer-unreachable"), 45_000);
        run.fault_on("slave", Fault::PowerLoss);
        check(run, Some("broker-missing"), 80_000);
    });
}
