//! Spreads the work of an upload over time, so that it does not delay requests.
//!
//! Reading, hashing and sending 16 MiB occupies a CPU for tens of milliseconds. Yielding is not
//! enough, because the runtime polls its sockets only rarely while a task is ready.

use std::time::Duration;

use runtime::sync::yield_now;
use runtime::{Boxed, Clock};

/// The pause after each step.
const PAUSE: Duration = Duration::from_millis(1);

/// The speed of one upload. Its steps grow with the backlog, so that it is as slow as possible but
/// still keeps up with the log.
#[derive(Clone, Default)]
pub struct Pace {
    /// The clock and the number of bytes between pauses. `None` means full speed.
    steps: Option<(Clock, u64)>,
    /// The number of bytes since the last pause.
    used: u64,
}

impl Pace {
    /// The number of bytes to process between two calls of [`Pace::step`]. Hashing them takes about
    /// 0.1 ms.
    pub const STEP_LEN: usize = 64 << 10;

    /// Returns the pace for a backlog of `backlog` bytes. From `backlog_max`, that is full speed.
    pub fn new(clock: &Clock, backlog: u64, backlog_max: u64) -> Self {
        let steps = step_len(backlog, backlog_max).map(|len| (clock.clone(), len));
        Self { steps, used: 0 }
    }

    /// Counts `len` processed bytes, and pauses or yields.
    pub async fn step(&mut self, len: usize) {
        match self.pause_after(len) {
            Some(pause) => pause.await,
            None => yield_now().await,
        }
    }

    /// Counts `len` processed bytes. Returns the pause that must follow them, if any.
    pub(crate) fn pause_after(&mut self, len: usize) -> Option<Boxed<'static, ()>> {
        let (clock, step_len) = self.steps.as_ref()?;
        self.used += len as u64;
        if self.used < *step_len {
            return None;
        }
        self.used %= step_len;
        runtime::sometimes!("tier: an upload paused between steps");
        Some(clock.sleep_until(clock.monotonic() + PAUSE))
    }
}

/// Returns the number of bytes between pauses, or `None` for full speed.
fn step_len(backlog: u64, backlog_max: u64) -> Option<u64> {
    let shortest = if runtime::buggify!("tier: an upload takes small steps") {
        1 << 10
    } else {
        Pace::STEP_LEN as u64
    };
    shortest.saturating_mul(backlog_max).checked_div(backlog_max.saturating_sub(backlog))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steps_grow_with_the_backlog_until_the_pauses_end() {
        let kib = [0, 50, 90, 100, 101].map(|backlog| step_len(backlog, 100).map(|len| len >> 10));
        assert_eq!(kib, [Some(64), Some(128), Some(640), None, None]);
        assert_eq!(step_len(0, 0), None);
    }
}
