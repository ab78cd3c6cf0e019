//! `hotfire account`: manages the accounts of running brokers.
//!
//! Every command contacts all replicas of all known brokers, because a replica can have accounts
//! in its own files. A command changes the replicas that it reaches, and fails if it misses any.

mod args;
mod explain;
pub(crate) mod secret;

use std::collections::{BTreeMap, BTreeSet};

use hotfire_client::{AccessRule, Account, AccountChange, ClientError};
use protocol::ResponseCode;
use serde_json::json;

use super::common::admin::AdminSession;
use super::common::tool::credentials;
use crate::failure::Failure;
use crate::term::prompt::confirm;
use crate::term::table::table;
use crate::term::{escape, output};
use args::{
    AccountCreateArgs, AccountDeleteArgs, AccountExplainArgs, AccountListArgs, AccountSelection,
    AccountSettings, AccountUpdateArgs,
};
use hotfire_client::health::Survey;

pub(crate) use args::AccountCommand;

/// The accounts of each broker, keyed by the broker's address.
type Accounts = BTreeMap<String, Vec<Account>>;

/// The suggested fix when a leader has stored a change. Repeating a rotation would replace its key.
const REPLICA_DOWN: &str = "follow the advice of `hotfire cluster check`; repeat the command only \
                            if a whole broker name has missed the change";

/// Runs an `account` subcommand.
pub(crate) async fn run(command: AccountCommand) -> Result<(), Failure> {
    let session = AdminSession::start(match &command {
        AccountCommand::List(args) => &args.servers,
        AccountCommand::Create(args) => &args.account.servers,
        AccountCommand::Update(args) => &args.account.servers,
        AccountCommand::Delete(args) => &args.account.servers,
        AccountCommand::Explain(args) => &args.account.servers,
    })?;
    let result = match &command {
        AccountCommand::List(args) => list(&session, args).await,
        AccountCommand::Create(args) => create(&session, args).await,
        AccountCommand::Update(args) => update(&session, args).await,
        AccountCommand::Delete(args) => delete(&session, args).await,
        AccountCommand::Explain(args) => explain(&session, args).await,
    };
    session.finish(result).await
}

/// Fetches the accounts of all replicas, and records the missed replicas. Fails if none responds.
async fn fetch(session: &AdminSession) -> Result<(Accounts, Survey), Failure> {
    let survey = session.survey(None).await?;
    let (all, missed) = session.admin.accounts(&survey).await;
    let Some((first, others)) = missed.split_first().filter(|_| all.is_empty()) else {
        session.record_missed(&missed);
        return Ok((all, survey));
    };
    session.record_missed(others);
    let what = format!("failed to list the accounts on {}", first.broker);
    let failure = session.tool.failed(what, &first.error);
    Err(match *first.error {
        ClientError::Refused { code: ResponseCode::REQUEST_CODE_NOT_SUPPORTED, .. } => {
            failure.remedy("edit plain_acl.yml; this command needs hotfire or RocketMQ 5.3")
        }
        _ => failure,
    })
}

/// Returns the broker name and the address of a replica, for a message.
fn describe(survey: &Survey, address: &str) -> String {
    let replica = survey.replicas.iter().find(|it| it.address == address);
    replica.map_or(address.to_owned(), |it| format!("{} ({address})", it.broker))
}

/// Returns the addresses of the brokers that have the account, and those of the other brokers.
fn locate<'a>(all: &'a Accounts, name: &str) -> (Vec<&'a str>, Vec<&'a str>) {
    let has_account = |address: &&str| all[*address].iter().any(|account| account.name == name);
    all.keys().map(String::as_str).partition(has_account)
}

fn not_found(name: &str) -> Failure {
    Failure::new(format!("account {name} not found"))
        .remedy("list the accounts with `hotfire account list`")
}

/// Lists each account once, or once per variant if the brokers disagree.
async fn list(session: &AdminSession, args: &AccountListArgs) -> Result<String, Failure> {
    let (all, _) = fetch(session).await?;
    let mut variants: BTreeMap<_, Vec<&str>> = BTreeMap::new();
    for (address, accounts) in &all {
        for Account { name, admin, disabled, rules } in accounts {
            if args.name.as_ref().is_none_or(|wanted| wanted == name) {
                variants.entry((name, *admin, *disabled, rules)).or_default().push(address);
            }
        }
    }
    if let Some(name) = args.name.as_ref().filter(|_| variants.is_empty()) {
        return Err(not_found(name));
    }
    let (mut lines, mut rows) = (String::new(), Vec::new());
    for ((name, admin, disabled, rules), brokers) in variants {
        let rule_objects = rules.iter().map(|it| {
            json!({
                "resource": it.resource,
                "permission": it.permission,
                "addresses": it.addresses,
            })
        });
        let object = json!({
            "account": name,
            "admin": admin,
            "enabled": !disabled,
            "rules": rule_objects.collect::<Vec<_>>(),
            "brokers": brokers,
        });
        lines += &format!("{object}\n");
        let word = |flag: bool| if flag { "yes" } else { "no" }.to_owned();
        let rules = rules.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
        rows.push(vec![
            name.clone(),
            word(admin),
            word(!disabled),
            if brokers.len() == all.len() { "all".to_owned() } else { brokers.join(", ") },
            if rules.is_empty() { "-".to_owned() } else { rules },
        ]);
    }
    let headings = ["ACCOUNT", "ADMIN", "ENABLED", "BROKERS", "PERMISSIONS"];
    Ok(if args.json { lines } else { table(&headings, rows) })
}

