//! `hotfire store restore`: rebuilds an empty store from the backup in the bucket.

use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;
use std::time::Duration;

use broker::{RestoreError, RestoreOptions, Restored};
use clap::Args;
use indicatif::HumanBytes;
use serde_json::json;
use text::{Position, format_duration, grouped, utc};
use tier::StoreId;

use super::progress::Progress;
use crate::config::broker::{Endpoints, broker_config};
use crate::config::machine::ThisMachine;
use crate::config::paths::{data_dir, store_paths};
use crate::config::{self, ConfigArgs, Role};
use crate::failure::Failure;
use crate::node::startup::open_broker_runtime;
use crate::term::output;

/// Arguments of `store restore`.
#[derive(Debug, Args)]
pub(crate) struct StoreRestoreArgs {
    #[command(flatten)]
    pub(crate) config: ConfigArgs,
    /// Restore into this directory, which must be empty or new [default: storePathRootDir]
    #[arg(long, value_name = "DIR")]
    pub(crate) data: Option<PathBuf>,
    /// Restore the store with this id [default: the only store that is not superseded]
    #[arg(long, value_name = "ID")]
    pub(crate) store_id: Option<StoreId>,
    /// Replace the lost store: fence its brokers, and delete its objects when they expire. Omit this
    /// option for a drill
    #[arg(long)]
    pub(crate) take_over: bool,
    /// Restore the state at this time, such as 2027-01-01T09:00:00Z, or 10m for ten minutes ago. The
    /// backup reaches back by tierDeleteDelay [default: the end of the backup]
    #[arg(long, value_name = "TIME", value_parser = past_time)]
    pub(crate) until: Option<u64>,
    /// Print the result as a JSON object
    #[arg(long)]
    pub(crate) json: bool,
}

fn past_time(text: &str) -> Result<u64, String> {
    match text.parse::<Position>()? {
        Position::Time(ms) => Ok(ms),
        _ => Err("expected a time, such as 2027-01-01T09:00:00Z or 10m".to_owned()),
    }
}

/// Restores the store and prints a summary.
///
/// # Errors
/// Fails with exit code 2 if the settings or options are invalid, or 1 if the restore fails or a
/// drill finds that packs are missing.
pub(crate) async fn run(args: StoreRestoreArgs) -> Result<(), Failure> {
    let settings = config::load(Role::Broker, args.config.file.as_deref(), &args.config.set)?;
    if settings.text("tierUrl").is_empty() {
        return Err(Failure::new("a restore needs tierUrl")
            .remedy("pass -c with the configuration file of the lost broker")
            .usage_error());
    }
    let endpoints = Endpoints { listen: None, host_default: "127.0.0.1", namesrv: Vec::new() };
    let mut config = broker_config(&settings, endpoints, &ThisMachine)?;
    let data = data_dir(args.data.clone(), &settings)?;
    config.store.paths = store_paths(&settings, &data)?;
    let runtime = open_broker_runtime(&data, &config)?;
    let mut options = RestoreOptions::default();
    (options.store_id, options.take_over) = (args.store_id, args.take_over);
    options.until_ms = args.until;
    let (started, mut progress) = (runtime.clock.monotonic(), None);
    let report = |done, total| {
        let bar = progress.get_or_insert_with(|| Progress::start(&runtime, total));
        bar.done.store(done, Ordering::Relaxed);
    };
    let restored = Box::pin(broker::restore(&runtime, &config, options, report)).await;
    if let Some(progress) = progress {
        progress.finish().await;
    }
    let restored = restored.map_err(|error| to_failure(&data, &error))?;
    let elapsed = runtime.clock.monotonic().since(started);
    output::write(render(&args, &data, &restored, elapsed).as_bytes())?;
    // A recovery must continue with the remaining messages.
    if restored.missing_objects > 0 && !args.take_over {
        return Err(Failure::new("the store was restored, but the backup is incomplete").remedy(
            "put the missing objects back, and check the bucket's lifecycle rules. `hotfire tier \
             status --verify` lists the objects",
        ));
    }
    Ok(())
}

fn to_failure(data: &Path, error: &RestoreError) -> Failure {
    let failure = Failure::from_error(format!("failed to restore {}", data.display()), error);
    match error {
        RestoreError::StoreIdRequired { choices, .. } => {
            let listed = choices.iter().fold(failure, |failure, choice| failure.because(choice));
            listed.remedy("pass --store-id ID").usage_error()
        }
        RestoreError::NotEmpty { .. } => failure
            .remedy(
                "pass --data DIR with an empty directory, and --set for storePathCommitLog and any \
                 other storePath key in the file. Move a directory aside only if no broker uses it",
            )
            .usage_error(),
        RestoreError::TooEarly { .. } => failure
            .remedy("pass a later time to --until, or select an earlier store with --store-id")
            .usage_error(),
        RestoreError::Config(_) => failure.usage_error(),
        RestoreError::Bucket(_) | RestoreError::Store(_) => {
            failure.remedy("remove the cause, empty the directory and run the command again")
        }
        _ => failure,
    }
}

fn render(args: &StoreRestoreArgs, data: &Path, restored: &Restored, elapsed: Duration) -> String {
    let Restored { source, store_id, log_start, log_end, last_record_ms, end_after_gap, .. } =
        *restored;
    let data = data.display();
    if args.json {
        let object = json!({
            "target": data.to_string(),
            "sourceStoreId": source,
            "storeId": store_id,
            "logStart": log_start,
            "logEnd": log_end,
            "lastRecordMs": last_record_ms,
            "endAfterGap": end_after_gap,
            "missingObjects": restored.missing_objects,
            "tookOver": args.take_over,
            "seconds": elapsed.as_secs_f64(),
        });
        return format!("{object}\n");
    }
    let (size, time) = (HumanBytes(log_end - log_start), format_duration(elapsed));
    let mut lines = vec![
        format!("restored {size} of store {source} to {data} in {time}"),
        format!("log offsets   {} to {}", grouped(log_start), grouped(log_end)),
        format!("last record   {}", last_record_ms.map_or_else(|| "unknown".to_owned(), utc)),
        match args.take_over {
            true => format!("new store id  {store_id}, which has taken over {source}"),
            false => format!("new store id  {store_id}, which only reads the objects of {source}"),
        },
    ];
    if let Some(end) = end_after_gap {
        lines.push(format!(
            "warning: a chunk is missing at offset {}, so the backup's records from there to \
             offset {} were not restored",
            grouped(log_end),
            grouped(end)
        ));
    }
    if restored.missing_objects > 0 {
        lines.push(format!(
            "warning: {} indexes and packs are missing from the bucket, so reads of their messages fail",
            grouped(restored.missing_objects)
        ));
    }
    let next = match args.take_over {
        true => {
            "start the broker, and its other replicas with empty stores; then restart the consumers, \
             because later offsets are reused"
        }
        false => {
            "start this drill only with its own name server, because it has the same broker name"
        }
    };
    lines.push(format!("next: {next}"));
    lines.join("\n") + "\n"
}
