//! Queue locks for ordered consumption. A lock is a lease that one client holds on a queue for its
//! consumer group.
//!
//! Leases use the monotonic clock, so a wall-clock jump can neither release nor extend them. A
//! change of owner is a state record, but a renewal is not. A new leader therefore restarts every
//! lease at its full length. A client trusts its lock for only half the lease.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use message::MessageQueue;
use runtime::Monotonic;
use state::{Change, LockOwners, LockedQueue};

use crate::base::Refusal;
use crate::commit::{StateLog, Ticket};

/// The maximum number of leases on a broker.
const LEASES_MAX: usize = 1_000_000;

/// The time for which RocketMQ's clients trust a lock, whatever the broker's lease.
const CLIENT_LEASE: Duration = Duration::from_secs(30);

/// Queues a change of owner in the log.
type Record<'a> = &'a dyn Fn(Change) -> Result<Ticket, Refusal>;

/// The leases of all groups, as long as this broker leads.
pub(crate) struct QueueLocks {
    /// How long a lease lasts unless it is renewed.
    lease: Duration,
    held: BTreeMap<String, BTreeMap<MessageQueue, Lease>>,
    /// The number of leases that may still be added to `held`.
    vacancies: usize,
    /// The time at which this broker became the leader.
    since: Monotonic,
    /// The number of promotions in the history of the log.
    promotions: u64,
    is_loaded: bool,
    /// True while a client may trust a lock that a replaced master granted but did not replicate.
    is_incomplete: bool,
}

struct Lease {
    client: Arc<str>,
    renewed: Monotonic,
    /// The record of the grant.
    granted: Ticket,
}

impl QueueLocks {
    /// Creates the table of a broker that became the leader at `since`. `was_slave` is true if the
    /// broker has replaced its master without a promotion.
    pub(crate) fn new(lease: Duration, since: Monotonic, promotions: u64, was_slave: bool) -> Self {
        let (held, vacancies) = (BTreeMap::new(), LEASES_MAX);
        Self {
            lease,
            held,
            vacancies,
            since,
            promotions,
            is_loaded: false,
            is_incomplete: was_slave,
        }
    }

    /// Takes over the locks that earlier leaders granted.
    fn load(&mut self, owners: &LockOwners) {
        for (group, (topic, broker, id), client) in owners.all() {
            let lease =
                Lease { client: client.clone(), renewed: self.since, granted: Ticket::default() };
            let queue = MessageQueue::new(topic.as_str(), broker.as_str(), *id);
            self.held.entry(group.to_owned()).or_default().insert(queue, lease);
            self.vacancies = self.vacancies.saturating_sub(1);
        }
        self.is_loaded = true;
        self.is_incomplete |= owners.promotions < self.promotions;
    }

    /// Loads the owners on first use. The log must be ready.
    pub(crate) fn loaded(&mut self, log: &StateLog) -> &mut Self {
        if !self.is_loaded {
            self.load(&log.state().locks);
        }
        runtime::sim_check!(self.check_against(log));
        self
    }

    /// Checks that the leases agree with the committed owners.
    fn check_against(&self, log: &StateLog) {
        runtime::sim_assert!(
            !log.is_leading() || log.is_ready(),
            "locks are served from an outdated state"
        );
        let count: usize = self.held.values().map(BTreeMap::len).sum();
        runtime::sim_assert!(
            self.vacancies == LEASES_MAX.saturating_sub(count),
            "the lock count is wrong"
        );
        if !log.is_quiescent() {
            return;
        }
        let owners = &log.state().locks;
        runtime::sim_assert!(
            owners.all().count() == count,
            "the leader and the log have different locks"
        );
        for (group, (topic, name, id), client) in owners.all() {
            let queue = MessageQueue::new(topic.as_str(), name.as_str(), *id);
            let lease = self.held.get(group).and_then(|held| held.get(&queue));
            runtime::sim_assert!(
                lease.is_some_and(|it| it.client == *client),
                "the leader lacks the lock of {client} on {topic}/{id}"
            );
        }
        runtime::sim_assert!(
            self.is_incomplete || owners.promotions >= self.promotions,
            "a promoted slave ignores the locks that its master may have granted"
        );
    }

