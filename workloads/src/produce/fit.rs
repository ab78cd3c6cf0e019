//! Sends messages that end at the boundary of a CommitLog segment.
//!
//! A producer sees only the broker's responses. The responses to two consecutive messages reveal
//! the record overhead and the end of the log. If another producer appends in between, the message
//! misses the boundary and is just a message of unusual size.

use hotfire_client::{Producer, SendResult};
use message::{Message, MessageQueue, message_id};

/// The CommitLog segment size of the simulated brokers.
const FILE_LEN: u64 = 64 << 10;
/// The bytes that must remain free after a record, for the header of the end-of-segment marker.
const BLANK_HEAD_LEN: u64 = 8;
/// The plausible range of a record's size without its body, in bytes.
const OVERHEAD: std::ops::Range<u64> = 91..600;

/// Sends two messages to `queue`, then a third that is sized to reach the segment boundary. The
/// third keeps its planned length if the responses do not reveal the boundary. `make` builds the
/// n-th message, optionally with a given body length.
pub(super) async fn send(
    producer: &Producer,
    queue: &MessageQueue,
    delta: i64,
    make: impl Fn(usize, Option<u64>) -> Message,
) {
    let (first, second) = (make(0, None), make(1, None));
    let lens = [first.body.len() as u64, second.body.len() as u64];
    let Ok(one) = producer.send_to(queue, first).await else { return };
    let Ok(two) = producer.send_to(queue, second).await else { return };
    let len = address(&one).zip(address(&two)).and_then(|(one, two)| fit((one, two), lens, delta));
    // The producer's hook records the outcome.
    let _ = producer.send_to(queue, make(2, len)).await;
}

fn address(result: &SendResult) -> Option<u64> {
    message_id::decode(&result.offset_message_id).ok().map(|(_, address)| address.0)
}

/// Returns the body length that makes a third record end `delta` bytes after the last position that
/// fits in its segment.
fn fit((one, two): (u64, u64), lens: [u64; 2], delta: i64) -> Option<u64> {
    let overhead = two.checked_sub(one)?.checked_sub(lens[0])?;
    if !OVERHEAD.contains(&overhead) || one / FILE_LEN != two / FILE_LEN {
        return None;
    }
    let end = two + overhead + lens[1];
    let file_end = (two / FILE_LEN + 1) * FILE_LEN;
    let left = file_end.checked_sub(end + BLANK_HEAD_LEN + overhead)?;
    left.checked_add_signed(delta).filter(|len| *len > 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn third_record_ends_at_the_segment_boundary() {
        // Two records of 200 and 300 bytes, each with 150 bytes of overhead.
        let body = fit((0, 200), [50, 150], 0).unwrap();
        assert_eq!(500 + 150 + body + 8, FILE_LEN);
        assert_eq!(fit((0, 200), [50, 150], 1), Some(body + 1));
        assert_eq!(fit((0, 9_000), [50, 150], 0), None, "another producer appended in between");
        assert_eq!(fit((200, 0), [50, 150], 0), None);
        assert_eq!(fit((FILE_LEN - 100, FILE_LEN + 100), [50, 150], 0), None);
        assert_eq!(fit((FILE_LEN - 500, FILE_LEN - 300), [50, 150], 0), None);
    }
}
