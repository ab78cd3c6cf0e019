//! The table of groups that pop rather than pull a topic, in RocketMQ 5's `messageRequestMode.json`
//! format.

use bytes::Bytes;
use protocol::body::{MessageQueueAssignment, SetMessageRequestModeRequestBody};
use serde::{Deserialize, Serialize};

use crate::hash::Hashed;
use crate::table::Table;

/// Modes by topic and group.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct RequestModes {
    message_request_mode_map: Table<String, Table<String, SetMessageRequestModeRequestBody>>,
}

impl Hashed for RequestModes {
    fn hashed(&self) -> u64 {
        self.message_request_mode_map.hashed()
    }
}

impl RequestModes {
    /// Parses the file's contents.
    pub fn from_json(text: &[u8]) -> Result<Self, serde_json::Error> {
        serde_json::from_slice(text)
    }

    /// Returns the number of other consumers whose queues each pop consumer shares, or `None` if
    /// the group pulls. 0 means that every consumer pops from all queues.
    pub fn shared_by(&self, topic: &str, group: &str) -> Option<usize> {
        let mode = self.message_request_mode_map.get(topic)?.get(group)?;
        (mode.mode == MessageQueueAssignment::POP)
            .then(|| usize::try_from(mode.pop_share_queue_num).unwrap_or(0))
    }

    /// Sets the mode of one group in one topic.
    pub(crate) fn set(&mut self, mode: SetMessageRequestModeRequestBody) {
        let key = (mode.topic.clone(), mode.consumer_group.clone());
        self.message_request_mode_map.insert_in(&key, mode);
    }

    /// Removes the modes of all groups in a topic.
    pub(crate) fn forget_topic(&mut self, topic: &str) {
        self.message_request_mode_map.remove(topic);
    }

    /// Removes a group's modes in all topics.
    pub(crate) fn forget_group(&mut self, group: &str) {
        for topic in self.message_request_mode_map.clone().keys() {
            self.message_request_mode_map.remove_in(&(topic.clone(), group.to_owned()));
        }
    }

    /// Encodes the file's contents.
    pub fn encode(&self) -> Bytes {
        let text = serde_json::to_vec(self);
        text.expect("the table has string keys and finite depth, so it serialises").into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn modes_round_trip_in_rocketmq_format() {
        let mut modes = RequestModes::default();
        assert_eq!(modes.shared_by("T", "g"), None);
        for (group, mode, pop_share_queue_num) in [("g", "POP", 2), ("h", "PULL", 0)] {
            modes.set(SetMessageRequestModeRequestBody {
                topic: "T".to_owned(),
                consumer_group: group.to_owned(),
                mode: mode.to_owned(),
                pop_share_queue_num,
            });
        }
        let text = modes.encode();
        assert!(text.starts_with(br#"{"messageRequestModeMap":{"T":{"g":{"consumerGroup":"g""#));
        let read = RequestModes::from_json(&text).expect("it was written just now");
        assert_eq!((read.shared_by("T", "g"), read.shared_by("T", "h")), (Some(2), None));
    }
}
