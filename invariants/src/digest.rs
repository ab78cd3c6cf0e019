//! A fingerprint of the content that a producer put into a message. It is equal at the producer, on
//! disk and at the consumer.

use message::{Message, property};
use serde::Serialize;

/// A hash of a message's flag, body and user properties. Two different messages collide with
/// probability 2⁻⁶⁴. The hash is not cryptographic, because a simulation has no adversary.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Digest(pub u64);

/// The properties that the broker or the client adds, changes or removes. The digest ignores them.
const SYSTEM: [&str; 37] = [
    "DLQ_POPPED",
    "HOTFIRE_TRANSFERRED",
    property::WAIT,
    property::DELAY,
    property::RETRY_TOPIC,
    property::REAL_TOPIC,
    property::REAL_QID,
    property::TRAN_MSG,
    property::PGROUP,
    property::PRODUCER_CLIENT_ID,
    property::MIN_OFFSET,
    property::MAX_OFFSET,
    property::ORIGIN_MESSAGE_ID,
    property::RECONSUME_TIME,
    property::MSG_REGION,
    property::TRACE_ON,
    property::UNIQ_KEY,
    property::MAX_RECONSUME_TIMES,
    property::CONSUME_START_TIME,
    property::TRAN_PREPARED_QUEUE_OFFSET,
    property::TRANSACTION_CHECK_TIMES,
    property::CHECK_IMMUNITY_TIME_IN_SECONDS,
    property::CLUSTER,
    property::CRC32,
    property::INNER_MULTI_DISPATCH,
    property::INNER_MULTI_QUEUE_OFFSET,
    property::TRANSACTION_ID,
    property::TIMER_DELAY_SEC,
    property::TIMER_DELAY_MS,
    property::TIMER_DELIVER_MS,
    property::TIMER_OUT_MS,
    property::TIMER_ENQUEUE_MS,
    property::TIMER_DEQUEUE_MS,
    property::TIMER_ROLL_TIMES,
    property::DLQ_ORIGIN_TOPIC,
    property::DLQ_ORIGIN_MESSAGE_ID,
    property::INSTANCE_ID,
];

impl Digest {
    /// Returns the digest of a client-side message with an uncompressed body.
    pub fn of(message: &Message) -> Self {
        let pairs = message.properties.iter();
        let pairs = pairs.map(|(name, value)| (name.as_bytes(), value.as_bytes()));
        Self::of_parts(message.flag, &message.body, pairs)
    }

    /// Returns the digest of a message's fields. The order of the properties does not affect it.
    pub fn of_parts<'a>(
        flag: i32,
        body: &[u8],
        properties: impl Iterator<Item = (&'a [u8], &'a [u8])>,
    ) -> Self {
        let of_user = |(name, _): &(&[u8], &[u8])| !SYSTEM.iter().any(|s| s.as_bytes() == *name);
        // If a property appears twice, the last value wins, as it does in the broker.
        let pairs: std::collections::BTreeMap<_, _> = properties.filter(of_user).collect();
        let mut hash = word(0xcbf2_9ce4_8422_2325, u64::from(flag as u32));
        hash = part(hash, body);
        for (name, value) in pairs {
            hash = part(part(hash, name), value);
        }
        Self(hash)
    }
}

/// Hashes `bytes` together with their length, so that moving bytes between adjacent fields changes
/// the hash.
fn part(hash: u64, bytes: &[u8]) -> u64 {
    let (words, rest) = bytes.as_chunks::<8>();
    let hash = words
        .iter()
        .fold(word(hash, bytes.len() as u64), |hash, bytes| word(hash, u64::from_le_bytes(*bytes)));
    // The hashed length already distinguishes padding from data in the last word.
    let last = rest.iter().rev().fold(0, |last, byte| last << 8 | u64::from(*byte));
    word(hash, last)
}

/// Mixes one word into the hash. Different words give different hashes, and every input bit affects
/// every output bit within two steps.
fn word(hash: u64, word: u64) -> u64 {
    let hash = (hash ^ word).wrapping_mul(0x9fb2_1c65_1e98_df25);
    hash ^ hash >> 32
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn digest_covers_user_content_and_ignores_system_properties() {
        let sent = Message::new("t", "body").with_tags("a").with_property("x", "1");
        let digest = Digest::of(&sent);
        let added = sent.clone().with_property("CLUSTER", "c").with_property("UNIQ_KEY", "u");
        assert_eq!(Digest::of(&added), digest);
        let swapped = Message::new("t", "body").with_property("x", "1").with_tags("a");
        assert_eq!(Digest::of(&swapped), digest);
        assert_ne!(Digest::of(&sent.clone().with_tags("b")), digest);
        assert_ne!(Digest::of(&sent.clone().with_keys("k")), digest);
        assert_ne!(Digest::of(&Message { flag: 1, ..sent.clone() }), digest);
        assert_ne!(Digest::of(&Message { body: "bodz".into(), ..sent }), digest);
    }
}
