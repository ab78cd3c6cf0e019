//! Attaches the findings that are only symptoms to the finding that explains them. Performs no I/O.

use super::finding::{Finding, Kind};
use super::survey::{Replica, Survey, host_of};

/// A finding that needs a remedy, and the findings that the same remedy ends.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Incident {
    /// The finding whose fix applies.
    pub cause: Finding,
    /// The findings that `cause` explains. Their own fixes may be useless or harmful.
    pub symptoms: Vec<Finding>,
}

impl Incident {
    /// Returns the cause, and then its symptoms.
    pub fn findings(&self) -> impl Iterator<Item = &Finding> {
        std::iter::once(&self.cause).chain(&self.symptoms)
    }
}

impl Finding {
    /// Returns true if this symptom needs its own fix in addition to that of its `cause`, as each broker
    /// on a dead host does.
    pub fn has_fix_beside(&self, cause: &Finding) -> bool {
        cause.kind == Kind::ReplicaOutOfSync && self.kind == cause.kind && self.fix != cause.fix
    }
}

impl Survey {
    /// Groups the `findings` of a check of this survey, with the errors first. Each finding is in exactly
    /// one incident.
    pub fn incidents(&self, findings: &[Finding]) -> Vec<Incident> {
        let mut findings = findings.to_vec();
        findings.sort_by_key(depth);
        let mut incidents = Vec::<Incident>::new();
        // Only the first incidents can have symptoms, and a cluster can have thousands of findings.
        let mut causes = 0;
        for finding in findings {
            let explains = |incident: &&mut Incident| self.explains(&incident.cause, &finding);
            match incidents[..causes].iter_mut().find(explains) {
                Some(incident) => incident.symptoms.push(finding),
                None => {
                    causes += usize::from(depth(&finding) < NO_CAUSE);
                    incidents.push(Incident { cause: finding, symptoms: Vec::new() });
                }
            }
        }
        incidents.sort_by(|one, other| one.cause.cmp(&other.cause));
        incidents
    }

    fn explains(&self, cause: &Finding, other: &Finding) -> bool {
        let is_same_broker = cause.broker == other.broker;
        if is_same_broker && other.kind == Kind::SendsFailing {
            return stops_sends(cause);
        }
        match cause.kind {
            // The topics of a stopped broker have no route, and creating them elsewhere would not help.
            Kind::BrokerMissing => {
                other.kind == Kind::TopicMissing
                    || is_same_broker && other.kind == Kind::MessagesWithheld
            }
            Kind::TierConflict => {
                cause.needs_restore()
                    && is_same_broker
                    && matches!(other.kind, Kind::BrokerNotJoined | Kind::LostTail)
            }
            Kind::DiskStalled | Kind::DiskFull => {
                is_same_broker && cause.name == other.name && self.is_lag(other)
            }
            Kind::ReplicaOutOfSync => self.dead_host(cause).is_some_and(|host| {
                self.dead_host(other) == Some(host) || other.namesrv().map(host_of) == Some(host)
            }),
            Kind::NamesrvUnreachable => other.namesrv() == Some(&cause.name),
            _ => cause.is_of_same_client(other),
        }
    }

    /// Returns true if `finding` reports a follower that is out of sync, and has no fix of its own.
    fn is_lag(&self, finding: &Finding) -> bool {
        let generic = Finding::new(Kind::ReplicaOutOfSync, &finding.broker, &finding.name, "");
        let is_leader = self.replica_of(finding).is_some_and(Replica::is_leader);
        finding.kind == generic.kind && finding.fix == generic.fix && !is_leader
    }

    /// Returns the replica that `finding` reports as out of sync.
    fn replica_of(&self, finding: &Finding) -> Option<&Replica> {
        self.replicas.iter().find(|replica| {
            finding.kind == Kind::ReplicaOutOfSync
                && replica.broker == finding.broker
                && replica.label() == finding.name
        })
    }

    /// Returns the host of the replica that `finding` reports as down, if no replica there responds.
    fn dead_host(&self, finding: &Finding) -> Option<&str> {
        let host = host_of(&self.replica_of(finding)?.address);
        let mut on_host = self.replicas.iter().filter(|replica| host_of(&replica.address) == host);
        on_host.all(Replica::is_down).then_some(host)
    }
}

/// Returns true if the broker of `finding` rejects sends because of it.
fn stops_sends(finding: &Finding) -> bool {
    finding.needs_restore()
        || matches!(
            finding.kind,
            Kind::BrokerMissing | Kind::DiskFull | Kind::DiskStalled | Kind::DecommissionPending
        )
}

