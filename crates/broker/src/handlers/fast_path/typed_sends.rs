//! Passes the typed sends of one gRPC connection to the fast path.
//!
//! The sends of one socket read queue up before this task runs, so they share one append and one
//! timer. Only unusual outcomes are encoded as responses.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::{self, Poll};

use acl::Login;
use grpc::{SendOutcome, TypedSend};
use message::message_id;
use protocol::SerializeType;
use protocol::fast::SendView;
use protocol::frame::split_frame;
use remoting::Outbox;
use runtime::{Boxed, Monotonic};
use tokio::sync::{mpsc, oneshot};

use crate::commit::pending::{Confirmed, Correlation};
use crate::handlers::context::Context;
use crate::handlers::fast_path::sends::{DecodedSend, FastSendPath};
use crate::services::send::prepare::Hosts;

/// The maximum number of sends for one acquisition of the append lock.
const BATCH_MAX: usize = 256;

/// A send, and the channel for its outcome.
pub(crate) type QueuedSend = (TypedSend, oneshot::Sender<SendOutcome>);

struct TypedSends {
    /// The role to which `path` belongs.
    cx: Arc<Context>,
    hosts: Hosts,
    path: Option<FastSendPath>,
    /// The deadline and the channel of each send without an outcome, by request ID.
    waiting: BTreeMap<i32, (Monotonic, oneshot::Sender<SendOutcome>)>,
    next_id: i32,
    out: Outbox,
    /// A time that no deadline in `waiting` precedes, and its timer.
    timer: Option<(Monotonic, Boxed<'static, ()>)>,
}

/// Serves the sends in `queue` until the queue is closed.
pub(crate) async fn serve(
    cx: Arc<Context>,
    hosts: Hosts,
    mut queue: mpsc::UnboundedReceiver<QueuedSend>,
) {
    let mut sends = TypedSends {
        cx,
        hosts,
        path: None,
        waiting: BTreeMap::new(),
        next_id: 0,
        out: Outbox::new(),
        timer: None,
    };
    poll_fn(|context| {
        loop {
            // This fails the pending sends of an ended role, before `append` switches to the next.
            sends.respond(context);
            let mut batch = Vec::new();
            match queue.poll_recv_many(context, &mut batch, BATCH_MAX) {
                Poll::Ready(0) => return Poll::Ready(()),
                Poll::Ready(_) => sends.append(batch),
                Poll::Pending => break,
            }
        }
        sends.expire(context);
        Poll::Pending
    })
    .await;
}

impl TypedSends {
    /// Appends the sends that the fast path accepts, and declines the others.
    fn append(&mut self, batch: Vec<QueuedSend>) {
        if self.cx.replaced.is_stopped()
            && self.path.as_ref().is_none_or(|path| path.pending.len() == 0)
        {
            self.cx = self.cx.latest().clone();
            self.path = None;
        }
        let first_id = self.next_id;
        let id_of = |at: usize| first_id.wrapping_add(at as i32) & i32::MAX;
        self.next_id = id_of(batch.len());
        let mut handled = Vec::new();
        if let Some(leader) = self.cx.leader_for_typed_calls() {
            let path = self.path.get_or_insert_with(|| {
                let mut path = FastSendPath::new(leader.sends.clone(), self.hosts);
                path.pending.confirmed = Some(Vec::new());
                path
            });
            let views: Vec<_> = batch.iter().map(|(send, _)| view_of(send)).collect();
            let sends = batch.iter().enumerate().map(|(at, (send, _))| DecodedSend {
                view: &views[at],
                account: send.login.as_ref().and_then(Login::access_key).unwrap_or("").as_bytes(),
                body: &send.body,
                correlation: Some(Correlation {
                    opaque: id_of(at),
                    serialize_type: SerializeType::Json,
                }),
            });
            handled = path.serve_decoded(&Vec::from_iter(sends), &mut self.out);
        }
        let mut handled = handled.into_iter().peekable();
        for (at, (send, outcome)) in batch.into_iter().enumerate() {
            if handled.next_if_eq(&at).is_some() {
                self.timer.take_if(|(due, _)| send.deadline < *due);
                self.waiting.insert(id_of(at), (send.deadline, outcome));
            } else {
                let _ = outcome.send(SendOutcome::Declined(Box::new(send)));
            }
        }
    }

    /// Reports the outcomes that are known, and registers the waker for the others.
    fn respond(&mut self, context: &mut task::Context<'_>) {
        let Some(FastSendPath { pending, .. }) = &mut self.path else { return };
        while pending.poll(context, &mut self.out).is_ready() {}
        // The endpoint holds a throttled response itself.
        let _ = pending.throttled.delegate(&self.cx.clock, &mut self.out);
        let mut report = |id: i32, outcome| {
            if let Some((_, sender)) = self.waiting.remove(&id) {
                let _ = sender.send(outcome);
            }
        };
        let confirmed = pending.confirmed.iter_mut().flat_map(|all| all.drain(..));
        for Confirmed { opaque, queue_id, location } in confirmed {
            runtime::sometimes!("broker: a typed send was acknowledged");
            let stored = SendOutcome::Stored {
                offset_message_id: message_id::encode(self.hosts.store, location.physical),
                queue_id: queue_id as i32,
                queue_offset: location.queue_offset.0 as i64,
            };
            report(opaque, stored);
        }
        if self.out.is_empty() {
            return;
        }
        // Responses to sends have no body, so the buffer contains all of them.
        let mut frames = std::mem::take(self.out.buffer()).freeze();
        while let Some(frame) = split_frame(&mut frames) {
            if let Ok(response) = frame.decode() {
                report(response.opaque, SendOutcome::Response(Box::new(response)));
            }
        }
    }

    /// Closes the channels of the sends that have passed their deadlines.
    fn expire(&mut self, context: &mut task::Context<'_>) {
        loop {
            if self.timer.is_none() {
                let first = self.waiting.values().map(|(deadline, _)| *deadline).min();
                self.timer = first.map(|due| (due, self.cx.clock.sleep_until(due)));
            }
            let fired = self.timer.take_if(|(_, timer)| timer.as_mut().poll(context).is_ready());
            let Some((due, _)) = fired else { return };
            let now = self.cx.clock.monotonic().max(due);
            self.waiting.retain(|_, (deadline, _)| *deadline > now);
        }
    }
}

fn view_of(send: &TypedSend) -> SendView<'_> {
    SendView {
        group: send.topic.as_bytes(),
        topic: send.topic.as_bytes(),
        queue_id: send.queue_id,
        sys_flag: send.sys_flag,
        // A remoting header has a signed time, and a negative time is stored as 0.
        born_timestamp: (send.born_ms as i64).max(0) as u64,
        properties: send.properties.as_bytes(),
        ..SendView::default()
    }
}
