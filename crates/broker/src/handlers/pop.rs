//! POP_MESSAGE (200050), NOTIFICATION (200054) and POLLING_INFO (200055).

use std::convert::Infallible;
use std::time::Duration;

use protocol::body::Quota;
use protocol::header::{
    NotificationRequestHeader, NotificationResponseHeader, PollingInfoRequestHeader,
    PollingInfoResponseHeader, PopMessageRequestHeader, PopMessageResponseHeader,
};
use protocol::{RemotingCommand, ResponseCode};
use remoting::{Connection, Reply};
use runtime::sync::Stop;

use crate::base::{HandlerResult, success};
use crate::handlers::authorize::Grant;
use crate::handlers::context::{Context, Leader};
use crate::services::cluster::forward::{Upstream, forward_long_poll};
use crate::services::pop::delivery::Found;
use crate::services::pop::polling::{HOLD_MAX, LongPoll, receive, wait_for_message};
use crate::services::pop::request::{ORDERED, PopRequest, millis, parse_filter};
use crate::services::quotas::read_tokens::ReadTokens;
use crate::services::quotas::throttle::{Tenant, WaitingRead};

/// The maximum length of the consumer name in a lease, in characters.
const CONSUMER_LEN_MAX: usize = 128;

/// Leases messages to a consumer.
pub(crate) async fn serve(
    cx: &Context,
    leader: &Leader,
    connection: &Connection,
    request: &RemotingCommand,
    grant: Option<&Grant<'_>>,
) -> HandlerResult {
    let permit = cx.acquire_pull_permit()?;
    let header: PopMessageRequestHeader = request.header()?;
    let pop = PopRequest::parse(&cx.tables, &header)?;
    let age_ms = request.ext_fields.get(PopMessageRequestHeader::GROUP_AGE);
    let started_ms = age_ms.and_then(|ms| Some(cx.clock.now_ms().saturating_sub(ms.parse().ok()?)));
    let begun = cx.clock.monotonic();
    let deadline = begun + millis(header.poll_time).min(HOLD_MAX);
    let (tenant, wait) = (Tenant::of(request, pop.topic, pop.group), quota_wait(request));
    let read = WaitingRead {
        connection,
        permit: &permit,
        deadline: deadline.max(begun + wait.unwrap_or_default()),
        is_final: wait != Some(Duration::ZERO),
        was_delayed: request.ext_fields.get(Quota::DELAYED_FIELD).is_some(),
        reserves: true,
    };
    let mut tokens = ReadTokens::new(&cx.throttle, tenant);
    match grant {
        // After a revocation, the pop ends below without waiting.
        Some(grant) => tokio::select! {
            biased;
            admitted = tokens.admit(read) => admitted?,
            _ = grant.revoked(cx) => {}
        },
        None => tokens.admit(read).await?,
    }
    let deadline = deadline.max(cx.clock.monotonic());
    let bytes_max = request.ext_fields.get(PopMessageRequestHeader::BYTES_MAX);
    let bytes_max = bytes_max.and_then(|it| it.parse().ok()).unwrap_or(u64::MAX);
    let client = request.ext_fields.get(PopMessageRequestHeader::CLIENT_ID);
    let watched = grant.map(|grant| (grant, Stop::new()));
    let (queue_id, revoked) = (header.queue_id, watched.as_ref().map(|it| &it.1));
    let poll = LongPoll { connection, client, permit, queue_id, deadline, revoked };
    let timeout = request.ext_fields.get(PopMessageRequestHeader::RESPONSE_TIMEOUT);
    let timeout = timeout.and_then(|it| it.parse().ok()).map_or(HOLD_MAX, millis);
    let registered = || leader.pops.clients.consumers().client_on(pop.group, connection.id());
    let consumer = client.map(str::to_owned).or_else(registered).map_or_else(
        || connection.client_addr().to_string(),
        |id| id.chars().take(CONSUMER_LEN_MAX).collect(),
    );
    let auto_renew =
        request.ext_fields.get(PopMessageRequestHeader::AUTO_RENEW).map(|it| it == "true");
    let pop = PopRequest { bytes_max, consumer: &consumer, auto_renew, started_ms, ..pop };
    // A pop is signalled instead of being cancelled, because it must return its leases.
    let watch = async {
        if let Some((grant, revoked)) = &watched {
            grant.revoked(cx).await;
            revoked.stop();
        }
        std::future::pending::<Infallible>().await
    };
    let found = tokio::select! {
        biased;
        never = watch => match never {},
        found = receive(&leader.pops, &poll, &pop, &mut tokens, timeout) => found,
    }?;
    tokens.charge(found.records.iter().map(|record| record.len() as u64).sum());
    Ok(reply(request, &pop, found))
}

