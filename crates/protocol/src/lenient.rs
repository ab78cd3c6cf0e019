//! Rewrites the non-standard JSON that Java's fastjson writes and accepts into standard JSON.
//!
//! | Extension | Example | Result |
//! |---|---|---|
//! | unquoted keys (quirk Q2) | `{0:"a"}` | `{"0":"a"}` |
//! | objects as keys (quirk Q3) | `{{"queueId":3}:0}` | `{"{\"queueId\":3}":0}` |
//! | single quotes | `{'0':'a'}` | `{"0":"a"}` |
//! | lone surrogates | `"\ud800"` | `"\ufffd"` |
//! | control characters in strings | a raw newline | `\u000a` |
//!
//! Other syntax errors are left unchanged for the JSON parser to report.

use std::borrow::Cow;

/// Converts bytes to a string, replacing invalid UTF-8 with U+FFFD as Java does. Strict validation
/// runs first, because it is several times faster and almost always succeeds.
pub(crate) fn text(bytes: &[u8]) -> Cow<'_, str> {
    std::str::from_utf8(bytes).map_or_else(|_| String::from_utf8_lossy(bytes), Cow::Borrowed)
}

/// The maximum nesting depth. The JSON parser would also reject deeper nesting.
const DEPTH_MAX: usize = 128;

/// Rewrites `text` as standard JSON, or returns `None` if that is not possible. The result is at
/// most about six times as long as the input.
pub(crate) fn normalize(text: &str) -> Option<String> {
    let mut pass = Normalizer { text, at: 0, out: String::with_capacity(text.len() + 64) };
    let mut open: Vec<u8> = Vec::new();
    // True if the next token is a key, that is, after `{` or after `,` inside an object.
    let mut key = false;
    while let Some(byte) = pass.peek() {
        match byte {
            b'"' | b'\'' => pass.string(byte)?,
            b'{' if key => pass.object_key()?,
            b'{' | b'[' => {
                if open.len() == DEPTH_MAX {
                    return None;
                }
                open.push(byte);
                pass.keep();
            }
            b'}' | b']' => {
                open.pop()?;
                pass.keep();
            }
            b',' | b':' | b' ' | b'\t' | b'\r' | b'\n' => pass.keep(),
            _ if key => pass.bare_key(),
            _ => pass.literal(),
        }
        key = match byte {
            b'{' => !key && open.last() == Some(&b'{'),
            b',' => open.last() == Some(&b'{'),
            b' ' | b'\t' | b'\r' | b'\n' => key,
            _ => false,
        };
    }
    open.is_empty().then_some(pass.out)
}

/// The input position and output of a normalization pass.
struct Normalizer<'a> {
    text: &'a str,
    at: usize,
    out: String,
}

impl<'a> Normalizer<'a> {
    fn peek(&self) -> Option<u8> {
        self.text.as_bytes().get(self.at).copied()
    }

    /// Copies one ASCII byte to the output.
    fn keep(&mut self) {
        self.out.push(char::from(self.text.as_bytes()[self.at]));
        self.at += 1;
    }

