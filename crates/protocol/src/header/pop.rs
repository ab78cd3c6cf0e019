//! Headers for pop consumption (RocketMQ 5.x), in which messages are leased for an invisible time
//! and acknowledged individually.

use crate::command_header::command_header;

command_header! {
    /// Requests messages that are not currently leased to another consumer.
    PopMessageRequestHeader {
        /// The consumer group name.
        consumer_group: String = "consumerGroup",
        /// The topic name.
        topic: String = "topic",
        /// The queue ID, or a negative value for all of the topic's queues on the broker.
        queue_id: i32 = "queueId",
        /// The maximum number of messages to return.
        max_msg_nums: i32 = "maxMsgNums",
        /// How long the messages are hidden from other consumers, in milliseconds.
        invisible_time: i64 = "invisibleTime",
        /// The long-polling timeout, in milliseconds.
        poll_time: i64 = "pollTime",
        /// The time at which the client sent the request, in milliseconds since the Unix epoch.
        born_time: i64 = "bornTime" or 0,
        /// Where a new group starts: 0 for the first stored message, or 1 for the end of the queue.
        init_mode: i32 = "initMode" or 0,
        /// The filter expression type: `TAG` or `SQL92`.
        exp_type: Option<String> = "expType",
        /// The filter expression.
        exp: Option<String> = "exp",
        /// Whether a queue is blocked while any of its messages is in flight, to preserve order.
        order: bool = "order" or false,
        /// An ID that distinguishes a retried request from a new request.
        attempt_id: Option<String> = "attemptId",
    }
}

command_header! {
    /// The metadata of a pop response, from which clients build each message's receipt handle.
    PopMessageResponseHeader {
        /// The pop time in milliseconds since the Unix epoch. It is part of every receipt handle.
        pop_time: i64 = "popTime",
        /// How long the messages are hidden from other consumers, in milliseconds.
        invisible_time: i64 = "invisibleTime",
        /// The revive queue ID, which is 999 for ordered messages.
        revive_qid: i32 = "reviveQid",
        /// The number of messages that remain to be popped.
        rest_num: i64 = "restNum",
        /// The first returned offset of each queue, as `KIND QUEUE OFFSET` entries separated by
        /// `;`.
        start_offset_info: Option<String> = "startOffsetInfo",
        /// All returned offsets of each queue, as `KIND QUEUE OFFSET,OFFSET` entries separated by
        /// `;`.
        msg_offset_info: Option<String> = "msgOffsetInfo",
        /// The redelivery counts of ordered messages.
        order_count_info: Option<String> = "orderCountInfo",
    }
}

command_header! {
    /// Acknowledges a popped message.
    AckMessageRequestHeader {
        /// The consumer group name.
        consumer_group: String = "consumerGroup",
        /// The topic name.
        topic: String = "topic",
        /// The queue ID.
        queue_id: i32 = "queueId",
        /// The message's receipt handle.
        extra_info: String = "extraInfo",
        /// The message's queue offset.
        offset: i64 = "offset",
    }
}

command_header! {
    /// Extends or shortens the invisible time of a popped message.
    ChangeInvisibleTimeRequestHeader {
        /// The consumer group name.
        consumer_group: String = "consumerGroup",
        /// The topic name.
        topic: String = "topic",
        /// The queue ID.
        queue_id: i32 = "queueId",
        /// The message's receipt handle.
        extra_info: String = "extraInfo",
        /// The message's queue offset.
        offset: i64 = "offset",
        /// The new invisible time, in milliseconds from now.
        invisible_time: i64 = "invisibleTime",
    }
}

command_header! {
    /// The components of a message's new receipt handle.
    ChangeInvisibleTimeResponseHeader {
        /// The start of the new invisible time, in milliseconds since the Unix epoch.
        pop_time: i64 = "popTime",
        /// The new invisible time, in milliseconds.
        invisible_time: i64 = "invisibleTime",
        /// The revive queue ID, which is 999 for ordered messages.
        revive_qid: i32 = "reviveQid",
    }
}

