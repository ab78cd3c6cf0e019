//! Finds missing brokers, failing replicas and risky placements in a survey. Performs no I/O.

use std::collections::BTreeMap;

use protocol::replication::Standing;

use super::finding::{Finding, Kind};
use super::known::KnownBroker;
use super::survey::{Replica, Survey, host_of};

/// The time without election messages after which the link between two running members is blocked.
const PEER_SILENCE_MAX_MS: u64 = 5_000;

/// A replica group refuses a removal that would leave fewer voters.
const VOTERS_MIN: usize = 3;

impl Survey {
    /// Returns the problems of availability and placement, with the errors first.
    pub fn findings(&self) -> Vec<Finding> {
        let mut findings = Vec::new();
        for broker in self.known.brokers.values() {
            let replicas = self.replicas_of(&broker.name);
            let leader = replicas.iter().copied().find(|it| it.is_leader());
            let missing = missing(broker, leader).map(|it| with_promotion(it, &replicas));
            findings.extend(missing.map(|finding| match self.takeover_fix(&broker.name) {
                Some(fix) => Finding { fix, ..finding },
                None => finding,
            }));
            findings.extend(replicas.iter().filter_map(|replica| {
                deposed(broker, replica, &replicas)
                    .or_else(|| out_of_sync(replica, leader, &replicas))
            }));
            let mut linked = replicas.clone();
            linked.retain(|replica| !self.is_lagging_standby(replica));
            findings.extend(blocked_peers(&linked));
            findings.extend(quorum_in_one_zone(&broker.name, &replicas));
        }
        for address in &self.known.unreachable_namesrvs {
            let detail = "the name server does not respond";
            findings.push(Finding::new(Kind::NamesrvUnreachable, "", address, detail));
        }
        findings.extend(self.replicas.iter().filter_map(full_disk));
        findings.extend(self.replicas.iter().filter_map(failing_tier));
        findings.extend(reported_once(&self.replicas));
        findings.extend(uneven_leaders(&self.replicas));
        findings.retain(|finding| !self.is_explained_by_standby(finding));
        findings.extend(self.site_findings());
        findings.sort();
        findings
    }
}

fn missing(broker: &KnownBroker, leader: Option<&Replica>) -> Option<Finding> {
    let name = &broker.name;
    let finding = |detail: &str| Finding::new(Kind::BrokerMissing, name, name, detail);
    if broker.addresses.is_empty() {
        let fix =
            format!("start the broker, or run `hotfire broker forget {name}` if it is retired");
        return Some(Finding { fix, ..finding("no replica is registered") });
    }
    let Some(leader) = leader else { return Some(finding("no leader is registered")) };
    match (&leader.stats, &leader.status) {
        (Err(error), _) => leader.is_down().then(|| finding(&error.to_string())),
        (_, Some(status)) if !status.leads => {
            Some(finding("the registered leader has stepped down"))
        }
        (_, Some(status)) if leader.member.is_some() => status.trouble.as_deref().map(finding),
        _ => leader.stat("storePoisoned").map(finding),
    }
}

/// Adds the command that promotes one of `replicas` to the finding of a pair without a master.
fn with_promotion(finding: Finding, replicas: &[&Replica]) -> Finding {
    let Some(slave) = slave_to_promote(replicas) else { return finding };
    let fix = format!(
        "start the master, or make sure that no master is running and run `hotfire replica promote \
         {} --replica {}`",
        slave.broker, slave.address
    );
    Finding { fix, ..finding }
}

/// Returns the slave with the longest log, or a whole slave that can fetch that log when it is promoted.
/// Returns `None` in a replica group, and if a master responds.
fn slave_to_promote<'a>(replicas: &[&'a Replica]) -> Option<&'a Replica> {
    let running = replicas.iter().filter_map(|it| Some((*it, it.status.as_ref()?)));
    if running.clone().any(|(_, status)| status.leads || status.number.is_some()) {
        return None;
    }
    let (longest, newest) = running.clone().max_by_key(|(_, it)| (it.epoch, it.end))?;
    let first = longest.stat("commitLogMinOffset").and_then(|text| text.parse().ok());
    let can_fetch =
        running.filter(|(_, it)| it.epoch == newest.epoch && it.end >= first.unwrap_or(newest.end));
    let best = can_fetch.max_by_key(|(_, it)| (it.defect.is_none(), it.epoch, it.end));
    Some(best.map_or(longest, |(replica, _)| replica))
}

