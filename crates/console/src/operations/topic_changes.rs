//! Creates, updates, purges and deletes topics.

use hotfire_client::Master;
use message::{permission, topic};
use protocol::body::TopicConfig;

use super::change::Change;
use super::common::{Outcome, confirmed_name};
use super::topics::{MESSAGE_TYPE, not_found};
use crate::cluster::TopicKind;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::fields::{invalid, link};
use crate::format;
use crate::locale::Text;

/// The default queue count of a new topic, the same as in RocketMQ's tools.
pub(crate) const QUEUES_DEFAULT: u32 = 8;
/// The maximum number of queues of a topic on one broker.
pub(crate) const QUEUES_MAX: u32 = 16_384;
/// RocketMQ 5's message types.
pub(crate) const MESSAGE_TYPES: [&str; 7] =
    ["NORMAL", "FIFO", "DELAY", "TRANSACTION", "PRIORITY", "MIXED", "UNSPECIFIED"];
/// The values of the parameter `permission`.
const PERMISSIONS: [(&str, u32); 4] = [
    ("rw", permission::READ | permission::WRITE),
    ("r", permission::READ),
    ("w", permission::WRITE),
    ("-", 0),
];

/// Returns each reachable master with its current configuration of the topic.
async fn current(cx: &Context, name: &str) -> Result<(Change, Vec<(Master, Option<TopicConfig>)>)> {
    let brokers = cx.cluster.brokers().await;
    if TopicKind::of(name, &brokers) == TopicKind::System {
        return Err(Error::bad_request(t!(
            "{name} is a system topic and cannot be changed",
            "{name} 是系统主题，不能修改"
        )));
    }
    let admin = &cx.cluster.client.admin();
    Change::begin(cx, |it| async move { Ok(admin.topics_at(&it.address).await?.remove(name)) })
        .await
}

/// Keeps the masters that the parameter `brokers` names. Returns false if the parameter is absent.
fn select_brokers<T>(
    cx: &Context,
    change: &mut Change,
    masters: &mut Vec<(Master, T)>,
) -> Result<bool> {
    let Some(names) = cx.fields.lines("brokers") else { return Ok(false) };
    let mut known: Vec<&str> = masters.iter().map(|(master, _)| master.name.as_str()).collect();
    known.extend(change.missed.iter().map(|(name, _)| name.as_str()));
    if names.is_empty() || names.iter().any(|name| !known.contains(name)) {
        return Err(invalid("brokers", &names.join(", "), Text::verbatim(known.join(", "))));
    }
    masters.retain(|(master, _)| names.contains(&master.name.as_str()));
    change.missed.retain(|(name, _)| names.contains(&name.as_str()));
    Ok(true)
}

/// Returns `config` with the request's settings applied.
fn apply_settings(cx: &Context, mut config: TopicConfig) -> Result<TopicConfig> {
    if let Some(queues) = cx.fields.number("queues", 1..=QUEUES_MAX)? {
        (config.read_queue_nums, config.write_queue_nums) = (queues, queues);
    }
    if let Some(queues) = cx.fields.number("writeQueues", 1..=config.read_queue_nums)? {
        config.write_queue_nums = queues;
    }
    if let Some(bits) = cx.fields.choice("permission", &PERMISSIONS)? {
        config.perm = (config.perm & !(permission::READ | permission::WRITE)) | bits;
    }
    if let Some(kind) = cx.fields.choice("messageType", &MESSAGE_TYPES.map(|it| (it, it)))? {
        config.attributes.insert(MESSAGE_TYPE.to_owned(), kind.to_owned());
    }
    if let Some(entered) = cx.fields.get("retention") {
        let time = TopicConfig::retention_attribute(entered).map_err(|_| {
            let expected =
                t!("a time such as 90m or 365d, or default", "时长（如 90m、365d）或 default");
            invalid("retention", entered, expected)
        })?;
        // RocketMQ 4 and older versions of hotfire do not know the attribute.
        if time != TopicConfig::DEFAULT_RETENTION || config.retention().is_some() {
            config.attributes.insert(TopicConfig::RETENTION_KEY.to_owned(), time);
        }
    }
    Ok(config)
}

