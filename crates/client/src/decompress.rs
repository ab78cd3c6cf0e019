//! Decompresses message bodies. Performs no I/O.
//!
//! RocketMQ clients compress bodies of 4 KiB or more and decompress them on receipt. Brokers treat
//! bodies as opaque.

use std::io;

use bytes::Bytes;
use message::{Compression, MessageExt};
use protocol::decompress::decode;

/// The maximum decompressed body size in bytes, which guards against decompression bombs.
/// Compressed bodies are at most a few MiB.
const BODY_SIZE_MAX: usize = 256 << 20;

/// The total decompressed size, in bytes, at which the remaining messages of a pull are discarded.
/// The next pull fetches those messages again.
pub(crate) const PULL_SIZE_MAX: usize = 32 << 20;

/// The total decompressed size, in bytes, at which a pop or lookup stops decompressing.
pub(crate) const RESULT_SIZE_MAX: usize = 256 << 20;

/// Decompresses message bodies in place, up to a total of [`RESULT_SIZE_MAX`]. A body that is not
/// decompressed is left unchanged and keeps its compression flag.
pub(crate) fn decompress(messages: &mut [MessageExt]) {
    decompress_up_to(messages, RESULT_SIZE_MAX);
}

/// Decompresses message bodies in place until their total size reaches `total_max`. Returns the
/// number of messages that were processed. A body that cannot be decompressed is left unchanged and
/// keeps its compression flag.
pub(crate) fn decompress_up_to(messages: &mut [MessageExt], total_max: usize) -> usize {
    let mut total = 0;
    for (index, message) in messages.iter_mut().enumerate() {
        let Some(compression) = message.sys_flag.compression() else { continue };
        if total >= total_max {
            return index;
        }
        let mut body = Vec::new();
        let result = decode_whole(&message.message.body, compression, &mut body);
        // A failed attempt is included, because it takes as much time as a successful attempt.
        total += body.len();
        match result {
            Ok(()) => {
                body.shrink_to_fit();
                message.message.body = body.into();
                message.sys_flag = message.sys_flag.without_compression();
            }
            Err(error) => {
                let id = message.message_id();
                tracing::warn!(%id, ?compression, %error, "failed to decompress a message body");
            }
        }
    }
    messages.len()
}

/// Returns the whole body of a message, and decompresses the body if it is compressed.
pub(crate) fn whole_body(message: &MessageExt) -> io::Result<Bytes> {
    let stored = &message.message.body;
    let Some(compression) = message.sys_flag.compression() else { return Ok(stored.clone()) };
    let mut body = Vec::new();
    decode_whole(stored, compression, &mut body).map(|()| body.into())
}

fn decode_whole(compressed: &[u8], compression: Compression, to: &mut Vec<u8>) -> io::Result<()> {
    decode(compressed, compression, BODY_SIZE_MAX, to)?;
    if to.len() > BODY_SIZE_MAX {
        let what = format!("the decompressed body exceeds {BODY_SIZE_MAX} bytes");
        return Err(io::Error::other(what));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    const BODY: &[u8] = b"the same again, the same again, the same again, the same again";

    fn body(compressed: &[u8], compression: Compression) -> io::Result<Vec<u8>> {
        let mut body = Vec::new();
        decode_whole(compressed, compression, &mut body).map(|()| body)
    }

    #[test]
    fn decoding_stops_soon_after_the_requested_length() {
        let long = vec![b'x'; 1 << 20];
        for compression in [Compression::Zlib, Compression::Lz4, Compression::Zstd] {
            let (compressed, _) = crate::compress::compress(&long, compression).unwrap();
            let mut prefix = Vec::new();
            decode(&compressed, compression, 100, &mut prefix).unwrap();
            assert!((101..=128 << 10).contains(&prefix.len()), "{compression:?}");
            assert!(long.starts_with(&prefix));
        }
    }

    #[test]
    fn the_zstd_window_size_does_not_affect_the_decoded_length() {
        // A frame with a window of 1 TiB, followed by blocks that repeat `x` 128 Ki times.
        let frame =
            [&[0x28, 0xb5, 0x2f, 0xfd, 0, 0xf0][..], &[2, 0, 0x10, b'x'].repeat(100)].concat();
        let mut prefix = Vec::new();
        decode(&frame, Compression::Zstd, 100, &mut prefix).unwrap();
        assert_eq!(prefix, [b'x'; 128 << 10]);
        assert!(body(&frame[..14], Compression::Zstd).is_err(), "the frame has no last block");
    }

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
