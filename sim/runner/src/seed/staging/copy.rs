//! Runs copies of a broker name's stores in a staging cluster, whose users send and purge.

use std::time::Duration;

use broker::BrokerConfig;
use hotfire_client::{Client, Message};
use invariants::disk::{DiskImage, LogScan};
use serde_json::{Value, json};
use sim::{Bucket, Node};
use sim_capsule::{BUCKET, Feature};

use super::cluster::{Staging, without_replication};
use super::edited_tables::EditedTables;
use super::restore::TOPIC_PREFIX;
use crate::seed::expiry::clocks_hold;
use crate::seed::operator::{Attempt, Operator, Step};

pub(crate) const CLAIM: (&str, &str) = (
    "COPY",
    "A copy whose configuration has no address of its original never contacts that cluster, and is \
     never contacted by it. An edit of its topics.json deletes no unconsumed message.",
);

const SAVED_SETTINGS: &str = "store/config/changedSettings.json";
/// The interval and the number of the attempts to use a staging cluster that is still starting.
const RETRY_INTERVAL: Duration = Duration::from_secs(3);
const ATTEMPTS: u32 = 4;

/// The stores that are copied, and how they run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Layout {
    /// One store runs as a single broker.
    Single,
    /// One store keeps its role, and the other replicas start with empty stores.
    OneReplica,
    AllReplicas,
}

pub(crate) async fn run(operator: &Operator<'_>) -> Step {
    let Operator { control, rng, node, .. } = operator;
    let layout = operator.pick(&[Layout::Single, Layout::OneReplica, Layout::AllReplicas]);
    let is_snapshot = rng.chance(0.5);
    let originals =
        if layout == Layout::Single { vec![node.clone()] } else { operator.replicas(node) };
    let staging = Staging::new(control, "copy", originals.len());
    let mut configs = Vec::new();
    let mut log_end = 0;
    let mut edited = None;
    for (original, machine) in originals.iter().zip(&staging.machines) {
        let mut config = operator.config(original).expect("the precondition requires it");
        if original == node || layout == Layout::AllReplicas {
            let mut files = control.disk_image(original).cache;
            log_end = log_end.max(LogScan::of(&files).end);
            if rng.chance(0.3) {
                save_name_servers(&mut files, &config.namesrv);
            }
            // With a bucket or a retention of their own, topics expire without the edit.
            let plan = operator.plan;
            let may_expire = plan.tier.is_some() || plan.has(Feature::TopicRetention);
            if layout == Layout::Single && !may_expire && rng.chance(0.7) {
                let topics = plan.topics().into_iter().filter(|it| it.starts_with(TOPIC_PREFIX));
                edited = EditedTables::edit(&mut files, topics.collect());
            }
            staging.copy_files(machine, &files);
            if is_snapshot {
                control.set_file_identities(machine, &control.file_identities(original));
            }
        }
        if layout == Layout::Single {
            config = without_replication(config);
        }
        configs.push(staging.relocate(machine, config));
    }
    operator.sleep(Duration::from_millis(1_500 + rng.below(6_500))).await;
    let kind = if is_snapshot { "a disk snapshot" } else { "a file copy" };
    let details = format!("{kind} ({layout:?}) starts on {}", staging.machines[0]);
    operator.report(node, "copied_store", &details);
    runtime::sync::race(supervise(operator, log_end), operate(operator, &staging, &configs)).await;
    operator.log(&staging.machines[0], "is switched off with its cluster");
    // A message from a fast clock is not older than the retention when the broker evaluates the edit.
    if let Some(edited) = edited.filter(|_| clocks_hold(&operator.director())) {
        edited.check(&control.disk_image(&staging.machines[0]).cache)?;
    }
    check_isolation(operator, &staging.machines)
}

