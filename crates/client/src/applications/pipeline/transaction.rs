//! Sends transactional messages with many requests in flight on one connection.

use std::future::poll_fn;
use std::task::{Context, Poll};

use message::{SysFlag, TransactionType, message_id};
use protocol::fast::{EndTransaction, encode_end_transaction, half_reply_view, peek};
use protocol::{Frame, RemotingCommand, ResponseCode};
use runtime::Monotonic;

use super::error::PipelineError;
use super::send::{Outgoing, Reply, SendPipeline};
use crate::applications::transaction_check::TransactionState;

impl SendPipeline {
    /// Sends the messages produced by `next` as half messages, and commits each on the same
    /// connection as soon as it is stored. Their properties must include `TRAN_MSG` and `PGROUP`. A
    /// transaction stays pending if `commits` returns false for its sequence number.
    ///
    /// `next` is called as in [`SendPipeline::run`]. `report` is called once per message, with the
    /// response to its commit or, if it was not committed, to its send.
    ///
    /// # Errors
    /// See [`SendPipeline::run`].
    pub async fn run_transactions<'a>(
        &mut self,
        mut next: impl FnMut(u64, Monotonic) -> Option<Outgoing<'a>>,
        mut commits: impl FnMut(u64) -> bool,
        mut report: impl FnMut(Reply<'_>),
    ) -> Result<(), PipelineError> {
        let half = SysFlag(0).with_transaction(TransactionType::Prepared);
        poll_fn(|context| {
            self.step_transactions(context, half, &mut next, &mut commits, &mut report)
        })
        .await
    }

    fn step_transactions<'a>(
        &mut self,
        context: &mut Context<'_>,
        half: SysFlag,
        next: &mut impl FnMut(u64, Monotonic) -> Option<Outgoing<'a>>,
        commits: &mut impl FnMut(u64) -> bool,
        report: &mut impl FnMut(Reply<'_>),
    ) -> Poll<Result<(), PipelineError>> {
        loop {
            self.fill(half, next);
            if self.is_idle() {
                return Poll::Ready(Ok(()));
            }
            let wrote = self.connection.write(context)?;
            let read = self.connection.read(context)?;
            if read {
                self.process_transaction_responses(commits, report)?;
            }
            if !wrote && !read {
                return Poll::Pending;
            }
        }
    }

    /// Processes received responses: commits stored half messages and reports all other responses.
    fn process_transaction_responses(
        &mut self,
        commits: &mut impl FnMut(u64) -> bool,
        report: &mut impl FnMut(Reply<'_>),
    ) -> Result<(), PipelineError> {
        let now = self.clock.monotonic();
        while let Some(frame) = self.connection.frame()? {
            if self.commit(&frame, commits)? {
                continue;
            }
            let (opaque, code, remark) = match peek(&frame) {
                Some(response)
                    if response.flag & 1 != 0 && ResponseCode(response.code).is_stored() =>
                {
                    (response.opaque, ResponseCode(response.code), None)
                }
                _ => {
                    let command: RemotingCommand = frame.decode()?;
                    if !command.is_response() {
                        continue;
                    }
                    (command.opaque, command.response_code(), command.remark)
                }
            };
            let slot = self.take(opaque)?;
            report(Reply {
                number: slot.number,
                code,
                stored: None,
                remark: remark.as_deref(),
                sent_at: slot.at,
                latency: now.since(slot.at),
            });
        }
        Ok(())
    }

    /// Encodes a commit request if `frame` acknowledges a half message that `commits` selects.
    /// Returns true if it did.
    fn commit(
        &mut self,
        frame: &Frame,
        commits: &mut impl FnMut(u64) -> bool,
    ) -> Result<bool, PipelineError> {
        let Some((opaque, message_id, queue_offset)) = half_reply_view(frame) else {
            return Ok(false);
        };
        let mut slot = self.take(opaque)?;
        slot.is_ending = !slot.is_ending && commits(slot.number);
        self.keep(opaque, slot);
        if slot.is_ending {
            // If the message ID is invalid, send offset -1 so that the broker rejects the commit.
            let physical = message_id::decode(message_id).map_or(-1, |(_, at)| at.0 as i64);
            let request = EndTransaction {
                opaque,
                flag: 0,
                group: &self.config.group,
                queue_offset,
                physical,
                decision: i64::from(TransactionState::Commit.code()),
                unique_key: "",
            };
            let start = self.connection.out.len();
            encode_end_transaction(&request, self.config.serialize_type, &mut self.connection.out);
            self.connection.sign(start);
        }
        Ok(slot.is_ending)
    }
}
