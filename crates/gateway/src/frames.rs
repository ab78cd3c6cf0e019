//! Splits socket reads into frames, and buffers only an incomplete frame.

use protocol::FrameError;
use protocol::frame::frame_size;

/// The length of a frame's prefix, which has its lengths and its serialization type.
pub(crate) const PREFIX_LEN: usize = 8;

/// Data after which a connection cannot continue.
#[derive(Debug, thiserror::Error)]
pub(crate) enum InvalidFrame {
    #[error(transparent)]
    Prefix(#[from] FrameError),
    #[error("a frame has a malformed header")]
    Header,
}

/// The frame boundaries of one direction of a connection.
#[derive(Default)]
pub(crate) struct Splitter {
    partial: Vec<u8>,
}

impl Splitter {
    /// Calls `visit` for each frame that `bytes` completes.
    pub(crate) fn split(
        &mut self,
        mut bytes: &[u8],
        mut visit: impl FnMut(&[u8]) -> Result<(), InvalidFrame>,
    ) -> Result<(), InvalidFrame> {
        while !self.partial.is_empty() && !bytes.is_empty() {
            let missing = frame_size(&self.partial)?.unwrap_or(PREFIX_LEN) - self.partial.len();
            let (taken, rest) = bytes.split_at(missing.min(bytes.len()));
            self.partial.extend_from_slice(taken);
            bytes = rest;
            if frame_size(&self.partial)? == Some(self.partial.len()) {
                visit(&std::mem::take(&mut self.partial))?;
            }
        }
        while let Some((frame, rest)) =
            frame_size(bytes)?.and_then(|len| bytes.split_at_checked(len))
        {
            visit(frame)?;
            bytes = rest;
        }
        self.partial.extend_from_slice(bytes);
        Ok(())
    }

    /// Returns the number of buffered bytes.
    pub(crate) fn buffered_len(&self) -> usize {
        self.partial.len()
    }

    /// Passes the start and the full length of the incomplete frame to `accept`. If that returns
    /// true, the caller must consume the rest of the frame itself.
    pub(crate) fn offer_partial(&mut self, accept: impl FnOnce(&[u8], usize) -> bool) {
        if self.announced_len().is_some_and(|len| accept(&self.partial, len)) {
            self.partial = Vec::new();
        }
    }

    /// Returns the full length of the incomplete frame, if its prefix has arrived.
    pub(crate) fn announced_len(&self) -> Option<usize> {
        frame_size(&self.partial).ok().flatten()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_read_size_gives_the_same_frames_and_leaves_no_buffer() {
        let frames = [b"\0\0\0\x09\0\0\0\x02{}abc".to_vec(), b"\0\0\0\x04\0\0\0\0".to_vec()];
        let stream = frames.concat();
        for size in 1..=stream.len() {
            let mut splitter = Splitter::default();
            let mut found = Vec::new();
            for chunk in stream.chunks(size) {
                let result = splitter.split(chunk, |frame| {
                    found.push(frame.to_vec());
                    Ok(())
                });
                result.unwrap();
            }
            assert_eq!(found, frames, "{size}");
            assert_eq!(splitter.partial.capacity(), 0);
        }
        assert!(Splitter::default().split(b"GET / HTTP/1.1", |_| Ok(())).is_err());
    }
}