async fn store(
    cx: &Context,
    mut change: Change,
    configs: Vec<(Master, TopicConfig)>,
) -> Result<()> {
    let admin = &cx.cluster.client.admin().with_retention_confirmed(confirms_retention(cx)?);
    let may_spread = cx.fields.lines("brokers").is_some();
    let put = |at: Master, config: TopicConfig| async move {
        if may_spread
            && let Err(error) =
                admin.prepare_added_queues(&at.address, std::slice::from_ref(&config)).await
        {
            tracing::warn!(%error, "failed to prepare the topic's groups; they may skip its first messages");
        }
        admin.put_topic_at(&at.address, &config).await
    };
    change.apply(cx, configs, put).await;
    change.finish()
}

pub(crate) async fn create(cx: &Context) -> Result<Outcome> {
    let name = cx.fields.required("name")?;
    topic::validate(name).map_err(|_| {
        let max = topic::LEN_MAX;
        let expected = t!(
            "up to {max} letters, digits, %, |, _ and -",
            "最多 {max} 个字母、数字或 %、|、_、- 字符"
        );
        invalid("name", name, expected)
    })?;
    let config = TopicConfig {
        topic_name: name.to_owned(),
        read_queue_nums: QUEUES_DEFAULT,
        write_queue_nums: QUEUES_DEFAULT,
        ..TopicConfig::default()
    };
    let config = apply_settings(cx, config)?;
    let (mut change, mut masters) = current(cx, name).await?;
    select_brokers(cx, &mut change, &mut masters)?;
    if let Some((Master { name: broker, .. }, _)) = masters.iter().find(|(_, it)| it.is_some()) {
        return Err(Error::conflict(t!(
            "topic {name} already exists on {broker}",
            "主题 {name} 已存在于 {broker}"
        )));
    }
    store(cx, change, masters.into_iter().map(|(master, _)| (master, config.clone())).collect())
        .await?;
    let message = t!("Topic {name} created.", "已创建主题 {name}。");
    Ok(Outcome::new(message, link("/topic", &[("name", name)])))
}

/// Updates a topic on the brokers that host it. A selected broker that does not host the topic
/// receives the configuration of the first broker that does.
pub(crate) async fn update(cx: &Context) -> Result<Outcome> {
    let name = cx.fields.required("name")?;
    let is_forced = cx.fields.flag("force")?.unwrap_or(false);
    let (mut change, mut masters) = current(cx, name).await?;
    let Some(template) = masters.iter().find_map(|(_, config)| config.clone()) else {
        change.finish()?;
        return Err(not_found(cx, name, ("/topic", "name")).await);
    };
    if !select_brokers(cx, &mut change, &mut masters)? {
        masters.retain(|(_, config)| config.is_some());
    }
    let mut configs = Vec::new();
    let mut deleting = Vec::new();
    for (master, before) in masters {
        let after = apply_settings(cx, before.clone().unwrap_or_else(|| template.clone()))?;
        if before.as_ref().is_some_and(|before| before.retention() != after.retention())
            && !confirms_retention(cx)?
        {
            deleting.extend(describe_deleted(cx, &master, &after).await?);
        }
        if !is_forced && before.is_some_and(|it| after.read_queue_nums < it.read_queue_nums) {
            check_removed_queues(cx, &master, &after).await?;
        }
        configs.push((master, after));
    }
    let counts = deleting.join(", ");
    if !deleting.is_empty() && !cx.is_api {
        return Err(Error::conflict(t!(
            "the retention would delete unconsumed or tiered messages ({counts}); no changes were made",
            "该保留时长会删除未消费或已分层的消息（{counts}）；未做任何更改"
        ))
        .hint(t!("To delete them, select the option that applies the retention now.", "如需删除，请勾选“立即应用保留时长”。")));
    }
    store(cx, change, configs).await?;
    let message = if deleting.is_empty() {
        t!("Topic {name} updated.", "已更新主题 {name}。")
    } else {
        t!(
            "Topic {name} updated. The retention would delete unconsumed or tiered messages ({counts}), so it applies in 24 hours. Set the previous retention to undo it, or pass confirmRetention to apply it now.",
            "已更新主题 {name}。该保留时长会删除未消费或已分层的消息（{counts}），因此将在 24 小时后生效。设回原保留时长可撤销，传入 confirmRetention 可立即生效。"
        )
    };
    Ok(Outcome::new(message, link("/topic", &[("name", name)])))
}

