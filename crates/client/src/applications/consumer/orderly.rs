//! Ordered consumption: each queue is consumed by one consumer of the group, with one listener call
//! at a time.
//!
//! The master keeps an in-memory lock per queue and group, which expires 60 s after its last
//! renewal. The consumer renews the lock every 20 s and treats it as valid for only 30 s, so that
//! two consumers never process a queue at the same time.
//!
//! For example, a queue is reassigned while its owner is processing message 7. The old owner lets
//! the call finish, commits offset 8, and only then unlocks the queue. The new owner acquires the
//! lock before it queries the committed offset.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use message::MessageQueue;
use protocol::body::{LockBatchRequestBody, LockBatchResponseBody, UnlockBatchRequestBody};
use protocol::{RemotingCommand, RequestCode};
use runtime::sync::{Either, race};
use runtime::{Monotonic, Task};

use super::commit::commit_final;
use super::listener::{ConsumeStatus, Delivery};
use super::member::{AssignedQueue, Member};
use super::ordered_queue::{Batch, OrderedQueue};
use super::panic_guard::PanicGuard;
use super::progress::Taken;
use super::queue_loop;
use super::send_back;
use crate::error::ClientError;
use crate::transport::invalid_response;

/// The interval between lock renewals.
const RENEW_INTERVAL: Duration = Duration::from_secs(20);
/// How long a lock is treated as valid, measured from when it was requested. Brokers expire it
/// after 60 s.
const VALID_FOR: Duration = Duration::from_secs(30);
/// The backoff before retrying a lock that could not be acquired.
const LOCK_BACKOFF: Duration = Duration::from_secs(1);

/// Consumes the queue in order until it is revoked.
pub(crate) async fn run(member: Arc<Member>, assigned: Arc<AssignedQueue>) {
    let Some(ordered) = &assigned.ordered else { return };
    let calling = call(member.clone(), assigned.clone(), None);
    member.client.0.tasks.detach("consume in order", calling);
    race(assigned.dropped.stopped(), async {
        let mut is_first = true;
        loop {
            let until = lock(&member, &assigned).await;
            // An offset reset can set a position while another consumer still has the lock.
            if !is_first || assigned.ceiling().is_some() {
                forget(&member, &assigned, ordered).await;
            }
            // The lock enables commits and deliveries, so the outdated position must be gone first.
            ordered.lock_until(Some(until));
            queue_loop::begin(&member, &assigned).await;
            let lost = ordered.lost(&member.client.0.clock);
            race(lost, queue_loop::pull(&member, &assigned)).await;
            tracing::info!(queue = %assigned.queue, "lost the queue lock; trying to reacquire it");
            is_first = false;
        }
    })
    .await;
}

/// Discards the local position after a time without the lock, because another consumer may have
/// advanced the group's offset. Finished messages are committed first, unless the stored offset is
/// already higher.
async fn forget(member: &Member, assigned: &AssignedQueue, ordered: &OrderedQueue) {
    let _ended = ordered.calling.lock().await;
    ordered.clear();
    commit_final(member, assigned).await;
    assigned.forget();
}

/// Waits for the running listener call, and then commits and unlocks the queue.
pub(crate) async fn release(member: &Member, assigned: &AssignedQueue, ordered: &OrderedQueue) {
    let _ended = ordered.calling.lock().await;
    commit_final(member, assigned).await;
    let _no_renewal = member.locking.lock().await;
    if !member.config.broadcast
        && let Err(error) = unlock(member, &assigned.queue).await
    {
        tracing::debug!(queue = %assigned.queue, %error, "failed to unlock the queue; the lock will expire");
    }
    member.remove_queue(&assigned.queue);
    // The queue may already have been reassigned to this consumer.
    member.rebalance.notify_one();
}

/// Periodically renews the valid locks, with one concurrent request per broker. Only [`run`] acquires
/// a lock, because another consumer may have advanced the queue in the meantime.
pub(crate) async fn renew(member: Arc<Member>) {
    let client = &member.client.0;
    loop {
        client.clock.sleep(RENEW_INTERVAL).await;
        let _no_release = member.locking.lock().await;
        let mut of_broker: BTreeMap<String, Vec<Arc<AssignedQueue>>> = BTreeMap::new();
        for assigned in member.owned().into_iter().filter(|it| valid_lock(&member, it).is_some()) {
            of_broker.entry(assigned.queue.broker_name.clone()).or_default().push(assigned);
        }
        let renewals = of_broker.into_iter().map(|(broker, queues)| {
            let member = member.clone();
            client.tasks.spawn("renew locks", async move {
                if let Err(error) = extend_locks(&member, &queues).await {
                    tracing::debug!(%broker, %error, "failed to renew the queue locks");
                }
            })
        });
        let renewals: Vec<Task> = renewals.collect();
        for task in renewals {
            task.join().await;
        }
    }
}

