//! LOCK_BATCH_MQ (41) and UNLOCK_BATCH_MQ (42): consuming a queue in order, one client at a time.

use protocol::RemotingCommand;
use protocol::body::{LockBatchRequestBody, LockBatchResponseBody, UnlockBatchRequestBody};

use super::answer::{Answer, success};
use crate::state::State;

/// Serves LOCK_BATCH_MQ (41). The response lists the requested queues that the client now holds,
/// which may be none.
pub(crate) fn lock(state: &State, request: &RemotingCommand) -> Answer {
    let body = LockBatchRequestBody::decode(&request.body)?;
    let now = state.clock.monotonic();
    let lock_ok_mq_set =
        state.locks().lock(&body.consumer_group, &body.client_id, body.mq_set, now);
    Ok(success(request).with_body(LockBatchResponseBody { lock_ok_mq_set }.encode()).into())
}

/// Serves UNLOCK_BATCH_MQ (42), which releases the client's locks on the given queues.
pub(crate) fn unlock(state: &State, request: &RemotingCommand) -> Answer {
    let body = UnlockBatchRequestBody::decode(&request.body)?;
    state.locks().unlock(&body.consumer_group, &body.client_id, &body.mq_set);
    Ok(success(request).into())
}
