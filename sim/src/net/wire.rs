//! The state machine of one connection: two pipes and two ends. It has no access to nodes or links;
//! the caller supplies the current time and all latencies.

use std::collections::VecDeque;
use std::io::ErrorKind;
use std::task::Waker;
use std::time::Duration;

use bytes::{Buf, Bytes};

/// The data in flight from one end to the other.
#[derive(Default)]
pub(crate) struct Pipe {
    /// The packets with their arrival times, which never decrease.
    queue: VecDeque<(Duration, Bytes)>,
    /// The arrival time of the FIN, once the sender has shut down the stream.
    fin: Option<Duration>,
    last_arrival: Duration,
    /// When the pipe was partitioned. Data that arrived earlier can still be read.
    cut_at: Option<Duration>,
    /// The bytes that were sent and that the sender does not know to have been read.
    held: usize,
    /// The bytes that were read while the reverse direction was partitioned, so that the sender was
    /// not notified.
    unreported: usize,
    /// Since when the sender has had data that cannot be acknowledged.
    stuck_since: Option<Duration>,
}

impl Pipe {
    /// Returns true if a packet due at `at` has arrived by `now`.
    fn arrived(&self, at: Duration, now: Duration) -> bool {
        at <= now && self.cut_at.is_none_or(|cut| at <= cut)
    }

    /// Returns the arrival time of the next packet or the FIN, or `None` if nothing can arrive.
    fn next_arrival(&self) -> Option<Duration> {
        let next = self.queue.front().map(|(at, _)| *at).or(self.fin)?;
        self.cut_at.is_none_or(|cut| next <= cut).then_some(next)
    }
}

/// One end of a connection.
#[derive(Default)]
pub(crate) struct End {
    reader: Option<Waker>,
    writer: Option<Waker>,
    /// Whether this end is closed or its process is dead.
    gone: bool,
    /// The time from which operations on this end fail, and the error.
    fails: Option<(Duration, ErrorKind)>,
}

impl End {
    fn wake(&mut self) {
        self.reader.take().into_iter().chain(self.writer.take()).for_each(Waker::wake);
    }
}

/// The result of a read attempt.
pub(crate) enum Read {
    /// The number of bytes read, or 0 at the end of the stream.
    Bytes(usize),
    Failed(ErrorKind),
    /// No data is available. Retry at the given time or when woken.
    Wait(Option<Duration>),
}

/// The space available for a write.
pub(crate) enum WriteSpace {
    /// This many bytes can be written, at least 1.
    Bytes(usize),
    Failed(ErrorKind),
    /// The window is full. Retry at the given time or when woken.
    Wait(Option<Duration>),
}

/// The transit time of a packet.
#[derive(Clone, Copy)]
pub(crate) struct Transit {
    /// The latency on an idle connection.
    pub(crate) latency: Duration,
    /// The transmission time, during which the packet occupies the connection.
    pub(crate) passage: Duration,
}

/// A connection between end 0 and end 1. Pipe `i` is written by end `i`.
#[derive(Default)]
pub(crate) struct Wire {
    pipes: [Pipe; 2],
    ends: [End; 2],
    /// Whether a middlebox dropped the connection. No data passes, and neither end is notified.
    lost: bool,
}

impl Wire {
    /// Returns the error of `end` at `now`, or otherwise the time of its next scheduled error, if
    /// any.
    fn failure(
        &self,
        end: usize,
        now: Duration,
        give_up: Duration,
    ) -> Result<Option<Duration>, ErrorKind> {
        let stuck = self.pipes[end].stuck_since.map(|since| (since + give_up, ErrorKind::TimedOut));
        match self.ends[end].fails.into_iter().chain(stuck).min_by_key(|(at, _)| *at) {
            Some((at, kind)) if at <= now => Err(kind),
            later => Ok(later.map(|(at, _)| at)),
        }
    }

