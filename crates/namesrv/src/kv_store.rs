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
    current: Mutex<Arc<KvConfig>>,
    /// Serializes writes to the file.
    writing: tokio::sync::Mutex<()>,
}

impl KvStore {
    /// Loads the file, or starts empty if it does not exist.
    pub(crate) async fn open(disk: Disk, path: &str) -> Result<Self, KvLoadError> {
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
        Ok(Self { disk, path, current, writing })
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
        if let Some((directory, _)) = self.path.rsplit_once('/') {
            self.disk.create_dir(directory).await?;
        }
        self.disk.replace(&self.path, &next.encode()).await?;
        *self.current.lock() = Arc::new(next);
        Ok(())
    }
}
