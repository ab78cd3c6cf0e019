//! The receipts that a caller must use before it responds.

use protocol::ResponseCode;
use runtime::sync::{Either, race};
use store::{FlushMode, Store};

use crate::base::Refusal;
use crate::commit::ack;
use crate::log::Replica;

/// The receipt for messages that are in the log, but may not be durable yet.
#[derive(Debug)]
#[must_use = "a crash can lose the messages; wait for their commit"]
pub(crate) struct Written {
    end: u64,
}

impl Written {
    /// Returns the receipt for all records that end at or before log offset `end`, such as those of an
    /// earlier request. It proves nothing until its wait has returned.
    pub(crate) fn up_to(end: u64) -> Self {
        Self { end }
    }

    /// Returns the log offset at which the last record ends.
    pub(crate) fn end(&self) -> u64 {
        self.end
    }

    /// Waits for the commit without a timeout. Used for requests that have no response code for
    /// "stored, but not yet durable".
    ///
    /// # Errors
    /// Returns SYSTEM_ERROR if the store failed or the role ended. The outcome is then unknown.
    pub(crate) async fn wait(self, replica: &Replica) -> Result<Committed, Refusal> {
        let reached = replica.store.acknowledgeable().wait(self.end).await;
        reached.map_err(|closed| ack::store_failed(&closed.reason))?;
        Ok(Committed::new(replica, self.end))
    }

    /// Waits for the commit up to the configured timeout, and returns the response code of a send:
    /// SUCCESS, or a code that names the unmet guarantee. The messages are stored in either case.
    ///
    /// # Errors
    /// Returns SYSTEM_ERROR if the store failed or no quorum confirmed the messages. They may or may
    /// not survive, so they are neither acknowledged nor reported as rejected.
    pub(crate) async fn wait_for_code(self, replica: &Replica) -> Result<ResponseCode, Refusal> {
        let acknowledgeable = replica.store.acknowledgeable();
        if ack::is_reached(self.end, acknowledgeable) {
            return Ok(Committed::new(replica, self.end).send_code(replica));
        }
        let reached = acknowledgeable.wait(self.end);
        match race(reached, replica.clock.sleep(replica.ack_timeout())).await {
            Either::Left(Ok(())) => Ok(Committed::new(replica, self.end).send_code(replica)),
            Either::Left(Err(closed)) => Err(ack::store_failed(&closed.reason)),
            Either::Right(()) => {
                runtime::sometimes!("broker: an ordinary send was not flushed in time");
                match ack::timeout_code(replica, self.end) {
                    ResponseCode::SYSTEM_ERROR => Err(ack::unconfirmed(&replica.store)),
                    code => Ok(code),
                }
            }
        }
    }

