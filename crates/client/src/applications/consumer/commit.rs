//! Commits a consumer's offsets periodically, and one final time when it releases a queue.

use std::collections::BTreeSet;
use std::sync::Arc;

use message::QueueOffset;
use protocol::ResponseCode;

use super::local_offsets::LocalOffsets;
use super::member::{AssignedQueue, Member};
use crate::error::ClientError;

/// Commits offsets every `commit_interval` until the consumer stops.
pub(crate) async fn run(member: Arc<Member>) {
    loop {
        member.client.0.clock.sleep(member.config.commit_interval).await;
        if let Some(local) = &member.local {
            save(&member, local).await;
            continue;
        }
        // After a commit fails, skip that broker's other queues to avoid one timeout per queue.
        let mut failed_brokers = BTreeSet::new();
        for assigned in member.owned() {
            // Only the consumer that has a queue's lock knows the group's current offset.
            let now = member.client.0.clock.monotonic();
            if assigned.ordered.as_ref().is_some_and(|ordered| !ordered.is_locked(now)) {
                continue;
            }
            let broker = assigned.queue.broker_name.clone();
            if !failed_brokers.contains(&broker)
                && try_commit(&member, &assigned).await.is_err_and(|error| !accepts_others(&error))
            {
                failed_brokers.insert(broker);
            }
        }
    }
}

/// Returns true if a broker that has returned `error` still stores the commits of other queues. A
/// master without a slave stores every commit, and a denial or a reset affects one topic.
fn accepts_others(error: &ClientError) -> bool {
    let broker_failures = [
        ResponseCode::SYSTEM_ERROR,
        ResponseCode::SYSTEM_BUSY,
        ResponseCode::SERVICE_NOT_AVAILABLE,
    ];
    matches!(error, ClientError::Refused { code, .. } if !broker_failures.contains(code))
}

/// Saves all offsets of a broadcast consumer to its local file in a single write.
async fn save(member: &Member, local: &LocalOffsets) {
    let owned = member.owned();
    let at = |it: &Arc<AssignedQueue>| Some((it.queue.clone(), it.ceiling()?));
    let all: Vec<_> = owned.iter().filter(|it| !it.dropped.is_stopped()).filter_map(at).collect();
    match local.save(all.clone()).await {
        Ok(()) => all.iter().for_each(|(queue, at)| member.observer.committed(queue, *at)),
        Err(error) => tracing::warn!(%error, "failed to save the broadcast offsets"),
    }
}

/// Commits the queue's offset if it has changed or `recommit_interval` has elapsed. Returns false
/// if the commit failed.
///
/// Unchanged offsets are recommitted because a broker can lose an acknowledged commit. For example,
/// a consumer commits 9, and the broker loses power before persisting it and restarts with 8. If no
/// further message arrives, the group's offset would stay at 8, and the queue's next owner would
/// receive a duplicate.
pub(crate) async fn commit(member: &Member, assigned: &AssignedQueue) -> bool {
    try_commit(member, assigned).await.is_ok()
}

/// Commits like [`commit`], but returns the error on failure.
pub(crate) async fn try_commit(
    member: &Member,
    assigned: &AssignedQueue,
) -> Result<(), ClientError> {
    let mut committed = assigned.committed.lock().await;
    let Some(ceiling) = assigned.ceiling() else {
        return Ok(());
    };
    let now = member.client.0.clock.monotonic();
    let known = committed.is_some_and(|(offset, at)| {
        offset == ceiling && now.since(at) < member.config.recommit_interval
    });
    // The periodic save of a file does not update `committed`.
    if known && member.local.is_none() || assigned.dropped.is_stopped() {
        return Ok(());
    }
    let done = send(member, assigned, ceiling).await;
    *committed = done.as_ref().ok().map(|()| (ceiling, now));
    done
}

/// Makes the final commit for a released queue, so that its next owner resumes from that offset.
///
/// A consumer that notices a rebalance late can lag behind the new owner, so the commit is skipped
/// if it would move the stored offset backwards.
pub(crate) async fn commit_final(member: &Member, assigned: &AssignedQueue) {
    // Wait for any in-flight commit, which must not reach the broker after this final commit.
    let _one = assigned.committed.lock().await;
    let Some(ceiling) = assigned.ceiling() else {
        return;
    };
    let known = match &member.local {
        // The file has no other owner, and must follow a correction or a reset to a lower offset.
        Some(_) => Ok(None),
        None => member.client.committed(&member.config.group, &assigned.queue).await,
    };
    // RocketMQ brokers also return 0 if the group has no offset for the queue.
    if let Ok(theirs) = known
        && theirs.is_none_or(|theirs| theirs < ceiling || theirs.0 == 0)
    {
        // If this commit fails, the next owner starts from the previously committed offset.
        let _ = send(member, assigned, ceiling).await;
    }
}

async fn send(
    member: &Member,
    assigned: &AssignedQueue,
    ceiling: QueueOffset,
) -> Result<(), ClientError> {
    let (group, queue) = (&member.config.group, &assigned.queue);
    let done = match &member.local {
        Some(local) => local.save(vec![(queue.clone(), ceiling)]).await,
        None => member.client.commit(group, queue, ceiling).await,
    };
    match &done {
        Ok(()) => {
            tracing::trace!(%group, %queue, %ceiling, "committed");
            member.observer.committed(queue, ceiling);
        }
        Err(error) => {
            tracing::debug!(%group, %queue, %ceiling, %error, "failed to commit the offset")
        }
    }
    done
}
