//! The rebalance task, which computes this consumer's queue assignment and starts or stops pulling
//! each queue.

use std::sync::Arc;
use std::time::Duration;

use runtime::sync::{Either, race};
use runtime::{Task, sometimes};

use super::commit::commit_final;
use super::member::{AssignedQueue, Member};
use super::reaction::redelivery_pause;
use super::{orderly, queue_loop};
use crate::error::ClientError;

/// Rebalances until the consumer stops. If a broker's ACL denies the consumer, releases its queues
/// and leaves the group.
pub(crate) async fn run(member: Arc<Member>) {
    let Either::Left(error) = race(member.denial.wait(), rebalance(member.clone())).await else {
        return;
    };
    let (client, group) = (&member.client, &member.config.group);
    tracing::error!(%group, %error, "failed to consume; the consumer has stopped");
    member.is_leaving.stop();
    // The client's other groups can be registered now that heartbeats omit this consumer.
    client.request_heartbeat();
    release_all(&member).await;
    client.unregister(None, Some(group)).await;
}

/// Rebalances on notification, every `rebalance_interval`, and shortly after a failed rebalance.
async fn rebalance(member: Arc<Member>) {
    let mut unknown_for = 0;
    loop {
        let (mut settled, mut unknown) = (true, false);
        for subscription in &member.subscriptions {
            if let Err(error) = rebalance_topic(&member, &subscription.topic).await {
                tracing::debug!(topic = %subscription.topic, %error, "failed to rebalance");
                member.denial.record(&error);
                let is_unknown = matches!(error, ClientError::TopicUnknown { .. });
                unknown |= is_unknown;
                settled &= is_unknown;
            }
        }
        // Back off exponentially while a topic is unknown. A newly created topic reaches the name
        // servers quickly, but a topic that does not exist should not be polled often.
        unknown_for = if unknown { unknown_for + 1 } else { 0 };
        let (first, longest) =
            (member.config.rebalance_retry_pause, member.config.rebalance_interval);
        let pause = match settled {
            true if unknown => redelivery_pause(unknown_for, first, longest),
            true => longest,
            false => first,
        };
        race(member.rebalance.notified(), member.client.0.clock.sleep(pause)).await;
    }
}

async fn rebalance_topic(member: &Arc<Member>, topic: &str) -> Result<(), ClientError> {
    let client = &member.client;
    let route = client.route_to_read(topic).await?;
    member.record_initial_queues(topic, &route.subscribe);
    client.register_with(&route).await;
    let (mine, shared) = if member.config.broadcast {
        (route.subscribe.clone(), false)
    } else {
        let members = members(member, topic).await?;
        let allocation = &member.config.allocation;
        (allocation.allocate(&route.subscribe, &members, client.id()), members.len() > 1)
    };
    let owned = member.owned();
    let is_lost = |at: &&Arc<AssignedQueue>| {
        at.queue.topic == topic && !mine.contains(&at.queue) && !at.dropped.is_stopped()
    };
    let lost: Vec<_> = owned.iter().filter(is_lost).cloned().collect();
    let gained: Vec<_> =
        mine.iter().filter(|queue| owned.iter().all(|at| at.queue != **queue)).collect();
    let changed = !lost.is_empty() || !gained.is_empty();
    release(member, lost, false).await;
    let gained: Vec<_> = gained.into_iter().map(|queue| member.add_queue(queue)).collect();
    if changed {
        let queues = member.queues();
        tracing::debug!(group = %member.config.group, ?queues, "queue assignment changed");
        member.observer.rebalanced(&queues);
    }
    for assigned in gained {
        let (tasks, member) = (&client.0.tasks, member.clone());
        match assigned.ordered {
            // No takeover delay is needed, because the queue lock waits for the previous owner.
            Some(_) => tasks.detach("pull queue in order", orderly::run(member, assigned)),
            None => tasks.detach("pull queue", queue_loop::run(member, assigned, shared)),
        }
    }
    Ok(())
}

/// Returns the client IDs of the group's consumers, or an error if this client is not among them.
async fn members(member: &Member, topic: &str) -> Result<Vec<String>, ClientError> {
    let client = &member.client;
    match client.members(&member.config.group, topic).await {
        Ok(members) if members.iter().any(|id| id == client.id()) => Ok(members),
        // Rebalancing without this client would revoke all its queues, so register it first.
        other => {
            client.request_heartbeat();
            other.and(Err(ClientError::NotYetAMember { group: member.config.group.clone() }))
        }
    }
}

/// Releases queues: stops pulling them, makes a final commit for the next owner, and removes them
/// from the assignment.
///
/// Ordered queues must first wait for their running listener call, so they are released by the
/// returned tasks.
async fn release(member: &Arc<Member>, lost: Vec<Arc<AssignedQueue>>, leaves: bool) -> Vec<Task> {
    sometimes!("a member gave up a queue", !lost.is_empty());
    lost.iter().for_each(|assigned| assigned.dropped.stop());
    let (ordered_queues, lost): (Vec<_>, Vec<_>) =
        lost.into_iter().partition(|at| at.ordered.is_some());
    let ending = ordered_queues.into_iter().map(|assigned| {
        let member = member.clone();
        member.client.0.tasks.clone().spawn("release queue in order", async move {
            if let Some(ordered) = &assigned.ordered {
                orderly::release(&member, &assigned, ordered).await;
            }
        })
    });
    let ending = ending.collect();
    let committing: Vec<Task> = lost
        .into_iter()
        .map(|assigned| {
            let member = member.clone();
            member.client.0.tasks.clone().spawn("last commit", async move {
                if leaves {
                    queue_loop::init_offset_before_release(&member, &assigned).await;
                }
                commit_final(&member, &assigned).await;
                member.remove_queue(&assigned.queue);
            })
        })
        .collect();
    for task in committing {
        task.join().await;
    }
    ending
}

/// Releases all queues, after waiting up to `shutdown_drain` for running listener calls.
pub(crate) async fn release_all(member: &Arc<Member>) {
    let owned = member.owned();
    owned.iter().for_each(|assigned| assigned.dropped.stop());
    let (clock, drain) = (&member.client.0.clock, member.config.shutdown_drain);
    let all = member.permits.acquire_many(member.config.concurrency_max as u32);
    let drained = clock.timeout(drain, all).await;
    if drained.is_err() {
        // The unfinished messages are redelivered to the next owners of the queues.
        tracing::info!(group = %member.config.group, "shutting down with listener calls still running");
    }
    let ending = release(member, owned, true).await;
    // Do not wait for ordered queues if the listener is still busy. They are released when its call
    // returns.
    let ended = async {
        for task in ending {
            task.join().await;
        }
    };
    let _ = clock.timeout(if drained.is_ok() { drain } else { Duration::ZERO }, ended).await;
    if let Some(local) = &member.local {
        local.close().await;
    }
    member.observer.rebalanced(&[]);
}
