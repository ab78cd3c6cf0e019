//! Headers for topic management on a broker: request codes 17, 202, 215 and 351.

use crate::command_header::command_header;

command_header! {
    /// Creates or updates a topic.
    CreateTopicRequestHeader {
        /// The topic name.
        topic: String = "topic",
        /// The name of the template topic. It has no effect.
        default_topic: String = "defaultTopic",
        /// The number of readable queues.
        read_queue_nums: i32 = "readQueueNums",
        /// The number of writable queues.
        write_queue_nums: i32 = "writeQueueNums",
        /// The permission bits. See `message::permission`.
        perm: i32 = "perm",
        /// The filter type: `SINGLE_TAG` or `MULTI_TAG`.
        topic_filter_type: String = "topicFilterType",
        /// The topic's flags for RocketMQ's unit mode.
        topic_sys_flag: Option<i32> = "topicSysFlag",
        /// Whether this is an ordered topic. RocketMQ 4.9 ignores it.
        order: bool = "order" or false,
        /// Attribute changes, where `+key=value` sets and `-key` removes, separated by commas
        /// (RocketMQ 5.x).
        attributes: Option<String> = "attributes",
        /// Whether to overwrite a static topic (RocketMQ 5.x).
        force: Option<bool> = "force",
    }
}

command_header! {
    /// Deletes a topic from a broker.
    DeleteTopicRequestHeader {
        /// The topic name.
        topic: String = "topic",
    }
}

command_header! {
    /// Deletes the messages of a topic, or the oldest messages of a dead-letter queue.
    #[non_exhaustive]
    PurgeTopicRequestHeader {
        /// The topic name.
        topic: String = "topic",
        /// The dead-letter queue. It requires `offset`.
        queue_id: Option<i32> = "queueId",
        /// The first offset of that queue to keep.
        offset: Option<i64> = "offset",
    }
}

command_header! {
    /// Identifies the topic for `GET_TOPIC_STATS_INFO` and `GET_TOPIC_CONFIG`.
    TopicRequestHeader {
        /// The topic name.
        topic: String = "topic",
    }
}
