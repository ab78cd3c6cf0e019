//! Builds a message from one line of input and the arguments of `hotfire produce`.

use message::{Message, property};

use super::args::{InputFormat, ProduceArgs};
use super::json_input;

/// Returns the message for a line, or the reason why the line is malformed.
pub(super) fn compose(args: &ProduceArgs, mut line: Vec<u8>) -> Result<Message, String> {
    let mut keys = args.keys.clone();
    if let Some(separator) = &args.key_separator {
        let key = take_key(&mut line, separator)?;
        if !key.is_empty() {
            keys.insert(0, key);
        }
    }
    let mut message = match args.input {
        InputFormat::Text => Message::new(args.selection.topic.clone(), line),
        InputFormat::Json => json_input::parse(&args.selection.topic, &line)?,
    };
    if let Some(own) = message.keys() {
        keys.insert(0, own.to_owned());
    }
    if let Some(tag) = &args.tag {
        message = message.with_tags(tag);
    }
    if !keys.is_empty() {
        message = message.with_keys(keys.join(" "));
    }
    if let Some(level) = args.delay_level {
        message = message.with_delay_level(level.into());
    }
    if let Some(priority) = args.priority {
        message = message.with_priority(priority);
    }
    let properties = &mut message.properties;
    for (name, value) in &args.properties {
        properties.set(name, value);
    }
    if let Some(delay) = args.delay {
        properties.set(property::TIMER_DELAY_MS, delay.as_millis().to_string());
    }
    if let Some(at_ms) = args.at {
        properties.set(property::TIMER_DELIVER_MS, at_ms.to_string());
    }
    Ok(message)
}

/// Removes the key and the separator from the start of `line`, and returns the trimmed key.
fn take_key(line: &mut Vec<u8>, separator: &str) -> Result<String, String> {
    let len = line.windows(separator.len()).position(|window| window == separator.as_bytes());
    let len = len.ok_or_else(|| format!("the key separator {separator:?} is missing"))?;
    let key = std::str::from_utf8(&line[..len]).map_err(|_| "the key is not valid UTF-8")?;
    let key = key.trim().to_owned();
    line.drain(..len + separator.len());
    Ok(key)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn line_is_split_at_the_first_separator() {
        let mut line = b" k1 ::a::\xff".to_vec();
        assert_eq!(take_key(&mut line, "::"), Ok("k1".to_owned()));
        assert_eq!(line, b"a::\xff");
        assert!(take_key(&mut b"k1:a".to_vec(), "::").unwrap_err().contains("missing"));
        assert!(take_key(&mut b"\xff:a".to_vec(), ":").unwrap_err().contains("UTF-8"));
    }
}
