//! The bodies of the requests that add a broker to a cluster or decommission it.

use std::collections::{BTreeMap, BTreeSet};

use bytes::{Buf, Bytes};
use message::record::{RecordError, View};
use message::{property, topic};
use serde::{Deserialize, Serialize};

use crate::body::assignment::SetMessageRequestModeRequestBody;
use crate::body::json::json_body;

/// The request body of `PREPARE_QUEUES`.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
#[non_exhaustive]
pub struct PrepareQueuesBody {
    /// The group, topic and queue ID of each offset that becomes 0 unless it exists.
    pub offsets: Vec<(String, String, i32)>,
    /// The consumption modes. Their topics need not exist yet.
    pub modes: Vec<SetMessageRequestModeRequestBody>,
}

/// The progress of a broker's decommission.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub enum DecommissionState {
    /// The broker runs normally.
    #[default]
    Off,
    /// The broker registers its topics as read-only.
    Draining,
    /// The broker also rejects sends and recalls.
    Closed,
    /// The broker stores no further message, and stays unregistered.
    Done,
}

impl DecommissionState {
    /// The name of the replicated setting that contains the state.
    pub const SETTING: &str = "decommissionState";

    /// Returns the value of the setting.
    pub fn name(self) -> &'static str {
        match self {
            Self::Off => "off",
            Self::Draining => "draining",
            Self::Closed => "closed",
            Self::Done => "done",
        }
    }

    /// Parses the value of the setting.
    pub fn from_name(name: &str) -> Option<Self> {
        [Self::Off, Self::Draining, Self::Closed, Self::Done]
            .into_iter()
            .find(|it| it.name() == name)
    }
}

/// The request body of `GET_DECOMMISSION_STATUS` and `SET_DECOMMISSION_STATE`.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
#[non_exhaustive]
pub struct DecommissionRequestBody {
    /// The name of the intended broker, because an address can be reused.
    pub broker: String,
    /// The requested state. A query ignores it.
    pub state: DecommissionState,
    /// The groups that have an offset on any broker, by topic.
    pub consumers: BTreeMap<String, BTreeSet<String>>,
    /// The random ID of the command that drives the decommission. The broker rejects the request
    /// while another command does so.
    pub run: Option<u64>,
    /// Whether this query ends `run`.
    pub ends_run: bool,
    /// The time in ms that consumers need to reach a new leader. A leader that has taken over during
    /// the decommission refuses the state `done` for this long.
    pub reconnect_ms: u64,
}

/// The messages that keep a broker from being retired.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
#[non_exhaustive]
pub struct DecommissionStatus {
    /// The broker's state.
    pub state: DecommissionState,
    /// The sum of `lagging`.
    pub lag: u64,
    /// The number of pending transactions.
    pub transactions: u64,
    /// The number of pending delayed messages and retries.
    pub delayed: u64,
    /// The number of dead letters and set-aside transactions that have not been copied.
    pub dead_letters: u64,
    /// The number of unconsumed messages, by group and topic.
    pub lagging: BTreeMap<String, BTreeMap<String, u64>>,
    /// The topics that have messages but no consumer group. Those messages are not moved.
    pub unread_topics: BTreeSet<String>,
    /// The topics whose own retention still covers messages that are not moved. `None` if the broker
    /// does not report them.
    pub retained_topics: Option<BTreeSet<String>>,
    /// The version of RocketMQ that the broker runs. Only such a broker has the remaining fields.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rocketmq_version: Option<String>,
    /// The reasons why a count is only a lower bound, by the name of that count.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub unknown: BTreeMap<String, BTreeSet<String>>,
    /// The lagging groups that have no connected consumer.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub idle_groups: BTreeSet<String>,
    /// The due time of the last delayed message, in milliseconds since the Unix epoch, if it is known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_due_ms: Option<u64>,
}

impl DecommissionStatus {
    /// The name of `lag` in `unknown`.
    pub const LAG: &str = "lag";
    /// The name of `transactions` in `unknown`.
    pub const TRANSACTIONS: &str = "transactions";
    /// The name of `delayed` in `unknown`.
    pub const DELAYED: &str = "delayed";

    /// Returns true if no message remains to be consumed, resolved or moved.
    pub fn is_drained(&self) -> bool {
        [self.lag, self.transactions, self.delayed, self.dead_letters] == [0; 4]
            && self.unknown.is_empty()
    }
}

json_body!(PrepareQueuesBody, DecommissionRequestBody, DecommissionStatus);

/// A delayed message, a dead letter or a set-aside transaction that moves to another broker.
///
/// The body of a batch has, for each message, the due time in 8 big-endian bytes and the record.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MovedMessage {
    due_ms: u64,
    record: Bytes,
}

impl MovedMessage {
    /// The response field of `IMPORT_MESSAGES` with the number of leading messages that are stored.
    pub const STORED_FIELD: &str = "stored";

    /// Wraps the first record in `records`. Only a delayed message uses `due_ms`.
    ///
    /// # Errors
    /// Returns an error if the record is malformed.
    pub fn new(due_ms: u64, records: &Bytes) -> Result<Self, RecordError> {
        Ok(Self { due_ms, record: records.slice(..View::parse(records)?.store_size as usize) })
    }

    /// Returns the record as the original broker stores it.
    pub fn record(&self) -> &Bytes {
        &self.record
    }

    /// Returns the decoded record.
    pub fn view(&self) -> View<'_> {
        View::parse(&self.record).expect("the constructor has parsed the record")
    }

    /// Returns the due time of a delayed message, and `None` for any other message.
    pub fn due_ms(&self) -> Option<u64> {
        matches!(self.view().topic, topic::SCHEDULE | topic::TIMER).then_some(self.due_ms)
    }

    /// Returns the topic to which the producer sent the message, if that is recorded.
    pub fn origin(&self) -> Option<&str> {
        let view = self.view();
        let text = |name| std::str::from_utf8(view.property(name)?).ok();
        let direct = text(property::REAL_TOPIC).filter(|name| !topic::is_retry(name));
        direct.or_else(|| text(property::RETRY_TOPIC))
    }

    /// Encodes a batch.
    pub fn encode_all(batch: &[Self]) -> Bytes {
        let mut body = Vec::new();
        for message in batch {
            body.extend_from_slice(&message.due_ms.to_be_bytes());
            body.extend_from_slice(&message.record);
        }
        body.into()
    }

    /// Decodes a batch.
    ///
    /// # Errors
    /// Returns an error if the body is truncated or has a malformed record.
    pub fn decode_all(mut body: Bytes) -> Result<Vec<Self>, RecordError> {
        let mut batch = Vec::new();
        while !body.is_empty() {
            if body.len() < size_of::<u64>() {
                return Err(RecordError::Short { needed: size_of::<u64>(), have: body.len() });
            }
            let message = Self::new(body.get_u64(), &body)?;
            body.advance(message.record.len());
            batch.push(message);
        }
        Ok(batch)
    }
}
