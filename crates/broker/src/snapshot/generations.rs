//! Reads and writes the two generations in `state/`.
//!
//! *Invariant:* the parts of a generation are durable before the rename of its manifest. After a save,
//! the loss of any one file leaves a generation that the log continues.

use std::collections::BTreeSet;
use std::io;

use bytes::Bytes;
use runtime::Disk;
use runtime::sync::yield_now;
use state::{QueueTable, State, parts};
use store::checked_file::{self, Checked};
use store::state_files::{self, DIRECTORY, IMPORT_MARKER, MANIFEST, PREVIOUS_MANIFEST};

use super::SnapshotError;
use super::manifest::{GenerationId, Manifest, find_altered};
use crate::base::BrokerConfig;
use crate::log::machine::Snapshot;
use crate::log::mark::Hashes;
use crate::log::system_topics::Names;

/// The part with the commits that only this replica has. It is never transferred.
const LOCAL_PART: &str = "local";

/// A snapshot from this replica's disk.
pub(super) struct Loaded {
    pub(super) snapshot: Snapshot,
    /// The tables that differ from those from which their files were written.
    pub(super) altered: Vec<String>,
}

struct Generation {
    manifest: Manifest,
    snapshot: Snapshot,
}

/// The files in `state/`.
pub(super) struct Generations {
    disk: Disk,
    directory: String,
    /// The generation in `manifest`, unless that file is invalid or its contents are unknown.
    current: Option<Generation>,
    previous: Option<Manifest>,
    /// The highest generation so far.
    pub(super) latest: GenerationId,
    /// The files of parts that are known to be valid and durable.
    valid: BTreeSet<String>,
    /// The files to which a manifest may refer.
    referenced: BTreeSet<String>,
    /// The value of [`Manifest::imported`] for the next generation.
    pub(super) imported: Hashes,
    names: Names,
    /// The names in the loaded generation, if they differ from the configured names.
    pub(super) former_names: Option<Names>,
    /// The value of [`Manifest::retired_names`] for the next generation.
    pub(super) retired_names: BTreeSet<Names>,
}

impl Generations {
    pub(super) fn new(disk: &Disk, config: &BrokerConfig) -> Self {
        Self {
            disk: disk.clone(),
            directory: config.root_path(DIRECTORY),
            current: None,
            previous: None,
            latest: GenerationId::default(),
            valid: BTreeSet::new(),
            referenced: BTreeSet::from([IMPORT_MARKER.to_owned()]),
            imported: Hashes::new(),
            names: Names::of(config),
            former_names: None,
            retired_names: BTreeSet::new(),
        }
    }

    fn path(&self, name: &str) -> String {
        format!("{}/{name}", self.directory)
    }

    /// Returns true if an operator has chosen the exports instead of a lost snapshot.
    pub(super) async fn may_import(&self) -> bool {
        self.disk.read(&self.path(IMPORT_MARKER)).await.is_ok()
    }

    /// Returns the log offset from which a replay of the previous generation would start.
    pub(super) fn previous_position(&self) -> Option<u64> {
        self.previous.as_ref().map(|manifest| manifest.position)
    }

    /// Returns true if the current generation has the tables of `snapshot`.
    pub(super) fn contains(&self, snapshot: &Snapshot) -> bool {
        self.current.as_ref().is_some_and(|current| current.snapshot.has_tables_of(snapshot))
    }

    /// Loads the newest complete generation, for a log that starts at `log_start`. Returns `None` if
    /// there is no manifest. Changes no file.
    ///
    /// # Errors
    /// Returns the cause if neither generation is usable.
    pub(super) async fn load(&mut self, log_start: u64) -> Result<Option<Loaded>, SnapshotError> {
        let current = self.read_manifest(MANIFEST).await;
        let previous = self.read_manifest(PREVIOUS_MANIFEST).await;
        let cause = match current {
            Ok(manifest) => match self.read_parts(&manifest).await {
                Ok(mut loaded) => {
                    self.previous = previous.ok().filter(|previous| previous.leads_to(&manifest));
                    loaded.snapshot.lineage.is_saved = self.previous.is_some();
                    self.current = Some(Generation { manifest, snapshot: loaded.snapshot.clone() });
                    return Ok(Some(loaded));
                }
                Err(cause) => cause,
            },
            Err(newer @ SnapshotError::Version(_)) => return Err(newer),
            Err(SnapshotError::Missing(_))
                if matches!(previous, Err(SnapshotError::Missing(_))) =>
            {
                return Ok(None);
            }
            Err(cause) => cause,
        };
        tracing::warn!(%cause, "failed to load the snapshot; trying its previous generation");
        let fallback = match previous {
            Ok(manifest) if manifest.position < log_start => Err(SnapshotError::Outdated),
            Ok(manifest) => self.read_parts(&manifest).await,
            Err(error) => Err(error),
        };
        runtime::sometimes!("broker: the previous snapshot was loaded", fallback.is_ok());
        fallback.map(Some).map_err(|error| {
            tracing::error!(%error, "failed to load the previous generation of the snapshot");
            // A read error may be temporary, so it must not look like a loss.
            if matches!(error, SnapshotError::Io(_)) { error } else { cause }
        })
    }

