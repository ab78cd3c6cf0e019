//! Tracks the progress of each follower and computes the commit point.

use std::collections::BTreeMap;
use std::sync::MutexGuard;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use runtime::sync::Mutex;
use runtime::{Clock, Monotonic};
use serde::{Deserialize, Serialize};
use store::Store;

use crate::commit_point::{may_commit, replicated_offset};
use crate::election::{Election, Member};

/// A slave can be in sync only after its lag has once dropped to this many bytes.
const CAUGHT_UP_LAG_MAX: u64 = 1 << 20;

/// The replication status of one slave.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Replica {
    /// The slave's broker id.
    pub id: i64,
    /// The slave's address for clients.
    pub address: String,
    /// The offset up to which the slave has appended the log.
    pub appended: u64,
    /// The offset up to which the slave's log is durable according to its flush mode.
    pub held: u64,
    /// The replication lag in bytes.
    pub behind_bytes: u64,
    /// How long the slave has been lagging, in milliseconds.
    pub behind_ms: u64,
    /// The time since the slave's last acknowledgement, in milliseconds.
    pub silent_ms: u64,
    /// True if the slave is in sync, so that synchronous replication waits for it.
    pub in_sync: bool,
}

/// The replication status of a broker and its followers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Status {
    /// The broker id.
    pub id: i64,
    /// The broker's address for clients.
    pub address: String,
    /// True if the broker is the master or leader.
    pub leads: bool,
    /// True if the broker waits for a slave before it acknowledges a message.
    pub sync: bool,
    /// The number of the newest epoch that the log reaches, or 0 if the log was never replicated.
    pub epoch: u64,
    /// The start offset of that epoch, or 0 if the broker does not report it.
    #[serde(default)]
    pub epoch_start: u64,
    /// The log end offset.
    pub end: u64,
    /// On a slave, the master's replication address and whether the slave is connected.
    pub master: Option<(String, bool)>,
    /// The reason why replication is not working, if any.
    pub trouble: Option<String>,
    /// On a master, the connected slaves.
    pub replicas: Vec<Replica>,
    /// In a replica group, the other members.
    #[serde(default)]
    pub members: Vec<Member>,
    /// In a replica group, this member's id, counted from 1.
    #[serde(default)]
    pub number: Option<u64>,
}

impl Status {
    /// Parses the status from the body of a GET_BROKER_HA_STATUS response.
    ///
    /// # Errors
    /// Returns an error if the body is malformed or comes from RocketMQ, which uses another format.
    pub fn read(body: &[u8]) -> Result<Self, String> {
        let body: serde_json::Value =
            serde_json::from_slice(body).map_err(|error| error.to_string())?;
        let status =
            body.get("hotfire").cloned().ok_or("the response is not from a hotfire broker")?;
        serde_json::from_value(status).map_err(|error| error.to_string())
    }
}

struct Follower {
    id: i64,
    address: String,
    appended: u64,
    held: u64,
    acked_at: Monotonic,
    /// When the follower started to lag.
    behind_since: Option<Monotonic>,
    has_caught_up: bool,
    /// True if the follower's disk is too full for sends.
    is_full: bool,
}

/// The followers of a master or leader.
pub(crate) struct Replicas {
    store: Store,
    clock: Clock,
    /// The number of replicas, including the master, that must have a message before it is
    /// acknowledged. `None` means asynchronous replication.
    required: Option<usize>,
    /// The maximum lag, in bytes, of an in-sync slave.
    behind_max: u64,
    /// The maximum time since the last acknowledgement of an in-sync slave.
    silence_max: Duration,
    followers: Mutex<BTreeMap<u64, Follower>>,
    /// The highest offset that the required number of slaves have acknowledged.
    replicated: AtomicU64,
    /// The election, if this broker is an elected leader.
    election: Option<Election>,
    /// The term that this member leads, or `None` until it starts to lead.
    lead: Mutex<Option<Leadership>>,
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
    pub(crate) fn new(
        store: Store,
        clock: Clock,
        required: Option<usize>,
        (behind_max, silence_max): (u64, Duration),
        election: Option<Election>,
    ) -> Self {
        Self {
            election,
            lead: Mutex::default(),
            store,
            clock,
            required,
            behind_max,
            silence_max,
            followers: Mutex::default(),
            replicated: AtomicU64::new(0),
        }
    }

