//! Copies accounts, with their secret keys, and the white list to a joining broker.

use std::collections::{BTreeMap, BTreeSet};

use acl::{AclFile, STRICT_POLICY, StoredAccount};
use protocol::body::{AclConfig, PlainAccessConfig};
use protocol::header::{
    AclRequestHeader, CreateAccessConfigRequestHeader, UpdateGlobalWhiteAddrsConfigRequestHeader,
};
use protocol::{RemotingCommand, RequestCode};

use super::error::ScalingError;
use super::inventory::Inventory;
use super::rocketmq;
use super::steps::{JoinAction, JoinStep, common_entries};
use crate::error::ClientError;
use crate::operators::accounts::{Account, AccountChange, to_accounts, to_acl, to_user};
use crate::operators::admin::Admin;

/// The maximum number of accounts in one request.
const BATCH_MAX: usize = 2_000;
/// The name in the step for accounts whose names are unknown.
const UNLISTED: &str = "*";

/// An account in the formats of RocketMQ 5 and 4.9, because each format lacks some fields.
#[derive(Clone)]
struct FullAccount {
    summary: Account,
    entry: PlainAccessConfig,
    is_strict: bool,
}

impl FullAccount {
    /// Converts an entry of RocketMQ's `plain_acl.yml`.
    fn from_entry(entry: PlainAccessConfig) -> Self {
        let name = entry.access_key.clone();
        let summary = Account { name, admin: entry.admin, disabled: false, rules: Vec::new() };
        Self { summary, entry, is_strict: false }
    }

    fn user(&self) -> AccountChange {
        let Self { summary, entry, .. } = self;
        AccountChange {
            secret: Some(entry.secret_key.clone()),
            admin: Some(summary.admin),
            disabled: Some(summary.disabled),
            ..AccountChange::default()
        }
    }

    fn plain_rules(&self) -> CreateAccessConfigRequestHeader {
        let entry = &self.entry;
        CreateAccessConfigRequestHeader {
            access_key: entry.access_key.clone(),
            white_remote_address: Some(entry.white_remote_address.clone()),
            default_topic_perm: Some(entry.default_topic_perm.clone()),
            default_group_perm: Some(entry.default_group_perm.clone()),
            topic_perms: Some(entry.topic_perms.join(",")),
            group_perms: Some(entry.group_perms.join(",")),
            ..Default::default()
        }
    }

    /// Returns the entry that the separate requests would create, unless the account is invalid.
    fn to_stored(&self) -> Option<StoredAccount> {
        let name = &self.summary.name;
        let mut file = AclFile::default();
        file.put_user(&to_user(name, &self.user()), true).ok()?;
        file.set_strict(name, self.is_strict).ok()?;
        let policies = Vec::from_iter(self.summary.rules.iter().filter(|rule| rule.is_policy()));
        if !policies.is_empty() {
            file.put_policies(&to_acl(name, policies)).ok()?;
        }
        file.put(&self.plain_rules());
        file.account(name)
    }
}

/// Ignores the spelling and the order of the rules.
impl PartialEq for FullAccount {
    fn eq(&self, other: &Self) -> bool {
        self.summary == other.summary
            && self.is_strict == other.is_strict
            && self.entry.secret_key == other.entry.secret_key
            && self.entry.white_remote_address == other.entry.white_remote_address
    }
}

#[derive(Clone, Default)]
struct Access {
    accounts: BTreeMap<String, FullAccount>,
    white_list: BTreeMap<String, ()>,
}

/// The changes to a broker's access control.
#[derive(Clone, Default)]
pub(super) struct AccessPlan {
    current: Access,
    copied: Access,
    /// See [`JoinPlan::lacks_accounts`](super::JoinPlan::lacks_accounts).
    pub(super) lacks_accounts: bool,
}

