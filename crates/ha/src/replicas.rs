//! Tracks the progress of each follower and computes the commit point.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use election::commit_point::{may_commit, replicated_offset};
use protocol::replication::Replica;
use runtime::sync::Mutex;
use runtime::{Clock, Monotonic};
use store::Store;

use crate::config::HaConfig;
use crate::consensus::Election;
use crate::mode::Mode;
use crate::replication_delay::ReplicationDelay;

/// A slave can be in sync only after its lag has once dropped to this many bytes.
const CAUGHT_UP_LAG_MAX: u64 = 1 << 20;

/// A follower that stores nothing stays in sync for at least this long, because a busy disk has long fsyncs.
const STALL_TIME_MIN: Duration = Duration::from_secs(5);

struct Follower {
    id: i64,
    address: String,
    appended: u64,
    held: u64,
    acked_at: Monotonic,
    /// When the follower started to lag.
    lagging_since: Option<Monotonic>,
    /// The time since which the follower has lagged without storing anything.
    stalled_since: Option<Monotonic>,
    delay: ReplicationDelay,
    has_caught_up: bool,
    /// True if the follower's disk is too full for sends.
    is_full: bool,
}

/// The followers of a master or leader.
pub(crate) struct Replicas {
    store: Store,
    clock: Clock,
    config: HaConfig,
    followers: Mutex<BTreeMap<u64, Follower>>,
    /// The last client address of each follower that has connected in this role, by broker id.
    pub(crate) addresses: Mutex<BTreeMap<i64, String>>,
    /// The log end of each follower when it last disconnected in this role, by broker id.
    last_ends: Mutex<BTreeMap<i64, u64>>,
    /// The highest offset that the required number of slaves have acknowledged.
    replicated: AtomicU64,
    mode: Mode,
    /// The term that this member leads, or `None` until it starts to lead.
    leadership: Mutex<Option<Leadership>>,
}

/// An elected leader's term, with the start offset and start time of its epoch.
#[derive(Clone, Copy)]
struct Leadership {
    term: u64,
    start: u64,
    since: Monotonic,
    /// True once a quorum has replicated everything written before this term.
    is_settled: bool,
}

impl Replicas {
    pub(crate) fn new(store: Store, clock: Clock, config: HaConfig, mode: Mode) -> Self {
        let (followers, addresses, last_ends, replicated, leadership) = Default::default();
        Self { store, clock, config, followers, addresses, last_ends, replicated, mode, leadership }
    }

    /// Records that this member leads `term`, whose epoch starts at `start`. All followers must
    /// reconnect, because their acknowledgements from an earlier term do not apply to this term.
    pub(crate) fn lead(&self, term: u64, start: u64) {
        runtime::sim_assert!(
            self.leader_term() < Some(term),
            "a leader started term {term} twice or out of order"
        );
        let since = self.clock.monotonic();
        self.save_ends();
        self.followers.lock().clear();
        *self.leadership.lock() = Some(Leadership { term, start, since, is_settled: false });
        runtime::sim_assert!(
            self.followers.lock().is_empty(),
            "acknowledgements outlived their term"
        );
    }

    /// Returns the term that this member leads, if it is an elected leader.
    pub(crate) fn leader_term(&self) -> Option<u64> {
        self.leadership.lock().map(|lead| lead.term)
    }

    /// Returns true if a quorum has replicated everything written before the leader's term.
    pub(crate) fn is_settled(&self) -> bool {
        self.leadership.lock().is_some_and(|lead| lead.is_settled)
    }

    /// Returns the number of replicas, including this one, that must have a message before it is
    /// acknowledged, or `None` for asynchronous replication and on a follower.
    fn required(&self) -> Option<usize> {
        match &self.mode {
            _ if !self.config.leads => None,
            Mode::Group(election) => Some(election.majority()),
            Mode::Pair => self.config.copies.filter(|required| *required > 1),
        }
    }

    fn is_sync_master(&self) -> bool {
        matches!(self.mode, Mode::Pair) && self.config.leads && self.config.copies.is_some()
    }

    /// Returns true if a term has started that this member does not lead.
    pub(crate) fn is_deposed(&self) -> bool {
        self.mode.term() != self.leader_term()
    }

    /// Returns true if enough followers are connected to acknowledge messages, or if the term has
    /// only just started.
    pub(crate) fn has_quorum(&self) -> bool {
        let (Some(required), Some(lead)) = (self.required(), *self.leadership.lock()) else {
            return true;
        };
        let now = self.clock.monotonic();
        let is_recent = |acked_at: Monotonic| now.since(acked_at) <= self.config.silence_max;
        let followers = self.followers.lock();
        let connected = followers
            .values()
            .filter(|it| is_recent(it.acked_at) && self.mode.is_voter(it.id))
            .count();
        connected + 1 >= required || is_recent(lead.since)
    }

