//! The faults that wait for a later request, and the observations that lead to findings. Performs no I/O.

use std::collections::{BTreeMap, BTreeSet};

use crate::base::chaos::decisions::{DISRUPTION_INTERVAL_MS, Decisions};
use crate::base::chaos::report::{Finding, FindingKind, InjectedFault, Report, ShortenedDelay};

/// The time for which a group has a phantom consumer, in ms.
pub(crate) const REBALANCE_MS: u64 = 1_000;
/// The number of checks after which a checker without a response is reported.
const SILENT_CHECKS: u32 = 2;
/// The maximum edit distance between similar topic names.
const SIMILAR_DISTANCE_MAX: usize = 2;

/// A topic, a queue ID and a queue offset.
type Position = (String, i32, i64);

/// The acknowledgement of one popped message.
pub(crate) struct Ack {
    pub(crate) group: String,
    pub(crate) position: Position,
    pub(crate) popped_ms: i64,
}

/// An acknowledged half message.
#[derive(Default)]
pub(crate) struct Transaction {
    pub(crate) topic: String,
    pub(crate) id: String,
    /// The fault that waits for the producer's commit or rollback.
    pub(crate) lost_commit: Option<InjectedFault>,
    /// Whether the producer has committed, or `None` before its commit or rollback.
    pub(crate) producer_commits: Option<bool>,
    pub(crate) checker_commits: Option<bool>,
    pub(crate) checks: u32,
    pub(crate) has_check_response: bool,
    pub(crate) is_resolved: bool,
}

/// The state of one run, which all replicas share.
#[derive(Default)]
pub(crate) struct Journal {
    pub(crate) decisions: Decisions,
    pub(crate) faults: Vec<InjectedFault>,
    findings: BTreeMap<(FindingKind, String), String>,
    shortened_delays: BTreeMap<String, ShortenedDelay>,
    pub(crate) has_clients: bool,
    pub(crate) is_stopped: bool,
    pub(crate) is_complete: bool,
    pub(crate) subscribed: BTreeSet<String>,
    /// The transactions by the log offset of their half message.
    pub(crate) transactions: BTreeMap<u64, Transaction>,
    /// The faults that wait for a pop, by topic and message ID.
    pub(crate) awaiting_pop: BTreeMap<(String, String), InjectedFault>,
    pub(crate) awaiting_ack: BTreeMap<Position, InjectedFault>,
    /// The groups and messages whose acknowledgement was dropped with its batch.
    dropped_in_batch: BTreeSet<(String, Position)>,
    /// The group and the time of each pop that has lost an acknowledgement.
    disturbed_pops: BTreeSet<(String, i64)>,
    /// The start time of each group's latest rebalance.
    pub(crate) rebalances: BTreeMap<String, u64>,
    /// The failover that the supervisor has not started yet, and the time of its request.
    pub(crate) requested_failover: Option<(InjectedFault, u64)>,
    failover_ms: Option<u64>,
}

impl Journal {
    pub(crate) fn add_finding(&mut self, kind: FindingKind, subject: &str, message: String) {
        self.findings.entry((kind, subject.to_owned())).or_insert(message);
    }

    /// Records a shortened delay, unless its topic has had a longer delay.
    pub(crate) fn add_shortened_delay(&mut self, delay: ShortenedDelay) {
        let longest = self.shortened_delays.get(&delay.topic);
        if longest.is_none_or(|longest| longest.requested_ms < delay.requested_ms) {
            self.shortened_delays.insert(delay.topic.clone(), delay);
        }
    }

    pub(crate) fn is_rebalancing(&self, group: &str, now_ms: u64) -> bool {
        self.rebalances.get(group).is_some_and(|start_ms| start_ms.abs_diff(now_ms) < REBALANCE_MS)
    }

    /// Reports the requested failover as injected. Returns false if there is no request.
    pub(super) fn start_failover(&mut self) -> bool {
        let Some((fault, at_ms)) = self.requested_failover.take().filter(|_| !self.is_stopped)
        else {
            return false;
        };
        self.faults.push(fault);
        self.failover_ms = Some(at_ms);
        true
    }

    /// Records an END_TRANSACTION. Returns true if the broker must drop the request.
    pub(crate) fn end_transaction(
        &mut self,
        half: u64,
        commits: Option<bool>,
        is_checker: bool,
    ) -> bool {
        let Some(transaction) = self.transactions.get_mut(&half) else { return false };
        transaction.has_check_response |= is_checker;
        let Some(commits) = commits else { return false };
        if is_checker {
            transaction.checker_commits.get_or_insert(commits);
        } else {
            transaction.producer_commits.get_or_insert(commits);
        }
        let fault = transaction.lost_commit.take().filter(|_| !is_checker && !self.is_stopped);
        let is_dropped = fault.is_some();
        self.faults.extend(fault);
        transaction.is_resolved |= !is_dropped;
        if let Some((producer, checker)) =
            transaction.producer_commits.zip(transaction.checker_commits)
            && producer != checker
        {
            let verb = |commits: bool| if commits { "committed" } else { "rolled back" };
            let topic = transaction.topic.clone();
            let message = format!(
                "the producer {} the message {} in {topic}, but the checker {} that message; \
                 return the unknown state until the local transaction has ended",
                verb(producer),
                transaction.id,
                verb(checker)
            );
            self.add_finding(FindingKind::CheckerContradiction, &topic, message);
        }
        is_dropped
    }

