//! A parser for Java properties files, compatible with `java.util.Properties.load`.
//!
//! Comments start with `#` or `!`. A key ends at the first unescaped `=`, `:` or whitespace. A line
//! that ends with an odd number of backslashes continues on the next line. `\t \n \r \f \uXXXX` are
//! escape sequences, and any other `\x` means `x`.

use std::collections::BTreeMap;
use std::iter::Peekable;
use std::str::Chars;

use super::raw::{ConfigError, Origin, Pair};

/// Returns true if the rest of a line that starts with `before` is a comment. Java does not treat a
/// `#` after a value as a comment; [`Settings`](super::Settings) handles that case.
pub(super) fn is_comment(before: &str) -> bool {
    before.trim_start().starts_with(['#', '!']) || before.contains(" #")
}

/// Parses a properties file and returns its pairs in file order.
pub(crate) fn parse(name: &str, text: &str) -> Result<Vec<Pair>, ConfigError> {
    let mut pairs = Vec::new();
    let mut lines = text.lines().enumerate();
    while let Some((index, line)) = lines.next() {
        let mut logical = line.trim_start().to_owned();
        if logical.is_empty() || logical.starts_with(['#', '!']) {
            continue;
        }
        while is_continued(&logical) {
            logical.pop();
            match lines.next() {
                Some((_, line)) => logical.push_str(line.trim_start()),
                None => break,
            }
        }
        let origin = Origin::File { name: name.to_owned(), line: index + 1 };
        let (key, value) = split(&logical)
            .map_err(|problem| ConfigError::Syntax(format!("{origin}: {problem}")))?;
        pairs.push(Pair {
            key: trim_invisible(&key).to_owned(),
            value: trim_invisible(&value).to_owned(),
            origin,
        });
    }
    Ok(pairs)
}

/// Returns the unvalidated value of each key in `text`, which is the content of the file `name`.
///
/// # Errors
/// Returns an error if an escape sequence is invalid.
pub fn values(name: &str, text: &str) -> Result<BTreeMap<String, String>, ConfigError> {
    Ok(parse(name, text)?.into_iter().map(|pair| (pair.key, pair.value)).collect())
}

/// Returns `text` with `key` set to a one-line value, or removed. All other lines stay. A new key
/// comes first, where it cannot continue another line.
pub fn with_value(text: &str, key: &str, value: Option<&str>) -> String {
    let mut setting = value.map(|value| format!("{key}={}\n", value.replace('\\', r"\\")));
    let mut result = String::new();
    let mut lines = text.lines();
    while let Some(mut line) = lines.next() {
        let is_setting = !line.trim_start().starts_with(['#', '!']);
        let mut entry = format!("{line}\n");
        while is_setting
            && is_continued(line)
            && let Some(next) = lines.next()
        {
            line = next;
            entry.extend([line, "\n"]);
        }
        if values("", &entry).is_ok_and(|found| found.contains_key(key)) {
            entry = setting.take().unwrap_or_default();
        }
        result.push_str(&entry);
    }
    setting.unwrap_or_default() + result.as_str()
}

/// Returns true if the line ends with an unescaped backslash.
fn is_continued(line: &str) -> bool {
    line.bytes().rev().take_while(|byte| *byte == b'\\').count() % 2 == 1
}

fn split(line: &str) -> Result<(String, String), String> {
    let mut chars = line.chars().peekable();
    let key = unescape(&mut chars, |char| is_blank(char) || char == '=' || char == ':')?;
    skip_blanks(&mut chars);
    if chars.next_if(|char| matches!(char, '=' | ':')).is_some() {
        skip_blanks(&mut chars);
    }
    // Java keeps trailing whitespace in a value, but it is never intended and would break numbers.
    let value = unescape(&mut chars, |_| false)?.trim_end().to_owned();
    Ok((key, value))
}

/// Reads and unescapes characters up to the first unescaped character for which `ends` returns
/// true.
fn unescape(chars: &mut Peekable<Chars<'_>>, ends: fn(char) -> bool) -> Result<String, String> {
    let mut text = String::new();
    while let Some(char) = chars.next_if(|char| !ends(*char)) {
        text.push(match char {
            '\\' => match chars.next() {
                Some('t') => '\t',
                Some('n') => '\n',
                Some('r') => '\r',
                Some('f') => '\u{c}',
                Some('u') => {
                    let digits: String = chars.by_ref().take(4).collect();
                    u32::from_str_radix(&digits, 16)
                        .ok()
                        .and_then(char::from_u32)
                        .ok_or_else(|| format!("\\u{digits} is not a valid escape sequence"))?
                }
                Some(other) => other,
                None => break,
            },
            other => other,
        });
    }
    Ok(text)
}

/// Trims invisible characters, including the no-break and zero-width spaces that come from pasting
/// web pages and chat messages.
fn trim_invisible(text: &str) -> &str {
    text.trim_matches(|char: char| char.is_whitespace() || matches!(char, '\u{200b}' | '\u{feff}'))
}

fn is_blank(char: char) -> bool {
    matches!(char, ' ' | '\t' | '\u{c}')
}

fn skip_blanks(chars: &mut Peekable<Chars<'_>>) {
    while chars.next_if(|char| is_blank(*char)).is_some() {}
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pairs(text: &str) -> Vec<(String, String)> {
        let parsed = parse("broker.conf", text).unwrap();
        parsed.into_iter().map(|pair| (pair.key, pair.value)).collect()
    }

    #[test]
    fn keys_end_at_equals_colon_or_blank() {
        let text = "a=1\nb : 2\n  c 3\nd=\ne\nf = x = y\n";
        let expected = [("a", "1"), ("b", "2"), ("c", "3"), ("d", ""), ("e", ""), ("f", "x = y")];
        assert_eq!(pairs(text), expected.map(|(key, value)| (key.to_owned(), value.to_owned())));
    }

    #[test]
    fn comments_and_empty_lines_are_skipped() {
        assert_eq!(pairs("# a=1\n\n   ! b=2\n"), []);
    }

    #[test]
    fn a_backslash_joins_lines_and_escapes() {
        let text = "peers=n0-a:1;\\\n   n1-b:2\npath=C\\:\\\\store\nname=\\u0061b\\tc";
        let expected = [("peers", "n0-a:1;n1-b:2"), ("path", "C:\\store"), ("name", "ab\tc")];
        assert_eq!(pairs(text), expected.map(|(key, value)| (key.to_owned(), value.to_owned())));
    }

    #[test]
    fn trailing_whitespace_is_trimmed() {
        assert_eq!(
            pairs("a=1 \t\r\nb=2"),
            [("a".to_owned(), "1".to_owned()), ("b".to_owned(), "2".to_owned())]
        );
    }

    #[test]
    fn line_numbers_include_continuation_lines() {
        let parsed = parse("broker.conf", "a=1\\\n2\nb=3").unwrap();
        assert_eq!(parsed[1].origin, Origin::File { name: "broker.conf".to_owned(), line: 3 });
    }

    #[test]
    fn a_broken_escape_is_refused_with_its_line() {
        let error = parse("broker.conf", "a=1\nb=\\u12xy").unwrap_err();
        assert_eq!(error.to_string(), "broker.conf:2: \\u12xy is not a valid escape sequence");
    }
}
