//! Fault injection, with one module per fault class. Every function takes the world's
//! [`crate::Control`] and acts immediately; the caller decides when and how often.

pub mod accept_error;
pub mod bad_sector;
pub mod bandwidth;
pub mod bit_rot;
pub mod clock;
pub mod clog;
pub mod firewall;
pub mod full_disk;
pub mod half_open;
pub mod io_error;
pub mod late_task;
pub mod latency;
pub mod loss;
pub mod lost_files;
pub mod misdirected_write;
pub mod partition;
pub mod refuse;
pub mod reset;
pub mod slow_disk;
pub mod slow_reader;
pub mod split;
pub mod sync_error;
pub mod wiped_disk;
