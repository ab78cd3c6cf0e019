//! Validates producer and consumer group names.

use crate::error::ClientError;

/// The maximum length of a group name, in bytes.
const LEN_MAX: usize = 255;

/// Returns an error if brokers would reject the group name.
pub(crate) fn validate(name: &str) -> Result<(), ClientError> {
    let is_legal = |byte: u8| byte.is_ascii_alphanumeric() || b"%|_-".contains(&byte);
    if name.is_empty() || name.len() > LEN_MAX || !name.bytes().all(is_legal) {
        return Err(ClientError::Group { name: name.to_owned() });
    }
    Ok(())
}
