//! Reports the lag of a standby site as one finding, and a switch that was interrupted. Performs no I/O.

use std::collections::BTreeSet;

use protocol::replication::{STANDBY_LAG_BYTES, STANDBY_LAG_MS, Standing};

use super::finding::{Finding, Kind};
use super::survey::{Replica, Survey, host_of};

/// The lag from which a standby is reported although all of its replicas are connected, in ms.
const LAG_MS_MAX: u64 = 10_000;

/// The standby of one broker name.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Standby {
    /// The broker name.
    pub broker: String,
    /// The name of the standby's site, unless none of its replicas responds.
    pub site: Option<String>,
    /// The committed bytes that a takeover would lose, or `None` if unknown.
    pub lag_bytes: Option<u64>,
    /// The age of the oldest record that a takeover would lose, in ms, or `None` if unknown.
    pub lag_ms: Option<u64>,
    /// The names of the standby's members that are down, lag or are not whole.
    pub out_of_sync: Vec<String>,
}

impl Standby {
    /// Describes the lag in one line.
    pub fn describe(&self) -> String {
        let bytes = self.lag_bytes.map(|bytes| format!("{} bytes", text::grouped(bytes)));
        let seconds = self.lag_ms.map(|lag_ms| format!("{:.2} s", lag_ms as f64 / 1_000.0));
        let parts = Vec::from_iter(seconds.into_iter().chain(bytes));
        let lag = match parts.join(" and ") {
            lag if lag.is_empty() => "the standby's lag is unknown".to_owned(),
            lag => format!("the standby lags by {lag}"),
        };
        match self.out_of_sync.join(", ") {
            members if members.is_empty() => lag,
            members => format!("{lag} (out of sync: {members})"),
        }
    }

    /// Returns true if the standby needs attention.
    pub fn is_lagging(&self) -> bool {
        !self.out_of_sync.is_empty() || self.lag_bytes.is_none() || self.lag_ms > Some(LAG_MS_MAX)
    }
}

/// Returns true if `member` responds, and is at no other site than its `leader`.
fn is_beside(member: &Replica, leader: &Replica) -> bool {
    member.stats.is_ok() && member.site().is_none_or(|site| leader.site() == Some(site))
}

impl Survey {
    /// Returns the standby of each broker name that has a standby and a working leader.
    pub fn standbys(&self) -> Vec<Standby> {
        let mut standbys = Vec::new();
        for broker in self.known.brokers.keys() {
            let mut members = self.replicas_of(broker);
            members.retain(|replica| self.is_standby(replica));
            let leader = self.working_leader(broker).filter(|_| !members.is_empty());
            let Some(leader) = leader else { continue };
            let number = |name| leader.stat(name).and_then(|text| text.parse().ok());
            let lagging = members.iter().filter(|member| self.is_lagging_standby(member));
            // The leader measures the longest log of all learners.
            let number = |name| {
                number(name).filter(|_| !members.iter().any(|member| is_beside(member, leader)))
            };
            standbys.push(Standby {
                broker: broker.clone(),
                site: members.iter().find_map(|member| member.site()).map(str::to_owned),
                lag_bytes: number(STANDBY_LAG_BYTES),
                lag_ms: number(STANDBY_LAG_MS),
                out_of_sync: lagging.map(|member| member.label().to_owned()).collect(),
            });
        }
        standbys
    }

    /// Returns true if `replica` is a learner in a group that has sites.
    pub fn is_standby(&self, replica: &Replica) -> bool {
        replica.standing == Some(Standing::Learner)
            && self.replicas_of(&replica.broker).iter().any(|member| member.site().is_some())
    }

    /// Returns true if `replica` is a standby that is down, lags or is not whole.
    pub(super) fn is_lagging_standby(&self, replica: &Replica) -> bool {
        if !self.is_standby(replica) {
            return false;
        }
        let leader = self.working_leader(&replica.broker).and_then(|leader| leader.status.as_ref());
        let is_in_sync = replica
            .status
            .as_ref()
            .zip(leader)
            .is_some_and(|(own, leader)| own.defect.is_none() && leader.is_in_sync(own.id));
        !is_in_sync
    }

    fn working_leader(&self, broker: &str) -> Option<&Replica> {
        let mut leaders =
            self.replicas_of(broker).into_iter().filter(|replica| replica.is_leader());
        leaders.find(|leader| leader.has_quorum() == Some(true))
    }

    /// Returns the findings about the sites.
    pub(super) fn site_findings(&self) -> Vec<Finding> {
        Vec::from_iter(self.lagging_standby().into_iter().chain(self.incomplete_switch()))
    }

    fn lagging_standby(&self) -> Option<Finding> {
        let mut standbys = self.standbys();
        standbys.retain(Standby::is_lagging);
        let site = standbys.iter().find_map(|standby| standby.site.as_deref()).unwrap_or("standby");
        let details =
            standbys.iter().map(|standby| format!("{}: {}", standby.broker, standby.describe()));
        let detail = Vec::from_iter(details.chain(self.misplaced_members())).join("; ");
        (!detail.is_empty()).then(|| Finding::new(Kind::StandbyLagging, "", site, detail))
    }

    /// Describes the learners outside the standby site, and the replica groups that lack that site.
    fn misplaced_members(&self) -> Vec<String> {
        let has_standby = self.replicas.iter().any(|replica| self.is_standby(replica));
        let mut causes = Vec::new();
        for broker in self.known.brokers.keys().filter(|_| has_standby) {
            let leader = self.working_leader(broker).filter(|leader| leader.member.is_some());
            let Some(leader) = leader else { continue };
            let members = self.replicas_of(broker);
            if members.iter().all(|member| is_beside(member, leader)) {
                causes.push(format!("{broker} has no standby"));
            }
            for member in members.iter().filter(|member| self.is_standby(member)) {
                if is_beside(member, leader) {
                    causes.push(format!(
                        "{broker}: the learner {} is not at the standby site",
                        member.label()
                    ));
                }
            }
        }
        causes
    }

    /// Reports voters at both sites, whose sends depend on the link between the sites.
    fn incomplete_switch(&self) -> Option<Finding> {
        let voters =
            self.replicas.iter().filter(|replica| replica.standing == Some(Standing::Member));
        let sites = BTreeSet::from_iter(voters.filter_map(Replica::site));
        let names = Vec::from_iter(sites).join(" and ");
        let detail = "both sites have voters, so sends can depend on the link between the sites";
        names.contains(" and ").then(|| Finding::new(Kind::SwitchIncomplete, "", &names, detail))
    }

    /// Returns true if the lag of a standby explains `finding`.
    pub(super) fn is_explained_by_standby(&self, finding: &Finding) -> bool {
        let kinds = [Kind::ReplicaOutOfSync, Kind::NamesrvUnreachable];
        if !kinds.contains(&finding.kind) {
            return false;
        }
        let mut lagging = self.replicas.iter().filter(|replica| self.is_lagging_standby(replica));
        lagging.any(|replica| {
            let is_reporter = replica.broker == finding.broker && replica.label() == finding.name;
            is_reporter || finding.namesrv().map(host_of) == Some(host_of(&replica.address))
        })
    }

    /// Returns the fix for a broker name without a leader, if its standby responds.
    pub(super) fn takeover_fix(&self, broker: &str) -> Option<String> {
        let mut members = self.replicas_of(broker).into_iter();
        let site = members.find_map(|member| member.site().filter(|_| self.is_standby(member)))?;
        Some(format!(
            "start the stopped replicas; if the active site is lost, turn it off and run `hotfire \
             cluster switch DIR {site} --accept-loss`"
        ))
    }
}
