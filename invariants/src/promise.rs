//! The durability guarantee: decides whether a broker must still have a message, given the faults
//! that were injected on its replicas.
//!
//! This module contains the rules for the replication modes. [`fate()`] determines the state of a
//! message on one replica, and [`owes`] combines the results for all replicas:
//!
//! | Mode, outcome | The message must exist | A loss is excused if |
//! |---|---|---|
//! | standalone | while the only replica keeps it | |
//! | asynchronous master, `OK` | while the serving replica keeps it | a replica that lacks it becomes the master |
//! | synchronous master, read by a client | as for an asynchronous master, because a slave may have been absent | |
//! | synchronous master, `OK` | while one of the replicas that had it keeps it | as many replicas as had to acknowledge it may have lost it; or, under `ASYNC_FLUSH`, a master lost it unflushed and could not reach a slave when it restarted |
//! | raft, `OK` | while a majority keeps it | more than a minority may have lost it |
//! | any, `WEAK` or `WAIT=false` | as for an asynchronous master | |
//! | any, `UNKNOWN` | never | |
//! | any, `REJECTED` | it must not exist | |
//!
//! A leadership change never excuses a message that a raft group or a synchronous pair
//! acknowledged. Split brain excuses it only if the old master had another slave to acknowledge it
//! with.
//!
//! A synchronous master may either repair or report corruption of its log, so corruption on the
//! serving replica excuses a loss. A raft group repairs corruption from its other replicas. Once
//! retention has deleted a message on one replica, no replica has to keep it.

use std::collections::BTreeMap;

use crate::fate::{committed_fate, fate_since};
use crate::ledger::{Entry, Fault, Ledger};
use crate::outcome::Class;

pub use crate::fate::{Fate, Flush, Replica, Said, commit_horizon_ms, fate, horizon_ms};

/// The minimum time that a restarted synchronous master waits for an unreachable slave, in ms. The
/// documented wait is 5 s; the margin allows for clock drift.
const SLAVE_WAIT_MS_MIN: u64 = 4_500;

/// The time within which an undisturbed slave replicates a message, in ms.
const REPLICATION_MS_MAX: u64 = 900;

/// The replication mode of a broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Replication {
    /// A standalone broker with a single replica.
    Alone,
    /// `ASYNC_MASTER`: a response waits only for the master.
    AsyncMaster,
    /// `SYNC_MASTER`: an `OK` response waits until `in_sync` replicas have the message.
    SyncMaster {
        /// The number of replicas that must have the message, including the master.
        in_sync: usize,
    },
    /// A replica group with an elected leader. An `OK` response waits for a majority.
    Raft,
}

/// A broker as clients see it: one broker name that is served by one or more replicas.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Broker {
    /// The replication mode.
    pub replication: Replication,
    /// The replicas, of which there is at least one. The first is the master or leader until the
    /// fault log records a change.
    pub copies: Vec<Replica>,
    /// The broker's transaction check settings.
    pub checks: Checks,
}

/// The settings that control when a broker sends transaction checks for pending half messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Checks {
    /// `transactionTimeOut`: the time from storing a half message to its first check, in ms.
    pub timeout_ms: u64,
    /// `transactionCheckInterval`: the time between two checks, in ms.
    pub interval_ms: u64,
    /// `transactionCheckMax`: the maximum number of checks per half message.
    pub max: u32,
    /// The age at which a half message is set aside because its segment is about to expire, in ms.
    pub age_ms_max: u64,
}

impl Default for Checks {
    fn default() -> Self {
        Self { timeout_ms: 6_000, interval_ms: 60_000, max: 15, age_ms_max: 71 * 3_600_000 }
    }
}

impl Broker {
    /// Returns a standalone broker with a single replica.
    pub fn alone(copy: Replica) -> Self {
        Self { replication: Replication::Alone, copies: vec![copy], checks: Checks::default() }
    }

    /// Returns the replica that was the master or leader at `at_ms` of true time.
    pub fn served_by<'a>(&'a self, at_ms: u64, ledger: &Ledger) -> &'a Replica {
        let first = &self.copies[0];
        if self.copies.len() == 1 {
            return first;
        }
        let leads = self.leads(ledger).take_while(|(entry, ..)| entry.at_ms <= at_ms);
        leads.last().map_or(first, |(_, copy, _)| copy)
    }

    /// Returns each leadership change: its fault log entry, the new leader, and the end of that
    /// leader's log.
    fn leads<'a, 'l>(
        &'a self,
        ledger: &'l Ledger,
    ) -> impl Iterator<Item = (&'l Entry, &'a Replica, u64)> {
        ledger.entries().iter().filter_map(|entry| {
            let Fault::Leads { held_to } = entry.fault else { return None };
            let copy = self.copies.iter().find(|copy| copy.node == entry.node)?;
            Some((entry, copy, held_to))
        })
    }
}

/// The brokers of a run, by broker name.
pub type Cluster = BTreeMap<String, Broker>;

/// The requirement that the durability guarantee places on a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Owed {
    /// The message must exist.
    Must,
    /// The message may or may not exist.
    May(Excuse),
    /// The message must not exist, and must never have existed.
    MustNot,
}

impl Owed {
    /// Returns true if the message must exist.
    pub fn is_must(self) -> bool {
        self == Owed::Must
    }
}

/// The reason why the loss of a message is not a violation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Excuse {
    /// The outcome was `UNKNOWN`, so the broker gave no guarantee.
    Unknown,
    /// The fault log entry with this index may have caused the loss.
    Fault(usize),
}

/// Returns what the durability guarantee of `broker` requires for a message with the response
/// `said`, after all faults in the fault log.
pub fn owes(said: &Said, broker: &Broker, ledger: &Ledger) -> Owed {
    let excuse = match (said.class, broker.replication) {
        (Class::Unknown, _) => return Owed::May(Excuse::Unknown),
        (Class::Rejected, _) => return Owed::MustNot,
        // Reads are excluded here, because a master without an in-sync slave exposes data that only
        // it has.
        (Class::Ok, Replication::SyncMaster { in_sync }) if said.waits && !said.shown => {
            let server = broker.served_by(u64::MAX, ledger);
            let here = committed_fate(said, server, ledger).excuse();
            let is_damage = |index: &usize| ledger.entries()[*index].fault.damage().is_some();
            here.filter(is_damage)
                .or_else(|| lost_by(in_sync, said, broker, ledger))
                .or_else(|| lost_on_master_restart(said, broker, ledger))
                .or_else(|| lost_by_isolated_promotion(in_sync, said, broker, ledger))
                .or_else(|| {
                    // Without the promoted slave, an old master needs a spare one to acknowledge.
                    let has_spare = broker.copies.len() > in_sync;
                    Some(find_split_brain(said.at_ms, broker, ledger).filter(|_| has_spare)?.index)
                })
        }
        (Class::Ok, Replication::Raft) if said.waits => {
            let minority = (broker.copies.len() - 1) / 2;
            lost_by(minority + 1, said, broker, ledger)
        }
        (Class::Ok | Class::Weak, _) => lost_by_server(said, broker, ledger)
            .or_else(|| lost_by_deposed_leader(said, broker, ledger)),
    };
    excuse.map_or(Owed::Must, |index| Owed::May(Excuse::Fault(index)))
}

