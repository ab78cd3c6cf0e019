//! The state shared between a connection's handles and the task that drives it.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, MutexGuard, OnceLock};
use std::task::{Context, Waker};
use std::time::Duration;

use protocol::RemotingCommand;
use runtime::sync::{Mutex, Stop};
use runtime::{Clock, Monotonic};
use tokio::sync::oneshot;

use crate::config::Limits;
use crate::error::RemotingError;
use crate::outbox::{FrameTooLarge, Outbox};
use crate::pending::Pending;
use crate::relay::Relay;
use crate::reply::Reply;
use crate::request_limiter::RequestLimiter;

/// The lifecycle phase of a connection.
#[derive(Clone, Debug)]
pub(crate) enum Phase {
    /// The connection reads and writes.
    Open,
    /// The connection has stopped reading, and ends once all pending responses are written.
    Draining,
    /// The connection ends at the next poll of its task, for the given reason.
    Closing(Arc<str>),
    /// The connection has ended, for the given reason.
    Ended(Arc<str>),
}

/// The shared state as the connection task sees it at the start of a round.
pub(crate) struct ConnectionStatus {
    pub(crate) phase: Phase,
    /// The number of queued bytes that have not been moved to the task's write buffer yet.
    pub(crate) queued_bytes: usize,
    /// The number of in-flight requests on the ordinary path.
    pub(crate) in_flight: usize,
}

/// The shared state of one connection.
pub(crate) struct Shared {
    pub(crate) id: u64,
    pub(crate) peer: SocketAddr,
    pub(crate) local: SocketAddr,
    pub(crate) relay: OnceLock<Relay>,
    pub(crate) clock: Clock,
    pub(crate) limits: Limits,
    /// The limiter for in-flight requests across all connections.
    limiter: Arc<RequestLimiter>,
    /// Signaled after the connection has ended and its service has been notified.
    pub(crate) ended: Stop,
    /// The time of the last read, in nanoseconds on the monotonic clock.
    read_at: AtomicU64,
    state: Mutex<State>,
}

struct State {
    phase: Phase,
    queue: Outbox,
    pending: Pending,
    in_flight: usize,
    /// The number of in-flight requests that are suspended.
    suspended: usize,
    waker: Option<Waker>,
}

impl State {
    fn wake(&self) {
        if let Some(waker) = &self.waker {
            waker.wake_by_ref();
        }
    }
}

impl Shared {
    /// The write buffer is refilled when it holds fewer bytes than this. The queue and then the
    /// fast path refill at the same threshold, so that neither starves the other when the peer is
    /// slow.
    pub(crate) const REFILL_BYTES: usize = 256 << 10;

    /// Creates the state of a connection. `ends` is the remote address followed by the local
    /// address.
    pub(crate) fn new(
        id: u64,
        ends: (SocketAddr, SocketAddr),
        clock: Clock,
        limits: Limits,
        limiter: Arc<RequestLimiter>,
    ) -> Self {
        let (peer, local) = ends;
        let state = State {
            phase: Phase::Open,
            queue: Outbox::new(),
            pending: Pending::default(),
            in_flight: 0,
            suspended: 0,
            waker: None,
        };
        let read_at = AtomicU64::new(nanos(clock.monotonic()));
        let (ended, state) = (Stop::new(), Mutex::new(state));
        Self {
            id,
            peer,
            local,
            relay: OnceLock::new(),
            clock,
            limits,
            limiter,
            ended,
            read_at,
            state,
        }
    }

    /// Registers the task's waker, moves queued data to `out` if `out` is running low, and returns
    /// the current state.
    pub(crate) fn refill(&self, context: &Context<'_>, out: &mut Outbox) -> ConnectionStatus {
        let mut state = self.state();
        match &mut state.waker {
            Some(waker) => waker.clone_from(context.waker()),
            none => *none = Some(context.waker().clone()),
        }
        if out.len_bytes() < Self::REFILL_BYTES && !state.queue.is_empty() {
            out.append(&mut state.queue);
        }
        ConnectionStatus {
            phase: state.phase.clone(),
            queued_bytes: state.queue.len_bytes(),
            in_flight: state.in_flight,
        }
    }

    /// Queues an outgoing request, and returns its opaque and the receiver for its response.
    pub(crate) fn queue_request(
        &self,
        mut command: RemotingCommand,
    ) -> Result<(i32, oneshot::Receiver<RemotingCommand>), RemotingError> {
        let mut state = self.state();
        self.admit(&state)?;
        command.opaque = state.pending.next_opaque();
        self.queue(&mut state, &command)?;
        let waiter = state.pending.wait(&command);
        state.wake();
        Ok((command.opaque, waiter))
    }

    /// Queues an outgoing oneway request.
    pub(crate) fn queue_oneway(&self, mut command: RemotingCommand) -> Result<(), RemotingError> {
        let mut state = self.state();
        self.admit(&state)?;
        command.opaque = state.pending.next_opaque();
        self.queue(&mut state, &command)?;
        state.wake();
        Ok(())
    }

    /// Queues a response. Responses need no limit of their own, because in-flight requests are
    /// limited and reading stops while the outbound limit is exceeded.
    pub(crate) fn queue_response(&self, reply: Reply) -> Result<(), FrameTooLarge> {
        let mut state = self.state();
        if matches!(state.phase, Phase::Ended(_)) {
            return Ok(());
        }
        state.queue.push_command(&reply.command, reply.body)?;
        state.wake();
        Ok(())
    }

