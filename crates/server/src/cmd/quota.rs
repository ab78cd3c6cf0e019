//! `hotfire quota`: limits the traffic of topics, accounts and groups on every broker name.

use clap::{ArgGroup, Args, Subcommand};
use hotfire_client::plan::{BrokerState, Current, Kind, Planner};
use hotfire_client::{Master, Quota, QuotaKind, distinct_quotas};
use serde_json::json;

use super::common::admin::AdminSession;
use super::common::args::NameServers;
use super::common::planning::Review;
use crate::failure::Failure;
use crate::term::table::table;
use crate::term::{escape, output};

/// Subcommands of `quota`.
#[derive(Debug, Subcommand)]
pub(crate) enum QuotaCommand {
    /// List the quotas of all brokers
    #[command(visible_alias = "ls")]
    List(QuotaListArgs),
    /// Create a quota on every broker, or replace all limits of an existing quota
    Set(QuotaSetArgs),
    /// Delete a quota from every broker
    Delete(QuotaSelection),
}

/// Arguments of `quota list`.
#[derive(Debug, Args)]
pub(crate) struct QuotaListArgs {
    #[command(flatten)]
    servers: NameServers,
    /// Print one JSON object per quota
    #[arg(long)]
    json: bool,
}

/// Arguments that select a single quota.
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("tenant").required(true))]
pub(crate) struct QuotaSelection {
    #[command(flatten)]
    servers: NameServers,
    /// Select the quota of this topic, or with * the default for each user topic
    #[arg(short, long, value_name = "TOPIC", group = "tenant")]
    topic: Option<String>,
    /// Select the quota of this account, or with * the default for each account
    #[arg(long, value_name = "ACCOUNT", group = "tenant")]
    account: Option<String>,
    /// Select the quota of this consumer or producer group, or with * the default for each group
    #[arg(short, long, value_name = "GROUP", group = "tenant")]
    group: Option<String>,
    /// Show the changes and their losses without applying them
    #[arg(long)]
    dry_run: bool,
    /// Skip the prompt with which a terminal confirms the removal of a limit
    #[arg(long)]
    yes: bool,
    /// Print the result as a JSON object
    #[arg(long)]
    json: bool,
}

/// Arguments of `quota set`.
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("limits").required(true).multiple(true))]
pub(crate) struct QuotaSetArgs {
    #[command(flatten)]
    selection: QuotaSelection,
    /// Limit the sent messages per second and broker name
    #[arg(long, value_name = "N", group = "limits")]
    send_messages: Option<u64>,
    /// Limit the sent bytes per second and broker name, such as 500000 or 10MiB
    #[arg(long, value_name = "N", group = "limits", value_parser = bytes)]
    send_bytes: Option<u64>,
    /// Limit the read bytes per second and broker name, such as 500000 or 10MiB
    #[arg(long, value_name = "N", group = "limits", value_parser = bytes)]
    read_bytes: Option<u64>,
}

/// Parses a number of bytes with an optional unit.
pub(super) fn bytes(text: &str) -> Result<u64, String> {
    const UNITS: [(&str, u64); 6] = [
        ("kib", 1 << 10),
        ("mib", 1 << 20),
        ("gib", 1 << 30),
        ("kb", 1_000),
        ("mb", 1_000_000),
        ("gb", 1_000_000_000),
    ];
    let text = text.trim().to_ascii_lowercase();
    let with_unit = |(unit, factor): (&str, u64)| Some((text.strip_suffix(unit)?, factor));
    let (digits, factor) = UNITS.into_iter().find_map(with_unit).unwrap_or((&text, 1));
    let number = digits.trim().parse::<u64>().ok().and_then(|number| number.checked_mul(factor));
    number.ok_or_else(|| {
        "expected a whole number, optionally with kB, MB, GB, KiB, MiB or GiB".to_owned()
    })
}

impl QuotaSelection {
    /// Returns the selected quota, without limits.
    fn quota(&self) -> Quota {
        match (&self.topic, &self.account) {
            (Some(name), _) => Quota::new(QuotaKind::Topic, name),
            (_, Some(name)) => Quota::new(QuotaKind::Account, name),
            _ => Quota::new(QuotaKind::Group, self.group.clone().unwrap_or_default()),
        }
    }

    /// Executes a change, and reports it unless no broker has changed.
    async fn execute(
        &self,
        session: &AdminSession,
        planner: Planner<'_>,
        quota: &Quota,
        summary: &str,
    ) -> Result<String, Failure> {
        let plan = planner.finish(&session.admin).await;
        let review =
            Review { dry_run: self.dry_run, yes: self.yes, json: self.json, question: None };
        let completed = review.run(session, &plan).await?;
        let brokers = Vec::from_iter(completed.iter().map(|step| step.target.name.as_str()));
        Ok(match (brokers.is_empty(), self.json) {
            (true, _) => String::new(),
            (_, true) => as_json(quota, &brokers),
            _ => format!("{}\n", escape::line(&format!("{summary} on {}", brokers.join(", ")))),
        })
    }
}

