//! An operator who sets the retention of each topic, and changes it during the run.

use std::sync::Arc;
use std::time::Duration;

use hotfire_client::{Client, ClientError};
use protocol::body::TopicConfig;
use runtime::sync::race;
use runtime::{Boxed, Rng, sometimes};
use serde::{Deserialize, Serialize};

use crate::scenario::Span;
use crate::smaller::{self, Number, Operation, Planned, TopicOperation};
use crate::stage::{Stage, Workload};

/// The retentions without a tier. A broker rejects those that exceed its `fileReservedTime`.
const SHORT: &[&str] = &["2s", "4s", "7s", "15s", "40s", "-1"];
/// The retentions with a tier. Most outlast the local log, and some also outlast the run.
const LONG: &[&str] = &["365d", "365d", "8760", "150s", "90s", "50s", "5s", "-1"];
/// The interval between two attempts of a change.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// The number of attempts of a change.
const ATTEMPTS: u32 = 10;

/// The planned changes of one operator.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Plan {
    /// The name of the operator's node, unless shrinking has removed it.
    pub name: Option<String>,
    /// The topics of the other workloads.
    pub topics: Vec<String>,
    /// The changes in order.
    pub changes: Vec<Change>,
}

/// One change of a topic's retention.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Change {
    /// The delay before the change.
    pub pause_ms: u64,
    /// The index into the plan's topics.
    pub topic: usize,
    /// The new value of `reserve.time`.
    pub retention: String,
}

impl Operation for Change {
    fn pause_ms(&mut self) -> &mut u64 {
        &mut self.pause_ms
    }
}

impl TopicOperation for Change {
    fn topic(&mut self) -> &mut usize {
        &mut self.topic
    }
}

/// Draws a first retention for each topic, and a number of `later` changes within `lasts_ms`.
pub fn plan(
    rng: &Rng,
    number: u32,
    (later, is_tiered): (Span, bool),
    (topics, lasts_ms): (Vec<String>, u64),
) -> Plan {
    let (values, count) = (if is_tiered { LONG } else { SHORT }, later.draw(rng));
    let change = |pause_ms, topic, choices: usize| Change {
        pause_ms,
        topic,
        retention: values[rng.below(choices as u64) as usize].to_owned(),
    };
    let mut changes = Vec::from_iter((0..topics.len()).map(|it| change(0, it, values.len() - 2)));
    changes.extend((0..count).map(|_| {
        change(rng.below(lasts_ms / count), rng.below(topics.len() as u64) as usize, values.len())
    }));
    Plan { name: Some(format!("retention-{number}")), topics, changes }
}

impl Planned for Plan {
    fn workload(&self) -> Arc<dyn Workload> {
        Arc::new(self.clone())
    }

    fn topics(&self) -> &[String] {
        &self.topics
    }

    fn operations(&self) -> usize {
        self.changes.len()
    }

    fn remove_operations(&mut self, should_remove: &mut dyn FnMut() -> bool) {
        smaller::remove_ops(&mut self.changes, |_| should_remove());
    }

    fn retain_topics(&mut self, kept: &[bool]) {
        smaller::remove_topic_ops(&mut self.changes, kept);
        smaller::retain(&mut self.topics, kept);
    }

    fn retain_clients(&mut self, keep: &dyn Fn(&str) -> bool) {
        self.name.take_if(|name| !keep(name));
    }

    fn numbers(&mut self) -> Vec<Number<'_>> {
        self.changes.iter_mut().map(|it| Number::new(&mut it.pause_ms, 0)).collect()
    }
}

impl Workload for Plan {
    fn clients(&self) -> Vec<String> {
        self.name.iter().cloned().collect()
    }

    fn drive(&self, _: usize, stage: Stage) -> Boxed<'static, ()> {
        let plan = self.clone();
        Box::pin(async move {
            let client = stage.client(format!("retention.{}", stage.incarnation));
            race(stage.quiet.stopped(), make_changes(&stage, &client, &plan)).await;
            client.shutdown().await;
        })
    }

    fn groups(&self) -> Vec<(String, Vec<String>)> {
        Vec::new()
    }

    fn topics(&self) -> Vec<String> {
        Vec::new()
    }
}

async fn make_changes(stage: &Stage, client: &Client, plan: &Plan) {
    let clock = &stage.runtime.clock;
    for Change { pause_ms, topic, retention } in &plan.changes {
        clock.sleep(Duration::from_millis(*pause_ms)).await;
        for _ in 0..ATTEMPTS {
            match set_retention(client, &plan.topics[*topic], retention).await {
                Ok(true) => break,
                Ok(false) => {}
                Err(error) if error.to_string().contains("tierUrl") => break,
                Err(error) => stage.recorder.refused(error.to_string()),
            }
            clock.sleep(RETRY_INTERVAL).await;
        }
    }
}

/// Sets the retention on all brokers of `topic`. Returns false if no send has created it yet.
async fn set_retention(client: &Client, topic: &str, retention: &str) -> Result<bool, ClientError> {
    let (admin, mut exists) = (client.admin(), false);
    for master in admin.masters().await? {
        let Some(mut config) = admin.topics_at(&master.address).await?.remove(topic) else {
            continue;
        };
        config.attributes.insert(TopicConfig::RETENTION_KEY.to_owned(), retention.to_owned());
        admin.put_topic_at(&master.address, &config).await?;
        exists = true;
    }
    sometimes!("an operator changed the retention of a topic", exists);
    Ok(exists)
}
