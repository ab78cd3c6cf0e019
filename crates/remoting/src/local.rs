//! A connection from a client in the server's own process.
//!
//! The service sees an ordinary connection without a fast path, and the server's limits apply. The
//! client's requests and their responses are never encoded.

use std::future::{pending, poll_fn};
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use bytes::BytesMut;
use protocol::frame::split_frame;
use protocol::{RemotingCommand, ResponseCode, limits};
use runtime::sync::{Either, race};
use runtime::{Boxed, Tasks};
use tokio::sync::oneshot;

use crate::connection::Connection;
use crate::error::RemotingError;
use crate::open::OpenOptions;
use crate::ordinary::{Permit, serve_later};
use crate::outbox::Outbox;
use crate::reply::Reply;
use crate::request_limiter::RequestLimiter;
use crate::service::Service;
use crate::shared::Phase;

/// The client's end of a connection within one process. Dropping it closes the connection.
pub struct LocalConnection {
    server_side: Connection,
    service: Arc<dyn Service>,
    tasks: Tasks,
    limiter: Arc<RequestLimiter>,
}

/// Counts a direct call of the service as an in-flight request, until it is dropped.
pub struct InFlight {
    _permit: Permit,
}

impl LocalConnection {
    /// Returns the client's end, and a future that passes the server's requests to `client`.
    pub(crate) fn open(
        server_side: Connection,
        with: OpenOptions,
        client: Arc<dyn Service>,
    ) -> (Self, Boxed<'static, ()>) {
        let OpenOptions { service, tasks, limiter, .. } = with;
        service.opened(&server_side);
        let driven = Box::pin(drive(server_side.clone(), service.clone(), client));
        (Self { server_side, service, tasks, limiter }, driven)
    }

    /// Returns the connection as both services see it. Its requests go to the client.
    pub fn server_side(&self) -> &Connection {
        &self.server_side
    }

    /// Admits a direct call of the service, which may then use [`Connection::suspend`]. Returns `None`
    /// if the connection is ending or too many requests are in flight.
    pub fn admit(&self) -> Option<InFlight> {
        let shared = self.server_side.shared();
        let permit = Permit::acquire(shared, &self.limiter).ok()?;
        shared.is_open().then_some(InFlight { _permit: permit })
    }

    /// Serves a request in its own task, and waits for the response. Cancel safe.
    ///
    /// # Errors
    /// Returns `Timeout` or `Closed`, as [`Connection::request`] does.
    pub async fn request(
        &self,
        request: RemotingCommand,
        timeout: Duration,
    ) -> Result<RemotingCommand, RemotingError> {
        let shared = self.server_side.shared();
        let receiver = self.start(request)?;
        let response = async {
            let Ok(Some(reply)) = receiver.await else { return pending().await };
            join(reply)
        };
        match shared.clock.timeout(timeout, race(response, self.server_side.closed())).await {
            Ok(Either::Left(response)) => Ok(response),
            Ok(Either::Right(())) => Err(shared.closed_error(true)),
            Err(_) => Err(RemotingError::Timeout { peer: shared.local.to_string(), timeout }),
        }
    }

    /// Starts a oneway request.
    ///
    /// # Errors
    /// Returns `Closed` if the connection is ending.
    pub fn oneway(&self, request: RemotingCommand) -> Result<(), RemotingError> {
        self.start(request.into_oneway()).map(drop)
    }

    fn start(
        &self,
        request: RemotingCommand,
    ) -> Result<oneshot::Receiver<Option<Reply>>, RemotingError> {
        let shared = self.server_side.shared();
        let admitted = Permit::acquire(shared, &self.limiter);
        if !shared.is_open() {
            return Err(shared.closed_error(false));
        }
        let (sender, receiver) = oneshot::channel();
        match (self.rejection(&request), admitted) {
            (Some(rejection), _) => _ = sender.send(Some(rejection.into())),
            (None, Err(remark)) => {
                let busy = RemotingCommand::response_to(&request, ResponseCode::SYSTEM_BUSY);
                let _ = sender.send(Some(busy.with_remark(remark).into()));
            }
            (None, Ok(permit)) => {
                let serving = serve_later(self.service.clone(), self.server_side.clone(), request);
                self.tasks.detach_paced("request", async move {
                    let _ = sender.send(serving.await);
                    drop(permit);
                });
            }
        }
        Ok(receiver)
    }

    /// Returns the response to a request that exceeds a size limit. The limits apply to frames, so
    /// this encodes a copy of a request that is long enough to exceed a limit.
    fn rejection(&self, request: &RemotingCommand) -> Option<RemotingCommand> {
        let fields_len: usize = request.ext_fields.iter().map(|(_, value)| value.len()).sum();
        if fields_len + request.body.len() <= limits::NAME_LEN_MAX {
            return None;
        }
        let mut encoded = BytesMut::new();
        RemotingCommand { flag: 0, ..request.clone() }.encode(&mut encoded);
        let Some(frame) = split_frame(&mut encoded.freeze()) else {
            let response = RemotingCommand::response_to(request, ResponseCode::MESSAGE_ILLEGAL);
            return Some(response.with_remark("the request exceeds the size limit of a frame"));
        };
        limits::rejection(&frame, &self.service.check_limits(&frame).err()?)
    }
}

impl Drop for LocalConnection {
    fn drop(&mut self) {
        self.server_side.close();
    }
}

/// Returns the reply's command with the whole body.
fn join(Reply { command, body }: Reply) -> RemotingCommand {
    if body.is_empty() {
        return command;
    }
    let slices = std::iter::once(&command.body).chain(&body);
    let joined = slices.map(|slice| &slice[..]).collect::<Vec<_>>().concat();
    command.with_body(joined)
}

/// Passes the server's requests to `client` until the connection ends. These requests are rare, so
/// they use the connection's queue of frames, and its limit.
async fn drive(connection: Connection, server: Arc<dyn Service>, client: Arc<dyn Service>) {
    let shared = connection.shared();
    let cause = loop {
        let mut out = Outbox::new();
        let ended = poll_fn(|context| {
            let status = shared.refill(context, &mut out);
            match status.phase {
                Phase::Closing(cause) | Phase::Ended(cause) => Poll::Ready(Some(cause)),
                _ if !out.is_empty() => Poll::Ready(None),
                Phase::Draining if status.in_flight == 0 => {
                    Poll::Ready(Some("drained for shutdown".into()))
                }
                Phase::Open | Phase::Draining => Poll::Pending,
            }
        });
        if let Some(cause) = ended.await {
            break cause;
        }
        let mut frames = out.into_bytes();
        while let Some(frame) = split_frame(&mut frames) {
            let Ok(request) = frame.decode() else { continue };
            let opaque = request.opaque;
            if let Some(reply) = client.serve(connection.clone(), request).await {
                shared.resolve(RemotingCommand { opaque, ..join(reply) });
            }
        }
    };
    shared.fail(&cause);
    server.closed(&connection);
    client.closed(&connection);
    shared.ended.stop();
}