/// Returns the value of [`Quota::WAIT_FIELD`].
fn quota_wait(request: &RemotingCommand) -> Option<Duration> {
    Some(millis(request.ext_fields.get(Quota::WAIT_FIELD)?.parse().ok()?).min(HOLD_MAX))
}

/// Forwards a pop to the leader, which may hold it for its poll time.
pub(crate) async fn forward(
    upstream: &Upstream,
    connection: &Connection,
    request: &RemotingCommand,
) -> Option<Reply> {
    let header = request.header::<PopMessageRequestHeader>();
    let hold = header.map_or(Duration::ZERO, |it| millis(it.poll_time).min(HOLD_MAX));
    let hold = hold.max(quota_wait(request).unwrap_or_default());
    let _held = connection.suspend();
    forward_long_poll(upstream, connection.client_addr(), request.clone(), hold).await
}

/// Reports whether a message can be popped, or the [age](PopMessageRequestHeader::GROUP_AGE) of a group.
pub(crate) async fn notify(
    cx: &Context,
    connection: &Connection,
    request: &RemotingCommand,
) -> HandlerResult {
    let permit = cx.acquire_pull_permit()?;
    let header: NotificationRequestHeader = request.header()?;
    if request.ext_fields.get(PopMessageRequestHeader::GROUP_AGE).is_some() {
        cx.tables.wait_until_ready().await?;
        let mut response = success(request);
        if let Some(ms) = cx.pulls.new_groups.age_ms(&header.topic, &header.consumer_group, cx) {
            response.ext_fields.insert(PopMessageRequestHeader::GROUP_AGE, ms.to_string());
        }
        return Ok(response.into());
    }
    let deadline = cx.clock.monotonic() + millis(header.poll_time).min(HOLD_MAX);
    let client = request.ext_fields.get(PopMessageRequestHeader::CLIENT_ID);
    let poll =
        LongPoll { connection, client, permit, queue_id: header.queue_id, deadline, revoked: None };
    let kind = request.ext_fields.get("expType");
    let filter = request
        .ext_fields
        .get("exp")
        .and_then(|exp| parse_filter(&cx.tables, kind, Some(exp)).ok());
    let has_msg = wait_for_message(
        &cx.tables,
        cx.as_leader().map(|it| &*it.pops),
        &poll,
        &header,
        filter.as_ref(),
    )
    .await?;
    let response = NotificationResponseHeader { has_msg, polling_full: false };
    Ok(success(request).with_header(&response).into())
}

/// Builds the response. Clients derive each message's receipt handle from its header.
fn reply(request: &RemotingCommand, pop: &PopRequest<'_>, found: Found) -> Reply {
    let kind = if found.is_retry || message::topic::is_retry(pop.topic) { 1 } else { 0 };
    let by_queue = |write: &dyn Fn(&[u64]) -> String| {
        let lines = found.offsets.iter().map(|(id, all)| format!("{kind} {id} {}", write(all)));
        Some(lines.collect::<Vec<_>>().join(";"))
    };
    let list = |all: &[u64]| all.iter().map(u64::to_string).collect::<Vec<_>>().join(",");
    let header = PopMessageResponseHeader {
        pop_time: found.handle_ms,
        invisible_time: pop.invisible_time.as_millis() as i64,
        revive_qid: if pop.mode.is_ordered { ORDERED } else { 0 },
        rest_num: found.rest as i64,
        start_offset_info: by_queue(&|all| all[0].to_string()),
        msg_offset_info: by_queue(&list),
        // Each record contains its own redelivery count.
        order_count_info: None,
    };
    let (code, remark) = match found.count {
        0 => (ResponseCode::POLLING_TIMEOUT, "NO_MESSAGE_IN_QUEUE"),
        _ => (ResponseCode::SUCCESS, "FOUND"),
    };
    let mut command =
        RemotingCommand::response_to(request, code).with_header(&header).with_remark(remark);
    if let Some(len) = found.needed {
        runtime::sometimes!("broker: a record exceeded the memory that its pop had reserved");
        command.ext_fields.insert(PopMessageResponseHeader::BYTES_NEEDED, len.to_string());
    }
    runtime::sim_assert!(
        found.records.iter().map(|it| it.len() as u64).sum::<u64>() <= pop.bytes_max,
        "a pop returns more bytes than its consumer has reserved"
    );
    Reply::with_slices(command, found.records)
}

/// Returns the number of pop requests that are waiting on a queue.
pub(crate) fn polling_info(cx: &Context, request: &RemotingCommand) -> HandlerResult {
    let header: PollingInfoRequestHeader = request.header()?;
    cx.tables.known_topic(&header.topic)?;
    let (topic, group, id) = (&header.topic, &header.consumer_group, header.queue_id);
    let waiting = cx.as_leader().map_or(0, |it| it.pops.table.waiting(topic, group, id));
    let response = PollingInfoResponseHeader { polling_num: waiting as i32 };
    Ok(success(request).with_header(&response).into())
}
