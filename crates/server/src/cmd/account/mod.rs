//! `hotfire account`: manages the accounts of running brokers.
//!
//! Every command contacts all replicas of all known brokers, because a replica can have accounts
//! in its own files. A command changes the replicas that it reaches, and fails if it misses any
//! except a stopped follower of a replica group.

mod args;
mod explain;
pub(crate) mod secret;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use hotfire_client::plan::{self, Current, Placement, Planner};
use hotfire_client::{AccessRule, Account, AccountChange, ClientError};
use protocol::ResponseCode;
use serde_json::json;

use super::common::admin::AdminSession;
use super::common::planning::{self, Review};
use super::common::tool::credentials;
use crate::failure::Failure;
use crate::term::table::table;
use crate::term::{escape, output};
use args::{
    AccountCreateArgs, AccountDeleteArgs, AccountExplainArgs, AccountListArgs, AccountSelection,
    AccountSettings, AccountUpdateArgs,
};
use hotfire_client::health::Survey;

pub(crate) use args::AccountCommand;

/// The address of a replica, and the result of its step.
type ReplicaResult<'a> = (&'a str, Result<(), Arc<ClientError>>);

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
async fn fetch(session: &AdminSession) -> Result<(Current, Survey), Failure> {
    fetch_from(session, session.survey(None).await?).await
}

/// Like [`fetch`], but does not need the stopped followers of replica groups.
async fn fetch_for_change(session: &AdminSession) -> Result<(Current, Survey), Failure> {
    let survey = session.survey_for_account_changes(None).await?;
    fetch_from(session, survey).await
}

async fn fetch_from(session: &AdminSession, survey: Survey) -> Result<(Current, Survey), Failure> {
    let mut all = Current::default();
    all.read_accounts(&session.admin, &survey).await;
    all.replicas.sort_by(|left, right| left.replica.address.cmp(&right.replica.address));
    let missed = std::mem::take(&mut all.missed);
    let Some((first, others)) = missed.split_first().filter(|_| all.replicas.is_empty()) else {
        session.record_missed(&missed);
        return Ok((all, survey));
    };
    session.record_missed(others);
    let failure = session.failed_on("failed to list the accounts", first);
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
fn locate<'a>(all: &'a Current, name: &str) -> (Vec<&'a str>, Vec<&'a str>) {
    let addresses = |has_account: bool| -> Vec<&'a str> {
        let states =
            all.replicas.iter().filter(|state| state.accounts.contains_key(name) == has_account);
        states.map(|state| state.replica.address.as_str()).collect()
    };
    (addresses(true), addresses(false))
}

fn not_found(name: &str) -> Failure {
    Failure::new(format!("account {name} not found"))
        .remedy("list the accounts with `hotfire account list`")
}

/// Lists each account once, or once per variant if the brokers disagree.
async fn list(session: &AdminSession, args: &AccountListArgs) -> Result<String, Failure> {
    let (all, _) = fetch(session).await?;
    let mut variants: BTreeMap<_, Vec<&str>> = BTreeMap::new();
    for state in &all.replicas {
        let address = &state.replica.address;
        for Account { name, admin, disabled, rules } in state.accounts.values() {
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
            if brokers.len() == all.replicas.len() { "all".to_owned() } else { brokers.join(", ") },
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
    let (all, survey) = fetch_for_change(session).await?;
    let (with, without) = locate(&all, name);
    if without.is_empty() {
        return Err(Failure::new(format!("account {name} already exists"))
            .remedy(format!("change it with `hotfire account update {name}`")));
    }
    if !with.is_empty() && is_generated {
        return Err(Failure::new(format!("account {name} already exists on {}", with.join(", ")))
            .remedy("pass its secret key with --secret-file to add it to the other brokers"));
    }
    let planner = plan_change(session, &all, name, &change, Placement::Missing)?;
    let review = Review {
        dry_run: args.settings.dry_run,
        yes: false,
        json: args.account.json,
        question: None,
    };
    let secret = change.secret.as_deref().filter(|_| is_generated);
    let text = execute(session, &survey, &args.account, planner, &review, secret).await?;
    warn_about_ineffective_rules(&[], &change);
    Ok(text)
}

fn plan_change<'a>(
    session: &AdminSession,
    current: &'a Current,
    name: &str,
    change: &AccountChange,
    placement: Placement,
) -> Result<Planner<'a>, Failure> {
    let mut settings = plan::AccountSettings::default();
    settings.change = change.clone();
    let mut planner = Planner::rewriting(current);
    planner
        .put_account(name, &settings, placement)
        .map_err(|error| planning::failure(session, error))?;
    Ok(planner)
}

