//! The Chinese instructions for the commands in a finding's fix.
//!
//! The brokers choose these commands from the observed state, so a Chinese remedy repeats them exactly.

use hotfire_client::health::Kind;

/// The instruction for a command: the words that select it, and the text before and after the command.
/// The first matching row applies.
const INSTRUCTIONS: &[(&[&str], &str, &str)] = &[
    (&["account update"], "如果客户端确实需要该权限，请运行", ""),
    (&["broker config", "Unconsumed=false"], "如果可以删除未消费的消息，请运行", ""),
    (&["broker config", "Unconsumed=true"], "如需保留这些消息并改为拒绝发送，请运行", ""),
    (&["broker config", "brokerPermission"], "如需恢复读取，请运行", ""),
    (&["broker decommission"], "如需继续下线，请运行", "；加上 `--cancel` 则取消下线"),
    (&["broker end-lost-tail"], "如果没有丢失消息，或所有消费者都已恢复消费，可运行", " 提前结束"),
    (&["broker forget", "--slaves"], "如果该从节点已停用，请运行", ""),
    (&["broker forget"], "如果该 Broker 已停用，请运行", ""),
    (&["broker join"], "请运行", ""),
    (&["cluster check"], "管理员可通过", " 查看详情"),
    (&["cluster forget-gateway"], "如果网关已下线，请运行", ""),
    (&["cluster renew"], "由 hotfire 生成的证书可用", " 续期，其中 DIR 是集群目录"),
    (&["cluster replace-host"], "如需更换主机，请运行", ""),
    (&["cluster switch", "--accept-loss"], "如果活动站点已无法恢复，请先将其关闭，再运行", ""),
    (&["cluster switch"], "请运行", "，其中 SITE 是应当成为活动站点的站点"),
    (&["dlq delete"], "如果可以放弃这些死信，请运行", ""),
    (&["dlq list"], "可用", " 检查死信"),
    (&["group reset", "--to last"], "如果可以放弃该组的堆积，请运行", ""),
    (&["group update", "--enabled"], "如需恢复消费，请运行", ""),
    (&["group update", "--on-mismatch skip"], "如果可以丢弃这类消息，请运行", ""),
    (&["group update", "--on-mismatch wait"], "请先运行", "，以免再次跳过"),
    (&["group update", "--ordered"], "请运行", "，然后重启消费者"),
    (&["quota set"], "可用", " 调高配额"),
    (&["replica add"], "手动部署的副本可用", " 加入副本组"),
    (&["replica promote"], "如果主节点无法恢复，请确认没有主节点在运行，再运行", ""),
    (&["replica remove"], "如果该副本已停用，请运行", ""),
    (&["replica status"], "可用", " 查看各副本的状态"),
    (&["store resend"], "请在七天内，在该副本的存储目录中运行", ""),
    (&["store restore"], "如需从存储桶恢复消息，请对空目录运行", ""),
    (&["tier new-history"], "如果要放弃存储桶中的历史，并以该 Broker 的日志为准，请运行", ""),
    (&["tier status"], "可用", " 查看存储桶的状态"),
    (&["topic create"], "如果需要该主题，请运行", ""),
    (&["topic update", "--permission"], "如需恢复读取，请运行", ""),
];

/// Returns one sentence for each command in the English `fix` of a finding.
pub(super) fn in_chinese(kind: Kind, fix: &str) -> String {
    let sentence = |command: &str| {
        let (before, after) = instruction(kind, command);
        format!("{before} `{command}`{after}。")
    };
    commands(fix).map(sentence).collect()
}

/// Returns the commands in an English fix.
pub(super) fn commands(fix: &str) -> impl Iterator<Item = &str> {
    fix.split('`').skip(1).step_by(2).filter(|code| code.starts_with("hotfire "))
}

fn instruction(kind: Kind, command: &str) -> (&'static str, &'static str) {
    match kind {
        Kind::QueueBlockedByMessage => ("如果可以放弃这条消息，请运行", ""),
        Kind::MessagesDropped => ("如果仍需要这些消息，请启动相应的消费者，再运行", ""),
        Kind::MessagesSkipped if command.contains("group reset") => {
            ("然后运行", "，回到第一条被跳过的消息")
        }
        Kind::SeveralMasters => ("如果消费者读取过多个主节点，请用", " 回退位点"),
        Kind::SettingDiffers => ("如需统一该配置项，请运行", ""),
        Kind::AccountDiffers | Kind::TopicDiffers | Kind::GroupDiffers | Kind::QuotaDiffers => {
            ("请重新执行上一条", " 命令")
        }
        _ => {
            let is_match = |words: &[&str]| words.iter().all(|word| command.contains(word));
            let row = INSTRUCTIONS.iter().find(|(words, ..)| is_match(words));
            row.map_or(("相关命令：", ""), |(_, before, after)| (*before, *after))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_command_keeps_its_arguments() {
        let fix = "run `hotfire group update g --on-mismatch wait`, and then `hotfire group reset g -t T \
                   --queue b:0 --offset 7`, or add `--dry-run`";
        let expected = "请先运行 `hotfire group update g --on-mismatch wait`，以免再次跳过。\
                        然后运行 `hotfire group reset g -t T --queue b:0 --offset 7`，回到第一条被跳过的消息。";
        assert_eq!(in_chinese(Kind::MessagesSkipped, fix), expected);
    }
}
