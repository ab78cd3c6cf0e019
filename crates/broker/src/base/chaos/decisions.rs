//! Numbers the messages of each topic and selects their faults. Performs no I/O.
//!
//! A decision hashes the seed, the kind and the number. Other requests would shift a random stream,
//! and message IDs and topic names can differ in each run.

use std::collections::{BTreeMap, BTreeSet};

use crate::base::chaos::plan::{FaultKind, Plan, rotate};

/// The number of messages after which injection stops, because their IDs stay in memory.
const MESSAGES_MAX: u64 = 1_000_000;
/// The number of lost responses in one run. Each costs the client a timeout.
const LOST_RESPONSES_MAX: u32 = 3;
/// The minimum time between two rebalances, and between two failovers, in ms.
pub(super) const DISRUPTION_INTERVAL_MS: u64 = 10_000;

/// A sent message or batch.
#[derive(Clone, Copy, Default)]
pub(crate) struct Candidate<'a> {
    pub(crate) topic: &'a str,
    /// The message ID, if the client sets one and keeps it for its retries.
    pub(crate) id: Option<&'a str>,
    /// The body's checksum, which identifies a failed message that returns without its ID.
    pub(crate) checksum: u32,
    /// The number of attempts that the client makes for one send call by default.
    pub(crate) client_attempts: u32,
    pub(crate) is_half: bool,
    pub(crate) is_oneway: bool,
    /// True if the producer has set the time of the first transaction check.
    pub(crate) has_immunity: bool,
    /// True if consumers divide the topic's queues among themselves.
    pub(crate) can_rebalance: bool,
    /// True if the application probably consumes the topic with POP or gRPC.
    pub(crate) expects_pop: bool,
    pub(crate) now_ms: u64,
}

/// The decision that precedes the storage of a message, with the message's number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Admission {
    Accepted(u64),
    Rejected(u64),
    RejectedAgain,
}

/// The progress of a message.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    Undecided,
    Rejecting {
        attempts: u32,
    },
    /// The message gets no further fault.
    Decided,
}

/// The messages of one topic.
#[derive(Default)]
struct Topic {
    numbers: BTreeMap<Box<str>, usize>,
    /// The stages by number.
    stages: Vec<Stage>,
    /// The numbers of the messages whose latest attempt a fault has failed, by checksum.
    failed: BTreeMap<u32, usize>,
    has_stored: bool,
}

impl Topic {
    /// Returns the number of a message that was sent before.
    fn find(&self, message: Candidate<'_>) -> Option<usize> {
        match message.id {
            Some(id) => self.numbers.get(id).copied(),
            None => self.failed.get(&message.checksum).copied(),
        }
    }

    /// Adds a message, and returns its number.
    fn add(&mut self, message: Candidate<'_>) -> usize {
        let number = self.stages.len();
        self.numbers.extend(message.id.map(|id| (Box::from(id), number)));
        // An application's retry can have a new ID, and further faults would exhaust its attempts.
        let is_retry = self.failed.remove(&message.checksum).is_some();
        self.stages.push(if is_retry { Stage::Decided } else { Stage::Undecided });
        number
    }
}

/// The state on which the decisions of one run depend.
#[derive(Default)]
pub(crate) struct Decisions {
    topics: BTreeMap<String, Topic>,
    message_count: u64,
    lost_responses: u32,
    /// The time at which each kind was last selected.
    selected_ms: BTreeMap<FaultKind, u64>,
}

impl Decisions {
    /// Numbers a message, and decides whether the broker may store it. Returns `None` at the limit.
    pub(crate) fn admit(&mut self, plan: &Plan, message: Candidate<'_>) -> Option<Admission> {
        if self.has_reached_limit() {
            return None;
        }
        let topic = self.topics.entry(message.topic.to_owned()).or_default();
        let known = topic.find(message);
        let index = known.unwrap_or_else(|| topic.add(message));
        self.message_count += u64::from(known.is_none());
        let number = index as u64;
        let rejects =
            known.is_none() && self.choose(plan, message, number) == Some(FaultKind::RejectedSend);
        let topic = self.topics.get_mut(message.topic)?;
        Some(match topic.stages[index] {
            Stage::Undecided if rejects => {
                topic.stages[index] = Stage::Rejecting { attempts: 1 };
                topic.failed.insert(message.checksum, index);
                Admission::Rejected(number)
            }
            Stage::Rejecting { attempts }
                if attempts < message.client_attempts && !message.is_oneway =>
            {
                topic.stages[index] = Stage::Rejecting { attempts: attempts + 1 };
                Admission::RejectedAgain
            }
            Stage::Rejecting { .. } | Stage::Decided => {
                topic.stages[index] = Stage::Decided;
                topic.failed.remove(&message.checksum);
                Admission::Accepted(number)
            }
            Stage::Undecided => Admission::Accepted(number),
        })
    }

