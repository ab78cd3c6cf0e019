//! Headers for looking up messages by key (request code 12) or by physical offset (33).

use crate::command_header::command_header;

command_header! {
    /// Looks up messages by key.
    QueryMessageRequestHeader {
        /// The topic name.
        topic: String = "topic",
        /// One of the keys in the `KEYS` property, or a `UNIQ_KEY` value.
        key: String = "key",
        /// The maximum number of messages to return.
        max_num: i32 = "maxNum",
        /// The earliest store time, inclusive, in milliseconds since the Unix epoch.
        begin_timestamp: i64 = "beginTimestamp",
        /// The latest store time, inclusive, in milliseconds since the Unix epoch.
        end_timestamp: i64 = "endTimestamp",
        /// Whether `key` is a `UNIQ_KEY` value. The ACL signature does not cover this field.
        unique_key_query: Option<bool> = "_UNIQUE_KEY_QUERY",
        /// The name of the broker that the request is intended for (since RocketMQ 4.9.5).
        broker_name: Option<String> = "bname",
    }
}

command_header! {
    /// Reports the last message that the broker has indexed.
    QueryMessageResponseHeader {
        /// The store time of the last indexed message, in milliseconds since the Unix epoch.
        index_last_update_timestamp: i64 = "indexLastUpdateTimestamp",
        /// The physical offset of the last indexed message.
        index_last_update_phyoffset: i64 = "indexLastUpdatePhyoffset",
    }
}

command_header! {
    /// Requests the message at a physical offset.
    ViewMessageRequestHeader {
        /// The message's offset in the commit log.
        offset: i64 = "offset",
        /// The message's topic (RocketMQ 5.x).
        topic: Option<String> = "topic",
        /// The name of the broker that the request is intended for (since RocketMQ 4.9.5).
        broker_name: Option<String> = "bname",
    }
}
