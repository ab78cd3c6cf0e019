//! Headers for transactional messages, including request codes 37 and 39.

use crate::command_header::command_header;

command_header! {
    /// Commits or rolls back a half message.
    EndTransactionRequestHeader {
        /// The producer group name.
        producer_group: String = "producerGroup",
        /// The half message's queue offset.
        tran_state_table_offset: i64 = "tranStateTableOffset",
        /// The half message's offset in the commit log.
        commit_log_offset: i64 = "commitLogOffset",
        /// The outcome: 8 to commit, 12 to roll back, or 0 if it is not known yet.
        commit_or_rollback: i32 = "commitOrRollback",
        /// Whether this request is the result of a transaction check.
        from_transaction_check: bool = "fromTransactionCheck" or false,
        /// The half message's `UNIQ_KEY`.
        msg_id: String = "msgId",
        /// The client's transaction ID.
        transaction_id: Option<String> = "transactionId",
        /// The message's topic (RocketMQ 5.x).
        topic: Option<String> = "topic",
        /// The name of the broker that the request is intended for (since RocketMQ 4.9.5).
        broker_name: Option<String> = "bname",
    }
}

command_header! {
    /// A transaction check, which requests the outcome of a half message's local transaction.
    CheckTransactionStateRequestHeader {
        /// The half message's queue offset.
        tran_state_table_offset: i64 = "tranStateTableOffset",
        /// The half message's offset in the commit log.
        commit_log_offset: i64 = "commitLogOffset",
        /// The half message's `UNIQ_KEY`.
        msg_id: Option<String> = "msgId",
        /// The transaction ID, which is also the half message's `UNIQ_KEY`.
        transaction_id: Option<String> = "transactionId",
        /// The half message's offset message ID.
        offset_msg_id: Option<String> = "offsetMsgId",
        /// The message's topic (RocketMQ 5.x).
        topic: Option<String> = "topic",
    }
}

command_header! {
    /// Resumes transaction checks for a half message that the broker has stopped checking.
    ResumeCheckHalfMessageRequestHeader {
        /// The offset message ID of the message in `TRANS_CHECK_MAX_TIME_TOPIC`.
        msg_id: String = "msgId",
        /// The message's topic (RocketMQ 5.x).
        topic: Option<String> = "topic",
    }
}

command_header! {
    /// Lists pending transactions, oldest first.
    ListTransactionsRequestHeader {
        /// If set, matches only transactions of this producer group.
        producer_group: Option<String> = "producerGroup",
        /// If set, matches only the message with this unique ID or offset message ID.
        msg_id: Option<String> = "msgId",
        /// The maximum number of transactions to return.
        max_num: i32 = "maxNum" or 0,
    }
}
