//! The procedure for a group that fails its messages: the counts of its retries, and its finding.

use hotfire_client::GroupChange;
use message::topic;
use protocol::RequestCode as Code;
use protocol::body::{DelayedList, RetryCounts};
use runtime::sometimes;
use serde_json::json;

use super::context::{Context, LONG_MS};
use super::messages::log_offset;
use super::pop::consumer::{Change, Consumer, Pop};
use super::session::{Session, Step, with};

/// The number of messages that await a retry.
const RETRIED: usize = 3;
/// Enough failures for the finding. Twice as many deliveries are still too few for the broker's counts
/// to decay, so no expected value depends on the timing.
const FAILURES: usize = 21;
/// The delay level of two hours, which outlasts the procedure.
const LAST_LEVEL: i32 = 18;

pub(super) async fn fail_messages(cx: &Context<'_>) -> Step {
    cx.create(1, &GroupChange::default()).await?;
    if cx.rng.chance(0.5) { fail_pulled(cx).await } else { fail_popped(cx).await }
}

async fn fail_pulled(cx: &Context<'_>) -> Step {
    let session = cx.session;
    let mut offsets = Vec::new();
    let bodies = Vec::from_iter((0..FAILURES).map(|number| format!("m{number}")));
    let mut bodies = Vec::from_iter(bodies.iter().map(String::as_str));
    for (index, body) in bodies.iter().enumerate() {
        // The last of the 16 retries has the last level, and only its failure makes a dead letter.
        let retries = if index < RETRIED { 15 } else { 16 };
        let send = with(session.send_request(body, &[]), json!({ "reconsumeTimes": retries }));
        offsets.push(log_offset(&session.ok(send).await?)?);
    }
    session.wait_for_messages(&session.name, FAILURES).await?;
    session.pulls(json!({}), &bodies).await?;
    for (index, offset) in offsets.into_iter().enumerate() {
        // The other messages become dead letters, which await no retry.
        let level = if index < RETRIED { LAST_LEVEL } else { -1 };
        session
            .query(Code::CONSUMER_SEND_MSG_BACK, json!({ "offset": offset, "delayLevel": level }))
            .await?;
    }
    // The delay index contains the retries once a later message is visible.
    cx.send("failed", &[]).await?;
    check_retries(session, RETRIED).await?;
    check_finding(session, true).await?;

    // After these deliveries, just under half have failed.
    bodies.push("failed");
    session.pulls(json!({}), &bodies).await?;
    check_finding(session, false).await?;

    let retries = topic::retry(&session.name);
    let listed =
        session.query(Code::LIST_DELAYED, json!({ "topic": retries, "maxNum": 9 })).await?;
    for retry in listed.decode(DelayedList::decode)?.messages {
        let recall = json!({ "topic": retries, "recallHandle": retry.recall_handle });
        session.query(Code::RECALL_MESSAGE, recall).await?;
    }
    cx.send("recalled", &[]).await?;
    sometimes!("admin: a failing pull group was reported");
    check_retries(session, 0).await
}

async fn fail_popped(cx: &Context<'_>) -> Step {
    let session = cx.session;
    let consumer =
        Consumer::Remoting { session: Box::new(session.connect_again().await?), is_ordered: false };
    let attempts = (FAILURES / RETRIED) as u32;
    for returned in 0..RETRIED {
        check_finding(session, false).await?;
        let body = format!("m{returned}");
        cx.send(&body, &[]).await?;
        for attempt in 1..=attempts {
            let delivery = consumer.expect(cx, Pop::ONE, (&body, attempt - 1)).await?;
            if attempt == 1 {
                check_retries(session, returned).await?;
            }
            let delay_ms = if attempt == attempts { LONG_MS } else { 0 };
            let retry = Change { keeps_handle: false, ..Change::to(delay_ms) };
            consumer.change(&delivery, retry, true).await?;
        }
    }
    check_retries(session, RETRIED).await?;
    sometimes!("admin: a failing POP group was reported");
    check_finding(session, true).await
}

/// Checks the count in the responses for the group and for all groups.
async fn check_retries(session: &Session, expected: usize) -> Step {
    for code in [Code::GET_CONSUME_STATS, Code::GET_BROKER_CONSUME_STATS] {
        let response = session.query(code, json!({ (RetryCounts::FIELD): true })).await?;
        let counts = response.decode(RetryCounts::decode)?;
        // A slow or corrupt disk makes the count unknown.
        let count =
            counts.of_topic(&session.name, &session.name).ok_or_else(|| response.interrupted())?;
        response.check("the number of messages that await a retry", count, expected as u64)?;
    }
    Ok(())
}

async fn check_finding(session: &Session, expected: bool) -> Step {
    session.has_group_finding(&session.name, "group-failing", expected).await
}
