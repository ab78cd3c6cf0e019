//! The `hotfire` key of a snapshot file, which records the log offset that the file includes.
//!
//! ```text
//! {"hotfire":{"checksum":"1a2b3c4d","position":4096,"extra":{…},"digest":{…}},…}
//! ```
//!
//! RocketMQ and older versions ignore the key, and drop it when they rewrite the file. The checksum
//! covers everything after it except whitespace, so reformatting a file does not invalidate it.

use std::collections::BTreeMap;

use std::borrow::Cow;
use std::io;

use bytes::Bytes;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde::{Deserialize, Serialize};

/// The start of a marked file, which the eight digits of the checksum follow.
const PREFIX: &[u8] = br#"{"hotfire":{"checksum":""#;
const CHECKSUM_LEN: usize = 8;
/// The length from which a file is parsed without its mark.
const LARGE_LEN: usize = 32 << 10;
/// The offset of the mark's value in a marked file.
const VALUE_AT: usize = r#"{"hotfire":"#.len();

/// The hashes of parts of the state, by name. They are hexadecimal strings, because JSON formatters
/// round large numbers.
pub(crate) type Hashes = BTreeMap<String, String>;

/// The value of the `hotfire` key.
#[derive(Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Mark<E> {
    /// The file includes all records before this log offset.
    pub(crate) position: u64,
    /// The state that RocketMQ's format has no field for.
    pub(crate) extra: E,
    /// The hashes that the file's parts of the state had in memory. Older versions omit them.
    #[serde(default)]
    pub(crate) digest: Hashes,
    /// The generation in `state/` from which the file was exported. Older versions omit it.
    pub(crate) generation: Option<u64>,
    /// The id in the manifest of that generation.
    #[serde(default)]
    pub(crate) snapshot_id: u32,
}

/// Returns the JSON object `table` with a mark as its first key.
pub(crate) fn add(table: &[u8], position: u64, extra: &impl Serialize) -> Bytes {
    add_with(table, &Mark { position, extra: (), ..Mark::default() }, extra)
}

/// Like [`add`], but records all fields of `mark`.
pub(crate) fn add_with(table: &[u8], mark: &Mark<()>, extra: &impl Serialize) -> Bytes {
    let Mark { position, digest, generation, snapshot_id, .. } = mark;
    let generation = generation.map_or(String::new(), |number| {
        format!(r#","snapshotId":{snapshot_id},"generation":{number}"#)
    });
    let digest = serde_json::to_string(digest).expect("the keys are strings");
    // The extra state can contain millions of leases, so the buffer must neither grow nor be copied.
    let mut extra_len = ByteCounter(0);
    serde_json::to_writer(&mut extra_len, extra).expect("the keys are strings or integers");
    let head = format!(r#"00000000","position":{position},"extra":"#);
    let fields = &table[1..];
    let comma = if fields.starts_with(b"}") { "" } else { "," };
    let tail = format!(r#","digest":{digest}{generation}}}{comma}"#);
    let mut text =
        Vec::with_capacity(PREFIX.len() + head.len() + extra_len.0 + tail.len() + fields.len());
    text.extend(PREFIX.iter().chain(head.as_bytes()));
    serde_json::to_writer(&mut text, extra).expect("the keys are strings or integers");
    text.extend(tail.as_bytes());
    text.extend(fields);
    let (digits, rest) = text[PREFIX.len()..].split_at_mut(CHECKSUM_LEN);
    digits.copy_from_slice(checksum(rest).as_bytes());
    text.into()
}

struct ByteCounter(usize);

impl io::Write for ByteCounter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0 += bytes.len();
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Returns a large file without its mark, which the table's parser would copy.
pub(crate) fn strip(text: &[u8]) -> Cow<'_, [u8]> {
    if text.len() < LARGE_LEN || !text.starts_with(PREFIX) {
        return text.into();
    }
    let mut values = serde_json::Deserializer::from_slice(&text[VALUE_AT..]).into_iter();
    match (values.next(), &text[VALUE_AT + values.byte_offset()..]) {
        (Some(Ok(IgnoredAny)), [b',', fields @ ..]) => [b"{", fields].concat().into(),
        _ => text.into(),
    }
}

/// Returns the mark of a file, or `None` if it has none.
///
/// # Errors
/// Returns the cause if the file has a mark that does not match its contents.
pub(crate) fn read<E: DeserializeOwned>(text: &[u8]) -> Result<Option<Mark<E>>, String> {
    let compact: Cow<'_, [u8]> = match text.starts_with(PREFIX) {
        true => text.into(),
        false => text.iter().copied().filter(|byte| !byte.is_ascii_whitespace()).collect(),
    };
    let start = compact.iter().position(|byte| *byte == b'{').unwrap_or(0);
    let Some(rest) = compact[start..].strip_prefix(PREFIX) else {
        // A topic or group can also be called `hotfire`, but it has neither of these keys.
        let is_moved = |key: &[u8]| memchr::memmem::find(&compact, key).is_some();
        let is_marked = compact[start..].starts_with(&PREFIX[..VALUE_AT])
            || is_moved(br#""checksum":""#) && is_moved(br#""position":"#);
        return if is_marked { Err("its checksum is misplaced".into()) } else { Ok(None) };
    };
    match rest.split_at_checked(CHECKSUM_LEN) {
        Some((stored, rest)) if stored == checksum(rest).as_bytes() => {}
        _ => return Err("its checksum does not match".into()),
    }
    // The value starts at the second brace. The rest of the file may not be standard JSON.
    let mut braces = memchr::memchr_iter(b'{', text);
    let value = &text[braces.nth(1).unwrap_or(0)..];
    let mut parser = serde_json::Deserializer::from_slice(value);
    Mark::deserialize(&mut parser).map(Some).map_err(|error| error.to_string())
}

fn checksum(text: &[u8]) -> String {
    let mut hasher = crc32fast::Hasher::new();
    match memchr::memchr3(b' ', b'\n', b'\t', text) {
        Some(_) => text.split(u8::is_ascii_whitespace).for_each(|part| hasher.update(part)),
        None => hasher.update(text),
    }
    format!("{:08x}", hasher.finalize())
}

#[cfg(test)]
mod tests {
    use super::*;

    const TABLE: &[u8] = br#"{"offsetTable":{"T@g":{0:17}}}"#;

    #[test]
    fn a_mark_survives_reformatting() {
        let text = String::from_utf8(add(TABLE, 42, &"a b").to_vec()).expect("JSON is UTF-8");
        let saved = format!("\u{feff}{}\r\n", text.replace('{', "{\r\n\t").replace(':', ": "));
        for text in [text, saved] {
            let mark = Mark { position: 42, extra: "a b".to_owned(), ..Mark::default() };
            assert_eq!(read(text.as_bytes()), Ok(Some(mark)));
        }
        assert_eq!(read::<()>(TABLE), Ok(None));
        assert_eq!(
            read(&add(b"{}", 1, &())),
            Ok(Some(Mark { position: 1, extra: (), ..Mark::default() }))
        );
    }

    #[test]
    fn large_mark_is_stripped() {
        assert_eq!(strip(&add(TABLE, 42, &"},".repeat(LARGE_LEN))), TABLE);
    }

    #[test]
    fn any_changed_byte_is_detected() {
        let text = add(TABLE, 42, &()).to_vec();
        for at in 1..text.len() {
            let mut changed = text.clone();
            changed[at] ^= 1;
            assert!(read::<()>(&changed).is_err(), "byte {at}");
        }
    }
}
