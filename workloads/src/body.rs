//! Generates message bodies from a length and a seed, so that plans do not have to store them.

/// Returns `len` pseudo-random bytes (xorshift) generated from the seed `fill`.
pub(crate) fn of(len: u64, fill: u64) -> Vec<u8> {
    let mut state = fill | 1;
    let mut next = || {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        state
    };
    let mut body = Vec::with_capacity(len as usize + 8);
    while (body.len() as u64) < len {
        body.extend_from_slice(&next().to_le_bytes());
    }
    body.truncate(len as usize);
    body
}

/// The CRC-32 polynomial in reversed bit order.
const POLYNOMIAL: u32 = 0xEDB8_8320;

/// Replaces the last four bytes of `body` so that its record checksum is 0. The record checksum is
/// the CRC-32 of the body without the highest bit.
pub(crate) fn with_checksum_0(mut body: Vec<u8>) -> Vec<u8> {
    body.truncate(body.len().saturating_sub(4));
    let step = |crc: u32| if crc & 1 == 1 { crc >> 1 ^ POLYNOMIAL } else { crc >> 1 };
    let eight = |crc: u32, byte: &u8| (0..8).fold(crc ^ u32::from(*byte), |crc, _| step(crc));
    let register = body.iter().fold(!0, eight);
    // Run the last 32 steps backwards to find the register value that produces a final CRC of 0.
    let back = |crc: u32| if crc >> 31 == 1 { (crc ^ POLYNOMIAL) << 1 | 1 } else { crc << 1 };
    let before = (0..32).fold(!0, |crc, _| back(crc));
    body.extend_from_slice(&u32::to_le_bytes(before ^ register));
    body
}

#[cfg(test)]
mod tests {
    #[test]
    fn with_checksum_0_keeps_the_length_and_zeroes_the_crc() {
        for len in [4, 5, 100] {
            let body = super::with_checksum_0(super::of(len, 9));
            assert_eq!((body.len() as u64, message::record::body_crc(&body)), (len, 0));
        }
    }

    #[test]
    fn body_has_the_requested_length_and_depends_on_the_seed() {
        for len in [0, 1, 8, 9, 3_000] {
            assert_eq!(super::of(len, 5).len() as u64, len);
        }
        assert_eq!(super::of(20, 5), super::of(20, 5));
        assert_ne!(super::of(20, 5), super::of(20, 6 << 3));
    }
}
