//! Lists, creates, updates and deletes accounts. A replica can have local accounts, so each query and
//! change goes to every replica.
//!
//! *Invariant:* no result contains a secret key.

use std::collections::{BTreeMap, BTreeSet};

use hotfire_client::plan::{AccountSettings, Current, Planner, SECRET_LEN_MIN};
use hotfire_client::{AccessRule, Account, AccountChange, Explanation, Master};
use serde::Serialize;

use super::change::{Change, survey};
use super::common::{Outcome, confirmed_name, suggest};
use super::planning::{self, refused};
use crate::cluster::PAGE_TIMEOUT;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::fields::invalid;
use crate::locale::Text;

/// The resource prefix of a topic rule.
const TOPIC_PREFIX: &str = "Topic:";
/// The resource prefix of a group rule.
const GROUP_PREFIX: &str = "Group:";

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct AccountList {
    pub(crate) warnings: Vec<Text>,
    /// False if the brokers accept requests without an account.
    pub(crate) acl_enabled: bool,
    pub(crate) items: Vec<AccountInfo>,
}

#[derive(Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct AccountInfo {
    pub(crate) name: String,
    pub(crate) admin: bool,
    pub(crate) disabled: bool,
    /// The topic rules, as `NAME=PERMISSION`.
    pub(crate) topics: Vec<String>,
    pub(crate) groups: Vec<String>,
    /// The policy rules, as `RESOURCE=ALLOW ACTIONS` or `RESOURCE=DENY ACTIONS`.
    pub(crate) policies: Vec<String>,
    /// The addresses of the brokers on which the account is missing or has other permissions.
    pub(crate) differs_on: Vec<String>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Explanations {
    pub(crate) warnings: Vec<Text>,
    pub(crate) name: String,
    /// One item per action, or per action and result if the brokers disagree.
    pub(crate) items: Vec<ExplainedAction>,
}

#[derive(Serialize)]
pub(crate) struct ExplainedAction {
    #[serde(flatten)]
    pub(crate) result: Explanation,
    /// The addresses of the brokers that returned this result.
    pub(crate) brokers: Vec<String>,
}

/// Returns each registered broker with its accounts.
async fn fetch(cx: &Context) -> Result<Vec<(Master, Result<Vec<Account>>)>> {
    let brokers = cx.cluster.brokers().await;
    if brokers.list.is_empty() {
        return Err(brokers.warning.clone().map_or_else(Error::no_brokers, Error::bad_gateway));
    }
    let targets = brokers.list.iter().map(|broker| broker.target()).collect();
    let results =
        cx.cluster.query_all(targets, PAGE_TIMEOUT, |client, broker: Master| async move {
            client.admin().accounts_at(&broker.address).await
        });
    Ok(results.await)
}

/// Returns the rule's line in the form field for `prefix`, or `None` if the rule belongs to another
/// field. The empty prefix selects the policy rules.
fn line_of(rule: &AccessRule, prefix: &str) -> Option<String> {
    let is_listed = rule.is_policy() == prefix.is_empty();
    rule.to_string().strip_prefix(prefix).filter(|_| is_listed).map(str::to_owned)
}

fn rules(account: &Account, prefix: &str) -> Vec<String> {
    account.rules.iter().filter_map(|rule| line_of(rule, prefix)).collect()
}

pub(crate) async fn list(cx: &Context) -> Result<AccountList> {
    let (mut lists, mut errors) = (Vec::new(), Vec::new());
    for (Master { address, .. }, result) in fetch(cx).await? {
        match result {
            Ok(accounts) => lists.push((address, accounts)),
            Err(error) => errors.push(error.context(address)),
        }
    }
    if let (true, Some(error)) = (lists.is_empty(), errors.first()) {
        let brokers = cx.cluster.brokers().await;
        let is_open = cx.account.is_none() && brokers.list.iter().any(|it| it.stats.is_ok());
        let disabled = AccountList { warnings: Vec::new(), acl_enabled: false, items: Vec::new() };
        return if is_open && !error.is_denied() { Ok(disabled) } else { Err(error.clone()) };
    }
    let missing = cx.cluster.brokers().await.survey.known.missing();
    errors.extend(missing.iter().map(|it| Error::from(it).context(&it.broker)));
    let mut distinct: BTreeMap<&str, &Account> = BTreeMap::new();
    for account in lists.iter().flat_map(|(_, accounts)| accounts) {
        distinct.entry(&account.name).or_insert(account);
    }
    let items = distinct.into_values().map(|account| {
        let differing = lists.iter().filter(|(_, accounts)| !accounts.contains(account));
        AccountInfo {
            name: account.name.clone(),
            admin: account.admin,
            disabled: account.disabled,
            topics: rules(account, TOPIC_PREFIX),
            groups: rules(account, GROUP_PREFIX),
            policies: rules(account, ""),
            differs_on: differing.map(|(address, _)| address.clone()).collect(),
        }
    });
    let warnings = errors.into_iter().map(|error| error.message).collect();
    Ok(AccountList { warnings, acl_enabled: true, items: items.collect() })
}

