//! The authenticated sender of a request, and the decisions about what it may read and change.

use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

use message::record::View;
use message::{property, topic};
use protocol::body::{Quota, QuotaKind};
use protocol::{RemotingCommand, RequestCode};

use crate::action::{Action, Actions, Kind, Target};
use crate::caller::{destination, text};
use crate::grant_command::grant_command;
use crate::index::Origin;
use crate::monitor::MONITOR_ACCOUNT;
use crate::requirements::{
    Requirement, access_actions, administrative, describe_topic, requirements,
    requires_administrator,
};
use crate::rights::Right;
use crate::signature::Credentials;
use crate::subject::{Subject, Verdict};
use crate::wants::{Permission, Resource, sends};

/// The reason why a request is denied.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Denial {
    /// The request has no access key.
    #[error("this broker requires authentication; give the client an access key and a secret key")]
    Anonymous,
    /// The account is unknown or disabled, or the signature is invalid. The error deliberately does
    /// not reveal which.
    #[error("access key {0:?} or its secret key is wrong")]
    WrongKey(String),
    /// The request requires an administrator.
    #[error("access key {0:?} is not an administrator, which this request requires")]
    NotAdministrator(String),
    /// The account lacks a permission.
    #[error(
        "access key {access_key:?} has no {action} permission on {target}{}",
        rule.as_ref().map(|it| format!(", because of the rule {it}")).unwrap_or_default()
    )]
    #[non_exhaustive]
    NoPermission {
        /// The account's access key.
        access_key: String,
        /// The missing permission.
        action: Action,
        /// The resource on which the permission is missing.
        target: Target,
        /// The policy rule that denies the action, if there is one.
        rule: Option<String>,
        /// The command that grants the permission and keeps all others, if there is a safe command.
        grant: Option<Box<str>>,
    },
}

impl Denial {
    /// Returns true if authentication failed, and false if a permission is missing.
    pub fn is_unauthenticated(&self) -> bool {
        matches!(self, Self::Anonymous | Self::WrongKey(_))
    }

    /// Returns the topic on which a permission is missing.
    pub fn topic(&self) -> Option<&str> {
        match self {
            Self::NoPermission { target, .. } if target.kind == Kind::Topic => Some(&target.name),
            _ => None,
        }
    }

    /// Returns true if the denial of `request` belongs to the console's normal operation, and so
    /// needs no audit record. The console discovers from denials whether visitors must log in, and
    /// which statistics and traces it can show to an account.
    pub fn is_routine(&self, request: &RemotingCommand) -> bool {
        let code = request.request_code();
        // A gateway has no account either, and sends this query while name servers disagree.
        if matches!(self, Self::Anonymous) && code == RequestCode::GET_BROKER_HA_STATUS {
            return true;
        }
        if !protocol::access::is_delegated(request) {
            return false;
        }
        match self {
            Self::Anonymous => code == RequestCode::GET_BROKER_RUNTIME_INFO,
            Self::NoPermission { target, .. } if code == RequestCode::QUERY_MESSAGE => {
                *target == Target::topic(topic::TRACE)
            }
            Self::NoPermission { action, .. } => matches!(action, Action::Get | Action::List),
            // The health check compares the secret keys only if its account may read them.
            Self::NotAdministrator(name) => {
                name == MONITOR_ACCOUNT && code == RequestCode::GET_BROKER_CLUSTER_ACL_CONFIG
            }
            Self::WrongKey(_) => false,
        }
    }

    /// Returns the error message for the client, which ends with the granting command.
    pub fn remark(&self) -> String {
        match self {
            Self::NoPermission { grant: Some(command), .. } => {
                format!("[ACL] {self}; an administrator can grant it with \"{command}\"")
            }
            _ => format!("[ACL] {self}"),
        }
    }
}

