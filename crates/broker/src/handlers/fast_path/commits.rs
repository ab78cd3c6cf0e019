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
use std::str::FromStr;
use std::task::{self, Poll};

use protocol::fast::code_hint;
use protocol::frame::Frame;
use protocol::header::{QueryConsumerOffsetRequestHeader, QueryConsumerOffsetResponseHeader};
use protocol::{RemotingCommand, RequestCode};
use remoting::{Connection, Outbox};
use runtime::Boxed;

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

    /// Accepts an [ordered](is_ordered) request, and returns true if it did. Malformed requests and
    /// queries for unknown offsets are left to the ordinary path. Pulls are left as well, after their
    /// commit has been queued.
    pub(crate) fn accept(
        &mut self,
        cx: &Context,
        connection: &Connection,
        request: &RemotingCommand,
    ) -> bool {
        match request.request_code() {
            // Without a quorum, the ordinary path rejects the commit.
            RequestCode::UPDATE_CONSUMER_OFFSET => {
                cx.lacks_majority().is_none() && self.accept_commit(cx, connection, request)
            }
            RequestCode::QUERY_CONSUMER_OFFSET => self.accept_query(cx, request),
            _ => {
                queue_pull_commit(cx, connection, request);
                false
            }
        }
    }

    fn accept_commit(
        &mut self,
        cx: &Context,
        connection: &Connection,
        request: &RemotingCommand,
    ) -> bool {
        if request.is_oneway() && is_rebalancing(cx, request) {
            return true;
        }

        // A follower forwards a commit that needs a response, because only the leader can confirm it.
        if !request.is_oneway() && cx.upstream().is_some() {
            return false;
        }
        let Ok(reply) = begin_commit(cx, connection, request) else { return false };
        if !request.is_oneway() {
            let request = request.clone();
            let reply = async move { reply.await.unwrap_or_else(|error| error.reply_to(&request)) };
            self.0.push_back(Box::pin(reply));
        }
        true
    }

    fn accept_query(&mut self, cx: &Context, request: &RemotingCommand) -> bool {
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
        let response = success(request);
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
            response.with_header(&QueryConsumerOffsetResponseHeader { offset })
        }));
        true
    }
}

/// Returns true if the start of a frame shows a request that can commit or query an offset.
pub(super) fn may_be_about_offsets(frame: &Frame) -> bool {
    code_hint(frame).is_some_and(is_about_offsets)
}

fn is_about_offsets(code: RequestCode) -> bool {
    is_pull(code)
        || matches!(code, RequestCode::UPDATE_CONSUMER_OFFSET | RequestCode::QUERY_CONSUMER_OFFSET)
}

/// Returns true if `request` commits or queries an offset.
pub(super) fn is_ordered(request: &RemotingCommand) -> bool {
    let code = request.request_code();
    if !is_pull(code) {
        return is_about_offsets(code);
    }
    number::<i32>(request, "sysFlag").is_some_and(|flags| flags & COMMIT_OFFSET != 0)
}

fn is_pull(code: RequestCode) -> bool {
    matches!(code, RequestCode::PULL_MESSAGE | RequestCode::LITE_PULL_MESSAGE)
}

fn number<T: FromStr>(request: &RemotingCommand, name: &str) -> Option<T> {
    request.ext_fields.get(name)?.parse().ok()
}

fn queue_pull_commit(cx: &Context, connection: &Connection, pull: &RemotingCommand) {
    if let Some(topic) = pull.ext_fields.get("topic")
        && let Some(group) = pull.ext_fields.get("consumerGroup")
        && let Some(queue_id) = number(pull, "queueId")
        && let Some(offset) = number(pull, "commitOffset")
    {
        // The consumer's next commit repeats a rejected one.
        let _ = commit::queue(&cx.pulls, connection, (topic, group, queue_id), offset);
    }
}
