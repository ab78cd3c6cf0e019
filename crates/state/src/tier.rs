//! The store's identity in the bucket, and the manifest of its packed segments.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::Table;
use crate::hash::{self, Hashed};

/// The maximum number of segments in the manifest.
pub const TIER_SEGMENTS_MAX: usize = 200_000;

/// The replicated state of tiered storage.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
#[non_exhaustive]
pub struct Tier {
    /// The id under which this store writes objects. `None` before the tier's first record.
    pub store_id: Option<u64>,
    /// The `tierUrl` of all objects.
    pub url: String,
    /// The `CLUSTER/BROKER_NAME` part of all keys. `None` until all replicas support recording it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub directory: Option<String>,
    /// The ids of the stores from which this store was restored. The value is true if this store has
    /// taken over, and so may delete their objects.
    pub inherited: BTreeMap<u64, bool>,
    /// The log offset at which this log left each inherited store. Older versions do not keep these
    /// offsets, so the digest omits them.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub inherited_to: BTreeMap<u64, u64>,
    /// The manifest: the packed segments by their first log offset.
    pub segments: Table<u64, TierSegment>,
    /// The tier includes the records that start before this log offset.
    pub position: u64,
    /// Increases with every change on this replica, so that an outdated file is recognised.
    pub version: u64,
}

/// The index and the packs of one CommitLog segment.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
#[non_exhaustive]
pub struct TierSegment {
    /// The log offset of the segment's start.
    pub base: u64,
    /// The log offset of the segment's end.
    pub end: u64,
    /// The id of the store that wrote the objects.
    #[serde(rename = "store")]
    pub store_id: u64,
    /// The epoch number, the writer id and the attempt in the keys of the objects.
    pub upload: (u64, u64, u32),
    /// The length of the root at the start of the index.
    #[serde(rename = "root")]
    pub root_len: u32,
    /// The number of packs that were uploaded.
    pub packs: u32,
    /// The packs whose messages have all expired or been deleted.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub unused: BTreeSet<u32>,
    /// The total length of the index and the used packs.
    pub bytes: u64,
    /// The lowest and the highest store time of the packed messages, in ms.
    pub times: (u64, u64),
}

impl TierSegment {
    /// Returns the numbers of the packs that may contain unexpired messages.
    pub fn used_packs(&self) -> impl Iterator<Item = u32> {
        (0..self.packs).filter(|pack| !self.unused.contains(pack))
    }
}

impl Hashed for TierSegment {
    fn hashed(&self) -> u64 {
        hash::of_json(self)
    }
}

impl Hashed for Tier {
    fn hashed(&self) -> u64 {
        let identity = (self.store_id, &self.url, &self.inherited);
        // Without a directory, the hash equals that of older versions.
        let identity = match &self.directory {
            Some(directory) => hash::of_json(&(identity, directory)),
            None => hash::of_json(&identity),
        };
        (identity, &self.segments).hashed()
    }
}

impl Tier {
    /// Returns true if this store owns the objects under `store_id`.
    pub fn may_delete(&self, store_id: u64) -> bool {
        self.store_id == Some(store_id) || self.inherited.get(&store_id) == Some(&true)
    }

    /// Returns the total length of the objects that the manifest references.
    pub fn stored_bytes(&self) -> u64 {
        self.segments.values().map(|segment| segment.bytes).sum()
    }

    /// Returns the manifest entry of the segment that contains log offset `offset`.
    pub fn segment_at(&self, offset: u64) -> Option<&TierSegment> {
        let (_, segment) = self.segments.range(..=offset).next_back()?;
        (offset < segment.end).then_some(segment)
    }

    /// Returns true if `other` is an unchanged clone. Takes constant time.
    pub fn is_same(&self, other: &Self) -> bool {
        (self.store_id, self.position, self.version)
            == (other.store_id, other.position, other.version)
            && self.segments.hashed() == other.segments.hashed()
    }

