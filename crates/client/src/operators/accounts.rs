//! Manages accounts and their permissions, with the user and ACL requests of RocketMQ 5.3.
//! RocketMQ 4.9 rejects these requests as unsupported.
//!
//! Each broker name has its own accounts, and a replica can have local accounts. Apply each change to
//! every address that [`Admin::accounts`] returns.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::IpAddr;

use acl::{ALL_POLICIES, Explanation, PLAIN_POLICY, PolicyRule, STRICT_FIELD};
use protocol::body::{AclInfo, PolicyEntryInfo, PolicyInfo, UserInfo, decode_list};
use protocol::header::{AclRequestHeader, UserRequestHeader};
use protocol::{RemotingCommand, RequestCode};

use crate::error::ClientError;
use crate::operators::admin::Admin;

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

/// An account's permission on a topic, a consumer group or the cluster.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct AccessRule {
    /// The resource, as `Topic:NAME` or `Group:NAME`. The name may end in the wildcard `*`. A
    /// policy rule can also have `Cluster:NAME` or `*`.
    pub resource: String,
    /// The permission: `PUB`, `SUB`, `PUB|SUB` or `DENY`. RocketMQ 5 can also report other actions,
    /// such as `GET`, and partial denials, such as `DENY PUB`. A policy rule has a decision and
    /// actions, as in `ALLOW GET|LIST` or `DEFAULT DENY ALL`.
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
    /// The rules to add. They replace the existing rules for the same resources.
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

    /// Parses a policy rule of ACL 2.0, such as `Topic:team_*=ALLOW CREATE|DELETE@10.0.0.0/8`. Unlike
    /// the rules of `plain_acl.yml`, it does not affect the actions that it does not name.
    ///
    /// # Errors
    /// Returns a message for the user if the rule is malformed.
    pub fn policy(rule: &str) -> Result<Self, String> {
        Ok(Self::from_policy(&rule.parse()?))
    }

    /// Returns true if the rule is a policy rule.
    pub fn is_policy(&self) -> bool {
        self.permission.contains(' ')
    }

    /// Returns true if the rule applies only to requests that match no other rule.
    pub fn is_default(&self) -> bool {
        self.permission.starts_with("DEFAULT ")
    }

    fn policy_type(&self) -> &'static str {
        match self.permission.as_str() {
            "PUB" | "SUB" | "PUB|SUB" | "DENY" => PLAIN_POLICY,
            _ if self.is_default() => "Default",
            _ => "Custom",
        }
    }

    fn from_policy(rule: &PolicyRule) -> Self {
        let PolicyEntryInfo { resource, source_ips, .. } = rule.to_entry();
        Self { resource, permission: rule.permission(), addresses: source_ips }
    }

    fn parse(kind: &str, rule: &str) -> Result<Self, String> {
        let (name, permission) = (rule.split_once('='))
            .filter(|(name, _)| !name.trim().is_empty())
            .ok_or_else(|| format!("{rule:?} is not a rule; use NAME=PERMISSION, as in a=PUB"))?;
        let (actions, suffix) =
            permission.split_at(permission.find('@').unwrap_or(permission.len()));
        let acl::Rule { rights, .. } =
            format!("{}{suffix}", actions.replace(',', "|")).parse::<acl::Rule>()?;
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
        let permission = self.permission.trim_start_matches("DEFAULT ");
        let (decision, actions) = match permission.strip_prefix("DENY") {
            Some("") => ("Deny", "ALL"),
            Some(actions) => ("Deny", actions.trim()),
            None => ("Allow", permission.trim_start_matches("ALLOW ")),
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
    /// Returns an error if access control is disabled on the broker, or if the client's account lacks
    /// Get on the cluster. See also [`Admin::topics_at`].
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
        let policy_type = Some(PLAIN_POLICY.to_owned());
        let header = AclRequestHeader { policy_type, ..AclRequestHeader::default() };
        let acls = RemotingCommand::request(RequestCode::AUTH_LIST_ACL, &header);
        let acls = self.get(address, acls).await?;
        let acls: Vec<AclInfo> =
            acls.body(|body| if body.is_empty() { Ok(Vec::new()) } else { decode_list(body) })?;
        Ok((users, acls))
    }

    /// Returns the decision of one broker for every action of an account on `resource`, which is
    /// `Topic:NAME`, `Group:NAME` or `Cluster:NAME`. White lists and rules with addresses apply only
    /// if the client's address `from` is given. Only hotfire supports this request.
    ///
    /// # Errors
    /// Returns an error if the account does not exist or the resource is malformed. See also
    /// [`Admin::accounts_at`].
    pub async fn explain_access_at(
        &self,
        address: &str,
        name: &str,
        resource: &str,
        from: Option<IpAddr>,
    ) -> Result<Vec<Explanation>, ClientError> {
        let mut command = RemotingCommand::request(RequestCode::EXPLAIN_ACCESS, &user_header(name));
        command.ext_fields.insert("resource", resource);
        if let Some(from) = from {
            command.ext_fields.insert("sourceIp", from.to_string());
        }
        self.get(address, command).await?.body(decode_list)
    }

    /// Creates an account on one broker, and then grants its permissions.
    ///
    /// # Errors
    /// If only the grant fails, the account exists without permissions. See also
    /// [`Admin::create_user_at`].
    pub async fn create_account_at(
        &self,
        address: &str,
        name: &str,
        change: &AccountChange,
    ) -> Result<(), ClientError> {
        self.create_user_at(address, name, change).await?;
        self.grant(address, name, &change.grant).await
    }

    /// Creates an account on one broker, without granting its permissions. If they include a policy
    /// rule, the account is strict, so it also needs rules to read names and statistics.
    ///
    /// # Errors
    /// Returns an error if the account exists, or if the secret key is shorter than 7 characters.
    /// See also [`Admin::accounts_at`].
    pub async fn create_user_at(
        &self,
        address: &str,
        name: &str,
        change: &AccountChange,
    ) -> Result<(), ClientError> {
        self.get(address, creation_request(name, change)).await.map(drop)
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
        self.send_all(address, update_requests(name, change)).await
    }

    /// Deletes an account and its permissions from one broker.
    ///
    /// # Errors
    /// Returns an error if the account does not exist. See also [`Admin::accounts_at`].
    pub async fn delete_account_at(&self, address: &str, name: &str) -> Result<(), ClientError> {
        self.get(address, deletion_request(name)).await.map(drop)
    }

    pub(crate) async fn put_user(
        &self,
        address: &str,
        code: RequestCode,
        name: &str,
        change: &AccountChange,
        is_strict: Option<bool>,
    ) -> Result<(), ClientError> {
        self.get(address, user_request(code, name, change, is_strict)).await.map(drop)
    }

    pub(crate) async fn grant(
        &self,
        address: &str,
        name: &str,
        rules: &[AccessRule],
    ) -> Result<(), ClientError> {
        self.send_all(address, grant_requests(name, rules)).await
    }

    async fn send_all(
        &self,
        address: &str,
        requests: Vec<RemotingCommand>,
    ) -> Result<(), ClientError> {
        for request in requests {
            self.get(address, request).await?;
        }
        Ok(())
    }
}

