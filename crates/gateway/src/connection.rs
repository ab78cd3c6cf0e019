//! The task of one client connection, which moves bytes between two sockets and a session.

use std::io;
use std::mem::take;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use protocol::RemotingCommand;
use remoting::proxy_protocol::{UNEXPECTED_HEADER, starts_like_header};
use runtime::sync::Wait;
use runtime::{Boxed, Monotonic, Stream};

use crate::budget::Share;
use crate::own_address::{self, OwnAddress};
use crate::routes;
use crate::session::Session;
use crate::shared::Shared;
use crate::socket::Socket;
use crate::topic_admin;

/// The limits on retained requests, in bytes. Above either limit, a connection stops reading.
const RETAINED_LEN_MAX: usize = 8 << 20;
const RETAINED_TOTAL_LEN_MAX: usize = 256 << 20;
/// A connection below this length ignores the total, so that a few clients cannot block all others.
const RETAINED_FREE_LEN: usize = 16 << 10;
/// The unwritten bytes for one socket at which reads from the other socket stop.
const BACKLOG_LEN_MAX: usize = 256 << 10;
/// Stalled clients are disconnected when responses take twice their budget, but at least this many bytes.
const EVICTION_LEN_MIN: usize = 8 << 20;
/// A client is stalled if its socket has accepted no data for this long.
const STALL_TIMEOUT: Duration = Duration::from_secs(2);
/// A longer request needs a reservation, and must arrive within [`LARGE_FRAME_TIMEOUT`].
const LARGE_FRAME_LEN: usize = 256 << 10;
const LARGE_FRAME_TIMEOUT: Duration = Duration::from_secs(60);
/// The number of concurrent route lookups at which a connection stops reading.
const LOOKUPS_MAX: usize = 1_024;
/// The interval at which a connection checks an exhausted budget again.
const BUDGET_RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// The range of the backoff between connections to the same replica.
const BACKOFF_MIN: Duration = Duration::from_millis(25);
const BACKOFF_MAX: Duration = Duration::from_millis(400);
/// The time in which a Java client repeats a pull that the shutdown has ended.
const RESET_DELAY: Duration = Duration::from_millis(100);
/// The number of reads from each socket after which the task yields.
const ROUNDS_MAX: usize = 16;

enum Upstream {
    Absent,
    Connecting(Boxed<'static, io::Result<Stream>>),
    Open { socket: Socket, is_half_closed: bool },
}

/// The responses that a client's socket has not accepted.
struct Backlog {
    since: Monotonic,
    /// The last time at which the socket accepted data, or else `since`.
    progress_at: Monotonic,
    /// The highest length of the buffer, whose memory is freed only when it is empty.
    peak_len: usize,
}

struct Connection {
    shared: Arc<Shared>,
    /// The index of the port.
    index: usize,
    session: Session,
    client: Socket,
    has_client_ended: bool,
    has_write_failed: bool,
    upstream: Upstream,
    /// The address of the replica that the upstream should connect to.
    target: Option<String>,
    /// Completes when the port's target changes. It is `None` during a shutdown.
    target_change: Option<Wait>,
    connect_at: Monotonic,
    backoff: Duration,
    lookups: FuturesUnordered<Boxed<'static, RemotingCommand>>,
    own_address: OwnAddress,
    retained: Share,
    responses: Share,
    /// Set while the client's socket is full.
    backlog: Option<Backlog>,
    /// The reservation and the deadline of a large, incomplete request.
    large_frame: Option<(Share, Monotonic)>,
    /// The time of the last transfer from or to the client.
    active_at: Monotonic,
    /// The deadline of a connection that is closing.
    close_at: Option<Monotonic>,
    /// The earliest deadline of the current round.
    wake_at: Monotonic,
    timer: Option<(Monotonic, Boxed<'static, ()>)>,
}

/// Serves a client of the port at `index` until the connection ends.
pub(crate) async fn serve(shared: Arc<Shared>, index: usize, stream: Stream) {
    let now = shared.clock.monotonic();
    let mut connection = Connection {
        index,
        session: Session::default(),
        client: Socket::new(stream),
        has_client_ended: false,
        has_write_failed: false,
        upstream: Upstream::Absent,
        target: None,
        target_change: Some(shared.ports[index].changes.wait(0)),
        connect_at: now,
        backoff: BACKOFF_MIN,
        lookups: FuturesUnordered::new(),
        own_address: OwnAddress::default(),
        retained: shared.retained.take(0),
        responses: shared.responses.take(0),
        backlog: None,
        large_frame: None,
        active_at: now,
        close_at: None,
        wake_at: now,
        timer: None,
        shared: shared.clone(),
    };
    connection.session.lists_topics = shared.config.lists_topics;
    connection.session.relays_topic_admin = shared.config.relays_topic_admin;
    std::future::poll_fn(|context| connection.poll(context)).await;
    // Java 4 fails its next pull only after a reset, which closing a socket with unread data causes.
    // Go never fails a pending pull, so its connection must close before it pulls again.
    if connection.session.has_ended_java_pull() {
        shared.clock.sleep(RESET_DELAY).await;
    }
}

impl Connection {
    fn poll(&mut self, context: &mut Context<'_>) -> Poll<()> {
        let mut now = self.shared.clock.monotonic();
        self.follow_target(context, now);
        for _ in 0..ROUNDS_MAX {
            self.wake_at = now + self.shared.config.limits.idle_max;
            // The upstream is read first, so that no request is written to a closed connection.
            let mut has_progress = self.read_broker(context, now);
            has_progress |= self.read_client(context, now);
            has_progress |= self.poll_lookups(context);
            self.session.advance(now);
            if self.session.is_truncated() {
                return self.disconnect(context);
            }
            has_progress |= self.connect(context, now);
            has_progress |= self.write_broker(context, now);
            has_progress |= self.write_client(context, now);
            // The write comes first, because the client may have read while this task was delayed.
            if self.must_evict(now) {
                return self.disconnect(context);
            }
            self.publish_counts();
            if now >= self.end_time() || (!has_progress && self.is_complete()) {
                return Poll::Ready(());
            }
            if !has_progress {
                std::task::ready!(self.poll_timer(context));
                now = self.shared.clock.monotonic();
            }
        }
        context.waker().wake_by_ref();
        Poll::Pending
    }

