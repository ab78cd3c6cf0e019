//! Shortens the retention of a message that a worker has received and not acknowledged.
//!
//! Its topic is new, so a retention in the wrong unit deletes nothing at once and needs no confirmation.

use std::time::Duration;

use hotfire_client::{
    Client, GroupChange, Message, MessageQueue, PopConsumer, PopOptions, Producer, ProducerConfig,
    Subscription,
};
use invariants::fault_free::Faults;
use protocol::body::TopicConfig;
use sim::Node;
use sim_capsule::{Flush, Replication};

use super::commands::{self, topic_config};
use crate::seed::operator::{Attempt, Operator, Step};

/// The topic of the message, and the group of the worker.
const JOBS: &str = "Jobs";
/// The time after which retention no longer waits for a worker.
const ABANDONED_AFTER: Duration = Duration::from_secs(90);
const POLL_INTERVAL: Duration = Duration::from_secs(3);
/// The time limit for the redelivery, which outlasts the faults.
const WAIT_MAX: Duration = Duration::from_secs(400);

/// Returns true if the target guarantees a lease despite faults.
pub(crate) fn is_possible(operator: &Operator<'_>) -> bool {
    commands::is_possible(operator) && {
        let broker = operator.broker(&operator.node);
        broker.replication == Replication::Raft
            || broker.replication.is_alone() && broker.flush == Flush::Sync
    }
}

/// Checks that the worker receives the message again, or that it becomes a dead letter.
pub(crate) async fn run(operator: &Operator<'_>) -> Step {
    let name = operator.broker(&operator.node).name();
    // Without a bucket, a short retention of the segments already limits every topic.
    let is_short = operator.bucket.is_none() && operator.broker(&operator.node).kept_ms.is_some();
    let retention = if is_short { TopicConfig::DEFAULT_RETENTION } else { "60s" };
    if let Err(error) =
        operator.run(&|client| Box::pin(begin(client, name.to_owned(), retention))).await
    {
        operator.log(&operator.node, &format!("failed to lease a job: {error}"));
        return Ok(());
    }
    // A detached replica may have stored the message, and then sets it aside.
    let was_detached =
        |node: Node| operator.director().observer.watch().ledger().was_detached(node.name());
    if operator.replicas(&operator.node).into_iter().any(was_detached) {
        return Ok(());
    }
    operator.report(&operator.node, "shortened_retention", "a leased message expires soon");
    let result = await_redelivery(operator, name).await;

    // As in R12, a broker that cannot read the message or store a dead letter still frees its disk.
    let director = operator.director();
    let watch = director.observer.watch();
    if watch.beyond_budget().is_some() || !watch.world().is_fault_free(Faults::Disks, (0, u64::MAX))
    {
        return Ok(());
    }
    result.map_err(|error| format!("the unacknowledged message of {JOBS} is lost: {error}"))
}

/// Waits for a dead letter or a redelivery. It reads the observed log, because dead letters expire too.
async fn await_redelivery(operator: &Operator<'_>, name: &str) -> Step {
    let start = operator.control.elapsed();
    let dead_letters = format!("%DLQ%{JOBS}");
    while !operator.director().observer.watch().has_record_of(name, &dead_letters) {
        let waited = operator.control.elapsed() - start;
        if waited >= ABANDONED_AFTER {
            let result = operator.run(&|client| Box::pin(receive(client))).await;
            if result.is_ok() || waited >= WAIT_MAX {
                return result;
            }
        }
        operator.sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

/// Creates the topic on the broker `name`, leases its only message, and then shortens its retention.
async fn begin(client: Client, name: String, retention: &str) -> Attempt {
    let admin = client.admin().with_retention_confirmed(false);
    let masters = admin.masters().await?;
    let address = &masters.iter().find(|master| master.name == name).ok_or("no master")?.address;
    admin.put_topic_at(address, &topic_config(JOBS, 1, TopicConfig::DEFAULT_RETENTION)).await?;
    admin.change_group_at(address, JOBS, &GroupChange::default()).await?;
    let producer = Producer::start(&client, "jobs", ProducerConfig::default())?;
    producer.send_to(&MessageQueue::new(JOBS, name, 0), Message::new(JOBS, "a job")).await?;
    receive(client.clone()).await?;
    Ok(admin.put_topic_at(address, &topic_config(JOBS, 1, retention)).await?)
}

async fn receive(client: Client) -> Attempt {
    let options = PopOptions {
        lasts: Duration::from_secs(2),
        hold: Duration::from_secs(1),
        from_first: true,
        ..PopOptions::default()
    };
    let worker = PopConsumer::new(&client, JOBS)?;
    let popped = worker.pop(&Subscription::all(JOBS), &options).await?;
    if popped.is_empty() {
        return Err("it is neither delivered nor a dead letter".into());
    }
    Ok(())
}