/// A client that was authenticated earlier. It remains valid only while its account is enabled and
/// has the same secret key, which [`Authorizer::resume`](crate::Authorizer::resume) checks.
#[derive(Clone, PartialEq, Eq)]
pub struct Login {
    pub(crate) access_key: Option<Arc<str>>,
    /// The key with which the client signed, or `None` if it needed no signature.
    pub(crate) secret_key: Option<Arc<str>>,
    pub(crate) peer: IpAddr,
    pub(crate) is_delegated: bool,
}

impl Login {
    /// Returns the access key, or `None` if the client needed no account.
    pub fn access_key(&self) -> Option<&str> {
        self.access_key.as_deref()
    }

    /// Returns [`sign_edit`](crate::sign_edit) of `text` with the client's key, if it has signed.
    pub fn sign_edit(&self, text: &str) -> Option<String> {
        self.secret_key.as_deref().map(|key| crate::sign_edit(key, text))
    }
}

impl fmt::Debug for Login {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut all = to.debug_struct("Login");
        all.field("access_key", &self.access_key).field("peer", &self.peer).finish_non_exhaustive()
    }
}

/// An authenticated client and its current permissions.
#[derive(Clone, Copy)]
pub struct Principal<'a> {
    pub(crate) account: Option<(&'a Arc<str>, &'a Subject)>,
    pub(crate) is_signed: bool,
    /// The rules that apply, or `None` if the client is exempt from them.
    pub(crate) subject: Option<&'a Subject>,
    pub(crate) is_administrator: bool,
    pub(crate) peer: IpAddr,
    /// See [`protocol::access::DELEGATED`].
    pub(crate) is_delegated: bool,
    pub(crate) cluster: &'a str,
}

