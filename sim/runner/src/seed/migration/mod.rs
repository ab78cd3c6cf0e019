//! Moves a copy of a broker's data to or from RocketMQ's formats, with a power failure in the middle
//! of the operation.

mod dledger;
mod import;
mod rollback;
mod target;

use std::time::Duration;

use runtime::sync::{Either, race};
use store::{ReplicationMode, StoreConfig};

use self::target::Target;
use super::operator::{Operator, Step};

pub(super) const CLAIM: (&str, &str) = (
    "MIGRATE",
    "An import or a rollback keeps every message, also if it is repeated after a power failure, and \
     a broker never accepts a partial import.",
);

/// The time limit for all steps together.
const TIME_MAX: Duration = Duration::from_secs(600);

/// Runs an import or a rollback on a copy of the target's disk.
pub(super) async fn run(operator: &Operator<'_>) -> Step {
    let Operator { control, node: source, .. } = operator;
    let store = operator.config(source).expect("the precondition requires it").store;
    let files = control.disk_image(source).cache;
    let (copies, retention) = (ReplicationMode::Ignored, Default::default());
    let target = Target {
        control: control.clone(),
        node: control.foreign_node("migration"),
        config: StoreConfig { copies, retention, ..store },
        rng: operator.rng.clone(),
    };
    let steps = async {
        match target.rng.chance(0.5) {
            true => import::run(target, &files).await,
            false => rollback::run(target, &files).await,
        }
    };
    let result = match race(steps, control.sleep(TIME_MAX)).await {
        Either::Left(result) => result,
        Either::Right(()) => Err("the migration hung".to_owned()),
    };
    result.map_err(|problem| format!("with the store of {source}: {problem}"))
}
