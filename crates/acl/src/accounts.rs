//! Accounts and the evaluation of their permissions.

use std::collections::BTreeMap;
use std::net::IpAddr;

use crate::addresses::Addresses;
use crate::rights::{Right, Rights, Rule};
use crate::wants::Resource;

/// A broker's access control list.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Acl {
    /// Requests from these addresses need no account.
    pub trusted: Addresses,
    /// The accounts by access key.
    pub accounts: BTreeMap<String, Account>,
}

/// One account.
#[derive(Clone, Default, PartialEq)]
pub struct Account {
    /// The key with which the account's clients sign requests.
    pub secret_key: String,
    /// Requests for this account from these addresses need no signature and skip the permission
    /// checks.
    pub trusted: Addresses,
    /// Whether the account may make administrative requests.
    pub is_admin: bool,
    /// Whether the account is disabled, so that all of its requests are denied.
    pub is_disabled: bool,
    /// The permissions for topics that have no rule.
    pub topic_default: Rights,
    /// The permissions for groups that have no rule.
    pub group_default: Rights,
    /// The rules by topic. A name that ends in `*` matches every topic with that prefix.
    pub topics: BTreeMap<String, Rule>,
    /// The rules by group. A name that ends in `*` matches every group with that prefix.
    pub groups: BTreeMap<String, Rule>,
}

impl std::fmt::Debug for Account {
    fn fmt(&self, to: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let mut all = to.debug_struct("Account");
        all.field("is_admin", &self.is_admin).field("topics", &self.topics);
        all.field("groups", &self.groups).finish_non_exhaustive()
    }
}

impl Account {
    /// Returns true if the account has `right` on `resource` for a request from `peer`. If `peer`
    /// is `None`, rules that are restricted to addresses do not apply. A matching rule takes
    /// precedence over the default, and an administrator without rules has every permission.
    pub fn may(&self, resource: &Resource, right: Right, peer: Option<IpAddr>) -> bool {
        if self.is_admin && self.topics.is_empty() && self.groups.is_empty() {
            return true;
        }
        let default = match resource {
            Resource::Topic(_) => self.topic_default,
            Resource::Group(_) => self.group_default,
        };
        self.says_of(resource, peer).unwrap_or(default).has(right)
    }

    /// Returns the permissions of the rule that matches `resource` and `peer`. An exact name takes
    /// precedence over the longest matching prefix.
    pub fn says_of(&self, resource: &Resource, peer: Option<IpAddr>) -> Option<Rights> {
        let (all, name) = match resource {
            Resource::Topic(name) => (&self.topics, name),
            Resource::Group(name) => (&self.groups, name),
        };
        let begins =
            |known: &str| known.strip_suffix('*').is_some_and(|part| name.starts_with(part));
        let longest = || {
            let all = all.iter().filter(|(known, rule)| begins(known) && rule.is_about(peer));
            Some(all.max_by_key(|(known, _)| known.len())?.1)
        };
        let named = all.get(name).filter(|rule| rule.is_about(peer));
        named.or_else(longest).map(|rule| rule.rights)
    }
}