    fn disconnect(&mut self, context: &mut Context<'_>) -> Poll<()> {
        self.publish_counts();
        self.client.half_close(context);
        Poll::Ready(())
    }

    fn follow_target(&mut self, context: &mut Context<'_>, now: Monotonic) {
        while let Some(change) = &mut self.target_change {
            let Poll::Ready(result) = Pin::new(change).poll(context) else { return };
            if matches!(self.upstream, Upstream::Connecting(_)) {
                self.upstream = Upstream::Absent;
            }
            if result.is_err() {
                self.target_change = None;
                self.close_at.get_or_insert(now + self.shared.config.limits.drain_max);
                self.session.stop(now);
                return;
            }
            let port = &self.shared.ports[self.index];
            self.target_change = Some(port.changes.wait(port.changes.reached() + 1));
            let target = port.target();
            self.session.is_fallback = port.is_fallback.load(Relaxed);
            if target != self.target {
                self.target = target;
                self.connect_at = now;
                self.backoff = BACKOFF_MIN;
                self.session.on_leader_changed(now);
            }
        }
    }

    fn read_broker(&mut self, context: &mut Context<'_>, now: Monotonic) -> bool {
        if self.session.uses_store_host() {
            let local = self.client.stream.local_addr().ip();
            let start = || own_address::look_up(self.shared.clone(), self.index, local);
            let Poll::Ready(address) = self.own_address.poll(context, now, start) else {
                return false;
            };
            self.session.set_store_host(address);
        }
        let backlog_len = self.session.client_output().len();
        if backlog_len >= BACKLOG_LEN_MAX
            || (backlog_len > 0 && self.shared.lacks_response_memory())
        {
            return false;
        }
        let Upstream::Open { socket, .. } = &mut self.upstream else { return false };
        let session = &mut self.session;
        let shared = &self.shared;
        let read = socket.poll_read(context, |splitter, bytes| {
            let bytes = session.continue_streaming(bytes, now);
            session.to_client.reserve(bytes.len() + splitter.buffered_len().min(bytes.len()));
            splitter
                .split(bytes, |frame| session.on_broker_frame(frame, now))
                .map_err(io::Error::other)?;
            // Buffering is preferred, because only a buffered response can be repeated after a
            // failover. Waiting for memory would let stalled clients block the others.
            splitter.offer_partial(|start, len| {
                shared.lacks_response_memory() && session.start_streaming(start, len)
            });
            Ok(())
        });
        match read {
            Poll::Pending => return false,
            Poll::Ready(Ok(())) => self.backoff = BACKOFF_MIN,
            Poll::Ready(Err(error)) => self.fail_upstream(&error, now),
        }
        true
    }

