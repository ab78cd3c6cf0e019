//! Zero-copy decoding of the offset commit that a pull request can carry.

use crate::codec::json_scan::{Raw, integer};
use crate::fast::peek::code_hint;
use crate::fast::walk::{Peeked, walk};
use crate::frame::Frame;
use crate::request_code::RequestCode;

/// The commit-related fields of a `PULL_MESSAGE` or `LITE_PULL_MESSAGE` request, borrowed from its
/// frame. They correspond to the fields of `header::PullMessageRequestHeader`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PullCommit<'a> {
    /// The consumer group name.
    pub group: &'a str,
    /// The topic name.
    pub topic: &'a str,
    /// The queue ID.
    pub queue_id: i32,
    /// The pull flags. Bit 0 is set if `offset` should be committed.
    pub sys_flag: i32,
    /// The offset to commit.
    pub offset: i64,
}

/// Decodes the commit fields of a pull in place. Returns `None` if the request needs the ordinary
/// path.
pub fn pull_commit(frame: &Frame) -> Option<PullCommit<'_>> {
    scan(frame).map(|(_, commit)| commit)
}

/// Like [`pull_commit`], but also returns `None` unless the frame is a pull request.
pub fn pull_request_commit(frame: &Frame) -> Option<PullCommit<'_>> {
    let is_pull = |code| matches!(code, RequestCode::PULL_MESSAGE | RequestCode::LITE_PULL_MESSAGE);
    if !code_hint(frame).is_none_or(is_pull) {
        return None;
    }
    let (head, commit) = scan(frame)?;
    (is_pull(RequestCode(head.code)) && matches!(head.flag, 0 | 2)).then_some(commit)
}

fn scan(frame: &Frame) -> Option<(Peeked, PullCommit<'_>)> {
    let (mut group, mut topic) = (None, None);
    let (mut queue_id, mut sys_flag, mut offset) = (None, None, None);
    let head = walk(frame, |name, value| match name {
        b"consumerGroup" => once(&mut group, text(value)?),
        b"topic" => once(&mut topic, text(value)?),
        b"queueId" => once(&mut queue_id, number(value)?),
        b"sysFlag" => once(&mut sys_flag, number(value)?),
        b"commitOffset" => once(&mut offset, number(value)?),
        _ => Some(()),
    })?;
    let commit = PullCommit {
        group: group?,
        topic: topic?,
        queue_id: i32::try_from(queue_id?).ok()?,
        sys_flag: i32::try_from(sys_flag?).ok()?,
        offset: offset?,
    };
    Some((head, commit))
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
