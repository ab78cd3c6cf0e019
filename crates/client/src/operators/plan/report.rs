//! The results of an executed plan.

use std::fmt;
use std::sync::Arc;

use crate::error::ClientError;
use crate::operators::admin::Master;

/// The result of one step. Several steps can share a cause.
pub(super) type StepResult = Result<(), Arc<ClientError>>;

/// The results of an executed plan.
#[derive(Debug)]
#[non_exhaustive]
#[must_use = "steps may have failed"]
pub struct Report {
    /// The result of each step, in the order of the plan. A skipped step has the error that stopped
    /// its broker. A step whose request timed out may still take effect.
    pub results: Vec<Result<(), Arc<ClientError>>>,
    /// The events that belong to no single step.
    pub notes: Vec<Note>,
    /// True if a reset has notified connected consumers.
    pub has_notified_consumers: bool,
}

impl Report {
    /// Returns true if the whole plan has taken effect.
    pub fn is_complete(&self) -> bool {
        self.results.iter().all(Result::is_ok) && !self.notes.iter().any(Note::is_failure)
    }
}

/// An event during the execution of a plan.
#[derive(Debug)]
#[non_exhaustive]
pub enum Note {
    /// These groups start the broker's new queues at the first message.
    Prepared(Master, Vec<String>),
    /// Existing groups may skip the first messages of the broker's new queues.
    NotPrepared(Master, ClientError),
    /// The broker has saved a group, but has dropped the setting with this flag name.
    Unsupported(Master, String),
    /// The broker has saved groups, but failed to return them for verification.
    Unverified(Master, ClientError),
    /// A name server still has the route of this deleted topic.
    RouteRemains(String, ClientError),
    /// The replica has rejected the rules of this new account, and failed to delete the account.
    AccountRemains(Master, String, ClientError),
    /// The broker cannot check permissions in advance, and denied a step after others had succeeded.
    DeniedLate(Master),
}

impl Note {
    /// Returns true if the cluster may not have the wanted state.
    pub fn is_failure(&self) -> bool {
        !matches!(self, Self::Prepared(..) | Self::NotPrepared(..))
    }
}

impl fmt::Display for Note {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Prepared(Master { name, .. }, groups) => write!(
                to,
                "these groups start the new queues of {name} at the first message: {}",
                groups.join(", ")
            ),
            Self::NotPrepared(Master { name, .. }, error) => write!(
                to,
                "failed to prepare the consumer groups on {name}: {error}; existing groups may skip \
                 the first messages there"
            ),
            Self::Unsupported(Master { name, .. }, flag) => {
                write!(to, "{name} does not support --{flag}")
            }
            Self::Unverified(Master { name, .. }, error) => {
                write!(to, "failed to verify the saved consumer groups on {name}: {error}")
            }
            Self::RouteRemains(topic, error) => {
                write!(to, "failed to delete topic {topic} from a name server: {error}")
            }
            Self::AccountRemains(Master { name, address, .. }, account, error) => write!(
                to,
                "failed to delete the incomplete account {account} on {name} ({address}): {error}"
            ),
            Self::DeniedLate(Master { name, .. }) => write!(
                to,
                "{name} cannot check permissions in advance, so the steps before the denial have \
                 taken effect"
            ),
        }
    }
}
