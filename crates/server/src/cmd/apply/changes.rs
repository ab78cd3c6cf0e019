//! Passes the resources of a file to the planner, and selects the resources that `--prune` deletes.

use std::collections::BTreeSet;

use hotfire_client::plan::{AccountSettings, Current, Placement, PlanError, Planner};

use super::file::{Definition, Listed, Section};
use super::yaml::Invalid;
use crate::cmd::common::system_names::is_user_topic;
use crate::cmd::topic::is_fifo;
use crate::term::output;

/// Plans every change. Returns the number of resources to delete.
pub(super) fn plan(
    planner: &mut Planner<'_>,
    current: &Current,
    file: &Definition,
    caller: Option<&str>,
    prunes: bool,
    keeps_fifo: bool,
) -> Result<usize, Invalid> {
    let masters = Vec::from_iter(current.brokers.iter().map(|broker| broker.master.clone()));
    let at = |line: usize| move |error: PlanError| Invalid { line, problem: error.to_string() };
    let is_deleted =
        |topic: &str| prunes && is_unlisted(&file.topics, topic) && is_user_topic(topic, &masters);
    for (name, Listed { line, settings }) in file.topics.iter().flatten() {
        if !is_user_topic(name, &masters) {
            let problem = format!("{name} is a built-in topic; remove the entry");
            return Err(Invalid { line: *line, problem });
        }
        planner
            .put_topic(name, settings, place_topic(current, name, keeps_fifo))
            .map_err(at(*line))?;
    }
    for (name, Listed { line, settings }) in file.groups.iter().flatten() {
        if let Some(topic) = settings.modes.keys().find(|topic| is_deleted(topic)) {
            let problem = format!("{name} consumes {topic}, so --prune requires it under topics");
            return Err(Invalid { line: *line, problem });
        }
        planner.put_group(name, settings, Placement::Everywhere).map_err(at(*line))?;
    }
    for quota in file.quotas.iter().flat_map(|quotas| quotas.values()) {
        planner.put_quota(quota);
    }
    for (name, Listed { line, settings }) in file.accounts.iter().flatten() {
        if caller == Some(name.as_str()) && locks_out(current, name, settings) {
            let problem = format!(
                "this entry would disable or demote your own account {name}; check `admin` and \
                 `enabled`, or apply the file with another account"
            );
            return Err(Invalid { line: *line, problem });
        }
        planner.put_account(name, settings, Placement::Everywhere).map_err(at(*line))?;
    }
    Ok(if prunes { prune(planner, current, file, caller, is_deleted) } else { 0 })
}

/// Returns the brokers that receive a topic, and warns if the keys of a FIFO topic would move.
fn place_topic(current: &Current, name: &str, keeps_fifo: bool) -> Placement {
    let hosts = current.topic(name);
    if hosts.len() < current.brokers.len() && hosts.iter().any(|(_, config)| is_fifo(config)) {
        if keeps_fifo {
            return Placement::Existing;
        }
        output::warn(&format!(
            "adding brokers to the FIFO topic {name} moves its keys, so new messages can overtake \
             unconsumed messages; --keep-fifo-placement prevents that"
        ));
    }
    Placement::Everywhere
}

/// Returns true if the settings disable the account or revoke its administrator status.
fn locks_out(current: &Current, name: &str, settings: &AccountSettings) -> bool {
    let is_admin = current.account(name).iter().any(|account| account.admin);
    settings.change.disabled == Some(true) || (is_admin && settings.change.admin == Some(false))
}

/// Returns true if the file has the section, and the section lacks `name`.
fn is_unlisted<T>(section: &Option<Section<T>>, name: &str) -> bool {
    section.as_ref().is_some_and(|listed| !listed.contains_key(name))
}

/// Plans the deletion of the unlisted resources, and returns their number.
fn prune(
    planner: &mut Planner<'_>,
    current: &Current,
    file: &Definition,
    caller: Option<&str>,
    is_deleted_topic: impl Fn(&str) -> bool,
) -> usize {
    let brokers = || current.brokers.iter();
    let mut groups = BTreeSet::from_iter(brokers().flat_map(|broker| broker.groups.keys()));
    groups.retain(|name| {
        is_unlisted(&file.groups, name) && !message::group::treatment(name).is_hidden
    });
    for name in &groups {
        planner.delete_group(name);
    }
    let mut topics = BTreeSet::from_iter(brokers().flat_map(|broker| broker.topics.keys()));
    topics.extend(&current.routed_topics);
    topics.retain(|name| is_deleted_topic(name));
    for name in &topics {
        planner.delete_topic(name);
    }
    let mut quotas = BTreeSet::from_iter(brokers().flat_map(|broker| broker.quotas.keys()));
    quotas.retain(|key| file.quotas.as_ref().is_some_and(|listed| !listed.contains_key(*key)));
    for (kind, name) in &quotas {
        planner.delete_quota(*kind, name);
    }
    let mut accounts =
        BTreeSet::from_iter(current.replicas.iter().flat_map(|replica| replica.accounts.keys()));
    accounts.retain(|name| is_unlisted(&file.accounts, name) && caller != Some(name.as_str()));
    for name in &accounts {
        planner.delete_account(name);
    }
    groups.len() + topics.len() + quotas.len() + accounts.len()
}
