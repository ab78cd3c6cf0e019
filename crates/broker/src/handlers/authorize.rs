//! Authorizes a request by the data that it exposes or changes.
//!
//! [`authorize`] checks the topics and groups that a request names, and the stored message that it
//! identifies by offset. [`Grant::check_response`] checks the messages in the response, because
//! system, retry and dead letter topics contain messages of other topics. A follower applies both
//! checks to the requests that it forwards, because the leader may trust the follower's address.
//!
//! A request that waits for messages is checked again whenever the accounts change.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use acl::{Authorizer, Denial, Login, Permission, Principal, Resource};
use bytes::Bytes;
use message::record::{View, views};
use message::{PhysicalOffset, message_id, topic};
use protocol::header::{
    ConsumeMessageDirectlyRequestHeader, ConsumerSendMsgBackRequestHeader,
    EndTransactionRequestHeader, ViewMessageRequestHeader,
};
use protocol::{Cause, RemotingCommand, RequestCode, ResponseCode};
use remoting::{Connection, Reply};

use crate::base::Refusal;
use crate::handlers::context::Context;
use crate::handlers::shortened_retention::shortened_topics;
use crate::services::overrides::proposals::Requester;
use crate::services::security::access::{Access, UNCONFIRMED};
use crate::services::security::accounts::{Edit, is_user_request};

/// Maximum time that an ACL check waits for the message named by a request to become visible.
const MESSAGE_WAIT_MAX: Duration = Duration::from_millis(500);

/// Maximum time that a request waits for a starting replica to confirm its accounts.
const CONFIRMATION_WAIT_MAX: Duration = Duration::from_secs(2);
/// The time after startup from which requests fail without that wait.
const STARTUP_PERIOD: Duration = Duration::from_secs(30);

/// The sender of an authorized request, and the accounts that were current when it was authorized.
pub(crate) struct Grant<'a> {
    access: &'a Access,
    acl: Arc<Authorizer>,
    /// The [`Access::version`] from before `acl` was read.
    version: u64,
    login: Login,
    is_administrator: bool,
    /// The request, if it can outlive its authorization.
    waiting: Option<RemotingCommand>,
}

/// Returns true if the fast path may serve `request`. All other requests must take the ordinary
/// path, which completes the checks and reports denials.
pub(crate) fn allows_fast_path(acl: &Authorizer, request: &RemotingCommand, peer: IpAddr) -> bool {
    acl.authenticate(request, peer).is_ok_and(|caller| {
        caller.is_exempt() || caller.check(request).is_ok() && named_message(request) == Ok(None)
    })
}

/// Returns true if [`Principal::check_consume`] is the only check for consuming the topic `name`.
pub(crate) fn allows_typed_calls(cx: &Context, name: &str) -> bool {
    cx.shared.access.is_none()
        || !(contains_other_topics(name) || name.ends_with(topic::REPLY_SUFFIX))
}

/// Authorizes a request. Returns `None` if access control is disabled.
///
/// # Errors
/// Returns NO_PERMISSION if the request is denied, and SYSTEM_ERROR if the message that it names
/// does not exist.
pub(crate) async fn authorize<'a>(
    cx: &'a Context,
    connection: &Connection,
    request: &RemotingCommand,
) -> Result<Option<Grant<'a>>, Refusal> {
    let Some(access) = &cx.shared.access else { return Ok(None) };
    if !access.confirmed.is_stopped() {
        Box::pin(wait_for_accounts(cx, access, connection, request)).await?;
    }
    let (version, acl, code) = (access.version.reached(), access.acl(), request.request_code());
    let deny = |denied| deny(cx, connection, request, &denied);
    let caller = acl.authenticate(request, connection.client_addr().ip()).map_err(deny)?;
    check_names(cx, &caller, request).map_err(deny)?;
    let is_relayed = code == RequestCode::CONSUME_MESSAGE_DIRECTLY;
    if (is_relayed || !caller.is_exempt())
        && let Some(offset) = named_message(request)?
    {
        let record = Box::pin(read_message(cx, offset)).await?;
        let message = View::parse(&record).map_err(|_| no_message(offset))?;
        let check = |caller: &Principal<'_>| {
            caller.check_message(code, &message)?;
            check_reply_topic(cx, caller, code, message.topic)
        };
        check(&caller).map_err(deny)?;
        if is_relayed {
            for consumer in named_consumers(cx, request)? {
                let consumer = access.recipients.caller(&acl, consumer).ok_or(Denial::Anonymous);
                consumer.and_then(|consumer| check(&consumer)).map_err(deny)?;
            }
        }
    }
    let (login, is_administrator) = (caller.login(), caller.check_administrator().is_ok());
    if code == RequestCode::HEART_BEAT {
        access.recipients.insert(connection, login.clone());
    }
    let can_wait = returns_messages(code) || code == RequestCode::NOTIFICATION;
    let waiting = can_wait.then(|| request.clone());
    Ok(Some(Grant { access, acl, version, login, is_administrator, waiting }))
}

