//! The arguments of `apply`, and its sequence: read, plan, authorize, confirm and execute.

use std::path::PathBuf;

use clap::Args;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use hotfire_client::plan::{Loss, LossKind, Operation, Plan, Step};

use super::changes::Options;
use super::definition::Definition;
use super::preparation::{Prepared, check_cluster_id, prepare};
use super::settings::Secrets;
use super::{input, retention_limit};
use crate::cmd::common::admin::AdminSession;
use crate::cmd::common::args::NameServers;
use crate::cmd::common::planning;
use crate::failure::Failure;
use crate::term::output;
use crate::term::prompt::confirm_or;

/// The default of `--max-deletions`.
const DELETIONS_MAX: usize = 10;

/// Arguments of `apply`.
#[derive(Debug, Args)]
pub(crate) struct ApplyArgs {
    #[command(flatten)]
    servers: NameServers,
    /// YAML files with the sections topics, groups, accounts and quotas, directories of such files,
    /// JSON files in RocketMQ's format, or - for standard input
    #[arg(value_name = "FILE", required = true)]
    files: Vec<PathBuf>,
    /// Print the differences without changing anything. Exit with 1 if the cluster differs from the
    /// file, and with 2 if the comparison fails
    #[arg(long, conflicts_with = "dry_run")]
    check: bool,
    /// Print the changes and check their permissions, without changing anything
    #[arg(long)]
    dry_run: bool,
    /// Delete the unlisted resources of each section in the file, except those without the file's
    /// prefix, built-in resources and your own account
    #[arg(long)]
    prune: bool,
    /// Change nothing if --prune would delete more resources than this, as with a truncated file
    #[arg(long, value_name = "COUNT", default_value_t = DELETIONS_MAX)]
    max_deletions: usize,
    /// Keep each existing FIFO topic on its current brokers, because more brokers would move its keys
    #[arg(long)]
    keep_fifo_placement: bool,
    /// Accept these kinds of loss without a prompt, separated by commas
    #[arg(long, value_name = "KIND", value_delimiter = ',', value_parser = loss_kind())]
    confirm: Vec<LossKind>,
    /// Accept all deletions and other losses without a prompt
    #[arg(long)]
    yes: bool,
    /// Print one JSON object per change and broker
    #[arg(long)]
    json: bool,
}

fn loss_kind() -> impl TypedValueParser<Value = LossKind> {
    PossibleValuesParser::new(LossKind::ALL.iter().map(|kind| kind.name())).map(|name| {
        *LossKind::ALL.iter().find(|kind| kind.name() == name).expect("clap has checked the name")
    })
}

impl ApplyArgs {
    /// Reserves exit code 1 of `--check` for drift.
    fn not_compared(&self, failure: Failure) -> Failure {
        if self.check { failure.usage_error() } else { failure }
    }
}

/// Runs `apply`.
pub(crate) async fn run(args: ApplyArgs) -> Result<(), Failure> {
    let secrets = if args.check { Secrets::Optional } else { Secrets::Required };
    let definition = input::read(&args.files, secrets)?;
    if let Some(origin) = definition.json_file.as_ref().filter(|_| args.prune) {
        return Err(Failure::new(format!("--prune does not accept {origin}"))
            .because("a file in RocketMQ's format can be partial, and does not name its cluster")
            .remedy("write a file with `hotfire export --format yaml`")
            .usage_error());
    }
    let session = AdminSession::start(&args.servers).map_err(|error| args.not_compared(error))?;
    let result = apply(&session, &args, &definition).await;
    session.finish(result.map(|()| String::new())).await
}