impl Principal<'_> {
    /// Returns the client's login, for later checks.
    pub fn login(&self) -> Login {
        let secret_key = self.account.filter(|_| self.is_signed).map(|it| it.1.secret_key.clone());
        Login {
            access_key: self.account.map(|it| it.0.clone()),
            secret_key,
            peer: self.peer,
            is_delegated: self.is_delegated,
        }
    }

    /// Returns the credentials with which a server signs requests on the client's behalf.
    pub fn credentials(&self) -> Option<Credentials> {
        let (name, subject) = self.account?;
        Some(Credentials {
            access_key: name.to_string(),
            secret_key: subject.secret_key.to_string(),
        })
    }

    /// Returns true if no rule applies to the client, because of its address or the settings.
    pub fn is_exempt(&self) -> bool {
        self.subject.is_none()
    }

    /// Checks that the client is an administrator or has a trusted address.
    ///
    /// # Errors
    /// Returns [`Denial::NotAdministrator`] otherwise.
    pub fn check_administrator(&self) -> Result<(), Denial> {
        if self.is_administrator { Ok(()) } else { Err(Denial::NotAdministrator(self.name())) }
    }

    /// Checks the permissions on the resources that `request` names.
    ///
    /// # Errors
    /// Returns the first missing permission.
    pub fn check(&self, request: &RemotingCommand) -> Result<(), Denial> {
        let code = request.request_code();
        if requires_administrator(code) {
            return self.check_administrator();
        }
        let Some(subject) = self.subject else { return Ok(()) };
        for requirement in requirements(request, self.cluster) {
            self.check_requirement(code, requirement)?;
        }
        if code == RequestCode::HEART_BEAT && !subject.is_client() {
            return Err(self.missing(Target::topic(""), Action::Pub.into(), None));
        }
        Ok(())
    }

    /// Checks `request` as an administrative request, whatever its code.
    ///
    /// # Errors
    /// Returns the first missing permission.
    pub fn check_administrative(&self, request: &RemotingCommand) -> Result<(), Denial> {
        let mut all = administrative(request, self.cluster).into_iter();
        all.try_for_each(|it| self.check_requirement(request.request_code(), it))
    }

    /// Checks that the client may query the route of `topic`.
    ///
    /// # Errors
    /// Returns the missing permission.
    pub fn check_route(&self, topic: &str) -> Result<(), Denial> {
        self.check_requirement(RequestCode::GET_ROUTEINFO_BY_TOPIC, describe_topic(topic))
    }

    /// Checks that the client may send to `topic`.
    ///
    /// # Errors
    /// Returns the missing permission.
    pub fn check_send(&self, topic: &str) -> Result<(), Denial> {
        let (resource, right) = sends(Resource::topic(topic));
        // This code has no exception for traces.
        let code = RequestCode::END_TRANSACTION;
        self.check_requirement(code, Requirement::Access(resource.into(), right))
    }

    /// Checks that the client may pop and acknowledge the messages of `topic` for `group`.
    ///
    /// # Errors
    /// Returns the first missing permission.
    pub fn check_consume(&self, topic: &str, group: &str) -> Result<(), Denial> {
        [Resource::topic(topic), Resource::group(group)].into_iter().try_for_each(|resource| {
            let requirement = Requirement::Access(resource.into(), Right::Sub);
            self.check_requirement(RequestCode::POP_MESSAGE, requirement)
        })
    }

    /// Checks that the client may use `message` in a request with this code. Ending a transaction
    /// requires the permission to send the message, and all other requests read it.
    ///
    /// Reading a delayed or half message requires the permission on its destination, and reading a
    /// retry message or dead letter also on its original topic. An explicit rule for the system,
    /// retry or dead letter topic is sufficient, unless another rule denies the message's topic.
    ///
    /// # Errors
    /// Returns the missing permission.
    pub fn check_message(&self, code: RequestCode, message: &View<'_>) -> Result<(), Denial> {
        if code == RequestCode::END_TRANSACTION {
            return self.check_send(destination(message));
        }
        let Some(subject) = self.subject else { return Ok(()) };
        let actions = access_actions(code, subject.is_strict);
        match self.find_denied_topic(subject, actions, message) {
            Some((target, verdict)) => Err(self.missing(target, actions, Some(verdict))),
            None => Ok(()),
        }
    }

    /// Returns true if a list of delayed or half messages may show `message` to the client. Get on
    /// the cluster covers every topic that no rule denies.
    pub fn may_list_message(&self, message: &View<'_>) -> bool {
        let Some(subject) = self.subject.filter(|subject| !subject.is_admin) else { return true };
        let actions = access_actions(RequestCode::LIST_DELAYED, subject.is_strict);
        if !self.may_get(&Target::cluster(self.cluster)) {
            return self.find_denied_topic(subject, actions, message).is_none();
        }
        !topics_of(message)
            .any(|target| subject.access(&target, actions, Some(self.peer)).is_explicit_denial())
    }

    /// Returns true if the client may read `quota`. Without Get on the cluster, it may read the
    /// defaults, its account's quota, and the quotas of the resources on which it has Get.
    pub fn may_list_quota(&self, quota: &Quota) -> bool {
        let is_own = match quota.kind {
            QuotaKind::Topic => self.may_get(&Target::topic(&quota.name)),
            QuotaKind::Group => self.may_get(&Target::group(&quota.name)),
            QuotaKind::Account => quota.name == self.name(),
            _ => false,
        };
        is_own || quota.name == Quota::DEFAULT || self.may_get(&Target::cluster(self.cluster))
    }

    /// Returns true if the client may see the findings of `group`, which name its clients and messages.
    pub fn may_list_findings(&self, group: &str) -> bool {
        self.may_get(&Target::group(group)) || self.may_get(&Target::cluster(self.cluster))
    }

    /// Returns true if the client may see the rejected requests of `account` to `topic`. Either name
    /// is empty if it is unknown.
    pub fn may_list_rejections(&self, account: &str, topic: &str) -> bool {
        // A broker knows no account for the sends that it rejects together.
        let is_producer = |subject: &Subject| {
            subject.access(&Target::topic(topic), Action::Pub.into(), Some(self.peer)).allowed
        };
        !account.is_empty() && account == self.name()
            || !topic.is_empty() && self.may_get(&Target::topic(topic))
            || !topic.is_empty() && account.is_empty() && self.subject.is_some_and(is_producer)
            || self.may_get_cluster()
    }

    /// Returns true if the client may see the size of `topic`.
    pub fn may_list_size(&self, topic: &str) -> bool {
        self.may_get(&Target::topic(topic)) || self.may_get(&Target::cluster(self.cluster))
    }

    /// Returns true if the client has Get on the cluster, which shows the problems of all teams.
    pub fn may_get_cluster(&self) -> bool {
        self.may_get(&Target::cluster(self.cluster))
    }

    fn may_get(&self, target: &Target) -> bool {
        self.subject
            .is_none_or(|subject| subject.manage(target, Action::Get, Some(self.peer)).allowed)
    }

    /// Returns the first topic of `message` that the client may not read.
    fn find_denied_topic<'s>(
        &self,
        subject: &'s Subject,
        actions: Actions,
        message: &View<'_>,
    ) -> Option<(Target, Verdict<'s>)> {
        let peer = Some(self.peer);
        let stored_in = Target::topic(message.topic);
        let mut is_covered = subject.access(&stored_in, actions, peer).is_explicit_grant();
        for target in topics_of(message) {
            let verdict = subject.access(&target, actions, peer);
            if !verdict.allowed && (verdict.is_explicit_denial() || !is_covered) {
                return Some((target, verdict));
            }
            is_covered |= verdict.is_explicit_grant();
        }
        None
    }

    /// Checks that a request with this code may read `topic` under the rules for
    /// [shared](Resource::is_shared) topics. The broker uses this for its cluster's reply topic.
    ///
    /// # Errors
    /// Returns the missing permission.
    pub fn check_shared_topic(&self, code: RequestCode, topic: &str) -> Result<(), Denial> {
        let Some(subject) = self.subject else { return Ok(()) };
        let (target, actions) = (Target::topic(topic), access_actions(code, subject.is_strict));
        self.require(subject.access_shared(&target, actions, Some(self.peer)), target, actions)
    }

    /// Returns true if `requester` may send to a topic that this client may consume. Otherwise, a
    /// reply from this client cannot belong to a request from `requester`. The time grows with the
    /// number of rules, so callers should cache the result.
    pub fn may_reply_to(&self, requester: &Principal<'_>) -> bool {
        let may = |client: &Principal<'_>, target: &Target, action: Action| {
            let peer = Some(client.peer);
            client.subject.is_none_or(|it| it.access(target, action.into(), peer).allowed)
        };
        // Every topic matches the same rules as one of these names. The empty name matches only
        // the wildcards.
        let subjects = self.subject.into_iter().chain(requester.subject);
        let names = subjects.flat_map(|it| it.index.topic_names());
        [String::new()].into_iter().chain(names).any(|name| {
            let target = Target { kind: Kind::Topic, name };
            !target.is_shared()
                && may(requester, &target, Action::Pub)
                && may(self, &target, Action::Sub)
        })
    }

    fn check_requirement(&self, code: RequestCode, requirement: Requirement) -> Result<(), Denial> {
        let (Some(subject), peer) = (self.subject, Some(self.peer)) else { return Ok(()) };
        match requirement {
            Requirement::Access(target, Right::Pub) => {
                let verdict = subject.access(&target, Action::Pub.into(), peer);
                // Clients send traces with the application's account, so an account that may produce
                // or consume may also send traces, unless a rule denies it.
                let is_trace = target.name == topic::TRACE
                    && Permission::for_code(code) == Permission::Publish
                    && subject.is_client()
                    && !verdict.is_explicit_denial();
                if is_trace { Ok(()) } else { self.require(verdict, target, Action::Pub.into()) }
            }
            Requirement::Access(target, Right::Sub) => {
                let actions = access_actions(code, subject.is_strict);
                self.require(subject.access(&target, actions, peer), target, actions)
            }
            Requirement::Manage(target, action) => {
                self.require(subject.manage(&target, action, peer), target, action.into())
            }
            Requirement::Inspect(target, actions) => {
                self.require(subject.inspect(&target, actions, peer), target, actions.0.into())
            }
            Requirement::Browse { topic, group } => {
                let actions = Actions::from(Action::Sub);
                let on_topic = subject.access(&topic, actions, peer);
                self.require(on_topic, topic, actions)?;
                let on_group = subject.access(&group, actions, peer);
                let is_policy =
                    on_topic.matched.is_some_and(|found| found.entry.origin == Origin::Policy);
                if is_policy && on_group.matched.is_none() {
                    return Ok(());
                }
                self.require(on_group, group, actions)
            }
            Requirement::FilteredList(topic) => self.check_filtered_list(subject, topic),
            Requirement::FilteredQuery(topic) => {
                let actions = access_actions(code, subject.is_strict);
                let verdict = subject.access(&topic, actions, peer);
                if verdict.is_named_denial() {
                    self.require(verdict, topic, actions)
                } else {
                    Ok(())
                }
            }
            Requirement::Status => {
                let target = Target::cluster(self.cluster);
                let verdict = subject.inspect(&target, (Action::Get, Actions::default()), peer);
                match verdict.matched.is_none() && subject.index.allowed != Actions::default() {
                    true => Ok(()),
                    false => self.require(verdict, target, Action::Get.into()),
                }
            }
        }
    }

    fn check_filtered_list(&self, subject: &Subject, topic: Option<Target>) -> Result<(), Denial> {
        let peer = Some(self.peer);
        let cluster = Target::cluster(self.cluster);
        let on_cluster = subject.manage(&cluster, Action::Get, peer);
        if on_cluster.matched.is_some() {
            self.require(on_cluster, cluster, Action::Get.into())?;
        } else if !subject.index.allowed.intersects(Action::Get) {
            return self.require(on_cluster, topic.unwrap_or(cluster), Action::Get.into());
        }
        // An empty list would report a denied topic as a topic without messages.
        let Some(topic) = topic.filter(|_| !subject.is_admin) else { return Ok(()) };
        let actions = access_actions(RequestCode::LIST_DELAYED, subject.is_strict);
        let on_topic = subject.access(&topic, actions, peer);
        if on_cluster.allowed && !on_topic.is_explicit_denial() {
            return Ok(());
        }
        self.require(on_topic, topic, actions)
    }

    fn require(&self, verdict: Verdict<'_>, on: Target, actions: Actions) -> Result<(), Denial> {
        if verdict.allowed { Ok(()) } else { Err(self.missing(on, actions, Some(verdict))) }
    }

    fn missing(&self, target: Target, actions: Actions, verdict: Option<Verdict<'_>>) -> Denial {
        let entry = verdict.and_then(|it| it.matched).map(|it| it.entry);
        let rule = entry.filter(|it| it.origin == Origin::Policy && !it.allows);
        let action = actions.iter().next().expect("a requirement has an action");
        let rule = rule.map(|it| it.text.clone());
        let access_key = self.name();
        // A denial with a name or a prefix is deliberate, so no command overrides it.
        let is_deliberate = verdict.is_some_and(Verdict::is_named_denial);
        let subject = self.subject.filter(|_| !is_deliberate);
        let grant =
            subject.and_then(|subject| grant_command(&access_key, &subject.index, &target, action));
        Denial::NoPermission {
            access_key,
            action,
            target,
            rule,
            grant: grant.map(String::into_boxed_str),
        }
    }

    fn name(&self) -> String {
        self.account.map(|it| it.0.to_string()).unwrap_or_default()
    }
}

/// Returns the destination of `message`, and the original topic of a retry message or dead letter.
fn topics_of(message: &View<'_>) -> impl Iterator<Item = Target> + use<> {
    let destination = destination(message);
    let is_copy = topic::is_retry(destination) || topic::is_dead_letter(destination);
    let origin = text(message, property::RETRY_TOPIC).filter(|_| is_copy);
    std::iter::once(Target::topic(destination)).chain(origin.map(Target::topic))
}
