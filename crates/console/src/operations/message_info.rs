//! The serializable description of a stored message.

use std::collections::BTreeMap;

use hotfire_client::body_prefix;
use hotfire_client::lookup::original_topic;
use message::MessageExt;
use serde::{Serialize, Serializer};

/// The maximum number of characters in the preview of a body.
const PREVIEW_LEN_MAX: usize = 120;
/// The maximum number of body bytes in a page or a JSON response.
pub(crate) const BODY_LEN_MAX: usize = 64 << 10;

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct MessageInfo {
    pub(crate) topic: String,
    pub(crate) broker: String,
    pub(crate) queue: u32,
    pub(crate) offset: u64,
    /// The ID that the producer assigned.
    pub(crate) id: String,
    /// The ID of this stored record.
    pub(crate) offset_id: String,
    pub(crate) tag: Option<String>,
    pub(crate) keys: Option<String>,
    pub(crate) born_ms: u64,
    pub(crate) born_host: String,
    pub(crate) stored_ms: u64,
    pub(crate) failed_attempts: u32,
    /// The topic to which the producer sent the message.
    pub(crate) original_topic: String,
    /// The size of the stored body, which may be compressed.
    pub(crate) body_bytes: usize,
    pub(crate) compressed: bool,
    /// The beginning of the body as one line, or `None` if decompression failed.
    pub(crate) preview: Option<String>,
    /// `new`, `retried` or `resent` in a list of dead letters, if the broker records it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) dead_letter_status: Option<&'static str>,
    #[serde(flatten)]
    pub(crate) content: Option<Content>,
}

/// The properties and the beginning of the body.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Content {
    pub(crate) properties: BTreeMap<String, String>,
    #[serde(flatten)]
    pub(crate) body: Body,
    pub(crate) body_truncated: bool,
    /// The reason why decompression failed. The body then contains the stored bytes.
    pub(crate) body_error: Option<String>,
}

#[derive(Serialize)]
pub(crate) enum Body {
    /// Printable UTF-8.
    #[serde(rename = "body")]
    Text(String),
    #[serde(rename = "bodyBase64", serialize_with = "base64")]
    Binary(Vec<u8>),
}

fn base64<S: Serializer>(bytes: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(&text::base64(bytes))
}

impl MessageInfo {
    /// Describes a message. The result shares no memory with the broker's response.
    pub(super) fn new(broker: &str, stored: &MessageExt, includes_content: bool) -> Self {
        let message = &stored.message;
        // A UTF-8 character has at most four bytes, and one more character reveals a longer body.
        let prefix = body_prefix(stored, 4 * (PREVIEW_LEN_MAX + 1));
        let one_line = |byte: &u8| if byte.is_ascii_whitespace() { b' ' } else { *byte };
        let prefix = prefix.map(|it| it.bytes.iter().map(one_line).collect::<Vec<u8>>());
        Self {
            topic: message.topic.clone(),
            broker: broker.to_owned(),
            queue: stored.queue_id,
            offset: stored.queue_offset.0,
            id: stored.message_id(),
            offset_id: stored.offset_message_id(),
            tag: message.tags().map(str::to_owned),
            keys: message.keys().map(str::to_owned),
            born_ms: stored.born_timestamp,
            born_host: stored.born_host.to_string(),
            stored_ms: stored.store_timestamp,
            failed_attempts: stored.reconsume_times,
            original_topic: original_topic(stored).to_owned(),
            body_bytes: message.body.len(),
            compressed: stored.sys_flag.is_compressed(),
            preview: prefix.ok().map(|bytes| text::preview(&bytes, PREVIEW_LEN_MAX)),
            dead_letter_status: None,
            content: includes_content.then(|| content(stored)),
        }
    }
}

fn content(stored: &MessageExt) -> Content {
    let raw = &stored.message.body;
    let (bytes, body_truncated, body_error) = match body_prefix(stored, BODY_LEN_MAX) {
        Ok(prefix) => (prefix.bytes, !prefix.is_complete, None),
        Err(error) => {
            let len = raw.len().min(BODY_LEN_MAX);
            (raw.slice(..len), len < raw.len(), Some(error.to_string()))
        }
    };
    let properties = stored.message.properties.iter();
    Content {
        properties: properties.map(|(name, value)| (name.to_owned(), value.to_owned())).collect(),
        body: match printable(&bytes, body_truncated) {
            Some(text) => Body::Text(text.to_owned()),
            None => Body::Binary(bytes.to_vec()),
        },
        body_truncated,
        body_error,
    }
}

/// Returns the bytes as a string if they are UTF-8 without unusual control characters.
pub(super) fn printable(bytes: &[u8], is_truncated: bool) -> Option<&str> {
    let text = match std::str::from_utf8(bytes) {
        Ok(text) => text,
        // Truncation may have split a multi-byte character.
        Err(error) if is_truncated && error.error_len().is_none() => {
            std::str::from_utf8(&bytes[..error.valid_up_to()]).ok()?
        }
        Err(_) => return None,
    };
    text.chars().all(|it| !it.is_control() || "\n\r\t".contains(it)).then_some(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_truncation_excuses_an_incomplete_character() {
        assert_eq!(printable(b"a\xc3", true), Some("a"));
        assert_eq!([printable(b"a\xc3", false), printable(b"a\0", false)], [None, None]);
    }
}
