//! The task that drives a connection. It reads, serves and writes until none of these can make
//! progress.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use protocol::RemotingCommand;
use protocol::fast::peek;
use protocol::frame::Frame;
use protocol::limits::{self, LimitError};
use runtime::{Boxed, Monotonic, Stream};
use tokio::io::AsyncWrite;

use bytes::Bytes;

use crate::frame_budget::{FrameBudget, RETRY_INTERVAL, is_large};
use crate::ordinary::Ordinary;
use crate::outbox::Outbox;
use crate::proxy_protocol::{UNEXPECTED_HEADER, starts_like_header};
use crate::read_buffer::ReadBuffer;
use crate::service::FastPath;
use crate::shared::{ConnectionStatus, Phase, Shared};
use crate::spare::Buffers;

/// The maximum number of read, serve and write rounds in one poll before the task yields.
const ROUNDS_MAX: usize = 32;

/// The maximum number of slices in one vectored write. It fits four pull responses of 32 messages.
const SLICES_MAX: usize = 136;

/// Bodies up to this length are copied out of the read buffer, so that a long-lived request, such
/// as a suspended pull, does not pin the whole buffer.
const BODY_COPIED_MAX: usize = 1024;

/// A read or write of at least this many bytes enlarges the connection's buffers.
const BURST_LEN: usize = 4 << 10;

/// The buffers are freed when the connection has been idle for this long after a burst.
const RELEASE_AFTER: Duration = Duration::from_secs(5);

/// The idle timer is polled from this long before its deadline, in case it fires early.
const TIMER_MARGIN: Duration = Duration::from_secs(1);

/// Why a connection ended.
#[derive(Debug)]
enum End {
    /// The peer closed the connection after sending `partial_bytes` of an incomplete frame.
    Peer { partial_bytes: usize },
    /// An I/O error occurred.
    Io(io::Error),
    /// The peer sent an invalid frame or command.
    InvalidData(String),
    /// The peer is a gRPC client.
    Http2 { grpc_port: Option<u16> },
    /// Nothing was read or written within the idle timeout.
    Idle,
    /// This side closed the connection, for the given reason.
    Requested(Arc<str>),
    /// All pending responses were written during a graceful shutdown.
    Drained,
}

impl std::fmt::Display for End {
    fn fmt(&self, to: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Peer { partial_bytes: 0 } => to.write_str("closed by the peer"),
            Self::Peer { partial_bytes } => {
                write!(to, "closed by the peer {partial_bytes} bytes into a frame")
            }
            Self::Io(error) => write!(to, "network error: {error}"),
            Self::InvalidData(cause) => write!(to, "the peer sent invalid data: {cause}"),
            Self::Http2 { grpc_port } => {
                to.write_str("this port does not serve gRPC (HTTP/2); connect the client to ")?;
                match grpc_port {
                    Some(port) => write!(to, "port {port}"),
                    None => to.write_str("a broker's grpcServerPort, which is 8081 by default"),
                }
            }
            Self::Idle => to.write_str("the idle timeout expired"),
            Self::Requested(cause) => to.write_str(cause),
            Self::Drained => to.write_str("drained for shutdown"),
        }
    }
}

/// Drives a connection until it ends, then notifies its service.
pub(crate) async fn drive(stream: Stream, ordinary: Ordinary, frame_budget: Arc<FrameBudget>) {
    let service = ordinary.service.clone();
    let connection = ordinary.connection.clone();
    service.opened(&connection);
    let fast = service.fast_path(&connection);
    let mut driver = Driver::new(stream, ordinary, fast, frame_budget);
    let end = std::future::poll_fn(|context| driver.poll(context)).await;
    let end = driver.write_failure.take().unwrap_or(end);
    let (peer, local) = (connection.peer_addr(), connection.local_addr());
    match &end {
        End::InvalidData(_) | End::Http2 { .. } => {
            tracing::warn!(%peer, %local, "connection closed: {end}")
        }
        End::Io(error) if runtime::HandshakeError::is_source_of(error) => {
            service.tls_failed(&connection, error);
        }
        _ => tracing::debug!(%peer, %local, "connection closed: {end}"),
    }
    driver.shared.fail(&end.to_string());
    driver.ordinary.detach_inline();
    if let Some(rest) = driver.fast.as_mut().and_then(|fast| fast.take_unfinished()) {
        driver.ordinary.tasks.detach("request", rest);
    }
    drop(driver);
    service.closed(&connection);
    connection.shared().ended.stop();
}