/// Returns the fault log entry at which `count` replicas may have lost a committed message, or at
/// which retention deleted it on any replica.
fn lost_by(count: usize, said: &Said, broker: &Broker, ledger: &Ledger) -> Option<usize> {
    let fates = broker.copies.iter().map(|copy| committed_fate(said, copy, ledger));
    let mut lost: Vec<usize> = fates.filter_map(Fate::excuse).collect();
    lost.sort_unstable();
    let deletes = |entry: &&Entry| match &entry.fault {
        Fault::Deleted(deletion) => {
            entry.at_ms >= said.from_ms && said.address.is_some_and(|at| at.0 < deletion.end)
        }
        _ => false,
    };
    let deletions = broker.copies.iter().filter_map(|copy| ledger.of(&copy.node).find(deletes));
    deletions.map(|entry| entry.index).min().or(lost.get(count - 1).copied())
}

/// Returns the latest election if its loser may still have accepted a message that did not wait for
/// a majority, because it had not noticed the election yet.
fn lost_by_deposed_leader(said: &Said, broker: &Broker, ledger: &Ledger) -> Option<usize> {
    if broker.replication != Replication::Raft || said.shown {
        return None;
    }
    let (lead, leader, _) =
        broker.leads(ledger).take_while(|it| it.0.at_ms <= said.at_ms).last()?;
    let still_leads = |copy: &Replica| {
        let before = ledger.of(&copy.node).take_while(|entry| entry.at_ms < said.from_ms);
        let roles = before.filter_map(|entry| match &entry.fault {
            Fault::Leads { .. } => Some(true),
            Fault::RoleChanged | Fault::SteppedDown { .. } => Some(false),
            fault => fault.ends().then_some(false),
        });
        copy.node != leader.node && roles.last() == Some(true)
    };
    broker.copies.iter().any(still_leads).then_some(lead.index)
}

/// Returns the fault log entry for the documented exception of a synchronous master: under
/// ASYNC_FLUSH it lost the unflushed message, restarted, waited in vain for a slave, and began to
/// lead without the message.
fn lost_on_master_restart(said: &Said, broker: &Broker, ledger: &Ledger) -> Option<usize> {
    let lacks = |held_to: u64| said.address.is_none_or(|address| address.0 >= held_to);
    let mut leads = broker.leads(ledger).filter(|(lead, copy, held_to)| {
        if lead.at_ms <= said.at_ms || !lacks(*held_to) || copy.flush == Flush::Sync {
            return false;
        }
        let Fate::Perhaps(loss) = committed_fate(said, copy, ledger) else { return false };
        let is_restart = |entry: &&Entry| {
            entry.fault == Fault::Started && (loss..lead.index).contains(&entry.index)
        };
        ledger.of(&copy.node).find(is_restart).is_some_and(|restart| {
            // A promoted slave does not wait for the master that it replaces.
            let is_promoted = broker.served_by(lead.at_ms - 1, ledger).node != copy.node;
            (is_promoted || lead.at_ms >= restart.at_ms + SLAVE_WAIT_MS_MIN)
                && was_peer_unreachable(restart.at_ms, lead, broker, ledger)
        })
    });
    leads
        .next()
        .map(|(lead, ..)| lead.index)
        .or_else(|| lost_by_starting_master(said, broker, ledger))
}

/// Applies the exception of [`lost_on_master_restart`] while the master has not reported that it
/// leads. A master accepts messages before that report, which then decides.
fn lost_by_starting_master(said: &Said, broker: &Broker, ledger: &Ledger) -> Option<usize> {
    let master = broker.served_by(u64::MAX, ledger);
    let Fate::Perhaps(loss) = committed_fate(said, master, ledger) else { return None };
    let mut since_loss = ledger.of(&master.node).filter(|entry| entry.index > loss);
    let restart = since_loss.find(|entry| entry.fault == Fault::Started)?;
    let has_reported = since_loss.any(|entry| matches!(entry.fault, Fault::Leads { .. }));
    let now = Entry { index: ledger.entries().len(), ..restart.clone() };
    let waited_in_vain =
        was_peer_unreachable(restart.at_ms + SLAVE_WAIT_MS_MIN, &now, broker, ledger);
    (master.flush == Flush::Async && !has_reported && waited_in_vain).then_some(loss)
}

/// Returns the promotion of a spare slave that lacked the message and could reach no other replica.
/// That exceeds the single failure that synchronous replication tolerates.
fn lost_by_isolated_promotion(
    in_sync: usize,
    said: &Said,
    broker: &Broker,
    ledger: &Ledger,
) -> Option<usize> {
    let mut leads = broker.leads(ledger).filter(|(lead, copy, held_to)| {
        let from_ms = lead.at_ms.saturating_sub(SLAVE_WAIT_MS_MIN);
        let mut others = broker.copies.iter().filter(|other| other.node != copy.node);
        broker.copies.len() > in_sync
            && lead.at_ms > said.at_ms
            && said.address.is_none_or(|address| address.0 >= *held_to)
            && broker.served_by(lead.at_ms - 1, ledger).node != copy.node
            && others.all(|other| was_unreachable(other, from_ms, lead, ledger))
    });
    leads.next().map(|(lead, ..)| lead.index)
}

/// Returns true if the new leader may have been unable to reach another replica at some time between
/// `from_ms` and `lead`, because of a network fault, a stall, or a replica that was down.
fn was_peer_unreachable(from_ms: u64, lead: &Entry, broker: &Broker, ledger: &Ledger) -> bool {
    broker.copies.iter().any(|copy| was_unreachable(copy, from_ms, lead, ledger))
}

fn was_unreachable(copy: &Replica, from_ms: u64, lead: &Entry, ledger: &Ledger) -> bool {
    let before = || ledger.of(&copy.node).take_while(|entry| entry.index < lead.index);
    let is_disconnected = before().any(|entry| {
        matches!(entry.fault, Fault::Network { .. } | Fault::Stall { .. })
            && entry.ends_ms() >= from_ms
    });
    let last_step = before().filter(|it| it.fault.ends() || it.fault == Fault::Started).last();
    // A replica that restarted within the interval was down or recovering until then.
    let was_down = last_step.is_some_and(|step| step.fault.ends() || step.at_ms >= from_ms);
    is_disconnected || copy.node != lead.node && was_down
}

