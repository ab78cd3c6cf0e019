//! The system flags of a message (RocketMQ's `sysFlag`).
//!
//! | Bits | Meaning |
//! |---|---|
//! | `0x001` | the body is compressed |
//! | `0x002` | the message has multiple tags |
//! | `0x00c` | transaction type: 0 none, 4 prepared, 8 committed, 12 rolled back |
//! | `0x010` | the born host is IPv6 |
//! | `0x020` | the store host is IPv6 |
//! | `0x040`, `0x080` | needs unwrapping, inner batch (RocketMQ 5.x) |
//! | `0x700` | compression type: 0 and 3 zlib, 1 LZ4, 2 Zstandard |

/// The bit mask for [`SysFlag::transaction`].
const TRANSACTION: u32 = 0xc;

/// The system flags of a message. Unknown bits are preserved.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct SysFlag(pub u32);

/// The transactional state of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TransactionType {
    /// The message is not transactional.
    None,
    /// A half message, which is not yet visible to consumers.
    Prepared,
    /// A committed message, which is visible to consumers.
    Commit,
    /// A rolled-back message, which is never visible to consumers.
    Rollback,
}

/// The compression algorithm of a message body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Compression {
    /// zlib. This is also the algorithm of older clients that do not set a compression type.
    Zlib,
    /// The LZ4 frame format.
    Lz4,
    /// Zstandard frames.
    Zstd,
    /// An unsupported compression type, with its number (4 to 7).
    Unknown(u32),
}

impl SysFlag {
    /// Set if the body is compressed.
    pub const COMPRESSED: u32 = 0x1;
    /// Set if the message has multiple tags.
    pub const MULTI_TAGS: u32 = 0x2;
    /// Set if the born host is IPv6, so that its field has 20 bytes instead of 8.
    pub const BORN_HOST_V6: u32 = 0x10;
    /// Set if the store host is IPv6, so that its field has 20 bytes instead of 8.
    pub const STORE_HOST_V6: u32 = 0x20;

    /// Returns true if the body is compressed.
    pub fn is_compressed(self) -> bool {
        self.0 & Self::COMPRESSED != 0
    }

    /// Returns the compression algorithm, or `None` if the body is not compressed.
    pub fn compression(self) -> Option<Compression> {
        if !self.is_compressed() {
            return None;
        }
        Some(match (self.0 >> 8) & 7 {
            0 | 3 => Compression::Zlib,
            1 => Compression::Lz4,
            2 => Compression::Zstd,
            other => Compression::Unknown(other),
        })
    }

    /// Marks the body as zlib-compressed, using the explicit type bits that current clients set.
    #[must_use]
    pub fn with_zlib(self) -> Self {
        Self(self.0 & !0x700 | 0x300 | Self::COMPRESSED)
    }

    /// Clears the compressed bit, after the body has been decompressed.
    #[must_use]
    pub fn without_compression(self) -> Self {
        Self(self.0 & !Self::COMPRESSED)
    }

    /// Returns the transactional state.
    pub fn transaction(self) -> TransactionType {
        match self.0 & TRANSACTION {
            0x4 => TransactionType::Prepared,
            0x8 => TransactionType::Commit,
            0xc => TransactionType::Rollback,
            _ => TransactionType::None,
        }
    }

    /// Replaces the transactional state.
    #[must_use]
    pub fn with_transaction(self, transaction: TransactionType) -> Self {
        let bits = match transaction {
            TransactionType::None => 0,
            TransactionType::Prepared => 0x4,
            TransactionType::Commit => 0x8,
            TransactionType::Rollback => 0xc,
        };
        Self(self.0 & !TRANSACTION | bits)
    }

    /// Returns true if the born host is an IPv6 address.
    pub fn has_born_host_v6(self) -> bool {
        self.0 & Self::BORN_HOST_V6 != 0
    }

    /// Returns true if the store host is an IPv6 address.
    pub fn has_store_host_v6(self) -> bool {
        self.0 & Self::STORE_HOST_V6 != 0
    }

    /// Sets the two IPv6 bits to match the born host and the store host.
    #[must_use]
    pub fn with_hosts(self, born_is_v6: bool, store_is_v6: bool) -> Self {
        let born = if born_is_v6 { Self::BORN_HOST_V6 } else { 0 };
        let store = if store_is_v6 { Self::STORE_HOST_V6 } else { 0 };
        Self(self.0 & !(Self::BORN_HOST_V6 | Self::STORE_HOST_V6) | born | store)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn compression_is_read_from_old_and_new_clients() {
        assert_eq!(SysFlag(0).compression(), None);
        assert_eq!(SysFlag(0x300).compression(), None);
        assert_eq!(SysFlag(1).compression(), Some(Compression::Zlib));
        assert_eq!(SysFlag(0x101).compression(), Some(Compression::Lz4));
        assert_eq!(SysFlag(0x201).compression(), Some(Compression::Zstd));
        assert_eq!(SysFlag(0x401).compression(), Some(Compression::Unknown(4)));
        assert_eq!(SysFlag(0).with_zlib(), SysFlag(769));
        assert_eq!(SysFlag(769).without_compression(), SysFlag(768));
    }

    #[test]
    fn with_transaction_changes_only_the_transaction_bits() {
        for bits in [0, 0x31, 0x8] {
            for to in [
                TransactionType::None,
                TransactionType::Prepared,
                TransactionType::Commit,
                TransactionType::Rollback,
            ] {
                let flag = SysFlag(bits).with_transaction(to);
                assert_eq!(flag.transaction(), to);
                assert_eq!(flag.0 & !TRANSACTION, bits & !TRANSACTION);
            }
        }
    }

    #[test]
    fn host_bits_follow_the_hosts() {
        assert_eq!(SysFlag(0x30).with_hosts(false, false), SysFlag(0));
        assert_eq!(SysFlag(1).with_hosts(true, false), SysFlag(0x11));
        assert_eq!(SysFlag(1).with_hosts(false, true), SysFlag(0x21));
    }
}
