//! HC2 and HC3: the reaction of a cluster to a device that fails before any other fault.

use super::samples::{ABSENT, Sample, samples, server_faults};
use crate::device::{DETECTION_MS, Device, DeviceFailure};
use crate::history::{CANARY_GROUP, CHECK_MS_MAX};
use crate::invariant::Rule;
use crate::ledger::Entry;
use crate::prelude::*;
use crate::promise::{Broker, Replication};

/// The time limit for detecting a failure, electing a leader, and the timeout of a long poll, in ms.
const REACTION_MS_MAX: u64 = 75_000;
/// The longest time without a success in a cluster that serves, in ms. Single sends can still fail,
/// because the routes also lead to a faulty member.
const GAP_MS_MAX: u64 = 20_000;
/// The time for which responses from before a fault can still arrive, in ms.
const IN_FLIGHT_MS: u64 = 7_000;

/// The time for which a member that led with a slow disk does not regain the leadership, in ms.
const SUSPENDED_MS: u64 = 600_000;

pub(super) const SINGLE: Rule = Rule(&SINGLE_CLAIM, check_single_failures);
pub(super) const SHARED: Rule = Rule(&SHARED_CLAIM, check_shared_load);

const SINGLE_CLAIM: Claim = Claim {
    id: "HC3",
    sentence: "Within 75 s, the cluster check reports one failing device, and a replica group serves \
               with a healthy leader.",
    source: "a hung disk returns no error, so a cluster can look healthy while it serves no client",
    limits: "Applies until the first other fault of a server, unless that fault is the loss of one \
             member after a check without findings. A pair with a faulty slave only has to \
             deliver. With ASYNC_FLUSH, a slow disk requires neither a finding nor a new leader.",
};

const SHARED_CLAIM: Claim = Claim {
    id: "HC2",
    sentence: "A load that slows the disks of all replicas causes no election, and a moderate load \
               causes neither a finding nor an outage.",
    source: "if a slow follower accepts the leadership, the leadership circles under load",
    limits: "Applies until the first other fault of a server.",
};

/// The time in which a device was the only problem of a cluster with a canary.
struct Episode<'a> {
    failure: &'a DeviceFailure,
    name: &'a str,
    broker: &'a Broker,
    /// Whether the device's broker was the master or leader at first.
    is_on_leader: bool,
    /// The time of the repair, or of the first other fault.
    to_ms: u64,
    /// The time of the first other fault, which may be after the repair.
    other_fault_ms: u64,
    samples: Vec<Sample<'a>>,
}

/// Returns true if `entry` records `failure`, instead of another fault in the same millisecond.
fn has_caused(failure: &DeviceFailure, entry: &Entry) -> bool {
    match entry.fault {
        Fault::Clock { .. } => [failure.from_ms, failure.to_ms].contains(&entry.at_ms),
        Fault::Network { ref what, .. } => *what == format!("{:?}", failure.device),
        Fault::NoSpace => false,
        _ => entry.at_ms == failure.from_ms && entry.ends_ms() >= failure.to_ms,
    }
}

fn episodes<'a>(world: &World<'a>) -> Vec<Episode<'a>> {
    let failures = &world.ledger.device_failures;
    let is_of_device = |entry: &Entry| failures.iter().any(|failure| has_caused(failure, entry));
    let mut episodes = Vec::new();
    for failure in failures {
        let overlaps = failures
            .iter()
            .filter(|other| !std::ptr::eq(*other, failure) && other.to_ms > failure.from_ms);
        let others = server_faults(world).into_iter().filter(|entry| !is_of_device(entry));
        let ends = others.map(|entry| entry.at_ms).chain(overlaps.map(|other| other.from_ms));
        let other_fault_ms = ends.fold(u64::MAX, u64::min);
        let to_ms = other_fault_ms.min(failure.to_ms);
        let has_node =
            |broker: &Broker| broker.copies.iter().any(|replica| replica.node == failure.node);
        let Some((name, broker)) = world.cluster.iter().find(|(_, broker)| has_node(broker)) else {
            continue;
        };
        let mut samples = samples(world);
        samples.retain(|sample| {
            let has_canary =
                sample.report.canary.as_ref().is_some_and(|canary| canary.broker == *name);
            has_canary && failure.from_ms <= sample.from_ms && sample.to_ms < to_ms
        });
        let is_on_leader = broker.served_by(failure.from_ms, world.ledger).node == failure.node;
        episodes.push(Episode {
            failure,
            name,
            broker,
            is_on_leader,
            to_ms,
            other_fault_ms,
            samples,
        });
    }
    episodes
}