/// Returns the fault log entry that may have removed the message from the serving replica. A new
/// leader that lacks the message excuses its loss. A new leader that has the message must keep it
/// from then on.
fn lost_by_server(said: &Said, broker: &Broker, ledger: &Ledger) -> Option<usize> {
    // A read response may have been in flight for a long time.
    let mut since_ms = if said.shown { said.from_ms } else { said.at_ms };
    let (mut said, mut server) = (*said, broker.served_by(since_ms, ledger));
    let mut held = 0;
    if broker.copies.len() > 1 {
        if let Some(entry) = [said.at_ms, since_ms]
            .into_iter()
            .find_map(|at_ms| find_split_brain(at_ms, broker, ledger))
        {
            return Some(entry.index);
        }
        for (lead, copy, held_to) in broker.leads(ledger) {
            if lead.at_ms <= since_ms {
                continue;
            }
            if said.address.is_some_and(|address| address.0 < held_to) {
                let excuse = fate_since(&said, server, ledger, held).excuse();
                let excuse = excuse.filter(|index| *index < lead.index);
                // The end of a split brain does not show what a restarting master still has.
                if held_to == u64::MAX && copy.node == server.node && excuse.is_some() {
                    continue;
                }
                if let Some(index) = excuse
                    && (led_without_peer_tail(&said, broker, ledger)
                        // A restart does not restore a corrupt record, although the log continues.
                        || ledger.entries()[index].fault.is_log_damage()
                            && (copy.node == server.node
                                || precedes_replication(index, &said, (server, copy), ledger)))
                {
                    return Some(index);
                }
                // The new master's copy is corrupt, and the old master has none to repair it with.
                if excuse.is_some()
                    && let Some(index) = committed_fate(&said, copy, ledger).excuse()
                    && index < lead.index
                    && ledger.entries()[index].fault.is_log_damage()
                {
                    return Some(index);
                }
                if copy.node != server.node && may_have_other_tail(&said, lead, broker, ledger) {
                    return Some(lead.index);
                }
                // The log reaches past the message, but retention may already have deleted it there.
                let deletes = |entry: &&Entry| match &entry.fault {
                    Fault::Deleted(deletion) => said.address.is_some_and(|at| at.0 < deletion.end),
                    _ => false,
                };
                if let Some(deletion) = ledger.of(&copy.node).find(deletes) {
                    return Some(deletion.index);
                }
                (said.from_ms, said.at_ms, since_ms) = (lead.at_ms, lead.at_ms, lead.at_ms);
                (server, held) = (copy, lead.index);
            } else if copy.node != server.node {
                return Some(lead.index);
            } else if said.address.is_some() {
                // The same replica resumed leading without the message, so an earlier fault must
                // explain the loss.
                let excuse = fate_since(&said, server, ledger, held).excuse();
                let excuse = excuse.filter(|index| *index < lead.index);
                // A broker accepts messages before it reports that it leads, so a message that was
                // acknowledged or read after this startup may also have been stored after it.
                let is_start = |it: &&Entry| it.index < lead.index && it.fault == Fault::Started;
                let start = ledger.of(&copy.node).rfind(is_start).unwrap_or(lead);
                if excuse.is_some() || start.at_ms > said.at_ms {
                    return excuse;
                }
            }
        }
    }
    fate_since(&said, server, ledger, held).excuse()
}

/// Returns true if the fault with this index may have occurred before `slave` replicated the message
/// from `master`.
fn precedes_replication(
    index: usize,
    said: &Said,
    (master, slave): (&Replica, &Replica),
    ledger: &Ledger,
) -> bool {
    let at_ms = ledger.entries()[index].at_ms;
    let delays = |entry: &Entry| match entry.fault {
        Fault::Network { .. } | Fault::Stall { .. } => {
            entry.at_ms <= at_ms && entry.ends_ms() + REPLICATION_MS_MAX >= at_ms
        }
        // A slave that was down or has lost its log replicates the message after its restart.
        Fault::Started => entry.node == slave.node && entry.at_ms + REPLICATION_MS_MAX >= at_ms,
        _ => false,
    };
    at_ms <= said.at_ms + REPLICATION_MS_MAX
        || ledger.of(&master.node).chain(ledger.of(&slave.node)).any(delays)
}

/// Returns true if the replica that accepted the message had become leader without a log tail that
/// another replica may have. If both later lose their newer data, that old tail can occupy the
/// message's log offset.
fn led_without_peer_tail(said: &Said, broker: &Broker, ledger: &Ledger) -> bool {
    let Some(address) = said.address else { return false };
    let last = broker.leads(ledger).take_while(|(lead, ..)| lead.at_ms <= said.at_ms).last();
    last.is_some_and(|(lead, _, held_to)| {
        let is_start = |entry: &&Entry| entry.index < lead.index && entry.fault == Fault::Started;
        let started_ms = ledger.of(&lead.node).rfind(is_start).map_or(0, |entry| entry.at_ms);
        address.0 >= held_to && was_peer_unreachable(started_ms, lead, broker, ledger)
    })
}

/// Returns true if the replica that became leader in `lead` may have other data at the message's log
/// offset. That is the case if the previous leader began without this replica's log tail, and this
/// replica has not truncated that tail since: its promotion was its only role change or restart.
fn may_have_other_tail(said: &Said, lead: &Entry, broker: &Broker, ledger: &Ledger) -> bool {
    let previous = broker.leads(ledger).take_while(|(it, ..)| it.at_ms <= said.at_ms).last();
    let Some((previous, ..)) = previous else { return false };
    let is_change = |it: &&Entry| {
        matches!(it.fault, Fault::Stopped | Fault::RoleChanged)
            && (previous.index..lead.index).contains(&it.index)
    };
    broker.replication != Replication::Raft
        && led_without_peer_tail(said, broker, ledger)
        && ledger.of(&lead.node).filter(is_change).count() <= 1
}

/// The interval at which the fault log records a split brain that continues, in ms.
const SPLIT_BRAIN_RECORDED_MS: u64 = 1_000;

/// Returns the fault log entry of a split brain that covers `at_ms`. During a split brain it is
/// unknown which replica sent a response.
fn find_split_brain<'l>(at_ms: u64, broker: &Broker, ledger: &'l Ledger) -> Option<&'l Entry> {
    ledger.entries().iter().find(|entry| match entry.fault {
        Fault::SteppedDown { both_since_ms } => {
            let is_copy = |it: &Entry| broker.copies.iter().any(|copy| copy.node == it.node);
            let is_over = |it: &Entry| match it.fault {
                Fault::Leads { .. } => is_copy(it),
                Fault::SteppedDown { .. } => false,
                _ => it.node == entry.node && (it.fault.ends() || it.fault == Fault::RoleChanged),
            };
            let later = ledger.entries()[entry.index + 1..].iter();
            is_copy(entry)
                && (both_since_ms..=entry.at_ms + SPLIT_BRAIN_RECORDED_MS).contains(&at_ms)
                && later.take_while(|it| it.at_ms < at_ms).all(|it| !is_over(it))
        }
        _ => false,
    })
}

#[cfg(test)]
mod tests {
    use message::PhysicalOffset;

    use super::*;
    use crate::fate::RECORD_LEN_BOUND;
    use crate::ledger::Deletion;

    const H: u64 = 2_000;

    const C: u64 = 300;

    fn copy(node: &str, flush: Flush) -> Replica {
        Replica { node: node.into(), flush, horizon_ms: H, commit_ms: None }
    }

    fn broker(flush: Flush) -> Broker {
        Broker::alone(copy("n", flush))
    }

    fn said(class: Class) -> Said {
        let address = Some(PhysicalOffset(100_000));
        Said { class, ..Said::ok(1_000, 1_010, address) }
    }

    fn after(class: Class, flush: Flush, faults: &[(u64, Fault)]) -> Owed {
        after_on(&broker(flush), class, faults)
    }

    fn pooled() -> Broker {
        Broker::alone(Replica { commit_ms: Some(C), ..copy("n", Flush::Async) })
    }

    fn after_pool(class: Class, faults: &[(u64, Fault)]) -> Owed {
        after_on(&pooled(), class, faults)
    }

    fn after_on(broker: &Broker, class: Class, faults: &[(u64, Fault)]) -> Owed {
        let mut ledger = Ledger::new();
        for (at_ms, fault) in faults {
            ledger.append(*at_ms, "n", fault.clone());
        }
        ledger.append(u64::MAX, "another", Fault::DiskLost);
        owes(&said(class), broker, &ledger)
    }

