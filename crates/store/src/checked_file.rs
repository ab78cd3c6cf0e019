//! Small JSON files with a checksum, which is a field that older versions ignore.
//!
//! ```text
//! {"steps":[4096],"fileChecksum":"1a2b3c4d"}
//! ```
//!
//! The CRC-32 covers everything except its own digits, whitespace and a byte-order mark. A file without
//! the field is valid, because an older version or an operator wrote it. `FORMAT.md` lists the reaction
//! to each corrupt file.

use std::io;

use runtime::Disk;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::error::if_exists;

const KEY: &[u8] = br#""fileChecksum":""#;
const DIGITS_LEN: usize = 8;
const BYTE_ORDER_MARK: &[u8] = "\u{feff}".as_bytes();

/// The result of reading a file.
#[derive(Debug)]
#[non_exhaustive]
pub enum Checked<T> {
    /// The file has these contents.
    Valid(T),
    /// The file does not exist.
    Missing,
    /// The file must not be used.
    Corrupt(CheckError),
}

/// The result of [`read_identified`] for a valid file.
#[derive(Debug)]
#[non_exhaustive]
pub struct Identified<T> {
    /// The contents of the file.
    pub contents: T,
    /// True if the contents were written to another file, as after a restore or a move.
    pub is_copy: bool,
}

/// The reason why a file is corrupt.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum CheckError {
    /// The contents do not match the field `fileChecksum`.
    #[error("its checksum does not match (to keep a manual edit, remove the key \"fileChecksum\")")]
    Checksum,
    /// The contents do not match the hash that must accompany them.
    #[error("its checksum does not match")]
    Hash,
    /// The contents are not the expected JSON.
    #[error(transparent)]
    Syntax(#[from] serde_json::Error),
}

impl<T> Checked<T> {
    /// Returns the contents, or `None` for a missing file.
    ///
    /// # Errors
    /// Returns the cause if the file is corrupt.
    pub fn into_result(self) -> Result<Option<T>, CheckError> {
        match self {
            Self::Valid(contents) => Ok(Some(contents)),
            Self::Missing => Ok(None),
            Self::Corrupt(cause) => Err(cause),
        }
    }

    /// Returns the contents of a file that the caller can rebuild, and logs a corrupt file.
    pub fn or_rebuild(self, path: &str, consequence: &str) -> Option<T> {
        match self {
            Self::Valid(contents) => Some(contents),
            Self::Missing => None,
            Self::Corrupt(cause) => {
                tracing::error!(path, %cause, "ignoring a corrupt file; {consequence}");
                None
            }
        }
    }
}

/// Reads and verifies a file.
///
/// # Errors
/// Returns an error if the file exists but cannot be read.
pub async fn read<T: DeserializeOwned>(disk: &Disk, path: &str) -> io::Result<Checked<T>> {
    let Some(text) = if_exists(disk.read(path).await)? else { return Ok(Checked::Missing) };
    Ok(decode(&text).map_or_else(Checked::Corrupt, Checked::Valid))
}

/// Like [`read`], and compares the field `identity` with the [identity](Disk::identity) of the file.
/// A copy is recognised only if both are known.
///
/// # Errors
/// Returns an error if the file exists but cannot be read.
pub async fn read_identified<T: DeserializeOwned>(
    disk: &Disk,
    path: &str,
) -> io::Result<Checked<Identified<T>>> {
    #[derive(serde::Deserialize)]
    struct Recorded {
        identity: Option<String>,
    }

    let Some(text) = if_exists(disk.read(path).await)? else { return Ok(Checked::Missing) };
    // `serde(flatten)` would save the second pass, but it rejects maps with integer keys.
    match (decode(&text), decode(&text)) {
        (Ok(contents), Ok(Recorded { identity })) => {
            let identities = identity.zip(disk.identity(path).await?);
            let is_copy = identities.is_some_and(|(recorded, actual)| recorded != actual);
            Ok(Checked::Valid(Identified { contents, is_copy }))
        }
        (Err(cause), _) | (_, Err(cause)) => Ok(Checked::Corrupt(cause)),
    }
}

/// Replaces a file atomically and durably.
///
/// # Errors
/// See [`Disk::replace`].
pub async fn write(disk: &Disk, path: &str, contents: &impl Serialize) -> io::Result<()> {
    disk.replace(path, &encode(contents)?).await
}

/// Encodes a struct with its checksum.
///
/// # Errors
/// Returns an error if the value has no JSON form.
pub fn encode(contents: &impl Serialize) -> io::Result<Vec<u8>> {
    Ok(seal(&serde_json::to_vec(contents)?, b"}"))
}

