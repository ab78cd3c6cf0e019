//! Decides whether a connection holds its sends while the log's next segment or blocks are allocated.
//!
//! The ordinary path also waits for that space, but it resumes its sends in any order.

use std::time::Duration;

use runtime::Monotonic;
use store::{AppendError, Appender};

/// The maximum time for which a connection holds sends and stops reading.
pub(super) const HOLD_MAX: Duration = Duration::from_secs(1);

/// The wait of one connection.
#[derive(Default)]
pub(super) struct SpaceWait {
    /// Set while the log lacks space. After this time, the sends take the ordinary path.
    deadline: Option<Monotonic>,
    is_waiting: bool,
}

impl SpaceWait {
    /// Records whether the log has room for the `len` bytes of a read. Returns true if its sends must wait.
    pub(super) fn update(&mut self, log: &Appender<'_>, len: u64, now: Monotonic) -> bool {
        let room = match log.has_room(len) {
            Err(AppendError::TooLarge { max, .. }) => log.has_room(max),
            room => room,
        };
        let lacks_space = matches!(room, Err(AppendError::SegmentNotReady));
        // An old deadline belongs to an earlier allocation.
        let current = self.deadline.filter(|deadline| now < *deadline + HOLD_MAX);
        self.deadline = lacks_space.then(|| current.unwrap_or(now + HOLD_MAX));
        self.is_waiting = self.deadline.is_some_and(|deadline| now < deadline);
        self.is_waiting
    }

    pub(super) fn is_waiting(&self) -> bool {
        self.is_waiting
    }

    /// Returns the deadline of the sends that must wait, which the caller then holds.
    pub(super) fn take_deadline(&mut self) -> Option<Monotonic> {
        self.deadline.filter(|_| std::mem::take(&mut self.is_waiting))
    }
}