/// The [`depth`] of a finding that explains no other finding.
const NO_CAUSE: u8 = 3;

/// Returns a number that is never lower for a symptom than for its cause.
fn depth(finding: &Finding) -> u8 {
    match finding.kind {
        Kind::TierConflict | Kind::DiskStalled | Kind::DiskFull => 0,
        Kind::ReplicaOutOfSync | Kind::BrokerMissing | Kind::DecommissionPending => 1,
        Kind::NamesrvUnreachable if finding.broker.is_empty() => 2,
        kind if kind.is_mistake_of_client() => 2,
        _ => NO_CAUSE,
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::super::known::KnownBroker;
    use super::*;

    fn replica(name: &str, address: &str, is_running: bool) -> Replica {
        let broker = KnownBroker { name: name.to_owned(), ..KnownBroker::default() };
        let stopped = Replica::unregistered(&broker, address);
        if is_running { Replica { stats: Ok(BTreeMap::new()), ..stopped } } else { stopped }
    }

    /// Returns the kind of each cause, and the number of its symptoms.
    fn summarize(replicas: Vec<Replica>, findings: &[Finding]) -> Vec<(Kind, usize)> {
        let incidents = Survey { replicas, ..Survey::default() }.incidents(findings);
        incidents.iter().map(|incident| (incident.cause.kind, incident.symptoms.len())).collect()
    }

    #[test]
    fn a_dead_host_is_one_incident_unless_a_replica_runs_there() {
        let unregistered = "the replica fails to register with dead:9876";
        let findings = [
            Finding::new(Kind::ReplicaOutOfSync, "a", "dead:1", "down"),
            Finding::new(Kind::ReplicaOutOfSync, "b", "dead:2", "down"),
            Finding::new(Kind::NamesrvUnreachable, "", "dead:9876", "no response"),
            Finding::new(Kind::NamesrvUnreachable, "a", "live:1", unregistered),
        ];
        let mut replicas = vec![replica("a", "dead:1", false), replica("b", "dead:2", false)];
        assert_eq!(summarize(replicas.clone(), &findings), [(Kind::ReplicaOutOfSync, 3)]);
        replicas.push(replica("c", "dead:3", true));
        assert_eq!(
            summarize(replicas, &findings),
            [
                (Kind::ReplicaOutOfSync, 0),
                (Kind::ReplicaOutOfSync, 0),
                (Kind::NamesrvUnreachable, 1)
            ]
        );
    }

    #[test]
    fn a_client_that_fails_on_several_brokers_is_one_incident() {
        let findings = [("a", "shop"), ("b", "shop"), ("b", "bank")].map(|(broker, account)| {
            let fix = "correct the key".to_owned();
            Finding { fix, ..Finding::new(Kind::ClientDenied, broker, account, "denied") }
        });
        let expected = [(Kind::ClientDenied, 1), (Kind::ClientDenied, 0)];
        assert_eq!(summarize(Vec::new(), &findings), expected);
    }

    #[test]
    fn a_store_that_needs_a_restore_explains_only_its_own_broker() {
        let fix = "run `hotfire store restore --take-over`".to_owned();
        let findings = [
            Finding::new(Kind::BrokerNotJoined, "a", "a", "no user topic"),
            Finding::new(Kind::BrokerNotJoined, "b", "b", "no user topic"),
            Finding { fix, ..Finding::new(Kind::TierConflict, "a", "n0", "the store is new") },
            Finding::new(Kind::TierConflict, "b", "n0", "the leader is fenced"),
            Finding::new(Kind::LostTail, "a", "n0", "the log was replaced"),
        ];
        assert_eq!(
            summarize(Vec::new(), &findings),
            [(Kind::BrokerNotJoined, 0), (Kind::TierConflict, 2), (Kind::TierConflict, 0)]
        );
    }

    #[test]
    fn a_full_disk_explains_only_the_lag_of_its_own_replica() {
        let findings = [
            Finding::new(Kind::ReplicaOutOfSync, "a", "n1", "lags"),
            Finding::new(Kind::ReplicaOutOfSync, "a", "n2", "lags"),
            Finding::new(Kind::DiskFull, "a", "n1", "no space"),
        ];
        let expected = [(Kind::ReplicaOutOfSync, 0), (Kind::DiskFull, 1)];
        assert_eq!(summarize(Vec::new(), &findings), expected);
        let outside = Finding { fix: "add the replica".to_owned(), ..findings[0].clone() };
        let expected = [(Kind::ReplicaOutOfSync, 0), (Kind::DiskFull, 0)];
        assert_eq!(summarize(Vec::new(), &[outside, findings[2].clone()]), expected);
    }
}