    /// Records the acknowledgements of one request. Returns true if the broker must drop the request.
    pub(crate) fn acknowledge(&mut self, acks: &[Ack], is_batch: bool) -> bool {
        if self.is_stopped {
            return false;
        }
        let mut is_dropped = false;
        for ack in acks {
            let key = (ack.group.clone(), ack.position.clone());
            if let Some(fault) = self.awaiting_ack.remove(&ack.position) {
                self.faults.push(InjectedFault { groups: vec![ack.group.clone()], ..fault });
                self.dropped_in_batch.extend(is_batch.then_some(key));
                is_dropped = true;
            } else if !is_batch {
                // The gRPC endpoint repeats each entry of a failed batch, which would hide the fault.
                is_dropped |= self.dropped_in_batch.remove(&key);
            }
        }
        if is_dropped {
            self.disturbed_pops.extend(acks.iter().map(|ack| (ack.group.clone(), ack.popped_ms)));
        }
        is_dropped
    }

    /// Reports an expired lease, unless a fault explains the expiry.
    pub(crate) fn expire_lease(&mut self, group: &str, topic: &str, lease: &state::Lease) {
        if self.disturbed_pops.contains(&(group.to_owned(), lease.handle_ms))
            || self.failover_ms.is_some_and(|at_ms| lease.since_ms < at_ms + DISRUPTION_INTERVAL_MS)
        {
            return;
        }
        let message = format!(
            "{group} did not acknowledge a message of {topic} within its invisible time of {} ms; \
             use an invisible time that exceeds the processing time",
            lease.invisible_ms
        );
        self.add_finding(FindingKind::LeaseExpired, group, message);
    }

    /// Reports a transaction that is pending at the end, unless a fault can explain its state.
    pub(crate) fn add_pending(&mut self, half: u64) {
        let Some(transaction) = self.transactions.get(&half) else { return };
        let was_disturbed = transaction.producer_commits.is_some() || self.failover_ms.is_some();
        // A commit or rollback is in flight, or the checker has had no opportunity yet.
        if transaction.is_resolved || (was_disturbed && transaction.checks == 0) {
            return;
        }
        let topic = transaction.topic.clone();
        let message = format!(
            "the message {} in {topic} was neither committed nor rolled back",
            transaction.id
        );
        self.add_finding(FindingKind::PendingTransactions, &topic, message);
    }

    /// Reports the unresolved transactions whose checks got no response.
    pub(super) fn find_silent_checkers(&mut self) {
        for transaction in self.transactions.values() {
            let Transaction { topic, id, checks, .. } = transaction;
            if *checks >= SILENT_CHECKS
                && !transaction.has_check_response
                && !transaction.is_resolved
            {
                let message = format!(
                    "{checks} checks of the message {id} in {topic} got no result; fix the checker"
                );
                self.findings.entry((FindingKind::CheckerSilent, topic.clone())).or_insert(message);
            }
        }
    }

    /// Reports each subscribed topic without messages that resembles a topic without subscribers.
    pub(super) fn find_similar_topics(&mut self) {
        if self.decisions.has_reached_limit() {
            return;
        }
        let written = self.decisions.topics();
        let unread = &written - &self.subscribed;
        let unwritten = &self.subscribed - &written;
        for empty in unwritten {
            let is_similar = |other: &&String| {
                strsim::osa_distance(&other.to_lowercase(), &empty.to_lowercase())
                    <= SIMILAR_DISTANCE_MAX
            };
            if let Some(similar) = unread.iter().find(is_similar) {
                let message = format!(
                    "{empty} has no messages, and {similar} has no consumers; check the spelling"
                );
                self.add_finding(FindingKind::SimilarTopic, &empty, message);
            }
        }
    }

    pub(super) fn report(&self) -> Report {
        let findings = self.findings.clone().into_iter();
        Report {
            faults: self.faults.clone(),
            findings: findings
                .map(|((finding, subject), message)| Finding { finding, subject, message })
                .collect(),
            shortened_delays: self.shortened_delays.values().cloned().collect(),
            has_clients: self.has_clients,
            reached_limit: self.decisions.has_reached_limit(),
            is_complete: self.is_complete,
        }
    }
}