    /// Reads up to `into.len()` bytes that have arrived at `end`.
    pub(crate) fn read(
        &mut self,
        end: usize,
        now: Duration,
        give_up: Duration,
        into: &mut [u8],
    ) -> Read {
        let mut taken = 0;
        let pipe = &mut self.pipes[1 - end];
        while let Some(&(at, _)) = pipe.queue.front() {
            if taken == into.len() || !pipe.arrived(at, now) {
                break;
            }
            let (_, piece) = pipe.queue.front_mut().expect("the queue is not empty");
            let count = piece.len().min(into.len() - taken);
            piece.copy_to_slice(&mut into[taken..taken + count]);
            taken += count;
            if piece.is_empty() {
                pipe.queue.pop_front();
            }
        }
        if taken > 0 {
            self.report(end, taken);
            return Read::Bytes(taken);
        }
        let failure = match self.failure(end, now, give_up) {
            Err(kind) => return Read::Failed(kind),
            Ok(later) => later,
        };
        let pipe = &self.pipes[1 - end];
        if pipe.queue.is_empty() && pipe.fin.is_some_and(|at| pipe.arrived(at, now)) {
            return Read::Bytes(0);
        }
        Read::Wait(failure.into_iter().chain(pipe.next_arrival()).min())
    }

    /// Frees `count` bytes of the sender's window after `end` has read them, unless the reverse
    /// direction is partitioned.
    fn report(&mut self, end: usize, count: usize) {
        let is_ack_delivered = self.pipes[end].cut_at.is_none();
        let pipe = &mut self.pipes[1 - end];
        if !is_ack_delivered {
            pipe.unreported += count;
            return;
        }
        pipe.held -= count;
        if let Some(writer) = self.ends[1 - end].writer.take() {
            writer.wake();
        }
    }

    /// Returns how many bytes `end` can write now.
    pub(crate) fn room(
        &self,
        end: usize,
        now: Duration,
        give_up: Duration,
        window: usize,
    ) -> WriteSpace {
        match self.failure(end, now, give_up) {
            Err(kind) => WriteSpace::Failed(kind),
            Ok(_) if self.pipes[end].fin.is_some() => WriteSpace::Failed(ErrorKind::BrokenPipe),
            Ok(later) => match window.saturating_sub(self.pipes[end].held) {
                0 => WriteSpace::Wait(later),
                room => WriteSpace::Bytes(room),
            },
        }
    }

    /// Sends a packet from `end`. Returns false if the other end is closed. `wake_after`
    /// schedules the wake-up of a waiting reader.
    pub(crate) fn send(
        &mut self,
        end: usize,
        now: Duration,
        transit: Transit,
        piece: Bytes,
        wake_after: impl FnOnce(Duration, &Waker),
    ) -> bool {
        let is_ack_blocked = self.pipes[1 - end].cut_at.is_some();
        let pipe = &mut self.pipes[end];
        pipe.held += piece.len();
        if pipe.cut_at.is_some() || is_ack_blocked {
            pipe.stuck_since.get_or_insert(now);
        }
        if self.ends[1 - end].gone {
            return false;
        }
        // A packet arrives after the previous packet, plus its own transmission time.
        let at = (now + transit.latency).max(pipe.last_arrival + transit.passage);
        pipe.last_arrival = at;
        pipe.queue.push_back((at, piece));
        // The reader stays registered, because the connection can fail before the packet arrives.
        // If an earlier packet is queued, the reader already has a wake-up.
        if let (1, Some(reader)) = (pipe.queue.len(), &self.ends[1 - end].reader) {
            wake_after(at - now, reader);
        }
        true
    }

    /// Shuts down writing on `end`, so that the peer reads to the end of the stream. Idempotent.
    pub(crate) fn shutdown(&mut self, end: usize, now: Duration, latency: Duration) {
        let pipe = &mut self.pipes[end];
        if pipe.fin.is_none() {
            pipe.fin = Some((now + latency).max(pipe.last_arrival));
            pipe.last_arrival = pipe.last_arrival.max(now + latency);
        }
        if let Some(reader) = self.ends[1 - end].reader.take() {
            reader.wake();
        }
    }

    /// Returns true if data for `end` is unread or in flight.
    pub(crate) fn unread(&self, end: usize) -> bool {
        !self.pipes[1 - end].queue.is_empty()
    }

