//! Replaces the master of a pair, and later switches it on while its successor is down.

use std::time::Duration;

use sim_capsule::Strike;
use workloads::scenario::NemesisKind;

use super::steps::{self, LAG_TIME};
use crate::seed::operator::{Operator, Step};

/// The time after which the producers have refreshed their routes.
const FAILOVER_TIME: Duration = Duration::from_secs(45);
/// The time in which a resumed consumer finds the new master and commits there.
const COMMIT_TIME: Duration = Duration::from_secs(10);

/// Returns true if the target is the running master of a pair.
pub(crate) fn is_possible(operator: &Operator<'_>) -> bool {
    steps::is_running(operator)
        && !steps::is_member(operator)
        && steps::peers(operator).len() == 1
        && operator.leader(&operator.node).as_ref() == Some(&operator.node)
}

pub(crate) async fn run(operator: &Operator<'_>) -> Step {
    let master = &operator.node;
    let successor = operator.pick(&steps::peers(operator));
    operator.director().switch_off(&successor);
    operator.sleep(LAG_TIME).await;
    // The consumers return with offsets that the successor has meanwhile given to other messages.
    for client in operator.plan.clients().into_iter().filter(|name| name.contains("-member-")) {
        operator.inject(Strike::new(Duration::ZERO, NemesisKind::Pause, client, FAILOVER_TIME));
    }
    operator.director().switch_off(master);
    operator.director().switch_on(&successor, None);
    operator.director().promote_slave_of(master);
    operator.sleep(FAILOVER_TIME + COMMIT_TIME).await;

    operator.report(master, "replaced_store", "it returns while its successor is down");
    operator.director().switch_off(&successor);
    operator.director().switch_on(master, None);
    steps::endure(operator).await;
    steps::correct(operator, &[successor]).await;
    Ok(())
}
