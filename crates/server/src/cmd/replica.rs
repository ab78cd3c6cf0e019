//! `hotfire replica`: inspects replica groups and changes their leader and membership.
//!
//! The subcommands are also available under `hotfire group` as hidden aliases.

use std::collections::BTreeMap;
use std::time::Duration;

use clap::{Args, Subcommand};
use hotfire_client::{ClientError, MemberChange, choose_successor};
use protocol::ResponseCode;
use protocol::replication::{FullStatus, Standing};
use serde_json::json;
use text::grouped;

use super::common::args::NameServers;
use super::common::tool::Tool;
use super::promote::{PromoteArgs, promote_longest};
use super::replicas::{ReplicaStatus, ReplicasArgs, Row, fetch_statuses, name, rows, status};
use super::tier::warn_of_longer_backup;
use crate::config::address::Address;
use crate::config::broker::member_number;
use crate::failure::Failure;
use crate::term::output;
use crate::term::prompt::confirm;

/// The interval between status polls.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How long to wait for a leadership or membership change to take effect.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(20);
/// How many times a membership change is submitted within `CHANGE_TIMEOUT`.
const CHANGE_ATTEMPTS: u32 = 5;

/// Subcommands of `replica`.
#[derive(Debug, Subcommand)]
pub(crate) enum ReplicaCommand {
    /// Show the replicas of each broker name with their roles and replication lag
    Status(ReplicasArgs),
    /// Transfer leadership to another replica
    Transfer(ReplicaTransferArgs),
    /// Promote the slave with the longest log to master
    Promote(PromoteArgs),
    /// Add a replica, or update the address of a replaced replica
    Add(ReplicaAddArgs),
    /// Remove a replica from its replica group
    Remove(ReplicaRemoveArgs),
    /// Recover a replica group that has permanently lost its quorum. Acknowledged messages may be
    /// lost
    AcceptLoss(ReplicaAcceptLossArgs),
    /// Give up the oldest segments that are missing on a leader, so that their consumers continue
    ReleaseMissing(ReplicaReleaseMissingArgs),
}

/// Arguments of `replica transfer`.
#[derive(Debug, Args)]
pub(crate) struct ReplicaTransferArgs {
    #[command(flatten)]
    pub(crate) servers: NameServers,
    /// Broker name of the replica group
    #[arg(value_name = "BROKER")]
    pub(crate) name: String,
    /// ID of the new leader in dLegerPeers, such as n1 [default: the follower with the longest log]
    #[arg(value_name = "REPLICA", value_parser = number)]
    pub(crate) member: Option<u64>,
    /// Print the result as a JSON object
    #[arg(long)]
    pub(crate) json: bool,
}

/// Arguments of `replica add`.
#[derive(Debug, Args)]
pub(crate) struct ReplicaAddArgs {
    #[command(flatten)]
    pub(crate) servers: NameServers,
    /// Broker name of the replica group
    #[arg(value_name = "BROKER")]
    pub(crate) name: String,
    /// ID and address of the replica, as listed in its own dLegerPeers: n3-HOST:PORT
    #[arg(value_name = "REPLICA", value_parser = peer)]
    pub(crate) member: (u64, String),
    /// Add the replica as a learner, which replicates the log but never votes or counts toward the
    /// quorum (for read or remote replicas)
    #[arg(long)]
    pub(crate) learner: bool,
    /// Print the result as a JSON object
    #[arg(long)]
    pub(crate) json: bool,
}

/// Arguments of `replica remove`.
#[derive(Debug, Args)]
pub(crate) struct ReplicaRemoveArgs {
    #[command(flatten)]
    pub(crate) servers: NameServers,
    /// Broker name of the replica group
    #[arg(value_name = "BROKER")]
    pub(crate) name: String,
    /// ID of the replica in dLegerPeers, such as n1
    #[arg(value_name = "REPLICA", value_parser = number)]
    pub(crate) member: u64,
    /// Print the result as a JSON object
    #[arg(long)]
    pub(crate) json: bool,
}