    /// Consumes at least one character, and then everything up to the next punctuation or
    /// whitespace.
    fn run(&mut self) -> &'a str {
        let rest = &self.text[self.at..];
        let first = rest.chars().next().map_or(0, char::len_utf8);
        let stop = |c: char| c.is_ascii_whitespace() || ",:{}[]\"'".contains(c);
        let length = rest[first..].find(stop).map_or(rest.len(), |more| first + more);
        self.at += length;
        &rest[..length]
    }

    fn bare_key(&mut self) {
        let run = self.run();
        self.quote(run);
    }

    fn literal(&mut self) {
        let run = self.run();
        self.out.push_str(run);
    }

    /// Converts an object that is used as a key into a JSON string that contains the object's
    /// source.
    fn object_key(&mut self) -> Option<()> {
        let bytes = self.text.as_bytes();
        let start = self.at;
        let mut depth = 0usize;
        let mut quote = None;
        loop {
            let byte = *bytes.get(self.at)?;
            self.at += 1;
            match (quote, byte) {
                (Some(_), b'\\') => self.at += 1,
                (Some(open), _) if byte == open => quote = None,
                (Some(_), _) => {}
                (None, b'"' | b'\'') => quote = Some(byte),
                (None, b'{') => depth += 1,
                (None, b'}') => depth -= 1,
                (None, _) => {}
            }
            if depth == 0 {
                break;
            }
        }
        let object = self.text.get(start..self.at)?;
        self.quote(object);
        Some(())
    }

    fn quote(&mut self, text: &str) {
        self.out.push('"');
        for letter in text.chars() {
            self.letter(letter);
        }
        self.out.push('"');
    }

    fn letter(&mut self, letter: char) {
        match letter {
            '"' => self.out.push_str("\\\""),
            '\\' => self.out.push_str("\\\\"),
            control if control < ' ' => {
                self.out.push_str(&format!("\\u{:04x}", u32::from(control)));
            }
            other => self.out.push(other),
        }
    }

    /// Copies a single- or double-quoted string as a double-quoted string.
    fn string(&mut self, quote: u8) -> Option<()> {
        self.at += 1;
        self.out.push('"');
        loop {
            let letter = self.text[self.at..].chars().next()?;
            self.at += letter.len_utf8();
            match letter {
                '\\' => self.escape()?,
                _ if letter == char::from(quote) => break,
                _ => self.letter(letter),
            }
        }
        self.out.push('"');
        Some(())
    }

    /// Copies an escape sequence whose backslash has been consumed. A lone surrogate is replaced
    /// with U+FFFD.
    fn escape(&mut self) -> Option<()> {
        let letter = self.text[self.at..].chars().next()?;
        self.at += letter.len_utf8();
        if letter != 'u' {
            let (prefix, kept) = if letter == '\'' { ("", letter) } else { ("\\", letter) };
            self.out.push_str(prefix);
            self.out.push(kept);
            return Some(());
        }
        let first = self.hex()?;
        let second = match first {
            0xD800..=0xDBFF if self.text[self.at..].starts_with("\\u") => {
                let before = self.at;
                self.at += 2;
                let low = self.hex()?;
                if !(0xDC00..=0xDFFF).contains(&low) {
                    self.at = before;
                }
                (self.at != before).then_some(low)
            }
            _ => None,
        };
        let lone = second.is_none() && (0xD800..=0xDFFF).contains(&first);
        let first = if lone { 0xFFFD } else { first };
        self.out.push_str(&format!("\\u{first:04x}"));
        if let Some(low) = second {
            self.out.push_str(&format!("\\u{low:04x}"));
        }
        Some(())
    }

    fn hex(&mut self) -> Option<u32> {
        let digits = self.text.get(self.at..self.at + 4)?;
        if !digits.bytes().all(|digit| digit.is_ascii_hexdigit()) {
            return None;
        }
        self.at += 4;
        u32::from_str_radix(digits, 16).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::normalize;

    #[test]
    fn every_fastjson_extension_is_normalized() {
        let cases = [
            (r#"{0:"a",-1:{2:3}}"#, r#"{"0":"a","-1":{"2":3}}"#),
            (
                r#"{{"q":3,"t":"a}"}:0,"b":[{1:2}]}"#,
                r#"{"{\"q\":3,\"t\":\"a}\"}":0,"b":[{"1":2}]}"#,
            ),
            (r#"{'0':'a"b'}"#, r#"{"0":"a\"b"}"#),
            (
                r#"["\ud800","\ud83d\ude00","\ud800\u0041","\udc00"]"#,
                r#"["\ufffd","\ud83d\ude00","\ufffd\u0041","\ufffd"]"#,
            ),
            ("[\"a\nb\"]", r#"["a\u000ab"]"#),
            ("{ a : null , b : [ true ] }\n", "{ \"a\" : null , \"b\" : [ true ] }\n"),
        ];
        for (given, wanted) in cases {
            assert_eq!(normalize(given).as_deref(), Some(wanted));
        }
    }

    #[test]
    fn standard_json_is_unchanged() {
        for text in [r#"{"a":[1,-2.5e3,true,null,"x\"\\\n\u00e9"],"b":{}}"#, "[]", "中"] {
            assert_eq!(normalize(text).as_deref(), Some(text));
        }
    }

    #[test]
    fn unterminated_input_is_rejected() {
        for text in ["{", "[\"a", "{{\"a\":1", "}", "[\"\\u12", &"[".repeat(200)] {
            assert_eq!(normalize(text), None, "{text}");
        }
    }
}
