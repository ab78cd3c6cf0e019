//! Interrupts, repeats and overlaps the commands that change a cluster.
//!
//! The inventory is the list of `Admin`'s methods; `ci/tests/checks/generated_commands.rs` compares the two. A
//! command that deletes at once is a confirmed command, so it only targets the scratch topic or group.

use std::task::Poll;
use std::time::Duration;

use futures_util::future::join;
use hotfire_client::{
    Client, ConsumeMode, DecommissionOptions, GroupChange, MessageQueue, ResetTo,
};
use protocol::body::{Quota, QuotaKind, SubscriptionGroupConfig, TopicConfig};
use runtime::Boxed;
use sim::Node;

use super::job;
use super::operator::{Attempt, Operator, Step};
use crate::seed::config_file::RETENTION_HOURS;

/// The topic and the group that contain nothing of value.
const SCRATCH: &str = "Scratch";
/// A group that never consumes, so that no retention may delete a message without a confirmation.
const IDLE: &str = "Idle";
/// The prefix of the topics with one unacknowledged message.
const JOBS: &str = "Jobs";
const QUEUES: u32 = 4;

/// The names of the generated methods.
const METHODS: &[&str] = &[
    "put_topic_at",
    "put_topics_at",
    "prepare_added_queues",
    "delete_topic_at",
    "delete_topic",
    "purge_topic_at",
    "put_group_at",
    "put_groups_at",
    "change_group_at",
    "set_consume_mode_at",
    "delete_group_at",
    "reset",
    "reset_queue",
    "change_settings_at",
    "change_settings",
    "set_quota_at",
    "delete_quota_at",
    "forget_broker",
    "forget_slaves",
    "join",
    "decommission",
    "cancel_decommission",
    "end_lost_tail",
    "start_tier_history",
    "delete_tier_history",
];

/// How a command is misused.
#[derive(Clone, Copy, Debug)]
pub(super) enum Misuse {
    /// The command's process ends after it has waited this many times, and is not repeated.
    Interrupted(u64),
    Repeated,
    /// A second command runs at the same time.
    Concurrent,
}

impl Misuse {
    pub(super) fn draw(operator: &Operator<'_>, waits_max: u64) -> Self {
        let interrupted = Self::Interrupted(operator.rng.below(waits_max));
        operator.pick(&[
            interrupted,
            interrupted,
            Self::Repeated,
            Self::Concurrent,
            Self::Concurrent,
        ])
    }

    /// Runs `first`, and `second` unless `first` is interrupted. Succeeds if either command succeeds.
    pub(super) async fn apply(
        self,
        mut first: Boxed<'static, Attempt>,
        second: Boxed<'static, Attempt>,
    ) -> Attempt {
        let (first, second) = match self {
            Self::Interrupted(waits) => {
                let mut remaining = 0..waits;
                let poll = std::future::poll_fn(|context| match first.as_mut().poll(context) {
                    Poll::Pending if remaining.next().is_none() => {
                        Poll::Ready(Err("interrupted".into()))
                    }
                    result => result,
                });
                return poll.await;
            }
            Self::Repeated => (first.await, second.await),
            Self::Concurrent => join(first, second).await,
        };
        first.or(second)
    }
}

/// Misuses several commands on the broker name of `node`, and later restores the definitions.
pub(super) async fn make(operator: &mut Operator<'_>, node: &Node) -> Step {
    let name = operator.site.broker(node).name().to_owned();
    let Some(mut topic) = operator.site.topics().pop() else { return Ok(()) };
    let has_job = operator.rng.chance(0.3);
    if has_job {
        topic = format!("{JOBS}{}", operator.site.episodes.len());
        job::begin(operator, &name, &topic_config(&topic, 1, TopicConfig::DEFAULT_RETENTION))
            .await?;
        operator.lasts += job::ABANDONED_AFTER;
    }
    for _ in 0..4 {
        let misuse = Misuse::draw(operator, operator.pick(&[8, 80]));
        let first = operator.pick(METHODS);
        let (class, second) = match misuse {
            Misuse::Interrupted(_) => ("interrupted_command", first),
            Misuse::Repeated => ("repeated_command", first),
            Misuse::Concurrent if operator.rng.chance(0.5) => ("concurrent_command", first),
            Misuse::Concurrent => ("overlapping_command", operator.pick(METHODS)),
        };
        // Each terminal has its own connections.
        let runtime = operator.control.runtime(&operator.control.node("terminal"));
        let config = hotfire_client::ClientConfig::new(operator.director.namesrv.clone());
        let result = operator
            .run(&|client| {
                let command =
                    |client, method| Box::pin(execute(client, method, name.clone(), topic.clone()));
                let other = Client::start(&runtime, config.clone());
                Box::pin(misuse.apply(command(client, first), command(other, second)))
            })
            .await;
        operator.report(node, class, &format!("{first}, {second}, {misuse:?}: {result:?}"));
    }
    operator.endure(node).await;
    let result =
        operator.repeat(&|client| Box::pin(undo(client, name.clone(), topic.clone()))).await;
    result.map_err(|error| format!("the commands could not be undone: {error}"))?;
    if has_job {
        job::check(operator, &topic).await?;
    }
    create_definitions(operator).await
}

