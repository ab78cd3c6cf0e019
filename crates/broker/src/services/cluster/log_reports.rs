//! Receives a name server's report that the previous leader of this broker name had another log.

use std::sync::OnceLock;
use std::time::Duration;

use protocol::RemotingCommand;
use protocol::known_brokers::{REPLACED_LOG_FIELD, RETURNED_LOG};
use runtime::Monotonic;
use runtime::sync::Mutex;
use state::QueueTable;
use tokio::sync::Notify;

use crate::log::Replica;

/// How long after a role's first registration a report refers to the start of that role. A later report
/// comes from an outdated name server, or refers to a second master.
const REPORT_TIME: Duration = Duration::from_secs(10);

/// The relation of a leader's log to the log that it has replaced.
pub(crate) enum Replacement {
    /// The name server did not know the leader's log.
    New,
    /// The leader's log was in use earlier, and has returned with these committed offsets.
    Returned(QueueTable),
}

/// The reports of one role, of which only the first takes effect.
pub(crate) struct LogReports {
    first_response: OnceLock<Monotonic>,
    /// The committed offsets at the start of the role, for as long as a report is expected.
    committed: Mutex<Option<QueueTable>>,
    pending: Mutex<Option<Replacement>>,
    reported: Notify,
}

impl LogReports {
    pub(crate) fn new(replica: &Replica) -> Self {
        Self {
            first_response: OnceLock::new(),
            committed: Mutex::new(Some(replica.state().offsets.committed.clone())),
            pending: Mutex::default(),
            reported: Notify::new(),
        }
    }

    /// Records the response to a successful registration.
    pub(super) fn record(&self, response: &RemotingCommand, now: Monotonic) {
        let mut committed = self.committed.lock();
        if now > *self.first_response.get_or_init(|| now) + REPORT_TIME {
            *committed = None;
        }
        if let Some(kind) = response.ext_fields.get(REPLACED_LOG_FIELD)
            && let Some(committed) = committed.take()
        {
            let replacement = if kind == RETURNED_LOG {
                Replacement::Returned(committed)
            } else {
                Replacement::New
            };
            *self.pending.lock() = Some(replacement);
            self.reported.notify_one();
        }
    }

    /// Waits for the report, and returns it only once. Cancel safe.
    pub(crate) async fn take(&self) -> Replacement {
        loop {
            let pending = self.pending.lock().take();
            match pending {
                Some(replacement) => return replacement,
                None => self.reported.notified().await,
            }
        }
    }
}