/// Checks the permissions on the resources that `request` names.
fn check_names(
    cx: &Context,
    caller: &Principal<'_>,
    request: &RemotingCommand,
) -> Result<(), Denial> {
    caller.check(request)?;
    for topic in shortened_topics(cx, request) {
        let mut purge = RemotingCommand::request_without_header(RequestCode::PURGE_TOPIC);
        purge.ext_fields.insert("topic", topic);
        caller.check(&purge)?;
    }
    let code = request.request_code();
    match Permission::for_code(code) {
        Permission::Consume | Permission::ReadTopic => {
            check_reply_topic(cx, caller, code, requested_topic(request))
        }
        _ => Ok(()),
    }
}

fn returns_messages(code: RequestCode) -> bool {
    matches!(
        code,
        RequestCode::PULL_MESSAGE
            | RequestCode::LITE_PULL_MESSAGE
            | RequestCode::POP_MESSAGE
            | RequestCode::PEEK_MESSAGE
            | RequestCode::QUERY_MESSAGE
    )
}

/// Waits briefly until the accounts are current. The requests with which an operator inspects and
/// repairs a replica group that has no leader wait only if the outdated accounts deny them.
async fn wait_for_accounts(
    cx: &Context,
    access: &Access,
    connection: &Connection,
    request: &RemotingCommand,
) -> Result<(), Refusal> {
    let peer = connection.client_addr();
    let mut denial = None;
    if matches!(
        request.request_code(),
        RequestCode::GET_BROKER_CONFIG
            | RequestCode::GET_BROKER_RUNTIME_INFO
            | RequestCode::GET_BROKER_HA_STATUS
            | RequestCode::PROMOTE_BROKER
            | RequestCode::CHANGE_MEMBERS
    ) {
        let acl = access.acl();
        denial =
            acl.authenticate(request, peer.ip()).and_then(|caller| caller.check(request)).err();
        // The console learns from an anonymous denial that its visitors must log in.
        if matches!(denial, None | Some(Denial::Anonymous)) {
            return Ok(());
        }
    }
    let deadline =
        (cx.clock.monotonic() + CONFIRMATION_WAIT_MAX).min(cx.shared.startup.at + STARTUP_PERIOD);
    if cx.clock.timeout_at(deadline, access.confirmed.stopped()).await.is_ok() {
        return Ok(());
    }
    let Some(denied) = denial else { return Err(Refusal::unavailable(UNCONFIRMED)) };
    audit_denial(cx, peer, request, &denied);
    Err(Refusal::unavailable(format!("{UNCONFIRMED}; they do not permit this request")))
}

/// Records a denial, unless a replica that has just started may still receive the account. Later
/// denials are recorded, so that guessed keys are also audited in a group without a leader.
pub(crate) fn audit_denial(
    cx: &Context,
    peer: SocketAddr,
    request: &RemotingCommand,
    denied: &Denial,
) {
    let is_current = cx.shared.access.as_ref().is_none_or(|access| access.confirmed.is_stopped());
    if is_current || cx.clock.monotonic() >= cx.shared.startup.at + STARTUP_PERIOD {
        cx.record_denial(peer, request, denied);
    }
}

