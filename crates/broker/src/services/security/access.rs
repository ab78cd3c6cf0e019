//! Loads, reloads and edits the ACL files.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use acl::{AclError, AclFile, AclFiles, Authorizer, EditError, Enforcement, GeneratedFile};
use bytes::Bytes;
use cluster_auth::ClusterSecret;
use runtime::sync::{Mutex, Stop, Watermark};
use runtime::{Clock, Disk, EntryKind, Monotonic};
use state::Override;
use tokio::sync::Notify;

use crate::base::{BrokerConfig, StartError};
use crate::services::security::recipients::Recipients;

/// The reason why a broker is unavailable until [`Access::confirmed`] is signalled.
pub(crate) const UNCONFIRMED: &str = "this replica has not caught up with a leader since it started, so its accounts may be outdated";

/// A new version of an ACL file is attributed to another broker if it is at most this old.
const SHARED_WRITE_AGE_MS_MAX: u64 = 3_000;

/// The time for which a file must stay empty before it applies. An editor that saves in place
/// truncates the file first.
const EMPTY_TIME_MIN: Duration = Duration::from_millis(500);

/// The current accounts and the path of the main ACL file.
pub(crate) struct Access {
    clock: Clock,
    disk: Disk,
    path: String,
    cluster: String,
    enforcement: Enforcement,
    monitor_keys: Vec<String>,
    current: Mutex<LoadedAcl>,
    /// The last contents that were read and valid, with their parsed form.
    parsed: Mutex<Option<(AclSources, AclFiles)>>,
    /// Serializes edits and reloads.
    changing: tokio::sync::Mutex<()>,
    /// The accounts of the connections to which the broker sends messages unrequested.
    pub(crate) recipients: Recipients,
    /// Notified when the contents of the files have changed.
    pub(crate) reloaded: Notify,
    /// Raised after each change of [`Access::acl`].
    pub(crate) version: Watermark,
    /// Signalled once the accounts are known to be current. Until then, they may include revoked keys.
    pub(crate) confirmed: Stop,
}

/// The contents of the ACL files, by path.
type AclSources = BTreeMap<String, Bytes>;

struct LoadedAcl {
    acl: Arc<Authorizer>,
    /// The last valid contents of the files.
    files: Arc<AclFiles>,
    /// The replicated values that apply instead of those in `files`.
    enforced: Vec<Override>,
    /// True if a generated file has been reloaded, and `acl` waits for the next [`Access::enforce`].
    /// Otherwise its revoked keys would be valid in the meantime.
    is_unpublished: bool,
    /// See [`Access::take_shared_write`].
    has_shared_write: bool,
    /// The file contents at the last read. They are kept even if they failed to parse, so that each
    /// error is logged only once.
    texts: Option<AclSources>,
    /// The time of the first consecutive read that has found a file truncated.
    truncated_at: Option<Monotonic>,
}

impl LoadedAcl {
    /// Returns true if a file in `texts` has only just lost its contents.
    fn is_being_saved(&mut self, texts: &AclSources, now: Monotonic) -> bool {
        let had_contents = |path: &String| {
            let known = self.texts.as_ref().and_then(|known| known.get(path));
            known.is_some_and(|text| !text.is_empty())
        };
        let is_truncated = texts.iter().any(|(path, text)| text.is_empty() && had_contents(path));
        self.truncated_at = is_truncated.then(|| self.truncated_at.unwrap_or(now));
        self.truncated_at.is_some_and(|truncated_at| now.since(truncated_at) < EMPTY_TIME_MIN)
    }
}

/// The result of an edit that has not been written yet.
struct Prepared {
    path: String,
    file: AclFile,
    texts: AclSources,
    files: AclFiles,
    is_change: bool,
}

