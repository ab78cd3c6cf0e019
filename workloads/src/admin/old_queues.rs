//! The procedure in which new groups start in queues that no longer have their first message.
//!
//! A new group ignores its policy if the first message of a queue is recent. A simulated log is so
//! short that this applies to every queue that still has its first message.

use grpc::proto::{Method, QueryRouteRequest, QueryRouteResponse, Resource};
use hotfire_client::GroupChange;
use invariants::history::{Administered, What};
use protocol::{RequestCode as Code, ResponseCode as Status};
use runtime::sometimes;
use serde_json::json;

use super::context::Context;
use super::grpc::endpoint::Endpoint;
use super::pop::lease::Pop;
use super::session::{Failure, Session, Step, post, with};

/// The messages of each queue after the purge, which have the offsets from 1.
const BACKLOGS: [&[&str]; 3] = [&["a0", "b0"], &["a1", "b1"], &["old"]];
/// The time between the start of a gRPC group and the sends that it must not skip, in ms. It covers
/// the drift between the clocks of two brokers for [`AGE_MS_MAX`].
const MARGIN_MS: u64 = 1_500;
const AGE_MS_MAX: u64 = 4_000;

/// Starts a POP group, a pull consumer, a push consumer and a gRPC group, all at the end.
pub(super) async fn start_groups(cx: &Context<'_>) -> Step {
    prepare(cx, cx.session).await?;
    start_popping(cx).await?;
    start_pulling(cx).await?;
    start_receiving(cx).await
}

async fn prepare(cx: &Context<'_>, session: &Session) -> Step {
    let (name, admin, count) = (&session.name, cx.client.admin(), BACKLOGS.len());
    let queues = json!({ "readQueueNums": count, "writeQueueNums": count });
    session.ok(session.topic_request(queues)).await?;
    for suffix in ["", "-pull", "-push", "-grpc"] {
        let group = format!("{name}{suffix}");
        admin.change_group_at(&session.address, &group, &GroupChange::default()).await?;
    }
    for queue_id in 0..count {
        send(session, queue_id, &[&format!("purged{queue_id}")]).await?;
    }
    admin.purge_topic_at(&session.address, name).await?;
    for (queue_id, bodies) in BACKLOGS.into_iter().enumerate() {
        send(session, queue_id, bodies).await?;
    }
    Ok(())
}

/// Sends messages to a queue, and checks that they are visible.
async fn send(session: &Session, queue_id: usize, bodies: &[&str]) -> Step {
    let (queue, mut end) = (json!({ "queueId": queue_id }), 0);
    for body in bodies {
        let sent = session.ok(with(session.send_request(body, &[]), queue.clone())).await?;
        end = sent.number("queueOffset")? + 1;
    }
    session.query(Code::GET_MAX_OFFSET, queue).await?.has_field("offset", end)
}

/// Checks that the first pop starts at the last message, and also fixes the start of another queue.
async fn start_popping(cx: &Context<'_>) -> Step {
    let session = cx.session;
    let popped = session.ok(session.pop_request(json!({ "initMode": 1 }))).await?;
    if popped.messages()? == ["a0"] {
        // A log with a missing segment cannot tell a purged message from a lost one.
        return Err(popped.interrupted());
    }
    popped.has_messages(&["b0"])?;
    sometimes!("admin: a new POP group skipped a backlog");
    session
        .query(Code::QUERY_CONSUMER_OFFSET, json!({ "queueId": 1 }))
        .await?
        .has_field("offset", 2)
}

/// Checks that the broker starts only a push consumer at the end. Java's pull consumers report the
/// last offset as their policy, regardless of their configuration.
async fn start_pulling(cx: &Context<'_>) -> Step {
    let (session, name) = (cx.session, &cx.session.name);
    for (suffix, kind) in [("pull", "CONSUME_ACTIVELY"), ("push", "CONSUME_PASSIVELY")] {
        let group = format!("{name}-{suffix}");
        let consumer = json!({
            "groupName": group, "consumeType": kind, "consumeFromWhere": "CONSUME_FROM_LAST_OFFSET",
            "subscriptionDataSet": [{ "topic": name, "subString": "*", "subVersion": 1 }],
        });
        let heartbeat = json!({ "clientID": group, "consumerDataSet": [consumer] });
        session.ok(post(Code::HEART_BEAT, heartbeat)).await?;
        for queue_id in [0, 1] {
            let fields = json!({ "consumerGroup": group, "queueId": queue_id });
            let start = session.call(session.queue_request(Code::QUERY_CONSUMER_OFFSET, fields));
            match suffix {
                "pull" => start.await?.has_code(Status::QUERY_NOT_FOUND)?,
                _ => start.await?.has_field("offset", 3)?,
            }
        }
    }
    Ok(())
}

