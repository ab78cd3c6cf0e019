//! `hotfire replica`: inspects replica groups and changes their leader and membership.
//!
//! The subcommands are also available under `hotfire group` as hidden aliases.

use std::collections::BTreeMap;
use std::time::Duration;

use ha::{Standing, Status};
use hotfire_client::MemberChange;
use serde_json::json;
use text::grouped;

use crate::address::Address;
use crate::broker_config::member_number;
use crate::cli::{
    GroupAcceptLossArgs, GroupAddArgs, GroupRemoveArgs, GroupTransferArgs, ReplicasArgs,
};
use crate::failure::Failure;
use crate::replicas::{Found, ask};
use crate::table::table;
use crate::tool::Tool;

/// How long to wait for a leadership or membership change to take effect.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(20);
/// How many times a membership change is submitted within `CHANGE_TIMEOUT`.
const CHANGE_ATTEMPTS: u32 = 5;
/// The interval between status polls.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Parses a replica ID in `dLegerPeers` format, such as `n0`.
pub(crate) fn number(name: &str) -> Result<u64, String> {
    member_number(name)
        .ok_or_else(|| "expected a member as dLegerPeers calls it, such as n1".into())
}

/// Parses a replica ID with its address, such as `n3-HOST:PORT`.
pub(crate) fn peer(text: &str) -> Result<(u64, String), String> {
    let expected = "expected n3-HOST:PORT, as the member's own dLegerPeers says";
    let (name, address) = text.trim().split_once('-').ok_or(expected)?;
    let address = Address::parse(address.trim()).map_err(|error| format!("{expected}: {error}"))?;
    Ok((member_number(name).ok_or(expected)?, address.to_string()))
}

fn name(number: u64) -> String {
    format!("n{}", number.saturating_sub(1))
}

fn standing(row: &Row) -> &'static str {
    match row.standing {
        Some(Standing::Member) => "member",
        Some(Standing::Joining) => "joining",
        Some(Standing::Learner) => "learner",
        None if row.is_known => "unknown",
        None => "no member",
    }
}

/// The state of one replica, combined from its own status and its peers' statuses.
#[derive(Clone, Debug, Default)]
struct Row {
    address: String,
    /// True if any replica lists this replica as a member, regardless of its standing.
    is_known: bool,
    standing: Option<Standing>,
    status: Option<Status>,
    /// The time since the last contact, as reported by the leader or else by another reachable
    /// replica.
    silent_ms: Option<u64>,
    behind_bytes: Option<u64>,
}

/// Merges the statuses of a replica group's brokers into one row per replica number.
fn rows(found: &[Found]) -> BTreeMap<u64, Row> {
    let mut rows: BTreeMap<u64, Row> = BTreeMap::new();
    let statuses = || found.iter().filter_map(|(_, status)| status.as_ref().ok());
    // Apply the leader's status last, because it has the most recent membership.
    let mut all: Vec<&Status> = statuses().filter(|status| status.number.is_some()).collect();
    all.sort_by_key(|status| (status.leads, status.epoch));
    for status in &all {
        for member in &status.members {
            let row = rows.entry(member.id).or_default();
            row.address.clone_from(&member.address);
            row.is_known = true;
            (row.standing, row.silent_ms) = (member.standing, member.silent_ms);
        }
    }
    for status in all {
        let Some(number) = status.number else { continue };
        let row = rows.entry(number).or_default();
        (row.status, row.silent_ms) = (Some(status.clone()), Some(0));
        let leader = statuses().find(|other| other.leads);
        let replicas = leader.map_or(&[][..], |leader| &leader.replicas);
        let replica = replicas.iter().find(|replica| replica.address == status.address);
        row.behind_bytes = replica.map(|replica| replica.behind_bytes);
    }
    rows
}

