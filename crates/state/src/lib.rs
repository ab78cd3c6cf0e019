//! The replicated state of a broker: topics, groups, offsets, POP leases, queue locks and everything
//! else that clients change apart from messages.
//!
//! *Invariants:* this crate has no I/O, clock or lock. Only [`State::apply`] modifies a table of the
//! state. Loading and adoption build new tables instead.

mod apply;
pub mod change;
mod compact;
mod dead_letters;
mod deferrals;
mod delays;
mod digest;
mod effect;
mod fences;
mod filters;
pub mod groups;
mod hash;
mod lease;
mod lease_table;
mod locks;
mod lost_tails;
mod offsets;
mod overrides;
mod packed;
pub mod parts;
mod pop;
pub mod pop_slices;
mod quotas;
mod record;
mod request_modes;
mod retention;
mod skips;
mod table;
mod tier;
pub mod topics;

pub use apply::State;
pub use change::{Change, Digest, GroupOffset, LockedQueue, QueueEnds};
pub use dead_letters::DeadLetters;
pub use deferrals::{Deferrals, DeferredRange};
pub use delays::Delays;
pub use effect::{Effect, Effects};
pub use fences::Fences;
pub use filters::Filters;
pub use groups::Groups;
pub use hash::Hashed;
pub use lease::{Holder, Lease, Phase};
pub use lease_table::LeaseTable;
pub use locks::LockOwners;
pub use lost_tails::{LostTails, Progress, TailChange, TailNote};
pub use offsets::Offsets;
pub use overrides::{Latest, Override, Overrides, Stamp};
pub use packed::Packed;
pub use pop::{Action, PopChange, PopState, Update};
pub use quotas::Quotas;
pub use record::{Positions, Record, UNKNOWN};
pub use request_modes::RequestModes;
pub use retention::{DefaultRetention, Hold, HoldEnd, Retention};
pub use skips::{Skip, Skips};
pub use table::{QueueKey, QueueTable, Scope, Table, queue_key};
pub use tier::{TIER_SEGMENTS_MAX, Tier, TierSegment};
pub use topics::{Deletions, Topics};
