//! Creates, updates and deletes consumer groups.

use hotfire_client::plan::{Current, GroupSettings, Kind, Placement, Planner, QUEUES_MAX};
use hotfire_client::{ConsumeMode, GroupChange, OnMismatch, retry_policy};
use message::group;

use super::change::Change;
use super::common::{Outcome, confirmed_name};
use super::groups::not_found;
use super::planning::{self, refused};
use crate::context::Context;
use crate::error::{Error, Result};
use crate::fields::{invalid, link};
use crate::locale::Text;

/// Reads the state of each reachable master.
async fn read(cx: &Context, name: &str) -> Result<(Change, Current)> {
    if message::group::treatment(name).is_hidden {
        return Err(Error::bad_request(t!(
            "{name} is a system group and cannot be changed",
            "{name} 是系统消费者组，不能修改"
        )));
    }
    let mut kinds = vec![Kind::Topic, Kind::Group];
    kinds.extend(cx.fields.lines("popTopics").map(|_| Kind::Mode));
    planning::read(cx, &kinds).await
}

/// Returns true if any broker has a configuration or offsets for the group.
async fn exists(cx: &Context, current: &Current, name: &str) -> Result<bool> {
    if !current.group(name).is_empty() {
        return Ok(true);
    }
    let masters = current.brokers.iter().map(|broker| broker.master.clone()).collect();
    let admin = cx.cluster.client.admin().limited_to(masters);
    Ok(!admin.progress(name, None).await?.offset_table.is_empty())
}

/// Reads the state of each reachable master. Fails unless a master has the group.
async fn existing(cx: &Context, name: &str) -> Result<(Change, Current)> {
    let (change, current) = read(cx, name).await?;
    if !exists(cx, &current, name).await? {
        change.finish()?;
        return Err(not_found(cx, name).await);
    }
    Ok((change, current))
}

/// Applies the request's settings on all reachable masters.
async fn store(
    cx: &Context,
    name: &str,
    change: Change,
    current: &Current,
    message: Text,
) -> Result<Text> {
    let policy = cx.fields.get("retryPolicy").map(|text| {
        retry_policy::parse(text).map_err(|_| {
            let expected = t!(
                "default, delays such as 1s,10s,5m, or exponential:FIRST,MAX[,MULTIPLIER]",
                "default、1s,10s,5m 这样的间隔，或 exponential:首次,上限[,倍数]"
            );
            invalid("retryPolicy", text, expected)
        })
    });
    let mut settings = GroupSettings::default();
    settings.change = GroupChange {
        retry_policy: policy.transpose()?,
        max_retries: cx.fields.number("maxRetries", 0..=i32::MAX.unsigned_abs())?,
        retry_queues: cx.fields.number("retryQueues", 0..=QUEUES_MAX)?,
        ordered: cx.fields.flag("ordered")?,
        consume_enabled: cx.fields.flag("consumeEnabled")?,
        broadcast_enabled: cx.fields.flag("broadcastEnabled")?,
    };
    let actions = Vec::from_iter(OnMismatch::ALL.iter().map(|action| (action.name(), *action)));
    settings.on_mismatch = cx.fields.choice("onMismatch", &actions)?;
    if let Some(popped) = cx.fields.lines("popTopics") {
        settings.pulls_other_topics = true;
        for topic in popped {
            // A broker that is down may have the topic.
            if change.missed.is_empty() || !current.topic(topic).is_empty() {
                settings.modes.insert(topic.to_owned(), ConsumeMode::Pop);
            }
        }
    }
    let mut planner = Planner::rewriting(current);
    planner.put_group(name, &settings, Placement::Everywhere).map_err(refused)?;
    planning::confirm_and_run(cx, change, planner, message).await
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
    let (change, current) = read(cx, name).await?;
    if exists(cx, &current, name).await? {
        let message = t!("consumer group {name} already exists", "消费者组 {name} 已存在");
        return Err(Error::conflict(message));
    }
    let message = t!("Consumer group {name} created.", "已创建消费者组 {name}。");
    let message = store(cx, name, change, &current, message).await?;
    Ok(Outcome::new(message, link("/group", &[("name", name)])))
}

pub(crate) async fn update(cx: &Context) -> Result<Outcome> {
    let name = cx.fields.required("name")?;
    let (change, current) = existing(cx, name).await?;
    let message = t!("Consumer group {name} updated.", "已更新消费者组 {name}。");
    let message = store(cx, name, change, &current, message).await?;
    Ok(Outcome::new(message, link("/group", &[("name", name)])))
}

/// Deletes a group with its offsets, its retry topics and its dead-letter topic.
pub(crate) async fn delete(cx: &Context) -> Result<Outcome> {
    let name = confirmed_name(cx)?;
    let (change, current) = existing(cx, name).await?;
    let mut planner = Planner::rewriting(&current);
    planner.delete_group(name);
    planning::run(cx, change, planner).await?;
    Ok(Outcome::new(t!("Consumer group {name} deleted.", "已删除消费者组 {name}。"), "/groups"))
}