    /// Removes everything that refers to the log after `end`.
    pub fn lower_to(&mut self, end: u64) {
        if self.position > end {
            self.segments.retain(|_, segment| segment.end <= end);
            (self.position, self.version) = (end, self.version + 1);
        }
    }

    /// Applies `change` for the record at `offset`, unless the tier includes a later record. The
    /// tier's file can be newer than the position from which the log is replayed.
    pub(crate) fn update(&mut self, offset: u64, change: impl FnOnce(&mut Self)) {
        if offset + 1 >= self.position {
            change(self);
            (self.position, self.version) = (offset + 1, self.version + 1);
        }
    }

    pub(crate) fn start(&mut self, store_id: u64, url: &str, takes_over: bool, offset: u64) {
        if let Some(previous) = self.store_id.filter(|it| *it != store_id) {
            self.inherited.values_mut().for_each(|is_owned| *is_owned &= takes_over);
            self.inherited.insert(previous, takes_over);
            self.inherited_to.insert(previous, offset);
        }
        (self.store_id, self.url) = (Some(store_id), url.to_owned());
    }

    pub(crate) fn adopt(&mut self, store_ids: &[u64]) {
        for (id, is_owned) in &mut self.inherited {
            *is_owned |= store_ids.contains(id);
        }
    }

    /// Marks packs as unused, and removes a segment that has no used pack.
    pub(crate) fn drop_packs(&mut self, base: u64, upload: (u64, u64, u32), packs: &[(u32, u64)]) {
        let known = self.segments.get(&base).filter(|it| it.upload == upload);
        let Some(mut segment) = known.cloned() else { return };
        for (pack, len) in packs {
            if segment.unused.insert(*pack) {
                segment.bytes = segment.bytes.saturating_sub(*len);
            }
        }
        if segment.used_packs().next().is_some() {
            self.segments.insert(base, segment);
        } else {
            self.segments.remove(&base);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Change, Positions, Record, State};

    fn apply(state: &mut State, offset: u64, change: &Change) {
        state.apply(&Record { change, offset, time_ms: 1, snapshot: Positions::at(0) });
    }

    fn start(store_id: u64, takes_over: bool) -> Change {
        Change::TierStart { store_id, url: "s3://b/p".into(), takes_over }
    }

    #[test]
    fn restored_store_deletes_inherited_objects_only_after_a_takeover() {
        let mut state = State::default();
        let owned = [start(1, false), start(2, true), start(3, false), start(4, true)].map(|it| {
            let offset = state.tier.position;
            apply(&mut state, offset, &it);
            (1..=4).filter(|id| state.tier.may_delete(*id)).collect::<Vec<_>>()
        });
        assert_eq!(owned, [vec![1], vec![1, 2], vec![3], vec![3, 4]]);
    }

    #[test]
    fn replay_over_a_newer_tier_changes_nothing() {
        let (base, upload) = (0, (1, 7, 0));
        let segment = TierSegment { end: 64, upload, packs: 2, bytes: 50, ..Default::default() };
        let drop = |upload, pack| Change::TierDrop { base, upload, packs: vec![(pack, 20)] };
        let changes = [
            start(1, false),
            Change::TierAdd(segment),
            drop((1, 7, 1), 1),
            start(2, true),
            drop(upload, 0),
        ];
        let mut state = State::default();
        for _ in 0..2 {
            (100..).zip(&changes).for_each(|(offset, it)| apply(&mut state, offset, it));
            assert_eq!((state.tier.stored_bytes(), state.tier.store_id), (30, Some(2)));
            assert_eq!(state.tier.inherited, [(1, true)].into());
        }
        assert_eq!([63, 64].map(|at| state.tier.segment_at(at).is_some()), [true, false]);
        apply(&mut state, 200, &drop(upload, 1));
        assert!(state.tier.segments.is_empty());
    }
}
