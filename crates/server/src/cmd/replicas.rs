//! `hotfire replica status` and its older name `hotfire replicas`: list the replicas of each broker
//! name with their roles and replication lag.

use std::collections::BTreeMap;

use clap::Args;
use hotfire_client::Member;
use hotfire_client::route::MASTER_ID;
use protocol::replication::{FullStatus, Standing, format_epoch};
use serde_json::{Value, json};
use text::grouped;

use super::common::args::NameServers;
use super::common::tool::Tool;
use crate::failure::Failure;
use crate::term::output;
use crate::term::table::table;

/// The remark with which a single broker rejects a status request.
const NO_REPLICATION: &str = "replication is disabled";

/// The errors from a status request to RocketMQ 4 and to RocketMQ 5.
const ROCKETMQ_CAUSES: [&str; 2] = ["request type 907 not supported", "not from a hotfire broker"];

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
    let text = list(&tool, &args).await;
    tool.client.shutdown().await;
    output::write(text?.as_bytes()).map(drop)
}

/// Formats the registered replicas for the older command `replicas`.
async fn list(tool: &Tool, args: &ReplicasArgs) -> Result<String, Failure> {
    let found = fetch_statuses(tool, args.name.as_deref()).await?;
    if args.json {
        return Ok(found.iter().map(|member| format!("{}\n", as_json(member))).collect());
    }
    Ok(as_table(&describe_all(&found, &rocketmq_log_ends(tool, &found).await)))
}

/// Returns true if `cause`, the error of a status request, is the response of a RocketMQ broker.
pub(super) fn is_from_rocketmq(cause: &str) -> bool {
    ROCKETMQ_CAUSES.iter().any(|text| cause.contains(text))
}

/// Returns the log end of each RocketMQ broker in `found` that reports it, by address.
async fn rocketmq_log_ends(tool: &Tool, found: &[ReplicaStatus]) -> BTreeMap<String, u64> {
    let mut ends = BTreeMap::new();
    for (member, status) in found {
        if status.as_ref().is_err_and(|cause| is_from_rocketmq(cause))
            && let Some(end) = rocketmq_log_end(tool, member).await
        {
            ends.insert(member.address.clone(), end);
        }
    }
    ends
}

async fn rocketmq_log_end(tool: &Tool, member: &Member) -> Option<u64> {
    // The runtime statistics of RocketMQ 5 are slow, and only its masters have the end in their status.
    if let Ok(body) = tool.client.copies(&member.address).await
        && let Ok(status) = serde_json::from_slice::<Value>(&body)
        && status["master"] == true
    {
        return status["masterCommitLogMaxOffset"].as_u64();
    }
    let stats = tool.client.admin().figures_at(&member.address).await.ok()?;
    stats.get("commitLogMaxOffset")?.parse().ok()
}