impl AccessPlan {
    pub(super) async fn new(
        admin: &Admin,
        target: &Inventory,
        sources: &[&Inventory],
        steps: &mut Vec<JoinStep>,
    ) -> Result<Self, ScalingError> {
        let mut others = Vec::new();
        let mut foreign = Vec::new();
        for source in sources {
            if source.is_rocketmq() && !rocketmq::runs_hotfire(admin, source).await? {
                foreign.push(*source);
            } else {
                others.extend(read(admin, source).await?);
            }
        }
        if others.is_empty() {
            return Self::from_rocketmq(admin, target, &foreign, steps).await;
        }
        let current = read(admin, target).await?.ok_or(ScalingError::AclDisabled)?;
        let all: Vec<_> = others.iter().map(|it| &it.accounts).collect();
        let accounts =
            common_entries(steps, "account", &current.accounts, &all, |_| true, |_| String::new());
        let is_trusted = |it: &FullAccount| !it.entry.white_remote_address.is_empty();
        for (name, account) in &accounts {
            if !is_trusted(account) && current.accounts.get(name).is_some_and(is_trusted) {
                let reason = "the account has a whiteRemoteAddress only here; edit the ACL file";
                steps.push(JoinStep::new(JoinAction::Skip, "white-list", name, reason));
            }
        }
        let all: Vec<_> = others.iter().map(|it| &it.white_list).collect();
        let white_list = common_entries(
            steps,
            "white-list",
            &current.white_list,
            &all,
            |_| true,
            |()| String::new(),
        );
        Ok(Self { current, copied: Access { accounts, white_list }, lacks_accounts: false })
    }

    /// Adds the readable accounts of the RocketMQ brokers, and changes no existing account.
    async fn from_rocketmq(
        admin: &Admin,
        target: &Inventory,
        sources: &[&Inventory],
        steps: &mut Vec<JoinStep>,
    ) -> Result<Self, ScalingError> {
        let mut others = Vec::new();
        for source in sources {
            let address = &source.master.address;
            others.extend(rocketmq::read_accounts(admin, address, &source.settings).await?);
        }
        if others.is_empty() {
            return Ok(Self::default());
        }
        let accepts_unsigned = others.iter().any(|other| other.accepts_unsigned);
        let current = match read(admin, target).await? {
            Some(current) => current,
            // Only the operator knows whether a proxy uses the stored users.
            None if others.iter().all(|other| other.accepts_unsigned) => {
                let reason = "RocketMQ stores users for its proxies, but ACL is off here";
                steps.push(JoinStep::new(JoinAction::Skip, "account", UNLISTED, reason));
                return Ok(Self { lacks_accounts: true, ..Self::default() });
            }
            None => return Err(ScalingError::AclDisabled),
        };
        let is_new = |name: &str| !current.accounts.contains_key(name);
        let mut skipped = BTreeMap::new();
        for other in &others {
            let Some(names) = &other.unreadable else {
                skipped.insert(UNLISTED, "RocketMQ does not list its accounts");
                continue;
            };
            for name in names.iter().filter(|name| is_new(name)) {
                skipped.insert(name, "cannot be read from RocketMQ");
            }
        }
        for (name, entry) in others.iter().flat_map(|other| &other.readable) {
            if current
                .accounts
                .get(name)
                .is_some_and(|own| own.entry.secret_key != entry.secret_key)
            {
                skipped.insert(name, "already exists with another secret key");
            }
        }
        // A proxy reads each user from a random broker, so both must agree.
        for user in others.iter().flat_map(|other| &other.users) {
            let Some(own) = current.accounts.get(&user.username) else { continue };
            if !rocketmq::is_hidden(&user.password) && own.entry.secret_key != user.password {
                skipped.insert(&user.username, "already exists with another secret key");
            } else if rocketmq::is_super_user(user) && !own.summary.admin {
                skipped.insert(&user.username, "is a super user on RocketMQ, but no administrator");
            }
        }
        for (name, reason) in skipped {
            steps.push(JoinStep::new(JoinAction::Skip, "account", name, reason));
        }
        let all = Vec::from_iter(others.iter().map(|other| &other.readable));
        let entries =
            common_entries(steps, "account", &BTreeMap::new(), &all, is_new, |_| String::new());
        let accounts =
            entries.into_iter().map(|(name, entry)| (name, FullAccount::from_entry(entry)));
        let has_only_admins = current.accounts.values().all(|account| account.summary.admin);
        let mut lacks_accounts = steps.iter().any(|step| {
            let is_skipped = step.kind == "account" && step.action == JoinAction::Skip;
            is_skipped && (step.name != UNLISTED || has_only_admins)
        });
        if accepts_unsigned && current.white_list.is_empty() {
            let reason =
                "is empty, but RocketMQ accepts unsigned requests from proxies and clients";
            steps.push(JoinStep::new(JoinAction::Skip, "white-list", UNLISTED, reason));
            lacks_accounts = true;
        }
        let lists = Vec::from_iter(others.iter().map(|other| {
            BTreeMap::from_iter(other.white_list.iter().map(|address| (address.clone(), ())))
        }));
        let all = Vec::from_iter(&lists);
        let own = &current.white_list;
        let white_list =
            common_entries(steps, "white-list", own, &all, |_| true, |()| String::new());
        let copied = Access { accounts: accounts.collect(), white_list };
        Ok(Self { current, copied, lacks_accounts })
    }

