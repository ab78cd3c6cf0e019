//! The names of system properties. Applications must not use them for their own properties.

/// The space-separated keys by which the message can be looked up.
pub const KEYS: &str = "KEYS";
/// The tag, which consumers can filter by.
pub const TAGS: &str = "TAGS";
/// If `false`, the broker acknowledges the message without waiting for flush or replication.
pub const WAIT: &str = "WAIT";
/// The delay level, starting at 1.
pub const DELAY: &str = "DELAY";
/// The original topic of a retried message.
pub const RETRY_TOPIC: &str = "RETRY_TOPIC";
/// The destination topic of a delayed or half message.
pub const REAL_TOPIC: &str = "REAL_TOPIC";
/// The destination queue ID of a delayed or half message.
pub const REAL_QID: &str = "REAL_QID";
/// If `true`, the message is the half message of a transaction.
pub const TRAN_MSG: &str = "TRAN_MSG";
/// The producer group that receives transaction checks for the message.
pub const PGROUP: &str = "PGROUP";
/// The client ID of the gRPC producer that receives the first transaction checks for the message.
pub const PRODUCER_CLIENT_ID: &str = "__PRODUCER_ID";
/// The queue's minimum offset, set by the consumer after a pull.
pub const MIN_OFFSET: &str = "MIN_OFFSET";
/// The queue's maximum offset, set by the consumer after a pull.
pub const MAX_OFFSET: &str = "MAX_OFFSET";
/// Reserved by RocketMQ.
pub const BUYER_ID: &str = "BUYER_ID";
/// The offset message ID of a retried message's first delivery.
pub const ORIGIN_MESSAGE_ID: &str = "ORIGIN_MESSAGE_ID";
/// Reserved by RocketMQ.
pub const TRANSFER_FLAG: &str = "TRANSFER_FLAG";
/// Reserved by RocketMQ.
pub const CORRECTION_FLAG: &str = "CORRECTION_FLAG";
/// Reserved by RocketMQ.
pub const MQ2_FLAG: &str = "MQ2_FLAG";
/// The retry count, set when a client sends directly to the retry topic.
pub const RECONSUME_TIME: &str = "RECONSUME_TIME";
/// The region name recorded in message traces.
pub const MSG_REGION: &str = "MSG_REGION";
/// Whether message tracing is enabled.
pub const TRACE_ON: &str = "TRACE_ON";
/// The unique message ID assigned by the producer.
pub const UNIQ_KEY: &str = "UNIQ_KEY";
/// The retry limit, set when a client sends directly to the retry topic.
pub const MAX_RECONSUME_TIMES: &str = "MAX_RECONSUME_TIMES";
/// The time at which the consumer started processing the message.
pub const CONSUME_START_TIME: &str = "CONSUME_START_TIME";
/// The original queue offset of a half message that was re-appended to the half topic.
pub const TRAN_PREPARED_QUEUE_OFFSET: &str = "TRAN_PREPARED_QUEUE_OFFSET";
/// The number of transaction checks sent for a half message.
pub const TRANSACTION_CHECK_TIMES: &str = "TRANSACTION_CHECK_TIMES";
/// The minimum time, in seconds, before the first transaction check.
pub const CHECK_IMMUNITY_TIME_IN_SECONDS: &str = "CHECK_IMMUNITY_TIME_IN_SECONDS";
/// The client's namespace.
pub const INSTANCE_ID: &str = "INSTANCE_ID";
/// The ID that matches a reply to its request.
pub const CORRELATION_ID: &str = "CORRELATION_ID";
/// The ID of the client that is waiting for the reply.
pub const REPLY_TO_CLIENT: &str = "REPLY_TO_CLIENT";
/// The timeout of a request message, in milliseconds.
pub const TTL: &str = "TTL";
/// The time at which a reply arrived at the requester.
pub const ARRIVE_TIME: &str = "ARRIVE_TIME";
/// The time at which the broker pushed a reply to the requester.
pub const PUSH_REPLY_TIME: &str = "PUSH_REPLY_TIME";
/// The cluster name, which the broker adds when it stores the message.
pub const CLUSTER: &str = "CLUSTER";
/// The message type, which is `reply` for replies.
pub const MSG_TYPE: &str = "MSG_TYPE";
/// The comma-separated light message queues (LMQ) to which the message is also dispatched.
pub const INNER_MULTI_DISPATCH: &str = "INNER_MULTI_DISPATCH";
/// The message's comma-separated offsets in the queues listed in [`INNER_MULTI_DISPATCH`].
pub const INNER_MULTI_QUEUE_OFFSET: &str = "INNER_MULTI_QUEUE_OFFSET";
/// The key shared by messages that must be delivered in order.
pub const SHARDING_KEY: &str = "__SHARDINGKEY";
/// The priority of a message, from 0. A larger number is more urgent.
pub const PRIORITY: &str = "_SYS_MSG_PRIORITY_";
/// The lite topic of a message (RocketMQ 5.5). hotfire rejects such messages.
pub const LITE_TOPIC: &str = "__LITE_TOPIC";
/// The transaction ID.
pub const TRANSACTION_ID: &str = "__transactionId__";
/// The delivery time in milliseconds since the Unix epoch, as set by one cloud provider's clients.
pub const START_DELIVER_TIME: &str = "__STARTDELIVERTIME";
/// The delivery delay in seconds (RocketMQ 5.x).
pub const TIMER_DELAY_SEC: &str = "TIMER_DELAY_SEC";
/// The delivery delay in milliseconds (RocketMQ 5.x).
pub const TIMER_DELAY_MS: &str = "TIMER_DELAY_MS";
/// The delivery time in milliseconds since the Unix epoch (RocketMQ 5.x).
pub const TIMER_DELIVER_MS: &str = "TIMER_DELIVER_MS";
/// The due time of a timer message, set by the broker (RocketMQ 5.x).
pub const TIMER_OUT_MS: &str = "TIMER_OUT_MS";
/// The time at which the message entered the timer, set by the broker (RocketMQ 5.x).
pub const TIMER_ENQUEUE_MS: &str = "TIMER_ENQUEUE_MS";
/// The time at which the message left the timer, set by the broker (RocketMQ 5.x).
pub const TIMER_DEQUEUE_MS: &str = "TIMER_DEQUEUE_MS";
/// The number of times the timer has re-enqueued the message, set by the broker (RocketMQ 5.x).
pub const TIMER_ROLL_TIMES: &str = "TIMER_ROLL_TIMES";
/// Identifies the delayed message that this message recalls (RocketMQ 5.x).
pub const TIMER_DEL_UNIQKEY: &str = "TIMER_DEL_UNIQKEY";
/// The original topic of a dead letter (RocketMQ 5.x).
pub const DLQ_ORIGIN_TOPIC: &str = "DLQ_ORIGIN_TOPIC";
/// The original message ID of a dead letter (RocketMQ 5.x).
pub const DLQ_ORIGIN_MESSAGE_ID: &str = "DLQ_ORIGIN_MESSAGE_ID";
/// The [record checksum](crate::record::Checksum), which only the store writes.
pub const CRC32: &str = "__CRC32#";
/// The origin of a message that `hotfire topic copy` has sent, as `TOPIC/BROKER:QUEUE/OFFSET`.
pub const COPIED_FROM: &str = "__COPIED_FROM";

