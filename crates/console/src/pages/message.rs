//! The message page: state, body, status in each group, timeline and properties.

use hotfire_client::lookup::{GroupStatus, Reason, State, Status};
use maud::{Markup, html};
use message::topic::STAGING;

use super::{delayed, timeline, transactions};
use crate::context::Context;
use crate::error::Error;
use crate::fields::link;
use crate::format::{self, NONE};
use crate::locale::Text;
use crate::operations::lifecycle::Lifecycle;
use crate::operations::message_info::MessageInfo;
use crate::view::body;
use crate::view::components::{
    Tone, badge, card, card_with, empty, exact_time, group_link, link_unless, pairs, time,
    topic_link, warnings,
};
use crate::view::forms::{confirm, hidden, post};
use crate::view::layout::Page;

pub(crate) fn show(cx: &Context, life: &Lifecycle) -> Page {
    let message = &life.message;
    let identity = [("topic", message.topic.as_str()), ("id", &message.offset_id)];
    let downloads = html! {
        a .button href=(link("/message/body", &identity)) { (t!("Download", "下载")) }
        a .button href=(link("/api/v1/message", &identity)) download="message.json" {
            (t!("Export as JSON", "导出为 JSON"))
        }
    };
    let content = html! {
        (warnings(&life.warnings))
        (state(cx, life))
        div .columns {
            div {
                @if let Some(content) = &message.content {
                    (card_with(t!("Body", "消息体"), downloads, body::render(content)))
                    (card(t!("Details", "详情"), details(message)))
                    (card(t!("Properties", "属性"), pairs(&content.properties)))
                }
            }
            div {
                @if matches!(life.report.state, State::Available) { (card(t!("Consumption", "消费状态"), groups(cx, life))) }
                (card(t!("Timeline", "消息轨迹"), timeline::render(life)))
            }
        }
    };
    let topic = &message.original_topic;
    Page::new(t!("Message", "消息详情"), content)
        .below(topic, link("/messages", &[("topic", topic)]))
}

/// Explains why consumers cannot receive the message, and offers the actions that resolve it.
fn state(cx: &Context, life: &Lifecycle) -> Markup {
    let message = &life.message;
    let (text, actions) = match &life.report.state {
        State::Available => return html! {},
        State::Delayed { due_ms, recall_handle } => (
            html! { (t!("This message is delayed until", "该消息延时至")) " " (time(Some(*due_ms))) },
            delayed::cancel_button(cx, 0, &message.id, recall_handle),
        ),
        State::Uncommitted { producer_group, checks } => (
            html! { (t!(
                "This message belongs to a pending transaction of {producer_group}. Transaction checks so far: {checks}.",
                "该消息属于 {producer_group} 的未决事务，已回查 {checks} 次。"
            )) },
            transactions::resolve_button(cx, 0, &message.broker, &message.id),
        ),
        State::Abandoned { .. } if cx.is_team_view => (
            html! { (t!(
                "The broker has stopped checking this transaction. An administrator can resume the checks.",
                "Broker 已停止回查该事务。管理员可以恢复回查。"
            )) },
            html! {},
        ),
        State::Abandoned { resume_id } => (
            html! { (t!("The broker has stopped checking this transaction.", "Broker 已停止回查该事务。")) },
            post(
                cx,
                "/transactions/resume",
                html! { (hidden("id", resume_id)) button { (t!("Resume checks", "恢复回查")) } },
            ),
        ),
        State::Cancelled => (
            html! { (t!("This delayed message was cancelled, or deleted after its delay.", "该延时消息已被取消，或在到期后被删除。")) },
            html! {},
        ),
        State::RolledBack => (
            html! { (t!("This transaction was rolled back, or its committed message was deleted.", "该事务已回滚，或其消息在提交后被删除。")) },
            html! {},
        ),
        _ => (
            html! { (t!(
                "The message was not found in its original topic, and its state is unknown.",
                "在原主题中未找到该消息，其状态未知。"
            )) },
            html! {},
        ),
    };
    html! { div .notice .state { span { (text) } (actions) } }
}