/// Selects the ACL file that an edit applies to.
pub(crate) enum Target<'a> {
    /// The file that contains this account, or the main file for a new account.
    Account(&'a str),
    /// The file with this path, or the main file if the path is `None`.
    File(Option<&'a str>),
}

impl Access {
    /// Loads the ACL files. A failure aborts startup, because the broker would otherwise have to
    /// deny or allow every request.
    pub(crate) async fn open(
        disk: &Disk,
        clock: Clock,
        path: &str,
        config: &BrokerConfig,
    ) -> Result<Self, StartError> {
        let (cluster, enforcement) = (config.cluster.clone(), config.enforcement.clone());
        let texts = read(disk, path).await;
        let texts = texts.map_err(StartError::disk(path))?;
        let secret = config.cluster_secret.as_ref();
        let monitor_keys = secret.map(ClusterSecret::accepted_monitor_keys).unwrap_or_default();
        let parsed = AclFiles::parse(&texts).and_then(|files| {
            let acl = Authorizer::new(&files, &cluster, enforcement.clone())?;
            Ok((acl.with_monitor_keys(&monitor_keys).into(), files.into()))
        });
        let (acl, files) = parsed.map_err(|error| StartError::Config {
            setting: "aclFile",
            value: path.to_owned(),
            cause: error.to_string(),
        })?;
        let current = LoadedAcl {
            acl,
            files,
            enforced: Vec::new(),
            is_unpublished: false,
            has_shared_write: false,
            texts: Some(texts),
            truncated_at: None,
        };
        let (path, current) = (path.to_owned(), Mutex::new(current));
        let (changing, recipients, reloaded, version) = Default::default();
        let (disk, confirmed) = (disk.clone(), Stop::new());
        Ok(Self {
            clock,
            disk,
            path,
            cluster,
            enforcement,
            monitor_keys,
            current,
            parsed: Mutex::default(),
            changing,
            recipients,
            reloaded,
            version,
            confirmed,
        })
    }

    /// Returns the path of the main ACL file.
    pub(crate) fn path(&self) -> &str {
        &self.path
    }

    /// Reads the ACL files from disk, and adds the replicated values that they lack.
    pub(crate) async fn files(&self) -> Result<AclFiles, EditError> {
        let texts = read(&self.disk, &self.path).await.map_err(refused)?;
        Ok(self.with_enforced(self.parse_once(&texts)?))
    }

    /// Parses the files, unless their contents are unchanged. One edit reads them several times.
    fn parse_once(&self, texts: &AclSources) -> Result<AclFiles, AclError> {
        if let Some((_, files)) = self.parsed.lock().as_ref().filter(|(known, _)| known == texts) {
            return Ok(files.clone());
        }
        let files = AclFiles::parse(texts)?;
        *self.parsed.lock() = Some((texts.clone(), files.clone()));
        Ok(files)
    }

    /// Returns the accounts and white lists in the last valid files, by [`Override::key`].
    pub(crate) fn objects(&self) -> BTreeMap<String, Override> {
        let (files, mut all) = (self.current.lock().files.clone(), Vec::new());
        for (path, file) in files.iter() {
            all.push(self.white_list(Some(path), file));
            all.extend(file.accounts().map(|(name, account)| Override::Account {
                access_key: name.to_owned(),
                account: Some(Box::new(account)),
            }));
        }
        all.into_iter().map(|value| (value.key(), value)).collect()
    }

    /// Returns the keys of the [objects](Access::objects) that are not in the main file.
    pub(crate) fn keys_in_other_files(&self) -> BTreeSet<String> {
        let files = self.current.lock().files.clone();
        let mut keys = BTreeSet::new();
        for (path, file) in files.iter().filter(|(path, _)| *path != self.path) {
            keys.insert(self.white_list(Some(path), file).key());
            keys.extend(file.accounts().map(|(name, _)| {
                Override::Account { access_key: name.to_owned(), account: None }.key()
            }));
        }
        keys
    }

    /// Returns the kind of the main file if it is a generated file without a detectable edit.
    pub(crate) fn generated(&self) -> Option<GeneratedFile> {
        self.generated_in(self.current.lock().texts.as_ref()?)
    }

    fn generated_in(&self, texts: &AclSources) -> Option<GeneratedFile> {
        GeneratedFile::recognise(texts.get(&self.path)?)
    }

    /// Returns true if a generated file has replaced the main file, and has not been reconciled yet.
    fn has_new_generated_file(&self, texts: &AclSources) -> bool {
        let current = self.current.lock();
        let known = current.texts.as_ref().and_then(|known| known.get(&self.path));
        (current.is_unpublished || known != texts.get(&self.path))
            && self.generated_in(texts).is_some()
    }

    /// Returns the white list of the file at `path`, or of the main file, for replication.
    pub(crate) fn white_list(&self, path: Option<&str>, file: &AclFile) -> Override {
        let files = self.current.lock().files.clone();
        // Replicas may keep their ACL files in different directories.
        let other = path.filter(|_| path != self.select(&files, Target::File(None)));
        let name = other.and_then(|path| path.strip_prefix(self.directory()));
        let addresses = file.config().global_white_addrs.join(",");
        Override::WhiteList { file: name.unwrap_or_default().to_owned(), addresses }
    }

    /// Returns the path for the `file` of an [`Override::WhiteList`], or `None` for the main file.
    pub(crate) fn resolve(&self, file: &str) -> Option<String> {
        (!file.is_empty()).then(|| format!("{}{file}", self.directory()))
    }

    /// Makes `values` apply instead of those in the files, even if the files cannot be written.
    pub(crate) async fn enforce(&self, values: Vec<Override>) {
        let _one = self.changing.lock().await;
        let is_unpublished = self.current.lock().is_unpublished;
        if is_unpublished || self.current.lock().enforced != values {
            self.current.lock().enforced = values;
            let files = self.current.lock().files.clone();
            if let Err(error) = self.publish(files) {
                tracing::error!(%error, "failed to apply the replicated accounts");
            }
        }
    }

    /// Returns true if another broker has written the files since the last call. The replicas on one
    /// machine can share their files, and a lagging replica's write is not a manual edit.
    pub(crate) fn take_shared_write(&self) -> bool {
        std::mem::take(&mut self.current.lock().has_shared_write)
    }

    /// Parses files that were just read. Only a broker gives a file a new, recent data version.
    fn parse(&self, texts: &AclSources) -> Result<AclFiles, AclError> {
        let (files, current) = (self.parse_once(texts)?, &mut *self.current.lock());
        if current.texts.as_ref() != Some(texts) {
            let now_ms = self.clock.now_ms() as i64;
            current.has_shared_write = files.iter().map(|(_, it)| it.version()).any(|version| {
                version.timestamp.abs_diff(now_ms) <= SHARED_WRITE_AGE_MS_MAX
                    && current.files.iter().all(|(_, known)| known.version() != version)
            });
        }
        Ok(files)
    }

    fn with_enforced(&self, files: AclFiles) -> AclFiles {
        let enforced = self.current.lock().enforced.clone();
        self.with_values(files, &enforced)
    }

    /// Returns `files` with these accounts and white lists. Visits each account once.
    fn with_values(&self, mut files: AclFiles, values: &[Override]) -> AclFiles {
        let mut accounts = BTreeMap::new();
        for value in values {
            match value {
                Override::Account { access_key, account } => {
                    accounts.insert(access_key.as_str(), account.as_deref());
                }
                Override::WhiteList { file, addresses } => {
                    if let Some(file) = self.file_mut(&mut files, self.resolve(file).as_deref()) {
                        file.trust(addresses);
                    }
                }
                Override::Setting { .. } => {}
            }
        }
        for path in Vec::from_iter(files.iter().map(|(path, _)| path.to_owned())) {
            files.get_mut(&path).into_iter().for_each(|file| file.update_accounts(&mut accounts));
        }
        if let Some(main) = self.file_mut(&mut files, None) {
            accounts.into_values().flatten().for_each(|account| main.add_account(account));
        }
        files
    }

    fn file_mut<'f>(&self, files: &'f mut AclFiles, path: Option<&str>) -> Option<&'f mut AclFile> {
        let path = self.select(files, Target::File(path))?.to_owned();
        files.get_mut(&path)
    }

    /// Writes the enforced `values`, with one write for each file. Returns the cause for each value
    /// that was not written, by [`Override::key`].
    pub(crate) async fn write_enforced(&self, values: &[&Override]) -> BTreeMap<String, String> {
        let files = self.current.lock().files.clone();
        let mut owners = BTreeMap::new();
        for (path, file) in files.iter().filter(|(path, _)| *path != self.path) {
            owners.extend(file.accounts().map(|(name, _)| (name, path)));
        }
        let mut keys_by_path = BTreeMap::<_, Vec<_>>::new();
        for value in values {
            let path = match value {
                Override::Account { access_key, .. } => {
                    owners.get(access_key.as_str()).map(|path| (*path).to_owned())
                }
                Override::WhiteList { file, .. } => self.resolve(file),
                Override::Setting { .. } => continue,
            };
            keys_by_path.entry(path).or_default().push(value.key());
        }
        let mut failures = BTreeMap::new();
        for (path, keys) in keys_by_path {
            // Every edit starts from the file with the enforced values.
            if let Err(error) = self.change(Target::File(path.as_deref()), |_| Ok(())).await {
                failures.extend(keys.into_iter().map(|key| (key, error.to_string())));
            }
        }
        failures
    }

    /// Makes the accounts of `files` current, and returns their number.
    fn publish(&self, files: Arc<AclFiles>) -> Result<usize, AclError> {
        let enforced = self.with_enforced(AclFiles::clone(&files));
        let acl = Authorizer::new(&enforced, &self.cluster, self.enforcement.clone())?;
        let acl = Arc::new(acl.with_monitor_keys(&self.monitor_keys));
        let count = acl.access_keys().count();
        {
            let current = &mut *self.current.lock();
            (current.acl, current.files) = (acl, files);
            current.is_unpublished = false;
        }
        self.version.raise_to(self.version.reached() + 1);
        Ok(count)
    }

    /// Returns the path of an existing file. The broker never creates one, because a new file would
    /// lack the restrictive permissions of the others.
    pub(crate) fn select<'f>(&self, files: &'f AclFiles, target: Target<'_>) -> Option<&'f str> {
        let paths = || files.iter().map(|(path, _)| path);
        let main = paths().find(|path| *path == self.path).or(paths().next());
        match target {
            Target::Account(name) => files.path_of(name).or(main),
            Target::File(None) => main,
            Target::File(Some(named)) => paths().find(|path| *path == named),
        }
    }

    /// Returns the directory of the main ACL file, with its trailing slash.
    fn directory(&self) -> &str {
        &self.path[..self.path.rfind('/').map_or(0, |at| at + 1)]
    }

    /// Edits one ACL file. The edit is durable before it takes effect. The previous version is kept
    /// as a `.bak` file, because rewriting the file drops its comments.
    pub(crate) async fn change(
        &self,
        target: Target<'_>,
        how: impl FnOnce(&mut AclFile) -> Result<(), EditError>,
    ) -> Result<(), EditError> {
        let _one = self.changing.lock().await;
        let Prepared { path, texts, files, is_change, .. } = self.prepare(target, how).await?;
        if is_change {
            self.disk.replace(&path, &texts[&path]).await.map_err(refused)?;
            tracing::info!(path, "an admin request edited the ACL file");
        }
        self.publish(Arc::new(files))?;
        if self.current.lock().texts.replace(texts.clone()) != Some(texts) {
            self.reloaded.notify_one();
        }
        Ok(())
    }

    /// Returns the file that an edit would produce, without changing the accounts. Writes the
    /// backup, so that a read-only directory is detected before the edit is replicated.
    pub(crate) async fn preview(
        &self,
        target: Target<'_>,
        how: impl FnOnce(&mut AclFile) -> Result<(), EditError>,
    ) -> Result<AclFile, EditError> {
        let _one = self.changing.lock().await;
        Ok(self.prepare(target, how).await?.file)
    }

    /// Validates an edit, and writes the backup if the edit changes the file.
    async fn prepare(
        &self,
        target: Target<'_>,
        how: impl FnOnce(&mut AclFile) -> Result<(), EditError>,
    ) -> Result<Prepared, EditError> {
        // Read from disk, because an operator may have edited a file since the last reload.
        let mut texts = read(&self.disk, &self.path).await.map_err(refused)?;
        if self.has_new_generated_file(&texts) {
            let cause = "a generated ACL file has just been copied to this broker; try again";
            return Err(EditError::Refused(cause.to_owned()));
        }
        let files = self.parse(&texts)?;
        let path = self.select(&files, target).ok_or_else(|| {
            let known = files.iter().map(|(path, _)| path).collect::<Vec<_>>().join(", ");
            EditError::Refused(format!("no such file; the ACL files are: {known}"))
        })?;
        let before = texts[path].clone();
        let original = files.iter().find(|(name, _)| *name == path).map(|(_, file)| file);
        let mut file = self.with_enforced(files.clone()).get_mut(path).cloned().unwrap_or_default();
        how(&mut file)?;
        let is_change = Some(&file) != original;
        if is_change {
            let text = file.clone().into_text(self.clock.now_ms() as i64)?;
            texts.insert(path.to_owned(), text.into());
        }
        let (path, files) = (path.to_owned(), AclFiles::parse(&texts)?);
        if is_change {
            self.disk.replace(&format!("{path}.bak"), &before).await.map_err(refused)?;
        }
        Ok(Prepared { path, file, texts, files, is_change })
    }

    /// Returns the current accounts.
    pub(crate) fn acl(&self) -> Arc<Authorizer> {
        self.current.lock().acl.clone()
    }

    /// Reloads the ACL files if they have changed. Keeps the current accounts if a file is
    /// unreadable or invalid.
    pub(crate) async fn reload(&self) {
        // Without the lock, a read that started before an edit could temporarily undo that edit.
        let _one = self.changing.lock().await;
        let texts = read(&self.disk, &self.path).await;
        if let Ok(texts) = &texts
            && self.current.lock().is_being_saved(texts, self.clock.monotonic())
        {
            return;
        }
        if texts.as_ref().ok() == self.current.lock().texts.as_ref() {
            // The file has not changed for an interval, so it is not a copy in progress.
            let main = texts.as_ref().ok().and_then(|texts| texts.get(&self.path));
            if let Some(unmarked) = main.and_then(|text| GeneratedFile::unmarked(text))
                && let Err(error) = self.disk.replace(&self.path, unmarked.as_bytes()).await
            {
                tracing::debug!(path = self.path, %error, "failed to mark the ACL file as edited");
            }
            return;
        }
        let published = match &texts {
            Ok(texts) if self.has_new_generated_file(texts) => self.parse(texts).map(|files| {
                let current = &mut *self.current.lock();
                current.files = Arc::new(files);
                current.is_unpublished = true;
                current.acl.access_keys().count()
            }),
            Ok(texts) => self.parse(texts).and_then(|files| self.publish(Arc::new(files))),
            Err(error) => Err(AclError::Yaml(error.to_string())),
        };
        self.current.lock().texts = texts.ok();
        match published {
            Ok(accounts) => {
                tracing::info!(path = self.path, accounts, "reloaded the ACL files");
                self.reloaded.notify_one();
            }
            Err(error) => {
                tracing::error!(
                    path = self.path,
                    %error,
                    "failed to reload the ACL files; keeping the current accounts"
                );
            }
        }
    }
}

/// Reads the main ACL file and the files in the `acl` directory next to it, and returns their
/// contents by path. The main file may be missing if the directory contains at least one ACL file.
///
/// # Errors
/// Returns an error if the directory or a file cannot be read.
pub async fn read(disk: &Disk, main: &str) -> io::Result<BTreeMap<String, Bytes>> {
    let (mut texts, directory) = (AclSources::new(), AclFiles::directory_beside(main));
    let entries = match disk.walk(&directory).await {
        Err(error) if error.kind() == io::ErrorKind::NotADirectory => Vec::new(),
        entries => entries?,
    };
    for entry in entries {
        if entry.kind == EntryKind::File && AclFiles::includes(&entry.name) {
            let path = format!("{directory}/{}", entry.name);
            texts.insert(path.clone(), disk.read(&path).await?);
        }
    }
    match disk.read(main).await {
        Err(error) if error.kind() == io::ErrorKind::NotFound && !texts.is_empty() => {}
        text => drop(texts.insert(main.to_owned(), text?)),
    }
    Ok(texts)
}

fn refused(error: io::Error) -> EditError {
    EditError::Refused(format!("failed to access the ACL files: {error}"))
}
