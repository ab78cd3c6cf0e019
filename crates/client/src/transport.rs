//! Sends requests to brokers and name servers, checks response codes, and fails over between name
//! servers.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::future::select_ok;
use protocol::header::{PullMessageRequestHeader, PullMessageResponseHeader};
use protocol::leader::STALE_FIELD;
use protocol::{RemotingCommand, RequestCode, ResponseCode};
use remoting::RemotingError;
use runtime::sync::{Either, Mutex, race};
use runtime::{Boxed, Clock, Monotonic, Net};

use crate::error::ClientError;
use crate::listings::best_namesrv;
use crate::software::{self, ServerKind, Software};

/// The group that every broker predefines for tools.
const PREDEFINED_GROUP: &str = "TOOLS_CONSUMER";

/// The minimum interval between two comparisons of the name servers, which a silent server delays.
const COMPARISON_INTERVAL: Duration = Duration::from_secs(3);

/// The time after which a query also goes to the other name servers. A connection to a lost machine
/// or site fails only after the timeout of a send.
const SILENCE_MAX: Duration = Duration::from_secs(1);

/// The client's transport to brokers and name servers.
pub(crate) struct Transport {
    /// The connection pool, with one connection per address.
    pub(crate) remoting: remoting::Client,
    net: Net,
    clock: Clock,
    /// The name server addresses. A host name can resolve to several name servers.
    namesrv: Mutex<Arc<[String]>>,
    /// The index of the current name server, modulo the length of the list. It changes only when
    /// that server fails or is stale.
    in_use: AtomicUsize,
    /// Overrides `in_use` after a comparison has selected one of several servers with one host name.
    pinned: Mutex<Option<String>>,
    /// The end of the last comparison. Concurrent requests wait on the lock for one comparison.
    compared_at: tokio::sync::Mutex<Option<Monotonic>>,
    /// The default request timeout.
    timeout: Duration,
    software: Software,
}

impl Transport {
    /// Creates a transport that starts with the name server at index `first`, modulo the number of
    /// name servers.
    pub(crate) fn new(
        remoting: remoting::Client,
        net: Net,
        clock: Clock,
        namesrv: Vec<String>,
        first: u64,
        timeout: Duration,
    ) -> Self {
        let in_use = AtomicUsize::new(first as usize % namesrv.len().max(1));
        Self {
            remoting,
            net,
            clock,
            namesrv: Mutex::new(namesrv.into()),
            in_use,
            pinned: Mutex::default(),
            compared_at: tokio::sync::Mutex::default(),
            timeout,
            software: Software::default(),
        }
    }

    fn namesrv(&self) -> Arc<[String]> {
        self.namesrv.lock().clone()
    }

    /// Replaces the name servers. Requests in flight complete with the previous list.
    pub(crate) fn set_namesrv(&self, namesrv: &[String]) {
        *self.namesrv.lock() = namesrv.into();
        *self.pinned.lock() = None;
    }

    /// Sends a request to a broker. Returns an error unless the response code is `SUCCESS`.
    pub(crate) async fn request(
        &self,
        address: &str,
        command: RemotingCommand,
    ) -> Result<RemotingCommand, ClientError> {
        // The flag would exclude this request from the broker's fast path.
        let command = match command.request_code() {
            RequestCode::END_TRANSACTION => command,
            _ => command.with_parts_flag(),
        };
        check_success(address, self.request_unchecked(address, command, self.timeout).await?)
    }

    /// Sends a request to a broker with the given timeout, and returns the response without
    /// checking its code. RocketMQ receives no private request, and appears not to support it.
    pub(crate) async fn request_unchecked(
        &self,
        address: &str,
        command: RemotingCommand,
        timeout: Duration,
    ) -> Result<RemotingCommand, ClientError> {
        let code = command.request_code();
        if code.is_private() && Box::pin(self.runs_rocketmq(address, code, timeout)).await? {
            return Ok(software::unsupported(&command));
        }
        Ok(software::normalize(self.remoting.request(address, command, timeout).await?))
    }

    /// Returns true if the destination of a private request runs RocketMQ.
    async fn runs_rocketmq(
        &self,
        address: &str,
        code: RequestCode,
        timeout: Duration,
    ) -> Result<bool, RemotingError> {
        // Name servers receive no other private request from a client.
        let is_namesrv = code == RequestCode::CHECK_PERMISSIONS
            && self.all_namesrvs().await.iter().any(|namesrv| namesrv == address);
        let kind = if is_namesrv { ServerKind::NameServer } else { ServerKind::Broker };
        self.software.is_rocketmq(&self.remoting, (kind, address), timeout).await
    }

