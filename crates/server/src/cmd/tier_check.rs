//! `hotfire tier check`: tests the bucket of a broker's configuration, without a broker.

use std::path::Path;

use broker::{BucketCheck, BucketCheckError};
use clap::Args;
use runtime_tokio::TokioRuntime;
use serde_json::json;
use tier::Bucket;

use crate::config::broker::{Endpoints, broker_config};
use crate::config::machine::ThisMachine;
use crate::config::{self, ConfigArgs, Role};
use crate::failure::Failure;
use crate::term::{escape, output};

/// Arguments of `tier check`.
#[derive(Debug, Args)]
pub(crate) struct TierCheckArgs {
    #[command(flatten)]
    pub(crate) config: ConfigArgs,
    /// Print the result as a JSON object
    #[arg(long)]
    pub(crate) json: bool,
}

/// Tests the bucket, and prints the result of each step.
///
/// # Errors
/// Fails with exit code 2 if the settings are invalid, or 1 if a step fails.
pub(crate) async fn run(args: &TierCheckArgs) -> Result<(), Failure> {
    let settings = config::load(Role::Broker, args.config.file.as_deref(), &args.config.set)?;
    let endpoints = Endpoints { listen: None, host_default: "127.0.0.1", namesrv: Vec::new() };
    // This call also validates the tier's settings.
    let broker = broker_config(&settings, endpoints, &ThisMachine)?;
    let Ok(Some(tier)) = broker.tier() else {
        return Err(Failure::new("failed to check the bucket: tierUrl is not set")
            .remedy("pass -c with a file that sets tierUrl, tierEndpoint and tierCredentialsFile")
            .usage_error());
    };
    let runtime = TokioRuntime::open_with(Path::new("."), &config::tier::directories(&broker));
    let runtime = runtime.map_err(|error| {
        Failure::from_error("failed to read the files of the tier", &error).usage_error()
    })?;
    let bucket = Bucket::open(&runtime, &tier, &broker.cluster, &broker.name).await;
    let bucket = bucket.map_err(|error| config::tier::refuse(&settings, &error))?;
    let check = Box::pin(broker::check_bucket(&bucket, &runtime.rng)).await;
    let is_ok = check.steps.iter().all(|(_, result)| matches!(result, Some(Ok(()))));
    let text = if args.json { render_json(&check, is_ok) } else { render(&check) };
    output::write(text.as_bytes())?;
    if !is_ok {
        return Err(Failure::new(format!("the check of {} at {} failed", tier.url, tier.endpoint))
            .remedy("see \"Providers\" in docs/operate/backup.md"));
    }
    Ok(())
}

/// Returns the status of a step, and the cause unless the step has passed.
fn describe(result: Option<&Result<(), BucketCheckError>>) -> (&'static str, Option<String>) {
    match result {
        Some(Ok(())) => ("ok", None),
        Some(Err(error)) => ("failed", Some(error.to_string())),
        None => ("skipped", Some("the write failed".to_owned())),
    }
}

fn render(check: &BucketCheck) -> String {
    let mut lines = vec![format!("object  {}", check.url)];
    lines.extend(check.steps.iter().map(|(step, result)| match describe(result.as_ref()) {
        (status, None) => format!("{step:<8}{status}"),
        (status, Some(cause)) => format!("{step:<8}{status}: {}", escape::line(&cause)),
    }));
    lines.join("\n") + "\n"
}

fn render_json(check: &BucketCheck, is_ok: bool) -> String {
    let steps = Vec::from_iter(check.steps.iter().map(|(step, result)| {
        let (status, cause) = describe(result.as_ref());
        json!({"step": step, "status": status, "cause": cause})
    }));
    format!("{}\n", json!({"ok": is_ok, "object": check.url, "steps": steps}))
}
