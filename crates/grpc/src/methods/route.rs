//! QueryRoute and QueryAssignment. Every queue gets the endpoints that the client named, so the
//! client keeps using the address that already works for it.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use message::topic;
use prost::Message as _;
use protocol::body::TopicConfig;
use protocol::header::TopicRequestHeader;
use protocol::{RemotingCommand, RequestCode};
use runtime::Monotonic;

use super::names;
use crate::call::{Call, Repeat, Target};
use crate::proto::{
    Address, Assignment, Broker, Code, Endpoints, MessageQueue, MessageType, Permission,
    QueryAssignmentRequest, QueryAssignmentResponse, QueryRouteRequest, QueryRouteResponse,
    Resource, Scheme, Status,
};
use crate::routes::{BrokerRoute, TopicRoute};

/// The maximum encoded length of a request's endpoints, which the response repeats for every queue.
const ENDPOINTS_LEN_MAX: usize = 2 << 10;
/// The maximum time that a route waits for settings from a broker.
const SETTINGS_WAIT_MAX: Duration = Duration::from_millis(700);
/// The interval at which a receive looks for a missing topic.
const TOPIC_POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The number of queues of an automatically created topic, as in RocketMQ's remoting clients.
pub(super) const AUTO_CREATED_QUEUES: u32 = 4;

/// Returns the queues of a topic. Never creates the topic, because consumers also query routes.
pub(super) async fn query_route(
    call: &Call<'_>,
    request: QueryRouteRequest,
) -> Result<QueryRouteResponse, Status> {
    let topic = names::topic(request.topic.as_ref())?;
    call.check(RequestCode::GET_ROUTEINFO_BY_TOPIC, |caller| caller.check_route(topic))?;
    let endpoints = endpoints(call, request.endpoints)?;
    let found = or_provisional(call, topic, call.link.endpoint.routes.query(topic).await).await;
    if let Err(status) = &found
        && status.code() == Code::TOPIC_NOT_FOUND
    {
        call.count_rejection(topic, status);
    }
    let (route, status) = found?;
    let brief = call.with_timeout(SETTINGS_WAIT_MAX);
    let configs = route.0.iter().map(|it| brief.topic(Target { topic, broker: &it.name }));
    let mut queues = Vec::new();
    for (broker, config) in route.0.iter().zip(join_all(configs).await) {
        // An unavailable broker gets all types here, and every send is checked again.
        let types = accepted_types(&config.unwrap_or_default());
        let ids = 0..broker.readable.max(broker.writable) as i32;
        queues.extend(ids.map(|id| queue(topic, broker, id, &endpoints, types)));
    }
    if queues.is_empty() {
        let cause = format!("topic {topic} is neither readable nor writable");
        return Err(Status::new(Code::FORBIDDEN, cause));
    }
    Ok(QueryRouteResponse { status: Some(status), queues })
}

/// Assigns all brokers of a topic to a push consumer. A FIFO consumer gets each queue separately, so
/// that it processes the queues in parallel.
pub(super) async fn query_assignment(
    call: &Call<'_>,
    request: QueryAssignmentRequest,
) -> Result<QueryAssignmentResponse, Status> {
    let topic = names::topic(request.topic.as_ref())?;
    let group = names::group(request.group.as_ref())?;
    *call.link.group.lock() = Some(group.to_owned());
    call.check(RequestCode::GET_ROUTEINFO_BY_TOPIC, |caller| caller.check_route(topic))?;
    let endpoints = endpoints(call, request.endpoints)?;
    call.update_session(|_| ());
    let (route, status) =
        or_provisional(call, topic, call.link.endpoint.routes.get(topic).await).await?;
    // The brokers of a provisional route are found through the template topic.
    let routed = if status == Status::ok() { topic } else { topic::AUTO_CREATE };
    let readable = || route.0.iter().filter(|broker| broker.readable > 0);
    let brief = call.with_timeout(SETTINGS_WAIT_MAX);
    let configs =
        readable().map(|it| brief.group(Target { topic: routed, broker: &it.name }, group));
    let configs = join_all(configs).await;
    let is_fifo = configs.iter().flatten().any(|config| config.consume_message_orderly);
    if configs.iter().all(Result::is_err)
        && let Some(Err(failure)) = configs.into_iter().next()
    {
        // The consumer keeps its current assignment.
        return Err(failure.into());
    }
    let types = accepted_types(&TopicConfig::default());
    let mut assignments = Vec::new();
    for broker in readable() {
        let ids = if is_fifo { 0..broker.readable as i32 } else { -1..0 };
        let assign = |id| Assignment { queue: Some(queue(topic, broker, id, &endpoints, types)) };
        assignments.extend(ids.map(assign));
    }
    Ok(QueryAssignmentResponse { status: Some(status), assignments })
}