    /// Returns false while a client may trust a lock that this table lacks.
    pub(crate) fn may_grant(&self, now: Monotonic) -> bool {
        let trusted = if self.lease < CLIENT_LEASE {
            self.lease / 2
        } else {
            CLIENT_LEASE.max(self.lease / 2)
        };
        !self.is_incomplete || now.since(self.since) >= trusted
    }

    /// Acquires or renews each queue in `wanted` that is free or already held by `client`. Returns
    /// those queues, each with the record to wait for. At [`LEASES_MAX`], only the queues that have
    /// a lease can be acquired.
    pub(crate) fn acquire(
        &mut self,
        (group, client): (&str, &str),
        wanted: Vec<MessageQueue>,
        now: Monotonic,
        record: Record<'_>,
    ) -> Vec<(MessageQueue, Ticket)> {
        // A renewal is unsafe too, because the replaced master may have granted the queue again.
        if !self.may_grant(now) {
            return Vec::new();
        }
        let lease = self.lease;
        let held = self.held.entry(group.to_owned()).or_default();
        let owner = Arc::<str>::from(client);
        let mut acquired = Vec::new();
        for queue in wanted {
            let granted = match held.get(&queue) {
                Some(held) if held.client == owner => held.granted,
                Some(held) if now.since(held.renewed) < lease => continue,
                None if self.vacancies == 0 => continue,
                _ => {
                    let (group, client) = (group.to_owned(), client.to_owned());
                    match record(Change::Lock { group, client, queues: vec![locked(&queue)] }) {
                        Ok(ticket) => ticket,
                        Err(_) => continue,
                    }
                }
            };
            let old =
                held.insert(queue.clone(), Lease { client: owner.clone(), renewed: now, granted });
            runtime::sim_assert!(
                old.as_ref().is_none_or(
                    |it| it.client == owner || now.since(it.renewed.max(self.since)) >= lease
                ),
                "a lock changed its owner before its lease had expired"
            );
            self.vacancies -= usize::from(old.is_none());
            acquired.push((queue, granted));
        }
        if held.is_empty() {
            self.held.remove(group);
        }
        acquired
    }

    /// Releases the queues in `queues` that `client` holds. Other clients' leases are unaffected.
    pub(crate) fn release(
        &mut self,
        (group, client): (&str, &str),
        queues: &[MessageQueue],
        record: Record<'_>,
    ) {
        let Some(held) = self.held.get_mut(group) else { return };
        for queue in queues {
            if held.get(queue).is_some_and(|lease| *lease.client == *client)
                && record(unlock_change(group, queue)).is_ok()
            {
                held.remove(queue);
                self.vacancies += 1;
            }
        }
        if held.is_empty() {
            self.held.remove(group);
        }
    }

    /// Removes expired leases, so that the next leader does not restart them.
    pub(crate) fn expire(&mut self, now: Monotonic, record: Record<'_>) {
        if self.is_incomplete && self.may_grant(now) {
            self.is_incomplete =
                record(Change::LocksExpired { promotions: self.promotions }).is_err();
        }
        let lease = self.lease;
        self.held.retain(|group, held| {
            let before = held.len();
            held.retain(|queue, held| {
                now.since(held.renewed) < lease || record(unlock_change(group, queue)).is_err()
            });
            self.vacancies += before - held.len();
            !held.is_empty()
        });
    }
}

fn locked(queue: &MessageQueue) -> LockedQueue {
    (queue.topic.clone(), queue.broker_name.clone(), queue.queue_id)
}

