//! Moves a broker's data to or from RocketMQ's formats at the end of a run, with a power failure in
//! the middle of the operation.

mod dledger;
mod import;
mod rollback;
mod target;

use std::time::Duration;

use runtime::sync::{Either, race};
use store::{ReplicationMode, StoreConfig};

use self::target::Target;
use super::corruption::pick;
use super::director::Director;
use super::servers::Role;
use super::staging::source::has_disk_fault;
use crate::outcome::BrokenInvariant;

/// The share of the seeds that run a migration.
const SHARE: f64 = 0.15;
/// The time limit for all steps together.
const TIME_MAX: Duration = Duration::from_secs(600);

/// Runs an import or a rollback in a share of the seeds, and returns the violation, if any.
pub(super) async fn migrate(director: &Director) -> Option<BrokenInvariant> {
    let (control, rng) = (&director.control, director.control.stream("migration"));
    if !rng.chance(SHARE) || has_disk_fault(director.observer.watch().ledger()) {
        return None;
    }
    let brokers = Vec::from_iter(director.servers().filter_map(|server| match &server.role {
        Role::Broker(config) => Some((&server.node, config)),
        Role::Namesrv(_) => None,
    }));
    let (source, broker) = *pick(&brokers, &rng)?;
    let files = control.disk_image(source).cache;
    let (copies, retention) = (ReplicationMode::Ignored, Default::default());
    let config = StoreConfig { copies, retention, ..broker.store.clone() };
    let target = Target { control: control.clone(), node: control.node("migration"), config, rng };
    let steps = async {
        match target.rng.chance(0.5) {
            true => import::run(target, &files).await,
            false => rollback::run(target, &files).await,
        }
    };
    let problem = match race(steps, control.sleep(TIME_MAX)).await {
        Either::Left(result) => result.err()?,
        Either::Right(()) => "the migration hung".to_owned(),
    };
    Some(BrokenInvariant {
        id: "MIGRATE".to_owned(),
        sentence: "An import or a rollback keeps every message, also if it is repeated after a \
            power failure, and a broker never accepts a partial import."
            .to_owned(),
        details: format!("with the store of {source}: {problem}"),
        events: Vec::new(),
    })
}