    fn log() -> String {
        "store/commitlog/00000000000000000000".into()
    }

    const MUST: Owed = Owed::Must;
    const MAY: Owed = Owed::May(Excuse::Fault(0));

    /// Scenario: a delayed message is sent, its broker is killed and restarted, the message is
    /// delivered and read, and then the power fails.
    #[test]
    fn message_stored_long_after_a_startup_has_its_own_flush_horizon() {
        for (lost_ms, is_must) in [(20_000 + H, false), (20_001 + H, true)] {
            let mut ledger = Ledger::new();
            ledger.append(1_005, "n", Fault::ProcessKill);
            ledger.append(1_006, "n", Fault::Started);
            ledger.append(lost_ms, "n", Fault::PowerLoss);
            let seen = Said { at_ms: 20_000, ..said(Class::Ok) };
            assert_eq!(owes(&seen, &broker(Flush::Async), &ledger).is_must(), is_must);
        }
    }

    /// Scenario: a send waits for its master, the master resumes leading and stores the message, a
    /// client reads it, and the power fails before the flush.
    #[test]
    fn read_message_may_have_been_stored_after_the_leader_change() {
        let mut pair = broker(Flush::Async);
        pair.replication = Replication::SyncMaster { in_sync: 2 };
        pair.copies.push(copy("slave", Flush::Async));
        let leads = || Fault::Leads { held_to: 50_000 };
        for (lost_ms, is_must) in [(2_000 + H, false), (2_001 + H, true)] {
            let mut ledger = Ledger::new();
            ledger.append(1_500, "n", leads());
            ledger.append(lost_ms, "n", Fault::PowerLoss);
            ledger.append(lost_ms + 10, "n", Fault::Started);
            ledger.append(lost_ms + 20, "n", leads());
            let seen = Said { at_ms: 2_000, shown: true, ..said(Class::Ok) };
            assert_eq!(owes(&seen, &pair, &ledger).is_must(), is_must);
        }
    }

    /// Scenario:
    ///
    /// 1. Both replicas lose power, and the slave restarts late.
    /// 2. The master leads without the tail that only the slave has, and stores a message in that range.
    /// 3. Both replicas lose power again.
    /// 4. The master recovers the slave's tail, which is longer than its own.
    #[test]
    fn old_tail_of_a_slave_may_replace_a_lost_message() {
        for (slave_is_late, is_must) in [(true, false), (false, true)] {
            let mut pair = broker(Flush::Async);
            pair.replication = Replication::AsyncMaster;
            pair.copies.push(copy("slave", Flush::Async));
            let mut ledger = Ledger::new();
            if slave_is_late {
                ledger.append(500, "slave", Fault::PowerLoss);
            }
            ledger.append(600, "n", Fault::Started);
            ledger.append(900, "n", Fault::Leads { held_to: 100_000 });
            ledger.append(1_200, "n", Fault::PowerLoss);
            ledger.append(1_300, "n", Fault::Started);
            ledger.append(1_400, "n", Fault::Leads { held_to: 200_000 });
            assert_eq!(owes(&said(Class::Weak), &pair, &ledger).is_must(), is_must);
        }
    }

    #[test]
    fn single_fault_table_without_a_pool() {
        use Class::*;
        use Flush::*;
        let late = 1_010 + H + 1;
        for (class, flush, killed, cut_early, cut_late, wiped) in [
            (Ok, Sync, MUST, MUST, MUST, MAY),
            (Ok, Async, MUST, MAY, MUST, MAY),
            (Weak, Sync, MUST, MAY, MAY, MAY),
            (Weak, Async, MUST, MAY, MAY, MAY),
        ] {
            let row = |fault: Fault, at_ms: u64| after(class, flush, &[(at_ms, fault)]);
            assert_eq!(row(Fault::ProcessKill, 1_020), killed, "{class:?} {flush:?}");
            assert_eq!(row(Fault::PowerLoss, 1_010 + H), cut_early, "{class:?} {flush:?}");
            assert_eq!(row(Fault::PowerLoss, late), cut_late, "{class:?} {flush:?}");
            assert_eq!(row(Fault::DiskLost, late), wiped, "{class:?} {flush:?}");
            assert_eq!(row(Fault::DiskLost, 999), MUST, "before it was sent");
            for harmless in [Fault::NoSpace, Fault::Clock { off_by_ms: -9 }, Fault::Started] {
                assert_eq!(row(harmless, 1_020), MUST);
            }
        }
    }

    #[test]
    fn single_fault_table_with_a_pool() {
        for (class, cut_late) in [(Class::Ok, MUST), (Class::Weak, MAY)] {
            let row = |fault: Fault, at_ms: u64| after_pool(class, &[(at_ms, fault)]);
            assert_eq!(row(Fault::ProcessKill, 999), MUST, "before it was sent");
            assert_eq!(row(Fault::ProcessKill, 1_005), MAY, "before it was acknowledged");
            assert_eq!(row(Fault::ProcessKill, 1_010 + C), MAY);
            assert_eq!(row(Fault::ProcessKill, 1_010 + C + 1), MUST);
            assert_eq!(row(Fault::PowerLoss, 1_010 + H + C), MAY);
            assert_eq!(row(Fault::PowerLoss, 1_010 + H + C + 1), cut_late);
            assert_eq!(row(Fault::DiskLost, 90_000), MAY);
            for harmless in [Fault::NoSpace, Fault::Clock { off_by_ms: -9 }, Fault::Started] {
                assert_eq!(row(harmless, 1_020), MUST);
            }
        }
        let paused = [(1_100, Fault::Stall { for_ms: 500 }), (1_700, Fault::ProcessKill)];
        assert_eq!(after_pool(Class::Ok, &paused), Owed::May(Excuse::Fault(1)));
        assert_eq!(after_pool(Class::Ok, &paused[1..]), MUST);
        let failed = [(1_500, Fault::SyncError { path: log() }), (90_000, Fault::PowerLoss)];
        assert_eq!(after_pool(Class::Ok, &failed), Owed::May(Excuse::Fault(1)));
        let failed_then_killed = [failed[0].clone(), (90_000, Fault::ProcessKill)];
        assert_eq!(after_pool(Class::Ok, &failed_then_killed), MUST, "it was committed");
    }

    #[test]
    fn failed_write_loses_only_the_messages_in_the_pool() {
        let failed = Fault::InputOutputError { path: log() };
        for end in [Fault::ProcessKill, Fault::PowerLoss] {
            let faults = |at_ms| [(at_ms, failed.clone()), (90_000, end.clone())];
            assert_eq!(after_pool(Class::Ok, &faults(1_010 + C)), Owed::May(Excuse::Fault(1)));
            assert_eq!(after_pool(Class::Ok, &faults(1_011 + C)), MUST, "it was committed");
            assert_eq!(after(Class::Ok, Flush::Async, &faults(1_010 + C)), MUST, "no pool");
        }
    }