    /// Sends a pull like [`Transport::request_unchecked`]. A tool's pull falls back to a predefined
    /// group, because RocketMQ and hotfire 0.3 may refuse to create the tool's group.
    pub(crate) async fn pull(
        &self,
        address: &str,
        mut header: PullMessageRequestHeader,
        timeout: Duration,
    ) -> Result<RemotingCommand, ClientError> {
        loop {
            let command = RemotingCommand::request(RequestCode::PULL_MESSAGE, &header);
            let response = self.request_unchecked(address, command, timeout).await?;
            if response.response_code() != ResponseCode::SUBSCRIPTION_GROUP_NOT_EXIST
                || !message::group::treatment(&header.consumer_group).is_browsing
            {
                return Ok(response);
            }
            PREDEFINED_GROUP.clone_into(&mut header.consumer_group);
        }
    }

    /// Sends a request to every name server, and returns the first error.
    pub(crate) async fn request_all_namesrvs(
        &self,
        command: &RemotingCommand,
    ) -> Result<(), ClientError> {
        if self.namesrv().is_empty() {
            return Err(ClientError::NoNamesrv);
        }
        let mut result = Ok(());
        for address in self.all_namesrvs().await {
            result = result.and(self.request(&address, command.clone()).await.map(drop));
        }
        result
    }

    /// Returns the address of every name server.
    pub(crate) async fn all_namesrvs(&self) -> Vec<String> {
        let mut all = Vec::new();
        for name in self.namesrv().iter() {
            all.extend(self.servers_of(name).await);
        }
        all
    }

    /// Returns the address of each name server that `name` resolves to. If the lookup fails,
    /// returns the name itself, so that the request reports the error.
    async fn servers_of(&self, name: &str) -> Vec<String> {
        let servers = remoting::resolve_servers(&self.net, name).await;
        servers.unwrap_or_else(|_| vec![name.to_owned()])
    }

    /// Sends a query to one name server. If that server may have missed a leader change, repeats the
    /// query on the server with the best routes. A healthy cluster therefore receives one request.
    pub(crate) async fn request_namesrv(
        &self,
        command: &RemotingCommand,
    ) -> Result<RemotingCommand, ClientError> {
        let mut command = command.clone().with_parts_flag();
        command.ext_fields.insert(STALE_FIELD, "true");
        let started = self.clock.monotonic();
        let (Either::Left(result) | Either::Right(result)) =
            race(self.request_with_failover(&command), self.request_others_later(&command)).await;
        let (mut address, mut response) = result?;
        if response.ext_fields.get(STALE_FIELD).is_some()
            && self.compare_namesrvs(&address, started).await
            && let Ok(repeated) = self.request_with_failover(&command).await
        {
            (address, response) = repeated;
        }
        check_success(&address, response)
    }

    /// Switches to a name server that lists more leaders than `current`, if there is one. Returns true
    /// if the servers have been compared since `started`. The box keeps the future of a send small.
    fn compare_namesrvs<'a>(&'a self, current: &'a str, started: Monotonic) -> Boxed<'a, bool> {
        Box::pin(async move {
            let mut compared_at = self.compared_at.lock().await;
            if let Some(last) = *compared_at
                && started < last + COMPARISON_INTERVAL
            {
                return started < last;
            }
            let compared = self.namesrv();
            let mut servers = self.all_namesrvs().await;
            servers.retain(|server| server != current);
            if servers.is_empty() {
                return false;
            }
            servers.insert(0, current.to_owned());
            // Also limit the rate of comparisons that their callers cancel.
            *compared_at = Some(self.clock.monotonic());
            if let Some(best) =
                best_namesrv(&self.remoting, &self.clock, &servers, self.timeout).await
                && compared == self.namesrv()
            {
                self.switch_to(best);
            }
            *compared_at = Some(self.clock.monotonic());
            true
        })
    }

