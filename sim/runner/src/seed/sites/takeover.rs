//! The action that loses the active site, lets the standby take over, and lets the old site return.

use std::time::Duration;

use invariants::ledger::Fault;
use sim::Node;
use sim::fault::partition;

use super::group::Group;
use super::switch;
use crate::seed::operator::{Operator, Step};

/// The longest time for which the link fails before the site, in ms. A takeover loses that period.
const LAG_MS_MAX: u64 = 6_000;
/// The share of the losses in which the old site keeps serving the clients that reach it.
const PARTITION_SHARE: f64 = 0.3;
/// The timeout of one command.
const TIMEOUT: Duration = Duration::from_secs(30);

pub(in crate::seed) async fn run(operator: &Operator<'_>) -> Step {
    let group = Group::of(operator);
    group.slow_down_link();
    group.await_sync(&group.standby).await?;
    if !group.is_exact() {
        return Ok(());
    }
    let keeps_running = operator.rng.chance(PARTITION_SHARE);
    group.record_during("Partition", lose_and_return(&group, keeps_running)).await?;
    switch::check_voters(&Group::of(operator)).await?;
    switch::return_from_single_host(operator).await
}

async fn lose_and_return(group: &Group<'_, '_>, keeps_running: bool) -> Step {
    let operator = group.operator;
    let control = &operator.control;
    group.cut_link();
    operator.sleep(Duration::from_millis(operator.rng.below(LAG_MS_MAX))).await;
    operator.report(
        &group.active[0],
        if keeps_running { "site_partition" } else { "site_loss" },
        "",
    );
    if !keeps_running {
        group.active.iter().for_each(|node| operator.director().switch_off(node));
    }
    operator.director().observer.sites_mut().takeover_ms = Some(control.now_true_ms());
    let taken_over = group.repeat(async || take_over(group).await).await;
    operator.director().has_switched ^= true;
    operator.log(&group.standby[0], "has taken over");
    operator.sleep(operator.strike.lasts).await;

    group.heal_link();
    for node in &group.active {
        partition::heal(control, node, &operator.terminal());
        if !keeps_running {
            operator.director().switch_on(node, None);
        }
    }
    operator.log(&group.active[0], "returns");
    let returned = group.await_return().await;
    let from_ms = first_unreplicated_ms(group);
    for node in &group.active {
        operator.director().observer.site_returned(node.name(), from_ms);
    }
    taken_over.map_err(|error| format!("the standby did not take over: {error}")).and(returned)
}

/// Plans and runs a takeover, and records the time that the plan reports.
async fn take_over(group: &Group<'_, '_>) -> Step {
    let operator = group.operator;
    // The end of another fault can have healed a part of the partition.
    group.cut_link();
    for node in &group.active {
        partition::both_ways(&operator.control, node, &operator.terminal());
    }
    let prepare = group.switch_to(&group.standby);
    let plans = operator
        .run(&|client| {
            let switch = prepare(&client);
            Box::pin(async move { Ok(switch.plan_takeover().await?) })
        })
        .await?;
    if let Some(survivor) = &plans[0].survivor {
        let time_ms = survivor.last_record_ms.unwrap_or(0).max(1);
        let mut director = operator.director();
        let reported_ms = &mut director.observer.sites_mut().reported_ms;
        // An earlier attempt may have taken effect.
        *reported_ms = if *reported_ms == 0 { time_ms } else { time_ms.min(*reported_ms) };
    }
    operator
        .run(&|client| {
            let (switch, plans) = (prepare(&client), plans.clone());
            Box::pin(async move { Ok(switch.run(&plans, TIMEOUT, &|_, _| {}).await.map(drop)?) })
        })
        .await
}

/// Returns the true time from which the takeover may have lost records. With a wrong clock, the reported
/// time gives no bound.
fn first_unreplicated_ms(group: &Group<'_, '_>) -> u64 {
    let director = group.operator.director();
    let ledger = director.observer.watch().ledger();
    let has_wrong_clock = |node: &Node| {
        ledger.of(node.name()).any(|entry| matches!(entry.fault, Fault::Clock { .. }))
    };
    let reported_ms = ledger.sites().map_or(0, |sites| sites.reported_ms);
    if group.members().iter().any(has_wrong_clock) { 0 } else { reported_ms }
}
