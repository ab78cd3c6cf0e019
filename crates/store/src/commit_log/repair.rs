//! Damaged records are written anew from another copy of the log.
//!
//! *Invariant:* only a range that holds no sound record is written, and only with sound records that say they
//! belong there. Nobody waits for a sync: what a power loss takes of a repair is repaired again.

use std::io;
use std::ops::Range;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use message::record::{MAGIC_BLANK, View};
use tokio::sync::{mpsc, oneshot};

use super::log::CommitLog;
use super::read::check;
use crate::layout::BLANK_HEAD_LEN;
use crate::segment_set::Segment;

/// The longest range that is repaired: it is held in memory.
const REPAIR_LEN_MAX: u64 = 64 << 20;

/// A damaged range that a reader waits for. Dropped without [`Damage::repair`], it is quarantined.
#[derive(Debug)]
pub struct Damage {
    range: Range<u64>,
    segment_end: u64,
    answer: oneshot::Sender<Bytes>,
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
    reports: OnceLock<mpsc::Sender<Damage>>,
    count: AtomicU64,
}

impl CommitLog {
    /// See [`crate::Store::damages`].
    pub(crate) fn damages(&self) -> mpsc::Receiver<Damage> {
        let (reports, damages) = mpsc::channel(1);
        self.repairs.reports.get_or_init(|| reports);
        damages
    }

    /// How many ranges were repaired. A reader that fails while this changes reads again.
    pub(crate) fn repairs(&self) -> u64 {
        self.repairs.count.load(Ordering::Acquire)
    }

    /// Whether `range`, which is damaged, was written anew.
    pub(super) async fn repair(&self, segment: &Segment, range: Range<u64>) -> bool {
        let (from, to) = (range.start, range.end);
        let Some(reports) = self.repairs.reports.get() else { return false };
        let (answer, answered) = oneshot::channel();
        // If nobody listens any more, it is dropped, and that is the answer.
        let _ = reports.send(Damage { range, segment_end: segment.end(), answer }).await;
        let Ok(bytes) = answered.await else { return false };
        if let Err(error) = segment.write(from, &[&bytes]) {
            tracing::error!(from, to, %error, "a damaged range of the CommitLog cannot be written");
            return false;
        }
        runtime::sometimes!("store: damage was repaired from another copy");
        tracing::warn!(
            from,
            to,
            "damage in the CommitLog was repaired from a copy; check this disk"
        );
        self.repairs.count.fetch_add(1, Ordering::Release);
        true
    }

    /// See [`crate::Store::unchecked`].
    pub(crate) async fn unchecked(&self, range: Range<u64>) -> io::Result<Bytes> {
        let limit = self.committed.reached().min(range.start.saturating_add(REPAIR_LEN_MAX));
        let holds = |segment: &Segment| !range.is_empty() && range.end <= limit.min(segment.end());
        let segment = self.segments.find(range.start).filter(|segment| holds(segment));
        let segment = segment.ok_or(io::ErrorKind::NotFound)?;
        self.load(&segment, range.clone()).await;
        segment.slice(range)
    }
}
