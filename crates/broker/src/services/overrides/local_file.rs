//! A JSON table that describes this replica's own files, and that can be rebuilt if it is lost.

use std::collections::BTreeMap;

use serde::Serialize;
use serde::de::DeserializeOwned;
use store::checked_file;

use crate::base::table_file;
use crate::log::Replica;

/// A table and its copy in the store's `config` directory.
pub(super) struct LocalFile<V> {
    path: String,
    pub(super) entries: BTreeMap<String, V>,
    saved: BTreeMap<String, V>,
}

impl<V: Clone + PartialEq + Serialize + DeserializeOwned> LocalFile<V> {
    /// Loads the table. It is empty if the file is missing or unreadable.
    pub(super) async fn load(replica: &Replica, name: &str) -> Self {
        let path = replica.config().table_path(name);
        let loaded = table_file::load(&replica.disk, &path, checked_file::decode).await;
        let loaded = loaded.inspect_err(|error| {
            tracing::error!(%error, "failed to load {name}; the replicated values apply again");
        });
        let entries: BTreeMap<_, _> = loaded.ok().flatten().unwrap_or_default();
        Self { path, saved: entries.clone(), entries }
    }

    /// Saves the table durably if it has changed.
    pub(super) async fn save(&mut self, replica: &Replica) -> Result<(), String> {
        if self.saved != self.entries {
            let text = checked_file::encode_map(&self.entries).expect("the keys are strings");
            if let Err(error) = table_file::replace(&replica.disk, &self.path, &text).await {
                let cause = format!("failed to write {}: {error}", self.path);
                tracing::error!("{cause}; retrying");
                return Err(cause);
            }
            self.saved = self.entries.clone();
        }
        Ok(())
    }
}
