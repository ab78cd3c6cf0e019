//! The table of recent rejections.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;
use std::{fmt, io};

use cluster_auth::LogThrottle;
use runtime::Monotonic;
use runtime::sync::Mutex;

use crate::cause::Cause;
use crate::report::{Failures, Report, describe};
use crate::source::Source;
use crate::streak::Streak;

/// The maximum number of keys for each cause. Further rejections share a key without names.
const KEYS_MAX: usize = 256;
/// The minimum time between two searches of a full table for keys to remove.
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);
/// The maximum number of reports for each cause.
const REPORTS_MAX: usize = 8;
/// The maximum number of characters of an account or a topic.
const NAME_LEN_MAX: usize = 255;
/// The maximum number of characters of a reason.
const REASON_LEN_MAX: usize = 300;

/// One or more equal rejected requests.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Rejection<'a> {
    /// The class of the error.
    pub cause: Cause,
    /// The client's address.
    pub peer: IpAddr,
    /// The error message.
    pub reason: &'a str,
    /// The access key that the client has claimed, or an empty string.
    pub account: &'a str,
    /// The topic, or an empty string.
    pub topic: &'a str,
    /// The command that would permit the request.
    pub grant: Option<&'a str>,
    /// The number of requests.
    pub count: u64,
}

impl<'a> Rejection<'a> {
    /// Describes one request without an account and a topic.
    pub fn new(cause: Cause, peer: IpAddr, reason: &'a str) -> Self {
        Self { cause, peer, reason, account: "", topic: "", grant: None, count: 1 }
    }

    /// Adds the account and the topic.
    pub fn of(self, account: &'a str, topic: &'a str) -> Self {
        Self { account, topic, ..self }
    }
}

/// The rejections with one cause.
#[derive(Default)]
struct Streaks {
    sources: BTreeMap<Source, Failures>,
    swept_at: Option<Monotonic>,
}

/// The recent rejections of one server.
#[derive(Default)]
pub struct Rejections {
    by_cause: Mutex<BTreeMap<Cause, Streaks>>,
    handshake_log: LogThrottle,
    /// Limits the lines for stray abandoned handshakes, which must not suppress a warning.
    abandonment_log: LogThrottle,
}

impl fmt::Debug for Rejections {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        to.debug_struct("Rejections").finish_non_exhaustive()
    }
}

impl Rejections {
    /// Counts a rejection.
    pub fn record(&self, now: Monotonic, rejection: Rejection<'_>) {
        self.add(now, rejection);
    }

    /// Counts a rejection, and returns its streak.
    fn add(&self, now: Monotonic, rejection: Rejection<'_>) -> Streak {
        let Rejection { cause, reason, grant, count, .. } = rejection;
        let peer = rejection.peer.to_canonical();
        let mut source = Source {
            account: printable(rejection.account, NAME_LEN_MAX),
            topic: printable(rejection.topic, NAME_LEN_MAX),
            address: (cause == Cause::Handshake).then_some(peer),
        };
        let mut by_cause = self.by_cause.lock();
        let Streaks { sources, swept_at } = by_cause.entry(cause).or_default();
        if sources.len() >= KEYS_MAX && !sources.contains_key(&source) {
            if swept_at.is_none_or(|at| now.since(at) >= SWEEP_INTERVAL) {
                *swept_at = Some(now);
                // Single requests with different names must not occupy the table for minutes.
                sources.retain(|_, Failures { streak, .. }| {
                    !streak.has_ended(now) && (streak.count > 1 || streak.is_reported(now))
                });
            }
            if sources.len() >= KEYS_MAX {
                source = Source::default();
            }
        }
        let earlier = sources.get(&source).map(|failures| failures.streak);
        let mut streak = earlier.unwrap_or(Streak::new(cause, now));
        streak.add(count, now);
        // RocketMQ's error messages can end with a line that only links to its website.
        let reason = printable(reason.lines().next().unwrap_or_default(), REASON_LEN_MAX);
        let grant = grant.map(str::to_owned);
        sources.insert(source, Failures { streak, peer, reason, grant });
        streak
    }

