//! Completes a pull that may have passed messages for other consumers of its group.

use std::time::Duration;

use futures_util::FutureExt;
use message::{QueueOffset, topic};
use protocol::ResponseCode;
use protocol::body::OnMismatch;
use protocol::header::PullMessageRequestHeader;
use remoting::Connection;
use store::{GetResult, GetStatus};

use crate::base::{Permit, Refusal};
use crate::handlers::context::Context;
use crate::services::consume::deferral_log::ReadQueue;
use crate::services::consume::pull::{Pull, admit, delay_redirect, has_leader, hold, sender_of};
use crate::services::foreign::routing::Reader;

/// How long a pull waits at a foreign message. Clients repeat a pull without a backoff.
const BLOCKED_HOLD: Duration = Duration::from_secs(1);

const APPLY_POLL_INTERVAL: Duration = Duration::from_millis(2);

/// A pull that has read its messages.
pub(crate) struct Read<'a> {
    pub(crate) cx: &'a Context,
    pub(crate) connection: &'a Connection,
    pub(crate) header: &'a PullMessageRequestHeader,
    pub(crate) permit: &'a Permit,
    pub(crate) pull: &'a Pull,
}

impl Read<'_> {
    /// Returns true if the result can be sent as it is, which is the case for uniform groups.
    pub(crate) fn is_final(&self, result: &GetResult) -> bool {
        let has_filtered = self.has_filtered(result);
        let is_stored =
            || self.cx.pulls.filters.is_stored(&self.header.consumer_group, &self.header.topic);
        !(self.needs_routing(result) || has_filtered && (!self.knows_filters() || is_stored()))
    }

    fn has_filtered(&self, result: &GetResult) -> bool {
        result.status != GetStatus::OffsetTooSmall
            && result.next_begin.0 > self.from().0 + result.count
    }

    fn needs_routing(&self, result: &GetResult) -> bool {
        let is_own_retry = self.header.topic.strip_prefix(topic::RETRY_PREFIX)
            == Some(&self.header.consumer_group);
        result.count > 0 && (self.pull.mixed.is_some() || is_own_retry)
    }

    /// Returns false if a message can be visible here before an earlier filter is applied.
    fn knows_filters(&self) -> bool {
        self.cx.is_leader() && self.cx.is_ready()
    }

    fn from(&self) -> QueueOffset {
        QueueOffset(self.header.queue_offset.max(0) as u64)
    }

    /// Returns the cause if this follower may lack a filter whose messages the group keeps.
    fn filter_defect(&self) -> Option<&'static str> {
        let cx = self.cx;
        let lineage = cx.machine.lineage();
        if cx.is_leader() || lineage.gap.is_none() {
            return None;
        }
        let name = &self.header.consumer_group;
        let policy = cx.tables.group(name).map(|group| OnMismatch::of(&group));
        let may_skip =
            policy == Some(OnMismatch::Skip) || cx.clients.consumers().is_broadcasting(name);
        lineage.defect().filter(|_| !may_skip)
    }

    /// Empties the result, and returns the code with which the consumer repeats its pull.
    fn discard(&self, result: &mut GetResult, status: GetStatus) -> ResponseCode {
        *result = GetResult {
            status,
            next_begin: self.from(),
            messages: Vec::new(),
            count: 0,
            bytes: 0,
            ..*result
        };
        ResponseCode::PULL_RETRY_IMMEDIATELY
    }

    /// Removes the foreign messages from the result. Returns their length, which counts against quotas.
    pub(crate) async fn complete(
        &self,
        result: &mut GetResult,
        code: &mut ResponseCode,
    ) -> Result<u64, Refusal> {
        let Self { cx, connection, header, permit, pull } = *self;
        let held = (permit.pause(), connection.suspend());
        if !self.knows_filters() {
            let applied = cx.clock.timeout(BLOCKED_HOLD, wait_for_applier(cx)).await;
            applied
                .map_err(|_| Refusal::unavailable("this replica has not applied its log yet"))?;
        }
        if self.has_filtered(result)
            && let Some(defect) = self.filter_defect()
        {
            if has_leader(cx.ha.as_ref()) {
                // This status redirects the consumer to the leader.
                *code = self.discard(result, GetStatus::MessageWasRemoving);
                drop(held);
                delay_redirect(&cx.pulls, connection, header, permit).await;
                return Ok(0);
            }
            if !cx.pulls.filters.have_unknown_expired() {
                let remark = format!("this replica may lack the group's filters, because {defect}");
                return Err(Refusal::unavailable(remark));
            }
        }
        if self.has_filtered(result)
            && admit(&cx.pulls, connection, header).await?.mixed != pull.mixed
        {
            *code = self.discard(result, GetStatus::NoMatchedMessage);
            return Ok(0);
        }
        if let Some((mixed, log)) = pull.mixed.as_ref().zip(cx.pulls.tables.log.as_ref())
            && let Some(range) = mixed.deferral(self.from().0..result.next_begin.0)
        {
            let queue = ReadQueue::new(&header.consumer_group, &pull.queue);
            let has_filtered = self.has_filtered(result);
            let ticket = cx.pulls.filters.deferrals.add(log, &queue, range, has_filtered)?;
            let first_message = async {
                // The read may begin with messages that retention has deleted since.
                let from = self.from().max(QueueOffset(cx.history().first_offset(&pull.queue)));
                let entries = cx.history().queue_entries(&pull.queue, from, 1).await?;
                Ok(entries.first().map_or(0, |entry| entry.physical.0))
            };
            if has_filtered {
                log.wait(ticket).await?.confirm_passing(log, first_message).await?;
            } else {
                log.catch_up_to(ticket, log.deadline()).await?;
            }
        }
        let group = cx.pulls.tables.group_for_reading(&header.consumer_group).await?;
        let Some(group) = group.filter(|_| self.needs_routing(result)) else { return Ok(0) };
        let member = sender_of(&cx.pulls, connection, header);
        let leader =
            cx.as_leader().map(|leader| (&*leader.pops, &leader.transfers, &leader.dispatcher));
        let reader = Reader {
            pulls: &cx.pulls,
            leader,
            group: &group,
            queue: &pull.queue,
            member,
            connection: connection.id(),
        };
        let omitted = reader.route(pull.mixed.as_ref(), result).await;
        if omitted > 0
            && pull.mixed.is_some()
            && let Some(log) = &cx.pulls.tables.log
        {
            cx.pulls.filters.skips.commit(log, &header.consumer_group, &pull.queue).await?;
        }
        if result.count == 0 {
            *code = ResponseCode::PULL_RETRY_IMMEDIATELY;
        }
        if result.next_begin == self.from() && has_leader(cx.ha.as_ref()) {
            // This status redirects the consumer to the leader.
            result.status = GetStatus::MessageWasRemoving;
            drop(held);
            delay_redirect(&cx.pulls, connection, header, permit).await;
        } else if result.next_begin == self.from() {
            *code = ResponseCode::PULL_NOT_FOUND;
            cx.sleep(hold(&cx.config(), header).unwrap_or_default().min(BLOCKED_HOLD)).await;
        }
        Ok(omitted)
    }
}

/// Waits until the state includes the records that are visible now.
async fn wait_for_applier(cx: &Context) {
    let visible = cx.store.visible().reached();
    while cx.machine.applied.reached() < visible
        && cx.shared.cursor.lock().await.reader.wait().now_or_never().is_some()
    {
        cx.clock.sleep(APPLY_POLL_INTERVAL).await;
    }
}
