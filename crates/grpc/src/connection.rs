//! Drives one HTTP/2 connection and all of its calls in one task.

use std::future::poll_fn;
use std::io;
use std::pin::pin;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use h2::server::{Builder, Connection};
use h2::{Ping, PingPong, Reason};
use runtime::sync::{Either, race};
use runtime::{Clock, HandshakeError, Monotonic, Stream};

use crate::endpoint_list::is_invalid_server_name;
use crate::link::Link;
use crate::methods::dispatch;
use crate::renewals::ConnectionState;
use crate::responder::Cancelled;
use crate::transport::Transport;

/// The maximum number of open streams on one connection.
const STREAMS_MAX: usize = 2_048;
/// The maximum number of calls in progress, including cancelled calls that have not ended yet.
const CALLS_MAX: usize = 2 * STREAMS_MAX;
/// The maximum number of cancelled calls in [`CANCELLATION_WINDOW`].
const CANCELLATIONS_MAX: usize = 10_000;
const CANCELLATION_WINDOW: Duration = Duration::from_secs(10);
/// The maximum size of a call's headers, in bytes.
const HEADERS_LEN_MAX: u32 = 16 << 10;
/// The flow-control windows of a stream and of a connection, in bytes.
const STREAM_WINDOW: u32 = 1 << 20;
const CONNECTION_WINDOW: u32 = 4 << 20;
/// The time limit for the TLS and HTTP/2 handshakes.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// The interval between pings, which detect a half-open connection, and the timeout of a ping.
const PING_INTERVAL: Duration = Duration::from_secs(20);
/// The time by which a ping can overtake a buffered response.
const PING_LEAD: Duration = Duration::from_secs(5);
/// The reason for closing a half-open connection.
const NO_PONG: &str = "the client did not respond to a ping";
/// The time in which calls can complete after the shutdown has begun.
const SHUTDOWN_GRACE: Duration = Duration::from_secs(1);

/// Serves a connection until it ends or the endpoint shuts down.
pub(crate) async fn serve(stream: Stream, link: &Link) {
    let endpoint = &link.endpoint;
    let expired = async {
        endpoint.stop.stopped().await;
        endpoint.clock.sleep(SHUTDOWN_GRACE).await;
    };
    race(drive(stream, link), expired).await;
}

async fn drive(stream: Stream, link: &Link) {
    let (clock, peer) = (&link.endpoint.clock, link.peer);
    let mut builder = Builder::new();
    builder
        .initial_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .max_concurrent_streams(STREAMS_MAX as u32)
        .max_pending_accept_reset_streams(STREAMS_MAX)
        .max_header_list_size(HEADERS_LEN_MAX);
    let endpoint = link.endpoint.clone();
    let warn = move |field: &str| {
        endpoint.endpoint_list_warning.log(endpoint.clock.monotonic(), peer, field);
    };
    let handshake = async {
        let warn = warn.clone();
        let transport = Transport::accept(stream, move || warn("first request")).await?;
        io::Result::Ok(builder.handshake(transport).await)
    };
    let result = clock.timeout(HANDSHAKE_TIMEOUT, handshake).await;
    if let Ok(Err(error)) = &result
        && HandshakeError::is_source_of(error)
    {
        link.endpoint.host.rejections().record_handshake(clock.monotonic(), peer, error);
    }
    let mut connection = match result {
        Ok(Ok(Ok(connection))) => connection,
        Ok(Ok(Err(error))) if !error.is_io() => {
            return tracing::warn!(
                %peer,
                "closed a connection to the gRPC port that does not use HTTP/2; a remoting client \
                 must connect to a name server"
            );
        }
        Ok(Err(error)) if is_invalid_server_name(&error) => return warn("TLS server name"),
        Ok(Err(error)) if HandshakeError::is_source_of(&error) => return,
        Ok(Err(error)) if error.kind() == io::ErrorKind::InvalidData => {
            return tracing::warn!(%peer, %error, "failed to accept a gRPC connection");
        }
        Ok(_) => return tracing::debug!(%peer, "a gRPC connection ended during its handshake"),
        Err(_) => return tracing::debug!(%peer, "the gRPC handshake timed out"),
    };
    let mut calls = FuturesUnordered::new();
    let mut read_until = Monotonic::default();
    let end = {
        let background = ping(connection.ping_pong(), clock, &mut read_until);
        let (mut background, mut stop) = (pin!(background), pin!(link.endpoint.stop.stopped()));
        let (mut cancellations, mut is_stopping) = (Cancellations::default(), false);
        poll_fn(|context| {
            if background.as_mut().poll(context).is_ready() {
                return Poll::Ready(NO_PONG.to_owned());
            }
            if !is_stopping && stop.as_mut().poll(context).is_ready() {
                is_stopping = true;
                connection.graceful_shutdown();
            }
            // The connection is polled after the calls, so that one write contains all responses.
            loop {
                while let Poll::Ready(Some(result)) = calls.poll_next_unpin(context) {
                    if cancellations.exceed_limit(result, clock) {
                        shut_down_abusive(&mut connection, link);
                    }
                }
                let running = calls.len();
                let start = |request, respond| calls.push(dispatch::serve(link, request, respond));
                match accept(&mut connection, context, running, start) {
                    Either::Left(end) => return Poll::Ready(end),
                    Either::Right(0) => return Poll::Pending,
                    Either::Right(_) => {}
                }
            }
        })
        .await
    };
    tracing::debug!(%peer, "gRPC connection closed: {end}");
    *link.state.lock() = match calls.is_empty() && end != NO_PONG {
        true => ConnectionState::Closed,
        false => ConnectionState::Failed { read_until },
    };
    link.closed.stop();
    // This cancels the remaining calls, which then return the messages that they have popped.
    drop(connection);
    while calls.next().await.is_some() {}
}

