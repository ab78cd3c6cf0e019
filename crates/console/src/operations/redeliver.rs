//! Redelivers a stored message to one consumer group.

use hotfire_client::lookup::Found;

use super::common::Outcome;
use super::{groups, lookup};
use crate::context::Context;
use crate::error::Result;
use crate::fields::link;

pub(crate) async fn to_group(cx: &Context) -> Result<Outcome> {
    let group = cx.fields.required("group")?;
    let client = &cx.cluster.client;
    let Found { broker, record: stored, .. } = lookup::find(cx).await?;
    if !cx.cluster.request(client.admin().group_exists(group)).await? {
        return Err(groups::not_found(cx, group).await);
    }
    let message = if client.redeliver(&broker.name, &stored, group).await? {
        t!("The message is queued for {group} only.", "消息已重新投递，只有 {group} 会收到。")
    } else {
        t!("The message was redelivered within the last minute.", "该消息在一分钟内已重新投递过。")
    };
    cx.cluster.invalidate_groups();
    let id = stored.offset_message_id();
    Ok(Outcome::new(
        message,
        link("/message", &[("topic", stored.message.topic.as_str()), ("id", id.as_str())]),
    ))
}
