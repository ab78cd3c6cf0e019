//! Headers for admin requests about groups, progress and statistics: request codes 203, 204, 207,
//! 208, 221, 223, 300, 303, 307 to 309, 314, 315, 317, 321, 343 and 345.

use crate::command_header::command_header;

command_header! {
    /// Requests a group's connected consumers (`GET_CONSUMER_CONNECTION_LIST`).
    GetConsumerConnectionListRequestHeader {
        /// The consumer group name.
        consumer_group: String = "consumerGroup",
    }
}

command_header! {
    /// Requests a group's connected producers (`GET_PRODUCER_CONNECTION_LIST`).
    GetProducerConnectionListRequestHeader {
        /// The producer group name.
        producer_group: String = "producerGroup",
    }
}

command_header! {
    /// Deletes a consumer group.
    DeleteSubscriptionGroupRequestHeader {
        /// The consumer group name.
        group_name: String = "groupName",
        /// Whether to also delete the group's committed offsets (RocketMQ 4.9).
        remove_offset: Option<bool> = "removeOffset",
        /// Whether to also delete the group's committed offsets (RocketMQ 5.x).
        clean_offset: Option<bool> = "cleanOffset",
    }
}

command_header! {
    /// Requests a consumer group's progress.
    GetConsumeStatsRequestHeader {
        /// The consumer group name.
        consumer_group: String = "consumerGroup",
        /// If set, limits the result to this topic.
        topic: Option<String> = "topic",
    }
}

command_header! {
    /// Requests the current offsets of a group's consumers. Used for
    /// `INVOKE_BROKER_TO_GET_CONSUMER_STATUS` and for the request that the broker then sends to
    /// each consumer.
    GetConsumerStatusRequestHeader {
        /// The topic name.
        topic: String = "topic",
        /// The consumer group name.
        group: String = "group",
        /// If set, only the consumer with this client ID is queried.
        client_addr: Option<String> = "clientAddr",
    }
}

command_header! {
    /// Requests a consumer group's progress, expressed as message store times.
    QueryConsumeTimeSpanRequestHeader {
        /// The topic name.
        topic: String = "topic",
        /// The consumer group name.
        group: String = "group",
    }
}

command_header! {
    /// Requests a consumer's runtime information.
    GetConsumerRunningInfoRequestHeader {
        /// The consumer group name.
        consumer_group: String = "consumerGroup",
        /// The consumer's client ID.
        client_id: String = "clientId",
        /// Whether to include thread stack traces.
        jstack_enable: bool = "jstackEnable" or false,
    }
}

command_header! {
    /// Requests the minimum offsets among a topic's consumer groups, compared with the offsets of
    /// one group.
    QueryCorrectionOffsetRequestHeader {
        /// The comma-separated groups to exclude.
        filter_groups: Option<String> = "filterGroups",
        /// The group to compare with.
        compare_group: String = "compareGroup",
        /// The topic name.
        topic: String = "topic",
    }
}

command_header! {
    /// Makes a consumer process one message immediately.
    ConsumeMessageDirectlyRequestHeader {
        /// The consumer group name.
        consumer_group: String = "consumerGroup",
        /// The consumer's client ID.
        client_id: Option<String> = "clientId",
        /// The offset message ID of the message to consume.
        msg_id: Option<String> = "msgId",
        /// The name of the broker that stores the message. The broker sets it when it forwards the
        /// request.
        broker_name: Option<String> = "brokerName",
    }
}

command_header! {
    /// Copies one consumer group's offsets to another group.
    CloneGroupOffsetRequestHeader {
        /// The group whose offsets are copied.
        src_group: String = "srcGroup",
        /// The group that receives the offsets.
        dest_group: String = "destGroup",
        /// If set, only this topic's offsets are copied.
        topic: Option<String> = "topic",
        /// Whether to include topics to which the source group's consumers no longer subscribe.
        offline: bool = "offline" or false,
    }
}

command_header! {
    /// Requests one broker statistic.
    ViewBrokerStatsDataRequestHeader {
        /// The name of the statistic, such as `TOPIC_PUT_NUMS`.
        stats_name: String = "statsName",
        /// The key of the statistic: a topic name or `topic@group`.
        stats_key: String = "statsKey",
    }
}

command_header! {
    /// Requests the progress of all consumer groups on a broker.
    GetConsumeStatsInBrokerRequestHeader {
        /// Whether to include only ordered topics.
        is_order: bool = "isOrder" or false,
    }
}

command_header! {
    /// Requests raw consume queue entries.
    QueryConsumeQueueRequestHeader {
        /// The topic name.
        topic: String = "topic",
        /// The queue ID.
        queue_id: i32 = "queueId",
        /// The offset of the first entry to return.
        index: i64 = "index",
        /// The number of entries to return.
        count: i32 = "count",
        /// If set, the response also describes this group's subscription.
        consumer_group: Option<String> = "consumerGroup",
    }
}

command_header! {
    /// Requests the topics that a group consumes (`QUERY_TOPICS_BY_CONSUMER`).
    QueryTopicsByConsumerRequestHeader {
        /// The consumer group name.
        group: String = "group",
    }
}

command_header! {
    /// Requests a group's subscription to a topic (`QUERY_SUBSCRIPTION_BY_CONSUMER`).
    QuerySubscriptionByConsumerRequestHeader {
        /// The consumer group name.
        group: String = "group",
        /// The topic name.
        topic: String = "topic",
    }
}

command_header! {
    /// Requests a consumer group's configuration (`GET_SUBSCRIPTIONGROUP_CONFIG`).
    GetSubscriptionGroupConfigRequestHeader {
        /// The consumer group name.
        group: String = "group",
    }
}

command_header! {
    /// Adds a replica to a replica group, removes a replica, or accepts the loss of the majority.
    ChangeMembersRequestHeader {
        /// The operation: `add`, `learn`, `demote`, `remove`, `acceptLoss` or `takeOver`.
        change: String = "change",
        /// The replica's number, starting at 1.
        member: i64 = "member" or 0,
        /// The address on which the replica accepts connections from its peers.
        address: Option<String> = "address",
    }
}