/// Checks that a running gRPC group skips no newer message in a queue that it reaches late. That
/// queue is on another broker, if there is one.
async fn start_receiving(cx: &Context<'_>) -> Step {
    let (session, name) = (cx.session, &cx.session.name);
    let masters = cx.client.admin().masters().await?;
    let other = masters.iter().find(|master| master.name != session.broker_name);
    let prepared_ms = cx.now_ms();
    let other = match other.filter(|_| cx.rng.chance(0.7)) {
        Some(master) => {
            let mut other = session.connect_to(&master.address).await?;
            master.name.clone_into(&mut other.broker_name);
            attribute_to(&other, prepared_ms, prepare(cx, &other).await)?;
            Some(other)
        }
        None => None,
    };
    let receive = async |at: &Session, queue_id: i32| {
        let endpoint = Endpoint::connect_to(cx, &at.address, "late").await?;
        require_route(&endpoint, &at.broker_name).await?;
        // Only a push consumer selects its queue.
        let mut request =
            endpoint.receive_request(Pop { is_push: true, wait_ms: 1_000, ..Pop::ONE });
        request.group = Resource::named(&format!("{name}-grpc"));
        let queue = request.queue.get_or_insert_default();
        queue.id = queue_id;
        queue.broker.get_or_insert_default().name = at.broker_name.clone();
        let unread = || Failure::Interrupted("the broker failed to read a message".to_owned());
        let received = endpoint.receive(&request).await?.ok_or_else(unread)?;
        Step::Ok(received.into_iter().next().map(|message| message.body))
    };
    let started_ms = cx.now_ms();
    if receive(session, 0).await?.is_none() {
        return Err(Failure::Interrupted("the group has not started".to_owned()));
    }
    session.sleep(MARGIN_MS).await;
    let late = other.as_ref().unwrap_or(session);
    let sent = send(late, 2, &["new1", "new2"]).await;
    match &other {
        Some(other) => attribute_to(other, prepared_ms, sent)?,
        None => sent?,
    }
    let first = receive(late, 2).await?;
    if cx.now_ms() > started_ms + AGE_MS_MAX {
        return Err(Failure::Interrupted("the consumer was too slow".to_owned()));
    }
    sometimes!("admin: a running gRPC group reached another broker late", other.is_some());
    let has_skipped = first.is_none_or(|body| body == "new2");
    cx.check("the omission of a message that is newer than the group", has_skipped, false)
}

/// Records a mismatch as the result of the broker of `other`, because its faults can explain it.
fn attribute_to(other: &Session, started_ms: u64, result: Step) -> Step {
    let Err(Failure::Mismatch(mismatch)) = result else { return result };
    let (procedure, broker_name) = ("OldQueues".to_owned(), other.broker_name.clone());
    let event = Administered { procedure, broker_name, started_ms, mismatch: Some(mismatch) };
    other.stage.recorder.record(What::Administered(event));
    Err(Failure::Interrupted("another broker returned an unexpected response".to_owned()))
}

/// Ends the procedure unless the route lists the broker, because an SDK receives only from such a broker.
async fn require_route(endpoint: &Endpoint<'_>, broker_name: &str) -> Step {
    let request = QueryRouteRequest { topic: endpoint.name(), endpoints: None };
    let route: QueryRouteResponse = endpoint.call(Method::QueryRoute, &request).await?;
    let mut brokers = route.queues.iter().flat_map(|queue| &queue.broker);
    if brokers.any(|broker| broker.name == broker_name) {
        return Ok(());
    }
    Err(Failure::Interrupted(format!("the route does not list {broker_name} yet")))
}