/// Formats the status of every replica in the selected replica groups.
pub(crate) async fn status(tool: &Tool, args: &ReplicasArgs) -> Result<String, Failure> {
    let found = ask(tool, args.name.as_deref()).await?;
    let mut names: Vec<&String> = found.iter().map(|(member, _)| &member.name).collect();
    names.dedup();
    let (mut lines, mut cells) = (String::new(), Vec::new());
    for broker in names {
        let own: Vec<Found> =
            found.iter().filter(|(member, _)| member.name == *broker).cloned().collect();
        for (number, row) in rows(&own) {
            let status = row.status.as_ref();
            let leads = status.map(|status| status.leads);
            lines += &format!(
                "{}\n",
                json!({
                    "broker": broker,
                    "member": name(number),
                    "address": row.address,
                    "standing": standing(&row),
                    "leads": leads,
                    "epoch": status.map(|status| status.epoch),
                    "end": status.map(|status| status.end),
                    "behindBytes": row.behind_bytes,
                    "silentMs": row.silent_ms,
                    "trouble": status.and_then(|status| status.trouble.clone()),
                })
            );
            let role = match (leads, status.and_then(|status| status.trouble.as_ref())) {
                (None, _) => "does not answer".to_owned(),
                (Some(true), None) => "leader".to_owned(),
                (Some(true), Some(trouble)) => format!("leader: {trouble}"),
                (Some(false), None) => "follower".to_owned(),
                (Some(false), Some(trouble)) => format!("does not follow: {trouble}"),
            };
            let or_dash = |value: Option<u64>| value.map_or("-".to_owned(), grouped);
            cells.push(vec![
                broker.clone(),
                name(number),
                row.address.clone(),
                standing(&row).to_owned(),
                or_dash(status.map(|status| status.end)),
                or_dash(row.behind_bytes),
                or_dash(row.silent_ms),
                role,
            ]);
        }
    }
    if args.json {
        return Ok(lines);
    }
    if cells.is_empty() {
        return Err(Failure::new("no broker elects its leader here")
            .remedy("`hotfire replicas` shows masters and slaves"));
    }
    let names = ["BROKER", "MEMBER", "ADDRESS", "STANDING", "END", "BEHIND", "SILENT MS", "ROLE"];
    Ok(table(&names, cells))
}

/// Fetches the replicas of one replica group. Fails if no replica responds.
async fn members(tool: &Tool, broker: &str) -> Result<(Vec<Found>, BTreeMap<u64, Row>), Failure> {
    let found = ask(tool, Some(broker)).await?;
    let rows = rows(&found);
    if rows.is_empty() {
        let causes = found.iter().filter_map(|(member, status)| {
            Some(format!("{}: {}", member.address, status.as_ref().err()?))
        });
        let causes: Vec<String> = causes.collect();
        let failure = Failure::new(format!("{broker} has no members that elect their leader"));
        return Err(if causes.is_empty() { failure } else { failure.because(causes.join("; ")) });
    }
    Ok((found, rows))
}

/// Returns the replica to send a request to: the leader, or else any reachable replica.
fn asked(rows: &BTreeMap<u64, Row>) -> Option<&Status> {
    let reachable = || rows.values().filter_map(|row| row.status.as_ref());
    reachable().find(|status| status.leads).or_else(|| reachable().next())
}

/// Transfers leadership to the requested follower, or else to the follower with the longest log.
pub(crate) async fn transfer(tool: &Tool, args: &GroupTransferArgs) -> Result<String, Failure> {
    let (_, rows) = members(tool, &args.name).await?;
    let followers = rows.iter().filter_map(|(number, row)| {
        let status = row.status.as_ref().filter(|status| !status.leads)?;
        (row.standing == Some(Standing::Member)).then_some((*number, status))
    });
    let wanted = followers.filter(|(number, _)| args.member.is_none_or(|wanted| wanted == *number));
    let furthest = wanted.max_by_key(|(_, status)| (status.epoch, status.end));
    let (number, status) = furthest.ok_or_else(|| {
        let who = args.member.map_or("nobody".to_owned(), name);
        Failure::new(format!("{who} is no member that follows and statuses"))
            .remedy(format!("see `hotfire group status {}`", args.name))
    })?;
    let promoted = tool.client.promote(&status.address).await;
    promoted.map_err(|error| tool.failed(format!("{} does not lead", name(number)), &error))?;
    let leads = |rows: &BTreeMap<u64, Row>| {
        rows.get(&number).and_then(|row| row.status.as_ref()).is_some_and(|status| status.leads)
    };
    if decided(tool, &args.name, leads, CHANGE_TIMEOUT).await {
        return Ok(format!("{} leads {}\n", name(number), args.name));
    }
    Err(Failure::new(format!("{} does not lead within {} s", name(number), CHANGE_TIMEOUT.as_secs()))
        .because("another one leads as long as it has messages that this one lacks"))
}

/// Polls the replica group until `condition` is true. Returns false on timeout.
async fn decided(
    tool: &Tool,
    broker: &str,
    condition: impl Fn(&BTreeMap<u64, Row>) -> bool,
    within: Duration,
) -> bool {
    let rounds = within.as_millis() / POLL_INTERVAL.as_millis();
    for _ in 0..rounds {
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
            .because("a member runs an older version, which would not understand it")
            .remedy("upgrade all members first"));
    }
    let member = asked(&rows).map(|status| status.address.clone()).unwrap_or_default();
    // Resubmit the change, because the replicas discard it if they cannot commit it within a few
    // seconds.
    for _ in 0..CHANGE_ATTEMPTS {
        let asked = tool.client.change_members(&member, &change).await;
        asked.map_err(|error| tool.failed("nothing was changed", &error))?;
        if decided(tool, broker, &is_done, CHANGE_TIMEOUT / CHANGE_ATTEMPTS).await {
            return Ok(());
        }
    }
    Err(Failure::new(format!("the members have not decided within {} s", CHANGE_TIMEOUT.as_secs()))
        .because("a majority of them must be there, and have copied what the leader holds")
        .remedy(format!("see `hotfire group status {broker}`, and give the command again")))
}