fn details(message: &MessageInfo) -> Markup {
    html! { dl {
        @if STAGING.contains(&message.topic.as_str()) {
            dt { (t!("Topic", "主题")) } dd { (topic_link(&message.original_topic)) }
            dt { (t!("Stored in", "暂存于")) } dd .name { (message.topic) }
        } @else {
            dt { (t!("Topic", "主题")) } dd { (topic_link(&message.topic)) }
            @if message.original_topic != message.topic {
                dt { (t!("Original topic", "原主题")) } dd { (topic_link(&message.original_topic)) }
            }
        }
        dt { (t!("Queue", "队列")) } dd .name { (message.broker) ":" (message.queue) }
        dt { (t!("Offset", "位点")) } dd { (format::count(Some(message.offset))) }
        dt { (t!("Store time", "存储时间")) } dd { (exact_time(message.stored_ms)) }
        dt { (t!("Tag", "标签")) } dd .name { (message.tag.as_deref().unwrap_or(NONE)) }
        dt { (t!("Keys", "键")) } dd .name { (message.keys.as_deref().unwrap_or(NONE)) }
        dt { (t!("Size", "大小")) }
        dd {
            (format::size(message.body_bytes as u64)) @if message.compressed {
                " " (badge(Tone::Neutral, t!("Compressed", "已压缩")))
            }
        }
        dt { (t!("Message ID", "消息 ID")) } dd { code { (message.id) } }
        dt { (t!("Offset message ID", "位点消息 ID")) } dd { code { (message.offset_id) } }
        @if message.failed_attempts > 0 { dt { (t!("Failed attempts", "失败次数")) } dd { (message.failed_attempts) } }
    } }
}

fn groups(cx: &Context, life: &Lifecycle) -> Markup {
    if life.report.groups.is_empty() {
        let text = t!("No consumer group has consumed this topic.", "还没有消费者组消费过该主题。");
        return empty(text, life.warnings.is_empty());
    }
    html! { ul .statuses { @for (index, GroupStatus { group, status, .. }) in life.report.groups.iter().enumerate() { li {
        @let (tone, label, explanation) = describe(status);
        @let is_denied = matches!(status, Status::Unknown { reason: Reason::Denied });
        div { (link_unless(is_denied, group, group_link)) (badge(tone, label)) }
        small {
            (explanation)
            @if let Status::Retrying { failures: 1.., next_retry_ms, .. } = status {
                " " (t!("Next retry: ", "下次重试："))
                @if next_retry_ms.is_some() { (time(*next_retry_ms)) } @else { (t!("unknown", "未知")) }
            }
            @if let Status::InFlight { visible_in_ms: Some(ms), .. } = status {
                " " (t!("Remaining invisible time: ", "剩余不可见时间：")) (format::duration(*ms)) (t!(".", "。"))
            }
            @if let Status::InFlight { client: Some(client), .. } = status {
                " " (t!("Consumer: ", "消费者：")) code { (client) }
            }
            @if let Status::Skipped { reset_ms } = status { (time(Some(*reset_ms))) }
            @if let Status::Filtered { subscription } = status { " " code { (subscription) } }
            @if let Status::DeadLettered { .. } = status {
                " " a href=(link("/dead-letters", &[("group", group)])) { (t!("View dead letters", "查看死信")) }
            }
        }
        @if is_passed(status) && life.message.topic == life.message.original_topic {
            (redeliver_button(cx, index, &life.message, group))
        }
    } } } }
}

/// Returns true if the group will not receive the message again by itself.
fn is_passed(status: &Status) -> bool {
    matches!(
        status,
        Status::Consumed
            | Status::Retried { .. }
            | Status::Skipped { .. }
            | Status::Unknown { reason: Reason::ResetUnknown }
    )
}

