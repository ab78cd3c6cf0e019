//! Appends records, waits for their guarantee, and selects the response code.
//!
//! **The rule: a request that changes replicated data succeeds only after its record is committed and
//! confirmed.** The exceptions are each [`Exemption`], `WAIT=false`, an offset commit on a slave, and
//! the automatic renewal of a POP lease, which does not wait for its record.
//!
//! Messages and state changes are records in one log, which is committed and replicated in order. A
//! receipt for one record therefore covers all earlier records.
//!
//! ```text
//! append::write ──► Written ──wait──┐              ┌─ confirm ──► SUCCESS or SLAVE_NOT_AVAILABLE
//!                                   ├─► Committed ─┤
//! StateLog::submit, StateLog::wait ─┘              └─ accept_unreplicated(Exemption) ──► SUCCESS
//! ```
//!
//! A record is *committed* once the watermark `Store::acknowledgeable` has reached its end, and
//! *confirmed* once `Ha::is_replicated` is true. `Replicas::advance_commit_point` in the `ha` crate
//! computes both. A replica *has* a record once it has flushed it (SYNC_FLUSH) or appended it. A
//! slave is *in sync* while it responds and has little lag, and `inSyncReplicas` is at least 2.
//!
//! | Role | Committed when | Confirmed when |
//! |---|---|---|
//! | Single broker, `ASYNC_MASTER` | This broker has the record | Always |
//! | `SYNC_MASTER` | `inSyncReplicas` replicas have it, including this broker. If fewer are in sync, this broker suffices. | `inSyncReplicas` replicas have it |
//! | Leader of a replica group | A quorum has it, including this broker | Always |
//!
//! The watermark closes when the store fails or the role ends, so a deposed leader commits nothing
//! more. A failed wait reports an unknown outcome, because the record can survive. A timeout does too,
//! except that a send outside a replica group can return FLUSH_DISK_TIMEOUT or FLUSH_SLAVE_TIMEOUT.
//!
//! | Request | Caller | Before SUCCESS |
//! |---|---|---|
//! | Send | [`append::send`], or [`pending`] | The last message is committed and confirmed. With `WAIT=false`, it is only appended. |
//! | Transaction commit | `transactions::resolve`, or [`pending`] | The message and the op record after it are committed and confirmed. A repeated request waits for the first op record. If a crash separates the two, the startup adds the op record. |
//! | Offset commit | `offsets::begin_commit` | The ticket of [`StateLog::commit`] is committed, applied and confirmed. It can be that of an earlier record with the same offset, and a later commit can replace the offset. |
//! | POP acknowledgement | `pop::acks::AckOutcome` | The update is committed and applied, with [`Exemption::PopLease`]. A repeated request waits for an empty update, and a stale handle fails. |
//! | Administrative change | A handler, with [`StateLog::submit`] | The change is flushed here in either mode, committed, applied and confirmed. |
//!
//! The gRPC endpoint uses the same callers, and followers forward these requests. A slave of a pair
//! only buffers an offset commit for its master. A oneway commit, or one in a pull, has no response.
//!
//! These checks enforce the rule:
//!
//! - Constructing [`Committed`] aborts the process unless the record is committed and stored here.
//! - An unused receipt fails the build, and `ci/src/acknowledgements.rs` rejects other code that
//!   discards one, takes the append lock or reads the commit point.
//! - A handler can still queue a change and never wait for its [`Ticket`]. The test
//!   `unreplicated_table.rs` detects that, because it requires a response code for every request.
//!
//! Read `receipt.rs` first, then `append.rs` for messages, `pending.rs` for the fast path and
//! `state_log.rs` for changes.

pub(crate) mod ack;
pub(crate) mod append;
pub(crate) mod deduplication;
pub(crate) mod fingerprint_table;
pub(crate) mod pending;
pub(crate) mod pending_work;
mod queued_progress;
mod receipt;
pub(crate) mod state_log;
pub(crate) mod writer;

pub(crate) use receipt::{Committed, Exemption, Written};
pub(crate) use state_log::{StateLog, Ticket};
pub(crate) use writer::Writer;
