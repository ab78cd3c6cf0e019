//! Destroys the cluster, and restores one broker name with a wrong file or a misused command.

use std::time::Duration;

use broker::RestoreOptions;
use runtime::Boxed;
use sim::Node;
use sim::fault::wiped_disk;
use workloads::{Stage, settle};

use super::commands::Misuse;
use super::config_file::ConfigFile;
use super::operator::{Attempt, Operator, Step};
use super::site::address;
use super::staging::Staging;
use super::{rule, settings};
use crate::seed::config::lay_credentials;

const STARTUP_TIME: Duration = Duration::from_secs(40);

/// Checks that the corrected broker serves every message that the broker name of `node` has served.
pub(super) async fn make(operator: &mut Operator<'_>, node: &Node) -> Step {
    let mut options = RestoreOptions::default();
    options.store_id = await_backup(operator, node).await?.parse().ok();
    options.take_over = operator.site.plan.tier.as_ref().is_some_and(|tier| tier.takes_over);
    let mut expected = rule::readable(operator, 0);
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
    let first_event = operator.director.observer.watch().history().events().len();
    let stage = Stage { namesrv: staging.namesrv, ..operator.director.stage(&staging.node) };
    let topics = operator.site.topics();
    let read = async move {
        let result = settle::read_back(&stage, &topics, STARTUP_TIME).await;
        result.map_err(|stuck| format!("the restored broker cannot be read: {}", stuck[0]).into())
    };
    operator.run_on(&staging.node, Box::pin(read)).await?;
    let restored = rule::readable(operator, first_event);
    expected.retain(|id, _| !restored.contains_key(id));
    match expected.keys().next() {
        Some(id) => {
            Err(format!("the restored broker lacks {} messages, such as {id}", expected.len()))
        }
        None => Ok(()),
    }
}

/// Waits until the backup contains the whole log, and returns its store id.
async fn await_backup(operator: &mut Operator<'_>, node: &Node) -> Step<String> {
    let leader = operator.leader(node).await.unwrap_or(node.clone());
    operator
        .repeat(&|client| {
            let address = address(&leader);
            Box::pin(async move {
                let report = client.admin().tier_status(&address, false).await?;
                let store_id =
                    report.store_id.clone().filter(|_| report.backed_up_to >= Some(report.log_end));
                Ok(store_id.ok_or(format!("the backup did not catch up: {report:?}"))?)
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
