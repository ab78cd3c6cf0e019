//! Destroys the cluster, and restores one broker name with a wrong file or a misused command.

use std::time::Duration;

use broker::RestoreOptions;
use protocol::body::TierReport;
use runtime::Boxed;
use sim::Node;
use sim::fault::wiped_disk;
use workloads::{Stage, settle};

use super::commands::Misuse;
use super::operator::{Attempt, Operator, Step};
use super::rule::{self, Readable};
use super::settings;
use super::site::address;
use super::staging::Staging;
use crate::seed::config::lay_credentials;
use crate::seed::config_file::ConfigFile;

const STARTUP_TIME: Duration = Duration::from_secs(40);

/// Checks that the corrected broker serves every message that the broker name of `node` has served.
pub(super) async fn make(operator: &mut Operator<'_>, node: &Node, mut expected: Readable) -> Step {
    let mut options = RestoreOptions::default();
    options.store_id = await_backup(operator, node).await?.store_id.and_then(|id| id.parse().ok());
    options.take_over = operator.site.plan.tier.as_ref().is_some_and(|tier| tier.takes_over);
    expected.retain(|_, name| name == operator.site.broker(node).name());
    operator.site.brokers().iter().for_each(|broker| operator.stop(broker));

    let staging = Staging::start(operator);
    let machine = operator.spare();
    let correct = staging.file_like(operator, node);
    let restore =
        |operator: &Operator<'_>, file: &ConfigFile| command(operator, &machine, file, options);
    let mut file = correct.clone();
    let attempt = if operator.rng.chance(0.6) {
        file = settings::spoil(operator, node, file);
        restore(operator, &file)
    } else {
        let misuse = Misuse::draw(operator, 600);
        operator.report(&machine, "misused_restore", &format!("{misuse:?}"));
        operator.lasts = STARTUP_TIME;
        Box::pin(misuse.apply(restore(operator, &file), restore(operator, &file)))
    };
    let result = operator.run_on(&machine, attempt).await;
    operator.director.log(&machine, &format!("was restored: {result:?}"));
    let has_log =
        operator.control.disk_image(&machine).cache.keys().any(|path| path.contains("/commitlog/"));
    operator.start_with(&machine, file);
    operator.sleep(if has_log { operator.lasts } else { STARTUP_TIME }).await;
    operator.start_with(&machine, correct.clone());
    operator.sleep(STARTUP_TIME).await;

    // An operator takes a broker that starts on a restored log for a complete restore.
    if !has_log || !operator.director.is_up(&machine) {
        operator.director.log(&machine, "is wiped and restored again");
        operator.stop(&machine);
        wiped_disk::wipe(&operator.control, &machine);
        operator.control.restart(&machine);
        let result = operator.run_on(&machine, restore(operator, &correct)).await;
        result.map_err(|error| format!("the corrected restore failed: {error}"))?;
        operator.start_with(&machine, correct);
        operator.sleep(STARTUP_TIME).await;
    }
    let restored = read_back(operator, &staging).await?;
    expected.retain(|id, _| !restored.contains_key(id));
    match expected.keys().next() {
        Some(id) => {
            Err(format!("the restored broker lacks {} messages, such as {id}", expected.len()))
        }
        None => Ok(()),
    }
}

/// Follows the manual to recover the other histories that the leaders report, and returns their messages.
pub(super) async fn recover_other_histories(operator: &mut Operator<'_>) -> Step<Readable> {
    let mut recovered = Readable::new();
    let mut nodes = operator.site.brokers();
    nodes.retain(|node| operator.site.bucket.is_some() && operator.site.broker(node).id == 0);
    for node in &nodes {
        for id in await_backup(operator, node).await?.other_histories.unwrap_or_default() {
            let staging = Staging::start(operator);
            let machine = operator.spare();
            let file = staging.file_like(operator, node);
            let mut options = RestoreOptions::default();
            options.store_id = id.parse().ok();
            let result =
                operator.run_on(&machine, command(operator, &machine, &file, options)).await;
            operator.director.log(&machine, &format!("recovered the history {id}: {result:?}"));
            operator.start_with(&machine, file);
            operator.sleep(STARTUP_TIME).await;
            // The rule fails if a history that cannot be read had an acknowledged message.
            recovered.extend(read_back(operator, &staging).await.unwrap_or_default());
            operator.stop(&machine);
        }
    }
    Ok(recovered)
}

async fn read_back(operator: &mut Operator<'_>, staging: &Staging) -> Step<Readable> {
    let first_event = operator.director.observer.watch().history().events().len();
    let stage =
        Stage { namesrv: staging.namesrv.clone(), ..operator.director.stage(&staging.node) };
    let topics = operator.site.topics();
    let read = async move {
        let result = settle::read_back(&stage, &topics, STARTUP_TIME).await;
        result.map_err(|stuck| format!("the restored broker cannot be read: {}", stuck[0]).into())
    };
    operator.run_on(&staging.node, Box::pin(read)).await?;
    Ok(rule::readable(operator, first_event))
}

/// Waits until the backup contains the whole log, and returns the leader's report.
async fn await_backup(operator: &mut Operator<'_>, node: &Node) -> Step<TierReport> {
    let leader = operator.leader(node).await.unwrap_or(node.clone());
    operator
        .repeat(&|client| {
            let address = address(&leader);
            Box::pin(async move {
                let report = client.admin().tier_status(&address, false).await?;
                if report.backed_up_to < Some(report.log_end) {
                    return Err(format!("the backup did not catch up: {report:?}").into());
                }
                Ok(report)
            })
        })
        .await
}

/// Returns `hotfire store restore` with `file`, for the current process of `machine`.
fn command(
    operator: &Operator<'_>,
    machine: &Node,
    file: &ConfigFile,
    options: RestoreOptions,
) -> Boxed<'static, Attempt> {
    let config = file.parse(machine).map_err(|error| error.to_string());
    config.iter().for_each(|config| lay_credentials(&operator.control, machine, config));
    let runtime = operator.control.runtime(machine);
    Box::pin(
        async move { Ok(broker::restore(&runtime, &config?, options, |_, _| {}).await.map(drop)?) },
    )
}