struct Driver {
    stream: Stream,
    shared: Arc<Shared>,
    ordinary: Ordinary,
    fast: Option<Box<dyn FastPath>>,
    read_buffer: ReadBuffer,
    frame_budget: Arc<FrameBudget>,
    /// True if the partially received frame has a reservation in the frame budget.
    has_budget: bool,
    /// The timer for retrying a reservation that failed.
    budget_retry: Option<Boxed<'static, ()>>,
    /// The frames of the current read; `responses` receives the response frames. Both vectors are
    /// kept to reuse their allocations.
    frames: Vec<Frame>,
    responses: Vec<Frame>,
    /// The data that is currently being written.
    out: Outbox,
    /// True if data was written but not flushed. A TLS stream buffers writes.
    unflushed: bool,
    /// The error of a failed write. The connection then discards its output, but reads to the end of
    /// the stream, because the peer may have written requests just before it closed the connection.
    write_failure: Option<End>,
    /// True if a frame has exceeded a limit. Only the first such frame of a connection is logged.
    has_rejected: bool,
    /// True from a burst until the buffers are freed. Otherwise the connection uses its thread's
    /// [spare buffers](crate::spare).
    has_grown: bool,
    active_at: Monotonic,
    /// The idle timer. It is re-armed only when it fires, not on every read or write.
    idle: Boxed<'static, ()>,
    idle_due: Monotonic,
    /// The waker that the idle timer holds. Polling the timer again would only miss the CPU cache.
    idle_waker: Option<Waker>,
    polled_at: Monotonic,
}

impl Drop for Driver {
    /// Fails the pending requests even if the task is dropped, as when its node dies, so that no
    /// caller hangs.
    fn drop(&mut self) {
        self.shared.fail("the connection task was dropped");
        self.frame_budget.release(self.shared.id);
    }
}

impl Driver {
    fn new(
        stream: Stream,
        ordinary: Ordinary,
        fast: Option<Box<dyn FastPath>>,
        frame_budget: Arc<FrameBudget>,
    ) -> Self {
        let shared = ordinary.connection.shared().clone();
        let active_at = shared.clock.monotonic();
        let idle_due = active_at + shared.limits.idle_max;
        let idle = shared.clock.sleep_until(idle_due);
        Self {
            stream,
            read_buffer: ReadBuffer::new(shared.limits.read_bytes_max),
            frame_budget,
            has_budget: false,
            budget_retry: None,
            shared,
            ordinary,
            fast,
            frames: Vec::new(),
            responses: Vec::new(),
            out: Outbox::new(),
            unflushed: false,
            write_failure: None,
            has_rejected: false,
            has_grown: false,
            active_at,
            idle,
            idle_due,
            idle_waker: None,
            polled_at: active_at,
        }
    }

    fn poll(&mut self, context: &mut Context<'_>) -> Poll<End> {
        self.polled_at = self.shared.clock.monotonic();
        if self.is_idle(context) {
            return Poll::Ready(End::Idle);
        }
        if !self.has_grown {
            self.buffers().acquire();
        }
        self.ordinary.poll_inline(context, &mut self.out);
        let polled = self.run_rounds(context);
        if !self.has_grown && polled.is_pending() {
            self.buffers().release();
        }
        polled
    }

