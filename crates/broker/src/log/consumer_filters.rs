//! The format of `consumerFilter.json`, in which RocketMQ records the SQL92 filters of consumer
//! groups (internals.md §1.6).
//!
//! This broker takes filters from heartbeats and pulls. It preserves the file for RocketMQ, but
//! never adds or removes entries.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// Filters by topic.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ConsumerFilters {
    filter_data_by_topic: BTreeMap<String, TopicFilters>,
}

/// The filters of one topic, by group.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct TopicFilters {
    group_filter_data: BTreeMap<String, serde_json::Value>,
    topic: String,
}

impl ConsumerFilters {
    /// Returns the number of filters across all topics and groups.
    pub(crate) fn count(&self) -> usize {
        self.filter_data_by_topic.values().map(|topic| topic.group_filter_data.len()).sum()
    }

    /// Encodes the file's contents.
    pub(crate) fn to_json(&self) -> Bytes {
        let text = serde_json::to_vec(self);
        text.expect("the table has string keys and finite depth, so it serialises").into()
    }

    /// Parses the file's contents.
    pub(crate) fn from_json(text: &[u8]) -> Result<Self, serde_json::Error> {
        serde_json::from_slice(text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A file written by RocketMQ 4.9.8, with fastjson's tabs and key order.
    const WRITTEN: &[u8] =
        b"{\n\t\"filterDataByTopic\":{\n\t\t\"t\":{\n\t\t\t\"groupFilterData\":{\n\
        \t\t\t\t\"g\":{\n\t\t\t\t\t\"bloomFilterData\":{\n\t\t\t\t\t\t\"bitNum\":112,\n\
        \t\t\t\t\t\t\"bitPos\":[7,33,101]\n\t\t\t\t\t},\n\t\t\t\t\t\"bornTime\":1795166152475,\n\
        \t\t\t\t\t\"clientVersion\":1795166150000,\n\t\t\t\t\t\"consumerGroup\":\"g\",\n\
        \t\t\t\t\t\"dead\":false,\n\t\t\t\t\t\"deadTime\":0,\n\
        \t\t\t\t\t\"expression\":\"a > 5 AND b = 'x\\\"y'\",\n\
        \t\t\t\t\t\"expressionType\":\"SQL92\",\n\t\t\t\t\t\"topic\":\"t\"\n\t\t\t\t}\n\
        \t\t\t},\n\t\t\t\"topic\":\"t\"\n\t\t}\n\t}\n}";

    #[test]
    fn rocketmq_file_round_trips() {
        let filters = ConsumerFilters::from_json(WRITTEN).expect("it is RocketMQ's");
        assert_eq!(filters.count(), 1);
        let wanted: serde_json::Value = serde_json::from_slice(WRITTEN).expect("it is JSON");
        let written: serde_json::Value =
            serde_json::from_slice(&filters.to_json()).expect("the output is JSON");
        assert_eq!(written, wanted, "no field is lost or added");
    }

    #[test]
    fn empty_table_round_trips_and_corrupt_input_is_rejected() {
        let empty = ConsumerFilters::default();
        assert_eq!(empty.to_json(), "{\"filterDataByTopic\":{}}");
        assert_eq!(ConsumerFilters::from_json(&empty.to_json()).ok(), Some(empty));
        for corrupt in [&b""[..], b"{}", b"{\"filterDataByTopic\":{", b"\0\0"] {
            assert!(ConsumerFilters::from_json(corrupt).is_err());
        }
    }
}
