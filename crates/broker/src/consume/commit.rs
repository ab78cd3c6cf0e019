//! In-order handling of offset commits (UPDATE_CONSUMER_OFFSET, 15, or carried by a PULL_MESSAGE,
//! 11) and of offset queries (QUERY_CONSUMER_OFFSET, 14).
//!
//! The connection's task queues commits in arrival order. If each commit ran in its own task,
//! commits of 7 and 9 from the same read could be reordered, and a restart would redeliver messages
//! 7 and 8.
//!
//! The same task responds to queries for known offsets, so that overload never rejects them. Java
//! clients before 5.0 treat "busy" as "no offset" and skip to the end of the queue.

use std::collections::VecDeque;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use ha::Ha;
use protocol::fast::{peek, pull_request_commit};
use protocol::frame::Frame;
use protocol::header::{
    COMMIT_DISCARDED_REMARK, PullMessageRequestHeader, QueryConsumerOffsetRequestHeader,
    QueryConsumerOffsetResponseHeader, UpdateConsumerOffsetRequestHeader,
};
use protocol::{RemotingCommand, RequestCode, ResponseCode};
use remoting::Outbox;
use runtime::{Boxed, Clock};

use crate::config::dynamic::DynamicConfig;
use crate::consume::offsets::Offsets;
use crate::replicated::change::{Change, GroupOffset};
use crate::replicated::log::{StateLog, Ticket};
use crate::response::{Refusal, success};

/// The bit of a command's flag that marks a response.
const RESPONSE_FLAG: i32 = 1;
/// The bit of a pull's `sysFlag` that requests a commit of its `commitOffset`.
const COMMIT_OFFSET: i32 = 1;
/// The maximum time that an offset query waits for earlier commits to be applied.
pub(crate) const QUERY_WAIT_MAX: Duration = Duration::from_secs(1);

/// The parts of the broker's state that are used for offset commits.
pub(crate) struct Committer<'a> {
    pub(crate) config: &'a DynamicConfig,
    pub(crate) clock: &'a Clock,
    pub(crate) ha: Option<&'a Ha>,
    pub(crate) log: &'a Arc<StateLog>,
}

impl Committer<'_> {
    /// Queues a consumer's offset commit. Returns `None` if there is nothing to wait for: the
    /// commit is invalid, or this broker is a slave, which keeps the commit for its master.
    fn commit(&self, queue: (&str, &str, i32), offset: i64) -> Result<Option<Ticket>, Refusal> {
        let ((topic, group, id), offsets) = (queue, &self.log.machine().offsets);
        if self.config.is_slave() || offset < 0 || id < 0 {
            offsets.lock().commit_locally(topic, group, id, offset);
            return Ok(None);
        }
        // A commit of the target leaves a reset pending, because the consumer may have pulled
        // beyond it. With `slaveReadEnable` it must end the reset, because pulls may go to a slave.
        if self.config.slave_read && offsets.lock().pending_reset(topic, group, id) == Some(offset)
        {
            self.log.queue(Change::EndReset(GroupOffset::new(topic, group, id, offset)))?;
        }
        self.log.commit(queue, offset).map(Some)
    }

    /// Queues the commit in `request`, and returns a future for the response.
    pub(crate) fn begin(
        &self,
        request: &RemotingCommand,
    ) -> Result<impl Future<Output = Result<RemotingCommand, Refusal>> + use<>, Refusal> {
        let header: UpdateConsumerOffsetRequestHeader = request.header()?;
        let (id, offset) = (header.queue_id, header.commit_offset);
        let ticket = self.commit((&header.topic, &header.consumer_group, id), offset)?;
        let (log, reply, deadline) = (self.log.clone(), success(request), self.log.deadline());
        Ok(async move {
            let Some(ticket) = ticket else { return Ok(reply) };
            log.wait_until(ticket, deadline).await?;
            log.check_replicated(ticket)?;
            let offsets = log.machine().offsets.lock();
            // As in RocketMQ 5, a discarded commit is not an error. mqadmin commits before each
            // reset of a single queue, and an error would abort the command.
            Ok(match offsets.pending_reset(&header.topic, &header.consumer_group, id) {
                Some(target) if target != offset => reply.with_remark(COMMIT_DISCARDED_REMARK),
                _ => reply,
            })
        })
    }
}

/// On the leader, queues the commits that a replica accepted as a slave.
pub(crate) fn merge(log: &StateLog, text: &[u8]) {
    let commits = match Offsets::from_json(text) {
        Ok(commits) => commits,
        Err(error) => return tracing::warn!(%error, "failed to parse a slave's offset commits"),
    };
    for (topic, group, id, offset) in commits.all() {
        // The slave sends its commits again after it has reconnected.
        let _ = log.queue(Change::Raise(GroupOffset::new(topic, group, id, offset)));
    }
}

