//! Writes replicated accounts and settings to this replica's ACL files and `changedSettings.json`.
//!
//! [`FILE`] lists the changes that the replica has written. Each change is therefore written once,
//! and neither a replay nor a snapshot undoes a later manual edit. A change that cannot be written
//! is logged and retried, and never delays other state records.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use state::{Latest, Override, Stamp, Table};

use crate::base::config::settings;
use crate::base::{Refusal, table_file};
use crate::log::deref_to_replica;
use crate::services::overrides::update::{self, Settings};
use crate::services::security::access::Access;
use crate::services::security::accounts;

/// The file that lists the written changes.
const FILE: &str = "appliedChanges.json";
/// The interval between attempts to write the pending changes.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);

/// Writes replicated accounts and settings to this replica's files.
pub(crate) struct Reconciler {
    pub(crate) settings: Settings,
    pub(crate) access: Option<Arc<Access>>,
    /// The lock is held while the files are written.
    pub(crate) written: Arc<tokio::sync::Mutex<WrittenOverrides>>,
}

deref_to_replica!(Reconciler.settings);

/// The changes that one replica has written to its own files. This state is not replicated.
#[derive(Default)]
pub(crate) struct WrittenOverrides {
    /// The last written change of each object.
    stamps: BTreeMap<String, Stamp>,
    /// The `stamps` on disk, or `None` until they are loaded.
    saved: Option<BTreeMap<String, Stamp>>,
    /// The last change of each object whose failure has been logged.
    reported: BTreeMap<String, Stamp>,
}

/// The result of [`Reconciler::reconcile`].
#[derive(Default)]
pub(crate) struct Outcome {
    /// The cause for each change that has not taken effect, by [`Override::key`].
    pub(crate) failures: BTreeMap<String, String>,
    /// True if a later attempt may have work to do, even without a new change.
    has_pending: bool,
}

impl Reconciler {
    /// Writes changes as they are applied, until the role ends.
    pub(crate) async fn keep_reconciling(&self) {
        loop {
            let version = self.machine.overrides_changed.reached();
            let has_pending = self.reconcile().await.has_pending;
            tokio::select! {
                biased;
                () = self.draining.stopped() => return,
                _ = self.machine.overrides_changed.wait(version + 1) => {}
                () = async { self.clock.sleep(RETRY_INTERVAL).await }, if has_pending => {}
            }
        }
    }

    /// Writes the changes that this replica has not written yet.
    pub(crate) async fn reconcile(&self) -> Outcome {
        let mut written = self.written.lock().await;
        // Read the position first, so that the changes include every record before it.
        let applied = self.machine.applied.reached();
        let latest = self.state().overrides.0.clone();
        let mut outcome = Outcome::default();
        if latest.is_empty() {
            return outcome;
        }
        let path = self.config().table_path(FILE);
        match self.load(&mut written, &path).await {
            Ok(stamps) => self.write(&latest, applied, stamps, &mut outcome).await,
            Err(cause) => {
                outcome.failures.extend(latest.keys().map(|it| (it.clone(), cause.clone())))
            }
        }
        for (key, cause) in &outcome.failures {
            let stamp = latest[key].stamp;
            if written.reported.insert(key.clone(), stamp) != Some(stamp) {
                tracing::error!(
                    key,
                    cause,
                    "failed to apply a replicated change; continuing without it"
                );
            }
        }
        self.save(&mut written, &path).await;
        let is_written = |(key, it): (&String, &Latest)| written.stamps.get(key) == Some(&it.stamp);
        outcome.has_pending =
            !latest.iter().all(is_written) || written.saved.as_ref() != Some(&written.stamps);
        outcome
    }

    /// Returns the list of written changes, and loads it on first use.
    async fn load<'w>(
        &self,
        written: &'w mut WrittenOverrides,
        path: &str,
    ) -> Result<&'w mut BTreeMap<String, Stamp>, String> {
        if written.saved.is_none() {
            let parse = |text: &[u8]| serde_json::from_slice(text);
            let loaded = table_file::load(&self.disk, path, parse).await;
            written.stamps = loaded.map_err(|error| error.to_string())?.unwrap_or_default();
            written.saved = Some(written.stamps.clone());
        }
        Ok(&mut written.stamps)
    }

    /// Saves the list of written changes if it has changed.
    async fn save(&self, written: &mut WrittenOverrides, path: &str) {
        if written.saved.as_ref().is_none_or(|saved| *saved == written.stamps) {
            return;
        }
        let text = serde_json::to_vec(&written.stamps).expect("the keys are strings");
        match table_file::replace(&self.disk, path, &text).await {
            Ok(()) => written.saved = Some(written.stamps.clone()),
            Err(error) => {
                tracing::error!(path, %error, "failed to list the applied changes; retrying")
            }
        }
    }

    /// Writes the `latest` changes that are due, and records their `stamps`. All settings share one
    /// configuration update.
    async fn write(
        &self,
        latest: &Table<String, Latest>,
        applied: u64,
        stamps: &mut BTreeMap<String, Stamp>,
        outcome: &mut Outcome,
    ) {
        let (mut batch, mut batch_stamps) = (Vec::new(), Vec::new());
        for (key, Latest { value, stamp, .. }) in latest.iter() {
            if stamps.get(key).is_some_and(|written| !stamp.replaces(*written, applied)) {
                continue;
            }
            let result = match value {
                Override::Setting { name, value } => settings::change(&self.config(), name, value)
                    .map(|_| {
                        batch.push((name.as_str(), value.as_str()));
                        batch_stamps.push((key.clone(), *stamp));
                    }),
                _ => {
                    let access = accounts::enabled(self.access.as_deref());
                    let written = async { accounts::write(access?, value).await }.await;
                    written.map(|()| _ = stamps.insert(key.clone(), *stamp)).map_err(|it| it.remark)
                }
            };
            outcome.failures.extend(result.err().map(|cause| (key.clone(), cause)));
        }
        match update::apply(&self.settings, &batch).await {
            Ok(()) => stamps.extend(batch_stamps),
            Err(Refusal { remark, .. }) => {
                outcome.failures.extend(batch_stamps.into_iter().map(|it| (it.0, remark.clone())));
            }
        }
    }
}
