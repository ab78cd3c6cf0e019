//! An in-memory image of a disk, with helpers to find segment files and read numbers.

use std::collections::BTreeMap;

use bytes::Bytes;

/// The files of a node, as a map from path to contents. Directories have no entries.
pub type DiskImage = BTreeMap<String, Bytes>;

/// The topic and queue id that identify a queue on a disk.
pub type QueueKey = (String, u32);

/// Returns true if a replica is discarding its whole log. It removes the segments oldest first, as
/// retention does, and then replaces its snapshot with the leader's.
pub(crate) fn is_discarding_log(image: &DiskImage) -> bool {
    image.get("store/cut-to").is_some_and(|plan| plan.starts_with(b"begin at "))
}

/// Returns the segment files in the directories for which `wanted` returns true, ordered by base
/// offset within each directory.
pub(super) fn segments<'a>(
    image: &'a DiskImage,
    wanted: impl Fn(&[&str]) -> bool + 'a,
) -> impl Iterator<Item = (Vec<&'a str>, u64, &'a Bytes)> {
    image.iter().filter_map(move |(path, bytes)| {
        let mut parts: Vec<&str> = path.split('/').collect();
        let name = parts.pop()?;
        let is_number = name.len() == 20 && name.bytes().all(|byte| byte.is_ascii_digit());
        let number = name.parse().ok().filter(|_| is_number)?;
        wanted(&parts).then_some((parts, number, bytes))
    })
}

/// Reads a big-endian number of `N` bytes at `at`. Returns `None` if the range is out of bounds.
pub(super) fn number<const N: usize>(bytes: &[u8], at: usize) -> Option<u64> {
    let digits = bytes.get(at..at.checked_add(N)?)?;
    Some(digits.iter().fold(0, |number, byte| number << 8 | u64::from(*byte)))
}