/// Reports a former leader that only stale name servers list. Its peers know only its address for
/// elections, so the host identifies it.
fn deposed(broker: &KnownBroker, replica: &Replica, replicas: &[&Replica]) -> Option<Finding> {
    let prefix = format!("{}:", host(replica));
    if replica.id.is_some() || !broker.rivals.iter().any(|rival| rival.starts_with(&prefix)) {
        return None;
    }
    let detail = "the replica is a former leader, and is partitioned or down";
    let fix = format!("repair the host's network, {}", unregistered_fix(replica, replicas));
    Some(Finding {
        fix,
        ..Finding::new(Kind::ReplicaOutOfSync, &broker.name, replica.label(), detail)
    })
}

/// Reports the problem of one of a broker's `replicas`, unless [`missing`] reports it.
fn out_of_sync(
    replica: &Replica,
    leader: Option<&Replica>,
    replicas: &[&Replica],
) -> Option<Finding> {
    let broker = &replica.broker;
    let finding =
        |detail: &str| Finding::new(Kind::ReplicaOutOfSync, broker, replica.label(), detail);
    if replica.id.is_none() {
        return Some(Finding {
            fix: unregistered_fix(replica, replicas),
            ..finding("the replica is not registered, so it is down or draining")
        });
    }
    if let Err(error) = &replica.stats {
        return (replica.is_down() && !replica.is_leader()).then(|| finding(&error.to_string()));
    }
    if leader.is_some_and(|leader| replica.is_stranded_under(leader)) {
        let fix = "stop RocketMQ on that host, and start a hotfire slave with an empty store";
        let detail = "the slave is RocketMQ, which cannot replicate from hotfire";
        return Some(Finding { fix: fix.to_owned(), ..finding(detail) });
    }
    let status = replica.status.as_ref()?;
    // A replica outside the group blames the members, which ignore its connections.
    let group = leader.and_then(|it| it.status.as_ref()).filter(|it| it.leads);
    if let (Some(group), Some(number)) = (group, status.number)
        && group.number != Some(number)
        && group.members.iter().all(|it| it.id != number)
    {
        let fix = format!(
            "stop the replica, or run `hotfire replica add {broker} {}-HOST:PORT`",
            replica.label()
        );
        return Some(Finding { fix, ..finding("the replica is not a member of the group") });
    }
    let error = status.trouble.as_deref().filter(|_| replica.role() != "leader");
    // A partitioned member proposes `accept-loss`, because it cannot know that the others have a leader.
    if error.is_some_and(|cause| cause.contains("accept-loss"))
        && leader.and_then(Replica::has_quorum) == Some(true)
    {
        return Some(finding("the replica cannot reach its leader, which has a quorum"));
    }
    if let Some(cause) = error.or(status.defect.as_deref()) {
        return Some(finding(cause));
    }
    if replica.is_leader() {
        let lacks_slave = status.sync && replica.member.is_none() && replicas.len() == 1;
        return lacks_slave.then(|| finding("the synchronous master has no slave"));
    }
    let leader = leader?.status.as_ref().filter(|it| it.leads && !it.is_in_sync(status.id))?;
    Some(match leader.replicas.iter().find(|it| it.id == status.id) {
        Some(it) => finding(&format!("the replica lags by {} bytes", it.behind_bytes)),
        None => finding("the replica is not connected to its leader"),
    })
}

/// Returns the fix for a replica that is down, with commands that its group accepts.
fn unregistered_fix(replica: &Replica, replicas: &[&Replica]) -> String {
    let broker = &replica.broker;
    let is_voter = |replica: &Replica| matches!(replica.standing, None | Some(Standing::Member));
    let voters = replicas.iter().filter(|other| is_voter(other)).count();
    let removal = match &replica.member {
        Some(member) if is_voter(replica) && voters <= VOTERS_MIN => {
            let (host, port) = replica.address.rsplit_once(':').unwrap_or(("OLD_HOST", "PORT"));
            let host = host.trim_matches(['[', ']']);
            return format!(
                "start the replica, or replace it with `hotfire cluster replace-host DIR {host} \
                 NEW_HOST` (manual setup: `hotfire replica add {broker} {member}-NEW_HOST:{port}`)"
            );
        }
        Some(member) => format!("replica remove {broker} {member}"),
        None => format!("broker forget {broker} --slaves"),
    };
    format!("start the replica, or run `hotfire {removal}` if it is retired")
}

