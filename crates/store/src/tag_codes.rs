//! Decides when a read verifies the tags code of a queue entry that its filter rejects.
//!
//! Entries have no checksum, and reading every rejected record would defeat the filter. Corruption
//! almost always produces a code that no message of the topic has, so each code is verified once.

use std::sync::atomic::AtomicI64;
use std::sync::atomic::Ordering::Relaxed;

const SLOTS: usize = 4_093;

/// The codes that a record has confirmed. A new code replaces the earlier code in its slot.
pub(crate) struct TagCodes(Box<[AtomicI64]>);

impl Default for TagCodes {
    fn default() -> Self {
        Self((0..SLOTS).map(|_| AtomicI64::new(i64::MIN)).collect())
    }
}

impl TagCodes {
    pub(crate) fn is_confirmed(&self, topic_hash: i32, code: i64) -> bool {
        self.slot(topic_hash, code).load(Relaxed) == code
    }

    pub(crate) fn confirm(&self, topic_hash: i32, code: i64) {
        self.slot(topic_hash, code).store(code, Relaxed);
    }

    fn slot(&self, topic_hash: i32, code: i64) -> &AtomicI64 {
        &self.0[(topic_hash ^ code as i32) as u32 as usize % SLOTS]
    }
}
