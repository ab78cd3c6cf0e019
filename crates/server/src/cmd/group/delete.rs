//! `hotfire group delete`: deletes a consumer group with its retry and dead-letter topics.

use std::collections::BTreeSet;

use clap::Args;
use hotfire_client::owned_topics;
use serde_json::json;

use crate::cmd::common::admin::AdminSession;
use crate::cmd::common::args::NameServers;
use crate::cmd::common::diagnosis::group_not_found;
use crate::failure::Failure;
use crate::term::output;
use crate::term::prompt::confirm;

/// Arguments of `group delete`.
#[derive(Debug, Args)]
pub(crate) struct GroupDeleteArgs {
    #[command(flatten)]
    pub(crate) servers: NameServers,
    /// Consumer group name
    #[arg(value_name = "GROUP")]
    pub(crate) group: String,
    /// Skip the confirmation prompt
    #[arg(long)]
    pub(crate) yes: bool,
    /// Print the result as a JSON object
    #[arg(long)]
    pub(crate) json: bool,
}

/// Deletes the group from all brokers, after confirmation.
pub(super) async fn run(session: &AdminSession, args: &GroupDeleteArgs) -> Result<String, Failure> {
    let name = &args.group;
    let failed =
        |error| session.tool.failed(format!("failed to delete consumer group {name}"), &error);
    let masters = session.reachable_masters(None).await?;
    let admin = session.admin.limited_to(masters.clone());
    let (mut groups, mut topics) = (BTreeSet::new(), BTreeSet::new());
    for master in &masters {
        groups.extend(session.admin.groups_at(&master.address).await.map_err(failed)?.into_keys());
        topics.extend(session.admin.topics_at(&master.address).await.map_err(failed)?.into_keys());
    }
    let owned = owned_topics(name, &groups, &topics);
    // Topics without a group remain after an interrupted deletion, and can still be deleted.
    if !groups.contains(name)
        && owned.is_empty()
        && !admin.group_exists(name).await.map_err(failed)?
    {
        return Err(group_not_found(name));
    }
    let with_topics = match owned.iter().map(|name| name.as_str()).collect::<Vec<_>>().join(", ") {
        none if none.is_empty() => none,
        names => format!(", and the messages in {names}"),
    };
    confirm(&format!("delete consumer group {name} and its offsets{with_topics}"), args.yes)?;
    let has_consumers = admin.members(name).await.map_err(failed)?.is_some();
    let mut changed = Vec::new();
    for master in masters {
        let deleted = admin.delete_group_at(&master.address, name).await.map_err(|error| {
            session.tool.failed(format!("failed to delete {name} from {}", master.name), &error)
        });
        changed.extend(session.or_miss(deleted).map(|()| master));
    }
    if changed.is_empty() {
        return Ok(String::new());
    }
    for topic in &owned {
        session.delete_topic(topic, &changed).await;
    }
    if has_consumers {
        output::warn(&format!("{name} has connected consumers, which can create the group again"));
    }
    let object = json!({ "group": name, "result": "deleted", "deletedTopics": owned });
    Ok(output::result_line(args.json, &object, &format!("deleted {name}{with_topics}")))
}
