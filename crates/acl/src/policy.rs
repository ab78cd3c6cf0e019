//! The rules of RocketMQ's ACL 2.0, as text and as entries of RocketMQ's requests.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use message::topic;
use protocol::body::PolicyEntryInfo;

use crate::action::{Action, Actions, Kind};
use crate::addresses::Addresses;

/// The maximum total length of one account's rules, which are replicated as one record.
const POLICIES_LEN_MAX: usize = 1 << 20;
/// The maximum number of rules for one resource, which a decision scans.
const RULES_PER_RESOURCE_MAX: usize = 100;

/// The policy type that hotfire adds for the rules in `topicPerms` and `groupPerms`. RocketMQ reads
/// it as `Custom`. A list request with this `policyType` returns those rules separately.
pub const PLAIN_POLICY: &str = "Plain";
/// The type of the empty policy that marks a strict account in such a list.
pub const STRICT_POLICY: &str = "Strict";
/// The `policyType` with which a deletion removes a resource's custom and default rules.
pub const ALL_POLICIES: &str = "All";
/// The header field that sets whether a user is strict. New users are strict by default.
pub const STRICT_FIELD: &str = "strict";

/// The resources to which a rule applies.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Pattern {
    Any,
    /// The names of one type that start with a prefix, which may be empty.
    Prefix(Kind, String),
    Literal(Kind, String),
}

impl Pattern {
    /// Returns the pattern for a name that may end in `*`.
    pub(crate) fn new(kind: Kind, name: &str) -> Self {
        match name.strip_suffix('*') {
            Some(prefix) => Self::Prefix(kind, prefix.to_owned()),
            None => Self::Literal(kind, name.to_owned()),
        }
    }
}

impl FromStr for Pattern {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if text.trim() == "*" {
            return Ok(Self::Any);
        }
        let (kind, name) = Kind::split(text)?;
        let is_invalid = |it: char| it.is_whitespace() || it.is_control() || "*,=".contains(it);
        if name.strip_suffix('*').unwrap_or(name).contains(is_invalid) {
            return Err(format!(
                "{text:?} is not a valid name; it must not contain spaces, commas or =, and * may \
                 only be its last character"
            ));
        }
        match name.strip_prefix(topic::RETRY_PREFIX) {
            Some(group) => Err(format!(
                "{text:?} would have no effect, because a retry topic belongs to its group; use \
                 Group:{group}"
            )),
            None => Ok(Self::new(kind, name)),
        }
    }
}

impl fmt::Display for Pattern {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Any => to.write_str("*"),
            Self::Prefix(kind, prefix) => write!(to, "{}:{prefix}*", kind.name()),
            Self::Literal(kind, name) => write!(to, "{}:{name}", kind.name()),
        }
    }
}

/// A rule that allows or denies actions on resources.
///
/// Its text is `RESOURCE=[DEFAULT] ALLOW|DENY ACTIONS[@ADDRESSES]`, as in
/// `Topic:team_*=ALLOW PUB|SUB@10.0.0.0/8 10.1.2.3`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PolicyRule {
    pub(crate) pattern: Pattern,
    pub(crate) actions: Actions,
    pub(crate) allows: bool,
    /// True if the rule applies only to requests that match no custom rule.
    pub(crate) is_default: bool,
    source_ips: Vec<String>,
    /// The parsed `source_ips`, or `None` for all addresses.
    pub(crate) from: Option<Addresses>,
}

impl PolicyRule {
    /// Validates an entry of a custom or default policy.
    ///
    /// # Errors
    /// Returns the invalid part and how to fix it.
    pub fn from_entry(entry: &PolicyEntryInfo, is_default: bool) -> Result<Self, String> {
        let pattern: Pattern = entry.resource.parse()?;
        let invalid = |cause: String| format!("{pattern}: {cause}");
        let mut actions = Actions::default();
        for name in &entry.actions {
            actions = match name.trim().eq_ignore_ascii_case("All") {
                true => Actions::ALL,
                false => actions | name.parse::<Action>().map_err(invalid)?,
            };
        }
        if actions == Actions::default() {
            return Err(invalid("the rule has no action; use Pub, Sub or All, for example".into()));
        }
        let allows = entry.decision.trim().eq_ignore_ascii_case("Allow");
        if !allows && !entry.decision.trim().eq_ignore_ascii_case("Deny") {
            let decision = &entry.decision;
            return Err(invalid(format!("{decision:?} is not a decision; use Allow or Deny")));
        }
        let source_ips = Vec::from_iter(entry.source_ips.iter().map(|it| it.trim().to_owned()));
        let is_blank = |it: &&String| {
            it.contains(char::is_whitespace) || it.parse().is_ok_and(|it: Addresses| it.is_empty())
        };
        if let Some(blank) = source_ips.iter().find(is_blank) {
            return Err(invalid(format!("{blank:?} is not an IP address or a CIDR range")));
        }
        let from = Addresses::parse_all(&source_ips).map_err(|it| invalid(it.to_string()))?;
        let from = (!source_ips.is_empty()).then_some(from);
        Ok(Self { pattern, actions, allows, is_default, source_ips, from })
    }

    /// Returns the rule as an entry of a policy.
    pub fn to_entry(&self) -> PolicyEntryInfo {
        PolicyEntryInfo {
            resource: self.pattern.to_string(),
            actions: self.action_names().into_iter().map(str::to_owned).collect(),
            source_ips: self.source_ips.clone(),
            decision: if self.allows { "Allow" } else { "Deny" }.to_owned(),
        }
    }

