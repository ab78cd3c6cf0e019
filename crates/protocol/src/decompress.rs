//! Decompresses message bodies, with a limit on the size of the result.

use std::io::{self, Read};

use bytes::Bytes;
use message::{Compression, MessageExt};
use ruzstd::decoding::{BlockDecodingStrategy, FrameDecoder};

/// The beginning of a message body, after decompression.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct BodyPrefix {
    /// The first bytes of the body.
    pub bytes: Bytes,
    /// True if `bytes` is the whole body.
    pub is_complete: bool,
}

/// Returns up to `len_max` bytes of a message's body, and decompresses them if the body is
/// compressed. The cost depends on `len_max`, and not on the size of the whole body.
///
/// # Errors
/// Returns an error if the compressed data is corrupt or its algorithm is not supported.
pub fn body_prefix(message: &MessageExt, len_max: usize) -> io::Result<BodyPrefix> {
    let stored = &message.message.body;
    let mut bytes = match message.sys_flag.compression() {
        Some(compression) => {
            let mut bytes = Vec::new();
            decode(stored, compression, len_max, &mut bytes)?;
            bytes.into()
        }
        None => stored.clone(),
    };
    let is_complete = bytes.len() <= len_max;
    bytes.truncate(len_max);
    Ok(BodyPrefix { bytes, is_complete })
}

/// Decompresses into the empty `to`. Stops soon after more than `len_max` bytes have been decoded.
pub fn decode(
    compressed: &[u8],
    compression: Compression,
    len_max: usize,
    to: &mut Vec<u8>,
) -> io::Result<()> {
    let len = len_max.saturating_add(1);
    let mut read = |from: &mut dyn Read| from.take(len as u64).read_to_end(to).map(drop);
    match compression {
        Compression::Zlib => read(&mut flate2::read::ZlibDecoder::new(compressed)),
        Compression::Lz4 => read(&mut lz4_flex::frame::FrameDecoder::new(compressed)),
        Compression::Zstd => decode_zstd(compressed, len, to),
        Compression::Unknown(kind) => {
            let what = format!("unsupported compression type {kind}");
            Err(io::Error::new(io::ErrorKind::Unsupported, what))
        }
    }
}

/// Decodes Zstandard blocks until they contain at least `len` bytes, or the frame ends.
///
/// The decoder withholds one window of output until the frame ends, and the producer chooses the
/// window size. This function therefore ends the frame itself instead of reading a stream.
fn decode_zstd(mut compressed: &[u8], len: usize, to: &mut Vec<u8>) -> io::Result<()> {
    /// An empty last block, followed by a checksum that the decoder does not verify.
    const END_OF_FRAME: &[u8] = &[1, 0, 0, 0, 0, 0, 0];
    let mut decoder = FrameDecoder::new();
    // A new decoder allocates for its output only, so the window size needs no limit.
    decoder.set_max_window_size(u64::MAX);
    decoder.init(&mut compressed).map_err(io::Error::other)?;
    let decoded = decoder.decode_blocks(compressed, BlockDecodingStrategy::UptoBytes(len));
    if !decoder.is_finished() {
        let ended = decoder.decode_blocks(END_OF_FRAME, BlockDecodingStrategy::All);
        ended.map_err(io::Error::other)?;
    }
    *to = decoder.collect().unwrap_or_default();
    decoded.map(drop).map_err(io::Error::other)
}
