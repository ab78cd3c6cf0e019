//! The procedures that manage offsets, pull with filters and pop in order.

use protocol::body::{
    ConsumeStats, ConsumeStatsList, ConsumerOffsetSerializeWrapper, QueryCorrectionOffsetBody,
    ResetOffsetBody, TopicStatsTable,
};
use protocol::{RequestCode as Code, ResponseCode as Status};
use runtime::sometimes;
use serde_json::{Value, json};

use super::context::at_least;
use super::messages::BODIES;
use super::session::{Response, Session, Step, post, with};

/// The time after which a progress report no longer waits for a commit, in ms.
const REPORT_WAIT_MS: u64 = 500;

/// Commits an offset, reads it through every statistics request, and clones and resets it.
pub(super) async fn manage_offsets(session: &Session) -> Step {
    let (name, copy) = (&session.name, format!("{}-copy", session.name));
    session.fill_topic().await?;
    session.pulls(json!({}), &BODIES).await?;
    let reset = |fields| session.queue_request(Code::INVOKE_BROKER_TO_RESET_OFFSET, fields);
    report_oneway_commit(session).await?;
    session.query(Code::UPDATE_CONSUMER_OFFSET, json!({ "commitOffset": 3 })).await?;
    check_statistics(session).await?;

    let clone = json!({ "srcGroup": name, "destGroup": copy, "offline": true });
    session.get(Code::CLONE_GROUP_OFFSET, clone).await?;
    let cloned = session.query(Code::QUERY_CONSUMER_OFFSET, json!({ "consumerGroup": copy }));
    cloned.await?.has_field("offset", 3)?;
    let lower = json!({ "consumerGroup": copy, "commitOffset": 1 });
    session.query(Code::UPDATE_CONSUMER_OFFSET, lower).await?;
    let least =
        session.query(Code::QUERY_CORRECTION_OFFSET, json!({ "compareGroup": name })).await?;
    let offsets = least.decode(QueryCorrectionOffsetBody::decode)?.correction_offsets;
    least.check("the lowest offset", offsets.get(&0), Some(&1))?;
    let groups = session.query(Code::QUERY_TOPIC_CONSUME_BY_WHO, json!({})).await?;
    groups.has("/groupList", json!([name, copy]))?;

    reset_offline_group(session).await?;
    session.ok(session.heartbeat(name, ("TAG", "*"))).await?;
    for (fields, expected) in [
        (json!({ "timestamp": -1 }), 3),
        (json!({ "timestamp": -1, "isForce": true }), 4),
        (json!({ "timestamp": 0, "offset": 2 }), 2),
    ] {
        let response = session.ok(reset(fields)).await?;
        let offsets = response.decode(ResetOffsetBody::decode)?.offset_table;
        response.check("the new offsets", offsets.into_values().collect::<Vec<_>>(), [expected])?;
    }
    let mode = json!({ "topic": name, "consumerGroup": name, "mode": "POP" });
    session.ok(post(Code::SET_MESSAGE_REQUEST_MODE, mode)).await?;
    session.ok(reset(json!({ "timestamp": 0, "offset": 1 }))).await?;
    session.ok(session.pop_request(json!({}))).await?.has_messages(&["m1"])?;
    sometimes!("admin: offsets were cloned and reset");
    add_queue(session).await
}

/// Checks that a progress report includes the oneway commit that precedes it.
async fn report_oneway_commit(session: &Session) -> Step {
    let (recorder, fields) = (&session.stage.recorder, json!({ "commitOffset": 2 }));
    let started_ms = recorder.now_ms();
    session.send_oneway(session.queue_request(Code::UPDATE_CONSUMER_OFFSET, fields))?;
    let report = session.query(Code::GET_CONSUME_STATS, json!({})).await?;
    let is_prompt = recorder.now_ms() - started_ms < at_least(REPORT_WAIT_MS);
    // A leader without a quorum discards a oneway commit.
    let committed =
        session.call(session.queue_request(Code::QUERY_CONSUMER_OFFSET, json!({}))).await?;
    if is_prompt && committed.command.ext_fields.get("offset") == Some("2") {
        let lag = report.decode(ConsumeStats::decode)?.total_diff();
        report.check("the lag after a oneway commit", lag, 2)?;
    }
    Ok(())
}

/// Adds a queue with a backlog, at whose first message the existing group must start.
async fn add_queue(session: &Session) -> Step {
    session.ok(session.topic_request(json!({ "readQueueNums": 2, "writeQueueNums": 2 }))).await?;
    session.ok(with(session.send_request("added", &[]), json!({ "queueId": 1 }))).await?;
    // This field turns off the rule that any group reads a recent backlog.
    let added = json!({ "queueId": 1, "setZeroIfNotFound": false });
    session.query(Code::QUERY_CONSUMER_OFFSET, added).await?.has_field("offset", 0)
}

