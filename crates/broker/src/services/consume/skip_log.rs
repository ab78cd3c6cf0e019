//! Replicates the first offset that a mixed group has skipped in each queue.
//!
//! *Invariant:* the record precedes the response or the POP update that passes the message. A later
//! skip needs a record only if it has a lower offset, or is the first by a second filter.

use std::collections::BTreeMap;
use std::time::Duration;

use runtime::Monotonic;
use runtime::sync::Mutex;
use state::{Change, QueueKey, Skip, queue_key};
use store::QueueHandle;

use crate::base::Refusal;
use crate::commit::{Exemption, StateLog, Ticket};

/// The time for which skipped messages are reported, unless a reset recovers them.
pub(crate) const SKIPPED_TIME: Duration = Duration::from_secs(24 * 3_600);

const RECORD_VERSION: u32 = 4;

/// This role's memory of one group and queue.
struct Entry {
    /// The latest queued change.
    ticket: Ticket,
    /// The result of that change.
    queued: Option<Skip>,
    /// The time of the last skip, or at which this leader found the stored entry.
    at: Monotonic,
}

impl Entry {
    fn new(at: Monotonic) -> Self {
        Self { ticket: Ticket::default(), queued: None, at }
    }
}

/// The leader's writer of skips. Its methods require a log that is ready.
#[derive(Default)]
pub(crate) struct SkipLog(Mutex<BTreeMap<QueueKey, Entry>>);

impl SkipLog {
    /// Moves a group's skips from its events to the log, unless the log covers them already.
    pub(crate) fn queue(&self, log: &StateLog, group: &str) -> Result<(), Refusal> {
        // An older replica must not stall the group, so the skips then stay in memory.
        if !log.supports_version(RECORD_VERSION) {
            return Ok(());
        }
        let mut entries = self.0.lock();
        for (name, skipped) in log.machine.group_events.of(group).skipped {
            let key = queue_key(&name.0, group, name.1 as i32);
            let entry = entries.entry(key.clone()).or_insert_with(|| Entry::new(skipped.at));
            let known = if log.is_applied(entry.ticket) {
                log.state().skips.get(&key)
            } else {
                entry.queued
            };
            let merged = Some(skipped.skip.merged(known));
            if merged != known {
                entry.ticket = log.queue(change(&name.0, group, key.1, Some(skipped.skip)))?;
                entry.queued = merged;
            }
            entry.at = skipped.at;
            log.machine.group_events.update(group, |events| {
                // A concurrent read may have extended the entry.
                if events.skipped.get(&name).is_some_and(|latest| latest.skip == skipped.skip) {
                    events.skipped.remove(&name);
                }
            });
        }
        Ok(())
    }

    /// Queues a group's skips, and waits until the skips in `queue` are committed.
    pub(crate) async fn commit(
        &self,
        log: &StateLog,
        group: &str,
        queue: &QueueHandle,
    ) -> Result<(), Refusal> {
        self.queue(log, group)?;
        let key = queue_key(queue.topic(), group, queue.queue_id() as i32);
        let ticket = self.0.lock().get(&key).map(|entry| entry.ticket);
        let Some(ticket) = ticket else { return Ok(()) };
        log.wait(ticket).await?.accept_unreplicated(Exemption::PullProgress);
        Ok(())
    }

    /// Removes the entries that have had no skip for [`SKIPPED_TIME`] in this role, and the entries
    /// for whose group and topic `is_obsolete` returns true.
    pub(crate) fn expire(
        &self,
        log: &StateLog,
        now: Monotonic,
        is_obsolete: impl Fn(&str, &str) -> bool,
    ) -> Result<(), Refusal> {
        let mut entries = self.0.lock();
        entries.retain(|key, entry| {
            !log.is_applied(entry.ticket) || log.state().skips.get(key).is_some()
        });
        let stored = log.state().skips.clone();
        for (topic, group) in stored.keys() {
            for (id, _) in stored.of(topic, group) {
                let entry =
                    entries.entry(queue_key(topic, group, id)).or_insert_with(|| Entry::new(now));
                let is_due = now >= entry.at + SKIPPED_TIME || is_obsolete(group, topic);
                if is_due && log.is_applied(entry.ticket) {
                    entry.ticket = log.queue(change(topic, group, id, None))?;
                    entry.queued = None;
                }
            }
        }
        Ok(())
    }
}

fn change(topic: &str, group: &str, queue: i32, skip: Option<Skip>) -> Change {
    Change::SetSkip { topic: topic.to_owned(), group: group.to_owned(), queue, skip }
}