fn unlock_change(group: &str, queue: &MessageQueue) -> Change {
    Change::Unlock { group: group.to_owned(), queues: vec![locked(queue)] }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log::Machine;

    fn at(seconds: u64) -> Monotonic {
        Monotonic(Duration::from_secs(seconds))
    }

    fn queue(queue_id: u32) -> MessageQueue {
        MessageQueue { topic: "T".into(), broker_name: "b".into(), queue_id }
    }

    fn accept(_: Change) -> Result<Ticket, Refusal> {
        Ok(Ticket::default())
    }

    impl QueueLocks {
        fn take(
            &mut self,
            group: &str,
            client: &str,
            wanted: Vec<MessageQueue>,
            now: Monotonic,
        ) -> Vec<MessageQueue> {
            self.acquire((group, client), wanted, now, &accept).into_iter().map(|it| it.0).collect()
        }

        fn free(&mut self, group: &str, client: &str, queues: &[MessageQueue]) {
            self.release((group, client), queues, &accept);
        }
    }

    #[test]
    fn a_promoted_slave_neither_grants_nor_renews_for_half_a_lease() {
        let (mut locks, machine) = (locks(), Machine::default());
        let queues = vec![locked(&queue(0))];
        machine.apply_one(Change::Lock { group: "g".into(), client: "a".into(), queues });
        locks.load(&machine.state().locks);
        assert_eq!(locks.take("g", "a", vec![queue(0), queue(1)], at(29)), []);
        assert_eq!(locks.take("g", "b", vec![queue(0), queue(1)], at(30)), [queue(1)]);
        assert_eq!(locks.take("g", "a", vec![queue(0), queue(1)], at(30)), [queue(0)]);
    }

    fn locks() -> QueueLocks {
        QueueLocks::new(Duration::from_secs(60), at(0), 1, false)
    }

    #[test]
    fn locked_queue_is_granted_only_to_its_holder() {
        let mut locks = locks();
        assert_eq!(locks.take("g", "a", vec![queue(0), queue(1)], at(0)).len(), 2);
        assert_eq!(locks.take("g", "b", vec![queue(0), queue(2)], at(1)), [queue(2)]);
        assert_eq!(locks.take("g", "a", vec![queue(0)], at(2)), [queue(0)]);
    }

    #[test]
    fn groups_do_not_share_their_leases() {
        let mut locks = locks();
        locks.take("g", "a", vec![queue(0)], at(0));
        assert_eq!(locks.take("h", "b", vec![queue(0)], at(0)), [queue(0)]);
    }

    #[test]
    fn a_lease_runs_out_sixty_seconds_after_its_last_renewal() {
        let mut locks = locks();
        locks.take("g", "a", vec![queue(0)], at(0));
        locks.take("g", "a", vec![queue(0)], at(30));
        assert!(locks.take("g", "b", vec![queue(0)], at(89)).is_empty());
        assert_eq!(locks.take("g", "b", vec![queue(0)], at(90)), [queue(0)]);
    }

    #[test]
    fn only_the_holder_can_unlock() {
        let mut locks = locks();
        locks.take("g", "a", vec![queue(0)], at(0));
        locks.free("g", "b", &[queue(0)]);
        assert!(locks.take("g", "b", vec![queue(0)], at(1)).is_empty());
        locks.free("g", "a", &[queue(0)]);
        assert_eq!(locks.take("g", "b", vec![queue(0)], at(2)), [queue(0)]);
    }

    #[test]
    fn a_full_table_renews_leases_and_regains_released_and_expired_entries() {
        let mut locks = QueueLocks { vacancies: 2, ..locks() };
        let all = || vec![queue(0), queue(1), queue(2)];
        assert_eq!(locks.take("g", "a", all(), at(0)), [queue(0), queue(1)]);
        assert_eq!(locks.take("g", "a", all(), at(1)), [queue(0), queue(1)]);
        locks.free("g", "a", &[queue(0)]);
        assert_eq!(locks.take("h", "b", all(), at(2)), [queue(0)]);
        locks.expire(at(62), &accept);
        assert_eq!(locks.take("i", "c", all(), at(62)).len(), 2);
    }

    #[test]
    fn expired_leases_take_no_memory() {
        let mut locks = locks();
        locks.take("g", "a", vec![queue(0)], at(0));
        locks.expire(at(59), &accept);
        assert_eq!(locks.held.len(), 1);
        locks.expire(at(60), &accept);
        assert!(locks.held.is_empty());
    }
}
