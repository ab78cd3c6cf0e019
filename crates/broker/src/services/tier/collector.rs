//! Removes unused packs from the manifest, and deletes the objects that it does not reference.
//!
//! *Invariant:* an object is deleted only by an unfenced leader of the store that owns it, after it
//! has been unreferenced for `tierDeleteDelay`, and after the replicas and the backup have the log
//! in which it is unreferenced.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use runtime::Monotonic;
use state::{Change, State};
use tier::{SegmentKey, StoreId};

use super::deletion::{Deleter, Reason};
use super::packer::{BACKOFF, Packer};
use super::summary::objects_of;
use super::unused::Witnesses;
use crate::commit::Exemption;
use crate::log::history::upload_of;

/// The maximum number of deletions after one fencing check.
const DELETIONS_MAX: usize = 256;

/// When, and at which end of the log, an object was first found to be unreferenced.
type Found = (Monotonic, u64);

struct Collector<'a> {
    packer: &'a Packer,
    witnesses: Witnesses,
    /// The state in which the last complete search found no unused pack.
    searched: Option<Arc<State>>,
    listed_at: Option<Monotonic>,
    unreferenced: BTreeMap<String, Found>,
}

/// Collects unused objects on a leader that has applied its log. Never returns. Cancel safe.
pub(crate) async fn keep_collecting(packer: &Packer) {
    let (witnesses, unreferenced) = Default::default();
    let mut collector =
        Collector { packer, witnesses, searched: None, listed_at: None, unreferenced };
    loop {
        let (dropped, listed) = (collector.drop_unused().await, collector.list_if_due().await);
        let deleted = collector.delete_due().await;
        let interval = Duration::from_millis(packer.config().store.retention.interval_ms);
        let pause = match listed.and(dropped).and_then(|has_more| Ok(deleted? || has_more)) {
            Ok(true) => interval.min(BACKOFF.start),
            Ok(false) => interval,
            Err(cause) => {
                tracing::warn!(cause, "failed to delete unused objects; retrying");
                interval.max(BACKOFF.start)
            }
        };
        packer.clock.sleep(pause).await;
    }
}

impl Collector<'_> {
    /// Returns true if `key` is an index or a pack of this store that no leader can need.
    fn is_garbage(&self, key: &str) -> bool {
        let (packer, state) = (self.packer, self.packer.state());
        let Some((segment, pack)) = SegmentKey::parse(key) else { return false };
        let entry =
            state.tier.segments.get(&segment.base).filter(|it| upload_of(it).key == segment);
        let is_referenced =
            entry.is_some_and(|it| pack.is_none_or(|pack| !it.unused.contains(&pack)));
        // This leader may have been deposed, and does not know the records of its successor.
        let is_of_successor =
            packer.store_id() == Some(segment.store) && packer.writer_id() < Some(segment.writer);
        state.tier.may_delete(segment.store.0)
            && !is_referenced
            && !is_of_successor
            && *packer.uploading.lock() != Some(segment)
    }

    /// Starts the delay for each of `keys` that has become garbage.
    fn observe(&mut self, keys: impl Iterator<Item = String>) {
        let found = (self.packer.clock.monotonic(), self.packer.store.appended().reached());
        for key in keys {
            if self.is_garbage(&key) {
                self.unreferenced.entry(key).or_insert(found);
            }
        }
    }

    /// Commits `tierDrop` for the unused packs. Returns true if the search is incomplete.
    async fn drop_unused(&mut self) -> Result<bool, String> {
        let (packer, state) = (self.packer, Arc::clone(&self.packer.state()));
        let is_same = |old: &Arc<State>| {
            old.tier.is_same(&state.tier) && old.topics.deletions().ptr_eq(state.topics.deletions())
        };
        if self.searched.as_ref().is_some_and(is_same) {
            return Ok(false);
        }
        let (mut found, reader) = (Vec::new(), &packer.tier.reader);
        let searched = self.witnesses.find_unused(packer, reader, &state, &mut found).await;
        if !found.is_empty() {
            let changes = found.iter().map(|(segment, packs)| Change::TierDrop {
                base: segment.base,
                upload: segment.upload,
                packs: packs.clone(),
            });
            let submitted = packer.log.submit(changes.collect()).await;
            let committed = submitted.map_err(|refusal| refusal.remark)?;
            committed.accept_unreplicated(Exemption::NoClientWaits);
            runtime::sometimes!("broker: an unused pack was dropped");
            self.observe(found.iter().flat_map(|(segment, _)| objects_of(segment)));
        }
        let is_complete = searched.map_err(|error| error.to_string())?;
        self.searched = is_complete.then_some(state);
        Ok(!is_complete)
    }

    /// Lists the objects once per `tierDeleteDelay`, which finds the orphans of failed uploads.
    async fn list_if_due(&mut self) -> Result<(), String> {
        let (packer, now) = (self.packer, self.packer.clock.monotonic());
        if self.listed_at.is_some_and(|at| now.since(at) < packer.tier.config.delete_delay) {
            return Ok(());
        }
        let tier = packer.state().tier.clone();
        let Some(own) = tier.store_id else { return Ok(()) };
        let mut owned = vec![own];
        owned.extend(tier.inherited.keys().filter(|id| tier.may_delete(**id)));
        for id in owned {
            let objects = packer.tier.bucket.list(&SegmentKey::prefix(StoreId(id))).await;
            self.observe(objects.map_err(|error| error.to_string())?.into_iter().map(|it| it.key));
        }
        self.listed_at = Some(now);
        Ok(())
    }

    /// Returns true if neither a failover nor a restore can return to the log before `position`.
    fn is_settled(&self, position: u64) -> bool {
        let packer = self.packer;
        packer.machine.applied.reached() >= position
            && packer.ha.as_ref().is_none_or(|ha| ha.is_replicated(position))
            && packer.tier.status.lock().backed_up_to >= Some(position)
    }

    /// Deletes the objects whose delay has passed. Returns true if more are due.
    async fn delete_due(&mut self) -> Result<bool, String> {
        let (packer, now) = (self.packer, self.packer.clock.monotonic());
        // A `tierAdd` with an unknown outcome may have been committed since.
        let mut unreferenced = std::mem::take(&mut self.unreferenced);
        unreferenced.retain(|key, _| self.is_garbage(key));
        self.unreferenced = unreferenced;
        let is_due = |(since, position): &Found| {
            now.since(*since) >= packer.tier.config.delete_delay && self.is_settled(*position)
        };
        let due = self.unreferenced.iter().filter(|(_, found)| is_due(found));
        let due: Vec<String> = due.map(|(key, _)| key.clone()).take(DELETIONS_MAX).collect();
        if due.is_empty() {
            return Ok(false);
        }
        let deleter = Deleter::begin(packer, &packer.tier).await;
        let Some(deleter) = deleter.map_err(|error| error.to_string())? else { return Ok(false) };
        for key in &due {
            if !packer.log.is_leading() || packer.lacks_majority().is_some() {
                return Ok(false);
            }
            // The next listing finds an object again that another history still needs.
            if self.is_garbage(key)
                && deleter
                    .delete(key, Reason::Unreferenced)
                    .await
                    .map_err(|error| error.to_string())?
            {
                runtime::sometimes!("broker: an unused object was deleted");
            }
            self.unreferenced.remove(key);
        }
        Ok(due.len() == DELETIONS_MAX)
    }
}
