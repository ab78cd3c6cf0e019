//! The result of a health check.

use super::finding::Finding;
use super::gateways::Gateway;
use super::known::Missed;
use super::members::Guarantee;

/// The result of a health check.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Report {
    /// The problems, with the errors first.
    pub findings: Vec<Finding>,
    /// The running replicas that could not be compared completely, for example because the account
    /// lacks Get on the cluster.
    pub missed: Vec<Missed>,
    /// The guarantee of each broker name.
    pub guarantees: Vec<Guarantee>,
    /// The gateways that have reported to the name servers.
    pub gateways: Vec<Gateway>,
    /// True if the accounts were compared without their secret keys and white lists, which only an
    /// administrator may read.
    pub omits_secrets: bool,
    /// True if a query exceeded the wait of [`Admin::check_status`](crate::Admin::check_status), so
    /// that findings may be missing.
    pub has_timed_out: bool,
}
