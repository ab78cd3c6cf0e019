//! The error type of a switch between sites.

use crate::error::ClientError;

/// The reason why a replica group cannot move to another site.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SiteError {
    /// The group has no member at the site.
    #[error("{broker} has no host at that site")]
    NoMembers {
        /// The broker name.
        broker: String,
    },
    /// The group's membership differs from the hosts that the caller has listed.
    #[error("the members of {broker} differ from the listed hosts: {cause}")]
    WrongMembers {
        /// The broker name.
        broker: String,
        /// The difference.
        cause: String,
    },
    /// A planned switch needs a leader with a quorum.
    #[error("{broker} has no reachable leader with a quorum")]
    NoLeader {
        /// The broker name.
        broker: String,
    },
    /// A planned switch needs a standby that is in sync.
    #[error("the standby of {broker} is not ready: {cause}")]
    Lagging {
        /// The broker name.
        broker: String,
        /// The member and its problem.
        cause: String,
    },
    /// A takeover would discard the messages of a working site.
    #[error("the active site of {broker} is still running: {cause}")]
    ActiveSiteRuns {
        /// The broker name.
        broker: String,
        /// The evidence.
        cause: String,
    },
    /// No member at the site has a log with which to continue.
    #[error("no member of {broker} at that site responds and has replicated the log")]
    NoLog {
        /// The broker name.
        broker: String,
    },
    /// A step did not complete in time.
    #[error("the switch of {broker} is incomplete: {cause}")]
    Incomplete {
        /// The broker name.
        broker: String,
        /// The pending step, and the last error.
        cause: String,
    },
    /// A member denied the request for its status.
    #[error(transparent)]
    Denied(ClientError),
}
