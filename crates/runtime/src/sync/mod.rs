//! Synchronization primitives with a deterministic wake order.
//!
//! Channels and semaphores come from `tokio::sync`, which needs no runtime. This module adds the
//! primitives that it lacks.

mod give_way;
mod race;
mod stop;
mod watermark;

pub use give_way::give_way;
pub use race::{Either, race};
pub use stop::Stop;
pub use watermark::{Closed, Wait, Watermark};
