//! The durability guarantee: decides whether a broker must still have a message, given the faults
//! that were injected on its replicas.
//!
//! This module contains the rules for the replication modes. `fate` determines the state of a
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

use super::fate::{Fate, Said, committed_fate, fate_since};
use crate::cluster::{Broker, Flush, Replica, Replication};
use crate::ledger::{Entry, Fault, Ledger};
use crate::outcome::Class;

/// The minimum time that a restarted synchronous master waits for an unreachable slave, in ms. The
/// documented wait is 5 s; the margin allows for clock drift.
const SLAVE_WAIT_MS_MIN: u64 = 4_500;

/// The time within which an undisturbed slave replicates a message, in ms.
const REPLICATION_MS_MAX: u64 = 900;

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
#[deprecated(note = "the reference model observes loss instead")]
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
    use crate::cluster::*;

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
}
