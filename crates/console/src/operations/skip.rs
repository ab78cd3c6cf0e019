//! Previews and skips the one message that blocks a group's queue.

use hotfire_client::plan::Plan;
use hotfire_client::{Master, Move, ResetTo};
use serde::Serialize;

use super::change::Change;
use super::common::Outcome;
use super::{planning, reset};
use crate::context::Context;
use crate::error::{Error, Result};
use crate::fields::{invalid, link};

#[derive(Serialize)]
pub(crate) struct SkipPreview {
    pub(crate) group: String,
    pub(crate) topic: String,
    /// The queue, as `BROKER:ID`.
    pub(crate) queue: String,
    /// The offset of the blocking message.
    pub(crate) offset: i64,
    /// The number of skipped messages, which includes any earlier messages that are not committed.
    pub(crate) skipped: i64,
}

/// Returns the effect of the request, and the reset that has that effect.
async fn plan(cx: &Context) -> Result<(SkipPreview, Master, Move)> {
    let group = cx.fields.required("group")?;
    let topic = cx.fields.required("topic")?;
    let queue = cx.fields.required("queue")?;
    let text = cx.fields.required("offset")?;
    let offset = text.parse::<i64>().ok().filter(|offset| *offset >= 0);
    let offset = offset.ok_or_else(|| invalid("offset", text, t!("a queue offset", "队列位点")))?;
    let (change, plans) = reset::plan(cx, group, topic, ResetTo::Last).await?;
    let is_selected = |planned: &Move| {
        format!("{}:{}", planned.queue.broker_name, planned.queue.queue_id) == queue
    };
    let mut found = plans
        .into_iter()
        .filter_map(|(master, moves)| Some((master, moves.into_iter().find(is_selected)?)));
    let Some((master, to_end)) = found.next() else {
        change.finish()?;
        return Err(Error::not_found(t!("queue {queue} not found", "队列 {queue} 不存在")));
    };
    // The page can be old, and a reset to an earlier offset would deliver messages again.
    if to_end.from > Some(offset) || to_end.to <= offset {
        return Err(Error::conflict(t!(
            "{group} is not waiting for offset {offset} of {queue}; no changes were made",
            "{group} 并未停在 {queue} 的位点 {offset}；未做任何更改"
        ))
        .hint(t!("Reload the group's page.", "请刷新消费者组页面。")));
    }
    let planned = Move { to: offset + 1, ..to_end };
    let admin = cx.cluster.client.admin().limited_to(vec![master.clone()]);
    let ranges = cx.cluster.request(admin.topic_stats(topic)).await?;
    let preview = SkipPreview {
        group: group.to_owned(),
        topic: topic.to_owned(),
        queue: queue.to_owned(),
        offset,
        skipped: planned.distance(&ranges),
    };
    Ok((preview, master, planned))
}

pub(crate) async fn preview(cx: &Context) -> Result<SkipPreview> {
    Ok(plan(cx).await?.0)
}

pub(crate) async fn skip(cx: &Context) -> Result<Outcome> {
    let (SkipPreview { group, queue, offset, skipped, .. }, master, planned) = plan(cx).await?;
    let text = cx.fields.get("skipped").unwrap_or("1");
    let confirmed: i64 =
        text.parse().map_err(|_| invalid("skipped", text, t!("a number", "数字")))?;
    if skipped > confirmed {
        return Err(Error::conflict(t!(
            "{group} would skip {skipped} messages instead of {confirmed}; no changes were made",
            "{group} 将跳过 {skipped} 条消息，而不是 {confirmed} 条；未做任何更改"
        ))
        .hint(t!("Reload the group's page.", "请刷新消费者组页面。")));
    }
    let mut reset = Plan::default();
    reset.push_reset(&[master], &group, None, &[planned]);
    let authorized = reset.assume_authorized(&cx.cluster.client.admin());
    let has_consumers = planning::execute(cx, Change::new(&[]), authorized, false).await?;
    let message = t!(
        "Skipped offset {offset} of {queue}. Connected consumers continue within about 10 s.",
        "已跳过 {queue} 的位点 {offset}。在线消费者将在约 10 秒内继续消费。"
    );
    let outcome = Outcome::new(message, link("/group", &[("name", &group)]));
    Ok(outcome.with("consumersNotified", has_consumers))
}