    /// Returns the fault of an accepted message that is now stored. A retry gets no fault.
    pub(crate) fn select(
        &mut self,
        plan: &Plan,
        message: Candidate<'_>,
        number: u64,
    ) -> Option<FaultKind> {
        let topic = self.topics.get_mut(message.topic)?;
        topic.has_stored = true;
        let stage = std::mem::replace(&mut topic.stages[number as usize], Stage::Decided);
        if stage != Stage::Undecided {
            return None;
        }
        let kind = self.choose(plan, message, number)?;
        if matches!(kind, FaultKind::UnknownOutcome | FaultKind::LostResponse) {
            self.topics.get_mut(message.topic)?.failed.insert(message.checksum, number as usize);
        }
        self.lost_responses += u32::from(kind == FaultKind::LostResponse);
        self.selected_ms.insert(kind, message.now_ms);
        Some(kind)
    }

    fn choose(&self, plan: &Plan, message: Candidate<'_>, number: u64) -> Option<FaultKind> {
        if number == 0
            && let Some(kind) = self.choose_first(plan, message)
        {
            return Some(kind);
        }
        let drawn = plan.faults().rates().find(|(kind, percent)| {
            self.is_applicable(*kind, message)
                && kind.draw(plan.seed(), number) % 100 < u32::from(*percent)
        });
        drawn.map(|(kind, _)| kind)
    }

    /// Returns a fault for a topic's first message, because many tests send no other. A kind whose
    /// rate the user has lowered remains rare.
    fn choose_first(&self, plan: &Plan, message: Candidate<'_>) -> Option<FaultKind> {
        let effective = plan.faults().rates().filter(|(kind, percent)| {
            *percent >= kind.default_percent()
                && self.is_applicable(*kind, message)
                && (*kind != FaultKind::LostAck || message.expects_pop)
        });
        rotate(&Vec::from_iter(effective.map(|(kind, _)| kind)), plan.seed())
    }

    fn is_applicable(&self, kind: FaultKind, message: Candidate<'_>) -> bool {
        let awaits_response = !message.is_half && !message.is_oneway;
        let last_ms = self.selected_ms.get(&kind);
        let is_due = last_ms.is_none_or(|ms| ms.abs_diff(message.now_ms) >= DISRUPTION_INTERVAL_MS);
        match kind {
            FaultKind::Duplicate | FaultKind::LostAck => !message.is_half,
            FaultKind::UnknownOutcome | FaultKind::WeakAck => awaits_response,
            FaultKind::LostResponse => awaits_response && self.lost_responses < LOST_RESPONSES_MAX,
            FaultKind::LostCommit => message.is_half,
            FaultKind::EarlyCheck => message.is_half && !message.has_immunity,
            FaultKind::Rebalance => is_due && message.can_rebalance,
            FaultKind::Failover => is_due,
            FaultKind::RejectedSend => !message.is_oneway,
        }
    }

    pub(crate) fn has_reached_limit(&self) -> bool {
        self.message_count >= MESSAGES_MAX
    }

