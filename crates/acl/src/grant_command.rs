//! Builds the command with which an administrator grants a missing permission.

use crate::action::{Action, Actions, Kind, Target};
use crate::index::Index;

/// Returns the command that allows `action` on `target`. The command repeats the account's other
/// rules for that resource, because `--allow` replaces them.
///
/// Returns `None` if the command would grant far more than the request needs, or would remove an
/// address restriction.
pub(crate) fn grant_command(
    access_key: &str,
    index: &Index,
    target: &Target,
    action: Action,
) -> Option<String> {
    let name = match target.name.as_str() {
        "" if action == Action::List => "*",
        name if is_shell_safe(name, "_-.%|") => name,
        _ => return None,
    };
    if exposes_other_topics(target, action) || !is_shell_safe(access_key, "_-.@") {
        return None;
    }
    let mut allowed = Actions::from(action);
    let mut denied = Actions::default();
    for entry in index.entries_for(target) {
        if entry.from.is_some() {
            return None;
        }
        if entry.allows {
            allowed = allowed | entry.actions;
        } else {
            denied = denied | entry.actions;
        }
    }
    let resource = format!("{}:{name}", target.kind.name());
    let allowed = Vec::from_iter(allowed.iter().map(Action::name)).join(",");
    let denied = denied.iter().filter(|other| *other != action);
    let denied = Vec::from_iter(denied.map(Action::name)).join(",");
    let command = format!("hotfire account update {access_key} --allow '{resource}={allowed}'");
    Some(if denied.is_empty() {
        command
    } else {
        format!("{command} --deny '{resource}={denied}'")
    })
}

/// Returns true if the permission also gives access to the data of unrelated applications.
fn exposes_other_topics(target: &Target, action: Action) -> bool {
    match target.kind {
        // Get lists the pending messages of all topics, and Update can grant every other permission.
        Kind::Cluster => true,
        Kind::Topic if target.name.ends_with(message::topic::REPLY_SUFFIX) => action != Action::Pub,
        Kind::Topic | Kind::Group => target.is_shared(),
    }
}

/// Returns true if `name` can be neither shell syntax nor a wildcard. The denied client chooses the
/// name, and an administrator runs the command.
fn is_shell_safe(name: &str, punctuation: &str) -> bool {
    !name.is_empty()
        && !name.starts_with('-')
        && name.chars().all(|letter| letter.is_alphanumeric() || punctuation.contains(letter))
}
