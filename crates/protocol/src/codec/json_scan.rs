//! A scanner for the JSON that clients send. It is not a full parser, and rejects nested values
//! and `null`. It looks for whitespace only after a mismatch, so compact JSON pays nothing for it.

use std::ops::Range;

use crate::swar::{eight_digits, string_stop};

/// The scanner state, which is the remaining input.
pub(crate) struct Scan<'a> {
    pub(crate) rest: &'a [u8],
}

/// An uninterpreted JSON scalar.
#[derive(Clone, Copy)]
pub(crate) struct Raw<'a> {
    /// The contents of a string without its quotes, or an integer or boolean literal.
    pub(crate) bytes: &'a [u8],
    /// A bit set of `TEXT`, `ESCAPED` and `WIDE`. It is a single word because writing separate
    /// one-byte flags and reading them together stalls the CPU for longer than the scan takes.
    traits: usize,
}

/// The scalar is a string.
const TEXT: usize = 1;
/// The string contains a backslash escape.
const ESCAPED: usize = 2;
/// The string may contain non-ASCII bytes, so its UTF-8 must be validated.
const WIDE: usize = 4;

impl<'a> Raw<'a> {
    /// Creates a string value that has no escapes and has not been validated as UTF-8.
    #[inline]
    pub(crate) fn text(bytes: &'a [u8]) -> Self {
        Self { bytes, traits: TEXT | WIDE }
    }

    #[inline]
    pub(crate) fn is_text(self) -> bool {
        self.traits & TEXT != 0
    }

    /// Returns true if the string contains a backslash escape.
    #[inline]
    pub(crate) fn has_escapes(self) -> bool {
        self.traits & ESCAPED != 0
    }

    /// Returns the bytes if they contain no escapes.
    #[inline]
    pub(crate) fn plain(self) -> Option<&'a [u8]> {
        (!self.has_escapes()).then_some(self.bytes)
    }

    /// Returns the bytes if they are valid UTF-8. Invalid UTF-8 is left to the ordinary path, which
    /// replaces it.
    #[inline]
    pub(crate) fn utf8(self) -> Option<&'a [u8]> {
        let is_valid = self.traits & WIDE == 0 || std::str::from_utf8(self.bytes).is_ok();
        is_valid.then_some(self.bytes)
    }
}

impl<'a> Scan<'a> {
    /// Consumes an object. `member` is called with each key and must consume the value, or return
    /// `None` to abort.
    #[inline(always)]
    pub(crate) fn members(
        &mut self,
        mut member: impl FnMut(&'a [u8], &mut Self) -> Option<()>,
    ) -> Option<()> {
        self.take(b'{')?;
        if self.take(b'}').is_some() {
            return Some(());
        }
        loop {
            member(self.key()?, self)?;
            if !self.more()? {
                return Some(());
            }
        }
    }

    /// Consumes `byte` if it is the next byte after any whitespace.
    #[inline]
    fn take(&mut self, byte: u8) -> Option<()> {
        loop {
            match self.rest.split_first()? {
                (first, rest) if *first == byte => break self.rest = rest,
                (first, rest) if is_space(*first) => self.rest = rest,
                _ => return None,
            }
        }
        Some(())
    }

    /// Consumes the delimiter after an object member. Returns true for a comma and false for the
    /// closing brace.
    #[inline]
    fn more(&mut self) -> Option<bool> {
        self.take(b',').map(|()| true).or_else(|| self.take(b'}').map(|()| false))
    }

    /// Consumes a key without escapes, and the colon after it.
    #[inline(always)]
    fn key(&mut self) -> Option<&'a [u8]> {
        // Try one-letter keys first, because send headers use them.
        if let [b'"', letter, b'"', b':', rest @ ..] = self.rest
            && letter.is_ascii_alphabetic()
        {
            let key = &self.rest[1..2];
            self.rest = rest;
            return Some(key);
        }
        self.take(b'"')?;
        let (key, rest) = self.rest.split_at_checked(string_stop(self.rest)?.at)?;
        self.rest = rest.strip_prefix(b"\"")?;
        self.take(b':')?;
        Some(key)
    }

