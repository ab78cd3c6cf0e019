//! The digest of a delivered body, which the SDKs compare with their own as a string.
//!
//! CRC-32 takes a twentieth of the instructions of MD5, but the SDKs format it differently. The
//! record's own CRC cannot be used, because the stored format omits its highest bit.

use md5::{Digest as _, Md5};
use protocol::Language;

use crate::proto::{Digest, DigestKind};

/// Returns the cheapest digest of `body` that the SDK of this language accepts.
pub(super) fn digest(body: &[u8], language: Language) -> Digest {
    let crc = || crc32fast::hash(body);
    let (kind, checksum) = match language.name() {
        // The Rust SDK ignores the digest.
        "JAVA" | "RUST" => (DigestKind::Crc32, format!("{:X}", crc())),
        "PYTHON" => (DigestKind::Crc32, format!("{:08X}", crc())),
        "NODE_JS" => (DigestKind::Crc32, crc().to_string()),
        // RocketMQ's proxy sends this form. The Go SDK changed its CRC format in version 5.1.3.
        _ => (DigestKind::Md5, format!("{:032X}", u128::from_be_bytes(Md5::digest(body).0))),
    };
    Digest { kind: kind.into(), checksum }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The CRC of "a" has its highest bit set. The CRC of "c" and the MD5 of "a" start with a zero.
    #[test]
    fn each_sdk_gets_its_own_format() {
        for (language, body, kind, checksum) in [
            ("JAVA", b"a", DigestKind::Crc32, "E8B7BE43"),
            ("JAVA", b"c", DigestKind::Crc32, "6B9DF6F"),
            ("PYTHON", b"c", DigestKind::Crc32, "06B9DF6F"),
            ("NODE_JS", b"a", DigestKind::Crc32, "3904355907"),
            ("GO", b"a", DigestKind::Md5, "0CC175B9C0F1B6A831C399E269772661"),
        ] {
            let found = digest(body, Language::from_name(language));
            assert_eq!((found.kind(), found.checksum.as_str()), (kind, checksum));
        }
    }
}
