//! The audit log: rate-limited log lines and exact counters for denied requests and administrative
//! changes.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use acl::Denial;
use protocol::{RemotingCommand, RequestCode, ResponseCode};
use runtime::Monotonic;
use runtime::sync::Mutex;

use crate::services::security::change_summary::summarize;

/// The interval to which the line limits apply.
const WINDOW: Duration = Duration::from_secs(10);
/// The limits for failed authentications, and separately for missing permissions.
const DENIAL_LINES_MAX: Limits = Limits { per_source: 3, total: 50 };
/// The limits for administrative changes.
const CHANGE_LINES_MAX: Limits = Limits { per_source: 200, total: 1_000 };
/// The maximum number of characters in a logged value that a client supplied.
const VALUE_LEN_MAX: usize = 512;
/// The account that is logged for a request without an account.
const ANONYMOUS: &str = "(anonymous)";

/// The maximum number of log lines in one [`WINDOW`].
#[derive(Clone, Copy)]
struct Limits {
    /// The limit for one combination of account and request code.
    per_source: u32,
    total: u32,
}

/// The audit log of one broker. Each kind of event has its own limits, so that a flood of
/// unauthenticated requests cannot hide other events.
#[derive(Default)]
pub(crate) struct Audit {
    unauthenticated: Mutex<Events>,
    unauthorized: Mutex<Events>,
    changes: Mutex<Events>,
    failed_changes: Mutex<Events>,
}

/// Returns the groups whose consumption fails if `request` is denied.
pub(crate) fn consumer_groups(request: &RemotingCommand) -> Vec<String> {
    /// The sender is not authenticated, so a larger heartbeat is not decoded.
    const HEARTBEAT_LEN_MAX: usize = 64 << 10;
    match request.request_code() {
        RequestCode::HEART_BEAT if (1..=HEARTBEAT_LEN_MAX).contains(&request.body.len()) => {
            let data = protocol::body::HeartbeatData::decode(&request.body).unwrap_or_default();
            data.consumer_data_set.into_iter().map(|consumer| consumer.group_name).collect()
        }
        // The gRPC endpoint adds the field to its heartbeats, route queries and group queries.
        RequestCode::HEART_BEAT
        | RequestCode::GET_ROUTEINFO_BY_TOPIC
        | RequestCode::GET_SUBSCRIPTIONGROUP_CONFIG
        | RequestCode::PULL_MESSAGE
        | RequestCode::LITE_PULL_MESSAGE
        | RequestCode::POP_MESSAGE
        | RequestCode::NOTIFICATION
        | RequestCode::ACK_MESSAGE
        | RequestCode::GET_CONSUMER_LIST_BY_GROUP
        | RequestCode::UPDATE_CONSUMER_OFFSET => {
            request.ext_fields.get("consumerGroup").map(str::to_owned).into_iter().collect()
        }
        _ => Vec::new(),
    }
}

impl Audit {
    /// Counts and logs a denied request.
    pub(crate) fn record_denial(
        &self,
        now: Monotonic,
        peer: SocketAddr,
        request: &RemotingCommand,
        denied: &Denial,
    ) {
        let events =
            if denied.is_unauthenticated() { &self.unauthenticated } else { &self.unauthorized };
        let account = printable(acl::claimed_access_key(request).unwrap_or(ANONYMOUS));
        let code = request.request_code();
        let admitted = events.lock().record(now, (&account, code), DENIAL_LINES_MAX);
        let Some(suppressed) = admitted else { return };
        let cause = printable(&denied.to_string());
        tracing::warn!(account, %peer, request = %code, cause, suppressed, "ACL denied a request");
    }

    /// Counts and logs an administrative change that ended with the response code `result`.
    pub(crate) fn record_change(
        &self,
        now: Monotonic,
        (account, peer): (Option<&str>, SocketAddr),
        request: &RemotingCommand,
        result: ResponseCode,
    ) {
        let changes = std::slice::from_ref(request);
        self.record_changes(now, (account, peer), request.request_code(), changes, result);
    }

    /// Counts and logs the `changes` in one request with `code`. The line limits count that request
    /// once, so that a batch is logged completely.
    pub(crate) fn record_changes(
        &self,
        now: Monotonic,
        (account, peer): (Option<&str>, SocketAddr),
        code: RequestCode,
        changes: &[RemotingCommand],
        result: ResponseCode,
    ) {
        let is_success = result == ResponseCode::SUCCESS;
        let events = if is_success { &self.changes } else { &self.failed_changes };
        let account = printable(account.unwrap_or(ANONYMOUS));
        let admitted = events.lock().record(now, (&account, code), CHANGE_LINES_MAX);
        events.lock().count += changes.len().saturating_sub(1) as u64;
        let Some(mut suppressed) = admitted else { return };
        for change in changes {
            let request = change.request_code();
            let change = printable(&summarize(change));
            tracing::info!(account, %peer, %request, change, %result, suppressed, "admin change");
            suppressed = 0;
        }
    }

