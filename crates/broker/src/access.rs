//! Who may use this broker: the accounts in force, and the file that they are read from.

use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use acl::{Acl, AclError, AclFile, EditError};
use bytes::Bytes;
use message::record::View;
use message::{PhysicalOffset, message_id};
use protocol::header::{
    ConsumeMessageDirectlyRequestHeader, ConsumerSendMsgBackRequestHeader,
    EndTransactionRequestHeader, ViewMessageRequestHeader,
};
use protocol::{RemotingCommand, RequestCode, ResponseCode};
use runtime::{Clock, Disk};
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

struct InForce {
    acl: Arc<Acl>,
    /// What the file held when it was last looked at; also when it was refused, so that each fault is
    /// told once.
    text: Option<Bytes>,
}

impl Access {
    /// Reads the accounts. Without them the broker does not start: it would serve nobody, or everybody.
    pub(crate) async fn open(disk: &Disk, clock: Clock, path: &str) -> Result<Self, StartError> {
        let text = disk.read(path).await;
        let text = text.map_err(|source| StartError::Disk { path: path.to_owned(), source })?;
        let acl = Acl::parse(&text).map_err(|error| StartError::Config {
            setting: "aclFile",
            value: path.to_owned(),
            cause: error.to_string(),
        })?;
        let in_force = InForce { acl: Arc::new(acl), text: Some(text) };
        let (path, in_force) = (path.to_owned(), Mutex::new(in_force));
        Ok(Self { clock, path, in_force, changing: tokio::sync::Mutex::default() })
    }

    /// Where the accounts stand.
    pub(crate) fn path(&self) -> &str {
        &self.path
    }

    /// The file as it is now.
    pub(crate) async fn file(&self, disk: &Disk) -> Result<AclFile, EditError> {
        let text = disk.read(&self.path).await.map_err(|error| self.refused("read", &error))?;
        Ok(AclFile::parse(&text)?)
    }

    fn refused(&self, what: &str, error: &std::io::Error) -> EditError {
        EditError::Refused(format!("{} cannot be {what}: {error}", self.path))
    }

    /// Changes the file, in which the change is durable before it is in force. What stood there is kept beside
    /// it: a change costs the comments.
    pub(crate) async fn change(
        &self,
        disk: &Disk,
        now_ms: i64,
        how: impl FnOnce(&mut AclFile) -> Result<(), EditError>,
    ) -> Result<(), EditError> {
        let _one = self.changing.lock().await;
        // As it is on the disk: somebody may have edited it a moment ago.
        let before = disk.read(&self.path).await.map_err(|error| self.refused("read", &error))?;
        let mut file = AclFile::parse(&before)?;
        how(&mut file)?;
        let (text, acl) = file.finish(now_ms)?;
        let written = async {
            disk.replace(&format!("{}.bak", self.path), &before).await?;
            disk.replace(&self.path, text.as_bytes()).await
        };
        written.await.map_err(|error| self.refused("written", &error))?;
        *self.in_force() = InForce { acl: Arc::new(acl), text: Some(text.into()) };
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

    /// Takes the file over if it has changed. One that cannot be read or understood changes nothing.
    pub(crate) async fn reload(&self, disk: &Disk) {
        let text = disk.read(&self.path).await;
        let last = self.in_force().text.clone();
        if text.as_ref().ok() == last.as_ref() {
            return;
        }
        let parsed = match &text {
            Ok(text) => Acl::parse(text),
            Err(error) => Err(AclError::Yaml(error.to_string())),
        };
        let mut in_force = self.in_force();
        in_force.text = text.ok();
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
