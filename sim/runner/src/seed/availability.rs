//! Checks that a replica group serves requests whenever a quorum of its replicas is healthy.
//!
//! The liveness check after the heal misses an outage that the heal ends, such as a group waiting
//! for a replica that it does not need.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use invariants::ledger::{Entry, Fault, Ledger};
use invariants::promise::{Broker, Flush, Replica};

/// How long a group with a healthy quorum may be without a leader, in ms. This allows for several
/// elections.
const OUTAGE_MS_MAX: u64 = 45_000;
/// How long a new group must have served before every replica is assumed to have caught up, in ms.
const CATCH_UP_MS: u64 = 4_000;

/// When a broker was last seen leading with a quorum, in ms of true time, or 0 if never.
#[derive(Clone, Default)]
pub(crate) struct LastServed(Arc<AtomicU64>);

impl LastServed {
    pub(crate) fn set(&self, now_ms: u64) {
        self.0.store(now_ms, Ordering::Relaxed);
    }

    pub(crate) fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// When a group was first and last seen to serve, in ms of true time.
#[derive(Clone, Copy)]
pub(crate) struct Served {
    pub(crate) first_ms: u64,
    pub(crate) last_ms: u64,
}

/// Returns a description of the outage if `group` has been unavailable for too long, although a
/// quorum of its replicas was healthy and no new fault was injected.
pub(crate) fn outage(
    group: &Broker,
    served: Served,
    ledger: &Ledger,
    now_ms: u64,
) -> Option<String> {
    let from_ms = now_ms.checked_sub(OUTAGE_MS_MAX).filter(|from_ms| served.last_ms < *from_ms)?;
    let (mut running, mut voters) = (0, Vec::new());
    for member in &group.copies {
        let faults = || ledger.of(&member.node).filter(|entry| is_fault(entry, ledger));
        let is_too_early = |entry: &Entry| entry.at_ms < served.first_ms + CATCH_UP_MS;
        let is_unsettled =
            |entry: &Entry| entry.at_ms > from_ms || is_unpredictable(entry, from_ms);
        if faults().any(is_unsettled) {
            return None;
        }
        let is_step = |it: &&Entry| it.fault.ends() || it.fault == Fault::Started;
        let mut earlier = ledger.of(&member.node).filter(|it| it.at_ms <= from_ms);
        let was_down = earlier.rfind(is_step).is_some_and(|step| step.fault.ends());
        if was_down || faults().any(|it| it.ends_ms() > from_ms) {
            continue;
        }
        running += 1;
        let had_early_fault =
            ledger.entries().iter().any(|it| is_fault(it, ledger) && is_too_early(it));
        if !had_early_fault && !faults().any(|entry| may_lose_data(entry, member)) {
            voters.push(member.node.as_str());
        }
    }
    // Either site can be active, so both need a majority.
    let second = ledger.sites().map_or(&[][..], |sites| &sites.second);
    let has_majority = |is_second: bool| {
        let site = group.copies.iter().filter(|it| second.contains(&it.node) == is_second);
        let size = site.clone().count();
        size == 0 || site.filter(|it| voters.contains(&it.node.as_str())).count() > size / 2
    };
    let has_quorum = running == group.copies.len() || has_majority(false) && has_majority(true);
    has_quorum.then(|| {
        let seconds = (now_ms - served.last_ms) / 1_000;
        format!("no leader for {seconds} s, although {running} replicas are healthy ({voters:?} lost no data)")
    })
}

/// Returns false for fault log entries that only record a startup, a role change or a deletion.
fn is_fault(entry: &Entry, ledger: &Ledger) -> bool {
    let is_restart = |it: &Entry| it.fault == Fault::Started && it.at_ms == entry.at_ms;
    match entry.fault {
        Fault::Started
        | Fault::RoleChanged
        | Fault::Leads { .. }
        | Fault::SteppedDown { .. }
        | Fault::Deleted(_) => false,
        Fault::Stopped => !ledger.of(&entry.node).any(is_restart),
        _ => true,
    }
}

/// Returns true for a fault whose effect on the group after `from_ms` is more complex than one
/// absent replica.
fn is_unpredictable(entry: &Entry, from_ms: u64) -> bool {
    match &entry.fault {
        Fault::Network { what, .. } if what.starts_with("Removed") => true,
        Fault::Network { what, .. } => entry.ends_ms() > from_ms && !what.contains("Partition"),
        Fault::Stall { .. } => entry.ends_ms() > from_ms,
        fault => fault.is_disk_error() || fault.damage().is_some() || *fault == Fault::NoSpace,
    }
}

/// Returns true if the fault may have made the replica lose messages that it confirmed, so that it
/// cannot vote.
fn may_lose_data(entry: &Entry, member: &Replica) -> bool {
    match entry.fault {
        Fault::DiskLost => true,
        Fault::PowerLoss => member.flush == Flush::Async,
        Fault::ProcessKill => member.commit_ms.is_some(),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use invariants::promise::{Checks, Replication};

    use super::*;

    /// Returns whether an outage from 20 s to `now_ms` is a violation, after `a` lost power permanently and
    /// `b` restarted after `fault`.
    fn is_violation(fault: Fault, now_ms: u64) -> bool {
        let member = |node: &str| Replica {
            node: node.into(),
            flush: Flush::Async,
            horizon_ms: 0,
            commit_ms: None,
        };
        let copies = ["a", "b", "c"].map(member).to_vec();
        let group = Broker { replication: Replication::Raft, copies, checks: Checks::default() };
        let mut ledger = Ledger::new();
        ledger.append(15_000, "a", Fault::PowerLoss);
        ledger.append(20_000, "b", fault);
        ledger.append(21_000, "b", Fault::Started);
        outage(&group, Served { first_ms: 1_000, last_ms: 20_000 }, &ledger, now_ms).is_some()
    }

    #[test]
    fn a_process_crash_excuses_a_short_outage_and_a_power_loss_a_long_one() {
        assert!(!is_violation(Fault::ProcessKill, 20_999 + OUTAGE_MS_MAX));
        assert!(is_violation(Fault::ProcessKill, 21_000 + OUTAGE_MS_MAX));
        assert!(!is_violation(Fault::PowerLoss, 200_000));
    }
}
