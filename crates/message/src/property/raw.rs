//! Reads encoded properties in place, without allocating.

use memchr::{memchr, memrchr};

use super::format::{NAME_END, VALUE_END};

/// Returns the value of `name` in the encoded properties. If the name is repeated, the last value
/// wins.
pub fn find<'a>(raw: &'a [u8], name: &str) -> Option<&'a [u8]> {
    let mut end = raw.len();
    // Search backwards, because the last value wins.
    loop {
        let start = memrchr(VALUE_END, &raw[..end]).map_or(0, |at| at + 1);
        if let Some(value) = value_of(name.as_bytes(), &raw[start..end]) {
            return Some(value);
        }
        end = start.checked_sub(1)?;
    }
}

/// Looks up several names like [`find`], but in a single pass. Intended for code that runs for
/// every message.
#[inline]
pub fn find_all<'a, const N: usize>(mut raw: &'a [u8], names: [&str; N]) -> [Option<&'a [u8]>; N] {
    let mut values = [None; N];
    while !raw.is_empty() {
        let end = memchr(VALUE_END, raw).unwrap_or(raw.len());
        for (value, name) in values.iter_mut().zip(names) {
            if let Some(found) = value_of(name.as_bytes(), &raw[..end]) {
                *value = Some(found);
            }
        }
        raw = raw.get(end + 1..).unwrap_or_default();
    }
    values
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
}
