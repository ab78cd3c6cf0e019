//! Built-in group names and group name validation.

/// The name prefix of the broker's system groups.
pub const SYSTEM_PREFIX: &str = "CID_RMQ_SYS_";

/// The system group whose offsets in the half and op topics record the progress of transaction
/// checks.
pub const TRANSACTION: &str = "CID_RMQ_SYS_TRANS";
/// The system group whose offsets record which dead letters a decommission has copied.
pub const DECOMMISSION: &str = "CID_RMQ_SYS_DECOMMISSION";

/// The producer group that every client instance uses internally.
pub const CLIENT_INNER_PRODUCER: &str = "CLIENT_INNER_PRODUCER";

/// Returns true if `group` is a system group.
pub fn is_system(group: &str) -> bool {
    group.starts_with(SYSTEM_PREFIX)
}

/// The consumer groups used by RocketMQ's tools and gateways. They are predefined on every broker.
pub const BUILT_IN: [&str; 7] = [
    "TOOLS_CONSUMER",
    "FILTERSRV_CONSUMER",
    "SELF_TEST_C_GROUP",
    "CID_ONS-HTTP-PROXY",
    "CID_ONSAPI_PERMISSION",
    "CID_ONSAPI_OWNER",
    "CID_ONSAPI_PULL",
];

/// The groups with which hotfire's commands and console read messages without committing offsets.
pub const BROWSING: &[&str] =
    &["hotfire-bench", "hotfire-console", "hotfire-consume", "hotfire-dlq"];

/// The special treatment of a group that belongs to a tool or to the brokers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Treatment {
    /// The group reads without committing offsets. Brokers always create it, and access control
    /// relaxes the permission on the group.
    pub is_browsing: bool,
    /// Lists omit the group by default, and neither the console nor a pruning run deletes it.
    pub is_hidden: bool,
    /// The group is never moved back after a lost tail.
    pub is_never_rewound: bool,
    /// A tool creates the group only on the brokers that it reads, so its absence is no difference.
    pub is_created_on_demand: bool,
}

/// Returns the treatment of the group called `name`. All fields are false for an application's group.
pub fn treatment(name: &str) -> Treatment {
    let (is_browsing, is_hidden, is_never_rewound, is_created_on_demand) = match name {
        _ if BROWSING.contains(&name) => (true, true, true, true),
        _ if BUILT_IN.contains(&name) || is_system(name) => (false, true, true, false),
        _ if name.starts_with("hotfire-") => (false, false, false, true),
        _ => (false, false, false, false),
    };
    Treatment { is_browsing, is_hidden, is_never_rewound, is_created_on_demand }
}

/// The maximum length of a group name, in bytes. The group's retry topic, `%RETRY%` plus the name,
/// is used as a directory name, and file systems limit those to 255 bytes.
pub const LEN_MAX: usize = 248;

/// The reason why a group name is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum GroupError {
    /// The name is empty or contains only whitespace.
    #[error("the group is blank; specify a group name")]
    Blank,
    /// The name is longer than [`LEN_MAX`].
    #[error("the group has {len} bytes; at most {LEN_MAX} are allowed")]
    TooLong {
        /// The length of the name, in bytes.
        len: usize,
    },
    /// The name contains a character that is unsafe in a directory name or an offset table key.
    #[error("the group contains {character:?}; use only letters, digits, %, |, _ and -")]
    Character {
        /// The first invalid character.
        character: char,
    },
}

/// Validates a group name before the group is created.
///
/// This check is more lenient than [`topic::validate`](crate::topic::validate), because non-Java
/// clients validate less and RocketMQ's broker accepts any name, such as `orders.eu`. Only
/// characters that cannot be stored are rejected: whitespace, control characters, `/`, `\`, and
/// `@`, which separates topic and group in the offset table.
///
/// # Errors
/// Returns an error if the name is blank, is too long, or contains such a character.
pub fn validate(group: &str) -> Result<(), GroupError> {
    if group.trim().is_empty() {
        return Err(GroupError::Blank);
    }
    if group.len() > LEN_MAX {
        return Err(GroupError::TooLong { len: group.len() });
    }
    let refused = |c: char| c.is_control() || c.is_whitespace() || matches!(c, '/' | '\\' | '@');
    match group.chars().find(|c| refused(*c)) {
        Some(character) => Err(GroupError::Character { character }),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_that_resembles_a_tool_group_gains_no_permission() {
        let names = ["hotfire-dlq", "TOOLS_CONSUMER", TRANSACTION, "hotfire-other", "billing"];
        let rows = names.map(treatment);
        assert_eq!(rows.map(|row| row.is_browsing), [true, false, false, false, false]);
        assert_eq!(rows.map(|row| row.is_hidden), [true, true, true, false, false]);
        assert_eq!(rows.map(|row| row.is_never_rewound), [true, true, true, false, false]);
        assert_eq!(rows.map(|row| row.is_created_on_demand), [true, false, false, true, false]);
    }

    #[test]
    fn only_storable_group_names_are_valid() {
        for good in ["g", "my.group", "a-b_c|9%x", "MQ_INST%g", "组"].into_iter().chain(BUILT_IN) {
            assert_eq!(validate(good), Ok(()), "{good}");
        }
        assert_eq!(validate(&"g".repeat(LEN_MAX)), Ok(()));
        assert_eq!(validate(&"g".repeat(249)), Err(GroupError::TooLong { len: 249 }));
        assert_eq!(validate(""), Err(GroupError::Blank));
        assert_eq!(validate(" "), Err(GroupError::Blank));
        for (bad, character) in [("a/../b", '/'), ("nul\0", '\0'), ("a b", ' '), ("a@b", '@')] {
            assert_eq!(validate(bad), Err(GroupError::Character { character }));
        }
    }
}