fn user_request(
    code: RequestCode,
    name: &str,
    change: &AccountChange,
    is_strict: Option<bool>,
) -> RemotingCommand {
    let mut command = RemotingCommand::request(code, &user_header(name));
    if let Some(is_strict) = is_strict {
        command.ext_fields.insert(STRICT_FIELD, is_strict.to_string());
    }
    command.with_body(to_user(name, change).encode())
}

/// Returns the request that creates an account without its rules.
pub(crate) fn creation_request(name: &str, change: &AccountChange) -> RemotingCommand {
    let is_strict = Some(change.grant.iter().any(AccessRule::is_policy));
    let change = AccountChange { admin: Some(change.admin.unwrap_or(false)), ..change.clone() };
    user_request(RequestCode::AUTH_CREATE_USER, name, &change, is_strict)
}

pub(crate) fn deletion_request(name: &str) -> RemotingCommand {
    RemotingCommand::request(RequestCode::AUTH_DELETE_USER, &user_header(name))
}

pub(crate) fn update_requests(name: &str, change: &AccountChange) -> Vec<RemotingCommand> {
    let mut requests = Vec::new();
    // A request with an empty resource would remove all of the account's rules.
    for resource in change.revoke.iter().filter(|resource| !resource.is_empty()) {
        let header = AclRequestHeader {
            subject: Some(subject(name)),
            policy_type: Some(ALL_POLICIES.to_owned()),
            resource: Some(resource.clone()),
            ..AclRequestHeader::default()
        };
        requests.push(RemotingCommand::request(RequestCode::AUTH_DELETE_ACL, &header));
    }
    requests.extend(grant_requests(name, &change.grant));
    // This request is last, because it can invalidate the client's own credentials.
    if change.secret.is_some() || change.admin.is_some() || change.disabled.is_some() {
        requests.push(user_request(RequestCode::AUTH_UPDATE_USER, name, change, None));
    }
    requests
}

