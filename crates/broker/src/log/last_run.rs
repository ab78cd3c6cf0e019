//! `config/lastRun.json`, which shows whether the log may have lost visible messages while the broker
//! was down.

use std::io::{self, ErrorKind};

use runtime::Disk;
use serde::{Deserialize, Serialize};
use store::{FlushMode, checked_file};

use crate::base::BrokerConfig;

const FILE: &str = "lastRun.json";

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Contents {
    /// The [identity](Disk::identity) of the file, which a restored copy does not keep.
    identity: Option<String>,
    /// The ID of the boot whose page cache may contain visible but unflushed messages.
    unflushed_in_boot: Option<String>,
    /// True from the detection of a possible loss until the log has a record of that loss.
    may_lack_tail: bool,
}

/// The file of a running broker.
pub(crate) struct LastRun {
    disk: Disk,
    path: String,
    contents: tokio::sync::Mutex<Contents>,
}

impl LastRun {
    /// Reads the file, and changes nothing. `is_truncated` is true if the snapshot is ahead of the log.
    pub(crate) async fn load(disk: &Disk, config: &BrokerConfig, is_truncated: bool) -> Self {
        let path = config.table_path(FILE);
        // Earlier releases write no such file. An unreadable file rules out no loss.
        let may_lack_tail = shows_loss(disk, &path).await;
        let may_lack_tail =
            may_lack_tail.unwrap_or_else(|error| error.kind() != ErrorKind::NotFound);
        let is_async = config.store.flush == FlushMode::Async;
        let contents = Contents {
            identity: None,
            unflushed_in_boot: is_async.then(|| disk.boot_id().unwrap_or_default()),
            may_lack_tail: may_lack_tail || is_truncated,
        };
        Self { disk: disk.clone(), path, contents: contents.into() }
    }

    /// Marks a store that was restored from a bucket.
    pub(crate) async fn mark_restored(disk: &Disk, config: &BrokerConfig) -> io::Result<()> {
        let contents = Contents { may_lack_tail: true, ..Contents::default() };
        write(disk, &config.table_path(FILE), contents).await
    }

    /// Returns true if the log may have lost a tail, and has no record of that loss yet.
    pub(crate) async fn may_lack_tail(&self) -> bool {
        self.contents.lock().await.may_lack_tail
    }

    /// Writes the file before the broker serves clients.
    pub(crate) async fn record_startup(&self) {
        self.save(&*self.contents.lock().await).await;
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

    async fn save(&self, contents: &Contents) {
        // A full disk must not keep consumers from reading.
        if let Err(error) = write(&self.disk, &self.path, contents.clone()).await {
            tracing::warn!(%error, "failed to write {FILE}; the next startup may misjudge a power loss");
        }
    }
}

async fn shows_loss(disk: &Disk, path: &str) -> io::Result<bool> {
    let file = checked_file::read_identified::<Contents>(disk, path).await?;
    let file = file.into_result().map_err(io::Error::other)?.ok_or(ErrorKind::NotFound)?;
    let checked_file::Identified { contents: saved, is_copy, .. } = file;
    let has_rebooted = saved.unflushed_in_boot.is_some_and(|boot| Some(boot) != disk.boot_id());
    Ok(saved.may_lack_tail || is_copy || has_rebooted)
}

async fn write(disk: &Disk, path: &str, contents: Contents) -> io::Result<()> {
    let encode = |identity| checked_file::encode(&Contents { identity, ..contents });
    disk.replace_with_identity(path, encode).await
}