    /// Registers an accepted slave whose log ends at `end`.
    pub(crate) fn join(&self, connection: u64, id: i64, address: &str, end: u64) {
        self.addresses.lock().insert(id, address.to_owned());
        let acked_at = self.clock.monotonic();
        let mut followers = self.followers.lock();
        // Drop any older connection of the same slave whose failure has not been detected yet.
        followers.retain(|_, follower| follower.address != address);
        let follower = Follower {
            id,
            address: address.to_owned(),
            appended: end,
            // The durable offset is unknown until the first acknowledgement.
            held: 0,
            acked_at,
            lagging_since: Some(acked_at),
            stalled_since: None,
            delay: ReplicationDelay::default(),
            has_caught_up: false,
            is_full: false,
        };
        runtime::sim_assert!(
            follower.held == 0,
            "a follower's log was counted before its acknowledgement"
        );
        followers.insert(connection, follower);
        runtime::sim_assert!(
            followers.values().filter(|it| it.address == address).count() == 1,
            "a follower is counted twice"
        );
    }

    /// Returns the ids of the followers' connections.
    pub(crate) fn connections(&self) -> Vec<u64> {
        self.followers.lock().keys().copied().collect()
    }

    /// Returns the last known log end of follower `id`, even if it is no longer connected.
    pub(crate) fn last_end(&self, id: i64) -> Option<u64> {
        self.save_ends();
        self.last_ends.lock().get(&id).copied()
    }

    fn save_ends(&self) {
        let followers = self.followers.lock();
        let ends = followers.values().map(|follower| (follower.id, follower.appended));
        self.last_ends.lock().extend(ends);
    }

    /// Removes a disconnected slave.
    pub(crate) fn leave(&self, connection: u64) {
        self.save_ends();
        self.followers.lock().remove(&connection);
        self.advance_commit_point();
    }

    /// Records a slave's acknowledgement. Returns false if the offsets are invalid or a newer
    /// connection has replaced this one.
    pub(crate) fn ack(&self, connection: u64, appended: u64, held: u64, is_full: bool) -> bool {
        let end = self.store.appended().reached();
        {
            let mut followers = self.followers.lock();
            let Some(follower) = followers.get_mut(&connection) else { return false };
            if appended > end || held > appended {
                // The acknowledged offsets are impossible, so the slave cannot be trusted.
                followers.remove(&connection);
                return false;
            }
            let now = self.clock.monotonic();
            runtime::sim_assert!(
                held >= follower.held,
                "the leader counted offset {} for a follower that has stored only {held}",
                follower.held
            );
            let is_stalled = held == follower.held && held < self.store.readable().reached();
            follower.stalled_since = follower.stalled_since.or(Some(now)).filter(|_| is_stalled);
            (follower.appended, follower.held, follower.acked_at) = (appended, held, now);
            follower.is_full = is_full;
            follower.delay.record(appended, end, now, self.config.ack_timeout);
            follower.has_caught_up |= end - appended <= CAUGHT_UP_LAG_MAX;
            follower.lagging_since =
                follower.lagging_since.or(Some(now)).filter(|_| appended < end);
        }
        self.advance_commit_point();
        true
    }

    /// Returns true if this broker is a synchronous master whose sends wait for this slave.
    pub(crate) fn is_awaited(&self, connection: u64) -> bool {
        let is_in_sync = |follower| self.is_in_sync(follower, self.clock.monotonic());
        self.is_sync_master() && self.followers.lock().get(&connection).is_some_and(is_in_sync)
    }

    fn is_in_sync(&self, follower: &Follower, now: Monotonic) -> bool {
        let behind = self.store.appended().reached().saturating_sub(follower.appended);
        let stall_max = self.config.silence_max.max(STALL_TIME_MIN);
        let is_storing = follower.stalled_since.is_none_or(|since| now.since(since) <= stall_max);
        follower.has_caught_up
            && is_storing
            && behind <= self.config.behind_max
            && now.since(follower.acked_at) <= self.config.silence_max
    }

