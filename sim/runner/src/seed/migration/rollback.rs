//! Rolls a store with pending timer messages back to RocketMQ 5, appends the records that RocketMQ
//! would write for them, and opens the store again.

use std::collections::BTreeMap;

use bytes::Bytes;
use message::record::body_crc;
use message::{PhysicalOffset, Properties, SysFlag, property, topic};
use store::rocketmq::{RollbackError, RollbackTarget};
use store::{Append, AppendError, Store};

use super::target::{Step, Target, failed};

/// The destination of the added timer messages.
const TOPIC: &str = "Reminders";
const DELAY_MS: u64 = 3_600_000;

/// Runs the rollback on a copy of `files`, and checks the number of pending delayed messages after
/// each step.
pub(super) async fn run(target: Target, files: &BTreeMap<String, Bytes>) -> Step {
    for (path, bytes) in files {
        let laid = target.control.lay_file(&target.node, path, bytes);
        laid.expect("the path is from another simulated disk");
    }
    let now_ms = target.control.runtime(&target.node).clock.now_ms();
    // Messages share due times, so that only their keys distinguish them.
    let timer = |key| Timer { key, due_ms: now_ms + DELAY_MS + target.rng.below(2) };
    let timers: Vec<Timer> = (0..1 + target.rng.below(20)).map(timer).collect();
    let pending = target.run(add_timers(target.clone(), timers.clone())).await?;
    let first = roll_back(target.clone(), pending);
    target.run_until_power_failure(1 + target.rng.below(150), first).await?;
    target.run(roll_back(target.clone(), pending)).await?;
    let finishing = finish_timers(target.clone(), timers);
    let finished = target.run_until_power_failure(u64::from(u32::MAX), finishing).await?;
    let (reopened, pending) = (target.clone(), pending - finished.unwrap_or(0));
    target
        .run(async move {
            let store = reopened.open().await?;
            expect_pending(&store, pending, "after RocketMQ has run").await?;
            store.shutdown().await.map_err(failed("close the store"))
        })
        .await
}

/// Appends `timers`, and returns the number of pending delayed messages.
async fn add_timers(target: Target, timers: Vec<Timer>) -> Step<u64> {
    let store = target.open().await?;
    let pending = count_pending(&store).await? + timers.len() as u64;
    for timer in timers {
        timer.append(&store, topic::TIMER, &[]).await?;
    }
    match store.prepare_rollback(RollbackTarget::Rocketmq4).await {
        Err(RollbackError::PendingTimers { .. } | RollbackError::LongTopic { .. }) => {}
        other => return Err(format!("a rollback to 4.9 with pending timers returns {other:?}")),
    }
    store.shutdown().await.map_err(failed("close the store"))?;
    Ok(pending)
}

async fn roll_back(target: Target, pending: u64) -> Step {
    let store = target.open().await?;
    expect_pending(&store, pending, "before the rollback").await?;
    store.prepare_rollback(RollbackTarget::Rocketmq5).await.map_err(failed("roll back"))?;
    store.shutdown().await.map_err(failed("close the store"))
}

/// Rolls, recalls or delivers random timers as RocketMQ does. Returns the number of timers that
/// are no longer pending.
async fn finish_timers(target: Target, timers: Vec<Timer>) -> Step<u64> {
    let (store, rng, mut finished) = (target.open().await?, &target.rng, 0);
    let dequeued = (property::TIMER_DEQUEUE_MS, "1");
    for timer in timers {
        let is_recalled = rng.chance(0.3);
        if is_recalled {
            let named = format!("{TOPIC}+{}", timer.key);
            let recall = [(property::UNIQ_KEY, "recall"), (property::TIMER_DEL_UNIQKEY, &named)];
            timer.append(&store, topic::TIMER, &recall).await?;
        }
        // RocketMQ also rolls a recalled message, because it applies the recall at the due time.
        for times in 1..=rng.below(3) {
            let rolled = (property::TIMER_ROLL_TIMES, &*times.to_string());
            timer.append(&store, topic::TIMER, &[dequeued, rolled]).await?;
        }
        let is_delivered = !is_recalled && rng.chance(0.4);
        if is_delivered {
            timer.append(&store, TOPIC, &[dequeued]).await?;
        }
        finished += u64::from(is_recalled || is_delivered);
    }
    store.flush().await.map_err(failed("flush the store"))?;
    Ok(finished)
}

/// Lists the pending messages, because [`Store::delayed_count`] is only an estimate.
async fn count_pending(store: &Store) -> Step<u64> {
    let mut count = 0;
    let listed = store.each_delayed(0, u64::MAX, |_| {
        count += 1;
        true
    });
    listed.await.map_err(failed("list the delayed messages"))?;
    Ok(count)
}

async fn expect_pending(store: &Store, expected: u64, when: &str) -> Step {
    match count_pending(store).await? {
        count if count == expected => Ok(()),
        count => Err(format!("{count} delayed messages are pending {when}; expected {expected}")),
    }
}

/// A timer message in RocketMQ 5's format.
#[derive(Clone, Copy)]
struct Timer {
    key: u64,
    due_ms: u64,
}

impl Timer {
    /// Appends a record of this message to `topic`, with `extra` properties, and waits for dispatch.
    async fn append(self, store: &Store, topic: &str, extra: &[(&str, &str)]) -> Step {
        let (key, mut properties) = (self.key.to_string(), Properties::new());
        properties.set(property::UNIQ_KEY, key.as_str());
        properties.set(property::TIMER_OUT_MS, self.due_ms.to_string());
        properties.set(property::REAL_TOPIC, TOPIC);
        properties.set(property::REAL_QID, "0");
        for (name, value) in extra {
            properties.set(*name, *value);
        }
        let (queue, properties) = (store.queue(topic, 0), properties.encode());
        let host = ([10, 0, 0, 1], 10_911).into();
        loop {
            let appended = store.appender().append(&Append {
                queue: &queue,
                flag: 0,
                sys_flag: SysFlag(0),
                born_timestamp: 1,
                born_host: host,
                store_host: host,
                reconsume_times: 0,
                prepared_transaction_offset: PhysicalOffset(0),
                body: key.as_bytes(),
                body_crc: body_crc(key.as_bytes()),
                properties: &[properties.as_bytes()],
            });
            match appended {
                Ok(it) => return store.dispatched().wait(it.end).await.map_err(failed("dispatch")),
                Err(AppendError::SegmentNotReady) => {
                    store.segment_ready().await.map_err(failed("create a segment"))?;
                }
                Err(error) => return Err(failed("append a timer message")(error)),
            }
        }
    }
}
