//! The procedure that sends invalid requests, each of which the broker must reject.

use protocol::{RemotingCommand, RequestCode as Code, ResponseCode as Status};
use runtime::sometimes;
use serde_json::json;

use super::session::{Session, Step, post, request, with};

/// Invalid requests, each with the code that the broker must return.
type Cases = Vec<(RemotingCommand, Status)>;

/// Sends the invalid requests, and checks on a leader that they stored nothing.
pub(super) async fn send_invalid_requests(session: &Session) -> Step {
    let mut cases = administration(session);
    if session.is_leader {
        session.ok(session.topic_request(json!({}))).await?;
        cases.extend(sends(session));
    }
    reject_all(session, cases).await?;
    if session.is_leader {
        // This request is valid if the broker has become a follower during the procedure.
        session.expect(request(Code::PROMOTE_BROKER, json!({})), Status::SYSTEM_ERROR).await?;
        reject_all(session, consumption(session)).await?;
        session.ok(session.send_request("valid", &[])).await?.has_field("queueOffset", 0)?;
    }
    sometimes!("admin: invalid requests were rejected");
    Ok(())
}

async fn reject_all(session: &Session, cases: Cases) -> Step {
    for (request, code) in cases {
        session.rejects(request, code).await?;
    }
    Ok(())
}

fn administration(session: &Session) -> Cases {
    let name = &session.name;
    let topics = [
        json!({ "topic": "no spaces" }),
        json!({ "topic": "SCHEDULE_TOPIC_XXXX" }),
        json!({ "readQueueNums": -1 }),
        json!({ "perm": "all" }),
        json!({ "topicFilterType": "OTHER" }),
        json!({ "attributes": "message.type=FIFO" }),
        json!({ "attributes": "+message.type=OTHER" }),
        json!({ "attributes": "+queue.type=BatchCQ" }),
        json!({ "attributes": "+other=1" }),
        json!({ "attributes": "-other" }),
    ];
    let too_wide = json!({ "topicConfigList": [{ "topicName": name, "readQueueNums": 99_999 }] });
    let group = |body| post(Code::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP, body);
    let errors = topics.map(|fields| session.topic_request(fields)).into_iter().chain([
        post(Code::UPDATE_AND_CREATE_TOPIC_LIST, too_wide),
        group(json!({ "groupName": "" })),
        group(json!({ "groupName": name, "retryQueueNums": 99_999 })),
        group(json!({ "groupName": name, "attributes": { "+other": "1" } })),
        group(json!({})).with_body("{"),
        request(Code::DELETE_TOPIC_IN_BROKER, json!({ "topic": "TBW102" })),
        request(Code::CHANGE_MEMBERS, json!({ "change": "other" })),
        request(Code::VIEW_MESSAGE_BY_ID, json!({ "offset": -1 })),
        request(Code::VIEW_BROKER_STATS_DATA, json!({ "statsName": "OTHER", "statsKey": "a@b" })),
        session.queue_request(Code::RESUME_CHECK_HALF_MESSAGE, json!({ "msgId": "other" })),
        session.queue_request(Code::CONSUME_MESSAGE_DIRECTLY, json!({ "msgId": "other" })),
        session
            .queue_request(Code::QUERY_CONSUME_QUEUE, missing(json!({ "index": 0, "count": 1 }))),
    ]);
    let mut cases: Cases = errors.map(|request| (request, Status::SYSTEM_ERROR)).collect();
    let check_filter = |kind| {
        let filter = json!({ "topic": name, "expressionType": kind, "subString": "n >" });
        post(Code::CHECK_CLIENT_CONFIG, json!({ "subscriptionData": filter }))
    };
    cases.extend([
        (check_filter("SQL92"), Status::SUBSCRIPTION_PARSE_FAILED),
        (check_filter("OTHER"), Status::SYSTEM_ERROR),
        (request(Code::GET_TOPIC_STATS_INFO, missing(json!({}))), Status::TOPIC_NOT_EXIST),
        (
            session.queue_request(
                Code::INVOKE_BROKER_TO_RESET_OFFSET,
                missing(json!({ "timestamp": 0 })),
            ),
            Status::TOPIC_NOT_EXIST,
        ),
        (request(Code(9_999), json!({})), Status::REQUEST_CODE_NOT_SUPPORTED),
        (session.queue_request(Code::PEEK_MESSAGE, json!({})), Status::REQUEST_CODE_NOT_SUPPORTED),
    ]);
    cases
}

/// Adds a topic that does not exist to `fields`.
fn missing(mut fields: serde_json::Value) -> serde_json::Value {
    fields["topic"] = "Missing".into();
    fields
}

