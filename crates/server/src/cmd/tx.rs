//! `hotfire tx`: inspects, commits and rolls back pending transactions.

use clap::{Args, Subcommand};
use hotfire_client::{ClientError, TransactionState};
use protocol::ResponseCode;
use protocol::body::UndecidedTransaction;
use serde_json::json;
use text::{preview, utc};

use super::common::admin::AdminSession;
use super::common::args::NameServers;
use super::common::tool::Tool;
use crate::failure::Failure;
use crate::term::output;
use crate::term::table::table;

/// The maximum number of characters of a key or group name shown in the table.
const SHOWN_MAX: usize = 40;

/// Subcommands of `tx`.
#[derive(Debug, Subcommand)]
pub(crate) enum TxCommand {
    /// List pending transactions with their age, producer group and check count, oldest first
    #[command(visible_alias = "ls")]
    List(TxListArgs),
    /// Show a pending transaction
    #[command(visible_alias = "describe")]
    Show(TxShowArgs),
    /// Commit pending transactions on behalf of their producers, which delivers the messages
    Commit(TxIdsArgs),
    /// Roll back pending transactions on behalf of their producers, which discards the messages
    Rollback(TxIdsArgs),
    /// Resume checks for transactions that were moved to TRANS_CHECK_MAX_TIME_TOPIC, identified by
    /// offsetMsgId
    Resume(TxIdsArgs),
}

/// Arguments of `tx list`.
#[derive(Debug, Args)]
pub(crate) struct TxListArgs {
    #[command(flatten)]
    pub(crate) servers: NameServers,
    /// List only the transactions of this producer group
    #[arg(short, long)]
    pub(crate) group: Option<String>,
    /// List at most this many transactions
    #[arg(long, value_name = "COUNT", default_value_t = 32,
          value_parser = clap::value_parser!(u32).range(1..=1000))]
    pub(crate) max: u32,
    /// Print one JSON object per transaction
    #[arg(long)]
    pub(crate) json: bool,
}

/// Arguments of `tx show`.
#[derive(Debug, Args)]
pub(crate) struct TxShowArgs {
    #[command(flatten)]
    pub(crate) servers: NameServers,
    /// Message ID of the transaction
    #[arg(value_name = "ID")]
    pub(crate) id: String,
    /// Print the result as a JSON object
    #[arg(long)]
    pub(crate) json: bool,
}

/// Arguments of `tx commit`, `tx rollback` and `tx resume`.
#[derive(Debug, Args)]
pub(crate) struct TxIdsArgs {
    #[command(flatten)]
    pub(crate) servers: NameServers,
    /// Message IDs of the transactions
    #[arg(value_name = "ID", required = true)]
    pub(crate) ids: Vec<String>,
    /// Print one JSON object per transaction
    #[arg(long)]
    pub(crate) json: bool,
}

/// Runs a `tx` subcommand.
pub(crate) async fn run(command: TxCommand) -> Result<(), Failure> {
    let servers = match &command {
        TxCommand::List(args) => &args.servers,
        TxCommand::Show(args) => &args.servers,
        TxCommand::Commit(args) | TxCommand::Rollback(args) | TxCommand::Resume(args) => {
            &args.servers
        }
    };
    let tool = Tool::start(servers.namesrv.clone())?;
    let result = match &command {
        TxCommand::List(args) => list(&tool, args).await,
        TxCommand::Show(args) => show(&tool, &args.id, args.json).await,
        TxCommand::Commit(args) => end_transactions(&tool, args, TransactionState::Commit).await,
        TxCommand::Rollback(args) => {
            end_transactions(&tool, args, TransactionState::RollBack).await
        }
        TxCommand::Resume(args) => resume(&tool, args).await,
    };
    AdminSession::finish_routed(tool, result).await
}

/// A broker name and a transaction that is pending on that broker.
type Pending = (String, UndecidedTransaction);

async fn fetch(
    tool: &Tool,
    group: Option<&str>,
    id: Option<&str>,
    max: u32,
) -> Result<Vec<Pending>, Failure> {
    let lists = tool.client.undecided(group, id, max).await;
    let lists =
        lists.map_err(|error| tool.failed("failed to list the pending transactions", &error))?;
    let is_partial = lists
        .iter()
        .any(|(_, list)| (list.transactions.len() as u64) < list.total.min(u64::from(max)));
    if is_partial && group.is_none() && id.is_none() {
        output::warn(
            "some transactions are not listed, because the account may not read their topics or they have just ended",
        );
    }
    let all = lists.into_iter().flat_map(|(broker, list)| {
        list.transactions.into_iter().map(move |transaction| (broker.clone(), transaction))
    });
    let mut all: Vec<Pending> = all.collect();
    all.sort_by_key(|(_, transaction)| transaction.stored_ms);
    all.truncate(max as usize);
    Ok(all)
}

