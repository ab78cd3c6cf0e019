//! Predicts an account's rules after an edit, and finds the permissions that the edit removes.

use std::collections::{BTreeMap, BTreeSet};

use acl::Action;

use super::loss::Loss;
use crate::operators::accounts::{AccessRule, Account, AccountChange};

/// Returns the keys by which a broker replaces rules: the resource and the policy type.
fn keys(rules: &[AccessRule]) -> BTreeSet<(&str, bool)> {
    rules.iter().map(|rule| (rule.resource.as_str(), rule.is_default())).collect()
}

/// Returns the edit that replaces the `existing` rules with those that `wanted` grants. It leaves
/// unchanged resources alone, so that their clients are never denied in between.
pub(super) fn replacement(existing: &[AccessRule], wanted: &AccountChange) -> AccountChange {
    let kept = keys(&wanted.grant);
    let before = BTreeSet::from_iter(existing);
    let after = BTreeSet::from_iter(&wanted.grant);
    let changed: BTreeSet<&String> =
        before.symmetric_difference(&after).map(|rule| &rule.resource).collect();
    let revoked: BTreeSet<String> =
        keys(existing).difference(&kept).map(|(resource, _)| (*resource).to_owned()).collect();
    let granted = after.iter().copied().filter(|rule| changed.contains(&rule.resource));
    AccountChange {
        grant: granted.cloned().collect(),
        revoke: Vec::from_iter(revoked),
        ..wanted.clone()
    }
}

/// Returns the account that results from `edit`.
pub(super) fn edited(name: &str, before: Option<&Account>, edit: &AccountChange) -> Account {
    let replaced = keys(&edit.grant);
    let revoked = BTreeSet::from_iter(&edit.revoke);
    let kept = before.into_iter().flat_map(|account| &account.rules).filter(|rule| {
        !revoked.contains(&rule.resource)
            && !replaced.contains(&(rule.resource.as_str(), rule.is_default()))
    });
    let mut rules: Vec<AccessRule> = kept.chain(&edit.grant).cloned().collect();
    rules.sort();
    Account {
        name: name.to_owned(),
        admin: edit.admin.unwrap_or(before.is_some_and(|account| account.admin)),
        disabled: edit.disabled.unwrap_or(before.is_some_and(|account| account.disabled)),
        rules,
    }
}

fn is_denial(rule: &AccessRule) -> bool {
    rule.permission.contains("DENY")
}

/// Returns the actions that a rule allows or denies.
fn actions(rule: &AccessRule) -> Vec<Action> {
    match rule.permission.rsplit(' ').next().unwrap_or_default() {
        "ALL" | "DENY" => Action::ALL.to_vec(),
        names => names.split('|').filter_map(|name| name.parse().ok()).collect(),
    }
}

/// Returns true if `new` makes the same decision about `action` as `old`, for all of its addresses.
fn continues(new: &AccessRule, old: &AccessRule, action: Action) -> bool {
    let keeps_addresses = !old.addresses.is_empty()
        && old.addresses.iter().all(|address| new.addresses.contains(address));
    is_denial(new) == is_denial(old)
        && actions(new).contains(&action)
        && (new.addresses.is_empty() || keeps_addresses)
}

/// Returns true if `rule` denies `action`, even though a wider rule allows it.
fn blocks(rule: &AccessRule, action: Action) -> bool {
    let is_named = actions(rule).contains(&action);
    match is_denial(rule) {
        true => is_named && !rule.is_default(),
        false => !is_named && !rule.is_policy() && matches!(action, Action::Pub | Action::Sub),
    }
}

fn covers(pattern: &str, resource: &str) -> bool {
    pattern.strip_suffix('*').map_or(pattern == resource, |prefix| resource.starts_with(prefix))
}

/// Returns the losses of an account. It compares rules, so it also reports a removed rule whose
/// actions a wider rule still allows.
pub(super) fn losses(before: &Account, after: &Account) -> Vec<Loss> {
    let mut losses = Vec::new();
    losses.extend((after.disabled && !before.disabled).then_some(Loss::Access));
    losses.extend((before.admin && !after.admin).then_some(Loss::Administrator));
    let old_rules = BTreeSet::from_iter(&before.rules);
    let new_rules = BTreeSet::from_iter(&after.rules);
    let mut revoked: BTreeMap<&str, Vec<Action>> = BTreeMap::new();
    for old in old_rules.difference(&new_rules) {
        let mut ended = actions(old);
        for new in after.rules.iter().filter(|new| new.resource == old.resource) {
            ended.retain(|action| !continues(new, old, *action));
        }
        if !is_denial(old) {
            revoked.entry(old.resource.as_str()).or_default().extend(ended);
        } else if !ended.is_empty() {
            losses.push(Loss::Denial(old.to_string()));
        }
    }
    for new in new_rules.difference(&old_rules) {
        let wider = before.rules.iter().filter(|old| covers(&old.resource, &new.resource));
        let allowed = wider.filter(|old| !is_denial(old)).flat_map(actions);
        let blocked = allowed.filter(|action| blocks(new, *action));
        revoked.entry(new.resource.as_str()).or_default().extend(blocked);
    }
    for (resource, ended) in revoked.into_iter().filter(|(_, ended)| !ended.is_empty()) {
        let ordered = Action::ALL.iter().filter(|action| ended.contains(action));
        let names = Vec::from_iter(ordered.map(Action::to_string));
        losses.push(Loss::Permission(format!("{resource}={}", names.join("|"))));
    }
    losses
}