/// Returns the queue's lock state if the lock is valid. Otherwise, wakes [`run`] to acquire the lock.
fn valid_lock<'a>(member: &Member, assigned: &'a AssignedQueue) -> Option<&'a OrderedQueue> {
    let ordered = assigned.ordered.as_ref()?;
    if ordered.is_locked(member.client.0.clock.monotonic()) {
        return Some(ordered);
    }
    ordered.report_lost();
    None
}

/// Extends the locks of `queues`, except those that expire before the response arrives.
async fn extend_locks(member: &Member, queues: &[Arc<AssignedQueue>]) -> Result<(), ClientError> {
    for (assigned, until) in queues.iter().zip(request_locks(member, queues).await?) {
        if let Some(ordered) = valid_lock(member, assigned) {
            ordered.lock_until(until);
        }
    }
    Ok(())
}

/// Waits until the queue's lock is acquired, and returns its expiry time. Broadcast consumers need no
/// lock, because each reads every queue independently.
async fn lock(member: &Member, assigned: &Arc<AssignedQueue>) -> Monotonic {
    let clock = &member.client.0.clock;
    if member.config.broadcast {
        return clock.monotonic() + Duration::MAX;
    }
    loop {
        match request_locks(member, std::slice::from_ref(assigned)).await.as_deref() {
            Ok(&[Some(until)]) if clock.monotonic() < until => return until,
            Ok(_) => {}
            Err(error) => {
                tracing::debug!(queue = %assigned.queue, %error, "failed to lock the queue");
                member.denial.record(error);
            }
        }
        clock.sleep(LOCK_BACKOFF).await;
    }
}

/// Requests the locks of `queues`, which must all have the same broker name. Returns each lock's
/// expiry time, or `None` for a lock that was refused.
async fn request_locks(
    member: &Member,
    queues: &[Arc<AssignedQueue>],
) -> Result<Vec<Option<Monotonic>>, ClientError> {
    let Some(first) = queues.first() else { return Ok(Vec::new()) };
    let client = &member.client;
    let requested_at = client.0.clock.monotonic();
    let body = LockBatchRequestBody {
        client_id: client.id().to_owned(),
        consumer_group: member.config.group.clone(),
        mq_set: queues.iter().map(|at| at.queue.clone()).collect(),
    };
    let address = master(member, &first.queue).await?;
    let command = RemotingCommand::request_without_header(RequestCode::LOCK_BATCH_MQ);
    let response = client.0.transport.request(&address, command.with_body(body.encode())).await?;
    let locked = LockBatchResponseBody::decode(&response.body);
    let locked = locked.map_err(|error| invalid_response(&address, error))?.lock_ok_mq_set;
    Ok(queues
        .iter()
        .map(|it| locked.contains(&it.queue).then(|| requested_at + VALID_FOR))
        .collect())
}

async fn unlock(member: &Member, queue: &MessageQueue) -> Result<(), ClientError> {
    let body = UnlockBatchRequestBody {
        client_id: member.client.id().to_owned(),
        consumer_group: member.config.group.clone(),
        mq_set: vec![queue.clone()],
    };
    let address = master(member, queue).await?;
    let command = RemotingCommand::request_without_header(RequestCode::UNLOCK_BATCH_MQ);
    member.client.0.transport.request(&address, command.with_body(body.encode())).await.map(drop)
}

/// Returns the address of the queue's master. Slaves do not manage locks.
async fn master(member: &Member, queue: &MessageQueue) -> Result<String, ClientError> {
    let route = member.client.route_to_read(&queue.topic).await?;
    let address = route.master(&queue.broker_name).map(str::to_owned);
    address.ok_or_else(|| ClientError::BrokerUnknown {
        broker_name: queue.broker_name.clone(),
        topic: queue.topic.clone(),
    })
}

/// A delivery and the in-flight handles of its messages.
type Work = (Vec<Taken>, Arc<Delivery>);