/// Runs a `quota` subcommand.
pub(crate) async fn run(command: QuotaCommand) -> Result<(), Failure> {
    let session = AdminSession::start(match &command {
        QuotaCommand::List(args) => &args.servers,
        QuotaCommand::Set(args) => &args.selection.servers,
        QuotaCommand::Delete(args) => &args.servers,
    })?;
    let result = match &command {
        QuotaCommand::List(args) => list(&session, args).await,
        QuotaCommand::Set(args) => set(&session, args).await,
        QuotaCommand::Delete(args) => delete(&session, args).await,
    };
    session.finish(result).await
}

fn as_json(quota: &Quota, brokers: &[&str]) -> String {
    let object = json!({
        "kind": quota.kind.name(),
        "name": quota.name,
        "sendMessages": quota.send_messages,
        "sendBytes": quota.send_bytes,
        "readBytes": quota.read_bytes,
        "brokers": brokers,
    });
    format!("{object}\n")
}

/// Returns the quotas of the brokers that respond, and records the other brokers.
async fn fetch(session: &AdminSession) -> Result<Vec<(Master, Vec<Quota>)>, Failure> {
    let read = |master: Master| async move { session.admin.quotas_at(&master.address).await };
    let outcome = session.known(None).await?.on_masters(read).await;
    session.record_missed(&outcome.missed);
    if outcome.reached.is_empty() {
        session.check_complete()?;
    }
    Ok(outcome.reached)
}

/// Lists each quota once, or once per variant if the brokers disagree.
async fn list(session: &AdminSession, args: &QuotaListArgs) -> Result<String, Failure> {
    let lists = fetch(session).await?;
    let quotas = distinct_quotas(&lists).into_iter();
    if args.json {
        return Ok(quotas.map(|(quota, brokers)| as_json(quota, &brokers)).collect());
    }
    let rows = quotas.map(|(quota, brokers)| {
        let limits = [quota.send_messages, quota.send_bytes, quota.read_bytes];
        let mut row = vec![quota.kind.name().to_owned(), quota.name.clone()];
        row.extend(limits.map(|limit| limit.map_or("-".to_owned(), text::grouped)));
        let is_everywhere = brokers.len() == lists.len() && session.is_complete();
        row.push(if is_everywhere { "all".to_owned() } else { brokers.join(", ") });
        row
    });
    let headings = ["KIND", "NAME", "SEND MESSAGES/S", "SEND BYTES/S", "READ BYTES/S", "BROKERS"];
    Ok(table(&headings, rows))
}

async fn set(session: &AdminSession, args: &QuotaSetArgs) -> Result<String, Failure> {
    let mut quota = args.selection.quota();
    (quota.send_messages, quota.send_bytes) = (args.send_messages, args.send_bytes);
    quota.read_bytes = args.read_bytes;
    let subject = quota.subject();
    quota.validate().map_err(|cause| {
        Failure::new(format!("the quota of {subject} is invalid")).because(cause).usage_error()
    })?;
    super::common::quota_account::warn_if_missing(&session.admin, &quota).await;
    let mut current = Current::default();
    for master in session.reachable_masters(None).await? {
        let name = &master.name;
        let state = match BrokerState::read(&session.admin, master.clone(), &[Kind::Quota]).await {
            // An account may be permitted to set quotas but not to list them.
            Err(error) if error.is_denied() => {
                output::warn(&format!(
                    "failed to read the quotas of {name}, so the replaced limits are unknown"
                ));
                Ok(BrokerState::new(master.clone()))
            }
            state => state,
        };
        current.brokers.extend(session.or_skip(name, state)?);
    }
    let mut planner = Planner::rewriting(&current);
    planner.put_quota(&quota);
    let summary = format!("set the quota of {subject} to {}", quota.describe_limits());
    args.selection.execute(session, planner, &quota, &summary).await
}

async fn delete(session: &AdminSession, args: &QuotaSelection) -> Result<String, Failure> {
    let quota = args.quota();
    let subject = quota.subject();
    let masters = session.available_masters().await?;
    let mut current = Current::default();
    current.read_brokers(&session.admin, &masters, &[Kind::Quota]).await;
    session.record_missed(&current.missed);
    if current.missed.iter().any(|missed| missed.error.is_denied()) {
        session.check_complete()?;
    }
    if !current.has_quota(quota.kind, &quota.name) && session.is_complete() {
        return Err(Failure::new(format!("{subject} has no quota"))
            .remedy("list the quotas with `hotfire quota list`"));
    }
    let mut planner = Planner::rewriting(&current);
    planner.delete_quota(quota.kind, &quota.name);
    args.execute(session, planner, &quota, &format!("deleted the quota of {subject}")).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn byte_limits_accept_binary_and_decimal_units() {
        assert_eq!(["7", "2KiB", " 10 mib"].map(bytes), [Ok(7), Ok(2_048), Ok(10 << 20)]);
        assert_eq!(["2kB", "1MB"].map(bytes), [Ok(2_000), Ok(1_000_000)]);
        for text in ["", "MiB", "-1", "1.5GiB", "10M", "99999999999999GiB"] {
            assert!(bytes(text).is_err(), "{text}");
        }
    }
}
