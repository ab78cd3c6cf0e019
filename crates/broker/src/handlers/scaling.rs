//! The requests of `hotfire broker join` and `hotfire broker decommission` (330060 to 330065).

use message::{group, topic};
use protocol::body::{DecommissionRequestBody, MovedMessage, PrepareQueuesBody};
use protocol::{RemotingCommand, ResponseCode};
use remoting::Connection;
use state::{Change, GroupOffset};

use super::context::{Context, Leader};
use crate::base::{HandlerResult, Refusal, success};
use crate::services::cluster::registration::wait_until_registered;

/// Sets the offsets and consumption modes that groups need before a topic is created.
pub(crate) async fn prepare_queues(leader: &Leader, request: &RemotingCommand) -> HandlerResult {
    let PrepareQueuesBody { offsets, modes, .. } = PrepareQueuesBody::decode(&request.body)?;
    for (group, topic, _) in &offsets {
        topic::validate(topic).map_err(invalid)?;
        if group::is_system(group) {
            return Err(invalid(format!("{group} is a system group")));
        }
    }
    let start =
        |(group, topic, queue)| Change::Raise(GroupOffset { topic, group, queue, offset: 0 });
    let changes =
        offsets.into_iter().map(start).chain(modes.into_iter().map(Change::SetMode)).collect();
    leader.log.submit(changes).await?.confirm(leader)?;
    Ok(success(request).into())
}

/// Counts the messages that keep this broker from being retired.
pub(crate) async fn status(
    leader: &Leader,
    connection: &Connection,
    request: &RemotingCommand,
) -> HandlerResult {
    let body = decode(leader, request)?;
    match body.run {
        Some(run) if body.ends_run => leader.decommission.owner.release(run),
        Some(run) => {
            leader.decommission.owner.acquire(run, connection, leader.clock.monotonic())?
        }
        None => {}
    }
    let status = leader.decommission.status(&body.consumers).await?;
    Ok(success(request).with_body(status.encode()).into())
}

/// Advances or cancels the decommission, and responds once the routes have changed.
pub(crate) async fn set_state(
    cx: &Context,
    leader: &Leader,
    request: &RemotingCommand,
) -> HandlerResult {
    let body = decode(leader, request)?;
    leader.decommission.set_state(&body).await?;
    wait_until_registered(&cx.registrar).await;
    Ok(success(request).into())
}

/// Returns the next batch of messages to move.
pub(crate) async fn export(
    leader: &Leader,
    connection: &Connection,
    request: &RemotingCommand,
) -> HandlerResult {
    // The command of an older release sends no body, so its connection identifies it.
    let run = if request.body.is_empty() { None } else { decode(leader, request)?.run };
    let now = leader.clock.monotonic();
    leader.decommission.owner.acquire(run.unwrap_or(connection.id()), connection, now)?;
    let batch = leader.decommission.export().await?;
    Ok(success(request).with_body(MovedMessage::encode_all(&batch)).into())
}

/// Stores messages that another broker has exported.
pub(crate) async fn import(
    cx: &Context,
    leader: &Leader,
    connection: &Connection,
    request: &RemotingCommand,
) -> HandlerResult {
    let batch = MovedMessage::decode_all(request.body.clone()).map_err(invalid)?;
    let stored = leader.decommission.import(&batch, cx.store_host(connection.local_addr())).await?;
    let mut response = success(request);
    response.ext_fields.insert(MovedMessage::STORED_FIELD, stored.to_string());
    Ok(response.into())
}

/// Marks an exported batch as moved.
pub(crate) async fn confirm(leader: &Leader, request: &RemotingCommand) -> HandlerResult {
    let batch = MovedMessage::decode_all(request.body.clone()).map_err(invalid)?;
    leader.decommission.confirm_export(&batch).await?;
    Ok(success(request).into())
}

fn decode(leader: &Leader, request: &RemotingCommand) -> Result<DecommissionRequestBody, Refusal> {
    let body = DecommissionRequestBody::decode(&request.body)?;
    if body.broker != leader.name {
        return Err(invalid(format!("this broker is {}, not {:?}", leader.name, body.broker)));
    }
    Ok(body)
}

fn invalid(cause: impl ToString) -> Refusal {
    Refusal::new(ResponseCode::INVALID_PARAMETER, cause.to_string())
}
