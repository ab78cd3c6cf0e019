//! A second copy of the CommitLog: who has how much, and who leads.
//!
//! ```text
//! slave ── HELLO ──► master      what it holds, by epochs
//!       ◄─ WELCOME ─             from where it goes on; or REFUSED, with the cause
//!       ◄─ DATA, TABLE, BEAT ─   records as they stand in the log; topics, groups and offsets
//!       ── ACK, COMMITS ──►      how much it holds; offsets that were committed there
//! ```
//!
//! *Invariant:* a slave takes a byte only at the end of its own log, and only from a master whose log is
//! the same up to there. What says so is the [`Epochs`] of both.
//!
//! This crate knows no request of a client and no topic: tables are texts, and come from the broker.

mod election;
mod epochs;
mod follow;
mod foreign;
mod frame;
mod handles;
mod memory;
mod node;
mod repair;
mod replicas;
mod serve;

pub use election::{Change, Election, ElectionConfig, ElectionError, Member, Standing};
pub use epochs::{Epoch, Epochs};
pub use handles::Handles;
pub use memory::{Memory, MemoryError, Seat};
pub use node::{Foreign, Ha, HaConfig, Table, Tables, seat_at_start};
pub use replicas::{Replica, Status};
