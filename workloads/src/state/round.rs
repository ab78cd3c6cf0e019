//! The steps of one round of the auditor.

use std::time::Duration;

use invariants::history::{StateKey, StateOp};
use protocol::{RequestCode as Code, ResponseCode as Status};
use runtime::sometimes;
use serde_json::json;

use super::Round;
use super::denials::Denials;
use super::register::{confirm_leader, record, write, write_all, write_twice};
use super::tables::{Tables, commit};
use crate::admin::session::{Session, Step, request};

/// The invisible time of a popped message. It is short, so that a lost acknowledgement causes a
/// redelivery in the next round.
const INVISIBLE: Duration = Duration::from_secs(1);

/// The state that the rounds have written.
#[derive(Default)]
pub(super) struct Rounds {
    /// The number of rounds that have begun.
    rounds: usize,
    /// The topics whose creation was requested, oldest first.
    topics: Vec<String>,
    /// The number of `topics` whose deletion was requested.
    deleted: usize,
    tables: Tables,
    denials: Denials,
}

impl Rounds {
    /// Reads all state back, and then makes the changes of `round`.
    pub(super) async fn run(&mut self, session: &mut Session, round: &Round) -> Step {
        self.rounds += 1;
        let end = send(session, &self.rounds.to_string()).await?;
        confirm_leader(session).await?;
        session.is_leader = true;
        self.read(session).await?;
        self.tables.read(session).await?;
        self.denials.read(session).await?;
        pop(session, round.skips_ack).await?;
        self.change_topics(session, round).await?;
        self.denials.change(session, round).await?;
        let group = pull_group(session);
        let write = (StateKey::Offset(group.clone()), Some(end));
        write_all(session, &[write], commit(session, (&session.name, &group), end)).await?;
        for change in &round.changes {
            self.tables.change(session, *change, end).await?;
        }
        Ok(())
    }

    /// Records the group's offset and the existence of each topic.
    async fn read(&self, session: &Session) -> Step {
        let started_ms = session.stage.recorder.now_ms();
        let fields = json!({ "consumerGroup": pull_group(session), "setZeroIfNotFound": false });
        let response =
            session.call(session.queue_request(Code::QUERY_CONSUMER_OFFSET, fields)).await?;
        let offset = match response.code() {
            Status::SUCCESS => response.field("offset")?.parse().ok(),
            Status::QUERY_NOT_FOUND => None,
            _ => return Err(response.interrupted()),
        };
        record(session, started_ms, StateOp::Read(StateKey::Offset(pull_group(session)), offset));
        for topic in &self.topics {
            let response = session.call(request(Code::GET_TOPIC_CONFIG, json!({ "topic": topic })));
            let response = response.await?;
            let value = match response.code() {
                Status::SUCCESS => Some(1),
                Status::TOPIC_NOT_EXIST => None,
                _ => return Err(response.interrupted()),
            };
            record(session, started_ms, StateOp::Read(StateKey::Topic(topic.clone()), value));
        }
        Ok(())
    }

    async fn change_topics(&mut self, session: &Session, round: &Round) -> Step {
        if let Some(topic) = self.topics.get(self.deleted).filter(|_| round.deletes).cloned() {
            self.deleted += 1;
            let deletion = request(Code::DELETE_TOPIC_IN_BROKER, json!({ "topic": topic }));
            write(session, (StateKey::Topic(topic), None), deletion).await?;
            sometimes!("state: a topic was deleted");
        }
        if round.creates {
            let topic = format!("{}-{}", session.name, self.rounds);
            self.topics.push(topic.clone());
            let creation = session.topic_request(json!({ "topic": topic }));
            write(session, (StateKey::Topic(topic), Some(1)), creation).await?;
        }
        Ok(())
    }
}

/// Returns the group that commits offsets. The group that pops has the name of the session.
fn pull_group(session: &Session) -> String {
    format!("{}-pull", session.name)
}

/// Sends a message, creating the topic if necessary, and returns the queue offset after it.
async fn send(session: &Session, body: &str) -> Step<u64> {
    let mut sent = session.call(session.send_request(body, &[])).await?;
    if sent.code() == Status::TOPIC_NOT_EXIST {
        let creation = session.topic_request(json!({}));
        session.ok(creation).await?;
        sent = session.call(session.send_request(body, &[])).await?;
    }
    sent.has_code(Status::SUCCESS)?;
    let offset = sent.field("queueOffset")?.parse::<u64>();
    offset.map(|offset| offset + 1).map_err(|error| sent.malformed(error.to_string()))
}

/// Pops the available messages, records each delivery, and acknowledges the messages.
async fn pop(session: &Session, skips_first: bool) -> Step {
    let (started_ms, invisible_ms) =
        (session.stage.recorder.now_ms(), INVISIBLE.as_millis() as u64);
    let fields = json!({ "maxMsgNums": 32, "invisibleTime": invisible_ms, "initMode": 0 });
    let popped = session.call(session.pop_request(fields)).await?;
    if popped.code() != Status::POLLING_TIMEOUT {
        popped.has_code(Status::SUCCESS)?;
    }
    let messages = message::record::decode_all(popped.command.body.clone());
    let messages = messages.map_err(|error| popped.malformed(error.to_string()))?;
    let key = |it: &message::MessageExt| {
        StateKey::PopAck(String::from_utf8_lossy(&it.message.body).into())
    };
    for message in &messages {
        record(session, started_ms, StateOp::Read(key(message), None));
    }
    for message in messages.iter().skip(usize::from(skips_first)) {
        let (time, offset) = (popped.field("popTime")?, message.queue_offset.0);
        let handle = format!("0 {time} {invisible_ms} 0 0 broker 0 {offset}");
        let fields = json!({ "extraInfo": handle, "offset": offset });
        let ack = session.queue_request(Code::ACK_MESSAGE, fields);
        write_twice(session, &[(key(message), Some(1))], ack).await?;
        sometimes!("state: a message was acknowledged after an unacknowledged one", skips_first);
    }
    Ok(())
}