    /// Counts a failed TLS handshake, and logs at most one warning every 10 s. An error of the kind
    /// `ConnectionAborted` only prolongs the streak, because its address also completes handshakes.
    pub fn record_handshake(&self, now: Monotonic, peer: SocketAddr, error: &io::Error) {
        let reason = error.to_string();
        let count = u64::from(error.kind() != io::ErrorKind::ConnectionAborted);
        let rejection = Rejection { count, ..Rejection::new(Cause::Handshake, peer.ip(), &reason) };
        let streak = self.add(now, rejection);
        // A healthy client also abandons a handshake, if it exits at that moment.
        let is_abandoned = matches!(
            error.kind(),
            io::ErrorKind::UnexpectedEof
                | io::ErrorKind::ConnectionAborted
                | io::ErrorKind::ConnectionReset
                | io::ErrorKind::BrokenPipe
        );
        if is_abandoned && !streak.is_reported(now) {
            if let Some(suppressed) = self.abandonment_log.admit(now) {
                tracing::info!(%peer, suppressed, "a TLS handshake ended early: {reason}");
            }
            return;
        }
        if let Some(suppressed) = self.handshake_log.admit(now) {
            tracing::warn!(%peer, suppressed, "failed to complete a TLS handshake: {reason}");
        }
    }

    /// Describes the most frequent rejections that continue, if `is_shown` accepts them.
    pub fn reports(
        &self,
        now: Monotonic,
        is_shown: impl Fn(Cause, &Source) -> bool,
    ) -> Vec<Report> {
        let mut reports = Vec::new();
        for (cause, mut sources) in self.reported(now) {
            sources.retain(|(source, _)| is_shown(cause, source));
            sources.sort_by_cached_key(|(source, _)| source.name(cause));
            let mut groups = Vec::from_iter(
                sources.chunk_by(|(one, _), (other, _)| one.name(cause) == other.name(cause)),
            );
            groups.sort_by_key(|group| std::cmp::Reverse(total(group)));
            let omitted = groups.split_off(groups.len().min(REPORTS_MAX)).len();
            for group in groups {
                reports.extend(merge(cause, group));
            }
            if let Some(last) = reports.last_mut().filter(|_| omitted > 0) {
                last.detail += &format!("; {omitted} similar findings are omitted");
            }
        }
        reports
    }

    /// Copies the reported streaks, so that a caller's filter runs without the lock.
    fn reported(&self, now: Monotonic) -> Vec<(Cause, Vec<(Source, Failures)>)> {
        let mut by_cause = self.by_cause.lock();
        let mut all = Vec::new();
        for (cause, Streaks { sources, .. }) in by_cause.iter_mut() {
            sources.retain(|_, failures| !failures.streak.has_ended(now));
            let reported = sources.iter().filter(|(_, failures)| failures.streak.is_reported(now));
            let copies = reported.map(|(source, failures)| (source.clone(), failures.clone()));
            all.push((*cause, copies.collect()));
        }
        all
    }
}

fn total(group: &[(Source, Failures)]) -> u64 {
    group.iter().map(|(_, failures)| failures.streak.count).fold(0, u64::saturating_add)
}

/// Describes the streaks that have one name by the longest of them.
fn merge(cause: Cause, group: &[(Source, Failures)]) -> Option<Report> {
    let (source, failures) = group.iter().max_by_key(|(_, failures)| failures.streak.count)?;
    Some(describe(cause, source, failures, total(group)))
}

