//! Zero-copy decoding of `END_TRANSACTION` requests.

use crate::fast::peek::code_hint;
use crate::fast::pull_commit::{number, once, text};
use crate::fast::walk::walk;
use crate::frame::Frame;
use crate::request_code::RequestCode;

/// An `END_TRANSACTION` request, borrowed from its frame. The fields correspond to those of
/// `header::EndTransactionRequestHeader`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct EndTransaction<'a> {
    /// The request ID, which the response repeats.
    pub opaque: i32,
    /// The command flag: 0, or 2 for a one-way request.
    pub flag: i32,
    /// The producer group name.
    pub group: &'a str,
    /// The half message's queue offset.
    pub queue_offset: i64,
    /// The half message's offset in the commit log.
    pub physical: i64,
    /// The outcome: 8 to commit, 12 to roll back, or 0 if it is not known yet.
    pub decision: i64,
    /// The half message's `UNIQ_KEY`.
    pub unique_key: &'a str,
}

/// Decodes an `END_TRANSACTION` request in place. Returns `None` for other requests and for
/// requests that need the ordinary path, such as signed requests.
pub fn end_transaction(frame: &Frame) -> Option<EndTransaction<'_>> {
    if code_hint(frame).is_some_and(|code| code != RequestCode::END_TRANSACTION) {
        return None;
    }
    let (mut group, mut unique_key) = (None, None);
    let (mut queue_offset, mut physical, mut decision) = (None, None, None);
    let peeked = walk(frame, |name, value| match name {
        b"producerGroup" => once(&mut group, text(value)?),
        b"msgId" => once(&mut unique_key, text(value)?),
        b"tranStateTableOffset" => once(&mut queue_offset, number(value)?),
        b"commitLogOffset" => once(&mut physical, number(value)?),
        b"commitOrRollback" => once(&mut decision, number(value)?),
        b"fromTransactionCheck" | b"transactionId" | b"topic" | b"bname" => Some(()),
        _ => None,
    })?;
    if RequestCode(peeked.code) != RequestCode::END_TRANSACTION || !matches!(peeked.flag, 0 | 2) {
        return None;
    }
    Some(EndTransaction {
        opaque: peeked.opaque,
        flag: peeked.flag,
        group: group?,
        queue_offset: queue_offset?,
        physical: physical?,
        decision: decision?,
        unique_key: unique_key?,
    })
}
