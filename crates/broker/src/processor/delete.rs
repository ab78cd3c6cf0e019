//! DELETE_SUBSCRIPTIONGROUP (207) and DELETE_TOPIC_IN_BROKER (215).

use protocol::header::{DeleteSubscriptionGroupRequestHeader, DeleteTopicRequestHeader};
use protocol::{RemotingCommand, ResponseCode};

use super::answer::{Answer, success};
use super::create_topic::{check_name, registered};
use crate::refusal::Refusal;
use crate::state::State;

/// Deletes a group and, if requested, its offsets. If automatic group creation is enabled, the next
/// heartbeat of a running consumer recreates the group.
pub(crate) async fn group(state: &State, request: &RemotingCommand) -> Answer {
    let header: DeleteSubscriptionGroupRequestHeader = request.header()?;
    let group = &header.group_name;
    state.tables.remove_group(group).await?;
    if header.remove_offset.or(header.clean_offset).unwrap_or(false) {
        state.offsets().forget_group(group);
        write_offsets(state).await?;
    }
    state.statistics().forget_group(group);
    tracing::info!(group, "the group is deleted");
    Ok(success(request).into())
}

/// Deletes a topic and its messages.
///
/// The messages are deleted before the topic. A crash in between then leaves a topic that can be
/// deleted again, rather than orphaned messages that would reappear if the topic were recreated.
pub(crate) async fn topic(state: &State, request: &RemotingCommand) -> Answer {
    let DeleteTopicRequestHeader { topic } = request.header()?;
    check_name(&topic)?;
    delete_messages(state, &topic).await?;
    state.tables.remove_topic(&topic).await?;
    // Delete the messages that were sent in the meantime.
    delete_messages(state, &topic).await?;
    state.offsets().forget_topic(&topic);
    write_offsets(state).await?;
    state.statistics().forget_topic(&topic);
    // Tools delete the topic from the name servers next, so no registration that contains it may
    // arrive later.
    registered(state).await;
    tracing::info!(topic, "the topic is deleted");
    Ok(success(request).into())
}

async fn delete_messages(state: &State, topic: &str) -> Result<(), Refusal> {
    let deleted = state.store.delete_topic(topic).await;
    deleted.map_err(|error| Refusal::new(ResponseCode::SYSTEM_ERROR, error.to_string()))
}

/// Persists the offsets. If a crash restored a deleted offset, a recreated group would skip
/// messages.
async fn write_offsets(state: &State) -> Result<(), Refusal> {
    crate::offset_file::write(state).await.map_err(|error| {
        let remark = format!("the offsets were not written: {error}; delete again");
        Refusal::new(ResponseCode::SYSTEM_ERROR, remark)
    })
}
