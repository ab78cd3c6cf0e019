//! Who may use this broker: the accounts in force, and the files that they are read from.

use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use acl::{Acl, AclError, AclFile, AclFiles, EditError};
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
use crate::refusal::Refusal;

/// How long the check of a request waits for the message that it names to become visible.
const MESSAGE_WAIT_MAX: Duration = Duration::from_millis(500);

/// The accounts, and where they stand.
pub(crate) struct Access {
    clock: Clock,
    path: String,
    in_force: Mutex<InForce>,
    /// One change at a time.
    changing: tokio::sync::Mutex<()>,
}

/// The files of the accounts, by path.
type Texts = BTreeMap<String, Bytes>;

struct InForce {
    acl: Arc<Acl>,
    /// What the files held when they were last read; also when that was refused, so that each fault is
    /// logged once.
    texts: Option<Texts>,
}

/// Which file a change is made in.
pub(crate) enum Target<'a> {
    /// The one that has this account; the main file for a new one.
    Account(&'a str),
    /// The one with this path; the main file without a path.
    File(Option<&'a str>),
}

impl Access {
    /// Reads the accounts. Without them the broker does not start: it would serve nobody, or everybody.
    pub(crate) async fn open(disk: &Disk, clock: Clock, path: &str) -> Result<Self, StartError> {
        let texts = read(disk, path).await;
        let texts = texts.map_err(|source| StartError::Disk { path: path.to_owned(), source })?;
        let acl = parse(&texts).map_err(|error| StartError::Config {
            setting: "aclFile",
            value: path.to_owned(),
            cause: error.to_string(),
        })?;
        let in_force = InForce { acl: Arc::new(acl), texts: Some(texts) };
        let (path, in_force) = (path.to_owned(), Mutex::new(in_force));
        Ok(Self { clock, path, in_force, changing: tokio::sync::Mutex::default() })
    }

    /// The main file.
    pub(crate) fn path(&self) -> &str {
        &self.path
    }

    /// The files as they are now.
    pub(crate) async fn files(&self, disk: &Disk) -> Result<AclFiles, EditError> {
        Ok(AclFiles::parse(&read(disk, &self.path).await.map_err(refused)?)?)
    }

    /// Changes one file, in which the change is durable before it is in force. The old text is kept beside
    /// it: a change costs the comments.
    pub(crate) async fn change(
        &self,
        disk: &Disk,
        target: Target<'_>,
        how: impl FnOnce(&mut AclFile) -> Result<(), EditError>,
    ) -> Result<(), EditError> {
        let _one = self.changing.lock().await;
        // As they are on the disk: somebody may have edited one a moment ago.
        let mut texts = read(disk, &self.path).await.map_err(refused)?;
        let files = AclFiles::parse(&texts)?;
        // No file is created: a new one would not have the mode that keeps the others secret.
        let paths = || files.iter().map(|(path, _)| path);
        let main = paths().find(|path| *path == self.path).or(paths().next());
        let path = match target {
            Target::Account(name) => files.path_of(name).or(main),
            Target::File(None) => main,
            Target::File(Some(named)) => paths().find(|path| *path == named),
        };
        let path = path.ok_or_else(|| {
            let known = paths().collect::<Vec<_>>().join(", ");
            EditError::Refused(format!("no such file of accounts; there are: {known}"))
        })?;
        let before = texts[path].clone();
        let mut file = AclFile::parse(&before)?;
        how(&mut file)?;
        let (text, _) = file.finish(self.clock.now_ms() as i64)?;
        texts.insert(path.to_owned(), text.into());
        let acl = parse(&texts)?;
        disk.replace(&format!("{path}.bak"), &before).await.map_err(refused)?;
        disk.replace(path, &texts[path]).await.map_err(refused)?;
        tracing::info!(path, "a tool changed the accounts");
        *self.in_force() = InForce { acl: Arc::new(acl), texts: Some(texts) };
        Ok(())
    }

    fn in_force(&self) -> MutexGuard<'_, InForce> {
        self.in_force.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The accounts of now.
    pub(crate) fn now(&self) -> Arc<Acl> {
        self.in_force().acl.clone()
    }

    /// Whether `peer` may have this request served.
    pub(crate) async fn check(
        &self,
        store: &Store,
        request: &RemotingCommand,
        peer: IpAddr,
    ) -> Result<(), Refusal> {
        let acl = self.now();
        let refuse = |denied: acl::Denied| {
            Refusal::new(ResponseCode::NO_PERMISSION, format!("[ACL] {denied}"))
        };
        acl.check(request, peer).map_err(refuse)?;
        let Some(offset) = named_message(request) else { return Ok(()) };
        // A follower that passes the request on learns a moment after its leader that the message is there.
        let _ = self
            .clock
            .timeout(MESSAGE_WAIT_MAX, store.visible().wait(offset.0.saturating_add(1)))
            .await;
        let unknown = |cause: String| Refusal::new(ResponseCode::SYSTEM_ERROR, cause);
        let record = store.message_at(offset).await.map_err(|error| unknown(error.to_string()))?;
        // Refused here: by the time the request is served, there may be a message at that offset.
        let message = record.as_deref().and_then(|record| View::parse(record).ok());
        let message = message
            .ok_or_else(|| unknown(format!("can not find message by the offset, {offset}")))?;
        acl.check_message(request, peer, &message).map_err(refuse)
    }

    /// Takes the files over if they have changed. If one cannot be read or understood, nothing changes.
    pub(crate) async fn reload(&self, disk: &Disk) {
        // Or what was read just before a tool's change would undo it for a moment.
        let _one = self.changing.lock().await;
        let texts = read(disk, &self.path).await;
        if texts.as_ref().ok() == self.in_force().texts.as_ref() {
            return;
        }
        let parsed = match &texts {
            Ok(texts) => parse(texts),
            Err(error) => Err(AclError::Yaml(error.to_string())),
        };
        let mut in_force = self.in_force();
        in_force.texts = texts.ok();
        match parsed {
            Ok(acl) => {
                tracing::info!(path = self.path, accounts = acl.accounts.len(), "accounts changed");
                in_force.acl = Arc::new(acl);
            }
            Err(error) => {
                tracing::error!(path = self.path, %error, "the accounts stay as they were");
            }
        }
    }
}

/// Reads the main file and those in the directory beside it; with any of these, it may be missing.
pub async fn read(disk: &Disk, main: &str) -> io::Result<BTreeMap<String, Bytes>> {
    let (mut texts, directory) = (Texts::new(), AclFiles::directory_beside(main));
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

fn parse(texts: &Texts) -> Result<Acl, AclError> {
    AclFiles::parse(texts)?.acl()
}

fn refused(error: io::Error) -> EditError {
    EditError::Refused(format!("the accounts are not accessible: {error}"))
}

/// The message that a request names by its offset in the log, if it does.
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
