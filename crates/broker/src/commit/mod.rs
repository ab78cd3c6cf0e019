//! Appends records, waits for their guarantee, and selects the response code.
//!
//! **The rule: a request that changes replicated data succeeds only after its record is committed
//! and confirmed.** Messages and state changes are records in one log, which is committed and
//! replicated in order. A receipt for one record therefore covers all earlier records.
//!
//! ```text
//! append::write ──► Written ──wait──┐              ┌─ confirm ──► SUCCESS or SLAVE_NOT_AVAILABLE
//!                                   ├─► Committed ─┤
//! StateLog::submit, StateLog::wait ─┘              └─ accept_unreplicated(Exemption) ──► SUCCESS
//! ```
//!
//! A record is *committed* once the watermark `Store::acknowledgeable` has reached its end. A replica
//! *has* a record once it has flushed it with SYNC_FLUSH, or appended it with ASYNC_FLUSH.
//!
//! | Role | Committed when | Confirmed when |
//! |---|---|---|
//! | Single broker, `ASYNC_MASTER` | This broker has the record | Always |
//! | `SYNC_MASTER` | This broker has it, and so do enough in-sync slaves, if there are any | Enough slaves have it |
//! | Leader of a replica group | A quorum has it, including this broker | Always |
//!
//! The watermark closes when the store fails or the role ends, so a deposed leader commits nothing
//! more. A wait that fails or times out reports an unknown outcome, because the record can survive.
//!
//! | Request | Record | Before SUCCESS |
//! |---|---|---|
//! | Send | The message: [`append::send`] or [`pending`] | Committed and confirmed. With `WAIT=false`, only appended. |
//! | Transaction commit | The message and the decision, in one append: [`append::write`] or [`pending`] | Committed and confirmed, also for a repeated request |
//! | Offset commit | [`StateLog::commit`], then [`StateLog::wait`] | Committed, applied and confirmed. A oneway commit gets no response. |
//! | POP acknowledgement | [`StateLog::queue_update`], then [`StateLog::wait`] | Committed and applied, with [`Exemption::PopLease`] |
//! | Administrative change | [`StateLog::submit`] | Flushed here in either mode, committed, applied and confirmed |
//!
//! Three mechanisms enforce the rule:
//!
//! - Only this folder can construct [`Committed`], and an unused receipt fails the build.
//! - `ci/src/acknowledgements.rs` rejects other code that takes the append lock, reads the commit
//!   point or discards a receipt.
//! - Constructing `Committed` aborts the process if this replica does not have the record.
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
