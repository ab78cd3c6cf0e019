//! The cluster overview: problems that need attention, totals, charts and the most lagging groups.

use std::cmp::Reverse;

use message::topic;
use serde::Serialize;

use super::alerts::{
    Alert, Severity, alert, arrange, cluster_alerts, difference_alerts, summarize,
};
use super::brokers::{self, BrokerSummary};
use super::common::ChartRange;
use super::gateways::{self, GatewaySummary};
use super::groups::{self, GroupSummary};
use crate::cluster::{Backlog, Group, TopicKind};
use crate::context::Context;
use crate::error::{Error, Result};
use crate::fields::link;
use crate::format;
use crate::history::Series;

/// The maximum number of lagging groups that are listed.
const GROUPS_SHOWN: usize = 8;
/// The age at which a pending transaction is reported, in ms. This is one default check interval.
const STUCK_TRANSACTION_MS: u64 = 60_000;
/// The time for which a new dead letter or abandoned transaction is a warning, in ms.
const RECENT_MS: u64 = 24 * 3_600_000;

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Overview {
    /// The problems, most severe first.
    pub(crate) alerts: Vec<Alert>,
    /// False if a broker did not respond, so that the totals may be too low or out of date.
    pub(crate) complete: bool,
    pub(crate) topics: usize,
    pub(crate) groups: usize,
    pub(crate) lag: i64,
    /// `None` if the account may not count the dead letters of every group. A team's page counts
    /// only the team's groups.
    pub(crate) dead_letters: Option<i64>,
    pub(crate) brokers: Vec<BrokerSummary>,
    pub(crate) gateways: Vec<GatewaySummary>,
    pub(crate) lagging_groups: Vec<GroupSummary>,
    pub(crate) range: ChartRange,
    pub(crate) produced_history: Series,
    pub(crate) consumed_history: Series,
    pub(crate) lag_history: Series,
}

pub(crate) async fn show(cx: &Context) -> Result<Overview> {
    let (range, cluster) = (ChartRange::parse(cx)?, &cx.cluster);
    let (brokers, topics, groups, backlog, differences) = tokio::join!(
        cluster.brokers(),
        cluster.topics(),
        cluster.groups(),
        cluster.backlog(),
        cluster.differences()
    );
    let own_groups = || groups.list.iter().filter(|group| !group.is_system);
    let mut lagging: Vec<&Group> = own_groups().filter(|it| it.lag() > Some(0)).collect();
    lagging.sort_by_cached_key(|group| Reverse(group.lag()));

    let mut alerts = cluster_alerts(cx, &brokers, None).await;
    let failures = match &differences {
        Some(report) => {
            alerts.extend(difference_alerts(&report.findings));
            // The comparison needs Get on the cluster, which most accounts lack.
            let missed = report.missed.iter().filter(|it| !it.error.is_denied());
            missed.map(|it| quoted(Error::from(it)).context(&it.broker)).collect()
        }
        None => vec![Error::timeout()],
    };
    for error in failures {
        let error = error.context(t!("failed to compare the brokers", "比较各 Broker 失败"));
        alerts.push(alert(Severity::Warning, "incomplete", error.message, "/brokers"));
    }
    let warnings = || topics.warnings.iter().chain(&groups.warnings).chain(&backlog.warnings);
    // An unavailable broker already explains these warnings.
    if alerts
        .iter()
        .all(|alert| alert.kind != "unavailable" || alert.severity != Severity::Critical)
    {
        for warning in warnings() {
            if alerts.iter().all(|alert| alert.message != *warning) {
                alerts.push(alert(Severity::Warning, "incomplete", warning.clone(), "/brokers"));
            }
        }
    }
    alerts.extend(idle_group_alerts(&lagging, &backlog));
    alerts.extend(dead_letter_alerts(&backlog, range.to_ms));
    // A team's page states its scope instead.
    if !cx.is_team_view {
        alerts.extend(denial_alerts(&backlog));
    }
    alerts.extend(transaction_alerts(&backlog, range.to_ms));
    arrange(&mut alerts, &brokers.survey);

    let retrying =
        own_groups().filter(|group| group.lag() <= Some(0) && group.awaiting_retry > Some(0));
    let shown = lagging.iter().copied().chain(retrying).take(GROUPS_SHOWN);
    let mut lagging_groups = Vec::from_iter(shown.map(|group| groups::summary(group, &backlog)));
    groups::mark_denied_topics(cx, &mut lagging_groups).await;
    Ok(Overview {
        alerts,
        // The cached lists can be older than the failure of a broker.
        complete: warnings().next().is_none() && brokers.survey.known.missing().is_empty(),
        topics: topics.list.iter().filter(|topic| topic.kind == TopicKind::Normal).count(),
        groups: own_groups().count(),
        lag: lagging.iter().filter_map(|group| group.lag()).sum(),
        dead_letters: (backlog.denied_groups == 0 || cx.is_team_view)
            .then(|| backlog.dead_letters.values().map(|queue| queue.messages).sum()),
        brokers: brokers::summaries(&brokers),
        gateways: gateways::summaries(&brokers),
        lagging_groups,
        range,
        produced_history: range.clip(cx.history.produced()),
        consumed_history: range.clip(cx.history.consumed()),
        lag_history: range.clip(cx.visible_series(cx.history.total_lag(), !groups.list.is_empty())),
    })
}

