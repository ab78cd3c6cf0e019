//! The state of a producer group's local transactions. It models a database that all producers of
//! the group share and that survives their crashes.

use std::collections::BTreeMap;
use std::sync::{Arc, MutexGuard};

use hotfire_client::{
    Attempt, AttemptHook, AttemptOutcome, Stored, TransactionState, UndecidedTransaction,
};
use invariants::history::What;
use invariants::identity::Identity;
use message::{Message, MessageQueue, message_id};
use runtime::sync::Mutex;

use super::plan::{End, Op};
use crate::attempts::Attempts;
use crate::recorder::Recorder;

/// The producer's record of a stored half message.
#[derive(Clone, Debug)]
pub(super) struct HalfMessage {
    /// The send attempt that stored the half message.
    pub(super) id: Identity,
    /// The broker that stores the half message.
    pub(super) broker_name: String,
    /// The fields that identify the half message in a commit or rollback request.
    pub(super) names: UndecidedTransaction,
}

/// The state of one local transaction.
#[derive(Debug, Default)]
struct LocalTransaction {
    /// The half message that the most recent attempt stored.
    half: Option<HalfMessage>,
    /// The outcome of the local transaction. It never changes once it is set.
    ended: Option<TransactionState>,
    /// The number of transaction checks received.
    asked: u32,
}

/// All local transactions of a producer group, keyed by producer number and operation number.
#[derive(Debug, Default)]
pub(super) struct TransactionTable(Mutex<BTreeMap<(u32, u32), LocalTransaction>>);

impl TransactionTable {
    fn all(&self) -> MutexGuard<'_, BTreeMap<(u32, u32), LocalTransaction>> {
        self.0.lock()
    }

    /// Returns the half message of the operation that `id` belongs to.
    pub(super) fn half(&self, id: Identity) -> Option<HalfMessage> {
        self.all().get(&(id.producer, id.op))?.half.clone()
    }

    /// Completes a local transaction and returns its outcome. The transaction rolls back if an
    /// earlier transaction check already reported a rollback.
    pub(super) fn complete(&self, id: Identity, op: &Op) -> TransactionState {
        let state = match op.end {
            End::Commit => TransactionState::Commit,
            End::RollBack => TransactionState::RollBack,
            _ => return TransactionState::Unknown,
        };
        *self.all().entry((id.producer, id.op)).or_default().ended.get_or_insert(state)
    }

    /// Handles a transaction check, and returns the number of checks so far and the state to
    /// report. A local transaction that is still running is rolled back, so it can never commit
    /// later.
    pub(super) fn asked(&self, id: Identity, op: &Op) -> (u32, TransactionState) {
        let mut all = self.all();
        let known = all.entry((id.producer, id.op)).or_default();
        known.asked += 1;
        let state = match op.end {
            End::Never => TransactionState::Unknown,
            End::CommitAtCheck(n) if known.asked >= n => TransactionState::Commit,
            End::RollBackAtCheck(n) if known.asked >= n => TransactionState::RollBack,
            End::CommitAtCheck(_) | End::RollBackAtCheck(_) => TransactionState::Unknown,
            End::Commit | End::RollBack | End::Abandoned => {
                *known.ended.get_or_insert(TransactionState::RollBack)
            }
        };
        (known.asked, state)
    }
}

/// The hook of a transaction producer. It records send attempts and the locations of half messages.
pub(super) struct HalfMessageHook {
    attempts: Attempts,
    recorder: Recorder,
    transactions: Arc<TransactionTable>,
}

impl HalfMessageHook {
    pub(super) fn new(recorder: &Recorder, transactions: &Arc<TransactionTable>) -> Self {
        let attempts = Attempts::new(recorder.clone());
        Self { attempts, recorder: recorder.clone(), transactions: transactions.clone() }
    }
}

impl AttemptHook for HalfMessageHook {
    fn starting(&self, number: u32, queue: &MessageQueue, messages: &mut [Message]) {
        self.attempts.starting(number, queue, messages);
    }

    fn ended(&self, attempt: &Attempt, stored: Option<&Stored>, messages: &[Message]) {
        self.attempts.ended(attempt, stored, messages);
        let (Some(stored), Some(message)) = (stored, messages.first()) else { return };
        let id = Identity::of(message).expect("workloads stamp every message with an identity");
        let place = message_id::decode(&stored.offset_message_id);
        let (_, physical) = place.expect("a broker returns a valid offset message id");
        let group = message.properties.get(message::property::PGROUP).unwrap_or_default();
        let names = UndecidedTransaction {
            producer_group: group.to_owned(),
            msg_id: message.unique_key().unwrap_or_default().to_owned(),
            queue_offset: stored.queue_offset.0,
            physical_offset: physical.0,
            ..UndecidedTransaction::default()
        };
        let half = HalfMessage { id, broker_name: stored.queue.broker_name.clone(), names };
        self.transactions.all().entry((id.producer, id.op)).or_default().half = Some(half);
        // The client rolls back a half message that was stored without the full durability
        // guarantee.
        if !matches!(&attempt.outcome, AttemptOutcome::Answered { code, .. } if code.0 == 0) {
            self.recorder.record(What::Deciding { id, commits: false });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn op(end: End) -> Op {
        let (pause_ms, topic, tag, len, fill, takes_ms) = (0, 0, None, 1, 0, 0);
        let (immunity_s, delay_ms, others) = (None, None, Vec::new());
        Op { pause_ms, topic, tag, len, fill, takes_ms, immunity_s, delay_ms, end, others }
    }

    #[test]
    fn transaction_outcome_never_changes() {
        let transactions = TransactionTable::default();
        let id = |op| Identity::new(1, op, 0);
        assert_eq!(transactions.complete(id(0), &op(End::Commit)), TransactionState::Commit);
        assert_eq!(transactions.asked(id(0), &op(End::Commit)), (1, TransactionState::Commit));
        assert_eq!(transactions.asked(id(1), &op(End::Commit)), (1, TransactionState::RollBack));
        assert_eq!(transactions.complete(id(1), &op(End::Commit)), TransactionState::RollBack);
        let late = op(End::CommitAtCheck(2));
        assert_eq!(transactions.complete(id(2), &late), TransactionState::Unknown);
        assert_eq!(transactions.asked(id(2), &late), (1, TransactionState::Unknown));
        assert_eq!(transactions.asked(id(2), &late), (2, TransactionState::Commit));
    }
}
