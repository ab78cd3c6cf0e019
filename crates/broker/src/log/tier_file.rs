//! The snapshot file of the tier's replicated state.
//!
//! The manifest can have 200,000 segments, so the file is written only when the tier has changed.
//! `snapshot.json` records the lowest version that is valid at its position.

use bytes::Bytes;
use state::Tier;

use crate::log::mark::{self, Hashes, Mark};

pub(crate) const TIER_FILE: &str = "tier.json";

/// The state of the file on disk.
#[derive(Default)]
pub(super) struct SavedTier {
    tier: Tier,
    /// 0 if the file is outdated, 1 if only its `.bak` is, and otherwise 2.
    copies: u8,
}

impl SavedTier {
    /// Describes a file that contains `tier`, and whose backup may be older.
    pub(super) fn loaded(tier: &Tier) -> Self {
        Self { tier: tier.clone(), copies: 1 }
    }

    /// Returns true if the file or its backup must be written. A store without a tier has no file.
    pub(super) fn is_outdated(&self, tier: &Tier) -> bool {
        !self.tier.is_same(tier) || self.copies < 2 && tier.version > 0
    }

    pub(super) fn record_write(&mut self, tier: &Tier) {
        let copies = if self.tier.is_same(tier) { self.copies + 1 } else { 1 };
        *self = Self { tier: tier.clone(), copies };
    }
}

pub(super) fn encode(tier: &Tier, digest: &Hashes) -> Bytes {
    mark::add_with_digest(b"{}", tier.position, tier, digest)
}

pub(super) fn decode(text: &[u8]) -> Result<Mark<Tier>, String> {
    mark::read(text)?.ok_or("it has no checksum".to_owned())
}
