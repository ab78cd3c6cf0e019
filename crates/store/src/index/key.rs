//! Extracts and hashes the keys of a message.

use message::record::View;
use message::{TransactionType, java_hash, java_hash_onto, property};

/// The separator between keys in the KEYS property, as in RocketMQ.
const SEPARATOR: u8 = b' ';

/// One key of one message, to be indexed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Key {
    /// See [`key_hash`].
    pub(super) hash: u32,
    /// The log offset of the record.
    pub(super) physical: u64,
    /// The store time in ms.
    pub(super) store_timestamp: u64,
}

/// Returns the hash that the index stores for a key: the absolute value of Java's `hashCode` of
/// `topic#key`. `i32::MIN`, which has no absolute value, maps to 0.
pub(super) fn key_hash(topic: &str, key: &[u8]) -> u32 {
    hash_below(prefix_hash(topic), key)
}

/// Returns the Java hash of `topic#`, from which the hashes of the topic's keys continue.
pub(super) fn prefix_hash(topic: &str) -> i32 {
    java_hash_onto(java_hash(topic), b"#")
}

/// Computes [`key_hash`] from the topic's precomputed [`prefix_hash`].
pub(super) fn hash_below(prefix: i32, key: &[u8]) -> u32 {
    java_hash_onto(prefix, key).checked_abs().unwrap_or(0) as u32
}

/// Returns the keys of a record in index order: the unique key, then each word of KEYS. A rollback
/// record has no keys.
pub(super) fn keys_of<'a>(view: &View<'a>) -> impl Iterator<Item = &'a [u8]> {
    keys_among(view, property::find_all(view.properties, [property::UNIQ_KEY, property::KEYS]))
}

/// Like [`keys_of`], but takes the already extracted UNIQ_KEY and KEYS properties.
pub(super) fn keys_among<'a>(
    view: &View<'a>,
    found: [Option<&'a [u8]>; 2],
) -> impl Iterator<Item = &'a [u8]> {
    let is_found = view.sys_flag.transaction() != TransactionType::Rollback;
    let [unique, words] = if is_found { found } else { [None; 2] };
    let words = words.into_iter().flat_map(|words| words.split(|byte| *byte == SEPARATOR));
    unique.into_iter().chain(words.filter(|word| !word.is_empty()))
}

/// Returns true if the record belongs to `topic` and has `key`.
pub(super) fn has_key(view: &View<'_>, topic: &str, key: &[u8]) -> bool {
    view.topic == topic && keys_of(view).any(|own| own == key)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hash_matches_rocketmq_4_9() {
        assert_eq!(key_hash("TopicA", b"k0"), 1_903_240_650);
        assert_eq!(key_hash("TopicA", b"k0") % 5_000, 650);
    }

    #[test]
    fn minimum_i32_hash_maps_to_zero() {
        assert_eq!(hash_below(i32::MIN, b""), 0);
        assert_eq!(hash_below(-5, b""), 5);
        assert_eq!(key_hash("", b"").cast_signed(), i32::from(b'#'));
    }
}