/// Builds the change. If `generates` is true and no file is given, the secret key is generated.
fn change(settings: &AccountSettings, generates: bool) -> Result<AccountChange, Failure> {
    let secret = match &settings.secret_file {
        Some(path) => Some(secret::read(path)?),
        None => generates.then(secret::generate).transpose()?,
    };
    Ok(AccountChange {
        secret,
        admin: settings.admin,
        disabled: settings.enabled.map(|enabled| !enabled),
        grant: [&settings.topics[..], &settings.groups, &settings.allow, &settings.deny].concat(),
        revoke: Vec::new(),
    })
}

async fn create(session: &AdminSession, args: &AccountCreateArgs) -> Result<String, Failure> {
    let (name, is_generated) = (&args.account.name, args.settings.secret_file.is_none());
    let change = change(&args.settings, true)?;
    let (all, survey) = fetch(session).await?;
    let (with, without) = locate(&all, name);
    if without.is_empty() {
        return Err(Failure::new(format!("account {name} already exists"))
            .remedy(format!("change it with `hotfire account update {name}`")));
    }
    if !with.is_empty() && is_generated {
        return Err(Failure::new(format!("account {name} already exists on {}", with.join(", ")))
            .remedy("pass its secret key with --secret-file to add it to the other brokers"));
    }
    // Create the account everywhere before granting permissions. A replica accepts a repeated
    // creation only while the replicated account is unchanged.
    let grants = AccountChange { grant: change.grant.clone(), ..AccountChange::default() };
    let mut results = Vec::new();
    for address in without {
        results.push((address, session.admin.create_user_at(address, name, &change).await));
    }
    let mut created = Vec::new();
    for (address, result) in results.iter_mut().filter(|(_, result)| result.is_ok()) {
        created.push(*address);
        *result = session.admin.update_account_at(address, name, &grants).await;
    }
    // An older broker accepts the account and then rejects its rules, which must not leave a valid key.
    if with.is_empty() && is_rejected(&results) {
        for address in created {
            if let Err(error) = session.admin.delete_account_at(address, name).await {
                let replica = describe(&survey, address);
                output::warn(&escape::line(&format!(
                    "failed to delete the incomplete account on {replica}: {error}"
                )));
            }
        }
    }
    let secret = change.secret.as_deref().filter(|_| is_generated);
    let text = report(session, &survey, &args.account, "create", &results, secret)?;
    warn_about_denials(&[], &change);
    Ok(text)
}

async fn update(session: &AdminSession, args: &AccountUpdateArgs) -> Result<String, Failure> {
    let name = &args.account.name;
    let mut change = change(&args.settings, args.rotate_secret)?;
    change.revoke.extend(args.revoke_topic.iter().map(|topic| format!("Topic:{topic}")));
    change.revoke.extend(args.revoke_group.iter().map(|group| format!("Group:{group}")));
    change.revoke.extend(args.revoke.iter().cloned());
    if change == AccountChange::default() {
        let remedy = "pass a setting such as --topic; see `hotfire account update --help`";
        return Err(Failure::new("no change was specified").remedy(remedy).usage_error());
    }
    let (all, survey) = fetch(session).await?;
    let (with, without) = locate(&all, name);
    if with.is_empty() {
        return Err(not_found(name));
    }
    let before: Vec<_> = all.values().flatten().filter(|account| account.name == *name).collect();
    let resources: BTreeSet<&String> =
        before.iter().flat_map(|account| &account.rules).map(|rule| &rule.resource).collect();
    if let Some(resource) = change.revoke.iter().find(|resource| !resources.contains(resource)) {
        return Err(Failure::new(format!(
            "{name} has no rule for {resource}; nothing was changed"
        ))
        .remedy(format!("list its rules with `hotfire account list {name}`")));
    }
    if is_own(name)? && (change.admin == Some(false) || change.disabled == Some(true)) {
        confirm(&format!("remove the access of {name}, which is your own account"), args.yes)?;
    }
    record_missing(session, &survey, &without, name);
    let mut results = Vec::new();
    for address in with {
        results.push((address, session.admin.update_account_at(address, name, &change).await));
    }
    let secret = change.secret.as_deref().filter(|_| args.rotate_secret);
    let text = report(session, &survey, &args.account, "update", &results, secret)?;
    warn_about_denials(&before, &change);
    Ok(text)
}

