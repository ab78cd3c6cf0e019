//! The procedure that deletes a topic with pending messages and leases, and creates it again.

use hotfire_client::{ConsumeMode, GroupChange};
use protocol::{RemotingCommand, RequestCode as Code, ResponseCode as Status};
use runtime::sometimes;
use serde_json::json;

use super::context::{Context, at_most};
use super::http::fetch;
use super::messages::log_offset;
use super::pop::consumer::{Consumer, Pop, summary};
use super::session::{Session, Step, with};

/// The delay of the delayed messages, in ms. It is also that of the first delay level.
const DELAY_MS: u64 = 1_000;

/// Checks that the new topic inherits no message, offset, lease or request mode, and that its own
/// transactions work, also after their queue is removed.
pub(super) async fn recreate_topic(cx: &Context<'_>) -> Step {
    let (session, name, admin) = (cx.session, &cx.session.name, cx.client.admin());
    cx.create(1, &GroupChange::default()).await?;
    admin.set_consume_mode_at(&session.address, name, name, ConsumeMode::Pop).await?;
    cx.send("leased", &[]).await?;
    let consumer = Consumer::connect(cx, false).await?;
    let leased = consumer.expect(cx, Pop::ALL, ("leased", 0)).await?;
    let old_commit = begin(session, "old", 0).await?;
    let delay = cx.pick(&[("TIMER_DELAY_SEC", "1"), ("DELAY", "1")]);
    session.ok(session.send_request("delayed", &[delay])).await?;
    let due_ms = cx.now_ms() + at_most(DELAY_MS);

    for _ in 0..cx.pick(&[1, 2]) {
        session.query(Code::DELETE_TOPIC_IN_BROKER, json!({})).await?;
    }
    session.expect(session.pop_request(json!({})), Status::TOPIC_NOT_EXIST).await?;
    if cx.rng.chance(0.2) {
        let page = fetch(session, "GET /metrics", &["200"]).await?;
        cx.check(
            "a metric of the deleted topic",
            page.contains(&format!("topic=\"{name}\"")),
            false,
        )?;
    }
    session.ok(session.topic_request(json!({ "readQueueNums": 2, "writeQueueNums": 2 }))).await?;
    let groups = admin.groups_of_at(&session.address, name).await?;
    cx.check("the number of groups with offsets", groups.len(), 0)?;
    let modes = admin.pop_subscriptions_at(&session.address).await?.unwrap_or_default();
    cx.check("POP mode", modes.contains(&(name.clone(), name.clone())), false)?;
    let start = session.query(Code::GET_MIN_OFFSET, json!({})).await?.number("offset")?;

    let new_commit = begin(session, "new", cx.pick(&[0, 1])).await?;
    session.ok(session.topic_request(json!({}))).await?;
    for commit in [old_commit, new_commit] {
        session.ok(commit).await?;
    }
    cx.sleep_until(due_ms).await;
    session.ok(session.send_request("plain", &[])).await?;
    cx.check("the content of the new topic", cx.read(name, start).await?, ["new", "plain"])?;
    consumer.ack(&[(&leased, false)]).await?;
    session.query(Code::UPDATE_CONSUMER_OFFSET, json!({ "commitOffset": start })).await?;
    sometimes!("admin: a topic with pending messages was deleted and created again");
    cx.check("the backlog", summary(&consumer.drain().await?), [("new", 0), ("plain", 0)])
}

/// Sends a half message, and returns the request that commits it.
async fn begin(session: &Session, body: &str, queue_id: u32) -> Step<RemotingCommand> {
    let pairs = [("TRAN_MSG", "true"), ("CHECK_IMMUNITY_TIME_IN_SECONDS", "120")];
    let fields = json!({ "sysFlag": 4, "queueId": queue_id });
    let sent = session.ok(with(session.send_request(body, &pairs), fields)).await?;
    let commit = json!({
        "producerGroup": session.name, "tranStateTableOffset": sent.field("queueOffset")?,
        "commitLogOffset": log_offset(&sent)?, "commitOrRollback": 8,
        "msgId": sent.field("transactionId")?,
    });
    Ok(session.queue_request(Code::END_TRANSACTION, commit))
}
