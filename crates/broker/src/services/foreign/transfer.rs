//! Copies foreign messages to their group's retry topic, without a delay or a counted attempt.

use message::record::View;
use protocol::body::SubscriptionGroupConfig;
use state::queue_key;

use crate::base::{Refusal, properties};
use crate::log::ack;
use crate::log::append::{self, copy_of};
use crate::services::retry::{TRANSFERRED, redelivery, retry_properties};
use crate::services::send_back::SendBacks;
use crate::services::send_back::recent::Claimed;

/// Copies the messages, and waits until the copies are committed.
pub(super) async fn transfer(
    service: &SendBacks,
    group: &SubscriptionGroupConfig,
    messages: &[&View<'_>],
) -> Result<(), Refusal> {
    let mut end = 0;
    for message in messages {
        end = end.max(copy_once(service, group, message).await?);
    }
    let committed = ack::wait_indefinitely(end, service.store.acknowledgeable());
    service
        .clock
        .timeout(service.ack_timeout(), committed)
        .await
        .map_err(|_| ack::quorum_timeout())?
}

/// Returns the end of the message's copy. A repeated pull finds the copy of its first attempt.
async fn copy_once(
    service: &SendBacks,
    group: &SubscriptionGroupConfig,
    message: &View<'_>,
) -> Result<u64, Refusal> {
    // A failure of the same message is a separate event, and no group has this name.
    let name = format!("{}@transfer", group.group_name);
    loop {
        match service.recent.claim(&name, message.physical_offset.0, service.clock.monotonic()) {
            Claimed::Granted(claim) => {
                return copy(service, group, message).await.inspect(|end| claim.stored(*end));
            }
            Claimed::Duplicate(end) if end.wait(1).await.is_err() => {}
            Claimed::Duplicate(end) => {
                let (key, _) = queue_key(message.topic, &group.group_name, 0);
                let is_replay = service.state().offsets.fences.rejects(&key, end.reached() - 1);
                return if is_replay {
                    copy(service, group, message).await
                } else {
                    Ok(end.reached())
                };
            }
        }
    }
}

async fn copy(
    service: &SendBacks,
    group: &SubscriptionGroupConfig,
    message: &View<'_>,
) -> Result<u64, Refusal> {
    let topic = redelivery::pull_destination(&service.tables, group).await?;
    // Write permissions do not apply, because the consumers of a read-only broker must finish its backlog.
    let queue = redelivery::tracked_queue(&service.pops.log, &topic, &group.group_name).await?;
    let mut marked = retry_properties(message, false);
    properties::set(&mut marked, TRANSFERRED, "true");
    let end =
        append::write(&service.writer, &[copy_of(message, &queue, &[&marked])], |_| ()).await?;
    runtime::sometimes!("broker: a foreign message was copied to the retry topic");
    service.machine.group_events.update(&group.group_name, |events| events.transferred_count += 1);
    Ok(end)
}
