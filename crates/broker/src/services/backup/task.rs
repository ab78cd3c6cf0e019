//! The leader's backup task, which records the store id and then uploads and deletes objects.

use std::time::Duration;

use runtime::sync::race;
use state::Change;
use tier::StoreId;

use super::cleanup;
use super::policy::{BACKOFF, BACKOFF_MAX, new_store_id};
use super::upload::Uploader;
use crate::log::StateLog;
use crate::log::snapshot::Snapshots;
use crate::log::tier::Tier;

/// Maintains the backup of a leader that has applied its log, until its role ends.
pub(crate) async fn run(log: &StateLog, snapshots: &Snapshots) {
    let Some(tier) = log.tier.as_deref() else { return };
    let working = async {
        let mut retry = Retry::new(log, tier);
        let store = loop {
            match start(log, tier).await {
                Ok(store) => break store,
                Err(cause) => retry.failed(cause).await,
            }
        };
        let Some(mut uploader) = Uploader::new(snapshots, tier, store) else { return };
        let uploading = async {
            loop {
                match uploader.catch_up().await {
                    Ok(()) => {
                        retry.succeeded();
                        uploader.wait().await;
                    }
                    Err(cause) => retry.failed(cause).await,
                }
            }
        };
        race(uploading, cleanup::keep_deleting(log, tier)).await;
    };
    race(log.draining.stopped(), Box::pin(working)).await;
}

/// Makes the epoch durable and returns the store id, which the first leader chooses.
async fn start(log: &StateLog, tier: &Tier) -> Result<StoreId, String> {
    log.save_tier_epoch(tier).await?;
    // The record of an earlier attempt may still be committed.
    log.wait(log.last()).await.map_err(|refusal| refusal.remark)?;
    let known = log.store_id();
    if let Some(store) = known.filter(|_| log.state().tier.url == tier.config.url) {
        return Ok(store);
    }
    if !log.state().tier.segments.is_empty() {
        let url = log.state().tier.url.clone();
        return Err(format!("tierUrl must be {url}, where the tiered messages are stored"));
    }
    let store = known.unwrap_or_else(|| new_store_id(&log.rng, &log.clock));
    let url = tier.config.url.clone();
    let change = Change::TierStart { store_id: store.0, url, takes_over: false };
    let submitted = log.submit(vec![change]).await;
    submitted.map_err(|refusal| format!("failed to record the store id: {}", refusal.remark))?;
    tracing::info!(%store, url = tier.config.url, "started the backup");
    Ok(store)
}

/// Reports the failures of the uploader, and backs off after each.
struct Retry<'a> {
    log: &'a StateLog,
    tier: &'a Tier,
    backoff: Duration,
}

impl<'a> Retry<'a> {
    fn new(log: &'a StateLog, tier: &'a Tier) -> Self {
        Self { log, tier, backoff: BACKOFF }
    }

    async fn failed(&mut self, cause: String) {
        if self.tier.status.lock().backup_error.as_ref() != Some(&cause) {
            tracing::warn!(cause, "failed to back up the log; retrying");
        }
        self.tier.status.lock().backup_error = Some(cause);
        self.log.clock.sleep(self.backoff).await;
        self.backoff = BACKOFF_MAX.min(self.backoff * 2);
    }

    fn succeeded(&mut self) {
        if self.tier.status.lock().backup_error.take().is_some() {
            tracing::info!("the backup has resumed");
        }
        self.backoff = BACKOFF;
    }
}
