//! The procedure that shortens a topic's retention without a confirmation.

use hotfire_client::GroupChange;
use protocol::retention::{APPLIES_AT, CONFIRMED, CONSUMED_MESSAGES, MESSAGES, PREVIEW};
use protocol::{RequestCode as Code, ResponseCode as Status};
use runtime::sometimes;
use serde_json::json;

use super::context::{Context, at_most};
use super::session::{Response, Session, Step, request};

const RETENTION: &str = "1s";
const RETENTION_MS: u64 = 1_000;
/// The time in which a leader would apply the retention, in ms.
const EXPIRY_MS: u64 = 2_500;

/// Checks the preview, that the change waits and deletes nothing, and that either remedy ends it.
pub(super) async fn shorten_retention(cx: &Context<'_>) -> Step {
    let session = cx.session;
    cx.create(1, &GroupChange::default()).await?;
    for body in ["consumed", "a", "b"] {
        cx.send(body, &[]).await?;
    }
    // After a lost tail, the broker trusts a commit only after a pull at a valid offset.
    session.ok(session.pull_request(json!({ "queueOffset": 0 }))).await?;
    session.query(Code::UPDATE_CONSUMER_OFFSET, json!({ "commitOffset": 1 })).await?;
    session.sleep(at_most(RETENTION_MS)).await;
    let preview = preview(session).await?;
    let counts = [MESSAGES, CONSUMED_MESSAGES].map(|field| preview.number(field).ok());
    // A count can time out, and the store times are in the future after a clock has stepped back.
    if counts.into_iter().sum::<Option<u64>>() < Some(3) {
        return Err(preview.interrupted());
    }
    preview.check("the unconsumed and the consumed messages", counts, [Some(2), Some(1)])?;

    set_retention(session, RETENTION, false).await?;
    session.sleep(EXPIRY_MS).await;
    check_pending(session, true).await?;
    session.pulls(json!({ "queueOffset": 1 }), &["a", "b"]).await?;
    if cx.rng.chance(0.5) {
        set_retention(session, RETENTION, true).await?;
        check_pending(session, false).await?;
    }
    set_retention(session, "-1", false).await?;
    check_pending(session, false).await?;
    sometimes!("admin: a shorter retention waited for a confirmation");

    let preview_default = |hours| request(Code::GET_BROKER_CONFIG, json!({ PREVIEW: hours }));
    session.ok(preview_default("1000000")).await?.has_field(MESSAGES, 0)?;
    session.rejects(preview_default("0"), Status::SYSTEM_ERROR).await
}

async fn preview(session: &Session) -> Step<Response> {
    session.query(Code::GET_TOPIC_CONFIG, json!({ PREVIEW: RETENTION })).await
}

async fn set_retention(session: &Session, value: &str, is_confirmed: bool) -> Step<Response> {
    let fields = json!({ "attributes": format!("+reserve.time={value}"), CONFIRMED: is_confirmed });
    session.ok(session.topic_request(fields)).await
}

/// Checks whether the preview and the broker's findings report a postponed retention.
async fn check_pending(session: &Session, expected: bool) -> Step {
    let preview = preview(session).await?;
    preview.check("the presence of a hold", preview.field(APPLIES_AT).is_ok(), expected)?;
    let command = format!("topic update {} ", session.name);
    session.has_broker_finding("retention-pending", ("fix", &command), expected).await
}
