//! The procedures that add queues to a topic and purge a topic.

use hotfire_client::GroupChange;
use protocol::access::BY_DESTINATION;
use protocol::{RequestCode as Code, ResponseCode as Status};
use runtime::sometimes;
use serde_json::json;

use super::context::{Context, at_most};
use super::session::{Step, with};

/// Checks that an existing group starts an added queue at its first message, although its consumer
/// requests the end.
pub(super) async fn add_queue(cx: &Context<'_>) -> Step {
    let session = cx.session;
    cx.create(1, &GroupChange::default()).await?;
    // An operator can raise the two numbers together or separately.
    for (read, write) in [cx.pick(&[(1, 2), (2, 1), (2, 2)]), (2, 2)] {
        session
            .ok(session.topic_request(json!({ "readQueueNums": read, "writeQueueNums": write })))
            .await?;
    }
    session.ok(with(session.send_request("first", &[]), json!({ "queueId": 1 }))).await?;
    cx.send("later", &[]).await?;
    sometimes!("admin: a group started an added queue");
    if cx.rng.chance(0.5) {
        let pop = session.pop_request(json!({ "queueId": 1, "initMode": 1 }));
        return session.ok(pop).await?.has_messages(&["first"]);
    }
    let exact = json!({ "queueId": 1, "setZeroIfNotFound": false });
    session.query(Code::QUERY_CONSUMER_OFFSET, exact).await?.has_field("offset", 0)
}

/// Deletes the older of two dead letters, and then purges a topic with a pending delayed message.
pub(super) async fn purge_topic(cx: &Context<'_>) -> Step {
    let (session, name) = (cx.session, &cx.session.name);
    cx.create(1, &GroupChange::default()).await?;
    let (retries, dead) = (format!("%RETRY%{name}"), format!("%DLQ%{name}"));
    for body in ["a", "b"] {
        let exhausted = json!({ "topic": retries, "reconsumeTimes": 16 });
        session.ok(with(session.send_request(body, &[("DELAY", "3")]), exhausted)).await?;
        cx.send(body, &[]).await?;
    }
    session.query(Code::PURGE_TOPIC, json!({ "topic": dead, "offset": 1 })).await?;
    session.query(Code::GET_MIN_OFFSET, json!({ "topic": dead })).await?.has_field("offset", 1)?;
    session.ok(session.topic_request(json!({ "topic": dead }))).await?;
    cx.check("the list of remaining dead letters", cx.read(&dead, 1).await?, ["b"])?;

    session.ok(session.send_request("delayed", &[("TIMER_DELAY_SEC", "1")])).await?;
    let due_ms = cx.now_ms() + at_most(1_000);
    cx.client.admin().purge_topic_at(&session.address, name).await?;
    let start = session.query(Code::GET_MIN_OFFSET, json!({})).await?.number("offset")?;
    session
        .expect(session.pull_request(json!({ "queueOffset": 1 })), Status::PULL_OFFSET_MOVED)
        .await?;
    cx.sleep_until(due_ms).await;
    cx.send("c", &[]).await?;
    sometimes!("admin: a topic was purged");
    cx.check("the queue after a purge", cx.read(name, start).await?, ["c"])?;
    session.ok(session.pop_request(json!({}))).await?.has_messages(&["c"])?;
    for topic in [message::topic::SCHEDULE, message::topic::TIMER] {
        let query = json!({
            "topic": topic, "key": format!("{name}-delayed"), "maxNum": 1, "beginTimestamp": 0,
            "endTimestamp": i64::MAX, BY_DESTINATION: true,
        });
        let found = session.call(session.queue_request(Code::QUERY_MESSAGE, query)).await?;
        found.check("the lookup of a purged message", found.code() == Status::SUCCESS, false)?;
    }
    Ok(())
}
