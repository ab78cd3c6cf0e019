//! Gives the group offsets in the target. Without them, its consumers would start at the end of a
//! large or tiered backlog.

use message::MessageQueue;
use protocol::ResponseCode;

use super::requests::{concurrently, is_transient, with_retries};
use super::source::Source;
use super::target::Target;
use crate::error::ClientError;

/// Commits the first offset of each target queue in which the group has no offset. Returns the
/// rejection if the target does not permit that, because an account needs only Pub to copy.
///
/// # Errors
/// Returns an error if a request has failed for a minute.
pub(super) async fn create(target: &Target, group: &str) -> Result<Option<String>, ClientError> {
    let reader = Source::new(&target.client, target.topic.clone(), group.to_owned());
    let mut creations = Vec::new();
    for queue in &target.queues {
        creations.push(with_retries(&target.client, || create_one(&reader, queue)));
    }
    let mut rejection = None;
    for result in concurrently(creations).await {
        match result {
            // A pending reset has set the offset.
            Ok(()) | Err(ClientError::Refused { code: ResponseCode::PULL_OFFSET_MOVED, .. }) => {}
            Err(error @ ClientError::Refused { .. }) if !is_transient(&error) => {
                rejection.get_or_insert_with(|| error.to_string());
            }
            Err(error) => return Err(error),
        }
    }
    Ok(rejection)
}

async fn create_one(reader: &Source, queue: &MessageQueue) -> Result<(), ClientError> {
    let offset = match reader.committed(queue).await? {
        None => reader.client.min_offset(queue).await?.0,
        // A broker can report 0 without having stored it.
        Some(0) => 0,
        Some(_) => return Ok(()),
    };
    reader.commit(queue, offset).await
}
