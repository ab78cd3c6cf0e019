//! gRPC's message framing: a compression flag and a big-endian length precede each message.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use h2::RecvStream;

/// The length of a message's prefix.
const PREFIX_LEN: usize = 5;

/// The reason why no message could be read.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ReadError {
    #[error("the request has {len} bytes; the limit is {max}")]
    TooLarge { len: usize, max: usize },
    #[error("the server has no memory for more requests; retry later")]
    Overloaded,
    #[error("gRPC message compression is not supported")]
    Compressed,
    #[error("the stream ended within a message")]
    Truncated,
    #[error(transparent)]
    Stream(#[from] h2::Error),
}

/// Appends a message and its prefix to `to`. Unlike a `BytesMut`, a vector needs no function call
/// for each byte of a number.
pub(crate) fn encode(message: &impl prost::Message, to: &mut Vec<u8>) {
    let len = message.encoded_len();
    to.reserve(PREFIX_LEN + len);
    to.put_u8(0);
    to.put_u32(len as u32);
    // `encode` would compute the length again.
    message.encode_raw(to);
}

/// Returns a message with its prefix.
pub(crate) fn encoded(message: &impl prost::Message) -> Bytes {
    let mut frame = Vec::new();
    encode(message, &mut frame);
    frame.into()
}

/// Splits a complete body into its messages.
pub(crate) fn split(body: Bytes) -> Result<Vec<Bytes>, ReadError> {
    let mut splitter = Splitter { chunk: body, ..Splitter::default() };
    let messages = std::iter::from_fn(|| splitter.next(usize::MAX).transpose());
    let messages = messages.collect::<Result<_, _>>()?;
    if splitter.partial.is_empty() { Ok(messages) } else { Err(ReadError::Truncated) }
}

/// Splits chunks of data into messages. Performs no I/O.
#[derive(Default)]
struct Splitter {
    /// The unread part of the latest chunk.
    chunk: Bytes,
    /// The beginning of a message that spans chunks.
    partial: BytesMut,
}

impl Splitter {
    /// Returns the next message, or `None` after consuming the whole chunk.
    fn next(&mut self, len_max: usize) -> Result<Option<Bytes>, ReadError> {
        if self.partial.is_empty()
            && let Some(len) = frame_len(&self.chunk, len_max)?
            && len <= self.chunk.len()
        {
            return Ok(Some(self.chunk.split_to(len).split_off(PREFIX_LEN)));
        }
        loop {
            let len = frame_len(&self.partial, len_max)?;
            if len == Some(self.partial.len()) {
                return Ok(Some(std::mem::take(&mut self.partial).freeze().split_off(PREFIX_LEN)));
            }
            if self.chunk.is_empty() {
                return Ok(None);
            }
            let taken = (len.unwrap_or(PREFIX_LEN) - self.partial.len()).min(self.chunk.len());
            self.partial.extend_from_slice(&self.chunk[..taken]);
            self.chunk.advance(taken);
        }
    }
}

/// Returns the length of the first message in `data` including its prefix, if the prefix is complete.
fn frame_len(data: &[u8], max: usize) -> Result<Option<usize>, ReadError> {
    let Some([flag, len @ ..]) = data.first_chunk::<PREFIX_LEN>() else { return Ok(None) };
    match u32::from_be_bytes(*len) as usize {
        _ if *flag != 0 => Err(ReadError::Compressed),
        len if len > max => Err(ReadError::TooLarge { len, max }),
        len => Ok(Some(PREFIX_LEN + len)),
    }
}

/// The treatment of a received chunk of data.
pub(crate) enum Admission {
    Accept,
    /// The chunk is accepted, but occupies the connection's flow-control window until the call ends.
    Throttle,
    Reject,
}

/// Reads the messages of one HTTP/2 stream.
pub(crate) struct MessageReader {
    pub(crate) stream: RecvStream,
    splitter: Splitter,
}

impl MessageReader {
    pub(crate) fn new(stream: RecvStream) -> Self {
        Self { stream, splitter: Splitter::default() }
    }

    /// Returns the next message, or `None` at the end of the stream. `admit` receives the length of
    /// each chunk of data. Cancel safe.
    pub(crate) async fn next(
        &mut self,
        len_max: usize,
        mut admit: impl FnMut(usize) -> Admission,
    ) -> Result<Option<Bytes>, ReadError> {
        loop {
            if let Some(message) = self.splitter.next(len_max)? {
                return Ok(Some(message));
            }
            let Some(chunk) = self.stream.data().await.transpose()? else {
                let is_complete = self.splitter.partial.is_empty();
                return if is_complete { Ok(None) } else { Err(ReadError::Truncated) };
            };
            match admit(chunk.len()) {
                Admission::Accept => self.stream.flow_control().release_capacity(chunk.len())?,
                Admission::Throttle => {}
                Admission::Reject => return Err(ReadError::Overloaded),
            }
            self.splitter.chunk = chunk;
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    fn split_chunks(
        data: &[u8],
        chunk_len: usize,
        len_max: usize,
    ) -> Result<Vec<Bytes>, ReadError> {
        let (mut splitter, mut messages) = (Splitter::default(), Vec::new());
        for chunk in data.chunks(chunk_len) {
            splitter.chunk = Bytes::copy_from_slice(chunk);
            while let Some(message) = splitter.next(len_max)? {
                messages.push(message);
            }
        }
        Ok(messages)
    }

    proptest! {
        #![proptest_config(ProptestConfig {
            rng_seed: RngSeed::Fixed(1),
            failure_persistence: None,
            ..ProptestConfig::default()
        })]

        #[test]
        fn chunk_boundaries_do_not_affect_the_messages(
            messages in prop::collection::vec(prop::collection::vec(any::<u8>(), 0..40), 0..6),
            chunk_len in 1..100_usize,
        ) {
            let frame = |it: &Vec<u8>| [&[0, 0, 0, 0, it.len() as u8], &it[..]].concat();
            let data: Vec<u8> = messages.iter().flat_map(frame).collect();
            prop_assert_eq!(split_chunks(&data, chunk_len, 40).unwrap(), messages);
        }
    }

    #[test]
    fn the_prefix_alone_is_enough_to_reject_a_message() {
        for chunk_len in [1, 5] {
            let too_large = split_chunks(&[0, 0, 0, 0, 41], chunk_len, 40);
            assert!(matches!(too_large, Err(ReadError::TooLarge { len: 41, max: 40 })));
            assert!(matches!(
                split_chunks(&[1, 0, 0, 0, 1], chunk_len, 40),
                Err(ReadError::Compressed)
            ));
        }
    }
}