    /// Returns the number of denied requests by reason.
    pub(crate) fn denial_counts(&self) -> [(&'static str, u64); 2] {
        [("authentication", &self.unauthenticated), ("permission", &self.unauthorized)]
            .map(|(reason, events)| (reason, events.lock().count))
    }

    /// Returns the number of administrative changes by result.
    pub(crate) fn change_counts(&self) -> [(&'static str, u64); 2] {
        [("success", &self.changes), ("error", &self.failed_changes)]
            .map(|(result, events)| (result, events.lock().count))
    }
}

/// The counter and the rate limiter for one kind of event.
#[derive(Default)]
struct Events {
    count: u64,
    /// The number of events that were not logged since the last line.
    suppressed: u64,
    window_start: Monotonic,
    /// The number of lines in the current window.
    lines: u32,
    lines_by_source: BTreeMap<(String, RequestCode), u32>,
}

impl Events {
    /// Counts an event. Returns `None` if the event must not be logged, and otherwise the number of
    /// events that were suppressed since the previous line.
    fn record(
        &mut self,
        now: Monotonic,
        (account, code): (&str, RequestCode),
        limits: Limits,
    ) -> Option<u64> {
        self.count += 1;
        if self.lines == 0 || now.since(self.window_start) >= WINDOW {
            (self.window_start, self.lines) = (now, 0);
            self.lines_by_source.clear();
        }
        if self.lines < limits.total {
            let lines = self.lines_by_source.entry((account.to_owned(), code)).or_default();
            if *lines < limits.per_source {
                *lines += 1;
                self.lines += 1;
                return Some(std::mem::take(&mut self.suppressed));
            }
        }
        self.suppressed += 1;
        None
    }
}

/// Truncates a value that a client supplied, and replaces its control characters.
fn printable(text: &str) -> String {
    let replace = |it: char| if it.is_control() { char::REPLACEMENT_CHARACTER } else { it };
    text.chars().take(VALUE_LEN_MAX).map(replace).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(events: &mut Events, seconds: u64, account: &str) -> Option<u64> {
        let now = Monotonic(Duration::from_secs(seconds));
        events.record(now, (account, RequestCode::PULL_MESSAGE), DENIAL_LINES_MAX)
    }

    #[test]
    fn one_account_cannot_suppress_the_lines_of_another() {
        let mut events = Events::default();
        assert_eq!((0..100).filter_map(|_| record(&mut events, 1, "noisy")).count(), 3);
        assert_eq!(record(&mut events, 2, "quiet"), Some(97));
        assert_eq!(record(&mut events, 10, "noisy"), None);
        assert_eq!(record(&mut events, 11, "noisy"), Some(1));
        assert_eq!(events.count, 103);
    }

    #[test]
    fn lines_and_memory_are_bounded_for_any_number_of_accounts() {
        let mut events = Events::default();
        let logged = (0..1_000).filter_map(|number| record(&mut events, 1, &number.to_string()));
        assert_eq!(logged.count(), 50);
        assert_eq!((events.lines_by_source.len(), events.count), (50, 1_000));
    }

    #[test]
    fn a_batch_is_counted_completely_and_uses_one_line_of_the_limit() {
        let audit = Audit::default();
        let change = RemotingCommand::request_without_header(RequestCode::AUTH_CREATE_USER);
        let changes = vec![change; 2 * CHANGE_LINES_MAX.per_source as usize];
        let sender = (Some("operator"), SocketAddr::from(([127, 0, 0, 1], 1)));
        let code = RequestCode::CHANGE_ACCOUNTS;
        audit.record_changes(Monotonic::default(), sender, code, &changes, ResponseCode::SUCCESS);
        let events = audit.changes.lock();
        assert_eq!((events.count, events.lines, events.suppressed), (changes.len() as u64, 1, 0));
    }

    #[test]
    fn logged_values_are_short_and_have_no_control_characters() {
        assert_eq!(printable("a\n\u{1b}b"), "a\u{fffd}\u{fffd}b");
        assert_eq!(printable(&"x".repeat(10_000)).len(), VALUE_LEN_MAX);
    }
}
