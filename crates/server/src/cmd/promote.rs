//! `hotfire replica promote`: promotes a slave to master.

use std::time::Duration;

use clap::Args;
use hotfire_client::Member;
use hotfire_client::route::MASTER_ID;
use protocol::replication::FullStatus;
use serde_json::json;
use text::duration;

use super::common::args::NameServers;
use super::common::tool::Tool;
use super::replicas::{ReplicaStatus, fetch_statuses, is_from_rocketmq, is_serving};
use super::tier::warn_of_longer_backup;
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
    /// Promote the slave at this address [default: the slave with the longest log]
    #[arg(long, value_name = "HOST:PORT")]
    pub(crate) replica: Option<String>,
    /// Promote even if the master is reachable. Outside a replica group, its unreplicated messages
    /// may be missing from the new master
    #[arg(long)]
    pub(crate) force: bool,
    /// Promote a slave even if it lacks metadata or messages. The missing data is lost
    #[arg(long)]
    pub(crate) accept_loss: bool,
    /// Wait at most this long for the new master to accept sends
    #[arg(long, value_name = "TIME", value_parser = duration, default_value = "2m")]
    pub(crate) timeout: Duration,
    /// Print the result as a JSON object
    #[arg(long)]
    pub(crate) json: bool,
}

/// Promotes the slave with the longest log to master, and waits until the new master accepts sends.
pub(super) async fn promote_longest(tool: &Tool, args: &PromoteArgs) -> Result<String, Failure> {
    let found = fetch_statuses(tool, Some(&args.name)).await?;
    let (chosen, status) = choose(&found, args.replica.as_deref(), args.force)?;
    for (member, status) in found.iter().filter(|(member, _)| member.id == MASTER_ID && !args.force)
    {
        // A RocketMQ master reports no replication status, but responds.
        if let Err(cause) = status
            && (is_from_rocketmq(cause)
                || tool.client.admin().figures_at(&member.address).await.is_ok())
        {
            return Err(still_reachable(member));
        }
    }
    let is_election = !status.members.is_empty();
    let longer = Some(choose(&found, None, args.force)?).filter(|(_, longest)| {
        !is_election
            && !args.accept_loss
            && (longest.epoch, longest.end) > (status.epoch, status.end)
    });
    if let Some(longer) = longer {
        require_fetchable(tool, status, longer).await?;
    }
    let backup_end = warn_of_longer_backup(tool, &chosen.address).await;
    let promoted = match args.accept_loss {
        true => tool.client.promote_accepting_loss(&chosen.address).await,
        false => tool.client.promote(&chosen.address).await,
    };
    promoted
        .map_err(|error| tool.failed(format!("failed to promote {}", chosen.address), &error))?;
    let (name, address) = (&chosen.name, &chosen.address);
    // Another follower can win an election, but the current leader must have been replaced.
    let before = found.iter().find(|it| is_serving(it)).map(|(member, _)| member.address.as_str());
    let is_new = |master: &str| master == address || is_election && Some(master) != before;
    let master =
        tool.client.wait_for_master(name, is_new, args.timeout).await.ok_or_else(|| {
            Failure::new(format!("{name} has no new master after {:?}", args.timeout))
                .because(format!("the promotion of {address} has started and may still complete"))
                .remedy(format!("follow its progress with `hotfire replica status {name}`"))
        })?;
    if let Some(longer) = longer {
        verify_fetched(tool, chosen, longer).await?;
    }
    // Only a slave that has never replicated from hotfire has no epoch.
    if !is_election && status.epoch == 0 && status.end > 0 {
        output::warn(
            "a RocketMQ master cannot become a slave, so disable its service. If it restarts, \
             name servers of this version reject it, but those of RocketMQ and of hotfire 0.3.0 \
             route clients to it",
        );
    } else if !is_election {
        output::warn(
            "if the old master is still running but unreachable, it keeps accepting messages until \
             it reconnects. It then becomes a slave and sets its unreplicated messages aside; \
             `hotfire cluster check` shows how to recover them",
        );
    }
    let text = format!("{master} is now the master of {name} and accepts sends");
    let object = json!({
        "broker": name,
        "id": chosen.id,
        "address": address,
        "end": status.end,
        "backupEnd": backup_end,
        "result": if is_election { "election started" } else { "promoted" },
        "master": master,
    });
    Ok(output::result_line(args.json, &object, &text))
}

fn still_reachable(master: &Member) -> Failure {
    Failure::new(format!("the master {} is still reachable", master.address))
        .remedy("stop the master first to avoid losing messages, or pass --force")
}

