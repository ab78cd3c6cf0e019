//! Headers for queue offsets and consumer offsets: request codes 14, 15 and 29 to 32.

use crate::command_header::command_header;

command_header! {
    /// Requests a group's committed offset for a queue.
    QueryConsumerOffsetRequestHeader {
        /// The consumer group name.
        consumer_group: String = "consumerGroup",
        /// The topic name.
        topic: String = "topic",
        /// The queue ID.
        queue_id: i32 = "queueId",
        /// Whether the broker may return 0 if the group has no offset (RocketMQ 5.x).
        set_zero_if_not_found: Option<bool> = "setZeroIfNotFound",
        /// The name of the broker that the request is intended for (since RocketMQ 4.9.5).
        broker_name: Option<String> = "bname",
    }
}

impl QueryConsumerOffsetRequestHeader {
    /// A field that is specific to hotfire: the number of this broker's queues that the consumer
    /// starts at the end if its group is new to the topic. The leader then commits their ends.
    pub const START_AT_END: &'static str = "hotfireStartAtEnd";
}

command_header! {
    /// The result of a `QUERY_CONSUMER_OFFSET` request.
    QueryConsumerOffsetResponseHeader {
        /// The committed offset.
        offset: i64 = "offset",
    }
}

command_header! {
    /// Commits a group's offset for a queue.
    UpdateConsumerOffsetRequestHeader {
        /// The consumer group name.
        consumer_group: String = "consumerGroup",
        /// The topic name.
        topic: String = "topic",
        /// The queue ID.
        queue_id: i32 = "queueId",
        /// The next offset to consume.
        commit_offset: i64 = "commitOffset",
        /// The name of the broker that the request is intended for (since RocketMQ 4.9.5).
        broker_name: Option<String> = "bname",
    }
}

command_header! {
    /// Requests the offset of the first message stored at or after a given time.
    SearchOffsetRequestHeader {
        /// The topic name.
        topic: String = "topic",
        /// The queue ID.
        queue_id: i32 = "queueId",
        /// The store time to search for, in milliseconds since the Unix epoch.
        timestamp: i64 = "timestamp",
        /// The boundary type: `LOWER` (the default) or `UPPER` (RocketMQ 5.x).
        boundary_type: Option<String> = "boundaryType",
        /// The name of the broker that the request is intended for (since RocketMQ 4.9.5).
        broker_name: Option<String> = "bname",
    }
}

command_header! {
    /// The result of a `SEARCH_OFFSET_BY_TIMESTAMP` request.
    SearchOffsetResponseHeader {
        /// The matching offset, or 0 if the queue does not exist.
        offset: i64 = "offset",
    }
}

command_header! {
    /// Requests a queue's end offset, which is one past its last message.
    GetMaxOffsetRequestHeader {
        /// The topic name.
        topic: String = "topic",
        /// The queue ID.
        queue_id: i32 = "queueId",
        /// Whether to consider only committed messages (RocketMQ 5.x).
        committed: Option<bool> = "committed",
        /// The name of the broker that the request is intended for (since RocketMQ 4.9.5).
        broker_name: Option<String> = "bname",
    }
}

command_header! {
    /// The result of a `GET_MAX_OFFSET` request.
    GetMaxOffsetResponseHeader {
        /// The queue's end offset, or 0 if the queue does not exist.
        offset: i64 = "offset",
    }
}

command_header! {
    /// Requests the offset of a queue's first message.
    GetMinOffsetRequestHeader {
        /// The topic name.
        topic: String = "topic",
        /// The queue ID.
        queue_id: i32 = "queueId",
        /// The name of the broker that the request is intended for (since RocketMQ 4.9.5).
        broker_name: Option<String> = "bname",
    }
}

command_header! {
    /// The result of a `GET_MIN_OFFSET` request.
    GetMinOffsetResponseHeader {
        /// The queue's first offset, or 0 if the queue does not exist.
        offset: i64 = "offset",
    }
}

command_header! {
    /// Requests the store time of a queue's first message.
    GetEarliestMsgStoreTimeRequestHeader {
        /// The topic name.
        topic: String = "topic",
        /// The queue ID.
        queue_id: i32 = "queueId",
        /// The name of the broker that the request is intended for (since RocketMQ 4.9.5).
        broker_name: Option<String> = "bname",
    }
}

command_header! {
    /// The result of a `GET_EARLIEST_MSG_STORETIME` request.
    GetEarliestMsgStoreTimeResponseHeader {
        /// The store time in milliseconds since the Unix epoch, or -1 if the queue is empty.
        timestamp: i64 = "timestamp",
    }
}
