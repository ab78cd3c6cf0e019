//! Compresses message bodies in the formats that RocketMQ clients read. Performs no I/O.

use std::io::{self, Write};

use bytes::Bytes;
use message::{Compression, SysFlag};

/// The zlib compression level that RocketMQ uses.
const ZLIB_LEVEL: u32 = 5;

/// Returns the compressed body and the `sysFlag` bits that identify the algorithm, or `None` if
/// compression would not make the body smaller.
pub(crate) fn compress(body: &[u8], compression: Compression) -> Option<(Bytes, i32)> {
    let (compressed, kind) = match compression {
        Compression::Zlib => (zlib(body).ok()?, 0x300),
        Compression::Lz4 => (lz4(body).ok()?, 0x100),
        Compression::Zstd => {
            let level = ruzstd::encoding::CompressionLevel::Fastest;
            (ruzstd::encoding::compress_to_vec(body, level), 0x200)
        }
        Compression::Unknown(_) => return None,
    };
    let flag = SysFlag::COMPRESSED as i32 | kind;
    (compressed.len() < body.len()).then(|| (compressed.into(), flag))
}

fn zlib(body: &[u8]) -> io::Result<Vec<u8>> {
    let level = flate2::Compression::new(ZLIB_LEVEL);
    let mut encoder = flate2::write::ZlibEncoder::new(Vec::new(), level);
    encoder.write_all(body)?;
    encoder.finish()
}

fn lz4(body: &[u8]) -> io::Result<Vec<u8>> {
    let mut encoder = lz4_flex::frame::FrameEncoder::new(Vec::new());
    encoder.write_all(body)?;
    encoder.finish().map_err(io::Error::other)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_identify_the_compression_algorithm() {
        let body = vec![b'a'; 5000];
        for compression in [Compression::Zlib, Compression::Lz4, Compression::Zstd] {
            let (shorter, flag) = compress(&body, compression).expect("the body is compressible");
            assert!(shorter.len() < 1000, "{compression:?}: {}", shorter.len());
            assert_eq!(SysFlag(flag as u32).compression(), Some(compression));
        }
    }

    #[test]
    fn incompressible_body_is_not_compressed() {
        for compression in [Compression::Zlib, Compression::Lz4, Compression::Zstd] {
            assert_eq!(compress(b"abc", compression), None);
        }
    }
}