/// Performs the connection's I/O and starts the new calls. Returns the reason if the connection has
/// ended, and otherwise the number of new calls.
fn accept(
    connection: &mut Connection<Transport, Bytes>,
    context: &mut Context<'_>,
    running: usize,
    mut start: impl FnMut(http::Request<h2::RecvStream>, h2::server::SendResponse<Bytes>),
) -> Either<String, usize> {
    let mut started = 0;
    loop {
        match connection.poll_accept(context) {
            Poll::Ready(Some(Ok((_, mut respond)))) if running + started >= CALLS_MAX => {
                respond.send_reset(Reason::REFUSED_STREAM);
            }
            Poll::Ready(Some(Ok((request, respond)))) => {
                start(request, respond);
                started += 1;
            }
            Poll::Ready(Some(Err(error))) => return Either::Left(error.to_string()),
            Poll::Ready(None) => return Either::Left("the connection was shut down".to_owned()),
            Poll::Pending => return Either::Right(started),
        }
    }
}

fn shut_down_abusive(connection: &mut Connection<Transport, Bytes>, link: &Link) {
    tracing::warn!(
        peer = %link.peer,
        "closing a gRPC connection that cancelled more than {CANCELLATIONS_MAX} calls in \
         {CANCELLATION_WINDOW:?}"
    );
    connection.abrupt_shutdown(Reason::ENHANCE_YOUR_CALM);
}

/// Counts the cancelled calls in the current window.
#[derive(Default)]
struct Cancellations {
    since: Monotonic,
    count: usize,
}

impl Cancellations {
    /// Records the result of a call. Returns true for the cancellation that exceeds the limit.
    fn exceed_limit(&mut self, result: Result<(), Cancelled>, clock: &Clock) -> bool {
        if result.is_ok() {
            return false;
        }
        let now = clock.monotonic();
        if now.since(self.since) >= CANCELLATION_WINDOW {
            *self = Self { since: now, count: 0 };
        }
        self.count += 1;
        self.count == CANCELLATIONS_MAX + 1
    }
}

/// Pings the client, and returns when the client fails to respond. Each response advances
/// `read_until`, the time up to which the client has read the connection.
async fn ping(pings: Option<PingPong>, clock: &Clock, read_until: &mut Monotonic) {
    let Some(mut pings) = pings else { return std::future::pending().await };
    loop {
        let written_until = clock.monotonic() + PING_INTERVAL.saturating_sub(PING_LEAD);
        clock.sleep(PING_INTERVAL).await;
        if !matches!(clock.timeout(PING_INTERVAL, pings.ping(Ping::opaque())).await, Ok(Ok(_))) {
            return;
        }
        *read_until = written_until;
    }
}
