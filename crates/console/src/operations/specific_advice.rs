//! The Chinese advice for the fixes whose steps or conditions differ from those of their kind.

use super::command_advice::commands;

/// A phrase that identifies an English fix, the cause, and the remedy. In the remedy, `{first}` and
/// `{last}` are the first and the last command of the fix.
const FIXES: &[(&str, &str, &str)] = &[
    (
        "set each topic's retention again",
        "元数据文件已丢失，没有单独设置保留期的主题暂不过期。",
        "请先重新设置每个主题的保留期，再运行 {first}。",
    ),
    (
        "undo it with",
        "更短的保留期即将生效，届时会删除较早的消息。",
        "可用 {first} 撤销，或用 {last} 立即生效。",
    ),
    (
        "in the file, or run",
        "领导者配置文件中的保留期比当前生效的保留期短。",
        "请把配置文件中的 `fileReservedTime` 改为当前生效的值。如果确实要缩短保留期，请运行 {first}。",
    ),
    ("--retention TIME", "该主题有消息但没有配置，因此消息不会过期。", "请运行 {first}。"),
    (
        "let a whole replica lead",
        "领导者缺少最早的日志文件，需要这些消息的消费者正在等待。",
        "请让数据完整的副本担任领导者，或停止该 Broker，再从其他副本或备份把缺少的文件复制到 `commitlog/`。\
         如果决定放弃这些消息，请运行 {last}。",
    ),
    (
        "stop this broker if it is outdated",
        "另一个 Broker 已在存储桶中取代了该领导者。",
        "如果该 Broker 的数据已过时，请将其停止；否则请运行 {first}。",
    ),
    (
        "and the other tier settings",
        "较早的消息保存在存储桶中，但该副本没有使用这个存储桶。",
        "请设置 `tierUrl` 和其他分层存储配置项，然后重启该副本。",
    ),
    (
        "recover its messages with",
        "存储桶中保留着该 Broker 的另一份历史。",
        "如需恢复其中的消息，请对空目录运行 {first}。如果没有 Broker 使用这份历史，可用 {last} 将其删除；\
         距最后一次写入不足 24 小时时，需加上 `--force`。",
    ),
    (
        "let the producers resend the messages, and then",
        "被移出日志的数据已因磁盘写满而被删除。",
        "请让生产者重新发送这些消息，然后删除该数据目录。",
    ),
    (
        "stop RocketMQ on that host",
        "该从节点是 RocketMQ，无法从 hotfire 复制数据。",
        "请停止该主机上的 RocketMQ，再用空的存储目录启动 hotfire 从节点。",
    ),
    (
        "stop the replica, or run",
        "该副本不是副本组的成员。",
        "请停止该副本，或用 {first} 把它加入副本组。",
    ),
    (
        "stop the broker after",
        "该 Broker 上只有只读主题，不再接收新消息。",
        "请等待 {first} 完成后停止该 Broker；加上 `--cancel` 则取消下线。",
    ),
    (
        "restart the replica to rebuild",
        "索引文件已损坏，部分按键查询会失败。",
        "请重启该副本以重建索引，并检查磁盘。",
    ),
    (
        "stop that consumer if it still runs",
        "锁定该队列的消费者已断开连接。",
        "如果该消费者仍在运行，请将其停止，然后等待锁过期。",
    ),
    (
        "or delete the group if it is retired",
        "队列中有堆积的消息，但该组没有在线的消费者。",
        "请启动消费者。如果该组已停用，请将其删除。",
    ),
    (
        "change the setting that forbids",
        "Broker 或主题的配置禁止了这些发送。",
        "请更正生产者使用的主题，或修改禁止发送的配置。",
    ),
];

/// Returns the cause and the remedy for `fix`, unless the advice of its kind applies.
pub(super) fn in_chinese(fix: &str) -> Option<(&'static str, String)> {
    let (_, cause, remedy) = FIXES.iter().find(|(phrase, ..)| fix.contains(phrase))?;
    let quoted = |command: Option<&str>| format!("`{}`", command.unwrap_or_default());
    let remedy = remedy.replace("{first}", &quoted(commands(fix).next()));
    let remedy = remedy.replace("{last}", &quoted(commands(fix).last()));
    Some((cause, remedy))
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    #[expect(clippy::disallowed_methods, reason = "the test reads the source of other crates")]
    fn source_below(path: &Path) -> String {
        let Ok(entries) = std::fs::read_dir(path) else {
            return std::fs::read_to_string(path).unwrap_or_default();
        };
        entries.map(|entry| source_below(&entry.unwrap().path())).collect()
    }

    #[test]
    fn each_phrase_is_in_exactly_one_fix_of_the_product() {
        let crates = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
        let directories = ["broker/src", "client/src/operators/health", "rejections/src"];
        let source = directories.map(|directory| source_below(&crates.join(directory))).concat();
        for (phrase, ..) in FIXES {
            assert_eq!(source.matches(phrase).count(), 1, "{phrase}");
        }
    }

    #[test]
    fn commands_keep_their_roles() {
        let fix = "undo it with `hotfire a 72`, or apply it now with `hotfire a 1 --yes`";
        let expected = "可用 `hotfire a 72` 撤销，或用 `hotfire a 1 --yes` 立即生效。";
        assert_eq!(in_chinese(fix).unwrap().1, expected);
    }
}
