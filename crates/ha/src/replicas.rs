//! Who holds how much, and what that means for what is acknowledged.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use runtime::{Clock, Monotonic};
use serde::{Deserialize, Serialize};
use store::Store;

use crate::election::{Election, Member};

/// A slave counts from the moment on when so little was missing.
const NEAR_LEN: u64 = 1 << 20;

/// What is known of one slave.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Replica {
    /// Its broker id.
    pub id: i64,
    /// Where clients reach it.
    pub address: String,
    /// The end of what it has appended.
    pub appended: u64,
    /// The end of what it holds as its flush mode says.
    pub held: u64,
    /// The bytes it lacks.
    pub behind_bytes: u64,
    /// For how long it has lacked some, in ms.
    pub behind_ms: u64,
    /// When it was heard last, in ms before now.
    pub silent_ms: u64,
    /// Whether a message waits for it.
    pub in_sync: bool,
}

/// What a member says of itself and of those that follow it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Status {
    /// Its broker id.
    pub id: i64,
    /// Where clients reach it.
    pub address: String,
    /// Whether it takes messages.
    pub leads: bool,
    /// Whether a message waits for a slave.
    pub sync: bool,
    /// The number of the newest epoch that its log reaches; 0 if the log was never replicated.
    pub epoch: u64,
    /// Where that epoch begins; 0 from a broker that does not say.
    #[serde(default)]
    pub epoch_start: u64,
    /// Where its log ends.
    pub end: u64,
    /// Of a slave: the address of its master for slaves, and whether it is connected to it.
    pub master: Option<(String, bool)>,
    /// Why it does not follow, if so.
    pub trouble: Option<String>,
    /// Of a master: those that follow it.
    pub replicas: Vec<Replica>,
    /// Where the members elect their leader: the others.
    #[serde(default)]
    pub members: Vec<Member>,
    /// And this one's number among them, counted from 1.
    #[serde(default)]
    pub number: Option<u64>,
}

impl Status {
    /// What a broker says of its copies, out of its answer to GET_BROKER_HA_STATUS.
    ///
    /// # Errors
    /// The answer cannot be read, or it comes from RocketMQ, which says something else.
    pub fn read(body: &[u8]) -> Result<Self, String> {
        let body: serde_json::Value =
            serde_json::from_slice(body).map_err(|error| error.to_string())?;
        let status = body.get("hotfire").cloned().ok_or("it is no hotfire broker")?;
        serde_json::from_value(status).map_err(|error| error.to_string())
    }
}

struct Follower {
    id: i64,
    address: String,
    appended: u64,
    held: u64,
    heard: Monotonic,
    /// Since when it lacks something.
    behind_since: Option<Monotonic>,
    was_near: bool,
}

/// The slaves of a master.
pub(crate) struct Replicas {
    store: Store,
    clock: Clock,
    /// How many copies a message waits for, the master's own among them; `None`: for no other.
    wanted: Option<usize>,
    /// A slave that lacks more does not count.
    behind_max: u64,
    /// Neither does one that was not heard for so long.
    silence_max: Duration,
    followers: Mutex<BTreeMap<u64, Follower>>,
    /// The end of what enough slaves have said that they hold.
    copied: AtomicU64,
    /// Of an elected leader: who elects.
    election: Option<Election>,
    /// Its round, where its epoch begins, and since when; `None` until it leads.
    lead: Mutex<Option<Lead>>,
}

/// What an elected leader leads.
#[derive(Clone, Copy)]
struct Lead {
    round: u64,
    start: u64,
    since: Monotonic,
    /// Whether a majority holds all that was written before.
    is_settled: bool,
}

impl Replicas {
    pub(crate) fn new(
        store: Store,
        clock: Clock,
        wanted: Option<usize>,
        (behind_max, silence_max): (u64, Duration),
        election: Option<Election>,
    ) -> Self {
        Self {
            election,
            lead: Mutex::default(),
            store,
            clock,
            wanted,
            behind_max,
            silence_max,
            followers: Mutex::default(),
            copied: AtomicU64::new(0),
        }
    }

    fn followers(&self) -> MutexGuard<'_, BTreeMap<u64, Follower>> {
        self.followers.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// This member leads `round`; its epoch begins at `start`. Who followed it in an earlier round has to
    /// come again: what it confirmed then says nothing of this one.
    pub(crate) fn lead(&self, round: u64, start: u64) {
        let since = self.clock.monotonic();
        self.followers().clear();
        *self.lead_now() = Some(Lead { round, start, since, is_settled: false });
    }

    fn lead_now(&self) -> MutexGuard<'_, Option<Lead>> {
        self.lead.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The round that this member leads, if it was elected.
    pub(crate) fn leads(&self) -> Option<u64> {
        self.lead_now().map(|lead| lead.round)
    }

    /// Whether a majority holds all that was written before that round.
    pub(crate) fn is_settled(&self) -> bool {
        self.lead_now().is_some_and(|lead| lead.is_settled)
    }

    /// How many copies a message waits for, this one among them; `None`: for no other.
    fn wanted(&self) -> Option<usize> {
        self.election.as_ref().map(Election::majority).or(self.wanted)
    }

    /// Whether what this follower says counts.
    fn counts(&self, follower: &Follower) -> bool {
        let votes = |election: &Election| election.votes(follower.id as u64);
        self.election.as_ref().is_none_or(votes)
    }