    /// Frees the queue's buffers, unless data is queued.
    pub(crate) fn release_memory(&self) {
        self.state().queue.release_memory();
    }

    /// Returns true if queued data is waiting for [`Shared::refill`].
    pub(crate) fn has_queued(&self) -> bool {
        !self.state().queue.is_empty()
    }

    /// Removes the pending request `opaque` after its caller has stopped waiting.
    pub(crate) fn forget(&self, opaque: i32) {
        self.state().pending.forget(opaque);
    }

    /// Delivers a response to the waiting caller. Returns false if there is none.
    pub(crate) fn resolve(&self, response: RemotingCommand) -> bool {
        self.state().pending.resolve(response)
    }

    /// Acquires an in-flight permit for this connection. At the limit, returns the number of
    /// permits in use as the error.
    pub(crate) fn enter(&self) -> Result<(), usize> {
        let mut state = self.state();
        let running = state.in_flight.saturating_sub(state.suspended);
        if running >= self.limits.requests_in_flight_max {
            return Err(running);
        }
        state.in_flight += 1;
        Ok(())
    }

    /// Releases an in-flight permit.
    pub(crate) fn leave(&self) {
        let mut state = self.state();
        state.in_flight -= 1;
        if matches!(state.phase, Phase::Draining) {
            state.wake();
        }
    }

    /// Marks one in-flight request as suspended. Returns false if too many requests are suspended
    /// across all connections.
    pub(crate) fn suspend(&self) -> bool {
        let suspended = self.limiter.suspend();
        self.state().suspended += usize::from(suspended);
        suspended
    }

    /// Marks a suspended request as running again.
    pub(crate) fn resume(&self) {
        self.limiter.resume();
        self.state().suspended -= 1;
    }

    /// Requests an immediate close, which discards queued data.
    pub(crate) fn close(&self, cause: &str) {
        let mut state = self.state();
        if matches!(state.phase, Phase::Open | Phase::Draining) {
            state.phase = Phase::Closing(cause.into());
            state.wake();
        }
    }

    /// Requests a close after all pending responses are written.
    pub(crate) fn drain(&self) {
        let mut state = self.state();
        if matches!(state.phase, Phase::Open) {
            state.phase = Phase::Draining;
            state.wake();
        }
    }

    /// Marks the connection as ended and fails all pending requests. Only the first cause is kept.
    pub(crate) fn fail(&self, cause: &str) {
        let mut state = self.state();
        if !matches!(state.phase, Phase::Ended(_)) {
            state.phase = Phase::Ended(cause.into());
            state.pending.clear();
            state.queue = Outbox::new();
            state.waker = None;
        }
    }

    /// Returns true if the connection accepts new requests.
    pub(crate) fn is_open(&self) -> bool {
        matches!(self.state().phase, Phase::Open)
    }

    /// Returns true if the connection is closing or has ended.
    pub(crate) fn is_closed(&self) -> bool {
        matches!(self.state().phase, Phase::Closing(_) | Phase::Ended(_))
    }

    /// Returns the size of the queued requests and ordinary-path responses, in bytes.
    pub(crate) fn queued_bytes(&self) -> usize {
        self.state().queue.len_bytes()
    }

    /// Records the time of a read.
    pub(crate) fn note_read(&self, now: Monotonic) {
        self.read_at.store(nanos(now), Ordering::Relaxed);
    }

    /// Returns the time of the last read.
    pub(crate) fn read_at(&self) -> Monotonic {
        Monotonic(Duration::from_nanos(self.read_at.load(Ordering::Relaxed)))
    }

    /// Builds the error for a request on a connection that is closing or has ended.
    pub(crate) fn closed_error(&self, sent: bool) -> RemotingError {
        let cause = match &self.state().phase {
            Phase::Closing(cause) | Phase::Ended(cause) => cause.clone(),
            Phase::Open | Phase::Draining => "the connection is shutting down".into(),
        };
        RemotingError::Closed { peer: self.peer, cause, sent }
    }

    fn admit(&self, state: &State) -> Result<(), RemotingError> {
        let (awaited, queued_bytes) = (state.pending.len(), state.queue.len_bytes());
        match &state.phase {
            Phase::Open => {}
            Phase::Draining => {
                let cause = "the connection is shutting down".into();
                return Err(RemotingError::Closed { peer: self.peer, cause, sent: false });
            }
            Phase::Closing(cause) | Phase::Ended(cause) => {
                let cause = cause.clone();
                return Err(RemotingError::Closed { peer: self.peer, cause, sent: false });
            }
        }
        let limits = &self.limits;
        if awaited < limits.pending_max && queued_bytes < limits.outbound_bytes_max {
            return Ok(());
        }
        Err(RemotingError::TooManyRequests {
            peer: self.peer,
            awaited,
            awaited_max: limits.pending_max,
            queued_bytes,
            queued_bytes_max: limits.outbound_bytes_max,
        })
    }

    fn queue(&self, state: &mut State, command: &RemotingCommand) -> Result<(), RemotingError> {
        state
            .queue
            .push_command(command, Vec::new())
            .map_err(|source| RemotingError::Protocol { peer: self.peer, source })
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

fn nanos(at: Monotonic) -> u64 {
    u64::try_from(at.0.as_nanos()).unwrap_or(u64::MAX)
}