/// Returns the route in `found`, or the route that the topic will have after its first send. The
/// SDKs do not start without a route.
async fn or_provisional(
    call: &Call<'_>,
    topic: &str,
    found: Result<Arc<TopicRoute>, Status>,
) -> Result<(Arc<TopicRoute>, Status), Status> {
    let template = match found {
        Err(missing) if missing.code() == Code::TOPIC_NOT_FOUND => {
            template(call, topic).await.ok_or(missing)?
        }
        found => return Ok((found?, Status::ok())),
    };
    let broker = |it: &BrokerRoute| {
        let queues = it.writable.min(AUTO_CREATED_QUEUES);
        BrokerRoute { name: it.name.clone(), leader: None, readable: queues, writable: queues }
    };
    Ok((
        Arc::new(TopicRoute(template.0.iter().map(broker).collect())),
        not_created(Code::OK, topic),
    ))
}

/// Waits before a receive looks for a missing topic again. Fails with `missing` if no send can create
/// the topic, and with MESSAGE_NOT_FOUND if the receive's wait has ended.
pub(super) async fn await_topic(
    call: &Call<'_>,
    topic: &str,
    until: Monotonic,
    missing: Status,
) -> Result<(), Status> {
    let endpoint = &call.link.endpoint;
    template(call, topic).await.ok_or(missing)?;
    endpoint.routes.suspect(topic);
    endpoint.clock.sleep_until(until.min(call.now() + TOPIC_POLL_INTERVAL)).await;
    if call.now() >= until || endpoint.stop.is_stopped() {
        return Err(not_created(Code::MESSAGE_NOT_FOUND, topic));
    }
    Ok(())
}

fn not_created(code: Code, topic: &str) -> Status {
    Status::new(code, format!("topic {topic} does not exist yet; the first send creates it"))
}

/// Returns the brokers on which a send would create `topic`, if there are any.
async fn template(call: &Call<'_>, topic: &str) -> Option<Arc<TopicRoute>> {
    if topic::is_retry(topic) || topic::is_dead_letter(topic) {
        return None;
    }
    call.link.endpoint.routes.query(topic::AUTO_CREATE).await.ok()
}

/// Returns the route in `found`, or creates the topic on all brokers that create topics automatically.
pub(super) async fn or_create(
    call: &Call<'_>,
    topic: &str,
    found: Result<Arc<TopicRoute>, Status>,
) -> Result<Arc<TopicRoute>, Status> {
    let missing = match found {
        Err(status) if status.code() == Code::TOPIC_NOT_FOUND => status,
        found => return found,
    };
    let (routes, template) =
        (&call.link.endpoint.routes, template(call, topic).await.ok_or(missing)?);
    let header = TopicRequestHeader { topic: topic.to_owned() };
    let create = RemotingCommand::request(RequestCode::AUTO_CREATE_TOPIC, &header);
    let creations = template.0.iter().map(|broker| {
        let target = Target { topic: topic::AUTO_CREATE, broker: &broker.name };
        call.request(target, create.clone(), Repeat::IfNoEffect)
    });
    let failure = join_all(creations).await.into_iter().find_map(Result::err);
    // The first query may have begun before the creation, and then lacks some brokers.
    let first = routes.query(topic).await;
    routes.query(topic).await.or(first).map_err(|status| failure.unwrap_or(status))
}

/// Returns the message types that a topic accepts.
pub(super) fn accepted_types(config: &TopicConfig) -> &'static [MessageType] {
    use MessageType::{Delay, Fifo, Normal, Transaction};
    match config.attributes.get("message.type").map(String::as_str) {
        Some("NORMAL") => &[Normal],
        Some("FIFO") => &[Fifo],
        Some("DELAY") => &[Delay],
        Some("TRANSACTION") => &[Transaction],
        // No other topic delivers by priority, and older SDKs fail on a route that lists this type.
        Some("PRIORITY") => &[MessageType::Priority],
        _ => &[Normal, Fifo, Delay, Transaction],
    }
}

fn queue(
    topic: &str,
    broker: &BrokerRoute,
    id: i32,
    endpoints: &Endpoints,
    types: &[MessageType],
) -> MessageQueue {
    let permission = match (id < broker.readable as i32, id.max(0) < broker.writable as i32) {
        (true, true) => Permission::ReadWrite,
        (true, false) => Permission::Read,
        (false, _) => Permission::Write,
    };
    MessageQueue {
        topic: Resource::named(topic),
        id,
        permission: permission.into(),
        broker: Some(Broker {
            name: broker.name.clone(),
            id: 0,
            endpoints: Some(endpoints.clone()),
        }),
        accepted_types: types.iter().map(|it| (*it).into()).collect(),
    }
}

/// Returns the endpoints that the client named, or else the address on which it connected.
fn endpoints(call: &Call<'_>, named: Option<Endpoints>) -> Result<Endpoints, Status> {
    match named.filter(|it| !it.addresses.is_empty()) {
        Some(named) if named.encoded_len() <= ENDPOINTS_LEN_MAX => Ok(named),
        Some(_) => {
            let cause = format!("the endpoints exceed {ENDPOINTS_LEN_MAX} bytes");
            Err(Status::new(Code::ILLEGAL_ACCESS_POINT, cause))
        }
        None => {
            let local = call.link.local;
            let scheme = if local.is_ipv4() { Scheme::Ipv4 } else { Scheme::Ipv6 };
            let address = Address { host: local.ip().to_string(), port: local.port().into() };
            Ok(Endpoints { scheme: scheme.into(), addresses: vec![address] })
        }
    }
}
