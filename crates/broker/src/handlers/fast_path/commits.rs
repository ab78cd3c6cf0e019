//! In-order handling of offset commits (UPDATE_CONSUMER_OFFSET, 15, or carried by a PULL_MESSAGE,
//! 11) and of offset queries (QUERY_CONSUMER_OFFSET, 14).
//!
//! The connection's task queues commits in arrival order. If each commit ran in its own task,
//! commits of 7 and 9 from the same read could be reordered, and a restart would redeliver messages
//! 7 and 8.
//!
//! The same task responds to queries for known offsets, so that they do not time out under
//! overload.

use std::collections::VecDeque;
use std::task::{self, Poll};

use protocol::fast::pull_request_commit;
use protocol::frame::Frame;
use protocol::header::{
    PullMessageRequestHeader, QueryConsumerOffsetRequestHeader, QueryConsumerOffsetResponseHeader,
};
use protocol::{RemotingCommand, RequestCode};
use remoting::{Connection, Outbox};
use runtime::Boxed;

use crate::base::response::request_code;
use crate::base::success;
use crate::handlers::chaos::is_rebalancing;
use crate::handlers::context::Context;
use crate::handlers::offsets::begin_commit;
use crate::handlers::pull::may_have_diverged;
use crate::services::consume::commit::{self, QUERY_WAIT_MAX};
use crate::services::consume::positions::COMMIT_OFFSET;

/// The responses to a connection's commits and queries that wait for the log, in arrival order.
#[derive(Default)]
pub(crate) struct OffsetResponses(VecDeque<Boxed<'static, RemotingCommand>>);

impl OffsetResponses {
    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    /// Writes the responses that are ready. Returns `Ready` if there were any.
    pub(crate) fn poll(&mut self, context: &mut task::Context<'_>, out: &mut Outbox) -> Poll<()> {
        let mut written = Poll::Pending;
        while let Some(Poll::Ready(reply)) = self.0.front_mut().map(|it| it.as_mut().poll(context))
        {
            self.0.pop_front();
            // A response without a body always fits in a frame.
            let _ = out.push_command(&reply, Vec::new());
            written = Poll::Ready(());
        }
        written
    }

    /// Accepts an offset commit or a query for a known offset, and returns true if it did. Other
    /// and malformed requests are left to the ordinary path. Pulls are left as well, after their
    /// commit has been queued.
    pub(crate) fn accept(&mut self, cx: &Context, connection: &Connection, frame: &Frame) -> bool {
        if let Some(pull) = pull_request_commit(frame) {
            if pull.sys_flag & COMMIT_OFFSET != 0 {
                // The consumer's next commit repeats a rejected one.
                let _ = commit::queue(
                    &cx.pulls,
                    connection,
                    (pull.topic, pull.group, pull.queue_id),
                    pull.offset,
                );
            }
            return false;
        }
        match request_code(frame) {
            // Without a quorum, the ordinary path rejects the commit.
            Some(RequestCode::UPDATE_CONSUMER_OFFSET) => {
                cx.lacks_majority().is_none() && self.accept_commit(cx, connection, frame)
            }
            Some(RequestCode::QUERY_CONSUMER_OFFSET) => self.accept_query(cx, frame),
            Some(RequestCode::PULL_MESSAGE | RequestCode::LITE_PULL_MESSAGE) => {
                apply_pull_commit(cx, connection, frame);
                false
            }
            _ => false,
        }
    }

    fn accept_commit(&mut self, cx: &Context, connection: &Connection, frame: &Frame) -> bool {
        let Ok(request) = frame.decode() else { return false };
        if request.is_oneway() && is_rebalancing(cx, &request) {
            return true;
        }

        // A follower forwards a commit that needs a response, because only the leader can confirm it.
        if !request.is_oneway() && cx.upstream().is_some() {
            return false;
        }
        let Ok(reply) = begin_commit(cx, connection, &request) else { return false };
        if !request.is_oneway() {
            let reply = async move { reply.await.unwrap_or_else(|error| error.reply_to(&request)) };
            self.0.push_back(Box::pin(reply));
        }
        true
    }

    fn accept_query(&mut self, cx: &Context, frame: &Frame) -> bool {
        let Ok(request) = frame.decode() else { return false };
        let Ok(header) = request.header::<QueryConsumerOffsetRequestHeader>() else { return false };
        let QueryConsumerOffsetRequestHeader { topic, consumer_group, queue_id, .. } = header;
        let log = cx.tables.log.clone();
        let ticket =
            log.as_ref().and_then(|it| it.unapplied_commit(&topic, &consumer_group, queue_id));
        let known = cx.machine.offset(&topic, &consumer_group, queue_id);
        let may_respond = cx.is_ready() && !request.is_oneway() && !may_have_diverged(cx);
        let Some(known) = known.filter(|_| may_respond) else {
            return false;
        };
        let deadline = cx.clock.monotonic() + QUERY_WAIT_MAX;
        let highest = cx.pulls.rewinds.highest_start((&topic, &consumer_group, queue_id));
        self.0.push_back(Box::pin(async move {
            let mut offset = known;
            // The previous owner of the queue may just have committed. If that commit is stuck,
            // the older offset is correct.
            if let Some((log, ticket)) = log.zip(ticket)
                && log.catch_up_to(ticket, deadline).await.is_ok()
            {
                offset = log.machine.offset(&topic, &consumer_group, queue_id).unwrap_or(known);
            }
            let offset = offset.min(highest);
            success(&request).with_header(&QueryConsumerOffsetResponseHeader { offset })
        }));
        true
    }
}

/// Queues the offset commit of a pull whose header cannot be scanned in place.
fn apply_pull_commit(cx: &Context, connection: &Connection, frame: &Frame) {
    let Ok(request) = frame.decode() else { return };
    let Ok(header) = request.header::<PullMessageRequestHeader>() else { return };
    if header.sys_flag & COMMIT_OFFSET != 0 {
        let (topic, group) = (&header.topic, &header.consumer_group);
        let _ = commit::queue(
            &cx.pulls,
            connection,
            (topic, group, header.queue_id),
            header.commit_offset,
        );
    }
}