/// Arguments of `replica accept-loss`.
#[derive(Debug, Args)]
pub(crate) struct ReplicaAcceptLossArgs {
    #[command(flatten)]
    pub(crate) servers: NameServers,
    /// Broker name of the replica group
    #[arg(value_name = "BROKER")]
    pub(crate) name: String,
    /// ID of the replica to continue with, such as n1 [default: the replica with the longest log]
    #[arg(value_name = "REPLICA", value_parser = number)]
    pub(crate) member: Option<u64>,
    /// Skip the confirmation prompt
    #[arg(long)]
    pub(crate) yes: bool,
    /// Print the result as a JSON object
    #[arg(long)]
    pub(crate) json: bool,
}

/// Arguments of `replica release-missing`.
#[derive(Debug, Args)]
pub(crate) struct ReplicaReleaseMissingArgs {
    #[command(flatten)]
    servers: NameServers,
    /// Broker name whose leader lacks the segments
    #[arg(value_name = "BROKER")]
    name: String,
    /// Skip the confirmation prompt
    #[arg(long)]
    yes: bool,
    /// Print the result as a JSON object
    #[arg(long)]
    json: bool,
}

/// Runs a `replica` subcommand.
pub(crate) async fn run(command: ReplicaCommand) -> Result<(), Failure> {
    let servers = match &command {
        ReplicaCommand::Status(args) => &args.servers,
        ReplicaCommand::Transfer(args) => &args.servers,
        ReplicaCommand::Promote(args) => &args.servers,
        ReplicaCommand::Add(args) => &args.servers,
        ReplicaCommand::Remove(args) => &args.servers,
        ReplicaCommand::AcceptLoss(args) => &args.servers,
        ReplicaCommand::ReleaseMissing(args) => &args.servers,
    };
    let tool = Tool::start(servers.namesrv.clone())?;
    let result = match &command {
        ReplicaCommand::Status(args) => status(&tool, args).await,
        ReplicaCommand::Transfer(args) => transfer(&tool, args).await,
        ReplicaCommand::Promote(args) => promote_longest(&tool, args).await,
        ReplicaCommand::Add(args) => add(&tool, args).await,
        ReplicaCommand::Remove(args) => remove(&tool, args).await,
        ReplicaCommand::AcceptLoss(args) => accept_loss(&tool, args).await,
        ReplicaCommand::ReleaseMissing(args) => release_missing(&tool, args).await,
    };
    tool.client.shutdown().await;
    output::write(result?.as_bytes()).map(drop)
}

/// Returns the JSON result of a change to one replica.
fn changed(broker: &str, number: u64, result: &str) -> serde_json::Value {
    json!({ "broker": broker, "member": name(number), "result": result })
}

/// Parses a replica ID in `dLegerPeers` format, such as `n0`.
fn number(name: &str) -> Result<u64, String> {
    member_number(name).ok_or_else(|| "expected a replica ID from dLegerPeers, such as n1".into())
}

/// Parses a replica ID with its address, such as `n3-HOST:PORT`.
fn peer(text: &str) -> Result<(u64, String), String> {
    let expected = "expected n3-HOST:PORT, as listed in the replica's own dLegerPeers";
    let (name, address) = text.trim().split_once('-').ok_or(expected)?;
    let address = Address::parse(address.trim()).map_err(|error| format!("{expected}: {error}"))?;
    Ok((member_number(name).ok_or(expected)?, address.to_string()))
}

/// Fetches the replicas of one replica group. Fails if no replica responds.
async fn members(
    tool: &Tool,
    broker: &str,
) -> Result<(Vec<ReplicaStatus>, BTreeMap<u64, Row>), Failure> {
    let found = fetch_statuses(tool, Some(broker)).await?;
    let rows = rows(&found);
    if rows.is_empty() {
        let causes = found.iter().filter_map(|(member, status)| {
            Some(format!("{}: {}", member.address, status.as_ref().err()?))
        });
        let causes: Vec<String> = causes.collect();
        let failure = Failure::new(format!(
            "{broker} is not a replica group, or none of its replicas is reachable"
        ));
        return Err(if causes.is_empty() { failure } else { failure.because(causes.join("; ")) });
    }
    Ok((found, rows))
}

/// Returns the replica to send a request to: the leader, or else any reachable replica.
fn coordinator(rows: &BTreeMap<u64, Row>) -> Option<&FullStatus> {
    let reachable = || rows.values().filter_map(|row| row.status.as_ref());
    reachable().find(|status| status.leads).or_else(|| reachable().next())
}