    #[test]
    fn wait_false_has_the_guarantee_of_async_flush() {
        let hasty = Said { waits: false, ..said(Class::Ok) };
        for (at_ms, owed) in [(1_010 + H, MAY), (1_011 + H, MUST)] {
            let mut ledger = Ledger::new();
            ledger.append(at_ms, "n", Fault::PowerLoss);
            assert_eq!(owes(&hasty, &broker(Flush::Sync), &ledger), owed);
            assert_eq!(owes(&hasty, &broker(Flush::Async), &ledger), owed);
        }
    }

    #[test]
    fn unknown_message_may_exist_and_rejected_message_must_not() {
        assert_eq!(after(Class::Unknown, Flush::Sync, &[]), Owed::May(Excuse::Unknown));
        assert_eq!(after(Class::Rejected, Flush::Sync, &[(1_020, Fault::DiskLost)]), Owed::MustNot);
    }

    #[test]
    fn power_loss_before_the_response_excuses_only_async_flush() {
        assert_eq!(after(Class::Ok, Flush::Async, &[(1_005, Fault::PowerLoss)]), MAY);
        assert_eq!(after(Class::Ok, Flush::Sync, &[(1_005, Fault::PowerLoss)]), MUST);
    }

    #[test]
    fn stall_extends_the_horizon_and_a_failed_fsync_removes_it() {
        let cut = 1_010 + H + 500;
        let stalled = [(900, Fault::Stall { for_ms: 600 }), (cut, Fault::PowerLoss)];
        assert_eq!(after(Class::Ok, Flush::Async, &stalled), Owed::May(Excuse::Fault(1)));
        // The broker restarts while its disk is still stalled (scenario `big_messages`, seed
        // 669581).
        let (kill, stall) = ((1_020, Fault::ProcessKill), (1_100, Fault::Stall { for_ms: 900 }));
        let started = [kill, stall, (1_200, Fault::Started), (2_000 + H, Fault::PowerLoss)];
        assert_eq!(after(Class::Ok, Flush::Async, &started), Owed::May(Excuse::Fault(3)));
        let later = (2_001 + H, Fault::PowerLoss);
        let later = [&started[..3], &[later]].concat();
        assert_eq!(after(Class::Ok, Flush::Async, &later), MUST);
        let over = [(300, Fault::Stall { for_ms: 600 }), (cut, Fault::PowerLoss)];
        assert_eq!(after(Class::Ok, Flush::Async, &over), MUST);
        let failed = [(1_500, Fault::SyncError { path: log() }), (90_000, Fault::PowerLoss)];
        assert_eq!(after(Class::Ok, Flush::Async, &failed), Owed::May(Excuse::Fault(1)));
        let evicted = [(1_500, Fault::SyncError { path: log() }), (90_000, Fault::PagesEvicted)];
        assert_eq!(after(Class::Ok, Flush::Async, &evicted), Owed::May(Excuse::Fault(1)));
        assert_eq!(after(Class::Weak, Flush::Sync, &evicted), Owed::May(Excuse::Fault(1)));
        assert_eq!(after(Class::Ok, Flush::Sync, &evicted), MUST);
        assert_eq!(after(Class::Ok, Flush::Async, &evicted[1..]), MUST);
        let (unwritten, started) = (evicted[0].1.clone(), (750, Fault::Started));
        let behind = [(500, unwritten), (90_000, Fault::PagesEvicted)];
        assert_eq!(after(Class::Ok, Flush::Async, &behind), Owed::May(Excuse::Fault(1)));
        assert_eq!(after(Class::Ok, Flush::Sync, &behind), MUST);
        let walked = [behind[0].clone(), started.clone(), behind[1].clone()];
        assert_eq!(after(Class::Ok, Flush::Async, &walked), MUST);
        let evicted_before = [behind[0].clone(), (700, Fault::PagesEvicted)];
        assert_eq!(after(Class::Ok, Flush::Async, &evicted_before), Owed::May(Excuse::Fault(1)));
        assert_eq!(after(Class::Ok, Flush::Async, &evicted_before[1..]), MUST);
        let walked = [behind[0].clone(), (700, Fault::PagesEvicted), started];
        assert_eq!(after(Class::Ok, Flush::Async, &walked), MUST);
        let elsewhere = Fault::SyncError { path: "config/topics.json".into() };
        let other = [(1_500, elsewhere), (90_000, Fault::PowerLoss)];
        assert_eq!(after(Class::Ok, Flush::Async, &other), MUST);
    }

    #[test]
    fn corruption_excuses_the_affected_record_and_later_records() {
        let rot = |offset| [(1_500, Fault::BitRot { path: log(), offset, len: 1 })];
        assert_eq!(after(Class::Ok, Flush::Sync, &rot(100_050)), MAY);
        assert_eq!(after(Class::Ok, Flush::Sync, &rot(7)), MAY);
        assert_eq!(after(Class::Ok, Flush::Sync, &rot(100_000 + RECORD_LEN_BOUND)), MUST);
        let misdirected = Fault::Misdirected { path: log(), offset: 4_096, len: 4_096 };
        assert_eq!(after(Class::Ok, Flush::Sync, &[(1_500, misdirected)]), MAY);
        let path = "consumequeue/t/0/00000000000000000000".into();
        let queue = Fault::BitRot { path, offset: 0, len: 1 };
        assert_eq!(after(Class::Ok, Flush::Sync, &[(1_500, queue)]), MUST);
    }

    #[test]
    fn corruption_after_the_end_of_a_record_does_not_excuse_it() {
        let short = Said { len_max: Some(700), ..said(Class::Ok) };
        for (offset, expected) in [(100_699, MAY), (100_700, MUST)] {
            let mut ledger = Ledger::new();
            ledger.append(1_500, "n", Fault::BitRot { path: log(), offset, len: 1 });
            assert_eq!(owes(&short, &broker(Flush::Sync), &ledger), expected);
        }
    }

    #[test]
    fn corruption_affects_later_appends_until_a_recovery_scans_it() {
        let rot = |offset| (500, Fault::BitRot { path: log(), offset, len: 1 });
        let misdirected = |offset| (500, Fault::Misdirected { path: log(), offset, len: 4_096 });
        let after = |faults: &[(u64, Fault)]| after(Class::Ok, Flush::Sync, faults);
        let (killed, started) = ((600, Fault::ProcessKill), (700, Fault::Started));
        let later = (90_000, Fault::ProcessKill);
        assert_eq!(
            after(&[rot(7), later.clone()]),
            MAY,
            "recovery truncates it with the earlier corruption"
        );
        assert_eq!(
            after(&[rot(100_000 + RECORD_LEN_BOUND), later.clone()]),
            MUST,
            "the corruption is after it"
        );
        assert_eq!(
            after(&[rot(7), started.clone()]),
            MAY,
            "that startup began before the corruption"
        );
        assert_eq!(
            after(&[rot(7), killed.clone(), started.clone(), later]),
            MUST,
            "a recovery scanned the corruption"
        );
        assert_eq!(after(&[rot(7), killed.clone(), (1_500, Fault::Started)]), MAY, "sent before");
        let cut = (600, Fault::PowerLoss);
        assert_eq!(after(&[misdirected(4_096), killed, started.clone()]), MAY, "the cache hid it");
        assert_eq!(
            after(&[misdirected(4_096), cut, started]),
            MUST,
            "the recovery read the device"
        );
    }

    fn deletion(end: u64) -> Deletion {
        Deletion {
            base: 0,
            end,
            newest_ms: Some(1),
            at_ms: 1_500,
            kept_ms: 1,
            used_percent: 0,
            forcible_percent: 85,
            older_left: false,
            was_last: false,
        }
    }

