//! The traits for handling requests: [`Service`], and the [`FastPath`] that runs in the connection
//! task.

use std::task::{Context, Poll};
use std::time::Duration;

use protocol::RemotingCommand;
use protocol::frame::Frame;
use protocol::limits::LimitError;
use runtime::Boxed;

use crate::connection::Connection;
use crate::error::RemotingError;
use crate::outbox::Outbox;
use crate::reply::Reply;

/// Handles the requests that a [`Server`](crate::Server) receives, or that peers send to a
/// [`Client`](crate::Client).
///
/// For each connection, the call order is `opened`, `fast_path`, any number of `serve` calls, and
/// finally `closed`. `closed` is not called if the whole node dies. A `serve` future that is
/// running when the connection ends runs to completion, and its response is discarded. A handler
/// that waits for a long time should watch [`Connection::closed`].
pub trait Service: Send + Sync + 'static {
    /// Called when a connection has been established.
    fn opened(&self, _connection: &Connection) {}

    /// Exchanges the first requests of a client's connection to `address`, before any caller can use
    /// the connection. An error fails the connection attempt. The future must limit its own duration.
    fn handshake(
        &self,
        _address: String,
        _connection: Connection,
    ) -> Boxed<'static, Result<(), RemotingError>> {
        Box::pin(std::future::ready(Ok(())))
    }

    /// Checks a received frame before the fast path or the decoder processes it. The default
    /// accepts every frame.
    ///
    /// # Errors
    /// Returns the limit that the frame exceeds. The connection then discards the frame, and sends
    /// an error response if the peer expects a response.
    fn check_limits(&self, _frame: &Frame) -> Result<(), LimitError> {
        Ok(())
    }

    /// Returns the fast path for this connection, if the service has one.
    fn fast_path(&self, _connection: &Connection) -> Option<Box<dyn FastPath>> {
        None
    }

    /// Handles one request on the ordinary path. Returns `None` to send no
    /// response, or if the response is sent elsewhere. The response to a oneway request is
    /// discarded. Requests of one connection run concurrently and can complete in any order.
    fn serve(
        &self,
        connection: Connection,
        request: RemotingCommand,
    ) -> Boxed<'static, Option<Reply>>;

    /// Returns how long a request may be queued between its arrival and [`Service::serve`], or
    /// `None` for no limit. A request that was queued for longer is rejected with `SYSTEM_BUSY`,
    /// because its client has timed out and may have retried elsewhere.
    fn patience(&self, _request: &RemotingCommand) -> Option<Duration> {
        None
    }

    /// Returns true if this request needs little CPU time, although it may wait. A limited number of
    /// such requests run inline in the connection task instead of in their own tasks.
    fn is_quick(&self, _request: &RemotingCommand) -> bool {
        false
    }

    /// Returns the port of this server's gRPC endpoint, for the log line about a gRPC client that
    /// has connected to the remoting port.
    fn grpc_port(&self) -> Option<u16> {
        None
    }

    /// Called before [`Service::closed`] if the TLS handshake of an accepted connection has failed.
    fn tls_failed(&self, _connection: &Connection, _error: &std::io::Error) {}

    /// Called after the connection has ended and its pending requests have failed.
    fn closed(&self, _connection: &Connection) {}
}

/// Serves batches of requests inline in the connection task. It never blocks, and needs no task,
/// channel or timer per message.
pub trait FastPath: Send {
    /// Returns `Pending` while the connection must not read requests. It still writes responses.
    fn poll_ready(&mut self, _context: &mut Context<'_>) -> Poll<()> {
        Poll::Ready(())
    }

    /// Receives all complete frames of one read, undecoded and in order. Removes the requests that
    /// it handles, and leaves the rest in order for the ordinary path. It must not remove response
    /// frames. Immediate responses go to `out`, and deferred responses come from
    /// [`FastPath::poll_owed`].
    fn serve(&mut self, frames: &mut Vec<Frame>, out: &mut Outbox);

    /// Returns the requests that [`FastPath::serve`] has held back, once they can be served again.
    /// They count as [`FastPath::unanswered`] until then.
    fn poll_held(&mut self, _context: &mut Context<'_>) -> Poll<Vec<Frame>> {
        Poll::Pending
    }

    /// Writes the deferred responses that are now ready to `out` and returns `Ready`. If there are
    /// none, registers the waker and returns `Pending`. It is called again after each `Ready`. Each
    /// batch should be bounded, because the socket is written only between calls.
    fn poll_owed(&mut self, context: &mut Context<'_>, out: &mut Outbox) -> Poll<()>;

    /// Returns the number of accepted requests whose response is pending. Above a limit, the
    /// connection stops reading. A graceful shutdown waits for this number to reach 0.
    fn unanswered(&self) -> usize;

    /// Receives each request that [`FastPath::serve`] has left, after it is decoded and in arrival
    /// order. Returns true to accept it, and false to pass it on to the ordinary path.
    fn accept_decoded(&mut self, _request: &RemotingCommand) -> bool {
        false
    }

    /// Returns a future that completes the accepted requests that have not taken effect yet. It is
    /// called when the connection has ended.
    fn take_unfinished(&mut self) -> Option<Boxed<'static, ()>> {
        None
    }

    /// Frees the buffers that grew during a burst. It is called when the connection has become idle.
    fn release_memory(&mut self) {}

    /// Returns false if [`FastPath::answers`] need not be called, which saves a scan of each header.
    fn handles_responses(&self) -> bool {
        true
    }

    /// Receives the *response* frames of one read that [`FastPath::serve`] left, in order. Removes
    /// the responses to requests that this fast path wrote to `out`; the rest go to the callers of
    /// [`Connection::request`]. Pipelining clients use this. The default removes nothing.
    fn answers(&mut self, _frames: &mut Vec<Frame>) {}
}
