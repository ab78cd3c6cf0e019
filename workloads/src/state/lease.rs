//! A POP lease whose handle, extended deadline and delivery count must survive a failover.

use invariants::history::StateKey;
use protocol::{RemotingCommand, RequestCode as Code, ResponseCode as Status};
use runtime::sometimes;
use serde_json::json;

use super::register::{Write, record_read, write_all};
use crate::admin::session::{Session, Step, with};
use crate::admin::{Delivery, deliveries, receipt};

/// The queue of the leased messages.
const QUEUE: u32 = 1;
/// The extended invisible time, in ms. It is 100 years, so that no clock fault ends the lease.
const EXTENDED_MS: u64 = 100 * 365 * 86_400_000;

/// One delivery to the group that has the name of its topic.
pub(super) struct Lease {
    delivery: Delivery,
    /// A number that is unique among the auditor's leases.
    number: u64,
    /// Whether a deletion of the topic or of the group's offsets has been requested.
    is_dropped: bool,
}

impl Lease {
    /// Redelivers the message of `previous`, or else a new message, and extends its lease.
    pub(super) async fn take(
        session: &Session,
        (name, number): (&str, u64),
        previous: Option<Self>,
    ) -> Step<Option<Self>> {
        let (started_ms, previous) =
            (session.stage.recorder.now_ms(), previous.filter(|it| !it.is_dropped));
        let offer = match &previous {
            Some(previous) => previous.change(session, 0),
            None => {
                let send = session.send_request(&format!("lease-{number}"), &[]);
                with(send, json!({ "topic": name, "queueId": QUEUE }))
            }
        };
        session.ok(offer).await?;
        let Some(delivery) = pop(session, name, 1_000).await? else { return Ok(None) };
        if let Some(previous) = previous.filter(|it| it.delivery.body == delivery.body) {
            sometimes!("state: a delivery count was read back");
            record_read(
                session,
                started_ms,
                previous.key("deliveries"),
                Some(delivery.retries.into()),
            );
        }
        // A master grants a lease without its slave, so only the extension is a guarantee.
        let count = u64::from(delivery.retries) + 1;
        let lease = Self { delivery, number, is_dropped: false };
        let writes = [(lease.key("validity"), Some(1)), (lease.key("deliveries"), Some(count))];
        write_all(session, &writes, session.ok(lease.change(session, EXTENDED_MS))).await?;
        Ok(Some(lease))
    }

    /// Returns the effect of a deletion that drops the lease.
    pub(super) fn deletion(&mut self) -> Write {
        self.is_dropped = true;
        (self.key("validity"), None)
    }

    /// Records whether the handle is valid. Returns false if the lease has ended.
    pub(super) async fn read(&self, session: &Session, has_topic: bool) -> Step<bool> {
        let (started_ms, name) = (session.stage.recorder.now_ms(), &self.delivery.topic);
        if has_topic && !self.is_dropped {
            // If the extension was lost, this pop redelivers the message with another handle.
            pop(session, name, 0).await?;
        }
        let is_valid = is_accepted(session, self.change(session, EXTENDED_MS)).await?;
        if !is_valid && !self.is_dropped {
            // Retention ends a lease too. It stores a dead letter before it deletes the message.
            if self.is_dead_letter(session).await? {
                return Ok(false);
            }
            let min =
                session.query(Code::GET_MIN_OFFSET, json!({ "topic": name, "queueId": QUEUE }));
            if min.await?.number("offset")? > self.delivery.offset {
                return Ok(false);
            }
            // The leader rejects the handle before it has committed the dead letter. The
            // acknowledgement of an ended lease changes nothing, but waits for that commit.
            let ack = session.queue_request(Code::ACK_MESSAGE, json!({ "consumerGroup": name }));
            if is_accepted(session, with(ack, receipt(&self.delivery, false))).await?
                && self.is_dead_letter(session).await?
            {
                return Ok(false);
            }
        }
        record_read(session, started_ms, self.key("validity"), is_valid.then_some(1));
        Ok(is_valid || self.is_dropped)
    }

    /// Returns true if the message is among the group's dead letters.
    async fn is_dead_letter(&self, session: &Session) -> Step<bool> {
        // A committed dead letter is readable only after its dispatch.
        while session
            .get(Code::GET_BROKER_RUNTIME_INFO, json!({}))
            .await?
            .at("/table/dispatchBehindBytes")?
            != "0"
        {
            session.sleep(100).await;
        }
        let topic = format!("%DLQ%{}", self.delivery.topic);
        let end = session.query(Code::GET_MAX_OFFSET, json!({ "topic": topic })).await?;
        for offset in (0..end.number("offset")?).rev() {
            let fields =
                json!({ "topic": topic, "consumerGroup": "TOOLS_CONSUMER", "queueOffset": offset });
            let pulled = session.call(session.pull_request(fields)).await?;
            if pulled.messages()?.contains(&self.delivery.body) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn key(&self, property: &str) -> StateKey {
        StateKey::Other(format!("{property} of lease {} in {}", self.number, self.delivery.topic))
    }

    fn change(&self, session: &Session, invisible_ms: u64) -> RemotingCommand {
        let group = &self.delivery.topic;
        let fields =
            json!({ "consumerGroup": group, "invisibleTime": invisible_ms, "keepHandle": true });
        let request = session.queue_request(Code::CHANGE_MESSAGE_INVISIBLETIME, fields);
        with(request, receipt(&self.delivery, false))
    }
}

/// Sends a request with a receipt handle. Returns false if the broker rejects the handle.
async fn is_accepted(session: &Session, request: RemotingCommand) -> Step<bool> {
    let response = session.call(request).await?;
    match response.code() {
        Status::SUCCESS => Ok(true),
        Status::NO_MESSAGE | Status::TOPIC_NOT_EXIST => Ok(false),
        _ => Err(response.interrupted()),
    }
}

/// Pops one message with a lease that ends immediately.
async fn pop(session: &Session, name: &str, wait_ms: u64) -> Step<Option<Delivery>> {
    let fields = json!({
        "topic": name, "consumerGroup": name, "queueId": QUEUE, "invisibleTime": 0,
        "pollTime": wait_ms, "initMode": 0,
    });
    Ok(deliveries(&session.call(session.pop_request(fields)).await?)?.pop())
}
