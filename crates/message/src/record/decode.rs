//! Decodes a sequence of records, such as the body of a pull response.

use bytes::Bytes;

use super::error::RecordError;
use super::view::View;
use crate::ext::MessageExt;

/// Iterates over the records in `bytes`, yielding each view with its raw bytes. Iteration ends
/// after the first error.
pub fn views(bytes: &[u8]) -> impl Iterator<Item = Result<(View<'_>, &[u8]), RecordError>> {
    let mut rest = bytes;
    std::iter::from_fn(move || {
        if rest.is_empty() {
            return None;
        }
        let parsed = View::parse(rest).map(|view| {
            let (record, behind) = rest.split_at(view.store_size as usize);
            rest = behind;
            (view, record)
        });
        if parsed.is_err() {
            rest = &[];
        }
        Some(parsed)
    })
}

/// Decodes all messages in a pull response body. The message bodies share the buffer of `bytes` and
/// are not copied.
///
/// # Errors
/// Returns an error unless `bytes` consists entirely of valid records.
pub fn decode_all(bytes: Bytes) -> Result<Vec<MessageExt>, RecordError> {
    let mut messages = Vec::new();
    let mut at = 0;
    while at < bytes.len() {
        let view = View::parse(&bytes[at..])?;
        messages.push(view.to_ext(&bytes.slice(at..at + view.store_size as usize)));
        at += view.store_size as usize;
    }
    Ok(messages)
}
