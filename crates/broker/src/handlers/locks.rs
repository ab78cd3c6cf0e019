//! The requests with which ordered consumers lock and unlock queues.

use protocol::RemotingCommand;
use protocol::body::{LockBatchRequestBody, LockBatchResponseBody, UnlockBatchRequestBody};
use protocol::limits::{self, LimitError};
use state::Change;

use crate::base::{HandlerResult, success};
use crate::commit::{Exemption, Ticket};
use crate::handlers::context::Leader;

/// The maximum length of the topic and of the broker name of a locked queue, in bytes.
const QUEUE_NAME_LEN_MAX: usize = 255;

/// Serves LOCK_BATCH_MQ (41). The response lists the requested queues that the client now holds,
/// which may be none. A lock is listed only once its grant is committed, and in a replica group only
/// once a quorum has confirmed this leader.
pub(crate) async fn lock(leader: &Leader, request: &RemotingCommand) -> HandlerResult {
    let Leader { log, queue_locks, .. } = leader;
    let body = LockBatchRequestBody::decode(&request.body)?;
    limits::check_name("the client ID", &body.client_id)?;
    limits::check_name("the consumer group", &body.consumer_group)?;
    for queue in &body.mq_set {
        LimitError::check("the topic", queue.topic.len(), "bytes", QUEUE_NAME_LEN_MAX)?;
        LimitError::check("the broker name", queue.broker_name.len(), "bytes", QUEUE_NAME_LEN_MAX)?;
    }
    let (owner, now) = ((&*body.consumer_group, &*body.client_id), log.clock.monotonic());
    let (record, before) = (|change| log.queue(change), log.last());
    let acquired = queue_locks.lock().loaded(log).acquire(owner, body.mq_set, now, &record);
    let mut last = acquired.iter().map(|(_, granted)| *granted).max().unwrap_or_default();
    let mut proof = Ticket::default();
    if log.config().peers.is_some() && !acquired.is_empty() {
        // A replaced leader does not know that the client has released the lock at its successor.
        // Committing a change that is newer than the request proves that there is no successor.
        proof = match last > before {
            true => last,
            false => log.queue(Change::Unlock { group: String::new(), queues: Vec::new() })?,
        };
        last = proof;
    }
    // If a master's new grant is stuck, the response still renews the client's other locks.
    if let Ok(grants) = log.wait(last).await {
        grants.accept_unreplicated(Exemption::QueueLock);
    }
    let committed = acquired.into_iter().filter(|(_, granted)| log.is_applied(proof.max(*granted)));
    let lock_ok_mq_set = committed.map(|(queue, _)| queue).collect();
    Ok(success(request).with_body(LockBatchResponseBody { lock_ok_mq_set }.encode()).into())
}

/// Serves UNLOCK_BATCH_MQ (42), which releases the client's locks on the given queues.
pub(crate) async fn unlock(leader: &Leader, request: &RemotingCommand) -> HandlerResult {
    let Leader { log, queue_locks, .. } = leader;
    let body = UnlockBatchRequestBody::decode(&request.body)?;
    let owner = (&*body.consumer_group, &*body.client_id);
    queue_locks.lock().loaded(log).release(owner, &body.mq_set, &|change| log.queue(change));
    log.wait(log.last()).await?.accept_unreplicated(Exemption::QueueLock);
    Ok(success(request).into())
}