async fn list(tool: &Tool, args: &TxListArgs) -> Result<String, Failure> {
    let found = fetch(tool, args.group.as_deref(), None, args.max).await?;
    output::note_limit(found.len(), args.max);
    // Brokers keep no list of producer groups, so a mistyped name cannot be detected.
    if let Some(group) = args.group.as_ref().filter(|_| found.is_empty())
        && !fetch(tool, None, None, 1).await?.is_empty()
    {
        output::status(&format!("{group} has no pending transactions, but other groups do"));
    }
    if args.json {
        return Ok(found.iter().map(as_json).collect());
    }
    let now_ms = tool.runtime.clock.now_ms();
    let rows = found.iter().map(|(broker, transaction)| {
        let keys = transaction.keys.as_deref().unwrap_or("-");
        vec![
            age(now_ms.saturating_sub(transaction.stored_ms)),
            transaction.checks.to_string(),
            preview(transaction.producer_group.as_bytes(), SHOWN_MAX),
            transaction.topic.clone(),
            broker.clone(),
            preview(keys.as_bytes(), SHOWN_MAX),
            transaction.msg_id.clone(),
        ]
    });
    Ok(table(&["AGE", "CHECKS", "GROUP", "TOPIC", "BROKER", "KEYS", "ID"], rows))
}

async fn show(tool: &Tool, id: &str, is_json: bool) -> Result<String, Failure> {
    let found = find(tool, id).await?;
    if is_json {
        return Ok(as_json(&found));
    }
    let (broker, transaction) = found;
    let lines = [
        ("id", transaction.msg_id),
        ("topic", format!("{}, queue {}", transaction.topic, transaction.queue_id)),
        ("producer group", transaction.producer_group),
        ("stored", utc(transaction.stored_ms)),
        ("checks", transaction.checks.to_string()),
        ("keys", transaction.keys.unwrap_or_else(|| "-".into())),
        ("body", format!("{} bytes", transaction.body_len)),
        ("broker", broker),
        ("log offset", transaction.physical_offset.to_string()),
    ];
    Ok(lines
        .map(|(name, value)| format!("{name:15} {}\n", preview(value.as_bytes(), 200)))
        .concat())
}

async fn find(tool: &Tool, id: &str) -> Result<Pending, Failure> {
    let mut found = fetch(tool, None, Some(id), 1).await?;
    found.pop().ok_or_else(|| {
        Failure::new(format!("no pending transaction has the ID {id}"))
            .because("it may have been committed, rolled back, or set aside after its last check or by retention")
            .remedy("list pending transactions with `hotfire tx list`, or see `hotfire tx resume --help`")
    })
}

/// Commits or rolls back transactions on behalf of their producers.
async fn end_transactions(
    tool: &Tool,
    args: &TxIdsArgs,
    state: TransactionState,
) -> Result<String, Failure> {
    let (verb, done) = match state {
        TransactionState::Commit => ("commit", "committed"),
        _ => ("roll back", "rolled back"),
    };
    let mut discarded = 0;
    for id in &args.ids {
        let (broker, transaction) = find(tool, id).await?;
        let decided = tool.client.decide(&broker, &transaction, state).await;
        let decided =
            decided.map_err(|error| tool.failed(format!("failed to {verb} {id}"), &error))?;
        discarded += usize::from(decided && state != TransactionState::Commit);
        let result = if decided { done } else { "already ended" };
        let text = match decided {
            true => format!("{done} {id}"),
            false => format!("{id} was already committed or rolled back by its producer"),
        };
        let object = json!({ "id": id, "result": result });
        // Print each result immediately, because the next transaction may fail.
        output::write(output::result_line(args.json, &object, &text).as_bytes())?;
    }
    if discarded > 0 {
        let noun = if discarded == 1 { "message" } else { "messages" };
        output::status(&format!("discarded {discarded} {noun}"));
    }
    Ok(String::new())
}

async fn resume(tool: &Tool, args: &TxIdsArgs) -> Result<String, Failure> {
    for id in &args.ids {
        tool.client.resume_transaction(id).await.map_err(|error| {
            let failure = tool.failed(format!("failed to resume checks for {id}"), &error);
            if matches!(error, ClientError::Refused { code: ResponseCode::SLAVE_NOT_AVAILABLE, .. })
            {
                return failure.remedy(
                    "start the slave, and repeat the command only if `hotfire tx list` lacks the \
                     transaction, because each run stores another copy",
                );
            }
            failure.or_remedy(
                "use the message's offsetMsgId in TRANS_CHECK_MAX_TIME_TOPIC: \
                 hotfire consume --topic TRANS_CHECK_MAX_TIME_TOPIC --from first --json",
            )
        })?;
        let (object, text) = (json!({ "id": id, "result": "resumed" }), format!("resumed {id}"));
        output::write(output::result_line(args.json, &object, &text).as_bytes())?;
    }
    Ok(String::new())
}

fn as_json((broker, transaction): &Pending) -> String {
    json!({
        "broker": broker,
        "messageId": transaction.msg_id,
        "topic": transaction.topic,
        "queue": transaction.queue_id,
        "producerGroup": transaction.producer_group,
        "storedMs": transaction.stored_ms,
        "checks": transaction.checks,
        "keys": transaction.keys,
        "bodyBytes": transaction.body_len,
        "logOffset": transaction.physical_offset,
    })
    .to_string()
        + "\n"
}

/// Formats a duration using its two largest units, such as `1h01m`.
fn age(ms: u64) -> String {
    let seconds = ms / 1_000;
    match seconds {
        0..60 => format!("{seconds}s"),
        60..3_600 => format!("{}m{:02}s", seconds / 60, seconds % 60),
        3_600..86_400 => format!("{}h{:02}m", seconds / 3_600, seconds / 60 % 60),
        _ => format!("{}d{:02}h", seconds / 86_400, seconds / 3_600 % 24),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_age_has_two_units() {
        let ages = [59_999, 61_000, 3_660_000, 90_000_000].map(age);
        assert_eq!(ages, ["59s", "1m01s", "1h01m", "1d01h"]);
    }
}