/// Truncates a client's text, and replaces the characters that a terminal or a page would interpret.
fn printable(text: &str, len_max: usize) -> String {
    let replace = |character: char| match character {
        '`' => '\'',
        _ if character.is_control() => char::REPLACEMENT_CHARACTER,
        _ => character,
    };
    text.chars().take(len_max).map(replace).collect()
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;
    use crate::streak::COUNT_MIN;

    const START: Monotonic = Monotonic(Duration::ZERO);

    fn repeated<'a>(cause: Cause, account: &'a str, topic: &'a str) -> Rejection<'a> {
        let rejection = Rejection::new(cause, Ipv4Addr::LOCALHOST.into(), "no\nSee the FAQ");
        Rejection { count: COUNT_MIN, ..rejection.of(account, topic) }
    }

    #[test]
    fn an_account_has_one_report_that_counts_only_the_shown_topics() {
        let table = Rejections::default();
        table.record(START, repeated(Cause::Permission, "shop", "Orders"));
        table.record(START, repeated(Cause::Permission, "shop", "Payments"));
        let details = |is_shown: &dyn Fn(Cause, &Source) -> bool| {
            Vec::from_iter(table.reports(START, is_shown).into_iter().map(|report| report.detail))
        };
        let all = "20 requests of the account shop were denied, the last from 127.0.0.1: no";
        assert_eq!(details(&|_, _| true), [all]);
        assert_eq!(details(&|_, source| source.topic == "Orders"), [all.replace("20", "10")]);
    }

    #[test]
    fn a_flood_of_names_is_bounded_and_displaces_no_streak() {
        let table = Rejections::default();
        table.record(START, repeated(Cause::Authentication, "shop", "Orders"));
        for number in 0..10_000 {
            let account = number.to_string();
            let rejection = repeated(Cause::Authentication, &account, "");
            table.record(START, Rejection { count: 1, ..rejection });
        }
        assert_eq!(table.by_cause.lock()[&Cause::Authentication].sources.len(), KEYS_MAX + 1);
        let names = Vec::from_iter(table.reports(START, |_, _| true).into_iter().map(|it| it.name));
        assert_eq!(names, ["", "shop"]);
        let later = START + SWEEP_INTERVAL;
        table.record(later, repeated(Cause::Authentication, "bank", ""));
        assert!(table.reports(later, |_, _| true).iter().any(|report| report.name == "bank"));
    }

    #[test]
    fn an_abandoned_handshake_is_always_logged_but_is_a_warning_only_if_it_repeats() {
        let peer = SocketAddr::from((Ipv4Addr::LOCALHOST, 1));
        for (count, has_warned) in [(1, false), (COUNT_MIN - 1, false), (COUNT_MIN, true)] {
            let table = Rejections::default();
            for _ in 0..count {
                table.record_handshake(START, peer, &io::ErrorKind::UnexpectedEof.into());
            }
            let has_logged = |log: &LogThrottle| log.admit(START).is_none();
            assert!(has_logged(&table.abandonment_log));
            assert_eq!(has_logged(&table.handshake_log), has_warned);
        }
    }

    #[test]
    fn an_excused_handshake_is_not_counted_but_prolongs_a_streak() {
        use io::ErrorKind::{ConnectionAborted, UnexpectedEof};
        let peer = SocketAddr::from((Ipv4Addr::LOCALHOST, 1));
        for (kinds, expected) in
            [([ConnectionAborted; 2], 0), ([ConnectionAborted, UnexpectedEof], 1)]
        {
            let table = Rejections::default();
            let mut now = START;
            for kind in kinds.repeat(COUNT_MIN as usize) {
                now = now + Duration::from_mins(5);
                table.record_handshake(now, peer, &kind.into());
            }
            assert_eq!(table.reports(now, |_, _| true).len(), expected, "{kinds:?}");
        }
    }

    #[test]
    fn omitted_reports_are_counted() {
        let table = Rejections::default();
        for number in 0..REPORTS_MAX + 3 {
            table.record(START, repeated(Cause::MissingTopic, "", &format!("T{number}")));
        }
        let reports = table.reports(START, |_, _| true);
        assert_eq!(reports.len(), REPORTS_MAX);
        assert!(reports[REPORTS_MAX - 1].detail.ends_with("3 similar findings are omitted"));
    }

    #[test]
    fn a_client_cannot_add_a_command_to_a_report() {
        let table = Rejections::default();
        for topic in ["a;reboot", "--help", "`x`\u{1b}", "a|b"] {
            table.record(START, repeated(Cause::MissingTopic, "", topic));
        }
        let reports = table.reports(START, |_, _| true);
        let commands = Vec::from_iter(reports.iter().filter_map(|it| it.fix.split('`').nth(1)));
        assert_eq!(commands, ["hotfire topic create 'a|b'"]);
        assert!(reports.iter().all(|report| !report.detail.contains(['`', '\u{1b}'])));
    }
}
