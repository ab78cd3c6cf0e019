//! What a store tells those who can reach other copies of its log, and which bytes it takes from them.

use std::ops::Range;
use std::sync::OnceLock;
use std::sync::atomic::AtomicU64;

use bytes::Bytes;
use message::record::{MAGIC_BLANK, View};
use tokio::sync::{mpsc, oneshot};

use super::read::check;
use crate::layout::BLANK_HEAD_LEN;

/// A damaged range that a reader waits for. Dropped without [`Damage::repair`], it is quarantined.
#[derive(Debug)]
pub struct Damage {
    pub(super) range: Range<u64>,
    pub(super) segment_end: u64,
    pub(super) answer: oneshot::Sender<Bytes>,
}

impl Damage {
    /// Where it is in the log.
    pub fn range(&self) -> Range<u64> {
        self.range.clone()
    }

    /// Offers what another copy of the same log holds there.
    ///
    /// # Errors
    /// Itself, when those bytes are damaged, too.
    pub fn repair(self, bytes: Bytes) -> Result<(), Self> {
        if !self.is_filled_by(&bytes) {
            return Err(self);
        }
        // The reader may have given up.
        let _ = self.answer.send(bytes);
        Ok(())
    }

    fn is_filled_by(&self, mut bytes: &[u8]) -> bool {
        let mut at = self.range.start;
        if bytes.len() as u64 != self.range.end - at {
            return false;
        }
        while let Ok(view) = View::parse(bytes)
            && check(&view, at).is_ok()
        {
            at += u64::from(view.store_size);
            bytes = &bytes[view.store_size as usize..];
        }
        let left = self.segment_end - at;
        let blank = [(left as u32).to_be_bytes(), MAGIC_BLANK.to_be_bytes()];
        bytes.is_empty() || left < BLANK_HEAD_LEN || bytes.starts_with(blank.as_flattened())
    }
}

#[derive(Default)]
pub(super) struct Repairs {
    /// To whoever can reach other copies.
    pub(super) reports: OnceLock<mpsc::Sender<Damage>>,
    pub(super) count: AtomicU64,
}