/// Fetches the replication status of every registered broker, or only of the brokers called `name`.
pub(crate) async fn fetch_statuses(
    tool: &Tool,
    name: Option<&str>,
) -> Result<Vec<ReplicaStatus>, Failure> {
    // A name server that has just started lists only some replicas, and the others would appear down.
    let known = tool.client.admin().known_brokers().await;
    let known = known.map_err(|error| tool.failed("failed to list the brokers", &error))?;
    let mut members = Vec::new();
    for broker in known.brokers.into_values() {
        for (id, address) in broker.addresses {
            members.push(Member { name: broker.name.clone(), id, address });
        }
    }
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
        (true, Some(name)) if tool.stopped_brokers().await.iter().any(|it| it == name) => {
            Err(Failure::new(format!("broker {name} is down"))
                .because(format!("no replica is registered at {}", tool.namesrv))
                .remedy(format!(
                    "start its replicas, or run `hotfire broker forget {name}` if it is retired"
                )))
        }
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

/// Returns the name of a member in `dLegerPeers`, such as `n0`.
pub(crate) fn name(number: u64) -> String {
    format!("n{}", number.saturating_sub(1))
}

/// Returns the replica's membership state as its table label and its JSON value.
fn standing(row: &Row) -> (&'static str, &'static str) {
    match row.standing {
        Some(Standing::Member) => ("voter", "member"),
        Some(Standing::Joining) => ("joining", "joining"),
        Some(Standing::Learner) => ("learner", "learner"),
        None if row.is_known => ("unknown", "unknown"),
        None => ("not a member", "no member"),
    }
}

/// The state of one replica, combined from its own status and its peers' statuses.
#[derive(Clone, Debug, Default)]
pub(super) struct Row {
    pub(super) address: String,
    /// True if any replica lists this replica as a member, regardless of its standing.
    is_known: bool,
    pub(super) standing: Option<Standing>,
    pub(super) status: Option<FullStatus>,
    /// The time since the last contact, as reported by the leader or else by another reachable
    /// replica.
    silent_ms: Option<u64>,
}

/// Merges the statuses of a replica group's brokers into one row per replica number.
pub(super) fn rows(found: &[ReplicaStatus]) -> BTreeMap<u64, Row> {
    let mut rows: BTreeMap<u64, Row> = BTreeMap::new();
    let statuses = || found.iter().filter_map(|(_, status)| status.as_ref().ok());
    // Apply the leader's status last, because it has the most recent membership.
    let mut all: Vec<&FullStatus> = statuses().filter(|status| status.number.is_some()).collect();
    all.sort_by_key(|status| (status.leads, status.epoch));
    for status in &all {
        for member in &status.members {
            let row = rows.entry(member.id).or_default();
            row.address.clone_from(&member.address);
            row.is_known = true;
            (row.standing, row.silent_ms) = (member.standing, member.silent_ms);
        }
    }
    for status in all.iter().copied() {
        let Some(number) = status.number else { continue };
        let row = rows.entry(number).or_default();
        // In older versions, only a replica's peers report its standing.
        row.is_known |= statuses().count() == 1;
        row.standing = row.standing.or(status.standing);
        (row.status, row.silent_ms) = (Some(status.clone()), Some(0));
    }
    // A node that has not been added yet reports itself and its other new peers as voters.
    if let Some(leader) = all.last().filter(|status| status.leads) {
        let is_listed = |number: u64| {
            leader.number == Some(number) || leader.members.iter().any(|it| it.id == number)
        };
        for (_, row) in rows.iter_mut().filter(|(number, _)| !is_listed(**number)) {
            (row.standing, row.is_known) = (None, false);
        }
    }
    rows
}

/// Formats the status of every replica of the selected broker names.
pub(super) async fn status(tool: &Tool, args: &ReplicasArgs) -> Result<String, Failure> {
    let found = fetch_statuses(tool, args.name.as_deref()).await?;
    let mut replicas = describe_all(&found, &rocketmq_log_ends(tool, &found).await);
    let known = tool.client.admin().known_brokers().await;
    let known = known.map_err(|error| tool.failed("failed to list the brokers", &error))?;
    for broker in
        known.brokers.values().filter(|it| args.name.as_ref().is_none_or(|name| *name == it.name))
    {
        let slaves = broker.missing_slaves.iter().map(Some);
        for address in broker.addresses.is_empty().then_some(None).into_iter().chain(slaves) {
            let mut object = describe(&broker.name, &[], None);
            object["clientAddress"] = json!(address);
            replicas.push(object);
        }
    }
    replicas.sort_by(|left, right| left["broker"].as_str().cmp(&right["broker"].as_str()));
    Ok(match args.json {
        true => replicas.iter().map(|replica| format!("{replica}\n")).collect(),
        false => as_table(&replicas),
    })
}

/// Returns one object for each member of a replica group, and for each other registered broker.
fn describe_all(found: &[ReplicaStatus], rocketmq_ends: &BTreeMap<String, u64>) -> Vec<Value> {
    let mut all = Vec::new();
    for own in found.chunk_by(|(left, _), (right, _)| left.name == right.name) {
        let (broker, members) = (&own[0].0.name, rows(own));
        for (registered, status) in own.iter().filter(|_| members.is_empty()) {
            let mut object = describe(broker, own, status.as_ref().ok());
            object["clientAddress"] = json!(registered.address);
            match status {
                Err(cause) if cause.contains(NO_REPLICATION) => object["role"] = "master".into(),
                Err(cause) => {
                    (object["role"], object["problem"]) = ("unknown".into(), json!(cause))
                }
                Ok(_) => {}
            }
            add_rocketmq(&mut object, registered, own, rocketmq_ends);
            all.push(object);
        }
        for (number, row) in members {
            let (mut object, (membership, standing)) =
                (describe(broker, own, row.status.as_ref()), standing(&row));
            (object["member"], object["address"]) = (name(number).into(), row.address.into());
            (object["membership"], object["standing"]) = (membership.into(), standing.into());
            (object["lastSeenMs"], object["silentMs"]) =
                (json!(row.silent_ms), json!(row.silent_ms));
            all.push(object);
        }
    }
    all
}

/// Completes the `object` of the replica `registered` if that replica or its master is RocketMQ.
fn add_rocketmq(
    object: &mut Value,
    registered: &Member,
    own: &[ReplicaStatus],
    rocketmq_ends: &BTreeMap<String, u64>,
) {
    let is_master = registered.id == MASTER_ID;
    let master = own.iter().find(|(member, _)| member.id == MASTER_ID).filter(|_| !is_master);
    if let Some(end) = rocketmq_ends.get(&registered.address) {
        let is_stranded = master.is_some_and(|(_, status)| match status {
            Ok(_) => true,
            Err(cause) => cause.contains(NO_REPLICATION),
        });
        object["role"] = json!(if is_master { "master" } else { "slave" });
        object["leads"] = json!(is_master);
        object["end"] = json!(end);
        object["software"] = json!("RocketMQ");
        object["problem"] = json!(is_stranded.then_some("RocketMQ cannot replicate from hotfire"));
    }
    let master_end = master.and_then(|(member, _)| rocketmq_ends.get(&member.address));
    // A log with epochs is not a replica of RocketMQ's log.
    let is_replica = object["epoch"].as_u64().is_none_or(|epoch| epoch == 0);
    if let (Some(master_end), Some(end), true) = (master_end, object["end"].as_u64(), is_replica) {
        object["lagBytes"] = json!(master_end.saturating_sub(end));
    }
}

/// Describes a replica of `broker`, whose registered replicas are `own`. `behindBytes`, `silentMs`,
/// `standing` and `trouble` are older names that scripts still read.
fn describe(broker: &str, own: &[ReplicaStatus], status: Option<&FullStatus>) -> Value {
    let leaders = own.iter().filter_map(|(_, it)| it.as_ref().ok().filter(|it| it.leads));
    let mut followers = leaders.flat_map(|leader| &leader.replicas);
    let progress = status.and_then(|status| followers.find(|it| it.address == status.address));
    let role = match status.map(|it| (it.number.is_some(), it.leads)) {
        None => "down",
        Some((true, true)) => "leader",
        Some((true, false)) => "follower",
        Some((false, true)) => "master",
        Some((false, false)) => "slave",
    };
    let master = status.filter(|it| role == "master" && (it.sync || !it.replicas.is_empty()));
    let trouble = status.and_then(|it| it.trouble.as_ref());
    json!({
        "broker": broker,
        "member": null,
        "address": null,
        "clientAddress": status.map(|it| &it.address),
        "zone": status.and_then(|it| it.zone.as_ref()),
        "site": status.and_then(|it| it.site.as_ref()),
        "software": null,
        "role": role,
        "hasQuorum": status.and_then(|status| status.has_quorum()),
        "leads": status.map(|it| it.leads),
        "replication": master.map(|it| if it.sync { "sync" } else { "async" }),
        "membership": null,
        "standing": null,
        "epoch": status.map(|it| it.epoch),
        "end": status.map(|it| it.end),
        "lagBytes": progress.map(|it| it.behind_bytes),
        "behindBytes": progress.map(|it| it.behind_bytes),
        "lagMs": progress.map(|it| it.behind_ms),
        "lastSeenMs": progress.map(|it| it.silent_ms),
        "silentMs": progress.map(|it| it.silent_ms),
        "problem": trouble,
        "trouble": trouble,
        "defect": status.and_then(|it| it.defect.as_ref()),
    })
}

/// The heading and the JSON field of each column.
const COLUMNS: &[(&str, &str)] = &[
    ("BROKER", "broker"),
    ("MEMBER", "member"),
    ("ADDRESS", "clientAddress"),
    ("PEER ADDRESS", "address"),
    ("SITE", "site"),
    ("ZONE", "zone"),
    ("SOFTWARE", "software"),
    ("ROLE", "role"),
    ("MEMBERSHIP", "membership"),
    ("REPLICATION", "replication"),
    ("EPOCH", "epoch"),
    ("LOG END", "end"),
    ("LAG BYTES", "lagBytes"),
    ("LAG MS", "lagMs"),
    ("LAST SEEN MS", "lastSeenMs"),
    ("PROBLEM", "problem"),
    ("NOT WHOLE", "defect"),
];

/// Formats the replicas as a table, without the columns that are empty for all replicas.
fn as_table(replicas: &[Value]) -> String {
    let used = COLUMNS.iter().filter(|(_, field)| replicas.iter().any(|it| !it[field].is_null()));
    let (headings, fields): (Vec<&str>, Vec<&str>) = used.copied().unzip();
    let cell = |replica: &Value, field: &str| match replica[field].as_u64() {
        Some(epoch) if field == "epoch" => format_epoch(epoch),
        Some(number) => grouped(number),
        None if field == "role" && replica["hasQuorum"] == false => "no-quorum".to_owned(),
        None => replica[field].as_str().unwrap_or("-").to_owned(),
    };
    table(&headings, replicas.iter().map(|it| fields.iter().map(|field| cell(it, field)).collect()))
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

#[cfg(test)]
mod tests {
    use protocol::replication::NO_QUORUM;

    use super::*;

    #[test]
    fn a_node_that_the_leader_does_not_list_is_no_member() {
        let status = |number: u64, peers: &[u64]| {
            let peer = |id| json!({ "id": id, "address": "a:2", "standing": "member" });
            let fields = json!({
                "id": 0, "address": "a:1", "sync": true, "epoch": 0, "end": 0, "replicas": [],
                "number": number, "leads": number == 1, "standing": "member",
                "members": Vec::from_iter(peers.iter().map(peer)),
            });
            let broker = Member { name: "a".into(), id: 0, address: "a:1".into() };
            (broker, Ok(serde_json::from_value(fields).unwrap()))
        };
        let rows = rows(&[status(1, &[2]), status(3, &[1, 2, 4])]);
        let members = rows.iter().filter(|(_, row)| row.standing.is_some());
        assert_eq!(Vec::from_iter(members.map(|(number, _)| *number)), [1, 2]);
    }

    #[test]
    fn only_an_elected_leader_without_a_quorum_is_listed_as_no_quorum() {
        for (number, leads, trouble, expected) in [
            (Some(1), true, None, "leader"),
            (Some(1), true, Some(NO_QUORUM), "no-quorum"),
            (Some(1), true, Some("another problem"), "leader"),
            (Some(1), false, Some(NO_QUORUM), "follower"),
            (None, true, Some(NO_QUORUM), "master"),
        ] {
            let fields = json!({
                "id": 0, "address": "a:1", "sync": true, "epoch": 0, "end": 0, "replicas": [],
                "number": number, "leads": leads, "trouble": trouble,
            });
            let status: FullStatus = serde_json::from_value(fields).unwrap();
            let text = as_table(&[describe("a", &[], Some(&status))]);
            assert!(text.contains(expected), "{expected}: {text}");
        }
    }
}
