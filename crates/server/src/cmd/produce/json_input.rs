//! Converts the JSON lines of `consume`, `query` and `dlq list` back into messages.

use std::collections::BTreeMap;

use base64::prelude::{BASE64_STANDARD, Engine};
use message::{Message, property};
use serde::Deserialize;
use serde::de::IgnoredAny;

/// The names of [`Fields`] in JSON.
pub(super) const INPUT_FIELDS: &[&str] =
    &["body", "bodyBase64", "compressed", "tag", "keys", "flag", "properties"];
/// The printed fields that describe the stored original, and that a copy omits by design.
const OUTPUT_FIELDS: &[&str] = &[
    "topic",
    "queue",
    "queueId",
    "broker",
    "offset",
    "messageId",
    "uniqueMessageId",
    "offsetMessageId",
    "storedMs",
    "retries",
    "status",
];

/// Returns the fields of a line that are neither sent nor printed by another command.
pub(super) fn unknown_fields(line: &[u8]) -> Vec<String> {
    let fields: BTreeMap<String, IgnoredAny> = serde_json::from_slice(line).unwrap_or_default();
    let is_known = |name: &str| INPUT_FIELDS.contains(&name) || OUTPUT_FIELDS.contains(&name);
    fields.into_keys().filter(|name| !is_known(name)).collect()
}

/// The fields of a line that a new message can have.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase", expecting = "a JSON object")]
struct Fields {
    body: Option<String>,
    body_base64: Option<String>,
    compressed: bool,
    tag: Option<String>,
    keys: Option<String>,
    flag: i32,
    properties: BTreeMap<String, String>,
}

/// Returns a new message for `topic`, or the reason why the line is malformed.
pub(super) fn parse(topic: &str, line: &[u8]) -> Result<Message, String> {
    let fields: Fields =
        serde_json::from_slice(line).map_err(|error| format!("invalid JSON: {error}"))?;
    let body = match (fields.body, fields.body_base64) {
        _ if fields.compressed => return Err("the body is still compressed".to_owned()),
        (Some(text), None) => text.into_bytes(),
        (None, Some(encoded)) => BASE64_STANDARD
            .decode(encoded)
            .map_err(|error| format!("invalid bodyBase64: {error}"))?,
        _ => return Err("the object must have either body or bodyBase64".to_owned()),
    };
    let mut properties = fields.properties;
    properties.extend(fields.tag.map(|tag| (property::TAGS.to_owned(), tag)));
    properties.extend(fields.keys.map(|keys| (property::KEYS.to_owned(), keys)));
    let mut message = Message { flag: fields.flag, ..Message::new(topic, body) };
    for (name, value) in properties {
        if !value.is_empty() && !property::STALE.contains(&name.as_str()) {
            message.properties.set(name, value);
        }
    }
    message.properties.check().map_err(|error| error.to_string())?;
    Ok(message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn copy_keeps_user_data_and_drops_delivery_state() {
        let line = br#"{"topic":"Old","bodyBase64":"/wA=","tag":"new","keys":null,"flag":7,
            "properties":{"TAGS":"old","DELAY":"3","TRAN_MSG":"true","UNIQ_KEY":"a","region":"eu"}}"#;
        let expected =
            Message::new("T", vec![0xff, 0]).with_tags("new").with_property("region", "eu");
        assert_eq!(parse("T", line), Ok(Message { flag: 7, ..expected }));
        for line in ["text", "{}", r#"{"bodyBase64":"!"}"#, r#"{"body":"x","compressed":true}"#] {
            assert!(parse("T", line.as_bytes()).is_err(), "{line}");
        }
    }
}