fn confirms_retention(cx: &Context) -> Result<bool> {
    Ok(cx.fields.flag("confirmRetention")?.unwrap_or(false))
}

/// Returns the broker name and the number of messages if the retention in `config` may delete any.
async fn describe_deleted(
    cx: &Context,
    master: &Master,
    config: &TopicConfig,
) -> Result<Option<String>> {
    let admin = cx.cluster.client.admin();
    let count =
        match cx.cluster.request(admin.preview_topic_retention_at(&master.address, config)).await {
            Ok(None) => return Ok(None),
            Ok(Some(preview)) => preview.messages,
            // An account may be permitted to update a topic but not to read it.
            Err(error) if error.is_denied() => None,
            Err(error) => return Err(error),
        };
    let shown = count.map_or_else(|| "?".to_owned(), text::grouped);
    Ok((count != Some(0)).then(|| format!("{}: {shown}", master.name)))
}

/// Returns an error if the queues that `config` removes contain messages.
async fn check_removed_queues(cx: &Context, master: &Master, config: &TopicConfig) -> Result<()> {
    let admin = cx.cluster.client.admin();
    let stats =
        cx.cluster.request(admin.topic_stats_at(&master.address, &config.topic_name)).await?;
    let removed = stats.offset_table.iter().filter(|(it, _)| it.queue_id >= config.read_queue_nums);
    let count: i64 = removed.map(|(_, queue)| queue.max_offset - queue.min_offset).sum();
    if count == 0 {
        return Ok(());
    }
    let (count, broker) = (format::messages(count), &master.name);
    Err(Error::conflict(t!(
        "the removed queues on {broker} contain {count}, which consumers could no longer read; no \
         changes were made",
        "{broker} 上将被移除的队列中还有 {count}，移除后消费者无法再读取；未做任何更改"
    ))
    .hint(t!(
        "Lower the write queues first and let the consumers drain them. Then force the change.",
        "请先减少写队列数，等消费者消费完毕后再强制修改。"
    )))
}

/// Returns the reachable masters that host the topic. Fails if there is no such master.
async fn hosts(cx: &Context, name: &str) -> Result<(Change, Vec<(Master, Option<TopicConfig>)>)> {
    let (change, mut masters) = current(cx, name).await?;
    masters.retain(|(_, config)| config.is_some());
    if masters.is_empty() {
        change.finish()?;
        return Err(not_found(cx, name, ("/topic", "name")).await);
    }
    Ok((change, masters))
}

pub(crate) async fn purge(cx: &Context) -> Result<Outcome> {
    let (name, admin) = (confirmed_name(cx)?, &cx.cluster.client.admin());
    let (mut change, hosts) = hosts(cx, name).await?;
    change
        .apply(cx, hosts, |at, _| async move { admin.purge_topic_at(&at.address, name).await })
        .await;
    change.finish()?;
    let message = t!("Topic {name} purged.", "已清空主题 {name}。");
    Ok(Outcome::new(message, link("/topic", &[("name", name)])))
}

pub(crate) async fn delete(cx: &Context) -> Result<Outcome> {
    let (name, admin) = (confirmed_name(cx)?, &cx.cluster.client.admin());
    let (mut change, hosts) = hosts(cx, name).await?;
    change
        .apply(cx, hosts, |at, _| async move { admin.delete_topic_at(&at.address, name).await })
        .await;
    change.delete_route(admin, name).await;
    change.finish()?;
    Ok(Outcome::new(t!("Topic {name} deleted.", "已删除主题 {name}。"), "/topics"))
}