/// Transfers leadership to the requested follower, or else to the follower with the longest log.
async fn transfer(tool: &Tool, args: &ReplicaTransferArgs) -> Result<String, Failure> {
    let (_, rows) = members(tool, &args.name).await?;
    let statuses: Vec<FullStatus> = rows.values().filter_map(|row| row.status.clone()).collect();
    let successor = choose_successor(&statuses, args.member).and_then(|it| Some((it.number?, it)));
    let (number, status) = successor.ok_or_else(|| {
        let what = match args.member {
            Some(number)
                if rows.iter().any(|(id, row)| {
                    *id == number && row.status.as_ref().is_some_and(|it| it.leads)
                }) =>
            {
                format!("{} is already the leader", name(number))
            }
            Some(number) => format!("{} is not a reachable voting follower", name(number)),
            None => "no voting follower is reachable".to_owned(),
        };
        Failure::new(what).remedy(format!("see `hotfire replica status {}`", args.name))
    })?;
    let promoted = tool.client.promote(&status.address).await;
    promoted.map_err(|error| {
        tool.failed(format!("failed to transfer leadership to {}", name(number)), &error)
    })?;
    let is_chosen = |address: &str| address == status.address;
    if tool.client.wait_for_master(&args.name, is_chosen, CHANGE_TIMEOUT).await.is_some() {
        let text = format!("{} is now the leader of {}", name(number), args.name);
        return Ok(output::result_line(args.json, &changed(&args.name, number, "leader"), &text));
    }
    Err(Failure::new(format!(
        "{} did not become the leader within {} s",
        name(number),
        CHANGE_TIMEOUT.as_secs()
    ))
    .because("a replica cannot become the leader while it is missing messages that the leader has"))
}

