//! A memory budget for partially received large frames, shared by all connections.
//!
//! Per-connection limits are not enough: a hundred peers that each send 15 MB of a 16 MB frame and
//! then stall would occupy 1.5 GB.
//!
//! A connection reserves a frame's full size before it reads more of the frame, so a frame with a
//! reservation can always complete. Without a reservation, the connection stops reading, which
//! applies back-pressure to the peer. While other connections wait, a reservation is evicted if its
//! frame has stalled for [`SILENCE_MAX`] or has taken longer than [`FRAME_TIME_MAX`]. Its
//! connection is then closed, and the peer must resend the frame.

use std::collections::BTreeMap;
use std::sync::{Arc, MutexGuard};
use std::task::Waker;
use std::time::Duration;

use runtime::Monotonic;
use runtime::sync::Mutex;

use crate::shared::Shared;

/// Frames up to this length need no reservation, because a read buffer can be this large anyway.
const FREE_BYTES_MAX: usize = 256 << 10;
/// How long a partial frame may stall while other connections wait for budget.
const SILENCE_MAX: Duration = Duration::from_secs(5);
/// How long a frame may take in total while other connections wait for budget.
const FRAME_TIME_MAX: Duration = Duration::from_secs(60);
/// The interval at which a waiting connection retries and checks for reservations to evict.
pub(crate) const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// The budget shared by all connections of a server or client.
pub(crate) struct FrameBudget {
    bytes_max: usize,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    bytes: usize,
    /// The reservations, by connection id.
    reservations: BTreeMap<u64, Reservation>,
    waiting: BTreeMap<u64, Waker>,
}

/// The reservation for one partial frame.
struct Reservation {
    bytes: usize,
    since: Monotonic,
    shared: Arc<Shared>,
}

/// Returns true if a frame of this total length needs a reservation.
pub(crate) fn is_large(frame_bytes: usize) -> bool {
    frame_bytes > FREE_BYTES_MAX
}

impl FrameBudget {
    pub(crate) fn new(bytes_max: usize) -> Self {
        Self { bytes_max, state: Mutex::default() }
    }

    /// Reserves `bytes` for a frame. Returns false if the budget is exhausted; `waker` is then
    /// woken when budget is released.
    pub(crate) fn reserve(&self, shared: &Arc<Shared>, bytes: usize, waker: &Waker) -> bool {
        let mut state = self.state();
        let now = shared.clock.monotonic();
        // A single frame is always admitted, even if it exceeds the budget.
        if state.bytes > 0 && state.bytes + bytes > self.bytes_max {
            runtime::sometimes!("remoting: a frame waited for room");
            state.waiting.insert(shared.id, waker.clone());
            state.evict_stalled(now);
            return false;
        }
        state.waiting.remove(&shared.id);
        state.bytes += bytes;
        state
            .reservations
            .insert(shared.id, Reservation { bytes, since: now, shared: shared.clone() });
        true
    }

    /// Releases a connection's reservation after its frame is complete or the connection has
    /// closed.
    pub(crate) fn release(&self, connection: u64) {
        let mut state = self.state();
        state.waiting.remove(&connection);
        let Some(reservation) = state.reservations.remove(&connection) else { return };
        state.bytes -= reservation.bytes;
        std::mem::take(&mut state.waiting).into_values().for_each(Waker::wake);
    }

    /// Returns the reserved bytes.
    pub(crate) fn used(&self) -> usize {
        self.state().bytes
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

impl State {
    /// Closes the connections whose frames have taken too long.
    fn evict_stalled(&self, now: Monotonic) {
        for reservation in self.reservations.values() {
            let silent = now.since(reservation.shared.read_at());
            let took = now.since(reservation.since);
            if (silent >= SILENCE_MAX || took >= FRAME_TIME_MAX) && !reservation.shared.is_closed()
            {
                tracing::warn!(
                    peer = %reservation.shared.peer,
                    frame_bytes = reservation.bytes,
                    ?took,
                    "connection closed: its partial frame stalled while other connections waited \
                     for buffer space"
                );
                reservation.shared.close(
                    "a partial frame stalled while other connections waited for buffer space",
                );
            }
        }
    }
}
