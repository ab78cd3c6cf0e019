//! Lists dead letters, and retries, resends or deletes selected dead letters.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::time::Duration;

use hotfire_client::lookup::Lookup;
use hotfire_client::{DeadLetter, Master};
use message::{MessageQueue, topic};
use serde::Serialize;

use super::change::Change;
use super::common::{Outcome, Paged, name_filter, timestamp};
use super::groups;
use super::message_info::MessageInfo;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::fields::link;
use crate::locale::Text;

/// The number of most recent dead letters that are listed, and the maximum number per action.
pub(crate) const SHOWN_MAX: usize = 200;
/// The time after which [`retry_all`] starts no further batch, so that a proxy does not time out.
const RETRY_TIME_MAX: Duration = Duration::from_secs(20);

#[derive(Serialize)]
#[serde(untagged)]
pub(crate) enum DeadLetters {
    /// The groups that have dead letters.
    Groups {
        warnings: Vec<Text>,
        #[serde(flatten)]
        list: Paged<DeadLetterQueue>,
    },
    /// The newest dead letters of one group, newest first.
    Messages {
        warnings: Vec<Text>,
        group: String,
        items: Vec<MessageInfo>,
        /// The number of all dead letters of the group, if it is known.
        #[serde(skip)]
        total: Option<i64>,
    },
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct DeadLetterQueue {
    pub(crate) group: String,
    pub(crate) messages: i64,
    pub(crate) last_stored_ms: Option<u64>,
}

pub(crate) async fn list(cx: &Context) -> Result<DeadLetters> {
    let Some(group) = cx.fields.get("group") else { return list_groups(cx).await };
    let client = &cx.cluster.client;
    let letters = cx.cluster.request(client.dead_letters(group, SHOWN_MAX as u32)).await;
    let letters = letters.map_err(|error| {
        error.context(t!("failed to read the dead letters of {group}", "读取 {group} 的死信失败"))
    })?;
    let warnings = cx.cluster.query_readers(|_, _| async { Ok(()) }).await.warnings();
    if letters.is_empty()
        && warnings.is_empty()
        && !cx.cluster.request(client.admin().group_exists(group)).await?
    {
        return Err(groups::not_found(cx, group).await);
    }
    let marks = cx.cluster.request(client.dead_letter_marks(&letters)).await?;
    let items = letters.iter().rev().map(|DeadLetter { queue, message }| MessageInfo {
        dead_letter_status: marks.get(queue).map(|marks| marks.status(message.queue_offset.0)),
        ..MessageInfo::new(&queue.broker_name, message, false)
    });
    let total = match letters.len() {
        count if count < SHOWN_MAX => Some(count as i64),
        _ => cx.cluster.backlog().await.dead_letters.get(group).map(|queue| queue.messages),
    };
    Ok(DeadLetters::Messages { warnings, group: group.to_owned(), items: items.collect(), total })
}

async fn list_groups(cx: &Context) -> Result<DeadLetters> {
    let (topics, backlog) = tokio::join!(cx.cluster.topics(), cx.cluster.backlog());
    let matches = name_filter(cx);
    let found = backlog.dead_letters.iter().filter(|(name, it)| it.messages > 0 && matches(name));
    let mut found: Vec<_> = found.collect();
    found.sort_by_key(|(_, queue)| Reverse(queue.last_stored_ms));
    let list = Paged::select(cx, found, |(group, queue)| DeadLetterQueue {
        group: group.clone(),
        messages: queue.messages,
        last_stored_ms: timestamp(queue.last_stored_ms),
    })?;
    let warnings = topics.warnings.iter().chain(&backlog.warnings).cloned();
    let warnings = warnings.chain(backlog.denial_warning().filter(|_| !cx.is_team_view)).collect();
    Ok(DeadLetters::Groups { warnings, list })
}

/// Returns each master's dead letters that the parameter `id` selects. Fails unless all of them exist.
async fn find_selected(cx: &Context, group: &str) -> Result<Vec<(Master, Vec<DeadLetter>)>> {
    let ids = cx.fields.lines("id").unwrap_or_default();
    let ids: BTreeSet<String> = ids.into_iter().map(str::to_owned).collect();
    if ids.is_empty() || ids.len() > SHOWN_MAX {
        let message = t!("select 1 to {SHOWN_MAX} messages", "请选择 1 到 {SHOWN_MAX} 条消息");
        return Err(Error::bad_request(message));
    }
    let found = Change::begin(cx, |master| {
        let (ids, topic) = (ids.clone(), topic::dead_letter(group));
        async move {
            let lookup = Lookup::new(&cx.cluster.client, vec![master.clone()]);
            let mut letters: Vec<DeadLetter> = Vec::new();
            for id in ids {
                let found = lookup.record(&topic, &id).await?;
                letters.extend(found.map(|message| DeadLetter {
                    queue: MessageQueue::new(
                        topic.as_str(),
                        master.name.as_str(),
                        message.queue_id,
                    ),
                    message,
                }));
            }
            let marks = cx.cluster.client.dead_letter_marks(&letters).await?;
            letters.retain(|letter| {
                marks
                    .get(&letter.queue)
                    .is_none_or(|marks| !marks.is_deleted(letter.message.queue_offset.0))
            });
            Ok(letters)
        }
    });
    let (change, mut found) = found.await?;
    found.retain(|(_, letters)| !letters.is_empty());
    if let Some(id) = ids.iter().find(|id| !found.iter().flat_map(|(_, it)| it).any(|it| it.is(id)))
    {
        change.finish()?;
        return Err(Error::conflict(t!(
            "{id} is not a dead letter of {group}; no changes were made",
            "{id} 不是 {group} 的死信；未做任何更改"
        ))
        .hint(t!("Reload the list and select the messages again.", "请刷新列表后重新选择。")));
    }
    Ok(found)
}

/// Returns the selected dead letters, oldest first.
async fn selected(cx: &Context, group: &str) -> Result<Vec<DeadLetter>> {
    let found = find_selected(cx, group).await?;
    let mut letters: Vec<DeadLetter> = found.into_iter().flat_map(|(_, it)| it).collect();
    letters.sort_by_key(|it| (it.message.store_timestamp, it.message.physical_offset));
    letters.dedup();
    Ok(letters)
}

/// Redelivers the selected dead letters to their group only.
pub(crate) async fn retry(cx: &Context) -> Result<Outcome> {
    let group = cx.fields.required("group")?;
    let letters = selected(cx, group).await?;
    let result = cx.cluster.client.admin().retry_dead_letters(&letters).await?;
    let (count, repeated) = (result.retried, result.repeated);
    let mut message = t!(
        "Messages retried: {count}. Only {group} receives them.",
        "已重试 {count} 条消息，只有 {group} 会收到。"
    );
    if repeated > 0 {
        message = t!(
            "{message} Already retried within the last minute: {repeated}.",
            "{message}另有 {repeated} 条在一分钟内已重试过。"
        );
    }
    let failed = result.failed.map(|(id, error)| (id, error.into()));
    Ok(finish(cx, group, (count, message), result.without_origin, failed)?
        .with("repeated", repeated))
}

/// Redelivers all dead letters to their group and deletes them, as `hotfire dlq retry --all --delete`
/// does. It works in batches, oldest first, and omits the dead letters that arrive meanwhile.
pub(crate) async fn retry_all(cx: &Context) -> Result<Outcome> {
    let group = cx.fields.required("group")?;
    let deadline = cx.cluster.clock.monotonic() + RETRY_TIME_MAX;
    let client = &cx.cluster.client;
    let newest = client.dead_letters(group, 1).await?;
    if newest.is_empty() && !client.admin().group_exists(group).await? {
        return Err(groups::not_found(cx, group).await);
    }
    let until_ms = newest.first().map(|letter| letter.message.store_timestamp);
    let mut count = 0;
    let mut is_complete = false;
    while !is_complete && cx.cluster.clock.monotonic() < deadline {
        // A broker that cannot delete dead letters then redelivers only one of them.
        let count_max = if count == 0 { 1 } else { SHOWN_MAX };
        let retried = retry_oldest(cx, group, until_ms, count_max).await;
        cx.cluster.invalidate_groups();
        let retried = retried.map_err(|error| {
            error.context(t!(
                "failed to retry all dead letters (retried and deleted before the failure: at least {count})",
                "未能重试全部死信（此前至少已重试并删除 {count} 条）"
            ))
        })?;
        count += retried;
        is_complete = retried == 0;
    }
    let mut message = t!(
        "Messages retried and deleted: {count}. Only {group} receives them.",
        "已重试并删除 {count} 条死信，只有 {group} 会收到。"
    );
    if !is_complete {
        message = t!(
            "{message} The time limit was reached, so repeat the action for the others.",
            "{message}已达到时间上限，请再次执行以处理其余死信。"
        );
    }
    let outcome = Outcome::new(message, link("/dead-letters", &[("group", group)]));
    Ok(outcome.with("count", count).with("complete", is_complete))
}

/// Retries and deletes one batch of the dead letters that were stored until `until_ms`. Returns its size.
async fn retry_oldest(
    cx: &Context,
    group: &str,
    until_ms: Option<u64>,
    count_max: usize,
) -> Result<usize> {
    let client = &cx.cluster.client;
    let mut letters = client.oldest_dead_letters(group, SHOWN_MAX as u32).await?;
    letters.retain(|letter| Some(letter.message.store_timestamp) <= until_ms);
    let (mut letters, unknown): (Vec<_>, Vec<_>) =
        letters.into_iter().partition(|letter| letter.origin().is_some());
    if letters.is_empty()
        && let Some(letter) = unknown.first()
    {
        let id = letter.message.message_id();
        return Err(Error::conflict(t!(
            "the original topic of {id} is unknown",
            "{id} 的原主题未知"
        ))
        .hint(t!("Delete that dead letter, and try again.", "请删除这条死信后重试。")));
    }
    letters.truncate(count_max);
    client.check_dead_letter_deletion(&letters).await?;
    let result = client.admin().retry_dead_letters(&letters).await?;
    // A repetition of the action must not redeliver the messages before a failure.
    let done = &letters[..result.retried + result.repeated];
    let count = done.len();
    client.delete_dead_letters(done).await.map_err(|error| {
        Error::from(error).context(t!(
            "failed to delete the dead letters that were just retried ({count})",
            "未能删除刚刚重试的 {count} 条死信"
        ))
    })?;
    result.failed.map_or(Ok(count), |(_, error)| Err(error.into()))
}

/// Deletes the selected dead letters, and the older dead letters of their queues.
pub(crate) async fn delete(cx: &Context) -> Result<Outcome> {
    let group = cx.fields.required("group")?;
    let (mut change, found) = (Change::new(&[]), find_selected(cx, group).await?);
    let deleting = change.apply(cx, found, |master, letters| async move {
        cx.cluster
            .client
            .admin()
            .limited_to(vec![master])
            .delete_dead_letters_through(&letters)
            .await
    });
    deleting.await;
    change.finish()?;
    Ok(Outcome::new(
        t!("Dead letters deleted.", "已删除死信。"),
        link("/dead-letters", &[("group", group)]),
    ))
}

/// Deletes only the selected dead letters.
pub(crate) async fn delete_selected(cx: &Context) -> Result<Outcome> {
    let group = cx.fields.required("group")?;
    let found = find_selected(cx, group).await?;
    let mut change = Change::new(&[]);
    let deleting = change.apply(cx, found, |_, letters: Vec<DeadLetter>| async move {
        cx.cluster.client.delete_dead_letters(&letters).await
    });
    deleting.await;
    change.finish()?;
    Ok(Outcome::new(
        t!("Dead letters deleted.", "已删除死信。"),
        link("/dead-letters", &[("group", group)]),
    ))
}

/// Resends the selected dead letters to their original topics.
pub(crate) async fn resend(cx: &Context) -> Result<Outcome> {
    let group = cx.fields.required("group")?;
    let result = cx.cluster.client.resend(&selected(cx, group).await?).await;
    let count = result.sent;
    let message = t!(
        "Messages resent: {count}. Every subscribed group receives them.",
        "已重发 {count} 条消息，所有订阅的消费者组都会收到。"
    );
    let failed = result.failed.map(|(id, error)| (id, error.into()));
    finish(cx, group, (count, message), result.without_origin, failed)
}

fn finish(
    cx: &Context,
    group: &str,
    (count, mut message): (usize, Text),
    skipped: Vec<String>,
    failed: Option<(String, Error)>,
) -> Result<Outcome> {
    cx.cluster.invalidate_groups();
    if let Some((id, error)) = failed {
        return Err(error.context(t!(
            "failed to redeliver {id} (messages redelivered before the failure: {count})",
            "重新投递 {id} 失败（此前已投递 {count} 条）"
        )));
    }
    if !skipped.is_empty() {
        let ids = skipped.join(", ");
        message = t!(
            "{message} Skipped because the original topic is unknown: {ids}.",
            "{message}因原主题未知而跳过：{ids}。"
        );
    }
    let outcome = Outcome::new(message, link("/dead-letters", &[("group", group)]));
    Ok(outcome.with("count", count).with("skipped", skipped))
}