/// Polls the replica group until `condition` is true. Returns false on timeout.
async fn wait_until(
    tool: &Tool,
    broker: &str,
    condition: impl Fn(&BTreeMap<u64, Row>) -> bool,
    within: Duration,
) -> bool {
    let clock = &tool.runtime.clock;
    let began = clock.monotonic();
    while clock.monotonic().since(began) < within {
        if let Ok((_, rows)) = members(tool, broker).await
            && condition(&rows)
        {
            return true;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    false
}

async fn change(
    tool: &Tool,
    broker: &str,
    change: MemberChange,
    is_done: impl Fn(&BTreeMap<u64, Row>) -> bool,
) -> Result<(), Failure> {
    let (_, rows) = members(tool, broker).await?;
    let reachable = rows.values().filter_map(|row| row.status.as_ref());
    let older = reachable.flat_map(|it| &it.members).any(|member| member.standing.is_none());
    if older {
        return Err(Failure::new("nothing was changed")
            .because("a replica runs an older version that does not support membership changes")
            .remedy("upgrade all replicas first"));
    }
    let member = coordinator(&rows).map(|status| status.address.clone()).unwrap_or_default();
    // Resubmit the change, because the replicas discard it if they cannot commit it within a few
    // seconds.
    for _ in 0..CHANGE_ATTEMPTS {
        let response = tool.client.change_members(&member, &change).await;
        response.map_err(|error| tool.failed("failed to change the membership", &error))?;
        if wait_until(tool, broker, &is_done, CHANGE_TIMEOUT / CHANGE_ATTEMPTS).await {
            return Ok(());
        }
    }
    Err(Failure::new(format!(
        "the membership change was not committed within {} s",
        CHANGE_TIMEOUT.as_secs()
    ))
    .because("a quorum of replicas must be reachable and caught up with the leader")
    .remedy(format!("see `hotfire replica status {broker}`, then run the command again")))
}

/// Adds a replica, or updates the address of an existing replica.
async fn add(tool: &Tool, args: &ReplicaAddArgs) -> Result<String, Failure> {
    let (number, address) = &args.member;
    let add =
        MemberChange::Add { number: *number, address: address.clone(), learner: args.learner };
    let is_added = |rows: &BTreeMap<u64, Row>| {
        rows.get(number).is_some_and(|row| row.address == *address && row.standing.is_some())
    };
    change(tool, &args.name, add, is_added).await?;
    let member = name(*number);
    let becomes = match args.learner {
        true => "was added as a learner, which replicates the log but never votes",
        false => "was added and becomes a voter once it has caught up",
    };
    let text = format!(
        "{member} {becomes}. Its dLegerPeers must list all replicas, including itself as \
         {member}-{address}. Run `hotfire replica status {}` to see its progress",
        args.name
    );
    Ok(output::result_line(args.json, &changed(&args.name, *number, "added"), &text))
}

/// Returns the number and the peer address of each voter, except for unknown addresses.
pub(crate) async fn voters(tool: &Tool, broker: &str) -> Result<Vec<(u64, String)>, Failure> {
    let (_, rows) = members(tool, broker).await?;
    let voting = rows.into_iter().filter(|(_, row)| row.standing == Some(Standing::Member));
    Ok(voting.map(|(number, row)| (number, row.address)).collect())
}

/// Returns the number and the peer address of each member, and true if a member has a site. The address
/// of a member that no peer reports is empty.
pub(crate) async fn all_members(
    tool: &Tool,
    broker: &str,
) -> Result<(Vec<(u64, String)>, bool), Failure> {
    let (_, rows) = members(tool, broker).await?;
    let has_site = rows.values().any(|row| row.status.as_ref().is_some_and(|it| it.site.is_some()));
    let listed = rows.into_iter().filter(|(_, row)| row.standing.is_some());
    Ok((listed.map(|(number, row)| (number, row.address)).collect(), has_site))
}

/// A node that enters a replica group.
pub(crate) struct NewMember<'a> {
    pub(crate) number: u64,
    /// The peer address.
    pub(crate) address: &'a str,
    /// The peer address of the host that had this number.
    pub(crate) replaced: Option<&'a str>,
    pub(crate) is_learner: bool,
}

/// Returns the peer address and the role of member `number`, according to the leader.
fn listing_of(rows: &BTreeMap<u64, Row>, number: u64) -> Option<(String, Standing)> {
    let leader = coordinator(rows).filter(|status| status.leads)?;
    // A member's list omits the member itself.
    if leader.number == Some(number) {
        return Some((rows.get(&number)?.address.clone(), Standing::Member));
    }
    let member = leader.members.iter().find(|member| member.id == number)?;
    Some((member.address.clone(), member.standing?))
}

/// Waits until the replica group has a leader. Returns false on timeout.
pub(crate) async fn await_leader(tool: &Tool, broker: &str, within: Duration) -> bool {
    let has_leader =
        |rows: &BTreeMap<u64, Row>| coordinator(rows).is_some_and(|status| status.leads);
    wait_until(tool, broker, has_leader, within).await
}

/// Adds a replica unless it is a member. An existing member with its number must have its address, or
/// the replaced address.
pub(crate) async fn add_member(
    tool: &Tool,
    broker: &str,
    member: &NewMember<'_>,
) -> Result<(), Failure> {
    let NewMember { number, address, replaced, is_learner } = *member;
    await_leader(tool, broker, CHANGE_TIMEOUT).await;
    let (_, rows) = members(tool, broker).await?;
    if !coordinator(&rows).is_some_and(|status| status.leads) {
        return Err(Failure::new(format!("{broker} has no leader")));
    }
    match listing_of(&rows, number) {
        Some((current, _)) if current == address => Ok(()),
        Some((current, _)) if Some(current.as_str()) != replaced => {
            Err(Failure::new(format!("{} is already the member at {current}", name(number)))
                .remedy(
                    "complete the command that added that host, or list the host in cluster.json",
                ))
        }
        _ => {
            let add =
                MemberChange::Add { number, address: address.to_owned(), learner: is_learner };
            let is_added = |rows: &BTreeMap<u64, Row>| {
                listing_of(rows, number).is_some_and(|(current, _)| current == address)
            };
            change(tool, broker, add, is_added).await
        }
    }
}

/// Waits until a new member has caught up, and votes unless it is a learner.
pub(crate) async fn await_member(
    tool: &Tool,
    broker: &str,
    member: &NewMember<'_>,
    within: Duration,
) -> Result<(), Failure> {
    // A member that has lost its disk is still listed as a voter, so it must confirm that it is whole.
    let has_caught_up = |rows: &BTreeMap<u64, Row>| {
        let own = rows.get(&member.number).and_then(|row| row.status.as_ref());
        let listing = listing_of(rows, member.number);
        listing.is_some_and(|(_, standing)| member.is_learner || standing == Standing::Member)
            && own.is_some_and(|status| status.defect.is_none() && status.trouble.is_none())
    };
    match wait_until(tool, broker, has_caught_up, within).await
        && await_accounts(tool, broker, member.number, within).await
    {
        true => Ok(()),
        false => Err(Failure::new(format!("{} has not caught up yet", name(member.number)))),
    }
}

/// Waits while a new member refuses requests because it lacks the current accounts. Returns false on timeout.
async fn await_accounts(tool: &Tool, broker: &str, number: u64, within: Duration) -> bool {
    let clock = &tool.runtime.clock;
    let began = clock.monotonic();
    while clock.monotonic().since(began) < within {
        let row = members(tool, broker).await.ok().and_then(|(_, mut rows)| rows.remove(&number));
        if let Some(status) = row.and_then(|row| row.status) {
            match tool.client.admin().accounts_at(&status.address).await {
                Err(ClientError::Refused { code: ResponseCode::SERVICE_NOT_AVAILABLE, .. }) => {}
                _ => return true,
            }
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    false
}

/// Removes a replica from its replica group.
async fn remove(tool: &Tool, args: &ReplicaRemoveArgs) -> Result<String, Failure> {
    let (_, rows) = members(tool, &args.name).await?;
    if !rows.contains_key(&args.member) {
        return Err(Failure::new(format!(
            "{} is not a replica of {}",
            name(args.member),
            args.name
        )));
    }
    let is_removed = |rows: &BTreeMap<u64, Row>| {
        coordinator(rows).is_some_and(|status| {
            status.leads
                && status.number != Some(args.member)
                && status.members.iter().all(|member| member.id != args.member)
        })
    };
    change(tool, &args.name, MemberChange::Remove { number: args.member }, is_removed).await?;
    let text = format!("removed {} from {}; stop that broker now", name(args.member), args.name);
    Ok(output::result_line(args.json, &changed(&args.name, args.member, "removed"), &text))
}

/// After confirmation, lets a leader release the segments that it lacks.
async fn release_missing(tool: &Tool, args: &ReplicaReleaseMissingArgs) -> Result<String, Failure> {
    let broker = &args.name;
    let masters = tool.client.admin().all_masters().await;
    let masters = masters.map_err(|error| tool.failed("failed to list the brokers", &error))?;
    let leader = masters.iter().find(|master| master.name == *broker).ok_or_else(|| {
        Failure::new(format!("{broker} has no registered leader"))
            .remedy("see `hotfire replica status`")
    })?;
    let what = format!(
        "remove the segments that the leader of {broker} lacks from all replicas and from the \
         backup. Consumers will not receive their messages"
    );
    confirm(&what, args.yes)?;
    let response = tool.client.release_missing_segments(&leader.address).await;
    let is_accepted =
        response.map_err(|error| tool.failed("failed to release the segments", &error))?;
    let text = if is_accepted {
        format!("{broker} is releasing its missing segments; verify with `hotfire cluster check`")
    } else {
        format!("the leader of {broker} lacks no segment; nothing was released")
    };
    Ok(output::result_line(args.json, &json!({"broker": broker, "releasing": is_accepted}), &text))
}

/// A plan for recovering a replica group that has permanently lost its quorum.
struct RecoveryPlan {
    /// The consequences of the plan, phrased to follow "This will".
    what: String,
    member: u64,
    address: String,
}

/// Selects the survivor, by default the replica with the longest log, and describes the data loss.
async fn plan_recovery(tool: &Tool, args: &ReplicaAcceptLossArgs) -> Result<RecoveryPlan, Failure> {
    let (_, rows) = members(tool, &args.name).await?;
    let reachable = rows.iter().filter_map(|(number, row)| Some((*number, row.status.as_ref()?)));
    if let Some((leader, _)) =
        reachable.clone().find(|(_, status)| status.leads && status.trouble.is_none())
    {
        return Err(Failure::new("the quorum is not lost").because(format!(
            "{} is the leader of {} and has a quorum",
            name(leader),
            args.name
        )));
    }
    let is_standby =
        |status: &FullStatus| status.site.is_some() && status.standing == Some(Standing::Learner);
    let wanted = reachable
        .clone()
        .filter(|(number, status)| args.member.map_or(!is_standby(status), |it| it == *number));
    let longest = wanted.max_by_key(|(_, it)| (it.epoch, it.end, it.defect.is_none()));
    let (member, status) = longest.ok_or_else(|| match args.member {
        Some(number) => Failure::new(format!("{} is not reachable", name(number))),
        None if reachable.clone().next().is_some() => Failure::new("only the standby is reachable")
            .remedy("take over with `hotfire cluster switch DIR SITE --accept-loss`"),
        None => Failure::new("no replica is reachable"),
    })?;
    if let Some(defect) = &status.defect {
        let (broker, survivor) = (&args.name, name(member));
        // The remedy after the last semicolon requires a leader.
        let cause = defect.rsplit_once("; ").map_or(defect.as_str(), |(cause, _)| cause);
        let loss = format!(
            "{survivor} is not whole ({cause}), so all replicas would lose the topics, offsets or \
             messages that it lacks"
        );
        let whole = reachable.filter(|(_, it)| args.member.is_none() && it.defect.is_none());
        if let Some((other, it)) = whole.max_by_key(|(_, it)| (it.epoch, it.end)) {
            let (other, lag) = (name(other), grouped(status.end.saturating_sub(it.end)));
            return Err(Failure::new("the replica to continue with must be specified")
                .because(format!("{loss}; {other} is whole, but its log is {lag} bytes shorter"))
                .remedy(format!(
                    "start the missing members to lose nothing, or run `hotfire replica \
                     accept-loss {broker} {other}` to lose only the newest records"
                )));
        }
        output::warn(&loss);
    }
    let others = rows.iter().filter(|(number, _)| **number != member).map(|(number, row)| {
        let at = row.status.as_ref().map_or("is unreachable".to_owned(), |status| {
            format!("has messages up to offset {}", grouped(status.end))
        });
        format!("{} {at}", name(*number))
    });
    let others = others.collect::<Vec<_>>().join(", ");
    let what = format!(
        "force {}, whose log ends at offset {}, to lead {} without a quorum. Messages that only \
         other replicas have will be lost, even if they were acknowledged ({others}). Those \
         replicas will resynchronize from the new leader if they return. Make sure that they are \
         stopped: a quorum that is still running but unreachable keeps accepting messages, which \
         are lost when the partition heals",
        name(member),
        grouped(status.end),
        args.name
    );
    Ok(RecoveryPlan { what, member, address: status.address.clone() })
}

/// After confirmation, forces the surviving replica to become the leader without a quorum.
async fn accept_loss(tool: &Tool, args: &ReplicaAcceptLossArgs) -> Result<String, Failure> {
    let loss = plan_recovery(tool, args).await?;
    warn_of_longer_backup(tool, &loss.address).await;
    confirm(&loss.what, args.yes)?;
    let response = tool.client.change_members(&loss.address, &MemberChange::AcceptLoss).await;
    response.map_err(|error| tool.failed("failed to change the membership", &error))?;
    let is_chosen = |address: &str| address == loss.address;
    if tool.client.wait_for_master(&args.name, is_chosen, CHANGE_TIMEOUT).await.is_none() {
        return Err(Failure::new(format!("{} has not become the leader yet", name(loss.member)))
            .remedy(format!("see `hotfire replica status {}`", args.name)));
    }
    let text = format!(
        "{} is now the leader of {} and accepts messages. Start the other replicas, with empty \
         or existing stores; they become voters again once they have caught up",
        name(loss.member),
        args.name
    );
    Ok(output::result_line(args.json, &changed(&args.name, loss.member, "leader"), &text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_replica_ids_in_dledger_format() {
        assert_eq!(number("n0"), Ok(1));
        assert_eq!(peer(" n3-10.0.0.4:40911"), Ok((4, "10.0.0.4:40911".into())));
        for wrong in ["", "3", "n3", "n3-10.0.0.4", "x-1:2"] {
            assert!(peer(wrong).unwrap_err().contains("n3-HOST:PORT"), "{wrong}");
        }
    }
}
