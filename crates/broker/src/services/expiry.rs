//! Retention by topic: the leader raises the first offsets of queues past their expired messages.
//!
//! *Invariant:* only an `expire` record expires messages, so all replicas agree on the first offsets
//! regardless of their clocks.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use message::{group, topic};
use protocol::body::TopicConfig;
use runtime::Monotonic;
use runtime::sync::yield_now;
use state::Change;

use crate::base::Refusal;
use crate::base::trusted_time::JUMP_WAIT;
use crate::commit::{Exemption, StateLog};
use crate::log::Replica;
use crate::log::history::is_tiered_topic;
use crate::log::retention::rules::CHECKS_PER_RETENTION;

/// The first record version with `expire`.
const EXPIRY_SINCE: u32 = 3;
/// An upper bound on the length of an `expire` record without its queues.
const FIXED_LEN_MAX: usize = 384;
/// An upper bound on the length of one queue in an `expire` record.
const QUEUE_LEN_MAX: usize = 32;

/// The queue offsets of the newly expired messages of a topic, by queue ID.
type Expired = BTreeMap<u32, Range<u64>>;

/// Returns true if messages can outlive their segments, so that only `expire` records delete them.
fn expires_all_topics(replica: &Replica) -> bool {
    replica.tier.is_some()
}

/// Returns the sorted names of the topics whose messages expire by `expire` records.
fn expiring_topics(replica: &Replica) -> Vec<String> {
    if expires_all_topics(replica) {
        // The store can also have messages of topics that no longer exist.
        let mut queues = replica.store.queues();
        queues.dedup_by(|next, previous| next.topic() == previous.topic());
        let topics = queues.iter().map(|queue| queue.topic()).filter(|it| is_tiered_topic(it));
        return topics.map(str::to_owned).collect();
    }
    let mut topics = replica.state().topics.all();
    topics.retain(|it| !topic::is_system(&it.topic_name) && it.retention().is_some());
    let mut names: Vec<String> = topics.iter().map(|it| it.topic_name.clone()).collect();
    names.sort();
    names
}

/// Returns false shortly after a leader `began`, because the clock may have jumped while the broker
/// was down.
fn trusts_clock(replica: &Replica, topic: &str, began: Monotonic) -> bool {
    let interval = replica.retention_of(topic) / CHECKS_PER_RETENTION;
    replica.clock.monotonic().since(began) >= interval.min(JUMP_WAIT)
}

/// Returns the changes that raise the first offsets of a topic's queues. Each fits into a record.
pub(crate) fn raise_starts(replica: &Replica, topic: &str, starts: &[(u32, u64)]) -> Vec<Change> {
    let queues_max = replica.store.state_len_max().saturating_sub(FIXED_LEN_MAX) / QUEUE_LEN_MAX;
    let expire = |starts: &[(u32, u64)]| Change::Expire {
        topic: topic.to_owned(),
        starts: starts.iter().copied().collect(),
    };
    starts.chunks(queues_max.max(1)).map(expire).collect()
}

/// Expires the old messages of `topics` without waiting for their next check.
///
/// # Errors
/// Returns an error if the record could not be committed.
pub(crate) async fn expire_now(
    log: &StateLog,
    mut topics: Vec<String>,
    leader_since: Monotonic,
) -> Result<(), Refusal> {
    topics.retain(|topic| trusts_clock(log, topic, leader_since));
    expire(log, &topics).await.map(drop)
}

/// Checks that this broker can keep messages for a topic's new retention.
///
/// # Errors
/// Returns an error that names `tierUrl` if the segments are deleted earlier.
pub(crate) fn check_retention(replica: &Replica, config: &TopicConfig) -> Result<(), Refusal> {
    let (topic, limit) = (&config.topic_name, replica.default_retention());
    let is_too_long = config.retention().is_some_and(|retention| {
        retention > limit && retention != replica.configured_retention(topic)
    });
    if is_too_long && !expires_all_topics(replica) {
        return Err(Refusal::system(format!(
            "the retention of {topic} exceeds fileReservedTime, which is {} hours; set tierUrl to \
             keep older messages in a bucket, or raise fileReservedTime",
            limit.as_secs() / 3_600
        )));
    }
    Ok(())
}

/// Expires messages on a leader that has applied its log. Never returns. Cancel safe.
pub(crate) async fn keep_expiring(log: &StateLog) {
    let (began, mut checked) = (log.clock.monotonic(), BTreeMap::<String, Monotonic>::new());
    loop {
        let version = log.machine.topics_changed.reached();
        let mut topics = expiring_topics(log);
        checked.retain(|name, _| topics.binary_search(name).is_ok());
        if topics.is_empty() && !expires_all_topics(log) {
            // The watermark is never closed.
            let _ = log.machine.topics_changed.wait(version + 1).await;
        }
        let now = log.clock.monotonic();
        topics.retain(|topic| match checked.get(topic) {
            Some(last) => now.since(*last) >= log.retention_of(topic) / CHECKS_PER_RETENTION,
            None => trusts_clock(log, topic, began),
        });
        if !topics.is_empty() && log.supports_version(EXPIRY_SINCE) {
            match expire(log, &topics).await {
                Ok(done) => checked.extend(done.into_iter().map(|name| (name.to_owned(), now))),
                Err(refusal) => {
                    tracing::warn!(cause = refusal.remark, "failed to expire messages; retrying");
                }
            }
        }
        log.clock.sleep(Duration::from_millis(log.config().store.retention.interval_ms)).await;
    }
}