/// Reviews and executes a change to one account, and returns the [`report`].
async fn execute(
    session: &AdminSession,
    survey: &Survey,
    account: &AccountSelection,
    planner: Planner<'_>,
    review: &Review,
    secret: Option<&str>,
) -> Result<String, Failure> {
    let plan = planner.finish(&session.admin).await;
    let Some(authorized) = review.approve(session, &plan).await? else { return Ok(String::new()) };
    let outcome = authorized.execute(false, |_| {}).await;
    planning::report_notes(session, &outcome.notes);
    let addresses = plan.steps.iter().map(|step| step.target.address.as_str());
    let results = Vec::from_iter(addresses.zip(outcome.results));
    let verb = plan.steps.first().map_or("update", |step| step.operation().name());
    report(session, survey, account, verb, &results, secret)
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
    let (all, survey) = fetch_for_change(session).await?;
    let (with, without) = locate(&all, name);
    if with.is_empty() {
        return Err(not_found(name));
    }
    let before = all.account(name);
    let resources: BTreeSet<&String> =
        before.iter().flat_map(|account| &account.rules).map(|rule| &rule.resource).collect();
    if let Some(resource) = change.revoke.iter().find(|resource| !resources.contains(resource)) {
        return Err(Failure::new(format!(
            "{name} has no rule for {resource}; nothing was changed"
        ))
        .remedy(format!("list its rules with `hotfire account list {name}`")));
    }
    let locks_out = is_own(name)? && (change.admin == Some(false) || change.disabled == Some(true));
    let question =
        locks_out.then(|| format!("remove the access of {name}, which is your own account"));
    record_missing(session, &survey, &without, name);
    let planner = plan_change(session, &all, name, &change, Placement::Existing)?;
    let review =
        Review { dry_run: args.settings.dry_run, yes: args.yes, json: args.account.json, question };
    let secret = change.secret.as_deref().filter(|_| args.rotate_secret);
    let text = execute(session, &survey, &args.account, planner, &review, secret).await?;
    warn_about_ineffective_rules(&before, &change);
    Ok(text)
}

async fn delete(session: &AdminSession, args: &AccountDeleteArgs) -> Result<String, Failure> {
    let name = &args.account.name;
    let (all, survey) = fetch_for_change(session).await?;
    let (with, _) = locate(&all, name);
    if with.is_empty() {
        return Err(not_found(name));
    }
    let own = if is_own(name)? { ", which is your own account" } else { "" };
    let question = Some(format!("delete account {name}{own}"));
    let review = Review { dry_run: args.dry_run, yes: args.yes, json: args.account.json, question };
    let mut planner = Planner::rewriting(&all);
    planner.delete_account(name);
    execute(session, &survey, &args.account, planner, &review, None).await
}

async fn explain(session: &AdminSession, args: &AccountExplainArgs) -> Result<String, Failure> {
    if let Some(file) = &args.file {
        return explain::explain_in_file(args, file).await;
    }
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
fn is_rejected(results: &[ReplicaResult<'_>]) -> bool {
    results.iter().all(|(_, result)| {
        result.as_ref().is_err_and(|error| matches!(**error, ClientError::Refused { .. }))
    })
}

/// Warns about rules without effect. `before` contains the account's state on each broker.
fn warn_about_ineffective_rules(before: &[&Account], change: &AccountChange) {
    let is_denial = |rule: &AccessRule| rule.is_policy() && rule.permission.starts_with("DENY");
    for rule in change.grant.iter().filter(|it| it.resource.starts_with("Cluster:")) {
        if rule.permission.split([' ', '|']).any(|action| matches!(action, "PUB" | "SUB")) {
            output::warn(&escape::line(&format!(
                "Pub and Sub have no effect in {rule}, because they apply to topics and groups"
            )));
        }
    }
    let is_admin = change.admin.unwrap_or_else(|| before.iter().any(|account| account.admin));
    if is_admin && change.grant.iter().any(is_denial) {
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
    results: &[ReplicaResult<'_>],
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
