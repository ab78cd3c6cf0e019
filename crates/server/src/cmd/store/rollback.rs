//! `hotfire store prepare-rollback`: prepares a store for RocketMQ to run on it again.

use std::collections::BTreeSet;
use std::path::PathBuf;

use clap::{Args, ValueEnum};
use serde_json::json;
use store::rocketmq::RollbackTarget;
use store::{Retention, Store, StoreConfig, StoreHandles};

use super::directory::{open, refuse_unsupported, survey};
use crate::config::broker::{Endpoints, broker_config};
use crate::config::machine::ThisMachine;
use crate::config::{self, ConfigArgs, Role};
use crate::failure::Failure;
use crate::term::output;

/// A retention time of a century, with which no segment expires while the store is open.
const RETAIN_ALL_MS: u64 = 100 * 365 * 24 * 3_600_000;

/// A major version of RocketMQ.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum Version {
    #[value(name = "4")]
    Four,
    #[value(name = "5")]
    Five,
}

/// Arguments of `store prepare-rollback`.
#[derive(Debug, Args)]
pub(crate) struct StoreRollbackArgs {
    /// Root directory of the store (storePathRootDir)
    #[arg(value_name = "DIR")]
    pub(crate) dir: PathBuf,
    /// Prepare the store for this major version of RocketMQ
    #[arg(long, value_name = "VERSION")]
    pub(crate) to: Version,
    #[command(flatten)]
    pub(crate) config: ConfigArgs,
    /// Print the result as a JSON object
    #[arg(long)]
    pub(crate) json: bool,
}

/// Prepares the store and prints the number of timer messages that RocketMQ will deliver.
///
/// # Errors
/// Fails with exit code 2 if the store cannot be opened, or 1 if RocketMQ would lose data.
pub(crate) async fn run(args: StoreRollbackArgs) -> Result<(), Failure> {
    if args.config.file.is_none() && args.config.set.is_empty() {
        return Err(Failure::new("the broker's configuration is required")
            .because("new files must have the sizes that RocketMQ expects")
            .remedy("pass -c broker.conf")
            .usage_error());
    }
    let settings = config::load(Role::Broker, args.config.file.as_deref(), &args.config.set)?;
    let endpoints = Endpoints { listen: None, host_default: "127.0.0.1", namesrv: Vec::new() };
    let broker = broker_config(&settings, endpoints, &ThisMachine)?;
    let configured = broker.store.clone();
    let opened = open(&args.dir, &args.config)?;
    refuse_unsupported(&opened, &args.dir).await?;
    // Opening a directory that is not a store would create one.
    survey(&opened, &args.dir).await?;
    let (runtime, paths) = opened;
    let retention =
        Retention { reserved_ms: RETAIN_ALL_MS, forcible: false, ..configured.retention.clone() };
    let config = StoreConfig { paths, retention, ..configured };
    let disk = runtime.disk;
    let handles = StoreHandles { disk: disk.clone(), clock: runtime.clock, tasks: runtime.tasks };
    let (target, name) = match args.to {
        Version::Four => (RollbackTarget::Rocketmq4, "RocketMQ 4.9"),
        Version::Five => (RollbackTarget::Rocketmq5, "RocketMQ 5"),
    };
    let dir = args.dir.display();
    let what = format!("failed to prepare {dir} for {name}");
    let store = Store::open(handles, config).await;
    let store = store.map_err(|error| Failure::from_error(&what, &error).usage_error())?;
    let prepared = match broker::tiered_topics(&disk, &broker, &store).await {
        Ok(None) => {
            store.prepare_rollback(target).await.map_err(|error| Failure::from_error(&what, &error))
        }
        Ok(Some(topics)) => Err(has_tiered_messages(&what, topics)),
        Err(error) => Err(Failure::from_error(&what, &error)),
    };
    let closed = store.shutdown().await;
    let timers = prepared?;
    closed.map_err(|error| Failure::from_error(&what, &error))?;
    let text = match args.json {
        true => json!({ "pendingTimers": timers }).to_string(),
        false => format!("{dir} is ready for {name}, with {timers} pending timer messages"),
    };
    output::write(format!("{text}\n").as_bytes()).map(drop)
}

fn has_tiered_messages(what: &str, topics: BTreeSet<String>) -> Failure {
    let failure = Failure::new(what)
        .because("the store has packs in its bucket, which RocketMQ cannot read")
        .remedy(
            "start the broker, and shorten the retention of the tiered topics or purge them, until \
             the bucket has no packs",
        );
    let describe = |topic| format!("topic {topic} has messages that are only in the bucket");
    topics.into_iter().map(describe).fold(failure, Failure::because)
}
