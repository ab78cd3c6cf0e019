//! Waits until the routes have converged and every consumer group has drained, and reads every queue
//! back.

use std::time::Duration;

use hotfire_client::{Client, ClientError, PullConsumer, PullOptions};
use invariants::history::{Boundary, PullStatus, Question, Seen, What};
use message::MessageQueue;

use crate::reader::{ask, recorded_pull};
use crate::stage::Stage;

/// The interval between progress checks.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// The groups that must drain, each with its topics.
pub type Groups = [(String, Vec<String>)];

/// The reason why draining or the final read did not finish in time.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Stuck {
    /// A consumer group has not committed the end offset of a queue.
    #[error("group {group} has committed only {committed:?} of {max} in {queue}")]
    Group {
        /// The consumer group.
        group: String,
        /// The queue that is not drained.
        queue: MessageQueue,
        /// The group's committed offset, if it has one.
        committed: Option<u64>,
        /// The offset after the queue's last message.
        max: u64,
    },
    /// A request for a topic or one of its queues failed.
    #[error("{about}: {error}")]
    Question {
        /// The topic or queue that the request was for.
        about: String,
        /// The client's error.
        error: String,
    },
}

/// Waits until the route of each of `topics` has every master with that topic, on each name server of
/// `stage`. A consumer could otherwise skip the queues of a restarted broker.
///
/// # Errors
/// Returns the incomplete route that remains after `limit`.
pub async fn await_routes(
    stage: &Stage,
    topics: &[String],
    limit: Duration,
) -> Result<(), Vec<Stuck>> {
    let clock = &stage.runtime.clock;
    let deadline = clock.monotonic() + limit;
    for namesrv in &stage.namesrv {
        let one = Stage { namesrv: vec![namesrv.clone()], ..stage.clone() };
        loop {
            // A client caches its routes.
            let client = client(&one, "router");
            let missing = find_missing_route(&client, topics).await;
            client.shutdown().await;
            let error = match missing {
                Ok(None) => break,
                Ok(Some(missing)) => missing,
                Err(error) => error.to_string(),
            };
            if clock.monotonic() >= deadline {
                return Err(vec![Stuck::Question { about: namesrv.clone(), error }]);
            }
            clock.sleep(POLL_INTERVAL).await;
        }
    }
    Ok(())
}

async fn find_missing_route(
    client: &Client,
    topics: &[String],
) -> Result<Option<String>, ClientError> {
    for master in client.admin().masters().await? {
        let known = client.admin().topics_at(&master.address).await?;
        for topic in topics.iter().filter(|topic| known.contains_key(*topic)) {
            if !client.route_to_read(topic).await?.brokers.contains_key(&master.name) {
                return Ok(Some(format!("the route of {topic} lacks {}", master.name)));
            }
        }
    }
    Ok(None)
}

/// Waits until every group has committed the end offset of every queue of its topics. An unknown
/// topic is treated as having no queues.
///
/// While producers are still sending, it waits only for the messages that exist now, and only for the
/// groups that have started.
///
/// # Errors
/// Returns the undrained queues and failed requests that remain after `limit`.
pub async fn drain(stage: &Stage, groups: &Groups, limit: Duration) -> Result<(), Vec<Stuck>> {
    let clock = &stage.runtime.clock;
    let deadline = clock.monotonic() + limit;
    let client = client(stage, "drain");
    let is_sending = !stage.quiet.is_stopped();
    let stuck = loop {
        let mut stuck = find_undrained(&client, groups).await;
        stuck.retain(|it| !is_sending || !matches!(it, Stuck::Group { committed: None, .. }));
        if stuck.is_empty() || clock.monotonic() >= deadline {
            break stuck;
        }
        clock.sleep(POLL_INTERVAL).await;
        let has_every_end = stuck.iter().all(|it| matches!(it, Stuck::Group { .. }));
        for backlog in &stuck {
            while is_behind(&client, backlog).await && clock.monotonic() < deadline {
                clock.sleep(POLL_INTERVAL).await;
            }
        }
        if is_sending && has_every_end && clock.monotonic() < deadline {
            break Vec::new();
        }
    };
    client.shutdown().await;
    if stuck.is_empty() { Ok(()) } else { Err(stuck) }
}

/// Returns true if the group of `backlog` has not reached the end that its queue had then.
async fn is_behind(client: &Client, backlog: &Stuck) -> bool {
    let Stuck::Group { group, queue, max: end, .. } = backlog else { return false };
    let puller = PullConsumer::new(client, group).expect("the group's consumers used this name");
    match check_queue(&puller, group, queue.clone()).await {
        Some(Stuck::Group { committed, .. }) => committed < Some(*end),
        // The next query of all queues reports a failed request.
        _ => false,
    }
}

async fn find_undrained(client: &Client, groups: &Groups) -> Vec<Stuck> {
    let mut stuck = Vec::new();
    for (group, topics) in groups {
        let puller = PullConsumer::new(client, group)
            .expect("the group name is valid because its consumers used it");
        for topic in topics {
            let queues = match queues(&puller, topic).await {
                Ok(queues) => queues,
                Err(error) => {
                    stuck.push(question(topic, &error));
                    continue;
                }
            };
            for queue in queues {
                stuck.extend(check_queue(&puller, group, queue).await);
            }
        }
    }
    stuck
}

