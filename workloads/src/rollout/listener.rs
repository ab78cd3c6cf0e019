//! Records the messages that one consumer receives, and serves its direct deliveries.

use invariants::history::{Reaction, RolloutOp, What};
use message::MessageExt;
use protocol::{RemotingCommand, RequestCode, ResponseCode};
use remoting::{Connection, Reply, Service};
use runtime::sync::Mutex;
use runtime::{Boxed, sometimes};
use serde_json::json;

use super::plan::{Filter, Mode};
use crate::recorder::Recorder;

/// The application code of one consumer.
pub(super) struct Listener {
    pub(super) recorder: Recorder,
    pub(super) broker_name: String,
    pub(super) group: String,
    pub(super) mode: Mode,
    pub(super) filter: Filter,
    /// The reaction to the next direct delivery of a first attempt.
    pub(super) next_reaction: Mutex<Reaction>,
}

impl Listener {
    pub(super) fn record(&self, op: RolloutOp) {
        let broker_name = self.broker_name.clone();
        self.recorder.record(What::Rollout { broker_name, group: self.group.clone(), op });
    }

    pub(super) fn receive(&self, received: &MessageExt, reaction: Reaction, failed_pops: u32) {
        self.record(RolloutOp::Received {
            filter: self.filter.tags.clone(),
            tag: received.message.tags().unwrap_or_default().to_owned(),
            body: String::from_utf8_lossy(&received.message.body).into_owned(),
            retries: received.reconsume_times,
            failed_pops,
            ordered_offset: self.mode.waits().then_some(received.queue_offset.0),
            reaction,
        });
    }

    fn respond(&self, request: &RemotingCommand) -> Option<Reply> {
        if request.request_code() == RequestCode::GET_CONSUMER_RUNNING_INFO {
            let properties = json!({ "PROP_CLIENT_VERSION": "V4_9_8", "maxReconsumeTimes": "-1" });
            let response = RemotingCommand::response_to(request, ResponseCode::SUCCESS);
            return Some(
                response.with_body(json!({ "properties": properties }).to_string()).into(),
            );
        }
        if request.request_code() != RequestCode::CONSUME_MESSAGE_DIRECTLY {
            return None;
        }
        let received = message::record::decode_all(request.body.clone()).ok()?.pop()?;
        // A retry always succeeds, because longer backoffs would prolong the run.
        let reaction = match received.reconsume_times {
            0 => std::mem::replace(&mut *self.next_reaction.lock(), Reaction::Process),
            _ => Reaction::Process,
        };
        self.receive(&received, reaction, 0);
        sometimes!("rollout: a direct delivery failed", reaction == Reaction::Fail);
        sometimes!("rollout: a direct delivery got no response", reaction == Reaction::Ignore);
        let result = match reaction {
            Reaction::Process => "CR_SUCCESS",
            Reaction::Fail => "CR_LATER",
            _ => return None,
        };
        let response = RemotingCommand::response_to(request, ResponseCode::SUCCESS);
        Some(response.with_body(json!({ "consumeResult": result }).to_string()).into())
    }
}

impl Service for Listener {
    fn serve(&self, _: Connection, request: RemotingCommand) -> Boxed<'static, Option<Reply>> {
        Box::pin(std::future::ready(self.respond(&request)))
    }
}
