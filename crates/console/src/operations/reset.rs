//! Previews and resets a consumer group's offsets for a topic.

use hotfire_client::plan::Plan;
use hotfire_client::{Master, Move, ResetTo};
use serde::Serialize;
use text::Position;

use super::change::Change;
use super::common::Outcome;
use super::{groups, planning, topics};
use crate::cluster::named;
use crate::context::Context;
use crate::error::Result;
use crate::fields::link;
use crate::locale::Text;

#[derive(Default, Serialize)]
pub(crate) struct ResetPreview {
    pub(crate) warnings: Vec<Text>,
    pub(crate) group: String,
    pub(crate) topic: String,
    /// The target, with a relative time such as `1h` replaced by an absolute time. A reset with
    /// this value uses the same time as the preview.
    pub(crate) to: Option<String>,
    pub(crate) skipped: i64,
    pub(crate) redelivered: i64,
    pub(crate) queues: Vec<QueueReset>,
}

#[derive(Serialize)]
pub(crate) struct QueueReset {
    pub(crate) broker: String,
    pub(crate) queue: u32,
    pub(crate) from: Option<i64>,
    pub(crate) to: i64,
    /// The number of skipped messages. A negative number means redelivered messages.
    pub(crate) distance: i64,
}

fn target(cx: &Context) -> Result<Option<ResetTo>> {
    Ok(cx.position("to")?.map(|to| match to {
        Position::First => ResetTo::First,
        Position::Last => ResetTo::Last,
        Position::Time(ms) => ResetTo::Time(ms),
    }))
}

/// Returns the offset changes on each reachable master that hosts the topic.
pub(super) async fn plan(
    cx: &Context,
    group: &str,
    topic: &str,
    to: ResetTo,
) -> Result<(Change, Vec<(Master, Vec<Move>)>)> {
    let planning = Change::begin(cx, |master| async move {
        let admin = cx.cluster.client.admin().limited_to(vec![master]);
        admin.group_exists(group).await
    });
    let (mut change, masters) = planning.await?;
    if !masters.iter().any(|(_, has_group)| *has_group) {
        change.finish()?;
        return Err(groups::not_found(cx, group).await);
    }
    let mut plans = Vec::new();
    for (master, _) in masters {
        let admin = cx.cluster.client.admin().limited_to(vec![master.clone()]);
        match cx.cluster.request(admin.plan_reset(group, topic, to)).await {
            Ok(moves) if moves.is_empty() => {}
            Ok(moves) => plans.push((master, moves)),
            Err(error) => change.missed.push((master.name, error)),
        }
    }
    if plans.is_empty() {
        change.finish()?;
        return Err(topics::not_found(cx, topic, ("/topic", "name")).await);
    }
    Ok((change, plans))
}

/// Returns the effect of a reset. The result has no queues if the request has no target.
pub(crate) async fn preview(cx: &Context) -> Result<ResetPreview> {
    let (group, topic) = (cx.fields.required("group")?, cx.fields.required("topic")?);
    let mut preview =
        ResetPreview { group: group.to_owned(), topic: topic.to_owned(), ..Default::default() };
    let Some(to) = target(cx)? else { return Ok(preview) };
    let (change, plans) = plan(cx, group, topic, to).await?;
    for cause in change.missed.iter().map(|it| named(it).message) {
        preview
            .warnings
            .push(t!("{cause}; its offsets will not be reset", "{cause}；其位点不会被重置"));
    }
    let (masters, moves): (Vec<_>, Vec<_>) = plans.into_iter().unzip();
    let admin = cx.cluster.client.admin().limited_to(masters);
    let ranges = cx.cluster.request(admin.topic_stats(topic)).await?;
    for it in moves.into_iter().flatten() {
        let distance = it.distance(&ranges);
        preview.skipped += distance.max(0);
        preview.redelivered -= distance.min(0);
        let (broker, queue) = (it.queue.broker_name, it.queue.queue_id);
        preview.queues.push(QueueReset { broker, queue, from: it.from, to: it.to, distance });
    }
    preview.to = Some(match to {
        ResetTo::First => "first".to_owned(),
        ResetTo::Last => "last".to_owned(),
        ResetTo::Time(ms) => text::utc(ms),
    });
    Ok(preview)
}

pub(crate) async fn reset(cx: &Context) -> Result<Outcome> {
    let (group, topic) = (cx.fields.required("group")?, cx.fields.required("topic")?);
    cx.fields.required("to")?;
    let to = target(cx)?.expect("the parameter is present");
    let (change, plans) = plan(cx, group, topic, to).await?;
    let mut planned = Plan::default();
    for (master, moves) in plans {
        planned.push_reset(&[master], group, Some(to), &moves);
    }
    let authorized = planned.assume_authorized(&cx.cluster.client.admin());
    let has_consumers = planning::execute(cx, change, authorized, false).await?;
    let message = match has_consumers {
        true => t!(
            "Offsets reset. The connected consumers were notified and resume from the new offsets \
             within about 10 s.",
            "位点已重置。在线消费者已收到通知，将在约 10 秒内从新位点继续消费。"
        ),
        false => t!("Offsets reset.", "位点已重置。"),
    };
    let outcome = Outcome::new(message, link("/group", &[("name", group)]));
    Ok(outcome.with("consumersNotified", has_consumers))
}
