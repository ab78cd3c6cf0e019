//! Access control: loads and reloads the ACL files, and authorizes requests against them.

use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use acl::{Acl, AclError, AclFile, AclFiles, EditError, Permission};
use bytes::Bytes;
use message::record::View;
use message::{PhysicalOffset, message_id};
use protocol::header::{
    ConsumeMessageDirectlyRequestHeader, ConsumerSendMsgBackRequestHeader,
    EndTransactionRequestHeader, ViewMessageRequestHeader,
};
use protocol::{RemotingCommand, RequestCode, ResponseCode};
use runtime::{Clock, Disk, EntryKind};
use store::Store;

use crate::error::StartError;
use crate::response::Refusal;

/// Maximum time that an ACL check waits for the message named by a request to become visible.
const MESSAGE_WAIT_MAX: Duration = Duration::from_millis(500);

/// The current accounts and the path of the main ACL file.
pub(crate) struct Access {
    clock: Clock,
    path: String,
    current: Mutex<LoadedAcl>,
    /// Serializes edits and reloads.
    changing: tokio::sync::Mutex<()>,
}

/// The contents of the ACL files, by path.
type AclSources = BTreeMap<String, Bytes>;

struct LoadedAcl {
    acl: Arc<Acl>,
    /// The file contents at the last read. They are kept even if they failed to parse, so that each
    /// error is logged only once.
    texts: Option<AclSources>,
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
        let texts = texts.map_err(|source| StartError::Disk { path: path.to_owned(), source })?;
        let acl = parse(&texts).map_err(|error| StartError::Config {
            setting: "aclFile",
            value: path.to_owned(),
            cause: error.to_string(),
        })?;
        let current = LoadedAcl { acl: Arc::new(acl), texts: Some(texts) };
        let (path, current) = (path.to_owned(), Mutex::new(current));
        Ok(Self { clock, path, current, changing: tokio::sync::Mutex::default() })
    }

    /// Returns the path of the main ACL file.
    pub(crate) fn path(&self) -> &str {
        &self.path
    }

    /// Reads and parses the ACL files from disk.
    pub(crate) async fn files(&self, disk: &Disk) -> Result<AclFiles, EditError> {
        Ok(AclFiles::parse(&read(disk, &self.path).await.map_err(refused)?)?)
    }

    /// Edits one ACL file. The edit is durable before it takes effect. The previous version is kept
    /// as a `.bak` file, because rewriting the file drops its comments.
    pub(crate) async fn change(
        &self,
        disk: &Disk,
        target: Target<'_>,
        how: impl FnOnce(&mut AclFile) -> Result<(), EditError>,
    ) -> Result<(), EditError> {
        let _one = self.changing.lock().await;
        // Read from disk, because an operator may have edited a file since the last reload.
        let mut texts = read(disk, &self.path).await.map_err(refused)?;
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
        let mut file = AclFile::parse(&before)?;
        how(&mut file)?;
        let (text, _) = file.finish(self.clock.now_ms() as i64)?;
        texts.insert(path.to_owned(), text.into());
        let acl = parse(&texts)?;
        disk.replace(&format!("{path}.bak"), &before).await.map_err(refused)?;
        disk.replace(path, &texts[path]).await.map_err(refused)?;
        tracing::info!(path, "an admin request edited the ACL file");
        *self.current() = LoadedAcl { acl: Arc::new(acl), texts: Some(texts) };
        Ok(())
    }

    fn current(&self) -> MutexGuard<'_, LoadedAcl> {
        self.current.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the current accounts.
    pub(crate) fn acl(&self) -> Arc<Acl> {
        self.current().acl.clone()
    }

    /// Checks that `peer` is authorized to make this request.
    pub(crate) async fn check(
        &self,
        store: &Store,
        request: &RemotingCommand,
        peer: IpAddr,
        permission: Permission,
    ) -> Result<(), Refusal> {
        let acl = self.acl();
        let refuse = |denied: acl::Denied| {
            Refusal::new(ResponseCode::NO_PERMISSION, format!("[ACL] {denied}"))
        };
        acl.check_permission(request, peer, permission).map_err(refuse)?;
        let Some(offset) = named_message(request) else { return Ok(()) };
        // A follower that forwards the request sees the message slightly later than its leader.
        let _ = self
            .clock
            .timeout(MESSAGE_WAIT_MAX, store.visible().wait(offset.0.saturating_add(1)))
            .await;
        let unknown = |cause: String| Refusal::new(ResponseCode::SYSTEM_ERROR, cause);
        let record = store.message_at(offset).await.map_err(|error| unknown(error.to_string()))?;
        // Reject the request now, because a message may exist at that offset by the time it is
        // served.
        let message = record.as_deref().and_then(|record| View::parse(record).ok());
        let message = message
            .ok_or_else(|| unknown(format!("can not find message by the offset, {offset}")))?;
        acl.check_message(request, peer, &message).map_err(refuse)
    }

    /// Reloads the ACL files if they have changed. Keeps the current accounts if a file is
    /// unreadable or invalid.
    pub(crate) async fn reload(&self, disk: &Disk) {
        // Without the lock, a read that started before an edit could temporarily undo that edit.
        let _one = self.changing.lock().await;
        let texts = read(disk, &self.path).await;
        if texts.as_ref().ok() == self.current().texts.as_ref() {
            return;
        }
        let parsed = match &texts {
            Ok(texts) => parse(texts),
            Err(error) => Err(AclError::Yaml(error.to_string())),
        };
        let mut current = self.current();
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

/// Returns the physical offset of the message that the request refers to, if any.
fn named_message(request: &RemotingCommand) -> Option<PhysicalOffset> {
    let offset = match request.request_code() {
        RequestCode::VIEW_MESSAGE_BY_ID => {
            request.header::<ViewMessageRequestHeader>().ok()?.offset
        }
        RequestCode::CONSUMER_SEND_MSG_BACK => {
            request.header::<ConsumerSendMsgBackRequestHeader>().ok()?.offset
        }
        RequestCode::END_TRANSACTION => {
            request.header::<EndTransactionRequestHeader>().ok()?.commit_log_offset
        }
        RequestCode::CONSUME_MESSAGE_DIRECTLY => {
            let id = request.header::<ConsumeMessageDirectlyRequestHeader>().ok()?.msg_id?;
            return message_id::decode(&id).ok().map(|(_, offset)| offset);
        }
        _ => return None,
    };
    offset.try_into().ok().map(PhysicalOffset)
}