impl Episode<'_> {
    fn is_group(&self) -> bool {
        self.broker.replication == Replication::Raft
    }

    /// Returns the kinds of finding that report the device, or no kind if the failure may be harmless.
    fn expected_kinds(&self) -> Vec<&'static str> {
        let or_absent = |kind: &'static str| [&[kind], ABSENT].concat();
        match self.failure.device {
            // A member whose role change waits for the disk may not respond.
            Device::HungDisk if self.is_group() => or_absent("disk-stalled"),
            Device::HungDisk => vec!["disk-stalled"],
            Device::SlowDisk if self.broker.copies[0].flush == Flush::Sync => vec!["disk-slow"],
            Device::NamesrvLinks => or_absent("namesrv-unreachable"),
            Device::ClientPort => or_absent("peer-unreachable"),
            Device::PeerLink => vec!["peer-unreachable"],
            Device::NamesrvPort => vec!["namesrv-unreachable"],
            _ => Vec::new(),
        }
    }

    fn requires_handover(&self) -> bool {
        self.is_group()
            && self.is_on_leader
            && self.failure.device != Device::NamesrvPort
            && !self.expected_kinds().is_empty()
    }

    fn requires_acknowledgements(&self) -> bool {
        self.is_group()
            || matches!(
                self.failure.device,
                Device::BusyLogs | Device::NamesrvPort | Device::BucketPermission
            )
    }

    fn check_service(&self, sample: &Sample<'_>, found: &mut Found) {
        let Some(canary) = &sample.report.canary else { return };
        let is_recent = |at_ms: u64| at_ms + GAP_MS_MAX >= sample.from_ms;
        if self.requires_acknowledgements() {
            found.check(is_recent(canary.acknowledged_ms), [sample.index], || {
                self.describe("sends fail")
            });
        }
        if self.requires_acknowledgements() || !self.is_on_leader {
            found.check(is_recent(canary.delivered_ms), [sample.index], || {
                self.describe("no message is delivered")
            });
        }
    }

    /// Checks that a group without findings has survived the loss of a member that ended the episode.
    fn check_lost_member(&self, world: &World<'_>, found: &mut Found) {
        let is_healthy = self.samples.last().is_some_and(|last| last.report.has_healthy_servers());
        let mut faults = server_faults(world);
        faults.retain(|entry| (self.to_ms..self.failure.to_ms).contains(&entry.at_ms));
        let [loss] = faults[..] else { return };
        let is_detectable = loss.at_ms >= self.failure.from_ms + DETECTION_MS;
        if !(self.is_group() && is_healthy && is_detectable && loss.fault == Fault::PowerLoss) {
            return;
        }
        for sample in samples(world) {
            if let Some(canary) = &sample.report.canary
                && (loss.at_ms + REACTION_MS_MAX..self.failure.to_ms).contains(&sample.to_ms)
            {
                let served_ms = canary.acknowledged_ms.min(canary.delivered_ms);
                found.check(served_ms > loss.at_ms + IN_FLIGHT_MS, [sample.index], || {
                    self.describe("a group without findings stopped with the loss of one member")
                });
            }
        }
    }

    /// Checks that the leadership does not return to a slow disk. Such a disk can look fast without
    /// a leader's load, so the simulated repair is no evidence for the group.
    fn check_slow_leader_stays_follower(&self, world: &World<'_>, found: &mut Found) {
        let is_reported =
            |sample: &Sample<'_>| sample.reports(self.name, |finding| finding.kind == "disk-slow");
        if self.failure.device != Device::SlowDisk || !self.is_group() || !self.is_on_leader {
            return;
        }
        let Some(sample) = self.samples.iter().find(|sample| is_reported(sample)) else { return };
        let period = sample.to_ms..self.other_fault_ms.min(self.failure.from_ms + SUSPENDED_MS);
        let has_returned = self.broker.leads(world.ledger).any(|(entry, replica, _)| {
            replica.node == self.failure.node && period.contains(&entry.at_ms)
        });
        found.check(!has_returned, [sample.index], || self.describe("the leadership returned"));
    }

    fn describe(&self, problem: &str) -> String {
        let role = if self.is_on_leader { "leader" } else { "follower" };
        format!("with {:?} on the {role} {}, {problem}", self.failure.device, self.failure.node)
    }
}

fn check_single_failures(model: &Model<'_>, found: &mut Found) {
    for episode in episodes(model).iter().filter(|episode| !episode.failure.device.is_shared()) {
        let kinds = episode.expected_kinds();
        let mut is_reported = kinds.is_empty();
        let has_namesrv =
            episode.failure.device != Device::NamesrvPort || model.ledger.namesrv_hosts.len() > 1;
        episode.check_lost_member(model, found);
        episode.check_slow_leader_stays_follower(model, found);
        for sample in &episode.samples {
            found.check(sample.to_ms + 1 < sample.from_ms + CHECK_MS_MAX, [sample.index], || {
                episode.describe("the check hung")
            });
            is_reported |= match sample.report.error {
                Some(_) => !has_namesrv,
                None => sample.reports(episode.name, |finding| kinds.contains(&finding.kind)),
            };
            if sample.from_ms < episode.failure.from_ms + REACTION_MS_MAX {
                continue;
            }
            found.check(is_reported, [sample.index], || {
                episode.describe("no check reported the device")
            });
            episode.check_service(sample, found);
            if episode.requires_handover() {
                let leader = episode.broker.served_by(sample.to_ms, model.ledger);
                found.check(leader.node != episode.failure.node, [sample.index], || {
                    episode.describe("no healthy member has become the leader")
                });
            }
        }
    }
}

fn check_shared_load(model: &Model<'_>, found: &mut Found) {
    for episode in episodes(model).iter().filter(|episode| episode.failure.device.is_shared()) {
        for sample in &episode.samples {
            let period = episode.failure.from_ms..=sample.to_ms;
            let has_election =
                episode.broker.leads(model.ledger).any(|(entry, ..)| period.contains(&entry.at_ms));
            found.check(!has_election, [sample.index], || episode.describe("the leader changed"));
            if episode.failure.device == Device::BusyLogs {
                let is_reported = !sample.report.has_healthy_servers()
                    || sample.reports(episode.name, |finding| {
                        finding.name == CANARY_GROUP && finding.kind != "group-differs"
                    });
                found.check(!is_reported, [sample.index], || episode.describe("the check failed"));
                episode.check_service(sample, found);
            }
        }
    }
}
