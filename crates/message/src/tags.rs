//! Tag hash codes. Each consume queue entry stores one, so that brokers can filter by tag without
//! reading the message.

/// Computes Java's `String.hashCode`, a wrapping hash over UTF-16 code units.
pub fn java_hash(text: &str) -> i32 {
    java_hash_onto(0, text.as_bytes())
}

/// Returns the tag's sign-extended hash code. An empty tag has code 0.
pub fn tags_code(tags: &str) -> i64 {
    i64::from(java_hash(tags))
}

/// Computes [`tags_code`] from raw bytes without allocating. Invalid UTF-8 is hashed as U+FFFD, as
/// Java would decode it.
pub fn tags_code_of(tags: &[u8]) -> i64 {
    i64::from(java_hash_onto(0, tags))
}

/// Continues a [`java_hash`] computation: given the `hash` of a prefix, returns the hash of that
/// prefix followed by `text`. The bytes are decoded as in [`tags_code_of`], without allocating.
pub fn java_hash_onto(hash: i32, text: &[u8]) -> i32 {
    if text.is_ascii() {
        return hash_ascii_onto(hash, text);
    }
    let units = text.utf8_chunks().flat_map(|chunk| {
        let replaced = if chunk.invalid().is_empty() { "" } else { "\u{fffd}" };
        chunk.valid().encode_utf16().chain(replaced.encode_utf16())
    });
    hash_units_onto(hash, units)
}

/// Hashes ASCII four bytes per step, which shortens the chain of dependent multiplications.
fn hash_ascii_onto(hash: i32, text: &[u8]) -> i32 {
    let (fours, rest) = text.as_chunks::<4>();
    let hash = fours.iter().fold(hash, |hash, four| {
        let [first, second, third, fourth] = four.map(i32::from);
        let sum = first * 31 * 31 * 31 + second * 31 * 31 + third * 31 + fourth;
        hash.wrapping_mul(31 * 31 * 31 * 31).wrapping_add(sum)
    });
    hash_units_onto(hash, rest.iter().map(|byte| u16::from(*byte)))
}

fn hash_units_onto(hash: i32, units: impl Iterator<Item = u16>) -> i32 {
    units.fold(hash, |hash, unit| hash.wrapping_mul(31).wrapping_add(i32::from(unit)))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn codes_match_rocketmq_4_9() {
        for (tag, code) in
            [("TagA", 2598919), ("TagB", 2598920), ("TagD", 2598922), ("TagT", 2598938), ("d", 100)]
        {
            assert_eq!(tags_code(tag), code);
            assert_eq!(tags_code_of(tag.as_bytes()), code);
        }
        assert_eq!(tags_code(""), 0);
    }

    #[test]
    fn the_hash_is_over_utf_16_and_wraps_below_zero() {
        // U+1F600 is the UTF-16 surrogate pair 0xd83d 0xde00.
        assert_eq!(java_hash("\u{1f600}"), 0xd83d * 31 + 0xde00);
        // This well-known string hashes to `i32::MIN`.
        assert_eq!(java_hash("polygenelubricants"), i32::MIN);
        assert_eq!(tags_code("polygenelubricants"), -2_147_483_648);
    }

    proptest! {
        #[test]
        fn hashing_bytes_equals_hashing_the_decoded_string(bytes: Vec<u8>) {
            let text = String::from_utf8_lossy(&bytes);
            prop_assert_eq!(tags_code_of(&bytes), tags_code(&text));
        }

        #[test]
        fn hash_can_be_computed_incrementally(first in "\\PC{0,9}", second in "\\PC{0,9}") {
            let whole = java_hash(&format!("{first}{second}"));
            prop_assert_eq!(java_hash_onto(java_hash(&first), second.as_bytes()), whole);
        }

        #[test]
        fn the_ascii_path_equals_the_general_one(text in "[ -~]{0,40}") {
            prop_assert_eq!(java_hash(&text), hash_units_onto(0, text.encode_utf16()));
        }
    }
}