    /// Consumes a string, an integer or a boolean.
    #[inline(always)]
    pub(crate) fn scalar(&mut self) -> Option<Raw<'a>> {
        match self.rest {
            // Most values in a send header are a single digit.
            [b'"', b'0'..=b'9', b'"', rest @ ..] => {
                let digit = &self.rest[1..2];
                self.rest = rest;
                Some(Raw { bytes: digit, traits: TEXT })
            }
            [b'"', rest @ ..] => {
                self.rest = rest;
                self.text()
            }
            _ => self.spaced_or_bare(),
        }
    }

    fn spaced_or_bare(&mut self) -> Option<Raw<'a>> {
        if self.take(b'"').is_some() {
            return self.text();
        }
        let is_end = |byte: &u8| matches!(byte, b',' | b'}') || is_space(*byte);
        let end = self.rest.iter().position(is_end)?;
        let (bare, rest) = self.rest.split_at(end);
        self.rest = rest;
        (bare == b"true" || bare == b"false" || is_integer(bare))
            .then_some(Raw { bytes: bare, traits: 0 })
    }

    #[inline(always)]
    fn text(&mut self) -> Option<Raw<'a>> {
        let start = self.rest;
        let (mut length, mut traits) = (0, TEXT);
        loop {
            let stop = string_stop(&start[length..])?;
            length += stop.at;
            traits |= if stop.is_ascii { 0 } else { WIDE };
            match start[length] {
                b'"' => break,
                b'\\' => {
                    traits |= ESCAPED;
                    length += escape_length(&start[length + 1..])?;
                }
                _ => return None,
            }
        }
        self.rest = &start[length + 1..];
        Some(Raw { bytes: &start[..length], traits })
    }

    /// Returns true if only whitespace remains. C++ clients append a newline to the header.
    pub(crate) fn is_at_end(&self) -> bool {
        self.rest.iter().copied().all(is_space)
    }
}

#[inline]
fn is_space(byte: u8) -> bool {
    matches!(byte, b' ' | b'\t' | b'\n' | b'\r')
}

/// Returns the range that the subslice `part` occupies within `text`.
pub(crate) fn range_of(part: &[u8], text: &[u8]) -> Range<usize> {
    let start = part.as_ptr().addr() - text.as_ptr().addr();
    start..start + part.len()
}

/// Returns the length of an escape sequence, given the bytes after its backslash. Lone surrogates
/// are accepted here, because the ordinary path replaces them.
fn escape_length(after: &[u8]) -> Option<usize> {
    match after {
        [b'u', b'0', b'0', b'0', b'1' | b'2', ..] => Some(6),
        [b'"' | b'\\' | b'/' | b'b' | b'f' | b'n' | b'r' | b't', ..] => Some(2),
        [b'u', digits @ ..] => digits.get(..4)?.iter().all(u8::is_ascii_hexdigit).then_some(6),
        _ => None,
    }
}

/// Returns true if `text` is a JSON integer: no leading zero, plus sign or fraction.
fn is_integer(text: &[u8]) -> bool {
    let digits = text.strip_prefix(b"-").unwrap_or(text);
    let zero_led = digits.len() > 1 && digits[0] == b'0';
    // JSON parsers read "-0" as a float. No client sends it.
    let negative_zero = text == b"-0";
    !digits.is_empty()
        && digits.len() < 19
        && !zero_led
        && !negative_zero
        && digits.iter().all(u8::is_ascii_digit)
}

/// Parses an optional minus sign followed by up to 18 digits.
#[inline]
pub(crate) fn integer(text: &[u8]) -> Option<i64> {
    let (digits, negative) = match text {
        [b'-', digits @ ..] => (digits, true),
        digits => (digits, false),
    };
    if digits.is_empty() || digits.len() > 18 {
        return None;
    }
    let (eights, rest) = digits.as_chunks::<8>();
    let mut value = 0u64;
    for eight in eights {
        value = value * 100_000_000 + eight_digits(*eight)?;
    }
    for digit in rest {
        let digit = digit.wrapping_sub(b'0');
        if digit > 9 {
            return None;
        }
        value = value * 10 + u64::from(digit);
    }
    // An 18-digit number is less than 2^63, so the cast cannot overflow.
    Some(if negative { -(value as i64) } else { value as i64 })
}
