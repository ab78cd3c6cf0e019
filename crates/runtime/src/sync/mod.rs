//! Synchronization primitives with a deterministic wake order.
//!
//! Channels and semaphores come from `tokio::sync`, which needs no runtime. This module adds the
//! primitives that it lacks.

mod compat;
mod lock;
mod race;
mod stop;
mod watermark;
mod yield_now;

pub use compat::*;
pub use lock::{Mutex, RwLock};
pub use race::{Either, race};
pub use stop::Stop;
pub use watermark::{Closed, Wait, Watermark};
pub use yield_now::yield_now;
