//! The state of one broker name, which the connections on its port share.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU64};

use runtime::Monotonic;
use runtime::sync::{Mutex, Stop, Watermark};

/// The result of the last probe of the selected replica.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Health {
    Reachable,
    Unreachable,
    /// The broker has closed one probe's connection, as it also does when it crashes.
    Closed,
    /// The broker has closed the connections of consecutive probes.
    Rejecting,
}

#[derive(Default)]
pub(crate) struct Port {
    /// The unlisted broker name for which the port was opened after startup.
    pub(crate) added_name: OnceLock<String>,
    /// Signaled when a route needs this unlisted port.
    pub(crate) requested: Stop,
    /// Signaled after the first attempt to open this unlisted port.
    pub(crate) attempted: Stop,
    /// The address of the replica that serves this port's clients.
    pub(crate) target: Mutex<Option<String>>,
    /// Advances when `target` changes. It is closed when the gateway stops.
    pub(crate) changes: Watermark,
    /// Counts the changes of `target`.
    pub(crate) selections: AtomicU64,
    /// `None` until `target` has been probed.
    pub(crate) health: Mutex<Option<Health>>,
    /// True if `target` is a follower that replaces an unreachable leader.
    pub(crate) is_fallback: AtomicBool,
    /// The last time at which both `target` and a name server were reachable.
    pub(crate) served_at: Mutex<Option<Monotonic>>,
    /// Counts the upstream connections that failed.
    pub(crate) failures: AtomicU64,
}

impl Port {
    pub(crate) fn target(&self) -> Option<String> {
        self.target.lock().clone()
    }

    pub(crate) fn health(&self) -> Option<Health> {
        *self.health.lock()
    }
}

/// Explains [`Health::Rejecting`] for the log and for `/readyz`.
pub(crate) fn rejection(broker: &str) -> String {
    format!(
        "the broker {broker} closes the gateway's connections; add the gateway's address to its \
         proxyProtocolTrustedAddresses, and check that the TLS settings match"
    )
}
