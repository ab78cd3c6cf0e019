//! The handle that identifies a delayed message for `RECALL_MESSAGE`. It is the base64url encoding
//! of the space-separated string `v1 TOPIC BROKER DUE_MS MESSAGE_ID`.

/// A decoded recall handle.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecallHandle {
    /// The message's destination topic.
    pub topic: String,
    /// The name of the broker that stores the message.
    pub broker_name: String,
    /// The delivery time, in milliseconds since the Unix epoch.
    pub due_ms: u64,
    /// The unique ID assigned by the producer.
    pub message_id: String,
}

/// The error for a string that is not a valid recall handle.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the recall handle is invalid; use the handle from the send response")]
pub struct RecallHandleError;

const DIGITS: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";

impl RecallHandle {
    /// Encodes the handle as the string that is returned to clients.
    pub fn encode(&self) -> String {
        let Self { topic, broker_name, due_ms, message_id } = self;
        let plain = format!("v1 {topic} {broker_name} {due_ms} {message_id}");
        let mut text = String::new();
        for chunk in plain.as_bytes().chunks(3) {
            let byte = |at: usize| u32::from(chunk.get(at).copied().unwrap_or(0));
            let bits = byte(0) << 16 | byte(1) << 8 | byte(2);
            for digit in 0..4 {
                let index = (bits >> (18 - 6 * digit)) as usize & 63;
                text.push(if digit <= chunk.len() { char::from(DIGITS[index]) } else { '=' });
            }
        }
        text
    }

    /// Decodes a handle, with or without Base64 padding.
    ///
    /// # Errors
    /// Returns an error if `text` is not a valid handle.
    pub fn decode(text: &str) -> Result<Self, RecallHandleError> {
        let (mut plain, mut bits, mut count) = (Vec::new(), 0_u32, 0);
        for char in text.trim_end_matches('=').bytes() {
            let digit = DIGITS.iter().position(|digit| *digit == char).ok_or(RecallHandleError)?;
            bits = bits << 6 | digit as u32;
            count += 6;
            if count >= 8 {
                count -= 8;
                plain.push((bits >> count) as u8);
            }
        }
        let plain = String::from_utf8(plain).map_err(|_| RecallHandleError)?;
        // The producer chooses the message ID, so the ID may contain spaces.
        let parts: Vec<&str> = plain.splitn(5, ' ').collect();
        let ["v1", topic, broker_name, due_ms, message_id] = parts[..] else {
            return Err(RecallHandleError);
        };
        Ok(Self {
            topic: topic.to_owned(),
            broker_name: broker_name.to_owned(),
            due_ms: due_ms.parse().map_err(|_| RecallHandleError)?,
            message_id: message_id.to_owned(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn handle_round_trips_and_invalid_input_is_rejected() {
        for message_id in ["A", "AB", "7F0000010001", "é?>", "order 17", ""] {
            let handle = RecallHandle {
                topic: "T".into(),
                broker_name: "broker-a".into(),
                due_ms: 1_800_000_000_000,
                message_id: message_id.into(),
            };
            let text = handle.encode();
            assert_eq!(text.len() % 4, 0);
            assert_eq!(RecallHandle::decode(&text), Ok(handle.clone()));
            assert_eq!(RecallHandle::decode(text.trim_end_matches('=')), Ok(handle));
        }
        for text in ["", "v1", "djEgYSBiIGM=", "djIgYSBiIDEgYw==", "+///", "djEgYSBiIHggYw=="] {
            assert_eq!(RecallHandle::decode(text), Err(RecallHandleError), "{text}");
        }
    }
}