    /// Returns the number of bytes for `end` that are unread or in flight, and whether their pipe
    /// is partitioned.
    pub(crate) fn unread_bytes(&self, end: usize) -> (usize, bool) {
        let pipe = &self.pipes[1 - end];
        (pipe.queue.iter().map(|(_, piece)| piece.len()).sum(), pipe.cut_at.is_some())
    }

    /// Returns the number of bytes that `end` can read at `now`.
    pub(crate) fn arrived_bytes(&self, end: usize, now: Duration) -> usize {
        let pipe = &self.pipes[1 - end];
        let arrived = pipe.queue.iter().take_while(|(at, _)| pipe.arrived(*at, now));
        arrived.map(|(_, piece)| piece.len()).sum()
    }

    /// Closes `end`. Pending and future data for it is discarded.
    pub(crate) fn leave(&mut self, end: usize) {
        self.ends[end].gone = true;
        self.ends[end].wake();
        self.pipes[1 - end].queue.clear();
    }

    /// Returns true if `end` is closed.
    pub(crate) fn is_gone(&self, end: usize) -> bool {
        self.ends[end].gone
    }

    /// Returns true if `end` has sent data that is not known to have been read.
    pub(crate) fn has_unacknowledged_data(&self, end: usize) -> bool {
        self.pipes[end].held > 0
    }

    /// Drops all traffic from `now` on, without ever notifying either end.
    pub(crate) fn lose(&mut self, now: Duration) {
        self.lost = true;
        self.cut(0, now);
        self.cut(1, now);
    }

    /// Makes `end` fail with `kind` from time `at`, unless it has an earlier error or the
    /// connection was silently dropped.
    pub(crate) fn fail(&mut self, end: usize, at: Duration, kind: ErrorKind) {
        if self.lost {
            return;
        }
        let fails = &mut self.ends[end].fails;
        if fails.is_none_or(|(earlier, _)| at < earlier) {
            *fails = Some((at, kind));
        }
        self.ends[end].wake();
    }

    /// Discards the data that has not arrived by `now`, after a reset.
    pub(crate) fn drop_in_flight(&mut self, now: Duration) {
        for pipe in &mut self.pipes {
            pipe.queue.retain(|(at, _)| *at <= now);
        }
    }

    /// Blocks the delivery of data sent by `end` from `now` on.
    pub(crate) fn cut(&mut self, end: usize, now: Duration) {
        self.pipes[end].cut_at.get_or_insert(now);
        for pipe in &mut self.pipes {
            if pipe.held > 0 {
                pipe.stuck_since.get_or_insert(now);
            }
        }
        self.ends.iter_mut().for_each(End::wake);
    }

    /// Resumes the delivery of data sent by `end`. Delayed data arrives after `retransmission`.
    pub(crate) fn heal(&mut self, end: usize, now: Duration, retransmission: Duration) {
        if self.lost {
            return;
        }
        let Some(cut) = self.pipes[end].cut_at.take() else { return };
        let again = now + retransmission;
        let pipe = &mut self.pipes[end];
        let in_flight = pipe.queue.iter_mut().map(|(at, _)| at).chain(&mut pipe.fin);
        for at in in_flight.filter(|at| **at > cut) {
            *at = again.max(*at);
            pipe.last_arrival = pipe.last_arrival.max(*at);
        }
        let other = &mut self.pipes[1 - end];
        other.held -= std::mem::take(&mut other.unreported);
        if self.pipes.iter().all(|pipe| pipe.cut_at.is_none()) {
            self.pipes.iter_mut().for_each(|pipe| pipe.stuck_since = None);
        }
        self.ends.iter_mut().for_each(End::wake);
    }

    /// Registers the waker to call when `end` becomes readable.
    pub(crate) fn await_read(&mut self, end: usize, waker: &Waker) {
        self.ends[end].reader.get_or_insert_with(|| waker.clone()).clone_from(waker);
    }

    /// Registers the waker to call when `end` becomes writable.
    pub(crate) fn await_write(&mut self, end: usize, waker: &Waker) {
        self.ends[end].writer = Some(waker.clone());
    }
}
