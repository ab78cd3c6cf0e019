//! The table of known configuration keys: all keys of RocketMQ 4.9, common 5.x keys, and hotfire's
//! own.

mod broker;
mod descriptions;
mod namesrv;
mod network;
mod store;

use super::key::{Key, Role};

pub(crate) use descriptions::{advice, description};

/// Returns all keys of the given server role.
pub(crate) fn keys(role: Role) -> impl Iterator<Item = &'static Key> {
    let tables: &[&[Key]] = match role {
        Role::Broker => &[broker::KEYS, store::KEYS, network::KEYS],
        Role::Namesrv => &[namesrv::KEYS, network::KEYS],
    };
    tables.iter().flat_map(|table| table.iter())
}

/// Looks up a key by its exact name.
pub(crate) fn find(role: Role, name: &str) -> Option<&'static Key> {
    keys(role).find(|key| key.name == name)
}

/// Returns the RocketMQ 4.9 name of a key that older versions spelled differently. RocketMQ 4.9
/// ignores the old name, so its stores use the default file size even if the old key is set.
pub(crate) fn renamed(name: &str) -> Option<&'static str> {
    match name {
        "mapedFileSizeCommitLog" => Some("mappedFileSizeCommitLog"),
        "mapedFileSizeConsumeQueue" => Some("mappedFileSizeConsumeQueue"),
        _ => None,
    }
}

/// Returns the error message for an unknown key, with a suggestion if possible.
pub(crate) fn unknown(role: Role, name: &str) -> String {
    let other = match role {
        Role::Broker => Role::Namesrv,
        Role::Namesrv => Role::Broker,
    };
    if find(other, name).is_some() {
        return format!("{name} is a key of the {other}, not of the {role}");
    }
    match nearest(role, name) {
        Some(near) => format!("unknown key {name}; did you mean {near}?"),
        None => format!("unknown key {name}; no {role} key has a similar name"),
    }
}

/// Returns the known key that is closest to a misspelled name.
fn nearest(role: Role, name: &str) -> Option<&'static str> {
    let typed = name.to_lowercase();
    let distance = |key: &Key| strsim::damerau_levenshtein(&key.name.to_lowercase(), &typed);
    let (near, distance) =
        keys(role).map(|key| (key.name, distance(key))).min_by_key(|(_, distance)| *distance)?;
    // A suggestion that differs in more than a third of its characters is more confusing than
    // helpful.
    (distance <= typed.chars().count().max(6) / 3).then_some(near)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn defaults_are_valid_and_names_are_unique() {
        for role in [Role::Broker, Role::Namesrv] {
            let mut names = BTreeSet::new();
            for key in keys(role) {
                assert!(names.insert(key.name), "{} is defined twice", key.name);
                if !key.default.is_empty() {
                    key.parse(key.default).unwrap_or_else(|error| panic!("{}: {error}", key.name));
                }
            }
        }
    }

    #[test]
    fn every_key_has_a_description() {
        for key in keys(Role::Broker).chain(keys(Role::Namesrv)) {
            assert!(!description(key.name).is_empty(), "add {} to descriptions.rs", key.name);
        }
    }

    #[test]
    fn misspelled_keys_get_the_right_suggestion() {
        for key in keys(Role::Broker).filter(|key| key.name.len() > 8) {
            // Swap the last two letters. No other key is as close to the result.
            let mut letters: Vec<char> = key.name.chars().collect();
            let last = letters.len() - 1;
            letters.swap(last, last - 1);
            let misspelt: String = letters.into_iter().collect();
            if find(Role::Broker, &misspelt).is_none() {
                assert_eq!(nearest(Role::Broker, &misspelt), Some(key.name));
            }
        }
    }
}
