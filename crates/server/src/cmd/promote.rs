//! `hotfire promote`: promotes a slave to master.

use clap::Args;
use ha::Status;
use hotfire_client::Member;
use serde_json::json;

use super::common::args::NameServers;
use super::common::tool::Tool;
use super::replicas::{ReplicaStatus, fetch_statuses};
use crate::failure::Failure;
use crate::term::output;

/// Arguments of `promote`.
#[derive(Debug, Args)]
pub(crate) struct PromoteArgs {
    #[command(flatten)]
    pub(crate) servers: NameServers,
    /// Broker name that the master and its slaves share
    #[arg(value_name = "BROKER")]
    pub(crate) name: String,
    /// Promote even if the master is reachable. Its unreplicated messages will be missing from the
    /// new master
    #[arg(long)]
    pub(crate) force: bool,
    /// Print the result as a JSON object
    #[arg(long)]
    pub(crate) json: bool,
}

/// Promotes the slave with the longest log to master.
pub(crate) async fn run(args: PromoteArgs) -> Result<(), Failure> {
    let tool = Tool::start(args.servers.namesrv.clone())?;
    let promoted = promote_longest(&tool, &args).await;
    tool.client.shutdown().await;
    output::write(promoted?.as_bytes()).map(drop)
}

async fn promote_longest(tool: &Tool, args: &PromoteArgs) -> Result<String, Failure> {
    let found = fetch_statuses(tool, Some(&args.name)).await?;
    let (chosen, status) = choose(&found, args.force)?;
    let promoted = tool.client.promote(&chosen.address).await;
    promoted
        .map_err(|error| tool.failed(format!("failed to promote {}", chosen.address), &error))?;
    let is_election = !status.members.is_empty();
    let (name, address) = (&chosen.name, &chosen.address);
    let text = if is_election {
        format!(
            "started a leader election in {name}; {address} wins if its log is up to date. Run \
             `hotfire replica status {name}` to see the result"
        )
    } else {
        format!(
            "{address} (ID {}) is becoming the master of {name}; its log ends at offset {}\nIf \
             the old master is still running but unreachable, it keeps accepting messages until \
             it reconnects. It then becomes a slave and moves its unreplicated messages to cut/ \
             in its store.",
            chosen.id, status.end
        )
    };
    let object = json!({
    "broker": name,
    "id": chosen.id,
    "address": address,
    "end": status.end,
    "result": if is_election { "election started" } else { "promoted" },
    });
    Ok(output::result_line(args.json, &object, &text))
}

/// Selects the slave with the longest log in the latest epoch. Fails if a static master is
/// reachable, unless `force` is set.
fn choose(found: &[ReplicaStatus], force: bool) -> Result<(&Member, &Status), Failure> {
    let known = found.iter().filter_map(|(member, status)| Some((member, status.as_ref().ok()?)));
    let master = known.clone().find(|(_, status)| status.leads);
    // In a replica group, promotion starts an election, which loses no acknowledged messages.
    let is_replica_group = known.clone().any(|(_, status)| !status.members.is_empty());
    if let Some((master, _)) = master.filter(|_| !force && !is_replica_group) {
        return Err(Failure::new(format!("the master {} is still reachable", master.address))
            .remedy("stop the master first to avoid losing messages, or pass --force"));
    }
    let slaves = known.filter(|(_, status)| !status.leads);
    slaves.max_by_key(|(_, status)| (status.epoch, status.end)).ok_or_else(|| {
        let causes = found.iter().filter_map(|(member, status)| {
            Some(format!("{}: {}", member.address, status.as_ref().err()?))
        });
        Failure::new("no slave is available for promotion")
            .because(causes.collect::<Vec<_>>().join("; "))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(id: i64, leads: bool, (epoch, end): (u64, u64)) -> ReplicaStatus {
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
        found[3].1 = Err("timed out".into());
        assert_eq!(choose(&found, false).ok().map(|(member, _)| member.id), Some(3));
        assert!(choose(&found[3..], false).is_err());
    }
}
