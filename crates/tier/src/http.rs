//! An HTTP/1.1 client for one server, over the runtime's network.
//!
//! The caller's task drives its connection, so cancelling a request closes that connection.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use http_body_util::BodyExt;
use hyper::body::{Body, Frame, SizeHint};
use hyper::client::conn::http1;
use hyper::rt::ReadBufCursor;
use hyper::{Request, StatusCode};
use runtime::sync::Mutex;
use runtime::{Boxed, Clock, Monotonic, Net, Stream};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, ReadBuf};

use crate::pace::Pace;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// A request fails if it transfers nothing during one such interval.
const STALL_TIMEOUT: Duration = Duration::from_secs(10);
/// The maximum duration of a request that makes progress.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(600);
/// An idle connection is not reused after this time, because servers and NATs drop it.
const IDLE_TIME_MAX: Duration = Duration::from_secs(15);
/// The maximum number of idle connections.
const IDLE_MAX: usize = 32;
/// The maximum number of bytes per read.
const READ_LEN: usize = 64 << 10;
/// The maximum length of the body of an error response.
const ERROR_LEN_MAX: u64 = 64 << 10;

/// A complete response.
pub(crate) struct Response {
    pub(crate) status: StatusCode,
    pub(crate) body: Bytes,
}

/// The connections to one server.
pub(crate) struct HttpClient {
    net: Net,
    clock: Clock,
    address: String,
    /// The idle connections with the end of their last request, oldest first.
    idle: Mutex<VecDeque<(Monotonic, Connection)>>,
}

struct Connection {
    sender: http1::SendRequest<Parts>,
    /// Performs the I/O. It is `None` once the connection has ended.
    driver: Option<Pin<Box<http1::Connection<Io, Parts>>>>,
    /// The number of bytes sent and received.
    transferred: Arc<AtomicU64>,
}

/// The reason why an exchange failed.
enum Failure {
    /// The connection failed, possibly before the server received the request.
    Closed(String),
    Other(String),
}

impl HttpClient {
    pub(crate) fn new(net: Net, clock: Clock, address: String) -> Self {
        Self { net, clock, address, idle: Mutex::default() }
    }

    /// Sends an idempotent request, and reads a response of at most `len_max` bytes.
    pub(crate) async fn send(
        &self,
        request: Request<Parts>,
        len_max: u64,
    ) -> Result<Response, String> {
        if let Some(connection) = self.take_idle() {
            match self.exchange(connection, request.clone(), len_max).await {
                // The server may have closed the connection while it was idle.
                Err(Failure::Closed(_)) => {}
                Err(Failure::Other(cause)) => return Err(cause),
                Ok(response) => return Ok(response),
            }
        }
        let connection = self.connect().await;
        let connection = connection
            .map_err(|cause| format!("failed to connect to {}: {cause}", self.address))?;
        let response = self.exchange(connection, request, len_max).await;
        response.map_err(|(Failure::Closed(cause) | Failure::Other(cause))| cause)
    }

    fn take_idle(&self) -> Option<Connection> {
        let (mut idle, now) = (self.idle.lock(), self.clock.monotonic());
        idle.retain(|(since, _)| now.since(*since) < IDLE_TIME_MAX);
        idle.pop_back().map(|(_, connection)| connection)
    }

    async fn connect(&self) -> Result<Connection, String> {
        let stream = self.net.connect(&self.address, CONNECT_TIMEOUT).await;
        let mut stream = stream.map_err(|error| error.to_string())?;
        // A flush completes the TLS handshake, whose error hyper would replace with a later error.
        let flushed = self.clock.timeout(STALL_TIMEOUT, stream.flush()).await;
        flushed.map_err(|_| "the TLS handshake timed out")?.map_err(|error| error.to_string())?;
        let transferred = Arc::<AtomicU64>::default();
        let io = Io { stream, buffer: vec![0; READ_LEN], transferred: transferred.clone() };
        let (sender, driver) = http1::handshake(io).await.map_err(describe)?;
        Ok(Connection { sender, driver: Some(Box::pin(driver)), transferred })
    }

    async fn exchange(
        &self,
        mut connection: Connection,
        request: Request<Parts>,
        len_max: u64,
    ) -> Result<Response, Failure> {
        let Connection { sender, driver, transferred } = &mut connection;
        let driving = async {
            if let Some(running) = driver {
                let ended = running.await;
                // Dropping the driver fails a request that it has not begun to send.
                *driver = None;
                if let Err(error) = ended {
                    return describe(error);
                }
            }
            // The rest of the response may still be buffered.
            std::future::pending().await
        };
        let response = tokio::select! {
            biased;
            response = read_response(sender, request, len_max) => response?,
            cause = driving => return Err(Failure::Closed(cause)),
            cause = self.wait_for_timeout(transferred) => return Err(Failure::Other(cause)),
        };
        let is_open = connection.driver.is_some();
        // After an error, the server may not have read the request's body.
        if is_open && (response.status.is_success() || response.status == StatusCode::NOT_FOUND) {
            let mut idle = self.idle.lock();
            if idle.len() == IDLE_MAX {
                idle.pop_front();
            }
            idle.push_back((self.clock.monotonic(), connection));
        }
        Ok(response)
    }