    async fn read_manifest(&mut self, name: &str) -> Result<Manifest, SnapshotError> {
        let manifest: Manifest =
            valid(state_files::read_manifest(&self.disk, &self.path(name)).await, name)?;
        manifest.check_version()?;
        self.latest.number = self.latest.number.max(manifest.generation);
        self.referenced.extend(manifest.files());
        Ok(manifest)
    }

    async fn read_parts(&mut self, manifest: &Manifest) -> Result<Loaded, SnapshotError> {
        let mut state = State::default();
        let mut local_commits = QueueTable::default();
        for (name, hash) in &manifest.parts {
            let contents = self.read_part(name, hash).await?;
            if name == LOCAL_PART {
                local_commits = serde_json::from_slice(&contents)?;
                continue;
            }
            for line in contents.split(|byte| *byte == b'\n').filter(|line| !line.is_empty()) {
                let merged = parts::merge(&mut state, name, line);
                merged.map_err(|cause| SnapshotError::Part { name: name.clone(), cause })?;
            }
        }
        self.latest.id = manifest.id;
        self.imported.clone_from(&manifest.imported);
        self.former_names = manifest.names.clone().filter(|names| *names != self.names);
        self.retired_names.clone_from(&manifest.retired_names);
        self.retired_names.extend(self.former_names.clone());
        let altered = find_altered(&state, &manifest.digest);
        let snapshot = Snapshot { state: state.into(), local_commits, lineage: manifest.lineage() };
        Ok(Loaded { snapshot, altered })
    }

    /// Verifies both files of a part, so that the next save replaces a corrupt one.
    async fn read_part(&mut self, part: &str, hash: &str) -> Result<Bytes, SnapshotError> {
        let names = state_files::file_names(part, hash);
        let mut result = Err(SnapshotError::Missing(names[0].clone()));
        for name in names {
            match valid(state_files::read_part(&self.disk, &self.path(&name), hash).await, &name) {
                Ok(contents) => {
                    self.valid.insert(name);
                    result = Ok(contents);
                }
                Err(SnapshotError::Missing(_)) => {}
                Err(cause) => {
                    tracing::error!(%cause, "failed to read a file of the snapshot; check the disk");
                    result = result.or(Err(cause));
                }
            }
        }
        result
    }

    /// Makes `snapshot` the current generation, unless both generations already contain it.
    ///
    /// # Errors
    /// Returns an error that names the file. The disk then has the old or the new snapshot.
    pub(super) async fn save(&mut self, snapshot: &Snapshot) -> io::Result<()> {
        self.forget_lost_files().await?;
        let number = self.latest.number;
        let mut result = self.commit(snapshot).await;
        if result.is_ok() && !(snapshot.lineage.is_saved && self.has_fallback()) {
            result = self.commit(snapshot).await;
        }
        if result.is_ok() {
            let current = self.current.iter().map(|current| &current.manifest);
            self.referenced = current.chain(&self.previous).flat_map(Manifest::files).collect();
        }
        if (result.is_err() || self.latest.number != number)
            && let Err(error) = self.prune().await
        {
            tracing::warn!(%error, "failed to delete an obsolete snapshot file; retrying later");
        }
        result
    }

    /// Makes the next generation replace the files that were deleted while the broker ran.
    async fn forget_lost_files(&mut self) -> io::Result<()> {
        let files = self.disk.list(&self.directory).await?;
        let names = BTreeSet::from_iter(files.into_iter().map(|file| file.name));
        self.valid.retain(|name| names.contains(name));
        self.current.take_if(|_| !names.contains(MANIFEST));
        self.previous.take_if(|_| !names.contains(PREVIOUS_MANIFEST));
        if self.current.is_none() {
            self.disk.create_dir(&self.directory).await?;
        }
        Ok(())
    }

    fn has_fallback(&self) -> bool {
        let both = self.previous.as_ref().zip(self.current.as_ref());
        both.is_some_and(|(previous, current)| previous.leads_to(&current.manifest))
    }