/// Runs `method` for the broker `name`, as a script without `--yes` does. `topic` has traffic.
async fn execute(client: Client, method: &str, name: String, topic: String) -> Attempt {
    let admin = client.admin().with_retention_confirmed(false);
    let masters = admin.masters().await?;
    let address = &masters.iter().find(|master| master.name == name).ok_or("no master")?.address;
    let short_retention = [("fileReservedTime".to_owned(), "1".to_owned())];
    let group = SubscriptionGroupConfig { group_name: SCRATCH.into(), ..Default::default() };
    // No hold protects a busy topic from a retention that its next messages will exceed.
    let retention = if topic.starts_with(JOBS) { "60s" } else { "1h" };
    match method {
        "put_topic_at" => {
            admin.put_topic_at(address, &topic_config(&topic, QUEUES, retention)).await?
        }
        "put_topics_at" => {
            admin.put_topics_at(address, &[topic_config(&topic, 1, retention)]).await?
        }
        "prepare_added_queues" => {
            _ = admin
                .prepare_added_queues(address, &[topic_config(&topic, 2 * QUEUES, "1h")])
                .await?
        }
        "delete_topic_at" => admin.delete_topic_at(address, SCRATCH).await?,
        "delete_topic" => admin.delete_topic(SCRATCH, &masters).await?,
        "purge_topic_at" => admin.purge_topic_at(address, SCRATCH).await?,
        "put_group_at" => admin.put_group_at(address, &group).await?,
        "put_groups_at" => admin.put_groups_at(address, &[group]).await?,
        "change_group_at" => {
            let change = GroupChange { max_retries: Some(0), ..GroupChange::default() };
            admin.change_group_at(address, IDLE, &change).await?;
        }
        "set_consume_mode_at" => {
            admin.set_consume_mode_at(address, IDLE, &topic, ConsumeMode::Pop).await?
        }
        "delete_group_at" => admin.delete_group_at(address, SCRATCH).await?,
        "reset" => {
            let moves = admin.plan_reset(SCRATCH, &topic, ResetTo::Last).await?;
            admin.reset(SCRATCH, &topic, ResetTo::Last, &moves).await?;
        }
        "reset_queue" => _ = admin.reset_queue(IDLE, &MessageQueue::new(topic, name, 0), 0).await?,
        "change_settings_at" => admin.change_settings_at(address, &short_retention).await?,
        "change_settings" => {
            _ = admin.change_settings(&admin.survey().await?, &short_retention).await
        }
        "set_quota_at" => {
            let mut quota = Quota::new(QuotaKind::Topic, topic);
            quota.send_messages = Some(1);
            admin.set_quota_at(address, &quota).await?;
        }
        "delete_quota_at" => admin.delete_quota_at(address, QuotaKind::Topic, &topic).await?,
        "forget_broker" => _ = admin.forget_broker(&name).await?,
        "forget_slaves" => admin.forget_slaves(&name).await?,
        "join" => admin.join(&admin.plan_join(&name, false).await?).await?,
        "decommission" => {
            let mut options = DecommissionOptions::default();
            options.route_wait = Duration::from_secs(1);
            options.timeout = Duration::from_secs(5);
            admin.decommission(&name, &options, |_| {}).await?;
        }
        "cancel_decommission" => admin.cancel_decommission(&name).await?,
        "end_lost_tail" => _ = admin.end_lost_tail(address).await?,
        "start_tier_history" => _ = admin.start_tier_history(address).await?,
        "delete_tier_history" => {
            let report = admin.tier_status(address, false).await?;
            let other = report.other_histories.unwrap_or_default().pop();
            admin
                .delete_tier_history(address, &other.or(report.store_id).ok_or("no backup")?, false)
                .await?;
        }
        _ => unreachable!("{method} has no command"),
    }
    Ok(())
}

/// Reverts the changes of [`execute`] that [`create_definitions`] does not overwrite.
async fn undo(client: Client, name: String, topic: String) -> Attempt {
    let admin = client.admin();
    admin.cancel_decommission(&name).await?;
    for master in admin.all_masters().await? {
        if !admin.quotas_at(&master.address).await?.is_empty() {
            admin.delete_quota_at(&master.address, QuotaKind::Topic, &topic).await?;
        }
        let (key, hours) = ("fileReservedTime".to_owned(), RETENTION_HOURS.to_owned());
        if admin.settings_at(&master.address).await?.get(&key) != Some(&hours) {
            admin.change_settings_at(&master.address, &[(key, hours)]).await?;
        }
    }
    Ok(())
}

/// Creates the topics and the idle group on every broker, or resets their definitions.
pub(super) async fn create_definitions(operator: &mut Operator<'_>) -> Step {
    let topics = [operator.site.topics(), vec![SCRATCH.to_owned()]].concat();
    let result = operator
        .repeat(&|client| {
            let topics = topics.clone();
            Box::pin(async move {
                let admin = client.admin();
                for topic in &topics {
                    for master in admin.all_masters().await? {
                        let config = topic_config(topic, QUEUES, TopicConfig::DEFAULT_RETENTION);
                        admin.put_topic_at(&master.address, &config).await?;
                        admin
                            .change_group_at(&master.address, IDLE, &GroupChange::default())
                            .await?;
                    }
                    let moves = admin.plan_reset(IDLE, topic, ResetTo::First).await?;
                    admin.reset(IDLE, topic, ResetTo::First, &moves).await?;
                }
                Ok(())
            })
        })
        .await;
    result.map_err(|error| format!("the topics could not be defined: {error}"))
}

fn topic_config(name: &str, queues: u32, retention: &str) -> TopicConfig {
    TopicConfig {
        topic_name: name.to_owned(),
        read_queue_nums: queues,
        write_queue_nums: queues,
        attributes: [(TopicConfig::RETENTION_KEY.to_owned(), retention.to_owned())].into(),
        ..TopicConfig::default()
    }
}
