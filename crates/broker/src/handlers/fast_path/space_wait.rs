//! Decides whether a connection holds its sends while the log's next segment or blocks are allocated.
//!
//! The ordinary path also waits for that space, but it resumes its sends in any order.

use std::time::Duration;

use runtime::Monotonic;
use store::AppendError;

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
    /// Records whether the log has `room` for the sends of a read. Returns true if they must wait.
    pub(super) fn update(&mut self, room: Result<(), AppendError>, now: Monotonic) -> bool {
        let lacks_space = matches!(room, Err(AppendError::SegmentNotReady));
        self.deadline = lacks_space.then(|| self.deadline.unwrap_or(now + HOLD_MAX));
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
