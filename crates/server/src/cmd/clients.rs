//! `hotfire clients`: lists connected producers and consumers.

use std::collections::BTreeMap;

use clap::Args;
use serde_json::json;

use super::common::admin::AdminSession;
use super::common::args::NameServers;
use crate::failure::Failure;
use crate::term::table::table;

/// Arguments of `clients`.
#[derive(Debug, Args)]
pub(crate) struct ClientsArgs {
    #[command(flatten)]
    pub(crate) servers: NameServers,
    /// Show only the clients of this producer or consumer group
    #[arg(short, long)]
    pub(crate) group: Option<String>,
    /// Print one JSON object per client
    #[arg(long)]
    pub(crate) json: bool,
}

/// Prints the connected producers and consumers.
pub(crate) async fn run(args: ClientsArgs) -> Result<(), Failure> {
    let session = AdminSession::start(&args.servers)?;
    let result = connected(&session, &args).await;
    session.finish(result).await
}

async fn connected(session: &AdminSession, args: &ClientsArgs) -> Result<String, Failure> {
    let failed = |error| session.tool.failed("failed to list the connected clients", &error);
    // Keyed by role, group and client ID, to merge the connections that a client has to each
    // broker.
    let mut found: BTreeMap<(&str, String, String), (String, String, i32)> = BTreeMap::new();
    let mut groups = std::collections::BTreeSet::new();
    for master in session.masters(None).await? {
        groups.extend(session.admin.groups_at(&master.address).await.map_err(failed)?.into_keys());
        let producers = session.admin.producers_at(&master.address).await.map_err(failed)?;
        for (group, members) in producers.data {
            for it in members {
                let key = ("producer", group.clone(), it.client_id);
                found.insert(key, (it.remote_ip, it.language, it.version));
            }
        }
    }
    for group in groups {
        let Some(members) = session.admin.members(&group).await.map_err(failed)? else { continue };
        for it in members.connection_set {
            let key = ("consumer", group.clone(), it.client_id);
            found.insert(key, (it.client_addr, it.language, it.version));
        }
    }
    found.retain(|(_, group, _), _| args.group.as_ref().is_none_or(|wanted| wanted == group));
    if args.json {
        let lines = found.iter().map(|((role, group, client), (address, language, version))| {
            json!({
                "role": role,
                "group": group,
                "client": client,
                "address": address,
                "language": language,
                "version": version,
            })
            .to_string()
                + "\n"
        });
        return Ok(lines.collect());
    }
    let rows = found.into_iter().map(|((role, group, client), (address, language, _))| {
        vec![role.to_owned(), group, client, address, language]
    });
    Ok(table(&["ROLE", "GROUP", "CLIENT", "ADDRESS", "LANGUAGE"], rows))
}
