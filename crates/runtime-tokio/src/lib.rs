//! The five doors opened onto this machine: tokio, memory maps and the operating system.
//!
//! *Invariant:* this package decides nothing. It knows no message, no log and no protocol; whoever
//! looks for a policy (when to sync, whom to connect to) looks above. Everything it promises is
//! written at the traits of `runtime` and checked by `runtime::testing::suite`, which the
//! simulated twin passes too.

#![expect(clippy::disallowed_methods, reason = "these are the doors that the others go through")]

mod blocking;
mod clock;
mod directory;
mod disk;
mod file;
mod limits;
mod lock;
mod memory;
mod net;
mod open_file;
mod pace;
mod ring;
mod rng;
mod segment;
mod signal;
mod sparse;
mod sync_thread;
mod task;

use std::io;
use std::path::{Path, PathBuf};

use runtime::{Clock, Disk, Net, Runtime, Tasks};

pub use clock::clock_is_synchronised;
pub use limits::raise_open_files;
pub use signal::{StopSignals, stop_requested};

/// The doors of this process.
pub struct TokioRuntime;

impl TokioRuntime {
    /// Opens the doors: files below `root` (created when missing), this machine's network and
    /// clocks, tasks on the tokio runtime this is called from.
    ///
    /// # Errors
    /// `root` cannot be created or is no directory; there is no source of entropy; the caller is
    /// outside any tokio runtime.
    pub fn open(root: &Path) -> io::Result<Runtime> {
        Self::open_with(root, &[])
    }

    /// As [`TokioRuntime::open`], and the disk also takes absolute paths that are one of these
    /// directories or lie below one: they may be on other disks. None of them is created.
    ///
    /// # Errors
    /// As for [`TokioRuntime::open`].
    pub fn open_with(root: &Path, directories: &[PathBuf]) -> io::Result<Runtime> {
        let handle = tokio::runtime::Handle::try_current().map_err(io::Error::other)?;
        Ok(Runtime {
            clock: Clock::new(clock::MachineClock::new()),
            disk: Disk::new(disk::MachineDisk::open(root, directories, handle.clone())?),
            net: Net::new(net::MachineNet),
            rng: rng::from_entropy()?,
            tasks: Tasks::new(task::MachineTasks::new(handle)),
        })
    }
}
