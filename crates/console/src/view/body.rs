//! Renders a message body as formatted JSON, as text or as a hex dump.

use maud::{Markup, html};

use crate::format;
use crate::operations::message_info::{BODY_LEN_MAX, Body, Content};

/// The number of bytes per line of a hex dump.
const HEX_LEN: usize = 16;
/// The nesting depth beyond which JSON is not indented further.
const INDENT_MAX: usize = 24;

pub(crate) fn render(content: &Content) -> Markup {
    let size = format::size(BODY_LEN_MAX as u64);
    html! {
        @if let Some(cause) = &content.body_error {
            p .notice .warning { (t!(
                "Failed to decompress the body: {cause}. The stored bytes follow.",
                "解压消息体失败：{cause}。以下是存储的原始字节。"
            )) }
        }
        @match &content.body {
            Body::Text(text) if text.is_empty() => p .empty { (t!("The body is empty.", "消息体为空。")) },
            Body::Text(text) if format::is_json(text) => {
                pre .body .json { (json(text)) }
                details { summary { (t!("Original text", "原始文本")) } pre .body { (text) } }
            }
            Body::Text(text) => pre .body { "\n" (text) },
            Body::Binary(bytes) => pre .body .hex { (hex(bytes)) },
        }
        @if content.body_truncated {
            p .note { (t!(
                "Showing the first {size}. The download contains the whole body.",
                "仅显示前 {size}，下载可获得完整消息体。"
            )) }
        }
    }
}

/// Indents and highlights valid JSON. It is not parsed, because that would reorder keys and round
/// large numbers.
fn json(text: &str) -> Markup {
    let tokens = tokenize(text);
    let (mut depth, mut parts) = (0_usize, Vec::new());
    let line = |depth: usize| format!("\n{}", "  ".repeat(depth.min(INDENT_MAX)));
    for (at, token) in tokens.iter().copied().enumerate() {
        let next = tokens.get(at + 1).copied().unwrap_or_default();
        parts.push(match token {
            "{" | "[" if matches!(next, "}" | "]") => (None, token.to_owned()),
            "}" | "]" if matches!(tokens[at - 1], "{" | "[") => (None, token.to_owned()),
            "{" | "[" => {
                depth += 1;
                (None, format!("{token}{}", line(depth)))
            }
            "}" | "]" => {
                depth -= 1;
                (None, line(depth) + token)
            }
            "," => (None, format!(",{}", line(depth))),
            ":" => (None, ": ".to_owned()),
            _ if next == ":" => (Some("key"), format::decode_escapes(token)),
            _ if token.starts_with('"') => (Some("string"), format::decode_escapes(token)),
            _ => (Some("literal"), token.to_owned()),
        });
    }
    html! {
        @for (class, text) in parts {
            @if let Some(class) = class { span class=(class) { (text) } } @else { (text) }
        }
    }
}

/// Splits valid JSON into strings, punctuation and literals.
fn tokenize(mut text: &str) -> Vec<&str> {
    const PUNCTUATION: &str = "{}[],:";
    let mut tokens = Vec::new();
    while let Some(first) = text.trim_start().chars().next() {
        text = text.trim_start();
        let end = if first == '"' {
            let mut is_escaped = false;
            let is_end = |byte| {
                let is_end = byte == b'"' && !is_escaped;
                is_escaped = byte == b'\\' && !is_escaped;
                is_end
            };
            text.bytes().skip(1).position(is_end).map(|at| at + 2)
        } else if PUNCTUATION.contains(first) {
            Some(1)
        } else {
            text.find(|it: char| it.is_whitespace() || PUNCTUATION.contains(it))
        };
        let (token, rest) = text.split_at(end.unwrap_or(text.len()));
        tokens.push(token);
        text = rest;
    }
    tokens
}

/// Formats bytes as a hex dump with an ASCII column.
fn hex(bytes: &[u8]) -> String {
    let mut text = String::new();
    for (number, line) in bytes.chunks(HEX_LEN).enumerate() {
        let numbers: String = line.iter().map(|byte| format!("{byte:02x} ")).collect();
        let letter =
            |byte: &u8| if (b' '..=b'~').contains(byte) { char::from(*byte) } else { '·' };
        let letters: String = line.iter().map(letter).collect();
        text.push_str(&format!("{:06x}  {numbers:48} {letters}\n", number * HEX_LEN));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(body: Body) -> String {
        let content =
            Content { properties: [].into(), body, body_truncated: false, body_error: None };
        render(&content).into_string()
    }

    #[test]
    fn bodies_are_escaped_or_hex_dumped() {
        assert_eq!(shown(Body::Text("<b>&".into())), "<pre class=\"body\">\n&lt;b&gt;&amp;</pre>");
        let bytes = shown(Body::Binary(b"\0<b".into()));
        assert!(bytes.contains("000000  00 3c 62 ") && bytes.contains("·&lt;b"), "{bytes}");
    }

    #[test]
    fn json_keeps_its_key_order_and_its_digits() {
        let markup = json(r#"{"z":12345678901234567890.10, "a":["<\\",{},"\",é"]}"#).into_string();
        let text: String =
            markup.split('<').map(|it| it.split_once('>').map_or(it, |it| it.1)).collect();
        let expected = "{\n  'z': 12345678901234567890.10,\n  'a': [\n    '&lt;\\\\',\n    {},\n    '\\',é'\n  ]\n}";
        assert_eq!(text.replace("&quot;", "'"), expected);
    }

    #[test]
    fn deep_nesting_does_not_multiply_the_page_size() {
        let deep = "[".repeat(BODY_LEN_MAX / 2) + &"]".repeat(BODY_LEN_MAX / 2);
        assert!(shown(Body::Text(deep)).len() < 60 * BODY_LEN_MAX);
    }
}