/// Fails unless a promotion of the slave with `status` can fetch the rest of a longer log.
async fn require_fetchable(
    tool: &Tool,
    status: &FullStatus,
    (other, longer): (&Member, &FullStatus),
) -> Result<(), Failure> {
    let figures = tool.client.admin().figures_at(&other.address).await.unwrap_or_default();
    let first = figures.get("commitLogMinOffset").and_then(|text| text.parse().ok());
    if status.epoch == longer.epoch && status.end >= first.unwrap_or(longer.end) {
        return Ok(());
    }
    Err(Failure::new(format!("{} has newer messages than the selected slave", other.address))
        .because("the selected slave cannot fetch those messages, which may have been acknowledged")
        .remedy("omit --replica to promote the longest log, or pass --accept-loss"))
}

/// Fails unless the role of the new `master` has begun after the end of a longer log.
async fn verify_fetched(
    tool: &Tool,
    master: &Member,
    (other, longer): (&Member, &FullStatus),
) -> Result<(), Failure> {
    let found = fetch_statuses(tool, Some(&master.name)).await?;
    let has_fetched = found.iter().any(|(member, status)| {
        member.address == master.address
            && status.as_ref().is_ok_and(|status| status.epoch_start >= longer.end)
    });
    if has_fetched {
        return Ok(());
    }
    let (master, other) = (&master.address, &other.address);
    Err(Failure::new(format!("{master} is the master, but may lack the last messages of {other}"))
        .remedy("run `hotfire cluster check`, which shows how to recover set-aside messages"))
}

/// Selects the slave at `address`, or else the slave with the longest log in the latest epoch. Unless
/// `force` is set, fails if a static master is reachable or a replica group has a leader with a quorum.
fn choose<'a>(
    found: &'a [ReplicaStatus],
    address: Option<&str>,
    force: bool,
) -> Result<(&'a Member, &'a FullStatus), Failure> {
    let known = found.iter().filter_map(|(member, status)| Some((member, status.as_ref().ok()?)));
    for (master, status) in known.clone().filter(|(_, status)| status.leads && !force) {
        if status.members.is_empty() {
            return Err(still_reachable(master));
        }
        if status.trouble.is_none() {
            let Member { name, address, .. } = master;
            return Err(Failure::new(format!("{name} already has a healthy leader, {address}"))
                .remedy(format!(
                    "move the leadership with `hotfire replica transfer {name}`, or pass --force"
                )));
        }
    }
    let slaves = known.filter(|(_, status)| !status.leads);
    if let Some(address) = address {
        return slaves.clone().find(|(member, _)| member.address == address).ok_or_else(|| {
            Failure::new(format!("no slave responds at {address}"))
                .remedy("choose an address from `hotfire replica status`")
        });
    }
    slaves.max_by_key(|(_, status)| (status.epoch, status.end, status.defect.is_none())).ok_or_else(
        || {
            let causes = found.iter().filter_map(|(member, status)| {
                Some(format!("{}: {}", member.address, status.as_ref().err()?))
            });
            Failure::new("no slave is available for promotion")
                .because(causes.collect::<Vec<_>>().join("; "))
        },
    )
}

#[cfg(test)]
mod tests {
    use protocol::replication::Status;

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
        (Member { name: "b".into(), id, address }, Ok(status.into()))
    }

    #[test]
    fn picks_the_longest_log_and_protects_a_reachable_master() {
        let mut found =
            vec![member(1, false, (2, 90)), member(2, false, (3, 50)), member(3, false, (3, 60))];
        assert_eq!(choose(&found, None, false).ok().map(|(member, _)| member.id), Some(3));
        found.push(member(0, true, (3, 70)));
        assert!(choose(&found, None, false).is_err());
        assert_eq!(choose(&found, None, true).ok().map(|(member, _)| member.id), Some(3));
        found[3].1 = Err("timed out".into());
        assert_eq!(choose(&found, None, false).ok().map(|(member, _)| member.id), Some(3));
        assert!(choose(&found[3..], None, false).is_err());
    }

    #[test]
    fn picks_the_named_slave_and_protects_a_reachable_master() {
        let found =
            [member(1, false, (2, 50)), member(2, false, (2, 90)), member(0, true, (2, 90))];
        let id = |found, address| choose(found, Some(address), false).ok().map(|(it, _)| it.id);
        assert_eq!(id(&found[..2], "10.0.0.1:1"), Some(1));
        assert_eq!(id(&found[..2], "10.0.0.9:1"), None);
        assert_eq!(id(&found[..], "10.0.0.1:1"), None);
    }
}