/// Expires the old messages of `topics`. Returns the topics that were checked completely.
async fn expire<'a>(log: &StateLog, topics: &'a [String]) -> Result<Vec<&'a str>, Refusal> {
    let (mut found, mut done) = (Vec::new(), Vec::new());
    for topic in topics.iter().map(String::as_str) {
        let retention = log.retention_of(topic);
        let (expired, is_complete) = find_expired(log, topic, retention).await;
        done.extend(is_complete.then_some(topic));
        found.push((topic, retention, expired));
    }
    for (topic, _, expired) in &mut found {
        if !log.pending_work()?.limit_expiry(topic, expired).await {
            done.retain(|name| *name != *topic);
        }
    }
    // An operator may have raised a retention during the search.
    found.retain(|(topic, retention, expired)| {
        !expired.is_empty() && log.retention_of(topic) <= *retention
    });
    if found.is_empty() {
        return Ok(done);
    }
    let (mut changes, mut unconsumed) = (Vec::new(), BTreeMap::new());
    for (topic, _, expired) in &found {
        let starts: Vec<(u32, u64)> = expired.iter().map(|(id, it)| (*id, it.end)).collect();
        changes.extend(raise_starts(log, topic, &starts));
        unconsumed.extend(count_unconsumed(log, topic, expired));
    }
    log.submit(changes).await?.accept_unreplicated(Exemption::NoClientWaits);
    runtime::sometimes!("broker: messages expired by their topic's retention");
    log.store.report_unconsumed(unconsumed);
    Ok(done)
}

/// Returns the expired messages of a topic, and false if a queue could not be searched.
async fn find_expired(replica: &Replica, topic: &str, retention: Duration) -> (Expired, bool) {
    let Some(now_ms) = replica.trusted_now_ms(retention) else { return (Expired::new(), false) };
    let cutoff_ms = now_ms.saturating_sub(retention.as_millis() as u64);
    let (mut expired, mut is_complete) = (Expired::new(), true);
    for queue_id in replica.store.next_offsets(topic).into_keys() {
        match expired_offsets(replica, topic, queue_id, cutoff_ms).await {
            Ok(offsets) if offsets.is_empty() => {}
            Ok(offsets) => _ = expired.insert(queue_id, offsets),
            Err(cause) => {
                if is_complete {
                    tracing::warn!(topic, queue_id, cause, "failed to search for expired messages");
                }
                is_complete = false;
            }
        }
        yield_now().await;
    }
    (expired, is_complete)
}

/// Returns the offsets from a queue's first message to its first message that has not expired.
async fn expired_offsets(
    replica: &Replica,
    topic: &str,
    queue_id: u32,
    cutoff_ms: u64,
) -> Result<Range<u64>, String> {
    let Some(queue) = replica.store.find_queue(topic, queue_id) else { return Ok(0..0) };
    if replica.store.is_trimmed() {
        return Err("this replica has deleted segments that other replicas still have".into());
    }
    let first = replica.history().first_offset(&queue);
    let end = replica.history().first_unexpired(&queue, cutoff_ms).await;
    let end = end.map_err(|refusal| refusal.remark)?;
    if end <= first || expires_all_topics(replica) {
        return Ok(first..end);
    }
    // The search also skips the messages of a segment that was just deleted, before the queue's
    // first offset is raised. They have not expired, and the deletion has already counted them.
    let log_start = replica.store.min_offset().0;
    let deleted = replica.store.offsets_in(&queue, log_start..log_start).await;
    Ok(first.max(deleted.map_err(|error| error.to_string())?.end)..end)
}

/// Counts the expired messages at or after each group's committed offset, by group and topic.
fn count_unconsumed(
    replica: &Replica,
    topic: &str,
    expired: &Expired,
) -> Vec<((String, String), u64)> {
    let offsets = &replica.state().offsets;
    let count = |group: &str| -> u64 {
        let of_queue = |(id, range): (&u32, &Range<u64>)| {
            let committed = u64::try_from(offsets.get(topic, group, *id as i32)?).ok()?;
            Some(range.end.saturating_sub(committed.max(range.start)))
        };
        expired.iter().filter_map(of_queue).sum()
    };
    let groups = offsets.groups_of(topic).into_iter().filter(|it| it != group::TRANSACTION);
    let counts = groups.map(|group| (count(&group), group)).filter(|(count, _)| *count > 0);
    counts.map(|(count, group)| ((group, topic.to_owned()), count)).collect()
}
