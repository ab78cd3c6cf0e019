//! `hotfire tier`: shows the state of the backup and of tiered storage, and manages the histories in
//! the bucket.

use clap::{Args, Subcommand};
use hotfire_client::{ClientError, Master, TierReport};
use indicatif::HumanBytes;
use protocol::ResponseCode;
use text::grouped;
use tier::StoreId;

use super::common::admin::AdminSession;
use super::common::args::NameServers;
use super::common::tool::Tool;
use super::tier_check::{self, TierCheckArgs};
use crate::failure::Failure;
use crate::term::prompt::confirm;
use crate::term::table::table;
use crate::term::{escape, output};

/// Subcommands of `tier`.
#[derive(Debug, Subcommand)]
pub(crate) enum TierCommand {
    /// Write, list, read and delete a test object with a broker's settings. Exit code: 0 passed, 1
    /// failed, 2 invalid settings
    Check(TierCheckArgs),
    /// Show how much of each broker's log is backed up and packed
    Status(TierStatusArgs),
    /// Continue a fenced or new broker under a new store id, and keep the bucket's other history
    NewHistory(TierHistoryArgs),
    /// Delete another history of a broker from the bucket
    DeleteHistory(TierDeleteHistoryArgs),
}

/// Arguments of `tier new-history`, which `tier delete-history` shares.
#[derive(Debug, Args)]
pub(crate) struct TierHistoryArgs {
    #[command(flatten)]
    pub(crate) servers: NameServers,
    /// Broker name
    #[arg(value_name = "BROKER")]
    pub(crate) name: String,
    /// Skip the confirmation prompt
    #[arg(long)]
    pub(crate) yes: bool,
    /// Print the new status as a JSON object
    #[arg(long)]
    pub(crate) json: bool,
}

/// Arguments of `tier delete-history`.
#[derive(Debug, Args)]
pub(crate) struct TierDeleteHistoryArgs {
    #[command(flatten)]
    pub(crate) common: TierHistoryArgs,
    /// Store id of the history, as `tier status` lists it
    #[arg(value_name = "ID")]
    pub(crate) store_id: StoreId,
    /// Delete the history even if it was written within the last 24 hours
    #[arg(long)]
    pub(crate) force: bool,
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
pub(crate) async fn run(command: TierCommand) -> Result<(), Failure> {
    let session;
    let result = match &command {
        TierCommand::Check(args) => return tier_check::run(args).await,
        TierCommand::Status(args) => {
            session = AdminSession::start(&args.servers)?;
            status(&session, args).await
        }
        TierCommand::NewHistory(args) => {
            session = AdminSession::start(&args.servers)?;
            new_history(&session, args).await
        }
        TierCommand::DeleteHistory(args) => {
            session = AdminSession::start(&args.common.servers)?;
            delete_history(&session, args).await
        }
    };
    session.finish(result).await
}

async fn master_address(session: &AdminSession, name: &str) -> Result<String, Failure> {
    let master = session.masters(Some(name)).await?.pop();
    master.map(|master| master.address).ok_or_else(|| Failure::new(format!("{name} has no master")))
}

async fn new_history(session: &AdminSession, args: &TierHistoryArgs) -> Result<String, Failure> {
    let name = &args.name;
    let address = master_address(session, name).await?;
    let what = format!(
        "continue {name} without the messages that only the bucket's other history has, and reuse \
         their offsets"
    );
    confirm(&what, args.yes)?;
    let report = session.admin.start_tier_history(&address).await;
    let report =
        report.map_err(|error| session.tool.failed("failed to start a history", &error))?;
    let store = escape::line(report.store_id.as_deref().unwrap_or_default());
    let text = format!("{name} continues under store id {store}");
    Ok(output::result_line(args.json, &serde_json::json!(report), &text))
}

async fn delete_history(
    session: &AdminSession,
    args: &TierDeleteHistoryArgs,
) -> Result<String, Failure> {
    let TierHistoryArgs { name, yes, json, .. } = &args.common;
    let store = args.store_id.to_string();
    let address = master_address(session, name).await?;
    let what = format!(
        "permanently delete the history {store} of {name} from the bucket. Any broker whose `hotfire \
         tier status` shows that store id loses its backup and its tiered messages"
    );
    confirm(&what, *yes)?;
    let report = session.admin.delete_tier_history(&address, &store, args.force).await;
    let report =
        report.map_err(|error| session.tool.failed("failed to delete the history", &error))?;
    let text = format!("deleted the history {store} of {name}");
    Ok(output::result_line(*json, &serde_json::json!(report), &text))
}

/// Prints a warning if the bucket has a longer log than the replica at `address`, which is about to
/// lead. Returns the end of the backup, if it is known.
pub(crate) async fn warn_of_longer_backup(tool: &Tool, address: &str) -> Option<u64> {
    let report = match tool.client.admin().backup_end(address).await {
        Ok(report) => report,
        Err(ClientError::Refused { code: ResponseCode::REQUEST_CODE_NOT_SUPPORTED, .. }) => {
            return None;
        }
        Err(error) => {
            output::warn(&format!("failed to check whether a backup has a longer log: {error}"));
            return None;
        }
    };
    let end = report.backed_up_to?;
    if end > report.log_end {
        output::warn(&format!(
            "the backup in the bucket ends at offset {}, but the log of {address} ends at {}. The \
             bucket keeps the longer log; recover its messages with `hotfire store restore -c FILE \
             --store-id {} --data DIR`",
            grouped(end),
            grouped(report.log_end),
            report.store_id.unwrap_or_default()
        ));
    }
    Some(end)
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
                .remedy("see \"Failures\" in docs/operate/backup.md"))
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
    for TierReport { broker, other_histories, .. } in reports {
        for store in other_histories.iter().flatten() {
            text += &escape::line(&format!("{broker}: the bucket also keeps the history {store}"));
            text.push('\n');
        }
    }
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