fn redeliver_button(cx: &Context, index: usize, message: &MessageInfo, group: &str) -> Markup {
    let question =
        t!("Deliver this message to {group} again?", "要把该消息再次投递给 {group} 吗？");
    let button = html! { button .primary { (t!("Redeliver", "重新投递")) } };
    let fields = html! {
        (hidden("group", group)) (hidden("topic", &message.topic)) (hidden("id", &message.offset_id))
        (confirm(&format!("redeliver-{index}"), t!("Redeliver…", "重新投递…"), question, button))
    };
    post(cx, "/message/redeliver", fields)
}

fn describe(status: &Status) -> (Tone, Text, Text) {
    let failed = |failures| t!("Failed attempts: {failures}.", "已失败 {failures} 次。");
    match status {
        Status::Consumed => (
            Tone::Good,
            t!("Consumed", "已消费"),
            t!("The group's offset has passed this message.", "该组的消费位点已越过这条消息。"),
        ),
        Status::Skipped { .. } => (
            Tone::Warning,
            t!("Skipped", "已跳过"),
            t!("Skipped by an offset reset at ", "因位点重置被跳过，时间："),
        ),
        Status::Pending { ahead } => (
            Tone::Neutral,
            t!("Pending", "待消费"),
            match format::count(Some(*ahead)) {
                _ if *ahead == 0 => {
                    t!("Not consumed yet: next in the queue.", "尚未消费：是队列中的下一条。")
                }
                ahead => t!(
                    "Not consumed yet: {ahead} ahead in the queue.",
                    "尚未消费：队列中前面还有 {ahead} 条。"
                ),
            },
        ),
        Status::Filtered { .. } => (
            Tone::Neutral,
            t!("Filtered out", "被过滤"),
            t!("The group subscribes to", "该组的订阅条件为"),
        ),
        Status::InFlight { attempt, visible_in_ms, .. } => (
            Tone::Neutral,
            t!("In flight", "处理中"),
            match visible_in_ms {
                Some(_) => t!(
                    "Attempt {attempt} is not acknowledged yet.",
                    "第 {attempt} 次投递尚未确认。"
                ),
                None => t!(
                    "Acknowledged, but an earlier ordered message is not.",
                    "已确认，但之前的顺序消息尚未确认。"
                ),
            },
        ),
        // A manual redelivery also uses the retry topic.
        Status::Retrying { failures: 0, .. } => {
            (Tone::Neutral, t!("Pending", "待消费"), t!("Queued for redelivery.", "等待重新投递。"))
        }
        Status::Retried { failures: 0 } => (
            Tone::Good,
            t!("Consumed", "已消费"),
            t!("Consumed after a redelivery.", "重新投递后已消费。"),
        ),
        Status::Retrying { failures, .. } => {
            (Tone::Warning, t!("Retrying", "重试中"), failed(failures))
        }
        Status::Retried { failures } => {
            (Tone::Good, t!("Consumed on retry", "重试后已消费"), failed(failures))
        }
        Status::DeadLettered { failures } => {
            (Tone::Bad, t!("Dead letter", "已成死信"), failed(failures))
        }
        Status::Unknown { reason } => {
            (Tone::Neutral, t!("Unknown", "未知"), describe_reason(reason))
        }
        _ => (Tone::Neutral, t!("Unknown", "未知"), Text::verbatim("")),
    }
}

fn describe_reason(reason: &Reason) -> Text {
    match reason {
        Reason::Denied => t!("{reason}", "你的账号无法读取该消费者组的进度或重试"),
        Reason::RetriesUnknown => t!("{reason}", "读取待执行的重试失败"),
        Reason::NoOffset => t!("{reason}", "Broker 上没有该队列的消费位点"),
        Reason::FiltersDiffer => {
            t!("{reason}", "该消费者组的过滤条件不一致或已变更，可能跳过了这条消息")
        }
        Reason::ResetUnknown => t!("{reason}", "该组已消费这条消息，或较早的位点重置跳过了它"),
        Reason::Failed(error) => Error::from(error).message,
        _ => Text::verbatim(reason),
    }
}
