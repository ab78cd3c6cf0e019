//! The receipts that a caller must use before it responds.

use protocol::ResponseCode;

use crate::base::Refusal;
use crate::log::Replica;

/// The receipt for a record that has reached the commit point. Only this folder can create it.
///
/// A synchronous master also commits without a slave, and a promotion can then lose the record. The
/// caller must therefore call [`Committed::confirm`], or name an [`Exemption`].
#[derive(Debug)]
#[must_use = "a promotion can lose the record; call `confirm` or `accept_unreplicated`"]
pub(crate) struct Committed {
    /// The log offset at or after the end of the record.
    end: u64,
}

impl Committed {
    /// Creates the receipt once [`store::Store::acknowledgeable`] has reached `end`.
    pub(super) fn new(end: u64) -> Self {
        Self { end }
    }

    /// Checks that the record survives the promotion of a slave.
    ///
    /// # Errors
    /// Returns SLAVE_NOT_AVAILABLE if a synchronous master has no slave with the record. The record
    /// has taken effect in that case too.
    pub(crate) fn confirm(self, replica: &Replica) -> Result<(), Refusal> {
        if self.is_replicated(replica) {
            return Ok(());
        }
        let remark = "the change is stored only on this broker, because no slave is in sync";
        Err(Refusal::new(ResponseCode::SLAVE_NOT_AVAILABLE, remark))
    }

    /// Continues although a promotion may lose the record.
    pub(crate) fn accept_unreplicated(self, _why: Exemption) {}

    /// Returns false only on a `SYNC_MASTER` whose slaves lack the record. The commit point of a
    /// replica group already implies a quorum, and an asynchronous master guarantees no replica.
    fn is_replicated(&self, replica: &Replica) -> bool {
        replica.ha.as_ref().is_none_or(|ha| ha.is_replicated(self.end))
    }
}

/// A reason to continue on a `SYNC_MASTER` without a slave. Each variant states what a promotion can
/// lose, and why that is acceptable. `docs/start/guarantees.md` lists those that clients can observe.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Exemption {
    /// The grant or release of a queue lock. After its loss, another consumer can receive the queue
    /// before the owner's next renewal, or must wait for the lock to expire. An error would instead
    /// stop all orderly consumers while the slave is down.
    QueueLock,
    /// A POP lease, its renewal or acknowledgement, or its move to the dead letters. The loss causes
    /// a redelivery. An error would instead stop all POP consumers while the slave is down.
    PopLease,
    /// A topic or group that a client creates by using it. The next use creates it again.
    AutomaticCreation,
    /// What a pull records before it skips messages: a filter, a skipped or deferred range, or a copy
    /// in the retry topic. The consumer's next commit follows it in the log, so both are lost
    /// together, and the consumer resumes before those messages.
    PullProgress,
    /// A record that prepares a later record of the same request. The log is replicated in order, so
    /// the receipt of the later record covers both.
    PrecedesRecord,
    /// The broker's own maintenance, such as a digest or an expiry. No response depends on it, and a
    /// new leader repeats it from its own state.
    NoClientWaits,
    /// An operator's command that does not check for a slave.
    Unchecked,
}