    /// Waits for [`SILENCE_MAX`], and then queries the other name servers concurrently. Switches to the
    /// first that responds, and never completes if none does.
    fn request_others_later<'a>(
        &'a self,
        command: &'a RemotingCommand,
    ) -> Boxed<'a, Result<(String, RemotingCommand), ClientError>> {
        Box::pin(async move {
            self.clock.sleep(SILENCE_MAX).await;
            let namesrv = self.namesrv();
            let current = self.in_use.load(Ordering::Relaxed) % namesrv.len().max(1);
            let mut queries = Vec::new();
            for (_, address) in namesrv.iter().enumerate().filter(|(index, _)| *index != current) {
                queries.push(Box::pin(self.request_one_namesrv(address, command)));
            }
            if !queries.is_empty()
                && let Ok(((address, response), _)) = select_ok(queries).await
            {
                self.switch_to(address.clone());
                return Ok((address, response));
            }
            std::future::pending().await
        })
    }

    fn switch_to(&self, server: String) {
        let index = self.namesrv().iter().position(|name| *name == server);
        if let Some(index) = index {
            self.in_use.store(index, Ordering::Relaxed);
        }
        *self.pinned.lock() = index.is_none().then_some(server);
    }

    /// Returns `address` and the response of that name server, unless it reports a server error.
    async fn request_one_namesrv(
        &self,
        address: &str,
        command: &RemotingCommand,
    ) -> Result<(String, RemotingCommand), ClientError> {
        let response = self.remoting.request(address, command.clone(), self.timeout).await?;
        match check_success(address, response.clone()) {
            Err(error) if should_fail_over(&error) => Err(error),
            _ => Ok((address.to_owned(), response)),
        }
    }

    /// Sends a request to the current name server. Fails over to the next if it does not respond or
    /// reports a server error, and returns the last error if all of them fail.
    async fn request_with_failover(
        &self,
        command: &RemotingCommand,
    ) -> Result<(String, RemotingCommand), ClientError> {
        let pinned = self.pinned.lock().clone();
        if let Some(address) = pinned {
            match self.request_one_namesrv(&address, command).await {
                Err(_) => *self.pinned.lock() = None,
                settled => return settled,
            }
        }
        let namesrv = self.namesrv();
        let mut last = ClientError::NoNamesrv;
        for _ in 0..namesrv.len() {
            let number = self.in_use.load(Ordering::Relaxed) % namesrv.len();
            let address = &namesrv[number];
            match self.request_one_namesrv(address, command).await {
                Err(error) if should_fail_over(&error) => last = error,
                settled => return settled,
            }
            tracing::debug!(%address, error = %last, "name server request failed; trying the next server");
            let next = (number + 1) % namesrv.len();
            self.in_use.store(next, Ordering::Relaxed);
        }
        // A connection by name reaches only the first server that accepts it, even if that server
        // no longer responds.
        if matches!(&last, ClientError::Remoting(RemotingError::Connect { .. })) {
            return Err(last);
        }
        for name in namesrv.iter() {
            let mut servers = self.servers_of(name).await;
            servers.retain(|address| address != name);
            for address in servers {
                match self.request_one_namesrv(&address, command).await {
                    Err(error) if should_fail_over(&error) => last = error,
                    settled => return settled,
                }
            }
        }
        Err(last)
    }
}

/// Returns true if the error is specific to one name server, so that another may succeed.
fn should_fail_over(error: &ClientError) -> bool {
    match error {
        ClientError::Remoting(_) => true,
        ClientError::Refused { code, .. } => {
            [ResponseCode::SYSTEM_ERROR, ResponseCode::SYSTEM_BUSY].contains(code)
        }
        _ => false,
    }
}

/// Returns the response if its code is `SUCCESS`, and [`ClientError::Refused`] otherwise.
pub(crate) fn check_success(
    address: &str,
    response: RemotingCommand,
) -> Result<RemotingCommand, ClientError> {
    let code = response.response_code();
    if code == ResponseCode::SUCCESS {
        return Ok(response);
    }
    let remark = response.remark.unwrap_or_default().trim().to_owned();
    Err(ClientError::Refused { address: address.to_owned(), code, remark })
}

/// Builds the error for a malformed response.
pub(crate) fn invalid_response(address: &str, reason: impl ToString) -> ClientError {
    ClientError::Answer { address: address.to_owned(), reason: reason.to_string() }
}

/// Returns true if a slave has redirected the pull at offset `from` to its master. Such a response
/// does not show whether the queue has messages.
pub(crate) fn is_redirect(
    code: ResponseCode,
    header: &PullMessageResponseHeader,
    from: u64,
) -> bool {
    code == ResponseCode::PULL_RETRY_IMMEDIATELY
        && u64::try_from(header.next_begin_offset) == Ok(from)
}
