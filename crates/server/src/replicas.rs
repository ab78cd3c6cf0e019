//! `hotfire replicas`: lists masters and slaves with their replication lag.

use ha::Status;
use hotfire_client::Member;
use serde_json::{Value, json};

use crate::cli::{PromoteArgs, ReplicasArgs};
use crate::failure::Failure;
use crate::output;
use crate::table::table;
use crate::tool::Tool;

/// A broker with its replication status, or the error from requesting the status.
pub(crate) type Found = (Member, Result<Status, String>);

/// Prints the replicas of each broker name.
pub(crate) async fn list(args: ReplicasArgs) -> Result<(), Failure> {
    let tool = Tool::start(args.servers.namesrv.clone())?;
    let found = ask(&tool, args.name.as_deref()).await;
    tool.client.shutdown().await;
    let found = found?;
    let text = match args.json {
        true => found.iter().map(|member| format!("{}\n", as_json(member))).collect(),
        false => as_table(&found),
    };
    output::write(text.as_bytes()).map(drop)
}

pub(crate) async fn ask(tool: &Tool, name: Option<&str>) -> Result<Vec<Found>, Failure> {
    let members = tool.client.brokers().await;
    let members =
        members.map_err(|error| tool.failed("cannot tell which brokers there are", &error))?;
    let mut found = Vec::new();
    for member in members.into_iter().filter(|member| name.is_none_or(|name| name == member.name)) {
        let status = match tool.client.copies(&member.address).await {
            Ok(body) => Status::read(&body),
            Err(error) => Err(error.to_string()),
        };
        found.push((member, status));
    }
    match (found.is_empty(), name) {
        (true, Some(name)) => Err(Failure::new(format!("no broker called {name} is registered"))
            .because(format!("asked {}", tool.namesrv))),
        _ => Ok(found),
    }
}

/// Returns the replication state that the master reports for the slave `of`.
fn master_view<'a>(found: &'a [Found], of: &Member) -> Option<&'a ha::Replica> {
    let masters = found.iter().filter(|(member, _)| member.name == of.name);
    let mut replicas =
        masters.filter_map(|(_, status)| status.as_ref().ok()).flat_map(|it| &it.replicas);
    replicas.find(|replica| replica.address == of.address)
}

fn as_table(found: &[Found]) -> String {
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
                    (false, Some(trouble)) => format!("SLAVE, not following: {trouble}"),
                    (false, None) => "SLAVE".into(),
                };
                [
                    role,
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
    let names =
        ["BROKER", "ID", "ADDRESS", "ROLE", "EPOCH", "END", "BEHIND", "BEHIND MS", "SILENT MS"];
    table(&names, rows)
}

fn as_json((member, status): &Found) -> Value {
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

/// Promotes the slave with the longest log to master.
pub(crate) async fn promote(args: PromoteArgs) -> Result<(), Failure> {
    let tool = Tool::start(args.servers.namesrv.clone())?;
    let promoted = promote_longest(&tool, &args).await;
    tool.client.shutdown().await;
    output::write(promoted?.as_bytes()).map(drop)
}

async fn promote_longest(tool: &Tool, args: &PromoteArgs) -> Result<String, Failure> {
    let found = ask(tool, Some(&args.name)).await?;
    let (chosen, status) = choose(&found, args.force)?;
    let promoted = tool.client.promote(&chosen.address).await;
    promoted
        .map_err(|error| tool.failed(format!("{} was not promoted", chosen.address), &error))?;
    if !status.members.is_empty() {
        return Ok(format!(
            "the members of {} elect a leader again: {} if its log is long enough. `hotfire replicas` shows \
             who it is\n",
            chosen.name, chosen.address
        ));
    }
    Ok(format!(
        "{} (id {}) becomes the master of {}; its log ends at {}\n\
         An old master that still runs where this machine cannot see it goes on until the two meet. \
         It follows the new one then, and what only it has is kept below cut/ in its store.\n",
        chosen.address, chosen.id, chosen.name, status.end
    ))
}

/// Selects the slave with the longest log in the latest epoch. Fails if a static master is
/// reachable, unless `force` is set.
fn choose(found: &[Found], force: bool) -> Result<(&Member, &Status), Failure> {
    let known = found.iter().filter_map(|(member, status)| Some((member, status.as_ref().ok()?)));
    let master = known.clone().find(|(_, status)| status.leads);
    // In a replica group, promotion starts an election, which loses no acknowledged messages.
    let is_replica_group = known.clone().any(|(_, status)| !status.members.is_empty());
    if let Some((master, _)) = master.filter(|_| !force && !is_replica_group) {
        return Err(Failure::new(format!("{} is the master and answers", master.address))
            .remedy("stop it first, so that nothing is lost; or give --force"));
    }
    let slaves = known.filter(|(_, status)| !status.leads);
    slaves.max_by_key(|(_, status)| (status.epoch, status.end)).ok_or_else(|| {
        let causes = found.iter().filter_map(|(member, status)| {
            Some(format!("{}: {}", member.address, status.as_ref().err()?))
        });
        Failure::new("there is no slave to promote").because(causes.collect::<Vec<_>>().join("; "))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(id: i64, leads: bool, (epoch, end): (u64, u64)) -> Found {
        let address = format!("10.0.0.{id}:1");
        let status = Status {
            id,
            address: address.clone(),
            leads,
            sync: true,
            epoch,
            epoch_start: 0,
            end,
            master: None,
            trouble: None,
            replicas: Vec::new(),
            members: Vec::new(),
            number: None,
        };
        (Member { name: "b".into(), id, address }, Ok(status))
    }

    #[test]
    fn picks_the_longest_log_and_protects_a_reachable_master() {
        let mut found =
            vec![member(1, false, (2, 90)), member(2, false, (3, 50)), member(3, false, (3, 60))];
        assert_eq!(choose(&found, false).ok().map(|(member, _)| member.id), Some(3));
        found.push(member(0, true, (3, 70)));
        assert!(choose(&found, false).is_err());
        assert_eq!(choose(&found, true).ok().map(|(member, _)| member.id), Some(3));
        found[3].1 = Err("no answer".into());
        assert_eq!(choose(&found, false).ok().map(|(member, _)| member.id), Some(3));
        assert!(choose(&found[3..], false).is_err());
    }
}
