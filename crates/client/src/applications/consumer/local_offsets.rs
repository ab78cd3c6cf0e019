//! Stores a broadcast consumer's offsets in a local file.
//!
//! The file has the format of RocketMQ's `offsets.json`. It is protected by a lock file, so that
//! two processes cannot overwrite each other's offsets.

use std::collections::BTreeMap;
use std::io;

use message::{MessageQueue, QueueOffset};
use protocol::body::ResetOffsetBody;
use runtime::{Disk, DiskLock};
use tokio::sync::{MappedMutexGuard, Mutex, MutexGuard};

use crate::error::ClientError;

/// The locally stored offsets of one group in one client instance.
pub(crate) struct LocalOffsets {
    disk: Disk,
    dir: String,
    open: Mutex<Option<Open>>,
}

struct Open {
    /// The current contents of the file.
    offsets: BTreeMap<MessageQueue, i64>,
    _lock: DiskLock,
}

impl LocalOffsets {
    /// Creates a store for `dir/INSTANCE/GROUP/offsets.json`. The file is opened on first use.
    pub(crate) fn new(disk: Disk, dir: &str, instance_name: &str, group: &str) -> Self {
        let name = if instance_name.is_empty() { "DEFAULT" } else { instance_name };
        let dir = format!("{dir}/{}/{}", file_name(name), file_name(group));
        Self { disk, dir, open: Mutex::new(None) }
    }

    /// Returns the saved offset of `queue`, or `None` if no offset has been saved.
    ///
    /// # Errors
    /// Returns an error if the file cannot be read or is locked by another client.
    pub(crate) async fn get(
        &self,
        queue: &MessageQueue,
    ) -> Result<Option<QueueOffset>, ClientError> {
        let open = self.open().await?;
        Ok(open.offsets.get(queue).map(|offset| QueueOffset(u64::try_from(*offset).unwrap_or(0))))
    }

    /// Saves the given offsets. They are durable when this method returns.
    ///
    /// # Errors
    /// Returns an error if the file cannot be read, locked or written.
    pub(crate) async fn save(
        &self,
        changes: Vec<(MessageQueue, QueueOffset)>,
    ) -> Result<(), ClientError> {
        let mut open = self.open().await?;
        let changes = changes.into_iter().map(|(queue, offset)| (queue, offset.0 as i64));
        let mut offsets = open.offsets.clone();
        offsets.extend(changes);
        if offsets == open.offsets {
            return Ok(());
        }
        let body = ResetOffsetBody { offset_table: offsets };
        let written = self.disk.replace(&self.path(), &body.encode()).await;
        written.map_err(|error| self.error(error))?;
        open.offsets = body.offset_table;
        Ok(())
    }

    /// Releases the file lock.
    pub(crate) async fn close(&self) {
        *self.open.lock().await = None;
    }

    async fn open(&self) -> Result<MappedMutexGuard<'_, Open>, ClientError> {
        let mut open = self.open.lock().await;
        if open.is_none() {
            *open = Some(self.read().await?);
        }
        MutexGuard::try_map(open, Option::as_mut).map_err(|_| self.error("the file is closed"))
    }

    async fn read(&self) -> Result<Open, ClientError> {
        self.disk.create_dir(&self.dir).await.map_err(|error| self.error(error))?;
        let locked = self.disk.lock(&format!("{}/lock", self.dir)).await;
        let lock = locked.map_err(|error| {
            let advice = "give each client that uses this directory a unique instance name";
            self.error(format!("{error}; {advice}"))
        })?;
        let offsets = match self.disk.read(&self.path()).await {
            Ok(bytes) => {
                let body = ResetOffsetBody::decode(&bytes).map_err(|error| {
                    self.error(format!(
                        "{error}; repair the file, or delete it to reset the offsets"
                    ))
                })?;
                body.offset_table
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => BTreeMap::new(),
            Err(error) => return Err(self.error(error)),
        };
        Ok(Open { offsets, _lock: lock })
    }

    fn path(&self) -> String {
        format!("{}/offsets.json", self.dir)
    }

    fn error(&self, reason: impl ToString) -> ClientError {
        ClientError::Offsets { path: self.path(), reason: reason.to_string() }
    }
}

/// Replaces unsafe characters, so that the name is a single path component that cannot escape its
/// directory.
fn file_name(name: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "%|_-@#".contains(c);
    name.chars().map(|c| if is_plain(c) { c } else { '_' }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_name_cannot_escape_its_directory() {
        assert_eq!(file_name("../a/b:9"), "___a_b_9");
        assert_eq!(file_name("%RETRY%g-1"), "%RETRY%g-1");
    }
}
