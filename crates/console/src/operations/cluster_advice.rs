//! The Chinese causes and remedies of findings about brokers and their definitions.

use hotfire_client::health::Kind;

/// Returns the cause, and the part of the remedy that needs no command.
pub(super) fn in_chinese(kind: Kind, name: &str) -> Option<(&'static str, String)> {
    let advice = |cause: &'static str, remedy: &str| Some((cause, remedy.to_owned()));
    match kind {
        Kind::BrokerMissing => advice(
            "该 Broker 的主节点已停止、无法访问，或副本数不足以选出领导者。",
            "请启动已停止的副本。",
        ),
        Kind::ReplicaOutOfSync => {
            advice("该副本已停止、复制落后或缺少数据。", "请启动已停止的副本，并检查其网络。")
        }
        Kind::DiskFull => {
            advice("磁盘使用率已达到拒绝写入的阈值。", "请扩容磁盘，或让堆积的消费者组追上进度。")
        }
        Kind::DiskFilling => advice(
            "磁盘继续写入后，Broker 会提前删除消息或拒绝写入。",
            "请扩容磁盘，或让堆积的消费者组追上进度。",
        ),
        Kind::UnconsumedDeleted => advice(
            "最近 24 小时内，有消息在被消费之前因过期或磁盘空间不足而被删除。",
            "请让生产者重新发送这些消息，并增加消费者、延长保留期或扩容磁盘。",
        ),
        Kind::BrokerNotJoined => advice("其他 Broker 上有用户主题，而该 Broker 上没有。", ""),
        Kind::AccountDiffers => advice(
            "账号或白名单与多数 Broker 不同。",
            "如果手动修改过 `plain_acl.yml`，请将其改正。",
        ),
        Kind::DecommissionPending => advice("下线已开始但尚未完成，生产者会避开该 Broker。", ""),
        Kind::TopicDiffers => advice("主题的属性或权限与多数 Broker 不同。", ""),
        Kind::GroupDiffers => advice("消费者组的配置与多数 Broker 不同。", ""),
        Kind::SettingDiffers if !protocol::settings::REPLICATED.contains(&name) => {
            advice("该配置项的值与多数 Broker 不同。", "请统一各 Broker 的配置文件，再逐个重启。")
        }
        Kind::SettingDiffers => advice("该配置项的值与多数 Broker 不同。", ""),
        Kind::QuorumInOneZone => {
            advice("多数副本位于同一可用区或同一主机。", "请把副本分散到不同的可用区或主机。")
        }
        Kind::LeadersUneven => {
            advice("该主机上的领导者比其他主机至少多两个。", "请把部分领导者转移到其他主机。")
        }
        Kind::QuotaDiffers => advice("配额与多数 Broker 不同。", ""),
        Kind::TierFailing => advice("领导者无法向存储桶上传或从中删除对象。", "请检查存储桶。"),
        Kind::DataSetAside => advice(
            "副本或存储桶中保留着已不属于日志的数据。",
            "请先检查这些数据并重发仍需要的消息，再将其删除。",
        ),
        Kind::SeveralMasters => advice(
            "多个节点使用同一名称并各自作为主节点。",
            "请只保留一个主节点，并修正其他节点的配置。",
        ),
        Kind::TierConflict => advice(
            "存储桶中的历史或另一个写入者与领导者的日志冲突。",
            "请确认该 Broker 的存储桶配置正确，且没有其他 Broker 写入同一位置。",
        ),
        Kind::RetentionPending => advice("更短的保留期正在等待确认或生效时间。", ""),
        Kind::MembersDiffer => {
            advice("各副本必须一致的配置项取值不同。", "请统一各副本的配置文件，再逐个重启。")
        }
        _ => None,
    }
}
