//! The procedures in which the operator registers itself as a producer and a consumer.

use protocol::{RequestCode as Code, ResponseCode as Status};
use runtime::sometimes;
use serde_json::{Value, json};

use super::session::{CALLBACK_BODY, Failure, Response, Session, Step, post, with};

/// A PROXY protocol header of each version, with its client address.
const PROXY_HEADERS: [(&[u8], &str); 2] = [
    (b"PROXY TCP6 2001:db8::1 2001:db8::2 258 80\r\n", "[2001:db8::1]:258"),
    (
        b"\r\n\r\n\0\r\nQUIT\n\x21\x11\0\x0c\xc0\0\x02\x01\x0a\0\0\x01\x01\x02\0\x50",
        "192.0.2.1:258",
    ),
];

/// Lists the registered clients, and sends requests and a reply message to one through the broker.
pub(super) async fn inspect_clients(session: &Session) -> Step {
    let name = &session.name;
    let sent = session.fill_topic().await?;
    let client = json!({ "clientId": name, "clientID": name, "producerGroup": name });
    let about_client = |code| session.queue_request(code, client.clone());
    session.ok(session.heartbeat(name, ("TAG", "*"))).await?;
    for code in [Code::GET_CONSUMER_CONNECTION_LIST, Code::GET_PRODUCER_CONNECTION_LIST] {
        session.ok(about_client(code)).await?.has("/connectionSet/0/clientId", name.as_str())?;
    }
    let producers = session.get(Code::GET_ALL_PRODUCER_INFO, json!({})).await?;
    producers.has(&format!("/data/{name}/0/clientId"), name.as_str())?;

    let info = call_through_broker(session, about_client(Code::GET_CONSUMER_RUNNING_INFO)).await?;
    info.check("the relayed body", &info.command.body[..], CALLBACK_BODY.as_bytes())?;
    let message = json!({ "msgId": sent[1].field("msgId")? });
    let directly = with(about_client(Code::CONSUME_MESSAGE_DIRECTLY), message);
    let mut consumed = call_through_broker(session, directly).await?;
    let relayed = session.callback(Code::CONSUME_MESSAGE_DIRECTLY);
    consumed.command.body = relayed.map(|request| request.body).unwrap_or_default();
    consumed.has_messages(&["m1"])?;
    let status = session.ok(about_client(Code::INVOKE_BROKER_TO_GET_CONSUMER_STATUS)).await?;
    // The broker omits a consumer whose response is late.
    if status.at("/consumerTable")? != json!({}) {
        status.has("/consumerTable", json!({ name: {} }))?;
    }

    let mut reply = session.send_request("reply", &[("REPLY_TO_CLIENT", name)]);
    reply.code = Code::SEND_REPLY_MESSAGE.0;
    let replied = call_through_broker(session, reply.clone()).await?;
    let pushed = session.callback(Code::PUSH_REPLY_MESSAGE_TO_CLIENT).map(|request| request.body);
    replied.check("the pushed reply", pushed, Some("reply".into()))?;

    session.ok(about_client(Code::UNREGISTER_CLIENT)).await?;
    let consumers = about_client(Code::GET_CONSUMER_CONNECTION_LIST);
    session.expect(consumers, Status::CONSUMER_NOT_ONLINE).await?;
    for code in [
        Code::GET_PRODUCER_CONNECTION_LIST,
        Code::GET_CONSUMER_LIST_BY_GROUP,
        Code::GET_CONSUMER_RUNNING_INFO,
        Code::INVOKE_BROKER_TO_GET_CONSUMER_STATUS,
    ] {
        session.expect(about_client(code), Status::SYSTEM_ERROR).await?;
    }
    session.expect(reply, Status::SYSTEM_ERROR).await?;
    sometimes!("admin: a broker relayed requests and a reply to a client");
    Box::pin(register_through_proxy(session)).await
}