    /// Returns the cause once a request has stalled or has taken too long.
    async fn wait_for_timeout(&self, transferred: &AtomicU64) -> String {
        let deadline = self.clock.monotonic() + REQUEST_TIMEOUT;
        while self.clock.monotonic() < deadline {
            let before = transferred.load(Ordering::Relaxed);
            self.clock.sleep(STALL_TIMEOUT).await;
            if transferred.load(Ordering::Relaxed) == before {
                return format!("{} did not respond for {STALL_TIMEOUT:?}", self.address);
            }
        }
        format!("the request to {} took longer than {REQUEST_TIMEOUT:?}", self.address)
    }
}

async fn read_response(
    sender: &mut http1::SendRequest<Parts>,
    request: Request<Parts>,
    len_max: u64,
) -> Result<Response, Failure> {
    let closed = |error| Failure::Closed(describe(error));
    sender.ready().await.map_err(closed)?;
    let response = sender.send_request(request).await.map_err(closed)?;
    let (status, mut incoming) = (response.status(), response.into_body());
    let len_max = if status.is_success() { len_max } else { ERROR_LEN_MAX };
    let mut body = Vec::with_capacity(incoming.size_hint().lower().min(len_max) as usize);
    while let Some(frame) = incoming.frame().await {
        let frame = frame.map_err(|error| Failure::Other(describe(error)))?;
        body.extend_from_slice(frame.data_ref().map_or(&[][..], |data| &data[..]));
        if body.len() as u64 > len_max {
            let cause = format!("the response with status {status} exceeds {len_max} bytes");
            return Err(Failure::Other(cause));
        }
    }
    Ok(Response { status, body: body.into() })
}

/// Returns the message of `error` and of its causes. hyper's errors never contain the URL.
fn describe(error: hyper::Error) -> String {
    let first: &dyn std::error::Error = &error;
    let causes = std::iter::successors(Some(first), |it| (*it).source());
    Vec::from_iter(causes.map(ToString::to_string)).join(": ")
}

/// A request body that is sent without copying its parts.
#[derive(Default)]
pub(crate) struct Parts {
    parts: VecDeque<Bytes>,
    pace: Pace,
    /// The pause before the next frame. The lock only makes a request `Sync`.
    pause: Mutex<Option<Boxed<'static, ()>>>,
}

impl Parts {
    pub(crate) fn new(parts: Vec<Bytes>, pace: Pace) -> Self {
        let parts = parts.into_iter().filter(|part| !part.is_empty()).collect();
        Self { parts, pace, pause: Mutex::default() }
    }

    /// Returns the number of bytes that remain.
    pub(crate) fn len(&self) -> u64 {
        self.parts.iter().map(|part| part.len() as u64).sum()
    }
}

impl Clone for Parts {
    fn clone(&self) -> Self {
        Self { parts: self.parts.clone(), pace: self.pace.clone(), pause: Mutex::default() }
    }
}

impl Body for Parts {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        let Self { parts, pace, pause } = &mut *self;
        let Some(part) = parts.front_mut() else { return Poll::Ready(None) };
        let mut pause = pause.lock();
        if let Some(pause) = &mut *pause {
            ready!(pause.as_mut().poll(context));
        }
        let step = part.split_to(part.len().min(Pace::STEP_LEN));
        if part.is_empty() {
            parts.pop_front();
        }
        *pause = pace.pause_after(step.len());
        Poll::Ready(Some(Ok(Frame::data(step))))
    }

    fn is_end_stream(&self) -> bool {
        self.parts.is_empty()
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.len())
    }
}

/// A stream that implements hyper's I/O traits and counts its bytes.
struct Io {
    stream: Stream,
    buffer: Vec<u8>,
    transferred: Arc<AtomicU64>,
}

impl Io {
    fn count(&self, len: usize) -> Poll<io::Result<usize>> {
        self.transferred.fetch_add(len as u64, Ordering::Relaxed);
        Poll::Ready(Ok(len))
    }
}

impl hyper::rt::Read for Io {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        mut into: ReadBufCursor<'_>,
    ) -> Poll<io::Result<()>> {
        let Self { stream, buffer, .. } = &mut *self;
        let mut read = ReadBuf::new(&mut buffer[..into.remaining().min(READ_LEN)]);
        ready!(Pin::new(stream).poll_read(context, &mut read))?;
        into.put_slice(read.filled());
        let len = read.filled().len();
        self.count(len).map_ok(drop)
    }
}

impl hyper::rt::Write for Io {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let len = ready!(Pin::new(&mut self.stream).poll_write(context, bytes))?;
        self.count(len)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let len = ready!(Pin::new(&mut self.stream).poll_write_vectored(context, parts))?;
        self.count(len)
    }

    // Otherwise hyper copies the body into its own buffer.
    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