async fn delete(session: &AdminSession, args: &AccountDeleteArgs) -> Result<String, Failure> {
    let name = &args.account.name;
    let (all, survey) = fetch(session).await?;
    let (with, _) = locate(&all, name);
    if with.is_empty() {
        return Err(not_found(name));
    }
    let own = if is_own(name)? { ", which is your own account" } else { "" };
    confirm(&format!("delete account {name}{own}"), args.yes)?;
    let mut results = Vec::new();
    for address in with {
        results.push((address, session.admin.delete_account_at(address, name).await));
    }
    report(session, &survey, &args.account, "delete", &results, None)
}

async fn explain(session: &AdminSession, args: &AccountExplainArgs) -> Result<String, Failure> {
    let name = &args.account.name;
    let (all, survey) = fetch(session).await?;
    let (with, without) = locate(&all, name);
    if with.is_empty() {
        return Err(not_found(name));
    }
    record_missing(session, &survey, &without, name);
    explain::explain(session, args, &with).await
}

/// Records the replicas that lack the account, which make the result incomplete.
fn record_missing(session: &AdminSession, survey: &Survey, addresses: &[&str], name: &str) {
    for address in addresses {
        let replica = describe(survey, address);
        session.record_gap(format!("{replica} does not have the account {name}"));
    }
}

/// Returns true if this command signs its requests as the account.
fn is_own(name: &str) -> Result<bool, Failure> {
    Ok(credentials()?.is_some_and(|credentials| credentials.access_key == name))
}

/// Returns true if every broker has rejected a change.
fn is_rejected(results: &[(&str, Result<(), ClientError>)]) -> bool {
    results.iter().all(|(_, it)| matches!(it, Err(ClientError::Refused { .. })))
}

/// Warns about the denials that a change has removed, and about rules without effect. `before` contains the
/// account's state on each broker.
fn warn_about_denials(before: &[&Account], change: &AccountChange) {
    let is_denial = |rule: &&AccessRule| rule.is_policy() && rule.permission.starts_with("DENY");
    let is_replaced = |rule: &&AccessRule| {
        !change.grant.contains(rule) && change.grant.iter().any(|it| it.resource == rule.resource)
    };
    let rules = before.iter().flat_map(|account| &account.rules);
    for rule in rules.filter(is_denial).filter(is_replaced).collect::<BTreeSet<_>>() {
        output::warn(&escape::line(&format!(
            "the new rules replace {rule}; to keep a denial, repeat it with --deny"
        )));
    }
    for rule in change.grant.iter().filter(|it| it.resource.starts_with("Cluster:")) {
        if rule.permission.split([' ', '|']).any(|action| matches!(action, "PUB" | "SUB")) {
            output::warn(&escape::line(&format!(
                "Pub and Sub have no effect in {rule}, because they apply to topics and groups"
            )));
        }
    }
    let is_admin = change.admin.unwrap_or_else(|| before.iter().any(|account| account.admin));
    if is_admin && change.grant.iter().any(|rule| is_denial(&rule)) {
        output::warn("--deny has no effect while the account is an administrator");
    }
}

/// Formats the outcome of a change, with the secret key if it was generated. Fails if every broker
/// rejected the change. Otherwise each failed broker makes the result incomplete.
fn report(
    session: &AdminSession,
    survey: &Survey,
    account: &AccountSelection,
    verb: &str,
    results: &[(&str, Result<(), ClientError>)],
    secret: Option<&str>,
) -> Result<String, Failure> {
    let name = &account.name;
    // A broker that did not respond may have stored the secret key, so the key must be printed.
    let is_rejected = is_rejected(results);
    let mut brokers = Vec::new();
    for (address, result) in results {
        match result {
            Ok(()) => brokers.push(*address),
            Err(error) if is_rejected => {
                return Err(session.tool.failed(format!("failed to {verb} account {name}"), error));
            }
            Err(error) => {
                let replica = describe(survey, address);
                session.record_gap(format!("failed to {verb} {name} on {replica}: {error}"))
            }
        }
    }
    let changed = survey.replicas.iter().filter(|it| brokers.contains(&&*it.address));
    for leader in changed.filter(|it| it.is_leader() && it.status.is_some()) {
        if survey.replicas_of(&leader.broker).iter().any(|it| it.is_down()) {
            let broker = &leader.broker;
            session.record_gap(format!(
                "{broker}: each replica applies the change when it has caught up"
            ));
            session.set_remedy(REPLICA_DOWN);
        }
    }
    let result = if brokers.is_empty() { "unknown".to_owned() } else { format!("{verb}d") };
    if account.json {
        let object =
            json!({ "account": name, "result": result, "brokers": brokers, "secretKey": secret });
        return Ok(format!("{object}\n"));
    }
    let mut text = String::new();
    if !brokers.is_empty() {
        text += &(escape::line(&format!("{result} {name} on {}", brokers.join(", "))) + "\n");
    }
    if let Some(secret) = secret {
        text += &format!("secret key: {secret}\n");
    }
    Ok(text)
}
