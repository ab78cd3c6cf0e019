//! Manages accounts and their permissions, with the user and ACL requests of RocketMQ 5.3.
//! RocketMQ 4.9 rejects these requests as unsupported.
//!
//! Each broker name has its own accounts, and a replica can have local accounts. Apply each change to
//! every address that [`Admin::accounts`] returns.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use protocol::body::{AclConfig, AclInfo, PolicyEntryInfo, PolicyInfo, UserInfo, decode_list};
use protocol::header::{AclRequestHeader, UserRequestHeader};
use protocol::{RemotingCommand, RequestCode, ResponseCode};

use crate::admin::Admin;
use crate::error::ClientError;

/// An account on one broker. It never contains the secret key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Account {
    /// The account name, which clients use as their access key.
    pub name: String,
    /// Whether the account may perform administrative operations.
    pub admin: bool,
    /// Whether the broker rejects all of the account's requests.
    pub disabled: bool,
    /// The account's permissions, sorted by resource.
    pub rules: Vec<AccessRule>,
}

/// An account's permission on a topic or consumer group.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct AccessRule {
    /// The resource, as `Topic:NAME` or `Group:NAME`. The name may end in the wildcard `*`.
    pub resource: String,
    /// The permission: `PUB`, `SUB`, `PUB|SUB` or `DENY`. RocketMQ 5 can also report other actions,
    /// such as `GET`, and partial denials, such as `DENY PUB`.
    pub permission: String,
    /// The client addresses to which the rule applies. An empty list matches all addresses.
    pub addresses: Vec<String>,
}

/// A change to an account. Fields that are `None` keep their current values.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct AccountChange {
    /// The secret key, which a new account requires.
    pub secret: Option<String>,
    /// Whether the account may perform administrative operations.
    pub admin: Option<bool>,
    /// Whether the broker rejects all of the account's requests.
    pub disabled: Option<bool>,
    /// The rules to add. Each rule replaces the existing rule for the same resource.
    pub grant: Vec<AccessRule>,
    /// The resources whose rules are removed, in the form of [`AccessRule::resource`].
    pub revoke: Vec<String>,
}

/// Omits the secret key.
impl fmt::Debug for AccountChange {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        (formatter.debug_struct("AccountChange"))
            .field("admin", &self.admin)
            .field("disabled", &self.disabled)
            .field("grant", &self.grant)
            .field("revoke", &self.revoke)
            .finish_non_exhaustive()
    }
}

impl AccessRule {
    /// Parses a topic rule in the syntax of `plain_acl.yml`: `NAME=PERMISSION`, optionally followed
    /// by `@` and space-separated client addresses.
    ///
    /// # Errors
    /// Returns a message for the user if the rule is malformed.
    pub fn topic(rule: &str) -> Result<Self, String> {
        Self::parse("Topic", rule)
    }

    /// Parses a consumer group rule, in the same syntax as [`AccessRule::topic`].
    ///
    /// # Errors
    /// Returns a message for the user if the rule is malformed.
    pub fn group(rule: &str) -> Result<Self, String> {
        Self::parse("Group", rule)
    }

    fn parse(kind: &str, rule: &str) -> Result<Self, String> {
        let (name, permission) = (rule.split_once('='))
            .filter(|(name, _)| !name.trim().is_empty())
            .ok_or_else(|| format!("{rule:?} is not a rule; use NAME=PERMISSION, as in a=PUB"))?;
        let acl::Rule { rights, .. } = permission.parse::<acl::Rule>()?;
        let addresses = permission.split_once('@').map_or("", |(_, addresses)| addresses);
        let permission = match (rights.publish, rights.subscribe) {
            (true, true) => "PUB|SUB",
            (true, false) => "PUB",
            (false, true) => "SUB",
            (false, false) => "DENY",
        };
        Ok(Self {
            resource: format!("{kind}:{}", name.trim()),
            permission: permission.to_owned(),
            addresses: addresses.split_whitespace().map(str::to_owned).collect(),
        })
    }

    fn from_entry(entry: PolicyEntryInfo) -> Self {
        let actions = entry.actions.join("|").to_ascii_uppercase();
        let permission = match (entry.decision.eq_ignore_ascii_case("Deny"), actions.as_str()) {
            (true, "ALL") => "DENY".to_owned(),
            (true, _) => format!("DENY {actions}"),
            (false, _) => actions.clone(),
        };
        Self { resource: entry.resource, permission, addresses: entry.source_ips }
    }

