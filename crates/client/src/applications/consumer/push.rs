//! A group consumer that delivers messages to a listener as they arrive.

use std::sync::{Arc, Weak};

use message::{MessageQueue, topic};
use protocol::body::{ConsumeFromWhere, ConsumeType, ConsumerData, MessageModel};
use runtime::Task;

use super::listener::MessageListener;
use super::member::Member;
use super::{assignment, commit, orderly};
use crate::applications::registry;
use crate::applications::subscription::Subscription;
use crate::client::Client;
use crate::config::{ConsumeFrom, PushConfig};
use crate::error::ClientError;
use crate::group;

/// A consumer that pulls messages in the background and delivers them to a [`MessageListener`].
///
/// The queues of the subscribed topics are balanced across the consumers of the group, and each
/// message is delivered to the group at least once. Offsets are committed automatically and never
/// advance past an unprocessed message.
///
/// The consumer stops if a broker's ACL denies it; see [`PushConsumer::denied`].
///
/// Create it with [`Client::consumer`], and stop it with [`PushConsumer::shutdown`].
pub struct PushConsumer {
    member: Arc<Member>,
    tasks: Vec<Task>,
}

impl PushConsumer {
    /// Starts a consumer and joins the group.
    ///
    /// A topic that does not exist yet is consumed once it is created. Unless it is a broadcast
    /// consumer, the consumer also subscribes to the group's retry topic, from which failed
    /// messages are redelivered.
    ///
    /// # Errors
    /// Returns [`ClientError::Group`] if the group name is invalid, or [`ClientError::GroupTaken`]
    /// if this client already has a consumer in the group.
    pub fn start(
        client: &Client,
        config: PushConfig,
        subscriptions: Vec<Subscription>,
        listener: Arc<dyn MessageListener>,
    ) -> Result<Self, ClientError> {
        Self::join(client, config, subscriptions, listener, false)
    }

    /// Starts a consumer. If `is_polled` is set, messages are buffered for polling instead of being
    /// passed to the listener.
    pub(crate) fn join(
        client: &Client,
        config: PushConfig,
        mut subscriptions: Vec<Subscription>,
        listener: Arc<dyn MessageListener>,
        is_polled: bool,
    ) -> Result<Self, ClientError> {
        group::validate(&config.group)?;
        let retry = topic::retry(&config.group);
        // Broadcast and polled consumers never send messages back, so they need no retry topic.
        let is_retried = !config.broadcast && !is_polled;
        if is_retried && subscriptions.iter().all(|subscription| subscription.topic != retry) {
            subscriptions.push(Subscription::all(retry));
        }
        let member =
            Arc::new(Member::new(client.clone(), config, subscriptions, listener, is_polled));
        let admin_handler: Weak<Member> = Arc::downgrade(&member);
        let (data, rebalance) = (data(&member), member.rebalance.clone());
        let denial = member.denial.clone();
        let known = registry::ConsumerEntry { data, rebalance, admin_handler, denial };
        if !client.0.registry.add_consumer(&member.config.group, known) {
            return Err(ClientError::GroupTaken { name: member.config.group.clone() });
        }
        client.request_heartbeat();
        let tasks = &client.0.tasks;
        let mut tasks = vec![
            tasks.spawn("rebalance", assignment::run(member.clone())),
            tasks.spawn("commit offsets", commit::run(member.clone())),
        ];
        if member.config.orderly && !member.config.broadcast {
            tasks.push(client.0.tasks.spawn("renew locks", orderly::renew(member.clone())));
        }
        Ok(Self { member, tasks })
    }

    /// Returns the queues currently assigned to this consumer, sorted.
    pub fn owned(&self) -> Vec<MessageQueue> {
        self.member.queues()
    }

    /// Waits until a broker's ACL denies this consumer, and returns the broker's error.
    ///
    /// A denied consumer logs the error, stops consuming and leaves the group. After correcting the
    /// credentials or permissions, shut it down and start a new consumer.
    pub async fn denied(&self) -> ClientError {
        self.member.denial.wait().await
    }

    /// Disables failure handling, so that unfinished messages are left to the group's other
    /// consumers instead of being retried.
    pub(crate) fn leave(&self) {
        self.member.is_leaving.stop();
    }

    /// Returns the state shared by the consumer's tasks.
    pub(crate) fn member(&self) -> &Arc<Member> {
        &self.member
    }

    /// Shuts the consumer down gracefully.
    ///
    /// Stops pulling, waits up to [`PushConfig::shutdown_drain`] for running listener calls,
    /// commits the offsets, and leaves the group so that its other consumers take over the queues.
    pub async fn shutdown(self) {
        for task in &self.tasks {
            task.cancel();
            task.join().await;
        }
        assignment::release_all(&self.member).await;
        let (client, group) = (&self.member.client, &self.member.config.group);
        client.0.registry.remove_consumer(group);
        client.unregister(None, Some(group)).await;
    }
}

fn data(member: &Member) -> ConsumerData {
    let subscriptions = member.subscriptions.iter().map(|at| at.data(member.version)).collect();
    ConsumerData {
        group_name: member.config.group.clone(),
        consume_type: match member.is_polled {
            true => ConsumeType::Actively,
            false => ConsumeType::Passively,
        },
        message_model: match member.config.broadcast {
            true => MessageModel::Broadcasting,
            false => MessageModel::Clustering,
        },
        consume_from_where: match member.config.from {
            ConsumeFrom::Last => ConsumeFromWhere::LastOffset,
            ConsumeFrom::First => ConsumeFromWhere::FirstOffset,
            ConsumeFrom::Timestamp(_) => ConsumeFromWhere::Timestamp,
        },
        subscription_data_set: subscriptions,
        unit_mode: false,
    }
}