impl Grant<'_> {
    /// Returns the account that sent the request. Returns `None` for an unsigned request from a
    /// trusted address.
    pub(crate) fn account(&self) -> Option<&str> {
        self.login.access_key()
    }

    /// Returns the proof of the sender's key, or `None` if the request needed no signature.
    pub(crate) fn requester(&self) -> Option<Requester> {
        Requester::of(&self.login)
    }

    /// Returns true if the sender is an administrator or has a trusted address.
    pub(crate) fn is_administrator(&self) -> bool {
        self.is_administrator
    }

    /// Returns NO_PERMISSION unless [`Grant::is_administrator`] is true.
    pub(crate) fn check_administrator(
        &self,
        cx: &Context,
        connection: &Connection,
        request: &RemotingCommand,
    ) -> Result<(), Refusal> {
        let caller = self.acl.resume(&self.login, Some(request.request_code()));
        let checked = caller.and_then(|it| it.check_administrator());
        checked.map_err(|denied| deny(cx, connection, request, &denied))
    }

    /// Returns NO_PERMISSION if the administrative request `planned` would be denied to the sender.
    pub(crate) fn check_planned(
        &self,
        cx: &Context,
        connection: &Connection,
        planned: &RemotingCommand,
    ) -> Result<(), Refusal> {
        let code = planned.request_code();
        let caller = self.acl.resume(&self.login, Some(code));
        let checked = caller.and_then(|caller| check_names(cx, &caller, planned));
        checked.map_err(|denied| deny(cx, connection, planned, &denied))?;
        if is_user_request(code)
            && Edit::parse(planned).is_ok_and(|edit| edit.affects_administrator(&self.acl))
        {
            self.check_administrator(cx, connection, planned)?;
        }
        Ok(())
    }

    /// Returns true if the sender may push a reply message to the client on `connection`.
    pub(crate) fn may_reply_to(&self, connection: u64) -> bool {
        self.access.recipients.accepts_reply(&self.access.acl(), connection, &self.login)
    }

    /// Completes when a change of the accounts denies a request that waits for messages.
    pub(crate) async fn revoked(&self, cx: &Context) -> Denial {
        let Some(request) = &self.waiting else { return std::future::pending().await };
        let mut version = self.version;
        loop {
            // The wait cannot fail, because the watermark is never closed.
            let _ = self.access.version.wait(version + 1).await;
            version = self.access.version.reached();
            let acl = self.access.acl();
            let caller = acl.resume(&self.login, Some(request.request_code()));
            if let Err(denied) = caller.and_then(|it| check_names(cx, &it, request)) {
                runtime::sometimes!("broker: a waiting request lost its permission");
                return denied;
            }
        }
    }

    /// Checks that the sender may still make the request, and may read every message in `reply`.
    ///
    /// # Errors
    /// Returns NO_PERMISSION if any message is denied. Omitting only that message would make a
    /// consumer skip it.
    pub(crate) fn check_response(
        &self,
        cx: &Context,
        connection: &Connection,
        reply: &Reply,
    ) -> Result<(), Refusal> {
        let Some(request) = &self.waiting else { return Ok(()) };
        let (code, is_outdated) =
            (request.request_code(), self.access.version.reached() != self.version);
        let has_other_topics =
            returns_messages(code) && contains_other_topics(requested_topic(request));
        if !is_outdated && !has_other_topics {
            return Ok(());
        }
        let (acl, deny) = (self.access.acl(), |denied| deny(cx, connection, request, &denied));
        let caller = acl.resume(&self.login, Some(code)).map_err(deny)?;
        check_names(cx, &caller, request).map_err(deny)?;
        if !has_other_topics {
            return Ok(());
        }
        let slices = [&reply.command.body].into_iter().chain(&reply.body);
        let records = slices.map(|slice| &slice[..]).collect::<Vec<_>>().concat();
        for record in views(&records) {
            let (message, _) = record.map_err(Refusal::system)?;
            caller.check_message(code, &message).map_err(deny)?;
        }
        Ok(())
    }
}

/// Returns the sender of an authorized request, for a handler that filters a list by permission.
/// Returns `None` if access control is disabled.
pub(crate) fn sender<'a>(
    grant: Option<&'a Grant<'_>>,
    request: &RemotingCommand,
) -> Result<Option<Principal<'a>>, Refusal> {
    let Some(grant) = grant else { return Ok(None) };
    let resumed = grant.acl.resume(&grant.login, Some(request.request_code()));
    resumed.map(Some).map_err(|denied| Refusal::new(ResponseCode::NO_PERMISSION, denied.remark()))
}

