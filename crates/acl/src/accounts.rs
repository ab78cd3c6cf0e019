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
    ///
    /// Unless the account is an administrator, SUB on a [shared](Resource::is_shared) resource
    /// requires a rule with its exact name. An account that may read every topic may also read the
    /// shared topics.
    pub fn may(&self, resource: &Resource, right: Right, peer: Option<IpAddr>) -> bool {
        match right == Right::Sub && resource.is_shared() {
            true => self.may_read_shared(resource, peer),
            false => self.has(resource, right, peer),
        }
    }

    /// Returns true if the account has SUB on a resource that contains the data of other topics.
    pub(crate) fn may_read_shared(&self, resource: &Resource, peer: Option<IpAddr>) -> bool {
        let is_named = self.rule_for(resource, peer).is_some_and(|(name, _)| !name.ends_with('*'));
        let reads_every_topic = || {
            let mut rules = self.topics.values().filter(|rule| rule.is_about(peer));
            matches!(resource, Resource::Topic(_))
                && self.has(&Resource::Topic(String::new()), Right::Sub, peer)
                && rules.all(|rule| rule.rights.subscribe)
        };
        self.has(resource, Right::Sub, peer) && (self.is_admin || is_named || reads_every_topic())
    }

    /// Evaluates the rules and defaults without the restriction on shared resources.
    fn has(&self, resource: &Resource, right: Right, peer: Option<IpAddr>) -> bool {
        if self.is_admin && self.topics.is_empty() && self.groups.is_empty() {
            return true;
        }
        let default = match resource {
            Resource::Topic(_) => self.topic_default,
            Resource::Group(_) => self.group_default,
        };
        self.says_of(resource, peer).unwrap_or(default).has(right)
    }

    /// Returns true if the account is an administrator or has a permission on any topic or group.
    pub(crate) fn has_any_permission(&self) -> bool {
        let rules = self.topics.values().chain(self.groups.values()).map(|rule| rule.rights);
        let mut all = [self.topic_default, self.group_default].into_iter().chain(rules);
        self.is_admin || all.any(|rights| rights != Rights::default())
    }

    /// Returns the permissions of the rule that matches `resource` and `peer`. An exact name takes
    /// precedence over the longest matching prefix.
    pub fn says_of(&self, resource: &Resource, peer: Option<IpAddr>) -> Option<Rights> {
        self.rule_for(resource, peer).map(|(_, rights)| rights)
    }

    /// Like [`Account::says_of`], but ignores the rule `*`, which is equivalent to a default.
    pub(crate) fn explicit_rights(
        &self,
        resource: &Resource,
        peer: Option<IpAddr>,
    ) -> Option<Rights> {
        self.rule_for(resource, peer).filter(|(name, _)| *name != "*").map(|(_, rights)| rights)
    }

    /// Returns the name pattern and the permissions of the rule that matches.
    fn rule_for(&self, resource: &Resource, peer: Option<IpAddr>) -> Option<(&str, Rights)> {
        let (all, name) = match resource {
            Resource::Topic(name) => (&self.topics, name),
            Resource::Group(name) => (&self.groups, name),
        };
        let begins =
            |known: &str| known.strip_suffix('*').is_some_and(|part| name.starts_with(part));
        let longest = || {
            let all = all.iter().filter(|(known, rule)| begins(known) && rule.is_about(peer));
            all.max_by_key(|(known, _)| known.len())
        };
        let named = all.get_key_value(name).filter(|(_, rule)| rule.is_about(peer));
        named.or_else(longest).map(|(pattern, rule)| (pattern.as_str(), rule.rights))
    }
}

#[cfg(test)]
mod tests {
    use message::{group, topic};

    use super::*;

    fn may_subscribe(permissions: &str, resource: &Resource) -> bool {
        let file =
            format!("accounts: [{{accessKey: the-shop, secretKey: 12345678, {permissions}}}]");
        let acl = Acl::parse(file.as_bytes()).unwrap();
        acl.accounts["the-shop"].may(resource, Right::Sub, None)
    }

    #[test]
    fn shared_topics_require_an_exact_rule_or_access_to_every_topic() {
        for name in [
            topic::SCHEDULE,
            topic::TIMER,
            topic::TRANS_HALF,
            topic::TRANS_OP_HALF,
            topic::TRANS_CHECK_MAX_TIME,
            topic::TRACE,
        ] {
            for (permissions, expected) in [
                ("defaultTopicPerm: SUB".to_owned(), true),
                ("defaultTopicPerm: SUB, topicPerms: [Secret=DENY]".to_owned(), false),
                ("defaultTopicPerm: SUB, topicPerms: [Secret=PUB]".to_owned(), false),
                (format!("topicPerms: [{}*=SUB]", &name[..1]), false),
                (format!("topicPerms: [{name}=SUB]"), true),
                (format!("topicPerms: [{name}=PUB]"), false),
                ("admin: true".to_owned(), true),
            ] {
                let actual = may_subscribe(&permissions, &Resource::topic(name));
                assert_eq!(actual, expected, "{name} with {permissions}");
            }
        }
    }

    #[test]
    fn default_permission_does_not_cover_the_progress_of_the_broker() {
        for progress in [group::TRANSACTION, group::DECOMMISSION].map(Resource::group) {
            assert!(!may_subscribe("defaultTopicPerm: SUB, defaultGroupPerm: SUB", &progress));
            assert!(may_subscribe("admin: true", &progress));
        }
    }
}
