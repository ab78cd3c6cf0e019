//! Parses the checkpoint and determines which data it guarantees to be consistent.

use super::finding::Severity;
use crate::checkpoint::{Checkpoint, MARK_AT};
use crate::layout::u64_at;

/// How long before the checkpoint's timestamps RocketMQ starts its recovery, in ms.
const ROCKETMQ_SLACK_MS: u64 = 3_000;

/// The parsed contents of a checkpoint file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Page {
    /// RocketMQ's store times of the last flushed, queued and indexed message, in ms.
    pub(super) times: [u64; 3],
    /// hotfire's mark, if it is present and valid.
    pub(super) mark: Option<Mark>,
    /// Whether there is a mark with an invalid checksum.
    pub(super) is_void: bool,
}

/// hotfire's section of the checkpoint file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Mark {
    /// All records below this log offset are durable, and so are their queue entries.
    pub(super) durable_to: u64,
    /// All records below this log offset are durable.
    pub(super) committed_to: u64,
    /// The name of the newest IndexFile, or 0 if the mark does not cover the key index.
    pub(super) index_file: u64,
}

impl Page {
    /// Parses a checkpoint file of any length.
    pub(super) fn read(page: &[u8]) -> Self {
        let has_magic = matches!(page.get(MARK_AT..MARK_AT + 8), Some(b"hotfire1" | b"hotfire2"));
        let mark = Checkpoint::decode(page).map(|mark| Mark {
            durable_to: mark.durable_to,
            committed_to: mark.committed_to,
            index_file: if mark.index.count > 0 { mark.index.file } else { 0 },
        });
        let times = [0, 8, 16].map(|at| u64_at(page, at));
        Self { times, mark, is_void: has_magic && mark.is_none() }
    }
}

/// Distinguishes data that must be consistent from data that the next startup repairs anyway.
#[derive(Clone, Copy, Debug)]
pub(super) struct Trust {
    /// The parsed checkpoint.
    pub(super) page: Page,
    /// Whether the previous process ended without a graceful shutdown.
    pub(super) unclean: bool,
}

impl Trust {
    /// Returns true if the record at log offset `at` with this store time, and its queue entry,
    /// must be durable.
    pub(super) fn covers(&self, at: u64, store_time_ms: u64) -> bool {
        match self.page.mark {
            Some(mark) => at < mark.durable_to,
            None => !self.unclean || store_time_ms <= self.rocketmq_ms(),
        }
    }

    /// Like [`Trust::covers`], for the record alone.
    pub(super) fn covers_record(&self, at: u64, store_time_ms: u64) -> bool {
        self.covers(at, store_time_ms) || self.page.mark.is_some_and(|mark| at < mark.committed_to)
    }

    /// Returns the severity of a problem with the record at `at`.
    pub(super) fn severity(&self, at: u64, store_time_ms: u64) -> Severity {
        if self.covers(at, store_time_ms) { Severity::Error } else { Severity::Note }
    }

    /// Returns the severity of a missing index entry for the record at `at`.
    pub(super) fn index_severity(&self, at: u64, store_time_ms: u64) -> Severity {
        let checkpointed =
            self.page.mark.is_some_and(|mark| mark.index_file != 0 && at < mark.durable_to);
        match (checkpointed, self.unclean) {
            (true, _) => Severity::Error,
            (false, true) if store_time_ms > self.page.times[2] => Severity::Note,
            _ => Severity::Warning,
        }
    }

    /// Returns true if recovery rebuilds the slots and the header of the IndexFile at `path`. The
    /// slots of the newest file are written lazily, so even a checkpoint does not cover them.
    pub(super) fn rebuilds_slots(&self, path: &str) -> bool {
        let name = path.rsplit('/').next().and_then(|name| name.parse::<u64>().ok());
        let names = self.page.mark.map(|mark| mark.index_file).zip(name);
        self.unclean && names.is_some_and(|(newest, name)| name >= newest)
    }

    /// Returns the store time up to which a RocketMQ broker considers all data durable.
    fn rocketmq_ms(&self) -> u64 {
        self.page.times[0].min(self.page.times[1]).saturating_sub(ROCKETMQ_SLACK_MS)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Builds a checkpoint file whose mark consists of `magic` followed by `words`.
    fn page(magic: &[u8; 8], words: &[u64]) -> Vec<u8> {
        let mut page = vec![0; 4096];
        page[64..72].copy_from_slice(magic);
        for (index, word) in words.iter().enumerate() {
            page[72 + 8 * index..][..8].copy_from_slice(&word.to_be_bytes());
        }
        let crc_at = 72 + 8 * words.len();
        let crc = crc32fast::hash(&page[..crc_at]);
        page[crc_at..crc_at + 4].copy_from_slice(&crc.to_be_bytes());
        page
    }

    #[test]
    fn both_mark_versions_are_read_and_modification_invalidates_them() {
        let old = Page::read(&page(b"hotfire1", &[700, 3]));
        assert_eq!(old.mark, Some(Mark { durable_to: 700, committed_to: 700, index_file: 0 }));
        let mut bytes = page(b"hotfire2", &[900, 3, 20_260_101_000_000_000, 7 << 32]);
        let new = Page::read(&bytes);
        assert_eq!(
            new.mark,
            Some(Mark { durable_to: 900, committed_to: 900, index_file: 20_260_101_000_000_000 })
        );
        let rebuilding = Page::read(&page(b"hotfire2", &[900, 3, 20_260_101_000_000_000, 0]));
        assert_eq!(rebuilding.mark.map(|mark| mark.index_file), Some(0));
        bytes[3] ^= 1;
        assert!(Page::read(&bytes).is_void);
        assert_eq!(Page::read(&[]), Page::default());
        assert!(!Page::read(&[0; 4096]).is_void);
    }

    #[test]
    fn without_a_mark_trust_depends_on_clean_shutdown_and_timestamps() {
        let page = Page { times: [10_000, 9_000, 0], ..Page::default() };
        let clean = Trust { page, unclean: false };
        assert!(clean.covers(u64::MAX, u64::MAX));
        let unclean = Trust { page, unclean: true };
        assert!(unclean.covers(5, 6_000) && !unclean.covers(5, 6_001));
    }
}