pub(crate) fn grant_requests(name: &str, rules: &[AccessRule]) -> Vec<RemotingCommand> {
    // RocketMQ cannot combine two custom policies in one request. The rules for one resource
    // must still share a request, because a later request would replace them.
    let with_policy: BTreeSet<&str> =
        rules.iter().filter(|it| it.is_policy()).map(|it| it.resource.as_str()).collect();
    let (first, second): (Vec<_>, Vec<_>) =
        rules.iter().partition(|it| with_policy.contains(it.resource.as_str()));
    let header = AclRequestHeader { subject: Some(subject(name)), ..AclRequestHeader::default() };
    let request = |rules| {
        let command = RemotingCommand::request(RequestCode::AUTH_CREATE_ACL, &header);
        command.with_body(to_acl(name, rules).encode())
    };
    [first, second].into_iter().filter(|rules| !rules.is_empty()).map(request).collect()
}

pub(crate) fn to_user(name: &str, change: &AccountChange) -> UserInfo {
    let user_type = change.admin.map(|admin| if admin { "Super" } else { "Normal" });
    let status = change.disabled.map(|disabled| if disabled { "disable" } else { "enable" });
    UserInfo {
        username: name.to_owned(),
        password: change.secret.clone().unwrap_or_default(),
        user_type: user_type.unwrap_or_default().to_owned(),
        user_status: status.unwrap_or_default().to_owned(),
    }
}

pub(crate) fn to_acl(name: &str, rules: Vec<&AccessRule>) -> AclInfo {
    let mut by_type: BTreeMap<&str, Vec<PolicyEntryInfo>> = BTreeMap::new();
    for rule in rules {
        by_type.entry(rule.policy_type()).or_default().push(rule.to_entry());
    }
    let policies = by_type
        .into_iter()
        .map(|(policy_type, entries)| PolicyInfo { policy_type: policy_type.to_owned(), entries });
    AclInfo { subject: subject(name), policies: policies.collect() }
}

/// Combines users with their rules, sorted by name.
pub(crate) fn to_accounts(users: Vec<UserInfo>, acls: Vec<AclInfo>) -> Vec<Account> {
    let mut policies: BTreeMap<String, Vec<PolicyInfo>> =
        acls.into_iter().map(|acl| (acl.subject, acl.policies)).collect();
    let mut accounts = Vec::new();
    for user in users {
        let policies = policies.remove(&subject(&user.username)).unwrap_or_default();
        // Only a broker that lists its plain rules separately distinguishes the two kinds.
        let is_detailed = policies.iter().any(|it| it.policy_type == PLAIN_POLICY);
        let mut rules = Vec::new();
        for PolicyInfo { policy_type, entries } in policies {
            let is_default = policy_type == "Default";
            let is_policy = is_default || is_detailed && policy_type != PLAIN_POLICY;
            rules.extend(entries.into_iter().map(|entry| {
                match PolicyRule::from_entry(&entry, is_default) {
                    Ok(rule) if is_policy => AccessRule::from_policy(&rule),
                    _ => AccessRule::from_entry(entry),
                }
            }));
        }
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
    fn policy_rules_keep_their_type_and_decision() {
        for text in ["Topic:a=ALLOW PUB", "*=DEFAULT DENY ALL", "Cluster:*=DENY GET|LIST@::1"] {
            let rule = AccessRule::policy(text).unwrap();
            let parsed = PolicyRule::from_entry(&rule.to_entry(), rule.policy_type() == "Default");
            assert_eq!([rule.to_string(), parsed.unwrap().to_string()], [text, text]);
            assert_ne!(rule.policy_type(), PLAIN_POLICY);
        }
    }

    #[test]
    fn debug_output_omits_the_secret() {
        let change = AccountChange { secret: Some("hunter22".into()), ..Default::default() };
        assert!(!format!("{change:?}").contains("hunter"));
    }
}
