//! `config/lastRun.json`, which shows whether the log may have lost visible messages while the broker
//! was down.

use std::io;

use ha::LocalFiles;
use ha::startup::{Evidence, FileState, RunRecord, StoreMode, assess};
use runtime::Disk;
use store::FlushMode;

use crate::base::BrokerConfig;

/// The file of a running broker.
pub(crate) struct LastRun {
    files: LocalFiles,
    contents: tokio::sync::Mutex<RunRecord>,
}

impl LastRun {
    /// Reads the file, and changes nothing. `is_truncated` is true if the snapshot is ahead of the log.
    pub(crate) async fn load(disk: &Disk, config: &BrokerConfig, is_truncated: bool) -> Self {
        let files = config.local_files(disk);
        let mut evidence = Evidence::default();
        evidence.last_run = files.load_last_run().await;
        evidence.boot_id = disk.boot_id();
        evidence.is_snapshot_ahead = is_truncated;
        let verdict = assess(&evidence, mode_of(config));
        let is_async = config.store.flush == FlushMode::Async;
        let mut contents = RunRecord::default();
        contents.unflushed_in_boot = is_async.then(|| disk.boot_id().unwrap_or_default());
        contents.may_lack_tail = verdict.may_lack_visible.is_some();
        if let Some(cause) = verdict.may_lack_visible {
            tracing::info!(?cause, "the log may lack messages that consumers have received");
        }
        Self { files, contents: contents.into() }
    }

    /// Returns true if the last run may have lost a tail, whether or not the store was copied since.
    pub(crate) async fn was_interrupted(disk: &Disk, config: &BrokerConfig) -> bool {
        let mut evidence = Evidence::default();
        evidence.last_run = match config.local_files(disk).load_last_run().await {
            FileState::Copied(record) => FileState::Valid(record),
            other => other,
        };
        evidence.boot_id = disk.boot_id();
        assess(&evidence, mode_of(config)).may_lack_visible.is_some()
    }

    /// Marks a store that was restored from a bucket.
    pub(crate) async fn mark_restored(disk: &Disk, config: &BrokerConfig) -> io::Result<()> {
        let mut contents = RunRecord::default();
        contents.may_lack_tail = true;
        config.local_files(disk).save_last_run(contents).await
    }

    /// Returns true if the log may have lost a tail, and has no record of that loss yet.
    pub(crate) async fn may_lack_tail(&self) -> bool {
        self.contents.lock().await.may_lack_tail
    }

    /// Writes the file before the broker serves clients.
    pub(crate) async fn record_startup(&self) {
        self.save(&*self.contents.lock().await).await;
    }

    /// Records that a former slave leads without a promotion, so its master's tail may be lost.
    pub(crate) async fn record_loss(&self) {
        let mut contents = self.contents.lock().await;
        contents.may_lack_tail = true;
        self.save(&contents).await;
    }

    /// Records that the loss is in the log, or that a leader has replaced the tail.
    pub(crate) async fn clear_loss(&self) {
        let mut contents = self.contents.lock().await;
        if std::mem::take(&mut contents.may_lack_tail) {
            self.save(&contents).await;
        }
    }

    /// Records that the whole log is flushed, and that the broker appends no more.
    pub(crate) async fn record_shutdown(&self) {
        let mut contents = self.contents.lock().await;
        if contents.unflushed_in_boot.take().is_some() {
            self.save(&contents).await;
        }
    }

    async fn save(&self, contents: &RunRecord) {
        // A full disk must not keep consumers from reading.
        if let Err(error) = self.files.save_last_run(contents.clone()).await {
            tracing::warn!(%error, "failed to write lastRun.json; the next startup may misjudge a power loss");
        }
    }
}

fn mode_of(config: &BrokerConfig) -> StoreMode {
    match (&config.peers, &config.ha_listen) {
        (Some(_), _) => StoreMode::Group,
        (None, Some(_)) => StoreMode::Pair,
        (None, None) => StoreMode::Single,
    }
}
