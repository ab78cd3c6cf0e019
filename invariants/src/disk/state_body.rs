//! Decodes the changes in the body of a state record, which is JSON or binary.

use serde_json::{Value, json};

/// The first byte of a binary body.
const BINARY: u8 = 6;

/// Returns the changes of a body as JSON, or at least all whose kind contains `word`. A binary POP update
/// has only its topic, group and queue.
pub(super) fn changes(body: &[u8], word: &str) -> Vec<Value> {
    let parse = |json| -> Option<Value> {
        std::str::from_utf8(json).ok().filter(|text| text.contains(word))?.parse().ok()
    };
    let Some(mut rest) = body.strip_prefix(&[BINARY]) else {
        return match parse(body).as_mut().and_then(|body| body.get_mut("changes")) {
            Some(Value::Array(changes)) => std::mem::take(changes),
            _ => Vec::new(),
        };
    };
    let mut changes = Vec::new();
    while let Some((kind, entry)) = number(&mut rest).zip(bytes(&mut rest)) {
        changes.extend(match kind {
            0 => parse(entry),
            1 if "pop".contains(word) => pop_update(entry),
            _ => None,
        });
    }
    changes
}

fn pop_update(mut fields: &[u8]) -> Option<Value> {
    let topic = String::from_utf8_lossy(bytes(&mut fields)?);
    let group = String::from_utf8_lossy(bytes(&mut fields)?);
    Some(json!({ "pop": { "topic": topic, "group": group, "queueId": number(&mut fields)? } }))
}

fn number(rest: &mut &[u8]) -> Option<u64> {
    let last = rest.iter().position(|byte| *byte < 0x80)?;
    let digits = rest.split_off(..=last)?.iter().rev();
    Some(digits.fold(0, |number, digit| (number << 7) | u64::from(digit & 0x7f)))
}

fn bytes<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let len = usize::try_from(number(rest)?).ok()?;
    rest.split_off(..len)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn binary_body_has_pop_updates_and_other_changes() {
        let body = b"\x06\x01\x08\x01T\x01g\xac\x02\x07\x09\x00\x0b{\"reset\":1}";
        let pop = json!({ "pop": { "topic": "T", "group": "g", "queueId": 300 } });
        assert_eq!(changes(body, ""), [pop, json!({ "reset": 1 })]);
        assert_eq!(changes(body, "reset"), [json!({ "reset": 1 })]);
    }
}
