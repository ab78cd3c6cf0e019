//! The leader's backup task, which reconciles with the bucket and then uploads and deletes objects.

use std::time::Duration;

use runtime::Monotonic;
use runtime::sync::race;

use super::policy::{BACKOFF, BACKOFF_MAX, list_interval};
use super::reconcile::Reconciler;
use super::upload::Uploader;
use super::{cleanup, histories};
use crate::commit::StateLog;
use crate::log::tier::Tier;
use crate::snapshot::Snapshots;

/// Maintains the backup of a leader that has applied its log, until its role ends.
pub(crate) async fn run(log: &StateLog, snapshots: &Snapshots) {
    let Some(tier) = log.tier.as_deref() else { return };
    let Some(reconciler) = Reconciler::new(log, tier) else { return };
    let next_listing = Monotonic::default();
    let mut backup = Backup { snapshots, tier, reconciler, uploader: None, next_listing };
    let uploading = async {
        let mut retry = Retry::new(log, tier);
        loop {
            match backup.catch_up().await {
                Ok(()) => {
                    retry.succeeded();
                    backup.wait().await;
                }
                Err(_) if log.is_tier_epoch_outdated() => {}
                Err(cause) => retry.failed(cause).await,
            }
        }
    };
    let working = race(Box::pin(uploading), Box::pin(cleanup::keep_deleting(log, tier)));
    race(log.draining.stopped(), working).await;
}

struct Backup<'a> {
    snapshots: &'a Snapshots,
    tier: &'a Tier,
    reconciler: Reconciler<'a>,
    /// `None` until the bucket has been compared with the log.
    uploader: Option<Uploader<'a>>,
    next_listing: Monotonic,
}

impl Backup<'_> {
    /// Reconciles with the bucket if that is due, and then uploads the log.
    async fn catch_up(&mut self) -> Result<(), String> {
        let now = self.snapshots.clock.monotonic();
        if self.snapshots.is_tier_epoch_outdated() {
            self.snapshots.renew_tier_epoch(self.tier).await.map_err(|error| error.to_string())?;
            self.reconciler.renew_writer();
            self.uploader = None;
            self.next_listing = now;
        }
        if now >= self.next_listing || self.reconciler.is_urgent() {
            let comparison =
                self.reconciler.reconcile().await.map_err(|error| error.to_string())?;
            if self.uploader.as_ref().is_none_or(|uploader| uploader.store != comparison.store) {
                self.uploader = Uploader::new(self.snapshots, self.tier, comparison.store);
            }
            if let Some(uploader) = &mut self.uploader {
                uploader.set_listing(comparison);
            }
            self.next_listing = now + list_interval(&self.tier.config);
        }
        if let Some(uploader) = self.uploader.as_mut().filter(|_| self.reconciler.may_upload()) {
            uploader.catch_up().await?;
        }
        if self.tier.status.lock().other_histories.is_none() {
            histories::refresh(self.snapshots, self.tier)
                .await
                .map_err(|error| error.to_string())?;
        }
        Ok(())
    }

    async fn wait(&mut self) {
        if let Some(uploader) = self.uploader.as_mut().filter(|_| self.reconciler.may_upload()) {
            return uploader.wait().await;
        }
        let due = self.snapshots.clock.sleep_until(self.next_listing);
        race(self.tier.wake_backup.notified(), due).await;
    }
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
