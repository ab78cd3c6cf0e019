//! Manual cleanup of old data: DELETE_EXPIRED_COMMITLOG (329), CLEAN_EXPIRED_CONSUMEQUEUE (306) and
//! CLEAN_UNUSED_TOPIC (316). These requests and their responses have no body.

use message::topic;
use protocol::RemotingCommand;
use protocol::replication::ACCEPT_LOSS_FIELD;
use state::{Change, QueueEnds};
use store::Store;

use crate::base::{HandlerResult, Refusal, success};
use crate::commit::Committed;
use crate::handlers::context::{Context, Leader};

/// Triggers the deletion of expired segments regardless of the time of day. As in RocketMQ, the
/// response is sent before anything is deleted.
///
/// With [`ACCEPT_LOSS_FIELD`], the leader instead releases the segments that it lacks.
pub(crate) async fn delete_expired(cx: &Context, request: &RemotingCommand) -> HandlerResult {
    let mut response = success(request);
    if request.ext_fields.get(ACCEPT_LOSS_FIELD) == Some("true") {
        cx.leader()?;
        response.ext_fields.insert(ACCEPT_LOSS_FIELD, cx.store.is_trimmed().to_string());
        accept_missing_segments(&cx.store).await?;
    } else {
        cx.store.delete_expired();
    }
    Ok(response.into())
}

/// Saves an operator's confirmation that the missing segments are lost.
pub(crate) async fn accept_missing_segments(store: &Store) -> Result<(), Refusal> {
    store.accept_missing_segments().await.map_err(|error| {
        Refusal::system(format!(
            "failed to save the loss of the missing segments: {error}; the outcome is unknown, so \
             run `hotfire cluster check`"
        ))
    })
}

/// Removes the queue entries that point below the start of the log.
pub(crate) async fn clean_queues(store: &Store, request: &RemotingCommand) -> HandlerResult {
    let cleaned = store.clean_queues().await;
    cleaned.map_err(|closed| Refusal::system(format!("failed to clean the queues: {closed}")))?;
    Ok(success(request).into())
}

/// Deletes the messages of topics that exist in the store but not in the topic table, for example
/// because they were removed while the broker was down. System topics are kept.
pub(crate) async fn unused_topics(
    cx: &Context,
    leader: &Leader,
    request: &RemotingCommand,
) -> HandlerResult {
    let is_used = |topic: &str| cx.tables.topic(topic).is_some();
    let mut unused: Vec<String> = cx.store.queues().iter().map(|q| q.topic().into()).collect();
    unused.dedup();
    unused.retain(|topic| !is_used(topic) && !is_system_topic(topic));
    let has_messages = |topic: &String| {
        let ends = cx.store.next_offsets(topic);
        ends.into_iter()
            .any(|(id, end)| end > cx.history().first_offset(&cx.store.queue(topic, id)))
    };
    unused.retain(has_messages);
    // The deletion below skips a topic that exists again.
    cx.tables.restore_retired_topics().await?;
    if unused.is_empty() {
        // An earlier request may have deleted the messages without a slave.
        Committed::so_far(leader).confirm_unchanged(leader, "no topic is unused")?;
    } else {
        tracing::info!(?unused, "deleting the messages of unused topics");
        let delete = |topic| Change::DeleteMessages {
            topic,
            if_absent: true,
            ends: QueueEnds::new(),
            is_partial: false,
        };
        leader.log.submit(unused.into_iter().map(delete).collect()).await?.confirm(leader)?;
    }
    Ok(success(request).into())
}

fn is_system_topic(name: &str) -> bool {
    topic::is_system(name) || name.starts_with("%LMQ%")
}
