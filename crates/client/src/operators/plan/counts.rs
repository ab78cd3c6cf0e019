//! Counts the messages that a step deletes or makes unreachable.

use std::ops::Range;

use protocol::body::TopicConfig;

use super::loss::Loss;
use super::step::{Change, Consumers, Plan, Step};
use crate::error::ClientError;
use crate::operators::admin::Admin;

/// Returns the lost messages of a step. `restates_retention` also previews an unchanged retention,
/// which the broker may have postponed.
pub(super) async fn lost_messages(
    admin: &Admin,
    step: &Step,
    restates_retention: bool,
) -> Vec<Loss> {
    let address = &step.target.address;
    let mut losses = Vec::new();
    match &step.change {
        Change::Purge | Change::Topic { after: None, .. } => {
            losses.push(Loss::Messages(
                stored(admin, address, &step.name, &(0..u32::MAX)).await.ok(),
            ));
        }
        Change::Topic { before: Some(before), after: Some(after) } => {
            let removed = after.read_queue_nums..before.read_queue_nums;
            if !removed.is_empty() {
                if before.retention().or(after.retention()).is_some() {
                    let count = stored(admin, address, &step.name, &removed).await.ok();
                    losses.extend((count != Some(0)).then_some(Loss::RetainedMessages(count)));
                }
                let backlogs = backlogs(admin, address, &step.name, &removed).await.ok();
                if backlogs.as_ref().is_none_or(|counts| !counts.is_empty()) {
                    losses.push(Loss::Queues { removed, backlogs });
                }
            }
            if restates_retention || before.retention() != after.retention() {
                losses.extend(expired(admin, address, before, after).await);
            }
        }
        _ => {}
    }
    losses
}

async fn expired(
    admin: &Admin,
    address: &str,
    before: &TopicConfig,
    after: &TopicConfig,
) -> Vec<Loss> {
    let preview = match admin.preview_topic_retention_at(address, after).await {
        Ok(Some(preview)) if preview.messages.is_some() => preview,
        Ok(None) => return Vec::new(),
        // An account may be permitted to update a topic but not to read it.
        Ok(Some(_)) | Err(_) => return vec![Loss::Retention(None)],
    };
    let mut losses = Vec::new();
    if preview.messages != Some(0) {
        losses.push(Loss::Retention(preview.messages));
    }
    // Version 0.3.0 does not count the consumed messages.
    let may_be_shorter = match (before.retention(), after.retention()) {
        (Some(old), Some(new)) => new < old,
        (old, new) => old != new,
    };
    if preview.consumed_messages.map_or(may_be_shorter, |count| count > 0) {
        losses.push(Loss::History(preview.consumed_messages));
    }
    losses
}

impl Plan {
    /// Adds the [consumers](Step::consumers) of each topic that the plan deletes or purges.
    pub async fn add_consumers(&mut self, admin: &Admin) {
        for step in &mut self.steps {
            if matches!(step.change, Change::Purge | Change::Topic { before: Some(_), after: None })
            {
                step.consumers = consumers(admin, &step.target.address, &step.name).await.ok();
            }
        }
    }
}

async fn consumers(
    admin: &Admin,
    address: &str,
    topic: &str,
) -> Result<Vec<Consumers>, ClientError> {
    let mut all = Vec::new();
    for group in admin.groups_of_at(address, topic).await? {
        let lag = lag(admin, address, &group, topic, &(0..u32::MAX)).await.ok();
        let members = admin.members_at(address, &group).await.ok();
        let connected = members.map(|found| found.map_or(0, |found| found.connection_set.len()));
        all.push(Consumers { group, connected, lag });
    }
    Ok(all)
}

async fn lag(
    admin: &Admin,
    address: &str,
    group: &str,
    topic: &str,
    ids: &Range<u32>,
) -> Result<u64, ClientError> {
    let progress = admin.progress_of_at(address, group, Some(topic)).await?.offset_table;
    let queues = progress.iter().filter(|(queue, _)| ids.contains(&queue.queue_id));
    Ok(queues.map(|(_, offsets)| distance(offsets.consumer_offset, offsets.broker_offset)).sum())
}

async fn stored(
    admin: &Admin,
    address: &str,
    topic: &str,
    ids: &Range<u32>,
) -> Result<u64, ClientError> {
    let stats = admin.topic_stats_at(address, topic).await?;
    let queues = stats.offset_table.iter().filter(|(queue, _)| ids.contains(&queue.queue_id));
    Ok(queues.map(|(_, offsets)| distance(offsets.min_offset, offsets.max_offset)).sum())
}

/// Returns the groups that have unconsumed messages in the queues `ids`. If the topic has no group,
/// all stored messages are unconsumed.
async fn backlogs(
    admin: &Admin,
    address: &str,
    topic: &str,
    ids: &Range<u32>,
) -> Result<Vec<(Option<String>, u64)>, ClientError> {
    let mut counts = Vec::new();
    for group in admin.groups_of_at(address, topic).await? {
        let count = lag(admin, address, &group, topic, ids).await?;
        counts.push((Some(group), count));
    }
    if counts.is_empty() {
        counts.push((None, stored(admin, address, topic, ids).await?));
    }
    counts.retain(|(_, count)| *count > 0);
    Ok(counts)
}

fn distance(from: i64, to: i64) -> u64 {
    u64::try_from(to.saturating_sub(from)).unwrap_or(0)
}
