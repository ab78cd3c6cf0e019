//! The decisions of [`Acl`](crate::Acl), which evaluates only files without policies.

use std::net::IpAddr;

use message::record::View;
use message::{property, topic};
use protocol::{RemotingCommand, RequestCode};

use crate::accounts::Account;
use crate::rights::{Right, Rights};
use crate::wants::{Permission, Resource, Wants, sends};

/// The reason why a request is denied.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Denied {
    /// The request has no access key.
    #[error("this broker requires authentication; give the client an access key and a secret key")]
    Nobody,
    /// The account is unknown or disabled, or the signature is invalid. The error deliberately does
    /// not reveal which.
    #[error("access key {0:?} or its secret key is wrong")]
    Wrong(String),
    /// The request requires an administrator.
    #[error("access key {0:?} is not an administrator, which this request requires")]
    NoAdmin(String),
    /// The account lacks a permission.
    #[error("access key {access_key:?} has no {right} permission on {resource}")]
    NoRight {
        /// The account's access key.
        access_key: String,
        /// The missing permission.
        right: Right,
        /// The topic or group on which the permission is missing.
        resource: Resource,
    },
}

/// An authenticated client. It outlives reloads of the accounts, and
/// [`Acl::caller`](crate::Acl::caller) looks up its current permissions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    /// The access key, or `None` if the client needed no account because of its address.
    pub(crate) access_key: Option<String>,
    pub(crate) peer: IpAddr,
}

impl Identity {
    /// Returns the access key, or `None` if the client needed no account because of its address.
    pub fn access_key(&self) -> Option<&str> {
        self.access_key.as_deref()
    }
}

/// An authenticated client and its permissions.
#[derive(Clone, Copy, Debug)]
pub struct Caller<'a> {
    pub(crate) access_key: Option<&'a str>,
    /// The permissions, or `None` if the client's address is exempt from all checks.
    pub(crate) account: Option<&'a Account>,
    pub(crate) peer: IpAddr,
}