    /// Continues without waiting for the commit. No response may depend on this receipt, so only
    /// [`Exemption::LaterReceipt`] and [`Exemption::NoClientWaits`] apply.
    pub(crate) fn accept_uncommitted(self, why: Exemption) {
        let applies = matches!(why, Exemption::LaterReceipt | Exemption::NoClientWaits);
        runtime::always!(applies, "{why:?} requires a commit");
    }
}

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
    /// Creates the receipt once [`Store::acknowledgeable`] has reached `end`.
    pub(super) fn new(replica: &Replica, end: u64) -> Self {
        Self::with_flush_mode(&replica.store, replica.config().store.flush, end)
    }

    /// Like [`Committed::new`], for a caller that has already loaded the configuration.
    pub(super) fn with_flush_mode(store: &Store, flush: FlushMode, end: u64) -> Self {
        assert_durable(store, flush, end);
        Self { end }
    }

    /// Returns the receipt for all records that are committed now. It lets a request confirm a change
    /// that it finds in the applied state. It does not cover a change that is only queued or appended.
    pub(crate) fn so_far(replica: &Replica) -> Self {
        Self::new(replica, replica.store.acknowledgeable().reached())
    }

    /// Checks that the record survives the promotion of a slave.
    ///
    /// # Errors
    /// Returns SLAVE_NOT_AVAILABLE if a synchronous master has no slave with the record. The record
    /// has taken effect in that case too.
    pub(crate) fn confirm(self, replica: &Replica) -> Result<(), Refusal> {
        if is_replicated(replica, self.end) {
            return Ok(());
        }
        let remark = "the change has taken effect, but is stored only on this broker, because no \
                      slave is in sync";
        Err(Refusal::new(ResponseCode::SLAVE_NOT_AVAILABLE, remark))
    }

    /// Like [`Committed::confirm`], for a request that has changed nothing. `outcome` describes that.
    pub(crate) fn confirm_unchanged(self, replica: &Replica, outcome: &str) -> Result<(), Refusal> {
        self.confirm(replica).map_err(|refusal| {
            let remark = format!("{outcome}, and no slave has confirmed the earlier changes");
            Refusal::new(refusal.code, remark)
        })
    }

    /// Like [`Committed::confirm`], for a record that lets a consumer pass the message at log offset
    /// `message`. Also succeeds if that message was never confirmed, because its producer received no
    /// guarantee. `message` is awaited only if no slave has the record.
    pub(crate) async fn confirm_passing(
        self,
        replica: &Replica,
        message: impl Future<Output = Result<u64, Refusal>>,
    ) -> Result<(), Refusal> {
        if is_replicated(replica, self.end) {
            return Ok(());
        }
        let offset = message.await?;
        // This role does not know which messages an earlier role has confirmed.
        let may_be_confirmed = offset < replica.role_start || is_replicated(replica, offset + 1);
        if !may_be_confirmed {
            return Ok(());
        }
        Err(Refusal::unavailable("a message for another filter must wait until a slave is in sync"))
    }

    /// Like [`Committed::confirm`] for a send, whose response has the offsets with either code.
    pub(super) fn send_code(self, replica: &Replica) -> ResponseCode {
        if is_replicated(replica, self.end) {
            return ResponseCode::SUCCESS;
        }
        runtime::sometimes!("broker: no slave was there for a send");
        ResponseCode::SLAVE_NOT_AVAILABLE
    }

    /// Continues although a promotion may lose the record.
    pub(crate) fn accept_unreplicated(self, _why: Exemption) {}
}

/// Returns false only on a `SYNC_MASTER` whose slaves lack the log up to `end`. The commit point of a
/// replica group already implies a quorum, and an asynchronous master guarantees no replica.
fn is_replicated(replica: &Replica, end: u64) -> bool {
    replica.ha.as_ref().is_none_or(|ha| ha.is_replicated(end))
}

/// Aborts the process, also in production, unless the record that ends at `end` is committed, and this
/// replica has stored it as its flush mode requires. Neither watermark ever falls below a commit point.
fn assert_durable(store: &Store, flush: FlushMode, end: u64) {
    let durable = if flush == FlushMode::Sync { store.flushed() } else { store.appended() };
    store::guard!(end <= durable.reached(), "a record was acknowledged before it was durable");
    let committed = store.acknowledgeable().reached();
    store::guard!(end <= committed, "a record was acknowledged before it was committed");
}

/// A reason to continue on a `SYNC_MASTER` without a slave. Each variant states what a promotion can
/// lose, and why that is acceptable. `docs/start/guarantees.md` lists those that clients can observe.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Exemption {
    /// The grant or release of a queue lock. After its loss, another consumer can receive the queue
    /// before the owner's next renewal, or must wait for the lock to expire. An error would instead
    /// stop all orderly consumers while the slave is down.
    QueueLock,
    /// A POP lease, its automatic renewal or its acknowledgement, or its move to the dead letters. The loss causes
    /// a redelivery. An error would instead stop all POP consumers while the slave is down.
    PopLease,
    /// A topic or group that a client creates by using it. The next use creates it again.
    AutomaticCreation,
    /// A group's new filter, the report of a skip, or the end of a deferred range. After its loss, the
    /// other consumers can skip the filter's messages until its consumer reconnects, the skip has no
    /// finding, and the range is delivered again.
    PullProgress,
    /// The removal of a hold after a confirmed change of a retention. Its loss only keeps messages
    /// until the hold expires.
    HoldRemoval,
    /// A record that the same request covers with a later receipt, such as a dead letter before the
    /// removal of its lease. The log is committed and replicated in order, so nothing more is lost.
    LaterReceipt,
    /// The broker's own maintenance, such as a digest or an expiry. No response depends on it, and a
    /// new leader repeats it from its own state.
    NoClientWaits,
}
