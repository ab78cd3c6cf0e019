//! Builds the outcome of a run, including the details needed to diagnose a failure.

use std::collections::{BTreeMap, BTreeSet};

use invariants::disk::LogScan;
use invariants::history::{Outcome, StateEvent, StateOp, What};
use invariants::ledger::Fault;
use invariants::violation::Violation;
use sim::World;
use sim_capsule::{Flush, Plan};

use super::director::Director;
use super::log::Log;
use super::servers::Role;
use super::{convergence, diagnosis};
use crate::outcome::{BrokenInvariant, SeedOutcome};

/// The maximum number of events kept per violation.
const EVENTS_MAX: usize = 40;
/// A `sometimes!` probe that every run reaches with a false condition.
const NEVER: &str = "runner: a goal that cannot hold";

/// The `sometimes!` probe of a state whose hashes differ from a digest.
const MISMATCH: &str = "broker: a state digest differed";
/// The `sometimes!` probe of a replica whose queue ends before the offset in a digest.
const SHORT_QUEUE: &str = "broker: a digest revealed a short queue";

pub(super) const EQUAL_STATE: (&str, &str) =
    ("STATE", "Replicas at the same log offset have equal state.");

/// Returns the outcome of a completed run.
pub(crate) fn outcome(
    world: &World,
    plan: &Plan,
    director: &Director,
    (stalls, log): (Vec<BrokenInvariant>, &Log),
) -> SeedOutcome {
    let watch = director.observer.watch();
    let failed = director.observer.failed();
    let mut violations = watch.violations();
    // List the earliest violation first, because the others may be its consequences.
    violations.sort_by_key(|violation| failed.is_none_or(|(_, first)| violation.id != first));
    let assertion = failed_assertion(world)
        .or_else(|| divergence(world, director))
        .or_else(|| director.wholeness.violation(watch));
    let has_failed = !violations.is_empty() || !stalls.is_empty() || assertion.is_some();
    let culprit = has_failed.then(|| diagnosis::of(director, log, violations.first()));
    let mut broken: Vec<BrokenInvariant> =
        violations.iter().map(|violation| format_violation(director, violation)).collect();
    broken.extend(stalls);
    broken.extend(assertion);
    broken.extend(check_probe_counter(world));
    let checks = watch
        .found()
        .map(|found| (found.claim().id.to_owned(), found.checks()))
        .chain([
            ("STATE".to_owned(), world.probes().state_comparisons()),
            ("MEMORY".to_owned(), director.memory_checks),
            ("WHOLE".to_owned(), director.wholeness.checks),
            ("KEPT".to_owned(), director.kept_checks),
            ("CHAOS".to_owned(), director.chaos_checks),
        ])
        .collect();
    let goals = world.probes().goals().into_iter();
    let class = |sent: &invariants::history::Sent| sent.class() == invariants::outcome::Class::Ok;
    let processed = |event: &&invariants::history::Event| {
        matches!(event.what, invariants::history::What::Processed { .. })
    };
    SeedOutcome {
        scenario: plan.scenario.clone(),
        seed: world.seed(),
        features: plan.features.clone(),
        file: None,
        events: world.trace().events(),
        failed_at_ms: failed.map(|(at, _)| at.as_millis() as u64),
        hash: format!("{:032x}", world.trace().hash()),
        simulated_ms: world.elapsed().as_millis() as u64,
        acknowledged: watch.history().all_sent().filter(|sent| class(sent)).count() as u64,
        excused: watch.losses().acknowledged,
        processed: watch.history().events().iter().filter(processed).count() as u64,
        productive: director.observer.was_productive(),
        marks: world.trace().marks(),
        checks,
        faults: director.observer.faults().clone(),
        density: density(world, director),
        is_replicated: watch.cluster().values().any(|broker| broker.copies.len() > 1),
        beyond_budget: watch.beyond_budget().map(str::to_owned),
        harm: harm(watch),
        goals: goals.map(|(name, count)| (name.to_owned(), count.held)).collect(),
        broken,
        world: describe_run(plan, director),
        targets: Vec::from_iter(director.targets.clone()),
        culprit,
        ..SeedOutcome::default()
    }
}

/// Counts the events that show how much a run has tested.
fn density(world: &World, director: &Director) -> BTreeMap<String, u64> {
    let watch = director.observer.watch();
    let count = |is_counted: fn(&What) -> bool| {
        watch.history().events().iter().filter(|it| is_counted(&it.what)).count() as u64
    };
    let acknowledged = count(|what| {
        matches!(
            what,
            What::SendEnded { outcome: Outcome::Ok(_), .. }
                | What::State(StateEvent { op: StateOp::Written(_) | StateOp::Locked { .. }, .. })
                | What::Acknowledged { .. }
                | What::Decided { .. }
                | What::HandedBack { .. }
                | What::Created { .. }
        )
    });
    let installed =
        world.probes().goals().get("broker: a follower installed a snapshot").map(|it| it.held);
    let deleted =
        watch.ledger().entries().iter().filter(|it| matches!(it.fault, Fault::Deleted(_)));
    let counts = [
        ("acknowledged_operations", acknowledged),
        ("leader_faults", director.leader_faults),
        ("leader_changes", count(|what| matches!(what, What::Led { .. })).saturating_sub(1)),
        ("truncations", watch.losses().truncations),
        ("snapshots_installed", installed.unwrap_or(0)),
        ("segments_deleted", deleted.count() as u64),
    ];
    counts.map(|(name, count)| (name.to_owned(), count)).into()
}