    #[test]
    fn retention_excuses_only_messages_below_the_segment_end() {
        let deleted = |end| [(1_500, Fault::Deleted(deletion(end)))];
        assert_eq!(after(Class::Ok, Flush::Sync, &deleted(100_001)), MAY);
        assert_eq!(after(Class::Ok, Flush::Sync, &deleted(100_000)), MUST);
        assert_eq!(after(Class::Rejected, Flush::Sync, &deleted(100_001)), Owed::MustNot);
    }

    #[test]
    fn dead_process_does_not_flush() {
        let taken = |faults: &[(u64, Fault)], lost_ms| {
            let mut ledger = Ledger::default();
            for (at_ms, fault) in faults {
                ledger.append(*at_ms, "n", fault.clone());
            }
            ledger.append(lost_ms, "n", Fault::PowerLoss);
            !owes(&said(Class::Ok), &broker(Flush::Async), &ledger).is_must()
        };
        let killed = (1_010 + H - 1, Fault::ProcessKill);
        let late = (1_010 + H + 1, Fault::ProcessKill);
        let started = (90_000, Fault::Started);
        assert!(taken(std::slice::from_ref(&killed), 80_000), "dead when it was due");
        assert!(!taken(&[late], 80_000), "it was due before");
        assert!(taken(&[killed.clone(), started.clone()], 90_000 + H));
        assert!(!taken(&[killed, started], 90_001 + H), "the next process had time to flush it");
    }

    #[test]
    fn horizon_covers_a_missed_interval_and_the_thorough_flush() {
        assert_eq!(horizon_ms(500, 0, 10_000), 2_000);
        assert_eq!(horizon_ms(500, 4, 10_000), 12_000);
    }

    /// Returns the requirement after `faults` for a message at log offset 100,000 that node `a`
    /// acknowledged at 1,010 ms.
    fn of_copies(
        replication: Replication,
        (class, flush): (Class, Flush),
        nodes: &[&str],
        faults: &[(u64, &str, Fault)],
    ) -> Owed {
        let copies = nodes.iter().map(|node| copy(node, flush)).collect();
        let mut ledger = Ledger::new();
        for (at_ms, node, fault) in faults {
            ledger.append(*at_ms, *node, fault.clone());
        }
        owes(&said(class), &Broker { replication, copies, checks: Checks::default() }, &ledger)
    }

    const YOUNG: u64 = 1_010 + H;

    const OLD: u64 = YOUNG + 1;

    fn may(index: usize) -> Owed {
        Owed::May(Excuse::Fault(index))
    }

    /// Returns the fault with which `node` becomes leader. `holds` is whether its log contains the
    /// message.
    fn leads(at_ms: u64, node: &str, holds: bool) -> (u64, &str, Fault) {
        (at_ms, node, Fault::Leads { held_to: if holds { 100_001 } else { 100_000 } })
    }

    #[test]
    fn asynchronous_master_has_the_guarantee_of_the_serving_replica() {
        let after = |flush, faults: &[(u64, &str, Fault)]| {
            of_copies(Replication::AsyncMaster, (Class::Ok, flush), &["a", "b"], faults)
        };
        let (sync, lazy) = (Flush::Sync, Flush::Async);
        assert_eq!(after(lazy, &[(YOUNG, "a", Fault::ProcessKill)]), MUST);
        assert_eq!(after(sync, &[(YOUNG, "a", Fault::PowerLoss)]), MUST);
        assert_eq!(after(lazy, &[(YOUNG, "a", Fault::PowerLoss)]), may(0));
        assert_eq!(after(lazy, &[(OLD, "a", Fault::PowerLoss)]), MUST);
        assert_eq!(after(lazy, &[(YOUNG, "b", Fault::DiskLost)]), MUST, "it does not serve");
        let lost = (OLD, "a", Fault::DiskLost);
        assert_eq!(after(sync, std::slice::from_ref(&lost)), may(0));
        // After a failover, a message that the new master lacks is lost. Otherwise only the new
        // master must keep it.
        assert_eq!(after(sync, &[leads(OLD, "b", false)]), may(0));
        assert_eq!(after(sync, &[lost.clone(), leads(OLD, "b", false)]), may(1));
        assert_eq!(after(sync, &[lost.clone(), leads(OLD, "b", true)]), MUST);
        let then = |fault| [lost.clone(), leads(OLD, "b", true), (OLD + 1, "b", fault)];
        assert_eq!(after(lazy, &then(Fault::PowerLoss)), may(2));
        assert_eq!(after(sync, &then(Fault::PowerLoss)), MUST);
        assert_eq!(after(sync, &then(Fault::DiskLost)), may(2));
        // The old master returns with an empty disk and fetches everything, or resumes leading
        // without a loss.
        assert_eq!(after(sync, &[lost.clone(), leads(OLD, "a", true)]), MUST);
        assert_eq!(after(sync, &[lost, leads(OLD, "a", false)]), may(0));
        assert_eq!(after(sync, &[leads(OLD, "a", false)]), MUST, "no fault lost it");
    }

    #[test]
    fn synchronous_master_keeps_a_message_until_all_its_replicas_may_have_lost_it() {
        let mode = Replication::SyncMaster { in_sync: 2 };
        let after = |flush, faults: &[(u64, &str, Fault)]| {
            of_copies(mode, (Class::Ok, flush), &["a", "b"], faults)
        };
        let both = |at_ms: u64, one: Fault, other: Fault| [(at_ms, "a", one), (at_ms, "b", other)];
        let (kill, cut, wiped) = (Fault::ProcessKill, Fault::PowerLoss, Fault::DiskLost);
        for flush in [Flush::Sync, Flush::Async] {
            assert_eq!(after(flush, &both(YOUNG, kill.clone(), kill.clone())), MUST);
            assert_eq!(after(flush, &[(YOUNG, "a", cut.clone())]), MUST);
            assert_eq!(after(flush, &[(YOUNG, "a", wiped.clone())]), MUST);
            assert_eq!(after(flush, &[(YOUNG, "b", wiped.clone())]), MUST);
            assert_eq!(after(flush, &both(OLD, wiped.clone(), wiped.clone())), may(1));
            assert_eq!(after(flush, &both(OLD, cut.clone(), cut.clone())), MUST);
            assert_eq!(after(flush, &both(OLD, wiped.clone(), cut.clone())), MUST);
            assert_eq!(after(flush, &[(OLD, "a", wiped.clone()), leads(OLD, "b", true)]), MUST);
        }
        // A power loss on both replicas can lose the message only under async flush.
        for (flush, owed) in [(Flush::Sync, MUST), (Flush::Async, may(1))] {
            assert_eq!(after(flush, &both(YOUNG, cut.clone(), cut.clone())), owed);
            assert_eq!(after(flush, &both(YOUNG, wiped.clone(), cut.clone())), owed);
        }
        // Corruption may be either repaired or reported, so a repair is not guaranteed.
        let rot = Fault::BitRot { path: log(), offset: 100_050, len: 1 };
        assert_eq!(after(Flush::Sync, &[(OLD, "a", rot.clone())]), may(0));
        assert_eq!(after(Flush::Sync, &[(OLD, "b", rot)]), MUST, "it does not serve");
        // The master restarts without the message. It must fetch it from the slave, unless the
        // slave is unreachable.
        let back =
            [(YOUNG, "a", cut.clone()), (OLD, "a", Fault::Started), leads(OLD + 5_000, "a", false)];
        assert_eq!(after(Flush::Async, &back), MUST);
        for apart in [Fault::Network { what: "cut".into(), for_ms: 99 }, kill.clone()] {
            let mut back = back.to_vec();
            back.insert(0, (YOUNG, "b", apart));
            assert_eq!(after(Flush::Async, &back), may(3));
        }
        // With three replicas, any two may be the ones that acknowledged the message.
        let three = |faults: &[(u64, &str, Fault)]| {
            of_copies(mode, (Class::Ok, Flush::Sync), &["a", "b", "c"], faults)
        };
        assert_eq!(three(&[(OLD, "c", wiped.clone())]), MUST);
        assert_eq!(three(&[(OLD, "c", wiped.clone()), (OLD, "a", wiped)]), may(1));
    }