fn sends(session: &Session) -> Cases {
    let send = |fields| with(session.send_request("invalid", &[]), fields);
    let with_property = |name, value: &str| session.send_request("invalid", &[(name, value)]);
    let batch = |body: bytes::Bytes| send(json!({ "batch": true })).with_body(body);
    let batch_with = |name: &str, value: &str| {
        let mut message = message::Message::new(session.name.clone(), "invalid");
        message.properties.set(name, value);
        batch(message::batch::encode(&[message]))
    };
    let half_with_delay = session.send_request("invalid", &[("TRAN_MSG", "true"), ("DELAY", "3")]);
    // A broker stores a reply even if it cannot deliver it, so this reply has no valid topic.
    let mut reply = send(missing(json!({})));
    reply.code = Code::SEND_REPLY_MESSAGE.0;
    let illegal = [
        send(json!({ "sysFlag": 8 })),
        send(json!({})).with_body(vec![b'x'; 140_000]),
        with_property("large", &"x".repeat(33_000)),
        with_property("zero", "\0"),
        with_property("__LITE_TOPIC", "session"),
        with_property("TIMER_DELAY_SEC", "soon"),
        with_property("TIMER_DELAY_SEC", "999999999999"),
        with(half_with_delay, json!({ "sysFlag": 12 })),
        batch(bytes::Bytes::new()),
        batch("truncated".into()),
        batch_with("TRAN_MSG", "true"),
        batch_with("zero", "\0"),
    ];
    let mut cases: Cases = illegal.map(|request| (request, Status::MESSAGE_ILLEGAL)).into();
    cases.extend([
        (send(json!({ "topic": "no spaces" })), Status::SYSTEM_ERROR),
        (send(json!({ "topic": "SCHEDULE_TOPIC_XXXX" })), Status::NO_PERMISSION),
        (send(missing(json!({}))), Status::TOPIC_NOT_EXIST),
        (send(json!({ "queueId": 99 })), Status::SYSTEM_ERROR),
        (send(json!({ "queueId": "first" })), Status::SYSTEM_ERROR),
        (reply, Status::SYSTEM_ERROR),
    ]);
    cases
}

fn consumption(session: &Session) -> Cases {
    let name = &session.name;
    let ack = |fields| {
        let receipt = json!({ "extraInfo": "0 1 1 0 0 broker 0 0", "offset": 0 });
        with(session.queue_request(Code::ACK_MESSAGE, receipt), fields)
    };
    let set_mode = |topic: &str, mode| {
        let body = json!({ "topic": topic, "consumerGroup": name, "mode": mode });
        post(Code::SET_MESSAGE_REQUEST_MODE, body)
    };
    let recall = |fields| {
        with(
            session.queue_request(Code::RECALL_MESSAGE, json!({ "recallHandle": "other" })),
            fields,
        )
    };
    let end_transaction = json!({
        "producerGroup": name, "tranStateTableOffset": 0, "commitLogOffset": -1,
        "commitOrRollback": 8, "msgId": "other",
    });
    let send_back = json!({ "offset": -1, "delayLevel": 0 });
    vec![
        (session.pull_request(missing(json!({}))), Status::TOPIC_NOT_EXIST),
        (session.pull_request(json!({ "queueId": 99 })), Status::SYSTEM_ERROR),
        (session.pull_request(json!({ "subscription": "||" })), Status::SUBSCRIPTION_PARSE_FAILED),
        (session.pop_request(missing(json!({}))), Status::TOPIC_NOT_EXIST),
        (session.pop_request(json!({ "queueId": 99 })), Status::INVALID_PARAMETER),
        (session.pop_request(json!({ "maxMsgNums": 33 })), Status::INVALID_PARAMETER),
        (ack(json!({ "queueId": 99 })), Status::MESSAGE_ILLEGAL),
        (ack(json!({ "offset": 99 })), Status::NO_MESSAGE),
        (post(Code::BATCH_ACK_MESSAGE, json!({ "acks": [] })), Status::NO_MESSAGE),
        (set_mode(name, "PUSH"), Status::SYSTEM_ERROR),
        (set_mode("%RETRY%other", "POP"), Status::NO_PERMISSION),
        (recall(json!({})), Status::ILLEGAL_OPERATION),
        (recall(missing(json!({}))), Status::TOPIC_NOT_EXIST),
        (request(Code::END_TRANSACTION, end_transaction), Status::SYSTEM_ERROR),
        (session.queue_request(Code::CONSUMER_SEND_MSG_BACK, send_back), Status::SYSTEM_ERROR),
    ]
}