/// The properties that describe how a message was sent, stored or delivered. With them, a broker
/// could delay, deduplicate or reroute a copy, or wait for a transaction outcome.
pub const STALE: &[&str] = &[
    UNIQ_KEY,
    WAIT,
    CLUSTER,
    MSG_REGION,
    TRACE_ON,
    MIN_OFFSET,
    MAX_OFFSET,
    CONSUME_START_TIME,
    DELAY,
    START_DELIVER_TIME,
    TIMER_DELAY_SEC,
    TIMER_DELAY_MS,
    TIMER_DELIVER_MS,
    TIMER_OUT_MS,
    TIMER_ENQUEUE_MS,
    TIMER_DEQUEUE_MS,
    TIMER_ROLL_TIMES,
    TIMER_DEL_UNIQKEY,
    REAL_TOPIC,
    REAL_QID,
    TRAN_MSG,
    PGROUP,
    PRODUCER_CLIENT_ID,
    TRANSACTION_ID,
    TRAN_PREPARED_QUEUE_OFFSET,
    TRANSACTION_CHECK_TIMES,
    RETRY_TOPIC,
    RECONSUME_TIME,
    MAX_RECONSUME_TIMES,
    ORIGIN_MESSAGE_ID,
    DLQ_ORIGIN_TOPIC,
    DLQ_ORIGIN_MESSAGE_ID,
    "DLQ_POPPED",
    "POP_CK",
    "1ST_POP_TIME",
    CRC32,
    COPIED_FROM,
];
