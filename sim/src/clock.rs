//! The clock of a node, with skew, drift and jumps.
//!
//! The wall clock can start skewed, run at a different rate, and jump forward or backward; see
//! [`crate::fault::clock`]. The monotonic clock never decreases and is unaffected by jumps. It
//! drifts with the same oscillator, and its origin changes with each process start.

use std::sync::{Arc, MutexGuard};
use std::time::Duration;

use runtime::sync::Mutex;
use runtime::{Boxed, ClockBackend, Monotonic};

use crate::env::SimEnv;

const MILLION: i128 = 1_000_000;

/// The hardware clock of one node, which persists across restarts. Clones share the clock.
#[derive(Clone)]
pub(crate) struct NodeClock(Arc<Shared>);

struct Shared {
    env: SimEnv,
    /// The true wall clock time at the start of the simulation, in ms since the Unix epoch.
    epoch_ms: u64,
    /// Local time minus UTC. It is the same on all nodes.
    utc_offset_ms: i64,
    state: Mutex<State>,
}

/// The state of a clock. All times are in nanoseconds.
#[derive(Clone, Copy, Default)]
struct State {
    /// The true time of the last rate change.
    true_base: i128,
    /// The oscillator's reading at the last rate change.
    local_base: i128,
    /// How much faster than true time the oscillator runs, in parts per million.
    drift_ppm: i64,
    /// The wall clock minus the oscillator's reading.
    wall_offset: i128,
}

impl State {
    fn local(&self, now: Duration) -> i128 {
        let passed = now.as_nanos() as i128 - self.true_base;
        // Avoid the expensive 128-bit division if possible, because every clock read comes here.
        match self.drift_ppm {
            0 => self.local_base + passed,
            ppm => self.local_base + passed * (MILLION + i128::from(ppm)) / MILLION,
        }
    }

    /// Returns the earliest true time at which the oscillator reads at least `local`.
    fn true_time(&self, local: i128) -> Duration {
        let rate = MILLION + i128::from(self.drift_ppm);
        let passed = match self.drift_ppm {
            0 => (local - self.local_base).max(0),
            _ => ((local - self.local_base) * MILLION + rate - 1) / rate,
        };
        let nanos = (self.true_base + passed + 1).clamp(0, i128::from(u64::MAX));
        Duration::from_nanos(nanos as u64)
    }
}

impl NodeClock {
    pub(crate) fn new(env: SimEnv, epoch_ms: u64) -> Self {
        let zones = [-480, 0, 0, 330, 480];
        let zone = zones[env.stream("clock/zone").below(zones.len() as u64) as usize];
        let utc_offset_ms = zone * 60_000;
        Self(Arc::new(Shared { env, epoch_ms, utc_offset_ms, state: Mutex::default() }))
    }

    /// Moves the wall clock by `by_ms` milliseconds.
    pub(crate) fn jump(&self, by_ms: i64) {
        self.state().wall_offset += i128::from(by_ms) * MILLION;
    }

    /// Makes the oscillator run `ppm` parts per million faster than true time, or slower if
    /// negative.
    pub(crate) fn set_drift(&self, ppm: i64) {
        let now = self.0.env.now();
        let mut state = self.state();
        state.local_base = state.local(now);
        state.true_base = now.as_nanos() as i128;
        state.drift_ppm = ppm.clamp(-900_000, 9_000_000);
    }

    /// Returns the node's wall clock minus the true wall clock, in milliseconds.
    pub(crate) fn error_ms(&self) -> i64 {
        let now = self.0.env.now();
        let state = self.state();
        ((state.local(now) + state.wall_offset - now.as_nanos() as i128) / MILLION) as i64
    }

    /// Returns the clock for a new process, whose monotonic clock currently reads `shows`.
    pub(crate) fn incarnation(&self, shows: Duration) -> SimClock {
        let local = self.state().local(self.0.env.now());
        SimClock { clock: self.clone(), origin: local - shows.as_nanos() as i128 }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.state.lock()
    }
}

/// The clock backend of one process on a node.
#[derive(Clone)]
pub(crate) struct SimClock {
    clock: NodeClock,
    /// The oscillator's reading at the origin of this process's monotonic clock.
    origin: i128,
}

impl SimClock {
    fn shows(&self) -> Duration {
        let shared = &self.clock.0;
        let local = self.clock.state().local(shared.env.now()) - self.origin;
        Duration::from_nanos(local.clamp(0, i128::from(u64::MAX)) as u64)
    }
}

impl ClockBackend for SimClock {
    fn now_ms(&self) -> u64 {
        let shared = &self.clock.0;
        let state = self.clock.state();
        let since = state.local(shared.env.now()) + state.wall_offset;
        let since = match i64::try_from(since) {
            Ok(since) => i128::from(since.div_euclid(MILLION as i64)),
            Err(_) => since.div_euclid(MILLION),
        };
        (i128::from(shared.epoch_ms) + since).clamp(0, i128::from(i64::MAX)) as u64
    }

    fn utc_offset_ms(&self, _at_ms: u64) -> i64 {
        self.clock.0.utc_offset_ms
    }

    fn monotonic(&self) -> Monotonic {
        Monotonic(self.shows())
    }

    fn sleep_until(&self, deadline: Monotonic) -> Boxed<'static, ()> {
        let clock = self.clone();
        Box::pin(async move {
            // The rate can change during the sleep, so check the deadline again after waking.
            while clock.shows() < deadline.0 {
                let local = clock.origin.saturating_add(deadline.0.as_nanos() as i128);
                let timer = clock.clock.state().true_time(local);
                clock.clock.0.env.timers.at(timer).await;
            }
        })
    }
}
