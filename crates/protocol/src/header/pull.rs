//! Headers for `PULL_MESSAGE` (11) and `LITE_PULL_MESSAGE` (361), which have the same fields.

use crate::command_header::command_header;

command_header! {
    /// Requests messages from one queue, starting at an offset.
    PullMessageRequestHeader {
        /// The consumer group name.
        consumer_group: String = "consumerGroup",
        /// The topic name.
        topic: String = "topic",
        /// The queue ID.
        queue_id: i32 = "queueId",
        /// The first offset to read.
        queue_offset: i64 = "queueOffset",
        /// The maximum number of messages to return.
        max_msg_nums: i32 = "maxMsgNums",
        /// Flag bits: 1 if `commit_offset` is valid, 2 to allow long polling, 4 if the request
        /// includes its subscription, and 16 for a lite pull.
        sys_flag: i32 = "sysFlag",
        /// An offset to commit along with the pull.
        commit_offset: i64 = "commitOffset",
        /// The long-polling timeout, in milliseconds.
        suspend_timeout_millis: i64 = "suspendTimeoutMillis",
        /// The filter expression, if the request includes its subscription.
        subscription: Option<String> = "subscription",
        /// The subscription version, which is a timestamp in milliseconds.
        sub_version: i64 = "subVersion",
        /// The filter expression type: `TAG` (the default if missing or empty) or `SQL92`.
        expression_type: Option<String> = "expressionType",
        /// The maximum number of bytes to return (RocketMQ 5.x).
        max_msg_bytes: Option<i32> = "maxMsgBytes",
        /// The name of the broker that the request is intended for (since RocketMQ 4.9.5).
        broker_name: Option<String> = "bname",
    }
}

command_header! {
    /// The offsets in a pull response. All four fields must also be sent with response codes 19, 20
    /// and 21, because Java clients unbox them without a null check.
    PullMessageResponseHeader {
        /// The ID of the broker to pull from next. The master has ID 0.
        suggest_which_broker_id: i64 = "suggestWhichBrokerId",
        /// The offset for the next pull.
        next_begin_offset: i64 = "nextBeginOffset",
        /// The offset of the queue's first message.
        min_offset: i64 = "minOffset",
        /// The queue's end offset, which is one past its last message.
        max_offset: i64 = "maxOffset",
    }
}
