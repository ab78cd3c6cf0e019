//! The procedure that verifies routes, assignments, settings and registrations over gRPC.

use std::time::Duration;

use grpc::proto::{
    Address, ClientType, Code, Endpoints, MessageType, Method, Permission, QueryAssignmentRequest,
    QueryAssignmentResponse, QueryRouteRequest, QueryRouteResponse, Resource, SendMessageRequest,
    SendMessageResponse, Settings, Status, Subscription, SubscriptionEntry, SystemProperties,
    TerminationRequest, Time,
};
use hotfire_client::{GroupChange, GroupRetryPolicy};
use runtime::sometimes;
use serde_json::json;

use super::endpoint::Endpoint;
use super::new_group;
use crate::admin::context::{Context, at_most};
use crate::admin::session::Step;

/// The time in which a change of a topic's type or of a group's order takes effect, in ms.
const CACHE_MS: u64 = 5_000;
/// The group's retry delays, in ms.
const DELAYS_MS: [u64; 2] = [1_500, 20_000];

/// Checks what the endpoint reports about a topic and a group, before and after both change. The
/// endpoint uses defaults while a broker is unavailable, so the procedure must run without faults.
pub(crate) async fn query_routes(cx: &Context<'_>) -> Step {
    let (session, endpoint) = (cx.session, Endpoint::connect(cx, "push").await?);
    let topic = Resource::named(&format!("{}-misspelt", session.name));
    let route: QueryRouteResponse =
        endpoint.call(Method::QueryRoute, &QueryRouteRequest { topic, endpoints: None }).await?;
    // The status of a provisional route has another message.
    cx.check(
        "the creation of a topic by a route query",
        route.status == Some(Status::ok()),
        false,
    )?;
    let starts_fifo = cx.rng.chance(0.5);
    for (is_fifo, wait_ms) in [(starts_fifo, 500), (!starts_fifo, at_most(CACHE_MS))] {
        let attributes = format!("+message.type={}", if is_fifo { "FIFO" } else { "NORMAL" });
        let topic = json!({ "readQueueNums": 2, "attributes": attributes });
        session.ok(session.topic_request(topic)).await?;
        let retry_policy =
            Some(GroupRetryPolicy::customized(&DELAYS_MS.map(Duration::from_millis)));
        let (ordered, max_retries) = (Some(is_fifo), Some(3));
        let group = GroupChange { ordered, max_retries, retry_policy, ..Default::default() };
        cx.client.admin().change_group_at(&session.address, &session.name, &group).await?;
        session.sleep(wait_ms).await;
        check_route(cx, &endpoint, is_fifo).await?;
        check_type(cx, &endpoint, is_fifo).await?;
        check_consumer(cx, &endpoint, is_fifo).await?;
        Box::pin(new_group::start_consumer(cx, is_fifo)).await?;
    }
    sometimes!("admin: gRPC routes followed a change of the topic and the group");
    Ok(())
}

async fn check_route(cx: &Context<'_>, endpoint: &Endpoint<'_>, is_fifo: bool) -> Step {
    let addresses = vec![Address { host: "balancer.invalid".to_owned(), port: 1 }];
    let endpoints = Some(Endpoints { scheme: 3, addresses });
    let request =
        QueryAssignmentRequest { topic: endpoint.name(), group: endpoint.name(), endpoints };
    let assigned: QueryAssignmentResponse =
        endpoint.call(Method::QueryAssignment, &request).await?;
    endpoint.has_code(Method::QueryAssignment, assigned.status.as_ref(), Code::OK)?;
    let ids = Vec::from_iter(assigned.assignments.iter().flat_map(|it| &it.queue).map(|it| it.id));
    cx.check("the assignment", ids, if is_fifo { vec![0, 1] } else { vec![-1] })?;

    let request = QueryRouteRequest { topic: request.topic, endpoints: request.endpoints };
    let route: QueryRouteResponse = endpoint.call(Method::QueryRoute, &request).await?;
    endpoint.has_code(Method::QueryRoute, route.status.as_ref(), Code::OK)?;
    let queues = Vec::from_iter(route.queues.iter().map(|it| (it.id, it.permission())));
    cx.check("the route", queues, [(0, Permission::ReadWrite), (1, Permission::Read)])?;
    let kind = if is_fifo { MessageType::Fifo } else { MessageType::Normal };
    for queue in route.queues {
        let broker = queue.broker.unwrap_or_default();
        cx.check("the broker", &broker.name, &cx.session.broker_name)?;
        cx.check("the endpoint", &broker.endpoints, &request.endpoints)?;
        cx.check("the accepted type", queue.accepted_types, [i32::from(kind)])?;
    }
    Ok(())
}

/// Checks that a request stops at its first message of the wrong type.
async fn check_type(cx: &Context<'_>, endpoint: &Endpoint<'_>, is_fifo: bool) -> Step {
    let message = |(number, has_group): (u32, bool)| {
        let message_group = has_group.then(|| "group".to_owned());
        let system = SystemProperties { message_group, ..Default::default() };
        endpoint.message(&format!("{is_fifo}-{number}"), system)
    };
    let messages = (0..).zip([is_fifo, !is_fifo, is_fifo]).map(message).collect();
    let method = Method::SendMessage;
    let sent: SendMessageResponse = endpoint.call(method, &SendMessageRequest { messages }).await?;
    let codes = [Code::OK, Code::MESSAGE_PROPERTY_CONFLICT_WITH_TYPE, Code::BAD_REQUEST];
    for (entry, code) in sent.entries.iter().zip(codes) {
        endpoint.has_code(method, entry.status.as_ref(), code)?;
    }
    endpoint.has_code(method, sent.status.as_ref(), Code::MULTIPLE_RESULTS)?;
    let from = sent.entries.first().map_or(0, |it| it.offset as u64);
    cx.check("the stored part", cx.read(&cx.session.name, from).await?, [format!("{is_fifo}-0")])
}

/// Checks a consumer's settings, and that it is listed until it terminates.
async fn check_consumer(cx: &Context<'_>, endpoint: &Endpoint<'_>, is_fifo: bool) -> Step {
    let entries = vec![SubscriptionEntry { topic: endpoint.name(), filter: None }];
    let subscription = Some(Subscription { group: endpoint.name(), entries, ..Default::default() });
    let own =
        Settings { client_type: Some(ClientType::Push.into()), subscription, ..Default::default() };
    let (settings, _stream) = endpoint.telemetry(own).await?;
    let subscription = settings.subscription.unwrap_or_default();
    cx.check("FIFO order", subscription.fifo, Some(is_fifo))?;
    let batch_size = if is_fifo { 32 } else { 128 };
    cx.check("the size of a batch", subscription.receive_batch_size, Some(batch_size))?;
    let backoff = settings.backoff.unwrap_or_default();
    cx.check("the number of attempts", backoff.max_attempts, 4)?;
    let delays = backoff.customized.unwrap_or_default().next;
    cx.check("the retry policy", delays, DELAYS_MS.map(Time::from_ms))?;
    let (session, admin) = (cx.session, cx.client.admin());
    for is_listed in [true, false] {
        session.sleep(500).await;
        let members = admin.members_at(&session.address, &session.name).await?;
        cx.check("the presence of the consumer", members.is_some(), is_listed)?;
        let termination = TerminationRequest { group: endpoint.name() };
        endpoint.expect(Method::NotifyClientTermination, &termination, Code::OK).await?;
    }
    Ok(())
}
