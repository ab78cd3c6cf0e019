//! Message IDs: offset message IDs, which encode a storage location, and producer-assigned unique
//! IDs.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use crate::offset::PhysicalOffset;

pub use crate::unique_ids::UniqueIds;

/// The maximum length of an offset message ID, which is reached with an IPv6 address.
pub const LEN_MAX: usize = 56;

/// An error from decoding an offset message ID.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MessageIdError {
    /// The ID is neither 32 nor 56 characters long.
    #[error("a message id has 32 or 56 characters, not {len}")]
    Length {
        /// The length of the ID, in bytes.
        len: usize,
    },
    /// The ID contains a character that is not a hexadecimal digit.
    #[error("byte {at} of the message id is not a hexadecimal digit")]
    Digit {
        /// The byte offset of the invalid character.
        at: usize,
    },
    /// The encoded port is greater than 65,535.
    #[error("the message id contains the invalid port {0}")]
    Port(u32),
}

/// Returns the offset message ID for the message at `offset` on the broker with the advertised
/// address `host`. The ID is the IP address, port and offset in uppercase hexadecimal, and has 32
/// or 56 characters.
pub fn encode(host: SocketAddr, offset: PhysicalOffset) -> String {
    write(host, offset, &mut [0; LEN_MAX]).to_owned()
}

/// Writes the result of [`encode`] into `to` without allocating, and returns the written part.
pub fn write(host: SocketAddr, offset: PhysicalOffset, to: &mut [u8; LEN_MAX]) -> &str {
    let mut at = 0;
    let mut put = |bytes: &[u8]| {
        for four in bytes.as_chunks().0 {
            to[at..at + 8].copy_from_slice(&hex(*four));
            at += 8;
        }
    };
    match host.ip() {
        IpAddr::V4(ip) => put(&ip.octets()),
        IpAddr::V6(ip) => put(&ip.octets()),
    }
    put(&u32::from(host.port()).to_be_bytes());
    put(&offset.0.to_be_bytes());
    std::str::from_utf8(&to[..at]).expect("hexadecimal digits are UTF-8")
}

/// Converts four bytes to uppercase hexadecimal, computing all eight digits in one 64-bit word.
fn hex(four: [u8; 4]) -> [u8; 8] {
    const ONES: u64 = 0x0101_0101_0101_0101;
    let word = u64::from(u32::from_be_bytes(four));
    let word = (word | word << 16) & 0x0000_ffff_0000_ffff;
    let word = (word | word << 8) & 0x00ff_00ff_00ff_00ff;
    let digits = (word | word << 4) & (ONES * 15);
    let letters = ((digits + ONES * 6) >> 4) & ONES;
    (digits + ONES * u64::from(b'0') + letters * u64::from(b'A' - b'9' - 1)).to_be_bytes()
}

/// Decodes an offset message ID into the broker address and physical offset. Lowercase digits are
/// accepted.
///
/// # Errors
/// Returns an error if the ID has an invalid length, digit or port.
pub fn decode(id: &str) -> Result<(SocketAddr, PhysicalOffset), MessageIdError> {
    let len = id.len();
    if len != 32 && len != LEN_MAX {
        return Err(MessageIdError::Length { len });
    }
    let mut bytes = [0u8; LEN_MAX / 2];
    for (at, digit) in id.bytes().enumerate() {
        let value = char::from(digit).to_digit(16).ok_or(MessageIdError::Digit { at })?;
        bytes[at / 2] = bytes[at / 2] << 4 | value as u8;
    }
    let bytes = &bytes[..len / 2];
    let (ip, behind) = match bytes.split_first_chunk::<16>() {
        Some((ip, behind)) if len == LEN_MAX => (IpAddr::from(Ipv6Addr::from(*ip)), behind),
        _ => (IpAddr::from(Ipv4Addr::new(bytes[0], bytes[1], bytes[2], bytes[3])), &bytes[4..]),
    };
    let number = |from: usize, to: usize| {
        behind[from..to].iter().fold(0u64, |number, byte| number << 8 | u64::from(*byte))
    };
    let port = number(0, 4) as u32;
    let port = u16::try_from(port).map_err(|_| MessageIdError::Port(port))?;
    Ok((SocketAddr::new(ip, port), PhysicalOffset(number(4, 12))))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn id_matches_rocketmq_4_9() {
        let host = "127.0.0.1:20911".parse().unwrap();
        assert_eq!(encode(host, PhysicalOffset(0)), "7F000001000051AF0000000000000000");
    }

    #[test]
    fn invalid_ids_are_reported() {
        assert_eq!(decode("7F"), Err(MessageIdError::Length { len: 2 }));
        let digit = format!("{}g", "0".repeat(31));
        assert_eq!(decode(&digit), Err(MessageIdError::Digit { at: 31 }));
        let port = "7F000001000100000000000000000000";
        assert_eq!(decode(port), Err(MessageIdError::Port(65_536)));
        assert!(decode(&"é".repeat(16)).is_err());
    }

    proptest! {
        #[test]
        fn id_round_trips(ip: IpAddr, port: u16, offset: u64) {
            let (host, offset) = (SocketAddr::new(ip, port), PhysicalOffset(offset));
            let id = encode(host, offset);
            prop_assert_eq!(id.len(), if host.is_ipv6() { 56 } else { 32 });
            prop_assert_eq!(decode(&id), Ok((host, offset)));
            prop_assert_eq!(decode(&id.to_lowercase()), Ok((host, offset)));
        }

        #[test]
        fn decoding_never_panics(text in "\\PC{0,60}|[0-9A-Fa-f]{32}|[0-9A-F]{56}") {
            let _ = decode(&text);
        }
    }
}
