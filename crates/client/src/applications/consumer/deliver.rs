//! Concurrent (unordered) delivery: passes messages to the listener until they succeed or are sent
//! back to the broker.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use runtime::sync::{Either, race};
use tokio::sync::OwnedSemaphorePermit;

use super::listener::{ConsumeStatus, Delivery};
use super::member::{AssignedQueue, Member};
use super::ordered_queue::Batch;
use super::panic_guard::PanicGuard;
use super::processed_retries::Source;
use super::progress::Taken;
use super::reaction;
use super::send_back;

/// Delivers a batch to the listener.
///
/// Failed messages are sent back to the broker. If sending back fails or is disabled, they are
/// retried locally with exponential backoff for as long as this consumer owns the queue. The
/// concurrency permit is released during the backoff.
pub(crate) async fn run(
    member: Arc<Member>,
    assigned: Arc<AssignedQueue>,
    batch: Batch,
    permit: OwnedSemaphorePermit,
) {
    let Batch { mut taken, mut messages } = batch;
    // The offset may have been reset while the batch was waiting for a permit.
    assigned.retain_in_flight(&mut taken, &mut messages);
    if taken.is_empty() {
        return;
    }
    let failures = messages.iter().map(|message| message.reconsume_times).max().unwrap_or(0);
    let delivery = Delivery { queue: assigned.queue.clone(), messages, failures };
    deliver(member, assigned, taken, Arc::new(delivery), Some(permit), 0).await;
}

/// Handles a listener panic as a failed delivery. The panic ended the delivery task, so this
/// function spawns a new task.
fn recover_from_panic(
    member: Arc<Member>,
    assigned: Arc<AssignedQueue>,
    taken: Vec<Taken>,
    delivery: Arc<Delivery>,
    tries: u32,
) {
    let (queue, offset) = (&assigned.queue, delivery.messages[0].queue_offset);
    tracing::error!(%queue, %offset, "the listener panicked; treating the delivery as failed");
    let tasks = member.client.0.tasks.clone();
    let delivery = deliver(member, assigned, taken, delivery, None, tries);
    tasks.detach("consume after a panic", delivery);
}

/// Runs the delivery and retry loop. If `permit` is `None`, the listener has just panicked and the
/// loop starts with failure handling.
async fn deliver(
    member: Arc<Member>,
    assigned: Arc<AssignedQueue>,
    mut taken: Vec<Taken>,
    mut delivery: Arc<Delivery>,
    mut permit: Option<OwnedSemaphorePermit>,
    mut tries: u32,
) {
    loop {
        let status = if permit.is_none() {
            ConsumeStatus::Later
        } else {
            assigned.last_consume.store(member.client.0.clock.now_ms(), Ordering::Relaxed);
            let (at, same) = (taken.clone(), delivery.clone());
            let (to, from) = (member.clone(), assigned.clone());
            let guard = PanicGuard::new(move || recover_from_panic(to, from, at, same, tries));
            let status = member.call_once(&delivery, Source::Pull).await;
            guard.disarm();
            status
        };
        if status == ConsumeStatus::Success {
            assigned.finish(&taken);
            return;
        }
        if member.is_leaving.is_stopped() {
            return;
        }
        if member.config.hand_back && !member.config.broadcast {
            let failed = Arc::make_mut(&mut delivery);
            send_batch_back(&member, &assigned, &mut taken, failed).await;
            if taken.is_empty() {
                return;
            }
        }
        drop(permit.take());
        tries += 1;
        let failed = Arc::make_mut(&mut delivery);
        failed.failures += 1;
        for message in &mut failed.messages {
            message.reconsume_times += 1;
        }
        match race(assigned.dropped.stopped(), pause(&member, tries)).await {
            Either::Left(()) => return,
            Either::Right(again) => permit = again,
        }
        assigned.retain_in_flight(&mut taken, &mut Arc::make_mut(&mut delivery).messages);
        if permit.is_none() || taken.is_empty() {
            return;
        }
    }
}

/// Sends each message of a batch back to the broker. Accepted messages are marked as finished, and
/// the others remain in `taken` and `delivery`.
async fn send_batch_back(
    member: &Member,
    assigned: &AssignedQueue,
    taken: &mut Vec<Taken>,
    delivery: &mut Delivery,
) {
    let mut left = Vec::new();
    for (at, message) in taken.drain(..).zip(std::mem::take(&mut delivery.messages)) {
        match send_back::send_for_retry(member, &assigned.queue, &message).await {
            Ok(()) => {
                member.observer.handed_back(&assigned.queue, &message);
                assigned.finish(&[at]);
            }
            Err(error) => {
                let (queue, offset) = (&assigned.queue, message.queue_offset);
                tracing::warn!(%queue, %offset, %error, "failed to send a message back; retrying locally");
                left.push((at, message));
            }
        }
    }
    (*taken, delivery.messages) = left.into_iter().unzip();
}

/// Waits for the retry backoff and then acquires a concurrency permit.
async fn pause(member: &Member, tries: u32) -> Option<OwnedSemaphorePermit> {
    let config = &member.config;
    let pause =
        reaction::redelivery_pause(tries, config.redelivery_pause, config.redelivery_pause_max);
    member.client.0.clock.sleep(pause).await;
    member.permits.clone().acquire_owned().await.ok()
}
