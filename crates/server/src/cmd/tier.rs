//! `hotfire tier`: shows the state of the backup and of tiered storage.

use clap::{Args, Subcommand};
use hotfire_client::{Master, TierReport};
use indicatif::HumanBytes;
use text::grouped;

use super::common::admin::AdminSession;
use super::common::args::NameServers;
use crate::failure::Failure;
use crate::term::escape;
use crate::term::table::table;

/// Subcommands of `tier`.
#[derive(Debug, Subcommand)]
pub(crate) enum TierCommand {
    /// Show how much of each broker's log is backed up and packed
    Status(TierStatusArgs),
}

/// Arguments of `tier status`.
#[derive(Debug, Args)]
pub(crate) struct TierStatusArgs {
    #[command(flatten)]
    pub(crate) servers: NameServers,
    /// Broker name to show [default: all]
    #[arg(value_name = "BROKER")]
    pub(crate) name: Option<String>,
    /// List the bucket, and report missing objects with exit code 1
    #[arg(long)]
    pub(crate) verify: bool,
    /// Print one JSON object per broker name
    #[arg(long)]
    pub(crate) json: bool,
}

/// Runs a `tier` subcommand.
pub(crate) async fn run(TierCommand::Status(args): TierCommand) -> Result<(), Failure> {
    let session = AdminSession::start(&args.servers)?;
    let result = status(&session, &args).await;
    session.finish(result).await
}

async fn status(session: &AdminSession, args: &TierStatusArgs) -> Result<String, Failure> {
    let request = |master: Master| async move {
        session.admin.tier_status(&master.address, args.verify).await
    };
    let outcome = session.known(args.name.as_deref()).await?.on_masters(request).await;
    session.record_missed(&outcome.missed);
    let reports: Vec<TierReport> = outcome.reached.into_iter().map(|(_, it)| it).collect();
    for report in reports.iter().filter(|_| args.verify) {
        session.or_miss(check_verified(report));
    }
    Ok(match args.json {
        true => reports.iter().map(|it| format!("{}\n", serde_json::json!(it))).collect(),
        false => render(&reports),
    })
}

fn check_verified(report: &TierReport) -> Result<(), Failure> {
    let broker = &report.broker;
    match report.missing_count {
        Some(count @ 1..) => {
            Err(Failure::new(format!("the bucket lacks {count} of {broker}'s objects"))
                .remedy("see \"Failures\" in docs/tiered-storage.md"))
        }
        _ if report.url.is_some() && report.backed_up_to.is_none() => {
            Err(Failure::new(format!("the leader of {broker} has no complete backup to verify")))
        }
        _ => Ok(()),
    }
}

fn render(reports: &[TierReport]) -> String {
    let or_dash = |text: Option<String>| text.unwrap_or_else(|| "-".to_owned());
    let rows = reports.iter().map(|report| {
        let state = match (&report.url, &report.error, report.backed_up_to) {
            (None, ..) => "tierUrl is not set",
            (_, Some(error), _) => error,
            (_, None, None) => "starting the backup",
            (_, None, Some(_)) => "ok",
        };
        vec![
            report.broker.clone(),
            or_dash(report.store_id.clone()),
            grouped(report.log_start),
            grouped(report.log_end),
            or_dash(report.backed_up_to.map(grouped)),
            or_dash(report.packed_to.map(grouped)),
            or_dash(report.bytes.map(|bytes| HumanBytes(bytes).to_string())),
            state.to_owned(),
        ]
    });
    let headings = [
        "BROKER",
        "STORE ID",
        "LOG START",
        "LOG END",
        "BACKED UP TO",
        "PACKED TO",
        "SIZE",
        "STATE",
    ];
    let mut text = table(&headings, rows);
    for TierReport { broker, missing, missing_count, .. } in reports {
        let Some(missing) = missing else { continue };
        let mut lines: Vec<String> = missing.iter().map(|url| format!("missing {url}")).collect();
        match missing_count.unwrap_or(0).saturating_sub(missing.len() as u64) {
            0 if missing.is_empty() => lines.push("no objects are missing".to_owned()),
            0 => {}
            more => lines.push(format!("{} more objects are missing", grouped(more))),
        }
        text.extend(lines.iter().map(|line| escape::line(&format!("{broker}: {line}")) + "\n"));
    }
    text
}
