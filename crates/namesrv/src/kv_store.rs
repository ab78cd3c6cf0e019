//! Persists the key-value configuration. Changes reach the disk before they become visible.

use std::io;
use std::sync::Arc;

use runtime::Disk;
use runtime::sync::Mutex;

use crate::kv_config::{KvConfig, KvConfigError};

/// A failure to load the key-value configuration file.
#[derive(Debug, thiserror::Error)]
pub enum KvLoadError {
    /// The file cannot be read.
    #[error("failed to read {path}: {source}")]
    Read {
        /// The path of the file.
        path: String,
        /// The I/O error.
        source: io::Error,
    },
    /// The file's contents are invalid.
    #[error("{path} is corrupt: {source}; repair it, or remove it to start without keys")]
    Content {
        /// The path of the file.
        path: String,
        /// The parse error.
        source: KvConfigError,
    },
}

/// The key-value configuration and its backing file.
pub(crate) struct KvStore {
    disk: Disk,
    path: String,
    /// Unique to the listen address, because name servers on one host can share a directory.
    temporary: String,
    current: Mutex<Arc<KvConfig>>,
    /// Serializes writes to the file.
    writing: tokio::sync::Mutex<()>,
}

impl KvStore {
    /// Loads the file, or starts empty if it does not exist.
    pub(crate) async fn open(disk: Disk, path: &str, listen: &str) -> Result<Self, KvLoadError> {
        let path = path.to_owned();
        let current = match disk.read(&path).await {
            Ok(bytes) => match KvConfig::decode(&bytes) {
                Ok(config) => config,
                Err(source) => return Err(KvLoadError::Content { path, source }),
            },
            Err(error) if error.kind() == io::ErrorKind::NotFound => KvConfig::default(),
            Err(source) => return Err(KvLoadError::Read { path, source }),
        };
        let (current, writing) = (Mutex::new(Arc::new(current)), tokio::sync::Mutex::new(()));
        let suffix = listen.replace(|it: char| !it.is_ascii_alphanumeric(), "-");
        let temporary = format!("{path}.{suffix}.tmp");
        Ok(Self { disk, path, temporary, current, writing })
    }

    /// Returns a snapshot of the current configuration.
    pub(crate) fn current(&self) -> Arc<KvConfig> {
        self.current.lock().clone()
    }

    /// Applies `change` on disk first and then in memory, so that readers never see a value that a
    /// crash could undo. If the write fails, memory is unchanged and the file contains either the
    /// old or the new version.
    pub(crate) async fn change(&self, change: impl FnOnce(&mut KvConfig)) -> io::Result<()> {
        let _writing = self.writing.lock().await;
        let mut next = KvConfig::clone(&self.current());
        change(&mut next);
        let directory = self.path.rsplit_once('/').map(|(directory, _)| directory);
        if let Some(directory) = directory {
            self.disk.create_dir(directory).await?;
        }
        self.disk.write(&self.temporary, &next.encode()).await?;
        self.disk.sync_file(&self.temporary).await?;
        self.disk.rename(&self.temporary, &self.path).await?;
        self.disk.sync_dir(directory.unwrap_or_default()).await?;
        *self.current.lock() = Arc::new(next);
        Ok(())
    }
}
