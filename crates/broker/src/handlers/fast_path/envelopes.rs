//! Serves the envelopes in which a follower forwards sends.
//!
//! The sends are authorized and appended like those of a socket read. The envelope's response follows
//! when every send has an outcome, and never waits for a quota.

use std::sync::Arc;
use std::task::{self, Poll};
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt};
use protocol::body::Quota;
use protocol::{Frame, RemotingCommand};
use remoting::{Connection, Outbox};
use runtime::Boxed;
use tokio::sync::oneshot;

use crate::base::{Refusal, success};
use crate::handlers::context::Context;
use crate::handlers::fast_path::permissions::Permissions;
use crate::handlers::fast_path::sends::FastSendPath;
use crate::handlers::requests;
use crate::services::cluster::envelope::{self, Part};
use crate::services::cluster::forward_auth::{remove_client, take_client};
use crate::services::cluster::forwarder::{is_send, response_of};

/// The number of completed sends after which a poll returns, so that the socket is written.
const BATCH_MAX: usize = 1_024;

/// The envelopes of one connection that have no response yet.
#[derive(Default)]
pub(super) struct Envelopes {
    /// Each future returns the number of sends and the response.
    pending: FuturesUnordered<Boxed<'static, (usize, RemotingCommand)>>,
    /// The number of sends in `pending`.
    pub(super) unanswered: usize,
}

impl Envelopes {
    /// Removes the envelopes from `frames` and starts their sends. Without `path`, rejects them, so
    /// that the follower repeats them at the next leader. Leaves the envelopes that await space in the log.
    pub(super) fn accept(
        &mut self,
        cx: &Arc<Context>,
        connection: &Connection,
        mut path: Result<&mut FastSendPath, Refusal>,
        permissions: &mut Permissions,
        frames: &mut Vec<Frame>,
        out: &mut Outbox,
    ) {
        let shares_write = frames.len() > 1;
        frames.retain(|frame| {
            if !envelope::is_envelope(frame) || path.as_ref().is_ok_and(|path| path.awaits_space())
            {
                return true;
            }
            let Ok(mut request) = frame.decode() else { return true };
            let client = take_client(connection.clone(), &mut request);
            let sends = envelope::decode_sends(request.body.clone());
            let refusal = match (&mut path, sends) {
                (Ok(path), Some(sends)) if !sends.is_empty() => {
                    let count = sends.len();
                    let parts = start(cx, client, path, permissions, sends, shares_write);
                    let Some(parts) = parts else { return true };
                    let response = success(&request);
                    self.unanswered += count;
                    self.pending.push(Box::pin(async move {
                        let parts = parts.await;
                        (count, response.with_body(envelope::encode_parts(&parts)))
                    }));
                    return false;
                }
                (Ok(_), _) => Refusal::system("the envelope is malformed or exceeds a limit"),
                (Err(refusal), _) => refusal.clone(),
            };
            refusal.reply_to(&request).encode(out.buffer());
            false
        });
    }

    /// Writes the responses of completed envelopes. Returns `Ready` if it wrote any.
    pub(super) fn poll(&mut self, context: &mut task::Context<'_>, out: &mut Outbox) -> Poll<()> {
        let mut completed = 0;
        while completed < BATCH_MAX
            && let Poll::Ready(Some((count, response))) = self.pending.poll_next_unpin(context)
        {
            completed += count;
            if let Err(error) = out.push_command(&response, Vec::new()) {
                tracing::warn!(%error, "failed to respond to forwarded sends; they will time out");
            }
        }
        self.unanswered -= completed;
        if completed > 0 { Poll::Ready(()) } else { Poll::Pending }
    }
}

/// Appends the sends of one envelope. Returns a future of their responses, or `None` if all of them
/// await space in the log.
fn start(
    cx: &Arc<Context>,
    client: Connection,
    path: &mut FastSendPath,
    permissions: &mut Permissions,
    mut sends: Vec<Frame>,
    shares_write: bool,
) -> Option<Boxed<'static, Vec<Part>>> {
    // The frames are consecutive slices of the envelope, so their addresses identify them.
    let address = |frame: &Frame| frame.header.as_ptr().addr();
    let addresses: Vec<usize> = sends.iter().map(address).collect();
    let denied = permissions.take_denied(cx, client.client_addr().ip(), &mut sends);
    let mut responses = Outbox::new();
    let mut pending =
        path.serve_forwarded(client.client_addr(), &mut sends, shares_write, &mut responses);
    if path.awaits_space() {
        return None;
    }
    let mut rest: FuturesUnordered<Boxed<'static, Option<Part>>> = FuturesUnordered::new();
    for frame in sends.into_iter().chain(denied) {
        let index = addresses.partition_point(|earlier| *earlier < address(&frame));
        rest.push(Box::pin(serve_ordinary(cx.clone(), client.clone(), index, frame)));
    }
    let ordinary = (!rest.is_empty()).then(|| {
        let (sender, receiver) = oneshot::channel::<Vec<Part>>();
        // These sends hold permits, so they must proceed even if the connection stalls or ends.
        cx.shared.tasks.detach("request", async move {
            let mut parts: Vec<Part> = Vec::new();
            while let Some(part) = rest.next().await {
                parts.extend(part);
            }
            let _ = sender.send(parts);
        });
        receiver
    });
    let clock = cx.clock.clone();
    Some(Box::pin(async move {
        while pending.len() > 0 {
            std::future::poll_fn(|context| pending.poll(context, &mut responses)).await;
        }
        let mut parts: Vec<Part> = match ordinary {
            Some(receiver) => receiver.await.unwrap_or_default(),
            None => Vec::new(),
        };
        // Responses to sends have no body, so the buffer contains all of them.
        let frames = std::mem::take(responses.buffer()).freeze();
        parts.push(Part { send: None, hold: Duration::ZERO, frames });
        for (hold, frames) in pending.throttled.take_all(clock.monotonic()) {
            parts.push(Part { send: None, hold, frames });
        }
        parts
    }))
}

/// Serves the send at `index` on the ordinary path. Returns `None` if the send is oneway.
async fn serve_ordinary(
    cx: Arc<Context>,
    client: Connection,
    index: usize,
    frame: Frame,
) -> Option<Part> {
    let Some(mut request) = frame.decode().ok().filter(|_| is_send(&frame)) else {
        return Some(Part::of(index, &response_of(&Refusal::system("the send is malformed"))));
    };
    // The client wrote this header, and a former leader would forward an address in it.
    remove_client(&mut request);
    let mut response = requests::serve(cx, client, request).await?.command;
    Some(match Quota::take_hold(&mut response) {
        Some(hold) => Part { send: None, hold, ..Part::of(index, &response) },
        None => Part::of(index, &response),
    })
}
