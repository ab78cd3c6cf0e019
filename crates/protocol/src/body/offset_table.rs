//! Offset tables for consumer groups and delay levels.
//!
//! fastjson writes integer keys without quotes, as in `{0:7,1:4}`, which is not valid JSON. These
//! tables are written the same way to match RocketMQ's files (internals.md §1.6). Decoding accepts
//! quoted and unquoted keys.

use std::collections::BTreeMap;
use std::fmt::Write;

use bytes::Bytes;
use serde::Deserialize;

use crate::body::data_version::DataVersion;
use crate::body::error::BodyError;
use crate::body::json;

/// All committed offsets on a broker. This is the format of `consumerOffset.json` and of the
/// `GET_ALL_CONSUMER_OFFSET` response.
#[derive(Clone, PartialEq, Eq, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ConsumerOffsetSerializeWrapper {
    /// The committed offsets, keyed by `topic@group` and then by queue ID.
    pub offset_table: BTreeMap<String, BTreeMap<i32, i64>>,
}

/// The delivery progress of each delay level. This is the format of `delayOffset.json` and of the
/// `GET_ALL_DELAY_OFFSET` response.
#[derive(Clone, PartialEq, Eq, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct DelayOffsetSerializeWrapper {
    /// Maps each level, starting at 1, to an offset in queue `level - 1` of `SCHEDULE_TOPIC_XXXX`.
    pub offset_table: BTreeMap<i32, i64>,
    /// The table's version. RocketMQ 5.x writes it, and 4.9 does not.
    pub data_version: Option<DataVersion>,
}

/// The response body of `QUERY_CORRECTION_OFFSET`.
#[derive(Clone, PartialEq, Eq, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct QueryCorrectionOffsetBody {
    /// The offsets, keyed by queue ID.
    pub correction_offsets: BTreeMap<i32, i64>,
}

impl QueryCorrectionOffsetBody {
    /// Encodes the table with unquoted integer keys.
    pub fn encode(&self) -> Bytes {
        let mut text = String::from("{\"correctionOffsets\":");
        write_offsets(&mut text, &self.correction_offsets);
        text.push('}');
        text.into()
    }

    /// Decodes the table, accepting quoted and unquoted integer keys.
    ///
    /// # Errors
    /// Returns an error if the input is not a valid table.
    pub fn decode(from: &[u8]) -> Result<Self, BodyError> {
        json::read_object(from, "QueryCorrectionOffsetBody")
    }
}

impl ConsumerOffsetSerializeWrapper {
    /// Encodes the table with unquoted integer keys.
    pub fn encode(&self) -> Bytes {
        let mut text = String::from("{\"offsetTable\":{");
        for (number, (key, queues)) in self.offset_table.iter().enumerate() {
            let comma = if number > 0 { "," } else { "" };
            let _ = write!(text, "{comma}{}:", serde_json::Value::from(key.as_str()));
            write_offsets(&mut text, queues);
        }
        text.push_str("}}");
        text.into()
    }

    /// Decodes the table, accepting quoted and unquoted integer keys.
    ///
    /// # Errors
    /// Returns an error if the input is not a valid table.
    pub fn decode(from: &[u8]) -> Result<Self, BodyError> {
        json::read_object(from, "ConsumerOffsetSerializeWrapper")
    }
}

impl DelayOffsetSerializeWrapper {
    /// Encodes the table with unquoted integer keys.
    pub fn encode(&self) -> Bytes {
        let mut text = String::from("{");
        if let Some(version) = &self.data_version {
            let version = json::write(version);
            let _ = write!(text, "\"dataVersion\":{},", String::from_utf8_lossy(&version));
        }
        text.push_str("\"offsetTable\":");
        write_offsets(&mut text, &self.offset_table);
        text.push('}');
        text.into()
    }

    /// Decodes the table, accepting quoted and unquoted integer keys.
    ///
    /// # Errors
    /// Returns an error if the input is not a valid table.
    pub fn decode(from: &[u8]) -> Result<Self, BodyError> {
        json::read_object(from, "DelayOffsetSerializeWrapper")
    }
}

/// Appends a map with unquoted integer keys, such as `{2:5,10:3}`.
fn write_offsets(text: &mut String, offsets: &BTreeMap<i32, i64>) {
    for (number, (key, offset)) in offsets.iter().enumerate() {
        let comma = if number > 0 { ',' } else { '{' };
        let _ = write!(text, "{comma}{key}:{offset}");
    }
    text.push_str(if offsets.is_empty() { "{}" } else { "}" });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn group_offsets_round_trip_with_unquoted_queue_ids() {
        let mut table = ConsumerOffsetSerializeWrapper::default();
        table.offset_table.insert("%RETRY%g@g".to_owned(), [(0, 1 << 40)].into());
        table.offset_table.insert("T@g".to_owned(), [(10, 3), (2, 5)].into());
        table.offset_table.insert("U@\"".to_owned(), BTreeMap::new());
        let text = table.encode();
        let wanted =
            r#"{"offsetTable":{"%RETRY%g@g":{0:1099511627776},"T@g":{2:5,10:3},"U@\"":{}}}"#;
        assert_eq!(text, wanted);
        assert_eq!(ConsumerOffsetSerializeWrapper::decode(&text).ok(), Some(table));
    }

    #[test]
    fn decodes_a_rocketmq_file_with_unquoted_keys() {
        let text =
            b"{\n\t\"offsetTable\":{\n\t\t\"TopicA@c\\\"g:1\":{0:7,1:4,2 :3,3:-1\n\t\t}\n\t}\n}";
        let read =
            ConsumerOffsetSerializeWrapper::decode(text).expect("fastjson's format is accepted");
        assert_eq!(read.offset_table["TopicA@c\"g:1"], [(0, 7), (1, 4), (2, 3), (3, -1)].into());
        for corrupt in [&b"{\"offsetTable\":"[..], b"", b"[]", b"{\"offsetTable\":{\"a@b\":{x:1}}}"]
        {
            assert!(ConsumerOffsetSerializeWrapper::decode(corrupt).is_err());
        }
    }

    #[test]
    fn delay_offsets_round_trip_with_and_without_a_version() {
        let read =
            DelayOffsetSerializeWrapper::decode(b"{\n\t\"offsetTable\":{1:4,2:0,18:7\n\t}\n}");
        let mut table = read.expect("a valid RocketMQ 4.9 table");
        assert_eq!(table.offset_table, [(1, 4), (2, 0), (18, 7)].into());
        assert_eq!(table.encode(), "{\"offsetTable\":{1:4,2:0,18:7}}");
        table.data_version = Some(DataVersion { counter: 2, state_version: 0, timestamp: 5 });
        let read = DelayOffsetSerializeWrapper::decode(&table.encode());
        assert_eq!(read.ok(), Some(table), "a version of 5.x is kept");
        assert_eq!(DelayOffsetSerializeWrapper::default().encode(), "{\"offsetTable\":{}}");
        assert!(DelayOffsetSerializeWrapper::decode(b"{\"offsetTable\":{1:").is_err());
    }
}
