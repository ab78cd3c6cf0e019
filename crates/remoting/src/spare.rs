//! The buffers that the connections of one thread use in turn.
//!
//! With many connections, a connection's own buffers leave the CPU cache between two requests. A
//! connection therefore borrows its thread's buffers for one poll, and keeps only those that still
//! contain data. *Invariant:* a spare buffer is empty, and its capacity affects no read or write.

use std::cell::RefCell;
use std::mem::swap;

use bytes::BytesMut;
use protocol::frame::Frame;

/// A larger byte buffer is freed instead of shared, because a connection with a partial frame would
/// keep all of it.
const CAPACITY_MAX: usize = 8 << 10;

#[derive(Default)]
struct Spare {
    bytes: [BytesMut; 2],
    frames: Vec<Frame>,
}

thread_local! {
    static SPARE: RefCell<Spare> = RefCell::default();
}

/// A connection's buffers.
pub(crate) struct Buffers<'a> {
    /// The read buffer and the write buffer.
    pub(crate) bytes: [&'a mut BytesMut; 2],
    pub(crate) frames: &'a mut Vec<Frame>,
}

impl Buffers<'_> {
    /// Replaces the empty buffers with this thread's buffers.
    pub(crate) fn acquire(self) {
        SPARE.with_borrow_mut(|spare| {
            for (own, spare) in self.bytes.into_iter().zip(&mut spare.bytes) {
                if own.is_empty() {
                    *own = std::mem::take(spare);
                }
            }
            swap(self.frames, &mut spare.frames);
        });
    }

    /// Returns the empty buffers to this thread. All frames must have been served.
    pub(crate) fn release(self) {
        assert!(self.frames.is_empty(), "frames must not pass to another connection");
        SPARE.with_borrow_mut(|spare| {
            for (own, spare) in self.bytes.into_iter().zip(&mut spare.bytes) {
                if own.is_empty() {
                    let mut buffer = std::mem::take(own);
                    // Rewind to the start of the allocation, unless a slice of it is still in use.
                    let _ = buffer.try_reclaim(buffer.capacity() + 1);
                    if buffer.capacity() <= CAPACITY_MAX && !buffer.try_reclaim(CAPACITY_MAX + 1) {
                        *spare = buffer;
                    }
                }
            }
            spare.frames = std::mem::take(self.frames);
        });
    }
}

#[cfg(test)]
mod tests {
    use bytes::Buf;

    use super::*;

    #[derive(Default)]
    struct Owner(BytesMut, BytesMut, Vec<Frame>);

    impl Owner {
        fn buffers(&mut self) -> Buffers<'_> {
            Buffers { bytes: [&mut self.0, &mut self.1], frames: &mut self.2 }
        }
    }

    #[test]
    fn only_empty_buffers_pass_to_the_next_connection() {
        let (mut first, mut second) = (Owner::default(), Owner::default());
        first.0.extend_from_slice(b"partial frame");
        first.1.extend_from_slice(b"response");
        let written = first.1.as_ptr();
        first.1.advance(8);
        first.buffers().release();
        second.buffers().acquire();
        assert!(second.0.is_empty() && second.1.is_empty());
        assert_eq!((second.1.as_ptr(), first.1.capacity()), (written, 0));
        second.buffers().release();
        first.buffers().acquire();
        assert_eq!(first.0, "partial frame");
    }

    #[test]
    fn large_buffer_is_not_shared() {
        let (mut first, mut second) = (Owner::default(), Owner::default());
        first.0.extend_from_slice(&[0; 2 * CAPACITY_MAX]);
        drop(first.0.split());
        first.buffers().release();
        second.buffers().acquire();
        assert!(!first.0.try_reclaim(1) && !second.0.try_reclaim(1));
    }
}