/// Adds a replica, or updates the address of an existing replica.
pub(crate) async fn add(tool: &Tool, args: &GroupAddArgs) -> Result<String, Failure> {
    let (number, address) = &args.member;
    let add =
        MemberChange::Add { number: *number, address: address.clone(), learner: args.learner };
    let is_added = |rows: &BTreeMap<u64, Row>| {
        rows.get(number).is_some_and(|row| row.address == *address && row.standing.is_some())
    };
    change(tool, &args.name, add, is_added).await?;
    let member = name(*number);
    let becomes = match args.learner {
        true => "replicas the log, and never counts",
        false => "replicas the log, and counts once it has all of it",
    };
    Ok(format!(
        "{member} {becomes}. Its dLegerPeers names all members, itself among them as {member}-{address}. \
         `hotfire group status {}` shows how far it is\n",
        args.name
    ))
}

/// Removes a replica from its replica group.
pub(crate) async fn remove(tool: &Tool, args: &GroupRemoveArgs) -> Result<String, Failure> {
    let (_, rows) = members(tool, &args.name).await?;
    if !rows.contains_key(&args.member) {
        return Err(Failure::new(format!("{} is no member of {}", name(args.member), args.name)));
    }
    let is_removed = |rows: &BTreeMap<u64, Row>| {
        asked(rows).is_some_and(|status| {
            status.leads
                && status.number != Some(args.member)
                && status.members.iter().all(|member| member.id != args.member)
        })
    };
    change(tool, &args.name, MemberChange::Remove { number: args.member }, is_removed).await?;
    Ok(format!("{} belongs to {} no more; stop it\n", name(args.member), args.name))
}

/// A plan for recovering a replica group that has permanently lost its quorum.
pub(crate) struct RecoveryPlan {
    /// The consequences of the plan, phrased to follow "This will".
    pub(crate) what: String,
    member: u64,
    address: String,
}

/// Selects the reachable replica with the longest log as the survivor, and describes the data loss.
pub(crate) async fn plan_recovery(tool: &Tool, args: &GroupAcceptLossArgs) -> Result<RecoveryPlan, Failure> {
    let (_, rows) = members(tool, &args.name).await?;
    let reachable = rows.iter().filter_map(|(number, row)| Some((*number, row.status.as_ref()?)));
    if let Some((leader, _)) =
        reachable.clone().find(|(_, status)| status.leads && status.trouble.is_none())
    {
        return Err(Failure::new("nothing is lost").because(format!(
            "{} leads {}, and a majority follows it",
            name(leader),
            args.name
        )));
    }
    let longest = reachable.clone().max_by_key(|(_, status)| (status.epoch, status.end));
    let (member, status) = longest.ok_or_else(|| Failure::new("no member statuses"))?;
    let others = rows.iter().filter(|(number, _)| **number != member).map(|(number, row)| {
        let at = row.status.as_ref().map_or("does not answer".to_owned(), |status| {
            format!("holds messages up to {}", grouped(status.end))
        });
        format!("{} {at}", name(*number))
    });
    let others = others.collect::<Vec<_>>().join(", ");
    let what = format!(
        "let {} go on alone with its messages, up to {}, as {}. What only others hold is lost, also where \
         it was acknowledged ({others}); they replica this one if they come back. Be sure that they are off: a \
         majority that lives where this machine cannot see it goes on, and what it takes is lost when they meet",
        name(member),
        grouped(status.end),
        args.name
    );
    Ok(RecoveryPlan { what, member, address: status.address.clone() })
}

/// Forces the surviving replica to become the leader without a quorum.
pub(crate) async fn accept_loss(
    tool: &Tool,
    args: &GroupAcceptLossArgs,
    loss: &RecoveryPlan,
) -> Result<String, Failure> {
    let asked = tool.client.change_members(&loss.address, &MemberChange::AcceptLoss).await;
    asked.map_err(|error| tool.failed("nothing was changed", &error))?;
    let leads = |rows: &BTreeMap<u64, Row>| {
        let status = rows.get(&loss.member).and_then(|row| row.status.as_ref());
        status.is_some_and(|status| status.leads && status.trouble.is_none())
    };
    if !decided(tool, &args.name, leads, CHANGE_TIMEOUT).await {
        return Err(Failure::new(format!("{} does not lead yet", name(loss.member)))
            .remedy(format!("see `hotfire group status {}`", args.name)));
    }
    Ok(format!(
        "{} takes messages for {}. Start the others, on new disks or their old ones: they count again once \
         they have copied it\n",
        name(loss.member),
        args.name
    ))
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