/// Resets a group that has no connected consumer, and checks that a stale commit cannot undo the
/// reset. The group's offset is 3 afterwards.
async fn reset_offline_group(session: &Session) -> Step {
    let committed = || session.query(Code::QUERY_CONSUMER_OFFSET, json!({}));
    let commit = || session.query(Code::UPDATE_CONSUMER_OFFSET, json!({ "commitOffset": 3 }));
    session.query(Code::INVOKE_BROKER_TO_RESET_OFFSET, json!({ "timestamp": 0 })).await?;
    committed().await?.has_field("offset", 0)?;
    commit().await?;
    committed().await?.has_field("offset", 0)?;
    let stale = session.pull_request(json!({ "queueOffset": 3 }));
    session.expect(stale, Status::PULL_OFFSET_MOVED).await?.has_field("nextBeginOffset", 0)?;
    for delay_ms in [0, 1, 3] {
        reset_during_pickup(session, delay_ms).await?;
    }
    commit().await?;
    committed().await?.has_field("offset", 3)
}

/// Resets a group twice, and lets a consumer pull `delay_ms` after the second request. If that pull
/// picks up the first reset, the second reset must remain pending.
async fn reset_during_pickup(session: &Session, delay_ms: u64) -> Step {
    let reset = |offset: u64| {
        session
            .query(Code::INVOKE_BROKER_TO_RESET_OFFSET, json!({ "timestamp": 0, "offset": offset }))
    };
    let pull = || {
        session.expect(session.pull_request(json!({ "queueOffset": 3 })), Status::PULL_OFFSET_MOVED)
    };
    reset(0).await?;
    let late_pull = async {
        session.sleep(delay_ms).await;
        pull().await
    };
    let (second, pickup) = futures_util::future::join(reset(1), late_pull).await;
    second?;
    if pickup?.number("nextBeginOffset")? == 0 {
        sometimes!("admin: a consumer picked up a reset during the next reset");
        session.query(Code::UPDATE_CONSUMER_OFFSET, json!({ "commitOffset": 3 })).await?;
        session.query(Code::QUERY_CONSUMER_OFFSET, json!({})).await?.has_field("offset", 1)?;
        pull().await?.has_field("nextBeginOffset", 1)?;
    }
    Ok(())
}

/// Checks the statistics of a group that has pulled four messages and committed offset 3.
async fn check_statistics(session: &Session) -> Step {
    let name = &session.name;
    let topic = session.query(Code::GET_TOPIC_STATS_INFO, json!({})).await?;
    let queues = topic.decode(TopicStatsTable::decode)?.offset_table;
    let ranges: Vec<_> = queues.values().map(|it| (it.min_offset, it.max_offset)).collect();
    topic.check("the offset range", ranges, [(0, 4)])?;
    let group = session.get(Code::GET_CONSUME_STATS, json!({ "consumerGroup": name })).await?;
    group.check("the lag", group.decode(ConsumeStats::decode)?.total_diff(), 1)?;
    let all = session.get(Code::GET_BROKER_CONSUME_STATS, json!({})).await?;
    let groups = all.decode(ConsumeStatsList::decode)?.consume_stats_list;
    let own = groups.iter().filter_map(|by_name| by_name.get(name)).flatten();
    all.check("the lag", own.map(ConsumeStats::total_diff).collect::<Vec<_>>(), [1])?;
    let table = session.get(Code::GET_ALL_CONSUMER_OFFSET, json!({})).await?;
    let offsets = table.decode(ConsumerOffsetSerializeWrapper::decode)?.offset_table;
    let offset = offsets.get(&format!("{name}@{name}")).and_then(|queues| queues.get(&0));
    table.check("the offset", offset, Some(&3))?;
    let span = session.query(Code::QUERY_CONSUME_TIME_SPAN, json!({})).await?;
    let newest = queues.values().next().map(|queue| queue.last_update_timestamp);
    span.has("/consumeTimeSpanSet/0/maxTimeStamp", newest)?;
    let topics = session.query(Code::QUERY_TOPICS_BY_CONSUMER, json!({})).await?;
    topics.has("/topicList", json!([name]))?;
    for (kind, key) in [("TOPIC_PUT_NUMS", name), ("GROUP_GET_NUMS", &format!("{name}@{name}"))] {
        let fields = json!({ "statsName": kind, "statsKey": key });
        let counter = session.get(Code::VIEW_BROKER_STATS_DATA, fields).await?;
        let is_bounded = counter.at("/statsDay/sum")?.as_u64().is_some_and(|sum| sum <= 4);
        counter.check("a count of at most four messages", is_bounded, true)?;
    }
    Ok(())
}

