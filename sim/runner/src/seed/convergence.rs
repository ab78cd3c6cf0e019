//! Waits until the cluster has converged: no fault is active, all name servers list the leaders, all
//! groups have drained, and all replicas are whole. A gap between two episodes and the end of a run
//! use the same condition.

use std::time::Duration;

use invariants::history::What;
use runtime::sync::{Either, race};
use sim::Control;
use sim_capsule::Plan;
use workloads::settle::{self, Stuck};
use workloads::{Stage, probe};

use super::operator::{Operator, SharedDirector, Step, await_end};

pub(super) const CLAIM: (&str, &str) =
    ("LIVE", "After the faults end, all messages are consumed within the time limit.");

/// The node of the client that waits for consumers to drain and reads all queues back.
pub(super) const SETTLER: &str = "settler";
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The time limit for the name servers within the fault budget. Brokers register every 30 s.
const ROUTES_MAX: Duration = Duration::from_secs(120);
/// The time limit for the repair of a replica. It spans several passes of the scrub.
const REPAIRS_MAX: Duration = Duration::from_secs(150);
/// The interval between two inspections of the disks.
const INSPECTION_INTERVAL: Duration = Duration::from_secs(3);

/// Returns true if the cluster can converge without an operator.
pub(super) fn can_begin(operator: &Operator<'_>) -> bool {
    let director = operator.director();
    director.running_actions == 0
        && !director.has_pending_command()
        && director.observer.watch().beyond_budget().is_none()
}

/// Holds back the faults until the cluster has converged. A cluster that is stuck therefore stays
/// stuck, and the end of the run reports it.
pub(super) async fn run(operator: &Operator<'_>) -> Step {
    let director = &operator.director;
    director.borrow_mut().is_converging = true;
    let attempts = async {
        while director.borrow().observer.watch().beyond_budget().is_none() {
            operator.sleep(POLL_INTERVAL).await;
            if director.borrow().is_fault_free() && attempt(director, operator.plan).await {
                return;
            }
        }
    };
    race(attempts, await_end(director)).await;
    director.borrow_mut().is_converging = false;
    // This ends the settler's task.
    operator.control.restart(&operator.control.node(SETTLER));
    Ok(())
}

async fn attempt(director: &SharedDirector<'_>, plan: &Plan) -> bool {
    let since_ms = control(director).now_true_ms();
    let steps = async {
        await_routes(director, plan).await?;
        drain(director, plan).await?;
        await_repairs(director).await
    };
    let has_converged = steps.await.is_ok() && director.borrow_mut().record_convergence(since_ms);
    runtime::sometimes!("runner: the cluster converged between two episodes", has_converged);
    has_converged
}

/// Waits until every name server lists every replica and every topic, and then sends the probes.
pub(super) async fn await_routes(director: &SharedDirector<'_>, plan: &Plan) -> Step {
    let control = control(director);
    let started = control.elapsed();
    loop {
        let Some(problem) = director.borrow().find_wrong_route() else { break };
        // Beyond the budget, a group can need an operator.
        let is_exact = director.borrow().observer.watch().beyond_budget().is_none();
        if control.elapsed() - started > if is_exact { ROUTES_MAX } else { limit(plan) } {
            return Err(format!("the routes did not converge: {problem}"));
        }
        control.sleep(POLL_INTERVAL).await;
    }
    let mut stage = stage(director);
    stage.namesrv = director.borrow().reachable_namesrvs();
    let (topics, has_probes) = (plan.topics(), plan.probes);
    let round = director.borrow_mut().next_probe_round();
    let routed = async move {
        settle::await_routes(&stage, &topics, ROUTES_MAX).await?;
        if has_probes {
            probe::probe(&stage, &topics, round).await;
        }
        Ok(())
    };
    let result = on_settler(&control, limit(plan), routed).await;
    result.map_err(|stuck| format!("the routes did not converge: {stuck}"))
}

/// Waits until all groups have drained.
pub(super) async fn drain(director: &SharedDirector<'_>, plan: &Plan) -> Step {
    let groups = Vec::from_iter(plan.traffic.iter().flat_map(|it| it.workload().groups()));
    let (stage, limit) = (stage(director), limit(plan));
    let is_final = stage.quiet.is_stopped();
    let drained = async move { settle::drain(&stage, &groups, limit).await };
    let result = on_settler(&control(director), limit, drained).await;
    result.map_err(|stuck| format!("consumers did not drain: {stuck}"))?;
    if is_final {
        director.borrow().recorder.record(What::Drained);
    }
    Ok(())
}

/// Waits until every replica of an exact run is whole and in sync.
pub(super) async fn await_repairs(director: &SharedDirector<'_>) -> Step {
    let control = control(director);
    let deadline = control.elapsed() + REPAIRS_MAX;
    loop {
        if director.borrow().observer.watch().beyond_budget().is_some() {
            return Ok(());
        }
        let Some(defect) = director.borrow().defect() else { return Ok(()) };
        if control.elapsed() >= deadline {
            return Err(defect);
        }
        control.sleep(INSPECTION_INTERVAL).await;
    }
}

/// Runs `task` on the settler's node, and describes whatever is stuck as the error.
pub(super) async fn on_settler(
    control: &Control,
    limit: Duration,
    task: impl Future<Output = Result<(), Vec<Stuck>>> + Send + 'static,
) -> Step {
    let node = control.node(SETTLER);
    // The task has its own time limit. This outer limit catches a hang inside a single request.
    match race(control.sleep(limit * 2), control.on(&node, task)).await {
        Either::Left(()) => Err("the settler task hung".to_owned()),
        Either::Right(None) => Err("the settler's node died".to_owned()),
        Either::Right(Some(Ok(()))) => Ok(()),
        Either::Right(Some(Err(stuck))) => {
            let lines: Vec<String> = stuck.iter().take(8).map(ToString::to_string).collect();
            Err(format!("{} in total\n{}", stuck.len(), lines.join("\n")))
        }
    }
}

fn limit(plan: &Plan) -> Duration {
    Duration::from_millis(plan.phases.settle_ms)
}

fn control(director: &SharedDirector<'_>) -> Control {
    director.borrow().control.clone()
}

fn stage(director: &SharedDirector<'_>) -> Stage {
    let director = director.borrow();
    director.stage(&director.control.node(SETTLER))
}
