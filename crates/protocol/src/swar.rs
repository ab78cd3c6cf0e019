//! SWAR (SIMD within a register) helpers that scan JSON strings and parse digits eight bytes at a
//! time.

const ONES: u64 = 0x0101_0101_0101_0101;
const HIGHS: u64 = 0x8080_8080_8080_8080;

/// The end of a run of unescaped string characters.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Stop {
    /// The index of the first quote, backslash or control character.
    pub(crate) at: usize,
    /// True if all preceding bytes are ASCII, so that UTF-8 validation can be skipped.
    pub(crate) is_ascii: bool,
}

/// Finds the first quote, backslash or control character.
#[inline(always)]
pub(crate) fn string_stop(bytes: &[u8]) -> Option<Stop> {
    let (chunks, tail) = bytes.as_chunks::<8>();
    let mut highs = 0;
    for (at, chunk) in chunks.iter().enumerate() {
        let word = u64::from_le_bytes(*chunk);
        let hits = stops(word);
        if hits != 0 {
            // Mask off the first match and all later bytes, to check only the bytes before it.
            let before = word & (hits.isolate_lowest_one() - 1);
            let is_ascii = (highs | before) & HIGHS == 0;
            return Some(Stop { at: at * 8 + hits.trailing_zeros() as usize / 8, is_ascii });
        }
        highs |= word;
    }
    let at = tail.iter().position(|byte| *byte < 0x20 || *byte == b'"' || *byte == b'\\')?;
    let is_ascii = highs & HIGHS == 0 && tail[..at].is_ascii();
    Some(Stop { at: bytes.len() - tail.len() + at, is_ascii })
}

/// Parses eight ASCII digits. Returns `None` if any byte is not a digit.
#[inline]
pub(crate) fn eight_digits(text: [u8; 8]) -> Option<u64> {
    let word = u64::from_le_bytes(text);
    // A byte is a digit (0x30 to 0x39) if its high nibble is 3 both before and after adding 6.
    let halves = |word: u64| word & (ONES * 0xf0);
    if halves(word) != ONES * 0x30 || halves(word.wrapping_add(ONES * 6)) != ONES * 0x30 {
        return None;
    }
    // Combine digits into pairs, pairs into fours, and fours into the result. The first digit is in
    // the lowest byte.
    let pairs = (word & (ONES * 0x0f)).wrapping_mul(10 << 8 | 1) >> 8;
    let fours = (pairs & 0x00ff_00ff_00ff_00ff).wrapping_mul(100 << 16 | 1) >> 16;
    let whole = (fours & 0x0000_ffff_0000_ffff).wrapping_mul(10_000 << 32 | 1) >> 32;
    Some(whole)
}

/// Sets the high bit of each byte that is a quote, backslash or control character. A borrow can
/// cause false positives, but only above a true match, so the lowest set bit is always correct.
fn stops(word: u64) -> u64 {
    let zero = |word: u64| word.wrapping_sub(ONES) & !word & HIGHS;
    let quote = zero(word ^ (ONES * u64::from(b'"')));
    let backslash = zero(word ^ (ONES * u64::from(b'\\')));
    let control = word.wrapping_sub(ONES * 0x20) & !word & HIGHS;
    quote | backslash | control
}

#[cfg(test)]
mod tests {
    use super::{Stop, eight_digits, string_stop};

    #[test]
    fn finds_the_first_stop_at_any_position() {
        let plain = |byte: &u8| *byte >= 0x20 && *byte != b'"' && *byte != b'\\';
        for around in (0..=255u8).filter(plain) {
            for stop in [0u8, 1, 0x1f, b'"', b'\\'] {
                for at in 0..20 {
                    let mut bytes = [around; 20];
                    bytes[at] = stop;
                    let is_ascii = at == 0 || around.is_ascii();
                    let expected = Some(Stop { at, is_ascii });
                    assert_eq!(string_stop(&bytes), expected, "{around} {stop}");
                }
            }
            assert_eq!(string_stop(&[around; 20]), None);
        }
    }

    #[test]
    fn bytes_after_the_stop_do_not_affect_is_ascii() {
        for at in 0..12 {
            let mut bytes = [b'x'; 12];
            bytes[at] = b'"';
            bytes[at + 1..].fill(0xff);
            assert_eq!(string_stop(&bytes), Some(Stop { at, is_ascii: true }));
        }
    }

    #[test]
    fn eight_digits_accepts_only_digits() {
        for (text, value) in
            [(b"00000000", 0), (b"12345678", 12_345_678), (b"99999999", 99_999_999)]
        {
            assert_eq!(eight_digits(*text), Some(value));
        }
        for other in (0..=255u8).filter(|byte| !byte.is_ascii_digit()) {
            for at in 0..8 {
                let mut text = *b"90909090";
                text[at] = other;
                assert_eq!(eight_digits(text), None, "{other} at {at}");
            }
        }
    }
}
