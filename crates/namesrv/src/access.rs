//! Authorizes administrative writes with the accounts in the ACL files.
//!
//! Such writes are rare, so the files are reloaded when a write arrives instead of periodically.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use acl::{AclFiles, Authorizer, Enforcement};
use bytes::Bytes;
use cluster_auth::LogThrottle;
use protocol::permission_check::first_denial;
use protocol::{RemotingCommand, ResponseCode};
use remoting::Connection;
use runtime::{Clock, Disk, EntryKind, Monotonic, Runtime};

use crate::request_error::RequestError;

/// The minimum interval between two reads of the files, which any client can trigger.
const RELOAD_INTERVAL: Duration = Duration::from_secs(1);
/// The maximum number of characters that are logged from a denial, which quotes the client's input.
const LOGGED_CHARS_MAX: usize = 200;

/// The accounts of a name server.
pub(crate) struct Access {
    disk: Disk,
    clock: Clock,
    path: String,
    enforcement: Enforcement,
    loaded: tokio::sync::Mutex<Loaded>,
    denials: LogThrottle,
    load_errors: LogThrottle,
}

struct Loaded {
    /// Empty until a load succeeds, so that all writes are denied.
    acl: Arc<Authorizer>,
    read_at: Option<Monotonic>,
}

impl Access {
    /// Loads the ACL files.
    pub(crate) async fn open(runtime: &Runtime, path: String, enforcement: Enforcement) -> Self {
        let empty = Authorizer::new(&AclFiles::default(), "", Enforcement::default());
        let acl = Arc::new(empty.expect("no account is invalid"));
        let access = Self {
            disk: runtime.disk.clone(),
            clock: runtime.clock.clone(),
            path,
            enforcement,
            loaded: tokio::sync::Mutex::new(Loaded { acl, read_at: None }),
            denials: LogThrottle::default(),
            load_errors: LogThrottle::default(),
        };
        access.current().await;
        access
    }

    /// Returns an error unless the sender has the permission for the administrative request.
    pub(crate) async fn check(
        &self,
        connection: &Connection,
        request: &RemotingCommand,
    ) -> Result<(), RequestError> {
        let acl = self.current().await;
        let (peer, code) = (connection.peer_addr(), request.request_code());
        let sender = acl.authenticate(request, peer.ip());
        if let Err(denied) = sender.and_then(|it| it.check_administrative(request)) {
            let remark = self.record_denial(connection, request, &denied.to_string());
            return Err(RequestError::new(ResponseCode::NO_PERMISSION, remark));
        }
        let account = account_of(request);
        tracing::info!(account, %peer, %code, "authorized an administrative request");
        Ok(())
    }

    /// Returns the first denial of the requests in a CHECK_PERMISSIONS request, and executes none.
    pub(crate) async fn check_planned(
        &self,
        connection: &Connection,
        request: &RemotingCommand,
    ) -> Result<Option<String>, RequestError> {
        let acl = self.current().await;
        let denial = match acl.authenticate(request, connection.peer_addr().ip()) {
            Ok(sender) => {
                let check = |planned: &RemotingCommand| {
                    sender.check_administrative(planned).map_err(|denied| denied.to_string())
                };
                first_denial(request.body.clone(), check)
                    .map_err(|remark| RequestError::new(ResponseCode::SYSTEM_ERROR, remark))?
            }
            Err(denied) => Some(denied.to_string()),
        };
        Ok(denial.map(|cause| self.record_denial(connection, request, &cause)))
    }

    /// Logs a denial, and returns its message for the sender.
    fn record_denial(
        &self,
        connection: &Connection,
        request: &RemotingCommand,
        cause: &str,
    ) -> String {
        if let Some(suppressed) = self.denials.admit(self.clock.monotonic()) {
            let (peer, code) = (connection.peer_addr(), request.request_code());
            let (account, cause) = (account_of(request), truncate(cause));
            tracing::warn!(account, %peer, %code, cause, suppressed, "denied a request");
        }
        format!("[ACL] {cause}")
    }

    /// Returns the current accounts. Keeps the previous accounts if the files are invalid.
    async fn current(&self) -> Arc<Authorizer> {
        let mut loaded = self.loaded.lock().await;
        if loaded.read_at.is_none_or(|at| self.clock.monotonic().since(at) >= RELOAD_INTERVAL) {
            match self.load().await {
                Ok(acl) => loaded.acl = Arc::new(acl),
                Err(error) if self.load_errors.admit(self.clock.monotonic()).is_some() => {
                    tracing::error!(
                        path = self.path,
                        %error,
                        "failed to load the ACL files; keeping the current accounts"
                    );
                }
                Err(_) => {}
            }
            loaded.read_at = Some(self.clock.monotonic());
        }
        loaded.acl.clone()
    }

    /// Loads the main file and the files in the `acl` directory next to it, as a broker does.
    async fn load(&self) -> io::Result<Authorizer> {
        let directory = AclFiles::directory_beside(&self.path);
        let entries = match self.disk.walk(&directory).await {
            Err(error) if error.kind() == io::ErrorKind::NotADirectory => Vec::new(),
            entries => entries?,
        };
        let mut texts: BTreeMap<String, Bytes> = BTreeMap::new();
        for entry in entries {
            if entry.kind == EntryKind::File && AclFiles::includes(&entry.name) {
                let path = format!("{directory}/{}", entry.name);
                texts.insert(path.clone(), self.disk.read(&path).await?);
            }
        }
        match self.disk.read(&self.path).await {
            Err(error) if error.kind() == io::ErrorKind::NotFound && !texts.is_empty() => {}
            text => drop(texts.insert(self.path.clone(), text?)),
        }
        let acl = AclFiles::parse(&texts)
            .and_then(|files| Authorizer::new(&files, "", self.enforcement.clone()));
        acl.map_err(|error| io::Error::other(error.to_string()))
    }
}

fn truncate(text: &str) -> String {
    text.chars().take(LOGGED_CHARS_MAX).collect()
}

/// Returns the account that a request claims, for the log.
fn account_of(request: &RemotingCommand) -> String {
    truncate(request.ext_fields.get("AccessKey").unwrap_or_default())
}
