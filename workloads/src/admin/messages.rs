//! The requests that several procedures use to create a topic, and to send and consume messages.

use protocol::{RemotingCommand, RequestCode as Code, ResponseCode};
use serde_json::{Value, json};

use super::session::{Failure, Response, Session, Step, post, request, with};

/// The bodies of the messages that [`Session::fill_topic`] sends.
pub(super) const BODIES: [&str; 4] = ["m0", "m1", "m2", "m3"];

/// Encodes message properties.
pub(super) fn properties(pairs: &[(&str, &str)]) -> String {
    pairs.iter().map(|(name, value)| format!("{name}\u{1}{value}\u{2}")).collect()
}

/// Returns the CommitLog offset of the message that a send stored.
pub(super) fn log_offset(sent: &Response) -> Step<u64> {
    let id = message::message_id::decode(sent.field("msgId")?);
    id.map(|(_, offset)| offset.0).map_err(|error| sent.malformed(error.to_string()))
}

impl Session {
    /// Builds a request for queue 0 of the procedure's topic and group, with additional `fields`.
    pub(crate) fn queue_request(&self, code: Code, fields: Value) -> RemotingCommand {
        let name = &self.name;
        let queue = json!({ "topic": name, "consumerGroup": name, "group": name, "queueId": 0 });
        with(request(code, queue), fields)
    }

    /// Sends a [`Session::queue_request`] that must succeed.
    pub(crate) async fn query(&self, code: Code, fields: Value) -> Step<Response> {
        self.ok(self.queue_request(code, fields)).await
    }

    /// Builds a request that creates the procedure's topic with one queue, or as `fields` specify.
    pub(crate) fn topic_request(&self, fields: Value) -> RemotingCommand {
        let topic = json!({
            "topic": self.name, "defaultTopic": "TBW102", "readQueueNums": 1, "writeQueueNums": 1,
            "perm": 6, "topicFilterType": "SINGLE_TAG",
        });
        with(request(Code::UPDATE_AND_CREATE_TOPIC, topic), fields)
    }

    /// Builds a send to queue 0 of the procedure's topic.
    pub(crate) fn send_request(&self, body: &str, pairs: &[(&str, &str)]) -> RemotingCommand {
        let id = format!("{}-{body}", self.name);
        let header = json!({
            "producerGroup": self.name, "topic": self.name, "defaultTopic": "none",
            "defaultTopicQueueNums": 1, "queueId": 0, "sysFlag": 0, "bornTimestamp": 1, "flag": 0,
            "properties": properties(&[("UNIQ_KEY", &id)]) + &properties(pairs),
        });
        request(Code::SEND_MESSAGE, header).with_body(body.to_owned())
    }

    /// Builds a pull from the start of queue 0 that subscribes to all messages.
    pub(crate) fn pull_request(&self, fields: Value) -> RemotingCommand {
        let pull = json!({
            "queueOffset": 0, "maxMsgNums": 32, "sysFlag": 4, "commitOffset": 0,
            "suspendTimeoutMillis": 0, "subscription": "*", "subVersion": 0,
        });
        with(self.queue_request(Code::PULL_MESSAGE, pull), fields)
    }

    /// Builds a request that pops one message and leases it for ten minutes.
    pub(crate) fn pop_request(&self, fields: Value) -> RemotingCommand {
        let pop = json!({ "maxMsgNums": 1, "invisibleTime": 600_000, "pollTime": 0 });
        with(self.queue_request(Code::POP_MESSAGE, pop), fields)
    }

    /// Builds a heartbeat that registers `client` as a producer and a consumer of the procedure's
    /// group. `filter` is the type and the expression of its subscription.
    pub(super) fn heartbeat(&self, client: &str, filter: (&str, &str)) -> RemotingCommand {
        let subscription = json!({
            "topic": self.name, "expressionType": filter.0, "subString": filter.1, "subVersion": 1,
        });
        let consumer = json!({ "groupName": self.name, "subscriptionDataSet": [subscription] });
        let body = json!({
            "clientID": client, "producerDataSet": [{ "groupName": self.name }],
            "consumerDataSet": [consumer],
        });
        post(Code::HEART_BEAT, body)
    }

    /// Creates the procedure's topic and sends [`BODIES`]. Message `i` has the property `n = i`,
    /// the key `k<i>` and the tag `even` or `odd`. Returns the responses to the sends.
    pub(super) async fn fill_topic(&self) -> Step<Vec<Response>> {
        self.ok(self.topic_request(json!({}))).await?;
        let mut responses = Vec::new();
        for (index, body) in BODIES.iter().enumerate() {
            let (number, key) = (index.to_string(), format!("k{index}"));
            let pairs = [("n", &*number), ("KEYS", &key), ("TAGS", ["even", "odd"][index % 2])];
            let sent = self.ok(self.send_request(body, &pairs)).await?;
            sent.has_field("queueOffset", index)?;
            responses.push(sent);
        }
        self.wait_for_messages(&self.name, BODIES.len()).await?;
        Ok(responses)
    }

    /// Waits until `count` messages are visible in queue 0 of `topic`. An asynchronous flush can
    /// acknowledge a message seconds before it becomes visible.
    pub(super) async fn wait_for_messages(&self, topic: &str, count: usize) -> Step {
        for _ in 0..20 {
            let end = self.query(Code::GET_MAX_OFFSET, json!({ "topic": topic })).await?;
            if end.field("offset")?.parse().is_ok_and(|end: usize| end >= count) {
                return end.has_field("offset", count);
            }
            self.sleep(250).await;
        }
        Err(Failure::Interrupted(format!("{topic} has fewer than {count} visible messages")))
    }

    /// Checks that pulls with `fields` return exactly the messages with `bodies`. One pull may
    /// return only some of the available messages.
    pub(super) async fn pulls(&self, fields: Value, bodies: &[&str]) -> Step {
        let (mut pull, mut received) = (self.pull_request(fields), Vec::new());
        loop {
            let pulled = self.call(pull.clone()).await?;
            if pulled.code() != ResponseCode::PULL_RETRY_IMMEDIATELY {
                pulled.has_code(ResponseCode::SUCCESS)?;
            }
            received.extend(pulled.messages()?);
            let next = pulled.field("nextBeginOffset")?;
            if next == pulled.field("maxOffset")?
                || pull.ext_fields.get("queueOffset") == Some(next)
            {
                return pulled.check("the list of messages", received, bodies);
            }
            pull = with(pull, json!({ "queueOffset": next }));
        }
    }
}
