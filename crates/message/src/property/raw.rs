//! Reads encoded properties in place, without allocating.

use memchr::memchr;

use super::format::{NAME_END, VALUE_END};

/// Returns the value of `name` in the encoded properties. If the name is repeated, the last value
/// wins.
#[inline]
pub fn find<'a>(raw: &'a [u8], name: &str) -> Option<&'a [u8]> {
    find_all(raw, [name])[0]
}

/// Looks up several names like [`find`], but in a single pass. Intended for code that runs for
/// every message.
#[inline]
pub fn find_all<'a, const N: usize>(raw: &'a [u8], names: [&str; N]) -> [Option<&'a [u8]>; N] {
    let mut values = [None; N];
    for pair in pairs(raw) {
        for (value, name) in values.iter_mut().zip(names) {
            if let Some(found) = value_of(name.as_bytes(), pair) {
                *value = Some(found);
            }
        }
    }
    values
}

/// Iterates over the encoded name-value pairs. A trailing separator yields an empty pair.
#[inline]
pub fn pairs(raw: &[u8]) -> impl Iterator<Item = &[u8]> {
    Pairs(Some(raw))
}

/// The iterator of [`pairs`], which contains the remaining bytes.
struct Pairs<'a>(Option<&'a [u8]>);

impl<'a> Iterator for Pairs<'a> {
    type Item = &'a [u8];

    #[inline(always)]
    fn next(&mut self) -> Option<&'a [u8]> {
        let all = self.0?;
        let end = position(VALUE_END, all);
        self.0 = end.map(|end| &all[end + 1..]);
        Some(&all[..end.unwrap_or(all.len())])
    }
}

/// Splits an encoded pair into its name and its value, which is empty if there is no separator.
#[inline]
pub fn split_pair(pair: &[u8]) -> (&[u8], &[u8]) {
    match position(NAME_END, pair) {
        Some(at) => (&pair[..at], &pair[at + 1..]),
        None => (pair, b""),
    }
}

/// Returns the index of the first `separator`. Most pairs are so short that a call to `memchr` costs
/// more than the search, so the first words are searched inline.
#[inline(always)]
fn position(separator: u8, bytes: &[u8]) -> Option<usize> {
    const INLINE_LEN: usize = 64;
    const ONES: u64 = u64::from_le_bytes([1; 8]);
    let mut at = 0;
    while let Some(word) = bytes[at..].first_chunk() {
        if at == INLINE_LEN {
            return memchr(separator, &bytes[at..]).map(|found| at + found);
        }
        // Separators become zero bytes, and the lowest bit of `zeros` marks the first zero byte.
        let word = u64::from_le_bytes(*word) ^ (ONES * u64::from(separator));
        let zeros = word.wrapping_sub(ONES) & !word & (ONES << 7);
        if zeros != 0 {
            return Some(at + zeros.trailing_zeros() as usize / 8);
        }
        at += 8;
    }
    bytes[at..].iter().position(|byte| *byte == separator).map(|found| at + found)
}

/// Returns the value of `pair` if its name is `name` and its value is not empty. Inlining lets the
/// compiler turn a comparison with a constant name into integer comparisons.
#[inline]
fn value_of<'a>(name: &[u8], pair: &'a [u8]) -> Option<&'a [u8]> {
    let is_it = pair.len() > name.len() + 1 && pair[name.len()] == NAME_END && !name.is_empty();
    (is_it && pair.starts_with(name)).then(|| &pair[name.len() + 1..])
}

/// Iterates over the encoded properties in order, including repeated names.
pub fn iter(raw: &[u8]) -> impl Iterator<Item = (&[u8], &[u8])> {
    raw.split(|byte| *byte == VALUE_END).filter_map(|pair| {
        let at = pair.iter().position(|byte| *byte == NAME_END)?;
        let (name, value) = (&pair[..at], &pair[at + 1..]);
        (!name.is_empty() && !value.is_empty()).then_some((name, value))
    })
}

/// Returns true if the properties contain a zero byte. The store rejects such properties on append,
/// and treats a stored record that contains them as a torn write.
#[inline]
pub fn has_zero(raw: &[u8]) -> bool {
    memchr(0, raw).is_some()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn finds_a_value_at_any_position() {
        let raw = b"color\x01red\x02KEYS\x01k0\x02TAGS\x01TagA";
        assert_eq!(find(raw, "color"), Some(&b"red"[..]));
        assert_eq!(find(raw, "KEYS"), Some(&b"k0"[..]));
        assert_eq!(find(raw, "TAGS"), Some(&b"TagA"[..]));
        assert_eq!(find(raw, "TAG"), None);
        assert_eq!(find(raw, "AGS"), None);
        assert_eq!(find(b"", "KEYS"), None);
    }

    #[test]
    fn last_duplicate_wins_and_trailing_separator_is_ignored() {
        let raw = b"WAIT\x01false\x02a\x01b\x02\x02WAIT\x01true\x02";
        assert_eq!(find(raw, "WAIT"), Some(&b"true"[..]));
        assert_eq!(find(raw, "a"), Some(&b"b"[..]));
        assert_eq!(iter(raw).count(), 3);
    }

    #[test]
    fn empty_names_and_values_are_ignored_and_values_may_contain_0x01() {
        assert_eq!(find(b"a\x01\x02\x01b\x02c", "a"), None);
        assert_eq!(find(b"\x01b", ""), None);
        assert_eq!(find(b"a\x01x\x02a\x01", "a"), Some(&b"x"[..]));
        assert_eq!(find(b"a\x01x\x01y", "a"), Some(&b"x\x01y"[..]));
    }

    #[test]
    fn find_all_accepts_duplicate_names() {
        assert_eq!(find_all(b"b\x01x", ["a", "b", "b"]), [None, Some(&b"x"[..]), Some(b"x")]);
    }

    proptest! {
        #[test]
        fn finding_equals_the_last_of_the_pairs(
            raw in proptest::collection::vec(prop_oneof![Just(1), Just(2), 96u8..100], 0..40),
            name in "[a-c]{1,2}",
        ) {
            let last = |name: &str| {
                let own = iter(&raw).filter(|(found, _)| *found == name.as_bytes());
                own.last().map(|(_, value)| value)
            };
            prop_assert_eq!(find(&raw, &name), last(&name));
            prop_assert_eq!(find_all(&raw, ["a", "b", &name]), [last("a"), last("b"), last(&name)]);
        }
    }

    #[test]
    fn first_separator_is_found_at_every_position_among_any_bytes() {
        for other in (0..=u8::MAX).filter(|byte| *byte != VALUE_END) {
            for len in 0..90 {
                let mut bytes = vec![other; len];
                assert_eq!(position(VALUE_END, &bytes), None);
                for at in (0..len).rev() {
                    bytes[at] = VALUE_END;
                    assert_eq!(position(VALUE_END, &bytes), Some(at));
                }
            }
        }
    }
}