    fn followers(&self) -> MutexGuard<'_, BTreeMap<u64, Follower>> {
        self.followers.lock()
    }

    /// Records that this member leads `term`, whose epoch starts at `start`. All followers must
    /// reconnect, because their acknowledgements from an earlier term do not apply to this term.
    pub(crate) fn lead(&self, term: u64, start: u64) {
        runtime::sim_assert!(
            self.leads() < Some(term),
            "a leader started term {term} twice or out of order"
        );
        let since = self.clock.monotonic();
        self.followers().clear();
        *self.leadership() = Some(Leadership { term, start, since, is_settled: false });
        runtime::sim_assert!(self.followers().is_empty(), "acknowledgements outlived their term");
    }

    fn leadership(&self) -> MutexGuard<'_, Option<Leadership>> {
        self.lead.lock()
    }

    /// Returns the term that this member leads, if it is an elected leader.
    pub(crate) fn leads(&self) -> Option<u64> {
        self.leadership().map(|lead| lead.term)
    }

    /// Returns true if a quorum has replicated everything written before the leader's term.
    pub(crate) fn is_settled(&self) -> bool {
        self.leadership().is_some_and(|lead| lead.is_settled)
    }

    /// Returns the number of replicas, including this one, that must have a message before it is
    /// acknowledged, or `None` for asynchronous replication.
    fn required(&self) -> Option<usize> {
        self.election.as_ref().map(Election::majority).or(self.required)
    }

    /// Returns true if the follower's acknowledgements count towards the commit point.
    fn is_voter(&self, follower: &Follower) -> bool {
        let votes = |election: &Election| election.votes(follower.id as u64);
        self.election.as_ref().is_none_or(votes)
    }

    /// Returns true if a term has started that this member does not lead.
    pub(crate) fn is_deposed(&self) -> bool {
        let election = self.election.as_ref();
        election.is_some_and(|election| Some(election.leader().0) != self.leads())
    }

    /// Returns true if enough followers are connected to acknowledge messages, or if the term has
    /// only just started.
    pub(crate) fn has_majority(&self) -> bool {
        let (Some(required), Some(lead)) = (self.required(), *self.leadership()) else {
            return true;
        };
        let now = self.clock.monotonic();
        let is_recent = |acked_at: Monotonic| now.since(acked_at) <= self.silence_max;
        let followers = self.followers();
        let connected =
            followers.values().filter(|it| is_recent(it.acked_at) && self.is_voter(it)).count();
        connected + 1 >= required || is_recent(lead.since)
    }

    /// Registers an accepted slave whose log ends at `end`.
    pub(crate) fn join(&self, connection: u64, id: i64, address: &str, end: u64) {
        let acked_at = self.clock.monotonic();
        let mut followers = self.followers();
        // Drop any older connection of the same slave whose failure has not been detected yet.
        followers.retain(|_, follower| follower.address != address);
        followers.insert(
            connection,
            Follower {
                id,
                address: address.to_owned(),
                appended: end,
                // The durable offset is unknown until the first acknowledgement.
                held: 0,
                acked_at,
                behind_since: Some(acked_at),
                has_caught_up: false,
                is_full: false,
            },
        );
    }

    /// Removes a disconnected slave.
    pub(crate) fn leave(&self, connection: u64) {
        self.followers().remove(&connection);
        self.advance_commit_point();
    }

    /// Records whether a slave's disk is too full for sends.
    pub(crate) fn set_full(&self, connection: u64, is_full: bool) {
        if let Some(follower) = self.followers().get_mut(&connection) {
            follower.is_full = is_full;
        }
    }

    /// Records a slave's acknowledgement. Returns false if the offsets are invalid or a newer
    /// connection has replaced this one.
    pub(crate) fn ack(&self, connection: u64, (appended, held): (u64, u64)) -> bool {
        let end = self.store.appended().reached();
        {
            let mut followers = self.followers();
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
            (follower.appended, follower.held, follower.acked_at) = (appended, held, now);
            follower.has_caught_up |= end - appended <= CAUGHT_UP_LAG_MAX;
            follower.behind_since = match appended < end {
                true => follower.behind_since.or(Some(now)),
                false => None,
            };
        }
        self.advance_commit_point();
        true
    }

    /// Returns true if this broker is a synchronous master whose sends wait for this slave.
    pub(crate) fn is_awaited(&self, connection: u64) -> bool {
        let is_in_sync = |follower| self.is_in_sync(follower, self.clock.monotonic());
        self.election.is_none()
            && self.required.is_some()
            && self.followers().get(&connection).is_some_and(is_in_sync)
    }

    fn is_in_sync(&self, follower: &Follower, now: Monotonic) -> bool {
        let behind = self.store.appended().reached().saturating_sub(follower.appended);
        follower.has_caught_up
            && behind <= self.behind_max
            && now.since(follower.acked_at) <= self.silence_max
    }

    /// Advances the commit point as far as the followers' acknowledgements and the local log allow.
    pub(crate) fn advance_commit_point(&self) {
        let others = match self.required() {
            Some(required) if required > 1 || self.election.is_some() => required - 1,
            _ => return self.store.agree(u64::MAX),
        };
        let now = self.clock.monotonic();
        let connected = self.followers();
        let followers = connected.values().filter(|it| self.is_voter(it));
        let held = stored_offsets(followers.clone(), self.election.is_some());
        // Full followers keep replicating for the consumers' sake, so the leader must stop the sends.
        let with_space = followers.clone().filter(|it| !it.is_full).count();
        self.store.set_replicas_full(with_space < others && held.len() >= others);
        let in_sync = followers.filter(|it| self.is_in_sync(it, now)).count();
        let replicated = replicated_offset(held, others, self.store.held().reached());
        let has_replicated = |it: &&Follower| it.held >= replicated && self.is_voter(it);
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
        if self.election.is_some() {
            // Acknowledgements that arrive after a later term has started are ignored.
            let lead = *self.leadership();
            if lead.is_some_and(|lead| may_commit(replicated, lead.start)) && !self.is_deposed() {
                if let Some(lead) = self.leadership().as_mut() {
                    lead.is_settled = true;
                }
                runtime::sim_check!(self.check_commit(replicated));
                self.store.agree(replicated);
            }
            return;
        }
        self.store.agree(if in_sync < others { u64::MAX } else { replicated });
    }

    /// Checks that an elected leader may commit up to `offset`.
    fn check_commit(&self, offset: u64) {
        let Some(election) = &self.election else { return };
        let (lead, followers) = (*self.leadership(), self.followers());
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

    /// Checks the entry of a follower that has connected but has not acknowledged anything.
    pub(crate) fn check_joined(&self, connection: u64) {
        let followers = self.followers();
        let Some(joined) = followers.get(&connection) else { return };
        runtime::sim_assert!(
            joined.held == 0,
            "a follower's log was counted before its acknowledgement"
        );
        runtime::sim_assert!(
            followers.values().filter(|it| it.address == joined.address).count() == 1,
            "a follower is counted twice"
        );
    }

    /// Returns true if enough slaves have the log up to `end`. Always returns true for asynchronous
    /// replication, and in a replica group, where the commit point already implies a quorum.
    pub(crate) fn is_replicated(&self, end: u64) -> bool {
        self.required.is_none()
            || self.election.is_some()
            || end <= self.replicated.load(Ordering::Acquire)
    }

    /// Returns the status of each connected follower.
    pub(crate) fn list(&self) -> Vec<Replica> {
        let (now, end) = (self.clock.monotonic(), self.store.appended().reached());
        let ms = |since: Monotonic| now.since(since).as_millis() as u64;
        let followers = self.followers();
        let replica = |it: &Follower| Replica {
            id: it.id,
            address: it.address.clone(),
            appended: it.appended,
            held: it.held,
            behind_bytes: end.saturating_sub(it.appended),
            behind_ms: it.behind_since.map_or(0, ms),
            silent_ms: ms(it.acked_at),
            in_sync: self.is_in_sync(it, now),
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
    use super::*;

    #[test]
    fn a_member_with_connections_from_two_addresses_is_counted_once() {
        let followers =
            [(2, "old:1", 90), (3, "other:1", 10), (2, "new:1", 95)].map(|(id, address, held)| {
                Follower {
                    id,
                    address: address.to_owned(),
                    appended: held,
                    held,
                    acked_at: Monotonic(Duration::ZERO),
                    behind_since: None,
                    has_caught_up: true,
                    is_full: false,
                }
            });
        assert_eq!(stored_offsets(followers.iter(), true), [10, 95]);
        assert_eq!(stored_offsets(followers.iter(), false), [90, 10, 95]);
    }

    #[test]
    fn a_status_without_an_epoch_start_is_parsed() {
        let older = r#"{"id":0,"address":"10.0.0.1:10911","leads":true,"sync":true,"epoch":3,
            "end":4096,"master":null,"trouble":null,"replicas":[]}"#;
        let status: Status = serde_json::from_str(older).expect("the status is valid");
        assert_eq!((status.epoch, status.epoch_start, status.end), (3, 0, 4096));
    }
}