/// Saves the name servers in a store, as `hotfire cluster replace-host` does.
fn save_name_servers(files: &mut DiskImage, namesrv: &[String]) {
    let saved = files.get(SAVED_SETTINGS).and_then(|text| serde_json::from_slice(text).ok());
    let mut table = saved.map_or(Value::Null, |saved: Value| saved["table"].clone());
    for key in ["namesrvAddr", "overriddenNamesrvAddr"] {
        table[key] = namesrv.join(";").into();
    }
    files.insert(SAVED_SETTINGS.to_owned(), json!({ "table": table }).to_string().into());
}

/// Starts and uses the copies. A second startup is at an address that the stores have recorded.
async fn operate(operator: &Operator<'_>, staging: &Staging, configs: &[BrokerConfig]) {
    for _ in 0..operator.pick(&[1, 1, 2]) {
        for (machine, config) in staging.machines.iter().zip(configs) {
            staging.start_namesrv(machine, config).await;
        }
        for (machine, config) in staging.machines.iter().zip(configs) {
            staging.spawn_broker(machine, config.clone());
        }
        for _ in 0..ATTEMPTS {
            operator.sleep(RETRY_INTERVAL).await;
            let result = operator
                .run_at(staging.namesrv(), &|client| {
                    Box::pin(purge(client, operator.plan.topics()))
                })
                .await;
            runtime::sometimes!("runner: a copy purged the topics of its original", result.is_ok());
            if result.is_ok() {
                operator.log(&staging.machines[0], "has purged its topics");
                break;
            }
        }
    }
    operator.sleep(operator.strike.lasts).await;
}

/// Purges the topics of production, and sends a message that production must never deliver.
async fn purge(client: Client, mut topics: Vec<String>) -> Attempt {
    let admin = client.admin();
    let master = admin.masters().await?.pop().ok_or("no master is registered")?;
    let known = admin.topics_at(&master.address).await?;
    topics.retain(|topic| known.contains_key(topic));
    for topic in &topics {
        admin.purge_topic_at(&master.address, topic).await?;
    }
    let topic = topics.last().ok_or("the copy has no topic")?;
    let producer = client.producer("staging").start()?;
    producer.send(Message::new(topic.as_str(), "a test")).await?;
    Ok(())
}

/// Returns when the copy must stop. If the original uploads nothing for `tierDeleteDelay`, the copy
/// becomes the moved store. That delay is a day by default, but only seconds in a run.
async fn supervise(operator: &Operator<'_>, log_end: u64) {
    if let Some((bucket, tier)) = operator.bucket.as_ref().zip(operator.plan.tier.as_ref()) {
        operator.sleep(Duration::from_millis(tier.delete_delay_ms)).await;
        if !has_uploaded_after(bucket, &operator.replicas(&operator.node), log_end) {
            return;
        }
    }
    std::future::pending().await
}

/// Returns true if a leader among `originals` has uploaded its head, and a chunk beyond `offset`.
fn has_uploaded_after(bucket: &Bucket, originals: &[Node], offset: u64) -> bool {
    let mut changes = bucket.changes();
    changes.retain(|change| {
        change.after.is_some() && originals.iter().any(|node| node.ip() == change.client)
    });
    let mut chunks = changes.iter().filter_map(|change| change.key.split_once("/log/"));
    chunks.any(|(store, name)| {
        let [_, end, writer] = Vec::from_iter(name.split('-'))[..] else { return false };
        let head = format!("{store}/heads/{writer}");
        end.parse::<u64>().is_ok_and(|end| end > offset)
            && changes.iter().any(|change| change.key.starts_with(&head))
    })
}

fn check_isolation(operator: &Operator<'_>, copies: &[Node]) -> Step {
    let terminal = operator.terminal();
    let mut others = operator.control.nodes();
    others.retain(|node| !node.is_foreign() && node.name() != BUCKET && *node != terminal);
    for copy in copies {
        for (from, to) in others.iter().flat_map(|other| [(other, copy), (copy, other)]) {
            if operator.control.has_dialed(from, to) {
                return Err(format!("a connection crossed the two clusters\n{from} dialed {to}"));
            }
        }
    }
    Ok(())
}
