//! Headers for `RECALL_MESSAGE` (370) and `LIST_DELAYED` (330001).

use crate::command_header::command_header;

command_header! {
    /// Cancels a pending delayed message.
    RecallMessageRequestHeader {
        /// The producer group name.
        producer_group: Option<String> = "producerGroup",
        /// The message's destination topic.
        topic: String = "topic",
        /// The encoded [`RecallHandle`](crate::RecallHandle) from the send response.
        recall_handle: String = "recallHandle",
        /// The name of the broker that the request is intended for.
        broker_name: Option<String> = "bname",
    }
}

command_header! {
    /// Confirms that a delayed message was recalled.
    RecallMessageResponseHeader {
        /// The unique ID that the producer assigned to the message.
        msg_id: String = "msgId",
    }
}

command_header! {
    /// Lists pending delayed messages, earliest delivery time first.
    ListDelayedRequestHeader {
        /// If set, matches only messages for this topic.
        topic: Option<String> = "topic",
        /// If set, matches only the message with this unique ID or offset message ID.
        msg_id: Option<String> = "msgId",
        /// Matches only messages that are due at or after this time, in milliseconds since the Unix
        /// epoch.
        from_ms: i64 = "fromMs" or 0,
        /// The maximum number of messages to return.
        max_num: i32 = "maxNum" or 0,
    }
}