    /// Returns the type of the policy that contains the rule: `Custom` or `Default`.
    pub fn policy_type(&self) -> &'static str {
        if self.is_default { "Default" } else { "Custom" }
    }

    /// Returns the part of the text between the resource and the addresses, as in `ALLOW PUB|SUB`.
    pub fn permission(&self) -> String {
        let default = if self.is_default { "DEFAULT " } else { "" };
        let decision = if self.allows { "ALLOW" } else { "DENY" };
        format!("{default}{decision} {}", self.action_names().join("|").to_ascii_uppercase())
    }

    fn action_names(&self) -> Vec<&'static str> {
        match self.actions == Actions::ALL {
            true => vec!["All"],
            false => self.actions.iter().map(Action::name).collect(),
        }
    }
}

impl FromStr for PolicyRule {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let malformed = || {
            format!("{text:?} is not a rule; write it as in Topic:orders=ALLOW PUB|SUB@10.0.0.0/8")
        };
        let (resource, rest) = text.split_once('=').ok_or_else(malformed)?;
        let (permission, from) = rest.split_once('@').map_or((rest, None), |(a, b)| (a, Some(b)));
        let source_ips = Vec::from_iter(from.unwrap_or("").split_whitespace().map(str::to_owned));
        if from.is_some() && source_ips.is_empty() {
            return Err(format!("{text:?} has no addresses after the @"));
        }
        let words = permission.split(|it: char| it.is_whitespace() || it == '|' || it == ',');
        let mut words = words.filter(|it| !it.is_empty()).map(str::to_owned).peekable();
        let is_default = words.next_if(|it| it.eq_ignore_ascii_case("Default")).is_some();
        let decision = words.next().ok_or_else(malformed)?;
        let (resource, actions) = (resource.to_owned(), words.collect());
        Self::from_entry(&PolicyEntryInfo { resource, actions, source_ips, decision }, is_default)
    }
}

impl fmt::Display for PolicyRule {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(to, "{}={}", self.pattern, self.permission())?;
        match self.source_ips.is_empty() {
            true => Ok(()),
            false => write!(to, "@{}", self.source_ips.join(" ")),
        }
    }
}

/// The parts of an account that RocketMQ 4.9's format lacks.
#[derive(Default, PartialEq)]
pub(crate) struct Policies {
    /// True if the account may read names and statistics only as far as its rules allow.
    pub(crate) is_strict: bool,
    pub(crate) rules: Vec<PolicyRule>,
}

/// Parses the rules of one account, and checks their limits.
pub(crate) fn parse_rules(texts: &[&str]) -> Result<Vec<PolicyRule>, String> {
    if texts.iter().map(|text| text.len()).sum::<usize>() > POLICIES_LEN_MAX {
        return Err(format!("the rules exceed {POLICIES_LEN_MAX} bytes; use prefixes"));
    }
    let rules = texts.iter().map(|text| text.parse()).collect::<Result<Vec<PolicyRule>, _>>()?;
    let mut counts = BTreeMap::new();
    for PolicyRule { pattern, .. } in &rules {
        let count = counts.entry(pattern.to_string()).or_insert(0);
        *count += 1;
        if *count > RULES_PER_RESOURCE_MAX {
            return Err(format!("{pattern} has more than {RULES_PER_RESOURCE_MAX} rules"));
        }
    }
    Ok(rules)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rules_are_normalized_and_survive_both_formats() {
        for (input, expected) in [
            (" topic: a* = allow sub, pub", "Topic:a*=ALLOW PUB|SUB"),
            ("*=default deny get|all", "*=DEFAULT DENY ALL"),
            ("Cluster:*=Allow Get@10.0.0.0/8  ::1", "Cluster:*=ALLOW GET@10.0.0.0/8 ::1"),
        ] {
            let rule: PolicyRule = input.parse().unwrap();
            assert_eq!(rule.to_string(), expected);
            assert_eq!(expected.parse().as_ref(), Ok(&rule));
            assert_eq!(PolicyRule::from_entry(&rule.to_entry(), rule.is_default), Ok(rule));
        }
    }

    #[test]
    fn invalid_rules_report_their_cause() {
        for (input, cause) in [
            ("Topic:a", "not a rule"),
            ("orders=ALLOW PUB", "not a resource"),
            ("Topic:=ALLOW PUB", "not a resource"),
            ("Topic:a*b=ALLOW PUB", "last character"),
            ("Namespace:a=DENY ALL", "Topic:a%*"),
            ("Topic:%RETRY%g=DENY ALL", "Group:g"),
            ("Topic:a=ALLOW", "no action"),
            ("Topic:a=ALLOW PUB|Any", "\"Any\" is not an action"),
            ("Topic:a=GRANT PUB", "not a decision"),
            ("Topic:a=DENY PUB@", "no addresses"),
            ("Topic:a=DENY PUB@,", "not an IP address"),
            ("Topic:a=DENY PUB@10.0.0.0/33", "10.0.0.0/33"),
        ] {
            let error = input.parse::<PolicyRule>().unwrap_err();
            assert!(error.contains(cause), "{input}: {error}");
        }
        for (count, cause) in [(101, "more than 100"), (100_000, "exceed")] {
            assert!(parse_rules(&vec!["*=ALLOW GET"; count]).unwrap_err().contains(cause));
        }
    }
}
