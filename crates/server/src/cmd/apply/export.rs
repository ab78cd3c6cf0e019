//! `hotfire export`: prints the definitions of a cluster's topics and consumer groups.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

use clap::builder::ArgPredicate;
use clap::{Args, ValueEnum};
use hotfire_client::definitions::{self, Definitions};
use serde_json::{Value, json};

use super::export_yaml::yaml;
use super::file;
use super::json::tables::{COMPLETE, GROUPS, MODES, TOPICS};
use crate::cmd::common::admin::AdminSession;
use crate::cmd::common::args::NameServers;
use crate::cmd::common::pop_modes;
use crate::cmd::common::system_names::{is_user_group, is_user_topic};
use crate::failure::Failure;
use crate::term::output;

/// The maximum number of names in a warning.
const LISTED_MAX: usize = 10;

/// Arguments of `export`.
#[derive(Debug, Args)]
pub(crate) struct ExportArgs {
    #[command(flatten)]
    servers: NameServers,
    /// Export this broker only
    #[arg(long, value_name = "NAME")]
    broker: Option<String>,
    /// Export only the resources whose names start with this text, as YAML. Can be repeated
    #[arg(long, value_name = "TEXT")]
    prefix: Vec<String>,
    /// Select the file format. YAML also has accounts, without their secret keys, and quotas
    #[arg(long, value_enum, default_value_t = Format::Json,
          default_value_if("prefix", ArgPredicate::IsPresent, "yaml"))]
    format: Format,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Format {
    Json,
    Yaml,
}

impl ExportArgs {
    /// Returns true if the output is JSON.
    pub(crate) fn is_json(&self) -> bool {
        self.format == Format::Json
    }
}

/// The definitions of one kind from all brokers. The first broker's definition of a name is kept.
#[derive(Default)]
struct Table {
    definitions: BTreeMap<String, Value>,
    /// The names whose definitions differ between brokers.
    conflicts: BTreeSet<String>,
}

impl Table {
    fn add(&mut self, name: String, definition: Value) {
        match self.definitions.entry(name) {
            Entry::Vacant(entry) => {
                entry.insert(definition);
            }
            Entry::Occupied(entry) if *entry.get() != definition => {
                self.conflicts.insert(entry.key().clone());
            }
            Entry::Occupied(_) => {}
        }
    }
}

/// Prints the definitions. Prints nothing if a broker does not respond.
pub(crate) async fn run(args: ExportArgs) -> Result<(), Failure> {
    if args.is_json() && !args.prefix.is_empty() {
        return Err(Failure::new("--prefix requires --format yaml").usage_error());
    }
    for prefix in &args.prefix {
        file::validate_prefix(prefix).map_err(|problem| Failure::new(problem).usage_error())?;
    }
    let session = AdminSession::start(&args.servers)?;
    let result = match args.format {
        Format::Json => export(&session, &args).await,
        Format::Yaml => yaml(&session, args.broker.as_deref(), &args.prefix).await,
    };
    session.finish(result).await
}

async fn export(session: &AdminSession, args: &ExportArgs) -> Result<String, Failure> {
    let (admin, masters) = (&session.admin, session.masters(args.broker.as_deref()).await?);
    let (mut topics, mut groups, mut modes) = (Table::default(), Table::default(), json!({}));
    let mut hosted = Vec::new();
    for master in &masters {
        let failed =
            |error| session.tool.failed(format!("failed to export {}", master.name), &error);
        let tables = [definitions::Table::Topics, definitions::Table::Groups];
        let read =
            Definitions::read(admin, &master.address, &tables).await.complete().map_err(failed)?;
        let mut own_topics = read.topics;
        own_topics.retain(|name, _| is_user_topic(name, &masters));
        let mut own_groups = read.groups;
        own_groups.retain(|name, _| is_user_group(name));

        let topic_names: BTreeSet<String> = own_topics.keys().cloned().collect();
        let group_names = own_groups.keys().cloned().collect();
        let popped = pop_modes::find(admin, master, &group_names, &topic_names).await;
        let popped = popped.map_err(failed)?;
        if !popped.is_complete {
            output::warn(&format!(
                "{} cannot list its POP modes, so modes may be missing for unreadable topics and \
                 for groups without committed offsets",
                master.name
            ));
        }
        for (group, topic) in popped.pairs {
            modes[&topic][&group] =
                json!({ "consumerGroup": group, "mode": "POP", "topic": topic });
        }
        hosted.push(topic_names);
        own_topics.into_iter().for_each(|(name, config)| topics.add(name, json!(config)));
        for (name, config) in own_groups {
            // The default policy is written too, so that an import restores it.
            let mut definition = json!(config);
            definition["groupRetryPolicy"] = json!(config.retry_policy());
            groups.add(name, definition);
        }
    }
    let is_partial = |name: &&String| !hosted.iter().all(|topics| topics.contains(*name));
    warn("these topics exist on some brokers only", topics.definitions.keys().filter(is_partial));
    warn("these topics differ between brokers", topics.conflicts.iter());
    warn("these consumer groups differ between brokers", groups.conflicts.iter());
    let file = json!({ TOPICS: topics.definitions, GROUPS: groups.definitions, MODES: modes, COMPLETE: true });
    Ok(format!("{file:#}\n"))
}

/// Warns that a single file cannot represent `names` exactly.
fn warn<'a>(what: &str, names: impl Iterator<Item = &'a String>) {
    let mut names: Vec<&str> = names.take(LISTED_MAX + 1).map(String::as_str).collect();
    if let Some(surplus) = names.get_mut(LISTED_MAX) {
        *surplus = "and more";
    }
    if !names.is_empty() {
        output::warn(&format!(
            "{what}: {}. For an exact copy, export and import each broker with --broker",
            names.join(", ")
        ));
    }
}
