//! The header serialization type, stored in the fifth byte of a frame.

/// The serialization of a command header. A response uses the same serialization as its request,
/// because C++ and Node.js clients cannot read binary headers.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum SerializeType {
    /// A JSON object, which is the default in all clients.
    #[default]
    Json = 0,
    /// RocketMQ's binary format.
    RocketMq = 1,
}

impl SerializeType {
    /// Returns the type for a wire value, or `None` if the value is unknown.
    pub fn from_byte(byte: u8) -> Option<Self> {
        match byte {
            0 => Some(Self::Json),
            1 => Some(Self::RocketMq),
            _ => None,
        }
    }

    /// Returns the wire value.
    pub fn to_byte(self) -> u8 {
        match self {
            Self::Json => 0,
            Self::RocketMq => 1,
        }
    }
}
