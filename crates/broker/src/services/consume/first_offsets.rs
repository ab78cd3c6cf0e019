//! Commits the offsets of a new group that starts at the end, in all queues of a topic at once.
//!
//! Consumers start one queue at a time, and a group with any offset reads a queue without an offset
//! from its first message. A restart or failover between two starts would otherwise replay whole queues.

use state::queue_key;

use crate::base::Refusal;
use crate::services::consume::Pulls;
use crate::services::consume::commit::QUERY_WAIT_MAX;
use crate::services::consume::new_groups::is_first_message_recent;
use crate::services::queues::find_current;

/// A consumer's intention to start the queues of a topic at the end.
pub(crate) struct StartAtEnd<'a> {
    pub(crate) topic: &'a str,
    pub(crate) group: &'a str,
    /// The number of queues that the consumer knew when it started.
    pub(crate) queue_count: u32,
    /// True if the consumer also skips a recent backlog.
    pub(crate) is_exact: bool,
}

impl StartAtEnd<'_> {
    /// Commits the ends of the queues and waits until they are applied, unless the group already has
    /// an offset in the topic.
    ///
    /// # Errors
    /// Returns an error on a follower, and if an end is unknown or is not committed in time.
    pub(crate) async fn commit(&self, pulls: &Pulls) -> Result<(), Refusal> {
        let Some(log) = &pulls.tables.log else {
            return Err(Refusal::unavailable("only the leader can start a new group at the end"));
        };
        let ends = self.ends(pulls).await?;
        let deadline = pulls.clock.monotonic() + QUERY_WAIT_MAX;
        while !ends.is_empty() && !self.has_offsets(pulls) {
            let is_queued = log.commit_first((self.topic, self.group), &ends)?;
            if is_queued {
                runtime::sometimes!("broker: a new group's first offsets were committed together");
                for &(id, end) in &ends {
                    pulls.rewinds.trust_group((self.topic, self.group, id), end);
                }
            }
            log.catch_up_to(log.last(), deadline).await?;
            if is_queued {
                break;
            }
        }
        Ok(())
    }

    fn has_offsets(&self, pulls: &Pulls) -> bool {
        pulls.state().offsets.has_any(self.topic, self.group)
    }

    /// Returns the ID and the end of each queue that the group starts at the end.
    async fn ends(&self, pulls: &Pulls) -> Result<Vec<(i32, i64)>, Refusal> {
        let readable = pulls.tables.topic(self.topic).map_or(0, |config| config.read_queue_nums);
        let mut ends = Vec::new();
        for id in 0..self.queue_count.min(readable) as i32 {
            if self.has_offsets(pulls) {
                break;
            }
            let end = match find_current(pulls, self.topic, id).await? {
                Some(queue) if self.is_exact || !is_first_message_recent(pulls, &queue).await => {
                    queue.max_offset().0 as i64
                }
                None if self.is_exact => 0,
                _ => continue,
            };
            // A consumer may still be processing the messages that it has pulled.
            let key = queue_key(self.topic, self.group, id);
            if !pulls.machine.local.lock().pulled.contains_key(&key) {
                ends.push((id, end));
            }
        }
        Ok(ends)
    }
}