    fn to_entry(&self) -> PolicyEntryInfo {
        let (decision, actions) = match self.permission.strip_prefix("DENY") {
            Some("") => ("Deny", "ALL"),
            Some(actions) => ("Deny", actions.trim()),
            None => ("Allow", self.permission.as_str()),
        };
        // RocketMQ writes actions as `Pub` and `Sub`.
        let capitalize = |action: &str| -> String {
            let lower = action.chars().skip(1).map(|letter| letter.to_ascii_lowercase());
            action.chars().take(1).chain(lower).collect()
        };
        PolicyEntryInfo {
            resource: self.resource.clone(),
            actions: actions.split('|').map(capitalize).collect(),
            source_ips: self.addresses.clone(),
            decision: decision.to_owned(),
        }
    }
}

/// Formats the rule as `Topic:orders=PUB|SUB`, followed by `@` and its addresses if it has any.
impl fmt::Display for AccessRule {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}={}", self.resource, self.permission)?;
        if !self.addresses.is_empty() {
            write!(formatter, "@{}", self.addresses.join(" "))?;
        }
        Ok(())
    }
}

impl Admin {
    /// Returns the sorted addresses of all registered brokers, including slaves and followers. A
    /// broker that is down is not registered, so it is omitted.
    ///
    /// # Errors
    /// Returns [`ClientError::BrokerUnknown`] if no broker is registered. See also
    /// [`Admin::clusters`].
    pub async fn broker_addresses(&self) -> Result<Vec<String>, ClientError> {
        let brokers = self.clusters().await?.broker_addr_table.into_values();
        let addresses: BTreeSet<String> =
            brokers.flat_map(|broker| broker.broker_addrs.into_values()).collect();
        if addresses.is_empty() {
            return Err(ClientError::no_master(""));
        }
        Ok(addresses.into_iter().collect())
    }

    /// Returns the accounts of one broker, sorted by name.
    ///
    /// # Errors
    /// Returns an error if access control is disabled on the broker, or if the client's account is
    /// not an administrator. See also [`Admin::topics_at`].
    pub async fn accounts_at(&self, address: &str) -> Result<Vec<Account>, ClientError> {
        let (users, acls) = self.users_at(address).await?;
        Ok(to_accounts(users, acls))
    }

    /// Returns the users of one broker, including their secret keys, and their rules.
    pub(crate) async fn users_at(
        &self,
        address: &str,
    ) -> Result<(Vec<UserInfo>, Vec<AclInfo>), ClientError> {
        let request = RemotingCommand::request_without_header;
        // RocketMQ responds with an empty body instead of an empty list.
        let users = self.get(address, request(RequestCode::AUTH_LIST_USER)).await?;
        let users: Vec<UserInfo> =
            users.body(|body| if body.is_empty() { Ok(Vec::new()) } else { decode_list(body) })?;
        let acls = self.get(address, request(RequestCode::AUTH_LIST_ACL)).await?;
        let acls: Vec<AclInfo> =
            acls.body(|body| if body.is_empty() { Ok(Vec::new()) } else { decode_list(body) })?;
        Ok((users, acls))
    }

    /// Returns the contents of one broker's ACL files, including the secret keys and white lists, or
    /// `None` if the broker does not support the request.
    pub(crate) async fn acl_config_at(
        &self,
        address: &str,
    ) -> Result<Option<AclConfig>, ClientError> {
        let code = RequestCode::GET_BROKER_CLUSTER_ACL_CONFIG;
        match self.get(address, RemotingCommand::request_without_header(code)).await {
            Err(ClientError::Refused {
                code: ResponseCode::REQUEST_CODE_NOT_SUPPORTED, ..
            }) => Ok(None),
            response => response?.body(AclConfig::decode).map(Some),
        }
    }

    /// Creates an account on one broker, and then grants its permissions.
    ///
    /// # Errors
    /// Returns an error if the account exists, or if the name or secret key is shorter than 7
    /// characters. If only the grant fails, the account exists without permissions. See also
    /// [`Admin::accounts_at`].
    pub async fn create_account_at(
        &self,
        address: &str,
        name: &str,
        change: &AccountChange,
    ) -> Result<(), ClientError> {
        let change = AccountChange { admin: Some(change.admin.unwrap_or(false)), ..change.clone() };
        self.put_user(address, RequestCode::AUTH_CREATE_USER, name, &change).await?;
        self.grant(address, name, &change.grant).await
    }

