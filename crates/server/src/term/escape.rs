//! Escapes control characters, so that text from clients and servers cannot drive the terminal.

use std::fmt::Write;

/// Escapes all control characters, so that the result is a single line.
pub(crate) fn line(text: &str) -> String {
    escape(text, &[])
}

/// Escapes control characters other than line feeds and tabs. Valid JSON keeps its meaning.
pub(crate) fn lines(text: &str) -> String {
    escape(text, &["\n", "\t"])
}

/// Escapes control characters, except where they begin one of the sequences in `allowed`.
pub(crate) fn escape(text: &str, allowed: &[&str]) -> String {
    let mut escaped = String::with_capacity(text.len());
    for (index, character) in text.char_indices() {
        let begins = |sequence: &&str| !sequence.is_empty() && text[index..].starts_with(sequence);
        match character {
            _ if !is_unsafe(character) || allowed.iter().any(begins) => escaped.push(character),
            '\n' => escaped.push_str("\\n"),
            '\r' => escaped.push_str("\\r"),
            '\t' => escaped.push_str("\\t"),
            _ => write!(escaped, "\\u{:04x}", u32::from(character)).expect("a string accepts text"),
        }
    }
    escaped
}

/// Returns true for control characters, and for the characters that override the text direction.
fn is_unsafe(character: char) -> bool {
    character.is_control() || matches!(character, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Returns `text` as one argument of a shell command.
pub(crate) fn shell_word(text: &str) -> String {
    if text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"/._-".contains(&byte)) {
        text.to_owned()
    } else {
        format!("'{}'", text.replace('\'', r"'\''"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOSTILE: &str = "a\x1b[2J\r\n\u{9b}\u{7f}\u{202e}é你";

    #[test]
    fn control_characters_are_escaped() {
        assert_eq!(line(HOSTILE), r"a\u001b[2J\r\n\u009b\u007f\u202eé你");
        assert_eq!(lines("a\tb\n\x07"), "a\tb\n\\u0007");
        assert_eq!(escape("\x1b[0m\x1b[2J", &["", "\x1b[0m"]), "\x1b[0m\\u001b[2J");
    }

    #[test]
    fn escaped_json_keeps_its_meaning() {
        let escaped = lines(&serde_json::json!(HOSTILE).to_string());
        assert!(!escaped.chars().any(is_unsafe), "{escaped:?}");
        assert_eq!(serde_json::from_str::<String>(&escaped).unwrap(), HOSTILE);
    }
}
