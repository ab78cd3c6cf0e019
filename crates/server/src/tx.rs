//! `hotfire tx`: inspects, commits and rolls back pending transactions.

use hotfire_client::TransactionState;
use protocol::body::UndecidedTransaction;
use serde_json::json;

use crate::cli::{TxCommand, TxListArgs};
use crate::failure::Failure;
use crate::output;
use crate::table::table;
use crate::tool::Tool;
use text::{preview, utc};

/// The maximum number of characters of a key or group name shown in the table.
const SHOWN_MAX: usize = 40;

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
        TxCommand::Commit(args) => decide(&tool, &args.ids, TransactionState::Commit).await,
        TxCommand::Rollback(args) => decide(&tool, &args.ids, TransactionState::RollBack).await,
        TxCommand::Resume(args) => resume(&tool, &args.ids).await,
    };
    tool.client.shutdown().await;
    output::write(result?.as_bytes()).map(drop)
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
    let lists = lists
        .map_err(|error| tool.failed("cannot tell which transactions are undecided", &error))?;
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
    let found = one(tool, id).await?;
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

async fn one(tool: &Tool, id: &str) -> Result<Pending, Failure> {
    let mut found = fetch(tool, None, Some(id), 1).await?;
    found.pop().ok_or_else(|| {
        Failure::new(format!("{id}: no undecided transaction has this id"))
            .because("it was decided, or set aside after the last question to its producers")
            .remedy("see what waits: hotfire tx list")
    })
}

async fn decide(tool: &Tool, ids: &[String], state: TransactionState) -> Result<String, Failure> {
    let done = if state == TransactionState::Commit { "committed" } else { "rolled back" };
    for id in ids {
        let (broker, transaction) = one(tool, id).await?;
        let decided = tool.client.decide(&broker, &transaction, state).await;
        let decided =
            decided.map_err(|error| Failure::from_error(format!("{id} was not {done}"), &error))?;
        let told = if decided { done } else { "was decided by its producer meanwhile" };
        // Print each result immediately, because the next transaction may fail.
        output::write(format!("{told} {id}\n").as_bytes())?;
    }
    Ok(String::new())
}

async fn resume(tool: &Tool, ids: &[String]) -> Result<String, Failure> {
    for id in ids {
        tool.client.resume_transaction(id).await.map_err(|error| {
            Failure::from_error(format!("{id} is not checked again"), &error).remedy(
                "give the offsetMsgId that it has in TRANS_CHECK_MAX_TIME_TOPIC: \
                 hotfire consume --topic TRANS_CHECK_MAX_TIME_TOPIC --from first --json",
            )
        })?;
        output::write(format!("checked again {id}\n").as_bytes())?;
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