    fn read_client(&mut self, context: &mut Context<'_>, now: Monotonic) -> bool {
        if self.has_client_ended || self.session.has_stopped() || self.is_backlogged() {
            return false;
        }
        if !self.reserve_memory(now) {
            self.wake_at = self.wake_at.min(now + BUDGET_RETRY_INTERVAL);
            return false;
        }
        let session = &mut self.session;
        let large_frame = &mut self.large_frame;
        let read = self.client.poll_read(context, |splitter, bytes| {
            if session.is_connected() {
                session.to_broker.reserve(bytes.len() + splitter.buffered_len().min(bytes.len()));
            }
            let result = splitter.split(bytes, |frame| {
                *large_frame = None;
                session.on_client_frame(frame, now)
            });
            result.map_err(|error| match starts_like_header(bytes) {
                true => io::Error::new(io::ErrorKind::InvalidData, UNEXPECTED_HEADER),
                false => io::Error::new(io::ErrorKind::InvalidData, error),
            })
        });
        let Poll::Ready(result) = read else { return false };
        self.active_at = now;
        if let Err(error) = result {
            let peer = self.client.stream.peer_addr();
            if runtime::HandshakeError::is_source_of(&error) {
                self.shared.rejections.record_handshake(now, peer, &error);
            } else if error.kind() == io::ErrorKind::InvalidData {
                tracing::warn!(%peer, "failed to read a request: {error}; closing the connection");
            }
            self.has_client_ended = true;
            self.close_at.get_or_insert(now + self.shared.config.limits.drain_max);
        }
        true
    }

    fn is_backlogged(&self) -> bool {
        self.session.to_broker.len() >= BACKLOG_LEN_MAX
            || self.session.to_client.len() >= self.shared.config.limits.outbound_bytes_max
            || self.lookups.len() >= LOOKUPS_MAX
    }

    /// Returns true if this client is stalled, and streaming has not kept responses near their budget.
    /// A slow client that still reads is evicted only at twice that limit, which bounds the total.
    fn must_evict(&mut self, now: Monotonic) -> bool {
        let Some(backlog) = &self.backlog else { return false };
        self.wake_at = self.wake_at.min(now + STALL_TIMEOUT);
        let limit = self.shared.config.response_bytes_max.saturating_mul(2).max(EVICTION_LEN_MIN);
        let is_reading = now.since(backlog.progress_at) < STALL_TIMEOUT;
        let limit = if is_reading { limit.saturating_mul(2) } else { limit };
        if now.since(backlog.since) < STALL_TIMEOUT || self.shared.responses.used() < limit {
            return false;
        }
        tracing::warn!(
            peer = %self.client.stream.peer_addr(),
            "failed to buffer responses: the memory limit is reached; disconnecting a slow client"
        );
        true
    }

    /// Returns true if the memory limits allow another read from the client.
    fn reserve_memory(&mut self, now: Monotonic) -> bool {
        let retained = self.session.retained_len();
        if retained >= RETAINED_LEN_MAX
            || (retained >= RETAINED_FREE_LEN
                && self.shared.retained.used() >= RETAINED_TOTAL_LEN_MAX)
        {
            return false;
        }
        match self.client.splitter.announced_len() {
            Some(len) if len > LARGE_FRAME_LEN && self.large_frame.is_none() => {
                let limit = self.shared.config.limits.partial_bytes_total_max;
                let share = self.shared.partial.try_take(len, limit);
                self.large_frame = share.map(|share| (share, now + LARGE_FRAME_TIMEOUT));
                self.large_frame.is_some()
            }
            _ => true,
        }
    }

    fn poll_lookups(&mut self, context: &mut Context<'_>) -> bool {
        for (head, lookup) in take(&mut self.session.lookups) {
            let ends = (self.client.stream.peer_addr(), self.client.stream.local_addr().ip());
            self.lookups.push(Box::pin(routes::serve(self.shared.clone(), head, lookup, ends)));
        }
        for (head, request) in take(&mut self.session.admin_requests) {
            self.lookups.push(Box::pin(topic_admin::relay(self.shared.clone(), head, request)));
        }
        let count = self.lookups.len();
        while !self.lookups.is_empty()
            && let Poll::Ready(Some(response)) = self.lookups.poll_next_unpin(context)
        {
            response.encode(&mut self.session.to_client);
        }
        self.lookups.len() < count
    }

    /// Closes or opens the upstream connection, as the session requires.
    fn connect(&mut self, context: &mut Context<'_>, now: Monotonic) -> bool {
        match &mut self.upstream {
            Upstream::Open { .. } if self.session.is_connected() => return false,
            Upstream::Open { .. } => self.upstream = Upstream::Absent,
            Upstream::Connecting(connecting) => match connecting.as_mut().poll(context) {
                Poll::Pending => return false,
                Poll::Ready(Ok(stream)) => {
                    self.upstream =
                        Upstream::Open { socket: Socket::new(stream), is_half_closed: false };
                    self.session.on_connected(now);
                }
                Poll::Ready(Err(error)) => self.fail_upstream(&error, now),
            },
            Upstream::Absent => {
                let Some(target) = &self.target else { return false };
                if !self.session.needs_upstream() || self.has_forwarded_all() {
                    return false;
                }
                if now < self.connect_at {
                    self.wake_at = self.wake_at.min(self.connect_at);
                    return false;
                }
                let client = &self.client.stream;
                let dialer = self.shared.dialer.clone();
                let connecting =
                    dialer.connect(target.clone(), client.peer_addr(), client.local_addr());
                self.upstream = Upstream::Connecting(Box::pin(connecting));
            }
        }
        true
    }

