//! Creates, updates and deletes consumer groups.

use std::collections::BTreeSet;

use hotfire_client::{
    Admin, ClientError, ConsumeMode, GroupChange, Master, OnMismatch, owned_topics, retry_policy,
};
use message::group;

use super::change::Change;
use super::common::{Outcome, confirmed_name};
use super::groups::not_found;
use super::topic_changes::QUEUES_MAX;
use crate::cluster::Group;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::fields::{invalid, link};

/// The state of one broker before a group is changed.
struct Current {
    /// True if the broker has a configuration or offsets for the group.
    has_group: bool,
    groups: BTreeSet<String>,
    topics: BTreeSet<String>,
}

/// Reads the state of each reachable master.
async fn current(cx: &Context, name: &str) -> Result<(Change, Vec<(Master, Current)>)> {
    if Group::is_system_name(name) {
        return Err(Error::bad_request(t!(
            "{name} is a system group and cannot be changed",
            "{name} 是系统消费者组，不能修改"
        )));
    }
    let admin = &cx.cluster.client.admin();
    let reading = Change::begin(cx, |Master { address, .. }| async move {
        let groups: BTreeSet<String> = admin.groups_at(&address).await?.into_keys().collect();
        let has_group = groups.contains(name)
            || !admin.progress_of_at(&address, name, None).await?.offset_table.is_empty();
        let topics = admin.topics_at(&address).await?.into_keys().collect();
        Ok(Current { has_group, groups, topics })
    });
    reading.await
}

/// Reads the state of each reachable master. Fails unless a master has the group.
async fn existing(cx: &Context, name: &str) -> Result<(Change, Vec<(Master, Current)>)> {
    let (change, masters) = current(cx, name).await?;
    if !masters.iter().any(|(_, it)| it.has_group) {
        change.finish()?;
        return Err(not_found(cx, name).await);
    }
    Ok((change, masters))
}

/// Sets POP mode for those of a broker's `topics` that are in `popped`, and pull mode for the others.
async fn set_modes(
    admin: &Admin,
    address: &str,
    group: &str,
    topics: BTreeSet<String>,
    popped: &[&str],
) -> Result<(), ClientError> {
    let before = admin.pop_subscriptions_at(address).await?.unwrap_or_default();
    for topic in topics {
        let is_pop = popped.contains(&topic.as_str());
        if is_pop != before.contains(&(group.to_owned(), topic.clone())) {
            let mode = if is_pop { ConsumeMode::Pop } else { ConsumeMode::Pull };
            admin.set_consume_mode_at(address, group, &topic, mode).await?;
        }
    }
    Ok(())
}