command_header! {
    /// Waits until a message is available to pop, without popping it.
    NotificationRequestHeader {
        /// The consumer group name.
        consumer_group: String = "consumerGroup",
        /// The topic name.
        topic: String = "topic",
        /// The queue ID, or a negative value for all of the topic's queues on the broker.
        queue_id: i32 = "queueId",
        /// The long-polling timeout, in milliseconds.
        poll_time: i64 = "pollTime",
        /// The time at which the client sent the request, in milliseconds since the Unix epoch.
        born_time: i64 = "bornTime" or 0,
        /// Whether a queue is blocked while any of its messages is in flight, to preserve order.
        order: bool = "order" or false,
        /// An ID that distinguishes a retried request from a new request.
        attempt_id: Option<String> = "attemptId",
    }
}

command_header! {
    /// The result of a `NOTIFICATION` request.
    NotificationResponseHeader {
        /// True if a message is available to pop.
        has_msg: bool = "hasMsg",
        /// True if the broker could not wait, because it has too many long polls pending.
        polling_full: bool = "pollingFull" or false,
    }
}

command_header! {
    /// Requests the number of pending long polls.
    PollingInfoRequestHeader {
        /// The consumer group name.
        consumer_group: String = "consumerGroup",
        /// The topic name.
        topic: String = "topic",
        /// The queue ID, or a negative value to count the polls that cover all queues.
        queue_id: i32 = "queueId",
    }
}

command_header! {
    /// The result of a `POLLING_INFO` request.
    PollingInfoResponseHeader {
        /// The number of pending long polls.
        polling_num: i32 = "pollingNum",
    }
}

impl PopMessageRequestHeader {
    /// A field that is specific to hotfire: the consumer's client ID. A notification also accepts it.
    pub const CLIENT_ID: &'static str = "clientId";
    /// A field that is specific to hotfire: `true` if `RENEW_LEASES` requests keep the leases. With
    /// either value, the group's retry policy does not extend the invisible time.
    pub const AUTO_RENEW: &'static str = "autoRenew";
    /// A field that is specific to hotfire: how long the client waits for the response after the
    /// poll time, in ms. Messages whose leases are not committed by then return to the group.
    pub const RESPONSE_TIMEOUT: &'static str = "responseTimeout";
    /// A field that is specific to hotfire: the maximum total length of the records, in bytes.
    pub const BYTES_MAX: &'static str = "hotfireBytesMax";
    /// A field that is specific to hotfire: a number that identifies the pop on its connection.
    /// If such a pop waits, its sender must respond to the broker's HEART_BEAT requests, with any code.
    pub const POLL_ID: &'static str = "hotfirePollId";
    /// A field of a notification that is specific to hotfire: the [`Self::POLL_ID`] of a pop to end.
    /// That pop still gets a response, which can contain messages.
    pub const CANCELLED_POLL_ID: &'static str = "hotfireCancelledPollId";
    /// A field that is specific to hotfire: the time in ms since the group started to consume the
    /// topic on another broker. The group skips no message of that period. A notification with this
    /// field only queries a broker's own value, which is absent if the group has no offsets there.
    pub const GROUP_AGE: &'static str = "hotfireGroupAge";
    /// An `initMode` that is specific to hotfire. It equals mode 1, but a pop that would skip
    /// messages fails with QUERY_NOT_FOUND, so that the client can supply [`Self::GROUP_AGE`].
    /// Older versions treat it as mode 1.
    pub const CONFIRM_SKIP: i32 = 2;
}

impl PopMessageResponseHeader {
    /// A field that is specific to hotfire: the length of the first record, if nothing was popped
    /// because that record exceeds [`PopMessageRequestHeader::BYTES_MAX`].
    pub const BYTES_NEEDED: &'static str = "hotfireBytesNeeded";
}

impl ChangeInvisibleTimeRequestHeader {
    /// A field that is specific to hotfire. If it is `true`, the receipt handle does not change, so
    /// the request can be repeated.
    pub const KEEP_HANDLE: &'static str = "keepHandle";
    /// If this field is `true`, the latest delivery does not count as an attempt.
    pub const SUSPEND: &'static str = "suspend";
    /// A field that is specific to hotfire. If it is `true`, only a lease that is still being renewed
    /// changes, so the request cannot undo a change that the consumer has made.
    pub const IF_RENEWED: &'static str = "ifRenewed";
}
