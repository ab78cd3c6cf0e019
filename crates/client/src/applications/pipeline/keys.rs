//! Writes a unique key for each message into requests that are already encoded.

use memchr::memmem::Finder;

/// A placeholder that is replaced with a message's unique key. See
/// [`SendPipeline::with_unique_keys`](super::SendPipeline::with_unique_keys).
pub const KEY_PLACEHOLDER: &str = "UNIQUE-KEY-OF-THIRTY-TWO-DIGITS-";

/// Generates the keys for one connection. Like a regular unique message ID, each key is a fixed
/// prefix followed by a counter.
pub(super) struct Keys {
    placeholder: Finder<'static>,
    /// The most recent key, in uppercase hexadecimal.
    last: Vec<u8>,
}

impl Keys {
    pub(super) fn new(prefix: u64) -> Self {
        Self {
            placeholder: Finder::new(KEY_PLACEHOLDER),
            last: format!("{prefix:016X}{:016}", 0).into(),
        }
    }

    /// Replaces each placeholder in `bytes` with the next key.
    pub(super) fn fill_in(&mut self, mut bytes: &mut [u8]) {
        while let Some(at) = self.placeholder.find(bytes) {
            self.count();
            let (key, rest) = bytes[at..].split_at_mut(KEY_PLACEHOLDER.len());
            key.copy_from_slice(&self.last);
            bytes = rest;
        }
    }

    fn count(&mut self) {
        for digit in self.last.iter_mut().rev() {
            *digit = match *digit {
                b'9' => b'A',
                b'F' => b'0',
                other => other + 1,
            };
            if *digit != b'0' {
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replaces_only_placeholders_with_consecutive_keys() {
        let mut text = format!("{KEY_PLACEHOLDER},").repeat(300).into_bytes();
        Keys::new(0xAB).fill_in(&mut text);
        let expected: String =
            (1..=300).map(|number| format!("{:016X}{number:016X},", 0xAB)).collect();
        assert_eq!(text, expected.as_bytes());
    }
}
