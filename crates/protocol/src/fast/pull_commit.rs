//! What a pull commits, seen in its frame.

use crate::codec::json_scan::{Raw, integer};
use crate::fast::walk::walk;
use crate::frame::Frame;

/// The fields of a PULL_MESSAGE or LITE_PULL_MESSAGE that are about a commit, borrowed from its frame.
/// They mean what those of `header::PullMessageRequestHeader` mean.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PullCommit<'a> {
    /// The consumer group.
    pub group: &'a str,
    /// The topic.
    pub topic: &'a str,
    /// The queue.
    pub queue_id: i32,
    /// Bit 0: `offset` is to be committed.
    pub sys_flag: i32,
    /// The offset.
    pub offset: i64,
}

/// Sees them; `None` when anything about the request is unusual.
pub fn pull_commit(frame: &Frame) -> Option<PullCommit<'_>> {
    let (mut group, mut topic) = (None, None);
    let (mut queue_id, mut sys_flag, mut offset) = (None, None, None);
    walk(frame, |name, value| match name {
        b"consumerGroup" => once(&mut group, text(value)?),
        b"topic" => once(&mut topic, text(value)?),
        b"queueId" => once(&mut queue_id, number(value)?),
        b"sysFlag" => once(&mut sys_flag, number(value)?),
        b"commitOffset" => once(&mut offset, number(value)?),
        _ => Some(()),
    })?;
    Some(PullCommit {
        group: group?,
        topic: topic?,
        queue_id: i32::try_from(queue_id?).ok()?,
        sys_flag: i32::try_from(sys_flag?).ok()?,
        offset: offset?,
    })
}

pub(super) fn once<T>(slot: &mut Option<T>, value: T) -> Option<()> {
    slot.replace(value).is_none().then_some(())
}

pub(super) fn text(value: Raw<'_>) -> Option<&str> {
    std::str::from_utf8(value.plain()?).ok()
}

pub(super) fn number(value: Raw<'_>) -> Option<i64> {
    integer(value.plain()?)
}