impl Caller<'_> {
    /// Returns the caller's identity, for later checks.
    pub fn identity(&self) -> Identity {
        Identity { access_key: self.access_key.map(str::to_owned), peer: self.peer }
    }

    /// Returns true if the caller's address is exempt from all permission checks.
    pub fn is_trusted(&self) -> bool {
        self.account.is_none()
    }

    /// Checks the permissions on the topics and groups that `request` names.
    ///
    /// # Errors
    /// Returns the first missing permission.
    pub fn check(&self, request: &RemotingCommand, permission: Permission) -> Result<(), Denied> {
        let Some(account) = self.account else { return Ok(()) };
        let rights = match permission.wants(request) {
            Wants::Admin if !account.is_admin => return Err(Denied::NoAdmin(self.name())),
            Wants::Admin | Wants::Account => Vec::new(),
            Wants::Rights(rights) => rights,
        };
        for (resource, right) in rights {
            // Clients send traces with the application's account, so an account that may produce or
            // consume may also send traces, unless a rule states otherwise.
            let is_trace = permission == Permission::Publish
                && matches!(&resource, Resource::Topic(name) if name == topic::TRACE)
                && account.has_any_permission()
                && self.explicit_rights(&resource) != Some(Rights::default());
            if !is_trace {
                self.require(resource, right)?;
            }
        }
        if permission == Permission::Heartbeat && !account.has_any_permission() {
            return Err(self.missing(Resource::topic("*"), Right::Pub));
        }
        Ok(())
    }

    /// Checks that the caller may use `message` in a request with this code. Ending a transaction
    /// requires the permission to send the message, and all other requests read it.
    ///
    /// # Errors
    /// Returns the missing permission.
    pub fn check_message(&self, code: RequestCode, message: &View<'_>) -> Result<(), Denied> {
        match code {
            RequestCode::END_TRANSACTION => self.check_send(destination(message)),
            _ => self.check_read(message),
        }
    }

    /// Checks that the caller may send to `topic`.
    ///
    /// # Errors
    /// Returns the missing permission.
    pub fn check_send(&self, topic: &str) -> Result<(), Denied> {
        let (resource, right) = sends(Resource::topic(topic));
        self.require(resource, right)
    }

    /// Checks that the caller may read `message`.
    ///
    /// A delayed or half message requires SUB on its destination, and a retry message or dead
    /// letter also requires SUB on its original topic. An explicit rule for the system, retry or
    /// dead letter topic is sufficient, unless another rule is DENY for the message's topic.
    ///
    /// # Errors
    /// Returns the missing permission.
    pub fn check_read(&self, message: &View<'_>) -> Result<(), Denied> {
        let destination = destination(message);
        let is_copy = topic::is_retry(destination) || topic::is_dead_letter(destination);
        let origin = text(message, property::RETRY_TOPIC).filter(|_| is_copy);
        let is_granted = |resource: &Resource| {
            self.may(resource, Right::Sub) && self.explicit_rights(resource).is_some()
        };
        let mut is_covered = is_granted(&Resource::topic(message.topic));
        for resource in [destination].into_iter().chain(origin).map(Resource::topic) {
            let is_denied = self.explicit_rights(&resource) == Some(Rights::default());
            if !self.may(&resource, Right::Sub) && (is_denied || !is_covered) {
                return Err(self.missing(resource, Right::Sub));
            }
            is_covered |= is_granted(&resource);
        }
        Ok(())
    }

    /// Checks that the caller may read `topic` under the rules for
    /// [shared](Resource::is_shared) topics. The broker uses this for its cluster's reply topic.
    ///
    /// # Errors
    /// Returns the missing permission.
    pub fn check_shared_topic(&self, topic: &str) -> Result<(), Denied> {
        let resource = Resource::topic(topic);
        match self.account.is_none_or(|it| it.may_read_shared(&resource, Some(self.peer))) {
            true => Ok(()),
            false => Err(self.missing(resource, Right::Sub)),
        }
    }

    /// Returns true if `requester` may send to a topic that this caller may consume. Otherwise, a
    /// reply from this caller cannot belong to a request from `requester`.
    pub fn may_reply_to(&self, requester: &Caller<'_>) -> bool {
        // Every topic matches the same rules as one of these names. The empty name matches only
        // the defaults.
        let rules =
            self.account.into_iter().chain(requester.account).flat_map(|it| it.topics.keys());
        let mut names = [""].into_iter().chain(rules.map(String::as_str));
        names.any(|name| {
            let resource = Resource::Topic(name.to_owned());
            !resource.is_shared()
                && requester.may(&resource, Right::Pub)
                && self.may(&resource, Right::Sub)
        })
    }

    fn may(&self, resource: &Resource, right: Right) -> bool {
        self.account.is_none_or(|account| account.may(resource, right, Some(self.peer)))
    }

    fn explicit_rights(&self, resource: &Resource) -> Option<Rights> {
        self.account?.explicit_rights(resource, Some(self.peer))
    }

    fn require(&self, resource: Resource, right: Right) -> Result<(), Denied> {
        if self.may(&resource, right) { Ok(()) } else { Err(self.missing(resource, right)) }
    }

    fn missing(&self, resource: Resource, right: Right) -> Denied {
        Denied::NoRight { access_key: self.name(), right, resource }
    }

    fn name(&self) -> String {
        self.access_key.unwrap_or_default().to_owned()
    }
}

/// Returns the topic to which a delayed or half message will be delivered. Returns the topic of the
/// record for all other messages.
pub(crate) fn destination<'a>(message: &View<'a>) -> &'a str {
    let is_pending = topic::STAGING.contains(&message.topic);
    text(message, property::REAL_TOPIC).filter(|_| is_pending).unwrap_or(message.topic)
}

pub(crate) fn text<'a>(message: &View<'a>, name: &str) -> Option<&'a str> {
    std::str::from_utf8(message.property(name)?).ok()
}
