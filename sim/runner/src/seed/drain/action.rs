//! Runs the migration under traffic, with interruptions, cancellations and restarts of both brokers.

use std::convert::Infallible;
use std::time::Duration;

use hotfire_client::{DecommissionState, ScalingError};
use message::{group, topic};
use runtime::sync::{Either, race};
use runtime::{Rng, sometimes};
use sim::Control;

use super::cluster::{MixedCluster, options};
use super::model::{ARCHIVE, DEAD_LETTERS, Model, Service, TOPICS};
use super::server::{NEW, OLD, dead_letter_body};
use crate::seed::operator::Step;

pub(crate) const CLAIM: (&str, &str) = (
    "DRAIN",
    "When the decommission of a RocketMQ broker succeeds, that broker receives no sends, has \
     delivered every message and has lost none, and hotfire has its dead letters. A cancellation \
     restores its sends. RocketMQ receives no private request, and its proxies see hotfire only \
     after the join.",
);

/// The time limit for the whole migration.
const MIGRATION_MAX: Duration = Duration::from_secs(600);
/// The time after which the action injects no further fault.
const FAULTS_TIME: Duration = Duration::from_secs(20);
const TICK: Duration = Duration::from_millis(100);

pub(crate) async fn run(control: &Control, rng: &Rng) -> Step {
    let mut model = Model::new(rng.chance(0.5), rng.below(80) as i64);
    model.failure_rate = if rng.chance(0.5) { 0.01 } else { 0.0 };
    let cluster = MixedCluster::start(control, model, false, rng).await;
    let migration = race(migrate(&cluster, rng), control.sleep(MIGRATION_MAX));
    match race(migration, run_traffic(&cluster, &rng.stream("traffic"))).await {
        Either::Left(Either::Left(result)) => result?,
        _ => return Err("the decommission of the RocketMQ broker did not finish".to_owned()),
    }
    sometimes!("runner: a RocketMQ broker was decommissioned");
    check_retired(&cluster)
}

/// Runs the producers, and each service at its own interval of up to 6 s.
async fn run_traffic(cluster: &MixedCluster, rng: &Rng) -> Infallible {
    let periods = Service::ALL.map(|_| if rng.chance(0.4) { 30 + rng.below(30) } else { 2 });
    let has_traces = rng.chance(0.3);
    let mut tick = 0;
    loop {
        cluster.control.sleep(TICK).await;
        tick += 1;
        let mut model = cluster.model.lock();
        model.send(cluster.control.now_true_ms(), rng);
        if has_traces {
            model.append(topic::TRACE);
        }
        for (service, period) in Service::ALL.into_iter().zip(periods) {
            if tick % period == 0 {
                model.run(service, rng);
            }
        }
    }
}

/// Repeats each command until it succeeds.
async fn migrate(cluster: &MixedCluster, rng: &Rng) -> Step {
    let control = &cluster.control;
    let faults_end = control.elapsed() + FAULTS_TIME;
    let join =
        async |admin: hotfire_client::Admin| admin.join(&admin.plan_join(NEW, false).await?).await;
    if let Some(name) = cluster.shared_routes().await.first() {
        return Err(format!("the route of {name} lists a broker that has not joined"));
    }
    while !matches!(cluster.command(MIGRATION_MAX, join).await, Some(Ok(()))) {
        control.sleep(10 * TICK).await;
    }
    let routed = cluster.shared_routes().await;
    if routed.len() < 3 {
        return Err(format!("after the join, only the system topics {routed:?} have routes"));
    }
    loop {
        let is_interrupted = control.elapsed() < faults_end && rng.chance(0.5);
        let limit =
            if is_interrupted { Duration::from_millis(rng.below(8_000)) } else { MIGRATION_MAX };
        let command = cluster.command(limit, async |admin| {
            Ok::<_, ScalingError>(admin.decommission(OLD, &options(), |_| ()).await?.state)
        });
        let mut command = Box::pin(command);
        let result = match race(command.as_mut(), control.sleep(TICK * rng.below(100) as u32)).await
        {
            Either::Left(result) => result,
            Either::Right(()) => {
                if control.elapsed() < faults_end {
                    restart_a_broker(cluster, rng).await;
                }
                command.await
            }
        };
        if matches!(result, Some(Ok(DecommissionState::Done))) {
            return Ok(());
        }
        if is_interrupted && rng.chance(0.5) {
            cancel(cluster).await?;
        }
        control.sleep(TICK).await;
    }
}

async fn restart_a_broker(cluster: &MixedCluster, rng: &Rng) {
    match rng.below(3) {
        0 => {
            cluster.control.power_fail(cluster.new_machine());
            cluster.restart_new_broker();
        }
        1 => {
            cluster.model.lock().is_master_down = true;
            cluster.control.sleep(20 * TICK).await;
            let mut model = cluster.model.lock();
            model.is_master_down = false;
            // RocketMQ saves its offsets only every few seconds.
            model.offsets.remove(&format!("{DEAD_LETTERS}@{}", group::DECOMMISSION));
        }
        _ => {}
    }
}

async fn cancel(cluster: &MixedCluster) -> Step {
    let command = async |admin: hotfire_client::Admin| admin.cancel_decommission(OLD).await;
    if !matches!(cluster.command(MIGRATION_MAX, command).await, Some(Ok(()))) {
        return Ok(());
    }
    sometimes!("runner: the decommission of a RocketMQ broker was cancelled");
    let model = cluster.model.lock();
    match TOPICS.into_iter().find(|name| !model.is_writable(name)) {
        Some(name) => Err(format!("{name} is read-only after a cancellation")),
        None => Ok(()),
    }
}

/// Checks that the operator can stop the RocketMQ broker now.
fn check_retired(cluster: &MixedCluster) -> Step {
    let model = cluster.model.lock();
    if let Some(code) = model.forbidden_request {
        return Err(format!("the RocketMQ broker received the request {code}"));
    }
    if let Some(name) = TOPICS.into_iter().chain([ARCHIVE]).find(|name| model.is_writable(name)) {
        return Err(format!("{name} is still writable on the RocketMQ broker"));
    }
    if model.undelivered > 0 {
        return Err(format!("the RocketMQ broker has {} undelivered messages", model.undelivered));
    }
    let copied = cluster.copied_dead_letters();
    match (0..model.end(DEAD_LETTERS)).map(dead_letter_body).find(|body| !copied.contains(body)) {
        Some(body) => {
            let machine = cluster.new_machine().name();
            Err(format!("the hotfire broker on {machine} lacks {body} of {DEAD_LETTERS}"))
        }
        None => Ok(()),
    }
}