/// Pulls with filters that are part of the request and with filters from a heartbeat.
pub(super) async fn pull_with_filters(session: &Session) -> Step {
    let name = &session.name;
    session.fill_topic().await?;
    let sql = |expression| json!({ "expressionType": "SQL92", "subscription": expression });
    session.pulls(sql("n BETWEEN 1 AND 2"), &["m1", "m2"]).await?;
    session.pulls(sql("TAGS = 'odd' AND n > 1"), &["m3"]).await?;
    session.expect(session.pull_request(sql("n > 9")), Status::PULL_RETRY_IMMEDIATELY).await?;
    session.pulls(json!({ "subscription": "even || other" }), &["m0", "m2"]).await?;
    let smallest = session.pull_request(json!({ "maxMsgBytes": 1, "queueOffset": 1 }));
    session.ok(smallest).await?.has_messages(&["m1"])?;

    let registered = |version: u32| json!({ "sysFlag": 0, "subVersion": version });
    session.expect(session.pull_request(registered(1)), Status::SUBSCRIPTION_NOT_EXIST).await?;
    let filter = json!({ "topic": name, "expressionType": "SQL92", "subString": "n >= 2" });
    session.ok(post(Code::CHECK_CLIENT_CONFIG, json!({ "subscriptionData": filter }))).await?;
    for _ in 0..2 {
        session.ok(session.heartbeat(name, ("SQL92", "n >= 2"))).await?;
        session.pulls(registered(1), &["m2", "m3"]).await?;
    }
    session.expect(session.pull_request(registered(2)), Status::SUBSCRIPTION_NOT_LATEST).await?;
    let subscription = session.query(Code::QUERY_SUBSCRIPTION_BY_CONSUMER, json!({})).await?;
    subscription.has("/subscriptionData/subString", "n >= 2")?;

    session.query(Code::UNREGISTER_CLIENT, json!({ "clientID": name })).await?;
    session.ok(session.heartbeat(name, ("SQL92", "n >="))).await?;
    session.expect(session.pull_request(registered(1)), Status::SUBSCRIPTION_PARSE_FAILED).await?;
    sometimes!("admin: pulls were filtered");
    Ok(())
}

/// Pops in order and with a filter, and acknowledges singly and in a batch. A follower forwards
/// these requests to its leader.
pub(super) async fn pop_in_order(session: &Session) -> Step {
    let name = &session.name;
    session.fill_topic().await?;
    check_notification(session, true).await?;
    let ordered = || session.pop_request(json!({ "order": true, "pollTime": 100 }));
    let first = session.ok(ordered()).await?;
    first.has_messages(&["m0"])?;
    // The unacknowledged message blocks its queue.
    session.expect(ordered(), Status::POLLING_TIMEOUT).await?;
    check_notification(session, false).await?;
    let extension = receipt(&first, json!({ "offset": 0, "invisibleTime": 700_000 }))?;
    let extended = session.query(Code::CHANGE_MESSAGE_INVISIBLETIME, extension.clone()).await?;
    session.query(Code::ACK_MESSAGE, receipt(&extended, json!({ "offset": 0 }))?).await?;
    let stale = session.queue_request(Code::CHANGE_MESSAGE_INVISIBLETIME, extension);
    session.expect(stale, Status::NO_MESSAGE).await?;
    check_notification(session, true).await?;

    for offset in [2, 3] {
        let filtered = json!({ "expType": "SQL92", "exp": "n >= 2", "pollTime": 100 });
        let popped = session.ok(session.pop_request(filtered)).await?;
        popped.has_messages(&[BODIES[offset]])?;
        // The bit sets 0b01 and 0b10 select the offsets 2 and 3.
        let (time, bits) = (popped.field("popTime")?, ["AQ==", "Ag=="][offset - 2]);
        let ack = json!({ "c": name, "t": name, "so": 2, "pt": time, "b": bits });
        session.ok(post(Code::BATCH_ACK_MESSAGE, json!({ "acks": [ack] }))).await?;
    }
    session.expect(ordered(), Status::POLLING_TIMEOUT).await?;
    if session.is_leader {
        session.query(Code::QUERY_CONSUMER_OFFSET, json!({})).await?.has_field("offset", 4)?;
        session.query(Code::POLLING_INFO, json!({})).await?.has_field("pollingNum", 0)?;
    }
    sometimes!("admin: a follower forwarded an ordered pop", !session.is_leader);
    Ok(())
}

/// Checks whether a notification reports a message. Only the leader knows the leases.
async fn check_notification(session: &Session, has_message: bool) -> Step {
    if !session.is_leader {
        return Ok(());
    }
    let fields = json!({ "order": true, "pollTime": 100 });
    session.query(Code::NOTIFICATION, fields).await?.has_field("hasMsg", has_message)
}

/// Adds the receipt handle of the lease in `popped` to `fields`.
fn receipt(popped: &Response, mut fields: Value) -> Step<Value> {
    let (time, queue) = (popped.field("popTime")?, popped.field("reviveQid")?);
    fields["extraInfo"] = format!("0 {time} 600000 {queue} 0 broker 0 0").into();
    Ok(fields)
}
