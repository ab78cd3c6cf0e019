//! Headers for name server requests: codes 100 to 105, 205, 216, 219, 224, 322 and 327.

use crate::command_header::command_header;

command_header! {
    /// Requests a topic's route.
    GetRouteInfoRequestHeader {
        /// The topic name.
        topic: String = "topic",
        /// Whether the client requires quoted map keys. hotfire always quotes them.
        accept_standard_json_only: Option<bool> = "acceptStandardJsonOnly",
    }
}

command_header! {
    /// Registers a broker, and also serves as its heartbeat. The body is a `RegisterBrokerBody`.
    RegisterBrokerRequestHeader {
        /// The broker name, shared by a master and its slaves.
        broker_name: String = "brokerName",
        /// The broker's address, as `ip:port`.
        broker_addr: String = "brokerAddr",
        /// The broker's cluster name.
        cluster_name: String = "clusterName",
        /// The address from which slaves replicate.
        ha_server_addr: String = "haServerAddr",
        /// The broker ID: 0 for the master, and any other value for a slave.
        broker_id: i64 = "brokerId",
        /// Whether the body uses the compressed format.
        compressed: bool = "compressed" or false,
        /// The CRC-32 of the encoded body with its top bit cleared, or 0 to skip the check.
        body_crc32: i32 = "bodyCrc32" or 0,
        /// The time without a heartbeat after which the broker is considered dead (RocketMQ 5.x).
        heartbeat_timeout_millis: Option<i64> = "heartbeatTimeoutMillis",
        /// Whether a slave may act as master (RocketMQ 5.x).
        enable_acting_master: Option<bool> = "enableActingMaster",
    }
}

command_header! {
    /// Returns the master's addresses to a slave that has registered.
    RegisterBrokerResponseHeader {
        /// The master's replication address.
        ha_server_addr: Option<String> = "haServerAddr",
        /// The master's client address.
        master_addr: Option<String> = "masterAddr",
    }
}

command_header! {
    /// Unregisters a broker.
    UnregisterBrokerRequestHeader {
        /// The broker name, shared by a master and its slaves.
        broker_name: String = "brokerName",
        /// The broker's address, as `ip:port`.
        broker_addr: String = "brokerAddr",
        /// The broker's cluster name.
        cluster_name: String = "clusterName",
        /// The broker ID: 0 for the master, and any other value for a slave.
        broker_id: i64 = "brokerId",
    }
}

command_header! {
    /// Checks whether the name server has the broker's current topic table. The body is a
    /// `DataVersion`.
    QueryDataVersionRequestHeader {
        /// The broker name, shared by a master and its slaves.
        broker_name: String = "brokerName",
        /// The broker's address, as `ip:port`.
        broker_addr: String = "brokerAddr",
        /// The broker's cluster name.
        cluster_name: String = "clusterName",
        /// The broker ID: 0 for the master, and any other value for a slave.
        broker_id: i64 = "brokerId",
    }
}

command_header! {
    /// The result of a `QUERY_DATA_VERSION` request.
    QueryDataVersionResponseHeader {
        /// True if the versions differ, so that the broker must register its topics.
        changed: bool = "changed",
    }
}

command_header! {
    /// Sets a key-value configuration entry.
    PutKvConfigRequestHeader {
        /// The configuration namespace.
        namespace: String = "namespace",
        /// The entry's key.
        key: String = "key",
        /// The new value.
        value: String = "value",
    }
}

command_header! {
    /// Reads a key-value configuration entry.
    GetKvConfigRequestHeader {
        /// The configuration namespace.
        namespace: String = "namespace",
        /// The entry's key.
        key: String = "key",
    }
}

command_header! {
    /// The result of a `GET_KV_CONFIG` request.
    GetKvConfigResponseHeader {
        /// The entry's value.
        value: Option<String> = "value",
    }
}

command_header! {
    /// Deletes a key-value configuration entry.
    DeleteKvConfigRequestHeader {
        /// The configuration namespace.
        namespace: String = "namespace",
        /// The entry's key.
        key: String = "key",
    }
}

command_header! {
    /// Lists the key-value configuration entries in a namespace.
    GetKvListByNamespaceRequestHeader {
        /// The configuration namespace.
        namespace: String = "namespace",
    }
}

command_header! {
    /// Lists the topics of a cluster.
    GetTopicsByClusterRequestHeader {
        /// The cluster name.
        cluster: String = "cluster",
    }
}

command_header! {
    /// Deletes a topic's route from a name server.
    DeleteTopicInNamesrvRequestHeader {
        /// The topic name.
        topic: String = "topic",
        /// If set, the route is deleted only for this cluster's brokers.
        cluster_name: Option<String> = "clusterName",
    }
}

command_header! {
    /// Revokes (code 205) or restores (code 327) a broker's write permission.
    WipeWritePermRequestHeader {
        /// The broker name.
        broker_name: String = "brokerName",
    }
}

command_header! {
    /// The result of revoking a broker's write permission.
    WipeWritePermResponseHeader {
        /// The number of topics whose write permission was revoked.
        wipe_topic_count: i32 = "wipeTopicCount",
    }
}

command_header! {
    /// The result of restoring a broker's write permission.
    AddWritePermResponseHeader {
        /// The number of topics whose write permission was restored.
        add_topic_count: i32 = "addTopicCount",
    }
}
