//! Message identities: a producer, operation and attempt number that identify a message wherever it
//! appears.

use message::Message;
use serde::Serialize;

/// The message property that carries the identity. The broker treats it as an opaque user property,
/// so it cannot forge an identity.
pub const PROPERTY: &str = "hotfire-id";

/// The identity of one attempt to send one message. A retry is a new attempt of the same operation,
/// so the producer never causes two records with the same identity.
///
/// Workloads give each of the client's internal retries its own attempt number. Otherwise one
/// attempt could legitimately be stored twice.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
pub struct Identity {
    /// The producer's number, unique within the run.
    pub producer: u32,
    /// The number of the producer's operation, starting at 0.
    pub op: u32,
    /// The number of the attempt within the operation, starting at 0.
    pub attempt: u32,
}

impl Identity {
    /// Creates an identity.
    pub fn new(producer: u32, op: u32, attempt: u32) -> Self {
        Self { producer, op, attempt }
    }

    /// Returns `message` with this identity set as a property.
    #[must_use]
    pub fn stamp(self, message: Message) -> Message {
        message.with_property(PROPERTY, self.to_string())
    }

    /// Returns the identity that `message` carries, if any.
    pub fn of(message: &Message) -> Option<Self> {
        Self::parse(message.properties.get(PROPERTY)?.as_bytes())
    }

    /// Parses the `Display` format, `producer.op.attempt;`.
    pub fn parse(text: &[u8]) -> Option<Self> {
        let text = std::str::from_utf8(text).ok()?.strip_suffix(';')?;
        let mut parts = text.split('.');
        let mut next = || parts.next()?.parse().ok();
        let identity = Self { producer: next()?, op: next()?, attempt: next()? };
        parts.next().is_none().then_some(identity)
    }
}

impl std::fmt::Display for Identity {
    /// The terminator prevents a search of raw bytes from finding `1.2.3;` inside `1.2.30;`.
    fn fmt(&self, to: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(to, "{}.{}.{};", self.producer, self.op, self.attempt)
    }
}

impl std::fmt::Debug for Identity {
    /// Uses the `Display` format, by which reports and timelines find the message of a violation.
    fn fmt(&self, to: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        std::fmt::Display::fmt(self, to)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn identity_round_trips_and_malformed_values_are_rejected() {
        let identity = Identity::new(1, 2, 30);
        let stamped = identity.stamp(Message::new("t", "b"));
        assert_eq!(Identity::of(&stamped), Some(identity));
        assert_eq!(Identity::of(&Message::new("t", "b")), None);
        for text in ["1.2.3", "1.2;", "1.2.3.4;", "a.2.3;", ";", "-1.2.3;", "1.2.3;;"] {
            assert_eq!(Identity::parse(text.as_bytes()), None, "{text}");
        }
    }
}
