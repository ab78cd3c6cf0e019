//! A fallible operator, whose mistakes are generated from inventories of the product.
//!
//! The operator makes one mistake at a time, corrects it, and waits until every replica is whole. One
//! rule judges the run (`rule.rs`). An inventory is a module with a function `make`, a variant of
//! [`Mistake`] and a weight in `INVENTORIES`.

mod commands;
mod devices;
mod job;
mod operator;
mod restore;
mod rule;
mod segments;
mod settings;
mod site;
mod staging;
mod stores;

use std::time::Duration;

use invariants::Watch;
use invariants::promise::Cluster;
use sim::fault::clock;
use sim_capsule::Mistake;

use self::operator::{Operator, Step};
pub(super) use self::rule::{CLAIM, violation};
pub(super) use self::site::Site;
use super::director::Director;

/// The invariants that hold with any configuration: no message is invented or altered.
const INVARIANTS: [&str; 5] = ["I1", "P1", "P2", "P5", "T3"];

/// The age of the messages from before the first mistake, in ms. It exceeds the default retention.
const AGE_MS: i64 = 100 * 3_600_000;

/// Returns the checker of a run with mistakes.
pub(super) fn watch(cluster: Cluster) -> Watch {
    let mut invariants = invariants::all();
    invariants.retain(|invariant| INVARIANTS.contains(&invariant.claim().id));
    let mut watch = Watch::new(cluster, invariants);
    watch.exceed_budget("an operator's mistakes, which KEPT judges".to_owned());
    watch
}

/// Starts the brokers some days in the past, and creates the topics.
pub(super) async fn install(site: &mut Site, director: &mut Director) -> Step {
    let mut operator = Operator::new(site, director, "install");
    for node in operator.site.brokers() {
        clock::jump(&operator.control, &node, -AGE_MS);
        operator.start(&node);
    }
    operator.await_recovery().await?;
    commands::create_definitions(&mut operator).await
}

/// Restarts the cluster in the present, and then makes and corrects each mistake of the plan.
pub(super) async fn make_all(site: &mut Site, director: &mut Director) -> Step {
    let mut operator = Operator::new(site, director, "restart");
    for node in operator.site.brokers() {
        clock::repair(&operator.control, &node);
        operator.start(&node);
    }
    operator.await_recovery().await?;
    for strike in site.plan.strikes.clone() {
        let Some(mistake) = strike.mistake.filter(|kind| *kind != Mistake::Restore) else {
            continue;
        };
        let mut operator = Operator::new(site, director, &strike.place.to_string());
        operator.sleep(Duration::from_millis(operator.rng.below(4_000))).await;
        let node = operator.begin(&strike).await;
        match mistake {
            Mistake::Settings => settings::make(&mut operator, &node).await,
            Mistake::Stores => stores::make(&mut operator, &node).await?,
            Mistake::Commands => commands::make(&mut operator, &node).await?,
            Mistake::Devices => devices::make(&mut operator, &node).await,
            other => unreachable!("{other:?} has no generator"),
        }
        operator.await_recovery().await?;
        rule::collect_set_aside(&mut operator).await?;
        if mistake == Mistake::Stores && operator.rng.chance(0.5) {
            segments::remove_oldest(&mut operator, &node).await?;
        }
        operator.finish();
    }
    Ok(())
}

/// Applies the rule after the final read, and again after a restore if the plan has one.
pub(super) async fn judge(site: &mut Site, director: &mut Director) -> Step {
    let mut operator = Operator::new(site, director, "rule");
    let readable = rule::readable(&mut operator, 0);
    let recovered = if rule::is_complete(&operator, &readable) {
        rule::Readable::new()
    } else {
        restore::recover_other_histories(&mut operator).await?
    };
    rule::check(&mut operator, &readable, recovered).await?;
    let restore = site.plan.strikes.iter().find(|strike| strike.mistake == Some(Mistake::Restore));
    let Some(strike) = restore.cloned() else { return Ok(()) };
    let mut operator = Operator::new(site, director, &strike.place.to_string());
    let node = operator.begin(&strike).await;
    restore::make(&mut operator, &node, readable).await
}
