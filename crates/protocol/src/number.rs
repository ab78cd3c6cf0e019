//! Formats decimal integers directly into a buffer, without allocating a `String`.

use bytes::{BufMut, BytesMut};

const EIGHT_DIGITS: u64 = 100_000_000;
const ZEROS: u64 = u64::from_le_bytes([b'0'; 8]);

/// Appends `value` in decimal.
#[inline]
pub(crate) fn put_integer(value: i64, to: &mut BytesMut) {
    match value {
        0..10 => to.put_slice(&[b'0' + value as u8]),
        10..100 => to.put_slice(&[b'0' + value as u8 / 10, b'0' + value as u8 % 10]),
        100..1000 => to.put_slice(&[100, 10, 1].map(|unit| b'0' + (value / unit % 10) as u8)),
        1000.. => put_positive(value as u64, to),
        ..0 => {
            to.put_u8(b'-');
            put_positive(value.unsigned_abs(), to);
        }
    }
}

/// Appends a positive number. It always writes whole 8-byte words and then truncates, because a
/// variable-length copy costs more than computing the digits.
fn put_positive(value: u64, to: &mut BytesMut) {
    let digits = digits(value % EIGHT_DIGITS);
    let mut leading_zeros = 0;
    if value >= EIGHT_DIGITS {
        put_positive(value / EIGHT_DIGITS, to);
    } else {
        leading_zeros = digits.trailing_zeros() as usize / 8;
    }
    to.put_slice(&((digits | ZEROS) >> (8 * leading_zeros)).to_le_bytes());
    to.truncate(to.len() - leading_zeros);
}

/// Returns the eight decimal digits of `value`, one per byte, with the first digit in the lowest
/// byte.
fn digits(value: u64) -> u64 {
    // Each step splits all lanes in half at once. The multiply-and-shift pairs divide by 100 and
    // then by 10.
    let fours = (value / 10_000) | ((value % 10_000) << 32);
    let high = ((fours * 10_486) >> 20) & 0x0000_007f_0000_007f;
    let pairs = high | ((fours - high * 100) << 16);
    let high = ((pairs * 103) >> 10) & 0x000f_000f_000f_000f;
    high | ((pairs - high * 10) << 8)
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;

    #[test]
    fn integers_are_written_as_the_standard_library_writes_them() {
        let few = [0, 7, -1, i64::MAX, i64::MIN, i64::from(i32::MIN)];
        let powers =
            (0..19).map(|digits| 10i64.pow(digits)).flat_map(|it| [it - 1, it, -it, 5 * (it / 10)]);
        for value in few.into_iter().chain(powers).chain((0..10_000).map(|four| four * 10_001)) {
            let mut to = BytesMut::new();
            super::put_integer(value, &mut to);
            assert_eq!(to, value.to_string().as_bytes());
        }
    }
}