    /// Creates the new accounts in batches, because each request rewrites the broker's account file.
    /// Returns the names of the created accounts.
    async fn create_all(
        &self,
        admin: &Admin,
        address: &str,
    ) -> Result<BTreeSet<String>, ClientError> {
        let new = self
            .copied
            .accounts
            .iter()
            .filter(|(name, _)| !self.current.accounts.contains_key(*name));
        let new = Vec::from_iter(new.filter_map(|(_, account)| account.to_stored()));
        let mut created = BTreeSet::new();
        for batch in new.chunks(BATCH_MAX) {
            let body = serde_json::to_vec(batch).expect("an account contains only strings");
            let request =
                RemotingCommand::request_without_header(RequestCode::UPDATE_AND_CREATE_ACL_CONFIG);
            match admin.get(address, request.with_body(body)).await {
                Ok(_) => {
                    created.extend(batch.iter().map(|account| account.access_key().to_owned()))
                }
                // Older versions accept only one account, which the header must name.
                Err(ClientError::Refused { remark, .. }) if remark.contains("accessKey") => break,
                Err(error) => return Err(error),
            }
        }
        Ok(created)
    }

    pub(super) async fn apply(&self, admin: &Admin, address: &str) -> Result<(), ClientError> {
        let created = self.create_all(admin, address).await?;
        for (name, account) in
            self.copied.accounts.iter().filter(|(name, _)| !created.contains(*name))
        {
            let FullAccount { summary, is_strict, .. } = account;
            let code = if self.current.accounts.contains_key(name) {
                let all_rules = AclRequestHeader {
                    subject: Some(format!("User:{name}")),
                    ..Default::default()
                };
                admin.execute(address, RequestCode::AUTH_DELETE_ACL, &all_rules).await?;
                RequestCode::AUTH_UPDATE_USER
            } else {
                RequestCode::AUTH_CREATE_USER
            };
            admin.put_user(address, code, name, &account.user(), Some(*is_strict)).await?;
            let policies =
                Vec::from_iter(summary.rules.iter().filter(|it| it.is_policy()).cloned());
            admin.grant(address, name, &policies).await?;
            let rules = account.plain_rules();
            admin.execute(address, RequestCode::UPDATE_AND_CREATE_ACL_CONFIG, &rules).await?;
        }
        if !self.copied.white_list.is_empty() {
            let all: Vec<_> = self
                .current
                .white_list
                .keys()
                .chain(self.copied.white_list.keys())
                .cloned()
                .collect();
            let header =
                UpdateGlobalWhiteAddrsConfigRequestHeader { global_white_addrs: all.join(",") };
            admin.execute(address, RequestCode::UPDATE_GLOBAL_WHITE_ADDRS_CONFIG, &header).await?;
        }
        Ok(())
    }
}

/// Returns a broker's accounts and white list, or `None` if it has no access control.
async fn read(admin: &Admin, broker: &Inventory) -> Result<Option<Access>, ClientError> {
    let address = &broker.master.address;
    let request =
        RemotingCommand::request_without_header(RequestCode::GET_BROKER_CLUSTER_ACL_CONFIG);
    let is = |name: &str, value: &str| broker.settings.get(name).is_some_and(|it| it == value);
    let is_disabled = is("aclEnable", "false")
        && !is("authenticationEnabled", "true")
        && !is("authorizationEnabled", "true");
    let config = match admin.get(address, request).await {
        Err(ClientError::Refused { remark, .. })
            if is_disabled || remark.contains("aclEnable=true") =>
        {
            return Ok(None);
        }
        response => response?.body(AclConfig::decode)?,
    };
    let mut entries: BTreeMap<_, _> =
        config.plain_access_configs.into_iter().map(|it| (it.access_key.clone(), it)).collect();
    let (users, acls) = admin.users_at(address).await?;
    let strict =
        acls.iter().filter(|acl| acl.policies.iter().any(|it| it.policy_type == STRICT_POLICY));
    let strict: BTreeSet<String> = strict.map(|acl| acl.subject.clone()).collect();
    let accounts = to_accounts(users, acls).into_iter().filter_map(|summary| {
        let (name, entry) = entries.remove_entry(&summary.name)?;
        let is_strict = strict.contains(&format!("User:{name}"));
        Some((name, FullAccount { summary, entry, is_strict }))
    });
    let white_list = config.global_white_addrs.into_iter().map(|it| (it, ())).collect();
    Ok(Some(Access { accounts: accounts.collect(), white_list }))
}
