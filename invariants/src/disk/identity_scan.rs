//! Searches raw log bytes for message identities, to find even fragments of a message that must not
//! be stored.

use std::collections::BTreeSet;

use super::image::{DiskImage, segments};
use crate::identity::{Identity, PROPERTY};

/// The maximum length of a formatted identity: three numbers, two dots and the terminator.
const IDENTITY_LEN_MAX: usize = 33;

/// Returns every identity that appears anywhere in a CommitLog segment: in a valid record, after
/// the end of the log, or inside an end-of-segment marker.
pub fn identities(image: &DiskImage) -> BTreeSet<Identity> {
    let mut found = BTreeSet::new();
    let name: Vec<u8> = [PROPERTY.as_bytes(), b"\x01"].concat();
    for (_, _, bytes) in segments(image, |parts| parts.last() == Some(&"commitlog")) {
        let mut from = 0;
        while let Some(at) = position(&bytes[from..], name[0]) {
            let rest = &bytes[from + at..];
            if let Some(text) = rest.strip_prefix(&name[..]) {
                let text = &text[..text.len().min(IDENTITY_LEN_MAX)];
                let end = text.iter().position(|byte| *byte == b';').map_or(0, |end| end + 1);
                found.extend(Identity::parse(&text[..end]));
            }
            from += at + 1;
        }
    }
    found
}

/// Returns the index of the first `wanted` byte. Matches are rare, so it tests whole chunks first.
fn position(bytes: &[u8], wanted: u8) -> Option<usize> {
    const AT_ONCE: usize = 64;
    let (chunks, _) = bytes.as_chunks::<AT_ONCE>();
    let any = |chunk: &[u8; AT_ONCE]| chunk.iter().fold(false, |any, byte| any | (*byte == wanted));
    let skip = chunks.iter().take_while(|chunk| !any(chunk)).count() * AT_ONCE;
    Some(skip + bytes[skip..].iter().position(|byte| *byte == wanted)?)
}
