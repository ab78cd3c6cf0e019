//! A simulated disk that loses unsynced data.
//!
//! Modelled faults:
//! - Power failure ([`crate::Control::power_fail`]): each dirty page is lost, kept, or torn at
//!   512-byte sector boundaries. Unsynced length changes, creations, renames and removals can be
//!   lost, and a truncated file can revert to its old contents.
//! - Background writeback: dirty pages reach the device in any order, also across files.
//! - [`crate::fault::sync_error`]: an fsync fails and marks its pages clean without writing them,
//!   so the next fsync succeeds.
//! - [`crate::fault::io_error`]: a read or a write fails.
//! - [`crate::fault::full_disk`]: the disk runs out of space.
//! - [`crate::fault::slow_disk`]: the disk or some of its files are slow, or the disk stalls.
//! - [`crate::fault::misdirected_write`]: a page overwrites another page on the device.
//! - [`crate::fault::bad_sector`]: a page is unreadable until it is rewritten.
//! - [`crate::fault::bit_rot`]: a bit flips on the device.
//! - [`crate::fault::wiped_disk`]: the disk is replaced with an empty disk.
//!
//! Not modelled: loss or corruption of a synced page other than by bit rot or a misdirected write,
//! a partial rename, and loss of a directory created by `create_dir`.

mod backend;
mod crash;
mod danger;
mod error;
mod file;
mod identity;
mod image;
mod machine;
mod page;
mod recorder;
mod segment;
mod settings;
mod sync;
mod tree;
mod writeback;

pub use crash::{Crashes, Wreck};
pub use danger::Danger;
pub use image::DiskImages;
pub use page::{PAGE, SECTOR};

pub(crate) use backend::SimDisk;
pub(crate) use machine::NodeDisk;