/// Delivers the queue's batches sequentially until the queue is revoked. `failed` is a batch on
/// which the listener panicked; it is handled first.
async fn call(member: Arc<Member>, assigned: Arc<AssignedQueue>, failed: Option<Work>) {
    let Some(ordered) = &assigned.ordered else { return };
    if let Some(work) = failed {
        deliver(&member, &assigned, ordered, work, true).await;
    }
    while let Either::Right(batch) = race(assigned.dropped.stopped(), ordered.next()).await {
        let Batch { taken, messages } = batch;
        let failures = messages.iter().map(|message| message.reconsume_times).max().unwrap_or(0);
        let delivery = Delivery { queue: assigned.queue.clone(), messages, failures };
        deliver(&member, &assigned, ordered, (taken, Arc::new(delivery)), false).await;
    }
}

/// Handles a listener panic as a failed delivery. The panic ended the delivery task, so this
/// function spawns a new task.
fn recover_from_panic(member: Arc<Member>, assigned: Arc<AssignedQueue>, work: Work) {
    let (queue, offset) = (&assigned.queue, work.1.messages[0].queue_offset);
    tracing::error!(%queue, %offset, "the listener panicked; treating the delivery as failed");
    let tasks = member.client.0.tasks.clone();
    tasks.detach("consume in order after a panic", call(member, assigned, Some(work)));
}

/// Delivers a batch repeatedly until it succeeds, its messages become dead letters, or the queue is
/// revoked.
async fn deliver(
    member: &Arc<Member>,
    assigned: &Arc<AssignedQueue>,
    ordered: &OrderedQueue,
    (mut taken, mut delivery): Work,
    mut has_failed: bool,
) {
    let clock = &member.client.0.clock;
    loop {
        let Either::Right(permit) =
            race(assigned.dropped.stopped(), member.permits.acquire()).await
        else {
            return;
        };
        let calling = ordered.calling.lock().await;
        // Check for revocation after taking the mutex, so that no call starts after a release.
        if assigned.dropped.is_stopped() {
            return;
        }
        assigned.retain_in_flight(&mut taken, &mut Arc::make_mut(&mut delivery).messages);
        if taken.is_empty() {
            return;
        }
        let mut pause = LOCK_BACKOFF;
        if ordered.is_locked(clock.monotonic()) {
            if !std::mem::take(&mut has_failed) {
                assigned.last_consume.store(clock.now_ms(), Ordering::Relaxed);
                let (to, from) = (member.clone(), assigned.clone());
                let same = (taken.clone(), delivery.clone());
                let guard = PanicGuard::new(move || recover_from_panic(to, from, same));
                let status = member.call(&delivery).await;
                guard.disarm();
                if status == ConsumeStatus::Success {
                    return assigned.finish(&taken);
                }
            }
            if member.is_leaving.is_stopped() {
                return;
            }
            let failed = Arc::make_mut(&mut delivery);
            record_failure(member, assigned, &mut taken, failed).await;
            if taken.is_empty() {
                return;
            }
            pause = member.config.suspend_pause;
        } else {
            ordered.report_lost();
        }
        drop((calling, permit));
        if race(assigned.dropped.stopped(), clock.sleep(pause)).await == Either::Left(()) {
            return;
        }
    }
}

/// Records a failed delivery. Messages that have reached the retry limit go to the dead-letter
/// topic, and the others remain in `taken` and `delivery`.
async fn record_failure(
    member: &Member,
    assigned: &AssignedQueue,
    taken: &mut Vec<Taken>,
    delivery: &mut Delivery,
) {
    let retries_max = member.config.retries_max.filter(|_| !member.config.broadcast);
    let mut left = Vec::new();
    for (at, mut message) in taken.drain(..).zip(std::mem::take(&mut delivery.messages)) {
        if let Some(retries_max) = retries_max.filter(|max| message.reconsume_times >= *max) {
            match send_back::send_dead_letter(member, &message, retries_max).await {
                Ok(()) => {
                    member.observer.handed_back(&assigned.queue, &message);
                    assigned.finish(&[at]);
                    continue;
                }
                Err(error) => {
                    let (queue, offset) = (&assigned.queue, message.queue_offset);
                    tracing::warn!(%queue, %offset, %error, "failed to send a dead letter; retrying the message");
                }
            }
        }
        message.reconsume_times += 1;
        left.push((at, message));
    }
    (*taken, delivery.messages) = left.into_iter().unzip();
    delivery.failures += 1;
}
