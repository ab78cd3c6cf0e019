//! A message that a worker has received and not acknowledged when a mistake begins.
//!
//! Its topic is new, so a retention in the wrong unit deletes nothing at once and needs no confirmation.

use std::time::Duration;

use hotfire_client::{
    Client, Message, MessageQueue, PopConsumer, PopOptions, Producer, ProducerConfig, Subscription,
};
use protocol::body::TopicConfig;

use super::operator::{Attempt, Operator, Step};

/// The time after which retention no longer waits for a worker.
pub(super) const ABANDONED_AFTER: Duration = Duration::from_secs(90);

/// Creates a topic on the broker `name`, and leases its only message to a group with the topic's name.
pub(super) async fn begin(operator: &mut Operator<'_>, name: &str, config: &TopicConfig) -> Step {
    let result =
        operator.repeat(&|client| Box::pin(send(client, name.to_owned(), config.clone()))).await;
    result.map_err(|error| format!("a job could not be sent: {error}"))?;
    check(operator, &config.topic_name).await
}

/// Checks that the worker receives the message, or finds it among its dead letters.
pub(super) async fn check(operator: &mut Operator<'_>, topic: &str) -> Step {
    let result = operator.repeat(&|client| Box::pin(receive(client, topic.to_owned()))).await;
    result.map_err(|error| format!("the unacknowledged message of {topic} is lost: {error}"))
}

async fn send(client: Client, name: String, config: TopicConfig) -> Attempt {
    let masters = client.admin().masters().await?;
    let master = masters.iter().find(|master| master.name == name).ok_or("no master")?;
    client.admin().put_topic_at(&master.address, &config).await?;
    let producer = Producer::start(&client, "jobs", ProducerConfig::default())?;
    let topic = config.topic_name.as_str();
    producer.send_to(&MessageQueue::new(topic, name, 0), Message::new(topic, "a job")).await?;
    Ok(())
}

async fn receive(client: Client, topic: String) -> Attempt {
    let options = PopOptions {
        lasts: Duration::from_secs(2),
        hold: Duration::ZERO,
        from_first: true,
        ..PopOptions::default()
    };
    let worker = PopConsumer::new(&client, &topic)?;
    let popped = worker.pop(&Subscription::all(topic.as_str()), &options).await?;
    if popped.is_empty() && client.dead_letters(&topic, 1).await?.is_empty() {
        return Err("it is neither delivered nor a dead letter".into());
    }
    Ok(())
}