    fn fail_upstream(&mut self, error: &io::Error, now: Monotonic) {
        if !self.has_forwarded_all() {
            tracing::debug!(peer = %self.client.stream.peer_addr(), %error, "an upstream failed");
            self.shared.ports[self.index].failures.fetch_add(1, Relaxed);
            let failures = &self.shared.directory.failures;
            failures.raise_to(failures.reached() + 1);
        }
        self.upstream = Upstream::Absent;
        self.session.on_disconnected();
        if self.has_client_ended {
            self.session.discard_repetitions();
        }
        self.connect_at = now + self.backoff;
        self.backoff = BACKOFF_MAX.min(self.backoff * 2);
    }

    fn write_broker(&mut self, context: &mut Context<'_>, now: Monotonic) -> bool {
        let has_forwarded_all = self.has_forwarded_all();
        let Upstream::Open { socket, is_half_closed } = &mut self.upstream else { return false };
        // Closing with unread responses would reset the connection, and discard the last requests.
        if has_forwarded_all && !*is_half_closed {
            *is_half_closed = socket.half_close(context);
        }
        let written = socket.write(context, &mut self.session.to_broker);
        written.unwrap_or_else(|error| {
            self.fail_upstream(&error, now);
            true
        })
    }

    fn write_client(&mut self, context: &mut Context<'_>, now: Monotonic) -> bool {
        let output = self.session.client_output();
        if self.has_write_failed {
            self.backlog = None;
            return !take(output).is_empty();
        }
        let len = output.len();
        let written = self.client.write(context, output);
        if output.is_empty() {
            self.backlog = None;
        } else {
            let backlog =
                self.backlog.get_or_insert(Backlog { since: now, progress_at: now, peak_len: 0 });
            backlog.peak_len = backlog.peak_len.max(len);
            if output.len() < len {
                backlog.progress_at = now;
            }
        }
        match written {
            Ok(false) => return false,
            Ok(true) => self.active_at = now,
            // The client's last requests may still be unread.
            Err(_) => {
                self.has_write_failed = true;
                self.close_at.get_or_insert(now + self.shared.config.limits.drain_max);
            }
        }
        true
    }

    fn publish_counts(&mut self) {
        self.retained.resize(self.session.retained_len());
        let incomplete_len = match &self.upstream {
            Upstream::Open { socket, .. } => socket.splitter.buffered_len(),
            _ => 0,
        };
        let backlog_len = self.backlog.as_ref().map_or(0, |backlog| backlog.peak_len);
        self.responses.resize(incomplete_len + backlog_len + self.session.deferred_len());
        let counts = take(&mut self.session.counts);
        let totals = &self.shared.totals;
        for (total, count) in [
            (&totals.forwarded, counts.forwarded),
            (&totals.repeated, counts.repeated),
            (&totals.unknown, counts.unknown),
            (&totals.rejected, counts.rejected),
        ] {
            if count > 0 {
                total.fetch_add(count, Relaxed);
            }
        }
    }

    /// Returns true if the client has disconnected, and none of its requests awaits a write.
    fn has_forwarded_all(&self) -> bool {
        self.has_client_ended && self.session.is_flushed()
    }

    fn is_complete(&self) -> bool {
        !self.session.is_connected()
            && (self.session.has_stopped() || self.has_forwarded_all())
            && self.lookups.is_empty()
            && (self.has_write_failed
                || (self.session.to_client.is_empty() && self.client.is_flushed()))
    }

    /// Returns the time at which the connection closes, even with pending requests.
    fn end_time(&self) -> Monotonic {
        let end = self.close_at.unwrap_or(self.active_at + self.shared.config.limits.idle_max);
        self.large_frame.as_ref().map_or(end, |(_, deadline)| end.min(*deadline))
    }

    /// Waits for the earliest deadline. An earlier timer is kept, so that traffic creates no timers.
    fn poll_timer(&mut self, context: &mut Context<'_>) -> Poll<()> {
        let own = self.wake_at.min(self.end_time());
        let deadline = own.min(self.session.deadline().unwrap_or(own));
        self.timer.take_if(|(due, _)| *due > deadline);
        let clock = &self.shared.clock;
        let (_, timer) = self.timer.get_or_insert_with(|| (deadline, clock.sleep_until(deadline)));
        std::task::ready!(timer.as_mut().poll(context));
        self.timer = None;
        Poll::Ready(())
    }
}