/// Applies the request's settings on all `masters`.
async fn store(
    cx: &Context,
    name: &str,
    mut change: Change,
    masters: Vec<(Master, Current)>,
) -> Result<()> {
    let policy = cx.fields.get("retryPolicy").map(|text| {
        retry_policy::parse(text).map_err(|_| {
            let expected = t!(
                "default, delays such as 1s,10s,5m, or exponential:FIRST,MAX[,MULTIPLIER]",
                "default、1s,10s,5m 这样的间隔，或 exponential:首次,上限[,倍数]"
            );
            invalid("retryPolicy", text, expected)
        })
    });
    let settings = &GroupChange {
        retry_policy: policy.transpose()?,
        max_retries: cx.fields.number("maxRetries", 0..=i32::MAX.unsigned_abs())?,
        retry_queues: cx.fields.number("retryQueues", 0..=QUEUES_MAX)?,
        ordered: cx.fields.flag("ordered")?,
        consume_enabled: cx.fields.flag("consumeEnabled")?,
        broadcast_enabled: cx.fields.flag("broadcastEnabled")?,
    };
    let actions = Vec::from_iter(OnMismatch::ALL.iter().map(|action| (action.name(), *action)));
    let on_mismatch = cx.fields.choice("onMismatch", &actions)?;
    let popped = &cx.fields.lines("popTopics");
    for topic in popped.iter().flatten() {
        if change.missed.is_empty() && !masters.iter().any(|(_, it)| it.topics.contains(*topic)) {
            return Err(invalid("popTopics", topic, t!("an existing topic", "已存在的主题")));
        }
    }
    let admin = &cx.cluster.client.admin();
    let storing = change.apply(cx, masters, |Master { address, .. }, current| async move {
        let sent = admin.change_group_at(&address, name, settings).await?;
        if let Some(popped) = popped {
            set_modes(admin, &address, name, current.topics, popped).await?;
        }
        // The form submits the default too, and RocketMQ does not support the attribute.
        if let Some(action) = on_mismatch
            && action != OnMismatch::of(&sent)
            && !admin.set_on_mismatch_at(&address, name, action).await?
        {
            return Ok(false);
        }
        // RocketMQ 4.9 accepts a retry policy, but drops it.
        let stored = admin.group_at(&address, name).await?.unwrap_or_default();
        Ok(retry_policy::format(&stored.retry_policy())
            == retry_policy::format(&sent.retry_policy()))
    });
    let is_dropped = storing.await.contains(&false);
    change.finish()?;
    if is_dropped {
        return Err(Error::bad_gateway(t!(
            "the group was saved, but a broker does not support retry policies or onMismatch",
            "消费者组已保存，但有 Broker 不支持重试策略或“过滤条件不一致时”设置"
        )));
    }
    Ok(())
}

pub(crate) async fn create(cx: &Context) -> Result<Outcome> {
    let name = cx.fields.required("name")?;
    group::validate(name).map_err(|_| {
        let max = group::LEN_MAX;
        let expected = t!(
            "up to {max} bytes without white space, /, \\ or @",
            "最多 {max} 字节，且不含空白、/、\\ 或 @"
        );
        invalid("name", name, expected)
    })?;
    let (change, masters) = current(cx, name).await?;
    if masters.iter().any(|(_, it)| it.has_group) {
        let message = t!("consumer group {name} already exists", "消费者组 {name} 已存在");
        return Err(Error::conflict(message));
    }
    store(cx, name, change, masters).await?;
    let message = t!("Consumer group {name} created.", "已创建消费者组 {name}。");
    Ok(Outcome::new(message, link("/group", &[("name", name)])))
}

pub(crate) async fn update(cx: &Context) -> Result<Outcome> {
    let name = cx.fields.required("name")?;
    let (change, masters) = existing(cx, name).await?;
    store(cx, name, change, masters).await?;
    let message = t!("Consumer group {name} updated.", "已更新消费者组 {name}。");
    Ok(Outcome::new(message, link("/group", &[("name", name)])))
}

/// Deletes a group with its offsets, its retry topics and its dead-letter topic. The topics are
/// deleted first, so that a failed deletion can be repeated.
pub(crate) async fn delete(cx: &Context) -> Result<Outcome> {
    let (name, admin) = (confirmed_name(cx)?, &cx.cluster.client.admin());
    let (mut change, masters) = existing(cx, name).await?;
    let groups = masters.iter().flat_map(|(_, it)| it.groups.clone()).collect();
    let topics = masters.iter().flat_map(|(_, it)| it.topics.clone()).collect();
    let owned = &owned_topics(name, &groups, &topics);
    let deleting = change.apply(cx, masters, |Master { address, .. }, current| async move {
        for topic in owned {
            if current.topics.contains(*topic) {
                admin.delete_topic_at(&address, topic).await?;
            }
        }
        admin.delete_group_at(&address, name).await
    });
    deleting.await;
    for topic in owned {
        change.delete_route(admin, topic).await;
    }
    change.finish()?;
    Ok(Outcome::new(t!("Consumer group {name} deleted.", "已删除消费者组 {name}。"), "/groups"))
}
