//! The alerts about brokers: the findings of the client's health check, and storage problems.

use hotfire_client::health::{self, Kind};
use serde::Serialize;

use crate::cluster::{Broker, Brokers};
use crate::fields::link;
use crate::locale::Text;

/// The maximum number of alerts of one kind about consumer groups or about differences.
const SIMILAR_ALERTS_MAX: usize = 5;
/// The used fraction of a disk from which it is reported. Brokers reject sends at 0.9 by default.
const DISK_USAGE_WARNING: f64 = 0.85;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Severity {
    Critical,
    Warning,
    Info,
}

#[derive(Serialize)]
pub(crate) struct Alert {
    pub(crate) severity: Severity,
    /// A stable identifier for the type of the problem.
    pub(super) kind: &'static str,
    pub(crate) message: Text,
    /// The console page with the details.
    pub(crate) link: String,
    pub(crate) finding: Option<Finding>,
}

pub(super) fn alert(
    severity: Severity,
    kind: &'static str,
    message: Text,
    link: impl Into<String>,
) -> Alert {
    Alert { severity, kind, message, link: link.into(), finding: None }
}

/// A finding as `hotfire cluster check` reports it.
#[derive(Serialize)]
pub(crate) struct Finding {
    kind: &'static str,
    broker: String,
    name: String,
    pub(crate) detail: String,
    pub(crate) fix: String,
}

/// Returns the alerts about the availability and storage of all brokers, or only of the broker
/// called `name`, most severe first.
pub(super) fn cluster_alerts(brokers: &Brokers, name: Option<&str>) -> Vec<Alert> {
    let unavailable = |message| alert(Severity::Critical, "unavailable", message, "/brokers");
    let mut alerts: Vec<Alert> = brokers.warning.iter().cloned().map(unavailable).collect();
    if alerts.is_empty() && brokers.list.is_empty() {
        alerts.push(unavailable(t!(
            "no brokers are registered; start a broker with `hotfire broker`",
            "没有已注册的 Broker；请用 `hotfire broker` 启动"
        )));
    }
    for address in &brokers.survey.known.unreachable_namesrvs {
        let message =
            t!("Name server {address} does not respond.", "NameServer {address} 没有响应。");
        alerts.push(Alert { severity: Severity::Warning, ..unavailable(message) });
    }
    let is_selected = |broker: &str| name.is_none_or(|name| name == broker);
    let findings = brokers.survey.findings();
    alerts.extend(findings.iter().filter(|it| is_selected(&it.broker)).map(finding_alert));
    alerts.extend(brokers.list.iter().filter(|it| is_selected(&it.name)).flat_map(broker_alerts));
    alerts.sort_by_key(|alert| alert.severity);
    alerts
}

/// Returns the alerts for the sorted `findings` of a comparison between the brokers.
pub(super) fn difference_alerts(findings: &[health::Finding]) -> Vec<Alert> {
    let alerts = findings.chunk_by(|one, other| one.kind == other.kind).flat_map(|similar| {
        summarize(similar.iter().map(finding_alert).collect(), "/brokers", |count| {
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
    let differs = |object: Text| {
        t!("{object} {name} differs on {broker}.", "{broker} 上的{object} {name} 不一致。")
    };
    let message = match kind {
        Kind::BrokerMissing => t!(
            "{broker} has no working leader, so it accepts no messages.",
            "{broker} 没有可用的主节点，无法接收消息。"
        ),
        Kind::ReplicaOutOfSync => t!(
            "Replica {name} of {broker} is down or out of sync.",
            "{broker} 的副本 {name} 已离线或未同步。"
        ),
        Kind::DiskFull => t!(
            "The disk of {broker} ({name}) is too full for new messages.",
            "{broker}（{name}）的磁盘已满，无法存储新消息。"
        ),
        Kind::TierFailing => t!("{broker} cannot use its bucket.", "{broker} 无法正常使用存储桶。"),
        Kind::DecommissionPending => t!("{broker} is being decommissioned.", "{broker} 正在下线。"),
        Kind::BrokerNotJoined => {
            t!("{broker} has not joined the cluster.", "{broker} 尚未加入集群。")
        }
        Kind::AccountDiffers => differs(t!("Account", "账号")),
        Kind::TopicDiffers => differs(t!("Topic", "主题")),
        Kind::GroupDiffers => differs(t!("Group", "消费者组")),
        Kind::SettingDiffers => differs(t!("Setting", "配置项")),
        Kind::QuotaDiffers => differs(t!("The quota of", "配额")),
        Kind::QuorumInOneZone => t!(
            "A failure of {name} would stop {broker}.",
            "{name} 发生故障会导致 {broker} 停止服务。"
        ),
        Kind::LeadersUneven => t!("{name} has too many leaders.", "{name} 上的领导者过多。"),
        Kind::DataSetAside => t!("{broker} has set data aside.", "{broker} 有被搁置的数据。"),
        Kind::SeveralMasters => {
            t!("{broker} has more than one master.", "{broker} 存在多个主节点。")
        }
        Kind::TierConflict => {
            t!("The bucket of {broker} conflicts with its log.", "{broker} 的存储桶与其日志冲突。")
        }
        Kind::RetentionPending => {
            t!("A shorter retention is pending on {broker}.", "{broker} 上有待生效的保留期缩短。")
        }
        Kind::MembersDiffer => {
            t!("The replicas of {broker} differ in {name}.", "{broker} 各副本的 {name} 不一致。")
        }
        _ => Text::verbatim(format_args!("{broker}: {}: {name}", kind.name())),
    };
    let category = match kind {
        Kind::BrokerMissing => "unavailable",
        Kind::ReplicaOutOfSync | Kind::SeveralMasters | Kind::DataSetAside => "replication",
        Kind::DiskFull => "disk",
        Kind::TierFailing | Kind::TierConflict => "tier",
        Kind::QuorumInOneZone | Kind::LeadersUneven => "placement",
        _ => "configuration",
    };
    let page = match kind {
        Kind::DiskFull => link("/broker", &[("name", &broker), ("member", &name)]),
        Kind::AccountDiffers => "/accounts".to_owned(),
        Kind::QuotaDiffers => "/quotas".to_owned(),
        Kind::TopicDiffers => link("/topic", &[("name", &name)]),
        Kind::GroupDiffers => link("/group", &[("name", &name)]),
        _ => link("/broker", &[("name", &broker)]),
    };
    let severity = if kind.is_error() { Severity::Critical } else { Severity::Warning };
    let finding = Some(Finding { kind: kind.name(), broker, name, detail, fix });
    Alert { finding, ..alert(severity, category, message, page) }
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
    let usage = broker.number::<f64>("commitLogDiskRatio").filter(|it| *it >= DISK_USAGE_WARNING);
    if broker.stat("diskFull").is_none()
        && let Some(percent) = usage.map(|usage| usage * 100.0)
    {
        let message =
            t!("The disk of {name} is {percent:.0}% full.", "{name} 的磁盘已使用 {percent:.0}%。");
        add(Severity::Warning, "disk", message);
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
