//! The alerts about a cluster: the findings of the client's health check, and storage problems.

use std::collections::BTreeMap;

use hotfire_client::health::{self, Kind, Survey};
use serde::Serialize;

use super::finding_text::{ChineseAdvice, chinese_advice, restore_advice, title};
use crate::cluster::{Broker, Brokers};
use crate::context::Context;
use crate::error::Error;
use crate::fields::link;
use crate::locale::Text;

/// The maximum number of alerts of one kind about consumer groups or about differences.
const SIMILAR_ALERTS_MAX: usize = 5;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Severity {
    Critical,
    Warning,
    Info,
}

impl Severity {
    pub(super) fn of(kind: Kind) -> Self {
        if kind.is_error() { Self::Critical } else { Self::Warning }
    }
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Alert {
    pub(crate) severity: Severity,
    /// A stable identifier for the type of the problem.
    pub(super) kind: &'static str,
    pub(crate) message: Text,
    /// The console page with the details.
    pub(crate) link: String,
    pub(crate) finding: Option<Finding>,
    /// The index of the alert that explains this alert, and whose remedy applies instead.
    pub(crate) symptom_of: Option<usize>,
    /// True if the alert results from a comparison between the brokers.
    #[serde(skip)]
    pub(crate) is_difference: bool,
}

pub(super) fn alert(
    severity: Severity,
    kind: &'static str,
    message: Text,
    link: impl Into<String>,
) -> Alert {
    let link = link.into();
    Alert { severity, kind, message, link, finding: None, symptom_of: None, is_difference: false }
}

/// A finding as `hotfire cluster check` reports it.
#[derive(Serialize)]
pub(crate) struct Finding {
    kind: &'static str,
    broker: String,
    name: String,
    pub(crate) detail: String,
    pub(crate) fix: String,
    #[serde(skip)]
    pub(crate) advice: Option<ChineseAdvice>,
    #[serde(skip)]
    source: health::Finding,
}

impl Finding {
    pub(crate) fn is_loss(&self) -> bool {
        self.source.kind == Kind::UnconsumedDeleted
    }