/// Encodes a map of structs. The checksum is in the last struct, where it does not look like an entry.
///
/// # Errors
/// Returns an error if the value has no JSON form.
pub fn encode_map(entries: &impl Serialize) -> io::Result<Vec<u8>> {
    Ok(seal(&serde_json::to_vec(entries)?, b"}}"))
}

/// Appends a line with the checksum to `lines`.
pub(crate) fn encode_lines(lines: &str) -> Vec<u8> {
    seal(format!("{lines}{{}}").as_bytes(), b"}")
}

/// Verifies the result of [`encode_lines`], and returns the lines.
pub(crate) fn decode_lines(text: &[u8]) -> Result<&[u8], CheckError> {
    let has_checksum = verify(text)?;
    let checksum_at = memchr::memrchr(b'{', text).filter(|_| has_checksum);
    Ok(&text[..checksum_at.unwrap_or(text.len())])
}

/// Like [`decode_lines`], for a line with a JSON value that is not an object.
pub(crate) fn decode_value<T: DeserializeOwned>(text: &[u8]) -> Result<T, CheckError> {
    Ok(serde_json::from_slice(decode_lines(text)?)?)
}

fn seal(json: &[u8], closing: &[u8]) -> Vec<u8> {
    let Some(fields) = json.strip_suffix(closing) else { return json.to_vec() };
    let comma: &[u8] = if fields.ends_with(b"{") { b"" } else { b"," };
    let before = [fields, comma, KEY].concat();
    let after = [b"\"", closing].concat();
    [&before, checksum(&compact(&before), &after).as_bytes(), &after].concat()
}

/// Verifies and decodes the contents of a file.
///
/// # Errors
/// Returns the reason if the contents are corrupt.
pub fn decode<T: DeserializeOwned>(text: &[u8]) -> Result<T, CheckError> {
    let contents = serde_json::from_slice(text.strip_prefix(BYTE_ORDER_MARK).unwrap_or(text))?;
    verify(text).map(|_| contents)
}

/// Verifies the checksum in `text`. Returns false if there is no checksum.
///
/// # Errors
/// Returns [`CheckError::Checksum`] if the checksum does not match.
pub fn verify(text: &[u8]) -> Result<bool, CheckError> {
    let text = compact(text.strip_prefix(BYTE_ORDER_MARK).unwrap_or(text));
    let Some(key_at) = memchr::memmem::rfind(&text, KEY) else { return Ok(false) };
    let (before, rest) = text.split_at(key_at + KEY.len());
    match rest.split_at_checked(DIGITS_LEN) {
        Some((stored, after)) if stored == checksum(before, after).as_bytes() => Ok(true),
        _ => Err(CheckError::Checksum),
    }
}

fn compact(text: &[u8]) -> Vec<u8> {
    text.iter().copied().filter(|byte| !byte.is_ascii_whitespace()).collect()
}

fn checksum(before: &[u8], after: &[u8]) -> String {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(before);
    hasher.update(after);
    format!("{:08x}", hasher.finalize())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[derive(Debug, PartialEq, Serialize, serde::Deserialize)]
    struct Example {
        name: String,
        offset: u64,
    }

    fn example() -> Example {
        Example { name: r#"a "fileChecksum":"b"#.into(), offset: 4_096 }
    }

    #[test]
    fn no_flipped_bit_changes_the_contents() {
        let text = encode(&example()).unwrap();
        for bit in 0..text.len() * 8 {
            let mut changed = text.clone();
            changed[bit / 8] ^= 1 << (bit % 8);
            assert!(decode::<Example>(&changed).ok().is_none_or(|read| read == example()), "{bit}");
        }
    }

    #[test]
    fn reformatted_and_older_files_are_valid() {
        let text = String::from_utf8(encode(&example()).unwrap()).unwrap();
        let saved = format!("\u{feff}{}\r\n", text.replace(',', ",\r\n\t"));
        assert!(verify(saved.as_bytes()).unwrap());
        for text in [saved, serde_json::to_string(&example()).unwrap()] {
            assert_eq!(decode::<Example>(text.as_bytes()).unwrap(), example());
        }
    }

    #[test]
    fn older_versions_read_a_map_without_an_additional_entry() {
        let entries = BTreeMap::from([(1, example())]);
        let text = encode_map(&entries).unwrap();
        assert!(verify(&text).unwrap());
        assert_eq!(serde_json::from_slice::<BTreeMap<u8, Example>>(&text).unwrap(), entries);
    }
}
