//! Headers for group membership: request codes 35, 38, 40 and 46.

use crate::command_header::command_header;

command_header! {
    /// Unregisters a client from a producer group, a consumer group, or both.
    UnregisterClientRequestHeader {
        /// The ID of the client to unregister.
        client_id: String = "clientID",
        /// The producer group to leave. C++ clients send an empty string for none.
        producer_group: Option<String> = "producerGroup",
        /// The consumer group to leave. C++ clients send an empty string for none.
        consumer_group: Option<String> = "consumerGroup",
        /// The name of the broker that the request is intended for (since RocketMQ 4.9.5).
        broker_name: Option<String> = "bname",
    }
}

command_header! {
    /// Requests the client IDs of a group's consumers.
    GetConsumerListByGroupRequestHeader {
        /// The consumer group name.
        consumer_group: String = "consumerGroup",
        /// The name of the broker that the request is intended for (since RocketMQ 4.9.5).
        broker_name: Option<String> = "bname",
    }
}

command_header! {
    /// Notifies a consumer that its group's membership has changed.
    NotifyConsumerIdsChangedRequestHeader {
        /// The consumer group name.
        consumer_group: String = "consumerGroup",
    }
}