fn not_found(name: &str) -> Error {
    Error::not_found(t!("account {name} not found", "账号 {name} 不存在"))
}

pub(crate) async fn show(cx: &Context) -> Result<AccountInfo> {
    let name = cx.fields.required("name")?;
    let mut accounts = list(cx).await?.items;
    match accounts.iter().position(|account| account.name == name) {
        Some(at) => Ok(accounts.swap_remove(at)),
        None => {
            let names = accounts.iter().map(|account| account.name.as_str());
            Err(suggest(not_found(name), ("/account", "name"), name, names))
        }
    }
}

/// Evaluates every action of an account on the request's resource, if the request has a resource.
pub(crate) async fn explain(cx: &Context) -> Result<Explanations> {
    let name = show(cx).await?.name;
    let (mut errors, mut items) = (Vec::new(), Vec::<ExplainedAction>::new());
    let resource = match cx.is_api {
        true => Some(cx.fields.required("resource")?),
        false => cx.fields.get("resource"),
    };
    let Some(resource) = resource else {
        return Ok(Explanations { warnings: Vec::new(), name, items });
    };
    if AccessRule::policy(&format!("{resource}=ALLOW GET")).is_err() || resource.trim() == "*" {
        let expected =
            t!("Topic:NAME, Group:NAME or Cluster:NAME", "Topic:名称、Group:名称 或 Cluster:名称");
        return Err(invalid("resource", resource, expected));
    }
    let parse = |text: &str| {
        text.parse().map_err(|_| invalid("from", text, t!("an IP address", "IP 地址")))
    };
    let from = cx.fields.get("from").map(parse).transpose()?;
    let targets = cx.cluster.brokers().await.list.iter().map(|broker| broker.target()).collect();
    let results =
        cx.cluster.query_all(targets, PAGE_TIMEOUT, |client, broker: Master| {
            let (name, resource) = (name.clone(), resource.to_owned());
            async move {
                client.admin().explain_access_at(&broker.address, &name, &resource, from).await
            }
        });
    for (Master { address, .. }, all) in results.await {
        let all = all.unwrap_or_else(|error| {
            errors.push(error.context(&address));
            Vec::new()
        });
        for result in all {
            match items.iter_mut().find(|it| it.result == result) {
                Some(same) => same.brokers.push(address.clone()),
                None => items.push(ExplainedAction { result, brokers: vec![address.clone()] }),
            }
        }
    }
    if let (true, Some(error)) = (items.is_empty(), errors.first()) {
        return Err(error.clone());
    }
    Ok(Explanations { warnings: errors.into_iter().map(|it| it.message).collect(), name, items })
}

/// Reads the accounts of each reachable replica.
async fn read(cx: &Context) -> Result<(Change, Current)> {
    let mut survey = survey(cx).await?;
    survey.remove_stopped_followers();
    let mut current = Current::default();
    current.read_accounts(&cx.cluster.client.admin(), &survey).await;
    let progress = Change::new(&current.missed);
    if current.replicas.is_empty() {
        progress.finish()?;
    }
    Ok((progress, current))
}

/// Returns the request's settings for the account `before`. A list of rules in the request replaces
/// all rules of that type.
fn settings(cx: &Context, before: Option<&Account>) -> Result<AccountSettings> {
    let secret = cx.fields.get("secret");
    if secret.map_or(before.is_none(), |secret| secret.len() < SECRET_LEN_MIN) {
        return Err(Error::bad_request(t!(
            "a secret key of at least {SECRET_LEN_MIN} characters is required",
            "需要至少 {SECRET_LEN_MIN} 个字符的 SecretKey"
        )));
    }
    let mut settings = AccountSettings::default();
    settings.replaces_rules = true;
    settings.change = AccountChange {
        secret: secret.map(str::to_owned),
        admin: cx.fields.flag("admin")?,
        disabled: cx.fields.flag("disabled")?,
        ..AccountChange::default()
    };
    let existing = before.map_or(&[][..], |account| &account.rules);
    settings.change.grant = Vec::from_iter(wanted_rules(cx, existing)?);
    Ok(settings)
}

