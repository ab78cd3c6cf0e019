//! Reports the gRPC clients that access control denies before they have named a consumer group.
//!
//! An SDK first queries its routes, and does not start if that fails. The broker cannot distinguish a
//! producer from a consumer at that point.

use std::collections::VecDeque;
use std::net::IpAddr;
use std::time::Duration;

use acl::Denial;
use runtime::Monotonic;
use runtime::sync::Mutex;

use crate::base::finding::Finding;

/// Longer than the five minutes that Kubernetes waits before it restarts a failing container.
const REPORT_TIME: Duration = Duration::from_secs(6 * 60);
/// The number of different causes that are kept. The clients may be unauthenticated.
const CAUSES_MAX: usize = 4;

struct StartupDenial {
    at: Monotonic,
    peer: IpAddr,
    cause: String,
}

/// The latest denials, newest first.
#[derive(Default)]
pub(crate) struct StartupDenials(Mutex<VecDeque<StartupDenial>>);

impl StartupDenials {
    pub(crate) fn record(&self, at: Monotonic, peer: IpAddr, denied: &Denial) {
        let cause = format!("{:.300}", denied.to_string());
        let mut denials = self.0.lock();
        denials.retain(|denial| denial.cause != cause);
        denials.push_front(StartupDenial { at, peer, cause });
        denials.truncate(CAUSES_MAX);
    }

    /// Returns a finding for each recent cause. They name the accounts and topics of all teams.
    pub(crate) fn findings(&self, now: Monotonic) -> Vec<Finding> {
        let describe = |denial: &StartupDenial| Finding {
            kind: "client-denied",
            name: String::new(),
            detail: format!(
                "a gRPC client at {} was denied at startup: {}",
                denial.peer, denial.cause
            ),
            fix: "correct the client's key or its account's permissions, and restart the client; \
                  the warning ends six minutes after the last denial"
                .to_owned(),
        };
        let denials = self.0.lock();
        denials.iter().filter(|denial| now.since(denial.at) < REPORT_TIME).map(describe).collect()
    }
}
