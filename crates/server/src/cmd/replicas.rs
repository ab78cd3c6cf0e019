//! `hotfire replicas`: lists masters and slaves with their replication lag.

use std::time::Duration;

use clap::Args;
use hotfire_client::Member;
use hotfire_client::route::MASTER_ID;
use protocol::replication::FullStatus;
use serde_json::{Value, json};

use super::common::args::NameServers;
use super::common::tool::Tool;
use crate::failure::Failure;
use crate::term::output;
use crate::term::table::table;

/// The interval between status polls.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// A broker with its replication status, or the error from requesting the status.
pub(crate) type ReplicaStatus = (Member, Result<FullStatus, String>);

/// Arguments of `replicas` and `replica status`.
#[derive(Debug, Args)]
pub(crate) struct ReplicasArgs {
    #[command(flatten)]
    pub(crate) servers: NameServers,
    /// Broker name to show [default: all]
    #[arg(value_name = "BROKER")]
    pub(crate) name: Option<String>,
    /// Print one JSON object per replica
    #[arg(long)]
    pub(crate) json: bool,
}

/// Prints the replicas of each broker name.
pub(crate) async fn run(args: ReplicasArgs) -> Result<(), Failure> {
    let tool = Tool::start(args.servers.namesrv.clone())?;
    let found = fetch_statuses(&tool, args.name.as_deref()).await;
    tool.client.shutdown().await;
    let found = found?;
    let text = match args.json {
        true => found.iter().map(|member| format!("{}\n", as_json(member))).collect(),
        false => as_table(&found),
    };
    output::write(text.as_bytes()).map(drop)
}

/// Fetches the replication status of every registered broker, or only of the brokers called `name`.
pub(crate) async fn fetch_statuses(
    tool: &Tool,
    name: Option<&str>,
) -> Result<Vec<ReplicaStatus>, Failure> {
    let members = tool.client.brokers().await;
    let members = members.map_err(|error| tool.failed("failed to list the brokers", &error))?;
    let mut found = Vec::new();
    for member in members.into_iter().filter(|member| name.is_none_or(|name| name == member.name)) {
        let status = match tool.client.copies(&member.address).await {
            Ok(body) => FullStatus::read(&body),
            Err(error) if error.is_denied() => {
                return Err(tool.failed(format!("{} denied the request", member.name), &error));
            }
            Err(error) => Err(error.to_string()),
        };
        found.push((member, status));
    }
    match (found.is_empty(), name) {
        (true, Some(name)) => Err(Failure::new(format!("broker {name} not found"))
            .because(format!("it is not registered at {}", tool.namesrv))),
        (true, None) => Err(Failure::new("no brokers found")
            .because(format!("no broker is registered at {}", tool.namesrv))),
        (false, _) => Ok(found),
    }
}

/// Returns true if the broker accepts sends: it leads, has a quorum if it needs one, and is
/// registered as the master.
pub(super) fn is_serving((member, status): &ReplicaStatus) -> bool {
    let leads = |status: &FullStatus| status.leads && status.trouble.is_none();
    member.id == MASTER_ID && status.as_ref().is_ok_and(leads)
}

/// Waits until a broker called `name` accepts sends at an address for which `is_wanted` returns
/// true. Returns that address, or `None` after `timeout`.
pub(super) async fn wait_for_master(
    tool: &Tool,
    name: &str,
    is_wanted: impl Fn(&str) -> bool,
    timeout: Duration,
) -> Option<String> {
    let polling = async {
        loop {
            let found = fetch_statuses(tool, Some(name)).await.unwrap_or_default();
            let master = found.into_iter().find(|it| is_serving(it) && is_wanted(&it.0.address));
            match master {
                Some((member, _)) => return member.address,
                None => tool.runtime.clock.sleep(POLL_INTERVAL).await,
            }
        }
    };
    tool.runtime.clock.timeout(timeout, polling).await.ok()
}

/// Returns the replication state that the master reports for the slave `of`.
fn master_view<'a>(
    found: &'a [ReplicaStatus],
    of: &Member,
) -> Option<&'a protocol::replication::Replica> {
    let masters = found.iter().filter(|(member, _)| member.name == of.name);
    let mut replicas =
        masters.filter_map(|(_, status)| status.as_ref().ok()).flat_map(|it| &it.replicas);
    replicas.find(|replica| replica.address == of.address)
}

/// Appends the replica's defect, if it has one, to the description of its role.
pub(super) fn with_defect(role: String, status: &FullStatus) -> String {
    match &status.defect {
        Some(defect) => format!("{role}; not whole: {defect}"),
        None => role,
    }
}

fn as_table(found: &[ReplicaStatus]) -> String {
    let rows = found.iter().map(|(member, status)| {
        let head = [member.name.clone(), member.id.to_string(), member.address.clone()];
        let rest = match status {
            Err(cause) => [
                format!("unknown: {cause}"),
                "-".into(),
                "-".into(),
                "-".into(),
                "-".into(),
                "-".into(),
            ],
            Ok(status) => {
                let of = master_view(found, member);
                let or_dash = |text: Option<String>| text.unwrap_or_else(|| "-".into());
                let role = match (status.leads, &status.trouble) {
                    (true, _) if status.sync => "SYNC_MASTER".into(),
                    (true, _) => "ASYNC_MASTER".into(),
                    (false, Some(error)) => format!("SLAVE, not following: {error}"),
                    (false, None) => "SLAVE".into(),
                };
                [
                    with_defect(role, status),
                    status.epoch.to_string(),
                    status.end.to_string(),
                    or_dash(of.map(|it| it.behind_bytes.to_string())),
                    or_dash(of.map(|it| it.behind_ms.to_string())),
                    or_dash(of.map(|it| it.silent_ms.to_string())),
                ]
            }
        };
        head.into_iter().chain(rest).collect()
    });
    let names = [
        "BROKER",
        "ID",
        "ADDRESS",
        "ROLE",
        "EPOCH",
        "LOG END",
        "LAG BYTES",
        "LAG MS",
        "LAST SEEN MS",
    ];
    table(&names, rows)
}

fn as_json((member, status): &ReplicaStatus) -> Value {
    let (status, error) = match status {
        Ok(status) => (json!(status), Value::Null),
        Err(cause) => (Value::Null, json!(cause)),
    };
    json!({
        "broker": member.name,
        "id": member.id,
        "address": member.address,
        "status": status,
        "error": error,
    })
}