    /// Returns the topics that have received a message.
    pub(super) fn topics(&self) -> BTreeSet<String> {
        let written = self.topics.iter().filter(|(_, topic)| topic.has_stored);
        written.map(|(name, _)| name.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn plan_of(faults: &str) -> Plan {
        Plan::new(1).with_faults(faults.parse().unwrap())
    }

    /// Returns the fault of one attempt.
    fn send(decisions: &mut Decisions, plan: &Plan, message: Candidate<'_>) -> Option<FaultKind> {
        match decisions.admit(plan, message)? {
            Admission::Accepted(number) => decisions.select(plan, message, number),
            Admission::Rejected(_) | Admission::RejectedAgain => Some(FaultKind::RejectedSend),
        }
    }

    /// Returns the numbers with a fault among 30 messages that are a second apart.
    fn selected(faults: &str, template: Candidate<'_>) -> Vec<u64> {
        let plan = plan_of(faults);
        let mut decisions = Decisions::default();
        let mut numbers = Vec::new();
        for number in 0..30 {
            let id = format!("{}{number}", template.topic);
            let message = Candidate { id: Some(&id), now_ms: number * 1_000, ..template };
            numbers.extend(send(&mut decisions, &plan, message).map(|_| number));
            assert_eq!(send(&mut decisions, &plan, message), None, "a retry has no fault");
        }
        numbers
    }

    #[test]
    fn seed_selects_the_same_numbers_for_any_ids_and_topics() {
        for topic in ["a", "b"] {
            assert_eq!(
                selected("duplicate", Candidate { topic, ..Candidate::default() }),
                [0, 4, 6, 8, 9, 13, 17, 20]
            );
        }
        assert!(selected("duplicate=0", Candidate::default()).is_empty());
    }

    #[test]
    fn single_message_gets_a_fault_in_each_run_and_each_applicable_kind_in_twenty() {
        let plain = Candidate::default();
        let common = "duplicate,unknown-outcome,lost-response";
        for (message, expected) in [
            (plain, common.to_owned()),
            (Candidate { can_rebalance: true, ..plain }, format!("{common},rebalance")),
            (Candidate { expects_pop: true, ..plain }, format!("{common},lost-ack")),
            (Candidate { is_half: true, ..plain }, "lost-commit,early-check".to_owned()),
        ] {
            for first in 0..60 {
                let run =
                    |seed| send(&mut Decisions::default(), &Plan::new(seed), message).unwrap();
                let kinds = BTreeSet::from_iter((first..first + 20).map(run));
                let names = Vec::from_iter(kinds.into_iter().map(FaultKind::name));
                assert_eq!(names.join(","), format!("{expected},failover,rejected-send"));
            }
        }
    }

    #[test]
    fn rejection_covers_the_retries_of_the_client_but_not_of_the_application() {
        let plan = plan_of("rejected-send=100");
        for (id, resent) in [(Some("a"), Some("a")), (Some("a"), Some("b")), (None, None)] {
            let mut decisions = Decisions::default();
            let rejected = [id, id, id, resent, Some("next")].map(|id| {
                let message = Candidate { id, client_attempts: 3, ..Candidate::default() };
                send(&mut decisions, &plan, message).is_some()
            });
            assert_eq!(rejected, [true, true, true, false, true], "{resent:?}");
        }
        let oneway = Candidate { is_oneway: true, ..Candidate::default() };
        assert!(selected("rejected-send=100", oneway).is_empty());
    }

    #[test]
    fn retry_with_a_new_id_has_no_fault_after_an_unknown_outcome() {
        for faults in ["unknown-outcome=100", "lost-response=100"] {
            let mut decisions = Decisions::default();
            let failed = ["first", "retry", "next"].map(|id| {
                let message = Candidate { id: Some(id), ..Candidate::default() };
                send(&mut decisions, &plan_of(faults), message).is_some()
            });
            assert_eq!(failed, [true, false, true], "{faults}");
        }
    }

    #[test]
    fn slow_faults_are_limited_and_half_messages_are_not_duplicated() {
        let plain = Candidate::default();
        assert_eq!(selected("lost-response=100", plain), [0, 1, 2]);
        assert_eq!(selected("failover=100", plain), [0, 10, 20]);
        assert!(selected("duplicate=100", Candidate { is_half: true, ..plain }).is_empty());
    }

    #[test]
    fn injection_stops_at_the_limit() {
        let plan = plan_of("duplicate=100");
        let mut decisions = Decisions { message_count: MESSAGES_MAX - 1, ..Decisions::default() };
        let faults = [Some("a"), Some("b")]
            .map(|id| send(&mut decisions, &plan, Candidate { id, ..Candidate::default() }));
        assert_eq!(faults, [Some(FaultKind::Duplicate), None]);
    }
}