    /// Changes an existing account on one broker.
    ///
    /// # Errors
    /// Returns an error if the account does not exist. The change takes several requests, so a
    /// failure can leave it partly applied. The call is safe to retry. See also
    /// [`Admin::accounts_at`].
    pub async fn update_account_at(
        &self,
        address: &str,
        name: &str,
        change: &AccountChange,
    ) -> Result<(), ClientError> {
        // A request with an empty resource would remove all of the account's rules.
        for resource in change.revoke.iter().filter(|resource| !resource.is_empty()) {
            let header = AclRequestHeader {
                subject: Some(subject(name)),
                resource: Some(resource.clone()),
                ..AclRequestHeader::default()
            };
            self.execute(address, RequestCode::AUTH_DELETE_ACL, &header).await?;
        }
        self.grant(address, name, &change.grant).await?;
        // This request is last, because it can invalidate the client's own credentials.
        if change.secret.is_some() || change.admin.is_some() || change.disabled.is_some() {
            self.put_user(address, RequestCode::AUTH_UPDATE_USER, name, change).await?;
        }
        Ok(())
    }

    /// Deletes an account and its permissions from one broker.
    ///
    /// # Errors
    /// Returns an error if the account does not exist. See also [`Admin::accounts_at`].
    pub async fn delete_account_at(&self, address: &str, name: &str) -> Result<(), ClientError> {
        self.execute(address, RequestCode::AUTH_DELETE_USER, &user_header(name)).await
    }

    async fn put_user(
        &self,
        address: &str,
        code: RequestCode,
        name: &str,
        change: &AccountChange,
    ) -> Result<(), ClientError> {
        let user_type = change.admin.map(|admin| if admin { "Super" } else { "Normal" });
        let status = change.disabled.map(|disabled| if disabled { "disable" } else { "enable" });
        let user = UserInfo {
            username: name.to_owned(),
            password: change.secret.clone().unwrap_or_default(),
            user_type: user_type.unwrap_or_default().to_owned(),
            user_status: status.unwrap_or_default().to_owned(),
        };
        let command = RemotingCommand::request(code, &user_header(name));
        self.get(address, command.with_body(user.encode())).await.map(drop)
    }

    async fn grant(
        &self,
        address: &str,
        name: &str,
        rules: &[AccessRule],
    ) -> Result<(), ClientError> {
        if rules.is_empty() {
            return Ok(());
        }
        let entries = rules.iter().map(AccessRule::to_entry).collect();
        let policies = vec![PolicyInfo { policy_type: "Custom".to_owned(), entries }];
        let body = AclInfo { subject: subject(name), policies };
        let header =
            AclRequestHeader { subject: Some(subject(name)), ..AclRequestHeader::default() };
        let command = RemotingCommand::request(RequestCode::AUTH_CREATE_ACL, &header);
        self.get(address, command.with_body(body.encode())).await.map(drop)
    }
}

/// Combines users with their rules, sorted by name.
pub(crate) fn to_accounts(users: Vec<UserInfo>, acls: Vec<AclInfo>) -> Vec<Account> {
    let mut policies: BTreeMap<String, Vec<PolicyInfo>> =
        acls.into_iter().map(|acl| (acl.subject, acl.policies)).collect();
    let mut accounts = Vec::new();
    for user in users {
        let policies = policies.remove(&subject(&user.username)).unwrap_or_default();
        let entries = policies.into_iter().flat_map(|policy| policy.entries);
        let mut rules: Vec<AccessRule> = entries.map(AccessRule::from_entry).collect();
        rules.sort();
        accounts.push(Account {
            admin: user.user_type.eq_ignore_ascii_case("Super"),
            disabled: user.user_status.eq_ignore_ascii_case("disable"),
            name: user.username,
            rules,
        });
    }
    accounts.sort_by(|left, right| left.name.cmp(&right.name));
    accounts
}

fn subject(name: &str) -> String {
    format!("User:{name}")
}

fn user_header(name: &str) -> UserRequestHeader {
    UserRequestHeader { username: Some(name.to_owned()), filter: None }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rules_are_normalized_and_survive_the_wire_format() {
        for (input, expected) in [
            (" orders = sub|pub", "Topic:orders=PUB|SUB"),
            ("*=deny", "Topic:*=DENY"),
            ("a*=PUB@10.0.0.* 10.1.0.0/16", "Topic:a*=PUB@10.0.0.* 10.1.0.0/16"),
        ] {
            let rule = AccessRule::topic(input).unwrap();
            assert_eq!(rule.to_string(), expected);
            assert_eq!(AccessRule::from_entry(rule.to_entry()), rule);
        }
        assert_eq!(AccessRule::group("g=PUB|SUB").unwrap().to_entry().actions, ["Pub", "Sub"]);
        for invalid in ["orders", "=PUB", "orders=", "orders=ALL", "orders=PUB@"] {
            assert!(AccessRule::topic(invalid).is_err(), "{invalid}");
        }
    }

    #[test]
    fn debug_output_omits_the_secret() {
        let change = AccountChange { secret: Some("hunter22".into()), ..Default::default() };
        assert!(!format!("{change:?}").contains("hunter"));
    }
}
