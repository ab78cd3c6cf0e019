//! Receipt handles and transaction IDs, which SDKs treat as opaque strings.
//!
//! Both contain the broker name and the offsets, so any node can serve the call that returns them.

use std::fmt;

use crate::proto::{Code, Status};

/// The prefix of the handles of a Node.js push consumer, whose retry delays every node must correct.
/// The prefix is parsed as the sign of the first number, also by earlier versions.
pub(crate) const NODE_PUSH_PREFIX: &str = "+";

/// Identifies one delivery of a message. It stays valid until the message is acknowledged or
/// redelivered.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ReceiptHandle {
    /// The time of the pop, which distinguishes the deliveries of one message.
    pub pop_time: i64,
    /// True if the group consumes in FIFO order.
    pub is_ordered: bool,
    /// True if the message is in the group's POP retry topic.
    pub is_retry: bool,
    /// The number of earlier deliveries.
    pub retries: u32,
    /// The queue that contains the message.
    pub queue_id: i32,
    /// The message's offset in that queue.
    pub offset: i64,
    /// The broker that stores the queue.
    pub broker_name: String,
}

impl ReceiptHandle {
    /// Parses a handle.
    ///
    /// # Errors
    /// Returns INVALID_RECEIPT_HANDLE if the endpoint did not issue the string.
    pub fn parse(text: &str) -> Result<Self, Status> {
        let mut parts = text.splitn(7, ':');
        let mut parse = || {
            let mut number = || parts.next()?.parse::<i64>().ok().filter(|it| *it >= 0);
            Some(Self {
                pop_time: number()?,
                is_ordered: number()? != 0,
                is_retry: number()? != 0,
                retries: number()?.try_into().ok()?,
                queue_id: number()?.try_into().ok()?,
                offset: number()?,
                broker_name: parts.next()?.to_owned(),
            })
        };
        parse().ok_or_else(|| {
            let cause = "the receipt handle is malformed; use the handle of a received message";
            Status::new(Code::INVALID_RECEIPT_HANDLE, cause)
        })
    }

    /// Returns `prefix` followed by the handle. `format!` would take several times as long.
    pub(crate) fn with_prefix(&self, prefix: &str) -> String {
        let mut text = String::with_capacity(48 + self.broker_name.len());
        text.push_str(prefix);
        for number in [
            self.pop_time,
            self.is_ordered.into(),
            self.is_retry.into(),
            self.retries.into(),
            self.queue_id.into(),
            self.offset,
        ] {
            if number < 0 {
                text.push('-');
            }
            push_digits(number.unsigned_abs(), &mut text);
            text.push(':');
        }
        text + &self.broker_name
    }
}

fn push_digits(number: u64, to: &mut String) {
    if number >= 10 {
        push_digits(number / 10, to);
    }
    to.push(char::from(b'0' + (number % 10) as u8));
}

impl fmt::Display for ReceiptHandle {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        to.write_str(&self.with_prefix(""))
    }
}

/// Identifies a half message.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct TransactionId<'a> {
    pub(crate) queue_offset: i64,
    pub(crate) log_offset: i64,
    pub(crate) broker_name: &'a str,
}

impl<'a> TransactionId<'a> {
    pub(crate) fn parse(text: &'a str) -> Result<Self, Status> {
        let mut parts = text.splitn(3, ':');
        let mut parse = || {
            let mut number = || parts.next()?.parse::<i64>().ok().filter(|it| *it >= 0);
            Some(Self {
                queue_offset: number()?,
                log_offset: number()?,
                broker_name: parts.next()?,
            })
        };
        parse().ok_or_else(|| {
            let cause = "the transaction ID is malformed; use the ID from the send response";
            Status::new(Code::INVALID_TRANSACTION_ID, cause)
        })
    }
}

impl fmt::Display for TransactionId<'_> {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(to, "{}:{}:{}", self.queue_offset, self.log_offset, self.broker_name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn handles_round_trip_with_any_broker_name() {
        let text = "1795166152475:1:0:2:3:7:a:b";
        let handle = ReceiptHandle::parse(text).unwrap();
        assert_eq!((handle.is_ordered, handle.offset, &*handle.broker_name), (true, 7, "a:b"));
        assert_eq!(handle.to_string(), text);
        assert_eq!(ReceiptHandle::parse(&format!("{NODE_PUSH_PREFIX}{text}")), Ok(handle));
        let id = TransactionId { queue_offset: 1, log_offset: 2, broker_name: "a:b" };
        assert_eq!(TransactionId::parse(&id.to_string()), Ok(id));
    }

    #[test]
    fn rejects_malformed_handles() {
        for text in ["", "1:0:0:0:3:7", "1:0:0:0:-3:7:a", "1:0:0:0:9999999999:7:a", "x:0:0:0:3:7:a"]
        {
            let code = ReceiptHandle::parse(text).unwrap_err().code();
            assert_eq!(code, Code::INVALID_RECEIPT_HANDLE, "{text}");
        }
        assert_eq!(TransactionId::parse("1:2").unwrap_err().code(), Code::INVALID_TRANSACTION_ID);
    }
}
