//! `hotfire import`: the older form of `apply`, with its own output and confirmation.

use std::path::{Path, PathBuf};

use clap::Args;
use hotfire_client::plan::{Change, Operation, Step};
use serde_json::{Map, Value, json};
use text::grouped;

use super::changes::Options;
use super::definition::Definition;
use super::input;
use super::json::merge::{self, Difference};
use super::preparation::{check_cluster_id, prepare};
use super::settings::Secrets;
use crate::cmd::common::admin::AdminSession;
use crate::cmd::common::args::NameServers;
use crate::cmd::common::planning;
use crate::failure::Failure;
use crate::term::output;
use crate::term::prompt::confirm;
use crate::term::table::table;

/// Arguments of `import`.
#[derive(Debug, Args)]
pub(crate) struct ImportArgs {
    #[command(flatten)]
    servers: NameServers,
    /// Output of `hotfire export` or `mqadmin exportMetadata`, a broker's topics.json or
    /// subscriptionGroup.json, or - for standard input
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// Import into this broker only
    #[arg(long, value_name = "NAME")]
    broker: Option<String>,
    /// Show the changes without applying them
    #[arg(long)]
    dry_run: bool,
    /// Skip the confirmation prompt for changes to existing topics and consumer groups, including a
    /// shorter retention that deletes messages
    #[arg(long)]
    yes: bool,
    /// Print one JSON object per change
    #[arg(long)]
    json: bool,
}

/// Validated topics and consumer groups for a temporary cluster.
pub(crate) struct InitialDefinitions(Definition);

impl InitialDefinitions {
    /// Reads a file of any cluster, without its accounts and quotas.
    pub(crate) fn read(path: &Path) -> Result<Self, Failure> {
        let Definition { topics, groups, modes, .. } =
            input::read(&[path.to_owned()], Secrets::Optional)?;
        Ok(Self(Definition { topics, groups, modes, ..Definition::default() }))
    }

    /// Creates the topics and groups without a prompt, and prints nothing to standard output.
    pub(crate) async fn create(&self, namesrv: String) -> Result<(), Failure> {
        let session = AdminSession::start(&NameServers { namesrv: Some(namesrv) })?;
        let result = self.create_in(&session).await;
        session.finish(result.map(|()| String::new())).await
    }

    async fn create_in(&self, session: &AdminSession) -> Result<(), Failure> {
        let plan = prepare(session, &self.0, &Options::default()).await?.plan;
        let authorized = planning::authorize(session, &plan).await?;
        planning::execute(session, authorized, true).await;
        session.check_complete()
    }
}

/// Validates the whole file and prints the changes before it applies any of them.
pub(crate) async fn run(args: ImportArgs) -> Result<(), Failure> {
    let definition = input::read(std::slice::from_ref(&args.file), Secrets::Required)?;
    let session = AdminSession::start(&args.servers)?;
    let result = import(&session, &args, &definition).await;
    session.finish(result.map(|()| String::new())).await
}

async fn import(
    session: &AdminSession,
    args: &ImportArgs,
    definition: &Definition,
) -> Result<(), Failure> {
    let options = Options { broker: args.broker.as_deref(), ..Options::default() };
    let planned = prepare(session, definition, &options).await?.plan;
    let changes = planned.changes();
    output::write(format_steps(&changes, args.json).as_bytes())?;
    planning::warn_about_losses(&planned, true);
    check_cluster_id(session, definition, &planned).await?;

    let created =
        changes.iter().filter(|step| step.operation() == Operation::Create).count() as u64;
    let updated = changes.len() as u64 - created;
    let unchanged = grouped(planned.unchanged as u64);
    let (created, updates) = (grouped(created), grouped(updated));
    if args.dry_run {
        output::status(&format!(
            "dry run: {created} to create, {updates} to update, {unchanged} unchanged"
        ));
        return Ok(());
    }
    let authorized = planning::authorize(session, &planned).await?;
    if updated > 0 {
        confirm(&format!("update {updates} of the existing definitions"), args.yes)?;
    }
    planning::execute(session, authorized, true).await;
    session.check_complete().map_err(|failure| {
        failure
            .because("the import is incomplete")
            .or_remedy("fix the cause and run the import again")
    })?;
    output::status(&format!("{created} created, {updates} updated, {unchanged} unchanged"));
    Ok(())
}

fn format_steps(steps: &[&Step], is_json: bool) -> String {
    let (mut lines, mut rows) = (String::new(), Vec::new());
    for step in steps {
        let broker = step.target.name.as_str();
        let kind = step.kind().name();
        let action = step.operation().name();
        let is_new = step.operation() == Operation::Create;
        let name = match &step.change {
            Change::Mode { topic, .. } => format!("{} on {topic}", step.name),
            _ => step.name.clone(),
        };
        let (mut fields, mut details) = (Map::new(), Vec::new());
        for Difference { field, from, to } in &merge::differences(step) {
            let shown = |value: &Value| match value {
                Value::Null => "default".to_owned(),
                Value::String(text) => text.clone(),
                other => other.to_string(),
            };
            details.push(match is_new {
                true => format!("{field} {}", shown(to)),
                false => format!("{field} {} -> {}", shown(from), shown(to)),
            });
            fields.insert(field.clone(), json!({ "from": (!is_new).then_some(from), "to": to }));
        }
        let object = json!({
            "broker": broker, "action": action, "kind": kind, "name": name, "fields": fields,
        });
        lines += &format!("{object}\n");
        let cells = [broker, action, kind, name.as_str(), &details.join(", ")];
        rows.push(cells.map(str::to_owned).to_vec());
    }
    if is_json || rows.is_empty() {
        return lines;
    }
    table(&["BROKER", "ACTION", "KIND", "NAME", "FIELDS"], rows)
}
