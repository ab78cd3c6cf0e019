//! The arguments of `apply`, and its sequence: read, plan, authorize, confirm and execute.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use clap::Args;
use hotfire_client::plan::{Current, Kind, Plan, Planner};

use super::changes;
use super::file::{self, Definition};
use super::retention_limit;
use super::yaml::Invalid;
use crate::cmd::common::admin::AdminSession;
use crate::cmd::common::args::NameServers;
use crate::cmd::common::tool::credentials;
use crate::cmd::common::{planning, text_file};
use crate::failure::Failure;
use crate::term::output;
use crate::term::prompt::confirm;

/// The maximum size of a definition file, in bytes.
const FILE_SIZE_MAX: u64 = 64 << 20;
/// The default of `--max-deletions`.
const DELETIONS_MAX: usize = 10;

/// Arguments of `apply`.
#[derive(Debug, Args)]
pub(crate) struct ApplyArgs {
    #[command(flatten)]
    servers: NameServers,
    /// YAML file with the sections topics, groups, accounts and quotas, or - for standard input
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// Print the differences without changing anything. Exit with 1 if the cluster differs from the
    /// file, and with 2 if the comparison fails
    #[arg(long, conflicts_with = "dry_run")]
    check: bool,
    /// Print the changes and check their permissions, without changing anything
    #[arg(long)]
    dry_run: bool,
    /// Delete the unlisted resources of each section in the file, except built-in resources and
    /// your own account
    #[arg(long)]
    prune: bool,
    /// Change nothing if --prune would delete more resources than this, as with a truncated file
    #[arg(long, value_name = "COUNT", default_value_t = DELETIONS_MAX)]
    max_deletions: usize,
    /// Keep each existing FIFO topic on its current brokers, because more brokers would move its keys
    #[arg(long)]
    keep_fifo_placement: bool,
    /// Skip the confirmation prompt for deletions and other losses
    #[arg(long)]
    yes: bool,
    /// Print one JSON object per change and broker
    #[arg(long)]
    json: bool,
}

impl ApplyArgs {
    fn invalid(&self, error: &Invalid) -> Failure {
        let what = format!("{} is invalid, so nothing was changed", text_file::name(&self.file));
        Failure::from_error(what, error).usage_error()
    }

    /// Reserves exit code 1 of `--check` for drift.
    fn not_compared(&self, failure: Failure) -> Failure {
        if self.check { failure.usage_error() } else { failure }
    }
}

/// Runs `apply`.
pub(crate) async fn run(args: ApplyArgs) -> Result<(), Failure> {
    let is_comment = |prefix: &str| prefix.split_whitespace().any(|word| word.starts_with('#'));
    let text = text_file::read_commented(&args.file, FILE_SIZE_MAX, is_comment)
        .map_err(Failure::usage_error)?;
    let parent = args.file.parent().filter(|parent| !parent.as_os_str().is_empty());
    let directory = parent.unwrap_or(Path::new("."));
    let file = file::parse(&text, directory).map_err(|error| args.invalid(&error))?;
    let session = AdminSession::start(&args.servers).map_err(|error| args.not_compared(error))?;
    let result = apply(&session, &args, &file).await;
    session.finish(result.map(|()| String::new())).await
}

async fn apply(session: &AdminSession, args: &ApplyArgs, file: &Definition) -> Result<(), Failure> {
    let current =
        read(session, file, args.prune).await.map_err(|failure| args.not_compared(failure))?;
    let caller = credentials()?.map(|credentials| credentials.access_key);
    let mut planner = Planner::new(&current);
    let deletions = changes::plan(
        &mut planner,
        &current,
        file,
        caller.as_deref(),
        args.prune,
        args.keep_fifo_placement,
    )
    .map_err(|error| args.invalid(&error))?;
    let plan = planner.finish(&session.admin).await;
    plan.verify_missing_quotas(&session.admin).await.map_err(|error| {
        let what = "failed to compare the quotas, so nothing was changed";
        args.not_compared(session.tool.failed(what, &error))
    })?;
    for name in &plan.unverified_secrets {
        if args.check {
            return Err(Failure::new(format!("failed to compare the secret key of {name}"))
                .because("your account may not read secret keys")
                .remedy("use an administrator's account, or remove secret-file from the entry")
                .usage_error());
        }
        output::warn(&format!("you may not read the secret key of {name}, so every run sets it"));
    }
    let cluster = format!("the cluster at {}", session.tool.namesrv);
    let source = text_file::name(&args.file);
    if plan.steps.is_empty() {
        output::status(&format!("{cluster} matches {source}"));
        return Ok(());
    }
    output::write(planning::render(&plan, args.json).as_bytes())?;
    if args.check {
        return Err(Failure::new(format!("{cluster} differs from {source}"))
            .remedy("update the file, or run the command without --check"));
    }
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
    let is_destructive = deletions > 0 || plan.has_losses();
    if is_destructive {
        confirm(&format!("apply {changes} to {cluster}, including deletions or losses"), args.yes)?;
    }
    let completed = planning::execute(session, authorized, is_destructive || args.yes).await.len();
    if !session.is_complete() {
        return Err(Failure::new(format!("failed to finish after {completed} of {changes}"))
            .remedy("correct the cause, then repeat the command to apply the remaining changes"));
    }
    output::status(&format!("applied {changes} to {cluster}"));
    Ok(())
}

fn count_changes(plan: &Plan) -> String {
    match plan.steps.len() {
        1 => "1 change".to_owned(),
        count => format!("{count} changes"),
    }
}

/// Reads the kinds of resource that the file manages. Fails unless every broker responds.
async fn read(session: &AdminSession, file: &Definition, prunes: bool) -> Result<Current, Failure> {
    let masters = session.masters(None).await?;
    if let Some(cluster) = &file.cluster
        && let Some(other) = masters.iter().find(|master| master.cluster != *cluster)
    {
        let namesrv = &session.tool.namesrv;
        return Err(Failure::new(format!("the file describes the cluster {cluster}"))
            .because(format!("{} at {namesrv} belongs to {}", other.name, other.cluster))
            .remedy("select the cluster with --context or -n, or change `cluster` in the file")
            .usage_error());
    }
    let mut kinds = Vec::new();
    if file.groups.is_some() {
        kinds.extend([Kind::Topic, Kind::Group, Kind::Mode]);
    } else if file.topics.is_some() {
        kinds.push(Kind::Topic);
    }
    if file.quotas.is_some() {
        kinds.push(Kind::Quota);
    }
    // The routes are read first, so that a concurrently created topic does not appear as deleted.
    let routed_topics = if prunes && kinds.contains(&Kind::Topic) {
        planning::routed_topics(session).await?
    } else {
        BTreeSet::new()
    };
    let mut current = planning::read(session, &masters, &kinds).await?;
    current.routed_topics = routed_topics;
    if file.accounts.is_some() {
        current.read_accounts(&session.admin, &session.survey(None).await?).await;
    }
    if let Some(missed) = current.missed.first() {
        let replica = missed.replica.as_ref().unwrap_or(&missed.broker);
        let what = format!("failed to read the accounts of {replica}");
        return Err(session.tool.failed(what, &missed.error));
    }
    Ok(current)
}
