//! The translated descriptions of health findings.

use hotfire_client::health::Kind;

use super::{cluster_advice, command_advice, specific_advice};
use crate::locale::Text;

/// The cause and the remedy of a finding in Chinese. Brokers report both only in English.
pub(crate) struct ChineseAdvice {
    pub(crate) cause: &'static str,
    /// The remedy, with commands between backticks.
    pub(crate) remedy: String,
}

/// Returns a sentence that summarizes a finding about `name` on `broker`.
pub(super) fn title(kind: Kind, broker: &str, name: &str) -> Text {
    let differs = |object: Text| {
        t!("{object} {name} differs on {broker}.", "{broker} 上的{object} {name} 不一致。")
    };
    match kind {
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
        Kind::DiskFilling => {
            t!("The disk of {broker} ({name}) is filling up.", "{broker}（{name}）的磁盘即将写满。")
        }
        Kind::UnconsumedDeleted => t!(
            "{broker} has deleted messages that group {name} had not consumed.",
            "{broker} 删除了消费者组 {name} 尚未消费的消息。"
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
        Kind::DiskStalled => {
            t!("The disk of {broker} ({name}) has stalled.", "{broker}（{name}）的磁盘无响应。")
        }
        Kind::DiskSlow => {
            t!("The disk of {broker} ({name}) is slow.", "{broker}（{name}）的磁盘写入缓慢。")
        }
        Kind::PeerUnreachable => t!(
            "A link between the members of {broker} is blocked or slow ({name}).",
            "{broker} 的成员之间网络不通或延迟过高（{name}）。"
        ),
        Kind::NamesrvUnreachable if broker.is_empty() => {
            t!("Name server {name} does not respond.", "NameServer {name} 没有响应。")
        }
        Kind::NamesrvUnreachable => t!(
            "{broker} cannot register with a name server ({name}).",
            "{broker} 无法向 NameServer 注册（{name}）。"
        ),
        Kind::GatewaySilent => {
            t!("Gateway {name} has stopped reporting.", "网关 {name} 已停止上报状态。")
        }
        Kind::GatewayPartitioned => t!(
            "Gateway {name} cannot reach a replica of {broker}.",
            "网关 {name} 无法连接 {broker} 的副本。"
        ),
        Kind::GatewayNotReady => t!("Gateway {name} is not ready.", "网关 {name} 未就绪。"),
        Kind::GatewayRejected => t!(
            "A replica of {broker} rejects gateway {name}.",
            "{broker} 有副本拒绝网关 {name} 的连接。"
        ),
        Kind::GatewayLacksBroker => {
            t!("Gateway {name} has no port for {broker}.", "网关 {name} 没有为 {broker} 分配端口。")
        }
        Kind::CertificateExpiring if broker.is_empty() => {
            t!("A certificate of gateway {name} needs renewal.", "网关 {name} 的证书需要续期。")
        }
        Kind::CertificateExpiring => t!(
            "A certificate of {broker} ({name}) needs renewal.",
            "{broker}（{name}）的证书需要续期。"
        ),
        Kind::LostTail => t!(
            "{broker} may have lost its newest messages, and moves consumers back.",
            "{broker} 可能丢失了最新的消息，正在回退超前的消费者。"
        ),
        Kind::DataQuarantined => t!(
            "{broker} ({name}) has quarantined corrupt data.",
            "{broker}（{name}）已隔离损坏的数据。"
        ),
        Kind::MessagesWithheld => t!(
            "{broker} ({name}) is withholding messages.",
            "{broker}（{name}）有消息暂时无法投递。"
        ),
        Kind::QueueBlockedByMessage => t!(
            "A message blocks an ordered queue of group {name}.",
            "消费者组 {name} 的顺序队列被一条消息阻塞。"
        ),
        Kind::ListenerHung => {
            t!("A listener of group {name} is hung.", "消费者组 {name} 的监听器长时间未返回。")
        }
        Kind::QueueWithoutOwner => {
            t!("A queue of group {name} has no owner.", "消费者组 {name} 有队列无人消费。")
        }
        Kind::GroupPaused => t!("Group {name} is paused.", "消费者组 {name} 已暂停消费。"),
        Kind::GroupThrottled => t!("A quota delays group {name}.", "消费者组 {name} 被配额限流。"),
        Kind::GroupFailing => {
            t!("Most deliveries to group {name} fail.", "消费者组 {name} 的大部分消息消费失败。")
        }
        Kind::ClientDenied => t!(
            "{broker} denies an application's requests ({name}).",
            "{broker} 正在拒绝应用的请求（{name}）。"
        ),
        Kind::TopicMissing => {
            t!("An application uses the missing topic {name}.", "有应用在使用不存在的主题 {name}。")
        }
        Kind::SendsRejected => t!(
            "{broker} rejects the messages of a producer ({name}).",
            "{broker} 正在拒绝生产者的消息（{name}）。"
        ),
        Kind::SendsFailing => {
            t!(
                "Sends to {broker} keep failing ({name}).",
                "发往 {broker} 的消息持续失败（{name}）。"
            )
        }
        Kind::HandshakesFailing => {
            t!("TLS handshakes keep failing ({name}).", "TLS 握手持续失败（{name}）。")
        }
        Kind::StandbyLagging => t!(
            "The standby site lags or is unreachable ({name}).",
            "备用站点滞后或无法连接（{name}）。"
        ),
        Kind::SwitchIncomplete => {
            t!("A switch between the sites is incomplete.", "站点切换尚未完成。")
        }
        Kind::QueueOverloaded => t!(
            "The lag of group {name} is growing in one queue.",
            "消费者组 {name} 的堆积集中在一个队列，且持续增长。"
        ),
        Kind::NamespaceIgnored => t!(
            "{broker} ({name}) ignores the namespaces of its clients.",
            "{broker}（{name}）忽略了客户端的命名空间。"
        ),
        Kind::GroupUnordered => t!(
            "Group {name} receives a FIFO topic out of order.",
            "消费者组 {name} 未按顺序消费 FIFO 主题。"
        ),
        Kind::GroupDenied => t!(
            "Access control denies the reads of group {name}.",
            "消费者组 {name} 的读取被访问控制拒绝。"
        ),
        Kind::SubscriptionsDiffer => {
            t!("The subscriptions of group {name} differ.", "消费者组 {name} 的订阅关系不一致。")
        }
        Kind::DuplicateClientId => t!(
            "Consumers of group {name} share a client ID.",
            "消费者组 {name} 存在重复的客户端 ID。"
        ),
        Kind::QueueBlockedByFilter => t!(
            "A queue of group {name} waits for a consumer with another filter.",
            "消费者组 {name} 有队列在等待过滤条件匹配的消费者。"
        ),
        Kind::MessagesDropped => {
            t!("Group {name} has dropped waiting messages.", "消费者组 {name} 丢弃了等待中的消息。")
        }
        Kind::MessagesSkipped => t!(
            "Group {name} has skipped subscribed messages.",
            "消费者组 {name} 跳过了已订阅的消息。"
        ),
        _ => Text::verbatim(format_args!("{broker}: {}: {name}", kind.name())),
    }
}

/// Returns the advice for a finding, with the commands of its English `fix`.
pub(super) fn chinese_advice(
    kind: Kind,
    broker: &str,
    name: &str,
    fix: &str,
) -> Option<ChineseAdvice> {
    if let Some((cause, remedy)) = specific_advice::in_chinese(fix) {
        return Some(ChineseAdvice { cause, remedy });
    }
    let mut advice = general_advice(kind, broker, name)?;
    advice.remedy += &command_advice::in_chinese(kind, fix);
    Some(advice)
}

/// Returns the advice that needs no command.
fn general_advice(kind: Kind, broker: &str, name: &str) -> Option<ChineseAdvice> {
    let advice = |cause: &'static str, remedy: &str| {
        Some(ChineseAdvice { cause, remedy: remedy.to_owned() })
    };
    match kind {
        Kind::DiskStalled => advice(
            "写入或刷盘长时间未完成，该副本无法存储新消息。",
            "请检查磁盘和内核日志，必要时更换磁盘。",
        ),
        Kind::DiskSlow => advice(
            "刷盘耗时持续偏高，可能拖慢发送和复制。",
            "请检查磁盘的健康状况，以及是否有其他进程占用磁盘。",
        ),
        Kind::PeerUnreachable => advice(
            "成员仍在运行，但其复制端口或客户端端口无法访问，或成员之间延迟过高，故障切换可能失败。",
            "请在所有成员之间放通 `dLegerPeers` 中的端口和 `listenPort`，并检查成员之间的网络延迟。",
        ),
        Kind::NamesrvUnreachable if broker.is_empty() => advice(
            "客户端只能从其余 NameServer 获取路由。",
            "请启动该 NameServer，或将其从地址列表中移除。",
        ),
        Kind::NamesrvUnreachable => advice(
            "使用该 NameServer 的客户端可能找不到这个副本。",
            "请检查 NameServer 是否在运行、网络是否连通，以及 `namesrvAddr` 是否正确。",
        ),
        Kind::GatewaySilent => {
            advice("网关已崩溃，或无法连接任何 NameServer。", "请启动网关或恢复其网络。")
        }
        Kind::GatewayPartitioned => advice(
            "副本仍在运行，但不响应网关。该副本担任领导者时，网关的客户端会受影响。",
            "请向网关放通所有副本的 `listenPort`。",
        ),
        Kind::GatewayNotReady => advice(
            "领导者正在运行，但网关无法为客户端提供服务。",
            "请通过网关的 `/readyz` 查看原因，并确认网关能连接每个 NameServer。",
        ),
        Kind::GatewayRejected => advice(
            "副本会关闭网关的连接。该副本担任领导者时，网关的客户端会受影响。",
            "请将网关的 IP 地址加入每个副本的 `proxyProtocolTrustedAddresses`，并确认 TLS 配置一致。",
        ),
        Kind::GatewayLacksBroker => advice(
            "网关的客户端无法使用这个 Broker 上的队列。",
            "请在 `gatewayBrokerNames` 或 `--brokers` 中依次列出现有名称和该名称，然后重启网关。",
        ),
        Kind::CertificateExpiring => advice(
            "TLS 证书将在 30 天内过期或已经过期。过期后，校验证书的连接会失败。",
            "请续期或替换证书文件，无需重启。",
        ),
        Kind::LostTail => advice(
            "新消息会复用丢失消息的位点。为避免漏消费，超前的消费者会被回退，72 小时后自动结束。",
            "通常无需处理。",
        ),
        Kind::DataQuarantined => advice(
            "日志中有一段数据损坏，修复前无法从该副本读取其中的消息。",
            "请启动数据完好的副本以便自动修复，并检查磁盘。损坏范围记录在 `quarantine.json` 中。",
        ),
        Kind::MessagesWithheld => {
            advice("主节点离线，从节点无法确定最后一批消息是否已确认。", "请启动主节点。")
        }
        Kind::QueueBlockedByMessage => advice(
            "队首消息反复消费失败或一直未处理完。为保证顺序，后续消息都在等待。",
            "请根据消费者日志排查这条消息。",
        ),
        Kind::ListenerHung => advice(
            "消费者已收到消息，但既未确认也未报告失败，消费位点无法推进。",
            "请查看该消费者的线程堆栈，找出阻塞的调用。重启消费者后，消息会重新投递。",
        ),
        Kind::QueueWithoutOwner => advice(
            "队列中有堆积的消息，但没有消费者在读取。",
            "请确认消费者已启动，且组内所有消费者订阅的主题和队列分配策略一致。",
        ),
        Kind::GroupPaused => advice("该组被禁止消费，或其主题不可读。", ""),
        Kind::GroupThrottled => advice(
            "最近一分钟内，该组的读取因超出配额而被延迟。",
            "请降低读取速率，或在“配额”页面调高配额。",
        ),
        Kind::GroupFailing => advice(
            "最近的投递中有一半以上消费失败。重试次数用尽后，消息会成为死信。",
            "请在重试次数用尽之前，根据消费者日志修复错误。",
        ),
        Kind::ClientDenied => advice(
            "客户端因密钥错误或权限不足而被反复拒绝，或无法启动。",
            "请更正客户端的密钥或其账号的权限；更换密钥后需重启客户端。",
        ),
        Kind::NamespaceIgnored => advice(
            "`namespaceV2` 和 gRPC 的命名空间不提供隔离，不同命名空间的客户端共用主题和消费者组。",
            "请把命名空间写入主题和消费者组的名称，例如 `prod%Orders`。Remoting 客户端可以改用 `namespace`，它会自动添加该前缀。",
        ),
        Kind::GroupUnordered => {
            advice("该组不是顺序消费组，因此其 gRPC 消费者收到的 FIFO 消息可能乱序。", "")
        }
        Kind::GroupDenied => advice(
            "最近一分钟内，该组有读取请求未通过权限检查。",
            "请检查消费者的密钥，并在“账号”页面授予其对主题和消费者组的 SUB 权限。",
        ),
        Kind::SubscriptionsDiffer => advice(
            "组内消费者订阅的主题或过滤条件不同。滚动发布期间这属于正常现象。",
            "请完成或回滚发布。不同的应用应使用各自的消费者组。",
        ),
        Kind::DuplicateClientId => advice(
            "客户端 ID 相同的消费者会分到相同的队列，导致其他队列无人消费。",
            "请为每个消费者设置不同的 `instanceName`，然后重启。",
        ),
        Kind::QueueBlockedByFilter => advice(
            "队首消息只匹配组内其他消费者的过滤条件，当前消费者停在了它之前。",
            "请完成或回滚发布，使过滤条件一致。",
        ),
        Kind::MessagesDropped => advice("订阅这些消息的过滤条件已有两分钟没有消费者。", ""),
        Kind::MessagesSkipped => {
            advice("顺序消费者或拉取消费者跳过了只有组内其他消费者订阅的消息。", "")
        }
        Kind::TopicMissing => {
            advice("该主题不存在，客户端的请求持续失败。", "请更正客户端使用的主题名称。")
        }
        Kind::SendsRejected => advice(
            "消息的大小、类型或属性不符合要求，或发送速率超出了配额。",
            "请更正生产者的消息或降低发送速率，必要时调高相应的上限。",
        ),
        Kind::SendsFailing => {
            advice("Broker 过载或无法存储消息。", "请检查该 Broker 的负载、磁盘和日志。")
        }
        Kind::HandshakesFailing => advice(
            "客户端未使用 TLS、不信任集群的证书，或缺少有效的客户端证书。",
            "请为客户端配置 TLS 和集群当前的 CA，然后重启客户端。",
        ),
        Kind::StandbyLagging => advice(
            "备用站点没有及时复制日志。此时接管会丢失尚未复制的消息，但活动站点不受影响。",
            "请恢复两个站点之间的网络，或启动备用站点的节点。",
        ),
        Kind::SwitchIncomplete => advice(
            "两个站点都有投票成员，因此发送可能依赖站点之间的网络。",
            "请完成切换，或切换回原来的站点。",
        ),
        Kind::QueueOverloaded => advice(
            "该队列的写入速度超过了消费速度，其堆积占该主题的大部分。",
            "请加快监听器的处理，或把消息分散到更多的键。对于顺序或拉取的队列，增加消费者没有帮助；增加队列会使键迁移，从而打乱其顺序。",
        ),
        _ => cluster_advice::in_chinese(kind, name)
            .map(|(cause, remedy)| ChineseAdvice { cause, remedy }),
    }
}

/// Returns the advice for a broker that has lost its store, whatever the kind of the finding.
pub(super) fn restore_advice(fix: &str) -> ChineseAdvice {
    let commands = command_advice::in_chinese(Kind::TierConflict, fix);
    ChineseAdvice {
        cause: "该 Broker 的存储已丢失，但存储桶中有它的备份。恢复之前，所有发送都会被拒绝。",
        remedy: format!("请停止该 Broker，并挂载它原来的磁盘。{commands}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::locale::{Language, Locale};

    #[test]
    fn every_kind_is_translated() {
        let chinese = Locale { language: Language::Chinese, ..Locale::API };
        for &kind in Kind::ALL {
            assert!(!chinese.scope(|| title(kind, "b", "n").to_string()).is_ascii(), "{kind:?}");
            let advice = chinese_advice(kind, "b", "n", "").unwrap_or_else(|| panic!("{kind:?}"));
            assert!(
                !advice.remedy.contains("`hotfire"),
                "the command of {kind:?} is not from its fix"
            );
        }
    }
}
