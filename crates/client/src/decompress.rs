//! Decompresses message bodies. Performs no I/O.
//!
//! RocketMQ clients compress bodies of 4 KiB or more and decompress them on receipt. Brokers treat
//! bodies as opaque.

use std::io::{self, Read};

use message::{Compression, MessageExt};

/// The maximum decompressed body size in bytes, which guards against decompression bombs.
/// Compressed bodies are at most a few MiB.
const BODY_SIZE_MAX: u64 = 256 << 20;

/// Decompresses message bodies in place. A body that cannot be decompressed is left unchanged and
/// keeps its compression flag.
pub(crate) fn decompress(messages: &mut [MessageExt]) {
    for message in messages {
        let Some(compression) = message.sys_flag.compression() else { continue };
        match body(&message.message.body, compression) {
            Ok(body) => {
                message.message.body = body.into();
                message.sys_flag = message.sys_flag.without_compression();
            }
            Err(error) => {
                let id = message.message_id();
                tracing::warn!(%id, ?compression, %error, "failed to decompress a message body");
            }
        }
    }
}

fn body(compressed: &[u8], compression: Compression) -> io::Result<Vec<u8>> {
    match compression {
        Compression::Zlib => read(flate2::read::ZlibDecoder::new(compressed)),
        Compression::Lz4 => read(lz4_flex::frame::FrameDecoder::new(compressed)),
        Compression::Zstd => {
            let frames = ruzstd::decoding::StreamingDecoder::new(compressed);
            read(frames.map_err(io::Error::other)?)
        }
        Compression::Unknown(kind) => {
            let what = format!("unsupported compression type {kind}");
            Err(io::Error::new(io::ErrorKind::Unsupported, what))
        }
    }
}

fn read(from: impl Read) -> io::Result<Vec<u8>> {
    let mut body = Vec::new();
    from.take(BODY_SIZE_MAX + 1).read_to_end(&mut body)?;
    if body.len() as u64 > BODY_SIZE_MAX {
        return Err(io::Error::other(format!(
            "the decompressed body exceeds {BODY_SIZE_MAX} bytes"
        )));
    }
    Ok(body)
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    const BODY: &[u8] = b"the same again, the same again, the same again, the same again";

    #[test]
    fn decompresses_every_rocketmq_algorithm() {
        let mut zlib = flate2::write::ZlibEncoder::new(Vec::new(), flate2::Compression::new(5));
        zlib.write_all(BODY).unwrap();
        let mut lz4 = lz4_flex::frame::FrameEncoder::new(Vec::new());
        lz4.write_all(BODY).unwrap();
        let zstd =
            ruzstd::encoding::compress_to_vec(BODY, ruzstd::encoding::CompressionLevel::Fastest);
        for (compressed, compression) in [
            (zlib.finish().unwrap(), Compression::Zlib),
            (lz4.finish().unwrap(), Compression::Lz4),
            (zstd, Compression::Zstd),
        ] {
            assert_ne!(compressed, BODY);
            assert_eq!(body(&compressed, compression).unwrap(), BODY, "{compression:?}");
        }
    }

    #[test]
    fn corrupt_body_or_unknown_algorithm_is_an_error() {
        for compression in
            [Compression::Zlib, Compression::Lz4, Compression::Zstd, Compression::Unknown(5)]
        {
            assert!(body(b"no such thing", compression).is_err(), "{compression:?}");
        }
    }
}
