//! The reason why an action is allowed or denied.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::action::Action;

/// The step of the evaluation that determined a result.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub enum Cause {
    /// A rule matches.
    Rule,
    /// No rule matches.
    NoRule,
    /// The account is an administrator.
    Administrator,
    /// The account is disabled.
    Disabled,
    /// The client's address is on a white list.
    TrustedAddress,
    /// The broker does not authorize requests.
    AuthorizationDisabled,
    /// The resource contains the data of other topics, and the matching rule does not name it.
    SharedResource,
    /// The account is not strict, so it may read names and statistics without a rule.
    NotStrict,
}

/// The result of evaluating one action on one resource.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Explanation {
    /// The evaluated action.
    pub action: Action,
    /// Whether the action is allowed.
    pub allowed: bool,
    /// The step that determined the result.
    pub cause: Cause,
    /// The text of the matching rule.
    pub rule: Option<String>,
}

/// Formats the reason as a clause.
impl fmt::Display for Explanation {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        let rule = self.rule.as_deref().unwrap_or_default();
        to.write_str(match self.cause {
            Cause::Rule => return write!(to, "the most precise matching rule is {rule}"),
            Cause::NoRule => "no rule or default matches the resource, action and address",
            Cause::Administrator => "the account is an administrator",
            Cause::Disabled => "the account is disabled",
            Cause::TrustedAddress => "the address is on a white list",
            Cause::AuthorizationDisabled => "authorizationEnabled is false",
            Cause::SharedResource => {
                "the resource contains the data of other topics, so it needs a rule with its exact \
                 name"
            }
            Cause::NotStrict => "the account is not strict, so it may read names and statistics",
        })
    }
}