async fn apply(
    session: &AdminSession,
    args: &ApplyArgs,
    definition: &Definition,
) -> Result<(), Failure> {
    let options = Options {
        broker: None,
        prunes: args.prune,
        is_check: args.check,
        keeps_fifo_placement: args.keep_fifo_placement,
    };
    let Prepared { mut plan, deletions } = prepare(session, definition, &options)
        .await
        .map_err(|failure| args.not_compared(failure))?;
    report_unverified_secrets(args, definition, &plan)?;
    let cluster = format!("the cluster at {}", session.tool.namesrv);
    let source = &definition.source;
    if plan.steps.is_empty() {
        output::status(&format!("{cluster} matches {source}"));
        return Ok(());
    }
    plan.add_consumers(&session.admin).await;
    output::write(planning::render(&plan, args.json).as_bytes())?;
    if args.check {
        return Err(Failure::new(format!("{cluster} differs from {source}"))
            .remedy("update the file, or run the command without --check"));
    }
    check_cluster_id(session, definition, &plan).await?;
    if deletions > args.max_deletions {
        let limit = args.max_deletions;
        return Err(Failure::new("nothing was changed")
            .because(format!("the number of deletions is {deletions}, and the limit is {limit}"))
            .remedy(format!(
                "check that {source} is complete and describes {cluster}, then pass \
                 --max-deletions {deletions}"
            )));
    }
    let authorized = planning::authorize(session, &plan).await?;
    retention_limit::check(&session.admin, &plan).await?;
    let changes = count_changes(&plan);
    if args.dry_run {
        for master in authorized.unchecked() {
            output::warn(&format!("{} did not check the permissions in advance", master.name));
        }
        output::status(&format!("dry run: would apply {changes} to {cluster}"));
        return Ok(());
    }
    confirm_losses(args, &plan, &format!("apply {changes} to {cluster}"))?;
    // The execution confirms only the retentions for which the plan has a loss.
    planning::execute(session, authorized, true).await;
    if !session.is_complete() {
        return Err(Failure::new(format!("failed to apply {changes} completely"))
            .remedy("correct the cause, then repeat the command to complete the changes"));
    }
    output::status(&format!("applied {changes} to {cluster}"));
    Ok(())
}

/// Reports the secret keys that were not compared. `--check` fails if a broker has hidden a key.
fn report_unverified_secrets(
    args: &ApplyArgs,
    definition: &Definition,
    plan: &Plan,
) -> Result<(), Failure> {
    for (name, account) in &definition.accounts.listed {
        if account.wanted.lacks_secret {
            output::warn(&format!(
                "the secret key of {name} was not compared, because its secret-file does not exist"
            ));
        }
    }
    for name in &plan.unverified_secrets {
        if args.check {
            return Err(Failure::new(format!("failed to compare the secret key of {name}"))
                .because("your account may not read secret keys")
                .remedy("use an administrator's account, or run the check without the secret file")
                .usage_error());
        }
        output::warn(&format!("you may not read the secret key of {name}, so every run sets it"));
    }
    Ok(())
}

/// Requests a confirmation of the losses that the options do not accept.
fn confirm_losses(args: &ApplyArgs, plan: &Plan, action: &str) -> Result<(), Failure> {
    let kinds = plan.loss_kinds();
    let unconfirmed = kinds.iter().filter(|kind| !args.confirm.contains(kind));
    let names = Vec::from_iter(unconfirmed.map(|kind| kind.name()));
    if names.is_empty() || args.yes {
        return Ok(());
    }
    let mut remedy = format!(
        "pass --confirm {} to accept these losses, or --yes to accept all",
        names.join(",")
    );
    let spreads_topic = |step: &Step| {
        step.operation() == Operation::Create && step.losses.contains(&Loss::MovedKeys)
    };
    if plan.steps.iter().any(spreads_topic) {
        remedy += "; --keep-fifo-placement keeps FIFO topics on their brokers";
    }
    confirm_or(&format!("{action}, with the loss of {}", names.join(", ")), &remedy)
}

fn count_changes(plan: &Plan) -> String {
    match plan.changes().len() {
        1 => "1 change".to_owned(),
        count => format!("{count} changes"),
    }
}