fn harm(watch: &invariants::Watch) -> BTreeMap<String, u64> {
    let harm = invariants::harm::of(&watch.world());
    harm.into_iter().map(|(kind, count)| (kind.to_owned(), count)).collect()
}

/// Returns the first `always!` assertion of the product that failed.
fn failed_assertion(world: &World) -> Option<BrokenInvariant> {
    Some(BrokenInvariant {
        id: "RUN".to_owned(),
        sentence: "No assertion in the product fails.".to_owned(),
        details: world.probes().failed_assertion()?,
        events: Vec::new(),
    })
}

/// Returns the first difference between the states of two replicas, within the fault budget.
fn divergence(world: &World, director: &Director) -> Option<BrokenInvariant> {
    let has_held = |probe| world.probes().goals().get(probe).is_some_and(|it| it.held > 0);
    let has_mismatch =
        has_held(MISMATCH) || has_held(SHORT_QUEUE) && !director.has_shortened_a_queue();
    let has_cause = director.observer.faults().contains_key(super::divergence::CLASS);
    let mismatch = (has_mismatch && !has_cause)
        .then(|| "a digest differed without an injected divergence".to_owned());
    let watch = director.observer.watch();
    Some(BrokenInvariant {
        id: EQUAL_STATE.0.to_owned(),
        sentence: EQUAL_STATE.1.to_owned(),
        details: world
            .probes()
            .divergence()
            .or(mismatch)
            .filter(|_| watch.beyond_budget().is_none())?,
        events: Vec::new(),
    })
}

/// X5: checks the probe counter itself. The `NEVER` probe in `phases.rs` is always false, so it
/// must not be counted.
fn check_probe_counter(world: &World) -> Option<BrokenInvariant> {
    let goals = world.probes().goals();
    let (name, count) = goals.iter().find(|(name, _)| **name == NEVER)?;
    (count.held > 0).then(|| BrokenInvariant {
        id: "X5".to_owned(),
        sentence: "A probe is counted only when its condition is true.".to_owned(),
        details: format!("`{name}` was counted {} times", count.held),
        events: Vec::new(),
    })
}

/// Creates a liveness violation. It lists what the run is waiting for, the unfinished clients, and
/// each node's tasks, pending disk operations and unread bytes.
pub(crate) fn stall(what: &str, director: &Director) -> BrokenInvariant {
    let control = &director.control;
    let mut details = format!("{what}\nunfinished clients: {}", director.busy().join(", "));
    for line in sim::waits(control) {
        details.push_str(&format!("\n{line}"));
    }
    for server in director.servers().filter(|server| matches!(server.role, Role::Broker(_))) {
        let images = control.disk_image(&server.node);
        let (shown, held) = (LogScan::of(&images.cache), LogScan::of(&images.durable));
        let (shown, held) = (shown.end, held.end);
        details.push_str(&format!(
            "\n{}: the log ends at {shown} in the page cache and at {held} on disk",
            server.node
        ));
    }
    BrokenInvariant {
        id: convergence::CLAIM.0.to_owned(),
        sentence: convergence::CLAIM.1.to_owned(),
        details,
        events: Vec::new(),
    }
}

fn format_violation(director: &Director, violation: &Violation) -> BrokenInvariant {
    let epoch_ms = diagnosis::epoch_ms(director);
    let events = director.observer.watch().history().events();
    let shown = violation.events.iter().take(EVENTS_MAX).filter_map(|at| events.get(*at));
    BrokenInvariant {
        id: violation.id.to_owned(),
        sentence: violation.sentence.to_owned(),
        details: match &violation.node {
            Some(node) => format!("on {node}: {}", violation.details),
            None => violation.details.clone(),
        },
        events: shown.map(|event| diagnosis::line(event, epoch_ms)).collect(),
    }
}

fn describe_run(plan: &Plan, director: &Director) -> Vec<String> {
    let flushes: BTreeSet<&str> = plan
        .brokers
        .iter()
        .map(|broker| match broker.flush {
            Flush::Sync => "Sync",
            Flush::Async => "Async",
        })
        .collect();
    let mut lines = vec![
        format!("{}: {}", plan.scenario, plan.title),
        format!(
            "{} name servers, {} brokers, {} flush; {}",
            plan.namesrv_hosts().len(),
            plan.brokers.len(),
            flushes.into_iter().collect::<Vec<_>>().join(" and "),
            plan.nodes().join(" ")
        ),
    ];
    lines.extend(director.log.iter().cloned());
    lines
}