/// Reports the members that receive nothing from another running member. Such a group works until its
/// leader fails.
fn blocked_peers(replicas: &[&Replica]) -> Vec<Finding> {
    let is_settled = |replica: &&Replica| {
        let uptime_ms = replica.stat("uptimeMillis").and_then(|text| text.parse().ok());
        uptime_ms > Some(PEER_SILENCE_MAX_MS)
    };
    let settled = replicas.iter().copied().filter(is_settled);
    let running =
        Vec::from_iter(settled.filter_map(|replica| Some((replica, replica.status.as_ref()?))));
    let mut findings = Vec::new();
    for (replica, status) in &running {
        for peer in status
            .members
            .iter()
            .filter(|peer| peer.silent_ms.is_none_or(|ms| ms > PEER_SILENCE_MAX_MS))
        {
            if let Some((sender, _)) =
                running.iter().find(|(_, other)| other.number == Some(peer.id))
            {
                let detail = format!(
                    "the member receives no election messages from {}, which is running",
                    sender.label()
                );
                findings.push(Finding::new(
                    Kind::PeerUnreachable,
                    &replica.broker,
                    replica.label(),
                    detail,
                ));
            }
        }
    }
    findings
}

fn full_disk(replica: &Replica) -> Option<Finding> {
    let cause = replica.stat("diskFull")?;
    let finding = Finding::new(Kind::DiskFull, &replica.broker, replica.label(), cause);
    Some(Finding { fix: replica.stat("diskFullFix").map_or(finding.fix, str::to_owned), ..finding })
}

fn failing_tier(replica: &Replica) -> Option<Finding> {
    let cause = replica.stat("tierError")?;
    Some(Finding::new(Kind::TierFailing, &replica.broker, replica.label(), cause))
}

/// Returns the findings that the `replicas` report. A client retries on each replica, so only one report
/// of its failures is kept for a broker name, preferably the leader's.
fn reported_once(replicas: &[Replica]) -> Vec<Finding> {
    let (leaders, followers): (Vec<_>, Vec<_>) =
        replicas.iter().partition(|replica| replica.is_leader());
    let mut findings: Vec<Finding> = Vec::new();
    for finding in leaders.into_iter().chain(followers).flat_map(reported) {
        let is_same =
            |kept: &Finding| kept.broker == finding.broker && kept.is_of_same_client(&finding);
        if !findings.iter().any(is_same) {
            findings.push(finding);
        }
    }
    findings
}

/// Returns the findings that a replica reports about itself in its runtime statistics.
pub(super) fn reported(replica: &Replica) -> impl Iterator<Item = Finding> {
    replica.stats.iter().flat_map(|stats| reported_in(stats, &replica.broker, replica.label()))
}

/// Returns the findings in the runtime statistics of the replica `label` of `broker`.
pub(crate) fn reported_in(
    stats: &BTreeMap<String, String>,
    broker: &str,
    label: &str,
) -> impl Iterator<Item = Finding> {
    let field = |index: usize, name: &str| {
        let value = stats.get(&format!("finding.{index}.{name}"))?;
        Some(value.as_str()).filter(|value| !value.is_empty())
    };
    let kinds = (0..).map_while(move |index| Some((index, field(index, "kind")?)));
    kinds.filter_map(move |(index, kind)| {
        let kind = Kind::from_name(kind)?;
        let name = field(index, "name").unwrap_or(label);
        let finding = Finding::new(kind, broker, name, field(index, "detail")?);
        Some(Finding { fix: field(index, "fix").map_or(finding.fix, str::to_owned), ..finding })
    })
}

fn is_voter(replica: &Replica) -> bool {
    replica.member.is_some() && replica.standing.is_none_or(|it| it == Standing::Member)
}

fn host(replica: &Replica) -> &str {
    host_of(&replica.address)
}

fn quorum_in_one_zone(broker: &str, replicas: &[&Replica]) -> Option<Finding> {
    let voters: Vec<_> = replicas.iter().filter(|it| is_voter(it)).collect();
    let mut zones: BTreeMap<&str, usize> = BTreeMap::new();
    for voter in voters.iter().filter(|it| it.stats.is_ok()) {
        *zones.entry(voter.zone().unwrap_or(host(voter))).or_default() += 1;
    }
    let (zone, count) = zones.into_iter().find(|(_, count)| *count > voters.len() / 2)?;
    let detail = format!("{count} of {} voters share this zone or host", voters.len());
    Some(Finding::new(Kind::QuorumInOneZone, broker, zone, detail))
}