    async fn commit(&mut self, snapshot: &Snapshot) -> io::Result<()> {
        let mut manifest = Manifest::of(snapshot);
        manifest.parts = self.write_parts(snapshot).await?;
        manifest.id = self.latest.id;
        manifest.imported.clone_from(&self.imported);
        manifest.names = Some(self.names.clone());
        manifest.retired_names.clone_from(&self.retired_names);
        if let Some(current) = &mut self.current
            && current.manifest.has_contents_of(&manifest)
            && self.previous.as_ref().is_some_and(|previous| previous.has_contents_of(&manifest))
        {
            current.snapshot = snapshot.clone();
            return Ok(());
        }
        runtime::sometimes!("broker: a snapshot was partly written");
        self.latest.number += 1;
        manifest.generation = self.latest.number;
        self.referenced.extend(manifest.files());
        let text = checked_file::encode(&manifest)?;
        let path = self.path(MANIFEST);
        self.previous = self.current.take().map(|current| current.manifest);
        let replaced = match self.previous {
            Some(_) => self.disk.replace_keeping(&path, &self.path(PREVIOUS_MANIFEST), &text).await,
            // An invalid manifest must not replace the only valid one.
            None => self.disk.replace(&path, &text).await,
        };
        replaced.map_err(named(MANIFEST))?;
        self.current = Some(Generation { manifest, snapshot: snapshot.clone() });
        Ok(())
    }

    /// Durably writes the files that the parts lack, and returns the parts' hashes.
    async fn write_parts(&mut self, snapshot: &Snapshot) -> io::Result<Hashes> {
        let is_same = self.contains(snapshot);
        let current = self.current.as_ref();
        let mut hashes = Hashes::new();
        let mut written = Vec::new();
        for part in parts::split(&snapshot.state, current.map(|current| &*current.snapshot.state)) {
            if is_same || part.is_unchanged {
                let Some(hash) = self.current_hash(&part.name) else { continue };
                if self.missing_files(&part.name, hash).is_empty() {
                    hashes.insert(part.name, hash.clone());
                    continue;
                }
            }
            let mut contents = Vec::new();
            for line in part.lines {
                contents.extend(line);
                contents.push(b'\n');
                yield_now().await;
            }
            if !contents.is_empty() {
                let hash = self.write_part(&part.name, &contents, &mut written).await?;
                hashes.insert(part.name, hash);
            }
        }
        if !snapshot.local_commits.is_empty() {
            let contents = serde_json::to_vec(&snapshot.local_commits)?;
            let hash = self.write_part(LOCAL_PART, &contents, &mut written).await?;
            hashes.insert(LOCAL_PART.to_owned(), hash);
        }
        if !written.is_empty() {
            self.disk.sync_dir(&self.directory).await?;
            self.valid.extend(written);
        }
        Ok(hashes)
    }

    fn current_hash(&self, part: &str) -> Option<&String> {
        self.current.as_ref()?.manifest.parts.get(part)
    }

    /// Returns the files that a part of the next generation lacks. A shared part needs two.
    fn missing_files(&self, part: &str, hash: &String) -> Vec<String> {
        let count = if self.current_hash(part) == Some(hash) { 2 } else { 1 };
        let names = state_files::file_names(part, hash).into_iter().take(count);
        names.filter(|name| !self.valid.contains(name)).collect()
    }

    async fn write_part(
        &self,
        part: &str,
        contents: &[u8],
        written: &mut Vec<String>,
    ) -> io::Result<String> {
        let hash = state_files::hash(contents);
        for name in self.missing_files(part, &hash) {
            // A manifest may refer to the name, so a crash must not leave a torn file there.
            let temporary = self.path(&format!("{name}.tmp"));
            self.disk.write(&temporary, contents).await.map_err(named(&name))?;
            self.disk.sync_file(&temporary).await.map_err(named(&name))?;
            self.disk.rename(&temporary, &self.path(&name)).await.map_err(named(&name))?;
            written.push(name);
        }
        Ok(hash)
    }

    /// Deletes the files of the parts to which no manifest refers. Keeps unrelated files.
    async fn prune(&mut self) -> io::Result<()> {
        self.valid.retain(|name| self.referenced.contains(name));
        for file in self.disk.list(&self.directory).await? {
            let is_own = file.name == IMPORT_MARKER || state_files::is_part(&file.name);
            if is_own && !self.referenced.contains(&file.name) {
                self.disk.remove_file(&self.path(&file.name)).await?;
            }
        }
        Ok(())
    }
}

fn valid<T>(read: io::Result<Checked<T>>, name: &str) -> Result<T, SnapshotError> {
    match read.map_err(named(name))?.into_result() {
        Ok(Some(contents)) => Ok(contents),
        Ok(None) => Err(SnapshotError::Missing(name.to_owned())),
        Err(cause) => Err(SnapshotError::Corrupt { name: name.to_owned(), cause }),
    }
}

/// Returns a function that adds a file's name to an error.
pub(super) fn named(name: &str) -> impl FnOnce(io::Error) -> io::Error {
    move |error| io::Error::new(error.kind(), format!("{name}: {error}"))
}
