//! Reads one source queue into a buffer.
//!
//! Brokers return few messages per pull, 32 by default. The reader therefore sends several pulls at
//! once, at the offsets at which it expects the preceding responses to end. It discards the responses
//! after a wrong prediction.

use std::collections::VecDeque;

use bytes::Bytes;
use futures_util::future::join_all;
use message::{MessageQueue, record};
use protocol::ResponseCode;

use super::error::CopyError;
use super::progress::QueueProgress;
use super::requests::{Backoff, with_retries};
use super::source::Source;
use crate::applications::consumer::PullResponse;
use crate::error::ClientError;
use crate::transport::invalid_response;

/// The maximum number of messages that one pull requests.
const PULL_COUNT_MAX: u32 = 1_024;
/// The maximum number of concurrent pulls of one queue.
const PULLS_MAX: usize = 32;
/// The maximum number of redirections at the start: a reset, a lost tail and expired messages.
const REDIRECTIONS_MAX: usize = 5;

/// An amount of messages.
#[derive(Clone, Copy)]
pub(super) struct Amount {
    pub(super) messages: usize,
    pub(super) bytes: usize,
}

/// A record that was pulled, but is not in a window yet.
pub(super) struct Buffered {
    offset: u64,
    /// The store time and the physical offset, which order the records of different queues.
    pub(super) order: (u64, u64),
    pub(super) record: Bytes,
}

pub(super) struct QueueReader {
    pub(super) queue: MessageQueue,
    /// The highest end that the broker has reported.
    pub(super) end: u64,
    /// The offset to which the broker has redirected the group, which ends the copy.
    pub(super) moved_to: Option<u64>,
    /// The offset that the current pass must reach.
    goal: u64,
    /// False until a pull of the current pass has updated `end`.
    is_end_current: bool,
    next_pull: u64,
    buffer: VecDeque<Buffered>,
    buffered_bytes: usize,
    /// The size of the last response that ended before the end of the queue.
    response_size: Amount,
    /// The number of concurrent pulls. It doubles while the predictions are correct.
    pulls: usize,
}

impl QueueReader {
    /// Finds the offset at which a consumer of the group would resume. A group without an offset starts
    /// at the oldest message.
    pub(super) async fn open(
        source: &Source,
        queue: MessageQueue,
    ) -> Result<(Self, QueueProgress), CopyError> {
        let committed = with_retries(&source.client, || source.committed(&queue)).await;
        let committed = committed.map_err(CopyError::Source)?;
        let mut start = committed.unwrap_or(0);
        for _ in 0..REDIRECTIONS_MAX {
            let response = with_retries(&source.client, || source.pull(&queue, start, 1)).await;
            let response = response.map_err(CopyError::Source)?;
            if response.code == ResponseCode::PULL_OFFSET_MOVED {
                start = response.next_begin.0;
                continue;
            }
            let end = response.max.0;
            let progress = QueueProgress::new(queue.clone(), committed, start, end);
            let reader = Self {
                queue,
                end,
                moved_to: None,
                goal: end,
                is_end_current: false,
                next_pull: start,
                buffer: VecDeque::new(),
                buffered_bytes: 0,
                response_size: Amount { messages: 1, bytes: 1 },
                pulls: 1,
            };
            return Ok((reader, progress));
        }
        Err(CopyError::OffsetMoved { queue })
    }

    /// Makes the known end the goal.
    pub(super) fn start_pass(&mut self) {
        self.goal = self.end;
        self.is_end_current = false;
    }

    /// Returns the offset of the first message that is not in a window yet.
    pub(super) fn position(&self) -> u64 {
        self.buffer.front().map_or(self.next_pull, |buffered| buffered.offset)
    }

    pub(super) fn has_reached_goal(&self) -> bool {
        self.position() >= self.goal
    }

    pub(super) fn has_backlog(&self) -> bool {
        self.position() < self.end
    }

    /// Returns true if the queue may have a next message that is not in the buffer.
    pub(super) fn needs_pull(&self) -> bool {
        self.buffer.is_empty() && (self.has_backlog() || !self.is_end_current)
    }