fn uneven_leaders(replicas: &[Replica]) -> Option<Finding> {
    let mut hosts: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for voter in replicas.iter().filter(|it| is_voter(it) && it.stats.is_ok()) {
        hosts.entry(host(voter)).or_default().extend(voter.is_leader().then_some(&*voter.broker));
    }
    let (busiest, most) = hosts.iter().max_by_key(|(_, leaders)| leaders.len())?;
    let (other, fewest) = hosts.iter().min_by_key(|(_, leaders)| leaders.len())?;
    let detail = format!("the host has {} leaders, but {other} has {}", most.len(), fewest.len());
    (most.len() >= fewest.len() + 2)
        .then(|| Finding::new(Kind::LeadersUneven, most[0], busiest, detail))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn voter(id: i64, address: &str, zone: &str) -> Replica {
        Replica {
            id: Some(id),
            member: Some(format!("n{id}")),
            stats: Ok([("zoneName".to_owned(), zone.to_owned())].into()),
            ..Replica::unregistered(&KnownBroker::default(), address)
        }
    }

    #[test]
    fn a_quorum_is_located_by_zone_and_otherwise_by_host() {
        let shared = |zones: [&str; 3]| {
            let voters =
                [voter(0, "a:1", zones[0]), voter(1, "a:2", zones[1]), voter(2, "b:1", zones[2])];
            quorum_in_one_zone("g", &voters.each_ref()).map(|it| it.name)
        };
        assert_eq!(shared(["", "", ""]).as_deref(), Some("a"));
        assert_eq!(shared(["x", "y", "y"]).as_deref(), Some("y"));
        assert_eq!(shared(["x", "y", "z"]), None);
    }

    #[test]
    fn a_full_disk_is_an_error() {
        let with_cause = |id, cause: &str| Replica {
            stats: Ok([("diskFull".to_owned(), cause.to_owned())].into()),
            ..voter(id, "a:1", "")
        };
        let replicas = vec![with_cause(0, ""), with_cause(1, "no space")];
        let findings = Survey { replicas, ..Survey::default() }.findings();
        assert_eq!(findings, [Finding::new(Kind::DiskFull, "", "n1", "no space")]);
        assert!(findings[0].kind.is_error());
    }

    #[test]
    fn each_mistake_of_a_client_is_reported_once_with_the_count_of_the_leader() {
        let with_denials = |id: i64, count: &str| {
            let mut stats = BTreeMap::new();
            for (index, fix) in ["replace the key", "grant the permission"].into_iter().enumerate()
            {
                let fields =
                    [("kind", "client-denied"), ("name", "shop"), ("detail", count), ("fix", fix)];
                stats
                    .extend(fields.map(|(name, value)| {
                        (format!("finding.{index}.{name}"), value.to_owned())
                    }));
            }
            Replica { stats: Ok(stats), ..voter(id, "a:1", "") }
        };
        let replicas = vec![with_denials(1, "10"), with_denials(0, "5000"), with_denials(2, "12")];
        let findings = Survey { replicas, ..Survey::default() }.findings();
        let reports =
            Vec::from_iter(findings.iter().map(|finding| (&*finding.detail, &*finding.fix)));
        assert_eq!(reports, [("5000", "grant the permission"), ("5000", "replace the key")]);
    }

    #[test]
    fn a_failing_tier_is_a_warning() {
        let stats = Ok([("tierError".to_owned(), "access denied".to_owned())].into());
        let replicas = vec![Replica { stats, ..voter(0, "a:1", "") }];
        let findings = Survey { replicas, ..Survey::default() }.findings();
        assert_eq!(findings, [Finding::new(Kind::TierFailing, "", "n0", "access denied")]);
        assert!(!findings[0].kind.is_error());
    }

    #[test]
    fn leaders_are_uneven_from_a_difference_of_two() {
        let voters = [voter(1, "b:1", ""), voter(0, "a:1", ""), voter(0, "a:2", "")];
        assert_eq!(uneven_leaders(&voters[..2]), None);
        assert_eq!(uneven_leaders(&voters).map(|it| it.name).as_deref(), Some("a"));
    }
}