/// Returns the rules that result from replacing `existing` rules with the request's lists.
fn wanted_rules(cx: &Context, existing: &[AccessRule]) -> Result<BTreeSet<AccessRule>> {
    type Parse = fn(&str) -> Result<AccessRule, String>;
    let types: [(&str, &str, Parse); 3] = [
        ("topics", TOPIC_PREFIX, AccessRule::topic),
        ("groups", GROUP_PREFIX, AccessRule::group),
        ("policies", "", AccessRule::policy),
    ];
    let mut wanted: BTreeSet<AccessRule> = existing.iter().cloned().collect();
    for (field, prefix, parse) in types {
        let Some(lines) = cx.fields.lines(field) else { continue };
        let by_line: BTreeMap<String, &AccessRule> =
            existing.iter().filter_map(|rule| Some((line_of(rule, prefix)?, rule))).collect();
        wanted.retain(|rule| line_of(rule, prefix).is_none());
        for line in lines {
            // An unchanged rule is not parsed, because RocketMQ 5 reports rules in other forms.
            let unchanged = by_line.get(line).map(|rule| AccessRule::clone(rule));
            wanted.insert(unchanged.map_or_else(|| parse(line), Ok).map_err(|cause| {
                let expected = match prefix.is_empty() {
                    true => t!(
                        "RESOURCE=ALLOW ACTIONS or RESOURCE=DENY ACTIONS ({cause})",
                        "资源=ALLOW 操作 或 资源=DENY 操作（{cause}）"
                    ),
                    false => t!(
                        "NAME=PERMISSION, with PUB, SUB, PUB|SUB or DENY",
                        "名称=权限，权限为 PUB、SUB、PUB|SUB 或 DENY"
                    ),
                };
                invalid(field, line, expected)
            })?);
        }
    }
    Ok(wanted)
}

/// Creates or updates the account on each broker, according to whether that broker has it.
async fn store(
    cx: &Context,
    name: &str,
    progress: Change,
    current: &Current,
    message: Text,
) -> Result<Outcome> {
    let mut planner = Planner::rewriting(current);
    for replica in &current.replicas {
        let wanted = settings(cx, replica.accounts.get(name))?;
        planner.put_account_on(replica, name, &wanted).map_err(refused)?;
    }
    Ok(Outcome::new(planning::confirm_and_run(cx, progress, planner, message).await?, "/accounts"))
}

pub(crate) async fn create(cx: &Context) -> Result<Outcome> {
    let name = cx.fields.required("name")?;
    let (progress, current) = read(cx).await?;
    if !current.account(name).is_empty() {
        return Err(Error::conflict(t!("account {name} already exists", "账号 {name} 已存在")));
    }
    let message = t!("Account {name} created.", "已创建账号 {name}。");
    store(cx, name, progress, &current, message).await
}

/// Returns the error for a change that could leave the cluster without an administrator.
fn lockout() -> Error {
    Error::conflict(t!(
        "an account cannot delete, disable or demote itself; no changes were made",
        "账号不能删除、停用自己或取消自己的管理员权限；未做任何更改"
    ))
    .hint(t!("Log in as another administrator.", "请使用其他管理员账号登录。"))
}

pub(crate) async fn update(cx: &Context) -> Result<Outcome> {
    let name = cx.fields.required("name")?;
    let (progress, current) = read(cx).await?;
    if current.account(name).is_empty() {
        progress.finish()?;
        return Err(not_found(name));
    }
    let loses_access =
        cx.fields.flag("admin")? == Some(false) || cx.fields.flag("disabled")? == Some(true);
    if loses_access && cx.account.as_deref() == Some(name) {
        return Err(lockout());
    }
    let message = t!("Account {name} updated.", "已更新账号 {name}。");
    store(cx, name, progress, &current, message).await
}

pub(crate) async fn delete(cx: &Context) -> Result<Outcome> {
    let name = confirmed_name(cx)?;
    let (progress, current) = read(cx).await?;
    if current.account(name).is_empty() {
        progress.finish()?;
        return Err(not_found(name));
    }
    if cx.account.as_deref() == Some(name) {
        return Err(lockout());
    }
    let mut planner = Planner::rewriting(&current);
    planner.delete_account(name);
    planning::run(cx, progress, planner).await?;
    Ok(Outcome::new(t!("Account {name} deleted.", "已删除账号 {name}。"), "/accounts"))
}