    /// Whether a round has begun that this member does not lead.
    pub(crate) fn is_deposed(&self) -> bool {
        let election = self.election.as_ref();
        election.is_some_and(|election| Some(election.leader().0) != self.leads())
    }

    /// Whether enough members follow for messages to be acknowledged, or may soon: it leads only just.
    pub(crate) fn has_majority(&self) -> bool {
        let (Some(wanted), Some(lead)) = (self.wanted(), *self.lead_now()) else { return true };
        let now = self.clock.monotonic();
        let is_heard = |heard: Monotonic| now.since(heard) <= self.silence_max;
        let followers = self.followers();
        let there = followers.values().filter(|it| is_heard(it.heard) && self.counts(it)).count();
        there + 1 >= wanted || is_heard(lead.since)
    }

    /// A slave was welcomed; it holds what is before `end`.
    pub(crate) fn join(&self, connection: u64, id: i64, address: &str, end: u64) {
        let heard = self.clock.monotonic();
        let mut followers = self.followers();
        // The same one over an older connection, of which nobody has heard that it is gone.
        followers.retain(|_, follower| follower.address != address);
        followers.insert(
            connection,
            Follower {
                id,
                address: address.to_owned(),
                appended: end,
                // What is durable of it is not known yet.
                held: 0,
                heard,
                behind_since: Some(heard),
                was_near: false,
            },
        );
    }

    /// A slave is gone.
    pub(crate) fn leave(&self, connection: u64) {
        self.followers().remove(&connection);
        self.agree();
    }

    /// A slave holds so much; false when it was replaced by a later connection.
    pub(crate) fn ack(&self, connection: u64, (appended, held): (u64, u64)) -> bool {
        let end = self.store.appended().reached();
        {
            let mut followers = self.followers();
            let Some(follower) = followers.get_mut(&connection) else { return false };
            if appended > end || held > appended {
                // It holds what nobody has: its word counts for nothing.
                followers.remove(&connection);
                return false;
            }
            let now = self.clock.monotonic();
            (follower.appended, follower.held, follower.heard) = (appended, held, now);
            follower.was_near |= end - appended <= NEAR_LEN;
            follower.behind_since = match appended < end {
                true => follower.behind_since.or(Some(now)),
                false => None,
            };
        }
        self.agree();
        true
    }

    fn is_in_sync(&self, follower: &Follower, now: Monotonic) -> bool {
        let behind = self.store.appended().reached().saturating_sub(follower.appended);
        follower.was_near
            && behind <= self.behind_max
            && now.since(follower.heard) <= self.silence_max
    }

    /// Raises what is agreed as far as the slaves' words and this copy allow.
    pub(crate) fn agree(&self) {
        let others = match self.wanted() {
            Some(wanted) if wanted > 1 || self.election.is_some() => wanted - 1,
            _ => return self.store.agree(u64::MAX),
        };
        let now = self.clock.monotonic();
        let (mut held, in_sync) = {
            let followers = self.followers();
            let followers = followers.values().filter(|it| self.counts(it));
            let held: Vec<u64> = followers.clone().map(|follower| follower.held).collect();
            let in_sync = followers.filter(|it| self.is_in_sync(it, now)).count();
            (held, in_sync)
        };
        held.sort_unstable_by(|one, other| other.cmp(one));
        let copied = match others.checked_sub(1) {
            Some(last) => held.get(last).copied().unwrap_or(0),
            // The only member that is left.
            None => self.store.held().reached(),
        };
        // Before anything is agreed: who sees that also sees whether it is copied.
        self.copied.fetch_max(copied, Ordering::AcqRel);
        if self.election.is_some() {
            // What was written before this leader's epoch counts once a majority has reached that: another
            // one with a newer epoch might win the next election without it. And nothing counts that was
            // heard after a later round had begun.
            let lead = *self.lead_now();
            if lead.is_some_and(|lead| copied >= lead.start) && !self.is_deposed() {
                if let Some(lead) = self.lead_now().as_mut() {
                    lead.is_settled = true;
                }
                runtime::always!(
                    copied <= self.store.appended().reached(),
                    "the commit point {copied} is beyond the leader's log"
                );
                self.store.agree(copied);
            }
            return;
        }
        self.store.agree(if in_sync < others { u64::MAX } else { copied });
    }

    /// Whether enough other copies hold what ends at `end`. Always, when a message waits for none, and where
    /// members elect: nothing is agreed there without them.
    pub(crate) fn hold(&self, end: u64) -> bool {
        self.wanted.is_none()
            || self.election.is_some()
            || end <= self.copied.load(Ordering::Acquire)
    }

    /// Those that follow.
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
            silent_ms: ms(it.heard),
            in_sync: self.is_in_sync(it, now),
        };
        followers.values().map(replica).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_status_of_a_broker_that_does_not_say_where_its_epoch_begins_is_understood() {
        let older = r#"{"id":0,"address":"10.0.0.1:10911","leads":true,"sync":true,"epoch":3,
            "end":4096,"master":null,"trouble":null,"replicas":[]}"#;
        let status: Status = serde_json::from_str(older).expect("it is a status");
        assert_eq!((status.epoch, status.epoch_start, status.end), (3, 0, 4096));
    }
}