/// The responses to a connection's commits and queries that wait for the log, in arrival order.
#[derive(Default)]
pub(crate) struct OffsetResponses(VecDeque<Boxed<'static, RemotingCommand>>);

impl OffsetResponses {
    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    /// Writes the responses that are ready. Returns `Ready` if there were any.
    pub(crate) fn poll(&mut self, context: &mut Context<'_>, out: &mut Outbox) -> Poll<()> {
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
    pub(crate) fn accept(&mut self, committer: &Committer<'_>, frame: &Frame) -> bool {
        if let Some(pull) = pull_request_commit(frame) {
            if pull.sys_flag & COMMIT_OFFSET != 0 {
                // The consumer's next commit repeats a rejected one.
                let _ = committer.commit((pull.topic, pull.group, pull.queue_id), pull.offset);
            }
            return false;
        }
        match request_code(frame) {
            // Without a quorum, the ordinary path rejects the commit.
            Some(RequestCode::UPDATE_CONSUMER_OFFSET) => {
                committer.ha.and_then(Ha::lacks_majority).is_none()
                    && self.accept_commit(committer, frame)
            }
            Some(RequestCode::QUERY_CONSUMER_OFFSET) => self.accept_query(committer, frame),
            Some(RequestCode::PULL_MESSAGE | RequestCode::LITE_PULL_MESSAGE) => {
                apply_pull_commit(committer, frame);
                false
            }
            _ => false,
        }
    }

    fn accept_commit(&mut self, committer: &Committer<'_>, frame: &Frame) -> bool {
        let Ok(request) = frame.decode() else { return false };
        let config = committer.config;
        // A follower forwards a commit that needs a response, because only the leader can confirm it.
        if !request.is_oneway() && config.is_slave() && config.peers.is_some() {
            return false;
        }
        let Ok(reply) = committer.begin(&request) else { return false };
        if !request.is_oneway() {
            let reply = async move { reply.await.unwrap_or_else(|error| error.reply_to(&request)) };
            self.0.push_back(Box::pin(reply));
        }
        true
    }

    fn accept_query(&mut self, committer: &Committer<'_>, frame: &Frame) -> bool {
        let Ok(request) = frame.decode() else { return false };
        let Ok(header) = request.header::<QueryConsumerOffsetRequestHeader>() else { return false };
        let QueryConsumerOffsetRequestHeader { topic, consumer_group, queue_id, .. } = header;
        let log = committer.log.clone();
        let ticket = log.unapplied_commit(&topic, &consumer_group, queue_id);
        let known = log.machine().offsets.lock().get(&topic, &consumer_group, queue_id);
        let Some(known) = known.filter(|_| log.is_ready() && !request.is_oneway()) else {
            return false;
        };
        let deadline = committer.clock.monotonic() + QUERY_WAIT_MAX;
        self.0.push_back(Box::pin(async move {
            let mut offset = known;
            // The previous owner of the queue may just have committed. If that commit is stuck,
            // the older offset is correct.
            if let Some(ticket) = ticket
                && log.wait_until(ticket, deadline).await.is_ok()
            {
                let offsets = log.machine().offsets.lock();
                offset = offsets.get(&topic, &consumer_group, queue_id).unwrap_or(known);
            }
            RemotingCommand::response_to(&request, ResponseCode::SUCCESS)
                .with_header(&QueryConsumerOffsetResponseHeader { offset })
        }));
        true
    }
}

/// Returns the request code of a frame, or `None` if the frame is a response or malformed.
pub(crate) fn request_code(frame: &Frame) -> Option<RequestCode> {
    if let Some(head) = peek(frame) {
        return (head.flag & RESPONSE_FLAG == 0).then_some(RequestCode(head.code));
    }
    let unusual = frame.decode().ok().filter(|command| !command.is_response());
    unusual.map(|request| request.request_code())
}

/// Queues the offset commit of a pull whose header cannot be scanned in place.
fn apply_pull_commit(committer: &Committer<'_>, frame: &Frame) {
    let Ok(request) = frame.decode() else { return };
    let Ok(header) = request.header::<PullMessageRequestHeader>() else { return };
    if header.sys_flag & COMMIT_OFFSET != 0 {
        let (topic, group) = (&header.topic, &header.consumer_group);
        let _ = committer.commit((topic, group, header.queue_id), header.commit_offset);
    }
}
