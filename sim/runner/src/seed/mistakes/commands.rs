//! Interrupts, repeats and overlaps the commands that change a cluster.
//!
//! The inventory is the list of `Admin`'s methods; `ci/tests/checks/generated_commands.rs` compares the two. The
//! commands change only their own topic and group, because the workloads check the definitions of theirs.

use std::task::Poll;

use futures_util::future::join;
use hotfire_client::{Client, ClientConfig, ConsumeMode, GroupChange, MessageQueue, ResetTo};
use protocol::body::{Quota, QuotaKind, SubscriptionGroupConfig, TopicConfig};
use runtime::{Boxed, Rng};

use crate::seed::operator::{Attempt, Operator, Step};

/// The topic and the group that the commands change.
const SCRATCH: &str = "Scratch";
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
    "cancel_decommission",
    "start_tier_history",
    "delete_tier_history",
];

/// How a command is misused.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Misuse {
    /// The command's process ends after it has waited this many times, and is not repeated.
    Interrupted(u64),
    Repeated,
    /// A second command runs at the same time.
    Concurrent,
}

impl Misuse {
    pub(crate) fn draw(rng: &Rng, waits_max: u64) -> Self {
        match rng.below(5) {
            0 | 1 => Self::Interrupted(rng.below(waits_max)),
            2 => Self::Repeated,
            _ => Self::Concurrent,
        }
    }

    /// Runs `first`, and `second` unless `first` is interrupted. Succeeds if either command succeeds.
    pub(crate) async fn apply(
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

/// Returns true if the target is a broker.
pub(crate) fn is_possible(operator: &Operator<'_>) -> bool {
    operator.brokers().contains(&operator.node)
}

/// Misuses several commands on the broker name of the target, and then deletes their definitions.
pub(crate) async fn run(operator: &Operator<'_>) -> Step {
    let node = &operator.node;
    let name = operator.broker(node).name().to_owned();
    run_each(operator, &name, &["put_topic_at", "put_group_at"]).await;
    for _ in 0..4 {
        let misuse = Misuse::draw(&operator.rng, operator.pick(&[8, 80]));
        let first = operator.pick(METHODS);
        let (class, second) = match misuse {
            Misuse::Interrupted(_) => ("interrupted_command", first),
            Misuse::Repeated => ("repeated_command", first),
            Misuse::Concurrent if operator.rng.chance(0.5) => ("concurrent_command", first),
            Misuse::Concurrent => ("overlapping_command", operator.pick(METHODS)),
        };
        // Each terminal has its own connections.
        let terminal = operator.terminal();
        let stage = operator.director().stage(&terminal);
        let config =
            ClientConfig { credentials: stage.credentials, ..ClientConfig::new(stage.namesrv) };
        let runtime = stage.runtime;
        let result = operator
            .run(&|client| {
                let command = |client, method| Box::pin(execute(client, method, name.clone()));
                let other = Client::start(&runtime, config.clone());
                Box::pin(misuse.apply(command(client, first), command(other, second)))
            })
            .await;
        operator.report(node, class, &format!("{first}, {second}, {misuse:?}: {result:?}"));
    }
    run_each(operator, &name, &["delete_quota_at", "delete_group_at", "delete_topic"]).await;
    Ok(())
}

/// Runs each of `methods` once. Like the misused commands, they can fail during a fault.
async fn run_each(operator: &Operator<'_>, name: &str, methods: &[&'static str]) {
    for &method in methods {
        let result =
            operator.run(&|client| Box::pin(execute(client, method, name.to_owned()))).await;
        if let Err(error) = result {
            operator.log(&operator.node, &format!("failed to run {method}: {error}"));
        }
    }
}

/// Runs `method` for the broker `name`, as a script without `--yes` does.
async fn execute(client: Client, method: &str, name: String) -> Attempt {
    let admin = client.admin().with_retention_confirmed(false);
    let masters = admin.masters().await?;
    let address = &masters.iter().find(|master| master.name == name).ok_or("no master")?.address;
    let settings = [("traceOn".to_owned(), "true".to_owned())];
    let group = SubscriptionGroupConfig { group_name: SCRATCH.into(), ..Default::default() };
    let retention = TopicConfig::DEFAULT_RETENTION;
    match method {
        "put_topic_at" => {
            admin.put_topic_at(address, &topic_config(SCRATCH, QUEUES, retention)).await?
        }
        "put_topics_at" => {
            admin.put_topics_at(address, &[topic_config(SCRATCH, 1, retention)]).await?
        }
        "prepare_added_queues" => {
            _ = admin
                .prepare_added_queues(address, &[topic_config(SCRATCH, 2 * QUEUES, "1h")])
                .await?
        }
        "delete_topic_at" => admin.delete_topic_at(address, SCRATCH).await?,
        "delete_topic" => admin.delete_topic(SCRATCH, &masters).await?,
        "purge_topic_at" => admin.purge_topic_at(address, SCRATCH).await?,
        "put_group_at" => admin.put_group_at(address, &group).await?,
        "put_groups_at" => admin.put_groups_at(address, &[group]).await?,
        "change_group_at" => {
            let change = GroupChange { max_retries: Some(0), ..GroupChange::default() };
            admin.change_group_at(address, SCRATCH, &change).await?;
        }
        "set_consume_mode_at" => {
            admin.set_consume_mode_at(address, SCRATCH, SCRATCH, ConsumeMode::Pop).await?
        }
        "delete_group_at" => admin.delete_group_at(address, SCRATCH).await?,
        "reset" => {
            let moves = admin.plan_reset(SCRATCH, SCRATCH, ResetTo::Last).await?;
            admin.reset(SCRATCH, SCRATCH, ResetTo::Last, &moves).await?;
        }
        "reset_queue" => {
            _ = admin.reset_queue(SCRATCH, &MessageQueue::new(SCRATCH, name, 0), 0).await?
        }
        "change_settings_at" => admin.change_settings_at(address, &settings).await?,
        "change_settings" => _ = admin.change_settings(&admin.survey().await?, &settings).await,
        "set_quota_at" => {
            let mut quota = Quota::new(QuotaKind::Topic, SCRATCH.to_owned());
            quota.send_messages = Some(1);
            admin.set_quota_at(address, &quota).await?;
        }
        "delete_quota_at" => admin.delete_quota_at(address, QuotaKind::Topic, SCRATCH).await?,
        "forget_broker" => _ = admin.forget_broker(&name).await?,
        "cancel_decommission" => admin.cancel_decommission(&name).await?,
        "start_tier_history" => _ = admin.start_tier_history(address).await?,
        "delete_tier_history" => {
            let report = admin.tier_status(address, false).await?;
            admin.delete_tier_history(address, &report.store_id.ok_or("no backup")?, false).await?;
        }
        _ => unreachable!("{method} has no command"),
    }
    Ok(())
}

pub(super) fn topic_config(name: &str, queues: u32, retention: &str) -> TopicConfig {
    TopicConfig {
        topic_name: name.to_owned(),
        read_queue_nums: queues,
        write_queue_nums: queues,
        attributes: [(TopicConfig::RETENTION_KEY.to_owned(), retention.to_owned())].into(),
        ..TopicConfig::default()
    }
}
