//! The request codes of RocketMQ 4.9.8 and 5.3.3 (protocol.md §2.1), and hotfire's extensions.

use std::fmt;

use crate::response_code::ResponseCode;

/// A request code. Any `i32` is allowed, but only known codes have a name.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct RequestCode(pub i32);

/// Generates the constants and the name lookup from a single list, so that they stay consistent.
macro_rules! request_codes {
    ($($name:ident = $number:literal, $meaning:literal;)*) => {
        impl RequestCode {
            $(
                #[doc = $meaning]
                pub const $name: Self = Self($number);
            )*

            /// All known codes, in ascending order.
            pub const ALL: &'static [Self] = &[$(Self::$name),*];

            /// Returns the code's name, or `None` if the code is unknown.
            pub fn name(self) -> Option<&'static str> {
                match self.0 {
                    $($number => Some(stringify!($name)),)*
                    _ => None,
                }
            }
        }
    };
}

request_codes! {
    SEND_MESSAGE = 10, "Producer to broker: sends a message, using long header names.";
    PULL_MESSAGE = 11, "Consumer to broker: pulls messages from a queue offset.";
    QUERY_MESSAGE = 12, "Client to broker: looks up messages by key in the index.";
    QUERY_BROKER_OFFSET = 13, "Unused; no server handles this code.";
    QUERY_CONSUMER_OFFSET = 14, "Consumer to broker: gets a group's committed offset.";
    UPDATE_CONSUMER_OFFSET = 15, "Consumer to broker, usually one-way: commits an offset.";
    UPDATE_AND_CREATE_TOPIC = 17, "Admin to broker: creates or updates a topic.";
    UPDATE_AND_CREATE_TOPIC_LIST = 18, "Admin to broker (5.3+): creates or updates several topics.";
    GET_ALL_TOPIC_CONFIG = 21, "Admin or slave to broker: gets all topic configurations.";
    UPDATE_BROKER_CONFIG = 25, "Admin to broker: updates its configuration from `k=v` lines.";
    GET_BROKER_CONFIG = 26, "Admin to broker: gets its configuration as `k=v` lines.";
    GET_BROKER_RUNTIME_INFO = 28, "Admin to broker: gets runtime statistics.";
    SEARCH_OFFSET_BY_TIMESTAMP = 29, "Client to broker: looks up an offset by store time.";
    GET_MAX_OFFSET = 30, "Client to broker: gets a queue's end offset.";
    GET_MIN_OFFSET = 31, "Client to broker: gets a queue's first offset.";
    GET_EARLIEST_MSG_STORETIME = 32, "Client to broker: gets a queue's earliest store time.";
    VIEW_MESSAGE_BY_ID = 33, "Client to broker: gets the message at a physical offset.";
    HEART_BEAT = 34, "Client to broker: registers the client's groups and subscriptions.";
    UNREGISTER_CLIENT = 35, "Client to broker: leaves a group.";
    CONSUMER_SEND_MSG_BACK = 36, "Consumer to broker: requests redelivery of a failed message.";
    END_TRANSACTION = 37, "Producer to broker, one-way: commits or rolls back a half message.";
    GET_CONSUMER_LIST_BY_GROUP = 38, "Consumer to broker: lists a group's client IDs.";
    CHECK_TRANSACTION_STATE = 39, "Broker to producer, one-way: checks a pending transaction.";
    NOTIFY_CONSUMER_IDS_CHANGED = 40, "Broker to consumer, one-way: triggers a rebalance.";
    LOCK_BATCH_MQ = 41, "Consumer to broker: locks queues for ordered consumption.";
    UNLOCK_BATCH_MQ = 42, "Consumer to broker: releases queue locks.";
    GET_ALL_CONSUMER_OFFSET = 43, "Slave to broker: gets all committed offsets.";
    GET_ALL_DELAY_OFFSET = 45, "Slave to broker: gets the progress of each delay level.";
    CHECK_CLIENT_CONFIG = 46, "Consumer to broker: validates a filter expression.";
    GET_CLIENT_CONFIG = 47, "Unused; no server handles this code (5.x).";
    UPDATE_AND_CREATE_ACL_CONFIG = 50, "Admin to broker (until 5.3.2): saves an ACL account.";
    DELETE_ACL_CONFIG = 51, "Admin to broker (until 5.3.2): deletes an ACL account.";
    GET_BROKER_CLUSTER_ACL_INFO = 52, "Admin to broker (until 5.3.2): gets the ACL version.";
    UPDATE_GLOBAL_WHITE_ADDRS_CONFIG = 53, "Admin to broker (until 5.3.2): sets trusted addresses.";
    GET_BROKER_CLUSTER_ACL_CONFIG = 54, "Admin to broker (until 5.3.2): lists the ACL accounts.";
    GET_TIMER_CHECK_POINT = 60, "Slave to broker (5.x): gets the timer checkpoint.";
    GET_TIMER_METRICS = 61, "Slave to broker (5.x): gets the timer metrics.";
    PUT_KV_CONFIG = 100, "Admin to name server: sets a key-value entry.";
    GET_KV_CONFIG = 101, "Admin to name server: gets a key-value entry.";
    DELETE_KV_CONFIG = 102, "Admin to name server: deletes a key-value entry.";
    REGISTER_BROKER = 103, "Broker to name server: registers the broker and its topics.";
    UNREGISTER_BROKER = 104, "Broker to name server: unregisters the broker.";
    GET_ROUTEINFO_BY_TOPIC = 105, "Client to name server: gets a topic's route.";
    GET_BROKER_CLUSTER_INFO = 106, "Admin to name server: lists all clusters and brokers.";
    UPDATE_AND_CREATE_SUBSCRIPTIONGROUP = 200, "Admin to broker: creates or updates a group.";
    GET_ALL_SUBSCRIPTIONGROUP_CONFIG = 201, "Admin or slave to broker: lists all consumer groups.";
    GET_TOPIC_STATS_INFO = 202, "Admin to broker: gets the offset ranges of a topic's queues.";
    GET_CONSUMER_CONNECTION_LIST = 203, "Admin to broker: lists a group's connected consumers.";
    GET_PRODUCER_CONNECTION_LIST = 204, "Admin to broker: lists a group's connected producers.";
    WIPE_WRITE_PERM_OF_BROKER = 205, "Admin to name server: revokes a broker's write permission.";
    GET_ALL_TOPIC_LIST_FROM_NAMESERVER = 206, "Client to name server: lists all topics.";
    DELETE_SUBSCRIPTIONGROUP = 207, "Admin to broker: deletes a consumer group.";
    GET_CONSUME_STATS = 208, "Admin to broker: gets a consumer group's lag.";
    DELETE_TOPIC_IN_BROKER = 215, "Admin to broker: deletes a topic.";
    DELETE_TOPIC_IN_NAMESRV = 216, "Admin to name server: deletes a topic's route.";
    REGISTER_TOPIC_IN_NAMESRV = 217, "Broker to name server (5.x). Old ali-ons reuses this code.";
    GET_KVLIST_BY_NAMESPACE = 219, "Admin to name server: lists a namespace's entries.";
    RESET_CONSUMER_CLIENT_OFFSET = 220, "Broker to consumer: resets the consumer's offsets.";
    GET_CONSUMER_STATUS_FROM_CLIENT = 221, "Broker to consumer: gets the consumer's offsets.";
    INVOKE_BROKER_TO_RESET_OFFSET = 222, "Admin to broker: resets a group's offsets.";
    INVOKE_BROKER_TO_GET_CONSUMER_STATUS = 223,
        "Admin to broker: sends 221 to a group's consumers.";
    GET_TOPICS_BY_CLUSTER = 224, "Admin to name server: lists a cluster's topics.";
    UPDATE_AND_CREATE_SUBSCRIPTIONGROUP_LIST = 225, "Admin to broker (5.3.1+): saves many groups.";
    QUERY_TOPIC_CONSUME_BY_WHO = 300, "Admin to broker: lists the groups that consume a topic.";
    REGISTER_FILTER_SERVER = 301, "Unused; filter servers were removed from RocketMQ.";
    REGISTER_MESSAGE_FILTER_CLASS = 302, "Unused; class filters were removed from RocketMQ.";
    QUERY_CONSUME_TIME_SPAN = 303, "Admin to broker: gets a group's progress as store times.";
    GET_SYSTEM_TOPIC_LIST_FROM_NS = 304, "Admin to name server: lists cluster and broker topics.";
    GET_SYSTEM_TOPIC_LIST_FROM_BROKER = 305, "Admin to broker: lists its system topics.";
    CLEAN_EXPIRED_CONSUMEQUEUE = 306, "Admin to broker: removes entries of deleted messages.";
    GET_CONSUMER_RUNNING_INFO = 307, "Admin to consumer, via the broker: gets runtime state.";
    QUERY_CORRECTION_OFFSET = 308, "Admin to broker: gets the minimum offsets of other groups.";
    CONSUME_MESSAGE_DIRECTLY = 309, "Admin to consumer, via the broker: delivers one message.";
    SEND_MESSAGE_V2 = 310, "Producer to broker: sends a message, using one-letter header names.";
    GET_UNIT_TOPIC_LIST = 311, "Admin to name server: lists topics with the unit flag.";
    GET_HAS_UNIT_SUB_TOPIC_LIST = 312, "Admin to name server: lists unit-subscribed topics.";
    GET_HAS_UNIT_SUB_UNUNIT_TOPIC_LIST = 313,
        "Admin to name server: like 312, without unit topics.";
    CLONE_GROUP_OFFSET = 314, "Admin to broker: copies a group's offsets to another group.";
    VIEW_BROKER_STATS_DATA = 315, "Admin to broker: gets one statistic.";
    CLEAN_UNUSED_TOPIC = 316, "Admin to broker: deletes the queues of unknown topics.";
    GET_BROKER_CONSUME_STATS = 317, "Admin to broker: gets the lag of all groups.";
    UPDATE_NAMESRV_CONFIG = 318, "Admin to name server: updates its configuration.";
    GET_NAMESRV_CONFIG = 319, "Admin to name server: gets its configuration as `k=v` lines.";
    SEND_BATCH_MESSAGE = 320, "Producer to broker: sends a batch, using one-letter header names.";
    QUERY_CONSUME_QUEUE = 321, "Admin to broker: gets raw consume queue entries.";
    QUERY_DATA_VERSION = 322, "Broker to name server: checks the version of its topic table.";
    RESUME_CHECK_HALF_MESSAGE = 323, "Admin to broker: resumes checks for a half message.";
    SEND_REPLY_MESSAGE = 324, "Consumer to broker: sends a reply, using long header names.";
    SEND_REPLY_MESSAGE_V2 = 325,
        "Consumer to broker: sends a reply, using one-letter header names.";
    PUSH_REPLY_MESSAGE_TO_CLIENT = 326, "Broker to producer: delivers the reply to a request.";
    ADD_WRITE_PERM_OF_BROKER = 327, "Admin to name server: restores a broker's write permission.";
    GET_ALL_PRODUCER_INFO = 328, "Admin to broker: lists all connected producers.";
    DELETE_EXPIRED_COMMITLOG = 329, "Admin to broker: deletes expired segments immediately.";
    QUERY_TOPICS_BY_CONSUMER = 343, "Admin to broker (5.x): lists a group's topics.";
    QUERY_SUBSCRIPTION_BY_CONSUMER = 345, "Admin to broker (5.x): gets a group's subscription.";
    GET_TOPIC_CONFIG = 351, "Admin to broker (5.x): gets a topic's configuration.";
    GET_SUBSCRIPTIONGROUP_CONFIG = 352, "Admin to broker (5.x): gets a group's configuration.";
    UPDATE_AND_GET_GROUP_FORBIDDEN = 353, "Admin to broker (5.x): bars a group from a topic.";
    CHECK_ROCKSDB_CQ_WRITE_PROGRESS = 354, "Admin to broker (5.3).";
    EXPORT_ROCKSDB_CONFIG_TO_JSON = 355, "Admin to broker (5.3).";
    LITE_PULL_MESSAGE = 361, "Lite pull consumer to broker (5.x): equivalent to `PULL_MESSAGE`.";
    RECALL_MESSAGE = 370, "Producer to broker (5.3.2+): cancels a delayed message.";
    QUERY_ASSIGNMENT = 400, "Consumer to broker (5.x): gets a broker-side queue assignment.";
    SET_MESSAGE_REQUEST_MODE = 401, "Admin to broker (5.x): selects pull or pop mode for a group.";
    GET_ALL_MESSAGE_REQUEST_MODE = 402, "Slave to broker (5.x): gets all pull and pop modes.";
    UPDATE_AND_CREATE_STATIC_TOPIC = 513, "Admin to broker (5.x): saves a static topic.";
    GET_BROKER_MEMBER_GROUP = 901, "Broker to name server (5.x): lists a broker name's replicas.";
    ADD_BROKER = 902, "Admin to broker container (5.x).";
    REMOVE_BROKER = 903, "Admin to broker container (5.x).";
    BROKER_HEARTBEAT = 904, "Broker to name server (5.x): a lightweight heartbeat.";
    NOTIFY_MIN_BROKER_ID_CHANGE = 905, "Name server to broker (5.x).";
    EXCHANGE_BROKER_HA_INFO = 906, "Broker to broker (5.x).";
    GET_BROKER_HA_STATUS = 907, "Admin to broker (5.x): gets the replication status.";
    RESET_MASTER_FLUSH_OFFSET = 908, "Admin to broker (5.x).";
    CONTROLLER_ALTER_SYNC_STATE_SET = 1001, "Broker to controller (5.x).";
    CONTROLLER_ELECT_MASTER = 1002, "Admin to controller (5.x).";
    CONTROLLER_REGISTER_BROKER = 1003, "Broker to controller (5.x).";
    CONTROLLER_GET_REPLICA_INFO = 1004, "Broker to controller (5.x).";
    CONTROLLER_GET_METADATA_INFO = 1005, "Admin to controller (5.x).";
    CONTROLLER_GET_SYNC_STATE_DATA = 1006, "Admin to controller (5.x).";
    GET_BROKER_EPOCH_CACHE = 1007, "Admin to broker (5.x).";
    NOTIFY_BROKER_ROLE_CHANGED = 1008, "Controller to broker (5.x).";
    UPDATE_CONTROLLER_CONFIG = 1009, "Admin to controller (5.x).";
    GET_CONTROLLER_CONFIG = 1010, "Admin to controller (5.x).";
    CLEAN_BROKER_DATA = 1011, "Admin to controller (5.x).";
    CONTROLLER_GET_NEXT_BROKER_ID = 1012, "Broker to controller (5.x).";
    CONTROLLER_APPLY_BROKER_ID = 1013, "Broker to controller (5.x).";
    UPDATE_COLD_DATA_FLOW_CTR_CONFIG = 2001, "Admin to broker (5.1+).";
    REMOVE_COLD_DATA_FLOW_CTR_CONFIG = 2002, "Admin to broker (5.1+).";
    GET_COLD_DATA_FLOW_CTR_INFO = 2003, "Admin to broker (5.1+).";
    SET_COMMITLOG_READ_MODE = 2004, "Admin to broker (5.1+).";
    AUTH_CREATE_USER = 3001, "Admin to broker (5.3+).";
    AUTH_UPDATE_USER = 3002, "Admin to broker (5.3+).";
    AUTH_DELETE_USER = 3003, "Admin to broker (5.3+).";
    AUTH_GET_USER = 3004, "Admin to broker (5.3+).";
    AUTH_LIST_USER = 3005, "Admin to broker (5.3+).";
    AUTH_CREATE_ACL = 3006, "Admin to broker (5.3+).";
    AUTH_UPDATE_ACL = 3007, "Admin to broker (5.3+).";
    AUTH_DELETE_ACL = 3008, "Admin to broker (5.3+).";
    AUTH_GET_ACL = 3009, "Admin to broker (5.3+).";
    AUTH_LIST_ACL = 3010, "Admin to broker (5.3+).";
    POP_MESSAGE = 200_050, "Consumer to broker (5.x): leases messages for an invisible time.";
    ACK_MESSAGE = 200_051, "Consumer to broker (5.x): acknowledges a popped message.";
    PEEK_MESSAGE = 200_052, "Proxy to broker (5.x).";
    CHANGE_MESSAGE_INVISIBLETIME = 200_053, "Consumer to broker (5.x): sets an invisible time.";
    NOTIFICATION = 200_054, "Proxy to broker (5.x).";
    POLLING_INFO = 200_055, "Proxy to broker (5.x).";
    POP_ROLLBACK = 200_056, "Admin to broker (5.3.2+).";
    BATCH_ACK_MESSAGE = 200_151, "Consumer to broker (5.1+): acknowledges many popped messages.";
    LIST_DELAYED = 330_001, "Admin to broker (hotfire only): lists pending delayed messages.";
    LIST_TRANSACTIONS = 330_002, "Admin to broker (hotfire only): lists pending transactions.";
    AUTO_CREATE_TOPIC = 330_003, "gRPC endpoint to broker (hotfire only): creates a missing topic.";
    DEAD_LETTER_POPPED = 330_004, "gRPC endpoint to broker (hotfire only): dead-letters a message.";
    RENEW_LEASES = 330_005, "gRPC endpoint to broker (hotfire only): renews a consumer's leases.";
    PURGE_TOPIC = 330_009, "Admin to broker (hotfire only): deletes the messages of a topic.";
    PROMOTE_BROKER = 330_010, "Admin to slave (hotfire only): promotes the slave to master.";
    CHANGE_MEMBERS = 330_011, "Admin to broker (hotfire only): changes replica group membership.";
    END_LOST_TAIL = 330_015, "Admin to broker (hotfire only): stops moving consumers back.";
    CLUSTER_AUTH_CHALLENGE = 330_020, "Broker to server (hotfire only): exchanges nonces.";
    CLUSTER_AUTH_PROOF = 330_021, "Broker to server (hotfire only): proves the secret.";
    FORWARD_SENDS = 330_022, "Follower to leader (hotfire only): carries a client's sends.";
    GET_POP_LAG = 330_030, "Admin to broker (hotfire only): explains the lag of POP groups.";
    GET_POP_HISTORY = 330_031, "Admin to broker (hotfire only): lists a message's POP deliveries.";
    PREPARE_QUEUES = 330_060, "Admin to broker (hotfire only): sets the offsets of new queues.";
    GET_DECOMMISSION_STATUS = 330_061, "Admin to broker (hotfire only): counts pending messages.";
    SET_DECOMMISSION_STATE = 330_062, "Admin to broker (hotfire only): advances a decommission.";
    EXPORT_MESSAGES = 330_063, "Admin to broker (hotfire only): reads the next messages to move.";
    IMPORT_MESSAGES = 330_064, "Admin to broker (hotfire only): stores exported messages.";
    CONFIRM_EXPORT = 330_065, "Admin to broker (hotfire only): marks exported messages as moved.";
    SET_QUOTA = 330_070, "Admin to broker (hotfire only): creates or replaces a quota.";
    DELETE_QUOTA = 330_071, "Admin to broker (hotfire only): deletes a quota.";
    GET_QUOTAS = 330_072, "Admin to broker (hotfire only): lists the quotas.";
    EXPLAIN_ACCESS = 330_080, "Admin to broker (hotfire only): explains an account's permissions.";
    CHECK_PERMISSIONS = 330_081, "Admin to broker or name server (hotfire only): checks requests without executing them.";
    CHANGE_ACCOUNTS = 330_082, "Admin to broker (hotfire only): executes many account requests together.";
    GET_TIER_STATUS = 330_090, "Admin to broker (hotfire only): reports the backup and the packs.";
    GET_BACKUP_END = 330_091, "Admin to broker (hotfire only): reads the backup's end from the bucket.";
    START_TIER_HISTORY = 330_092, "Admin to broker (hotfire only): continues under a new store id.";
    DELETE_TIER_HISTORY = 330_093, "Admin to broker (hotfire only): deletes another store's objects.";
}