    #[test]
    fn step_downs_do_not_excuse_a_committed_message() {
        let step_down = |node| (OLD, node, Fault::SteppedDown { both_since_ms: 0 });
        let pair = Replication::SyncMaster { in_sync: 2 };
        for (mode, nodes) in [(Replication::Raft, &["a", "b", "c"][..]), (pair, &["a", "b"])] {
            let after = |faults: &[(u64, &str, Fault)]| {
                of_copies(mode, (Class::Ok, Flush::Sync), nodes, faults)
            };
            let wiped = |node| (OLD, node, Fault::DiskLost);
            assert_eq!(after(&[step_down("a"), step_down("b")]), MUST);
            assert_eq!(after(&[step_down("a"), wiped("b")]), MUST);
            assert_eq!(after(&[step_down("a"), wiped("b"), wiped("a")]), may(2));
        }
        let split = of_copies(pair, (Class::Ok, Flush::Sync), &["a", "b", "c"], &[step_down("a")]);
        assert_eq!(split, may(0), "the old master may have acknowledged it with the third replica");
    }

    #[test]
    fn only_the_documented_case_excuses_a_master_that_restarts_without_a_message() {
        let after = |flush, loss: Fault, on_slave: Fault, waited_ms: u64| {
            let faults = [
                (YOUNG, "a", loss),
                (OLD, "a", Fault::Started),
                (OLD, "b", on_slave),
                leads(OLD + waited_ms, "a", false),
            ];
            let pair = Replication::SyncMaster { in_sync: 2 };
            of_copies(pair, (Class::Ok, flush), &["a", "b"], &faults)
        };
        let (outage, kill) = (|| Fault::PowerLoss, || Fault::ProcessKill);
        assert_eq!(after(Flush::Async, outage(), kill(), 5_000), may(3));
        assert_eq!(after(Flush::Sync, outage(), kill(), 5_000), MUST, "it was flushed");
        assert_eq!(after(Flush::Async, kill(), kill(), 5_000), MUST, "a kill loses nothing");
        assert_eq!(after(Flush::Async, Fault::DiskLost, kill(), 5_000), MUST, "one disk is intact");
        assert_eq!(after(Flush::Async, outage(), kill(), 100), MUST, "the master did not wait");
        for harmless in [Fault::Clock { off_by_ms: 9 }, Fault::NoSpace, Fault::PagesEvicted] {
            assert_eq!(after(Flush::Async, outage(), harmless, 5_000), MUST, "it was reachable");
        }
    }

    #[test]
    fn an_election_may_lose_a_message_that_did_not_wait_for_a_majority() {
        let copies = ["a", "b", "c"].map(|node| copy(node, Flush::Sync)).into();
        let group = Broker { replication: Replication::Raft, copies, checks: Checks::default() };
        let mut ledger = Ledger::new();
        ledger.append(OLD, "b", Fault::Leads { held_to: 100_000 });
        assert_eq!(owes(&said(Class::Ok), &group, &ledger), MUST);
        assert_eq!(owes(&Said { waits: false, ..said(Class::Ok) }, &group, &ledger), may(0));
    }

    #[test]
    fn a_deposed_leader_may_accept_and_lose_only_a_message_that_does_not_wait() {
        let copies = ["a", "b", "c"].map(|node| copy(node, Flush::Sync)).into();
        let group = Broker { replication: Replication::Raft, copies, checks: Checks::default() };
        let unwaited = Said { waits: false, ..said(Class::Ok) };
        let mut ledger = Ledger::new();
        ledger.append(100, "a", Fault::Leads { held_to: 0 });
        ledger.append(200, "b", Fault::Leads { held_to: 100_000 });
        assert_eq!(owes(&said(Class::Ok), &group, &ledger), MUST);
        assert_eq!(owes(&unwaited, &group, &ledger), may(1));
        ledger.append(300, "a", Fault::RoleChanged);
        assert_eq!(owes(&unwaited, &group, &ledger), MUST);
    }

    #[test]
    fn retention_before_a_restart_excuses_only_the_deleted_messages() {
        for (end, owed) in [(100_001, may(0)), (100_000, MUST)] {
            let faults = [(OLD, "a", Fault::Deleted(deletion(end))), leads(OLD + 1, "a", true)];
            let sent = (Class::Ok, Flush::Sync);
            assert_eq!(of_copies(Replication::AsyncMaster, sent, &["a", "b"], &faults), owed);
        }
    }

    #[test]
    fn raft_keeps_a_message_that_only_a_minority_may_have_lost() {
        for (nodes, minority) in [(&["a", "b", "c"][..], 1), (&["a", "b", "c", "d", "e"], 2)] {
            let after = |flush, at_ms, fault: Fault, count: usize| {
                let faults: Vec<_> =
                    nodes[..count].iter().map(|node| (at_ms, *node, fault.clone())).collect();
                of_copies(Replication::Raft, (Class::Ok, flush), nodes, &faults)
            };
            let all = nodes.len();
            let rot = || Fault::BitRot { path: log(), offset: 100_050, len: 1 };
            for flush in [Flush::Sync, Flush::Async] {
                assert_eq!(after(flush, YOUNG, Fault::ProcessKill, all), MUST);
                assert_eq!(after(flush, OLD, Fault::PowerLoss, all), MUST);
                assert_eq!(after(flush, YOUNG, Fault::PowerLoss, minority), MUST);
                for fault in [Fault::DiskLost, rot()] {
                    assert_eq!(after(flush, OLD, fault.clone(), minority), MUST);
                    assert_eq!(after(flush, OLD, fault, minority + 1), may(minority));
                }
            }
            assert_eq!(after(Flush::Sync, YOUNG, Fault::PowerLoss, all), MUST);
            let cut = after(Flush::Async, YOUNG, Fault::PowerLoss, minority + 1);
            assert_eq!(cut, may(minority));
        }
    }

