//! The checkpoint's list of the newest message of each queue whose entries may not be durable.
//!
//! Recovery reads the next offset of such a queue from the log. If the newest record is corrupt, only
//! this list keeps its offset from being assigned again, which would make consumers skip a message.

use bytes::{Buf, BufMut};

use crate::checkpoint::Checkpoint;
use crate::consume_queue::{MessageTime, Queues};
use crate::quarantine::Quarantine;

/// The byte of the checkpoint file at which the list's length and CRC start.
const LIST_AT: usize = 120;

/// The location of a queue's newest message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct NewestMessage {
    topic: String,
    queue_id: u32,
    offset: u64,
    physical: u64,
}

/// Returns the list for a checkpoint at `durable_to`. A message in `recovered`, the list of the last
/// process, stays listed until its queue has passed its offset.
pub(crate) fn collect(
    recovered: &mut Vec<NewestMessage>,
    queues: &Queues,
    durable_to: u64,
) -> Vec<NewestMessage> {
    recovered.retain(|message| {
        let queue = queues.find(&message.topic, message.queue_id);
        queue.is_some_and(|queue| queue.end() <= message.offset)
    });
    let mut messages = recovered.clone();
    for (queue, MessageTime { offset, physical, .. }) in queues.newest_from(durable_to) {
        let (topic, queue_id) = (queue.topic().to_owned(), queue.queue_id());
        messages.push(NewestMessage { topic, queue_id, offset, physical });
    }
    messages
}

/// Continues each queue after its listed message, if recovery could not read that message.
pub(crate) fn reserve_offsets(
    messages: &[NewestMessage],
    queues: &Queues,
    quarantine: &Quarantine,
    log_start: u64,
) {
    for message in messages {
        if message.physical < log_start {
            queues.get(&message.topic, message.queue_id).continue_at(message.offset + 1);
        } else if quarantine.end_of(message.physical).is_some() {
            queues.get(&message.topic, message.queue_id).found(message.offset);
        }
    }
}

/// Encodes the checkpoint file with the `messages` before its committed offset.
pub(crate) fn encode(checkpoint: &Checkpoint, messages: &[NewestMessage]) -> Vec<u8> {
    let mut list: Vec<u8> = Vec::new();
    for message in messages.iter().filter(|message| message.physical < checkpoint.committed_to) {
        // A topic that has a directory is at most 255 bytes long.
        list.put_u16(message.topic.len() as u16);
        list.put_slice(message.topic.as_bytes());
        list.put_u32(message.queue_id);
        list.put_u64(message.offset);
        list.put_u64(message.physical);
    }
    let mut file = checkpoint.encode();
    let len_min = file.len();
    file.truncate(LIST_AT);
    file.put_u32(list.len() as u32);
    file.put_u32(crc32fast::hash(&list));
    file.put_slice(&list);
    file.resize(file.len().max(len_min), 0);
    file
}

/// Returns the messages before `committed_to` in a checkpoint file, or `None` if the list is corrupt.
pub(crate) fn decode(file: &[u8], committed_to: u64) -> Option<Vec<NewestMessage>> {
    let mut rest = file.get(LIST_AT..)?;
    let (len, crc) = (rest.try_get_u32().ok()?, rest.try_get_u32().ok()?);
    rest = rest.get(..len as usize).filter(|list| crc32fast::hash(list) == crc)?;
    let mut messages = Vec::new();
    while !rest.is_empty() {
        let topic_len = rest.try_get_u16().ok()?;
        let (topic, tail) = rest.split_at_checked(usize::from(topic_len))?;
        rest = tail;
        messages.push(NewestMessage {
            topic: std::str::from_utf8(topic).ok()?.to_owned(),
            queue_id: rest.try_get_u32().ok()?,
            offset: rest.try_get_u64().ok()?,
            physical: rest.try_get_u64().ok()?,
        });
    }
    messages.retain(|message| message.physical < committed_to);
    Some(messages)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_list_has_only_committed_messages_and_is_ignored_if_corrupt() {
        let checkpoint = Checkpoint { committed_to: 200, ..Checkpoint::default() };
        assert_eq!(encode(&checkpoint, &[]), checkpoint.encode());
        let messages: Vec<_> = (0..300)
            .map(|physical| NewestMessage {
                topic: "Bills".into(),
                queue_id: 3,
                offset: 7,
                physical,
            })
            .collect();
        let mut file = encode(&checkpoint, &messages);
        assert_eq!(decode(&file, u64::MAX), Some(messages[..200].to_vec()));
        assert_eq!(decode(&file, 50), Some(messages[..50].to_vec()));
        file[130] ^= 1;
        assert_eq!(decode(&file, u64::MAX), None);
        assert_eq!(Checkpoint::decode(&file), Some(checkpoint));
    }
}