impl RequestCode {
    /// Returns true for a request that only hotfire implements.
    pub fn is_private(self) -> bool {
        (330_000..340_000).contains(&self.0)
    }

    /// Returns false if a valid request with this code must time out instead of receiving `response`.
    ///
    /// An offset query receives an offset, "not found" or a denial. Java clients before 5.0 and the
    /// C++ and Node clients treat any error as "no offset", and commit the end of the queue. After a
    /// timeout, they repeat the query.
    pub fn allows_response(self, response: ResponseCode) -> bool {
        self != Self::QUERY_CONSUMER_OFFSET
            || matches!(
                response,
                ResponseCode::SUCCESS | ResponseCode::QUERY_NOT_FOUND | ResponseCode::NO_PERMISSION
            )
    }
}

impl fmt::Display for RequestCode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.name() {
            Some(name) => write!(f, "{name}({})", self.0),
            None => write!(f, "request {}", self.0),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::RequestCode;

    #[test]
    fn the_table_is_ascending_and_every_code_has_its_name() {
        assert!(RequestCode::ALL.windows(2).all(|pair| pair[0] < pair[1]));
        assert!(RequestCode::ALL.iter().all(|code| code.name().is_some()));
        assert_eq!(RequestCode::SEND_MESSAGE_V2.to_string(), "SEND_MESSAGE_V2(310)");
        assert_eq!(RequestCode(9_999).to_string(), "request 9999");
    }
}
