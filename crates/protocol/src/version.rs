//! Version numbers, which are ordinals of RocketMQ's release enum (protocol.md §1.5).

/// The version that hotfire reports in every command. Peers check it: consumers reject SQL92
/// subscriptions if the broker's version is below 232, and brokers ignore a consumer's retry limit
/// if its version is below 121.
pub const VERSION: i32 = V4_9_8;

/// The first version whose `REGISTER_BROKER` body is a `RegisterBrokerBody`.
pub const V3_0_11: i32 = 37;
/// The first version whose `maxReconsumeTimes` in `CONSUMER_SEND_MSG_BACK` is honored.
pub const V3_4_9: i32 = 121;
/// The first version whose brokers support SQL92 filters.
pub const V4_1_0: i32 = 232;
/// The first version whose clients read routes in standard JSON, with quoted map keys.
pub const V4_9_4: i32 = 401;
/// The version whose behavior hotfire follows.
pub const V4_9_8: i32 = 409;
/// The first version whose compressed `REGISTER_BROKER` body ends with a queue mapping section.
pub const V5_0_0: i32 = 413;
/// The latest version that hotfire's protocol support is based on.
pub const V5_3_3: i32 = 479;
