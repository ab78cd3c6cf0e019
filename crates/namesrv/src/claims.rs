//! The evidence with which clients [compare the masters](protocol::leader) of several name servers.

use std::collections::BTreeMap;

use protocol::body::BrokerData;
use protocol::leader::{CONFIRMATION_AGE_MAX, Claim, TAKEOVER_STEP_MIN};
use runtime::Monotonic;

use crate::table::{LiveBroker, RouteTable};

impl RouteTable {
    /// Returns the claim of each registered master, by broker name. A replica group without a
    /// registered master has the epoch of its last leader.
    pub(crate) fn claims(&self, now: Monotonic) -> BTreeMap<String, Claim> {
        let mut claims = BTreeMap::new();
        for name in self.brokers.keys() {
            let mut claim = Claim::default();
            claim.epoch = self.epochs.get(name).copied();
            claim.group_log = self.group_logs.get(name).cloned();
            if let Some(master) = self.live_master(name) {
                claim.is_elected = master.is_member;
                claim.pair_log.clone_from(&master.pair_log);
                claim.age_ms = now.since(master.confirmed_at).as_millis() as u64;
            } else if claim.group_log.is_none() {
                continue;
            }
            claims.insert(name.clone(), claim);
        }
        claims
    }

    /// Returns true if another site has taken the log `log_id` over from a leader with this `epoch` and
    /// these `voters`. That lasts only while a voter of the other site is registered, because an
    /// operator may abandon a takeover.
    pub(crate) fn is_taken_over(
        &self,
        name: &str,
        log_id: &str,
        epoch: u64,
        voters: &[i64],
    ) -> bool {
        let Some(last_voters) = self.members.get(name) else { return false };
        let Some(broker) = self.brokers.get(name) else { return false };
        let step = self.epochs.get(name).map_or(0, |last| last.saturating_sub(epoch));
        let is_same_log = self.group_logs.get(name).is_some_and(|last| last == log_id);
        // After an interrupted switch, the sites share some voters.
        let strangers = voters.iter().filter(|id| !last_voters.contains(id)).count();
        let is_other_site = strangers > voters.len() / 2;
        let has_voter = last_voters.iter().any(|id| broker.broker_addrs.contains_key(id));
        is_same_log && step >= TAKEOVER_STEP_MIN && is_other_site && has_voter
    }

    /// Returns true if another name server may know a leader that this table lacks.
    pub(crate) fn may_be_stale(&self, now: Monotonic) -> bool {
        self.brokers.is_empty() || self.brokers.values().any(|broker| !self.is_current(broker, now))
    }

    fn is_current(&self, broker: &BrokerData, now: Monotonic) -> bool {
        let Some(master) = self.live_master(&broker.broker_name) else { return false };
        let is_confirmed = |live: &LiveBroker| now.since(live.confirmed_at) <= CONFIRMATION_AGE_MAX;
        if master.is_member {
            return !master.lacks_quorum && is_confirmed(master);
        }
        if master.pair_log.is_none() {
            return true;
        }
        // Only the slaves can confirm that none of them has been promoted.
        let mut replicas =
            broker.broker_addrs.values().filter_map(|address| self.live.get(address));
        broker.broker_addrs.len() > 1 && replicas.all(is_confirmed)
    }
}
