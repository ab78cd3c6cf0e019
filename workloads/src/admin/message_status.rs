//! The procedure that follows messages with the lookup of `hotfire query` and the console.

use std::time::Duration;

use hotfire_client::lookup::{Found, Lookup, Reason, Search, Status, Term};
use hotfire_client::{Client, GroupChange, GroupRetryPolicy};
use protocol::RequestCode as Code;
use runtime::sometimes;
use serde_json::{Value, json};

use super::context::Context;
use super::messages::log_offset;
use super::session::{Failure, Step, with};

/// A delay that outlasts every run.
const DELAY: Duration = Duration::from_secs(365 * 24 * 3_600);

/// Brings messages with one key into different stages, and checks the report of each message.
pub(super) async fn follow_messages(cx: &Context<'_>) -> Step {
    let session = cx.session;
    let name = session.name.as_str();
    let retry_policy = Some(GroupRetryPolicy::customized(&[DELAY]));
    cx.create(1, &GroupChange { retry_policy, ..GroupChange::default() }).await?;
    let key = ("KEYS", name);
    let seconds = DELAY.as_secs().to_string();
    session.ok(session.send_request("delayed", &[key, ("TIMER_DELAY_SEC", &seconds)])).await?;
    // This message has used up the default of 16 retries.
    let exhausted = with(session.send_request("dead", &[key]), json!({ "reconsumeTimes": 16 }));
    let dead = session.ok(exhausted).await?;
    let failed = session.ok(session.send_request("failed", &[key])).await?;
    cx.send("done", &[key]).await?;
    session.pulls(json!({}), &["dead", "failed", "done"]).await?;
    for (sent, body) in [(&dead, "dead"), (&failed, "failed")] {
        let id = format!("{name}-{body}");
        let fields = json!({ "offset": log_offset(sent)?, "originMsgId": id, "delayLevel": 0 });
        session.query(Code::CONSUMER_SEND_MSG_BACK, fields).await?;
    }
    session.query(Code::UPDATE_CONSUMER_OFFSET, json!({ "commitOffset": 3 })).await?;
    cx.send("new", &[key]).await?;

    let mut pending = Vec::new();
    for topic in [name.to_owned(), message::topic::retry(name)] {
        let list =
            session.query(Code::LIST_DELAYED, json!({ "topic": topic, "maxNum": 1 })).await?;
        list.has("/messages/0/topic", topic)?;
        pending.push(list.at("/messages/0")?);
    }
    let retrying = json!(["failed", "available", "retrying", pending[1]["dueMs"]]);
    let expected = [
        json!(["delayed", "delayed", null, null]),
        json!(["dead", "available", "deadLettered", null]),
        retrying.clone(),
        json!(["done", "available", "consumed", null]),
        json!(["new", "available", "pending", null]),
    ];
    cx.check("the lookup by key", look_up(cx, Term::Key(name)).await?, expected)?;
    let id = cx.pick(&[format!("{name}-failed"), failed.field("msgId")?.to_owned()]);
    cx.check("the lookup by ID", look_up(cx, Term::IdOrKey(&id)).await?, [retrying])?;
    session
        .query(Code::INVOKE_BROKER_TO_RESET_OFFSET, json!({ "timestamp": 0, "offset": 4 }))
        .await?;
    let after_reset = look_up(cx, Term::Key(name)).await?;
    let statuses = Vec::from_iter(after_reset.iter().skip(3).map(|summary| summary[2].clone()));
    cx.check("the statuses after a reset", statuses, ["consumed", "skipped"])?;

    for message in pending {
        let fields = json!({ "topic": message["topic"], "recallHandle": message["recallHandle"] });
        session.query(Code::RECALL_MESSAGE, fields).await?;
    }
    sometimes!("admin: a lookup reported each stage of a message");
    Ok(())
}

/// Returns the matches on the procedure's broker in log order. A search with a failed query has no result.
pub(super) async fn search_completely(
    cx: &Context<'_>,
    client: &Client,
    search: &Search<'_>,
) -> Step<Vec<Found>> {
    let mut matches = Lookup::new(client, vec![cx.master()]).search(search).await;
    if !matches.missed.is_empty() || matches.lacks_staged {
        return Err(Failure::Interrupted("the search is incomplete".to_owned()));
    }
    matches.found.sort_by_key(|found| found.record.physical_offset);
    Ok(matches.found)
}

/// Returns the body, the state, the group's status and the next retry of each match, in log order.
async fn look_up(cx: &Context<'_>, term: Term<'_>) -> Step<Vec<Value>> {
    let session = cx.session;
    let lookup = Lookup::new(cx.client, vec![cx.master()]);
    let search = Search::new(term, cx.pick(&[None, Some(session.name.as_str())]));
    let mut summaries = Vec::new();
    for found in &search_completely(cx, cx.client, &search).await? {
        let report = lookup.explain(found).await;
        let group = report.groups.iter().find(|group| group.group == session.name);
        let status = group.map(|group| &group.status);
        let has_failed =
            matches!(status, Some(Status::Unknown { reason: Reason::Failed(_) | Reason::Denied }));
        if has_failed || !report.gaps.is_empty() {
            return Err(Failure::Interrupted("the report is incomplete".to_owned()));
        }
        let body = String::from_utf8_lossy(&found.record.message.body);
        let state = json!(report.state);
        let status = json!(status);
        summaries.push(json!([body, state["state"], status["status"], status["nextRetryMs"]]));
    }
    Ok(summaries)
}