    /// See [`health::Finding::has_fix_beside`].
    pub(crate) fn has_fix_beside(&self, cause: &Self) -> bool {
        self.source.has_fix_beside(&cause.source)
    }
}

/// Returns the alerts about the availability, storage and consumers of all brokers, or only of the
/// broker called `name`, most severe first. A team does not see the groups of other teams.
pub(super) async fn cluster_alerts(
    cx: &Context,
    brokers: &Brokers,
    name: Option<&str>,
) -> Vec<Alert> {
    let unavailable = |message| alert(Severity::Critical, "unavailable", message, "/brokers");
    let mut alerts: Vec<Alert> = brokers.warning.iter().cloned().map(unavailable).collect();
    if alerts.is_empty() && brokers.list.is_empty() {
        alerts.push(unavailable(t!(
            "no brokers are registered; start a broker with `hotfire broker`",
            "没有已注册的 Broker；请用 `hotfire broker` 启动"
        )));
    }
    // A finding about a name server has no broker name, and concerns every broker.
    let is_selected = |broker: &str| broker.is_empty() || name.is_none_or(|name| name == broker);
    let findings = brokers.status.findings.iter().filter(|finding| is_selected(&finding.broker));
    let (mut of_groups, of_servers): (Vec<&health::Finding>, Vec<_>) =
        findings.partition(|finding| finding.kind.is_about_consumers());
    alerts.extend(of_servers.into_iter().map(finding_alert));
    alerts.extend(brokers.list.iter().filter(|it| is_selected(&it.name)).flat_map(broker_alerts));
    // Brokers of version 0.3.0 return the findings of all groups.
    if !of_groups.is_empty() && cx.account.is_some() && cx.cluster.is_team_account().await {
        let backlog = cx.cluster.backlog().await;
        of_groups.retain(|finding| !backlog.foreign_groups.contains(&finding.name));
    }
    alerts.extend(group_alerts(of_groups));
    if brokers.status.has_timed_out {
        let error =
            Error::timeout().context(t!("failed to complete the health check", "健康检查未能完成"));
        alerts.push(alert(Severity::Warning, "incomplete", error.message, "/brokers"));
    }
    for leader in &brokers.status.missed {
        let error = Error::from(leader).context(&leader.broker);
        let cause = &error.message;
        let message = t!(
            "The problems of consumer groups are unknown: {cause}",
            "无法获取消费者组的诊断结果：`{cause}`"
        );
        let severity = if error.is_denied() { Severity::Info } else { Severity::Warning };
        alerts.push(alert(severity, "incomplete", message, "/groups"));
    }
    arrange(&mut alerts, &brokers.survey);
    alerts
}

/// Sorts the alerts by severity, and links each symptom to its cause.
pub(super) fn arrange(alerts: &mut [Alert], survey: &Survey) {
    alerts.sort_by_key(|alert| alert.severity);
    let mut indexes = BTreeMap::new();
    for (index, alert) in alerts.iter_mut().enumerate() {
        alert.symptom_of = None;
        indexes.extend(alert.finding.as_ref().map(|finding| (finding.source.clone(), index)));
    }
    for incident in survey.incidents(&Vec::from_iter(indexes.keys().cloned())) {
        for symptom in &incident.symptoms {
            alerts[indexes[symptom]].symptom_of = Some(indexes[&incident.cause]);
        }
    }
}

/// Returns one alert for each group and kind. The group's page lists all affected queues.
fn group_alerts(mut findings: Vec<&health::Finding>) -> Vec<Alert> {
    findings.sort_by_cached_key(|finding| (finding.kind, finding.name.clone()));
    findings.dedup_by(|one, other| one.kind == other.kind && one.name == other.name);
    let alerts = findings.chunk_by(|one, other| one.kind == other.kind).flat_map(|similar| {
        summarize(similar.iter().copied().map(finding_alert).collect(), "/groups", |count| {
            t!(
                "`hotfire cluster check` lists {count} more groups with this problem.",
                "另有 {count} 个消费者组存在同类问题，可用 `hotfire cluster check` 查看。"
            )
        })
    });
    alerts.collect()
}

/// Returns the alerts for the sorted `findings` of a comparison between the brokers.
pub(super) fn difference_alerts(findings: &[health::Finding]) -> Vec<Alert> {
    let alerts = findings.chunk_by(|one, other| one.kind == other.kind).flat_map(|similar| {
        let describe = |finding| Alert { is_difference: true, ..finding_alert(finding) };
        summarize(similar.iter().map(describe).collect(), "/brokers", |count| {
            t!(
                "`hotfire cluster check` lists {count} more differences of this kind.",
                "另有 {count} 处同类差异，可用 `hotfire cluster check` 查看。"
            )
        })
    });
    alerts.collect()
}

fn finding_alert(finding: &health::Finding) -> Alert {
    let health::Finding { kind, broker, name, detail, fix, .. } = finding.clone();
    let message = title(kind, &broker, &name);
    let advice = if finding.needs_restore() {
        Some(restore_advice(&fix))
    } else {
        chinese_advice(kind, &broker, &name, &fix)
    };
    let category = match kind {
        _ if kind.is_about_consumers() => "consumption",
        Kind::BrokerMissing | Kind::NamesrvUnreachable => "unavailable",
        Kind::ReplicaOutOfSync
        | Kind::SeveralMasters
        | Kind::DataSetAside
        | Kind::LostTail
        | Kind::PeerUnreachable
        | Kind::MessagesWithheld => "replication",
        Kind::DiskFull
        | Kind::DiskFilling
        | Kind::DiskStalled
        | Kind::DiskSlow
        | Kind::DataQuarantined => "disk",
        Kind::GatewaySilent
        | Kind::GatewayPartitioned
        | Kind::GatewayNotReady
        | Kind::GatewayRejected
        | Kind::GatewayLacksBroker => "gateway",
        Kind::TopicMissing | Kind::SendsRejected | Kind::SendsFailing | Kind::HandshakesFailing => {
            "client"
        }
        Kind::TierFailing | Kind::TierConflict => "tier",
        Kind::QuorumInOneZone | Kind::LeadersUneven => "placement",
        _ => "configuration",
    };
    let page = match kind {
        _ if kind.is_about_consumers() => link("/group", &[("name", &name)]),
        _ if broker.is_empty() || category == "gateway" => "/brokers".to_owned(),
        Kind::DiskFull | Kind::DiskFilling => {
            link("/broker", &[("name", &broker), ("member", &name)])
        }
        Kind::AccountDiffers => "/accounts".to_owned(),
        Kind::QuotaDiffers => "/quotas".to_owned(),
        Kind::TopicDiffers => link("/topic", &[("name", &name)]),
        Kind::GroupDiffers => link("/group", &[("name", &name)]),
        _ => link("/broker", &[("name", &broker)]),
    };
    let source = finding.clone();
    let finding = Some(Finding { kind: kind.name(), broker, name, detail, fix, advice, source });
    Alert { finding, ..alert(Severity::of(kind), category, message, page) }
}

fn broker_alerts(broker: &Broker) -> Vec<Alert> {
    let name = format!("{} ({})", broker.name, broker.address);
    let page = link("/broker", &[("name", &broker.name), ("id", &broker.id.to_string())]);
    let mut alerts = Vec::new();
    let mut add = |severity, kind, message| alerts.push(alert(severity, kind, message, &page));
    // The health check reports every other failure.
    if let Err(error) = &broker.stats
        && error.is_denied()
    {
        add(Severity::Critical, "unavailable", error.clone().context(&name).message);
    }
    if let Some(cause) = broker.stat("storePoisoned") {
        let message = t!(
            "{name} no longer accepts messages because its store failed: {cause}",
            "{name} 的存储发生故障，已停止接收消息：{cause}"
        );
        add(Severity::Critical, "storeFailed", message);
    }
    if let Some(count) = broker.number::<i64>("delayedSetAside").filter(|count| *count > 0) {
        let message = t!(
            "{name} failed to deliver {count} delayed messages. See the broker log.",
            "{name} 有 {count} 条延时消息投递失败，请查看 Broker 日志。"
        );
        add(Severity::Warning, "undeliverable", message);
    }
    alerts
}

/// Keeps the first alerts of one kind, and replaces the others with one alert that links to `page`.
pub(super) fn summarize(
    mut alerts: Vec<Alert>,
    page: &str,
    describe: impl Fn(usize) -> Text,
) -> Vec<Alert> {
    if alerts.len() > SIMILAR_ALERTS_MAX + 1 {
        let omitted = alerts.split_off(SIMILAR_ALERTS_MAX);
        alerts.push(alert(omitted[0].severity, omitted[0].kind, describe(omitted.len()), page));
    }
    alerts
}