fn idle_group_alerts(lagging: &[&Group], backlog: &Backlog) -> Vec<Alert> {
    let idle = lagging.iter().filter(|group| backlog.consumers.get(&group.name) == Some(&0));
    let alerts = idle.map(|group| {
        let (name, lag) = (&group.name, format::messages(group.lag().unwrap_or(0)));
        let message = t!(
            "Group {name} has no connected consumer and lags by {lag}.",
            "消费者组 {name} 没有在线消费者，已堆积 {lag}。"
        );
        alert(Severity::Warning, "noConsumers", message, link("/group", &[("name", name)]))
    });
    summarize(alerts.collect(), "/groups", |count| {
        t!(
            "{count} more lagging groups have no consumer.",
            "另有 {count} 个堆积的消费者组没有消费者。"
        )
    })
}

/// Returns a warning only for a recent failure, because failed messages remain stored until they
/// expire, even after an operator has handled them.
fn severity_by_age(stored_ms: i64, now_ms: u64) -> Severity {
    let is_recent = now_ms.saturating_sub(stored_ms.unsigned_abs()) < RECENT_MS;
    if is_recent { Severity::Warning } else { Severity::Info }
}

fn dead_letter_alerts(backlog: &Backlog, now_ms: u64) -> Vec<Alert> {
    let mut queues: Vec<_> =
        backlog.dead_letters.iter().filter(|(_, it)| it.messages > 0).collect();
    queues.sort_by_key(|(_, queue)| Reverse(queue.last_stored_ms));
    let alerts = queues.into_iter().map(|(name, queue)| {
        let count = format::messages(queue.messages);
        let age = format::duration(now_ms.saturating_sub(queue.last_stored_ms.unsigned_abs()));
        let message = t!(
            "Group {name} has {count} in its dead-letter queue. The newest is {age} old.",
            "消费者组 {name} 的死信队列中有 {count}，最近一条产生于 {age}前。"
        );
        let page = link("/dead-letters", &[("group", name)]);
        alert(severity_by_age(queue.last_stored_ms, now_ms), "deadLetters", message, page)
    });
    summarize(alerts.collect(), "/dead-letters", |count| {
        t!("{count} more groups have dead letters.", "另有 {count} 个消费者组存在死信。")
    })
}

/// Returns a note for each count that the account may not read.
fn denial_alerts(backlog: &Backlog) -> Vec<Alert> {
    let mut alerts = Vec::new();
    if let Some(warning) = backlog.denial_warning() {
        alerts.push(alert(Severity::Info, "incomplete", warning, "/dead-letters"));
    }
    if backlog.is_abandoned_count_denied {
        let message = t!(
            "The number of abandoned transactions is unknown, because this account lacks the permission.",
            "当前账号权限不足，已停止回查的事务数未知。"
        );
        alerts.push(alert(Severity::Info, "incomplete", message, "/transactions"));
    }
    alerts
}

fn transaction_alerts(backlog: &Backlog, now_ms: u64) -> Vec<Alert> {
    let mut alerts = Vec::new();
    let age = backlog.oldest_transaction_ms.map(|stored_ms| now_ms.saturating_sub(stored_ms));
    if let Some(age) = age.filter(|age| *age >= STUCK_TRANSACTION_MS).map(format::duration) {
        let message = t!("A transaction has been pending for {age}.", "有事务已持续 {age}未决。");
        alerts.push(alert(Severity::Warning, "stuckTransaction", message, "/transactions"));
    }
    let abandoned = backlog.abandoned_transactions;
    if abandoned.messages > 0 {
        let count = format::messages(abandoned.messages);
        let message = t!(
            "The brokers stopped sending transaction checks for {count}.",
            "Broker 已停止对 {count}进行事务回查。"
        );
        let page = link("/messages", &[("topic", topic::TRANS_CHECK_MAX_TIME)]);
        let severity = severity_by_age(abandoned.last_stored_ms, now_ms);
        alerts.push(alert(severity, "abandonedTransactions", message, page));
    }
    alerts
}

/// Formats the untranslated message of a client error as code on a Chinese page.
fn quoted(mut error: Error) -> Error {
    let message = &error.message;
    error.message =
        crate::locale::Text::new(format_args!("{message}"), format_args!("`{message}`"));
    error
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn denied_count_of_abandoned_transactions_is_reported() {
        assert!(denial_alerts(&Backlog::default()).is_empty());
        let denied = Backlog { is_abandoned_count_denied: true, ..Backlog::default() };
        assert_eq!(denial_alerts(&denied).len(), 1);
    }
}
