//! Loads, reloads and edits the ACL files.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use acl::{Acl, AclError, AclFile, AclFiles, EditError};
use bytes::Bytes;
use runtime::sync::Mutex;
use runtime::{Clock, Disk, EntryKind};

use crate::base::StartError;
use crate::services::security::recipients::Recipients;

/// The current accounts and the path of the main ACL file.
pub(crate) struct Access {
    clock: Clock,
    disk: Disk,
    path: String,
    current: Mutex<LoadedAcl>,
    /// Serializes edits and reloads.
    changing: tokio::sync::Mutex<()>,
    /// The accounts of the connections to which the broker sends messages unrequested.
    pub(crate) recipients: Recipients,
}

/// The contents of the ACL files, by path.
type AclSources = BTreeMap<String, Bytes>;

struct LoadedAcl {
    acl: Arc<Acl>,
    /// The file contents at the last read. They are kept even if they failed to parse, so that each
    /// error is logged only once.
    texts: Option<AclSources>,
}

/// The result of an edit that has not been written yet.
struct Prepared {
    path: String,
    file: AclFile,
    texts: AclSources,
    acl: Acl,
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
    pub(crate) async fn open(disk: &Disk, clock: Clock, path: &str) -> Result<Self, StartError> {
        let texts = read(disk, path).await;
        let texts = texts.map_err(StartError::disk(path))?;
        let acl = parse(&texts).map_err(|error| StartError::Config {
            setting: "aclFile",
            value: path.to_owned(),
            cause: error.to_string(),
        })?;
        let current = LoadedAcl { acl: Arc::new(acl), texts: Some(texts) };
        let (path, current) = (path.to_owned(), Mutex::new(current));
        let (changing, recipients) = Default::default();
        Ok(Self { clock, disk: disk.clone(), path, current, changing, recipients })
    }

    /// Returns the path of the main ACL file.
    pub(crate) fn path(&self) -> &str {
        &self.path
    }

    /// Reads and parses the ACL files from disk.
    pub(crate) async fn files(&self) -> Result<AclFiles, EditError> {
        Ok(AclFiles::parse(&read(&self.disk, &self.path).await.map_err(refused)?)?)
    }

    /// Returns the directory of the main ACL file, with its trailing slash.
    pub(crate) fn directory(&self) -> &str {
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
        let Prepared { path, texts, acl, is_change, .. } = self.prepare(target, how).await?;
        if is_change {
            self.disk.replace(&path, &texts[&path]).await.map_err(refused)?;
            tracing::info!(path, "an admin request edited the ACL file");
        }
        *self.current.lock() = LoadedAcl { acl: Arc::new(acl), texts: Some(texts) };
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
        let files = AclFiles::parse(&texts)?;
        // Never create a file, because a new file would lack the restrictive permissions of the
        // others.
        let paths = || files.iter().map(|(path, _)| path);
        let main = paths().find(|path| *path == self.path).or(paths().next());
        let path = match target {
            Target::Account(name) => files.path_of(name).or(main),
            Target::File(None) => main,
            Target::File(Some(named)) => paths().find(|path| *path == named),
        };
        let path = path.ok_or_else(|| {
            let known = paths().collect::<Vec<_>>().join(", ");
            EditError::Refused(format!("no such file; the ACL files are: {known}"))
        })?;
        let before = texts[path].clone();
        let original = AclFile::parse(&before)?;
        let mut file = original.clone();
        how(&mut file)?;
        let is_change = file != original;
        if is_change {
            let (text, _) = file.clone().finish(self.clock.now_ms() as i64)?;
            texts.insert(path.to_owned(), text.into());
        }
        let acl = parse(&texts)?;
        if is_change {
            self.disk.replace(&format!("{path}.bak"), &before).await.map_err(refused)?;
        }
        Ok(Prepared { path: path.to_owned(), file, texts, acl, is_change })
    }

    /// Returns the current accounts.
    pub(crate) fn acl(&self) -> Arc<Acl> {
        self.current.lock().acl.clone()
    }

    /// Reloads the ACL files if they have changed. Keeps the current accounts if a file is
    /// unreadable or invalid.
    pub(crate) async fn reload(&self) {
        // Without the lock, a read that started before an edit could temporarily undo that edit.
        let _one = self.changing.lock().await;
        let texts = read(&self.disk, &self.path).await;
        if texts.as_ref().ok() == self.current.lock().texts.as_ref() {
            return;
        }
        let parsed = match &texts {
            Ok(texts) => parse(texts),
            Err(error) => Err(AclError::Yaml(error.to_string())),
        };
        let mut current = self.current.lock();
        current.texts = texts.ok();
        match parsed {
            Ok(acl) => {
                tracing::info!(
                    path = self.path,
                    accounts = acl.accounts.len(),
                    "reloaded the ACL files"
                );
                current.acl = Arc::new(acl);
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

fn parse(texts: &AclSources) -> Result<Acl, AclError> {
    AclFiles::parse(texts)?.acl()
}

fn refused(error: io::Error) -> EditError {
    EditError::Refused(format!("failed to access the ACL files: {error}"))
}
