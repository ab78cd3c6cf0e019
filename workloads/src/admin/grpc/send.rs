//! The procedure that verifies queue selection, message properties and invalid calls over gRPC.

use grpc::proto::{
    AckEntry, AckMessageRequest, Code, Message, Method, Resource, SendMessageRequest,
    SystemProperties, Time,
};
use hotfire_client::{Credentials, GroupChange};
use protocol::RequestCode;
use runtime::sometimes;
use serde_json::json;

use super::endpoint::Endpoint;
use crate::admin::context::Context;
use crate::admin::pop::consumer::Pop;
use crate::admin::session::{POP_RETRIES_MAX, Step};

/// Sends messages with and without a message group to two queues, and receives them from one
/// assigned queue. A send recreates a topic that has no route, so the procedure must run without
/// faults.
pub(crate) async fn send_messages(cx: &Context<'_>) -> Step {
    cx.create(2, &GroupChange::default()).await?;
    let endpoint = Endpoint::connect(cx, "producer").await?;
    // This receive also ends the procedure if the topic has no route yet.
    endpoint.try_pop(Pop::ONE).await?;
    reject_invalid_calls(cx, &endpoint).await?;
    let system = SystemProperties {
        tag: Some("tag".to_owned()),
        keys: vec!["k1".to_owned(), "k2".to_owned()],
        message_group: Some(cx.rng.below(100).to_string()),
        born_host: "host".to_owned(),
        born_timestamp: Some(Time::from_ms(1_234)),
        trace_context: Some("trace".to_owned()),
        ..Default::default()
    };
    let mut messages = Vec::from(["f0", "f1"].map(|body| endpoint.message(body, system.clone())));
    messages[0].user_properties.insert("name".to_owned(), "value".to_owned());
    messages.extend(["n0", "n1"].map(|body| endpoint.message(body, Default::default())));
    let sent = endpoint.send(messages.clone()).await?;
    let mut positions = Vec::from_iter(sent.iter().map(|it| (it.queue_id, it.offset)));
    let id = positions[0].0;
    if positions[2].0 != id {
        positions.swap(2, 3);
        messages.swap(2, 3);
    }
    cx.check("the list of positions", positions, [(id, 0), (id, 1), (id, 2), (1 - id, 0)])?;
    let end = cx.session.query(RequestCode::GET_MAX_OFFSET, json!({ "queueId": id })).await?;
    end.has_field("offset", 3)?;

    let mut request = endpoint.receive_request(Pop { is_push: true, ..Pop::ALL });
    request.queue.get_or_insert_default().id = id;
    let mut received = Vec::new();
    for _ in 0..2 * POP_RETRIES_MAX {
        match endpoint.receive(&request).await? {
            Some(batch) if batch.is_empty() => break,
            batch => received.extend(batch.into_iter().flatten()),
        }
    }
    let bodies = |all: &[Message]| Vec::from_iter(all.iter().map(|it| it.body.clone()));
    cx.check("the assigned queue", bodies(&received), bodies(&messages[..3]))?;
    sometimes!("admin: a message group was received from its queue");
    for message in &received {
        let digest = message.system.as_ref().and_then(|system| system.digest.as_ref());
        let expected = format!("{:X}", crc32fast::hash(&message.body));
        cx.check("the digest", digest.map(|digest| &digest.checksum), Some(&expected))?;
    }
    let handle = received[0].system.clone().and_then(|system| system.receipt_handle);
    reject_foreign_ack(cx, handle.unwrap_or_default()).await?;
    cx.check("the first message", &as_sent(received.remove(0)), &messages[0])
}

/// Checks that an account without permissions cannot use the receipt handle of another account.
async fn reject_foreign_ack(cx: &Context<'_>, receipt_handle: String) -> Step {
    let (session, name) = (cx.session, &cx.session.name);
    if session.stage.credentials.is_none() {
        return Ok(());
    }
    let account = Credentials { access_key: name.clone(), secret_key: "seventh-secret".to_owned() };
    let fields = json!({ "accessKey": name, "secretKey": account.secret_key });
    session.get(RequestCode::UPDATE_AND_CREATE_ACL_CONFIG, fields).await?;
    let other = Endpoint::connect_as(cx, &session.address, "other", Some(&account)).await?;
    let entries = vec![AckEntry { message_id: String::new(), receipt_handle }];
    let ack = AckMessageRequest { group: other.name(), topic: other.name(), entries };
    other.expect(Method::AckMessage, &ack, Code::FORBIDDEN).await?;
    session.get(RequestCode::DELETE_ACL_CONFIG, json!({ "accessKey": name })).await.map(drop)
}

/// Removes the properties that the server adds.
fn as_sent(message: Message) -> Message {
    let system = message.system.map(|it| SystemProperties {
        tag: it.tag,
        keys: it.keys,
        message_id: it.message_id,
        message_group: it.message_group,
        born_host: it.born_host,
        born_timestamp: it.born_timestamp,
        trace_context: it.trace_context,
        ..Default::default()
    });
    Message { system, ..message }
}

/// Makes invalid calls. A send with an invalid message must not store its valid messages.
async fn reject_invalid_calls(cx: &Context<'_>, endpoint: &Endpoint<'_>) -> Step {
    let valid = || endpoint.message("rejected", Default::default());
    let with = |name: &str, value: &str| Message {
        user_properties: [(name.to_owned(), value.to_owned())].into(),
        ..valid()
    };
    let (invalid, code) = cx.pick(&[
        (with("DELAY", "1"), Code::ILLEGAL_MESSAGE_PROPERTY_KEY),
        (with("name", ""), Code::ILLEGAL_MESSAGE_PROPERTY_KEY),
        (Message { system: None, ..valid() }, Code::ILLEGAL_MESSAGE_ID),
        (endpoint.message("", Default::default()), Code::MESSAGE_BODY_EMPTY),
        (
            Message { topic: Resource::named(message::topic::TRANS_HALF), ..valid() },
            Code::ILLEGAL_TOPIC,
        ),
    ]);
    let request = SendMessageRequest { messages: vec![valid(), invalid] };
    endpoint.expect(Method::SendMessage, &request, code).await?;
    let (pop, code) = cx.pick(&[
        (Pop { invisible_ms: 12 * 3_600_000 + 1, ..Pop::ONE }, Code::ILLEGAL_INVISIBLE_TIME),
        (Pop { filter: ("SQL92", "n >="), ..Pop::ONE }, Code::ILLEGAL_FILTER_EXPRESSION),
    ]);
    endpoint.expect(Method::ReceiveMessage, &endpoint.receive_request(pop), code).await?;
    let method = cx.pick(&[
        Method::PullMessage,
        Method::UpdateOffset,
        Method::GetOffset,
        Method::QueryOffset,
    ]);
    endpoint.expect(method, &(), Code::NOT_IMPLEMENTED).await
}
