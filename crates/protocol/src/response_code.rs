//! The response codes (protocol.md §1.7).

use std::fmt;

/// A response code. Any `i32` is allowed, but only known codes have a name.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct ResponseCode(pub i32);

/// Generates the constants and the name lookup from a single list, so that they stay consistent.
macro_rules! response_codes {
    ($($name:ident = $number:literal, $meaning:literal;)*) => {
        impl ResponseCode {
            $(
                #[doc = $meaning]
                pub const $name: Self = Self($number);
            )*

            /// All known codes, in ascending order.
            pub const ALL: &'static [Self] = &[$(Self::$name),*];

            /// Returns the code's name in RocketMQ, or `None` if the code is unknown.
            pub fn name(self) -> Option<&'static str> {
                match self.0 {
                    $($number => Some(stringify!($name)),)*
                    _ => None,
                }
            }
        }
    };
}

response_codes! {
    RPC_TIME_OUT = -1006, "An internal RPC of a 5.x server timed out.";
    RPC_SEND_TO_CHANNEL_FAILED = -1004, "An internal RPC of a 5.x server could not be sent.";
    RPC_ADDR_IS_NULL = -1002, "An internal RPC of a 5.x server had no address.";
    RPC_UNKNOWN = -1000, "An internal RPC of a 5.x server failed.";
    SUCCESS = 0, "The request succeeded.";
    SYSTEM_ERROR = 1, "The request failed. The remark contains the reason.";
    SYSTEM_BUSY = 2, "The server is overloaded and did not execute the request.";
    REQUEST_CODE_NOT_SUPPORTED = 3, "The server does not support the request code.";
    TRANSACTION_FAILED = 4, "A transaction could not be committed or rolled back.";
    FLUSH_DISK_TIMEOUT = 10, "The message is stored, but was not flushed to disk in time.";
    SLAVE_NOT_AVAILABLE = 11, "The message is stored, but no slave is available to replicate it.";
    FLUSH_SLAVE_TIMEOUT = 12, "The message is stored, but no slave acknowledged it in time.";
    MESSAGE_ILLEGAL = 13, "The message's body or properties are too large or malformed.";
    SERVICE_NOT_AVAILABLE = 14, "The broker is not writable: full disk, slave role or shutdown.";
    VERSION_NOT_SUPPORTED = 15, "The peer's version is too old.";
    NO_PERMISSION = 16, "The topic, group or broker does not permit the operation.";
    TOPIC_NOT_EXIST = 17, "The topic does not exist, or no live broker hosts it.";
    TOPIC_EXIST_ALREADY = 18, "The topic already exists.";
    PULL_NOT_FOUND = 19, "No message has been stored at the requested offset yet.";
    PULL_RETRY_IMMEDIATELY = 20, "No scanned message matched. Continue at `nextBeginOffset`.";
    PULL_OFFSET_MOVED = 21, "The offset is out of range. Continue at `nextBeginOffset`.";
    QUERY_NOT_FOUND = 22, "The requested offset, key or message was not found.";
    SUBSCRIPTION_PARSE_FAILED = 23, "The filter expression is malformed.";
    SUBSCRIPTION_NOT_EXIST = 24, "The group is not connected, or not subscribed to the topic.";
    SUBSCRIPTION_NOT_LATEST = 25, "The broker has only an older version of the subscription.";
    SUBSCRIPTION_GROUP_NOT_EXIST = 26, "The group does not exist and was not auto-created.";
    FILTER_DATA_NOT_EXIST = 27, "The broker has no compiled filter for the group.";
    FILTER_DATA_NOT_LATEST = 28, "The compiled filter is older than the subscription.";
    INVALID_PARAMETER = 29, "A header field is out of range (5.3.2+).";
    TRANSACTION_SHOULD_COMMIT = 200, "Reserved by RocketMQ.";
    TRANSACTION_SHOULD_ROLLBACK = 201, "Reserved by RocketMQ.";
    TRANSACTION_STATE_UNKNOW = 202, "Reserved by RocketMQ, which also uses this spelling.";
    TRANSACTION_STATE_GROUP_WRONG = 203, "Reserved by RocketMQ.";
    NO_BUYER_ID = 204, "Unit mode: the message has no buyer ID.";
    NOT_IN_CURRENT_UNIT = 205, "Unit mode: the request belongs to another unit.";
    CONSUMER_NOT_ONLINE = 206, "No consumer of the group is connected.";
    CONSUME_MSG_TIMEOUT = 207, "A client did not respond in time.";
    NO_MESSAGE = 208, "No message was found.";
    POLLING_FULL = 209, "5.x: too many long polls are pending. 4.9: an ACL update failed.";
    POLLING_TIMEOUT = 210, "5.x: a long poll timed out. 4.9: an ACL deletion failed.";
    BROKER_NOT_EXIST = 211, "5.x: the broker does not exist. 4.9: an allowlist update failed.";
    BROKER_DISPATCH_NOT_COMPLETE = 212, "5.x: dispatching to the consume queues is lagging.";
    BROADCAST_CONSUMPTION = 213, "5.x: the group broadcasts, so its clients store the offsets.";
    FLOW_CONTROL = 215, "The request was throttled and should be retried shortly (4.9.5+).";
    NOT_LEADER_FOR_QUEUE = 501, "5.x: another broker is the leader of this static topic queue.";
    ILLEGAL_OPERATION = 604, "The operation is not allowed.";
    GO_AWAY = 1500, "5.3.1+: the server is shutting down. Reconnect and retry once.";
    USER_NOT_EXIST = 3001, "5.3: the user does not exist.";
    POLICY_NOT_EXIST = 3002, "5.3: the ACL policy does not exist.";
}

impl ResponseCode {
    /// Returns true if this code means that a sent message was stored (codes 0, 10, 11 and 12).
    pub fn is_stored(self) -> bool {
        matches!(
            self,
            Self::SUCCESS
                | Self::FLUSH_DISK_TIMEOUT
                | Self::SLAVE_NOT_AVAILABLE
                | Self::FLUSH_SLAVE_TIMEOUT
        )
    }
}

impl fmt::Display for ResponseCode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.name() {
            Some(name) => write!(f, "{name}({})", self.0),
            None => write!(f, "response {}", self.0),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::ResponseCode;

    #[test]
    fn the_table_is_ascending_and_exactly_four_codes_mean_stored() {
        assert!(ResponseCode::ALL.windows(2).all(|pair| pair[0] < pair[1]));
        let stored: Vec<i32> =
            ResponseCode::ALL.iter().filter(|code| code.is_stored()).map(|code| code.0).collect();
        assert_eq!(stored, [0, 10, 11, 12]);
        assert_eq!(ResponseCode::TOPIC_NOT_EXIST.to_string(), "TOPIC_NOT_EXIST(17)");
        assert_eq!(ResponseCode(-7).to_string(), "response -7");
    }
}
