//! Finds the lost records whose changes to the tier's manifest remain in effect.
//!
//! A new master of a pair can have a snapshot that is ahead of its log. It keeps the uploads and
//! the dropped packs of that snapshot, although the final log lacks their records.

use serde_json::Value;

use super::{Log, Written};
use crate::disk::{DiskImage, Generation};

/// Returns the tier's manifest in the snapshot on a disk, or `Value::Null` if there is none.
pub(crate) fn tier_manifest(image: &DiskImage) -> Value {
    let part = Generation::of(image).and_then(|mut generation| generation.parts.remove("tier"));
    part.and_then(|bytes| serde_json::from_slice(&bytes).ok()).unwrap_or_default()
}

impl<'a> Log<'a> {
    /// Returns the lost records that an adoption on the final log keeps in effect, oldest first.
    pub(crate) fn adopted_tier_records(&self) -> Vec<&'a Written> {
        let is_kept = |index| self.kept.binary_search_by_key(&index, |kept| kept.index).is_ok();
        let is_replica = |node: &str| self.broker.copies.iter().any(|copy| copy.node == node);
        let mut adoptions = Vec::from_iter(self.ledger.adoptions.values());
        adoptions.retain(|it| is_replica(&it.node) && it.last.is_none_or(is_kept));
        let is_adopted = |written: &&Written| {
            let mut later = adoptions.iter().filter(|it| it.at_ms >= written.at_ms());
            !is_kept(written.index) && later.any(|it| self.is_in_manifest(written, &it.tier))
        };
        self.tree.records.iter().filter(is_adopted).collect()
    }

    fn is_in_manifest(&self, written: &Written, manifest: &Value) -> bool {
        let has_upload = |add: &Value| segment_of(manifest, add).is_some();
        let has_drop = |drop: &Value| match segment_of(manifest, drop) {
            Some(segment) => {
                let is_unused = |pack: &Value| items(&segment["unused"]).contains(&pack[0]);
                items(&drop["packs"]).iter().all(is_unused)
            }
            // The manifest has removed the segment, unless it is older than the upload.
            None => self.upload_offset(drop).is_some_and(|offset| {
                manifest["position"].as_u64().is_some_and(|position| offset < position)
            }),
        };
        written.record.changes("tierAdd").iter().any(has_upload)
            || written.record.changes("tierDrop").iter().any(has_drop)
    }

    /// Returns the log offset of the `tierAdd` record for the upload in `change`.
    fn upload_offset(&self, change: &Value) -> Option<u64> {
        let is_upload = |add: &Value| is_same_upload(add, change);
        let added = self.kept.iter().find(|it| it.record.changes("tierAdd").iter().any(is_upload));
        added.map(|written| written.record.address)
    }
}

fn segment_of<'m>(manifest: &'m Value, change: &Value) -> Option<&'m Value> {
    manifest["segments"].as_object()?.values().find(|segment| is_same_upload(segment, change))
}

fn is_same_upload(left: &Value, right: &Value) -> bool {
    left["base"] == right["base"] && left["upload"] == right["upload"]
}

fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}
