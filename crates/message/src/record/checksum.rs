//! The record checksum, which covers everything that the body's checksum does not.
//!
//! It is the first property, so that RocketMQ and its clients can still read the record:
//!
//! ```text
//! __CRC32# 01 │ low 32 bits of the record's log offset, in hex 8 │ CRC-32, in hex 8 │ 02
//! ```
//!
//! The CRC covers the record without its body and without this property. That includes the body's
//! checksum, so the body is hashed only once, outside the append lock. The log offset identifies a
//! stale property, which a broker without record checksums has copied from another record.

use std::sync::LazyLock;

use crc32fast::Hasher;

use crate::offset::PhysicalOffset;
use crate::property::VALUE_END;

/// The number of bytes that the checksum adds to a record's properties.
pub const CHECKSUM_LEN: usize = 26;
/// The property's name and separator.
const NAME: &[u8] = b"__CRC32#\x01";
/// The position of the CRC within the property.
const CRC_AT: usize = 17;

/// The result of verifying a record checksum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Checksum {
    /// The fields, the topic and the properties are intact.
    Valid,
    /// The record is corrupt.
    Mismatch,
    /// The record was written without a checksum of its own.
    Absent,
}

/// Returns the checksum property of the record at `offset`, whose covered bytes are `parts`.
#[inline]
pub(super) fn encode(offset: PhysicalOffset, parts: &[&[u8]]) -> [u8; CHECKSUM_LEN] {
    let mut property = [VALUE_END; CHECKSUM_LEN];
    property[..NAME.len()].copy_from_slice(NAME);
    property[NAME.len()..CRC_AT].copy_from_slice(&hex(offset.0 as u32));
    property[CRC_AT..CHECKSUM_LEN - 1].copy_from_slice(&hex(crc(parts)));
    property
}

/// Verifies the record at `offset`, given its bytes before the body, its bytes between the body and
/// the properties, and its stored properties.
#[inline]
pub(super) fn verify(offset: PhysicalOffset, [head, middle, properties]: [&[u8]; 3]) -> Checksum {
    let Some((stored, rest)) = properties.split_first_chunk::<CHECKSUM_LEN>() else {
        return Checksum::Absent;
    };
    if !stored.starts_with(NAME) && !stored.ends_with(&[VALUE_END]) {
        return Checksum::Absent;
    }
    let expected = encode(offset, &[head, middle, rest]);
    // Either half proves that the property is this record's, even if the other half is corrupt.
    match (stored[..CRC_AT] == expected[..CRC_AT], stored[CRC_AT..] == expected[CRC_AT..]) {
        (true, true) => Checksum::Valid,
        (false, false) => Checksum::Absent,
        _ => Checksum::Mismatch,
    }
}

/// Returns stored properties without a leading checksum, which no copy of the message may inherit.
#[inline]
pub(super) fn strip(properties: &[u8]) -> &[u8] {
    let is_checksum = |stored: &[u8; CHECKSUM_LEN]| {
        // RocketMQ 5's property of the same name has ten digits.
        stored.starts_with(NAME)
            && stored[NAME.len() + 10] != VALUE_END
            && stored.ends_with(&[VALUE_END])
    };
    match properties.split_first_chunk() {
        Some((stored, rest)) if is_checksum(stored) => rest,
        _ => properties,
    }
}

/// Returns the CRC-32 of the concatenated `parts`.
#[inline]
pub(super) fn crc(parts: &[&[u8]]) -> u32 {
    // Cloning skips the detection of CPU features.
    static HASHER: LazyLock<Hasher> = LazyLock::new(Hasher::new);
    let mut hasher = HASHER.clone();
    parts.iter().for_each(|part| hasher.update(part));
    hasher.finalize()
}

/// Returns the lowercase hexadecimal digits of `number`. It converts all eight at once, because this
/// runs under the append lock.
#[inline]
fn hex(number: u32) -> [u8; 8] {
    const EACH_BYTE: u64 = u64::MAX / 0xff;
    let mut digits = u64::from(number);
    digits = (digits | digits << 16) & 0x0000_ffff_0000_ffff;
    digits = (digits | digits << 8) & 0x00ff_00ff_00ff_00ff;
    digits = (digits | digits << 4) & (0x0f * EACH_BYTE);
    let letters = (digits + 6 * EACH_BYTE) >> 4 & EACH_BYTE;
    (digits + u64::from(b'0') * EACH_BYTE + u64::from(b'a' - b'9' - 1) * letters).to_be_bytes()
}