async fn check_queue(puller: &PullConsumer, group: &str, queue: MessageQueue) -> Option<Stuck> {
    let asked = async {
        let max = puller.max_offset(&queue).await?;
        Ok::<_, ClientError>((puller.committed(&queue).await?, max))
    };
    match asked.await {
        // A consumer also commits an offset for an empty queue once it starts consuming that queue.
        Ok((Some(committed), max)) if committed >= max => None,
        Ok((committed, max)) => {
            let committed = committed.map(|offset| offset.0);
            Some(Stuck::Group { group: group.to_owned(), queue, committed, max: max.0 })
        }
        Err(error) => Some(question(&queue, &error)),
    }
}

/// Queries each name server for its broker list and records each response.
pub async fn ask_name_servers(stage: &Stage) {
    for namesrv in &stage.namesrv {
        let one = Stage { namesrv: vec![namesrv.clone()], ..stage.clone() };
        let client = client(&one, "lister");
        if let Ok(clusters) = client.admin().clusters().await {
            let brokers = clusters.broker_addr_table.into_values();
            let brokers = brokers.map(|it| (it.broker_name, it.broker_addrs)).collect();
            stage.recorder.record(What::Listed { namesrv: namesrv.clone(), brokers });
        }
        client.shutdown().await;
    }
}

/// Reads every queue of `topics` from its minimum to its maximum offset, and records each pull with
/// its messages.
///
/// # Errors
/// Returns the topics and queues that could not be read within `limit`. All others are recorded.
pub async fn read_back(
    stage: &Stage,
    topics: &[String],
    limit: Duration,
) -> Result<(), Vec<Stuck>> {
    let client = client(stage, "read-back");
    let puller = PullConsumer::new(&client, "read-back").expect("the name is valid");
    let deadline = stage.runtime.clock.monotonic() + limit;
    let mut stuck = Vec::new();
    for topic in topics {
        match queues(&puller, topic).await {
            Err(error) => stuck.push(question(topic, &error)),
            Ok(queues) => {
                for queue in queues {
                    while let Err(error) = read_queue(stage, &puller, &queue).await {
                        if stage.runtime.clock.monotonic() >= deadline {
                            stuck.push(question(&queue, &error));
                            break;
                        }
                        stage.runtime.clock.sleep(POLL_INTERVAL).await;
                    }
                }
            }
        }
    }
    client.shutdown().await;
    if stuck.is_empty() { Ok(()) } else { Err(stuck) }
}

/// Reads one queue. The `ReadBack` event is recorded only if the whole queue was read.
async fn read_queue(
    stage: &Stage,
    puller: &PullConsumer,
    queue: &MessageQueue,
) -> Result<(), ClientError> {
    let options = PullOptions::default();
    let (mut at, max) = (puller.min_offset(queue).await?, puller.max_offset(queue).await?);
    let mut all = Vec::new();
    while at < max {
        let pull = recorded_pull(&stage.recorder, puller, (queue, at), &options).await?;
        let moves = matches!(pull.status, PullStatus::Found | PullStatus::NoMatch);
        if !moves || pull.next <= at {
            let reason = format!(
                "a pull from offset {at} of {max} made no progress and returned {:?}",
                pull.status
            );
            let address = queue.broker_name.clone();
            return Err(ClientError::Answer { address, reason });
        }
        at = pull.next;
        all.extend(pull.seen);
    }
    let questions = questions(&all);
    stage.recorder.record(What::ReadBack { queue: queue.clone(), seen: all });
    for question in questions {
        ask(&stage.recorder, puller, queue, question).await?;
    }
    Ok(())
}

/// Returns the timestamp searches to run on a fully read queue: at its middle message, and after
/// its last message.
fn questions(all: &[Seen]) -> Vec<Question> {
    let (Some(middle), Some(last)) = (all.get(all.len() / 2), all.last()) else {
        return Vec::new();
    };
    vec![
        Question::Time(middle.store_timestamp, Boundary::Lower),
        Question::Time(middle.store_timestamp, Boundary::Upper),
        Question::Time(last.store_timestamp + 1, Boundary::Lower),
    ]
}

async fn queues(puller: &PullConsumer, topic: &str) -> Result<Vec<MessageQueue>, ClientError> {
    match puller.queues(topic).await {
        // No send to this topic ever succeeded, so it was never created.
        Err(ClientError::TopicUnknown { .. }) => Ok(Vec::new()),
        settled => settled,
    }
}

fn client(stage: &Stage, instance_name: &str) -> Client {
    let instance_name = format!("{instance_name}.{}", stage.incarnation);
    stage.client(instance_name)
}

fn question(about: &impl ToString, error: &ClientError) -> Stuck {
    Stuck::Question { about: about.to_string(), error: error.to_string() }
}
