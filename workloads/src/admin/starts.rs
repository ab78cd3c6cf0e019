//! The procedure that checks the offsets at which new groups start.

use hotfire_client::GroupChange;
use protocol::header::QueryConsumerOffsetRequestHeader;
use protocol::{RequestCode as Code, ResponseCode as Status};
use runtime::sometimes;
use serde_json::json;

use super::context::Context;
use super::session::{Step, post, with};

/// Starts one group at a time, and another at the end, of two queues with one message each.
pub(super) async fn start_groups(cx: &Context<'_>) -> Step {
    let (session, name) = (cx.session, &cx.session.name);
    session.ok(session.topic_request(json!({ "readQueueNums": 2, "writeQueueNums": 2 }))).await?;
    cx.client.admin().change_group_at(&session.address, name, &GroupChange::default()).await?;
    let to_second_queue = |body| with(session.send_request(body, &[]), json!({ "queueId": 1 }));
    session.ok(to_second_queue("earlier")).await?;
    cx.send("first", &[]).await?;

    // A client searches for its start time only if the broker has no offset.
    let consumer = json!({ "groupName": name, "consumeFromWhere": "CONSUME_FROM_TIMESTAMP" });
    let heartbeat = json!({ "clientID": name, "consumerDataSet": [consumer] });
    session.ok(post(Code::HEART_BEAT, heartbeat)).await?;
    let query = session.queue_request(Code::QUERY_CONSUMER_OFFSET, json!({}));
    session.expect(query, Status::QUERY_NOT_FOUND).await?;

    // The first query fixes the start of both queues.
    let start_at_end = |queue_id: u32| {
        let fields = json!({
            "consumerGroup": format!("{name}-late"), "queueId": queue_id, "setZeroIfNotFound": false,
            (QueryConsumerOffsetRequestHeader::START_AT_END): 2,
        });
        session.query(Code::QUERY_CONSUMER_OFFSET, fields)
    };
    start_at_end(0).await?.has_field("offset", 1)?;
    session.ok(to_second_queue("later")).await?;
    cx.send("second", &[]).await?;
    sometimes!("admin: new groups started at a time and at the end");
    start_at_end(1).await?.has_field("offset", 1)
}