/// Records a denial in the audit log, and returns the error for the client.
pub(crate) fn deny(
    cx: &Context,
    connection: &Connection,
    request: &RemotingCommand,
    denied: &Denial,
) -> Refusal {
    cx.record_denial(connection.client_addr(), request, denied);
    let refusal = Refusal::new(ResponseCode::NO_PERMISSION, denied.remark());
    Refusal { cause: Some(Cause::AccessDenied), ..refusal }
}

fn requested_topic(request: &RemotingCommand) -> &str {
    request.ext_fields.get("topic").unwrap_or_default()
}

fn contains_other_topics(name: &str) -> bool {
    topic::is_retry(name) || topic::is_dead_letter(name) || Resource::topic(name).is_shared()
}

/// Checks access to `name` if it is the cluster's reply topic, which stores the replies of all
/// applications.
fn check_reply_topic(
    cx: &Context,
    caller: &Principal<'_>,
    code: RequestCode,
    name: &str,
) -> Result<(), Denial> {
    match name.strip_suffix(topic::REPLY_SUFFIX) == Some(&cx.cluster) {
        true => caller.check_shared_topic(code, name),
        false => Ok(()),
    }
}

/// Returns the physical offset by which the request identifies a message, or `None` if requests
/// with this code have no such offset.
fn named_message(request: &RemotingCommand) -> Result<Option<PhysicalOffset>, Refusal> {
    let offset = match request.request_code() {
        RequestCode::VIEW_MESSAGE_BY_ID => request.header::<ViewMessageRequestHeader>()?.offset,
        RequestCode::CONSUMER_SEND_MSG_BACK => {
            request.header::<ConsumerSendMsgBackRequestHeader>()?.offset
        }
        RequestCode::END_TRANSACTION => {
            request.header::<EndTransactionRequestHeader>()?.commit_log_offset
        }
        RequestCode::CONSUME_MESSAGE_DIRECTLY => {
            let header: ConsumeMessageDirectlyRequestHeader = request.header()?;
            let id = header.msg_id.unwrap_or_default();
            let (_, offset) = message_id::decode(&id).map_err(|_| {
                Refusal::system(format!(
                    "no message with ID {id:?} was found; specify its offset message ID"
                ))
            })?;
            return Ok(Some(offset));
        }
        _ => return Ok(None),
    };
    Ok(Some(PhysicalOffset(offset.try_into().map_err(|_| no_message(offset))?)))
}

/// Returns the connections to which CONSUME_MESSAGE_DIRECTLY may send its message.
fn named_consumers(cx: &Context, request: &RemotingCommand) -> Result<Vec<u64>, Refusal> {
    let header: ConsumeMessageDirectlyRequestHeader = request.header()?;
    let client = header.client_id.unwrap_or_default();
    let consumers = cx.clients.consumer_channels(&header.consumer_group).into_iter();
    Ok(consumers.filter(|(it, _)| it.client == client).map(|(_, channel)| channel.id()).collect())
}

/// Reads the record at `offset`, and verifies that its queue refers to it. A producer can embed a
/// forged record in a message body, and the topic of such a record must not be trusted.
///
/// A missing message is an error, because a message may exist at that offset by the time the
/// request is served.
async fn read_message(cx: &Context, offset: PhysicalOffset) -> Result<Bytes, Refusal> {
    let store = &cx.store;
    // A follower that forwards the request sees the message slightly later than its leader.
    let dispatched = store.published().wait(offset.0.saturating_add(1));
    let _ = cx.clock.timeout(MESSAGE_WAIT_MAX, dispatched).await;
    let missing = || no_message(offset);
    let Some(record) = store.message_at(offset).await? else {
        return cx.history().tiered_message_at(offset).await?.ok_or_else(missing);
    };
    let message = View::parse(&record).map_err(|_| missing())?;
    let queue = store.find_queue(message.topic, message.queue_id).ok_or_else(missing)?;
    let entries = store.queue_entries(&queue, message.queue_offset, 1).await;
    match entries.map_err(Refusal::system)?.first().is_some_and(|entry| entry.physical == offset) {
        true => Ok(record),
        false => Err(missing()),
    }
}

fn no_message(offset: impl std::fmt::Display) -> Refusal {
    Refusal::system(format!("can not find message by the offset, {offset}"))
}