    /// Advances the commit point as far as the followers' acknowledgements and the local log allow.
    pub(crate) fn advance_commit_point(&self) {
        let Some(required) = self.required() else {
            return self.store.advance_commit_point(u64::MAX);
        };
        let (others, election) = (required - 1, self.mode.election());
        let now = self.clock.monotonic();
        let connected = self.followers.lock();
        let followers = connected.values().filter(|it| self.mode.is_voter(it.id));
        let held = stored_offsets(followers.clone(), election.is_some());
        // Full followers keep replicating for the consumers' sake, so the leader must stop the sends.
        let with_space = followers.clone().filter(|it| !it.is_full).count();
        self.store.set_replicas_full(with_space < others && held.len() >= others);
        let in_sync = followers.filter(|it| self.is_in_sync(it, now)).count();
        let replicated = replicated_offset(held, others, self.store.held().reached());
        let has_replicated = |it: &&Follower| it.held >= replicated && self.mode.is_voter(it.id);
        runtime::always!(
            replicated == 0 || connected.values().filter(has_replicated).count() >= others,
            "the commit point {replicated} has no quorum of voters"
        );
        drop(connected);
        runtime::always!(
            replicated <= self.store.appended().reached(),
            "the commit point {replicated} is beyond the leader's log"
        );
        // Update the replicated offset first, so that a task that sees the new commit point also
        // sees whether it is replicated.
        self.replicated.fetch_max(replicated, Ordering::AcqRel);
        if let Some(election) = election {
            // Acknowledgements that arrive after a later term has started are ignored.
            let lead = *self.leadership.lock();
            if lead.is_some_and(|lead| may_commit(replicated, lead.start)) && !self.is_deposed() {
                self.leadership.lock().iter_mut().for_each(|lead| lead.is_settled = true);
                runtime::sim_check!(self.check_commit(election, replicated));
                self.store.advance_commit_point(replicated);
            }
            return;
        }
        self.store.advance_commit_point(if in_sync < others { u64::MAX } else { replicated });
    }

    /// Checks that an elected leader may commit up to `offset`.
    fn check_commit(&self, election: &Election, offset: u64) {
        let (lead, followers) = (*self.leadership.lock(), self.followers.lock());
        runtime::sim_assert!(
            lead.is_some_and(|lead| lead.term == election.leader().0),
            "a deposed leader committed offset {offset}"
        );
        runtime::sim_assert!(
            lead.is_some_and(|lead| lead.start <= offset),
            "offset {offset} was committed before a quorum had reached the leader's epoch"
        );
        let stored = followers.values().filter(|it| it.held >= offset).map(|it| it.id as u64);
        let voters: std::collections::BTreeSet<u64> =
            stored.filter(|id| election.votes(*id) && *id != election.id()).collect();
        runtime::sim_assert!(
            offset == 0 || voters.len() + 1 >= election.majority(),
            "offset {offset} was committed with only the followers {voters:?}"
        );
    }

    /// Returns true if enough slaves have the log up to `end`. Always returns true for asynchronous
    /// replication, and in a replica group, where the commit point already implies a quorum.
    pub(crate) fn is_replicated(&self, end: u64) -> bool {
        !self.is_sync_master() || end <= self.replicated.load(Ordering::Acquire)
    }

    /// Returns the status of each connected follower.
    pub(crate) fn list(&self) -> Vec<Replica> {
        let (now, end) = (self.clock.monotonic(), self.store.appended().reached());
        let ms = |since: Monotonic| now.since(since).as_millis() as u64;
        let followers = self.followers.lock();
        // A pair shows a slow slave in the responses to its sends, but a quorum hides a slow member.
        let is_slow_member = |follower: &Follower| {
            self.mode.election().is_some()
                && follower.appended < end
                && follower.delay.exceeds_timeout()
        };
        let replica = |it: &Follower| Replica {
            id: it.id,
            address: it.address.clone(),
            appended: it.appended,
            held: it.held,
            behind_bytes: end.saturating_sub(it.appended),
            behind_ms: it.lagging_since.map_or(0, ms),
            silent_ms: ms(it.acked_at),
            in_sync: self.is_in_sync(it, now) && !is_slow_member(it),
        };
        followers.values().map(replica).collect()
    }
}

/// Returns the stored offset of each replica. `followers` must be in the order of their connections.
///
/// A member that restarts at another address can leave a half-open connection. If ids are unique,
/// only the newest connection of each id is used, so that one disk is not counted twice.
fn stored_offsets<'a>(followers: impl Iterator<Item = &'a Follower>, unique_ids: bool) -> Vec<u64> {
    let mut offsets: Vec<(i64, u64)> = Vec::new();
    for follower in followers {
        offsets.retain(|(id, _)| !unique_ids || *id != follower.id);
        offsets.push((follower.id, follower.held));
    }
    offsets.into_iter().map(|(_, held)| held).collect()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_member_with_connections_from_two_addresses_is_counted_once() {
        let followers =
            [(2, "old:1", 90), (3, "other:1", 10), (2, "new:1", 95)].map(|(id, address, held)| {
                Follower {
                    stalled_since: None,
                    id,
                    address: address.to_owned(),
                    appended: held,
                    held,
                    acked_at: Monotonic(Duration::ZERO),
                    lagging_since: None,
                    delay: ReplicationDelay::default(),
                    has_caught_up: true,
                    is_full: false,
                }
            });
        assert_eq!(stored_offsets(followers.iter(), true), [10, 95]);
        assert_eq!(stored_offsets(followers.iter(), false), [90, 10, 95]);
    }
}