/// Registers as the client of a load balancer, and checks the address that the broker lists.
async fn register_through_proxy(session: &Session) -> Step {
    let Session { broker_name, address, name, .. } = session;
    let (header, client) = PROXY_HEADERS[session.stage.recorder.now_ms() as usize % 2];
    let mut stage = session.stage.clone();
    stage.runtime = remoting::proxy_protocol::sending(stage.runtime, header);
    let proxied = Session::connect(&stage, broker_name, address.clone(), name.clone()).await;
    let mut proxied = proxied.ok_or(Failure::Interrupted("the proxy failed to connect".into()))?;
    let steps = async {
        proxied.read_role().await?;
        let producer = json!({ "clientID": name, "producerDataSet": [{ "groupName": name }] });
        proxied.ok(post(Code::HEART_BEAT, producer)).await?;
        let group = json!({ "producerGroup": name });
        let listed = proxied.get(Code::GET_PRODUCER_CONNECTION_LIST, group).await?;
        sometimes!("admin: a client connected with the PROXY protocol");
        listed.has("/connectionSet/0/clientAddr", client)
    };
    let result = steps.await;
    proxied.close().await;
    result
}

/// Sends a request that the broker relays to the operator, whose response may arrive too late.
async fn call_through_broker(
    session: &Session,
    request: protocol::RemotingCommand,
) -> Step<Response> {
    let response = session.call(request).await?;
    if response.code() == Status::CONSUME_MSG_TIMEOUT {
        return Err(response.interrupted());
    }
    response.has_code(Status::SUCCESS)?;
    Ok(response)
}

/// Checks how the broker divides four queues among the consumers of a group.
pub(super) async fn query_assignments(session: &Session) -> Step {
    session.ok(session.topic_request(json!({ "readQueueNums": 4, "writeQueueNums": 4 }))).await?;
    let broadcast = json!({ "messageModel": "BROADCASTING" });
    check_assignment(session, broadcast, "PULL", &[0, 1, 2, 3]).await?;
    // Each consumer needs its own connection. The broker tolerates their different subscriptions.
    let (second, third) = (session.connect_again().await?, session.connect_again().await?);
    for (consumer, client, tag) in [(session, "a", "*"), (&second, "b", "odd"), (&third, "c", "*")]
    {
        consumer.ok(consumer.heartbeat(client, ("TAG", tag))).await?;
    }
    let result = check_assignments(session).await;
    // A consumer whose connection has broken has left the group, which changes the assignments.
    for consumer in [second, third] {
        consumer.setting("brokerId").await?;
    }
    result
}

/// Checks the assignments of the first of three consumers with each strategy and mode.
async fn check_assignments(session: &Session) -> Step {
    let name = &session.name;
    let consumers = session.query(Code::GET_CONSUMER_LIST_BY_GROUP, json!({})).await?;
    consumers.has("/consumerIdList", json!(["a", "b", "c"]))?;
    check_assignment(session, json!({}), "PULL", &[0, 1]).await?;
    check_assignment(session, json!({ "strategyName": "AVG_BY_CIRCLE" }), "PULL", &[0, 3]).await?;
    for (mode, shared, queues) in
        [("POP", 1, &[0, 1, 2][..]), ("POP", 0, &[-1]), ("PULL", 0, &[0, 1])]
    {
        let body = json!({ "topic": name, "consumerGroup": name, "mode": mode, "popShareQueueNum": shared });
        session.ok(post(Code::SET_MESSAGE_REQUEST_MODE, body)).await?;
        check_assignment(session, json!({}), mode, queues).await?;
    }
    sometimes!("admin: queues were assigned in both modes");
    Ok(())
}

/// Checks the assignment of consumer `a`. `body` overrides fields of the request body.
async fn check_assignment(session: &Session, mut body: Value, mode: &str, queues: &[i64]) -> Step {
    let name = session.name.as_str();
    let defaults =
        [("topic", name), ("consumerGroup", name), ("clientId", "a"), ("strategyName", "AVG")];
    for (field, value) in defaults {
        if body[field].is_null() {
            body[field] = value.into();
        }
    }
    let response = session.call(post(Code::QUERY_ASSIGNMENT, body)).await?;
    // The broker reads the queues from a name server, which may be unreachable or out of date.
    if response.code() == Status::SYSTEM_ERROR {
        return Err(response.interrupted());
    }
    let assignments = response.at("/messageQueueAssignments")?;
    let assignments = assignments.as_array().map_or(&[][..], Vec::as_slice);
    if assignments.is_empty() {
        return Err(Failure::Interrupted(format!("a name server has no route for {name}")));
    }
    let actual = assignments.iter().map(|it| json!([it["mode"], it["messageQueue"]["queueId"]]));
    let expected = queues.iter().map(|id| json!([mode, id]));
    response.check("the assignment", actual.collect::<Value>(), expected.collect::<Value>())
}