    fn buffers(&mut self) -> Buffers<'_> {
        Buffers { bytes: [self.read_buffer.bytes(), self.out.buffer()], frames: &mut self.frames }
    }

    fn run_rounds(&mut self, context: &mut Context<'_>) -> Poll<End> {
        for _ in 0..ROUNDS_MAX {
            match self.round(context) {
                Ok(true) => {}
                Ok(false) => return Poll::Pending,
                Err(end) => return Poll::Ready(end),
            }
        }
        context.waker().wake_by_ref();
        Poll::Pending
    }

    /// Runs one pass of writing and reading. Returns true if it made progress; otherwise all wakers
    /// are registered.
    fn round(&mut self, context: &mut Context<'_>) -> Result<bool, End> {
        let status = self.shared.refill(context, &mut self.out);
        let collected = self.collect_responses(context);
        let draining = match &status.phase {
            Phase::Open => false,
            Phase::Draining => true,
            Phase::Closing(cause) | Phase::Ended(cause) => {
                return Err(End::Requested(cause.clone()));
            }
        };
        if let Some(Poll::Ready(held)) = self.fast.as_mut().map(|fast| fast.poll_held(context)) {
            self.frames.extend(held);
            self.serve_frames(context)?;
            return Ok(true);
        }
        let wrote = self.write_or_discard(context);
        if draining {
            self.write_failure.take().map_or(Ok(()), Err)?;
            self.end_if_drained(&status, context)?;
            return Ok(collected || wrote);
        }
        let read = !self.must_pause_reading(&status)
            && self.fast.as_mut().is_none_or(|fast| fast.poll_ready(context).is_ready())
            && self.poll_budget(context)
            && self.read(context)?;
        Ok(collected || wrote || read)
    }

    /// Writes the output, or discards it after a failed write. Returns true if it made progress.
    fn write_or_discard(&mut self, context: &mut Context<'_>) -> bool {
        if self.write_failure.is_none() {
            match self.write(context) {
                Ok(wrote) => return wrote,
                Err(end) => self.write_failure = Some(end),
            }
        }
        !std::mem::replace(&mut self.out, Outbox::new()).is_empty()
    }

    /// Returns true if the idle timeout has expired.
    fn is_idle(&mut self, context: &mut Context<'_>) -> bool {
        let is_registered =
            self.idle_waker.as_ref().is_some_and(|waker| waker.will_wake(context.waker()));
        if is_registered && self.polled_at + TIMER_MARGIN < self.idle_due {
            return false;
        }
        self.idle_waker = Some(context.waker().clone());
        let idle_max = self.shared.limits.idle_max;
        while self.idle.as_mut().poll(context).is_ready() {
            let idle_for = self.shared.clock.monotonic().since(self.active_at);
            if idle_for >= idle_max {
                return true;
            }
            if self.has_grown && idle_for >= RELEASE_AFTER {
                self.release_memory();
            }
            let timeout = if self.has_grown { idle_max.min(RELEASE_AFTER) } else { idle_max };
            self.idle_due = self.active_at + timeout;
            self.idle = self.shared.clock.sleep_until(self.idle_due);
        }
        false
    }

    /// Records a read or write of `len` bytes. The first burst advances the idle timer.
    fn note_transfer(&mut self, len: usize, context: &mut Context<'_>) {
        if len >= BURST_LEN && !std::mem::replace(&mut self.has_grown, true) {
            self.idle = Box::pin(std::future::ready(()));
            self.idle_waker = None;
            context.waker().wake_by_ref();
        }
    }

    fn release_memory(&mut self) {
        self.has_grown = false;
        self.read_buffer.release_memory();
        self.out.release_memory();
        self.shared.release_memory();
        self.ordinary.release_memory();
        (self.frames, self.responses) = (Vec::new(), Vec::new());
        self.fast.iter_mut().for_each(|fast| fast.release_memory());
    }

    /// Returns true if reading must pause for back-pressure, because too many bytes are queued or
    /// too many responses are pending.
    fn must_pause_reading(&self, status: &ConnectionStatus) -> bool {
        let limits = &self.shared.limits;
        let outbound_bytes = self.out.len_bytes() + status.queued_bytes;
        let unanswered = self.fast.as_ref().map_or(0, |fast| fast.unanswered());
        outbound_bytes > limits.outbound_bytes_max || unanswered > limits.unanswered_max
    }

    /// Returns true if reading may continue, reserving budget for a large partial frame if
    /// necessary. Otherwise registers a waker.
    fn poll_budget(&mut self, context: &mut Context<'_>) -> bool {
        let Some(bytes) = self.read_buffer.partial_frame_len().filter(|bytes| is_large(*bytes))
        else {
            if std::mem::take(&mut self.has_budget) {
                self.frame_budget.release(self.shared.id);
            }
            return true;
        };
        if !self.has_budget {
            self.has_budget = self.frame_budget.reserve(&self.shared, bytes, context.waker());
        }
        if self.has_budget {
            self.budget_retry = None;
            return true;
        }
        let clock = &self.shared.clock;
        let later = || clock.sleep_until(clock.monotonic() + RETRY_INTERVAL);
        let timer = self.budget_retry.get_or_insert_with(later);
        while timer.as_mut().poll(context).is_ready() {
            *timer = later();
        }
        false
    }

    /// Collects the fast path's ready responses, unless the write buffer is already full. In that
    /// case the stream wakes this task when it accepts more data.
    fn collect_responses(&mut self, context: &mut Context<'_>) -> bool {
        let room = self.out.len_bytes() < Shared::REFILL_BYTES;
        let Some(fast) = self.fast.as_mut().filter(|_| room) else { return false };
        fast.poll_owed(context, &mut self.out).is_ready()
    }

    /// Writes as much as the stream accepts. Returns true if it wrote anything.
    fn write(&mut self, context: &mut Context<'_>) -> Result<bool, End> {
        let mut wrote = false;
        while !self.out.is_empty() {
            let stream = Pin::new(&mut self.stream);
            // `send` skips the file layer that `writev` passes through.
            let written = match self.out.contiguous() {
                Some(bytes) => stream.poll_write(context, bytes),
                None => {
                    let mut slots = [io::IoSlice::new(&[]); SLICES_MAX];
                    let count = self.out.slices(&mut slots);
                    stream.poll_write_vectored(context, &slots[..count])
                }
            };
            match written {
                Poll::Pending => break,
                Poll::Ready(Ok(0)) => return Err(End::Io(io::ErrorKind::WriteZero.into())),
                Poll::Ready(Ok(len)) => {
                    self.out.advance(len);
                    self.note_transfer(len, context);
                }
                Poll::Ready(Err(error)) => return Err(End::Io(error)),
            }
            (wrote, self.unflushed) = (true, true);
        }
        if self.unflushed {
            match Pin::new(&mut self.stream).poll_flush(context) {
                Poll::Pending => {}
                Poll::Ready(Ok(())) => self.unflushed = false,
                Poll::Ready(Err(error)) => return Err(End::Io(error)),
            }
        }
        if wrote {
            self.active_at = self.polled_at;
        }
        Ok(wrote)
    }

    /// Reads once and serves all complete frames. Returns true if it read anything.
    fn read(&mut self, context: &mut Context<'_>) -> Result<bool, End> {
        match self.read_buffer.poll_read(&mut self.stream, context) {
            Poll::Pending => return Ok(false),
            Poll::Ready(Ok(0)) => {
                return Err(End::Peer { partial_bytes: self.read_buffer.partial_bytes() });
            }
            Poll::Ready(Ok(len)) => {
                // A large frame also enlarges the buffer if it arrives in small pieces.
                self.note_transfer(len.max(self.read_buffer.partial_bytes()), context);
            }
            Poll::Ready(Err(error)) => return Err(End::Io(error)),
        }
        self.active_at = self.polled_at;
        self.shared.note_read(self.active_at);
        let invalid = self.split_frames();
        // Complete frames before the invalid data are still served, because the peer may rely on
        // having sent them.
        self.serve_frames(context)?;
        invalid.map_or(Ok(true), Err)
    }

    /// Passes the frames to the fast path, and dispatches the remaining frames.
    fn serve_frames(&mut self, context: &Context<'_>) -> Result<(), End> {
        if let Some(fast) = self.fast.as_mut().filter(|_| !self.frames.is_empty()) {
            fast.serve(&mut self.frames, &mut self.out);
        }
        if self.fast.as_ref().is_some_and(|fast| fast.handles_responses()) {
            self.separate_responses();
            self.dispatch_responses()?;
        }
        self.dispatch_requests(context)
    }

    /// Splits the read buffer into frames. Returns the reason to close the connection if the data
    /// is invalid.
    fn split_frames(&mut self) -> Option<End> {
        loop {
            match self.read_buffer.next_frame() {
                Ok(Some(frame)) => match self.ordinary.service.check_limits(&frame) {
                    Ok(()) => self.frames.push(frame),
                    Err(error) => self.reject(&frame, &error),
                },
                Ok(None) => return None,
                Err(_) if starts_like_header(self.read_buffer.bytes()) => {
                    return Some(End::InvalidData(UNEXPECTED_HEADER.to_owned()));
                }
                Err(_) if self.read_buffer.is_http2() => {
                    return Some(End::Http2 { grpc_port: self.ordinary.service.grpc_port() });
                }
                Err(error) => return Some(End::InvalidData(error.to_string())),
            }
        }
    }

    /// Responds to a frame that exceeds a limit.
    fn reject(&mut self, frame: &Frame, error: &LimitError) {
        if !std::mem::replace(&mut self.has_rejected, true) {
            tracing::warn!(peer = %self.shared.peer, "request rejected: {error}");
        }
        if let Some(response) = limits::rejection(frame, error) {
            // This cannot fail, because a short remark always fits in a frame.
            let _ = self.out.push_command(&response, Vec::new());
        }
    }

    /// Moves the response frames out of `frames`. A frame whose header cannot be peeked is
    /// classified later, when it is decoded.
    fn separate_responses(&mut self) {
        let is_response = |frame: &mut Frame| {
            peek(frame).is_some_and(|head| head.flag & RemotingCommand::RESPONSE_FLAG != 0)
        };
        self.responses.extend(self.frames.extract_if(.., is_response));
    }

    fn dispatch_responses(&mut self) -> Result<(), End> {
        if let Some(fast) = self.fast.as_mut().filter(|_| !self.responses.is_empty()) {
            fast.answers(&mut self.responses);
        }
        let mut responses = std::mem::take(&mut self.responses);
        for frame in responses.drain(..) {
            self.resolve(decode(&frame)?);
        }
        self.responses = responses;
        Ok(())
    }

    fn dispatch_requests(&mut self, context: &Context<'_>) -> Result<(), End> {
        let mut requests = std::mem::take(&mut self.frames);
        let mut number = 0;
        for frame in requests.drain(..) {
            let command = decode(&frame)?;
            if command.is_response() {
                self.resolve(command);
            } else if !self.fast.as_mut().is_some_and(|fast| fast.accept_decoded(&command)) {
                self.ordinary.start(command, number, context, &mut self.out);
                number += 1;
            }
        }
        self.frames = requests;
        Ok(())
    }

    fn resolve(&self, response: RemotingCommand) {
        let opaque = response.opaque;
        if !self.shared.resolve(response) {
            tracing::debug!(
                peer = %self.shared.peer,
                opaque,
                "ignored a late or unsolicited response"
            );
        }
    }

    /// Ends a draining connection once no response is pending. Shuts down the write side first, so
    /// that the peer can read everything.
    fn end_if_drained(
        &mut self,
        status: &ConnectionStatus,
        context: &mut Context<'_>,
    ) -> Result<(), End> {
        let unanswered = self.fast.as_ref().map_or(0, |fast| fast.unanswered());
        let has_pending = status.in_flight > 0
            || status.queued_bytes > 0
            || unanswered > 0
            || !self.out.is_empty();
        if has_pending {
            return Ok(());
        }
        match Pin::new(&mut self.stream).poll_shutdown(context) {
            Poll::Pending => Ok(()),
            Poll::Ready(Ok(())) => Err(End::Drained),
            Poll::Ready(Err(error)) => Err(End::Io(error)),
        }
    }
}

fn decode(frame: &Frame) -> Result<RemotingCommand, End> {
    let mut command = frame.decode().map_err(|error| End::InvalidData(error.to_string()))?;
    if command.body.len() <= BODY_COPIED_MAX {
        command.body = Bytes::copy_from_slice(&command.body);
    }
    Ok(command)
}
