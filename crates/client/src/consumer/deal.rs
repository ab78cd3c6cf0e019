//! Deals the queues among the members of a group, and starts and ends the pulling of ours.

use std::sync::Arc;
use std::time::Duration;

use runtime::sync::race;
use runtime::{Task, sometimes};

use super::commit::commit_last;
use super::member::{Assigned, Member};
use super::reaction::redelivery_pause;
use super::{in_order, queue_loop};
use crate::error::ClientError;

/// Deals until the member stops: when woken, every 20 s, and soon again when it could not be done.
pub(crate) async fn run(member: Arc<Member>) {
    let mut unknown_for = 0;
    loop {
        let (mut settled, mut unknown) = (true, false);
        for subscription in &member.subscriptions {
            if let Err(error) = deal(&member, &subscription.topic).await {
                tracing::debug!(topic = %subscription.topic, %error, "the queues are not dealt");
                let is_unknown = matches!(error, ClientError::TopicUnknown { .. });
                unknown |= is_unknown;
                settled &= is_unknown;
            }
        }
        // A topic that was made a moment ago is at the name servers soon; one that nobody has made is
        // no hurry.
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

async fn deal(member: &Arc<Member>, topic: &str) -> Result<(), ClientError> {
    let client = &member.client;
    let route = client.route_to_read(topic).await?;
    member.sees(topic, &route.subscribe);
    client.introduce_to(&route).await;
    let (mine, shared) = if member.config.broadcast {
        (route.subscribe.clone(), false)
    } else {
        let members = members(member, topic).await?;
        let allocation = &member.config.allocation;
        (allocation.allocate(&route.subscribe, &members, client.id()), members.len() > 1)
    };
    let owned = member.owned();
    let is_lost = |at: &&Arc<Assigned>| {
        at.queue.topic == topic && !mine.contains(&at.queue) && !at.dropped.is_stopped()
    };
    let lost: Vec<_> = owned.iter().filter(is_lost).cloned().collect();
    let gained: Vec<_> =
        mine.iter().filter(|queue| owned.iter().all(|at| at.queue != **queue)).collect();
    let changed = !lost.is_empty() || !gained.is_empty();
    release(member, lost, false).await;
    let gained: Vec<_> = gained.into_iter().map(|queue| member.own(queue)).collect();
    if changed {
        let queues = member.queues();
        tracing::debug!(group = %member.config.group, ?queues, "the queues are dealt");
        member.observer.rebalanced(&queues);
    }
    for assigned in gained {
        let (tasks, member) = (&client.0.tasks, member.clone());
        match assigned.ordered {
            // The lock says when whoever had it before is done.
            Some(_) => tasks.detach("pull queue in order", in_order::run(member, assigned)),
            None => tasks.detach("pull queue", queue_loop::run(member, assigned, shared)),
        }
    }
    Ok(())
}

/// The ids of the group's members, ours among them.
async fn members(member: &Member, topic: &str) -> Result<Vec<String>, ClientError> {
    let client = &member.client;
    match client.members(&member.config.group, topic).await {
        Ok(members) if members.iter().any(|id| id == client.id()) => Ok(members),
        // Dealing without us would take every queue from us: the broker must know us first.
        other => {
            client.introduce();
            other.and(Err(ClientError::NotYetAMember { group: member.config.group.clone() }))
        }
    }
}

/// Gives queues up: stops pulling them, commits how far they came, one last time, and forgets
/// them. Whoever gets them next begins there. Those that are consumed in order end later, after the
/// listener's running calls: the tasks that are returned do that.
async fn release(member: &Arc<Member>, lost: Vec<Arc<Assigned>>, leaves: bool) -> Vec<Task> {
    sometimes!("a member gave up a queue", !lost.is_empty());
    lost.iter().for_each(|assigned| assigned.dropped.stop());
    let (in_order, lost): (Vec<_>, Vec<_>) = lost.into_iter().partition(|at| at.ordered.is_some());
    let ending = in_order.into_iter().map(|assigned| {
        let member = member.clone();
        member.client.0.tasks.clone().spawn("release queue in order", async move {
            if let Some(ordered) = &assigned.ordered {
                in_order::release(&member, &assigned, ordered).await;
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
                    queue_loop::begin_before_leaving(&member, &assigned).await;
                }
                commit_last(&member, &assigned).await;
                member.disown(&assigned.queue);
            })
        })
        .collect();
    for task in committing {
        task.join().await;
    }
    ending
}

/// Gives every queue up, after the listener's running calls had some time to end.
pub(crate) async fn release_all(member: &Arc<Member>) {
    let owned = member.owned();
    owned.iter().for_each(|assigned| assigned.dropped.stop());
    let (clock, drain) = (&member.client.0.clock, member.config.shutdown_drain);
    let all = member.permits.acquire_many(member.config.concurrency_max as u32);
    let drained = clock.timeout(drain, all).await;
    if drained.is_err() {
        // Its messages come again, to whoever gets the queues.
        tracing::info!(group = %member.config.group, "the listener is still busy at shutdown");
    }
    let ending = release(member, owned, true).await;
    // With a listener that is still busy this waits in vain; its queues are free when it ends.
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
