//! Executes the fault phase. Faults, mistakes, commands and restores are all entries of
//! `Plan::strikes`, and share one fault budget.

mod list;

use std::time::Duration;

use futures_util::future::{join, join_all};
use invariants::violation::Violation;
use sim::Bucket;
use sim_capsule::{Plan, Strike};
use workloads::scenario::NemesisKind;

use self::list::{ACTIONS, Action};
use super::director::Director;
use super::notes;
use super::operator::{Operator, await_end, run_until, share};
use crate::outcome::BrokenInvariant;

/// The interval at which a waiting action checks its precondition and the budget.
const ADMISSION_INTERVAL: Duration = Duration::from_millis(500);

/// Runs the actions of `plan`, and returns their violations after the last action has ended.
pub(super) async fn run(
    director: &mut Director,
    plan: &Plan,
    bucket: Option<&Bucket>,
) -> Vec<BrokenInvariant> {
    let duration = Duration::from_millis(plan.phases.fault_ms);
    let mut faults = plan.strikes.clone();
    for (index, fault) in faults.iter_mut().enumerate() {
        fault.index = Some(index);
    }
    faults.retain(|strike| action_of(strike).is_none());
    faults.retain(|strike| strike.branch != 0 || strike.at <= duration);
    director.plan(&faults);
    let end = director.control.elapsed() + duration;
    director.heals_at = end;

    let director = share(director);
    let actions = plan.strikes.iter().enumerate().filter_map(|(index, strike)| {
        let action = action_of(strike).filter(|_| strike.at < duration)?;
        let operator = Operator::new(director.clone(), plan, bucket.cloned(), strike.clone());
        Some(execute(action, index, operator))
    });
    let phase = join(await_end(&director), join_all(actions));
    let ((), violations) = run_until(&director, phase).await;
    violations.into_iter().flatten().collect()
}

fn action_of(strike: &Strike) -> Option<&'static Action> {
    ACTIONS.iter().find(|action| action.kind == strike.kind)
}

/// Runs `action` as soon as it is due and permitted, or skips it if the faults end first.
async fn execute(
    action: &Action,
    index: usize,
    mut operator: Operator<'_>,
) -> Option<BrokenInvariant> {
    let due = operator.control.elapsed() + operator.strike.at;
    loop {
        let now = operator.control.elapsed();
        if now >= operator.director().heals_at {
            return None;
        }
        operator.resolve_target();
        let is_ready = now >= due
            && !operator.director().is_converging
            && operator.director().has_own_disks(operator.node.name())
            && (action.precondition)(&operator);
        if is_ready && operator.director().reserve(&operator.node, &action.cost) {
            break;
        }
        // A branch can end the faults before the action is due.
        let wait = if now < due { due - now } else { ADMISSION_INTERVAL };
        operator.sleep(wait.min(ADMISSION_INTERVAL)).await;
    }
    operator.director().record_target(index, &operator.node);
    if !matches!(action.kind, NemesisKind::Converge | NemesisKind::Migrate) {
        operator.director().observer.action_started(action.kind.name());
    }
    operator.director().log(&operator.node, &format!("began the action {}", action.kind.name()));
    operator.director().running_actions += 1;
    let result = (action.run)(&operator).await;
    operator.director().running_actions -= 1;
    operator.director().release(&operator.node, &action.cost);
    let details = result.err()?;
    operator.director().log(&operator.node, &format!("failed the action {}", action.kind.name()));
    // The timeline opens at this note, instead of at the end of the run.
    let (id, sentence) = action.claim;
    let violation = Violation { id, sentence, events: Vec::new(), node: None, details };
    notes::violation(&operator.control, &violation);
    Some(BrokenInvariant {
        details: violation.details,
        id: id.to_owned(),
        sentence: sentence.to_owned(),
        events: Vec::new(),
    })
}