    /// Returns true if the queue has unread messages, and less than half of `share` is buffered.
    pub(super) fn is_low(&self, share: Amount) -> bool {
        self.next_pull < self.end
            && self.buffer.len() < share.messages / 2
            && self.buffered_bytes < share.bytes / 2
    }

    pub(super) fn peek(&self) -> Option<&Buffered> {
        self.buffer.front()
    }

    pub(super) fn pop(&mut self) {
        let popped = self.buffer.pop_front();
        self.buffered_bytes -= popped.map_or(0, |buffered| buffered.record.len());
    }

    /// Adds about `share` to the buffer, or at least one response.
    pub(super) async fn fill(&mut self, source: &Source, share: Amount) -> Result<(), CopyError> {
        let mut backoff = Backoff::default();
        loop {
            match self.pull_ahead(source, share).await {
                Err(CopyError::Source(error)) => {
                    backoff.wait(&source.client, error).await.map_err(CopyError::Source)?;
                }
                result => return result,
            }
        }
    }

    async fn pull_ahead(&mut self, source: &Source, share: Amount) -> Result<(), CopyError> {
        let step = self.response_size.messages;
        let unread = self.end.saturating_sub(self.next_pull).div_ceil(step as u64);
        let affordable = (share.messages / step).min(share.bytes / self.response_size.bytes);
        let permitted = if source.pacing.is_serial() { 1 } else { self.pulls };
        let count = (permitted.min(affordable) as u64).min(unread).max(1);
        let start = self.next_pull;
        let mut pulls = Vec::new();
        for index in 0..count {
            // The last pull discovers whether the broker returns more.
            let count_max = if index + 1 == count { PULL_COUNT_MAX } else { step as u32 };
            pulls.push(source.pull(&self.queue, start + index * step as u64, count_max));
        }
        let responses = join_all(pulls).await;
        self.pulls = PULLS_MAX.min(2 * self.pulls);
        for (from, response) in (start..).step_by(step).zip(responses) {
            match response {
                // The broker reports a reset only once, so a discarded response can also contain it.
                Ok(response) if is_redirected(&response, from) => {
                    self.moved_to = Some(response.next_begin.0);
                    return Err(CopyError::OffsetMoved { queue: self.queue.clone() });
                }
                Ok(response) if from == self.next_pull => {
                    self.accept(response).map_err(CopyError::Source)?;
                }
                Err(error) if from == start => return Err(CopyError::Source(error)),
                _ => self.pulls = 1,
            }
        }
        Ok(())
    }

    /// Buffers the response to a pull at `next_pull`.
    fn accept(&mut self, response: PullResponse) -> Result<(), ClientError> {
        let next_begin = response.next_begin.0;
        self.end = self.end.max(response.max.0);
        if next_begin <= self.next_pull && self.next_pull < self.end {
            let remark = format!("no message at offset {}: {}", self.next_pull, response.remark);
            let address = self.queue.broker_name.clone();
            return Err(ClientError::Refused {
                address,
                code: ResponseCode::PULL_NOT_FOUND,
                remark,
            });
        }
        let buffered_before = self.buffer.len();
        for parsed in record::views(&response.body) {
            let (view, record) =
                parsed.map_err(|error| invalid_response(&self.queue.broker_name, error))?;
            self.buffered_bytes += record.len();
            self.buffer.push_back(Buffered {
                offset: view.queue_offset.0,
                order: (view.store_timestamp, view.physical_offset.0),
                record: response.body.slice_ref(record),
            });
        }
        let messages = self.buffer.len() - buffered_before;
        if messages > 0 && next_begin < response.max.0 {
            self.response_size = Amount { messages, bytes: response.body.len() };
        }
        self.next_pull = self.next_pull.max(next_begin);
        self.is_end_current = true;
        Ok(())
    }
}

/// Returns true if the broker moved the pull at `from` for another reason than expired messages.
fn is_redirected(response: &PullResponse, from: u64) -> bool {
    let has_expired = from < response.min.0 && response.next_begin == response.min;
    response.code == ResponseCode::PULL_OFFSET_MOVED && !has_expired
}