    #[test]
    fn weak_message_depends_only_on_the_serving_replica_in_every_mode() {
        let nodes = ["a", "b", "c"];
        let modes =
            [Replication::AsyncMaster, Replication::SyncMaster { in_sync: 2 }, Replication::Raft];
        for mode in modes {
            let after = |class, faults: &[(u64, &str, Fault)]| {
                of_copies(mode, (class, Flush::Sync), &nodes, faults)
            };
            assert_eq!(after(Class::Weak, &[(YOUNG, "a", Fault::ProcessKill)]), MUST);
            assert_eq!(after(Class::Weak, &[(OLD, "a", Fault::PowerLoss)]), may(0));
            assert_eq!(after(Class::Weak, &[(OLD, "b", Fault::DiskLost)]), MUST);
            assert_eq!(after(Class::Weak, &[leads(OLD, "b", false)]), may(0));
            assert_eq!(after(Class::Weak, &[leads(OLD, "b", true)]), MUST);
            assert_eq!(after(Class::Unknown, &[]), Owed::May(Excuse::Unknown));
            assert_eq!(after(Class::Rejected, &[]), Owed::MustNot);
            let deleted = [(OLD, "b", Fault::Deleted(deletion(100_001)))];
            let owed = if mode == Replication::AsyncMaster { MUST } else { may(0) };
            assert_eq!(
                after(Class::Ok, &deleted),
                owed,
                "no replica has to keep an expired message"
            );
        }
    }

    #[test]
    fn message_stored_between_a_startup_and_its_report_is_subject_to_later_faults() {
        let copies = vec![copy("n", Flush::Sync), copy("slave", Flush::Sync)];
        let pair = Broker { replication: Replication::AsyncMaster, copies, ..broker(Flush::Sync) };
        let deleted = Fault::Deleted(Deletion { end: 200_000, ..crate::testing::deletion() });
        let owed = |started_ms, last: &Fault| {
            let leads = Fault::Leads { held_to: 100_000 };
            let faults = [(started_ms, Fault::Started), (2_000, leads), (9_000, last.clone())];
            after_on(&pair, Class::Ok, &faults)
        };
        assert_eq!(owed(900, &deleted), Owed::May(Excuse::Fault(2)));
        assert_eq!(owed(900, &Fault::PowerLoss), MUST);
        assert_eq!(owed(1_500, &deleted), MUST, "the restart lost the message");
    }

    #[test]
    fn after_a_split_brain_the_masters_own_report_shows_whether_it_kept_a_message() {
        let copies = vec![copy("n", Flush::Async), copy("slave", Flush::Async)];
        let pair = Broker { replication: Replication::AsyncMaster, copies, ..broker(Flush::Async) };
        let owed = |end: Fault, held_to| {
            let reports = [u64::MAX, held_to].map(|held_to| (3_000, Fault::Leads { held_to }));
            let restart = [(1_200, end), (2_000, Fault::Started)];
            after_on(&pair, Class::Ok, &[restart, reports].concat())
        };
        assert_eq!(owed(Fault::PowerLoss, 90_000), MAY);
        assert_eq!(owed(Fault::PowerLoss, 110_000), MUST);
        assert_eq!(owed(Fault::ProcessKill, 90_000), MUST);
    }

    #[test]
    fn a_starting_master_is_excused_only_if_it_cannot_reach_its_slave_and_until_it_reports() {
        let copies = vec![copy("n", Flush::Async), copy("slave", Flush::Async)];
        let replication = Replication::SyncMaster { in_sync: 2 };
        let pair = Broker { replication, copies, ..broker(Flush::Async) };
        let owed = |for_ms, reports: &[(u64, Fault)]| {
            let partition = Fault::Network { what: "Partition".into(), for_ms };
            let faults = [(1_100, partition), (1_200, Fault::PowerLoss), (2_000, Fault::Started)];
            after_on(&pair, Class::Ok, &[&faults, reports].concat())
        };
        assert_eq!(owed(9_000, &[]), Owed::May(Excuse::Fault(1)));
        assert_eq!(owed(2_000, &[]), MUST);
        assert_eq!(owed(9_000, &[(7_000, Fault::Leads { held_to: u64::MAX })]), MUST);
    }

    #[test]
    fn a_promoted_slave_may_have_another_tail_only_until_it_has_truncated_it() {
        let copies = vec![copy("n", Flush::Sync), copy("slave", Flush::Sync)];
        let pair = Broker { replication: Replication::AsyncMaster, copies, ..broker(Flush::Sync) };
        let owed = |restarts: u64| {
            let mut ledger = Ledger::new();
            ledger.append(100, "slave", Fault::Stall { for_ms: 800 });
            ledger.append(500, "n", Fault::Started);
            ledger.append(600, "n", Fault::Leads { held_to: 90_000 });
            for at_ms in 2_000..2_000 + restarts {
                ledger.append(at_ms, "slave", Fault::Stopped);
                ledger.append(at_ms, "slave", Fault::Started);
            }
            ledger.append(3_000, "slave", Fault::Leads { held_to: 110_000 });
            owes(&said(Class::Ok), &pair, &ledger)
        };
        assert!(!owed(1).is_must());
        assert_eq!(owed(2), MUST);
    }

    #[test]
    fn corruption_on_a_master_excuses_a_message_after_a_promotion_only_if_it_was_not_replicated() {
        let copies = vec![copy("n", Flush::Sync), copy("slave", Flush::Sync)];
        let pair = Broker { replication: Replication::AsyncMaster, copies, ..broker(Flush::Sync) };
        let owed = |at_ms, next_master| {
            let mut ledger = Ledger::new();
            ledger.append(at_ms, "n", Fault::BitRot { path: log(), offset: 100_000, len: 1 });
            ledger.append(3_000, next_master, Fault::Leads { held_to: 200_000 });
            owes(&said(Class::Ok), &pair, &ledger)
        };
        assert_eq!(owed(2_000, "n"), MAY);
        assert_eq!(owed(2_000, "slave"), MUST);
        assert_eq!(owed(1_010, "slave"), MAY);
    }

    #[test]
    fn corruption_on_a_promoted_slave_excuses_a_message_only_if_the_master_lost_it_too() {
        let copies = vec![copy("n", Flush::Sync), copy("slave", Flush::Sync)];
        let pair = Broker { replication: Replication::AsyncMaster, copies, ..broker(Flush::Sync) };
        for (master_fault, owed) in [(Fault::DiskLost, may(0)), (Fault::ProcessKill, MUST)] {
            let mut ledger = Ledger::new();
            ledger.append(2_000, "slave", Fault::BitRot { path: log(), offset: 100_000, len: 1 });
            ledger.append(2_100, "slave", Fault::ProcessKill);
            ledger.append(2_200, "slave", Fault::Started);
            ledger.append(2_300, "n", master_fault);
            ledger.append(3_000, "slave", Fault::Leads { held_to: 200_000 });
            assert_eq!(owes(&said(Class::Ok), &pair, &ledger), owed);
        }
    }

    #[test]
    fn promotion_of_a_spare_slave_excuses_a_loss_only_if_it_reaches_no_replica() {
        let after = |nodes: &[&str], down: &[&'static str]| {
            let mut faults: Vec<_> = down.iter().map(|it| (OLD, *it, Fault::ProcessKill)).collect();
            faults.push(leads(OLD + 1, "b", false));
            let pair = Replication::SyncMaster { in_sync: 2 };
            of_copies(pair, (Class::Ok, Flush::Sync), nodes, &faults)
        };
        assert_eq!(after(&["a", "b", "c"], &["a", "c"]), may(2));
        assert_eq!(after(&["a", "b", "c"], &["a"]), MUST);
        assert_eq!(after(&["a", "b"], &["a"]), MUST);
    }
}
