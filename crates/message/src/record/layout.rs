//! The record format's magic numbers, field offsets and checksum.

/// The magic number of a V1 record, which has a one-byte topic length.
pub const MAGIC_V1: u32 = 0xDAA3_20A7;
/// The magic number of a V2 record, which has a two-byte topic length (RocketMQ 5.x).
pub const MAGIC_V2: u32 = 0xDAA3_20AB;
/// The magic number of the blank record that pads the end of a file when the next record does not
/// fit.
pub const MAGIC_BLANK: u32 = 0xCBD4_3194;

/// The maximum topic length in a V1 record, in bytes.
pub const TOPIC_V1_MAX: usize = 127;
/// The size of a V1 record with IPv4 hosts, excluding its body, topic and properties.
pub const FIXED_LEN: usize = 91;
/// The byte position of the queue offset field within a record.
pub const QUEUE_OFFSET_AT: usize = 20;
/// The byte position of the physical offset field within a record.
pub const PHYSICAL_OFFSET_AT: usize = 28;
/// The byte position of the system flags within a record. The flags determine the sizes of the host
/// fields.
pub(super) const SYS_FLAG_AT: usize = 36;

/// The size of the fields before the body if both hosts are IPv4.
pub(super) const HEAD_LEN_MIN: usize = 88;
/// The size of the fields before the body if both hosts are IPv6.
pub(super) const HEAD_LEN_MAX: usize = 112;

/// Returns the checksum that a record stores for `body`: its CRC-32 with the top bit cleared,
/// because Java's `int` is signed. The checksum of an empty body is 0.
#[inline]
pub fn body_crc(body: &[u8]) -> u32 {
    super::checksum::crc(&[body]) & 0x7fff_ffff
}
